//! The question of a `check`.

use belay_proto::disks::KnownDisk;

/// One domain to check.
pub(crate) struct Candidate<'a> {
    pub(crate) name: &'a str,
    pub(crate) xml: &'a str,
    pub(crate) kept_by_libvirt: bool,
    /// Its disks as they were last.
    pub(crate) disks: &'a [KnownDisk],
}
