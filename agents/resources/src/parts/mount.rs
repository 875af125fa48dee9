//! A mounted file system.

use super::actions::{Actions, Spared, StopContext};
use super::other_mounts;
use crate::child::tasks;
use crate::host::events::Topic;
use crate::host::program::{Program, Role, Runner};
use crate::host::{mounts, systemd};
use crate::log;
use crate::step::StepResult;
use belay_proto::text::{clean, command, word};
use belay_proto::tree::{self, Check, Claim};
use belay_system::mounts::{Mount as Entry, Mounts};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

/// How long to wait for a device. udev may still be creating the link to one that the previous resource has activated.
const DEVICE_APPEARS_WITHIN: Duration = Duration::from_secs(2);
/// The initial backoff after a failed `umount`.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// How long `force_unmount` waits after SIGTERM, at most.
const USERS_END_WITHIN: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mount {
    wanted: tree::Mount,
    /// The mountpoint, with symlinks resolved.
    point: String,
    /// The path and the number of its block device.
    device: Option<(String, u64)>,
    /// Whether a user other than root can replace the mountpoint (see `child::paths`).
    #[serde(default)]
    is_exposed: bool,
    /// The resolved source of a bind mount, if a user other than root can replace it.
    #[serde(default)]
    exposed_source: Option<String>,
}

impl Mount {
    pub(super) fn place(wanted: &tree::Mount, runner: &Runner) -> StepResult<Self> {
        let source = &wanted.source;
        let retry_window = runner.with_fresh_timeout(DEVICE_APPEARS_WITHIN.min(runner.left()));
        let mut device = mounts::find_device(source, runner)?;
        while device.is_none() && mounts::must_be_device(source) {
            if !retry_window.pause(Duration::from_millis(100)) {
                return Err(format!("the device {source} does not exist; connect it to this host"));
            }
            device = mounts::find_device(source, runner)?;
        }
        let mut mount = Self::with_resolved_point(tasks::MOUNTPOINT, wanted, runner)?;
        (mount.device, mount.exposed_source) = (device, mount.find_exposed_source(runner)?);
        Ok(mount)
    }

    /// Fails if a start would refuse the mountpoint or, if `with_source` is set, the source of a bind mount. Changes
    /// nothing.
    pub(crate) fn check_paths(wanted: &tree::Mount, with_source: bool, runner: &Runner) -> StepResult {
        // Do not touch a mountpoint that is in use. That file system may hang, and the change that is being checked may
        // be meant to repair it.
        let mount = match mounts::read()?.top(Path::new(&wanted.mountpoint)) {
            Some(_) => Self::with_point(wanted, (wanted.mountpoint.clone(), false)),
            None => Self::with_resolved_point(tasks::FUTURE_MOUNTPOINT, wanted, runner)?,
        };
        if with_source { mount.find_exposed_source(runner).map(drop) } else { Ok(()) }
    }

    fn with_point(wanted: &tree::Mount, (point, is_exposed): (String, bool)) -> Self {
        Self { wanted: wanted.clone(), point, device: None, is_exposed, exposed_source: None }
    }

    /// Resolves the mountpoint with the given child task. The device and the source are not filled in yet.
    fn with_resolved_point(task: &str, wanted: &tree::Mount, runner: &Runner) -> StepResult<Self> {
        let mount = Self::with_point(wanted, resolve(task, &wanted.mountpoint, runner)?);
        // An exposed mountpoint is passed as `.`. But `mount` applies the options of a bind mount with a second system
        // call, for which `.` is still the directory underneath the new mount, so they cannot be set safely.
        let is_plain = |option| matches!(option, "bind" | "rbind" | "rw" | "defaults");
        if mount.is_exposed && mount.is_bind() && !mount.options().all(is_plain) {
            return Err(format!(
                "a bind mount with options needs a mountpoint that only root can replace; give the folders above {} to \
                 root, or choose another place",
                mount.point
            ));
        }
        Ok(mount)
    }

    fn find_exposed_source(&self, runner: &Runner) -> StepResult<Option<String>> {
        let found = self.is_bind().then(|| resolve(tasks::SOURCE, &self.wanted.source, runner)).transpose()?;
        Ok(found.and_then(|(source, is_exposed)| is_exposed.then_some(source)))
    }

