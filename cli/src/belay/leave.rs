//! `belay leave`: takes this host out of its cluster.

use crate::shared::config::change::{self, Approval, Change, Outcome};
use crate::shared::config::hosts::{remove_node, remove_own_devices};
use crate::shared::config::quorum::sentences;
use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure, confirmed};
use crate::shared::daemon::connect;
use crate::shared::mode;
use crate::shared::paths::{cluster_conf, state_dir};
use crate::shared::setup::certificates::libvirt::Certificates;
use crate::shared::setup::files::failed;
use crate::shared::setup::services::{self, put_aside, refuse_migrations, systemctl};
use belay_config::edit;
use belay_proto::Span;
use belay_proto::control::Status;
use belay_proto::hook::{ARRIVALS, PERMITS, VMS};
use belay_proto::text::word;
use clap::Args;
use std::path::Path;
use std::{fs, io};

/// Take this host out of its cluster
#[derive(Debug, Args)]
#[command(after_help = "\
The VMs migrate to other hosts first. To remove a host that is gone, run on another
one: belay node remove HOST

Example:
  belay leave")]
pub(super) struct Leave {
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Wait at most this long until the VMs have left this host
    #[arg(long, value_name = "SPAN", default_value = "30m")]
    wait: Span,
}

pub(super) fn run(socket: &Path, options: &Leave, console: &mut Console) -> Result<u8, Failure> {
    if !cluster_conf().exists() {
        return Err(Failure::new(1, "belay: this host is in no cluster"));
    }
    // A daemon that runs must say that the others forget this host. It is without quorum for a moment after each change.
    let member = connect(socket).is_ok().then(|| services::wait(socket, console)).transpose()?;
    let (own, question) = match &member {
        Some(status) => question(status, socket)?,
        None => {
            let text = "belayd does not run on this host. If the others still count on this host, run on one of them \
                        first: belay node remove NAME\nTake the cluster's files away from this host?";
            (None, text.to_owned())
        }
    };
    if !options.yes && !confirmed(&question, console)? {
        console.print("Nothing was changed.\n")?;
        return Ok(1);
    }
    if let Some(name) = own {
        let status = mode::empty(socket, &name, options.wait, console)?;
        if status != 0 {
            return Ok(status);
        }
        remove(&name, socket, console)?;
    }
    systemctl(&["disable", "--now", "--quiet", "belayd.service", "corosync.service"])?;
    if Certificates::of_this_host().authority().is_some() {
        let _ = refuse_migrations();
    }
    release_vms(socket.parent().unwrap_or(Path::new("/")))
        .map_err(|error| failed("let libvirt start the VMs again", &error))?;
    let aside = state_dir().with_extension("left");
    if state_dir().exists() {
        keep_earlier(&aside).map_err(|error| failed(&format!("move {}", aside.display()), &error))?;
        fs::rename(state_dir(), &aside).map_err(|error| failed(&format!("move {}", state_dir().display()), &error))?;
    }
    put_aside(&aside)?;
    console.print(&format!("This host is in no cluster now. Its old files are in {}.\n", aside.display()))?;
    console.print("To let libvirt end its VMs at a shutdown again: systemctl enable --now libvirt-guests\n")?;
    console.print("If you do not trust this host any more, run on a member: belay renew\n")?;
    Ok(0)
}

/// The folder of an earlier cluster can have the last copy of a definition, or of a TPM.
fn keep_earlier(aside: &Path) -> io::Result<()> {
    let free =
        (1..u32::MAX).map(|number| aside.with_extension(format!("left.old{number}"))).find(|name| !name.exists());
    free.filter(|_| aside.exists()).map_or(Ok(()), |free| fs::rename(aside, free))
}

/// Removes what makes libvirt's hook refuse to start the VMs of a cluster.
fn release_vms(run: &Path) -> io::Result<()> {
    for folder in [VMS, PERMITS, ARRIVALS].map(|folder| run.join(folder)) {
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
    }
    Ok(())
}

/// The question to the administrator, and this host's name if others must forget it.
fn question(status: &Status, socket: &Path) -> Result<(Option<String>, String), Failure> {
    let own = status.members.iter().find(|member| member.local && member.configured);
    let others = status.members.iter().filter(|member| member.configured && !member.local).count();
    let Some(own) = own else {
        return Ok((None, "The cluster has removed this host. Take its files away?".to_owned()));
    };
    if others > 0 {
        let text = format!(
            "The VMs of {} migrate to the other hosts, which then forget it. Afterwards: {}\nGo on?",
            own.name,
            Without::new(&own.name, socket)?.survives()
        );
        return Ok((Some(own.name.clone()), text));
    }
    if let Some(service) = status.services.first() {
        let name = word(service.name.name());
        let text = format!(
            "belay: this is the last host, and the cluster still has VMs. Take them out first, and they run on: \
             belay vm remove {name}"
        );
        return Err(Failure::new(1, text));
    }
    Ok((None, format!("{} is the last host of the cluster {}. End the cluster?", own.name, status.cluster)))
}

/// The configuration in force, and the same without this host.
struct Without {
    replaces: u64,
    text: String,
}

impl Without {
    fn new(name: &str, socket: &Path) -> Result<Self, Failure> {
        let (replaces, old) = Versions::new(socket.to_owned()).text_or_in_force(None)?;
        let cluster = belay_config::read("cluster.conf", &old).cluster;
        let cluster = cluster.as_deref().cloned().unwrap_or_default();
        let edits = [remove_own_devices(&cluster, name), remove_node(&cluster, name.to_owned())].concat();
        let text = edit::apply(&old, &edits).map_err(|error| Failure::new(1, format!("belay: {error}")))?;
        Ok(Self { replaces, text })
    }

    /// How many of the remaining hosts may fail.
    fn survives(&self) -> String {
        let cluster = belay_config::read("cluster.conf", &self.text).cluster;
        cluster.map(|cluster| sentences(&cluster)).unwrap_or_default()
    }
}

fn remove(name: &str, socket: &Path, console: &mut Console) -> Result<(), Failure> {
    // Another administrator may have changed it since the question.
    let Without { replaces, text } = Without::new(name, socket)?;
    let change = Change::new("cluster.conf", text, replaces);
    let approval = Approval { yes: true, dry_run: false };
    let versions = Versions::new(socket.to_owned());
    match console.quietly(|console| change::make(&versions, change, approval, console))? {
        Outcome::Invalid => Err(Failure::new(1, "belay: the configuration has an error; see it with: belay check")),
        _ => Ok(()),
    }
}
