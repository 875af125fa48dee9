//! Writes a `cluster.conf` from Pacemaker's configuration.

use super::cib::{Cib, Element, INFINITY, Managed, Settings, id, score, switch};
use super::constraints::{depends, domain, rules};
use super::element::element;
use super::{fencing, not_imported, operations, resources, services};
use belay_config::decode;
use belay_config::definition::VmDefinition;
use std::collections::BTreeSet;
use std::path::Path;

/// The settings that have an equivalent, or that Belay does not need.
const KNOWN: &str = "config hypervisor migration_transport allow-migrate autoset_utilization_cpu autoset_utilization_hv_memory \
                     autoset_utilization_host_memory failure-timeout is-managed migration-threshold resource-stickiness target-role";

const NO_CIB: &str = "it is not the output of cibadmin --query";

/// Those without a value are not written.
type Attributes = Vec<(&'static str, Option<String>)>;

pub(super) struct Imported {
    pub(super) conf: String,
    /// What has no equivalent, with the reasons.
    pub(super) left_out: Vec<String>,
    /// What the administrator must do before Belay takes over.
    pub(super) advice: Option<String>,
}

pub(super) fn import(text: &str) -> Result<Imported, String> {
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
    let mut all = services::services(cib, &mut left_out);
    all.extend(vms(cib, &mut left_out));
    let parts = [
        element("clusternodes", &[], &nodes.iter().map(node).collect::<Vec<_>>()),
        element("fencedevices", &[], &fence_devices),
        element("rm", &[], &managed(cib, &all, &hosts, &mut left_out)),
    ];
    left_out.extend(not_imported::of(cib));
    let name = cib.properties().get("cluster-name").copied().unwrap_or("cluster");
    let parts: Vec<String> = two.into_iter().chain(parts).collect();
    let conf = element("cluster", &[("name", name), ("config_version", "1")], &parts);
    Ok(Imported { conf, left_out, advice: change_over(&all) })
}

/// What to do about the services before the change-over. None without services.
fn change_over(all: &[Managed<'_>]) -> Option<String> {
    let resources = all.iter().filter(|one| !one.is_vm).flat_map(|service| &service.resources);
    let is_top = |element: &Element<'_>| element.parent().is_some_and(|parent| parent.has_tag_name("resources"));
    let mut units: Vec<_> = resources.filter_map(|resource| resource.ancestors().find(is_top)).map(id).collect();
    units.dedup();
    let stop =
        |id| format!("\n  crm_resource --resource {id} --meta --set-parameter target-role --parameter-value Stopped");
    let commands: String = units.iter().rev().map(stop).collect();
    (!commands.is_empty()).then(|| {
        format!("Belay does not adopt running services. Stop them in Pacemaker before its maintenance mode:{commands}")
    })
}

fn vms<'a>(cib: Cib<'a>, left_out: &mut Vec<String>) -> Vec<Managed<'a>> {
    let mut vms = Vec::new();
    for resource in cib.all("primitive").filter(|resource| cib.is_vm(*resource)) {
        let id = id(resource);
        let (parameters, policy) = (cib.parameters(resource), cib.policy(resource));
        name_unknown(id, parameters.keys().chain(policy.keys()), left_out);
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
        vms.push(Managed { name, is_vm: true, is_whole: true, resources: vec![resource] });
    }
    vms
}

fn name_unknown<'a>(id: &str, names: impl Iterator<Item = &'a &'a str>, left_out: &mut Vec<String>) {
    let unknown = names.filter(|name| KNOWN.split(' ').all(|known| known != **name));
    left_out.extend(unknown.map(|name| format!("{id}: {name} has no equivalent")));
}