    fn options(&self) -> impl Iterator<Item = &str> {
        // A doubled comma is an escaped comma inside a value.
        let mut rest = self.wanted.options.as_deref();
        std::iter::from_fn(move || {
            let text = rest?;
            let end = text.replace(",,", "__").find(',');
            rest = end.map(|end| &text[end + 1..]);
            Some(&text[..end.unwrap_or(text.len())])
        })
    }

    fn is_bind(&self) -> bool {
        self.options().any(|option| matches!(option, "bind" | "rbind"))
    }

    /// This part's entry in the mount table. Without a block device, any mount on the mountpoint matches: it was free
    /// at the start, and the kernel may spell the source differently.
    fn own_entry<'a>(&self, table: &'a Mounts) -> Option<&'a Entry> {
        let is_own = |entry: &&Entry| self.device.as_ref().is_none_or(|(_, number)| mounts::is_of(entry, *number));
        table.0.iter().filter(|entry| entry.point == Path::new(&self.point)).find(is_own)
    }

    /// Whether an existing mount has the source that this part would mount.
    fn is_same(&self, entry: &Entry, table: &Mounts) -> bool {
        let source = &self.wanted.source;
        match &self.device {
            Some((_, number)) => mounts::is_of(entry, *number),
            None if self.is_bind() => table.containing(Path::new(source)).is_some_and(|outer| {
                let inside = Path::new(source).strip_prefix(&outer.point).unwrap_or(Path::new(""));
                outer.device == entry.device && Path::new(&outer.root).join(inside) == Path::new(&entry.root)
            }),
            None => entry.source.trim_end_matches('/') == source.trim_end_matches('/'),
        }
    }

    fn fsck(&self, runner: &Runner) -> StepResult {
        let has_no_journal = matches!(self.wanted.fstype.as_deref(), Some("ext2" | "vfat" | "msdos" | "minix"));
        let is_wanted = !self.wanted.shared && (self.wanted.force_fsck || has_no_journal);
        let (Some((path, _)), true) = (&self.device, is_wanted) else { return Ok(()) };
        let ended = runner.run(Program::new(&["fsck", "-p", path]))?;
        // The exit status is a bit mask, in which 1 and 2 mean that errors were corrected.
        if matches!(ended.code, Some(0..=3)) {
            Ok(())
        } else {
            Err(format!("{}; run: {}", ended.describe(), command(&["fsck", path])))
        }
    }

    fn mount_program(&self) -> Program {
        let source = self.device.as_ref().map_or(&self.wanted.source, |(path, _)| path);
        let source = if self.exposed_source.is_some() { tasks::PINNED_PATH } else { source };
        let fstype = self.wanted.fstype.as_deref();
        let target = if self.is_exposed { "." } else { &self.point };
        let mut program = Program::new(&["mount", "--source", source, "--target", target]);
        program.environment.extend(self.is_exposed.then(|| (tasks::INSIDE.to_owned(), self.point.clone())));
        program.environment.extend(self.exposed_source.clone().map(|source| (tasks::PINNED.to_owned(), source)));
        if self.is_exposed || self.exposed_source.is_some() {
            program.words.push("--no-canonicalize".to_owned());
        }
        program.words.extend(fstype.iter().flat_map(|fstype| ["-t".to_owned(), (*fstype).to_owned()]));
        let mut options = Vec::new();
        for option in self.options() {
            let setting = option.split_once('=').filter(|(_, value)| !value.is_empty());
            if let Some((name, value)) = setting {
                program.secrets.add_option(name, value);
                program.secrets.add_option(name, &value.replace(",,", ","));
            }
            match setting {
                // Pass the password in the environment, because all users can read the arguments of a process.
                Some(("password" | "pass", value)) if matches!(fstype, Some("cifs" | "smb3")) => {
                    program.environment.push(("PASSWD".to_owned(), value.replace(",,", ",")));
                }
                _ => options.push(option),
            }
        }
        if !options.is_empty() {
            program.words.extend(["-o".to_owned(), options.join(",")]);
        }
        // A mount that may use FUSE leaves a daemon, which needs a scope of its own.
        if !self.is_bind()
            && (self.device.is_none() || fstype.is_some_and(|it| it.contains("fuse") || it.contains("ntfs")))
        {
            program.role = Role::Start;
        }
        program
    }

    fn is_of_another_service(&self, mount: &Entry, context: StopContext) -> bool {
        let covers = |point| mount.point.starts_with(point) && !Path::new(&self.point).starts_with(point);
        context.others.iter().any(|it| matches!(it, Spared::Mountpoint(point) if covers(point)))
    }

    /// Unmounts the file system, after the mounts that are in its way, and retries with exponential backoff until the
    /// timeout.
    ///
    /// It never unmounts lazily. That would hide a file system that is still being written to, and another host could
    /// then mount it too.
    fn unmount(&self, runner: &Runner, context: StopContext) -> StepResult {
        let is_sole_user = context.started && !self.wanted.shared && !context.claim_still_needed;
        let device = self.device.as_ref().and_then(|(_, number)| is_sole_user.then_some(*number));
        let grace = USERS_END_WITHIN.min(runner.limit / 3);
        let (mut pause, mut previous_error) = (FIRST_PAUSE, None);
        loop {
            let table = mounts::read()?;
            let own = self.own_entry(&table);
            if let Some(top) = own.and_then(|own| table.top(&own.point).filter(|top| top.device != own.device)) {
                return Err(format!("{} is mounted over it", top.source));
            }
            let (point, program) = match other_mounts::next(&table, own, device) {
                Some(next) if self.is_of_another_service(next.mount, context) => {
                    return Err(format!(
                        "{} belongs to another service; stop that first",
                        clean(&next.mount.point.to_string_lossy())
                    ));
                }
                Some(other_mounts::Next { mount, linked_parent }) => {
                    let point = mount.point.to_string_lossy().into_owned();
                    let parent = linked_parent.map(|it| it.point.to_string_lossy()).unwrap_or_default();
                    let program = Program::new(&[tasks::UNMOUNT, &point, &parent]);
                    let title = format!("the unmount of {}", clean(&point));
                    (point, program.titled(title))
                }
                None if own.is_some() => {
                    (self.point.clone(), Program::new(&["umount", "--no-canonicalize", &self.point]))
                }
                None => return Ok(()),
            };
            let ended = runner.run(program);
            let Err(error) = ended.map_err(|error| runner.with_cause(error, previous_error.take()))?.success() else {
                if point != self.point {
                    log::warn(format_args!("unmounted {}, which was in the way of {}", clean(&point), self.point));
                }
                continue;
            };
            let signal = match self.wanted.force_unmount {
                false => "",
                true if runner.limit - runner.left() < grace => "SIGTERM",
                true => "SIGKILL",
            };
            let users = runner.output(&[tasks::USERS, &point, signal]).unwrap_or_default();
            let used = format!("{} is used by {}", clean(&point), users.trim());
            if pause == FIRST_PAUSE && !users.trim().is_empty() {
                log::warn(format_args!("{used}; retrying the unmount until the stop times out"));
            }
            let error = if users.trim().is_empty() { error } else { used };
            if !runner.pause(pause) {
                return Err(runner.with_cause(error, previous_error));
            }
            previous_error = Some(error);
            pause = (pause * 2).min(Duration::from_millis(500));
        }
    }

    /// Fails while the device of an unshared file system is still mounted elsewhere on this host, including in another
    /// mount namespace.
    fn ensure_released(&self, runner: &Runner, context: StopContext) -> StepResult {
        let is_sole_user = !self.wanted.shared && !context.claim_still_needed;
        let (Some((path, number)), true) = (&self.device, is_sole_user) else { return Ok(()) };
        if let Some(entry) = mounts::read()?.0.iter().find(|entry| mounts::is_of(entry, *number)) {
            return Err(format!(
                "{path} is also mounted on {0}; run: umount {0}",
                word(&entry.point.to_string_lossy())
            ));
        }
        // Skip this after a failed mount. Whatever holds the device then is the cause of that failure, and not
        // something that Belay has left behind.
        if context.started && runner.output(&[tasks::HELD, path])?.trim() == "held" {
            return Err(match runner.output(&[tasks::HOLDERS, &number.to_string(), ""]).unwrap_or_default().trim() {
                "" => format!("{path} is still in use, by a driver or in a mount namespace without a process"),
                holders => format!("{path} is still mounted in another mount namespace, of {holders}"),
            });
        }
        Ok(())
    }
}

