//! Converts Pacemaker's configuration into a `cluster.conf`.
//!
//! 1. Nodes and STONITH resources become hosts and fence devices (`hosts`, `fencing`).
//! 2. Groups, colocations and orders are expanded into pairs of primitives (`constraints`).
//! 3. Primitives that must share a host become one resource group, and each `VirtualDomain` becomes a VM (`services`).
//!    Clones are replaced by systemd units (`clones`).
//! 4. Location constraints become failover domains (`locations`).
//! 5. The remaining pairs become affinity rules, `depend` or required units (`relations`, `depend`).
//!
//! Each constraint and attribute is either carried over or reported. A VM or resource group that has lost something
//! mandatory gets `autostart="0"`, because it could otherwise start where or when Pacemaker would not have allowed it.

use super::cib::{Cib, Index, id, lineage};
use super::constraints::{self, ConstraintKind};
use super::element::element;
use super::hosts::{self, Host};
use super::locations::Locations;
use super::losses::Losses;
use super::relations::Relations;
use super::services::{self, Managed};
use super::{clones, depend, fencing, not_imported, operations, policy, resources, vms};
use crate::shared::config::corosync::with_present_addresses;
use std::collections::{BTreeSet, HashMap, HashSet};

const NO_CIB: &str = "it is not the output of cibadmin --query";

/// The new file, and its [`Losses`].
pub(crate) struct Imported {
    pub(crate) conf: String,
    pub(super) notes: Vec<String>,
    pub(super) resources: Vec<String>,
    pub(super) steps: Vec<String>,
    pub(super) held: Vec<String>,
}

pub(crate) fn import(text: &str) -> Result<Imported, String> {
    let document = belay_config::parse_xml(text).map_err(|error| format!("{NO_CIB}: {error}"))?;
    let configuration = document.descendants().find(|element| element.has_tag_name("configuration"));
    let index = Index::of(configuration.ok_or(NO_CIB)?);
    let (cib, mut losses) = (Cib(&index), Losses::default());
    let hosts = hosts::hosts(cib, &mut losses);
    let name = cib.properties().get("cluster-name").copied().unwrap_or("cluster");
    let cluster = |parts: &[String]| element("cluster", &[("name", name), ("config_version", "1")], parts);
    let mut parts = members(cib, &hosts, &mut losses);

    let pairs = constraints::pairs(cib, &mut losses)?;
    let services = services::services(cib, &pairs, &mut losses);
    let is_imported = |it| services.places.contains_key(&it) || clones::unit(cib, it).is_some();
    let locations = Locations::read(cib, &hosts, is_imported, &mut losses);
    losses.steps.extend(cib.primitives().filter_map(|it| clones::step(cib, it, &locations.allowed(&[it]))));
    let mut relations = Relations::new(cib, &services);
    pairs.iter().for_each(|pair| relations.add(*pair, &locations, &mut losses));
    not_imported::report(cib, &mut losses);
    let mapping = migration_mapping(&cluster(&parts));
    parts.push(rm(cib, &services.all, &locations, &relations, mapping.as_deref(), &mut losses));
    losses.steps.extend(change_over(&services.all));

    let mut held = Vec::new();
    for one in &services.all {
        let reasons = one.resources.iter().filter_map(|resource| losses.autostart_disabled.remove(resource)).flatten();
        held.extend(reasons.map(|why| format!("{}: {why}", one.full_name())));
    }
    // The remaining holds are on clones and other resources that Belay does not start anyway, so list them with those.
    losses.resources.extend(losses.autostart_disabled.into_values().flatten());
    Ok(Imported { conf: cluster(&parts), notes: losses.notes, resources: losses.resources, steps: losses.steps, held })
}

/// The elements for the hosts and their fencing.
fn members<'a>(cib: Cib<'a>, hosts: &[Host<'a>], losses: &mut Losses<'a>) -> Vec<String> {
    let names: Vec<&str> = hosts.iter().filter(|host| host.number.is_some()).map(|host| host.name).collect();
    let (fence_devices, devices) = fencing::devices(cib, &names, losses);
    let node = |host: &Host<'_>| {
        let fence = element("fence", &[], &fencing::methods(cib, &devices, host.name));
        Some(element("clusternode", &[("name", host.name), ("nodeid", &host.number?.to_string())], &[fence]))
    };
    let two = (names.len() == 2).then(|| element("cman", &[("two_node", "1"), ("expected_votes", "1")], &[]));
    let nodes = element("clusternodes", &[], &hosts.iter().filter_map(node).collect::<Vec<_>>());
    two.into_iter().chain([nodes, element("fencedevices", &[], &fence_devices)]).collect()
}

