//! Detects that a changed definition gives a disk another image, as after an administrator has moved the disk.
//!
//! Unlike other changes, such a change cannot wait: whatever the VM writes to one of the images is missing in the other
//! (S15 in ARCHITECTURE.md).

use super::{Disk, VmDefinition};
use belay_proto::disks::KnownDisk;
use std::fmt;

/// A writable disk that has another image in a changed definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacedImage {
    /// The name of the disk (`vda`).
    pub target: String,
    /// The image that the VM has without the change.
    pub old: String,
    /// The image that the change names.
    pub new: String,
}

impl fmt::Display for ReplacedImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replaces the image {} of disk {} by {}", self.old, self.target, self.new)
    }
}

/// The first image of the definition `own` that `changed` replaces. If `own` is not available, the disks that the VM
/// had last (`known`) stand in for it.
///
/// An image that the VM had last is never a replacement. A change that names it is only older than `own`.
#[must_use]
pub fn replaced_image(own: Option<&str>, known: &[KnownDisk], changed: &str) -> Option<ReplacedImage> {
    let last: Vec<Image> = known.iter().filter_map(|disk| Image::new(&disk.target, disk.now.as_ref()?)).collect();
    let before = own.map_or_else(|| Some(last.clone()), writable_images)?;
    let after = writable_images(changed)?;
    let replacement = |old: &Image| {
        let mut new = after.iter().filter(|new| !new.is_in(&before) && !new.is_in(&last));
        // A disk that gets another bus in the same edit also gets another name, but its file usually keeps its own.
        let new = new.find(|new| new.target == old.target || new.file_name() == old.file_name())?;
        Some(ReplacedImage { target: old.target.clone(), old: old.name.clone(), new: new.name.clone() })
    };
    before.iter().filter(|old| !old.is_in(&after)).find_map(replacement)
}

#[derive(Clone)]
struct Image {
    target: String,
    name: String,
}

impl Image {
    /// `source` is written as in a [`KnownDisk`]. An empty drive has no image.
    fn new(target: &str, source: &str) -> Option<Self> {
        Some(Self { target: target.to_owned(), name: source.split_once(' ')?.1.to_owned() })
    }

    fn is_in(&self, images: &[Self]) -> bool {
        images.iter().any(|other| other.name == self.name)
    }

    fn file_name(&self) -> Option<&str> {
        self.name.rsplit('/').next()
    }
}

fn writable_images(xml: &str) -> Option<Vec<Image>> {
    let image = |disk: &Disk| Image::new(&disk.target, &disk.source.as_ref()?.to_string());
    Some(VmDefinition::read(xml).ok()?.disks.iter().filter(|disk| disk.writable).filter_map(image).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::known_disks;
    use std::collections::BTreeMap;

    /// Each word is a disk, such as `vda=/a`. `hda` is read-only.
    fn domain(disks: &str) -> String {
        let disk = |(target, file): (&str, &str)| {
            let rights = if target == "hda" { "<readonly/>" } else { "" };
            format!("<disk type='file'><source file='{file}'/><target dev='{target}'/>{rights}</disk>")
        };
        let disks: String = disks.split(' ').filter_map(|word| word.split_once('=')).map(disk).collect();
        format!("<domain><name>a</name><devices>{disks}</devices></domain>")
    }

    #[test]
    fn only_another_image_for_a_writable_disk_is_a_replacement() {
        let own = domain("vda=/a vdb=/b hda=/cd");
        let known = known_disks(None, &[], &own, &BTreeMap::new()).unwrap();
        for (changed, new) in [
            ("vda=/c vdb=/b hda=/cd", Some("/c")),
            ("sda=/new/a vdb=/b hda=/cd", Some("/new/a")),
            ("vda=/a vdb=/b hda=/other-cd", None),
            ("vda=/b vdb=/a", None),
            ("sda=/a vdc=/c", None),
        ] {
            for own in [Some(own.as_str()), None] {
                let replaced = replaced_image(own, &known, &domain(changed));
                assert_eq!(replaced.as_ref().map(|it| (&*it.old, &*it.new)), new.map(|new| ("/a", new)), "{changed}");
            }
        }
        assert_eq!(replaced_image(Some(&domain("vda=/moved")), &known, &own), None, "it is only older");
    }
}
