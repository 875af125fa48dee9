//! Splits a power cycle into separate `off` and `on` actions (decision 005).
//!
//! `reboot`, the default action of most power agents, means off, verify, on. The driver instead runs `off` on all
//! devices of the method, and leaves `on` to separate work that follows. This has two benefits:
//!
//! * The victim is proven down as soon as its power is off, so the failover of its VMs does not wait for `on`.
//! * A host with two power supplies really loses power. Rebooting its two outlets in turn would never cut both at once.

/// The action that means off, verify, on.
pub(super) const REBOOT: &str = "reboot";

/// The first half of a power cycle.
pub(super) const OFF: &str = "off";

/// The action that only asks whether the power is on.
pub(super) const STATUS: &str = "status";

/// The second half of a power cycle.
pub(super) const ON: &str = "on";

/// The arguments that make an agent print its metadata.
pub(super) fn metadata_arguments() -> Vec<(String, String)> {
    vec![("action".to_owned(), "metadata".to_owned())]
}

/// The default action in an agent's metadata: `parameter[@name="action"]/content/@default`.
#[must_use]
pub fn default_action_in_metadata(metadata: &str) -> Option<String> {
    let document = belay_config::parse_xml(xml_in(metadata)?).ok()?;
    let parameter = document
        .descendants()
        .find(|node| node.has_tag_name("parameter") && matches!(node.attribute("name"), Some("action")))?;
    let content = parameter.children().find(|node| node.has_tag_name("content"))?;
    content.attribute("default").map(str::to_owned)
}

/// Whether an agent's metadata lists actions, and `status` is not one of them.
pub(super) fn lacks_status(metadata: &str) -> bool {
    let Some(document) = xml_in(metadata).and_then(|xml| belay_config::parse_xml(xml).ok()) else { return false };
    let mut actions = document.descendants().filter(|node| node.has_tag_name("action")).peekable();
    actions.peek().is_some() && actions.all(|action| action.attribute("name") != Some(STATUS))
}

/// Extracts the XML from an agent's output, because Python may print warnings before or after it.
fn xml_in(metadata: &str) -> Option<&str> {
    const END: &str = "</resource-agent>";
    metadata.get(metadata.find("<resource-agent")?..metadata.rfind(END)? + END.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_default_action_is_read_from_the_metadata() {
        let metadata = r#"<?xml version="1.0" ?><resource-agent name="fence_x"><parameters>
            <parameter name="port"><content type="string"/></parameter>
            <parameter name="action" unique="0" required="1"><content type="string" default="reboot"/></parameter>
            </parameters></resource-agent>"#;
        assert_eq!(default_action_in_metadata(metadata).as_deref(), Some("reboot"));
        let warned = format!("x.py:5: DeprecationWarning: <pipes>\n{metadata}\ntrailing words");
        assert_eq!(default_action_in_metadata(&warned).as_deref(), Some("reboot"));
        assert_eq!(default_action_in_metadata("no xml"), None);
    }

    proptest! {
        #[test]
        fn any_metadata_is_read_or_ignored_without_a_panic(text in ".{0,200}") {
            let _ = default_action_in_metadata(&text);
            let _ = default_action_in_metadata(&format!("</resource-agent>{text}<resource-agent{text}</resource-agent>"));
        }
    }
}