/// The `migration_mapping` that keeps migrations on the hosts' names, and so off corosync's network, if the hosts get
/// explicit addresses.
///
/// `with_present_addresses` would add it too, but would parse the file again for each VM.
fn migration_mapping(without_vms: &str) -> Option<String> {
    let cluster = belay_config::read("cluster.conf", &with_present_addresses(without_vms).ok()?).cluster?;
    let hosts = cluster.nodes.values().filter(|node| node.address.is_some());
    let pairs: Vec<_> = hosts.map(|node| format!("{0}:{0}", node.name)).collect();
    (!pairs.is_empty()).then(|| pairs.join(","))
}

/// The instruction to stop the resource groups in Pacemaker before Belay takes over, or `None` if there are none.
fn change_over(all: &[Managed<'_>]) -> Option<String> {
    let resources = all.iter().filter(|one| !one.is_vm).flat_map(|service| &service.resources);
    let mut seen = HashSet::new();
    let outermost = resources.rev().filter_map(|it| lineage(*it).last()).map(id).filter(|id| seen.insert(*id));
    let stop =
        |id| format!("\n  crm_resource --resource {id} --meta --set-parameter target-role --parameter-value Stopped");
    let commands: String = outermost.map(stop).collect();
    (!commands.is_empty()).then(|| {
        format!("Belay does not adopt running services. Stop them in Pacemaker before its maintenance mode:{commands}")
    })
}

fn rm<'a>(
    cib: Cib<'a>,
    all: &[Managed<'a>],
    locations: &Locations<'a>,
    relations: &Relations<'a>,
    mapping: Option<&str>,
    losses: &mut Losses<'a>,
) -> String {
    let (mut domains, mut names, mut drafts) = (Vec::new(), HashMap::new(), Vec::new());
    for (one, depend) in all.iter().zip(depend::depends(all, &relations.waits, losses)) {
        let beside = relations.clones(one, |bond| bond == ConstraintKind::Together);
        let domain = locations.domain(&one.resources, &beside, losses).map(|domain| {
            let name = names.entry(domain).or_insert_with_key(|(switches, members)| {
                let name = format!("domain{}", domains.len() + 1);
                let attributes = [("name", name.as_str())].into_iter().chain(switches.iter().map(|it| (*it, "1")));
                domains.push(element("failoverdomain", &attributes.collect::<Vec<_>>(), members));
                name
            });
            name.clone()
        });
        let needed = relations.clones(one, |_| true);
        let units = needed.iter().chain(&one.resources).filter_map(|it| Some(clones::unit(cib, *it)?.name));
        let units = Vec::from_iter(BTreeSet::from_iter(units));
        let mut attributes = vec![
            ("name", Some(one.name.clone())),
            ("domain", domain),
            ("depend", depend.map(|depend| all[depend.first].full_name())),
            ("depend_mode", depend.filter(|depend| depend.is_soft).map(|_| "soft".to_owned())),
            ("requires_units", (!units.is_empty()).then(|| units.join(" "))),
        ];
        policy::report(cib, one, losses);
        let (last, children) = match one.resources.as_slice() {
            [vm] if one.is_vm => {
                let (libvirt, migrates) = vms::settings(cib, *vm, losses);
                attributes.extend(libvirt);
                let stop = ("on_shutdown", (!migrates).then(|| "stop".to_owned()));
                (vec![stop, ("migration_mapping", mapping.map(str::to_owned))], operations::of_vm(cib, *vm, losses))
            }
            resources => (Vec::new(), resources::nested(cib, resources, losses)),
        };
        drafts.push((one, attributes, last, children));
    }
    // Write the elements only now, because `autostart` depends on all losses, including those of other services.
    relations.propagate_holds(losses);
    let mut parts = vec![element("failoverdomains", &[], &domains), element("placement", &[], &relations.rules())];
    for (one, first, last, children) in drafts {
        let attributes = [first, policy::recovery(cib, one, losses), last].concat();
        let attributes = attributes.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
        parts.push(element(one.kind(), &attributes.collect::<Vec<_>>(), &children));
    }
    element("rm", &[], &parts)
}
