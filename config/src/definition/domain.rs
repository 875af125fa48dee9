//! The one way to compare definitions: [`Domain::diff`] lists their [`Difference`]s, and a [`Comparison`] says which of
//! them count.

use super::elements::{DiskElements, Elements};
use super::{DefinitionError, Difference, VmDefinition};
use crate::limits::parse_xml;
use roxmltree::Document;
use std::collections::BTreeSet;

/// A parsed definition.
#[derive(Debug)]
pub struct Domain<'a> {
    document: Document<'a>,
    hardware: VmDefinition,
}

/// Which differences a caller cares about. The layout of the XML never counts.
///
/// The first three are for texts of the same origin, such as two that libvirt wrote. The last two tolerate whatever
/// libvirt fills in, so they can compare a text of the cluster with libvirt's rendering or with a running domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Everything.
    Whole,
    /// Everything but the profile that libvirt adds to a TPM at its first start.
    WithoutTpmProfile,
    /// Everything but which images the VM has, which a snapshot, a block job or a hot-plug changes. Another setting of
    /// a disk, such as its cache mode, counts.
    WithoutImages,
    /// The sizes, the firmware, the disks, the interfaces and the devices of the host.
    Hardware,
    /// The same without the disks.
    HardwareWithoutDisks,
}

impl Comparison {
    /// Whether `found` is the same as `own` in all that counts. A text that is no definition is only the same as itself.
    #[must_use]
    pub fn matches(self, own: &str, found: &str) -> bool {
        own == found
            || Domain::parse(own)
                .is_ok_and(|own| Domain::parse(found).is_ok_and(|found| own.diff(&found, self).is_empty()))
    }

    fn counts(self, difference: &Difference) -> bool {
        use Comparison::{Hardware, Whole, WithoutImages, WithoutTpmProfile};
        let counted_by: &[Self] = match difference {
            Difference::Memory { .. }
            | Difference::Cpus { .. }
            | Difference::Setting { .. }
            | Difference::MissingDevice(_)
            | Difference::NewDevice(_) => return true,
            Difference::DiskRights { .. } => &[Whole, WithoutTpmProfile, WithoutImages, Hardware],
            Difference::MissingDisk(_) | Difference::NewDisk(_) | Difference::DiskSource { .. } => {
                &[Whole, WithoutTpmProfile, Hardware]
            }
            Difference::ImageDetails => &[Whole, WithoutTpmProfile],
            Difference::TpmProfile => &[Whole, WithoutImages],
            Difference::DiskSetting { .. } | Difference::Other => &[Whole, WithoutTpmProfile, WithoutImages],
        };
        counted_by.contains(&self)
    }

    fn counts_details(self) -> bool {
        !matches!(self, Self::Hardware | Self::HardwareWithoutDisks)
    }
}

impl<'a> Domain<'a> {
    /// Parses a definition.
    ///
    /// # Errors
    /// The first mistake, with its line and column.
    pub fn parse(xml: &'a str) -> Result<Self, DefinitionError> {
        let document = parse_xml(xml)?;
        Ok(Self { hardware: VmDefinition::of(&document, None)?, document })
    }

    /// The ways in which `found` differs from this definition, as far as they count.
    #[must_use]
    pub fn diff(&self, found: &Domain<'_>, comparison: Comparison) -> Vec<Difference> {
        let mut differences = self.hardware.diff(&found.hardware);
        // Most comparisons are about the hardware, and need not pay for a list of all elements.
        if comparison.counts_details() {
            differences.extend(details(&self.elements(), &found.elements()));
        }
        differences.retain(|difference| comparison.counts(difference));
        differences
    }

    /// Whether `found` lacks something that this definition has gained since the version `older`.
    #[must_use]
    pub fn has_gained_over(&self, older: &Domain<'_>, found: &Domain<'_>) -> bool {
        let gained = self.diff(older, Comparison::Hardware);
        if !gained.is_empty() {
            return self.diff(found, Comparison::Hardware).iter().any(|difference| gained.contains(difference));
        }
        let (own, older, found) = (self.elements(), older.elements(), found.elements());
        let known: BTreeSet<_> = older.iter().chain(found.iter()).collect();
        own.iter().any(|element| !known.contains(element))
    }

    fn elements(&self) -> Elements<'_> {
        Elements::of(self.document.root_element())
    }
}

