//! Compares the files that a QEMU has open for writing with libvirt's status file, without calling libvirt.
//!
//! libvirt first tells QEMU to switch a disk to another image, and saves that afterwards. If it dies in between, its
//! successor names the old image for the rest of the VM's life. The open files show that something is amiss, but after a
//! pivot QEMU has both images open, so only QEMU itself can say which one it uses (`calls::switches`).

use crate::local_state::definition_in;
use crate::paths::StorageProber;
use crate::qcow2::is_based_on;
use belay_config::definition::{Drive, Location, Switch, ready_block_jobs};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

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
    let mut domain = definition_in(status).unwrap_or_default().to_owned();
    if status.contains("state='pivoting'") {
        // libvirt 9 saves the last step of a pivot in this form, and cannot load that file again.
        domain = domain.replace(" job=''", " ready='pivot'");
    }
    let jobs = ready_block_jobs(&domain).into_iter().filter(|(_, (path, _))| path.starts_with('/'));
    let pivots = jobs.map(|(target, (path, format))| Switch { target, path, format: format.unwrap_or_default() });
    // The files of a backup are overlays too, and libvirt takes no snapshot meanwhile.
    let unknown = if status.contains("<domainbackup") { Vec::new() } else { unmentioned(written, status) };
    let snapshots = Drive::all(status).into_iter().filter(|drive| drive.writable).filter_map(|drive| {
        let base = drive.path()?;
        let is_overlay = |file: &&PathBuf| {
            let (prober, image, base) = (paths.clone(), (*file).clone(), PathBuf::from(base));
            paths.with_timeout(file, move || is_based_on(&prober, &image, &base)) == Some(true)
        };
        let path = unknown.iter().find(is_overlay)?.to_str()?.to_owned();
        Some(Switch { target: drive.target, path, format: "qcow2".to_owned() })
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

/// Whether a switch that QEMU claims is one at all: to a file that it has open for writing, and that is no disk already.
/// A compromised QEMU could otherwise have its raw disk taken for a qcow2 image, with any backing file.
pub(crate) fn is_real(paths: &StorageProber, written: &[PathBuf], drives: &[Drive], switch: &Switch) -> bool {
    let mut disks = drives.iter().filter(|drive| drive.writable).filter_map(Drive::path);
    position(paths, written, &switch.path)
        .is_some_and(|new| disks.all(|disk| position(paths, written, disk) != Some(new)))
}

/// Whether QEMU has no more power over the path of the new image than over that of the old one, because only root can
/// change the directories in which they differ. Otherwise it could have made the file, and replace it by a symlink.
pub(crate) fn is_trustworthy(paths: &StorageProber, drives: &[Drive], switch: &Switch) -> bool {
    let old = drives.iter().find(|drive| drive.writable && drive.target == switch.target).and_then(Drive::path);
    let (old, new) = (PathBuf::from(old.unwrap_or("/")), PathBuf::from(&switch.path));
    let is_roots = |folder: &Path| folder.metadata().is_ok_and(|it| it.uid() == 0 && it.mode() & 0o022 == 0);
    let check = move || {
        new.components().all(|part| part != Component::ParentDir)
            && new.ancestors().skip(1).take_while(|folder| !old.starts_with(folder)).all(is_roots)
    };
    paths.with_timeout(Path::new(&switch.path), check) == Some(true)
}

/// Finds the open file that has this path in a definition. If its storage hangs, the file name has to do.
fn position(paths: &StorageProber, open: &[PathBuf], path: &str) -> Option<usize> {
    let (path, owned_path) = (Path::new(path), PathBuf::from(path));
    open.iter().position(|file| file == path).or_else(|| {
        match paths.with_timeout(path, move || owned_path.canonicalize().ok()) {
            Some(real) => open.iter().position(|file| Some(file) == real.as_ref()),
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
    fn qemu_cannot_claim_a_file_that_it_does_not_write_or_that_it_may_have_planted() {
        let drives =
            Drive::all("<domain><devices><disk><source file='/vm/a'/><target dev='vda'/></disk></devices></domain>");
        let (paths, written) = (StorageProber::default(), ["/vm/a", "/vm/b", "/tmp/b", "/usr/b"].map(PathBuf::from));
        let to = |path: &str| Switch { target: "vda".into(), path: path.into(), format: "qcow2".into() };
        let real = ["/vm/b", "/vm/./a", "/missing/b"].map(|path| is_real(&paths, &written, &drives, &to(path)));
        assert_eq!(real, [true, false, false]);
        let trusted = ["/vm/b", "/usr/b", "/tmp/b", "/usr/../b"].map(|path| is_trustworthy(&paths, &drives, &to(path)));
        assert_eq!(trusted, [true, true, false, false]);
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
