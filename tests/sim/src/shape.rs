//! The hosts, VMs and services of a simulated cluster, and its `cluster.conf`.

use crate::rng::Rng;
use crate::service_shape::{ResourceShape, ServiceShape};
use belay_proto::ids::IdError;
use belay_proto::{NodeId, ServiceName};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Converts the simulator's name to a service name: `web` becomes `vm:web`, and `service:web` stays as it is.
///
/// # Errors
/// If no service can have this name.
pub fn service_of(domain: &str) -> Result<ServiceName, IdError> {
    if domain.contains(':') { domain.parse() } else { ServiceName::vm(domain) }
}

/// The simulator's name for a service: that of its domain, if it is a VM.
#[must_use]
pub fn domain_of(service: &ServiceName) -> &str {
    if service.kind() == ServiceName::VM { service.name() } else { service.as_str() }
}

/// The settings of a VM, or those that a resource group has in common with VMs.
#[derive(Clone, Debug)]
pub struct VmShape {
    /// `web` for a VM, `service:web` for a resource group.
    pub name: String,
    /// `recovery`.
    pub recovery: &'static str,
    /// `max_restarts`.
    pub max_restarts: u32,
    /// `restart_expire_time`, in seconds.
    pub expire_s: u64,
    /// The members of its restricted failover domain, or nothing without such a domain.
    pub restricted_to: Vec<u32>,
    /// `autostart`.
    pub autostart: bool,
    /// Further attributes as XML.
    pub attributes: String,
}

impl VmShape {
    /// A VM with the settings that the guide recommends.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            recovery: "restart",
            max_restarts: 2,
            expire_s: 600,
            restricted_to: Vec::new(),
            autostart: true,
            attributes: String::new(),
        }
    }

    /// Draws a VM.
    pub fn draw(rng: &mut Rng, name: &str, hosts: u32) -> Self {
        let mut vm = Self::new(name);
        vm.recovery =
            rng.pick(&["restart", "restart", "restart", "relocate", "disable", "restart-disable"]).unwrap_or("restart");
        vm.max_restarts = u32::try_from(rng.range(0, 3)).unwrap_or(0);
        vm.expire_s = rng.pick(&[0, 30, 600]).unwrap_or(600);
        vm.autostart = rng.chance(85);
        // `recover` is the name of `restart` that every protocol knows.
        vm.attributes.push_str(if rng.chance(20) { " guest_shutdown=\"stop\"" } else { " guest_shutdown=\"recover\"" });
        if rng.chance(25) {
            let low = rng.range(1, u64::from(hosts) - 1);
            vm.restricted_to = vec![u32::try_from(low).unwrap_or(1), u32::try_from(low + 1).unwrap_or(2)];
        }
        vm
    }

    /// The attributes that VMs and resource groups share, except the name, as XML.
    fn policy(&self) -> String {
        let Self { name, attributes, recovery, max_restarts, expire_s, .. } = self;
        let domain = if self.restricted_to.is_empty() { String::new() } else { format!(" domain=\"only-{name}\"") };
        format!(
            "{domain}{attributes} autostart=\"{}\" recovery=\"{recovery}\" max_restarts=\"{max_restarts}\" \
             restart_expire_time=\"{expire_s}\"",
            u8::from(self.autostart)
        )
    }
}

