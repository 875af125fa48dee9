use super::baseline::with_changed_disks;
use super::*;
use crate::vm::job::Kind;
use belay_config::definition::VmDefinition;
use belay_proto::OwnershipEpoch;
use belay_proto::agent::{DomainDefinition, FaultKind};
use belay_proto::disks::KnownDisk;

mod edits;
mod files;

/// libvirt on one host, and the part of the state that concerns it.
struct Host {
    definitions: Definitions,
    assigned: Assigned,
    libvirt: DomainDefinition,
    settled: bool,
}

fn xml(memory: u32) -> DefinitionText {
    format!("<domain><name>web1</name><memory unit='MiB'>{memory}</memory></domain>").into()
}

/// The same definition in libvirt's words.
fn written(memory: u32) -> DefinitionText {
    let kib = memory * 1024;
    format!(
        "<domain type='kvm'>\n  <name>web1</name>\n  <memory unit='KiB'>{kib}</memory>\n  <vcpu>1</vcpu>\n</domain>"
    )
    .into()
}

impl Host {
    /// A host that runs web1, which was started with 1 MiB.
    fn new() -> Self {
        let definition = AssignedDefinition { version: 1, text: Some(xml(1)), ..AssignedDefinition::default() };
        let assigned = Assigned {
            definition: Some(definition),
            ..Assigned::new(ServiceName::vm("web1").unwrap(), OwnershipEpoch(1), ServiceState::Started, true)
        };
        let libvirt = DomainDefinition { running: Some(written(1)), ..DomainDefinition::default() };
        let definitions = Definitions::new("vm", Duration::from_secs(30), Moment(0));
        Self { definitions, assigned, libvirt, settled: true }
    }

    /// A host that does not run it.
    fn idle() -> Self {
        let mut host = Self::new();
        (host.assigned.mine, host.libvirt.running) = (false, None);
        host
    }

    fn own(&mut self) -> &mut AssignedDefinition {
        self.assigned.definition.as_mut().unwrap()
    }

    /// Looks at the definition in libvirt, if the host has a reason.
    fn look(&mut self) -> Option<Next> {
        self.assign();
        self.definitions.next(|_| true)?;
        Some(self.definitions.answered(Reply::Answer(Ok(Answer::Definition(self.libvirt.clone()))), |_| false))
    }

    fn assign(&mut self) {
        let services = [self.assigned.clone()].into_iter().collect();
        let assignments = Assignments { services, definitions_settled: self.settled, ..Assignments::default() };
        self.definitions.assign(Arc::new(assignments));
    }

    /// What the host does about its definitions until nothing is left, in words.
    fn does(&mut self) -> Vec<String> {
        let mut done = Vec::new();
        loop {
            let Some(mut next) = self.look() else { return done };
            if let Next::Call(what) = &next {
                done.push(match what {
                    CallKind::Undefine { .. } => "undefines".to_owned(),
                    CallKind::Define { xml, .. } => format!("defines {}", memory(xml)),
                    other => panic!("{other:?}"),
                });
                next = self.carry_out(what.clone());
            }
            if let Next::Report(EntryPayload::Edited { text, .. }) = &next {
                done.push(format!("adopts {}", memory(text)));
                self.new_version(text.clone());
            }
            if let Next::Report(EntryPayload::SetAside { .. }) = next {
                done.push(format!("sets {} aside", memory(&self.own().found.take().unwrap())));
            }
            if let Next::Report(EntryPayload::FoundDefinition { version, text, .. }) = next {
                assert_eq!(version, self.own().version);
                done.push(
                    text.as_deref().map_or("reports nothing".to_owned(), |text| format!("reports {}", memory(text))),
                );
                self.own().found = text;
                self.own().reverted = false;
            }
            assert!(done.len() < 10, "{done:?}");
        }
    }

    fn carry_out(&mut self, what: CallKind) -> Next {
        let answer = match what {
            CallKind::Define { xml, .. } => {
                self.libvirt.persistent = Some(written(memory(&xml)));
                Answer::Defined
            }
            _ => {
                self.libvirt.persistent = None;
                Answer::Undefined
            }
        };
        self.definitions.redefined("web1");
        self.definitions.answered(Reply::Answer(Ok(answer)), |_| false)
    }

    /// The cluster activates this text.
    fn new_version(&mut self, text: DefinitionText) {
        let own = self.own();
        own.version += 1;
        own.started_with = own.started_with.take().or(own.text.replace(text));
    }

