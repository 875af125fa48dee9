//! An administrator confirms that a host is off. A wrong confirmation destroys data, so the command
//! explains the risk and asks for something that users do not type by habit: the host's name, or the word of
//! `fence_ack_manual`.

use super::console::{Console, Failure};
use super::daemon::{ask, no_member};
use super::names::find_member;
use super::request::carry_out;
use super::submit::Timeouts;
use belay_proto::entry::ClusterRequest;
use std::path::Path;

/// What the administrator has to type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirms {
    /// Nothing: an option says that he is sure.
    Sure,
    /// The host's name.
    ByName,
    /// The word that `fence_ack_manual` has always asked for.
    Absolutely,
}

pub(crate) fn run(socket: &Path, node: &str, confirms: Confirms, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = ask(socket, console)?;
    let member = find_member(&status, node).map_err(|text| no_member(&text))?;
    if member.online {
        let text = format!("belay: {} is online: there is nothing to acknowledge", member.name);
        return Err(Failure::new(1, text));
    }
    if confirms != Confirms::Sure {
        let (question, expected) = match confirms {
            Confirms::Absolutely => ("Continue [NO/absolutely]?", "absolutely"),
            _ => ("To go on, type the name of the host:", member.name.as_str()),
        };
        console.print_now(&format!(
            "About to override fencing for {}.\n\
             The cluster starts its VMs elsewhere at once. If they still run there, their disks are\n\
             destroyed: go and see that the host is off, or cut from its storage, before you\n\
             go on.\n\n\
             {question} ",
            member.name
        ))?;
        let mut answer = String::new();
        console.input.read_line(&mut answer)?;
        if !answer.trim().eq_ignore_ascii_case(expected) {
            console.print("Aborted.\n")?;
            return Ok(1);
        }
    }
    let request = ClusterRequest::AcknowledgeFence { node: member.id };
    carry_out(client, socket, request.into(), Timeouts::from_environment(), &status, console)
}
