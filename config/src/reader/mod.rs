//! Reads the text of a configuration into a validated model.
//!
//! Each part is read after those that it refers to: [`fencing`] reads the fence devices, [`members`] the hosts with
//! their fence methods, [`domains`] the failover domains, [`vms`] the virtual machines, and [`services`] the resource
//! groups. Each part reads the attributes that are declared in [`rows`], and [`schema`] reports all others. The reader
//! continues after an error, so that it can report all findings at once.
//!
//! The engine runs this reader on every host, so during a rolling upgrade two versions must agree on whether a file is
//! valid and on what it means. A new check therefore reports a *mistake* rather than an error (see [`findings`]), and
//! new syntax records the protocol that it needs with `Findings::require_protocol`.
//!
//! The files form layers, and each imports only from its own layer and lower ones. From the bottom:
//!
//! 1. [`findings`], [`xml`] and [`attribute`]; then [`setting`], which reads one value, and [`fields`].
//! 2. What the file may contain: [`rows`] and [`service_rows`] for attributes, [`tables`] and [`service_tables`] for
//!    elements.
//! 3. [`values`] and [`schema`], which check an element against those declarations.
//! 4. The readers of the parts, and this file, which calls them.

mod addresses;
mod affinity_groups;
mod agents;
mod anti_affinity;
mod attribute;
mod capacity;
mod contradictions;
mod defaults;
mod depend;
mod domains;
mod element;
mod fence_daemon;
mod fencing;
mod fields;
mod findings;
mod health;
mod machine;
mod members;
mod names;
mod network;
mod notifications;
mod ocf_agents;
#[cfg(test)]
mod pages;
mod placement;
mod policy;
mod quorum;
mod relax_ng;
mod rows;
mod rules;
mod schema;
mod service_rows;
mod service_tables;
mod services;
mod setting;
mod survivor;
mod syntax_error;
mod tables;
mod unfencing;
mod values;
mod vms;
mod witness;
pub(crate) mod xml;

use crate::diagnostic::Severity;
use crate::encoding::decode;
use crate::model::{Cluster, Validated};
use crate::reading::Reading;
use crate::source::Source;
pub use agents::{FenceAgent, parameters_of_metadata};
pub use attribute::Attribute;
use belay_proto::{Protocol, ReplayRule};
use fields::Model;
use findings::Findings;
pub use relax_ng::relax_ng;
use rules::Rules;
pub use service_tables::TYPES as RESOURCE_TYPES;
use std::cell::LazyCell;
pub use tables::attributes;
use values::Values;
use xml::Xml;

/// The largest accepted file, in bytes. A cluster of a thousand VMs needs 0.2 MB.
pub const MAX_BYTES: usize = 8 * 1024 * 1024;

/// A file exceeds [`MAX_BYTES`]. Programs stop reading there, so they do not know its size.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the file is larger than 8 MiB, the limit for cluster.conf: shorten it, for example its comments")]
pub struct TooLarge;

/// The limit of RHCS, which used the name in its lockspaces.
const LONGEST_NAME: usize = 15;

/// Reads a configuration. Findings name the file `file_name`.
#[must_use]
pub fn read(file_name: &str, text: &str) -> Reading {
    read_for(Protocol::NEWEST, file_name, text)
}

/// Reads a configuration as a cluster with this protocol does. Without the replay rule [`ReplayRule::ServicesRun`],
/// `<service>` is ignored.
#[must_use]
pub fn read_for(protocol: Protocol, file_name: &str, text: &str) -> Reading {
    if text.len() > MAX_BYTES {
        return too_large(file_name);
    }
    let source = Source::new(file_name, text);
    let mut findings = Findings::new(&source);
    findings.in_force = protocol;
    let cluster = match xml::parse(text, &mut findings) {
        Some(document) => cluster(document.root_element(), protocol, &mut findings),
        None => Cluster::default(),
    };
    let usable = !findings.any_error();
    let protocol = findings.protocol;
    let diagnostics = findings.finish(text);
    Reading { cluster: usable.then(|| Validated::new(cluster)), diagnostics, protocol, source }
}

/// Reads a configuration from a file's bytes. [`decode`] says which encodings are accepted.
#[must_use]
pub fn read_bytes(file_name: &str, bytes: &[u8]) -> Reading {
    if bytes.len() > MAX_BYTES {
        return too_large(file_name);
    }
    match decode(bytes) {
        Ok(text) => read(file_name, &text),
        Err(error) => refused(
            file_name,
            (&error.readable, error.at),
            format!("this byte is not {} text", error.encoding),
            error.next_step(),
        ),
    }
}

impl Reading {
    /// Turns each [mistake](crate::Diagnostic::mistake) into an error, unless the active configuration has it too.
    ///
    /// Existing mistakes stay warnings, so that scripts still work after an upgrade. `in_force` returns the text of the
    /// active configuration, and is called only if there is a mistake.
    pub fn refuse_new_mistakes(&mut self, in_force: impl FnOnce() -> Option<String>) {
        let known = LazyCell::new(|| in_force().map(|text| read("", &text).diagnostics).unwrap_or_default());
        for finding in self.diagnostics.iter_mut().filter(|finding| finding.mistake) {
            if known.iter().all(|known| known.message != finding.message) {
                (finding.severity, self.cluster) = (Severity::Error, None);
            }
        }
    }
}

/// The result for a file that exceeds [`MAX_BYTES`].
fn too_large(file_name: &str) -> Reading {
    refused(file_name, ("", 0), TooLarge.to_string(), "is this really a cluster.conf?")
}

