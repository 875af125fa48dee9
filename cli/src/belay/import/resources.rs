//! The element of `cluster.conf` for each primitive of a service.

use super::cib::{Cib, Element, Settings, id, switch};
use super::element::element;
use super::operations;
use std::net::Ipv4Addr;

/// The most levels of resources that `cluster.conf` allows.
const LEVELS: usize = 16;

/// File systems that several hosts may mount, other than those of `<netfs>`.
const SHARED: [&str; 5] = ["gfs2", "ocfs2", "glusterfs", "ceph", "lustre"];

/// The name of an element, and its attributes other than `name`.
type Mapped = (&'static str, Vec<(&'static str, Option<String>)>);

/// Why a primitive cannot come along. The reader of `cluster.conf` knows, for example, which agents need Pacemaker.
pub(super) fn obstacle<'a>(cib: Cib<'a>, resource: Element<'a>) -> Option<String> {
    let class = cib.attribute(resource, "class");
    if !matches!(class, "ocf" | "systemd" | "service" | "lsb") {
        return Some(format!("Belay runs no resources of the class '{class}'"));
    }
    let service = element("service", &[("name", "alone")], &nested(cib, &[resource], &mut Vec::new()));
    let hosts = "<clusternodes><clusternode name='host' nodeid='1'/></clusternodes>";
    let conf = format!("<cluster name='alone' config_version='1'>{hosts}<rm>{service}</rm></cluster>");
    let flaw = belay_config::read("cluster.conf", &conf).cluster?.trees().find_map(|(_, tree)| tree.flaw.clone())?;
    Some(flaw)
}

/// The element of the first resource. Each one contains the next, because siblings would start in the order of their types.
pub(super) fn nested<'a>(cib: Cib<'a>, resources: &[Element<'a>], left_out: &mut Vec<String>) -> Vec<String> {
    let parts: Vec<_> = resources.iter().map(|resource| (id(*resource), parts(cib, *resource, left_out))).collect();
    // The end of a long group is siblings. They keep their order in any parent but a file system.
    let mut parents = parts.len();
    if parts.len() > LEVELS {
        let found = parts.iter().take(LEVELS - 1).rposition(|(_, ((kind, _), _))| !matches!(*kind, "fs" | "clusterfs"));
        parents = found.map_or(LEVELS - 1, |at| at + 1);
        if found.is_none()
            && let Some((id, _)) = parts.get(parents)
        {
            left_out.push(format!("the order from {id} on: file systems start before all other resources"));
        }
    }
    parts.into_iter().enumerate().rev().fold(Vec::new(), |next, (at, (id, ((kind, attributes), children)))| {
        let name = (kind != "ip").then_some(("name", id));
        let attributes = attributes.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
        let (inside, beside) = if at < parents { (next, Vec::new()) } else { (Vec::new(), next) };
        let attributes: Vec<_> = name.into_iter().chain(attributes).collect();
        [vec![element(kind, &attributes, &[children, inside].concat())], beside].concat()
    })
}

/// Its element, and the parameters and actions in that.
fn parts<'a>(cib: Cib<'a>, resource: Element<'a>, left_out: &mut Vec<String>) -> (Mapped, Vec<String>) {
    let (id, agent, all) = (id(resource), cib.agent(resource), cib.parameters(resource));
    for key in all.iter().filter(|(_, value)| **value == "lrm://").map(|(key, _)| key) {
        left_out.push(format!("{id}: {key}: replace lrm:// with the output of: cibsecret get {id} {key}"));
    }
    let mut rest = all.clone();
    let provider = cib.attribute(resource, "provider");
    let own = match (cib.attribute(resource, "class"), provider, agent) {
        ("systemd" | "service", ..) => Some(("systemd", vec![("unit", Some(agent.to_owned()))])),
        ("lsb", ..) => Some(script(agent)),
        (_, "heartbeat", "IPaddr2" | "IPaddr" | "IPv6addr") => address(&mut rest),
        (_, "heartbeat", "Filesystem") => mount(&mut rest),
        (_, "heartbeat", "LVM-activate") => volume(&mut rest),
        (.., "drbd") => take(&mut rest, "drbd_resource").map(|name| ("drbd", vec![("resource", Some(name))])),
        _ => None,
    };
    let actions = operations::of_resource(cib, resource, left_out);
    let Some(own) = own else {
        let provider = Some(provider.to_owned()).filter(|provider| provider != "heartbeat");
        let parameter = |(name, value)| element("parameter", &[("name", name), ("value", value)], &[]);
        let children = all.into_iter().map(parameter).chain(actions).collect();
        return (("ocf", vec![("agent", Some(agent.to_owned())), ("provider", provider)]), children);
    };
    left_out.extend(rest.keys().map(|name| format!("{id}: {name} has no equivalent")));
    if own.0 == "clusterfs" && switch(&all, "force_unmount") == Some(false) {
        left_out.push(format!("{id}: force_unmount is off, so it stays mounted when its service stops"));
    }
    if own.0 == "drbd" {
        left_out.push(format!(
            "{id}: Belay only makes DRBD primary. Let each host bring it up at boot, and take crm-fence-peer out of its handlers"
        ));
    }
    (own, actions)
}

