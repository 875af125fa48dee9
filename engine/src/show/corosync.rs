//! Alarms about `corosync.conf` and the key of corosync.

use crate::overview::Overview;
use crate::state::corosync::{Corosync, trouble_text, unread_text};
use belay_proto::NodeId;
use belay_proto::alarm::{Alarm, AlarmKind};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Alarms for differences between corosync's actual configuration and what `cluster.conf` asks for. The key alarm is
/// suppressed during a key rotation (`renews`).
pub(super) fn alarms(corosync: &Corosync, overview: Overview<'_>, renews: bool) -> Vec<Alarm> {
    let mut differences: BTreeMap<&[String], Vec<String>> = BTreeMap::new();
    let mut alarms = Vec::new();
    for (id, file) in corosync.files() {
        let name = overview.context.node_name(id);
        let outdated = file.trouble.as_ref().map(|trouble| trouble_text(&name, trouble));
        alarms.extend(outdated.map(|text| AlarmKind::CorosyncConfOutdated.alarm(text).on([&name])));
        if let Some(found) = file.by_hand.as_ref().filter(|found| !found.is_empty()) {
            differences.entry(found).or_default().push(name);
        }
    }
    alarms.extend(differences.into_iter().map(|(found, hosts)| {
        let text = format!(
            "corosync.conf on {} was written by hand and differs from cluster.conf: {}; correct the file, or let Belay \
             generate it by running: belay config corosync",
            hosts.join(", "),
            found.join("; ")
        );
        AlarmKind::CorosyncConfDiffers.alarm(text).on(hosts)
    }));
    alarms.extend(corosync.trouble().map(|why| AlarmKind::CorosyncConfNotUsed.alarm(unread_text(why))));
    if !renews {
        alarms.extend(key_alarm(corosync, overview));
    }
    let hosts = overview.membership.view().into_iter().flat_map(|view| &view.hosts);
    alarms.extend(hosts.filter(|id| corosync.is_removed(**id)).map(|id| {
        let text = format!(
            "node {id} was removed from the cluster, but corosync is still running on it. On that host, run: systemctl \
             disable --now belayd corosync"
        );
        AlarmKind::RemovedHostRuns.alarm(text).on([overview.context.node_name(*id)])
    }));
    alarms
}

/// The alarm for a missing or mismatched corosync key. It either prevents encryption from being enabled, or would break
/// it at the next restart of corosync.
fn key_alarm(corosync: &Corosync, overview: Overview<'_>) -> Option<Alarm> {
    let ours = corosync.files().all(|(_, file)| file.by_hand.is_none());
    let wanted = overview.context.cluster()?.totem.secauth || corosync.is_encrypted();
    if !wanted || !ours || corosync.files().next().is_none() || corosync.has_common_key(overview) {
        return None;
    }
    let keys: Vec<(NodeId, Option<u64>)> = corosync.files().map(|(id, file)| (id, file.key)).collect();
    let copies = |key: Option<u64>| keys.iter().filter(|(_, other)| *other == key).count();
    let with_key = || keys.iter().copied().filter(|(_, key)| key.is_some());
    // The key that most hosts have is taken as the right one, and `from` is the first host that has it.
    let Some((from, key)) = with_key().min_by_key(|(_, key)| Reverse(copies(*key))) else {
        return Some(AlarmKind::AuthkeyMissing.alarm(
            "the hosts do not encrypt what they send to each other, because they have no key: run corosync-keygen on one \
             host, and copy /etc/corosync/authkey to the others",
        ));
    };
    let hosts_without = |key: Option<u64>| -> Vec<String> {
        keys.iter().filter(|(_, other)| *other != key).map(|(id, _)| overview.context.node_name(*id)).collect()
    };
    let (source, others) = (overview.context.node_name(from), hosts_without(key));
    let advice = if with_key().any(|(_, other)| other != key && copies(other) == copies(key)) {
        "no key has a majority, so find out which one is right, and copy it to the other hosts with scp -p".to_owned()
    } else {
        format!("copy it from {source} to {} with scp -p", others.join(", "))
    };
    let risk = if corosync.is_encrypted() {
        "until then, do not restart corosync on a host with a different key, because it could not rejoin"
    } else {
        "encryption stays off until the keys match"
    };
    (!others.is_empty()).then(|| {
        let text = format!(
            "/etc/corosync/authkey on {} is missing or differs from the one on {source}: {advice}; {risk}",
            others.join(", ")
        );
        AlarmKind::AuthkeyDiffers.alarm(text).on(others.clone())
    })
}
