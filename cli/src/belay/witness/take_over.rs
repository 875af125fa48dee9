//! `belay witness take-over`: lets a half go on although the witness shows that the other half has a newer state.
//!
//! The command writes a claim that this half may follow. `belayd` finds it at its next attempt, and wins as usual. The
//! absent hosts, should they return alone, are then refused in their turn.

use crate::shared::console::{Console, Failure, plain};
use crate::shared::daemon::connect_and_warn;
use crate::shared::request::{submit_expecting_success, wait_until};
use crate::shared::signs_of_life;
use crate::shared::witness::saved_setup;
use belay_config::Cluster;
use belay_config::model::Node;
use belay_proto::alarm::AlarmKind;
use belay_proto::control::MemberState;
use belay_proto::entry::ClusterRequest;
use belay_proto::witness::service::Setup;
use belay_proto::witness::vote::{Call, Place, Record, Records};
use belay_proto::witness::{Fault, Witness};
use belay_proto::{NodeId, NodeMode};
use belay_witness::Votes;
use belay_witness::watch;
use clap::Args;
use std::path::Path;
use std::time::Duration;

const QUORATE_WITHIN: Duration = Duration::from_secs(60);
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// Go on without the hosts that have the newest state, and lose their changes
#[derive(Debug, Args)]
#[command(after_help = "\
If the other half of the cluster has gone on alone, the witness refuses this
half, which lacks the changes from that time. Use this command only if those
hosts are off and will stay off, and run it on the host that shows the alarm.

Their changes are lost for good, so a VM that was disabled there may start, and
a VM may start with an older definition or TPM state. The command also confirms
that the hosts are off, as `belay ack-fence` does. It refuses while one of them
writes its heartbeat.

Example:
  belay witness take-over")]
pub(in crate::belay) struct TakeOver {
    /// Continue even if a machine answers ping at an absent host's address
    #[arg(long)]
    ignore_ping: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes_i_am_sure: bool,
}

pub(super) fn run(socket: &Path, options: &TakeOver, console: &mut Console) -> Result<u8, Failure> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::of("only root can do this; try sudo"));
    }
    let (_, status) = connect_and_warn(socket, console)?;
    if status.quorate {
        return Err(Failure::of("this host has quorum, so there is nothing to take over"));
    } else if !status.alarm_details.iter().any(|alarm| alarm.is(AlarmKind::WitnessRefuses)) {
        return Err(Failure::of(
            "the witness has not refused this host. Run this on the host with the alarm witness-refuses, or find out \
             why there is no quorum with: belay doctor",
        ));
    }
    let setup = saved_setup().and_then(|setup| Some((setup.vote.clone()?, setup)));
    let (place, setup) = setup.ok_or_else(|| Failure::of("this host has not saved the key of the witness"))?;
    let cluster = signs_of_life::configuration(socket)?;
    let is_online = |host: &&Node| status.members.iter().any(|member| member.id == host.id && member.online);
    let (present, absent): (Vec<&Node>, Vec<&Node>) = cluster.nodes.values().partition(is_online);
    let names = Vec::from_iter(absent.iter().map(|host| host.name.as_str())).join(", ");
    let before = access(&place, Call::Read)?;
    ensure_silent(&setup, &place.witness, &cluster, &absent)?;
    if !signs_of_life::ping(&cluster, &absent, console)?.is_empty() && !options.ignore_ping {
        return Err(Failure::of(
            "a host answers ping, so it may be running VMs. Start corosync and belayd there, or power it off. If \
             another machine has its address now, add --ignore-ping",
        ));
    }
    signs_of_life::read_devices(&cluster, &absent, console)?;
    if !options.yes_i_am_sure && !confirms(&cluster.name, &names, console)? {
        return console.print("Aborted.\n").map(|()| 1);
    }
    // A host may have returned while the question was open. One that claims the witness from now on sees the ballot.
    let claim = before.take_over(status.node, present.iter().map(|host| host.id).collect());
    access(&place, Call::Write(Record::Ballot(claim.ballot)))?;
    let now = access(&place, Call::Read)?;
    if now.claim != before.claim || now.ballot != Some(claim.ballot) {
        return Err(Failure::of("another host has just claimed the witness, so it is running; see: belay status"));
    }
    access(&place, Call::Write(Record::Claim(claim)))?;
    console.print_now("Waiting for the witness's vote …\n")?;
    let confirm = |node, console: &mut Console| {
        let request =
            ClusterRequest::AcknowledgeFence { node, storage_cut_off: false, ignore_ping: options.ignore_ping };
        submit_expecting_success(socket, request.into(), "confirm that it is off", None, console)
    };
    // A drained host may claim the witness only once it has received a request. If this one fails, it is repeated below.
    if status.members.iter().any(|host| host.local && host.mode != NodeMode::Active)
        && let Some(host) = absent.first()
    {
        drop(confirm(host.id, console));
    }
    let status = wait_until(socket, QUORATE_WITHIN, |_| None, console)?;
    let is_open = |state| matches!(state, MemberState::Lost | MemberState::Unknown | MemberState::Left);
    for host in status.members.iter().filter(|it| is_open(it.state) && absent.iter().any(|host| host.id == it.id)) {
        // The cluster may have found the host off by itself, or have no need of the confirmation.
        if let Err(failure) = confirm(host.id, console)
            && is_lost(socket, host.id, console)?
        {
            return Err(failure);
        }
    }
    console.print_plain(&format!("This host goes on without {names}. To wait for the VMs, run: belay wait\n"))?;
    Ok(0)
}

