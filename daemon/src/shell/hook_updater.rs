//! Keeps the files for libvirt's hook in step with the node's assignments: which VMs Belay protects, and whether each
//! may be started on this host by hand.

use crate::hook::{HookError, HookFiles};
use belay_engine::work::{Assigned, Assignments, ServiceList};
use belay_proto::entry::DomainsByUuid;
use belay_proto::hook::{TEST, by_uuid};
use belay_proto::text::{clean, word};
use belay_proto::{NodeId, ServiceName, ServiceState};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The only hypervisor URI whose starts run the hook: that of libvirt's system daemon.
pub(super) const HOOKED: &str = "qemu:///system";

pub(super) struct HookUpdater {
    files: HookFiles,
    services_seen: Option<ServiceList>,
    /// The unmanaged running domains of all hosts, as of the last update. One of them may be a protected VM under
    /// another name.
    unmanaged: Vec<DomainsByUuid>,
    /// The failed writes to retry: for each VM, whether it may start here, and the reason to show.
    unwritten: BTreeMap<String, (bool, String)>,
    has_failed: bool,
    /// The cluster does not look for VMs on a host that has handed over, so the hook must let none migrate to it.
    has_handed_over: bool,
    /// Sends the names of the protected VMs to a thread that saves them on disk, which may hang.
    keep: Sender<BTreeSet<String>>,
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests wait for the thread"))]
    keeper: JoinHandle<()>,
}

impl HookUpdater {
    pub(super) fn new(files: HookFiles) -> Self {
        let (keep, wanted) = channel();
        let kept = files.clone();
        let keeper = thread::spawn(move || {
            for vms in wanted {
                if let Err(error) = kept.keep(&vms) {
                    tracing::warn!(
                        "after a boot, libvirt's hook may protect the wrong VMs until belayd has joined: {error}"
                    );
                }
            }
        });
        Self {
            has_handed_over: files.has_handed_over(),
            files,
            services_seen: None,
            unmanaged: Vec::new(),
            unwritten: BTreeMap::new(),
            has_failed: false,
            keep,
            keeper,
        }
    }

    /// Updates the files of the VMs that have changed since the last call.
    ///
    /// Only a quorate cluster can say that a VM has stopped being protected, so the previous daemon's files stay in
    /// effect until the first call.
    pub(super) fn update(&mut self, assignments: &Assignments, here: NodeId, name_of: impl Fn(NodeId) -> String) {
        let services = &assignments.services;
        let has_hook = |vm: &&Assigned| {
            vm.service.kind() == ServiceName::VM && vm.agent_uri.as_deref().is_none_or(|uri| uri == HOOKED)
        };
        let vms = || services.iter().filter(has_hook);
        let services_seen = self.services_seen.replace(services.clone());
        let mut names_changed =
            services_seen.as_ref().is_none_or(|services_seen| !services.has_names_of(services_seen));
        let services_seen = services_seen.unwrap_or_default();
        let unmanaged =
            Vec::from_iter(assignments.unprotected_elsewhere.iter().chain([&assignments.unmanaged_domains]).cloned());
        let before = mem::replace(&mut self.unmanaged, unmanaged.clone());
        let write_file_of = |hook: &mut Self, vm: &Assigned| {
            let (start, why) = match other_name(vm, &unmanaged) {
                Some(domain) => (false, already_running_message(&vm.service, domain)),
                None => (vm.manual_start_host == Some(here), start_message(vm, here, &name_of)),
            };
            hook.allow(vm.service.name().to_owned(), start, why);
        };
        if unmanaged != before {
            vms()
                .filter(|vm| other_name(vm, &unmanaged) != other_name(vm, &before))
                .for_each(|vm| write_file_of(self, vm));
        }
        for vm in services.changed_since(&services_seen) {
            let previous = services_seen.get(&vm.service).filter(has_hook);
            names_changed |= previous.is_some() != has_hook(&vm);
            let written = previous.map(|vm| (vm.state, vm.manual_start_host, other_name(vm, &before)));
            if has_hook(&vm) && written != Some((vm.state, vm.manual_start_host, other_name(vm, &unmanaged))) {
                write_file_of(self, vm);
            }
            let known = previous.and_then(|vm| vm.uuid.as_ref());
            if let Some(uuid) = vm.uuid.as_ref().filter(|uuid| has_hook(&vm) && known != Some(uuid)) {
                self.allow(by_uuid(uuid), false, renamed_message(&vm.service));
                names_changed = true;
            }
        }
        if names_changed {
            // Write this file last. It tells the hook that the directory is complete, and may be used in place of the
            // list from the last boot.
            self.allow(TEST.to_owned(), false, "It does not exist.".to_owned());
            let uuids = vms().filter_map(|vm| vm.uuid.as_deref()).map(by_uuid);
            let names: BTreeSet<String> = vms().map(|vm| vm.service.name().to_owned()).chain(uuids).collect();
            let files: BTreeSet<String> = names.iter().cloned().chain([TEST.to_owned()]).collect();
            self.unwritten.retain(|vm, _| files.contains(vm));
            self.files.protect_only(&files);
            // This fails only if the thread has panicked.
            drop(self.keep.send(names));
        }
    }