    fn holds_back(&mut self, kind: Kind) -> bool {
        self.definitions.release(Moment(0));
        let work = WorkId { service: self.assigned.service.clone(), epoch: self.assigned.epoch, kind };
        self.definitions.holds_back(Moment(0), &work)
    }

    /// An administrator defines it in libvirt.
    fn defined(&mut self, text: DefinitionText) {
        self.libvirt.persistent = Some(text);
        self.definitions.redefined("web1");
    }
}

fn memory(text: &str) -> u32 {
    let size = VmDefinition::read(text).unwrap().size.unwrap();
    u32::try_from(size.memory_mib).unwrap()
}

#[test]
fn a_second_copy_stays_defined_until_it_has_ended() {
    let mut host = Host::idle();
    (host.libvirt.persistent, host.libvirt.running) = (Some(written(1)), Some(written(1)));
    host.definitions.redefined("web1");
    assert_eq!(host.does(), [""; 0], "libvirt would delete its TPM when it is killed");
    host.libvirt.running = None;
    host.definitions.redefined("web1");
    assert_eq!(host.does(), ["undefines"]);
}

#[test]
fn the_definition_that_the_cluster_took_is_dropped_from_libvirt() {
    let mut host = Host::new();
    host.defined(xml(1));
    host.settled = false;
    assert_eq!(host.does(), [""; 0], "a majority may not have it");
    host.settled = true;
    assert_eq!(host.does(), ["undefines"]);
    assert_eq!(host.does(), [""; 0]);
}

#[test]
fn an_edited_definition_is_reported_and_dropped_after_the_decision() {
    for adopt in [true, false] {
        let mut host = Host::new();
        assert_eq!(host.does(), [""; 0]);
        host.defined(written(2));
        assert_eq!(host.does(), ["reports 2"]);
        if adopt {
            *host.own() = AssignedDefinition { version: 2, text: Some(written(2)), ..AssignedDefinition::default() };
            host.own().started_with = Some(xml(1));
            assert_eq!(host.does(), ["undefines"]);
        } else {
            host.own().reverted = true;
            assert_eq!(host.does(), ["undefines", "reports nothing"]);
        }
    }
}

#[test]
fn a_live_change_is_reported_until_the_next_start() {
    let mut host = Host::new();
    host.libvirt.running = Some(written(2));
    host.definitions.redefined("web1");
    assert_eq!(host.does(), ["reports 2"]);
    host.own().reverted = true;
    assert_eq!(host.does(), [""; 0]);
    host.libvirt.running = Some(written(1));
    host.assigned.epoch = OwnershipEpoch(2);
    assert_eq!(host.does(), ["reports nothing"]);
}

#[test]
fn a_vm_that_runs_with_an_older_version_is_no_difference() {
    let mut host = Host::new();
    host.own().version = 2;
    host.own().text = Some(xml(2));
    host.own().started_with = Some(xml(1));
    assert_eq!(host.does(), [""; 0]);
}

#[test]
fn with_define_every_host_keeps_the_version_in_force() {
    for mut host in [Host::new(), Host::idle()] {
        host.own().define = true;
        assert_eq!(host.does(), ["defines 1"]);
        host.own().version = 2;
        host.own().started_with = host.own().text.replace(xml(2));
        assert_eq!(host.does(), ["defines 2"]);
        host.defined(written(3));
        assert_eq!(host.does(), ["reports 3"]);
        host.own().reverted = true;
        assert_eq!(host.does(), ["defines 2", "reports nothing"]);
        host.own().define = false;
        assert_eq!(host.does(), ["undefines"]);
    }
}

#[test]
fn a_host_that_was_away_replaces_its_old_version() {
    let mut host = Host::idle();
    host.own().define = true;
    host.defined(written(7));
    assert_eq!(host.does(), ["defines 1"]);
}

#[test]
fn a_domain_with_snapshots_stays_defined_without_autostart() {
    let mut host = Host::new();
    host.libvirt.snapshots = 2;
    host.defined(xml(1));
    assert_eq!(host.does(), ["defines 1"], "which switches autostart off");
    // The VM has run on another host since, which has told the cluster its snapshots.
    host.own().lists_are_old = true;
    assert_eq!(host.does(), ["undefines"]);
}

#[test]
fn a_definition_is_offered_if_the_cluster_has_none() {
    let mut host = Host::new();
    *host.own() = AssignedDefinition::default();
    assert_eq!(host.does(), ["reports 1"]);
    let mut host = Host::idle();
    *host.own() = AssignedDefinition::default();
    assert_eq!(host.does(), [""; 0]);
    host.defined(written(4));
    assert_eq!(host.does(), ["reports 4"]);
}

