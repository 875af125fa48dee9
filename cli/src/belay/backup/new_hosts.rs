//! Replaces the hosts in a saved `cluster.conf` with those of the new cluster.
//!
//! The new hosts may have other addresses, and a saved fence device may by now power off a different machine.

use crate::shared::console::Failure;
use belay_config::parse_xml;
use roxmltree::{Document, Node};

/// The elements that describe hosts and their network. Two clusters cannot share a witness.
const HOST_ELEMENTS: [&str; 6] = ["clusternodes", "fencedevices", "cman", "totem", "qdevice", "witness"];

/// The saved text, with its `HOST_ELEMENTS` replaced by those of the `current` text.
pub(super) fn replace(saved: &str, current: &str) -> Result<String, Failure> {
    // Pass invalid XML through. The caller parses the result, and reports the error properly.
    let Ok(old) = parse_xml(saved) else { return Ok(saved.to_owned()) };
    let new =
        parse_xml(current).map_err(|_| Failure::of("cannot read this cluster's hosts; see: belay config show"))?;
    let (old, mut new) = (host_elements(&old), host_elements(&new));
    let mut text = saved.to_owned();
    // Replace from the end, so that the byte offsets of earlier elements stay valid. New elements without a saved
    // counterpart are put in the place of the first saved host element.
    for (position, saved_element) in old.iter().enumerate().rev() {
        let replacements =
            new.extract_if(.., |element| position == 0 || element.tag_name() == saved_element.tag_name());
        let replacements: Vec<&str> = replacements.filter_map(|element| current.get(element.range())).collect();
        let around = text.get(..saved_element.range().start).zip(text.get(saved_element.range().end..));
        let (before, after) = around.ok_or_else(|| Failure::of("the saved hosts cannot be replaced"))?;
        text = format!("{before}{}{after}", replacements.join("\n  "));
    }
    Ok(text)
}

fn host_elements<'a>(document: &'a Document<'_>) -> Vec<Node<'a, 'a>> {
    document.root_element().children().filter(|element| HOST_ELEMENTS.contains(&element.tag_name().name())).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn nothing_of_the_old_hosts_stays_and_all_of_the_new_ones_comes() {
        let saved = "<c><clusternodes>old</clusternodes><qdevice/><!--ä--><rm>old</rm><fencedevices/></c>";
        let current = "<c><cman/><fencedevices>new</fencedevices><clusternodes/><rm/></c>";
        let both = "<c><cman/>\n  <clusternodes/><!--ä--><rm>old</rm><fencedevices>new</fencedevices></c>";
        assert_eq!(super::replace(saved, current).unwrap(), both);
        assert!(super::replace(saved, "").is_err());
    }
}