    /// Renews the daemon's heartbeat for the hook, after retrying the writes that have failed.
    pub(super) fn alive(&mut self, within: Duration, quorate: bool) {
        for (vm, (start, why)) in mem::take(&mut self.unwritten) {
            self.allow(vm, start, why);
        }
        if quorate {
            self.set_handed_over(false);
        }
        let written = self.files.alive(if self.has_handed_over { Duration::ZERO } else { within }, quorate);
        self.log_first_failure(written);
    }

    /// Takes effect with the next heartbeat.
    pub(super) fn set_handed_over(&mut self, has_handed_over: bool) {
        if mem::replace(&mut self.has_handed_over, has_handed_over) != has_handed_over {
            let written = self.files.set_handed_over(has_handed_over);
            self.log_first_failure(written);
        }
    }

    fn allow(&mut self, vm: String, start: bool, why: String) {
        let written = self.files.allow(&vm, start, &why);
        if written.is_err() {
            self.unwritten.insert(vm, (start, why));
        } else {
            // Cancel a pending retry, which would overwrite this answer with an older one.
            self.unwritten.remove(&vm);
        }
        self.log_first_failure(written);
    }

    /// Logs only the first of a series of failures.
    fn log_first_failure(&mut self, written: Result<(), HookError>) {
        match written {
            Err(error) if !mem::replace(&mut self.has_failed, true) => tracing::error!("{error}"),
            Ok(()) if self.unwritten.is_empty() => self.has_failed = false,
            _ => {}
        }
    }
}

/// The name of an unmanaged domain with this VM's UUID, if the VM is running under another name.
///
/// The VM's own name is skipped, because a host's report can predate the configuration that added the VM.
fn other_name<'a>(vm: &Assigned, unmanaged: &'a [DomainsByUuid]) -> Option<&'a String> {
    let uuid = vm.uuid.as_ref()?;
    unmanaged.iter().filter_map(|domains| Some(&domains.get(uuid)?.name)).find(|name| *name != vm.service.name())
}

/// The hook's message for a VM that is already running under another name.
fn already_running_message(vm: &ServiceName, domain: &str) -> String {
    let (name, domain, typed) = (clean(vm.as_str()), clean(domain), word(vm.as_str()));
    format!("{name} is already running, under the name {domain}. To see where, run: belay why {typed}")
}

/// The hook's message for a VM: why libvirt may not start it on this host, and which command to use instead.
fn start_message(vm: &Assigned, here: NodeId, name_of: impl Fn(NodeId) -> String) -> String {
    use ServiceState::{Disabled, Stopped};
    let (state, here_name, command) = (vm.state, name_of(here), word(vm.service.as_str()));
    let name = clean(vm.service.as_str());
    match (vm.manual_start_host, state) {
        (Some(place), _) if place == here => format!("{name} is {state}, and this is its host."),
        (Some(place), Stopped | Disabled) => format!(
            "{name} is {state}, and ran last on {}. To start it here: belay enable {command} --to {here_name}",
            name_of(place)
        ),
        (Some(place), _) => format!(
            "{name} is {state} on {}. To move it here: belay migrate {command} --to {here_name}",
            name_of(place)
        ),
        (None, Stopped | Disabled) => {
            format!("{name} is {state}. To start it here: belay enable {command} --to {here_name}")
        }
        (None, _) => format!("{name} is {state}. To see where it is: belay why {command}"),
    }
}

