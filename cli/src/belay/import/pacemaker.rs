//! Writes a `cluster.conf` from Pacemaker's configuration.

use super::cib::{Cib, Element, INFINITY, Vm, id, score, span, switch};
use super::constraints::{depends, domain, rules};
use super::element::element;
use super::{fencing, rest};
use belay_config::decode;
use belay_config::definition::VmDefinition;
use std::path::Path;

/// The settings that have an equivalent, or that Belay does not need.
const KNOWN: &str = "config hypervisor migration_transport allow-migrate autoset_utilization_cpu autoset_utilization_hv_memory \
                     autoset_utilization_host_memory failure-timeout is-managed migration-threshold resource-stickiness target-role";

const NO_CIB: &str = "it is not the output of cibadmin --query";

/// Returns the file, and what has no equivalent, with the reasons.
pub(super) fn import(text: &str) -> Result<(String, Vec<String>), String> {
    let document = belay_config::parse_xml(text).map_err(|error| format!("{NO_CIB}: {error}"))?;
    let configuration = document.descendants().find(|element| element.has_tag_name("configuration"));
    let cib = Cib(configuration.ok_or(NO_CIB)?);
    let mut left_out = Vec::new();
    let is_member = |node: &Element<'_>| node.attribute("type").is_none_or(|kind| kind == "member");
    let nodes = cib.all("node").filter(is_member).filter_map(|node| Some((node.attribute("uname")?, id(node))));
    let nodes: Vec<(&str, &str)> = nodes.collect();
    let hosts: Vec<&str> = nodes.iter().map(|(name, _)| *name).collect();
    let (fence_devices, devices) = fencing::devices(cib, &hosts, &mut left_out);
    let node = |(name, id): &(&str, &str)| {
        let fence = element("fence", &[], &fencing::methods(cib, &devices, name));
        element("clusternode", &[("name", name), ("nodeid", id)], &[fence])
    };
    let two = (hosts.len() == 2).then(|| element("cman", &[("two_node", "1"), ("expected_votes", "1")], &[]));
    let vms = vms(cib, &mut left_out);
    let parts = [
        element("clusternodes", &[], &nodes.iter().map(node).collect::<Vec<_>>()),
        element("fencedevices", &[], &fence_devices),
        element("rm", &[], &managed(cib, &vms, &hosts, &mut left_out)),
    ];
    left_out.extend(rest::of(cib));
    let name = cib.properties().get("cluster-name").copied().unwrap_or("cluster");
    let parts: Vec<String> = two.into_iter().chain(parts).collect();
    Ok((element("cluster", &[("name", name), ("config_version", "1")], &parts), left_out))
}

fn vms<'a>(cib: Cib<'a>, left_out: &mut Vec<String>) -> Vec<Vm<'a>> {
    let mut vms = Vec::new();
    for resource in cib.all("primitive").filter(|resource| !cib.fences(*resource)) {
        let id = id(resource);
        if cib.agent(resource) != "VirtualDomain" {
            left_out.push(format!("{id}: Belay manages VMs only, and not {}", cib.agent(resource)));
            continue;
        }
        let (parameters, policy) = (cib.parameters(resource), cib.policy(resource));
        let unknown =
            parameters.keys().chain(policy.keys()).filter(|name| KNOWN.split(' ').all(|known| known != **name));
        left_out.extend(unknown.map(|name| format!("{id}: {name} has no equivalent")));
        if switch(&policy, "allow-migrate") != Some(true) {
            left_out.push(format!(
                "{id}: allow-migrate is off. Belay stops the VM before its host shuts down, but may migrate it live at other times"
            ));
        }
        if switch(&policy, "is-managed") == Some(false) {
            left_out.push(format!(
                "{id}: is-managed is off. Belay does not start the VM; to leave it alone, use belay freeze"
            ));
        }
        if resource.ancestors().any(|above| above.has_tag_name("clone") || above.has_tag_name("master")) {
            left_out.push(format!("{id} is a clone, and Belay runs a VM only once"));
        }
        let file = Path::new(parameters.get("config").copied().unwrap_or_default());
        let definition = std::fs::read(file).ok().and_then(|bytes| VmDefinition::read(&decode(&bytes).ok()?).ok());
        let name = definition.map(|definition| definition.name).unwrap_or_else(|| {
            let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            left_out.push(format!("the name of {id}: {} cannot be read. Does virsh call it {name}?", file.display()));
            name
        });
        vms.push(Vm { name, policy, parameters, resource });
    }
    vms
}