fn is_lost(socket: &Path, host: NodeId, console: &mut Console) -> Result<bool, Failure> {
    let (_, status) = connect_and_warn(socket, console)?;
    Ok(status.members.iter().any(|member| member.id == host && member.state == MemberState::Lost))
}

fn confirms(cluster: &str, absent: &str, console: &mut Console) -> Result<bool, Failure> {
    let answer = console.typed(&plain(&format!(
        "\nAbout to go on without {absent}. All changes that were made there alone are lost.\n\
         If a VM still runs there, its disks are destroyed: make sure that the power is off.\n\n\
         To continue, type the name of the cluster: "
    )))?;
    Ok(answer == cluster)
}

fn ensure_silent(setup: &Setup, tie_breaker: &Witness, cluster: &Cluster, absent: &[&Node]) -> Result<(), Failure> {
    let changes = watch::changes(&setup.witnesses, Some(&setup.key), watch::duration(cluster.totem.token_ms));
    // Nothing else would stop this command beside a half that is running, so the tie-breaker must be readable. Any other
    // witness may be missing, because that half may have retired it.
    if let Some((_, Err(fault))) = setup.witnesses.iter().zip(&changes).find(|(it, _)| it.id == tie_breaker.id) {
        return Err(cannot_use(tie_breaker, fault));
    }
    // The other half may have replaced the heartbeats' key meanwhile, so a record that does not verify counts too.
    let has_changed = |slot| changes.iter().flatten().any(|it| it.signed.contains(slot) || it.other.contains(slot));
    match absent.iter().find(|host| setup.slots.get(&host.id).is_some_and(has_changed)) {
        Some(Node { name, .. }) => Err(Failure::of(format!(
            "{name} still writes its heartbeat to the shared storage, so it is running and its VMs may be too. Repair \
             the network and start belayd there, or power it off"
        ))),
        None => Ok(()),
    }
}

fn access(place: &Place, call: Call) -> Result<Records, Failure> {
    let own = place.clone();
    let result = belay_system::in_time(ANSWERS_WITHIN, move || Votes::open(&own)?.call(&own, &call));
    result.unwrap_or(Err(Fault::Hangs)).map_err(|fault| cannot_use(&place.witness, &fault))
}

fn cannot_use(Witness { path, .. }: &Witness, fault: &Fault) -> Failure {
    Failure::of(plain(&format!(
        "cannot use the witness {path}: {fault}. To go on without it, see: belay help witness-refuses"
    )))
}