/// The contents of `rm`.
fn managed<'a>(cib: Cib<'a>, all: &'a [Managed<'a>], hosts: &[&str], left_out: &mut Vec<String>) -> Vec<String> {
    let kinds = if all.iter().all(|one| one.is_vm) { "VM" } else { "VM or service" };
    for location in cib.all("rsc_location") {
        if location.attribute("node").is_none_or(|node| !hosts.contains(&node))
            || !all.iter().any(|one| one.has(location.attribute("rsc")))
        {
            left_out.push(format!("{}: only a score of a host for a {kinds} has an equivalent", id(location)));
        }
    }
    let depends = depends(cib, all, left_out);
    let (mut domains, mut elements) = (Vec::new(), Vec::new());
    for one in all {
        let domain = domain(cib, one, hosts).map(|domain| {
            let at = domains.iter().position(|other| *other == domain).unwrap_or(domains.len());
            if at == domains.len() {
                domains.push(domain);
            }
            format!("domain{}", at + 1)
        });
        let depend = depends.iter().find(|depend| std::ptr::eq(depend.then, one));
        let mut attributes = vec![
            ("name", Some(one.name.clone())),
            ("domain", domain),
            ("depend", depend.map(|depend| format!("{}:{}", depend.first.kind(), depend.first.name))),
            ("depend_mode", depend.filter(|depend| depend.is_soft).map(|_| "soft".to_owned())),
        ];
        let children = match one.resources.as_slice() {
            [vm] if one.is_vm => {
                attributes.extend(vm_settings(cib, *vm, recovery(cib, one, left_out)));
                operations::of_vm(cib, *vm, left_out)
            }
            resources => {
                attributes.extend(service_settings(cib, one, left_out));
                resources::nested(cib, resources, left_out)
            }
        };
        let attributes = attributes.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
        elements.push(element(one.kind(), &attributes.collect::<Vec<_>>(), &children));
    }
    let domains = domains.iter().enumerate().map(|(at, (switches, members))| {
        let name = format!("domain{}", at + 1);
        let switches = switches.iter().map(|switch| (*switch, "1"));
        element("failoverdomain", &[("name", name.as_str())].into_iter().chain(switches).collect::<Vec<_>>(), members)
    });
    let domains = element("failoverdomains", &[], &domains.collect::<Vec<_>>());
    [domains, element("placement", &[], &rules(cib, all, left_out))].into_iter().chain(elements).collect()
}

fn vm_settings<'a>(cib: Cib<'a>, vm: Element<'a>, recovery: Attributes) -> Attributes {
    let parameters = cib.parameters(vm);
    let parameter = |name: &str| parameters.get(name).map(|value| (*value).to_owned());
    let transport = parameters.get("migration_transport").unwrap_or(&"tls");
    let libvirt = vec![
        ("xmlfile", parameter("config")),
        ("hypervisor_uri", parameter("hypervisor")),
        ("migration_uri", Some(format!("qemu+{transport}://%s/system"))),
    ];
    let stops = switch(&cib.policy(vm), "allow-migrate") != Some(true);
    [libvirt, recovery, vec![("on_shutdown", stops.then(|| "stop".to_owned()))]].concat()
}

fn service_settings<'a>(cib: Cib<'a>, service: &Managed<'a>, left_out: &mut Vec<String>) -> Attributes {
    // The settings of DRBD's clone are about its instances.
    let own = service.resources.iter().filter(|resource| cib.agent(**resource) != "drbd");
    let policies: Vec<Settings<'_>> = own.map(|resource| cib.policy(*resource)).collect();
    let name = &service.name;
    name_unknown(name, BTreeSet::from_iter(policies.iter().flat_map(Settings::keys)).into_iter(), left_out);
    if policies.iter().any(|policy| switch(policy, "is-managed") == Some(false)) {
        left_out.push(format!(
            "{name}: is-managed is off. Belay does not start the service, and Pacemaker does not stop it"
        ));
    }
    if policies.iter().any(is_stopped) && !policies.iter().all(is_stopped) {
        left_out.push(format!("{name}: target-role: only a part of it is stopped, and Belay starts none of it"));
    }
    recovery(cib, service, left_out)
}

fn is_stopped(policy: &Settings<'_>) -> bool {
    policy.get("target-role").is_some_and(|role| role.eq_ignore_ascii_case("stopped"))
}

/// Whether it starts, and what follows a failure. Of several resources, the one with the lowest threshold counts.
fn recovery<'a>(cib: Cib<'a>, of: &Managed<'a>, left_out: &mut Vec<String>) -> Attributes {
    let policies: Vec<_> = of.resources.iter().map(|resource| (*resource, cib.policy(*resource))).collect();
    let is_off = |policy: &Settings<'_>| is_stopped(policy) || switch(policy, "is-managed") == Some(false);
    let off = !of.is_whole || policies.iter().any(|(_, policy)| is_off(policy));
    // Pacemaker counts the failure that moves the resource, and Belay the restarts before that.
    let thresholds = policies.iter().filter_map(|(resource, policy)| {
        let failures = Some(score(policy.get("migration-threshold")?)).filter(|count| (1..INFINITY).contains(count))?;
        let timeout = if failures > 1 { policy.get("failure-timeout") } else { None };
        Some((failures, *resource, timeout))
    });
    let lowest = thresholds.min_by_key(|(failures, ..)| *failures);
    let failures = lowest.map_or(0, |(failures, ..)| failures);
    let expire = lowest.and_then(|(_, resource, text)| operations::time(resource, "failure-timeout", text?, left_out));
    vec![
        ("autostart", off.then(|| "0".to_owned())),
        ("recovery", (failures == 1).then(|| "relocate".to_owned())),
        ("max_restarts", (failures > 1).then(|| (failures - 1).to_string())),
        ("restart_expire_time", expire.map(|span| span.to_string())),
    ]
}
