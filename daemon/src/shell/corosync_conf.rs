//! Maintains this host's `corosync.conf`: generates it from the active configuration, and reports its hash to the
//! cluster.
//!
//! A reload makes corosync read the file on all hosts at once, so the engine asks for one only after all hosts in the
//! ring have reported the new text.
//!
//! A hand-written file is left alone until the administrator asks to replace it. Each new text is validated before it
//! is written, because with a wrong one corosync would not start, or the host would be isolated after its next boot.

use super::stamp::Stamp;
use super::state::{CorosyncConf, Shell};
use crate::settings::RingKind;
use belay_config::{Validated, corosync};
use belay_engine::node::Event;
use belay_engine::work::CorosyncWork;
use belay_proto::entry::EntryPayload;
use belay_proto::{CorosyncFile, FeatureGate, NodeId, hash};
use belay_system::program::{Finished, Program};
use belay_system::{Scratch, addresses, is_own, link_backup, lock, migration_keys, replace_text};
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::task::spawn_blocking;

pub(super) const FILE: &str = "/etc/corosync/corosync.conf";
const KEY: &str = "/etc/corosync/authkey";
/// The unit that performs key rotation. It writes certificates, which the sandbox of `belayd` forbids.
const RENEWAL: &str = "belay-renew.service";

/// The timeout for corosync's tools. They either answer within milliseconds, or hang on a ring that has failed.
const PROGRAM_LIMIT: Duration = Duration::from_secs(10);

/// The error that `corosync-cfgtool` prints while corosync is not running.
const NOT_RUNNING: &str = "Could not initialize corosync configuration API";

/// The delay before a failed update is retried. An address that could not be resolved may work by then.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// When the work that ran last was ordered. Threads get this lock in any order, so one with older work must skip it, or
/// it would put an outdated file back.
static LAST_ORDERED: Mutex<Option<Instant>> = Mutex::new(None);

fn stamps() -> [Option<Stamp>; 5] {
    [FILE, KEY, migration_keys::FOLDER, migration_keys::PREFERRED, migration_keys::QEMU_CONF]
        .map(|path| Stamp::of(Path::new(path)))
}

impl Shell {
    /// Carries out the cluster's work for corosync on a blocking thread, and reports the results.
    pub(super) fn maintain_corosync(&mut self, work: CorosyncWork) {
        if self.settings.ring != RingKind::Corosync {
            return;
        }
        let renew = work.renew.is_some() && work.renew != self.corosync.work.renew;
        let ordered = Some(Instant::now());
        self.corosync = CorosyncConf { work: work.clone(), seen: stamps(), since: ordered };
        let state = self.node.state();
        let me = self.node.identity().node;
        let (Some(config), known) = (state.config().cloned(), state.corosync_file(me).cloned()) else { return };
        let (reports, folder) = (self.node_events.clone(), self.settings.state_dir.clone());
        // Only systemd can start the program that makes them.
        let may_get_keys = state.protocol().has(FeatureGate::DefaultsAreSafe) && self.is_service_of_a_host();
        spawn_blocking(move || {
            if renew && let Err(error) = run(&["systemctl", "restart", "--no-block", RENEWAL]) {
                tracing::error!("the secrets of this host cannot be renewed: {error}");
            }
            let mut last_ordered = lock(&LAST_ORDERED);
            if ordered < *last_ordered {
                return;
            }
            *last_ordered = ordered;
            let own = config.nodes.get(&me).map(corosync::address);
            let mut file = maintain(Path::new(FILE), &work, &config, |old, new| {
                check_reachability(old, new, &config, me).and_then(|()| check_with_corosync(new, own, &folder))
            });
            file.migration_keys = migration_keys::usable();
            file.wants_migration_keys = may_get_keys && migration_keys::wanted();
            // Report only a change. Sending fails only if the main loop has exited, here and below.
            if known.as_ref() != Some(&file) {
                let _ = reports.send(Event::Report(EntryPayload::CorosyncFile(file)));
            }
            if let Some(text) = work.read {
                let trouble = reload_on_all_hosts().err();
                // Do not report a failure if corosync is not running. When it is back, the new view requests the reload
                // again.
                if !trouble.as_ref().is_some_and(|error| error.contains(NOT_RUNNING)) {
                    let _ = reports.send(Event::Report(EntryPayload::CorosyncRead { text, trouble }));
                }
            }
        });
    }

