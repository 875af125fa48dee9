//! Checks that decide whether "off" from a fence method can be trusted. It cannot if the method's configuration is
//! flawed, or if the host still responds afterwards.

use super::methods::Purpose;
use super::revocation::RevocationStage;
use crate::state::State;
use belay_config::Validated;
use belay_config::model::{Cluster, Method};
use belay_proto::{NodeId, ReplayRule, Span};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a host may keep responding after "off", in addition to the time that corosync needs to notice its loss.
/// Some BMCs power off by holding the power button, which takes several seconds.
const SILENT_WITHIN: Span = Span::seconds(10);

/// The conditions under which "off" from a host's fence devices is not accepted as proof.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FenceChecks {
    /// The victim still has time to return, so the member may read its devices but must not switch them yet.
    pub only_reads: bool,
    /// The victim may still be writing its heartbeat, and nobody has asked for its fencing. This changes during an attempt.
    pub still_writes: bool,
    /// The victim's devices have been out of reach, and it gets more time when one reports "on". This changes during an
    /// attempt.
    pub is_behind_outage: bool,
    /// The indexes of the methods that have never reported "on". They may be miswired, so finding the victim already
    /// off proves nothing.
    pub unverified: BTreeSet<usize>,
    /// The victim is in the ring and is fenced on request, and no watchdog resets it meanwhile. Whether it leaves the
    /// ring then shows whether a method is wired correctly, even if its devices cannot report their status.
    pub is_test: bool,
    /// The victim has had power since it was lost. Only then is it Belay's doing if a device turns out to be off
    /// already, and Belay powers the victim on again. This changes during an attempt.
    pub was_on: bool,
    /// The victim was lost while an earlier attempt's "off" could still take effect, which is Belay's doing too.
    pub is_late_off: bool,
    /// The methods that must not be used, by index, each with the reason.
    pub refused: BTreeMap<usize, String>,
    /// The refused methods whose devices may still be queried. If they report "off", that is a proof.
    pub readable: BTreeSet<usize>,
    /// The devices that have refused the login too recently to be used. This changes during an attempt.
    pub resting: BTreeSet<String>,
    /// The devices in `<unfence>`, which do fabric fencing. They leave the host running, so it may still respond.
    pub storage_devices: Vec<String>,
    /// The names and addresses to ping. A host without power cannot respond at any of them.
    pub addresses: Vec<String>,
    /// Whether corosync on the host is in the ring. This changes during an attempt.
    pub in_ring: bool,
    /// Whether the victim can still renew its lease on a witness. This changes during an attempt.
    pub revocation: RevocationStage,
    /// How long after a device reports "off" the host may still respond.
    pub silent_within: Span,
}

impl State {
    /// The restrictions and checks that a member must apply when it fences a victim with these methods.
    pub(crate) fn fence_checks(&self, id: NodeId, methods: &[Method]) -> FenceChecks {
        let Self { context, membership, fencing, .. } = self;
        let Some(config) = context.cluster() else { return FenceChecks::default() };
        let Some((node, victim)) = config.nodes.get(&id).zip(fencing.victim(id)) else { return FenceChecks::default() };
        let refused = |(at, method)| Some((at, self.objection(id, method, Purpose::SwitchOff)?.1));
        let is_readable = |(_, method): &(usize, &Method)| {
            fencing.may_read(context, membership, id, &method.name) == Some(true)
                && self.objection(id, method, Purpose::Read).is_none()
        };
        let in_ring = membership.view().is_some_and(|view| view.hosts.contains(&id));
        FenceChecks {
            is_test: in_ring && fencing.is_asked_for(id) && membership.get(id).is_some_and(|it| !it.watchdog.wanted),
            was_on: victim.was_on,
            resting: victim.resting_devices(context.time),
            is_late_off: fencing.is_lost_to_late_off(id),
            only_reads: fencing.grace_until(context, membership, id).is_some(),
            still_writes: context.witness_objects(membership, id)
                && !fencing.is_asked_for(id)
                && !fencing.is_awaited_by_lock_manager(id),
            is_behind_outage: fencing.is_behind_outage(context, membership, id),
            unverified: methods
                .iter()
                .enumerate()
                .filter(|(_, it)| fencing.is_unverified(id, it))
                .map(|(at, _)| at)
                .collect(),
            readable: methods.iter().enumerate().filter(is_readable).map(|(at, _)| at).collect(),
            refused: methods.iter().enumerate().filter_map(refused).collect(),
            storage_devices: node.unfence.iter().map(|used| used.fence_device.clone()).collect(),
            addresses: config.addresses_to_ping(node),
            // When fencing on request, the state itself waits for the host to leave the ring (`on_request.rs`), so the
            // driver need not.
            in_ring: in_ring && !fencing.is_asked_for(id),
            revocation: membership.get(id).map(|record| victim.revocation_stage(record)).unwrap_or_default(),
            silent_within: silent_within(config),
        }
    }
}

