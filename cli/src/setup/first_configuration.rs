//! The `cluster.conf` with which a new cluster begins. It has only facts about the site, and no defaults.

use super::host::{HostFacts, edits};
use crate::shared::console::Failure;
use belay_config::{Cluster, edit};

/// The migration URI of a new cluster. TLS works without further setup, because `belay init` and `belay join` create
/// the certificates.
const TLS_URI: &str = "qemu+tls://%s/system";

pub(crate) fn first_configuration(name: &str, host: &HostFacts) -> Result<String, Failure> {
    let name = edit::escaped(name);
    let empty = format!(
        "<?xml version=\"1.0\"?>\n<!-- Change it on any host, then: belay config apply -->\n\
         <cluster name=\"{name}\" config_version=\"1\">\n  \
         <fence_daemon/>\n  \
         <clusternodes>\n  </clusternodes>\n  <fencedevices>\n  </fencedevices>\n  \
         <rm migration_uri=\"{TLS_URI}\">\n  </rm>\n</cluster>\n"
    );
    edit::apply(&empty, &edits(&Cluster::default(), host)).map_err(|error| Failure::with_status(2, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::config::fallback::{accept_bmc_only, use_watchdog};
    use crate::shared::config::witness;
    use belay_config::edit::Edit;
    use belay_config::model::{FenceDaemon, GuestShutdown, LibvirtEdits};
    use belay_config::{means_the_same, template};

    fn host(number: u8) -> HostFacts {
        HostFacts {
            name: format!("node{number}"),
            address: format!("192.0.2.1{number}"),
            second_address: Some(format!("198.51.100.1{number}")),
            bmc: Some(vec![("ipaddr".into(), format!("192.0.2.11{number}")), ("passwd".into(), "a\"b".into())]),
            device: None,
        }
    }

    #[test]
    fn the_configuration_of_a_new_cluster_has_no_finding_and_grows() {
        let mut text = first_configuration("R&D", &host(1)).expect("a configuration");
        for number in 1..=3 {
            let reading = belay_config::read("cluster.conf", &text);
            assert_eq!(reading.render(false), "", "{text}");
            let cluster = reading.cluster.expect("a cluster");
            assert_eq!((cluster.nodes.len(), cluster.two_node), (usize::from(number), number == 2), "{text}");
            text = edit::apply(&text, &edits(&cluster, &host(number + 1))).expect("a change");
        }
    }

    /// `init --yes` and the Ansible role write the same first file. A scenario of the simulator covers the upgrade.
    #[test]
    fn a_cluster_behaves_the_same_however_it_was_made() {
        let by_hand = "<cluster name='c' config_version='1'><clusternodes><clusternode name='node1' nodeid='1'><fence><method>\
            <device name='d'/></method></fence></clusternode></clusternodes><fencedevices>\
            <fencedevice name='d' agent='fence_ipmilan' ipaddr='192.0.2.111'/></fencedevices><rm/></cluster>";
        let cib = "<cib><configuration><nodes><node id='1' uname='node1'/></nodes><resources>\
            <primitive id='d' class='stonith' type='fence_ipmilan'><instance_attributes id='a'>\
            <nvpair id='b' name='pcmk_host_list' value='node1'/><nvpair id='c' name='ip' value='192.0.2.111'/>\
            </instance_attributes></primitive></resources></configuration></cib>";
        let imported = crate::belay::import::pacemaker::import(cib).unwrap().conf;
        let by_init = first_configuration("c", &HostFacts { second_address: None, ..host(1) }).unwrap();
        for text in [by_hand, &imported, &by_init] {
            let text = edit::apply(text, &[Edit::AddVm("web1".to_owned(), Vec::new())]).unwrap();
            let cluster = belay_config::read("", &text).cluster.unwrap();
            let FenceDaemon { silent_grace, ride_out, release_nfs_locks, .. } = cluster.fence_daemon;
            let waits = [silent_grace, ride_out].map(|time| time.map(|time| time.0 / 1000));
            assert_eq!((waits, release_nfs_locks), ([Some(10), Some(300)], Some(true)), "{text}");
            assert_eq!((cluster.reserve_percent, cluster.libvirt_edits), (Some(5), LibvirtEdits::Adopt), "{text}");
            assert!(cluster.services.values().map(|vm| vm.policy.guest_shutdown).eq([GuestShutdown::Stop]), "{text}");
        }
    }

    /// Templates that name one section or host of a configuration, with only one of its settings or with none.
    fn templates(text: &str) -> Vec<String> {
        let document = roxmltree::Document::parse(text).unwrap();
        let sections = document.root_element().children().filter(roxmltree::Node::is_element);
        let mut all = vec!["<cluster/>".to_owned()];
        for element in sections.chain(document.descendants().filter(|it| it.has_tag_name("clusternode"))) {
            let others = element.attributes().filter(|it| it.name() != "name");
            for setting in others.map(|it| &text[it.range()]).chain([""]) {
                let inner = match element.attribute("name") {
                    Some(host) => format!("<clusternodes><clusternode name='{host}' {setting}/></clusternodes>"),
                    None => format!("<{} {setting}/>", element.tag_name().name()),
                };
                all.push(format!("<cluster>{inner}</cluster>"));
            }
        }
        all
    }

    #[test]
    fn what_the_commands_have_set_up_survives_each_template() {
        type Command = fn(&Cluster) -> Vec<Edit>;
        let join: Command = |cluster| edits(cluster, &host(u8::try_from(cluster.nodes.len()).unwrap() + 1));
        let witness: Command = |_| witness::edits(&[("path", "/vms"), ("id", &"1".repeat(32))]);
        let vote: Command = |cluster| witness::give_vote(cluster, true);
        for commands in [
            [join, use_watchdog, witness, vote, join],
            [join, accept_bmc_only, witness, vote, use_watchdog],
            [join, join, use_watchdog, accept_bmc_only, witness],
        ] {
            let mut text = first_configuration("alpha", &host(1)).unwrap();
            for command in commands {
                text = edit::apply(&text, &command(&belay_config::read("", &text).cluster.unwrap())).unwrap();
                for (own, prune) in templates(&text).iter().flat_map(|own| [(own, false), (own, true)]) {
                    let completed = template::complete(own, &text, prune).unwrap().text;
                    assert!(means_the_same(&text, &completed), "{own}, prune: {prune}\n{text}\n{completed}");
                }
            }
        }
    }
}