/// Resolves a path with a child task. Returns the result, and whether a user other than root can replace it.
fn resolve(task: &str, path: &str, runner: &Runner) -> StepResult<(String, bool)> {
    let ended = runner.run(Program::new(&[task, path]))?;
    if ended.code == Some(tasks::FAILED.into()) {
        return Err(format!("cannot use {path}: {}", ended.output.trim()));
    }
    let found = ended.success()?;
    Ok((found.lines().next().unwrap_or_default().to_owned(), found.lines().count() > 1))
}

impl Actions for Mount {
    fn identity(&self) -> String {
        let source = self.device.as_ref().map_or_else(|| self.wanted.source.clone(), |(_, number)| number.to_string());
        format!("mount {source} {}", self.point)
    }

    fn ensure_startable(&self, _runner: &Runner) -> StepResult {
        let (table, point) = (mounts::read()?, &self.point);
        match table.top(Path::new(point)) {
            Some(entry) if !(self.wanted.shared && self.is_same(entry, &table)) => Err(format!(
                "{} is mounted on {point}, and Belay did not mount it; run: umount {}",
                entry.source,
                word(point)
            )),
            _ => Ok(()),
        }
    }

    fn start(&self, runner: &Runner) -> StepResult {
        if self.own_entry(&mounts::read()?).is_none() {
            self.fsck(runner)?;
            runner.run(self.mount_program())?.success()?;
        }
        systemd::stop_after_belayd(&systemd::mount_unit(&self.point), runner);
        self.quick_check(runner)
    }

