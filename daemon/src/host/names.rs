//! The addresses of names. A name server that is down delays an answer by up to half a minute.

use super::{Host, side_by_side};
use belay_proto::check::{Finding, FindingKind};
use std::sync::mpsc;
use std::time::Duration;

/// After this time, a name counts as unknown.
const WITHIN: Duration = Duration::from_secs(4);

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    side_by_side(&host.others, |other| check(&other.address).err().map(|text| Finding::new(FindingKind::Name, text)))
}

/// Checks that the name of another host has an address here, and not one of this host.
fn check(name: &str) -> Result<(), String> {
    let late = || format!("{name} cannot be resolved within {} s: check the name server", WITHIN.as_secs());
    in_time(name, belay_files::reachable).unwrap_or_else(|| Err(late()))
}

/// All addresses of a name.
pub(super) fn addresses(name: &str) -> Vec<std::net::IpAddr> {
    in_time(name, belay_files::addresses).unwrap_or_default()
}

fn in_time<T: Send + 'static>(name: &str, ask: fn(&str) -> T) -> Option<T> {
    let (done, answer) = mpsc::channel();
    let asked = name.to_owned();
    std::thread::Builder::new().spawn(move || drop(done.send(ask(&asked)))).ok()?;
    answer.recv_timeout(WITHIN).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::agent::OtherHost;

    #[test]
    fn a_name_without_an_address_of_another_host_is_found() {
        let other = |address: &str| OtherHost {
            node: belay_proto::NodeId(2),
            name: "node2".to_owned(),
            address: address.to_owned(),
            migration: Vec::new(),
        };
        let others = ["192.0.2.2", "127.0.1.1", "no such host"].map(other).into();
        let found = findings(&Host { others, watchdog: false, agent: Default::default() });
        let texts: Vec<&str> = found.iter().map(|finding| finding.text.as_str()).collect();
        assert_eq!(texts.len(), 2, "{texts:?}");
        assert!(texts[0].contains("127.0.1.1 on this host, which no other host can reach"), "{texts:?}");
        assert!(texts[1].starts_with("no such host cannot be resolved"), "{texts:?}");
    }
}
