//! Checks the backing chain of a qcow2 disk. Snapshots and templates create such chains, and each image's header names
//! only its own backing file.

use crate::direct_read::read_block;
use crate::paths::StorageProber;
use crate::qcow2::{IMAGES_MAX, header};
use belay_config::definition::Image;
use belay_proto::text::word;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Follows the backing chain of an existing image, and returns what would make a start fail. Returns `None` too if the
/// storage hangs or an image cannot be read, since QEMU's user may have a permission that the agent lacks.
pub(super) fn problem(paths: &StorageProber, image: &Image) -> Option<String> {
    // Each image gets its own timeout, because they can be on different storage.
    let read = |path: &Path| {
        let owned_path = path.to_owned();
        paths.with_timeout(path, move || read_block(&owned_path))
    };
    let (mut path, mut format) = (PathBuf::from(&image.path), image.format.clone());
    for _ in 0..IMAGES_MAX {
        if format != "qcow2" {
            return None;
        }
        let Some(image) = header(&read(&path)?.ok()?) else {
            let text = "is not in the format qcow2, which the definition or another image says: correct that";
            return Some(format!("{} {text}", path.display()));
        };
        let next = image.backing_path(&path)?;
        let found = match read(&next)? {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let text = "which does not exist: it must be on storage that all hosts share";
                return Some(format!("{} is based on {}, {text}", path.display(), next.display()));
            }
            found => found.ok()?,
        };
        // libvirt detects a missing format itself, but only for the last image of a chain.
        let based = header(&found).is_some_and(|image| image.backing_file.is_some());
        if image.format.is_none() && based {
            // Do not suggest the detected format. A guest could have written this qcow2 header to its raw disk, in
            // order to read the host's files as backing files.
            let [path, next] = [&path, &next].map(|path| word(&path.display().to_string()));
            return Some(format!(
                "{path} does not say which format {next} has, so libvirt refuses it. Say it while no VM uses the images, with the format \
                 in which you created {next} (raw or qcow2): qemu-img rebase -u -F FORMAT -b {next} {path}"
            ));
        }
        format = image.format.unwrap_or_else(|| "raw".to_owned());
        path = next;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::qcow2::{BACKING_FORMAT_EXTENSION, is_url_or_json};
    use std::fs;
    use std::process::Command;

    fn create(folder: &Path, name: &str, based_on: &[&str]) -> PathBuf {
        let path = folder.join(name);
        let output =
            Command::new("qemu-img").args(["create", "-q", "-f", "qcow2"]).args(based_on).arg(&path).arg("1M").output();
        let output = output.expect("qemu-img runs");
        assert!(output.status.success(), "{output:?}");
        path
    }

    fn problem_of(path: &Path) -> Option<String> {
        let image = Image { path: path.display().to_string(), format: "qcow2".to_owned() };
        problem(&StorageProber::default(), &image)
    }

    #[test]
    #[ignore = "needs qemu-img"]
    fn the_image_that_is_missing_is_named_with_the_one_that_needs_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let folder = folder.path();
        let raw = folder.join("base.raw");
        fs::write(&raw, vec![0; 1 << 20]).expect("a file");
        create(folder, "middle.qcow2", &["-b", "base.raw", "-F", "raw"]);
        let top = create(folder, "top.qcow2", &["-b", "middle.qcow2", "-F", "qcow2"]);
        assert_eq!(problem_of(&top), None);
        assert_eq!(problem_of(&folder.join("no.qcow2")), None, "another check finds that");
        fs::remove_file(&raw).expect("it exists");
        let text = problem_of(&top).unwrap_or_default();
        assert!(
            text.contains("middle.qcow2 is based on ") && text.contains("base.raw, which does not exist"),
            "{text}"
        );
    }

    #[test]
    #[ignore = "needs qemu-img"]
    fn a_wrong_or_missing_format_is_found_where_libvirt_refuses_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let folder = folder.path();
        let base = create(folder, "base.qcow2", &[]);
        let middle = create(folder, "middle.qcow2", &["-b", "base.qcow2", "-F", "qcow2"]);
        let top = create(folder, "top.qcow2", &["-b", "middle.qcow2", "-F", "qcow2"]);
        for image in [&middle, &top] {
            let mut bytes = fs::read(image).expect("an image");
            let at =
                bytes.windows(4).position(|found| found == BACKING_FORMAT_EXTENSION.to_be_bytes()).expect("a format");
            bytes[at..at + 4].copy_from_slice(&[1; 4]);
            fs::write(image, bytes).expect("an image");
        }
        assert_eq!(problem_of(&middle), None, "libvirt finds the format of the last image");
        let text = problem_of(&top).unwrap_or_default();
        assert!(
            text.contains("does not say which format") && text.contains("qemu-img rebase -u -F FORMAT -b"),
            "{text}"
        );
        fs::write(&base, vec![0; 4096]).expect("an image");
        assert!(problem_of(&base).is_some_and(|text| text.contains("base.qcow2 is not in the format qcow2")));
    }

    #[test]
    fn an_image_that_is_no_file_is_not_looked_up() {
        assert!(
            is_url_or_json("json:{}")
                && is_url_or_json("nbd://a/b")
                && !is_url_or_json("/a:b")
                && !is_url_or_json("a.img")
        );
    }
}
