//! Edits of a VM whose definition is in a file.

use super::*;
use belay_config::model::Vm;
use belay_engine::work::AssignedFile;

/// A host that has started web1 from a file with 1 MiB, where it has now been edited to 2 MiB.
fn edited(is_libvirts_own: bool) -> Host {
    let mut host = started(true);
    let source = (!is_libvirts_own).then(|| Box::new(ServiceKind::Vm(Vm::default())));
    (host.own().adopts_edits, host.own().file) = (true, Some(AssignedFile { source, text: None }));
    host.defined(written(2));
    host
}

impl Host {
    /// The report that follows a comparison, which has to read the file.
    fn reports_with(&mut self, file: Result<DefinitionText, &str>) -> EntryPayload {
        assert!(matches!(self.look(), Some(Next::ReadFile(..))));
        let reply = Reply::Definition(file.map(|text| text.to_string()).map_err(str::to_owned));
        let Next::Report(report) = self.definitions.answered(reply, |_| false) else { panic!("no report") };
        report
    }

    fn stores_file(&mut self, report: EntryPayload) {
        let EntryPayload::FileRead { text, .. } = report else { panic!("{report:?}") };
        self.new_version(text.clone());
        self.own().in_file = false;
        self.own().file.as_mut().unwrap().text = Some(text);
    }
}

#[test]
fn the_file_and_then_the_edit_become_versions() {
    let mut host = edited(false);
    let report = host.reports_with(Ok(xml(1)));
    host.stores_file(report);
    let report = host.reports_with(Ok(xml(1)));
    assert!(matches!(&report, EntryPayload::Edited { text, .. } if memory(text) == 2), "{report:?}");
}

#[test]
fn an_edit_waits_for_an_administrator_if_the_file_has_changed_too_or_cannot_be_read() {
    let with_disk = xml(1).replace(
        "</domain>",
        "<devices><disk type='file'><source file='/b'/><target dev='vdb'/></disk></devices></domain>",
    );
    for file in [Ok(xml(3)), Ok(with_disk.into()), Err("it hangs")] {
        assert!(matches!(edited(false).reports_with(file), EntryPayload::FoundDefinition { text: Some(_), .. }));
    }
}

#[test]
fn a_new_daemon_finds_an_edit_by_the_running_domain_and_the_file() {
    let restarted = || Host { definitions: Host::new().definitions, ..edited(false) };
    let mut host = restarted();
    let report = host.reports_with(Ok(xml(1)));
    host.stores_file(report);
    assert!(matches!(host.reports_with(Ok(xml(1))), EntryPayload::Edited { .. }));

    // The file has what libvirt has, so it is the running domain that was changed.
    let mut host = restarted();
    assert!(matches!(host.look(), Some(Next::ReadFile(..))));
    assert_eq!(host.definitions.answered(Reply::Definition(Ok(xml(2).to_string())), |_| false), Next::Nothing);
    assert!(matches!(host.look(), Some(Next::Report(EntryPayload::FoundDefinition { live: true, .. }))));
}

#[test]
fn a_file_of_libvirt_itself_is_not_read_because_it_has_the_edit_already() {
    let mut host = edited(true);
    let Some(Next::Report(report)) = host.look() else { panic!("no report") };
    host.stores_file(report);
    assert_eq!(host.does(), ["adopts 2"]);
}
