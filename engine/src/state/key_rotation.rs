//! Coordinates key rotation (`belay renew`), which replaces the TLS certificates and corosync's key on all hosts.
//!
//! A program on each host does the work, in steps: trust both the old and the new authority, use the new certificates,
//! and finally drop the old ones. The state acts as a barrier. `reached` advances only when all hosts have reported a
//! step, so any two hosts accept each other's certificates wherever the rotation is interrupted.
//!
//! One host must never drop the old secrets while another has aborted and keeps using them. The order of the log
//! settles that race: if a failure is applied before the last report of a step, `reached` does not advance.

use super::State;
use super::context::Context;
use super::corosync::Corosync;
use super::journal::event;
use crate::overview::Overview;
use belay_proto::history::EventName;
use belay_proto::renewal::{Progress, Renewal, RenewalReply, RenewalStep};
use belay_proto::text::clean;
use belay_proto::{Code, NodeId, RequestId, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The timeout for a rotation that no host is working on any more. A rotation takes seconds, and each host's own
/// timeout is shorter than this.
const LIMIT: Span = Span::seconds(600);

/// The current or most recent key rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRotation {
    shared: Renewal,
    begun: Timestamp,
    /// The hash of the key that corosync used before.
    old_key: Option<u64>,
    /// Whether all hosts are done, and corosync uses the new key.
    finished: bool,
}

impl KeyRotation {
    /// Begins the rotation that follows `last`. The error says why that is not possible now.
    fn begin(last: Option<&Self>, corosync: &Corosync, overview: Overview<'_>) -> Result<Self, String> {
        let Overview { context, membership, .. } = overview;
        let nodes: Vec<NodeId> = context.cluster().iter().flat_map(|config| config.nodes.keys().copied()).collect();
        if let Some(absent) = nodes.iter().find(|node| !membership.is_present(**node)) {
            let name = context.node_name(*absent);
            let text = format!(
                "{name} is not online, and could not join again with the old secrets. Start it, or remove it: belay node \
                 remove {name}"
            );
            return Err(text);
        }
        if let Some(stranger) = membership.view().iter().flat_map(|view| &view.hosts).find(|id| !nodes.contains(id)) {
            let text =
                format!("node {stranger} is no member, but its corosync is in the ring: switch that host off first");
            return Err(text);
        }
        let Some(files) = nodes.iter().map(|node| corosync.file(*node)).collect::<Option<Vec<_>>>() else {
            return Err("not all hosts have reported their corosync.conf".into());
        };
        let encrypts = context.cluster().is_some_and(|config| config.totem.secauth);
        let shared = Renewal {
            round: last.map_or(0, |last| last.shared.round).saturating_add(1),
            with_key: encrypts && files.iter().all(|file| file.by_hand.is_none()),
            is_automatic: false,
            reached: RenewalStep::Asked,
            hosts: nodes.iter().map(|node| (*node, Progress::default())).collect(),
        };
        Ok(Self { shared, begun: context.time, old_key: files.first().and_then(|file| file.key), finished: false })
    }

    /// Whether hosts are still taking steps, or corosync has not loaded the new key yet.
    pub(crate) fn is_running(&self, corosync: &Corosync, overview: Overview<'_>) -> bool {
        !self.finished && self.error(corosync, overview).is_none()
    }

    /// Why the rotation cannot finish.
    pub(crate) fn error(&self, corosync: &Corosync, overview: Overview<'_>) -> Option<String> {
        if self.finished {
            return None;
        }
        let cause = if self.shared.reached == RenewalStep::Done {
            let refusal = if corosync.awaits_other_key(overview, self.old_key) { None } else { corosync.trouble() };
            refusal.map(|refusal| format!("corosync has not taken the new key: {refusal}"))
        } else {
            // Report the error of the host that is furthest behind. The others were only waiting for it.
            let hosts = self.shared.hosts.iter();
            let first = hosts.filter_map(|(id, host)| Some((host.step, *id, host.trouble.as_ref()?))).min();
            first.map(|(_, id, trouble)| format!("{}: {trouble}", overview.context.node_name(id)))
        };
        cause.or_else(|| self.is_late(overview.context.time).then(|| "the hosts were interrupted".to_owned()))
    }

    /// Why the rotation did not finish, and what to do.
    pub(crate) fn failure(&self, corosync: &Corosync, overview: Overview<'_>) -> Option<String> {
        // An automatic one withdraws no secret, and migrations are tunnelled without it. `belay doctor` names the hosts.
        if self.shared.is_automatic {
            return None;
        }
        self.error(corosync, overview).map(|trouble| {
            format!(
                "the renewal of secrets did not finish, so old ones may still count ({trouble}); run again: belay renew"
            )
        })
    }

    /// The round for which this host has to start its program.
    pub(crate) fn round_to_start(&self, corosync: &Corosync, overview: Overview<'_>, me: NodeId) -> Option<u64> {
        let is_asked = self.shared.hosts.get(&me)?.step == RenewalStep::Asked;
        (is_asked && self.is_running(corosync, overview)).then_some(self.shared.round)
    }

    fn is_late(&self, time: Timestamp) -> bool {
        time.since(self.begun) > LIMIT
    }

    fn has_the_configured_hosts(&self, context: &Context) -> bool {
        context.cluster().is_some_and(|config| config.nodes.keys().eq(self.shared.hosts.keys()))
    }

    /// Whether a host is still expected to report on this round.
    fn awaits(&self, host: NodeId, round: u64) -> bool {
        self.shared.round == round && self.shared.reached < RenewalStep::Done && self.shared.hosts.contains_key(&host)
    }