/// The differences that may be libvirt's own, because it fills in much that a definition leaves open.
fn details<'a>(own: &Elements<'a>, found: &Elements<'a>) -> Vec<Difference> {
    let has_other_settings = |own: &&DiskElements<'a>| {
        let has_same_image =
            |it: &&DiskElements<'a>| (&it.disk.target, &it.disk.source) == (&own.disk.target, &own.disk.source);
        let mut others = found.disks.iter().filter(has_same_image).peekable();
        others.peek().is_some() && others.all(|other| other.settings != own.settings)
    };
    let changed = own.disks.iter().filter(has_other_settings);
    let mut differences = Vec::from_iter(changed.map(|it| Difference::DiskSetting { target: it.disk.target.clone() }));
    let is_same = |(own, other): (&DiskElements<'a>, &DiskElements<'a>)| {
        (&own.settings, &own.backing_chain) == (&other.settings, &other.backing_chain)
    };
    let has_same_disks = own.disks.len() == found.disks.len() && own.disks.iter().zip(&found.disks).all(is_same);
    if differences.is_empty() && !has_same_disks {
        differences.push(Difference::ImageDetails);
    }
    if own.tpm_profiles != found.tpm_profiles {
        differences.push(Difference::TpmProfile);
    }
    if (&own.rest, &own.devices) != (&found.rest, &found.devices) {
        differences.push(Difference::Other);
    }
    differences
}

#[cfg(test)]
mod tests {
    use super::Comparison::{Hardware, HardwareWithoutDisks, Whole, WithoutImages, WithoutTpmProfile};
    use super::*;

    const OWN: &str = "<domain><name>a</name><memory>1024</memory><devices>
        <disk type='file'><driver name='qemu' type='raw'/><source file='/a'/><target dev='vda'/></disk>
        <disk device='cdrom'><source file='/seed' startupPolicy='optional'/><target dev='hda'/></disk>
        <controller type='usb'/><controller type='pci'/><serial port='0'/><serial port='1'/>
        <tpm><backend version='2.0'></backend></tpm></devices></domain>";

    #[test]
    fn each_comparison_counts_its_own_differences() {
        let all = [Whole, WithoutTpmProfile, WithoutImages, Hardware, HardwareWithoutDisks];
        let cases: [(&str, &str, &[Comparison]); 13] = [
            ("name='qemu' type='raw'/>", "type=\"raw\" name='qemu' /> <!-- layout -->", &[]),
            ("'usb'/><controller type='pci'", "'pci'/><controller type='usb'", &[]),
            ("'0'/><serial port='1'", "'1'/><serial port='0'", &all[..3]),
            ("1024", "2048", &all),
            ("<tpm>", "<interface type='bridge'/><tpm>", &all),
            (
                "<tpm>",
                "<disk><source file='/b'/><target dev='vdb'/></disk><tpm>",
                &[Whole, WithoutTpmProfile, Hardware],
            ),
            ("'raw'/><source file='/a'", "'qcow2'/><source file='/a.snap'", &[Whole, WithoutTpmProfile, Hardware]),
            ("<target dev='vda'/>", "<backingStore><format/></backingStore><target dev='vda'/>", &all[..2]),
            ("<source file='/seed' startupPolicy='optional'/>", "", &all[..2]),
            ("<driver ", "<driver cache='none' ", &all[..3]),
            ("<target dev='vda'/>", "<target dev='vda'/><readonly/>", &all[..4]),
            ("</backend>", "<profile name='v1'/></backend>", &[Whole, WithoutImages]),
            ("'2.0'>", "'1.2'><profile name='v1'/>", &all[..3]),
        ];
        for (from, to, counted_by) in cases {
            let found = OWN.replace(from, to);
            assert_ne!(found, OWN);
            let differ = Vec::from_iter(all.into_iter().filter(|comparison| !comparison.matches(OWN, &found)));
            assert_eq!(differ, counted_by, "{from} became {to}");
        }
    }

    #[test]
    fn the_order_of_disks_counts_only_between_buses() {
        let domain = |disks: [(&str, &str); 2]| {
            let disks = disks.map(|(name, bus)| format!("<disk><target dev='{name}' bus='{bus}'/></disk>"));
            format!("<domain><name>a</name><devices>{}</devices></domain>", disks.concat())
        };
        let (first, second, other) = (("vda", "virtio"), ("vdb", "virtio"), ("sda", "sata"));
        assert!(Whole.matches(&domain([first, second]), &domain([second, first])));
        assert!(!Whole.matches(&domain([first, other]), &domain([other, first])));
    }

    #[test]
    fn a_running_domain_lacks_a_gain_only_if_it_still_has_what_the_older_version_had() {
        for (from, to) in [("1024", "2048"), ("<driver ", "<driver cache='none' ")] {
            let active = OWN.replace(from, to);
            let lacks_it = |live: &str| {
                let live = live.replace("<tpm>", "<interface type='bridge'/><tpm>").replace('\'', "\"");
                let [active, older, live] = [active.as_str(), OWN, &live].map(|xml| Domain::parse(xml).unwrap());
                active.has_gained_over(&older, &live)
            };
            assert!(lacks_it(OWN) && !lacks_it(&active), "{to}");
        }
    }
}
