//! Distinguishes a hung libvirt from one that is not running, by polling its unit while libvirt is unresponsive.
//!
//! Belay restarts only a hung libvirt, because an administrator who has stopped it has a reason.

use super::sensor::{SharedReport, spawn};
use belay_proto::health::{InactiveState, InactiveUnit};
use belay_system::program::Program;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

const ASK_EVERY: Duration = Duration::from_secs(5);
const LIMIT: Duration = Duration::from_secs(10);
const SHOW: [&str; 5] =
    ["systemctl", "show", "--property=Id,LoadState,ActiveState,UnitFileState", "libvirtd.service", "virtqemud.service"];

/// Starts the thread, and returns the sender that tells it whether libvirt is unresponsive.
pub(super) fn watch(shared_report: SharedReport) -> Sender<bool> {
    let (sender, orders) = mpsc::channel();
    spawn("libvirt unit", move || {
        while orders.iter().any(|is_silent| is_silent) {
            loop {
                if let Ok(said) = Program::of_words(SHOW, LIMIT).run() {
                    shared_report.set(|report| &mut report.libvirt_unit, inactive(&said.stdout));
                }
                if !matches!(orders.recv_timeout(ASK_EVERY), Ok(true) | Err(RecvTimeoutError::Timeout)) {
                    break;
                }
            }
            shared_report.set(|report| &mut report.libvirt_unit, None);
        }
    });
    sender
}

/// If neither libvirt daemon is running, returns the unit to report. It prefers an enabled unit, which is the one that
/// the host uses, and then a failed one.
fn inactive(shown: &str) -> Option<InactiveUnit> {
    let mut units = Vec::new();
    for unit in shown.split("\n\n") {
        let property = |prefix| unit.lines().find_map(|line| line.strip_prefix(prefix));
        let state = match (property("LoadState=")?, property("ActiveState=")?) {
            ("not-found", _) => continue,
            ("masked", "inactive" | "failed") => InactiveState::Masked,
            (_, "inactive") => InactiveState::Stopped,
            (_, "failed") => InactiveState::Failed,
            _ => return None,
        };
        let rank = (property("UnitFileState=") != Some("enabled"), state != InactiveState::Failed);
        units.push((rank, InactiveUnit { name: property("Id=")?.to_owned(), state }));
    }
    units.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, unit)| unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libvirt_is_inactive_only_if_neither_of_its_daemons_runs() {
        let unit = |id, [load, active, file]: [&str; 3]| {
            format!("Id={id}\nLoadState={load}\nActiveState={active}\nUnitFileState={file}\n")
        };
        let found = |one, other| {
            inactive(&[unit("libvirtd", one), unit("virtqemud", other)].join("\n")).map(|it| (it.name, it.state))
        };
        let (absent, masked) = (["not-found", "inactive", ""], ["masked", "inactive", "masked"]);
        assert_eq!(found(masked, absent), Some(("libvirtd".into(), InactiveState::Masked)));
        assert_eq!(
            found(masked, ["loaded", "inactive", "enabled"]),
            Some(("virtqemud".into(), InactiveState::Stopped))
        );
        assert_eq!(
            found(["loaded", "failed", "disabled"], ["loaded", "inactive", "enabled"]),
            Some(("virtqemud".into(), InactiveState::Stopped)),
            "starting libvirtd would switch the host to the other daemon"
        );
        assert_eq!(found(masked, ["loaded", "active", "enabled"]), None);
        assert_eq!(found(absent, absent), None);
    }
}
