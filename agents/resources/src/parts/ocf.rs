//! A resource that an OCF resource agent manages (OCF 1.1).
//!
//! Some agents report a successful stop although the resource is still there. So for well-known agents, Belay also
//! probes the host itself before it considers the resource gone.

use super::actions::{Actions, StopContext};
use super::{address, nfs_server, ocf_parameters};
use crate::child::tasks;
use crate::host::events::Topic;
use crate::host::program::{Ended, Program, Role, Runner};
use crate::host::{mounts, nfsd};
use crate::host_snapshot::HostSnapshot;
use crate::step::StepResult;
use belay_proto::text::command;
use belay_proto::tree::{self, Check, Claim, ResourceKind};
use belay_system::mounts::unescape;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Where OCF agents keep their state. It must survive until the next boot.
const STATE: &str = "/run/resource-agents";
const NOT_RUNNING: i32 = 7;
const DEGRADED: i32 = 190;
/// The interval that is passed to a `monitor` without one of its own. With an interval of 0 it would be a probe, in
/// which agents report a broken resource as stopped.
const INTERVAL_MS: u64 = 10_000;
/// The agents whose stop deliberately leaves their DNS record for the next host to replace, so `monitor` cannot confirm
/// the stop. That of `aws-vpc-route53` would even point the record back to this host.
const LEAVE_THEIR_RECORD: [&str; 2] = ["dnsupdate", "aws-vpc-route53"];

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ocf {
    wanted: tree::Ocf,
    /// The id of the resource, without the `#N` suffix of a repeated use.
    name: String,
    instance: String,
    /// The parameters that were determined at its start. They override the configured ones.
    #[serde(default)]
    completed: BTreeMap<String, String>,
}

impl Ocf {
    pub(crate) fn find(service: &str, id: &str, wanted: &tree::Ocf) -> StepResult<Self> {
        // Sanitise the instance name. Agents use it in file names, and read what follows a colon as the number of a
        // clone.
        let instance =
            format!("{service}_{id}").replace(|it: char| !it.is_ascii_alphanumeric() && !"-._".contains(it), "_");
        let name = id.rsplit_once('#').map_or(id, |(name, _)| name).to_owned();
        let found = Self { wanted: wanted.clone(), name, instance, completed: BTreeMap::new() };
        let is_program =
            fs::metadata(wanted.path()).is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
        if !(wanted.has_plain_names() && is_program) {
            return Err(format!("the OCF agent {} is missing; correct its name, or install it", wanted.path()));
        }
        Ok(found)
    }

    fn parameter(&self, name: &str) -> &str {
        self.completed.get(name).or(self.wanted.parameters.get(name)).map_or("", String::as_str)
    }

    pub(super) fn complete_parameters(&mut self, runner: &Runner) {
        self.completed.extend(ocf_parameters::find(&self.wanted, runner).map(|(name, value)| (name.to_owned(), value)));
    }

    /// The directories that it exports over NFS.
    pub(crate) fn exports(&self) -> impl Iterator<Item = &str> {
        let folders = if self.wanted.agent == "exportfs" { self.parameter("directory") } else { "" };
        folders.split_whitespace()
    }

    /// Fails if the OCF agent could not tell this resource's server from that of `other`, for example because both have
    /// the same pid file.
    pub(crate) fn ensure_distinguishable_from(&self, other: &Self) -> StepResult {
        let is_rival = self.wanted.agent == other.wanted.agent && self.identity() != other.identity();
        match self
            .wanted
            .instance_parameters()
            .zip(other.wanted.instance_parameters())
            .find(|(own, its)| is_rival && own == its)
        {
            Some(((name, _), _)) => Err(format!(
                "{} runs here with the same {name}; give each its own with <parameter name=\"{name}\" value=\"…\"/>",
                other.name
            )),
            None => Ok(()),
        }
    }

    fn run(&self, action: &str, role: Role, depth: u32, interval_ms: u64, runner: &Runner) -> StepResult<Ended> {
        let tree::Ocf { provider, agent, parameters } = &self.wanted;
        fs::create_dir_all(STATE).map_err(|error| format!("cannot make {STATE}: {error}"))?;
        let depth = depth.to_string();
        let fixed = [
            ("OCF_ROOT", tree::Ocf::ROOT),
            ("OCF_RA_VERSION_MAJOR", "1"),
            ("OCF_RA_VERSION_MINOR", "1"),
            ("OCF_RESOURCE_INSTANCE", &self.instance),
            ("OCF_RESOURCE_PROVIDER", provider),
            ("OCF_RESOURCE_TYPE", agent),
            ("OCF_CHECK_LEVEL", &depth),
            ("OCF_RESKEY_OCF_CHECK_LEVEL", &depth),
            ("OCF_RESKEY_CRM_meta_timeout", &runner.limit.as_millis().to_string()),
            ("OCF_RESKEY_CRM_meta_interval", &interval_ms.to_string()),
            ("HA_LOGFILE", "/dev/stderr"),
        ];
        let mut program = Program::new(&[&self.wanted.path(), action]).titled(format!("{agent} {action}"));
        program.environment.extend(
            parameters.iter().chain(&self.completed).map(|(name, value)| (format!("OCF_RESKEY_{name}"), value.clone())),
        );
        program.environment.extend(fixed.map(|(name, value)| (name.to_owned(), value.to_owned())));
        parameters.iter().for_each(|(name, value)| program.secrets.add_parameter(name, value));
        runner.run(Program { role, ..program })
    }

