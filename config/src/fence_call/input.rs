//! Builds the standard input of fence agents.
//!
//! The input is `key=value` lines, in the order in which `fenced` of the Red Hat Cluster Suite wrote them, so that an
//! existing `cluster.conf` keeps its meaning.

use crate::model::{Device, FenceDevice};

/// Why an attribute cannot be passed to an agent. The message names only the attribute, because its value may be a
/// password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    /// A line break in a value would start another key.
    #[error("attribute {key} contains a line break or another control character: remove it in cluster.conf")]
    Control {
        /// The attribute.
        key: String,
    },
    /// The agent would read this key differently.
    #[error("attribute {key} cannot be passed to an agent: rename it in cluster.conf")]
    Key {
        /// The attribute.
        key: String,
    },
}

/// The arguments for an agent: the attributes of `<device>`, the victim's name, and then those of `<fencedevice>`. If a
/// key is repeated, most agents use its last value, as they did under `fenced`.
///
/// `fenced` also passed `agent=`. The standard agents ignore that key and warn about it on every call, so it is passed
/// only if the `<device>` has an `agent` attribute.
///
/// # Errors
/// When an attribute cannot be written as a line of the input.
pub fn arguments(
    device: &Device,
    fence_device: &FenceDevice,
    victim: &str,
) -> Result<Vec<(String, String)>, InputError> {
    let mut arguments = device.arguments.clone();
    if !arguments.iter().any(|(key, _)| key == "nodename") {
        arguments.push(("nodename".to_owned(), victim.to_owned()));
    }
    arguments.extend(fence_device.arguments.iter().cloned());
    for (key, value) in &arguments {
        if key.is_empty()
            || key.starts_with('#')
            || key.contains(|c: char| c == '=' || c.is_control() || c.is_whitespace())
        {
            return Err(InputError::Key { key: key.escape_debug().to_string() });
        }
        if value.contains(|c: char| c.is_control() && c != '\t') {
            return Err(InputError::Control { key: key.clone() });
        }
    }
    // `option` is the old name of `action`. Current agents ignore it, and would reboot a host that is meant to stay
    // off, so pass it as `action` too. Most agents accept any case, so the value is normalised to lower case.
    if let Some(action) = action(&arguments).map(|action| action.trim().to_ascii_lowercase()) {
        let last = arguments.iter().rev().find(|(key, _)| key == "action" || key == "option");
        if last.is_some_and(|(key, value)| key != "action" || *value != action) {
            arguments.retain(|(key, _)| key != "action");
            arguments.push(("action".to_owned(), action));
        }
    }
    Ok(arguments)
}

/// The text that the agent reads on its standard input.
#[must_use]
pub fn text(arguments: &[(String, String)]) -> String {
    arguments.iter().map(|(key, value)| format!("{key}={value}\n")).collect()
}

/// The action in these arguments. If there are several, most agents use the last. `option` is its old name.
#[must_use]
pub fn action(arguments: &[(String, String)]) -> Option<&str> {
    let told = arguments.iter().rev().find(|(key, _)| key == "action" || key == "option");
    told.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
}

/// The same arguments with another action.
#[must_use]
pub fn with_action(arguments: &[(String, String)], action: &str) -> Vec<(String, String)> {
    let others = arguments.iter().filter(|(key, _)| key != "action" && key != "option").cloned();
    std::iter::once(("action".to_owned(), action.to_owned())).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn the_last_action_counts_and_is_replaced_wherever_it_stood() {
        let arguments = pairs(&[("option", "off"), ("port", "2"), ("action", "reboot")]);
        assert_eq!(action(&arguments), Some("reboot"));
        assert_eq!(with_action(&arguments, "off"), pairs(&[("action", "off"), ("port", "2")]));
    }

    fn lines(device: &[(&str, &str)], fence_device: &[(&str, &str)]) -> Result<String, InputError> {
        let device = Device { fence_device: "apc".to_owned(), arguments: pairs(device) };
        let fence_device =
            FenceDevice { name: "apc".to_owned(), agent: "fence_apc".to_owned(), arguments: pairs(fence_device) };
        arguments(&device, &fence_device, "node2.example.com").map(|arguments| text(&arguments))
    }

    #[test]
    fn an_agent_reads_the_devices_attributes_then_the_victims_name_then_the_fencedevices_attributes() {
        let text = lines(&[("port", "3"), ("action", "off")], &[("ipaddr", "10.0.0.9"), ("passwd", "a=b c")]);
        insta::assert_snapshot!(text.unwrap(), @r"
        port=3
        action=off
        nodename=node2.example.com
        ipaddr=10.0.0.9
        passwd=a=b c
        ");
    }

    #[test]
    fn a_nodename_in_the_device_is_not_overridden() {
        assert_eq!(lines(&[("nodename", "bmc2")], &[]).unwrap(), "nodename=bmc2\n");
    }

    #[test]
    fn an_agent_gets_its_own_name_only_if_the_device_has_it() {
        assert_eq!(lines(&[("agent", "fence_x")], &[]).unwrap(), "agent=fence_x\nnodename=node2.example.com\n");
    }

    #[test]
    fn a_line_break_in_a_value_is_refused_without_showing_the_value() {
        for value in ["secret\naction=on", "secret\r", "secret\0"] {
            let refused = lines(&[], &[("passwd", value)]).unwrap_err().to_string();
            assert!(refused.contains("passwd") && !refused.contains("secret"), "{refused}");
        }
        assert!(lines(&[("a\nb", "1")], &[]).is_err());
        assert!(lines(&[("a=b", "1")], &[]).is_err());
    }
}
