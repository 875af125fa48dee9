//! `belay witness init`: checks a device or a directory, makes it a witness, and waits until the hosts use it.

use super::{status, users, vote};
use crate::shared::config::change::{ActiveConfig, Approval, apply_anew_quietly};
use crate::shared::config::witness::edits;
use crate::shared::console::{Console, Failure, declines, plain};
use crate::shared::daemon::connect;
use crate::shared::witness::needs_heartbeat;
use belay_config::Cluster;
use belay_config::model::{WatchdogUse, WitnessUse};
use belay_proto::Code;
use belay_proto::control::Status;
use belay_proto::text::word;
use belay_proto::witness::{Witness, WitnessId};
use belay_system::describe;
use belay_system::mounts::Mounts;
use belay_witness::BYTES;
use belay_witness::create::{self, Content, Device};
use belay_witness::is_device;
use belay_witness::{storage, watch};
use serde_json::json;
use std::fmt::Display;
use std::io::ErrorKind;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, Instant};

/// A larger device is more likely the new disk of a VM, and takes long to read.
const DEVICE_BYTES_MAX: u64 = 4 << 30;
/// A host reports that it cannot use a witness after 15 s.
const USED_WITHIN: Duration = Duration::from_secs(25);

fn refusal(path: &str, why: impl Display) -> Failure {
    Failure::of(format!("{path} cannot be a witness: {why}"))
}

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) vote: bool,
    pub(super) watchdog: bool,
}

pub(super) fn run(
    socket: &Path,
    path: &Path,
    options: Options,
    approval: Approval,
    console: &mut Console,
) -> Result<u8, Failure> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::of("only root can do this; try sudo"));
    }
    let (_, status) = connect(socket)?;
    check_quorum(&status)?;
    let active = ActiveConfig::ask(socket)?;
    let path = resolve(path)?;
    let cluster = &active.cluster;
    if options.vote {
        vote::check_sum_of_votes(cluster)?;
    }
    if options.vote || cluster.voting_witness().is_some() {
        vote::check(cluster, &status, &path)?;
    }
    let lacks_watchdog =
        options.watchdog && !matches!(cluster.fence_daemon.watchdog, WatchdogUse::Always | WatchdogUse::Fallback);
    let gets_vote = options.vote && (cluster.tie_breaker().is_none() || lacks_watchdog);
    let works = |id| status.witnesses.iter().any(|it| it.id == id && it.shared && !it.writers.is_empty());
    let consequences = if gets_vote { vote::consequences(cluster, options.watchdog) } else { String::new() };
    if !cluster.witness.configured.as_ref().is_some_and(|it| it.path == path && works(it.id)) {
        let exit_status = create(socket, &path, cluster, &consequences, approval, console)?;
        if exit_status != 0 || approval.dry_run || !gets_vote {
            return Ok(exit_status);
        }
    } else {
        console.print_plain(&format!("{path} is the witness already.\n{consequences}"))?;
        let is_declined = gets_vote && !approval.dry_run && declines(approval.yes, "Give it a vote?", console)?;
        console.set_json_fields(json!({ "changed": gets_vote && !is_declined }));
        if !gets_vote || approval.dry_run || is_declined {
            return Ok(u8::from(is_declined));
        }
    }
    // The vote comes only now that all hosts are known to reach the witness.
    vote::turn_on(socket, options.watchdog, console)
}

fn create(
    socket: &Path,
    path: &str,
    cluster: &Cluster,
    consequences: &str,
    approval: Approval,
    console: &mut Console,
) -> Result<u8, Failure> {
    let device = if is_device(path) {
        Some(check_device(socket, path, cluster, console)?)
    } else {
        check_directory(path, cluster).map(|()| None)?
    };
    let replaces = match &cluster.witness.configured {
        Some(present) if present.path == path => " The present one there does not work, and is replaced.".to_owned(),
        Some(present) => format!(" It replaces {}.", present.path),
        None => String::new(),
    };
    let summary = format!("{path} can be a witness, to which all hosts write their heartbeats.{replaces}");
    console.print_plain(&format!("{summary}\n{consequences}"))?;
    console.set_json_fields(json!({ "changed": true }));
    if approval.dry_run {
        return Ok(0);
    }
    let question =
        if device.is_some() { "No VM may use this device. Make it a witness?" } else { "Make it a witness?" };
    if declines(approval.yes, question, console)? {
        console.set_json_fields(json!({ "changed": false }));
        return Ok(1);
    }
    if device.is_some() && !approval.yes {
        // A VM may have been given the device while the question was open.
        refuse_users(socket, path, &ActiveConfig::ask(socket)?.cluster)?;
    }
    let id = match device {
        // Another host may have begun to use the device while the question was open.
        Some((device, found)) if !approval.yes && device.content().ok().as_ref() != Some(&found) => {
            return Err(refusal(path, "its content has just changed, and nothing was written"));
        }
        Some((device, _)) => device.format(),
        None => create::in_directory(Path::new(path)),
    };
    let id = id.map_err(|error| Failure::of_file("write to", Path::new(path), &error))?;
    let edits = edits(&[("path", path), ("id", &id.to_string())]);
    apply_anew_quietly(socket, |active| active.edited(&edits), console)?;
    if cluster.witness.usage == WitnessUse::Never {
        return console.print("Heartbeats are turned off. To use the witness, run: belay witness enable\n").map(|()| 0);
    }
    wait_until_used(socket, id, console)
}

fn check_quorum(status: &Status) -> Result<(), Failure> {
    if !status.quorate {
        return Err(Failure::with_status(Code::Quorum.exit_status(), "this host has no quorum; see: belay status"));
    }
    Ok(())
}

