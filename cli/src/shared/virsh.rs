//! Runs `virsh` against the libvirt of this host or of another one.

use super::console::Failure;
use belay_system::program::Program;
use std::time::Duration;

const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

pub(crate) const LOCAL_URI: &str = "qemu:///system";

/// Returns what the command has printed. `host` names the host in an error.
pub(crate) fn virsh(
    host: &str,
    uri: &str,
    words: &[&str],
    prepare: impl FnOnce(Program) -> Program,
) -> Result<String, Failure> {
    virsh_within(ANSWERS_WITHIN, host, uri, words, prepare)
}

/// The same with another time limit.
pub(crate) fn virsh_within(
    limit: Duration,
    host: &str,
    uri: &str,
    words: &[&str],
    prepare: impl FnOnce(Program) -> Program,
) -> Result<String, Failure> {
    let program = Program::new("virsh", limit).args(["--quiet", "--connect", uri]).args(words);
    let ended = prepare(program).run().map_err(|error| Failure::of(format!("libvirt on {host} ({uri}): {error}")))?;
    let said = ended.stderr.lines().rfind(|line| !line.is_empty()).unwrap_or_default().trim_start_matches("error: ");
    if ended.status.success() {
        Ok(ended.stdout)
    } else {
        Err(Failure::of(format!("libvirt on {host} ({uri}): {said}")))
    }
}