fn take(parameters: &mut Settings<'_>, name: &str) -> Option<String> {
    parameters.remove(name).filter(|value| !value.is_empty()).map(str::to_owned)
}

fn script(name: &str) -> Mapped {
    ("script", vec![("file", Some(format!("{}{name}", if name.starts_with('/') { "" } else { "/etc/init.d/" })))])
}

fn address(parameters: &mut Settings<'_>) -> Option<Mapped> {
    let address = take(parameters, "ip").or_else(|| take(parameters, "ipv6addr"))?;
    let length = |mask: String| mask.parse().map_or(mask, |mask: Ipv4Addr| mask.to_bits().leading_ones().to_string());
    let prefix = take(parameters, "cidr_netmask").map(|mask| format!("/{}", length(mask))).unwrap_or_default();
    Some(("ip", vec![("address", Some(address + &prefix)), ("prefer_interface", take(parameters, "nic"))]))
}

fn mount(parameters: &mut Settings<'_>) -> Option<Mapped> {
    let (device, mountpoint) = (take(parameters, "device")?, take(parameters, "directory")?);
    // Unlike `<fs>`, the agent ends the users of the mount by default.
    let forces = switch(parameters, "force_unmount") != Some(false);
    parameters.remove("force_unmount");
    let force_unmount = ("force_unmount", forces.then(|| "1".to_owned()));
    let (fstype, options) = (take(parameters, "fstype"), take(parameters, "options"));
    if options.as_deref() == Some("bind") {
        return Some(("bind-mount", vec![("source", Some(device)), ("mountpoint", Some(mountpoint)), force_unmount]));
    }
    // The source of a bind mount is no device that only one host may have.
    let binds = options.iter().flat_map(|options| options.split(',')).any(|option| matches!(option, "bind" | "rbind"));
    let is_shared = binds || SHARED.contains(&fstype.as_deref().unwrap_or_default());
    let remote = match fstype.as_deref() {
        Some("nfs" | "nfs4") => device.find(":/").map(|at| (&device[..at], &device[at + 1..])),
        Some("cifs" | "smb3") => device.strip_prefix("//").and_then(|rest| rest.split_once('/')),
        _ => None,
    };
    let (kind, mut attributes) = match remote {
        Some((host, export)) => ("netfs", vec![("host", Some(host.to_owned())), ("export", Some(export.to_owned()))]),
        None if is_shared => ("clusterfs", vec![("device", Some(device))]),
        None => ("fs", vec![("device", Some(source(device)))]),
    };
    let fsck = parameters.get("run_fsck").copied();
    let checks = kind == "fs" && fsck == Some("force");
    if checks || fsck == Some("auto") {
        parameters.remove("run_fsck");
    }
    attributes.extend([
        ("mountpoint", Some(mountpoint)),
        ("fstype", fstype),
        ("options", options),
        force_unmount,
        ("force_fsck", checks.then(|| "1".to_owned())),
    ]);
    Some((kind, attributes))
}

/// The agent also takes the options of `mount` as a device.
fn source(device: String) -> String {
    let tags = [("-U", "UUID"), ("--uuid", "UUID"), ("-L", "LABEL"), ("--label", "LABEL")];
    let tagged = |(option, tag)| Some(format!("{tag}={}", device.strip_prefix(option)?.trim_start_matches([' ', '='])));
    tags.into_iter().find_map(tagged).unwrap_or(device)
}

/// `<lvm>` is the same agent with fixed parameters. With others, it stays an `<ocf>`.
fn volume(parameters: &mut Settings<'_>) -> Option<Mapped> {
    let attributes = vec![("vg_name", Some(take(parameters, "vgname")?)), ("lv_name", take(parameters, "lvname"))];
    let is_exact = parameters.remove("vg_access_mode") == Some("system_id")
        && parameters.remove("activation_mode").is_none_or(|mode| mode == "exclusive")
        && parameters.is_empty();
    is_exact.then_some(("lvm", attributes))
}
