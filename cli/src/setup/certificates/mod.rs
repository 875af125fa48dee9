//! Certificates with which the libvirt daemons of all hosts know each other, so that VMs can migrate.
//!
//! The cluster has one authority for them. Each member has its key, because each member can invite the next host, and root
//! of one member can control all of them anyway. Where an administrator has given the hosts certificates, those are used,
//! and Belay makes none.
//!
//! The authority's key is in a folder of Belay. The certificates are in libvirt's default places: it reloads only those, and
//! `virsh migrate` finds them there.

pub(crate) mod authority;
pub(crate) mod given;
pub(crate) mod libvirt;
mod openssl;
pub(crate) mod qemu;
#[cfg(test)]
mod tests;
pub(crate) mod trust;
