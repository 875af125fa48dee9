//! Edits that the cluster adopts by itself, and what must not be mistaken for one.

use super::*;

/// A host that has started web1, in a cluster that adopts edits.
fn adopting() -> Host {
    let mut host = started(false);
    host.own().adopts_edits = true;
    host
}

fn with_disks(memory: u32, files: &[&str]) -> DefinitionText {
    let disk = |(number, file)| format!("<disk type='file'><source file='{file}'/><target dev='vd{number}'/></disk>");
    let disks: String = files.iter().enumerate().map(disk).collect();
    written(memory).replace("</domain>", &format!("<devices><emulator/>{disks}</devices></domain>")).into()
}

/// The same as [`adopting`], with a disk on `/a`.
fn adopting_with_disk() -> Host {
    let (mut host, text) = (Host::new(), with_disks(1, &["/a"]));
    let disks = Some(KnownDisks::default());
    *host.own() = AssignedDefinition { text: Some(text.clone()), disks, ..adopting().own().clone() };
    (host.libvirt.running, host.libvirt.persistent) = (Some(text.clone()), Some(text));
    host.reports_disks();
    assert_eq!(host.does(), [""; 0]);
    host
}

impl Host {
    /// Expects a report of the disks, and applies it as the cluster does.
    fn reports_disks(&mut self) {
        self.definitions.redefined("web1");
        let Some(Next::Report(EntryPayload::Disks { disks, .. })) = self.look() else { panic!("no disks") };
        let own = self.own();
        if let Some(text) = belay_config::definition::with_known_disks(own.text.as_ref().unwrap(), &disks) {
            (own.version, own.text) = (own.version + 1, Some(text.into()));
        }
        let named = disks.iter().map(|disk| KnownDisk { was: disk.now.clone(), element: None, ..disk.clone() });
        own.disks = Some(Vec::from_iter(named).into());
    }

    /// The VM comes from another host, whose libvirt had this definition. The cluster gets `meanwhile` on the way.
    fn arrives(persistent: DefinitionText, meanwhile: &[u32]) -> Self {
        let mut host = Self::idle();
        *host.own() = AssignedDefinition { is_last_host: false, ..adopting().own().clone() };
        host.assigned.state = ServiceState::Migrating;
        assert_eq!(host.does(), [""; 0], "the migration is the only writer");
        for memory in meanwhile {
            host.new_version(xml(*memory));
            assert_eq!(host.does(), [""; 0]);
        }
        (host.assigned.state, host.assigned.mine, host.own().is_last_host) = (ServiceState::Started, true, true);
        host.libvirt.running = Some(written(1));
        host.defined(persistent);
        host
    }
}

#[test]
fn libvirt_gets_the_new_image_if_its_definition_has_missed_a_snapshot() {
    let mut host = adopting_with_disk();
    host.libvirt.running = Some(with_disks(1, &["/a.snap"]));
    host.reports_disks();
    assert_eq!(host.does(), ["defines 1"]);
    assert_eq!(host.does(), [""; 0]);
}

#[test]
fn a_return_to_an_earlier_edit_is_written_to_libvirt() {
    let mut host = adopting();
    for memory in [2, 3] {
        host.defined(written(memory));
        assert_eq!(host.does(), [format!("adopts {memory}")]);
    }
    host.new_version(written(2));
    assert_eq!(host.does(), ["defines 2"]);
}

#[test]
fn an_edit_becomes_the_next_version_and_is_not_written_back() {
    let mut host = adopting();
    host.defined(written(2));
    assert_eq!(host.does(), ["adopts 2"]);
    host.new_version(xml(1));
    assert_eq!(host.does(), ["defines 1"], "a revert");
}

#[test]
fn an_adopted_edit_is_no_conflict_if_the_next_version_comes_before_libvirt_answers() {
    let mut host = adopting();
    host.defined(written(2));
    assert!(matches!(host.look(), Some(Next::Report(EntryPayload::Edited { .. }))));
    host.new_version(written(2));
    host.assign();
    host.new_version(xml(3));
    assert_eq!(host.does(), ["defines 3"]);
}

#[test]
fn an_edit_before_the_agent_could_read_its_definition_back_is_adopted() {
    let mut host = adopting();
    host.new_version(xml(2));
    let Some(Next::Call(call @ CallKind::Define { .. })) = host.look() else { panic!("no Define") };
    assert_eq!(host.definitions.replaced("web1", &xml(2), &xml(2)), None);
    host.carry_out(call);
    host.defined(written(3));
    assert_eq!(host.does(), ["adopts 3"]);
}

#[test]
fn an_edit_that_follows_before_the_cluster_has_the_first_one_is_adopted_too() {
    for second in [3, 1] {
        let mut host = adopting();
        host.defined(written(2));
        assert!(matches!(host.look(), Some(Next::Report(EntryPayload::Edited { .. }))));
        host.defined(written(second));
        host.look();
        host.new_version(written(2));
        assert_eq!(host.does(), [format!("adopts {second}")]);
    }
}

