//! Checks that the quorum device votes for this host. While both hosts are up, nothing else shows that its vote is
//! missing. Also checks that no other device is in the way of the witness's vote.

use super::examined::{Host, confirm_after_delay};
use belay_config::corosync::DEVICE_MODEL;
use belay_proto::check::{Finding, FindingKind};

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    let configured = || host.output(&["corosync-cmapctl", "-g", "quorum.device.net.host"]);
    let look = || evaluate(&configured()?, &host.output(&["corosync-quorumtool", "-s"])?);
    confirm_after_delay(|| Vec::from_iter(look().or_else(|| former_device(host))))
}

/// Corosync accepts only one device, and `corosync-qdevice` stays registered after a reload that has replaced it.
fn former_device(host: &Host) -> Option<Finding> {
    let model = host.output(&["corosync-cmapctl", "-g", "quorum.device.model"])?;
    let is_in_the_way = model.split_whitespace().last() == Some(DEVICE_MODEL)
        && host.output(&["systemctl", "is-active", "corosync-qdevice"]).is_some();
    let text = "corosync-qdevice is running, so corosync would refuse the witness's vote; run: systemctl disable --now \
                corosync-qdevice";
    is_in_the_way.then(|| Finding::new(FindingKind::QuorumDevice, text.to_owned()))
}

/// Parses the output of `corosync-quorumtool`, which shows for each host whether its quorum device is alive (`A`) and
/// votes (`V`).
fn evaluate(configured: &str, status: &str) -> Option<Finding> {
    let device = configured.split_once(" = ")?.1.trim();
    let own = status.lines().find(|line| line.trim_end().ends_with("(local)"))?;
    let votes = own.split_whitespace().any(|word| word.starts_with("A,V,"));
    let text = format!(
        "the quorum device on {device} gives it no vote, so it stops working when the other host fails: start \
         corosync-qdevice here and corosync-qnetd on {device}, and open TCP port 5403 there"
    );
    (!votes).then(|| Finding::new(FindingKind::QuorumDevice, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_device_without_a_vote_is_found() {
        let configured = "quorum.device.net.host (str) = arbiter\n";
        let status =
            |own: &str| format!("    Nodeid      Votes    Qdevice Name\n         1          1    {own} (local)\n");
        assert_eq!(evaluate(configured, &status("A,V,NMW node1")), None);
        for own in ["A,NV,NMW node1", "NA,NV,NMW node1", "NR node1", "node1"] {
            let found = evaluate(configured, &status(own)).unwrap();
            assert!(found.text.starts_with("the quorum device on arbiter gives it no vote"), "{found:?}");
        }
    }
}
