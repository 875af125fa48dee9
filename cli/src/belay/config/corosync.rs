//! `belay config corosync`: lets Belay write `corosync.conf`, and prepares a new cluster.

use super::change::{self, Change, Outcome, confirmed, read};
use super::cluster_conf;
use super::difference::{Named, masked_difference};
use super::options::Approval;
use super::versions::Versions;
use crate::belay::{connect, refused, request};
use crate::client::describe;
use crate::console::{Console, Failure};
use crate::submit::{Submitted, Timeouts, submit};
use belay_config::{Cluster, corosync, decode, edit};
use belay_files::{addresses, is_own, reachable, replace_text};
use belay_proto::control::Status;
use belay_proto::entry::ClusterRequest;
use belay_proto::{Code, NodeId};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The environment variable with the path of this host's `corosync.conf`.
pub(super) const FILE_VARIABLE: &str = "BELAY_COROSYNC_CONF";

/// Corosync's own tool creates keys of this length.
const KEY_BYTES: usize = 256;

/// This host's `corosync.conf`.
pub(in crate::belay) fn corosync_conf() -> PathBuf {
    crate::path_from(FILE_VARIABLE, "/etc/corosync/corosync.conf")
}

/// The text of this host's `corosync.conf`; empty without one.
pub(in crate::belay) fn present() -> String {
    let bytes = std::fs::read(corosync_conf()).unwrap_or_default();
    // Corosync accepts any bytes in a comment.
    decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes)).into_owned()
}

/// How this host's `corosync.conf` differs from a configuration, if an administrator wrote it.
pub(in crate::belay) fn differences(cluster: &Cluster) -> Vec<String> {
    let present = present();
    let by_hand = !present.is_empty() && !corosync::is_ours(&present) && !corosync::is_example(&present);
    if by_hand { corosync::differences(cluster, &present) } else { Vec::new() }
}

pub(super) fn run(versions: &Versions, approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    match connect(&versions.socket) {
        Ok((_, status)) if status.config_version > 0 => take_over(versions, &status, approval, console),
        _ => prepare(approval, console),
    }
}

/// Belay writes the file on all hosts from now on.
fn take_over(versions: &Versions, status: &Status, approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    let text = versions.text(status.config_version)?;
    let old = super::host_file::corosync_conf(&versions.socket)?;
    let kept = with_addresses_of(&old, &text)?;
    let cluster = valid(&kept)?;
    refuse_losses(&cluster, &old)?;
    if kept != text {
        console.print("cluster.conf first gets the addresses that corosync uses now. The VMs migrate as before.\n")?;
        let change = Change::new("cluster.conf", kept, status.config_version);
        if let outcome @ (Outcome::Declined | Outcome::Invalid) = change::make(versions, change, approval, console)? {
            return Ok(outcome.status());
        }
    }
    show(&old, &corosync::write(&cluster, corosync::is_encrypted(&old)), console)?;
    if approval.dry_run {
        return Ok(0);
    }
    if !approval.yes && !confirmed("\nLet Belay write corosync.conf on all hosts?", console)? {
        console.print("corosync.conf was not changed.\n")?;
        return Ok(1);
    }
    let (client, status) = connect(&versions.socket)?;
    let request = ClusterRequest::WriteCorosync {}.into();
    match submit(client, &versions.socket, request, Timeouts::from_environment(), console).map_err(refused)? {
        Submitted::Verdict(verdict) if verdict.code == Code::Success => {
            console.print(&format!("{}\n", verdict.reason))?;
            Ok(0)
        }
        Submitted::Verdict(verdict) => {
            request::report("corosync.conf was not changed", &verdict, false, &status, console)
        }
        Submitted::TimedOut(id) => Err(Failure::new(1, format!("belay: no outcome yet (id {id})"))),
    }
}

