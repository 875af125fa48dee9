use super::*;
use belay_config::model::{Policy, Service, ServiceKind, Vm};
use belay_engine::work::ServiceWork;
use belay_proto::Index;
use belay_system::program::Program;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::time::SystemTime;
use tempfile::TempDir;

const NOW: Timestamp = Timestamp(1_000_000);
const PATIENCE: Duration = Duration::from_secs(600);

/// The scripts run in the returned folder.
fn with(scripts: &[(&str, u32, &str)]) -> (AfterFencing, TempDir) {
    let top = tempfile::tempdir().unwrap();
    let [folder, nfs_expire, failures] = ["fenced.d", "nfs-expire", "failures"].map(|name| top.path().join(name));
    fs::create_dir(&folder).unwrap();
    fs::set_permissions(&folder, PermissionsExt::from_mode(0o755)).unwrap();
    for (name, mode, script) in scripts {
        // If this process wrote the file, a fork in another test could keep it open, and running it would fail with
        // ETXTBSY.
        let text = format!("#!/bin/sh\ncd {}\n{script}\n", top.path().display());
        Program::new("tee", PATIENCE).arg(folder.join(name)).input(text).run().unwrap();
        fs::set_permissions(folder.join(name), PermissionsExt::from_mode(*mode)).unwrap();
    }
    (AfterFencing::new(Programs { folder, nfs_expire, failures, limit: PATIENCE }), top)
}

fn node2(proven_at: Timestamp) -> FencedHost {
    let addresses = ["192.0.2.222", "2001:db8::2"].map(|it| it.parse().unwrap()).into();
    FencedHost { node: NodeId(2), name: "node2".into(), addresses, proven_at, nfs: [].into() }
}

fn work(kind: fn(ServiceWork) -> WorkKind, vm: &str) -> Work {
    let service = Service { policy: Policy::default(), kind: ServiceKind::Vm(Vm::default()) };
    let (name, epoch, local_state) = (ServiceName::vm(vm).unwrap(), OwnershipEpoch(1), Default::default());
    Work { decided: Index(1), what: kind(ServiceWork { name, epoch, service, definition: None, local_state }) }
}

fn assign(gate: &mut AfterFencing, proven_at: Option<Timestamp>, work: &[Work]) -> Vec<Work> {
    let fenced = Arc::new(Vec::from_iter(proven_at.map(node2)));
    gate.assign(Assignments { work: work.to_vec().into(), fenced, ..Assignments::default() }, NOW);
    gate.hand_out().work.to_vec()
}

fn set_deadline(gate: &mut AfterFencing, after: Duration) {
    gate.awaited.values_mut().for_each(|until| *until = Instant::now() + after);
}

#[tokio::test]
async fn only_new_starts_wait_and_programs_run_once_for_each_fencing() {
    let (mut gate, top) = with(&[("note", 0o755, "echo \"$@\" >>calls"), ("README", 0o644, "exit 1")]);
    let all = [work(WorkKind::Start, "begun"), work(WorkKind::Stop, "other"), work(WorkKind::Start, "new")];
    for proven_at in [NOW - Span::seconds(1), NOW] {
        assign(&mut gate, None, &all[..1]);
        assert_eq!(assign(&mut gate, Some(proven_at), &all), all[..2]);
        set_deadline(&mut gate, PATIENCE);
        assert!(!gate.next().await);
        assert_eq!(assign(&mut gate, Some(proven_at), &all), all);
    }
    assert_eq!(fs::read_to_string(top.path().join("calls")).unwrap(), "node2 192.0.2.222 2001:db8::2\n".repeat(2));
}

#[tokio::test]
async fn nothing_runs_for_an_old_fencing() {
    let (mut gate, _top) = with(&[("fail", 0o755, "exit 1")]);
    let start = [work(WorkKind::Start, "new")];
    assert_eq!(assign(&mut gate, Some(NOW - Span::seconds(31)), &start), start);
}