    /// Whether the daemon is exiting because this host was removed from the cluster.
    pub(super) fn was_removed(&self) -> bool {
        let (state, me) = (self.node.state(), self.node.identity().node);
        self.leaving.is_none() && state.config().is_some_and(|config| !config.nodes.contains_key(&me))
    }

    /// Stops corosync on a host that was removed, so that the other hosts can forget it at once.
    pub(super) async fn stop_corosync(&self) {
        if self.corosync.work.stop {
            let stop = || run(&["systemctl", "stop", "corosync"]);
            if let Ok(Err(error)) = spawn_blocking(stop).await {
                tracing::warn!("corosync cannot be stopped: {error}");
            }
        }
    }

    /// Polls `corosync.conf` and the keys for changes by an administrator, and retries an update that has failed.
    pub(super) fn poll_corosync_files(&mut self) {
        let file = self.node.state().corosync_file(self.node.identity().node);
        let failed = file.is_some_and(|file| file.trouble.is_some());
        let again = failed && self.corosync.since.is_some_and(|since| since.elapsed() > RETRY_AFTER);
        if (again || self.corosync.seen != stamps()) && self.node.quorate() {
            let work = CorosyncWork { read: None, ..self.corosync.work.clone() };
            self.maintain_corosync(work);
        }
    }
}

/// Writes the wanted text, unless a hand-written file is to be kept, and describes the resulting file.
fn maintain(
    path: &Path,
    work: &CorosyncWork,
    config: &Validated,
    check: impl Fn(&str, &str) -> Result<(), String>,
) -> CorosyncFile {
    let mut present = fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let by_hand = !present.is_empty() && !corosync::is_ours(&present);
    let mut trouble = None;
    if let Some(text) = work.text.as_ref().filter(|text| **text != present && (!by_hand || work.replace)) {
        match check(&present, text).and_then(|()| write(path, text, by_hand).map_err(|error| error.to_string())) {
            Ok(()) => present.clone_from(text),
            Err(error) => trouble = Some(error),
        }
    }
    let by_hand = !present.is_empty() && !corosync::is_ours(&present);
    CorosyncFile {
        text: hash::of(present.as_bytes()),
        key: fs::read(path.with_file_name("authkey")).ok().map(|key| hash::of(&key)),
        encrypted: corosync::is_encrypted(&present),
        by_hand: by_hand.then(|| corosync::differences(config, &present)),
        trouble,
        migration_keys: false,
        wants_migration_keys: false,
    }
}

/// Replaces the file. A hand-written one is saved as `corosync.conf.by-hand`.
fn write(path: &Path, text: &str, by_hand: bool) -> io::Result<()> {
    if by_hand {
        let kept = path.with_extension("conf.by-hand");
        if kept.exists() {
            link_backup(&kept)?;
        }
        replace_text(&kept, &String::from_utf8_lossy(&fs::read(path)?), Some(&fs::metadata(path)?))?;
    }
    replace_text(path, text, fs::metadata(path).ok().as_ref())?;
    tracing::info!("generated {} from cluster.conf", path.display());
    Ok(())
}

/// Checks that the hosts would still reach each other with the new text, which `corosync -t` does not test.
fn check_reachability(old: &str, new: &str, config: &Validated, me: NodeId) -> Result<(), String> {
    let losses = if corosync::is_ours(old) { Vec::new() } else { corosync::losses(config, old, &addresses) };
    if !losses.is_empty() {
        return Err(format!("{}; run on that host: belay config corosync", losses.join("; ")));
    }
    // Check only new links, so that a network that is temporarily down does not block unrelated changes.
    let known = corosync::links(old);
    for link in corosync::links(new).iter().filter(|link| !known.contains(link)) {
        belay_system::reachable(&link.address)?;
        if let Some(ip) = link.ip(&addresses).filter(|ip| link.node == me && !is_own(*ip)) {
            return Err(format!("the host does not have the address {ip}: add it there, or correct cluster.conf"));
        }
    }
    corosync::unusable(new, &addresses).map_or(Ok(()), Err)
}

