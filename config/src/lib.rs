//! Reads and checks `cluster.conf`, and the definitions of VMs.
//!
//! [`read`] returns a [`Validated`] model, and all *findings* (errors, warnings and hints) with line and column.
//! Settings that Belay does not use get a warning. This crate does no I/O, so the engine can use it too. The model
//! contains passwords; findings, excerpts and debug output never show them.
//!
//! The format is that of the Red Hat Cluster Suite (RHCS), with some additions.

pub mod corosync;
pub mod definition;
mod diagnostic;
pub mod edit;
mod encoding;
pub mod fence_call;
mod limits;
mod meaning;
pub mod model;
mod pasted;
mod reader;
mod reading;
mod scan;
mod secret;
mod source;
mod suggest;
pub mod template;
mod without_secrets;

pub use diagnostic::{Diagnostic, Severity};
pub use encoding::{NoPassword, NotText, decode, decode_lossy, password};
pub use limits::{LEVELS_MAX, XmlError, parse_xml, with_levels};
pub use meaning::means_the_same;
pub use model::{Cluster, Validated};
pub use pasted::Pasted;
pub use reader::{
    Attribute, FenceAgent, MAX_BYTES, RESOURCE_TYPES, TooLarge, attributes, parameters_of_metadata, read, read_bytes,
    read_for, relax_ng,
};
pub use reading::Reading;
pub use secret::{is_secret, mask, mask_evenly, mask_output, mask_passwords, without_password};
pub use suggest::nearest;
pub use without_secrets::{definition_without_secrets, for_report, secrets, without_secrets};
