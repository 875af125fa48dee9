//! Makes a new witness in a shared directory or on a block device, without overwriting any data.

use crate::file::{FOLDER, open_direct, path_of, read_at, real_directory, with_access_to, write_at};
use crate::layout::{self, BLOCK, Header};
use belay_proto::witness::{Witness, WitnessId};
use belay_system::random_bytes;
use nix::libc::O_EXCL;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// How much of a device is read at a time.
const CHUNK: usize = 4 << 20;

/// Allocates all blocks, so that heartbeats need no free space later. The header comes last, so that an interrupted
/// attempt leaves no witness.
fn format(file: &File, id: WitnessId) -> io::Result<()> {
    write_at(file, BLOCK, &layout::body(id))?;
    write_at(file, 0, &layout::header(id))?;
    file.sync_all()
}

/// Creates a witness in a shared directory.
pub fn in_directory(directory: &Path) -> io::Result<WitnessId> {
    let id = WitnessId(random_bytes()?);
    with_access_to(directory, || {
        let parent = real_directory(directory)?;
        match DirBuilder::new().mode(0o700).create(path_of(&parent).join(FOLDER)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let folder = real_directory(&directory.join(FOLDER))?;
        let path = path_of(&folder).join(id.to_string());
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        let synced = format(&file, id).and_then(|()| File::open(path_of(&folder))?.sync_all());
        synced.inspect_err(|_| drop(fs::remove_file(&path)))
    })?;
    Ok(id)
}

/// Deletes the file of a witness in a directory, and `.belay-witness` too if that is then empty.
pub(crate) fn delete(witness: &Witness) -> io::Result<()> {
    let directory = Path::new(&witness.path);
    with_access_to(directory, || {
        let (parent, folder) = (real_directory(directory)?, real_directory(&directory.join(FOLDER))?);
        fs::remove_file(path_of(&folder).join(witness.id.to_string()))?;
        // This fails if another cluster has a witness there.
        let _ = fs::remove_dir(path_of(&parent).join(FOLDER));
        Ok(())
    })
}

/// A block device that nothing else on this host has mounted or assembled.
#[derive(Debug)]
pub struct Device {
    file: File,
    /// Its size.
    pub bytes: u64,
}

/// What a device holds.
#[derive(Debug, PartialEq, Eq)]
pub enum Content {
    /// Only zeros.
    Nothing,
    /// A witness with this id.
    Witness(WitnessId),
    /// A witness in the format of a later release.
    NewerWitness,
    /// Other data, of which the first byte is at this offset.
    Data(u64),
}

impl Device {
    /// Opens it exclusively.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut file = open_direct(path, true, O_EXCL)?;
        let bytes = file.seek(SeekFrom::End(0))?;
        Ok(Self { file, bytes })
    }

    /// Reads the whole device. Signatures as `blkid` knows them would miss encrypted data and raw database volumes.
    pub fn content(&self) -> io::Result<Content> {
        let found = match layout::read_header(&read_at(&self.file, 0, BLOCK)?) {
            Header::Witness(id) => Content::Witness(id),
            Header::Newer => return Ok(Content::NewerWitness),
            Header::Foreign => Content::Nothing,
        };
        let mut offset = 0;
        while offset < self.bytes {
            let mut chunk =
                read_at(&self.file, offset, usize::try_from(self.bytes - offset).unwrap_or(CHUNK).min(CHUNK))?;
            // Some file systems leave the first sector alone, so a header does not show that the rest is a witness too.
            if found != Content::Nothing {
                layout::erase_records(&mut chunk, usize::try_from(offset).unwrap_or(usize::MAX));
            }
            if chunk != vec![0; chunk.len()] {
                return Ok(Content::Data(offset + chunk.iter().take_while(|byte| **byte == 0).count() as u64));
            }
            offset += chunk.len() as u64;
        }
        Ok(found)
    }

    /// Writes a new witness over its content.
    pub fn format(&self) -> io::Result<WitnessId> {
        let id = WitnessId(random_bytes()?);
        format(&self.file, id).map(|()| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn a_single_byte_anywhere_on_a_device_is_data() {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(8 << 20).unwrap();
        let device = Device::open(image.path()).unwrap();
        let content_with_byte_at = |offset| {
            image.as_file().write_all_at(&[1], offset).unwrap();
            let content = device.content().unwrap();
            image.as_file().write_all_at(&[0], offset).unwrap();
            content
        };
        for offset in [0, 1080, 5 << 20, (8 << 20) - 1] {
            assert_eq!(content_with_byte_at(offset), Content::Data(offset));
        }
        assert_eq!(device.content().unwrap(), Content::Nothing);
        let id = device.format().unwrap();
        assert_eq!(device.content().unwrap(), Content::Witness(id));
        assert_eq!(content_with_byte_at(4096), Content::Witness(id), "a heartbeat");
        assert_eq!(content_with_byte_at(2 << 20), Content::Witness(id), "a claim");
        for offset in [1080, (2 << 20) + 512, 7 << 20] {
            assert_eq!(content_with_byte_at(offset), Content::Data(offset));
        }
    }
}
