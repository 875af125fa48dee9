//! The data types that Belay's processes exchange.
//!
//! The daemon exchanges them with its peers ([`entry`], [`ring`]), with its agents ([`agent`], [`resources`]), and with
//! the command-line tools ([`control`], [`history`]). This crate also has the types they share: ids, times, service
//! states and result codes. It depends on no other crate of Belay, does no I/O, and makes no decisions.

pub mod agent;
pub mod alarm;
pub mod backup;
pub mod check;
pub mod code;
pub mod control;
pub mod corosync;
pub mod cpu;
pub mod definition;
pub mod disk_claims;
pub mod disk_lock;
pub mod disks;
pub mod entry;
pub mod facts;
mod feature_gates;
pub mod fence_fault;
pub mod guest;
pub mod hash;
pub mod health;
pub mod history;
pub mod hook;
pub mod huge_pages;
pub mod ids;
pub mod kinds;
pub mod local_state;
pub mod migration;
pub mod name;
pub mod nfs;
pub mod patch;
pub mod pause;
pub mod protocol;
pub mod renewal;
pub mod repair;
mod replay_rules;
pub mod request;
pub mod resources;
pub mod ring;
pub mod secret;
pub mod service;
pub mod serving;
pub mod since;
mod table;
pub mod text;
pub mod time;
pub mod tree;
pub mod value;
pub mod witness;

pub use code::Code;
pub use corosync::CorosyncFile;
pub use definition::DefinitionText;
pub use facts::{Delays, HostFacts, Size, UnmanagedVm};
pub use feature_gates::FeatureGate;
pub use ids::{BootId, Incarnation, Index, NodeId, OwnershipEpoch, RequestId, Term};
pub use name::ServiceName;
pub use protocol::{Protocol, Software};
pub use replay_rules::ReplayRule;
pub use request::{ClusterRequest, NodeMode, Request, ServiceRequest};
pub use service::ServiceState;
pub use since::Since;
pub use time::{Span, Timestamp};
