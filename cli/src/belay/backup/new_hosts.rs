//! A saved `cluster.conf` for new hosts. They may have other addresses, and a saved fence device may switch another machine by now.

use crate::shared::console::Failure;
use belay_config::parse_xml;
use roxmltree::{Document, Node};

/// The elements that describe hosts and their network.
const OF_HOSTS: [&str; 5] = ["clusternodes", "fencedevices", "cman", "totem", "qdevice"];

/// The saved text with these elements of the present one.
pub(super) fn replace(saved: &str, present: &str) -> Result<String, Failure> {
    // The reader explains the error.
    let Ok(old) = parse_xml(saved) else { return Ok(saved.to_owned()) };
    let new =
        parse_xml(present).map_err(|_| Failure::of("cannot read this cluster's hosts; see: belay config show"))?;
    let (old, mut new) = (of_hosts(&old), of_hosts(&new));
    let mut text = saved.to_owned();
    // From the end, so that the earlier places stay. The first one also takes the elements that have no place.
    for (position, place) in old.iter().enumerate().rev() {
        let here = new.extract_if(.., |element| position == 0 || element.tag_name() == place.tag_name());
        let here: Vec<&str> = here.filter_map(|element| present.get(element.range())).collect();
        let around = text.get(..place.range().start).zip(text.get(place.range().end..));
        let (before, after) = around.ok_or_else(|| Failure::of("the saved hosts cannot be replaced"))?;
        text = format!("{before}{}{after}", here.join("\n  "));
    }
    Ok(text)
}

fn of_hosts<'a>(document: &'a Document<'_>) -> Vec<Node<'a, 'a>> {
    document.root_element().children().filter(|element| OF_HOSTS.contains(&element.tag_name().name())).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn nothing_of_the_old_hosts_stays_and_all_of_the_new_ones_comes() {
        let saved = "<c><clusternodes>old</clusternodes><qdevice/><!--ä--><rm>old</rm><fencedevices/></c>";
        let present = "<c><cman/><fencedevices>new</fencedevices><clusternodes/><rm/></c>";
        let both = "<c><cman/>\n  <clusternodes/><!--ä--><rm>old</rm><fencedevices>new</fencedevices></c>";
        assert_eq!(super::replace(saved, present).unwrap(), both);
        assert!(super::replace(saved, "").is_err());
    }
}
