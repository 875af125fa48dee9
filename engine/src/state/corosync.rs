//! Coordinates changes to `corosync.conf`, which Belay derives from `cluster.conf`.
//!
//! A reload makes corosync read its file on all hosts at once. A host that still had the old file could then be
//! partitioned from the others, because it would be missing a host or would not encrypt. A change therefore has two
//! phases:
//!
//! 1. When a configuration takes effect, each host writes its file and reports the hash.
//! 2. Once all hosts in the ring have the same file, the member with the lowest id asks corosync to reload.
//!
//! Belay never replaces a file that an administrator has written, unless the administrator has agreed to that.

use super::State;
use super::context::Context;
use super::journal::{event, node_event};
use super::membership::Membership;
use crate::overview::Overview;

use belay_proto::history::EventName;
use belay_proto::{Code, CorosyncFile, Index, NodeId, RequestId, hash};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What the hosts have reported.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Corosync {
    hosts: BTreeMap<NodeId, Host>,
    /// Whether corosync traffic is currently encrypted.
    encrypted: bool,
    /// Why corosync rejected the last reload.
    trouble: Option<String>,
    /// Hosts that were removed from the configuration, and must stop corosync before the others reload. Otherwise the
    /// ring would stall until the token timeout.
    #[serde(default)]
    removed: BTreeSet<NodeId>,
    /// The index of the last log entry that could change what a host has to do about corosync.
    changed: Index,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Host {
    file: CorosyncFile,
    /// The file has changed since corosync last loaded it.
    unread: bool,
    /// The administrator wants Belay to replace a file that was written by hand.
    replace: bool,
}

impl State {
    /// The index of the last log entry that could change [`State::corosync_work`].
    #[must_use]
    pub fn corosync_changed(&self) -> Index {
        self.corosync.changed
    }

    /// What a host has reported about its file.
    #[must_use]
    pub fn corosync_file(&self, node: NodeId) -> Option<&CorosyncFile> {
        self.corosync.file(node)
    }

    /// Called after each change to the hosts' reports, the members or the configuration. The hosts then recompute their
    /// corosync work, and a key rotation that was waiting for the reload finishes.
    pub(super) fn review_corosync(&mut self) {
        self.corosync.changed = self.context.index;
        self.finish_rotation();
    }

    /// Handles an administrator's permission to replace the `corosync.conf` files that were written by hand. This only
    /// records the permission; each host then writes its own file.
    pub(super) fn write_corosync(&mut self, id: &RequestId, by: &str) {
        if !all_hosts_are_members(self.overview()) {
            let text =
                "first start belayd on all hosts: one that is off could not join again with its old corosync.conf";
            return self.answer(id, Code::Again, text);
        }
        let hosts = self.corosync.allow_replacing();
        if hosts.is_empty() {
            return self.answer(id, Code::Success, "Belay writes it already");
        }
        let names = self.context.node_names(&hosts);
        let text = format!("{by} let Belay write corosync.conf on {names}");
        self.context.note(event(EventName::CorosyncConfTakenOver, text), None);
        self.review_corosync();
        self.answer(id, Code::Success, format!("Belay writes corosync.conf on {names}"));
    }
}

/// Transitions. The caller follows each with [`State::review_corosync`].
impl Corosync {
    /// Called when a new configuration takes effect. Forgets the reports of removed hosts, and records which of them
    /// must stop corosync. `quorum` is that of the old configuration, which corosync is still using.
    pub(super) fn configure(&mut self, context: &Context, membership: &Membership, quorum: u32) {
        let Some(config) = context.cluster() else { return };
        let stay: u32 =
            config.nodes.iter().filter(|(id, _)| membership.is_present(**id)).map(|(_, node)| node.votes).sum();
        // A removed host may stop corosync only if the others have quorum without it under the old configuration.
        // It must also be a member, and have a file that Belay wrote.
        let may_stop =
            |id: &NodeId, host: &Host| stay >= quorum && host.file.by_hand.is_none() && membership.is_present(*id);
        let removed = self.hosts.iter().filter(|(id, _)| !config.nodes.contains_key(id));
        let stopped: Vec<NodeId> = removed.filter(|(id, host)| may_stop(id, host)).map(|(id, _)| *id).collect();
        self.hosts.retain(|id, _| config.nodes.contains_key(id));
        self.removed.extend(stopped);
        self.removed.retain(|id| !config.nodes.contains_key(id));
    }

    /// Retries a rejected reload after a new view, because corosync may have been restarted and accept the file now.
    pub(super) fn retry_reload(&mut self) {
        if self.trouble.is_some() {
            self.hosts.values_mut().for_each(|host| host.unread = true);
        }
    }

    /// Records a host's report about its file. A reload becomes necessary if the file's hash (`file.text`) or the key
    /// in use differs from the host's previous report. A new write error (`file.trouble`) is added to the history.
    pub(super) fn note_file(&mut self, context: &mut Context, from: NodeId, file: &CorosyncFile) {
        // If the file was written by an administrator, or is the first one reported, assume that corosync is running
        // with it.
        if file.by_hand.is_some() || self.hosts.is_empty() {
            self.encrypted = file.encrypted;
        }
        let old = self.hosts.get(&from);
        let used = |file: &CorosyncFile| (file.text, if file.encrypted { file.key } else { None });
        let changed = old.is_some_and(|old| used(&old.file) != used(file));
        if let Some(trouble) = &file.trouble
            && old.is_none_or(|old| old.file.trouble != file.trouble)
        {
            let text = trouble_text(&context.node_name(from), trouble);
            context.note(node_event(EventName::CorosyncConfNotWritten, from, text), None);
        }
        let unread = changed || old.is_some_and(|old| old.unread);
        let replace = file.by_hand.is_some() && old.is_some_and(|old| old.replace);
        self.hosts.insert(from, Host { file: file.clone(), unread, replace });
    }

    /// Applies the outcome of a reload. `text` is the hash of the file that corosync was asked to load, and `trouble`
    /// is its error, or `None` on success. A rejected reload clears `unread` too, so it is not repeated until a file
    /// changes or `retry_reload` is called.
    pub(super) fn note_reload(&mut self, context: &mut Context, text: u64, trouble: Option<&String>) {
        for host in self.hosts.values_mut().filter(|host| host.file.text == text) {
            host.unread = false;
            if trouble.is_none() {
                self.encrypted = host.file.encrypted;
            }
        }
        let (happened, words) = match trouble {
            None => (EventName::CorosyncConfInUse, "corosync uses the new corosync.conf on all hosts".to_owned()),
            Some(trouble) => (EventName::CorosyncConfNotRead, unread_text(trouble)),
        };
        context.note(event(happened, words), None);
        self.trouble = trouble.cloned();
    }

    /// Allows Belay to replace the files that were written by hand, and returns their hosts.
    fn allow_replacing(&mut self) -> Vec<NodeId> {
        let mut hosts = Vec::new();
        for (id, host) in self.hosts.iter_mut().filter(|(_, host)| host.file.by_hand.is_some()) {
            host.replace = true;
            hosts.push(*id);
        }
        hosts
    }
}

/// Queries.
impl Corosync {
    /// What a host has reported about its file.
    pub(crate) fn file(&self, node: NodeId) -> Option<&CorosyncFile> {
        self.hosts.get(&node).map(|host| &host.file)
    }

    /// The files that the hosts have reported.
    pub(crate) fn files(&self) -> impl Iterator<Item = (NodeId, &CorosyncFile)> {
        self.hosts.iter().map(|(id, host)| (*id, &host.file))
    }

    /// Whether corosync traffic is currently encrypted.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.encrypted
    }

    /// Whether a host has to stop corosync because it was removed from the configuration.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.contains(&node)
    }

    /// Whether the administrator wants Belay to replace the file of a host, which was written by hand.
    pub(crate) fn is_to_be_replaced(&self, node: NodeId) -> bool {
        self.hosts.get(&node).is_some_and(|host| host.replace)
    }

    /// Whether the files that are written now should enable encryption.
    ///
    /// A host that is off while encryption is switched on or off could not rejoin, and nor could one with a different
    /// key. The change therefore waits until all hosts are members and, to enable it, have the same key.
    pub(crate) fn should_encrypt(&self, overview: Overview<'_>) -> bool {
        let wanted = overview.context.cluster().is_some_and(|config| config.totem.secauth);
        let ready = all_hosts_are_members(overview) && (!wanted || self.has_common_key(overview));
        if ready { wanted } else { self.encrypted }
    }

    /// Whether all members have the same key.
    pub(crate) fn has_common_key(&self, overview: Overview<'_>) -> bool {
        let keys: BTreeSet<Option<u64>> =
            members(overview).map(|id| self.hosts.get(&id).and_then(|host| host.file.key)).collect();
        keys.len() == 1 && !keys.contains(&None)
    }

    /// Why corosync rejected the last reload.
    pub(crate) fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }

    /// Whether QEMU can encrypt a migration between these hosts. This is unrelated to corosync, but the hosts send the
    /// flag in the same report.
    pub(crate) fn encrypts_migrations(&self, hosts: [NodeId; 2]) -> bool {
        hosts.iter().all(|id| self.hosts.get(id).is_some_and(|host| host.file.migration_keys))
    }

    /// Whether the rotation away from the key `old` is unfinished: the members have no common key, or one of them still
    /// has `old` or is waiting for a reload.
    pub(super) fn awaits_other_key(&self, overview: Overview<'_>, old: Option<u64>) -> bool {
        let mut hosts = members(overview).filter_map(|id| self.hosts.get(&id));
        let awaits = |host: &Host| host.file.key == old || host.unread;
        !self.has_common_key(overview) || hosts.any(awaits)
    }

    /// Decides whether phase 2 may begin. `text` is the expected content of `corosync.conf`. Returns its hash if some
    /// member's file has changed since the last reload, and all of these hold:
    ///
    /// - The membership matches the configuration (`settled`).
    /// - Every member that has reported has this content, in a file that Belay wrote (`same`).
    /// - If the file enables encryption, all members have the same key (`keys`).
    /// - If the reload switches encryption on or off, all configured hosts are members (`may_change`).
    pub(crate) fn hash_to_reload(&self, overview: Overview<'_>, text: &str) -> Option<u64> {
        let text = hash::of(text.as_bytes());
        let view = overview.membership.view()?;
        let hosts: Vec<&Host> = members(overview).filter_map(|id| self.hosts.get(&id)).collect();
        let encrypted = hosts.first()?.file.encrypted;
        let configured = |id: &NodeId| overview.context.host(*id).is_some();
        // Every configured host in the ring needs a running daemon, or its file may be stale. A removed host must leave
        // first: with `two_node` its corosync would be quorate alone, so it has to learn of its removal.
        let settled = view.hosts.iter().all(|id| overview.membership.is_present(*id) || !configured(id))
            && view.members.iter().all(|member| configured(&member.node))
            && !view.hosts.iter().any(|id| self.removed.contains(id));
        let same = hosts.iter().all(|host| host.file.by_hand.is_none() && host.file.text == text);
        let keys = !encrypted || self.has_common_key(overview);
        let may_change = encrypted == self.encrypted || all_hosts_are_members(overview);
        (settled && same && keys && may_change && hosts.iter().any(|host| host.unread)).then_some(text)
    }
}

/// The members that are in the configuration, ascending.
pub(crate) fn members(overview: Overview<'_>) -> impl Iterator<Item = NodeId> {
    let nodes = overview.context.cluster().into_iter().flat_map(|config| config.nodes.keys().copied());
    nodes.filter(|id| overview.membership.is_present(*id))
}

fn all_hosts_are_members(overview: Overview<'_>) -> bool {
    overview.context.cluster().is_some_and(|config| config.nodes.len() == members(overview).count())
}

pub(crate) fn trouble_text(name: &str, trouble: &str) -> String {
    format!("corosync.conf on {name} is not up to date: {trouble}")
}

pub(crate) fn unread_text(trouble: &str) -> String {
    format!(
        "corosync does not use the new corosync.conf: {trouble}; if only a restart helps, run this on all hosts at the same time, \
         which touches no VM unless GFS2 or lvmlockd is in use: systemctl restart corosync"
    )
}

// The protocol version that introduced each field.
belay_proto::since! {
    struct Corosync { FIRST: hosts, encrypted, trouble, removed, changed; }
    struct Host { FIRST: file, unread, replace; }
}
