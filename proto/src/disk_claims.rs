//! Disk claims: the images and devices that a VM uses, identified in a way that hosts can compare.

use crate::entry::DomainName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A VM's use of one image, device or file of UEFI variables. An image that can be identified in several ways has one
/// claim for each. Claims are ordered by `id` and then by `writes`, so that all writers of an image form one range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DiskClaim {
    /// What the path resolves to. Equal ids mean the same data, on whichever hosts they were resolved.
    pub id: String,
    /// Whether the VM expects to be its only writer. Otherwise it is a backing file or a shareable disk, which
    /// conflicts only with such a writer.
    pub writes: bool,
    /// The name under which the VM uses it.
    pub path: String,
}

/// All claims of one VM. Cheap to clone.
pub type DiskClaims = Arc<BTreeSet<DiskClaim>>;

/// The claims of several domains, each with its domain. Cheap to clone.
pub type DomainClaims = Arc<BTreeSet<(DiskClaim, DomainName)>>;

impl DiskClaim {
    /// The directory of an image file, with symbolic links resolved.
    #[must_use]
    pub fn folder(&self) -> Option<&str> {
        Some(self.id.strip_prefix("file ")?.rsplit_once('/')?.0).filter(|folder| folder.starts_with('/'))
    }

    /// Whether a VM that holds `granted` may use this image without asking the cluster.
    #[must_use]
    pub fn is_covered_by(&self, granted: &BTreeSet<Self>) -> bool {
        // Each host may have its own copy of a template under the same path, and that must not delay a failover.
        granted
            .iter()
            .any(|held| held.writes == self.writes && (held.id == self.id || !self.writes && held.path == self.path))
    }

    /// The claims among `all` that conflict with this one, with their domains. A reader never visits the other readers,
    /// because thousands of VMs may be based on one template.
    pub fn conflicts_in<'a>(
        &self,
        all: &'a BTreeSet<(Self, DomainName)>,
    ) -> impl Iterator<Item = &'a (Self, DomainName)> {
        let first = Self { id: self.id.clone(), writes: !self.writes, path: String::new() };
        all.range((first, DomainName::new())..).take_while(|(other, _)| other.id == self.id)
    }
}

crate::since! {
    struct DiskClaim { V0_4: id, writes, path; }
}