#[test]
fn a_failed_look_is_repeated_with_the_next_check_and_says_nothing() {
    let mut host = Host::new();
    host.does();
    host.definitions.redefined("web1");
    assert!(host.definitions.next(|_| true).is_some());
    let fault = Fault { kind: FaultKind::Deadline, message: String::new() };
    assert_eq!(host.definitions.answered(Reply::Answer(Err(fault)), |_| false), Next::Nothing);
    assert!(host.definitions.next(|_| true).is_none());
    host.definitions.sweep_if_due(Moment(30_000));
    assert!(host.definitions.next(|_| true).is_some());
}

#[test]
fn a_refusal_of_libvirt_is_one_warning() {
    let mut host = Host::new();
    host.does();
    let refuses = |host: &mut Host| {
        host.definitions.redefined("web1");
        assert!(host.definitions.next(|_| true).is_some());
        let fault = Fault { kind: FaultKind::Failed, message: "unknown machine type".into() };
        host.definitions.answered(Reply::Answer(Err(fault)), |_| false)
    };
    assert!(matches!(refuses(&mut host), Next::Warn(_, text) if text.ends_with("unknown machine type")));
    assert_eq!(refuses(&mut host), Next::Nothing);
}

#[test]
fn a_snapshot_is_no_decision_for_an_administrator() {
    let on = |text: DefinitionText, file: &str| -> DefinitionText {
        let disk =
            format!("<devices><disk type='file'><source file='{file}'/><target dev='vda'/></disk></devices></domain>");
        text.replace("</domain>", &disk).into()
    };
    let mut host = Host::new();
    let disks = |host: &mut Host| match host.look() {
        Some(Next::Report(EntryPayload::Disks { disks, .. })) => disks,
        other => panic!("{other:?}"),
    };
    (host.own().text, host.own().define, host.own().disks) =
        (Some(on(xml(1), "/a")), true, Some(KnownDisks::default()));
    (host.libvirt.running, host.libvirt.persistent) = (Some(on(written(1), "/a")), Some(on(written(1), "/a")));
    host.own().disks = Some(disks(&mut host));
    assert_eq!(host.does(), [""; 0], "the agent defined it at the start");

    (host.libvirt.running, host.libvirt.persistent) = (Some(on(written(1), "/b")), Some(on(written(1), "/b")));
    host.definitions.redefined("web1");
    let changed = disks(&mut host);
    assert_eq!((changed[0].was.as_deref(), changed[0].now.as_deref()), (Some("file /a"), Some("file /b")));
    let named = KnownDisk { was: changed[0].now.clone(), element: None, ..changed[0].clone() };
    (host.own().version, host.own().text) = (2, Some(on(xml(1), "/b")));
    host.own().disks = Some(vec![named].into());
    assert_eq!(host.does(), [""; 0], "libvirt has changed its definition itself");
}

#[test]
fn an_edit_keeps_the_disk_that_was_attached_to_the_running_domain() {
    let disk = "<devices><disk type='file'><source file='/b'/><target dev='vdb'/></disk></devices></domain>";
    let attached = |text: DefinitionText| text.replace("</domain>", disk);
    let before = written(1).replace("</domain>", "<devices><emulator>/q</emulator></devices></domain>");
    let edited = written(2).replace("</domain>", "<devices><emulator>/q</emulator></devices></domain>").into();
    let adopted = with_changed_disks(&edited, &before, &attached(written(1)));
    assert!(memory(&adopted) == 2 && adopted.contains("/b"), "{}", &*adopted);
}

/// A host that has started web1, in a cluster that keeps lost changes.
fn started(in_file: bool) -> Host {
    let mut host = Host::new();
    let text = (!in_file).then(|| xml(1));
    *host.own() =
        AssignedDefinition { define: true, is_last_host: true, sets_aside: true, in_file, text, ..host.own().clone() };
    host.defined(written(1));
    assert_eq!(host.does(), [""; 0]);
    host
}

#[test]
fn a_change_is_set_aside_unless_an_administrator_took_it_back() {
    for mut host in [false, true].map(started) {
        for (epoch, then) in [(1, "reports nothing"), (2, "sets 2 aside")] {
            host.defined(written(2));
            assert_eq!(host.does(), ["reports 2"]);
            host.assigned.epoch = OwnershipEpoch(epoch);
            host.defined(written(1));
            assert_eq!(host.does(), [then]);
        }
        for (running, then) in [(Some(written(3)), "reports 3"), (None, "sets 3 aside")] {
            host.libvirt.running = running;
            host.definitions.redefined("web1");
            assert_eq!(host.does(), [then]);
        }
    }
}

