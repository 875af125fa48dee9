//! The mounts that keep a file system of a service on its host: those below it, and bind mounts of its device.

use crate::host::mounts;
use belay_system::mounts::{Mount, Mounts};

/// The next mount to remove before the file system itself.
pub(super) struct Next<'a> {
    pub(super) mount: &'a Mount,
    /// The mount above it, if that could pass the unmount on to the host's own tree, as a chroot's `/dev` does for `/dev/pts`.
    pub(super) linked_parent: Option<&'a Mount>,
}

/// `device` is set if the host must have no mount of it afterwards.
pub(super) fn next<'a>(table: &'a Mounts, own: Option<&Mount>, device: Option<u64>) -> Option<Next<'a>> {
    let is_top = |mount: &&Mount| Some(*mount) == own || device.is_some_and(|device| mounts::is_of(mount, device));
    let (mut leaving, mut staying): (Vec<&Mount>, Vec<&Mount>) = table.0.iter().partition(is_top);
    while let Some(at) = staying.iter().position(|mount| leaving.iter().any(|upper| upper.id == mount.parent)) {
        leaving.push(staying.remove(at));
    }
    let is_free = |mount: &Mount| leaving.iter().all(|lower| lower.parent != mount.id);
    let mount = *leaving.iter().rfind(|mount| Some(**mount) != own && is_free(mount))?;
    let is_linked = |parent: &&Mount| leaving.contains(parent) && staying.iter().any(|it| it.device == parent.device);
    Some(Next {
        mount,
        linked_parent: mount.point.parent().and_then(|folder| table.containing(folder)).filter(is_linked),
    })
}
