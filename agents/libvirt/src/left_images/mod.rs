//! Forwarding notes for superseded disk images: when an external snapshot or a block job switches a VM to another
//! image, a note beside the old (*left*) image names its successor.
//!
//! The cluster normally knows a VM's disks, but it does not hear of a switch on a host that is cut off, and a state
//! that was restored from a backup knows only the disks of that time. A start from them would lose all later writes,
//! and corrupt each overlay that is based on them (S15 in ARCHITECTURE.md). The notes are stored with the images, so
//! they need neither the cluster's network nor its state. [`writer`] keeps them up to date while the VM runs, and
//! [`check`] reads them before a start.
//!
//! A stale note must not hold up a failover. The writer removes the note of an image that is in use, and if it cannot,
//! the guest's first write to that image invalidates the note.
//!
//! Anyone who can write to the directory can forge a note, just as they can delete the image. So a note never makes
//! the agent open a file or choose a disk.

pub(crate) mod check;
mod note;
pub(crate) mod writer;