/// Checks with `corosync -t` that corosync on this host would start with this text.
fn check_with_corosync(text: &str, own_address: Option<&str>, folder: &Path) -> Result<(), String> {
    if let Some(address) = own_address {
        belay_system::reachable(address)?;
    }
    let file = Scratch::file_in(folder).map_err(|error| error.to_string())?;
    // Log to stderr, or the test run would tell the journal that corosync is exiting.
    let quiet = text.replace("to_syslog: yes", "to_syslog: no").replace("to_stderr: no", "to_stderr: yes");
    fs::write(file.path(), quiet).map_err(|error| error.to_string())?;
    let path = file.path().to_string_lossy();
    // Remove the random file name from the error. Otherwise each retry would report a different one.
    run(&["corosync", "-t", "-c", &path]).map_err(|error| {
        format!("corosync would not start with the new file: {}", error.replace(&*path, "corosync.conf"))
    })
}

/// Makes corosync read its file again.
fn reload_on_all_hosts() -> Result<(), String> {
    // The tool of corosync 3.1.9 exits with 0 even if corosync has refused the file. It prints the same error as before.
    run_checking(&["corosync-cfgtool", "-R"], |output| output.status.success() && output.stderr.trim().is_empty())
}

fn run(command: &[&str]) -> Result<(), String> {
    run_checking(command, |output| output.status.success())
}

/// Runs a command. If it fails, returns the first line of its output that mentions an error.
fn run_checking(command: &[&str], has_succeeded: fn(&Finished) -> bool) -> Result<(), String> {
    let output = Program::of_words(command, PROGRAM_LIMIT).run().map_err(|error| error.to_string())?;
    if has_succeeded(&output) {
        return Ok(());
    }
    let mut said = output.stdout.lines().chain(output.stderr.lines());
    let error = said.find(|line| line.to_ascii_lowercase().contains("error")).unwrap_or("it gives no reason");
    Err(format!("{}: {}", command.join(" "), error.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONF: &str = "<cluster name='c' config_version='1'><clusternodes><clusternode name='a' nodeid='1'/>\
                        </clusternodes></cluster>";

    #[test]
    fn only_a_file_of_belay_is_replaced_unless_the_administrator_agrees() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("corosync.conf");
        let config = belay_config::read("", CONF).cluster.unwrap();
        let text = corosync::write(&config, false);
        let mut work = CorosyncWork { text: Some(text.clone()), ..CorosyncWork::default() };
        let now = |work: &CorosyncWork| maintain(&path, work, &config, |_, _| Ok(()));
        fs::write(&path, "totem {\n}\n").unwrap();
        let file = now(&work);
        assert_eq!(file.by_hand, Some(vec!["it does not have a (nodeid 1)".to_owned()]));
        work.replace = true;
        let file = now(&work);
        assert_eq!((file.by_hand, file.text), (None, hash::of(text.as_bytes())));
        assert_eq!(fs::read_to_string(path.with_extension("conf.by-hand")).unwrap(), "totem {\n}\n");
    }

    #[test]
    fn a_text_with_which_this_host_would_be_alone_is_refused() {
        let config = belay_config::read("", &CONF.replace("nodeid", "address='203.0.113.77' nodeid")).cluster.unwrap();
        let new = corosync::write(&config, false);
        let refusal = |old: &str| check_reachability(old, &new, &config, NodeId(1)).err().unwrap_or_default();
        let old = new.replace("113.77", "113.78");
        assert!(refusal(&old).starts_with("the host does not have the address 203.0.113.77"));
        assert!(refusal(&format!("# By hand\n{old}")).starts_with("corosync reaches a at 203.0.113.78 on link 0"));
        assert_eq!(refusal(&new), "");
    }

    #[test]
    #[ignore = "needs corosync"]
    fn a_text_that_corosync_refuses_changes_nothing() {
        let (folder, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = folder.path().join("corosync.conf");
        let config = belay_config::read("", CONF).cluster.unwrap();
        let old = corosync::write(&config, false);
        fs::write(&path, &old).unwrap();
        let work = CorosyncWork { text: Some(corosync::write(&config, true)), ..CorosyncWork::default() };
        let file = maintain(&path, &work, &config, |_, text| check_with_corosync(text, None, state.path()));
        // No address of this cluster belongs to this machine, or there is no key.
        assert!(file.trouble.unwrap().starts_with("corosync would not start with the new file: corosync -t"));
        assert_eq!(fs::read_to_string(&path).unwrap(), old);
        let trouble = check_with_corosync(&old, Some("127.0.1.1"), state.path()).unwrap_err();
        assert!(trouble.contains("no other host can reach"), "{trouble}");
    }
}