#[tokio::test]
async fn starts_go_on_at_the_deadline_and_a_later_failure_is_recorded() {
    let slow = "while [ -e fenced.d/slow ] && [ ! -e go ]; do sleep 0.05; done; echo refused >&2; exit 3";
    let (mut gate, top) = with(&[("slow", 0o755, slow), ("unsafe", 0o777, "")]);
    let start = [work(WorkKind::Start, "new")];
    assert_eq!(assign(&mut gate, Some(NOW), &start), []);
    set_deadline(&mut gate, Duration::ZERO);
    assert!(!gate.next().await);
    assert_eq!(*gate.hand_out().work, start);
    fs::write(top.path().join("go"), "").unwrap();
    assert!(gate.next().await);
    let failures = fs::read_to_string(&gate.programs.failures).unwrap();
    assert!(failures.contains("slow failed (exit status: 3): refused\n"), "{failures}");
    assert!(failures.contains("unsafe is not run"), "{failures}");
}

#[test]
fn a_program_that_hangs_is_killed_and_recorded() {
    let (gate, _top) = with(&[("hang", 0o755, "sleep 100000")]);
    let programs = Programs { limit: Duration::from_millis(10), ..gate.programs };
    assert!(programs.run(&node2(NOW), false));
    assert!(fs::read_to_string(programs.failures).unwrap().contains("hang did not end within"));
}

#[test]
fn nfs_expire_spares_other_hosts_and_a_host_that_is_back() {
    let folder = tempfile::tempdir().unwrap();
    // The young client's timestamp is in the future, so that it stays young on a slow machine.
    let (old, young) = (SystemTime::now() - Duration::from_secs(65), SystemTime::now() + PATIENCE);
    let clients = [
        ("192.0.2.2:815", old, "seconds from last renew: 3", true),
        ("[2001:db8::2]:815", old, "", true),
        ("192.0.2.22:815", old, "seconds from last renew: 3", false),
        ("192.0.2.2:816", young, "seconds from last renew: 3", false),
        ("192.0.2.2:817", old, "seconds from last renew: 0", false),
    ];
    for (address, made, renewal, _) in clients {
        let info = folder.path().join(address).join("info");
        fs::create_dir(info.parent().unwrap()).unwrap();
        fs::write(&info, format!("address: \"{address}\"\n{renewal}\ncallback address: 192.0.2.2:0\n")).unwrap();
        File::open(info).unwrap().set_modified(made).unwrap();
    }
    let accepts = |command: &str| {
        let script = Program::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/nfs-expire"), PATIENCE);
        let script = script.env("BELAY_NFS_CLIENTS", folder.path()).env("SSH_ORIGINAL_COMMAND", command);
        script.run().unwrap().status.success()
    };
    assert!(!accepts("true node2 192.0.2.22") && !accepts("nfs-expire") && !accepts("nfs-expire --on"));
    assert!(accepts("nfs-expire node2 192.0.2.2 2001:db8::2 *"));
    for (address, _, _, expires) in clients {
        let written = fs::read_to_string(folder.path().join(address).join("ctl")).ok();
        assert_eq!(written.as_deref(), expires.then_some("expire\n"), "{address}");
    }
}

#[tokio::test]
async fn only_vms_wait_for_an_nfs_server() {
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = std::sync::Mutex::new(released);
    let (identity, operations) = crate::nfs::tests::serve(move |_| released.lock().unwrap().recv().map_or(0, |()| 0));
    let (mut gate, _top) = with(&[]);
    let mut service = work(WorkKind::Start, "nas");
    if let WorkKind::Start(start) = &mut service.what {
        start.name = "service:nas".parse().unwrap();
    }
    let all = vec![service, work(WorkKind::Start, "web")];
    let fenced = Arc::new(vec![FencedHost { nfs: [identity].into(), ..node2(NOW) }]);
    gate.assign(Assignments { work: all.clone().into(), fenced, ..Assignments::default() }, NOW);
    gate.awaited.retain(|job, _| matches!(job, Job::Announcement(_)));
    assert_eq!(*gate.hand_out().work, all[..1]);
    assert_eq!(operations.recv().unwrap(), crate::nfs::tests::EXCHANGE_ID);
    drop(release);
    while !gate.awaited.is_empty() {
        gate.next().await;
    }
    assert_eq!(*gate.hand_out().work, all);
}
