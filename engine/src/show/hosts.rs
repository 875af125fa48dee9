//! Alarms about hosts that are members.

use super::member_fencing::outlook;
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::plan::member_fencing::Fault;
use crate::plan::unresponsive_libvirt;
use crate::state::State;
use crate::state::context::Context;
use crate::state::membership::Membership;
use crate::state::membership::inventories::silence_text;
use crate::state::membership::record::NodeRecord;
use crate::state::membership::reports::store_text;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::health::{InactiveState, InactiveUnit};
use belay_proto::text::clean;
use belay_proto::{NodeId, Timestamp};
use std::collections::BTreeSet;

/// Alarms for members whose hypervisor is unresponsive, whose store cannot be written, that are cut off from their
/// storage or needed by it, or whose software is too old.
pub(super) fn alarms(state: &State, now: Timestamp) -> impl Iterator<Item = Alarm> {
    let Overview { context, membership, .. } = state.overview();
    let of_members = membership.iter().filter(|(_, record)| record.in_view()).flat_map(move |(id, record)| {
        let name = context.node_name(id);
        let error = if mutant::is(Mutant::SilenceIsNoAlarm) { None } else { record.hypervisor_error() };
        let silence = error.map(|why| silence_alarm(state, id, record, why, now));
        let store =
            record.store_trouble.as_ref().map(|why| AlarmKind::StoreNotWritable.alarm(store_text(context, &name, why)));
        let needed = record.health.report.needed_by_storage.as_ref().map(|why| {
            let text =
                format!("Belay does not fence {name} for now, to protect the storage that it serves: {}", clean(why));
            AlarmKind::StorageNeedsHost.alarm(text)
        });
        silence.into_iter().chain(store).chain(needed).map(move |alarm| alarm.on([&name]))
    });
    of_members.chain(storage_alarms(context, membership)).chain(software_alarms(context, membership))
}

/// The alarm for an unresponsive libvirt. It says what Belay will do next, or else what an administrator can do.
fn silence_alarm(state: &State, id: NodeId, record: &NodeRecord, why: &str, now: Timestamp) -> Alarm {
    let repair = match &record.health.report.libvirt_unit {
        Some(unit) => start_advice(unit),
        None if unresponsive_libvirt::restart_at(state.overview(), id, record).is_some() => {
            "Belay will restart libvirt on that host".to_owned()
        }
        None if record.hypervisor.restarted_at().is_some() => {
            "a restart has not helped so far, so repair libvirt on that host".to_owned()
        }
        None => "Belay does not restart libvirt for now, so repair it on that host".to_owned(),
    };
    let text = format!("{}; {repair}", silence_text(&state.node_name(id), why));
    let next = outlook(state, id, Fault::Libvirt, now).map(|it| format!(". {it}")).unwrap_or_default();
    let waiting =
        BTreeSet::from_iter(unresponsive_libvirt::waiting(state.overview(), id, record).map(|(name, _)| name));
    AlarmKind::HypervisorSilent.alarm(text + &next).of(waiting)
}

fn start_advice(InactiveUnit { name, state }: &InactiveUnit) -> String {
    let name = clean(name);
    let (state, first) = match state {
        InactiveState::Stopped => ("is stopped", String::new()),
        InactiveState::Masked => ("is masked", format!("systemctl unmask {name} (and its sockets), then ")),
        InactiveState::Failed => ("has failed", format!("journalctl -u {name}, then ")),
    };
    format!("{name} {state}, and Belay does not start it. On that host, run: {first}systemctl start {name}")
}

/// Alarms for members without access to their storage.
fn storage_alarms(context: &Context, membership: &Membership) -> impl Iterator<Item = Alarm> {
    membership.iter().filter(|(_, record)| record.storage.is_troubled()).filter_map(|(id, _)| {
        let (name, words) = (context.node_name(id), membership.describe_storage(context, id)?);
        let kind = if membership.is_cut_off(id) { AlarmKind::HostCutOff } else { AlarmKind::HostNotUnfenced };
        Some(kind.alarm(format!("{name} {words}; it gets no VMs")).on([name]))
    })
}

/// Alarms for incompatible hosts, which cannot take part until they are upgraded, and for older hosts that keep new
/// features disabled.
fn software_alarms(context: &Context, membership: &Membership) -> impl Iterator<Item = Alarm> {
    let names = |ids: &mut dyn Iterator<Item = NodeId>| {
        let names: Vec<String> = ids.map(|id| context.node_name(id)).collect();
        (!names.is_empty()).then(|| (names.join(", "), names))
    };
    let newest = |record: &NodeRecord| record.software.as_ref().map(|software| software.newest);
    let best = membership.iter().filter_map(|(_, record)| newest(record)).max();
    let older = membership.iter().filter(|(_, record)| newest(record).is_some_and(|newest| Some(newest) < best));
    let older = names(&mut older.map(|(id, _)| id));
    let incompatible = membership.view().into_iter().flat_map(|view| &view.cannot_follow);
    let incompatible = names(&mut incompatible.map(|member| member.node));
    let cannot = |(names, hosts)| {
        let text = format!(
            "Belay on {names} cannot take part in this cluster: install the same version as on the other hosts"
        );
        AlarmKind::HostLeftOut.alarm(text).on(hosts)
    };
    let keeps = |(names, hosts)| {
        let text =
            format!("Belay is older on {names}, so new features stay disabled until you have upgraded all hosts");
        AlarmKind::HostIsOlder.alarm(text).on(hosts)
    };
    incompatible.map(cannot).into_iter().chain(older.map(keeps))
}

/// Hosts on which storage hangs.
pub(super) fn hanging_storage_alarms(state: &State, now: Timestamp) -> impl Iterator<Item = Alarm> {
    let hosts =
        state.overview().membership.iter().filter(|(_, record)| record.in_view() && record.hanging_storage.hangs());
    hosts.map(move |(id, NodeRecord { hanging_storage: hanging, .. })| {
        let (name, outlook) = (state.node_name(id), outlook(state, id, Fault::Storage, now));
        let repair = if hanging.services.is_empty() {
            "A guest cannot write while the target of its backup hangs. Repair the storage"
        } else {
            "Repair the storage"
        };
        let next = outlook.clone().unwrap_or_else(|| format!("{repair}; Belay does not fence the host for this"));
        let vms = hanging.services.keys().chain(hanging.other_files.keys());
        let mut alarm =
            AlarmKind::StorageHangs.alarm(format!("{}. {next}", hanging.describe(&name))).on([name]).of(vms);
        if outlook.is_none() {
            alarm.commands.clear();
        }
        alarm
    })
}
