//! Ends the wait of first starts for an absent host that has never reported its VMs, once its fence devices say "off".
//!
//! Such a host is not fenced, because it is probably being set up, or still belongs to another cluster manager. The proof
//! comes from the members' regular checks of the fence devices instead, which ping a host that is reported off.
//!
//! Unlike an attempt, a check has no number, so its report may be late. That is harmless only because the cluster has never
//! given this host a VM: to have been off once is all that it has to prove.

use super::methods::{Purpose, false_off};
use super::proof::FencedProof;
use super::silence::{Claim, NoSignOfLife};
use crate::reason::{FenceMeans, RoutineEvent};
use crate::state::State;
use crate::state::journal::node_event;
use belay_proto::NodeId;
use belay_proto::entry::{DeviceProblem, FenceOutcome};
use belay_proto::history::EventName;

impl State {
    /// Applies the check in which the member `from` has queried the devices of this version of the configuration.
    pub(in crate::state) fn find_unheard_hosts_off(
        &mut self,
        from: NodeId,
        problems: &[DeviceProblem],
        version: Option<u64>,
    ) {
        for node in Vec::from_iter(self.overview().unheard_absentees()) {
            let silence = NoSignOfLife::of(&self.context, &self.membership, node, Claim::Off);
            let Some((silence, method)) = silence.zip(self.method_that_says_off(node, problems, version)) else {
                continue;
            };
            let context = &mut self.context;
            let text = RoutineEvent::HostFenced {
                host: context.node_name(node),
                by: context.node_name(from),
                means: FenceMeans::FoundOff(method.clone()),
                took: context.time.since(self.membership.get(node).map_or(context.time, |record| record.since)),
            };
            let event = context.note(node_event(EventName::HostFenced, node, text), None);
            self.mark_down(node, &FencedProof::found_off(silence, event));
            self.membership.note_how_fenced(&self.context, node, &FenceOutcome::FoundOff { method }, false);
        }
    }

    /// The name of a trusted method whose power switches have all reported that the host is off.
    fn method_that_says_off(&self, node: NodeId, problems: &[DeviceProblem], version: Option<u64>) -> Option<String> {
        let config = self.context.cluster().filter(|config| Some(config.version) == version)?;
        let host = config.nodes.get(&node)?;
        let off =
            Vec::from_iter(problems.iter().filter(|it| it.node == node && it.says_off && it.off_during.is_none()));
        let mut methods = self.usable_methods(node, Purpose::SwitchOff).into_iter();
        let method =
            methods.find(|it| !self.fencing.is_unverified(node, it) && false_off::is_off(config, host, it, &off))?;
        Some(method.name.clone())
    }
}
