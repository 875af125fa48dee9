//! Command lines. NULs separate the arguments, as in `/proc/PID/cmdline`. The first one is the program's name.

use belay_cli::console::Console;
use belay_cli::fuzzing::{belay_understands, clustat_prints, clusvcadm_asks_for};
use belay_proto::control::{MemberState, MemberStatus, Phase, ServiceStatus, Status};
use belay_proto::{Index, NodeId, NodeMode, OwnershipEpoch, ServiceState, Term, Timestamp};
use jiff::tz::TimeZone;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

/// A terminal without output.
pub(crate) fn console() -> Console {
    Console {
        out: Box::new(std::io::sink()),
        err: Box::new(std::io::sink()),
        input: Box::new(std::io::empty()),
        width: 80,
        terminal: true,
        stderr_is_terminal: true,
        colour: true,
        zone: TimeZone::UTC,
        now: || Timestamp(1_331_028_902_000),
        json: None,
    }
}

/// Parses a command line.
pub(crate) fn read(bytes: &[u8]) {
    let arguments: Vec<OsString> =
        bytes.split(|byte| *byte == 0).map(|word| OsString::from_vec(word.to_vec())).collect();
    let words: Vec<String> = arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let status = status();
    if let Some(request) = clusvcadm_asks_for(&status, &words, &mut console()) {
        let known = request.service().is_none_or(|service| service.as_str().contains(':'));
        assert!(known, "{request:?} is about a service with a full name");
    }
    let printed = clustat_prints(&status, &words, &mut console());
    assert!(printed.is_ok(), "what is printed into nothing is printed");
    let _ = belay_understands(&arguments);
}

fn status() -> Status {
    let member = |id, name: &str| MemberStatus {
        id: NodeId(id),
        name: name.to_owned(),
        online: id == 1,
        local: id == 1,
        configured: true,
        state: if id == 1 { MemberState::Online } else { MemberState::Lost },
        mode: NodeMode::Active,
        since: Some(Timestamp(1_331_028_902_000)),
        detail: String::new(),
        fenced: None,
        unprotected: Some("it was never fenced so far".into()),
        agent_output: Vec::new(),
        memory_mib: Some(64_000),
        used_mib: 4096,
        needed_for_quorum: false,
        heartbeat: None,
        unmanaged_vms: Vec::new(),
    };
    let service = |name: &str| ServiceStatus {
        name: name.parse().unwrap(),
        state: ServiceState::Started,
        frozen: true,
        partial: false,
        owner: Some(NodeId(1)),
        serving: None,
        ran_on: None,
        last_owner: Some(NodeId(2)),
        restarts: 1,
        crashes: None,
        transition: Some(Timestamp(1_331_028_902_000)),
        epoch: OwnershipEpoch(3),
        waiting: None,
        copies: Vec::new(),
        guarded: None,
        paused: false,
        home: None,
        migration: None,
    };
    Status {
        cluster: "c".into(),
        config_version: 1,
        node: NodeId(1),
        phase: Phase::Working,
        quorate: true,
        term: Term(1),
        index: Index(9),
        committed: Index(9),
        time: Timestamp(1_331_028_902_000),
        age_ms: 0,
        locked: false,
        disarmed: None,
        members: vec![member(1, "node1.example.com"), member(2, "node2.example.com"), member(3, "ö€😀")],
        services: vec![service("vm:web1"), service("vm:db")],
        quorum_device: None,
        witnesses: Vec::new(),
        forecast: None,
        alarms: Vec::new(),
        alarm_details: Vec::new(),
        rights: belay_proto::control::Rights::default(),
        balance: None,
        patch: None,
    }
}