#[test]
fn a_second_edit_replaces_the_first_one_although_the_domain_has_ended() {
    for mut host in [false, true].map(started) {
        host.defined(written(2));
        assert_eq!(host.does(), ["reports 2"]);
        (host.libvirt.running, host.assigned.epoch) = (None, OwnershipEpoch(2));
        host.defined(written(3));
        assert_eq!(host.does(), ["reports 3"]);
    }
}

#[test]
fn a_look_that_overlaps_a_start_is_repeated() {
    for mut host in [false, true].map(started) {
        host.defined(written(2));
        assert_eq!(host.does(), ["reports 2"]);
        host.defined(written(3));
        assert!(host.definitions.next(|_| true).is_some());
        (host.assigned.state, host.assigned.epoch) = (ServiceState::Starting, OwnershipEpoch(2));
        assert_eq!(host.look(), None);
        host.definitions.note_start("web1", &xml(1));
        // The answer has the definition of the start, and comes before the event with the one that it has replaced.
        let late = DomainDefinition { persistent: Some(written(1)), ..DomainDefinition::default() };
        assert_eq!(host.definitions.answered(Reply::Answer(Ok(Answer::Definition(late))), |_| false), Next::Nothing);
        assert!(host.definitions.next(|_| true).is_some());
    }
}

#[test]
fn a_change_just_before_a_start_is_set_aside_and_an_older_version_is_not() {
    for mut host in [false, true].map(started) {
        host.definitions.note_start("web1", &xml(1));
        let lost = EntryPayload::SetAside { vm: host.assigned.service.clone(), text: Some(written(2)) };
        assert_eq!(host.definitions.replaced("web1", &written(2), &written(1)), Some(lost));
        assert_eq!(host.definitions.replaced("web1", &written(1), &written(3)), None);
    }
}

#[test]
fn the_domain_from_a_file_is_no_change_after_an_adoption() {
    let mut host = started(true);
    *host.own() = AssignedDefinition { in_file: false, version: 2, text: Some(xml(2)), ..host.own().clone() };
    assert_eq!(host.does(), ["defines 2"]);
    host.libvirt.running = Some(written(3));
    host.definitions.redefined("web1");
    assert_eq!(host.does(), ["reports 3"]);
}

#[test]
fn a_new_daemon_keeps_the_changes_that_it_finds() {
    let mut host = Host::idle();
    (host.own().define, host.own().ended_here) = (true, true);
    host.defined(written(2));
    assert_eq!(host.does(), ["reports 2"], "it was disabled, and changed while the daemon was stopped");

    let (mut host, detail) = (Host::new(), DefinitionText::from(written(1).replace("<vcpu>", "<title/><vcpu>")));
    (host.own().define, host.own().found) = (true, Some(detail.clone()));
    host.defined(detail);
    assert_eq!(host.does(), [""; 0], "the former daemon has reported it");
}

#[test]
fn a_medium_is_a_change_only_if_the_persistent_definition_has_it() {
    let with = |source: &str| -> Option<DefinitionText> {
        let drive = format!("<devices><disk device='cdrom'>{source}<target dev='sda'/></disk></devices></domain>");
        Some(written(1).replace("</domain>", &drive).into())
    };
    let mut host = Host::new();
    (host.own().text, host.own().define, host.own().disks) = (with(""), true, Some(KnownDisks::default()));
    (host.libvirt.persistent, host.libvirt.running) = (with(""), with("<source file='/seed.iso'/>"));
    let Some(Next::Report(EntryPayload::Disks { disks, .. })) = host.look() else { panic!("no disks") };
    assert_eq!(disks[0].was, disks[0].now);
    host.own().disks = Some(disks);
    assert_eq!(host.look(), Some(Next::Nothing));
    (host.libvirt.persistent, host.libvirt.running) = (None, with("<source file='/drivers.iso'/>"));
    host.definitions.redefined("web1");
    assert!(matches!(host.look(), Some(Next::Report(EntryPayload::Disks { disks, .. })) if disks[0].element.is_none()));
    host.defined(host.libvirt.running.clone().unwrap());
    assert!(matches!(host.look(), Some(Next::Report(EntryPayload::Disks { disks, .. })) if disks[0].element.is_some()));
}

