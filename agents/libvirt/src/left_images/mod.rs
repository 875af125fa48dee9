//! Notes on the storage which image a VM went on with when it left another one, by an external snapshot or a block job.
//!
//! The cluster normally knows a VM's disks, but one that was restored from a backup only knows those of that time. A start from
//! them would lose all later writes, and ruin each overlay that is based on them (S15 in ARCHITECTURE.md). The notes survive with
//! the images: [`writer`] keeps them up to date while the VM runs, and [`check`] reads them before a start.
//!
//! What must never happen here: a note keeps a VM from the image on which the cluster saw it run last; or a note, which anyone
//! with access to the folder can write, makes the agent open a file or choose a disk.

pub(crate) mod check;
mod note;
pub(crate) mod writer;
