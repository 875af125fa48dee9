//! Finds units and scripts of a service that are running on this host although Belay has not started them, as can
//! happen after a boot, a package upgrade or logrotate.

use crate::agent::Agent;
use crate::host::program::Runner;
use crate::host::wait;
use crate::parts::{Part, is_on_mount_of};
use crate::status::UnmanagedProgram;
use belay_proto::tree::{ResourceGroup, ResourceKind};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The shortest and the longest pause between two searches.
const PAUSE_MIN: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The pause is this many times as long as the last search took, so that searching takes about 2 % of the time even
/// with hundreds of services.
const PAUSE_FACTOR: u32 = 50;
/// The delay of the search after a change. A tool that has stopped a program behind Belay's back usually starts it
/// again within this time.
const AFTER_A_CHANGE: Duration = Duration::from_secs(3);
/// The timeout for probing one resource.
const WITHIN: Duration = Duration::from_secs(10);

/// Starts the thread that searches periodically, and also after a `Watch` or after a service has left this host.
pub(crate) fn follow(agent: &Arc<Agent>) {
    let agent = agent.clone();
    std::thread::spawn(move || {
        let mut pause = PAUSE_MIN;
        loop {
            if wait(&[agent.programs_changed.as_fd()], Some(Instant::now() + pause)).is_some() {
                std::thread::sleep(AFTER_A_CHANGE);
                agent.programs_changed.clear();
            }
            let began = Instant::now();
            for name in agent.status.names() {
                let tree = agent.status.watched_and_absent(&name);
                agent.status.set_unmanaged_program(&name, tree.and_then(|tree| find(&agent, &tree)));
            }
            pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        }
    });
}

/// Finds a program of the resource group that is running although the agent has not started it for any service. Prefers
/// one that is certainly running.
pub(crate) fn find(agent: &Agent, tree: &ResourceGroup) -> Option<UnmanagedProgram> {
    let is_unmanaged = |part: &Part| agent.status.parts_with_identity(&part.identity()).is_empty();
    let found = tree.resources.iter().filter_map(|resource| {
        let can_be_asked = match &resource.kind {
            // Never run a script from a file system of the service. While that is not mounted, the path could be any
            // file.
            ResourceKind::Script { file } => !resource.checks.is_empty() && !is_on_mount_of(&tree.resources, file),
            kind => matches!(kind, ResourceKind::Units { .. }),
        };
        let runner = Runner::new(&agent.folder, &format!("unmanaged {}", resource.id), WITHIN);
        if !can_be_asked || runner.ensure_nothing_stuck().is_err() {
            return None;
        }
        Part::all_of("", resource, &runner).ok()?.into_iter().filter(is_unmanaged).find_map(|part| {
            let text = part.describe_if_unmanaged(&runner)?;
            let is_certain = !matches!(&part, Part::Script(script) if !script.is_truthful());
            // Check again, because the agent may have started the program for a service meanwhile.
            is_unmanaged(&part).then_some(UnmanagedProgram { text, is_certain })
        })
    });
    found.min_by_key(|it| !it.is_certain)
}
