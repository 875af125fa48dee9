//! Finds *unmanaged* claims: addresses and mounts of a service that exist on this host, although the agent has not
//! started them for it.
//!
//! The same scan checks whether the interfaces for its addresses have a link.

use crate::agent::Agent;
use crate::host::events::Topic;
use crate::host::program::Runner;
use crate::host::wait;
use crate::host_snapshot::HostSnapshot;
use belay_system::Waker;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

/// How long the search for a device may take.
const FIND_WITHIN: Duration = Duration::from_secs(5);

/// Starts the thread that rescans after each change of addresses or mounts.
pub(crate) fn follow(agent: &Arc<Agent>) -> io::Result<()> {
    let (agent, waker) = (agent.clone(), Arc::new(Waker::new()?));
    agent.events.listen(Topic::Network, &waker);
    agent.events.listen(Topic::Mounts, &waker);
    std::thread::spawn(move || {
        loop {
            wait(&[waker.as_fd()], None);
            waker.clear();
            scan(&agent, None);
            // Limit the rate, because many VMs or containers that start together cause a burst of events.
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    Ok(())
}

/// Updates `unmanaged` for one service or for all. Returns one of the unmanaged claims, if there are any.
pub(crate) fn scan(agent: &Agent, only: Option<&str>) -> Option<String> {
    let mut names = only.map_or_else(|| agent.status.names(), |name| vec![name.to_owned()]);
    let mut result = None;
    while !names.is_empty() {
        let (scan, claims) = agent.status.begin_scan(&names);
        let view = HostSnapshot::default();
        for (name, claims) in std::mem::take(&mut names).into_iter().zip(claims) {
            let own = agent.status.mountpoints(&name);
            let found = claims.iter().find_map(|claim| {
                let runner = Runner::new(&agent.folder, "survey", FIND_WITHIN);
                // If the search fails, the claim may be in use, so report the error in place of a finding.
                view.find(claim, &own, &runner).unwrap_or_else(Some)
            });
            let lacks_link = agent.status.watched(&name).is_some_and(|tree| view.lacks_link(&tree));
            if agent.status.end_scan(scan, &name, found.clone(), lacks_link) {
                result = result.or(found);
            } else {
                names.push(name);
            }
        }
    }
    result
}