#[test]
fn a_change_before_the_first_look_after_a_start_is_found() {
    for in_file in [false, true] {
        let mut host = Host::new();
        *host.own() = started(in_file).own().clone();
        host.settled = false;
        assert_eq!(host.look(), None);
        host.definitions.note_start("web1", &xml(1));
        assert_eq!(host.definitions.replaced("web1", &written(1), &written(1)), None);
        host.defined(written(1).replace("<vcpu>", "<title/><vcpu>").into());
        host.settled = true;
        assert_eq!(host.does(), ["reports 1"]);
    }
}

#[test]
fn a_look_that_a_job_has_overtaken_leads_to_another_look_and_to_no_call() {
    for (define, has_job) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut host = Host::idle();
        host.own().define = define;
        host.does();
        host.libvirt.persistent = (!define).then(|| written(1));
        host.definitions.redefined("web1");
        assert!(host.definitions.next(|_| true).is_some());
        if !has_job {
            host.definitions.note_start("web1", &xml(1));
        }
        assert_eq!(
            host.definitions.answered(Reply::Answer(Ok(Answer::Definition(host.libvirt.clone()))), |_| has_job),
            Next::Nothing
        );
        assert_eq!(host.does(), [if define { "defines 1" } else { "undefines" }]);
    }
}

#[test]
fn the_owner_replaces_a_second_mac_address_unless_an_administrator_chose_it() {
    let with = |mac: &str| -> DefinitionText {
        let interface = format!("<interface type='bridge'>{mac}<source bridge='br0'/></interface>");
        xml(1).replace("</domain>", &format!("<devices>{interface}</devices></domain>")).into()
    };
    let mac = |last: u8| with(&format!("<mac address='52:54:00:00:00:0{last}'/>"));
    for (by_belay, now, is_replaced) in [(2, 2, true), (1, 1, false), (1, 2, false)] {
        let mut host = Host::new();
        (host.own().define, host.own().text) = (true, Some(with("")));
        host.settled = false;
        host.look();
        host.settled = true;
        let baseline = Baseline::new(1, with(""), Some(mac(by_belay)));
        host.definitions.baselines.insert(host.assigned.service.clone(), baseline);
        (host.libvirt.running, host.libvirt.persistent) = (Some(mac(1)), Some(mac(now)));
        let Some(Next::Report(EntryPayload::Choices { choices, .. })) = host.look() else { panic!("no choices") };
        host.own().choices = choices;
        assert_eq!(matches!(host.look(), Some(Next::Call(CallKind::Define { .. }))), is_replaced);
    }
}

#[test]
fn a_start_after_a_rest_gets_an_edit_before_the_cluster() {
    let on = |file: &str| -> DefinitionText {
        let disk = format!("<devices><disk type='file'><source file='{file}'/><target dev='vda'/></disk></devices>");
        written(1).replace("</domain>", &format!("{disk}</domain>")).into()
    };
    for (in_file, has_rested) in [(false, true), (true, true), (false, false), (true, false)] {
        let mut host = Host::new();
        let (vm, text) = (host.assigned.service.clone(), (!in_file).then(|| on("/a")));
        *host.own() = AssignedDefinition { define: true, sets_aside: true, in_file, text, ..host.own().clone() };
        (host.assigned.state, host.libvirt.running) = (ServiceState::Starting, None);
        host.own().has_rested = has_rested;
        host.defined(on("/a"));
        host.does();
        host.defined(on("/new"));
        host.look();
        assert_eq!(host.definitions.undecided(&vm), Vec::from_iter(has_rested.then(|| on("/new"))));
        (host.own().found, host.own().reverted) = (Some(on("/new")), true);
        host.look();
        assert_eq!(host.definitions.undecided(&vm), []);
    }
}

#[test]
fn a_live_change_is_outdated_if_the_domain_lacks_the_active_version() {
    let with_disk = |memory| {
        let disk = "<devices><disk type='file'><source file='/b'/><target dev='vdb'/></disk></devices></domain>";
        Some(written(memory).replace("</domain>", disk).into())
    };
    for (running, is_outdated) in [(1, true), (2, false)] {
        let mut host = Host::new();
        (host.own().text, host.own().started_with) = (Some(xml(2)), Some(xml(1)));
        host.libvirt.running = with_disk(running);
        let Some(Next::Report(EntryPayload::FoundDefinition { outdated, .. })) = host.look() else {
            panic!("no change")
        };
        assert_eq!(outdated, is_outdated);
    }
}
