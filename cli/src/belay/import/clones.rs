//! Finds replacements for Pacemaker's clones, which Belay does not have: a systemd unit on each host, or Belay's host
//! health checks.

use super::cib::{Cib, Element, id, is_cloned, lineage, score, switch};
use super::hosts::health_attribute;

pub(super) struct Unit {
    pub(super) name: String,
    /// The instruction for the administrator on how to set the unit up.
    step: String,
}

/// Whether the resource is DRBD in a promotable clone with a single primary. That primary role can become a resource of
/// a resource group.
pub(super) fn is_drbd<'a>(cib: Cib<'a>, resource: Element<'a>) -> bool {
    let primaries =
        || ["promoted-max", "master-max"].iter().find_map(|name| cib.meta_attributes(resource).remove(name));
    cib.agent(resource) == "drbd" && cib.is_promotable(resource) && primaries().map_or(1, score) == 1
}

/// The systemd unit that replaces a cloned primitive, if there is one.
pub(super) fn unit<'a>(cib: Cib<'a>, resource: Element<'a>) -> Option<Unit> {
    if !is_cloned(resource) || lineage(resource).any(|above| above.has_tag_name("bundle")) {
        return None;
    }
    let parameters = cib.parameters(resource);
    let enable = |name: &str, more: &str| (name.to_owned(), format!("run systemctl enable {name}{more}"));
    let (name, step) = match (cib.attribute(resource, "class"), cib.agent(resource)) {
        ("ocf", "drbd") => enable("drbd", ", and replace the handler crm-fence-peer (docs/how-to/drbd.md#drbd)"),
        _ if switch(&cib.meta_attributes(resource), "globally-unique") == Some(true) => return None,
        ("systemd" | "service" | "lsb", name) if !name.contains(['/', ' ']) => enable(name, ""),
        ("ocf", "controld") => {
            enable("dlm", ", and name dlm-fence in dlm.conf (docs/how-to/san.md#gfs2-and-shared-volume-groups)")
        }
        ("ocf", "lvmlockd") => enable("lvmlockd", ""),
        ("ocf", "LVM-activate") if parameters.get("activation_mode") == Some(&"shared") => {
            let (name, group) = (format!("activate-{}", escaped(id(resource))), parameters.get("vgname")?);
            let volume = parameters.get("lvname").map(|name| format!("/{name}")).unwrap_or_default();
            let commands = format!("vgchange --lock-start {group} and lvchange --activate sy {group}{volume}");
            (name, format!("write and enable it, with Type=oneshot and RemainAfterExit=yes, to run {commands}"))
        }
        ("ocf", "Filesystem") => {
            let folder = parameters.get("directory")?;
            let parts: Vec<_> = folder.split('/').filter(|part| !matches!(*part, "" | ".")).map(escaped).collect();
            let locks = matches!(parameters.get("fstype"), Some(&("gfs2" | "ocfs2")));
            let option = if locks { "x-systemd.requires=dlm.service" } else { "_netdev" };
            let step = format!("write {folder} into /etc/fstab, with its present device and options, and {option}");
            (format!("{}.mount", parts.join("-")), step)
        }
        _ => return None,
    };
    Some(Unit { name, step })
}

/// The instruction for replacing a cloned primitive that ran on these hosts. Returns `None` if nothing replaces it.
pub(super) fn step<'a>(cib: Cib<'a>, resource: Element<'a>, hosts: &[&str]) -> Option<String> {
    let name = id(resource);
    if health_attribute(cib, resource).is_some() {
        let gateway = cib.parameters(resource).remove("host_list").and_then(|list| list.split_whitespace().next());
        let advice = gateway.map_or_else(
            || "Belay watches only the links below the networks of guests and the addresses of services".to_owned(),
            |it| format!("If the hosts do not route through {it}, write <placement gateways=\"BRIDGE={it}\"/>"),
        );
        return Some(format!("{name} becomes host health (docs/reference/host-health.md). {advice}"));
    }
    let Unit { name: unit, step } = unit(cib, resource)?;
    if hosts.is_empty() || cib.is_stopped(resource) {
        return Some(format!("{name} runs nowhere in Pacemaker. Its unit would be {unit}"));
    }
    let most = cib.meta_attributes(resource).get("clone-max").and_then(|most| most.parse::<usize>().ok());
    let some = most.filter(|most| *most < hosts.len()).map(|most| format!("only {most} of ")).unwrap_or_default();
    Some(format!("{name} becomes the unit {unit}. On {some}{}: {step}", hosts.join(", ")))
}

/// Escapes a part of a unit name, as `systemd-escape` does.
fn escaped(part: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b":_.".contains(&byte);
    part.bytes().map(|byte| if is_plain(byte) { char::from(byte).into() } else { format!("\\x{byte:02x}") }).collect()
}
