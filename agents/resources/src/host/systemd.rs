//! Queries systemd about units, and orders resources so that at shutdown systemd stops them only after `belayd`.
//!
//! It uses `systemctl`, which reaches systemd without D-Bus. D-Bus may already be gone during a shutdown.

use super::has_systemd;
use super::program::Runner;
use crate::log;
use crate::step::StepResult;
use belay_proto::text::word;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,Result,Job,NRestarts,ControlGroup,SourcePath,\
    UnitFileState,WantedBy,TriggeredBy,ConsistsOf,After,Triggers,Wants,Requires,RequiredBy,BoundBy,Type,\
    RefuseManualStop,DropInPaths";

/// Quotes the name of a unit as the last argument of a command that an administrator will copy into a shell.
pub(crate) fn argument(unit: &str) -> String {
    format!("{}{}", if unit.starts_with('-') { "-- " } else { "" }, word(unit))
}

/// The properties of a unit.
pub(crate) struct Unit(BTreeMap<String, String>);

impl Unit {
    pub(crate) fn read(name: &str, runner: &Runner) -> StepResult<Self> {
        if !has_systemd() {
            return Err(format!("{name} needs systemd, which does not run on this host"));
        }
        let mut attempts = 0;
        loop {
            attempts += 1;
            match runner.output(&["systemctl", "show", PROPERTIES, "--", name]) {
                Ok(text) => {
                    let pairs = text.lines().filter_map(|line| line.split_once('='));
                    return Ok(Self(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()));
                }
                // Retry, because systemd does not answer while it re-executes itself after an upgrade.
                Err(_) if attempts < 10 && runner.pause(Duration::from_millis(300)) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Empty if the unit has no such property.
    pub(crate) fn get(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    /// The units that these properties name. `systemctl` puts a name with a backslash in quotes.
    pub(crate) fn related(&self, properties: &[&str]) -> Vec<String> {
        let names = properties.iter().flat_map(|property| self.get(property).split_whitespace());
        names.map(|name| name.trim_matches('"').replace(r"\\", r"\")).collect()
    }

    /// The init script from which systemd has generated the unit, if any. Such a unit stays active when its daemon
    /// crashes, so its state is no health check.
    pub(crate) fn init_script(&self) -> Option<&str> {
        Some(self.get("SourcePath")).filter(|path| path.contains("/init.d/"))
    }

    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.get("ActiveState"), "inactive" | "failed") && !self.has_job()
    }

    pub(crate) fn has_job(&self) -> bool {
        !matches!(self.get("Job"), "" | "0")
    }
}

pub(crate) fn is_shutting_down(runner: &Runner) -> bool {
    runner.output(&["systemctl", "show", "--property=SystemState"]).is_ok_and(|text| text.contains("=stopping"))
}

/// Makes systemd stop a unit only after `belayd` at shutdown, so that `belayd` can move the service first.
///
/// The order comes from a transient unit that is `After=` the unit and `Before=belayd.service`. Unlike a drop-in, that
/// needs no `daemon-reload`. It is created in the background, so it does not delay the start of the resource.
pub(crate) fn stop_after_belayd(unit: &str, runner: &Runner) {
    let ordering_unit = format!("belay-keeps-{}.service", unit.replace('@', "_"));
    if !has_systemd() || Path::new("/run/systemd/transient").join(&ordering_unit).exists() {
        return;
    }
    let (unit, runner) = (unit.to_owned(), runner.in_background(Duration::from_secs(60)));
    std::thread::spawn(move || start_ordering_unit(&ordering_unit, &unit, &runner));
}

fn start_ordering_unit(ordering_unit: &str, unit: &str, runner: &Runner) {
    let result = runner.output(&[
        "systemd-run",
        "--quiet",
        "--no-block",
        "--collect",
        "--remain-after-exit",
        &format!("--unit={ordering_unit}"),
        &format!("--description=Belay: at shutdown, {unit} stops after belayd"),
        &format!("--property=After={}", unit.replace('\\', "\\\\")),
        "--property=Before=belayd.service",
        "true",
    ]);
    if let Err(error) = result {
        log::warn(format_args!("at shutdown, systemd may stop {unit} before belayd has moved it: {error}"));
    }
}

/// The name of the unit that systemd makes for a mount.
pub(crate) fn mount_unit(point: &str) -> String {
    let escape = |(at, byte): (usize, u8)| match byte {
        b'/' => "-".to_owned(),
        b'.' if at > 0 => ".".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b":_".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    point.trim_matches('/').bytes().enumerate().map(escape).collect::<String>() + ".mount"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_and_systemctl_change_no_name_of_a_unit() {
        let found = ["nginx.service", r"a\x2db.service", "-.mount"].map(argument);
        assert_eq!(found, ["nginx.service", r"'a\x2db.service'", "-- -.mount"]);
    }
}