    fn stop(&self, runner: &Runner, context: StopContext) -> StepResult {
        if self.wanted.stays {
            return Ok(());
        }
        self.unmount(runner, context)?;
        // The mount namespace of a process that is exiting may hold the device for a moment longer.
        let retry_window = runner.with_fresh_timeout(USERS_END_WITHIN.min(runner.left()));
        while self.ensure_released(runner, context).is_err() && retry_window.pause(Duration::from_millis(100)) {
            if self.wanted.force_unmount
                && let Some((_, number)) = &self.device
            {
                let signal = if retry_window.left() > retry_window.limit / 2 { "SIGTERM" } else { "SIGKILL" };
                let _ = runner.output(&[tasks::HOLDERS, &number.to_string(), signal]);
            }
        }
        Ok(())
    }

    fn ensure_gone(&self, runner: &Runner, context: StopContext) -> StepResult {
        if self.wanted.stays {
            return Ok(());
        }
        if self.own_entry(&mounts::read()?).is_some() {
            return Err(format!(
                "{} is still mounted on {1}; stop the programs that use it, and run: umount {1}",
                self.wanted.source,
                word(&self.point)
            ));
        }
        self.ensure_released(runner, context)
    }

    fn check(&self, runner: &Runner, check: Check) -> StepResult {
        self.quick_check(runner)?;
        if check.depth >= 10 {
            let mut words = vec![tasks::READ, &self.point];
            words.extend(self.device.iter().map(|(path, _)| path.as_str()));
            runner.output(&words)?;
        }
        if check.depth >= 20 && !self.options().any(|option| option == "ro") {
            runner.output(&[tasks::WRITE, &self.point])?;
        }
        Ok(())
    }

    fn quick_check(&self, _runner: &Runner) -> StepResult {
        let missing = || format!("{} is not mounted on {}", self.wanted.source, self.point);
        self.own_entry(&mounts::read()?).map(drop).ok_or_else(missing)
    }

    fn topic(&self) -> Option<Topic> {
        Some(Topic::Mounts)
    }

    fn claim(&self) -> Option<Claim> {
        (!self.wanted.shared).then(|| Claim::Device(self.wanted.source.clone()))
    }

    fn mountpoint(&self) -> Option<&Path> {
        Some(Path::new(&self.point))
    }
}
