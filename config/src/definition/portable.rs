//! Turns the XML that one version of libvirt has written for itself into XML that an older one on another host accepts.

use super::{child, children, text, with_accepted_firmware};
use crate::edit::replaced;
use crate::limits::parse_xml;
use roxmltree::Node;

/// The portable form of a persistent definition, given libvirt's XML without and with `MIGRATABLE`.
///
/// The `migratable` form omits the devices that libvirt adds by itself. But it also omits `firmware='efi'`, so it is
/// unfit if libvirt has found no files for that firmware: the VM would get a BIOS.
#[must_use]
pub fn portable(plain: String, migratable: Option<String>) -> String {
    let xml = migratable.filter(|migratable| names_firmware(migratable) || !names_firmware(&plain)).unwrap_or(plain);
    without_implicit_watchdog(&xml).unwrap_or(xml)
}

/// The portable form of a running domain, given its `MIGRATABLE` XML.
#[must_use]
pub fn portable_running(xml: String) -> String {
    let xml = with_accepted_firmware(&xml).unwrap_or(xml);
    without_implicit_watchdog(&xml).unwrap_or(xml)
}

/// Removes the watchdog that libvirt has added to a q35 machine, from a domain or from those in the metadata of a
/// snapshot or checkpoint. `None` if there is none.
///
/// libvirt 11.3 lists the watchdog that is part of this chipset, with the action of the VM's other watchdog, or
/// else with `reset`. It adds the same one again whenever it reads the XML. libvirt 9.0 refuses it.
#[must_use]
pub fn without_implicit_watchdog(xml: &str) -> Option<String> {
    let document = parse_xml(xml).ok()?;
    let all = document.descendants().filter(|node| node.has_tag_name("devices"));
    let implicit: Vec<_> = all.filter_map(implicit_watchdog).map(|watchdog| (watchdog.range(), "")).collect();
    (!implicit.is_empty()).then(|| replaced(xml, implicit))
}

fn implicit_watchdog<'a>(devices: Node<'a, 'a>) -> Option<Node<'a, 'a>> {
    let is_itco = |watchdog: &Node<'_, '_>| watchdog.attribute("model") == Some("itco");
    let action = |watchdog: Node<'a, 'a>| watchdog.attribute("action").unwrap_or("reset");
    let implied = children(devices, "watchdog").find(|watchdog| !is_itco(watchdog)).map_or("reset", action);
    children(devices, "watchdog").find(|watchdog| is_itco(watchdog) && action(*watchdog) == implied)
}

fn names_firmware(xml: &str) -> bool {
    let Ok(document) = parse_xml(xml) else { return false };
    let has_loader = |os| child(os, "loader").is_some_and(|loader| !text(loader).is_empty());
    child(document.root_element(), "os").is_some_and(|os| os.attribute("firmware") == Some("efi") || has_loader(os))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_migratable_form_is_taken_unless_it_has_lost_the_firmware() {
        let domain = |os: &str| format!("<domain><name>a</name>{os}</domain>");
        let is_migratable = |plain, migratable| portable(domain(plain), Some(domain(migratable))) == domain(migratable);
        assert!(is_migratable("<os/><audio/>", "<os/>"));
        assert!(is_migratable("<os firmware='efi'><loader>/x</loader></os>", "<os><loader>/x</loader></os>"));
        assert!(!is_migratable("<os firmware='efi'><loader secure='yes'/></os>", "<os><loader secure='yes'/></os>"));
        assert_eq!(portable(domain("<os/>"), None), domain("<os/>"));
    }

    #[test]
    fn only_a_watchdog_that_libvirt_would_add_again_is_removed() {
        let snapshot = |devices: &str| {
            let devices = format!("<devices>{devices}</devices>");
            format!(
                "<domainsnapshot><domain>{devices}</domain><inactiveDomain>{devices}</inactiveDomain></domainsnapshot>"
            )
        };
        let (own, itco) = ("<watchdog model='i6300esb' action='pause'/>", "<watchdog model='itco' action='pause'/>");
        let without = |devices: &str| without_implicit_watchdog(&snapshot(devices));
        assert_eq!(without("<watchdog model='itco' action='reset'/>"), Some(snapshot("")));
        assert_eq!(without(&format!("{own}{itco}")), Some(snapshot(own)));
        assert_eq!((without(itco), without(own)), (None, None));
    }
}
