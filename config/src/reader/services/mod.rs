//! Reads `<service>` elements, which are resource groups.
//!
//! Before the replay rule [`ReplayRule::ServicesRun`], Belay ignored these elements, and an active configuration must
//! stay readable after an upgrade. So nothing here refuses a file. Within [`Findings::of_service`], an error is
//! recorded as a mistake, and the first one becomes the group's *flaw*, which keeps only that group from starting.
//!
//! [`catalog`] resolves references and defaults, and [`tree`] walks through a service in its start [`order`].
//! [`storage`], [`nfs`] and [`programs`] read the types of resources, and [`timing`] reads the settings that all types
//! share. [`conflicts`] compares the services with each other.

mod address;
mod catalog;
mod conflicts;
pub(super) mod nested_mounts;
mod nfs;
mod order;
mod parameters;
mod placed;
mod programs;
mod storage;
mod text;
pub(super) mod timing;
mod tree;

use super::findings::{Findings, quoted};
use super::policy;
use super::values::Values;
use super::vms::Elements;
use super::xml::{self, Xml};
use crate::model::{FailoverDomain, Policy, Service, ServiceKind};
use crate::secret;
use belay_proto::tree::{Resource, ResourceGroup};
use belay_proto::{Protocol, ReplayRule, ServiceName, Span};
use catalog::Catalog;
use placed::Placed;
use std::collections::BTreeMap;

/// The longest name with `service:`, as in rgmanager.
const LONGEST_NAME: usize = 63;

/// The minimum start and stop timeout of a service, for example of one without resources.
const SHORTEST_TIMEOUT: Span = Span::seconds(5);

/// Adds each `rm/service` to the services and their elements. Returns the element with the defaults of services.
pub(super) fn read<'a>(
    rm: &[Xml<'a>],
    protocol: Protocol,
    domains: &BTreeMap<String, FailoverDomain>,
    (services, elements): (&mut BTreeMap<ServiceName, Service>, &mut Elements<'a>),
    findings: &mut Findings<'_>,
) -> Option<Xml<'a>> {
    if !protocol.has(ReplayRule::ServicesRun) {
        ignore(rm, findings);
        return None;
    }
    let mut catalog = Catalog::read(rm, findings);
    let mut taken = conflicts::Taken::new(domains);
    for element in rm.iter().flat_map(|rm| xml::children(*rm, "service")) {
        catalog::check(element, findings);
        let Some(name) = name(element, elements, findings) else { continue };
        let ((policy, mut tree, definition), flaw) = findings.of_service(&name, |findings| {
            let (policy, placed, definition) = service(element, &name, domains, &mut catalog, findings);
            taken.add(&name, &policy, &placed, findings);
            (policy, placed.tree, definition)
        });
        tree.flaw = flaw;
        elements.insert(name.clone(), definition);
        services.insert(name, Service { policy: with_timeouts(policy, &tree), kind: ServiceKind::Tree(tree) });
    }
    catalog.defaults("service")
}

/// Whether a resource has a password, even one that no service uses or that Belay cannot run.
pub(super) fn have_passwords(rm: &[Xml<'_>]) -> bool {
    let lists = ["service", "resources", "resource-defaults"];
    let lists = rm.iter().flat_map(|rm| lists.into_iter().flat_map(|name| xml::children(*rm, name)));
    lists.flat_map(|list| list.descendants()).any(|element| {
        element.attributes().flat_map(|attribute| secret::parts(element, attribute)).any(|part| !part.is_empty())
    })
}

/// Warns that a cluster with an older protocol does not run the services.
fn ignore(rm: &[Xml<'_>], findings: &mut Findings<'_>) {
    for element in rm.iter().flat_map(|rm| xml::children(*rm, "service")) {
        findings
            .once(xml::tag(element), "<service> is ignored while a host has an older version of Belay".to_owned())
            .help("upgrade all hosts, and then enable the service");
    }
}

/// The policy and the resources of a service, and the element with its attributes.
fn service<'a>(
    element: Xml<'a>,
    name: &ServiceName,
    domains: &BTreeMap<String, FailoverDomain>,
    catalog: &mut Catalog<'a>,
    findings: &mut Findings<'_>,
) -> (Policy, Placed<'a>, Xml<'a>) {
    let Some(used) = catalog.resolve(element, findings) else {
        return (Policy::default(), Placed::default(), element);
    };
    let policy = policy::read(used.values(findings), domains);
    for action in used.children("action") {
        findings
            .once(xml::tag(action), "<action> has no effect directly in <service>".to_owned())
            .help("write it into a resource: the timeouts of a service are the sums of those of its resources");
    }
    let mut placed = tree::read(element, catalog, findings);
    nfs::complete(name, &mut placed, &mut used.values(findings));
    (policy, placed, used.definition)
}

fn with_timeouts(policy: Policy, tree: &ResourceGroup) -> Policy {
    let sum = |limit: fn(&Resource) -> Span| {
        Span(tree.resources.iter().map(|resource| limit(resource).0).sum()).max(SHORTEST_TIMEOUT)
    };
    Policy { start_timeout: sum(|one| one.start_timeout), stop_timeout: sum(|one| one.stop_timeout), ..policy }
}

/// The name of a service; none if it is invalid or already taken. It is used as a file name, which limits its
/// characters.
fn name(element: Xml<'_>, known: &Elements<'_>, findings: &mut Findings<'_>) -> Option<ServiceName> {
    let values = Values::of(element, findings);
    let Some(written) = values.text("ref").or_else(|| values.text("name")) else {
        findings.mistake(xml::tag(element), "a <service> without a name is left out").help("write name=\"…\"");
        return None;
    };
    let is_odd = |c: char| c == '/' || c.is_whitespace() || c.is_control();
    let name = ServiceName::of_kind(ServiceName::RESOURCE_GROUP, written.value).ok().filter(|name| {
        name.as_str().len() <= LONGEST_NAME && !written.value.contains(is_odd) && !matches!(written.value, "." | "..")
    });
    let Some(name) = name else {
        let longest = LONGEST_NAME - ServiceName::RESOURCE_GROUP.len() - 1;
        findings
            .mistake(written.at, format!("{} cannot be the name of a service: it is left out", quoted(written.value)))
            .help(format!("write at most {longest} bytes, without spaces and without '/'"));
        return None;
    };
    if let Some(other) = known.get(&name) {
        let line = findings.line(other.range().start);
        findings
            .mistake(written.at, format!("{name} exists already: the second one is left out"))
            .help(format!("the first one is in line {line}; give them different names"));
        return None;
    }
    Some(name)
}
