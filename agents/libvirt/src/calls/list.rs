//! `list`: the running domains, from libvirt and the process table. When libvirt does not answer, the list comes from
//! the process table alone, so a hung libvirt neither blocks a list nor makes a domain look stopped.

use super::context::Context;
use super::switches;
use crate::dispatcher::OpenCall;
use belay_proto::agent::{Answer, Domain, DomainState, Fault, FaultKind};
use std::sync::Arc;
use std::time::Duration;

/// How long libvirt may take to answer a list, unless the call's deadline is earlier. If its last list was slow, it
/// gets twice that time instead, or a busy libvirt would always appear unresponsive.
const LIST_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn list(context: &Context, open_call: &Arc<OpenCall>) -> Result<Answer, Fault> {
    context.link.hardware.read_huge_pages();
    let no_answer = |fault: &Fault| matches!(fault.kind, FaultKind::Unreachable | FaultKind::Deadline);
    let domains = match from_libvirt(context, open_call) {
        Err(fault) if context.domains.sees_processes() && no_answer(&fault) => context.domains.scan_processes(),
        listed => listed?,
    };
    for domain in &domains {
        if let (DomainState::Alive, Some(pid)) = (domain.state, domain.pid) {
            switches::note_without_libvirt(context, &domain.name, pid);
        }
    }
    Ok(Answer::Domains(domains))
}

fn from_libvirt(context: &Context, open_call: &Arc<OpenCall>) -> Result<Vec<Domain>, Fault> {
    let connection = context.link.connection(open_call.left())?;
    // Leave part of the time until the deadline for the fallback to the process table.
    let timeout =
        LIST_WITHIN.min(open_call.left() / 2).max((context.lister.last_took() * 2).min(open_call.left() * 4 / 5));
    let at_most = if context.domains.sees_processes() { timeout } else { open_call.left() };
    let Some(listed) = context.lister.list(&context.link, &connection, at_most) else {
        context.link.set_silent(&connection, true);
        let message = "libvirt does not answer, so the state of its domains is unknown".to_owned();
        return Err(Fault { kind: FaultKind::Deadline, message });
    };
    let (rows, asked) = listed.map_err(|error| context.fault(&connection, &error))?;
    Ok(context.domains.reconcile(&rows, asked, true))
}