/// The cluster does not run yet: writes the file and the key on this host, and says how the others get them.
fn prepare(approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    let (file, old) = (corosync_conf(), present());
    let text = read(&cluster_conf())?;
    let cluster = valid(&text)?;
    let replaced = old.is_empty() || corosync::is_example(&old);
    // The other hosts may run already, and could not hear this one if it did not encrypt as they do.
    let encrypted = if replaced { cluster.totem.secauth } else { corosync::is_encrypted(&old) };
    let new = corosync::write(&cluster, encrypted);
    show(&old, &new, console)?;
    let this = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    let own = cluster.node_named(&this);
    if let Some(Err(error)) = own.map(|node| reachable(corosync::address(node))) {
        return Err(Failure::new(1, format!("belay: {error}")));
    }
    if with_present_addresses(&text)? != text {
        refuse_losses(&cluster, &old)?;
    }
    refuse_here(&new, own.map(|node| node.id))?;
    if approval.dry_run {
        return Ok(0);
    }
    let question = format!("\nWrite {}?", file.display());
    if !approval.yes && !replaced && old != new && !confirmed(&question, console)? {
        console.print("Nothing was changed.\n")?;
        return Ok(1);
    }
    let failed =
        |path: &Path, error| Failure::new(1, format!("belay: cannot write {}: {}", path.display(), describe(&error)));
    let key = file.with_file_name("authkey");
    if encrypted && create_key(&key).map_err(|error| failed(&key, error))? {
        console.print(&format!("{} is a new key for the whole cluster\n", key.display()))?;
    }
    if !replaced && !corosync::is_ours(&old) {
        let kept = belay_files::keep(&file).map_err(|error| failed(&file, error))?;
        console.print(&format!("{} has the file that was written by hand\n", kept.display()))?;
    }
    replace_text(&file, &new, std::fs::metadata(&file).ok().as_ref()).map_err(|error| failed(&file, error))?;
    console.print(&format!("{} is written\n\nCopy the files to the other hosts and start all:\n", file.display()))?;
    for node in cluster.nodes.values().filter(|node| own != Some(node)) {
        console.print(&copy_to(&node.name))?;
    }
    console.print(&format!("  {START}\n"))?;
    Ok(0)
}

fn valid(text: &str) -> Result<Cluster, Failure> {
    let reading = belay_config::read("cluster.conf", text);
    let refusal = reading.refusal().unwrap_or_default();
    reading.cluster.map(|cluster| Cluster::clone(&cluster)).ok_or_else(|| Failure::new(1, format!("belay: {refusal}")))
}

/// A configuration with the addresses and the quorum device of this host's hand-written `corosync.conf`.
pub(in crate::belay) fn with_present_addresses(text: &str) -> Result<String, Failure> {
    with_addresses_of(&present(), text)
}

fn with_addresses_of(present: &str, text: &str) -> Result<String, Failure> {
    let cluster = belay_config::read("cluster.conf", text).cluster.filter(|_| !corosync::is_ours(present));
    let edits = cluster.map(|cluster| corosync::keeping(&cluster, present, &addresses)).unwrap_or_default();
    edit::apply(text, &edits).map_err(|error| Failure::new(1, format!("belay: {error}")))
}

fn refuse_losses(cluster: &Cluster, old: &str) -> Result<(), Failure> {
    let losses = if corosync::is_ours(old) { Vec::new() } else { corosync::losses(cluster, old, &addresses) };
    if losses.is_empty() {
        return Ok(());
    }
    let text = format!(
        "belay: with Belay's corosync.conf the hosts could lose each other, so nothing was changed:\n  {}\n\
         Write the same into cluster.conf (address, <altname>, <qdevice>), or keep your file. To drop its settings, stop belayd \
         on all hosts, move corosync.conf away, and run this command again.",
        losses.join("\n  ")
    );
    Err(Failure::new(1, text))
}

