//! Parses the header of a qcow2 image, to find its backing file.
//!
//! The agent does not use `qemu-img` for this, because on hung storage that process could block in the kernel, where it
//! cannot be killed.

use crate::direct_read::read_block;
use crate::paths::StorageProber;
use std::path::{Path, PathBuf};

/// The longest backing chain that libvirt accepts.
pub(crate) const IMAGES_MAX: usize = 200;
const MAGIC: &[u8] = b"QFI\xfb";
/// The type of the header extension that names the format of the backing file.
pub(crate) const BACKING_FORMAT_EXTENSION: u32 = 0xe279_2aca;

/// What the header says about the image's backing file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    /// The name of the backing file, exactly as the header has it.
    pub(crate) backing_file: Option<String>,
    /// The format of the backing file.
    pub(crate) format: Option<String>,
}

impl Header {
    /// The path of the backing file of the `image` that has this header, unless it is on a server. A relative name is
    /// relative to the directory of the image.
    pub(crate) fn backing_path(&self, image: &Path) -> Option<PathBuf> {
        let name = self.backing_file.as_ref().filter(|name| !is_url_or_json(name))?;
        Some(image.parent().unwrap_or(image).join(name))
    }
}

/// Parses the first block of an image. Returns `None` if it is not a qcow2 image.
pub(crate) fn header(block: &[u8]) -> Option<Header> {
    let bytes = |from: usize, count: usize| block.get(from..from.checked_add(count)?);
    let number = |from: usize| Some(u32::from_be_bytes(bytes(from, 4)?.try_into().ok()?));
    let text = |from: usize, count: u32| {
        let text = bytes(from, usize::try_from(count).ok()?)?;
        Some(String::from_utf8_lossy(text).into_owned()).filter(|text| !text.is_empty())
    };
    if !block.starts_with(MAGIC) {
        return None;
    }
    let mut found = Header::default();
    // `backing_file_offset` is a 64-bit field at byte 8. Its upper half is 0, since the name is in the first cluster.
    let Some(at) = number(12).filter(|at| *at > 0) else { return Some(found) };
    found.backing_file = text(usize::try_from(at).ok()?, number(16)?);
    // The extensions follow the header, which has 72 bytes in version 2. Version 3 stores its length at byte 100.
    let mut offset = if number(4)? == 2 { 72 } else { usize::try_from(number(100)?).ok()? };
    while let (Some(kind), Some(length)) = (number(offset), number(offset + 4)) {
        match kind {
            0 => break,
            BACKING_FORMAT_EXTENSION => found.format = text(offset + 8, length),
            _ => {}
        }
        offset += 8 + usize::try_from(length).ok()?.next_multiple_of(8);
    }
    Some(found)
}

/// Whether `base` is the backing file of `image`. This reads `image`, so it blocks if that storage hangs.
pub(crate) fn is_based_on(paths: &StorageProber, image: &Path, base: &Path) -> bool {
    let next = || {
        let next = header(&read_block(image).ok()?)?.backing_path(image)?;
        let owned_path = next.clone();
        // The backing file can be on other storage, which may hang.
        paths.with_timeout(&next, move || owned_path.canonicalize().ok())?
    };
    next().is_some_and(|next| base.canonicalize().is_ok_and(|base| base == next))
}

/// Whether the name of a backing file is a URL or a `json:` description rather than a plain path.
pub(crate) fn is_url_or_json(name: &str) -> bool {
    let protocol = name.split('/').next().unwrap_or_default();
    protocol.contains(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_headers_are_read_without_a_panic() {
        let mut block = [MAGIC, &[0xff; 4000]].concat();
        assert_eq!(header(&block), Some(Header::default()));
        block[4..].fill(0);
        assert_eq!(header(&block), Some(Header::default()));
        assert_eq!(header(b"QFI"), None);
    }
}
