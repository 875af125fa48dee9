//! `dlm-fence`: the program that `dlm_controld` runs to fence a host (`fence_all` in `/etc/dlm/dlm.conf`).
//!
//! It fences nothing itself. It waits for Belay, and succeeds once the host is proven down.
//!
//! `dlm_controld` writes `key=value` lines to the standard input: `node` is the host's id, and `fail_time` is the Unix
//! time at which it failed. If the program fails, `dlm_controld` runs it again.
//!
//! `drbd-fence-peer` runs it too. DRBD knows only the hostname of its peer, which it passes as `host`.

use crate::shared::client::{Client, status_at};
use crate::shared::console::{Console, Failure};
use crate::shared::submit::{Submitted, Timeouts, submit};
use belay_proto::entry::ClusterRequest;
use belay_proto::text::clean;
use belay_proto::{Code, NodeId, Span};
use std::path::Path;
use std::time::Duration;

/// The delay before exiting with a failure. `dlm_controld` retries at once, which would otherwise be a busy loop.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) fn run(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let result = wait_for_proof(socket, console);
    if result.is_err() {
        std::thread::sleep(PAUSE);
    }
    result
}

fn wait_for_proof(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let failed = |text: String| Failure::new(1, format!("dlm-fence: {text}"));
    let mut input = String::new();
    console.input.read_to_string(&mut input)?;
    let now = (console.now)().seconds();
    if let Some(host) = input.strip_prefix("host=").map(str::trim) {
        let status = status_at(socket).map_err(|error| failed(error.to_string()))?;
        let members = Vec::from_iter(status.members.iter().map(|member| (member.name.as_str(), member.id)));
        let node =
            with_hostname(&members, host).ok_or_else(|| failed(format!("no member is named {}", clean(host))))?;
        input = format!("node={}", node.0);
    }
    let (node, failed_ago) = victim(&input, now).ok_or_else(|| {
        failed(
            "no 'node=NUMBER' on the standard input; dlm_controld runs this program, see /etc/dlm/dlm.conf".to_owned(),
        )
    })?;
    let client = Client::connect(socket).map_err(|error| failed(error.to_string()))?;
    let request = ClusterRequest::AwaitDown { node, failed_ago }.into();
    match submit(client, socket, request, Timeouts::from_environment(), console) {
        Ok(Submitted::Verdict(verdict)) if verdict.code == Code::Success => Ok(0),
        Ok(Submitted::Verdict(verdict)) => Err(failed(format!("{}: {}", verdict.code, verdict.reason))),
        Ok(Submitted::TimedOut(_)) => Err(failed("no answer".to_owned())),
        Err(error) => Err(failed(error.to_string())),
    }
}

/// The member with this name or, failing that, the only one whose name differs from it by a domain.
fn with_hostname(members: &[(&str, NodeId)], host: &str) -> Option<NodeId> {
    let extends = |long: &str, short: &str| long.strip_prefix(short).is_some_and(|domain| domain.starts_with('.'));
    let similar = Vec::from_iter(members.iter().filter(|(name, _)| extends(name, host) || extends(host, name)));
    let only = if let [only] = similar[..] { Some(only) } else { None };
    members.iter().find(|(name, _)| *name == host).or(only).map(|(_, id)| *id)
}

/// Parses the host to fence, and how long ago it failed. Without a `fail_time`, it is assumed to have failed just now.
fn victim(input: &str, now: u64) -> Option<(NodeId, Span)> {
    let value = |key: &str| {
        let pairs = input.lines().filter_map(|line| line.split_once('='));
        pairs
            .filter(|(known, _)| known.trim() == key)
            .filter_map(|(_, value)| value.trim().parse::<u64>().ok())
            .next_back()
    };
    let node = value("node").and_then(|node| u32::try_from(node).ok())?;
    let fail_time = value("fail_time").filter(|at| *at > 0).unwrap_or(now);
    Some((NodeId(node), Span::seconds(now.saturating_sub(fail_time))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostname_finds_its_member_with_or_without_a_domain() {
        let members = [("a", NodeId(1)), ("b.x", NodeId(2)), ("c.x", NodeId(3)), ("c.y", NodeId(4))];
        let found =
            ["a", "a.x", "b", "c.y", "c", "b.y", "ab", ""].map(|host| with_hostname(&members, host).map(|id| id.0));
        assert_eq!(found, [Some(1), Some(1), Some(2), Some(4), None, None, None, None]);
    }

    #[test]
    fn the_victim_is_read_from_key_value_lines() {
        assert_eq!(victim("node=3\nfail_time=95\n", 100), Some((NodeId(3), Span::seconds(5))));
        assert_eq!(victim("agent=x\n node = 3 \n", 100), Some((NodeId(3), Span::ZERO)));
        assert_eq!(victim("node=3\nfail_time=0\n", 100), Some((NodeId(3), Span::ZERO)));
        assert_eq!(victim("node=3\nfail_time=101\n", 100), Some((NodeId(3), Span::ZERO)));
        assert_eq!(victim("", 100), None);
        assert_eq!(victim("node=-1", 100), None);
    }
}
