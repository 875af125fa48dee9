//! Public items that Belay itself no longer uses, so that clients which were written against an earlier release still
//! compile.

#![allow(deprecated)]

use crate::model::{FenceDevice, ServiceKind};

/// What a kind of service can do.
#[deprecated(since = "0.3.0", note = "only a VM migrates and is adopted: use `ServiceKind::vm`")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Abilities {
    /// Whether it can move to another host while it runs.
    pub migrates: bool,
    /// Whether the cluster can adopt one that it did not start.
    pub adoptable: bool,
}

impl ServiceKind {
    /// What this kind can do.
    #[deprecated(since = "0.3.0", note = "only a VM migrates and is adopted: use `vm`")]
    #[must_use]
    pub fn abilities(&self) -> Abilities {
        Abilities { migrates: self.vm().is_some(), adoptable: self.vm().is_some() }
    }
}

impl FenceDevice {
    /// Whether the agent is one of these, which are written without `fence_` and with spaces between them.
    #[deprecated(since = "0.3.0", note = "use `known`")]
    #[must_use]
    pub fn is_one_of(&self, agents: &str) -> bool {
        self.agent.strip_prefix("fence_").is_some_and(|name| agents.split(' ').any(|agent| agent == name))
    }

    /// Whether the agent is known to lack the action `status`.
    #[deprecated(since = "0.3.0", note = "use `known().has_status`")]
    #[must_use]
    pub fn lacks_status(&self) -> bool {
        !self.known().has_status
    }

    /// Whether the agent is `fence_ipmilan` with its usual defaults.
    #[deprecated(since = "0.3.0", note = "use `known`")]
    #[must_use]
    pub fn is_ipmi(&self) -> bool {
        self.is_one_of("idrac ilo4 ilo5 imm ipmilan ipmilanplus")
    }
}
