//! Improvements that only the administrator can make, because they need storage or a network.
//!
//! They are no problems, so they leave the exit status of `belay doctor` as it is.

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
    let without_witness = if state.witnesses().is_empty() { state.config() } else { None };
    without_witness.and_then(|config| of_missing_witness(config, results)).into_iter().chain(second_link).collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::control::Unprotected;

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
}