/// A host that still responds this long after "off" has not been powered off.
pub(crate) fn silent_within(config: &Cluster) -> Span {
    Span(SILENT_WITHIN.0 + 3 * u64::from(config.totem.token_ms))
}

impl State {
    /// The active configuration, if a new one can be compared with it. That needs the feature gate, and is impossible
    /// in a what-if simulation, whose copy hides the fence devices.
    fn comparable_config(&self) -> Option<Arc<Validated>> {
        self.context
            .config()
            .filter(|old| self.context.has(ReplayRule::ChangesOfFencingAreChecked) && !old.hides_fence_devices())
            .cloned()
    }

    /// Why a new configuration would make fencing unsafe.
    pub(in crate::state) fn breaks_fencing(&self, new: &Cluster) -> Option<String> {
        let old = self.comparable_config()?;
        new.new_fence_flaws(Some(&old)).first().map(ToString::to_string).or_else(|| new.shifts_keys(&old))
    }

    /// Updates what is known about fence devices, just before a new configuration takes effect.
    ///
    /// Hosts with a new reservation key or blocklist must unfence again, and methods that were corrected may be used
    /// again.
    pub(in crate::state) fn review_fence_devices(&mut self, new: &Cluster) {
        let Some(old) = self.comparable_config() else { return };
        super::wrong_devices::follow_outlets(&mut self.fencing, &self.context, &old, new);
        self.fencing.note_new_outlets(&self.context, &self.membership, &old, new);
        super::protection::forget_outdated_tests(&self.context, &mut self.membership, &old, new);
        for (was, node) in old.nodes.values().filter_map(|was| Some((was, new.nodes.get(&was.id)?))) {
            let keys = old.registered_keys(was);
            if !keys.is_empty() && new.registered_keys(node).iter().any(|key| !keys.contains(key)) {
                self.membership.key_changes(node.id);
            }
            let changed = |name: &str| old.fence_devices.get(name) != new.fence_devices.get(name);
            let mut blocklists = new.fence_devices.values().filter(|it| it.is_blocklist() && node.opens_with(&it.name));
            let fsid = |config: &Cluster, name: &str| {
                config.fence_devices.get(name)?.arguments.iter().find(|it| it.0 == "fsid").cloned()
            };
            if self.context.has(ReplayRule::BlocklistsFence)
                && blocklists.any(|it| !was.opens_with(&it.name) || fsid(&old, &it.name) != fsid(new, &it.name))
            {
                self.membership.blocklist_changes(node.id);
            }
            if (was.methods != node.methods || was.unfence != node.unfence || node.fence_devices().any(changed))
                && let Some(victim) = self.fencing.victims.get_mut(&node.id)
            {
                victim.methods_survived.clear();
                if !victim.refusals.is_empty() {
                    // An attempt keeps the settings with which it began.
                    victim.attempt = None;
                    victim.forget_refusals(self.context.time);
                }
            }
        }
    }
}
