//! Describes the failures of fence devices. The raw output of a fence agent goes into a separate event, so that it
//! appears only in `belay why` and in the full history.

use super::Context;
use crate::state::journal::node_event;
use belay_proto::NodeId;
use belay_proto::entry::DeviceProblem;
use belay_proto::fence_fault::{DeviceFault, MethodFault};
use belay_proto::history::{EventId, EventName};

/// Describes why each method of a host failed, for example `its BMC (192.0.2.112) does not answer`.
pub(crate) fn describe(context: &Context, node: NodeId, faults: &[MethodFault]) -> String {
    let of_method = |fault: &MethodFault| match fault {
        MethodFault::Device { device, fault } => describe_device(context, node, device, *fault),
        MethodFault::Unusable { why } => format!("Belay cannot use {why}"),
    };
    let mut parts: Vec<String> = faults.iter().map(of_method).collect();
    parts.dedup();
    parts.join(", and ")
}

/// Describes a problem that the periodic check of a device has found.
pub(crate) fn describe_problem(context: &Context, problem: &DeviceProblem) -> String {
    match problem.fault {
        Some(fault) => describe_device(context, problem.node, &problem.device, fault),
        None => problem.reason.clone(),
    }
}

fn describe_device(context: &Context, node: NodeId, name: &str, fault: DeviceFault) -> String {
    let config = context.cluster().filter(|config| !config.hides_fence_devices());
    let device = config.and_then(|config| config.fence_devices.get(name));
    let methods = context.host(node).into_iter().flat_map(|host| &host.methods);
    let used = methods.flat_map(|method| &method.devices).find(|used| used.fence_device == name);
    let address = device.zip(used).and_then(|(device, used)| device.parameter(used, "ip"));
    let subject = match address {
        Some(address) if device.is_some_and(|device| device.known().is_bmc()) => format!("its BMC ({address})"),
        Some(address) => format!("its fence device {name} ({address})"),
        None => format!("its fence device {name}"),
    };
    match fault {
        DeviceFault::Silent => format!("{subject} does not answer"),
        DeviceFault::NoAccess => format!("{subject} refuses the login, has no such plug, or cannot be reached"),
        DeviceFault::Refused => format!("{subject} refuses the login"),
        DeviceFault::Other => format!("{subject} fails"),
    }
}

/// Records the agents' output as a separate event, with the failure as its cause.
pub(super) fn note_output(context: &mut Context, node: NodeId, output: &str, failure: EventId) {
    context.note(node_event(EventName::AgentOutput, node, output), Some(failure));
}

/// Formats a count as `once` or `2 times`.
pub(crate) fn times(count: u32) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}