/// The contents of `rm`.
fn managed(cib: Cib<'_>, vms: &[Vm<'_>], hosts: &[&str], left_out: &mut Vec<String>) -> Vec<String> {
    for location in cib.all("rsc_location") {
        if location.attribute("node").is_none_or(|node| !hosts.contains(&node))
            || !vms.iter().any(|vm| vm.has(location.attribute("rsc")))
        {
            left_out.push(format!("{}: only a score of a host for a VM has an equivalent", id(location)));
        }
    }
    let depends = depends(cib, vms, left_out);
    let (mut domains, mut elements) = (Vec::new(), Vec::new());
    for vm in vms {
        let domain = domain(cib, vm, hosts).map(|domain| {
            let at = domains.iter().position(|other| *other == domain).unwrap_or(domains.len());
            if at == domains.len() {
                domains.push(domain);
            }
            format!("domain{}", at + 1)
        });
        let depend = depends.iter().find(|(name, _)| *name == vm.name).map(|(_, on)| format!("vm:{on}"));
        let own = [("name", Some(vm.name.clone())), ("domain", domain), ("depend", depend)];
        let attributes: Vec<_> = own.into_iter().chain(settings(vm, left_out)).collect();
        let attributes = attributes.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
        elements.push(element("vm", &attributes.collect::<Vec<_>>(), &time_limits(cib, vm, left_out)));
    }
    let domains = domains.iter().enumerate().map(|(at, (switches, members))| {
        let name = format!("domain{}", at + 1);
        let switches = switches.iter().map(|switch| (*switch, "1"));
        element("failoverdomain", &[("name", name.as_str())].into_iter().chain(switches).collect::<Vec<_>>(), members)
    });
    let domains = element("failoverdomains", &[], &domains.collect::<Vec<_>>());
    [domains, element("placement", &[], &rules(cib, vms, left_out))].into_iter().chain(elements).collect()
}

fn settings(vm: &Vm<'_>, left_out: &mut Vec<String>) -> [(&'static str, Option<String>); 8] {
    let stopped = vm.policy.get("target-role").is_some_and(|role| role.eq_ignore_ascii_case("stopped"));
    let off = stopped || switch(&vm.policy, "is-managed") == Some(false);
    // Pacemaker counts the failure that moves the VM, and Belay the restarts before that.
    let failures = vm.policy.get("migration-threshold").map(|count| score(count)).filter(|count| *count < INFINITY);
    let failures = failures.unwrap_or(0);
    let expire = vm.policy.get("failure-timeout").filter(|_| failures > 1);
    let parameter = |name: &str| vm.parameters.get(name).map(|value| (*value).to_owned());
    [
        ("xmlfile", parameter("config")),
        ("hypervisor_uri", parameter("hypervisor")),
        (
            "migration_uri",
            Some(format!("qemu+{}://%s/system", vm.parameters.get("migration_transport").unwrap_or(&"tls"))),
        ),
        ("autostart", off.then(|| "0".to_owned())),
        ("recovery", (failures == 1).then(|| "relocate".to_owned())),
        ("max_restarts", (failures > 1).then(|| (failures - 1).to_string())),
        ("restart_expire_time", expire.and_then(|text| time(vm, "failure-timeout", text, left_out))),
        ("on_shutdown", (switch(&vm.policy, "allow-migrate") != Some(true)).then(|| "stop".to_owned())),
    ]
}

fn time_limits(cib: Cib<'_>, vm: &Vm<'_>, left_out: &mut Vec<String>) -> Vec<String> {
    let lists = cib.with_template(vm.resource).flat_map(|element| element.children());
    let lists = lists.filter(|list| list.has_tag_name("operations")).map(|list| cib.resolved(list));
    let operations: Vec<_> = lists.flat_map(|list| list.children()).filter(|op| op.has_tag_name("op")).collect();
    for operation in &operations {
        let unknown = ["on-fail", "enabled"].into_iter().filter(|name| operation.has_attribute(*name));
        left_out
            .extend(unknown.map(|name| format!("{}: {name} of {} has no equivalent", id(vm.resource), id(*operation))));
    }
    let mut defaults = cib.0.children().filter(|child| child.has_tag_name("op_defaults"));
    let default = defaults.find_map(|defaults| cib.settings(defaults, "meta_attributes").remove("timeout"));
    let limit = |(name, action): (&str, &str)| {
        // The resource's own operations follow those of its template.
        let own = operations.iter().rfind(|operation| operation.attribute("name") == Some(name));
        let own =
            own.and_then(|own| own.attribute("timeout").or(cib.settings(*own, "meta_attributes").remove("timeout")));
        let timeout = time(vm, &format!("the timeout of {name}"), own.or(default)?, left_out)?;
        Some(element("action", &[("name", action), ("timeout", &timeout)], &[]))
    };
    [("start", "start"), ("stop", "stop"), ("migrate_to", "migrate")].into_iter().filter_map(limit).collect()
}

/// A time as Belay writes it.
fn time(vm: &Vm<'_>, what: &str, text: &str, left_out: &mut Vec<String>) -> Option<String> {
    let time = span(text).map(|span| span.to_string());
    if time.is_none() {
        left_out.push(format!("{}: {what}: '{text}' is not a length of time", id(vm.resource)));
    }
    time
}