/// The configuration of a simulated cluster.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// `config_version`.
    pub version: u64,
    /// The number of hosts, which are numbered from 1.
    pub hosts: u32,
    /// `two_node`: each host is quorate alone.
    pub two_node: bool,
    /// A quorum device breaks the tie between two hosts, and lets a host that boots alone have quorum.
    pub quorum_device: bool,
    /// Whether the hosts write heartbeats to a witness.
    pub witness: bool,
    /// The witness has a vote.
    pub tie_breaker: bool,
    /// The hosts without a fence method.
    pub unfenceable: Vec<u32>,
    /// Fabric fencing: a switch cuts hosts off from their storage, and no device powers them off.
    pub fabric_fencing: bool,
    /// The hosts whose BMC loses power together with them. A fence device is a BMC if its name begins with `bmc`.
    pub onboard_bmcs: Vec<u32>,
    /// The hosts whose CPU lacks a feature of the others.
    pub old_cpus: Vec<u32>,
    /// The hosts whose QEMU no longer reports a CPU feature, although it still gives it to guests that arrive.
    pub new_qemus: Vec<u32>,
    /// The VMs with a named CPU model, which those hosts can provide too.
    pub cpu_models: Vec<String>,
    /// The `ipport` of each BMC whose address has been changed, by host.
    pub bmc_ports: BTreeMap<u32, u64>,
    /// The hosts with a watchdog.
    pub watchdogs: Vec<u32>,
    /// Attributes of `fence_daemon` as XML.
    pub fence_daemon: String,
    /// The VMs.
    pub vms: Vec<VmShape>,
    /// The resource groups.
    pub services: Vec<ServiceShape>,
    /// Further attributes of every host as XML.
    pub node_attributes: String,
    /// Further failover domains as XML.
    pub domains: String,
    /// The cluster keeps the definitions of its VMs.
    pub keeps_definitions: bool,
    /// It adopts their edits in libvirt by itself.
    pub adopts_edits: bool,
    /// The `placement` element as XML.
    pub placement: String,
    /// The votes of each host. Empty if each has one.
    pub votes: BTreeMap<NodeId, u32>,
    /// The votes that make a quorum. 0 means more than half of the hosts.
    pub quorum: u32,
    /// The whole `cluster.conf`, if a scenario wrote it.
    pub conf_text: Option<String>,
}

impl ClusterSpec {
    /// A cluster of `hosts` hosts and VMs with these names.
    #[must_use]
    pub fn new(hosts: u32, vms: &[&str]) -> Self {
        let vms = vms.iter().map(|name| VmShape::new(name)).collect();
        Self {
            version: 1,
            hosts,
            two_node: hosts == 2,
            quorum_device: false,
            witness: false,
            tie_breaker: false,
            unfenceable: Vec::new(),
            fabric_fencing: false,
            onboard_bmcs: Vec::new(),
            old_cpus: Vec::new(),
            new_qemus: Vec::new(),
            cpu_models: Vec::new(),
            bmc_ports: BTreeMap::new(),
            watchdogs: Vec::new(),
            fence_daemon: String::new(),
            vms,
            services: Vec::new(),
            node_attributes: String::new(),
            domains: String::new(),
            keeps_definitions: false,
            adopts_edits: false,
            placement: String::new(),
            votes: BTreeMap::new(),
            quorum: 0,
            conf_text: None,
        }
    }

    /// Draws a cluster.
    pub fn draw(rng: &mut Rng, hosts: Option<u32>) -> Self {
        let hosts = hosts.unwrap_or_else(|| rng.pick(&[2, 3, 3, 3, 4, 5]).unwrap_or(3));
        let count = rng.range(1, 5);
        let mut shape = Self::new(hosts, &[]);
        for number in 1..=count {
            shape.vms.push(VmShape::draw(rng, &format!("vm{number}"), hosts));
        }
        shape.draw_rules(rng);
        shape
    }

    /// Gives the hosts of some clusters watchdogs. Some of those hosts have no other fence device.
    pub fn draw_watchdogs(&mut self, rng: &mut Rng) {
        if self.two_node || !rng.chance(40) {
            return;
        }
        self.watchdogs = if rng.chance(70) { (1..=self.hosts).collect() } else { rng.subset(1..=self.hosts, 60) };
        if rng.chance(60) {
            self.unfenceable = rng.subset(self.watchdogs.iter().copied(), 70);
        }
        self.fence_daemon =
            rng.pick(&["", " watchdog=\"always\"", " watchdog=\"always\""]).unwrap_or_default().to_owned();
    }

    /// The VMs, followed by the resource groups.
    pub fn all(&self) -> impl Iterator<Item = &VmShape> {
        self.vms.iter().chain(self.services.iter().map(|service| &service.policy))
    }

