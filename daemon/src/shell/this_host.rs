//! Finds this host among the nodes of a configuration.
//!
//! It tries `--node` or the hostname first, then the addresses to which the node names resolve, and finally the node id
//! recorded in the store.

use crate::store::Identity as StoreIdentity;
use belay_config::Validated;
use belay_config::model::Node;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// The timeout for resolving all names, because the name server may be down.
const RESOLVED_WITHIN: Duration = Duration::from_secs(5);

/// What is known about this host.
#[derive(Debug)]
pub(super) struct ThisHost {
    /// The value of `--node`.
    pub(super) option: Option<String>,
    /// The hostname.
    pub(super) name: String,
    pub(super) addresses: BTreeSet<IpAddr>,
    /// The owner of the store, if it has one.
    pub(super) owner: Option<StoreIdentity>,
}

impl ThisHost {
    pub(super) fn new(option: Option<String>, owner: Option<StoreIdentity>) -> Self {
        let name = nix::unistd::gethostname().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        Self { option, name, addresses: own_addresses(), owner }
    }

    /// Returns this host's node, or an error that says what was tried.
    pub(super) fn find<'a>(&self, config: &'a Validated) -> Result<&'a Node, String> {
        self.find_with(config, resolve)
    }

    fn find_with<'a>(
        &self,
        config: &'a Validated,
        resolve: impl Fn(Vec<String>) -> Vec<(String, IpAddr)>,
    ) -> Result<&'a Node, String> {
        if let Some(node) = config.node_named(self.option.as_ref().unwrap_or(&self.name)) {
            return Ok(node);
        }
        let names: Vec<String> = config.nodes.values().map(|node| node.name.clone()).collect();
        let all = names.join(", ");
        let mut found = BTreeSet::new();
        if self.option.is_none() {
            let resolved = resolve(names);
            found.extend(resolved.into_iter().filter(|(_, address)| self.owns(*address)).map(|(name, _)| name));
            if let (Some(name), 1) = (found.first(), found.len())
                && let Some(node) = config.node_named(name)
            {
                return Ok(node);
            }
        }
        // The names may have changed, or the name server may be down. Falling back to the store's node id is safe,
        // because the ring stays down if corosync has another id for this host.
        let owner = self.owner.as_ref().filter(|owner| owner.cluster == config.name);
        if let Some(node) = owner.and_then(|owner| config.nodes.get(&owner.node)) {
            tracing::warn!(
                "{}; belayd continues as {}, the host that its stored state belongs to. To set the name explicitly, \
                 start belayd with --node {}",
                self.tried(&found, &all),
                node.name,
                node.name
            );
            return Ok(node);
        }
        Err(self.tried(&found, &all))
    }

    fn owns(&self, address: IpAddr) -> bool {
        // Many systems resolve their own hostname to an address like 127.0.1.1, which no interface has.
        address.is_loopback() || self.addresses.contains(&address)
    }

    fn tried(&self, found: &BTreeSet<String>, all: &str) -> String {
        if let Some(option) = &self.option {
            return format!("no node has the name '{option}' that --node gives; the nodes are {all}");
        }
        let name = &self.name;
        if found.is_empty() {
            let shown = self.addresses.iter().filter(|address| !address.is_loopback()).map(ToString::to_string);
            let addresses = shown.collect::<Vec<_>>().join(", ");
            return format!(
                "no node is this host: none has its name '{name}' or one of its addresses ({addresses}); the nodes are {all}"
            );
        }
        let several = found.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        format!("no node has this host's name '{name}', and several have one of its addresses: {several}")
    }
}

fn own_addresses() -> BTreeSet<IpAddr> {
    belay_system::address::on_interfaces().map(|(_, address)| address).collect()
}

/// Resolves the names in parallel, and returns the results that arrive in time. Each name has its own thread, because a
/// name server that is down delays every lookup.
fn resolve(names: Vec<String>) -> Vec<(String, IpAddr)> {
    let resolved = belay_system::each_in_time(names, RESOLVED_WITHIN, |name| {
        Vec::from_iter(belay_system::addresses(&name).into_iter().map(|address| (name.clone(), address.to_canonical())))
    });
    resolved.into_iter().flatten().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::NodeId;

    fn config() -> Validated {
        let node = |id, name| format!("<clusternode name='{name}' nodeid='{id}'/>");
        let nodes = node(1, "node01-p") + &node(2, "node02-p") + &node(3, "10.0.0.3");
        let text = format!("<cluster name='c' config_version='1'><clusternodes>{nodes}</clusternodes></cluster>");
        belay_config::read("cluster.conf", &text).cluster.unwrap()
    }

    fn host(name: &str, addresses: &[&str]) -> ThisHost {
        let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
        ThisHost { option: None, name: name.to_owned(), addresses, owner: None }
    }

    /// The second node has two addresses.
    fn found(host: &ThisHost) -> Result<u32, String> {
        let known =
            [("node01-p", "10.0.0.1"), ("node02-p", "10.0.0.2"), ("node02-p", "fd00::2"), ("10.0.0.3", "10.0.0.3")];
        let resolve = |names: Vec<String>| {
            let asked = known.iter().filter(|(name, _)| names.iter().any(|asked| asked == name));
            asked.map(|(name, address)| ((*name).to_owned(), address.parse().unwrap())).collect()
        };
        host.find_with(&config(), resolve).map(|node| node.id.0)
    }

    #[test]
    fn a_host_is_found_by_its_name_and_by_any_of_its_addresses() {
        assert_eq!(found(&host("node01-p.example.com", &[])), Ok(1));
        assert_eq!(found(&host("node01", &["192.168.7.1", "10.0.0.1"])), Ok(1));
        assert_eq!(found(&host("node02", &["fd00::2"])), Ok(2));
        assert_eq!(found(&host("node03", &["10.0.0.3"])), Ok(3));
        assert_eq!(found(&ThisHost { option: Some("node02-p".into()), ..host("node01-p", &[]) }), Ok(2));
    }

    #[test]
    fn the_error_says_what_was_tried() {
        let none = found(&host("web", &["127.0.0.1", "10.0.0.9"])).unwrap_err();
        assert!(none.contains("'web'") && none.contains("(10.0.0.9)"), "{none}");
        assert!(none.ends_with("the nodes are node01-p, node02-p, 10.0.0.3"), "{none}");
        let several = found(&host("web", &["10.0.0.1", "10.0.0.2"])).unwrap_err();
        assert!(several.ends_with("several have one of its addresses: node01-p, node02-p"), "{several}");
        let option = found(&ThisHost { option: Some("node9".into()), ..host("web", &["10.0.0.1"]) }).unwrap_err();
        assert!(option.contains("the name 'node9' that --node gives"), "{option}");
    }

    #[test]
    fn a_host_whose_name_cannot_be_resolved_goes_on_as_before() {
        let owner = |cluster: &str| Some(StoreIdentity { cluster: cluster.to_owned(), node: NodeId(2) });
        assert_eq!(found(&ThisHost { owner: owner("c"), ..host("web", &[]) }), Ok(2));
        assert!(found(&ThisHost { owner: owner("d"), ..host("web", &[]) }).is_err());
    }

    #[test]
    fn the_addresses_of_this_machine_are_found() {
        assert!(own_addresses().iter().any(IpAddr::is_loopback));
        let own = resolve(vec!["127.0.0.1".to_owned(), "no-such-host.invalid".to_owned()]);
        assert_eq!(own, [("127.0.0.1".to_owned(), "127.0.0.1".parse().unwrap())]);
    }
}
