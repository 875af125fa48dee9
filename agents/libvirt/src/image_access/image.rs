//! An image on shared storage that QEMU has open.
//!
//! It is reached through `/proc/PID/fd`, never by its path, which other users may be able to redirect. QEMU is not
//! trusted either: its user gets access only to a file that the process has had open for reading and writing.

use super::acl;
use crate::essential_files::EssentialFiles;
use crate::log::log;
use belay_config::definition::{Drive, VmDefinition};
use belay_system::mounts::Mounts;
use belay_system::process::Pidfd;
use nix::libc::{O_ACCMODE, O_RDWR};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Statx, StatxFlags};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// The file systems that may check permissions at each access, and not only when a file is opened.
const CHECKING: [&str; 3] = ["nfs", "nfs4", "fuse"];

pub(super) struct Image {
    process: Arc<Pidfd>,
    /// The number of QEMU's file descriptor.
    descriptor: String,
    /// For messages.
    path: PathBuf,
    id: FileId,
    /// QEMU's user and group.
    owner: (u32, u32),
    pub(super) is_written: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileId {
    mount: u64,
    inode: u64,
}

/// Reads which file a descriptor refers to, and whether it is open for reading and writing, as of one moment.
fn describe(process: &str, descriptor: &str) -> Option<(FileId, bool)> {
    let info = fs::read_to_string(format!("/proc/{process}/fdinfo/{descriptor}")).ok()?;
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let id = FileId { mount: field("mnt_id:")?.parse().ok()?, inode: field("ino:")?.parse().ok()? };
    Some((id, i32::from_str_radix(field("flags:")?, 8).ok()? & O_ACCMODE == O_RDWR))
}

fn user_and_group(pid: u32) -> Option<(u32, u32)> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let id = |name| status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
    id("Uid:").zip(id("Gid:"))
}

/// The file with the UEFI variables, from libvirt's status file.
fn variables(status: &str) -> Option<PathBuf> {
    let domain = status.get(status.find("<domain ")?..status.rfind("</domstatus>")?)?;
    VmDefinition::read(domain).ok()?.nvram.map(PathBuf::from)
}

impl Image {
    /// The writable disks of a process, their backing files and its UEFI variables, without touching their storage.
    pub(super) fn all_of(process: &Arc<Pidfd>, status: &str) -> Vec<Self> {
        let pid = process.pid();
        let Some(owner) = user_and_group(pid).filter(|(user, _)| *user != 0) else { return Vec::new() };
        let mounts = Mounts::of_process(pid).unwrap_or_default();
        let read = |entry: fs::DirEntry| {
            let (path, descriptor) = (fs::read_link(entry.path()).ok()?, entry.file_name().into_string().ok()?);
            let (id, is_written) = describe(&pid.to_string(), &descriptor)?;
            Some(Self { process: Arc::clone(process), descriptor, path, id, owner, is_written })
        };
        let entries = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        let mut images: Vec<Self> = entries.filter_map(read).collect();
        let paths: Vec<PathBuf> = images.iter().map(|image| image.path.clone()).collect();
        let (disks, variables) = (EssentialFiles::among(&paths, Some(&Drive::all(status))), variables(status));
        images.retain(|Self { path, id, is_written, .. }| {
            let has_variables = variables.as_ref().is_some_and(|file| file.file_name() == path.file_name());
            mounts.0.iter().any(|mount| mount.id == id.mount && CHECKING.contains(&mount.kind.as_str()))
                && (has_variables || disks.contains(path, *is_written))
        });
        images
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        (self.process.pid(), self.id) == (other.process.pid(), other.id)
    }

    /// Gives QEMU's user the entry, if it needs one.
    pub(super) fn grant(&self) -> io::Result<()> {
        let Some(file) = self.open() else { return Ok(()) };
        let found = attributes(&file)?;
        if FileType::from_raw_mode(found.stx_mode.into()) != FileType::RegularFile {
            return Ok(());
        }
        let path = path_of(&file);
        acl::grant(&path, self.owner.0, found.stx_mode).or_else(|error| {
            // With `root_squash` root cannot change the owner either, so libvirt cannot take the image. The group is
            // set too, or libvirt's change at this moment would leave a mixed owner that `take_back` does not repair.
            match chown(&path, Some(found.stx_uid), Some(found.stx_gid)) {
                Err(refused) if refused.kind() == io::ErrorKind::PermissionDenied => Ok(()),
                _ => Err(error),
            }
        })
    }

    pub(super) fn report_no_entry(&self, vm: &str, error: &io::Error) {
        log!("note: {} of {vm} cannot get an ACL, so its owner is watched instead: {error}", self.path.display());
    }

    /// Makes QEMU's user the owner again if libvirt has taken the image. Returns whether QEMU still has it open.
    pub(super) fn take_back(&self, vm: &str) -> bool {
        let Some(file) = self.open() else { return false };
        let (user, group) = self.owner;
        // After an error, the next round tries again.
        if attributes(&file).is_ok_and(|found| (found.stx_uid, found.stx_gid) == (0, 0))
            && chown(path_of(&file), Some(user), Some(group)).is_ok()
        {
            let path = self.path.display();
            log!("warning: root had become the owner of {path}, so {vm} may have seen I/O errors; QEMU owns it again");
        }
        true
    }

    /// `None` if QEMU has closed the file. With `O_PATH` this takes no part in QEMU's locks, and closing flushes nothing.
    fn open(&self) -> Option<OwnedFd> {
        let link = format!("/proc/{}/fd/{}", self.process.pid(), self.descriptor);
        let file = rustix::fs::open(link, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
        let (id, _) = describe("self", &file.as_raw_fd().to_string())?;
        (id == self.id && !self.process.has_ended()).then_some(file)
    }
}

fn path_of(file: &OwnedFd) -> PathBuf {
    Path::new("/proc/self/fd").join(file.as_raw_fd().to_string())
}

/// Asks the server, because a client caches attributes for up to a minute. A question about the times would make it
/// write all cached data first.
fn attributes(file: &OwnedFd) -> io::Result<Statx> {
    let wanted = StatxFlags::TYPE | StatxFlags::MODE | StatxFlags::UID | StatxFlags::GID;
    Ok(rustix::fs::statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC, wanted)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_descriptor_that_has_come_to_refer_to_another_file_is_left_alone() -> io::Result<()> {
        let (mut open, other) = (OwnedFd::from(tempfile::tempfile()?), tempfile::tempfile()?);
        let descriptor = open.as_raw_fd().to_string();
        let (id, is_written) = describe("self", &descriptor).expect("it is open");
        let process = Arc::new(Pidfd::open(std::process::id())?);
        let image = Image { process, descriptor, path: PathBuf::new(), id, owner: (7, 7), is_written };
        assert!(is_written && image.open().is_some());
        rustix::io::dup2(&other, &mut open)?;
        assert!(image.open().is_none());
        Ok(())
    }
}
