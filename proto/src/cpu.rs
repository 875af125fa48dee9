//! The CPU of a host or of a running guest, as far as it decides where the guest can be live-migrated to.

use crate::text::several;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The register `IA32_ARCH_CAPABILITIES`, and libvirt's names for its bits. AMD's CPUs do not have it, but KVM emulates it.
const ARCH_CAPABILITIES: &str = "arch-capabilities rdctl-no ibrs-all rsba skip-l1dfl-vmentry ssb-no mds-no pschange-mc-no \
    tsx-ctrl taa-no sbdr-ssdp-no fbsdp-no psdp-no fb-clear bhi-no pbrsb-no gds-no rfds-no rfds-clear its-no";

/// What a host's hypervisor can offer to guests, or what a running guest may be using.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cpu {
    /// The closest of libvirt's models, such as `Skylake-Server-IBRS`. Comparisons ignore it.
    pub model: String,
    /// `Intel` or `AMD`. A guest has none if its model does not depend on the vendor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vendor: Option<String>,
    /// libvirt's names of all features, sorted and separated by spaces. Most CPUs of a cluster are equal, and one string
    /// makes that quick to establish.
    features: String,
}

/// Why a guest cannot keep running on a host's CPU.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CpuMismatch<'a> {
    /// The guest needs a CPU from this vendor.
    Vendor(&'a str),
    /// The host lacks these features.
    Features(Vec<&'a str>),
}

impl Cpu {
    /// A CPU with these features, in any order.
    pub fn new<'a>(model: &str, vendor: Option<&str>, features: impl IntoIterator<Item = &'a str>) -> Self {
        let features = Vec::from_iter(BTreeSet::from_iter(features)).join(" ");
        Self { model: model.to_owned(), vendor: vendor.map(str::to_owned), features }
    }

    /// The names of its features.
    pub fn features(&self) -> impl Iterator<Item = &str> {
        self.features.split_whitespace()
    }

    /// Whether guests can migrate between the two CPUs in both directions.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (&self.vendor, &self.features) == (&other.vendor, &other.features)
    }

    /// What `host` lacks to run a guest that has this CPU.
    #[must_use]
    pub fn mismatch_on(&self, host: &Self) -> Option<CpuMismatch<'_>> {
        if self.is_like(host) {
            return None;
        }
        if let Some(vendor) = self.vendor.as_deref().filter(|vendor| host.vendor.as_deref() != Some(vendor)) {
            return Some(CpuMismatch::Vendor(vendor));
        }
        let offered: BTreeSet<&str> = host.features().collect();
        let missing: Vec<&str> = self.features().filter(|feature| !offered.contains(feature)).collect();
        (!missing.is_empty()).then_some(CpuMismatch::Features(missing))
    }

    /// What the hardware of `host` lacks to run a guest that has this CPU.
    #[must_use]
    pub fn hardware_mismatch_on(&self, host: &Self) -> Option<CpuMismatch<'_>> {
        match self.mismatch_on(host)? {
            CpuMismatch::Features(mut missing) => {
                missing.retain(|feature| !self.depends_on_qemu(feature));
                (!missing.is_empty()).then_some(CpuMismatch::Features(missing))
            }
            vendor @ CpuMismatch::Vendor(_) => Some(vendor),
        }
    }

    /// Whether QEMU's version, and not the hardware, decides if a host reports this feature.
    ///
    /// QEMU 10.1 no longer lists the emulated register on AMD, but still gives it to guests with an older machine type,
    /// so that those can migrate.
    #[must_use]
    pub fn depends_on_qemu(&self, feature: &str) -> bool {
        self.vendor.as_deref() == Some("AMD") && ARCH_CAPABILITIES.split_whitespace().any(|name| name == feature)
    }

    /// This CPU without the features that `other` lacks.
    #[must_use]
    pub fn limited_to(&self, other: &Self) -> Self {
        let offered: BTreeSet<&str> = other.features().collect();
        Self::new(&self.model, self.vendor.as_deref(), self.features().filter(|feature| offered.contains(feature)))
    }
}

/// Worded to follow "the CPU of node3".
impl fmt::Display for CpuMismatch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vendor(vendor) => write!(f, "is not from {vendor}"),
            Self::Features(names) => {
                write!(f, "lacks {}", several(&Vec::from_iter(names.iter().map(ToString::to_string))))
            }
        }
    }
}

crate::since! {
    struct Cpu { V0_4: model, vendor, features; }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_fits_a_cpu_of_its_vendor_that_has_all_its_features() {
        let old = Cpu::new("Haswell", Some("Intel"), ["sse2", "avx2"]);
        let new = Cpu::new("Skylake", Some("Intel"), ["avx512f", "avx2", "sse2", "avx2"]);
        let amd = Cpu::new("EPYC", Some("AMD"), new.features());
        assert_eq!(old.mismatch_on(&new), None);
        assert_eq!(new.mismatch_on(&old), Some(CpuMismatch::Features(vec!["avx512f"])));
        assert_eq!(old.mismatch_on(&amd), Some(CpuMismatch::Vendor("Intel")));
        assert_eq!(Cpu::new("qemu64", None, ["sse2"]).mismatch_on(&amd), None);
        assert!(new.limited_to(&old).is_like(&old));
    }

    #[test]
    fn what_an_update_of_qemu_hides_is_no_difference_in_hardware() {
        let lacks = |vendor| {
            let before = Cpu::new("any", Some(vendor), ["arch-capabilities", "avx2", "rdctl-no", "sse2"]);
            before.hardware_mismatch_on(&Cpu::new("any", Some(vendor), ["sse2"])).map(|it| it.to_string())
        };
        assert_eq!(lacks("AMD").as_deref(), Some("lacks avx2"));
        assert_eq!(lacks("Intel").as_deref(), Some("lacks arch-capabilities, avx2, rdctl-no"));
    }
}