    /// Records that a host has completed a step or has failed, and opens the barrier if all hosts have reached it.
    fn note_progress(&mut self, context: &Context, from: NodeId, progress: &Progress, had_failed: bool) {
        let mut progress = Progress { trouble: progress.trouble.as_deref().map(clean), ..progress.clone() };
        // Abort if the set of hosts has changed: an added host would be locked out, and a removed one must not receive
        // the new secrets.
        if self.shared.reached < RenewalStep::Uses && !self.has_the_configured_hosts(context) {
            progress.trouble = Some("a host was added or removed meanwhile".to_owned());
        }
        self.shared.hosts.insert(from, progress);
        let common = self.shared.hosts.values().map(|host| host.step).min().unwrap_or_default();
        let has_failed = had_failed || self.shared.hosts.values().any(|host| host.trouble.is_some());
        // After a failure or a timeout the barrier stays closed, unless all hosts have already finished.
        if common == RenewalStep::Done || !(has_failed || self.is_late(context.time)) {
            self.shared.reached = self.shared.reached.max(common);
        }
    }

    /// Whether all hosts are done and corosync uses the new key, but that is not recorded yet.
    fn can_finish(&self, corosync: &Corosync, overview: Overview<'_>) -> bool {
        let uses_key = || !corosync.awaits_other_key(overview, self.old_key) && corosync.trouble().is_none();
        !self.finished && self.shared.reached == RenewalStep::Done && (!self.shared.with_key || uses_key())
    }
}

impl State {
    /// The current or most recent key rotation, for the programs that take part in it.
    #[must_use]
    pub fn renewal(&self) -> RenewalReply {
        let last = self.key_rotation.as_ref();
        RenewalReply {
            renewal: last.map(|last| last.shared.clone()).unwrap_or_default(),
            runs: self.rotation_is_running(),
            trouble: last.and_then(|last| last.error(&self.corosync, self.overview())),
        }
    }

    pub(crate) fn key_rotation(&self) -> Option<&KeyRotation> {
        self.key_rotation.as_ref()
    }

    pub(crate) fn rotation_is_running(&self) -> bool {
        self.key_rotation().is_some_and(|last| last.is_running(&self.corosync, self.overview()))
    }

    pub(crate) fn rotation_failure(&self) -> Option<String> {
        self.key_rotation()?.failure(&self.corosync, self.overview())
    }

    /// Begins a key rotation. If one is already in progress for the same hosts, it satisfies the request.
    pub(super) fn renew(&mut self, id: &RequestId, by: &str) {
        if self.rotation_is_running()
            && let Some(running) = self.key_rotation()
        {
            return if running.shared.is_automatic {
                self.answer(id, Code::Again, "the hosts are making their first certificates for migrations")
            } else if running.has_the_configured_hosts(&self.context) {
                self.answer(id, Code::Success, "")
            } else {
                self.answer(id, Code::Again, "a renewal with other hosts has not ended yet")
            };
        }
        match KeyRotation::begin(self.key_rotation(), &self.corosync, self.overview()) {
            Ok(rotation) => self.key_rotation = Some(rotation),
            Err(reason) => return self.answer(id, Code::Again, reason),
        }
        self.context.note(event(EventName::RenewalRequested, format!("{by} asked for new secrets")), None);
        self.review_corosync();
        self.answer(id, Code::Success, "");
    }

    /// Has the hosts make certificates for QEMU if one of them has none, as in a cluster that was set up by hand.
    ///
    /// If that fails, it is repeated at a later report of a host. An unfinished rotation of an administrator is left to them.
    pub(super) fn provide_migration_keys(&mut self) {
        let last = self.key_rotation();
        let is_due =
            last.is_none_or(|last| last.finished || last.shared.is_automatic && last.is_late(self.context.time));
        let is_wanted = self.corosync.files().any(|(_, file)| file.wants_migration_keys);
        // A host reports its new certificates a moment after the end of the rotation that has made them.
        let has_just_ended =
            last.is_some_and(|last| last.has_the_configured_hosts(&self.context) && !last.is_late(self.context.time));
        if !is_wanted || !is_due || has_just_ended {
            return;
        }
        if let Ok(mut rotation) = KeyRotation::begin(last, &self.corosync, self.overview()) {
            (rotation.shared.is_automatic, rotation.shared.with_key) = (true, false);
            self.key_rotation = Some(rotation);
            self.review_corosync();
        }
    }

    /// Applies a host's report that it has completed a step, or has failed.
    pub(super) fn note_rotation_progress(&mut self, id: &RequestId, from: NodeId, round: u64, progress: &Progress) {
        let had_failed = self.renewal().trouble.is_some();
        let Some(last) = self.key_rotation.as_mut().filter(|last| last.awaits(from, round)) else {
            return self.answer(id, Code::Invalid, "this host takes part in no such renewal");
        };
        last.note_progress(&self.context, from, progress, had_failed);
        self.finish_rotation();
        if !had_failed && let Some(text) = self.rotation_failure() {
            self.context.note(event(EventName::RenewalFailed, text), None);
        }
        self.answer(id, Code::Success, "");
    }

    /// Marks the rotation as finished once all hosts are done and corosync uses the new key. Later changes to
    /// corosync's files then no longer affect its result.
    pub(super) fn finish_rotation(&mut self) {
        let is_due = self.key_rotation().is_some_and(|last| last.can_finish(&self.corosync, self.overview()));
        if is_due && let Some(last) = &mut self.key_rotation {
            last.finished = true;
            let text = if last.shared.is_automatic {
                "the hosts have made certificates to encrypt migrations"
            } else {
                self.context.witnesses.outdate_key();
                "all hosts have new secrets"
            };
            self.context.note(event(EventName::SecretsRenewed, text), None);
        }
    }
}

belay_proto::since! {
    struct KeyRotation { TRUST: shared, begun, old_key, finished; }
}