/// The hook's message for a domain that has this VM's UUID but another name.
fn renamed_message(vm: &ServiceName) -> String {
    let (name, command, typed) = (clean(vm.as_str()), word(vm.as_str()), word(vm.name()));
    format!(
        "This domain has the UUID of {name}, so it is that VM and must have its name. To undo a rename: virsh domrename NEW_NAME \
         {typed}. To finish it: belay disable {command}, belay vm remove {typed}, then belay vm add NEW_NAME. A clone needs a UUID \
         of its own."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::OwnershipEpoch;

    const HERE: NodeId = NodeId(1);

    fn vm(name: &str, state: ServiceState, place: Option<u32>) -> Assigned {
        let (service, place) = (ServiceName::vm(name).unwrap(), place.map(NodeId));
        Assigned { manual_start_host: place, ..Assigned::new(service, OwnershipEpoch(1), state, place == Some(HERE)) }
    }

    #[test]
    fn a_refusal_says_where_the_vm_is_and_what_to_type() {
        let said = |state, place| start_message(&vm("web1", state, place), HERE, |node| format!("node{node}"));
        assert_eq!(said(ServiceState::Started, Some(1)), "vm:web1 is started, and this is its host.");
        assert_eq!(
            said(ServiceState::Started, Some(2)),
            "vm:web1 is started on node2. To move it here: belay migrate vm:web1 --to node1"
        );
        assert_eq!(
            said(ServiceState::Disabled, None),
            "vm:web1 is disabled. To start it here: belay enable vm:web1 --to node1"
        );
        assert_eq!(
            said(ServiceState::Disabled, Some(2)),
            "vm:web1 is disabled, and ran last on node2. To start it here: belay enable vm:web1 --to node1"
        );
        assert_eq!(said(ServiceState::Migrating, None), "vm:web1 is migrating. To see where it is: belay why vm:web1");
    }

    struct Host {
        folder: tempfile::TempDir,
    }

    impl Host {
        fn files(&self) -> HookFiles {
            HookFiles::new(&self.folder.path().join("run"), &self.folder.path().join("kept"))
        }

        fn names(&self, folder: &str) -> Vec<String> {
            let files = std::fs::read_dir(self.folder.path().join(folder).join("vms")).unwrap();
            let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
            let mut names: Vec<String> = names.collect();
            names.sort();
            names
        }

        fn says(&self, vm: &str) -> String {
            std::fs::read_to_string(self.folder.path().join("run/vms").join(vm)).unwrap()
        }
    }

    fn tell(hook: &mut HookUpdater, vms: Vec<Assigned>) {
        let all = Assignments { services: vms.into_iter().collect(), ..Assignments::default() };
        hook.update(&all, HERE, |node| format!("node{node}"));
    }

    /// Simulates the daemon's exit, after all files have been written.
    fn end(hook: HookUpdater) {
        drop(hook.keep);
        hook.keeper.join().unwrap();
    }

    #[test]
    fn the_files_follow_the_cluster_and_outlive_the_daemon() {
        let host = Host { folder: tempfile::tempdir().unwrap() };
        let mut hook = HookUpdater::new(host.files());
        let other = Assigned { agent_uri: Some("lxc:///".to_owned()), ..vm("box", ServiceState::Started, Some(1)) };
        tell(
            &mut hook,
            vec![vm("web1", ServiceState::Started, Some(1)), vm("old1", ServiceState::Disabled, None), other],
        );
        assert_eq!(host.names("run"), [TEST, "old1", "web1"], "the VM of another hypervisor has no hook");
        assert!(host.says("web1").starts_with("start\n"));
        tell(&mut hook, vec![vm("web1", ServiceState::Started, Some(2)), vm("db1", ServiceState::Disabled, None)]);
        assert!(host.says("web1").starts_with("refuse\n"));
        end(hook);
        assert_eq!(host.names("run"), [TEST, "db1", "web1"]);
        assert_eq!(host.names("kept"), ["db1", "web1"]);

        end(HookUpdater::new(host.files()));
        assert_eq!(host.names("run"), [TEST, "db1", "web1"], "a daemon that has not joined knows nothing better");
    }

    #[test]
    fn the_file_of_a_uuid_follows_its_vm() {
        let host = Host { folder: tempfile::tempdir().unwrap() };
        let mut hook = HookUpdater::new(host.files());
        let web1 = |uuid: Option<&str>| Assigned {
            uuid: uuid.map(str::to_owned),
            ..vm("web1", ServiceState::Started, Some(1))
        };
        for uuid in [None, Some("1"), Some("2")] {
            tell(&mut hook, vec![web1(uuid)]);
        }
        end(hook);
        assert_eq!(host.names("run"), [TEST, "uuid=2", "web1"]);
        assert_eq!(host.names("kept"), ["uuid=2", "web1"]);
        assert!(host.says("uuid=2").starts_with("refuse\nThis domain has the UUID of vm:web1"));
    }

    #[test]
    fn a_vm_may_not_start_on_its_own_host_while_it_runs_under_another_name() {
        let host = Host { folder: tempfile::tempdir().unwrap() };
        let mut hook = HookUpdater::new(host.files());
        let web1 = Assigned { uuid: Some("1".to_owned()), ..vm("web1", ServiceState::Disabled, Some(1)) };
        let mut all = Assignments { services: [web1].into_iter().collect(), ..Assignments::default() };
        let refusal = "refuse\nvm:web1 is already running, under the name shop.";
        for (domain, said) in [("web1", "start\n"), ("shop", refusal), ("web1", "start\n")] {
            all.unprotected_elsewhere = vec![
                BTreeMap::from([("1".to_owned(), belay_proto::UnmanagedVm { name: domain.to_owned(), size: None })])
                    .into(),
            ];
            hook.update(&all, HERE, |node| format!("node{node}"));
            assert!(host.says("web1").starts_with(said), "{}", host.says("web1"));
        }
        end(hook);
    }

    #[test]
    fn a_vm_is_refused_as_soon_as_its_uuid_shows_that_it_runs_under_another_name() {
        let host = Host { folder: tempfile::tempdir().unwrap() };
        let mut hook = HookUpdater::new(host.files());
        let shop = belay_proto::UnmanagedVm { name: "shop".to_owned(), size: None };
        let unmanaged_domains = BTreeMap::from([("1".to_owned(), shop)]).into();
        let mut all = Assignments { unmanaged_domains, ..Assignments::default() };
        for (uuid, said) in [(None, "start\n"), (Some("1".to_owned()), "refuse\n")] {
            all.services = [Assigned { uuid, ..vm("web1", ServiceState::Disabled, Some(1)) }].into_iter().collect();
            hook.update(&all, HERE, |node| format!("node{node}"));
            assert!(host.says("web1").starts_with(said), "{}", host.says("web1"));
        }
        end(hook);
    }

    #[test]
    fn after_a_hand_over_no_daemon_counts_as_alive_until_it_has_quorum() {
        let host = Host { folder: tempfile::tempdir().unwrap() };
        let is_alive = |hook: &mut HookUpdater, quorate| {
            hook.alive(Duration::from_secs(3600), quorate);
            let text = std::fs::read_to_string(host.folder.path().join("run/alive")).unwrap();
            let now = belay_proto::hook::until(&std::fs::read_to_string("/proc/uptime").unwrap(), Duration::ZERO);
            text.split(' ').next().unwrap().parse::<u64>().unwrap() > now.unwrap()
        };
        let mut hook = HookUpdater::new(host.files());
        assert!(is_alive(&mut hook, false));
        hook.set_handed_over(true);
        assert!(!is_alive(&mut hook, false));
        let mut restarted = HookUpdater::new(host.files());
        assert!(!is_alive(&mut restarted, false));
        assert!(is_alive(&mut restarted, true));
        assert!(is_alive(&mut HookUpdater::new(host.files()), false));
    }

    #[test]
    fn what_could_not_be_written_is_written_later() {
        let host = Host { folder: tempfile::tempdir().unwrap() };
        let mut hook = HookUpdater::new(host.files());
        let new = host.folder.path().join("run/new");
        std::fs::remove_dir(&new).unwrap();
        tell(&mut hook, vec![vm("web1", ServiceState::Started, Some(1))]);
        assert_eq!(host.says("web1"), "", "the hook refuses because of an empty file");
        std::fs::create_dir(&new).unwrap();
        hook.alive(Duration::from_secs(9), true);
        assert!(host.says("web1").starts_with("start\n"));
        end(hook);
    }
}
