//! Explains to the administrator how many host failures the cluster can tolerate before it loses quorum.

use belay_config::Cluster;
use belay_config::model::Survivor;

/// The explanation for this configuration, in one or two sentences.
pub(crate) fn sentences(cluster: &Cluster) -> String {
    let mut votes: Vec<u32> = cluster.nodes.values().map(|node| node.votes).collect();
    votes.sort_unstable();
    let hosts = votes.len();
    // Assume the worst case, in which the hosts with the most votes fail first.
    let keeps_quorum = |down: &usize| votes.iter().take(hosts - *down).sum::<u32>() >= cluster.votes_to_go_on();
    let may_fail = (1..hosts).take_while(keeps_quorum).count();
    let lost = match (hosts, may_fail) {
        (1, _) => {
            let text = "This cluster has one host. If it fails, its VMs stay down until it is back. Failover needs a \
                second host.";
            return text.to_owned();
        }
        (2, 1) => {
            let pair = "This cluster of 2 hosts survives the loss of one host.";
            return if cluster.qdevice.is_some() || cluster.tie_breaker().is_some() {
                pair.to_owned()
            } else {
                format!("{pair} {}", partition_sentence(cluster))
            };
        }
        (_, 0) => return format!("This cluster needs all of its {hosts} hosts: if one fails, no VM is recovered."),
        (_, 1) => "one host".to_owned(),
        _ => format!("{may_fail} hosts"),
    };
    let more = if hosts.is_multiple_of(2) && votes.first() == votes.last() && cluster.tie_breaker().is_none() {
        format!(" With one more host, it would survive the loss of {}.", may_fail + 1)
    } else {
        String::new()
    };
    format!("This cluster of {hosts} hosts survives the loss of {lost}.{more}")
}

/// Says which host of a two-node cluster survives a network partition.
fn partition_sentence(cluster: &Cluster) -> String {
    let survivor = match cluster.fence_daemon.survivor {
        Survivor::Auto => "the one that runs more VMs and services",
        Survivor::Node(id) => cluster.nodes.get(&id).map_or("one of them", |node| node.name.as_str()),
        // There is a fence race, which a `delay` on a fence device may bias.
        Survivor::None => "the one whose fencing succeeds first",
    };
    format!(
        "If the network between the hosts fails, {survivor} fences the other. A third host avoids that. With shared \
         storage, a tie-breaker makes two hosts safer: belay witness init --vote PATH"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_NODE: &str = "<cman two_node='1' expected_votes='1'/>";

    fn said(votes: &[u32], settings: &str) -> String {
        let node =
            |(id, votes): (usize, &u32)| format!("<clusternode name='n{id}' nodeid='{}' votes='{votes}'/>", id + 1);
        let nodes: String = votes.iter().enumerate().map(node).collect();
        let text =
            format!("<cluster name='c' config_version='1'>{settings}<clusternodes>{nodes}</clusternodes></cluster>");
        sentences(&belay_config::read("cluster.conf", &text).cluster.expect("a valid configuration"))
    }

    #[test]
    fn the_sentence_fits_the_number_of_hosts_and_their_votes() {
        assert!(said(&[1], "").starts_with("This cluster has one host."));
        assert!(said(&[1, 1], TWO_NODE).starts_with("This cluster of 2 hosts survives the loss of one host. If"));
        let three = "This cluster of 3 hosts survives the loss of one host.";
        assert_eq!(said(&[1, 1, 1], ""), three);
        let four = "This cluster of 4 hosts survives the loss of one host. With one more host, it would survive the \
            loss of 2.";
        assert_eq!(said(&[1; 4], ""), four);
        assert!(said(&[1; 5], "").contains("survives the loss of 2 hosts."));
        assert!(said(&[3, 1, 1], "").starts_with("This cluster needs all of its 3 hosts"));
    }

    #[test]
    fn of_two_hosts_the_sentence_names_the_one_that_survives() {
        for (setting, survivor) in [
            ("", "the one that runs more VMs and services"),
            ("<fence_daemon survivor='n1'/>", "n1"),
            ("<fence_daemon survivor='none'/>", "the one whose fencing succeeds first"),
        ] {
            let said = said(&[1, 1], &format!("{TWO_NODE}{setting}"));
            assert!(said.contains(&format!("between the hosts fails, {survivor} fences the other")), "{said}");
            assert!(said.ends_with("belay witness init --vote PATH"), "{said}");
        }
        let decided = said(&[1, 1], &format!("{TWO_NODE}<qdevice host='third'/>"));
        assert_eq!(decided, "This cluster of 2 hosts survives the loss of one host.");
    }
}