    /// Stops the units that would interfere with a well-known agent.
    fn stop_conflicting_units(&self, runner: &Runner) -> StepResult {
        if self.wanted.agent == nfs_server::AGENT { nfs_server::stop_units(runner) } else { Ok(()) }
    }

    /// For a well-known agent, fails if its address, mount, volume, export or server still exists. Returns whether the
    /// agent is one of those.
    fn ensure_nothing_left(&self, runner: &Runner, context: StopContext) -> StepResult<bool> {
        let looked = match (self.claim(), self.wanted.agent.as_str()) {
            (Some(Claim::Address(address)), _) => address::ensure_absent(address),
            (_, "Filesystem") => self.ensure_unmounted(runner, context),
            (_, "LVM-activate") => ensure_volumes_inactive(self.parameter("vgname"), self.parameter("lvname")),
            (_, "LVM") => ensure_volumes_inactive(self.parameter("volgrpname"), ""),
            (_, "exportfs") => {
                let table = fs::read_to_string("/var/lib/nfs/etab").unwrap_or_default();
                ensure_not_exported(&table, self.parameter("directory"), self.parameter("clientspec"))
            }
            (_, nfs_server::AGENT) => nfs_server::ensure_gone(!self.parameter("nfs_shared_infodir").is_empty()),
            _ => return Ok(false),
        };
        looked.map(|()| true)
    }

    fn ensure_unmounted(&self, runner: &Runner, context: StopContext) -> StepResult {
        let folder = self.parameter("directory");
        if mounts::read()?.top(Path::new(folder)).is_some() {
            return Err(format!("{folder} is still mounted; run: {}", command(&["umount", folder])));
        }
        if context.claim_still_needed {
            return Ok(());
        }
        let Some(claim) = self.claim() else { return Ok(()) };
        if let Some(found) = HostSnapshot::default().find(&claim, &[], runner)? {
            return Err(format!("{found}; unmount it"));
        }
        match mounts::find_device(self.parameter("device"), runner)? {
            Some((path, _)) if context.started && runner.output(&[tasks::HELD, &path])?.trim() == "held" => {
                Err(format!(
                    "{path} is still in use, probably in another mount namespace; stop the processes in that namespace"
                ))
            }
            _ => Ok(()),
        }
    }
}

impl Actions for Ocf {
    fn identity(&self) -> String {
        let parameters: String =
            self.wanted.parameters.iter().map(|(name, value)| format!("\0{name}={value}")).collect();
        format!("ocf {} {}{parameters}", self.wanted.path(), self.name)
    }

    fn ensure_startable(&self, runner: &Runner) -> StepResult {
        if self.wanted.agent == nfs_server::AGENT {
            return nfs_server::ensure_startable();
        }
        let found = match self.claim() {
            Some(Claim::Device(_)) => self.mountpoint().and_then(|point| {
                Some(format!("{} is mounted on {}", mounts::read().ok()?.top(point)?.source, point.display()))
            }),
            Some(claim) => HostSnapshot::default().find(&claim, &[], runner)?,
            None => None,
        };
        found.map_or(Ok(()), |found| Err(format!("{found}, and Belay did not start that; remove it")))
    }

    fn start(&self, runner: &Runner) -> StepResult {
        self.stop_conflicting_units(runner)?;
        self.run("start", Role::Start, 0, 0, runner)?.success().map(drop)
    }

    fn stop(&self, runner: &Runner, context: StopContext) -> StepResult {
        let conflicts = self.stop_conflicting_units(runner);
        let mut stopping = self.clone();
        // With `unlock_on_stop`, the agent drops the locks of all clients on the whole file system. Disable that if the
        // file system stays in use, or if no server is running (see `nfsd::unlock`).
        if self.wanted.agent == "exportfs" && (context.keeps_nfs_locks || !nfsd::runs()) {
            stopping.completed.insert("unlock_on_stop".to_owned(), "0".to_owned());
        }
        stopping.run("stop", Role::Stop, 0, 0, runner)?.success().map(drop).or_else(|error| conflicts.and(Err(error)))
    }

