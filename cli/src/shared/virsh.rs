//! Runs `virsh` against the libvirt of this host or of another one.

use super::console::Failure;
use belay_config::model::{Vm, libvirt_uri};
use belay_config::{Cluster, corosync};
use belay_proto::NodeId;
use belay_proto::control::Status;
use belay_system::program::Program;
use std::time::Duration;

const ANSWERS_WITHIN: Duration = Duration::from_secs(30);
const LOCAL_URI: &str = "qemu:///system";

/// The libvirt of a host, and the way to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Libvirt {
    /// The host's name in messages.
    pub(crate) host: String,
    pub(crate) uri: String,
    pub(crate) is_local: bool,
}

impl Libvirt {
    /// The libvirt of the host on which the command runs.
    pub(crate) fn here() -> Self {
        Self { host: "this host".to_owned(), uri: LOCAL_URI.to_owned(), is_local: true }
    }

    /// Reaches another host as a migration of `vm` does.
    pub(crate) fn of(host: NodeId, vm: Option<&Vm>, cluster: &Cluster, status: &Status) -> Self {
        let name = super::names::member_name(status, host);
        let uri = if host == status.node {
            vm.and_then(|vm| vm.hypervisor_uri.clone()).unwrap_or(LOCAL_URI.to_owned())
        } else {
            let mapped = vm.and_then(|vm| vm.migration_mapping.get(&name)).map(String::as_str);
            libvirt_uri(
                migration_uri(vm, cluster),
                mapped.or(cluster.nodes.get(&host).map(corosync::address)).unwrap_or(&name),
            )
        };
        Self { uri: belay_config::without_password(&uri).to_string(), host: name, is_local: host == status.node }
    }

    /// Keeps ssh from asking for a password.
    pub(crate) fn without_prompts(mut self) -> Self {
        self.uri += if self.uri.contains('?') { "&no_tty=1" } else { "?no_tty=1" };
        self
    }

    /// Returns what the command has printed. ssh can ask for a password.
    pub(crate) fn ask(&self, words: &[&str]) -> Result<String, Failure> {
        self.run(words, Program::in_foreground)
    }

    /// The same for a program that `prepare` sets up.
    pub(crate) fn run(&self, words: &[&str], prepare: impl FnOnce(Program) -> Program) -> Result<String, Failure> {
        self.run_within(ANSWERS_WITHIN, words, prepare)
    }

    /// The same with another time limit.
    pub(crate) fn run_within(
        &self,
        limit: Duration,
        words: &[&str],
        prepare: impl FnOnce(Program) -> Program,
    ) -> Result<String, Failure> {
        let Self { host, uri, .. } = self;
        let failed = |cause: &str| Failure::of(format!("libvirt on {host} ({uri}): {cause}"));
        let program = Program::new("virsh", limit).args(["--quiet", "--connect", uri]).args(words);
        let ended = prepare(program).run().map_err(|error| failed(&error.to_string()))?;
        let said = ended.stderr.lines().rfind(|line| !line.is_empty()).unwrap_or_default();
        if ended.status.success() { Ok(ended.stdout) } else { Err(failed(said.trim_start_matches("error: "))) }
    }
}

/// Without a VM, this is the cluster's `migration_uri`, or else that of any VM, because a file of the Cluster Suite has
/// only those.
fn migration_uri<'a>(vm: Option<&'a Vm>, cluster: &'a Cluster) -> Option<&'a str> {
    let of_any_vm = || cluster.services.values().find_map(|it| it.kind.vm()?.migration_uri.as_deref());
    match vm {
        Some(vm) => vm.migration_uri.as_deref(),
        None => cluster.migration_uri.as_deref().or_else(of_any_vm),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_reached_through_the_transport_of_a_vm_if_the_cluster_names_none() {
        let of_host = |rm: &str| {
            let text = format!(
                "<cluster name='a' config_version='1'><clusternodes><clusternode name='n1' nodeid='1'/></clusternodes>\
                 <rm {rm}><vm name='web' path='/vms' migration_uri='qemu+tcp://%s/system'/></rm></cluster>"
            );
            migration_uri(None, &belay_config::read("cluster.conf", &text).cluster.unwrap()).map(str::to_owned)
        };
        assert_eq!(of_host("").as_deref(), Some("qemu+tcp://%s/system"));
        assert_eq!(of_host("migration_uri='qemu+tls://%s/system'").as_deref(), Some("qemu+tls://%s/system"));
    }
}
