//! Alarms about hosts that are members.

use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::plan::give_up;
use crate::plan::silent_hosts::{self, NextStep};
use crate::state::State;
use crate::state::context::Context;
use crate::state::membership::record::NodeRecord;
use crate::state::membership::{Membership, silence_text, store_text};
use belay_proto::NodeId;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::text::clean;

/// The members whose hypervisors do not answer, whose stores cannot be written, that are cut off from their storage, or
/// whose software is too old.
pub(super) fn alarms(state: &State) -> impl Iterator<Item = Alarm> {
    let Overview { context, membership, .. } = state.overview();
    let of_members = membership.iter().filter(|(_, record)| record.in_view()).flat_map(|(id, record)| {
        let name = context.node_name(id);
        let error = if mutant::is(Mutant::SilenceIsNoAlarm) { None } else { record.hypervisor_error() };
        let silence = error.map(|why| silence_alarm(state, id, record, why));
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

/// Says what Belay does next, or what an administrator can do if Belay does nothing.
fn silence_alarm(state: &State, id: NodeId, record: &NodeRecord, why: &str) -> Alarm {
    let name = state.overview().context.node_name(id);
    let tried = if record.hypervisor_restarted.is_some() { "a restart has not helped so far, and " } else { "" };
    let (next, vm) = match silent_hosts::next_step(state, id, record) {
        NextStep::Restart => ("Belay will restart libvirt there".to_owned(), None),
        NextStep::Fencing(vm) => (format!("{tried}{vm} waits for it, so Belay will fence {name}"), Some(vm)),
        NextStep::Stuck(vm) => {
            let text =
                format!("{tried}{vm} waits for it; repair libvirt, or end all VMs there with: belay fence {name}");
            (text, Some(vm))
        }
        NextStep::Nothing => (format!("{tried}Belay waits until you have repaired libvirt there"), None),
    };
    AlarmKind::HypervisorSilent.alarm(format!("{}; {next}", silence_text(&name, why))).of(vm)
}

/// Alarms for members without access to their storage.
fn storage_alarms(context: &Context, membership: &Membership) -> impl Iterator<Item = Alarm> {
    membership.iter().filter(|(_, record)| record.storage.is_troubled()).filter_map(|(id, _)| {
        let (name, words) = (context.node_name(id), membership.storage_words(context, id)?);
        let kind = if membership.is_cut_off(id) { AlarmKind::HostCutOff } else { AlarmKind::HostNotUnfenced };
        Some(kind.alarm(format!("{name} {words}; it gets no VMs")).on([name]))
    })
}

/// Hosts that cannot take part until they are upgraded, and hosts that keep new functions off.
fn software_alarms(context: &Context, membership: &Membership) -> impl Iterator<Item = Alarm> {
    let names = |ids: &mut dyn Iterator<Item = NodeId>| {
        let names: Vec<String> = ids.map(|id| context.node_name(id)).collect();
        (!names.is_empty()).then(|| (names.join(", "), names))
    };
    let newest = |record: &NodeRecord| record.software.as_ref().map(|software| software.newest);
    let best = membership.iter().filter_map(|(_, record)| newest(record)).max();
    let older = membership.iter().filter(|(_, record)| newest(record).is_some_and(|newest| Some(newest) < best));
    let older = names(&mut older.map(|(id, _)| id));
    let left_out = membership.view().into_iter().flat_map(|view| &view.cannot_follow);
    let left_out = names(&mut left_out.map(|member| member.node));
    let cannot = |(names, hosts)| {
        let text =
            format!("Belay on {names} cannot take part in this cluster: install the version of the other hosts there");
        AlarmKind::HostLeftOut.alarm(text).on(hosts)
    };
    let keeps = |(names, hosts)| {
        let text = format!("Belay is older on {names}, so new functions are off: upgrade it there");
        AlarmKind::HostIsOlder.alarm(text).on(hosts)
    };
    left_out.map(cannot).into_iter().chain(older.map(keeps))
}

/// Hosts on which storage hangs.
pub(super) fn hanging_storage_alarms(state: &State) -> impl Iterator<Item = Alarm> {
    let overview = state.overview();
    let hangs = |record: &NodeRecord| record.in_view() && !record.hanging_storage.services.is_empty();
    let is_common = give_up::most_have(state, hangs);
    overview.membership.iter().filter(move |(_, record)| hangs(record)).map(move |(id, record)| {
        let name = overview.context.node_name(id);
        let advice = if is_common {
            "most hosts have such trouble, so look at the storage itself".to_owned()
        } else if record.health.report.needed_by_storage.is_some() {
            "repair that, because fencing this host could stop the storage that it serves".to_owned()
        } else {
            format!("repair that, or run: belay fence {name}")
        };
        let text = format!("{}; {advice}", record.hanging_storage.words(&name));
        AlarmKind::StorageHangs.alarm(text).on([name]).of(record.hanging_storage.services.keys())
    })
}