    /// The `cluster.conf` of this cluster.
    #[must_use]
    pub fn conf(&self) -> String {
        if let Some(text) = &self.conf_text {
            return text.clone();
        }
        let mut text = format!("<?xml version=\"1.0\"?>\n<cluster name=\"sim\" config_version=\"{}\">\n", self.version);
        if self.two_node {
            text.push_str("  <cman two_node=\"1\" expected_votes=\"1\"/>\n");
        }
        if self.quorum_device {
            text.push_str("  <qdevice host=\"arbiter\"/>\n");
        }
        if self.witness {
            let vote = if self.tie_breaker { " vote=\"1\"" } else { "" };
            let _ = writeln!(text, "  <witness{}{vote}/>", crate::world::witness::ATTRIBUTES);
        }
        if !self.fence_daemon.is_empty() {
            let _ = writeln!(text, "  <fence_daemon{}/>", self.fence_daemon);
        }
        text.push_str("  <clusternodes>\n");
        let mut devices = String::new();
        for id in 1..=self.hosts {
            let fence = if self.unfenceable.contains(&id) {
                String::new()
            } else if self.fabric_fencing {
                let use_of = |action: &str| format!("<device name=\"switch\" port=\"{id}\" action=\"{action}\"/>");
                let (off, on) = (use_of("off"), use_of("on"));
                format!("<fence><method name=\"san\">{off}</method></fence><unfence>{on}</unfence>")
            } else {
                let port = self.bmc_ports.get(&id).map(|port| format!(" ipport=\"{port}\"")).unwrap_or_default();
                let _ = writeln!(devices, "    <fencedevice name=\"bmc{id}\" agent=\"fence_sim\"{port}/>");
                format!("<fence><method name=\"bmc\"><device name=\"bmc{id}\"/></method></fence>")
            };
            let votes = self.votes.get(&NodeId(id)).map(|votes| format!(" votes=\"{votes}\""));
            let more = votes.unwrap_or_default() + &self.node_attributes;
            let _ = writeln!(text, "    <clusternode name=\"node{id}\" nodeid=\"{id}\"{more}>{fence}</clusternode>");
        }
        if self.fabric_fencing {
            devices.push_str("    <fencedevice name=\"switch\" agent=\"fence_sim\"/>\n");
        }
        let edits = if self.adopts_edits { " libvirt_edits=\"adopt\"" } else { "" };
        let _ = writeln!(text, "  </clusternodes>\n  <fencedevices>\n{devices}  </fencedevices>\n  <rm{edits}>");
        text.push_str("    <failoverdomains>\n");
        for vm in self.all().filter(|vm| !vm.restricted_to.is_empty()) {
            let _ = writeln!(text, "      <failoverdomain name=\"only-{}\" restricted=\"1\">", vm.name);
            for id in &vm.restricted_to {
                let _ = writeln!(text, "        <failoverdomainnode name=\"node{id}\"/>");
            }
            text.push_str("      </failoverdomain>\n");
        }
        text.push_str(&self.domains);
        text.push_str("    </failoverdomains>\n");
        text.push_str(&self.placement);
        let path = if self.keeps_definitions { "" } else { " path=\"/vms\"" };
        for vm in &self.vms {
            let _ = writeln!(
                text,
                "    <vm name=\"{}\"{path}{}><action name=\"start\" timeout=\"20\"/><action name=\"stop\" timeout=\"5\"/>\
                 <action name=\"migrate\" timeout=\"20\"/></vm>",
                vm.name,
                vm.policy()
            );
        }
        for ServiceShape { policy, resources } in &self.services {
            let name = policy.name.trim_start_matches("service:");
            let resources: String = resources.iter().map(ResourceShape::xml).collect();
            let _ = writeln!(text, "    <service name=\"{name}\"{}>{resources}</service>", policy.policy());
        }
        text.push_str("  </rm>\n</cluster>\n");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drawn_cluster_has_a_valid_configuration() {
        for seed in 0..300 {
            let mut shape = ClusterSpec::draw(&mut Rng::new(seed), None);
            shape.draw_services(&mut Rng::new(!seed));
            let reading = belay_config::read("cluster.conf", &shape.conf());
            assert!(reading.cluster.is_some(), "seed {seed}: {:?}", reading.diagnostics);
            let serious = |d: &&belay_config::Diagnostic| {
                // A random cluster may have a window of zero, or VMs that cannot all run at once. Those are warnings.
                d.severity == belay_config::Severity::Error
            };
            assert_eq!(reading.diagnostics.iter().find(serious), None, "seed {seed}");
            assert!(reading.cluster.unwrap().trees().all(|(_, tree)| tree.flaw.is_none()), "seed {seed}");
        }
    }
}
