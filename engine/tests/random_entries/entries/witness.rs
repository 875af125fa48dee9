//! Reports about witnesses.

use super::EntryGenerator;
use belay_engine::state::State;
use belay_proto::entry::EntryPayload;
use belay_proto::witness::hand_over::{Answer, Progress, boot_of};
use belay_proto::witness::{Access, Fault, Key, Pulse, Reading, Report, Stood, Witness, WitnessId};
use belay_proto::{Index, Span, Timestamp};

impl EntryGenerator<'_, '_> {
    pub(super) fn witness_report(&mut self, state: &State) -> EntryPayload {
        let id = WitnessId([[1, 2, 3][self.dice.below(3)]; 16]);
        let asked = state.victims().map(|(host, it)| (host, it.hand_over.as_ref().map_or(Index(1), |it| it.asked)));
        let asked = Vec::from_iter(asked);
        let revoked = Vec::from_iter(state.victims().filter_map(|(host, it)| Some((host, it.revocation?.asked))));
        EntryPayload::Witness(match self.dice.below(8) {
            _ if state.witnesses().is_empty() => {
                Report::Created(Witness { id, path: self.text(), mount: Some(self.text()) })
            }
            _ if !revoked.is_empty() && self.dice.once_in(2) => {
                let (host, asked) = revoked[self.dice.below(revoked.len())];
                let time = [Span::ZERO, Span::seconds(60), Span(u64::MAX)][self.dice.below(3)];
                Report::Revoked(Stood { host, asked, witness: id, time })
            }
            _ if !asked.is_empty() && self.dice.once_in(2) => {
                let (host, index) = asked[self.dice.below(asked.len())];
                let boot = state.node(host).and_then(|it| it.boot.as_ref()).map_or(0, boot_of);
                let progress = [Progress::Frozen, Progress::Stopping, Progress::Released][self.dice.below(3)];
                Report::Answered { host, answer: Answer { boot, index, progress } }
            }
            0..=2 => Report::Key(Key([7; 32])),
            3 => Report::Retired(id),
            4 => {
                let fault = self.dice.once_in(2).then(|| Fault::Fails(self.text()));
                Report::Access([(id, Access { fault, is_shared: true, misses: [self.node()].into() })].into())
            }
            _ => {
                let pulse =
                    [None, Some(Pulse::Writes), Some(Pulse::Silent), Some(Pulse::Unchecked)][self.dice.below(4)];
                let wrote_after = [None, Some(Timestamp(self.clock)), Some(Timestamp(u64::MAX))][self.dice.below(3)];
                let as_of = if self.dice.once_in(8) { Index(0) } else { state.index() };
                Report::Read([(self.node(), Reading { pulse, wrote_after, as_of })].into())
            }
        })
    }
}
