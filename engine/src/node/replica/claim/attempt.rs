//! One attempt of a half to win the witness's vote. It adapts Disk Paxos (Gafni and Lamport).
//!
//! 1. Read all records. Give up if the rule refuses, or if some record has this term or a later one. That only saves
//!    writes, and keeps a refused half from disturbing the other one.
//! 2. Write the ballot.
//! 3. Read all records. Give up unless the newest claim has an earlier term, and the rule allows to follow it.
//! 4. Write the claim.
//! 5. Read all records. The half has won if no ballot is higher than its own.
//!
//! Both of two rivals write before they read. So either the lower ballot sees the higher one in step 5, or the higher
//! one sees the claim in step 3. No clock is involved.

use belay_proto::Term;
use belay_proto::witness::vote::{Call, Claim, Record, Records};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Attempt {
    claim: Claim,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    Looks,
    WritesBallot,
    ReadsClaims,
    WritesClaim,
    ReadsBallots,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum End {
    Won,
    /// The half may lack entries that were committed under this claim or before it.
    Refused(Claim),
    /// Another attempt needs a later term than this one.
    Outbid(Term),
}

/// The rule: whether a half is certain to have all entries that were committed up to the end of an older claim's term.
///
/// That is so if it has stored a later term, because that term began with those entries. It is also so if it shares a
/// host with the claim, because a half commits only what all its voters have stored. But the claim's term may never have
/// opened, so the shared host is not enough: the half must also have the state with which that claim began.
pub(super) fn may_follow(new: &Claim, old: &Claim) -> bool {
    let shares_host = new.voters.iter().any(|host| old.voters.contains(host));
    new.base.term > old.ballot.term || shares_host && new.base >= old.base
}

impl Attempt {
    pub(super) fn new(claim: Claim) -> Self {
        Self { claim, step: Step::Looks }
    }

    /// The access to the witness that this step needs. If that fails, the attempt must be abandoned.
    pub(super) fn call(&self) -> Call {
        match self.step {
            Step::Looks | Step::ReadsClaims | Step::ReadsBallots => Call::Read,
            Step::WritesBallot => Call::Write(Record::Ballot(self.claim.ballot)),
            Step::WritesClaim => Call::Write(Record::Claim(self.claim.clone())),
        }
    }

    /// Continues after the call has succeeded. `None` if another call follows.
    pub(super) fn advance(&mut self, read: &Records) -> Option<End> {
        let own = self.claim.ballot;
        let refusal = || read.claim.clone().filter(|old| !may_follow(&self.claim, old)).map(End::Refused);
        let outbid_if = |is_outbid: bool| is_outbid.then(|| End::Outbid(read.term()));
        let (end, next) = match self.step {
            Step::Looks => (refusal().or_else(|| outbid_if(read.term() >= own.term)), Step::WritesBallot),
            Step::WritesBallot => (None, Step::ReadsClaims),
            Step::ReadsClaims => {
                let is_outbid = read.claim.as_ref().is_some_and(|old| old.ballot.term >= own.term);
                (refusal().or_else(|| outbid_if(is_outbid)), Step::WritesClaim)
            }
            Step::WritesClaim => (None, Step::ReadsBallots),
            Step::ReadsBallots => (outbid_if(read.ballot > Some(own)).or(Some(End::Won)), Step::ReadsBallots),
        };
        self.step = next;
        end
    }
}
