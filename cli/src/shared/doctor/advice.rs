//! Settings that a new cluster gets, and that an upgrade does not add because each has a price.
//!
//! They are no problems, so they leave the exit status of `belay doctor` as it is.

use crate::shared::config::fallback::{SILENT_GRACE, recommended_ride_out};
use crate::shared::second_link::SecondLink;
use belay_config::Cluster;
use belay_config::model::WitnessUse;
use belay_engine::state::State;
use belay_proto::ServiceName;
use belay_proto::control::ChecksReply;

pub(super) fn of_cluster(state: &State, results: &ChecksReply) -> Vec<String> {
    let second_link = SecondLink::find(state).map(|link| {
        format!(
            "all hosts are also in the network {link}. If that has its own switch, add these addresses as <altname>, so that \
             the cluster keeps working while one switch is down"
        )
    });
    let uses_nfs = !results.nfs_shares.is_empty();
    let of_config = |config: &Cluster| {
        let witness = if state.witnesses().is_empty() { of_missing_witness(config, results) } else { None };
        of_settings(config, uses_nfs).into_iter().chain(witness)
    };
    state.config().into_iter().flat_map(|config| of_config(config)).chain(second_link).collect()
}

/// Only a shared directory gets a witness automatically. A VM that can run on a second host has shared storage of some
/// kind.
fn of_missing_witness(cluster: &Cluster, results: &ChecksReply) -> Option<String> {
    let is_shared = |vm: &ServiceName| results.unprotected.iter().all(|it| it.service != *vm);
    let has_shared_storage = cluster.services.keys().any(|name| !name.is_resource_group() && is_shared(name));
    (has_shared_storage && cluster.nodes.len() > 1 && cluster.witness.usage != WitnessUse::Never).then(|| {
        "without a witness, a wrong fence device or a mistaken ack-fence can start a second copy of a VM. Give Belay a small \
         LUN or RBD image with: belay witness init DEVICE. To keep things as they are, run: belay witness disable"
            .to_owned()
    })
}

fn of_settings(cluster: &Cluster, uses_nfs: bool) -> Vec<String> {
    let settings = &cluster.fence_daemon;
    let mut advice = Vec::new();
    if cluster.nodes.len() > 1 && settings.silent_grace.is_none() {
        advice.push(format!(
            "a cable that is out for seconds can get a host fenced. Add silent_grace=\"{SILENT_GRACE}\" to <fence_daemon>, \
             which delays the failover of a hung host by that time, or \"0\" to keep things as they are"
        ));
    }
    if let Some(time) = recommended_ride_out(cluster, cluster.tie_breaker().is_some())
        && settings.ride_out.is_none()
        && cluster.nodes.keys().any(|host| cluster.uses_watchdog(*host))
    {
        advice.push(format!(
            "an outage of the network can make the watchdogs reset all hosts. Add ride_out=\"{time}\" to <fence_daemon>, which \
             delays a failover by that time if no fence device answers, or \"0\" to keep things as they are"
        ));
    }
    if uses_nfs && cluster.nodes.len() > 1 && settings.release_nfs_locks.is_none() {
        advice.push(
            "a failover on NFS waits for the dead host's lease, which often takes 90 s. Add release_nfs_locks=\"1\" to \
             <fence_daemon>, so that Belay releases the locks of a fenced host, or \"0\" to keep things as they are"
                .to_owned(),
        );
    }
    advice
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::control::Unprotected;

    fn advice(elements: &str, uses_nfs: bool) -> String {
        of_settings(&cluster(elements), uses_nfs).concat()
    }

    #[test]
    fn a_witness_is_recommended_for_vms_that_can_fail_over_unless_it_is_turned_off() {
        const VM: &str = "<rm><vm name='a' path='/vms'/></rm>";
        let is_advised = |elements: &str, unprotected| {
            of_missing_witness(&cluster(elements), &ChecksReply { unprotected, ..ChecksReply::default() }).is_some()
        };
        let local = Unprotected { service: ServiceName::vm("a").unwrap(), only: None, reason: String::new() };
        assert!(is_advised(VM, Vec::new()));
        assert!(!is_advised(VM, vec![local]) && !is_advised("", Vec::new()));
        assert!(!is_advised(&format!("<witness use='never'/>{VM}"), Vec::new()));
    }

    fn cluster(elements: &str) -> belay_config::Validated {
        let node = |id| {
            format!(
                "<clusternode name='n{id}' nodeid='{id}'><fence><method><device name='d' port='{id}'/></method></fence></clusternode>"
            )
        };
        let text = format!(
            "<cluster name='c' config_version='1'>{elements}<clusternodes>{}</clusternodes>\
             <fencedevices><fencedevice name='d' agent='fence_apc'/></fencedevices></cluster>",
            (1..=3).map(node).collect::<String>()
        );
        belay_config::read("cluster.conf", &text).cluster.unwrap()
    }

    #[test]
    fn releasing_locks_is_recommended_only_with_vms_on_nfs() {
        let is_advised = |elements, uses_nfs| advice(elements, uses_nfs).contains("release_nfs_locks=\"1\"");
        assert!(is_advised("", true));
        assert!(!is_advised("", false) && !is_advised("<fence_daemon release_nfs_locks='0'/>", true));
    }

    fn settings_advised(elements: &str) -> Vec<&'static str> {
        let advice = advice(elements, false);
        ["silent_grace=\"10s\"", "ride_out=\"5m\""].into_iter().filter(|setting| advice.contains(setting)).collect()
    }

    #[test]
    fn a_setting_is_recommended_until_the_file_has_any_value_for_it() {
        assert_eq!(settings_advised(""), ["silent_grace=\"10s\""]);
        assert_eq!(settings_advised("<totem profile='fast'/><fence_daemon watchdog='fallback'/>"), ["ride_out=\"5m\""]);
        assert!(settings_advised("<fence_daemon watchdog='fallback' silent_grace='0' ride_out='0'/>").is_empty());
    }
}
