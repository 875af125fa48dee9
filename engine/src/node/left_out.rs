//! A host that cannot follow the others: its build of Belay does not know the cluster's protocol, or cannot read a message
//! or the state.
//!
//! Such a host says so and stops acting. Its VMs keep running, and the others go on without it.

use super::sync::{Round, Sync};
use super::{Node, Now};
use crate::state::snapshot::SnapshotError;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::history::Severity;
use belay_proto::{NodeId, Protocol, Software};

impl Round {
    /// The protocol that the members follow: that of the winner's state, or the newest that all know if no state has one.
    pub(super) fn protocol(&self, winner: NodeId) -> Protocol {
        let in_force = self.hellos.get(&winner).map_or(Protocol::default(), |hello| hello.protocol);
        let common = self.hellos.values().map(|hello| hello.software.newest).min();
        if in_force == Protocol::default() { common.unwrap_or_default() } else { in_force }
    }

    /// Takes the members out of the round that cannot follow this protocol.
    pub(super) fn leave_out(&mut self, protocol: Protocol) {
        let hellos = std::mem::take(&mut self.hellos).into_iter();
        (self.hellos, self.cannot_follow) = hellos.partition(|(_, hello)| hello.software.follows(protocol));
        self.members.retain(|id| !self.cannot_follow.contains_key(id));
    }
}

impl Node {
    /// Whether this host cannot follow the others. They do not ask it for a VM that they miss.
    #[must_use]
    pub fn is_left_out(&self) -> bool {
        matches!(self.sync, Sync::LeftOut(_)) || self.newer_store.is_some()
    }

    /// The others go on without this host.
    pub(super) fn left_out(&mut self, mut round: Round, protocol: Protocol, winner: NodeId) {
        if winner == self.identity.node && self.unreadable_state.take().is_some() {
            // The members with the unreadable state do not answer any more, and the others wait for this host's.
            self.sync = Sync::LeftOut(round);
            return self.open_round(Vec::new());
        }
        let why = match &self.unreadable_state {
            Some(error) => format!("cannot read the cluster's state ({error})"),
            None if self.newer_store.is_some() => "cannot read its store".to_owned(),
            None => format!("does not know protocol {protocol}, which the cluster uses"),
        };
        let text = format!(
            "Belay {} on this host {why}, so it takes no part; its VMs keep running. Install the version of the other hosts",
            self.identity.software.version
        );
        round.trouble = Some(text.clone());
        self.sync = Sync::LeftOut(round);
        self.log(Severity::Critical, text);
    }

    /// The others would take this host for silent, and fence it. So it asks for another round, in which they leave it out. It
    /// tries again at the next change of membership.
    pub(super) fn cannot_read_state(&mut self, error: &SnapshotError) {
        self.unreadable_state = Some(error.to_string());
        self.open_round(Vec::new());
    }

    /// This build, for a round. If it cannot read the state, it follows no protocol: members of all builds understand that.
    pub(super) fn software_told(&self) -> Software {
        let software = self.identity.software.clone();
        if self.unreadable_state.is_some() { Software { oldest: Protocol(u16::MAX), ..software } } else { software }
    }

    /// Builds with only the first protocol do not say that they cannot read the state. They answer the round, and fall silent.
    pub(super) fn may_be_unable_to_read(&self, node: NodeId) -> bool {
        let newest = self.sync.round().and_then(|round| round.hellos.get(&node)).map(|hello| hello.software.newest);
        let is_older = newest == Some(Protocol::FIRST) && self.identity.software.newest > Protocol::FIRST;
        is_older && !self.commit.has_acknowledged(node)
    }

    pub(super) fn unable_to_read_alarms(&self, now: Now) -> Vec<Alarm> {
        let Some(round) = self.sync.joined() else { return Vec::new() };
        let unable = round.members.iter().filter(|id| round.is_silent(now, **id) && self.may_be_unable_to_read(**id));
        let alarm =
            |id: &NodeId| {
                let name = self.state.node_name(*id);
                AlarmKind::HostCannotReadState.alarm(format!(
                "the older Belay on {name} has not read the cluster's state, and supervises no VM: upgrade it there"
            )).on([name])
            };
        unable.map(alarm).collect()
    }

    /// This build cannot read a message. It may have been an entry, so this host stops until the members have compared
    /// their states again.
    pub(super) fn cannot_read(&mut self, now: Now, from: NodeId, reason: &str) {
        if let Sync::Joined(round) = &self.sync {
            let fresh = Round::new(now, round.ring, round.ring_members.clone(), round.hosts.clone());
            let name = self.state.node_name(from);
            self.log(Severity::Critical, format!("a message of {name} is not readable, so this host waits: {reason}"));
            self.stop_working();
            self.sync = Sync::Syncing(fresh);
        }
    }

    /// Tells the others something that only members with the next protocol understand.
    #[cfg(feature = "next-protocol")]
    pub(super) fn greet(&mut self, now: Now) {
        let knows = self.state.protocol() >= Protocol::NEXT;
        if self.quorate && knows && !self.state.has_greeted(self.identity.node) {
            self.report(now, belay_proto::entry::What::Greeting);
        }
    }
}
