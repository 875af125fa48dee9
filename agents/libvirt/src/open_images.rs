//! Compares the files that a QEMU has open for writing with libvirt's status file, without calling libvirt.
//!
//! libvirt first tells QEMU to switch a disk to another image, and saves that afterwards. If it dies in between, its
//! successor names the old image for the rest of the VM's life. The open files show that something is amiss, but after a
//! pivot QEMU has both images open, so only QEMU itself can say which one it uses (`calls::switches`).

use crate::local_state::definition_in;
use crate::paths::StorageProber;
use crate::qcow2::is_based_on;
use belay_config::definition::{Drive, Location, Switch, ready_block_jobs};
use std::path::{Path, PathBuf};

/// Whether QEMU may use other images than libvirt names. `written` must have been read before `status`, from which
/// `drives` come.
pub(crate) fn are_in_doubt(paths: &StorageProber, written: &[PathBuf], status: &str, drives: &[Drive]) -> bool {
    let has_lost_its_job = status.matches("<mirror ").count() > status.matches("<blockjob ").count();
    let mut unknown = unmentioned(written, status);
    // The kernel has its own name for a symlink or a volume.
    for path in drives.iter().filter(|drive| drive.writable).filter_map(Drive::path) {
        if !unknown.is_empty()
            && !written.iter().any(|file| file == Path::new(path))
            && let Some(index) = position(paths, &unknown, path)
        {
            unknown.swap_remove(index);
        }
    }
    has_lost_its_job || !unknown.is_empty()
}

/// The switches that QEMU may have made without a trace in the status file: to an overlay that it has open for writing,
/// or to the target of a block job that is ready to pivot. That is enough to hold up a start, but not to choose an image.
pub(crate) fn possible_switches(paths: &StorageProber, written: &[PathBuf], status: &str) -> Vec<Switch> {
    let jobs = definition_in(status).map(ready_block_jobs).unwrap_or_default();
    let pivots = jobs
        .into_iter()
        .filter(|(_, (path, _))| path.starts_with('/'))
        .map(|(target, (path, format))| Switch { target, path, format: format.unwrap_or_default(), is_overlay: false });
    let unknown = unmentioned(written, status);
    let snapshots = Drive::all(status).into_iter().filter(|drive| drive.writable).filter_map(|drive| {
        let base = drive.path()?;
        let is_overlay = |file: &&PathBuf| {
            let (prober, image, base) = (paths.clone(), (*file).clone(), PathBuf::from(base));
            paths.with_timeout(file, move || is_based_on(&prober, &image, &base)) == Some(true)
        };
        let path = unknown.iter().find(is_overlay)?.to_str()?.to_owned();
        Some(Switch { target: drive.target, path, format: "qcow2".to_owned(), is_overlay: true })
    });
    snapshots.chain(pivots).collect()
}

/// The drives after a switch, of which the former image is no longer written.
pub(crate) fn apply(switch: &Switch, drives: &mut Vec<Drive>) {
    let Some(old) = drives.iter_mut().find(|drive| drive.writable && drive.target == switch.target) else { return };
    let new = Drive { location: Location::Path(switch.path.clone()), format: switch.format.clone(), ..old.clone() };
    old.writable = false;
    drives.push(new);
}

/// Finds the open file that has this path in a definition. If its storage hangs, the file name has to do.
pub(crate) fn position(paths: &StorageProber, open: &[PathBuf], path: &str) -> Option<usize> {
    let (path, owned_path) = (Path::new(path), PathBuf::from(path));
    open.iter().position(|file| file == path).or_else(|| {
        match paths.with_timeout(path, move || owned_path.canonicalize().ok()).flatten() {
            Some(real) => open.iter().position(|file| *file == real),
            None => open.iter().position(|file| file.file_name() == path.file_name()),
        }
    })
}

/// The status file names disks, the files of backups and block jobs, UEFI variables and logs, as values of attributes or
/// as the text of elements.
fn unmentioned(written: &[PathBuf], status: &str) -> Vec<PathBuf> {
    let is_mentioned = |path: &str| status.contains(&format!("'{path}'")) || status.contains(&format!(">{path}<"));
    written.iter().filter(|file| !file.to_str().is_some_and(is_mentioned)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_in_doubt(written: &[&Path], disk: &Path, mirror: &str, jobs: &str) -> bool {
        let status = format!(
            "<domstatus><blockjobs>{jobs}</blockjobs><domain><os><nvram>/vars</nvram></os><devices><disk>\
             <source file='{}'/>{mirror}<target dev='vda'/></disk></devices></domain></domstatus>",
            disk.display()
        );
        let written = Vec::from_iter(written.iter().map(PathBuf::from));
        are_in_doubt(&StorageProber::default(), &written, &status, &Drive::all(&status))
    }

    #[test]
    fn only_a_file_or_a_mirror_that_libvirt_cannot_account_for_raises_a_doubt() -> std::io::Result<()> {
        let (disk, copy, variables) = (Path::new("/vm/a.qcow2"), Path::new("/vm/a"), Path::new("/vars"));
        let mirror = "<mirror ready='pivot'><source file='/vm/a'/></mirror>";
        assert!(!is_in_doubt(&[disk, variables], disk, "", ""));
        assert!(!is_in_doubt(&[disk, copy], disk, mirror, "<blockjob name='copy'/>"));
        assert!(is_in_doubt(&[disk, copy], disk, mirror, ""));
        assert!(is_in_doubt(&[disk, copy], disk, "", ""));

        let folder = tempfile::tempdir()?;
        let (real, link) = (folder.path().canonicalize()?.join("real"), folder.path().join("link"));
        std::fs::write(&real, "")?;
        std::os::unix::fs::symlink(&real, &link)?;
        assert!(!is_in_doubt(&[&real], &link, "", ""));
        assert!(is_in_doubt(&[&real, copy], &link, "", ""));
        Ok(())
    }
}