/// The path that all hosts will open. A device keeps the name that was typed, because only its links are stable.
fn resolve(path: &Path) -> Result<String, Failure> {
    let found = path.metadata().map_err(|error| Failure::of_file("find", path, &error))?;
    let resolved = if found.is_dir() { path.canonicalize() } else { std::path::absolute(path) };
    let resolved = resolved.map_err(|error| Failure::of_file("find", path, &error))?;
    let shown = resolved.display().to_string();
    if resolved.to_str().is_none_or(|text| text.contains(char::is_control)) {
        return Err(refusal(&plain(&shown), "its path has characters that cluster.conf cannot hold"));
    }
    match (is_device(&shown), found.file_type()) {
        (false, kind) if kind.is_dir() => Ok(shown),
        (true, kind) if kind.is_block_device() && resolved.parent() == Some(Path::new("/dev")) => Err(refusal(
            &shown,
            "such a name can belong to another device on another host, or after a reboot. Use its name in \
             /dev/disk/by-id, /dev/mapper or /dev/rbd",
        )),
        (true, kind) if kind.is_block_device() => {
            storage::check_device(found.rdev()).map_err(|why| refusal(&shown, why)).map(|()| shown)
        }
        _ => Err(refusal(&shown, "it is neither a block device in /dev nor a shared directory")),
    }
}

fn check_directory(path: &str, cluster: &Cluster) -> Result<(), Failure> {
    if let Some(service) = cluster.service_mounting(Path::new(path)) {
        return Err(refusal(path, format!("{service} mounts it, so it is available on only one host at a time")));
    }
    let mounts = Mounts::read().map_err(|error| Failure::cannot("read the mounts", &error))?;
    storage::shared_mount(&mounts, Path::new(path)).map(drop).map_err(|why| refusal(path, why))
}

/// Fails if a VM or a service uses the device. Otherwise returns what could not be searched.
fn refuse_users(socket: &Path, path: &str, cluster: &Cluster) -> Result<Vec<String>, Failure> {
    let users = users::search(socket, cluster, path)?;
    users.found.map_or(Ok(users.gaps), |user| {
        Err(refusal(path, plain(&format!("{user}, and nothing was written. Use a device of its own for the witness"))))
    })
}

fn check_device(
    socket: &Path,
    path: &str,
    cluster: &Cluster,
    console: &mut Console,
) -> Result<(Device, Content), Failure> {
    let gaps = refuse_users(socket, path, cluster)?;
    for gap in &gaps {
        console.print_error(&plain(&format!("warning: make sure that no VM uses {path}. Belay cannot check {gap}")));
    }
    let device = Device::open(Path::new(path)).map_err(|error| match error.kind() {
        ErrorKind::ResourceBusy => refusal(path, "it is mounted, or is part of a multipath, RAID or LVM device"),
        _ => refusal(path, describe(&error)),
    })?;
    if device.bytes < BYTES as u64 {
        return Err(refusal(path, "it is too small. Use a device of 8 MiB"));
    } else if device.bytes > DEVICE_BYTES_MAX {
        return Err(refusal(path, "it has more than 4 GiB, so it may be meant for a VM. Use a device of 8 MiB"));
    }
    console.print_now(&plain(&format!("Checking that {path} is empty …\n")))?;
    match device.content().map_err(|error| Failure::of_file("read", Path::new(path), &error))? {
        Content::Nothing => Ok((device, Content::Nothing)),
        Content::Data(offset) if !gaps.is_empty() => Err(refusal(
            path,
            format!("it holds data, beginning at byte {offset}, which may belong to a VM. Nothing was written"),
        )),
        Content::Data(offset) => Err(refusal(
            path,
            format!(
                "it holds data, beginning at byte {offset}, and nothing was written. If you are sure that nothing \
                 needs that data, erase it with: blkdiscard --zeroout {}",
                word(path)
            ),
        )),
        Content::NewerWitness => Err(refusal(path, "it is the witness of a newer version of Belay")),
        // Its ballots or claims are damaged, although heartbeats may still work.
        Content::Witness(id) if cluster.witness.configured.as_ref().is_some_and(|own| own.id == id) => {
            Ok((device, Content::Witness(id)))
        }
        Content::Witness(id) => {
            let former = Witness { id, path: path.to_owned(), mount: None };
            match watch::changes(&[former], None, watch::duration(cluster.totem.token_ms)).pop() {
                Some(Ok(changes)) if changes.other.is_empty() => {
                    let text =
                        "It is a witness already, perhaps of another cluster, but no host is writing to it now.\n";
                    console.print(text).map(|()| (device, Content::Witness(id)))
                }
                Some(Err(fault)) => Err(refusal(path, fault)),
                _ => Err(refusal(
                    path,
                    "it is a witness to which hosts are writing now, perhaps those of another cluster",
                )),
            }
        }
    }
}

fn wait_until_used(socket: &Path, id: WitnessId, console: &mut Console) -> Result<u8, Failure> {
    console.print_now("Waiting for the heartbeats …\n")?;
    let began = Instant::now();
    loop {
        let (_, status) = connect(socket)?;
        let hosts = Vec::from_iter(status.members.iter().filter(|it| it.online && needs_heartbeat(it)));
        let is_used = status.witnesses.iter().any(|witness| {
            witness.id == id
                && (witness.shared || hosts.len() < 2)
                && hosts.iter().all(|host| witness.writers.contains(&host.name))
        });
        if is_used || began.elapsed() > USED_WITHIN {
            console.print_plain(&status::text(&status))?;
            if !is_used {
                console.print_error("warning: not all hosts use the witness yet. It must have the same path on each");
            }
            return Ok(if is_used { 0 } else { Code::Warning.exit_status() });
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
