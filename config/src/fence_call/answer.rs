//! Interprets the exit status and the output of a fence agent. The texts come from `fencing.py`, the library of the
//! standard agents.

use belay_proto::fence_fault::DeviceFault;

/// What a program prints when it exits with 2 because it could not do its work. The rest of such a message often has
/// the word "off", because it quotes the script or lists its actions.
const FAILURES: [&str; 4] = ["Failed:", "syntax error", "Syntax error", "usage:"];

/// What `ipmitool -v` prints for a wrong password or user, with IPMI 2.0 and 1.5. And the HTTP statuses for that, as a verbose
/// `fence_redfish` logs them.
const REFUSALS: [&str; 6] = [
    "RAKP 2 HMAC is invalid",
    "unauthorized name",
    "Invalid user name",
    "Activate Session command failed",
    "HTTP/1.1\" 401 ",
    "HTTP/1.1\" 403 ",
];
/// A timeout, or an error of `ipmitool` before it has sent any credentials.
const NO_ANSWER: [&str; 3] = ["Connection timed out", "Get Auth Capabilities", "Could not open socket"];

/// What a device says about a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// The host has power, or access to its storage.
    On,
    /// It has none.
    Off,
}

/// The answer to the action `status`, or `None` if the agent has failed. `output` has both of its output streams.
///
/// Exit status 2 means "off", but a shell or Python also exits with 2 if it cannot run the agent. So the output must
/// say "off" too, as in `Status: OFF`. `console/src/commands.ts` has the same rule.
#[must_use]
pub fn power(exit_status: Option<i32>, output: &str) -> Option<Power> {
    let says_off = output.split(|c: char| !c.is_alphanumeric()).any(|word| word.eq_ignore_ascii_case("off"));
    match exit_status {
        Some(0) => Some(Power::On),
        Some(2) if says_off && !FAILURES.iter().any(|failure| output.contains(failure)) => Some(Power::Off),
        _ => None,
    }
}

/// Whether a successful `off` has found nothing to switch. Not every agent says so.
#[must_use]
pub fn was_already_off(output: &str) -> bool {
    output.contains("Success: Already OFF")
}

/// Classifies a failure by the agent's output, because agents exit with 1 for all failures.
#[must_use]
pub fn fault(output: &str) -> DeviceFault {
    let has = |texts: &[&str]| texts.iter().any(|text| output.contains(text));
    if has(&REFUSALS) {
        DeviceFault::Refused
    } else if has(&NO_ANSWER) {
        DeviceFault::Silent
    } else if has(&["Unable to connect/login", "Unable to obtain correct plug status"]) {
        DeviceFault::NoAccess
    } else if has(&["No route to host", "Network is unreachable", "Connection refused"]) {
        // Agents that use HTTP pass on the kernel's error.
        DeviceFault::Silent
    } else {
        DeviceFault::Other
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_off_only_if_the_exit_status_and_the_output_both_say_so() {
        for (exit_status, output, expected) in [
            (Some(0), "", Some(Power::On)),
            (Some(2), "Status: OFF\n", Some(Power::Off)),
            (Some(2), "outlet 3 is off", Some(Power::Off)),
            (Some(2), "", None),
            (Some(2), "cannot open the file offsets", None),
            (Some(2), "Failed: Unrecognised action 'off'", None),
            (Some(2), "fence_x: line 4: syntax error near unexpected token `)'\nfence_x: line 4: `off)'", None),
            (Some(2), "usage: fence_x {on,off,status}", None),
            (Some(1), "Status: OFF", None),
            (None, "Status: OFF", None),
        ] {
            assert_eq!(power(exit_status, output), expected, "{exit_status:?} {output}");
        }
    }
}