    fn ensure_gone(&self, runner: &Runner, context: StopContext) -> StepResult {
        if LEAVE_THEIR_RECORD.contains(&self.wanted.agent.as_str()) {
            return context.believe_stop();
        }
        // Run `monitor` as a probe if the host was checked directly, or the resource never started. Outside of a probe,
        // LVM-activate reports an inactive volume as an error, and other agents do so for a resource that could never
        // have started.
        let is_probe = self.ensure_nothing_left(runner, context)? || !context.started;
        let monitor = self.run("monitor", Role::Unscoped, 0, if is_probe { 0 } else { INTERVAL_MS }, runner)?;
        match monitor.code {
            Some(NOT_RUNNING) => Ok(()),
            // The agent rejects its parameters or lacks a program, which is also why the start failed. Treating that as
            // a failed stop could get the host fenced.
            Some(2..=6 | 126 | 127) if !context.started => Ok(()),
            Some(0 | DEGRADED) => {
                Err(format!("{} monitor says that it still runs; stop it by hand", self.wanted.agent))
            }
            _ => Err(format!("{}; only status {NOT_RUNNING} means stopped", monitor.describe())),
        }
    }

    fn check(&self, runner: &Runner, check: Check) -> StepResult {
        self.quick_check(runner)?;
        let interval_ms = if check.interval.is_zero() { INTERVAL_MS } else { check.interval.0 };
        // LVM-activate fails at each depth but 0 and 10.
        let depth = if self.wanted.agent == "LVM-activate" { check.depth.min(10) / 10 * 10 } else { check.depth };
        let monitor = self.run("monitor", Role::Unscoped, depth, interval_ms, runner)?;
        match monitor.code {
            Some(0 | DEGRADED) => Ok(()),
            Some(NOT_RUNNING) => Err(format!("{} monitor says that it does not run", self.wanted.agent)),
            _ => Err(monitor.describe()),
        }
    }

    fn quick_check(&self, runner: &Runner) -> StepResult {
        match self.claim() {
            Some(claim @ Claim::Address(_)) if HostSnapshot::default().find(&claim, &[], runner)?.is_none() => {
                Err(format!("{claim} is gone"))
            }
            Some(Claim::Device(source)) => match mounts::known_device(&source, runner) {
                Some(device) if !mounts::read()?.0.iter().any(|entry| mounts::is_of(entry, device)) => {
                    Err(format!("{source} is not mounted"))
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    fn topic(&self) -> Option<Topic> {
        self.claim().map(|claim| if matches!(claim, Claim::Address(_)) { Topic::Network } else { Topic::Mounts })
    }

    fn claim(&self) -> Option<Claim> {
        ResourceKind::Ocf(self.wanted.clone()).claim()
    }

    fn mountpoint(&self) -> Option<&Path> {
        (self.wanted.agent == "Filesystem").then(|| Path::new(self.parameter("directory")))
    }
}

/// Fails if the logical volume is active or, if `volume` is empty, any volume of the group.
fn ensure_volumes_inactive(group: &str, volume: &str) -> StepResult {
    let devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let mut names = devices.filter_map(|device| fs::read_to_string(device.path().join("dm/name")).ok());
    match names.find(|name| is_volume(name.trim(), group, volume)) {
        Some(name) => Err(format!("/dev/mapper/{} is still active; deactivate it with lvchange -an", name.trim())),
        None => Ok(()),
    }
}

/// The device mapper joins both names with a hyphen, and doubles the hyphens in them.
fn is_volume(name: &str, group: &str, volume: &str) -> bool {
    let rest = name.strip_prefix(&format!("{}-", group.replace('-', "--")));
    rest.is_some_and(|rest| if volume.is_empty() { !rest.starts_with('-') } else { rest == volume.replace('-', "--") })
}

fn ensure_not_exported(table: &str, folders: &str, clients: &str) -> StepResult {
    let plain = |client: &str| client.replace(['[', ']'], "").replace("<world>", "*").to_lowercase();
    for (folder, rest) in table.lines().filter_map(|line| line.split_once(char::is_whitespace)) {
        let (folder, client) = (unescape(folder), rest.trim().split('(').next().unwrap_or_default());
        let has_folder = folders.split_whitespace().chain([folders]).any(|it| Path::new(it) == Path::new(&folder));
        if has_folder && clients.split_whitespace().any(|it| plain(it) == plain(client)) {
            let fix = command(&["exportfs", "-u", &format!("{client}:{folder}")]);
            return Err(format!("{folder} is still exported; run: {fix}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_group_is_told_from_one_with_a_longer_name() {
        assert!(is_volume("my--vg-data", "my-vg", "") && is_volume("vg-my--data", "vg", "my-data"));
        assert!(!is_volume("my--vg-data", "my", "") && !is_volume("vg-data2", "vg", "data"));
    }

    #[test]
    fn the_command_that_ends_an_export_has_its_quotes() {
        let error = ensure_not_exported("/srv/it's\t*(ro)\n", "/srv/it's", "*").unwrap_err();
        assert!(error.ends_with(r"run: exportfs -u '*:/srv/it'\''s'"), "{error}");
    }

    #[test]
    fn an_export_to_another_client_is_no_remainder() {
        let table = "/srv/a\t10.0.0.0/24(rw,sync)\n/srv/b\\040c\t*(ro)\n";
        assert!(ensure_not_exported(table, "/srv/a/", "10.0.0.0/24").is_err());
        assert!(ensure_not_exported(table, "/srv/b c", "*").is_err());
        assert!(ensure_not_exported(table, "/srv/a", "10.0.1.0/24").is_ok());
    }
}