/// Refuses a change of `cluster.conf` that makes its addresses unusable. Each host looks at the names itself.
pub(super) fn refuse_change(old: &str, new: &str) -> Result<(), Failure> {
    let unusable = |text| corosync::unusable(&corosync::write(&valid(text).ok()?, false), &|_| Vec::new());
    match unusable(new).filter(|why| unusable(old).as_ref() != Some(why)) {
        Some(why) => Err(Failure::new(1, format!("belay: {why}. Nothing was changed"))),
        None => Ok(()),
    }
}

/// Refuses a `corosync.conf` with which corosync on this host would not start, or would be alone.
pub(in crate::belay) fn refuse_here(text: &str, me: Option<NodeId>) -> Result<(), Failure> {
    let foreign = || {
        let own = corosync::links(text).into_iter().filter(|link| Some(link.node) == me);
        let ip = own.filter_map(|link| link.ip(&addresses)).find(|ip| !is_own(*ip))?;
        Some(format!("this host does not have the address {ip}: add it, or correct cluster.conf"))
    };
    let unencrypted = || {
        let version = (!corosync::is_encrypted(text)).then(|| Command::new("corosync").arg("-v").output())?.ok()?;
        let refuses = String::from_utf8_lossy(&version.stdout).contains("enforce_encryption");
        refuses.then(|| {
            "corosync on this host starts only with encryption: the cluster needs a key, and secauth".to_owned()
        })
    };
    // On another machine, the names may mean something else.
    let resolve = |name: &str| if me.is_some() { addresses(name) } else { Vec::new() };
    let why = corosync::unusable(text, &resolve).or_else(foreign).or_else(unencrypted);
    why.map_or(Ok(()), |why| Err(Failure::new(1, format!("belay: {why}"))))
}

fn show(old: &str, new: &str, console: &mut Console) -> Result<(), Failure> {
    let name = corosync_conf().display().to_string();
    let (old, new) = (Named(&name, old), Named("from cluster.conf", new));
    console.print(&masked_difference(old, new, corosync::mask, console.colour))?;
    Ok(())
}

/// A new key for the whole cluster.
pub(in crate::belay) fn new_key() -> io::Result<[u8; KEY_BYTES]> {
    let mut key = [0; KEY_BYTES];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    Ok(key)
}

/// Creates the key, unless there is one.
fn create_key(path: &Path) -> io::Result<bool> {
    // A full disk must not leave a part of it, which would count as the key from then on.
    let private = std::fs::Permissions::from_mode(0o400);
    let mut file =
        tempfile::Builder::new().permissions(private).tempfile_in(path.parent().unwrap_or(Path::new("/")))?;
    file.write_all(&new_key()?)?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path).map_err(|failed| failed.error) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error),
    }
}

/// A distribution may have started corosync with its example. RPM packages enable libvirt's sockets, but do not start them.
const START: &str =
    "systemctl enable corosync belayd && systemctl start sockets.target && systemctl restart corosync belayd";

/// The command that makes a host a member. It must be one line, which the administrator copies.
fn copy_to(host: &str) -> String {
    let file = corosync_conf();
    let key = file.with_file_name("authkey");
    let key = if key.exists() { format!(" {}", key.display()) } else { String::new() };
    let conf = cluster_conf();
    format!("  tar -cP {} {}{key} | ssh {host} 'tar -xP && {START}'\n", conf.display(), file.display())
}

pub(super) fn steps_to_add(host: &str, socket: &Path) -> String {
    let by_hand = match super::host_file::corosync_conf(socket).unwrap_or_default() {
        text if corosync::is_ours(&text) => "",
        _ => "corosync.conf was written by hand: add the host there, on all hosts, and run corosync-cfgtool -R.\n",
    };
    format!(
        "{by_hand}Install corosync, libvirt and Belay on {host}. Then make it a member from here:\n{}",
        copy_to(host)
    )
}

pub(super) fn steps_to_remove(host: &str) -> String {
    format!(
        "belayd on {host} ends. Keep it from joining again:\n  ssh {host} systemctl disable --now belayd corosync\n"
    )
}
