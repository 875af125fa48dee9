//! The steps of `docs/how-to/disaster-recovery.md`.

use crate::hosts::{CONF, Hosts};
use std::fs;

#[test]
fn a_remaining_host_begins_again_without_those_that_never_return() {
    let conf = CONF.replace("  <cman two_node=\"1\" expected_votes=\"1\"/>\n", "").replace(" path=\"/nowhere\"", "");
    let mut hosts = Hosts::with(&conf);
    let state = hosts.kept(1, "../").canonicalize().unwrap();
    let file = state.join("web1.xml");
    fs::write(&file, "<domain><name>web1</name><uuid>583d972e-e37c-4508-bda4-e8b301ac51a8</uuid></domain>").unwrap();
    assert_eq!(hosts.run(1, &format!("belay vm define web1 {} --yes", file.display())).status, 0);
    hosts.kill(2);
    hosts.until("the loss of the quorum", || hosts.run(1, "belay status").out.contains("NOT quorate"));
    let backup = hosts.path(1, "backup");
    let said = hosts.run(1, &format!("belay backup {}", backup.display()));
    assert!(said.status == 237 && said.err.contains("no quorum"), "{said}");
    hosts.kill(1);

    for part in ["belay.db", "belay.db-wal", "belay.db-shm"] {
        fs::remove_file(state.join(part)).unwrap();
    }
    let remaining = conf.lines().filter(|line| !["node2", "b2", "<vm"].iter().any(|word| line.contains(word)));
    hosts.write(1, &remaining.collect::<Vec<_>>().join("\n").replace("version=\"1\">", "version=\"2\">"));
    hosts.boot(1, "boot1");
    hosts.until("the host to be quorate alone", || {
        hosts.run(1, "belay status").out.contains("quorate, 1 of 1 members online")
    });
    let said = hosts.run(1, &format!("belay restore {} --ignore-old-hosts --yes", backup.display()));
    assert!(hosts.run(1, "belay vm show web1").out.contains("583d972e"), "{said}");
}
