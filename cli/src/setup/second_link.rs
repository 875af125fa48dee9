//! Proposes a second corosync link at the end of an interactive `belay join`, if all hosts share another network.

use super::options::HostArgs;
use super::watchdog::is_undecided;
use crate::shared::config::change::{ActiveConfig, apply_anew_quietly};
use crate::shared::console::{Console, Failure, confirmed};
use crate::shared::second_link::SecondLink;
use crate::shared::simulation;
use std::path::Path;

/// The question belongs to the decision about the watchdog, so later hosts do not repeat it once that is made.
pub(super) fn propose(socket: &Path, options: &HostArgs, console: &mut Console) -> Result<(), Failure> {
    if !options.is_attended(console) || !is_undecided(&ActiveConfig::ask(socket)?.cluster) {
        return Ok(());
    }
    let Some(link) = SecondLink::find(&simulation::copy(socket)?) else { return Ok(()) };
    console.print_now(&format!(
        "All hosts are also in the network {link}.\n\
         If that has its own switch, a second corosync link there keeps the cluster working\n\
         while one switch is down.\n"
    ))?;
    if !confirmed("Add that link?", console)? {
        return Ok(());
    }
    match apply_anew_quietly(socket, |active| active.edited(&link.edits()), console) {
        Ok(()) => console.print("corosync has a second link. To check it: corosync-cfgtool -s\n\n"),
        // This host is a member all the same, and the question about the watchdog must still be asked.
        Err(failure) => {
            console.print_error(&format!("warning: the second link was not added: {}", failure.cause()));
            Ok(())
        }
    }
}
