//! Functions that Belay no longer uses. They stay because programs that were written against a release may call them.

use super::chain::Chain;
use super::{Disk, VmDefinition, child};
use crate::edit::replaced;
use crate::limits::parse_xml;
use belay_proto::disks::KnownDisk;

/// Removes the explicit backing chain of each disk whose image headers name the chain (`names_its_own`), so that
/// libvirt probes it. `None` if nothing changes.
///
/// That loses the secrets of encrypted backing images, which [`with_confirmed_chains`](super::with_confirmed_chains)
/// keeps.
#[must_use]
pub fn without_chains(text: &str, names_its_own: impl Fn(&Disk) -> bool) -> Option<String> {
    let document = parse_xml(text).ok()?;
    let chains = Chain::all(document.root_element()).filter_map(|chain| {
        let below = child(chain.node, "backingStore")?;
        (below.first_element_child().is_some() && names_its_own(&chain.disk)).then(|| (below.range(), ""))
    });
    let chains: Vec<_> = chains.collect();
    (!chains.is_empty()).then(|| replaced(text, chains))
}

/// The CD-ROM drives that are empty or absent in the definition `text`, but have held the same medium since the cluster
/// first saw the domain run. `before` is the recorded state of the disks.
///
/// [`temporary_media`](super::temporary_media) also finds the media that were changed later.
#[must_use]
pub fn first_media(text: &str, before: &[KnownDisk], running: &str) -> Vec<String> {
    let (Ok(document), Ok(own)) = (parse_xml(running), VmDefinition::read(text)) else { return Vec::new() };
    let drives = Chain::all(document.root_element()).filter(|chain| chain.node.attribute("device") == Some("cdrom"));
    let first = drives.map(|chain| chain.disk).filter(|drive| {
        let now = drive.source.as_ref().map(ToString::to_string);
        let is_unchanged = |known: &KnownDisk| known.target == drive.target && known.was == now && known.now == now;
        now.is_some()
            && (before.is_empty() || before.iter().any(is_unchanged))
            && own.disks.iter().all(|own| own.target != drive.target || own.source.is_none())
    });
    first.map(|drive| drive.target).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain(disks: &str) -> String {
        format!("<domain><name>a</name><devices>{disks}</devices></domain>")
    }

    #[test]
    fn a_chain_that_the_images_name_themselves_is_left_out() {
        let chain = "<backingStore type='file'><source file='/b'/><backingStore/></backingStore>";
        let with = |chain: &str| domain(&format!("<disk><source file='/a'/>{chain}<target dev='vda'/></disk>"));
        assert_eq!(without_chains(&with(chain), |disk| disk.target == "vda"), Some(with("")));
        assert_eq!(without_chains(&with(chain), |_| false), None);
        assert_eq!(without_chains(&with("<backingStore/>"), |_| true), None);
    }

    #[test]
    fn a_first_medium_is_one_that_the_definition_lacks() {
        let with = |source: &str| domain(&format!("<disk device='cdrom'>{source}<target dev='sda'/></disk>"));
        let inserted = with("<source file='/a'/>");
        assert_eq!(first_media(&with(""), &[], &inserted), ["sda"]);
        assert_eq!(first_media(&inserted, &[], &inserted), [""; 0]);
    }
}