/// The result for a file that is not parsed, because of an error at this byte of its text.
fn refused(file_name: &str, (text, at): (&str, usize), message: String, help: &str) -> Reading {
    let source = Source::new(file_name, text);
    let mut findings = Findings::new(&source);
    findings.error(at..at, message).help(help);
    Reading { cluster: None, diagnostics: findings.finish(text), protocol: Protocol::FIRST, source }
}

/// Builds the model. Invalid parts are simply left out, because the caller discards the model if there is any error.
fn cluster(root: Xml<'_>, protocol: Protocol, findings: &mut Findings<'_>) -> Cluster {
    if !xml::is(root, "cluster") {
        findings
            .error(xml::tag(root), format!("the file describes <{}>, not a <cluster>", root.tag_name().name()))
            .help("a cluster.conf begins with <cluster name=\"…\" config_version=\"…\">");
        return Cluster::default();
    }
    schema::check(root, findings);
    let (name, version) = identity(root, findings);
    let [node_lists, device_lists, rm] =
        ["clusternodes", "fencedevices", "rm"].map(|name| schema::joined(root, name, findings));
    let [cman, totem, qdevice, witness, fence_daemon, notifications] =
        ["cman", "totem", "qdevice", "witness", "fence_daemon", "notifications"]
            .map(|name| schema::single(&[root], name, findings));
    let devices = fencing::devices(&device_lists, findings);
    let members = members::read(&node_lists, &devices, root, findings);
    fencing::report_unused_devices(&device_lists, &node_lists, findings);
    let nodes = node_lists.first().copied().unwrap_or(root);
    network::warn_of_partial_second_link(&members, nodes, findings);
    let witness_settings = witness::read(witness, findings);
    let quorum = quorum::read(cman, &members, witness_settings.vote, nodes, findings);
    let failover_domains = domains::read(&rm, &members, findings);
    let migration_uri = rm.iter().find_map(|rm| machine::migration_uri(&mut Values::of(*rm, findings)));
    let (mut services, vms) = vms::read(&rm, migration_uri.clone(), &members, &failover_domains, findings);
    let mut elements = vms.clone();
    let defaults = services::read(&rm, protocol, &failover_domains, (&mut services, &mut elements), findings);
    depend::read(&mut services, &elements, defaults, findings);
    services::nested_mounts::check(&services, &failover_domains, &elements, findings);
    let (placement, places) = placement::read(&rm, &vms, findings);
    let (all_hosts_valid, hosts) = (members.complete(), members.nodes.len());
    let mut cluster = Cluster {
        name,
        version,
        nodes: members.nodes,
        two_node: quorum.two_node,
        expected_votes: quorum.expected_votes,
        totem: network::totem(totem, hosts, findings),
        qdevice: network::qdevice(qdevice, quorum.two_node, findings),
        witness: witness_settings,
        fence_daemon: fence_daemon::read(fence_daemon, quorum.two_node, findings),
        fence_devices: devices,
        failover_domains,
        migration_uri,
        placement,
        services,
        notifications: notifications::read(notifications, findings),
        resources_have_passwords: protocol.has(ReplayRule::ServicesRun) && services::have_passwords(&rm),
        ..Cluster::default()
    };
    rm.iter().for_each(|rm| cluster.read_all(&mut Values::of(*rm, findings)));
    witness::review_vote([witness, fence_daemon], &mut cluster, findings);
    if network::is_fast(totem, cluster.totem) {
        cluster.fence_daemon.silent_grace = Some(belay_proto::Span::ZERO);
    }
    defaults::complete(&mut cluster, &rm, findings);
    cluster.fence_daemon.survivor = survivor::read(fence_daemon, &cluster, findings);
    network::check_addresses(&cluster, &node_lists, findings);
    let groups = affinity_groups::AffinityGroups::of(&cluster);
    contradictions::check(
        &Rules { cluster: &cluster, places: &places, elements: &elements, groups },
        all_hosts_valid,
        findings,
    );
    if disabled(&rm, findings) {
        cluster.services.clear();
        cluster.placement.affinities.clear();
    }
    if cluster.trees().next().is_some() {
        findings.require_protocol(Protocol::SERVICES);
    }
    cluster
}

/// `rm/@disabled`. In RHCS it kept rgmanager from starting, so Belay manages no service either. Hosts are still fenced.
fn disabled(rm: &[Xml<'_>], findings: &mut Findings<'_>) -> bool {
    let mut any = false;
    for element in rm {
        let mut values = Values::of(*element, findings);
        if values.get("disabled") == Some(true) {
            any = true;
            let at = xml::place(*element, "disabled");
            values
                .warning(at, "<rm> is disabled: Belay manages no VM and no service, and does not touch running VMs")
                .help("to manage them again, remove this attribute");
        }
    }
    any
}

/// `cluster/@name` and `cluster/@config_version`.
fn identity(root: Xml<'_>, findings: &mut Findings<'_>) -> (String, u64) {
    let mut values = Values::of(root, findings);
    let name = values.required_name("name").map(|name| name.value.to_owned()).unwrap_or_default();
    let length = name.chars().count();
    if let Some(at) = values.at("name")
        && length > LONGEST_NAME
    {
        values
            .warning(at, format!("cluster name has {length} characters; RHCS allowed no more than {LONGEST_NAME}"))
            .help("Belay accepts it, but a GFS2 lock table or an old tool may not");
    }
    if let Some(at) = values.at("name")
        && name.contains('{')
    {
        values.error(at, "the cluster name has a {, which corosync cannot read");
    }
    let version = match values.find("config_version") {
        Some(_) => values.get("config_version").unwrap_or(0),
        None => {
            values.error(xml::tag(root), "<cluster> has no config_version").help(
                "write config_version=\"1\" and increase it with every change: the hosts use the highest version",
            );
            0
        }
    };
    (name, version)
}