#[test]
fn an_edit_of_an_older_version_or_on_another_host_waits_for_an_administrator() {
    let mut host = adopting();
    host.new_version(xml(2));
    host.defined(written(3));
    assert!(matches!(host.look(), Some(Next::Report(EntryPayload::FoundDefinition { outdated: true, .. }))));

    let mut host = adopting();
    (host.assigned.mine, host.own().is_last_host, host.libvirt.running) = (false, false, None);
    host.defined(written(2));
    assert_eq!(host.does(), ["reports 2"]);
}

#[test]
fn a_migration_is_no_edit_whichever_version_it_brings() {
    let reordered = written(1).replace("<vcpu>", "<title/><vcpu>");
    assert_eq!(Host::arrives(reordered.into(), &[]).does(), ["defines 1"]);
    assert_eq!(Host::arrives(xml(1), &[]).does(), [""; 0]);
    for brought in [1, 2] {
        assert_eq!(Host::arrives(written(brought), &[2, 3]).does(), ["defines 3"]);
    }
    assert_eq!(Host::arrives(written(7), &[]).does(), ["reports 7"]);
}

#[test]
fn work_waits_until_the_cluster_has_an_edit_of_which_libvirt_has_said_nothing() {
    for kind in [Kind::Start, Kind::Stop, Kind::Migrate] {
        let mut host = adopting();
        host.libvirt.persistent = Some(written(2));
        assert!(host.holds_back(kind));
        assert!(matches!(host.look(), Some(Next::Report(EntryPayload::Edited { .. }))));
        assert!(host.holds_back(kind));
        host.new_version(written(2));
        assert_eq!(host.does(), [""; 0]);
        assert!(!host.holds_back(kind));
    }
}

#[test]
fn a_stop_waits_until_libvirt_has_the_active_version() {
    let mut host = adopting();
    host.new_version(xml(2));
    assert!(host.holds_back(Kind::Stop));
    let Some(Next::Call(define @ CallKind::Define { .. })) = host.look() else { panic!("no Define") };
    assert!(host.holds_back(Kind::Stop));
    host.carry_out(define);
    assert!(!host.holds_back(Kind::Stop));
}

#[test]
fn only_a_start_overtakes_a_comparison_that_waits_behind_a_slow_call() {
    for kind in [Kind::Start, Kind::Stop, Kind::Migrate] {
        let mut host = adopting();
        assert!(host.holds_back(kind));
        assert_eq!(host.definitions.release(crate::Moment(15_000)), kind == Kind::Start, "{kind:?}");
    }
}

#[test]
fn work_does_not_wait_beyond_its_deadline_or_on_another_host() {
    let mut host = adopting();
    assert!(host.holds_back(Kind::Start) && !host.holds_back(Kind::HandOver));
    assert!(host.definitions.release(host.definitions.wake_at()));
    assert!(!host.holds_back(Kind::Start));
    host.own().is_last_host = false;
    host.does();
    assert!(!host.holds_back(Kind::Stop));
}

#[test]
fn a_disk_that_only_the_running_domain_has_is_temporary() {
    let mut host = adopting_with_disk();
    host.libvirt.running = Some(with_disks(1, &["/a", "/b"]));
    host.reports_disks();
    assert_eq!(host.own().version, 1);
    assert!(matches!(host.look(), Some(Next::Report(EntryPayload::FoundDefinition { live: true, .. }))));
}

#[test]
fn an_edit_keeps_an_image_to_which_only_the_running_domain_has_switched() {
    let mut host = adopting_with_disk();
    host.libvirt.running = Some(with_disks(1, &["/copy"]));
    host.reports_disks();
    host.defined(with_disks(2, &["/a"]));
    assert_eq!(host.does(), ["adopts 2"]);
    assert_eq!(host.own().text, Some(with_disks(2, &["/copy"])));
}

#[test]
fn the_disks_that_an_edit_adds_are_resolved_first() {
    for conflict in [None, Some("the witness".to_owned())] {
        let mut host = adopting_with_disk();
        host.defined(with_disks(1, &["/a", "/b"]));
        assert!(matches!(host.look(), Some(Next::Call(CallKind::Validate { .. }))));
        let objections =
            Objections { claims: Some(Arc::default()), conflict: conflict.clone(), ..Objections::default() };
        let report = host.definitions.answered(Reply::Answer(Ok(Answer::Validated(objections))), |_| false);
        let is_edit = matches!(report, Next::Report(EntryPayload::Edited { claims: Some(_), .. }));
        assert_eq!(is_edit, conflict.is_none(), "{report:?}");
    }
}

#[test]
fn an_edit_from_before_the_protection_is_not_undone() {
    let (mut host, text) = (Host::new(), with_disks(2, &["/a", "/b"]));
    let disks = Some(KnownDisks::default());
    *host.own() = AssignedDefinition {
        text: Some(text.clone()),
        disks,
        takes_started_with: true,
        ..started(false).own().clone()
    };
    (host.libvirt.running, host.libvirt.persistent) = (Some(with_disks(1, &["/a"])), Some(text));
    let Some(Next::Report(EntryPayload::StartedWith { text, .. })) = host.look() else { panic!("no report") };
    host.own().started_with = Some(text);
    host.reports_disks();
    assert_eq!((host.does(), host.own().version), (vec![], 1));
}
