//! What only the old commands share.

pub(crate) mod command;
pub(crate) mod getopt;
pub(crate) mod groups;
pub(crate) mod ring;
