mod real_agents;
mod time_limits;

use super::*;
use belay_config::model::{Device, FenceDevice, Method};
use belay_engine::work::Work;
use belay_engine::work::{DeviceTarget, FenceWork, SwitchOnWork, WorkKind};
use belay_proto::Index;
use belay_proto::NodeId;
use belay_proto::entry::FenceOutcome;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Long, because the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(60);

/// A directory with a test's agents and the files that they write.
struct Agents(TempDir);

impl Agents {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    /// Writes an agent that saves its input to `NAME.in.N` and then runs the shell script `body` in this directory.
    fn add(&self, name: &str, body: &str) {
        let file = self.0.path().join(name);
        let dir = self.0.path().display();
        // A call for the metadata does not count as a run.
        let save = format!(
            "cat > {name}.in.$$; if grep -qx action=metadata {name}.in.$$; then rm {name}.in.$$; \
             cat {name}.metadata 2>/dev/null; exit 0; fi\n\
             echo $(( $(cat {name}.runs 2>/dev/null || echo 0) + 1 )) > {name}.runs\n\
             mv {name}.in.$$ {name}.in.$(cat {name}.runs)"
        );
        self.install(&file, &format!("#!/bin/sh\ncd {dir}\n{save}\n{body}\n"));
    }

    /// Writes a program with the help of another process. If this process wrote it, a child that another thread starts
    /// at the same time would inherit the open file, and the kernel runs no program that is open for writing.
    fn install(&self, file: &Path, text: &str) {
        let source = self.0.path().join("text");
        fs::write(&source, text).unwrap();
        let installed = std::process::Command::new("install").args(["-m", "755"]).arg(source).arg(file).status();
        assert!(installed.unwrap().success());
    }

    /// Writes metadata with this default action.
    fn set_default_action(&self, name: &str, action: &str) {
        let metadata = format!(
            "<?xml version=\"1.0\"?><resource-agent name=\"{name}\"><parameters><parameter name=\"action\">\
             <content type=\"string\" default=\"{action}\"/></parameter></parameters></resource-agent>\n"
        );
        fs::write(self.0.path().join(format!("{name}.metadata")), metadata).unwrap();
    }

    fn file(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.0.path().join(name)).ok()
    }

    /// Waits until an agent has written the file.
    async fn wait_for_file(&self, name: &str) -> String {
        for _ in 0..6000 {
            match self.file(name) {
                Some(text) if text.ends_with('\n') => return text,
                _ => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
        panic!("no agent wrote {name}");
    }

    fn runs(&self, name: &str) -> u32 {
        self.file(&format!("{name}.runs")).map_or(0, |n| n.trim().parse().unwrap())
    }

    fn settings(&self) -> FenceSettings {
        let mut path = OsString::from(self.0.path());
        path.push(":/usr/sbin:/usr/bin:/bin");
        FenceSettings { path: Some(path), ..FenceSettings::default() }
    }

    /// The executor with these settings, always quorate.
    fn executor(&self, settings: FenceSettings) -> (FenceExecutor, mpsc::UnboundedReceiver<EntryPayload>) {
        let (reports, outcomes) = mpsc::unbounded_channel();
        (FenceExecutor::spawn(settings, reports, Arc::new(|| true)), outcomes)
    }
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
}

/// A first attempt on node2. Each method is a list of agents, and each device has the name of its agent.
fn work(methods: &[&[&str]]) -> FenceWork {
    let device = |agent: &str| FenceDevice {
        name: agent.to_owned(),
        agent: agent.to_owned(),
        arguments: pairs(&[("ipaddr", "10.0.0.9"), ("login", "admin"), ("passwd", "hunter2")]),
    };
    let used = |agent: &&str| Device { fence_device: (*agent).to_owned(), arguments: pairs(&[("port", "2")]) };
    FenceWork {
        victim: NodeId(2),
        victim_name: "node2".to_owned(),
        attempt: 1,
        may_be_off: false,
        only_ask: false,
        head_start: None,
        watchdog: None,
        checks: Default::default(),
        methods: (1..)
            .zip(methods)
            .map(|(n, agents)| Method { name: format!("m{n}"), devices: agents.iter().map(used).collect() })
            .collect(),
        devices: methods.iter().flat_map(|agents| agents.iter()).map(|a| ((*a).to_owned(), device(a))).collect(),
    }
}

fn list(works: &[FenceWork]) -> Assignments {
    let work =
        works.iter().map(|w| Work { decided: Index(1), what: WorkKind::Fence(w.clone()) }).collect::<Vec<_>>().into();
    Assignments { work, ..Assignments::default() }
}

fn limit(time_limit: Duration) -> fence::Settings {
    fence::Settings { time_limit, ..Default::default() }
}

async fn next(outcomes: &mut mpsc::UnboundedReceiver<EntryPayload>) -> (NodeId, u32, FenceOutcome) {
    loop {
        match tokio::time::timeout(PATIENCE, outcomes.recv()).await {
            Ok(Some(EntryPayload::SignOfLife { .. })) => {}
            Ok(Some(EntryPayload::FenceOutcome { victim, attempt, outcome })) => return (victim, attempt, outcome),
            other => panic!("no outcome: {other:?}"),
        }
    }
}

/// Runs one attempt and returns its outcome.
async fn outcome(agents: &Agents, work: FenceWork) -> FenceOutcome {
    outcome_with(agents, agents.settings(), work).await
}

async fn outcome_with(agents: &Agents, settings: FenceSettings, work: FenceWork) -> FenceOutcome {
    let (executor, mut outcomes) = agents.executor(settings);
    executor.assign(&list(&[work]));
    next(&mut outcomes).await.2
}

fn confirmed(method: &str) -> FenceOutcome {
    confirmed_and_on(method, &[])
}

/// A confirmed fencing, after which these devices of the method can switch the victim on again.
fn confirmed_and_on(method: &str, on: &[u32]) -> FenceOutcome {
    FenceOutcome::Confirmed { method: method.to_owned(), switch_on: on.to_vec() }
}

/// The work to switch the victim on again with all devices of the first method.
fn switch_on_work(work: &FenceWork) -> Assignments {
    let FenceWork { victim, victim_name, attempt, mut methods, devices, .. } = work.clone();
    let uses = methods.remove(0).devices;
    let on = SwitchOnWork { victim, victim_name, attempt: attempt + 1, uses, devices };
    Assignments {
        work: vec![Work { decided: Index(2), what: WorkKind::SwitchOn(on) }].into(),
        ..Assignments::default()
    }
}

fn reason(outcome: FenceOutcome) -> String {
    match outcome {
        FenceOutcome::Failed { reason, .. } => reason,
        other => panic!("{other:?}"),
    }
}

fn alive(pid: &str) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
    !stat.is_empty() && !stat.contains(") Z ")
}

async fn wait_for_end(pid: &str) {
    let started = Instant::now();
    while alive(pid) {
        assert!(started.elapsed() < PATIENCE, "process {pid} still runs");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn an_agent_gets_its_parameters_on_standard_input_and_no_arguments() {
    let agents = Agents::new();
    agents.add("fence_a", "echo $# > args; tr '\\0' '\\n' < /proc/$$/cmdline > cmdline; env > env");
    assert_eq!(outcome(&agents, work(&[&["fence_a"]])).await, confirmed("m1"));
    insta::assert_snapshot!(agents.file("fence_a.in.1").unwrap(), @r"
    port=2
    nodename=node2
    ipaddr=10.0.0.9
    login=admin
    passwd=hunter2
    ");
    assert_eq!(agents.file("args").unwrap(), "0\n");
    for file in ["cmdline", "env"] {
        assert!(!agents.file(file).unwrap().contains("hunter2"), "the password is in its {file}");
    }
}

#[tokio::test]
#[ignore = "needs the package fence-agents"]
async fn a_standard_agent_has_no_complaint_about_its_parameters() {
    let agents = Agents::new();
    // The last action takes precedence, so the agent does not contact its device.
    agents.add("fence_a", "(cat fence_a.in.1; echo action=metadata) | fence_ipmilan > metadata 2> warnings");
    assert_eq!(outcome(&agents, work(&[&["fence_a"]])).await, confirmed("m1"));
    assert!(agents.file("metadata").unwrap().contains("<resource-agent"));
    let warnings = agents.file("warnings").unwrap();
    assert!(!warnings.contains("Ignoring"), "{warnings}");
}

#[tokio::test]
async fn a_method_runs_its_devices_in_order_and_succeeds_when_all_do() {
    let agents = Agents::new();
    agents.add("fence_psu1", "echo 1 >> order");
    agents.add("fence_psu2", "echo 2 >> order");
    assert_eq!(outcome(&agents, work(&[&["fence_psu1", "fence_psu2"]])).await, confirmed("m1"));
    assert_eq!(agents.file("order").unwrap(), "1\n2\n");
}

/// An agent that knows the state of its outlet, as the fence agents of Linux do.
const OUTLET: &str = "case $(grep action= $0.in.$(cat $0.runs)) in *status) echo Status: $(cat $0.state); \
                      grep -q ON $0.state || exit 2;; *) echo OFF > $0.state; echo off >> switched;; esac";

#[tokio::test]
async fn a_host_that_is_off_already_is_not_switched_off() {
    let agents = Agents::new();
    for (first, second, expected, switched) in [
        ("OFF", "OFF", FenceOutcome::FoundOff { method: "m1".to_owned() }, None),
        ("OFF", "ON", confirmed("m1"), Some("off\n")),
    ] {
        agents.add("fence_psu1", OUTLET);
        agents.add("fence_psu2", OUTLET);
        fs::write(agents.0.path().join("fence_psu1.state"), first).unwrap();
        fs::write(agents.0.path().join("fence_psu2.state"), second).unwrap();
        let work = FenceWork { may_be_off: true, ..work(&[&["fence_psu1", "fence_psu2"]]) };
        assert_eq!(outcome(&agents, work).await, expected);
        assert_eq!(agents.file("switched").as_deref(), switched);
    }
}

#[tokio::test]
async fn an_agent_that_cannot_run_does_not_say_that_the_host_is_off() {
    let agents = Agents::new();
    agents.add("fence_broken", "echo 'cannot open the file' >&2; exit 2");
    let work = FenceWork { may_be_off: true, ..work(&[&["fence_broken"]]) };
    assert!(reason(outcome(&agents, work).await).contains("cannot open the file"));
    assert_eq!(agents.runs("fence_broken"), 2);
}

#[tokio::test]
async fn a_device_that_fails_ends_its_method_and_the_next_method_is_tried() {
    let agents = Agents::new();
    agents.add("fence_bad", "echo 'Failed: Unable to connect'; exit 1");
    agents.add("fence_never", "");
    agents.add("fence_good", "");
    let methods: &[&[&str]] = &[&["fence_bad", "fence_never"], &["fence_good"]];
    assert_eq!(outcome(&agents, work(methods)).await, confirmed("m2"));
    assert_eq!((agents.runs("fence_never"), agents.runs("fence_good")), (0, 1));
}

#[tokio::test]
async fn when_all_methods_fail_the_reason_shows_each_device_and_its_output() {
    let agents = Agents::new();
    agents.add("fence_a", "echo connecting; echo 'Failed: Unable to connect/login to fencing device' >&2; exit 1");
    agents.add("fence_b", "kill -SEGV $$");
    let reason = reason(outcome(&agents, work(&[&["fence_a"], &["fence_b"], &["fence_missing"], &[]])).await);
    insta::assert_snapshot!(reason.replace("; ", ";\n"), @r"
    method m1: device fence_a (fence_a): it ended with exit status 1, with the output 'connecting / Failed: Unable to connect/login to fencing device';
    method m2: device fence_b (fence_b): it was killed by SIGSEGV, without output;
    method m3: device fence_missing (fence_missing): no program of this name in PATH: install the fence agent (package fence-agents), or correct agent= in cluster.conf;
    method m4: it names no device: add one in cluster.conf
    ");
}

#[tokio::test]
async fn a_device_that_is_not_configured_is_named_in_the_reason() {
    let agents = Agents::new();
    let mut work = work(&[&["fence_a"]]);
    work.devices.clear();
    assert!(reason(outcome(&agents, work).await).contains("no fencedevice of this name"));
}

#[tokio::test]
async fn without_a_method_the_reason_says_what_the_administrator_can_do() {
    let agents = Agents::new();
    let reason = reason(outcome(&agents, work(&[])).await);
    assert!(reason.contains("make sure that it is off and run 'belay ack-fence node2'"), "{reason}");
}

#[tokio::test]
async fn a_megabyte_of_output_neither_blocks_the_agent_nor_fills_the_history() {
    let agents = Agents::new();
    agents.add("fence_loud", "head -c 1000000 /dev/zero | tr '\\0' x; echo; echo the end; exit 1");
    let reason = reason(outcome(&agents, work(&[&["fence_loud"]])).await);
    assert!(reason.ends_with("xxxx / the end'") && reason.len() < 500, "{reason}");
}

#[tokio::test]
async fn an_agent_that_prints_without_end_is_killed_at_its_limit() {
    let agents = Agents::new();
    agents.add("fence_endless", "exec yes");
    let settings = FenceSettings { driver: limit(Duration::from_millis(300)), ..agents.settings() };
    let reason = reason(outcome_with(&agents, settings, work(&[&["fence_endless"]])).await);
    assert!(reason.contains("timed out after"), "{reason}");
}

#[tokio::test]
async fn a_child_that_keeps_an_agents_output_open_does_not_delay_the_outcome() {
    let agents = Agents::new();
    agents.add("fence_daemonizes", "setsid sleep 1000 & echo $! > child; echo done");
    assert_eq!(outcome(&agents, work(&[&["fence_daemonizes"]])).await, confirmed("m1"));
    let child = agents.file("child").unwrap().trim().parse().unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(child), nix::sys::signal::Signal::SIGKILL).unwrap();
}

#[tokio::test]
async fn a_password_that_an_agent_prints_is_not_in_the_history() {
    let agents = Agents::new();
    agents.add("fence_chatty", "cat fence_chatty.in.1; exit 1");
    let reason = reason(outcome(&agents, work(&[&["fence_chatty"]])).await);
    assert!(reason.contains("login=********") && reason.contains("passwd=********"), "{reason}");
    assert!(!reason.contains("hunter2"), "{reason}");
}

/// A log in memory.
#[derive(Clone, Default)]
struct Log(Arc<std::sync::Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn the_log_has_an_agents_output_without_its_password() {
    let agents = Agents::new();
    agents.add("fence_chatty", "cat fence_chatty.in.1");
    let log = Log::default();
    let writer = log.clone();
    let subscriber =
        tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE).with_writer(move || writer.clone()).finish();
    // For this thread only, which runs the executor.
    let _guard = tracing::subscriber::set_default(subscriber);
    // `tracing` caches for each line that logs whether a subscriber wants it, and another test may have filled this
    // cache without a subscriber. So this runs all lines once and then clears the cache.
    outcome(&agents, work(&[&["fence_chatty"]])).await;
    tracing::callsite::rebuild_interest_cache();
    agents.add("fence_chatty", "cat fence_chatty.in.2");
    assert_eq!(outcome(&agents, work(&[&["fence_chatty"]])).await, confirmed("m1"));
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    assert!(text.contains("login=********") && text.contains("fencing node2 confirmed by method m1"), "{text}");
    assert!(!text.contains("hunter2"), "{text}");
}

#[tokio::test]
async fn an_agent_that_does_not_read_its_input_can_succeed() {
    let agents = Agents::new();
    agents.install(&agents.0.path().join("fence_deaf"), "#!/bin/sh\nexec 0<&-\nexit 0\n");
    let mut work = work(&[&["fence_deaf"]]);
    work.methods[0].devices[0].arguments.push(("comment".to_owned(), "x".repeat(500_000)));
    assert_eq!(outcome(&agents, work).await, confirmed("m1"));
}

#[tokio::test]
async fn an_attempt_that_is_assigned_again_runs_only_once() {
    let agents = Agents::new();
    agents.add("fence_third", "[ $(cat fence_third.runs) -ge 4 ]");
    let (executor, mut outcomes) = agents.executor(agents.settings());
    for attempt in 1..=4 {
        let work = FenceWork { attempt, ..work(&[&["fence_third"]]) };
        executor.assign(&list(std::slice::from_ref(&work)));
        let (_, reported, outcome) = next(&mut outcomes).await;
        assert_eq!((reported, outcome == confirmed("m1")), (attempt, attempt == 4));
        executor.assign(&list(std::slice::from_ref(&work)));
        executor.assign(&list(&[work]));
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(agents.runs("fence_third"), attempt);
    }
}

#[tokio::test]
async fn an_outcome_is_reported_again_while_its_work_stays_on_the_list() {
    let agents = Agents::new();
    agents.add("fence_a", "");
    let (executor, mut outcomes) = agents.executor(FenceSettings {
        driver: fence::Settings { report_again: Duration::from_millis(50), ..Default::default() },
        ..agents.settings()
    });
    executor.assign(&list(&[work(&[&["fence_a"]])]));
    let first = next(&mut outcomes).await;
    assert_eq!(next(&mut outcomes).await, first);
    executor.assign(&list(&[]));
    tokio::time::sleep(Duration::from_millis(100)).await;
    while outcomes.try_recv().is_ok() {}
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(outcomes.try_recv().is_err(), "reported although the work is off the list");
    assert_eq!(agents.runs("fence_a"), 1);
}

#[tokio::test]
async fn a_stuck_device_delays_only_its_own_victim() {
    let agents = Agents::new();
    agents.add("fence_stuck", "sleep 1000");
    agents.add("fence_good", "");
    let (executor, mut outcomes) = agents.executor(agents.settings());
    let stuck = work(&[&["fence_stuck"]]);
    executor.assign(&list(std::slice::from_ref(&stuck)));
    agents.wait_for_file("fence_stuck.runs").await;
    let other = FenceWork { victim: NodeId(3), victim_name: "node3".to_owned(), ..work(&[&["fence_good"]]) };
    executor.assign(&list(&[stuck, other]));
    assert_eq!(next(&mut outcomes).await, (NodeId(3), 1, confirmed("m1")));
}

#[tokio::test]
async fn when_a_victim_leaves_the_list_its_agent_is_killed_without_a_report() {
    let agents = Agents::new();
    agents.add("fence_stuck", "echo $$ > self; sleep 1000");
    agents.add("fence_good", "");
    let (executor, mut outcomes) = agents.executor(agents.settings());
    executor.assign(&list(&[work(&[&["fence_stuck"]])]));
    let pid = agents.wait_for_file("self").await;
    executor.assign(&list(&[]));
    wait_for_end(&pid).await;
    // The next report belongs to the next attempt on the same victim.
    executor.assign(&list(&[FenceWork { attempt: 7, ..work(&[&["fence_good"]]) }]));
    assert_eq!(next(&mut outcomes).await, (NodeId(2), 7, confirmed("m1")));
}

#[tokio::test]
async fn two_agents_never_work_on_one_victim_at_a_time() {
    let agents = Agents::new();
    agents.add(
        "fence_slow",
        "trap 'sleep 0.4; echo out > gone; exit 1' TERM; echo $$ > self; while :; do sleep 0.05; done",
    );
    agents.add("fence_next", "cp gone seen");
    let (executor, mut outcomes) =
        agents.executor(FenceSettings { kill_grace: Duration::from_secs(30), ..agents.settings() });
    executor.assign(&list(&[work(&[&["fence_slow"]])]));
    agents.wait_for_file("self").await;
    executor.assign(&list(&[FenceWork { attempt: 2, ..work(&[&["fence_next"]]) }]));
    assert_eq!(next(&mut outcomes).await, (NodeId(2), 2, confirmed("m1")));
    assert!(agents.file("seen").is_some(), "the second agent started before the end of the first");
}

#[tokio::test]
async fn without_quorum_no_agent_is_started_until_there_is_quorum_again() {
    let agents = Agents::new();
    agents.add("fence_a", "");
    let quorate = Arc::new(AtomicBool::new(false));
    let (reports, mut outcomes) = mpsc::unbounded_channel();
    let probe = Arc::clone(&quorate);
    let executor = FenceExecutor::spawn(agents.settings(), reports, Arc::new(move || probe.load(Ordering::SeqCst)));
    executor.assign(&list(&[work(&[&["fence_a"]])]));
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(agents.runs("fence_a"), 0);
    quorate.store(true, Ordering::SeqCst);
    assert_eq!(next(&mut outcomes).await.2, confirmed("m1"));
}

#[tokio::test]
async fn after_a_loss_of_quorum_the_next_device_waits() {
    let agents = Agents::new();
    agents.add("fence_first", "echo > first");
    agents.add("fence_second", "");
    let first = agents.0.path().join("first");
    let (reports, mut outcomes) = mpsc::unbounded_channel();
    let executor = FenceExecutor::spawn(agents.settings(), reports, Arc::new(move || !first.exists()));
    executor.assign(&list(&[work(&[&["fence_first", "fence_second"]])]));
    agents.wait_for_file("first").await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(agents.runs("fence_second"), 0);
    assert!(outcomes.try_recv().is_err());
}

#[tokio::test]
async fn dropping_the_executor_kills_its_agents() {
    let agents = Agents::new();
    agents.add("fence_stuck", "sleep 1000 & echo $! > child; wait");
    let (executor, _outcomes) = agents.executor(agents.settings());
    executor.assign(&list(&[work(&[&["fence_stuck"]])]));
    let child = agents.wait_for_file("child").await;
    drop(executor);
    wait_for_end(&child).await;
}

#[tokio::test]
#[ignore = "needs the package fence-agents"]
async fn a_fence_agent_of_the_distribution_works() {
    let agents = Agents::new();
    let status: PathBuf = agents.0.path().join("status");
    let mut work = work(&[&["fence_dummy"]]);
    work.methods[0].devices[0].arguments = pairs(&[("action", "off")]);
    let arguments = pairs(&[("status_file", status.to_str().unwrap()), ("passwd", "hunter2")]);
    work.devices.get_mut("fence_dummy").unwrap().arguments = arguments;
    fs::write(&status, "on").unwrap();
    assert_eq!(outcome(&agents, work.clone()).await, confirmed("m1"));
    assert_eq!(fs::read_to_string(&status).unwrap(), "off");
    // An action that it refuses.
    work.methods[0].devices[0].arguments = pairs(&[("action", "explode")]);
    let reason = reason(outcome(&agents, work).await);
    assert!(reason.contains("fence_dummy") && reason.contains("exit status 1"), "{reason}");
}

#[tokio::test]
async fn a_power_cycle_confirms_after_off_and_switches_on_as_separate_work() {
    let agents = Agents::new();
    for psu in ["fence_psu1", "fence_psu2"] {
        agents.add(psu, &format!("echo {psu} $(grep action= {psu}.in.$(cat {psu}.runs)) >> order"));
        agents.set_default_action(psu, "reboot");
    }
    let (executor, mut outcomes) = agents.executor(agents.settings());
    let work = work(&[&["fence_psu1", "fence_psu2"]]);
    executor.assign(&list(std::slice::from_ref(&work)));
    assert_eq!(next(&mut outcomes).await.2, confirmed_and_on("m1", &[0, 1]));
    assert_eq!(agents.file("order").unwrap(), "fence_psu1 action=off\nfence_psu2 action=off\n");
    executor.assign(&switch_on_work(&work));
    assert_eq!(next(&mut outcomes).await, (NodeId(2), 2, FenceOutcome::SwitchedOn));
    let all = agents.file("order").unwrap();
    let lines: Vec<_> = all.lines().collect();
    assert_eq!(lines[2..], ["fence_psu1 action=on", "fence_psu2 action=on"], "{all}");
}

#[tokio::test]
async fn a_reboot_is_split_into_off_and_on_and_a_default_of_off_is_not() {
    let agents = Agents::new();
    agents.add("fence_told", "exit 0");
    let mut told = work(&[&["fence_told"]]);
    told.methods[0].devices[0].arguments.push(("action".to_owned(), "reboot".to_owned()));
    assert_eq!(outcome(&agents, told).await, confirmed_and_on("m1", &[0]));
    assert!(agents.wait_for_file("fence_told.in.1").await.contains("action=off\n"));

    agents.add("fence_switch", "exit 0");
    agents.set_default_action("fence_switch", "off");
    assert_eq!(outcome(&agents, work(&[&["fence_switch"]])).await, confirmed("m1"));
    assert!(!agents.wait_for_file("fence_switch.in.1").await.contains("action="), "as it is configured");
    assert_eq!(agents.runs("fence_switch"), 1, "a fabric port stays closed");
}

#[tokio::test]
async fn a_victim_that_cannot_be_switched_switch_on_work_is_told_with_the_devices_own_words() {
    let agents = Agents::new();
    agents.add("fence_stuck", "grep -q action=off fence_stuck.in.$(cat fence_stuck.runs) || { echo jammed; exit 1; }");
    agents.set_default_action("fence_stuck", "reboot");
    let (executor, mut outcomes) = agents.executor(agents.settings());
    let work = work(&[&["fence_stuck"]]);
    executor.assign(&list(std::slice::from_ref(&work)));
    assert_eq!(next(&mut outcomes).await.2, confirmed_and_on("m1", &[0]));
    executor.assign(&switch_on_work(&work));
    let (_, 2, FenceOutcome::StaysOff { reason }) = next(&mut outcomes).await else { panic!("no outcome") };
    assert_eq!(reason, "device fence_stuck (fence_stuck): it ended with exit status 1, with the output 'jammed'");
}

#[tokio::test]
async fn the_links_to_a_host_are_reported_when_it_is_fenced_and_not_when_its_device_is_monitored() {
    let agents = Agents::new();
    agents.add("fence_a", "exit 0");
    let (executor, mut reports) =
        agents.executor(FenceSettings { links: Some(|_| vec![(0, false)]), ..agents.settings() });
    let work = work(&[&["fence_a"]]);
    let target = DeviceTarget {
        node: work.victim,
        name: work.victim_name.clone(),
        device: work.methods[0].devices[0].clone(),
        fence_device: work.devices["fence_a"].clone(),
        flaw: None,
        addresses: Vec::new(),
    };
    let devices = Some(Arc::new(DeviceOrder { targets: vec![target], ..DeviceOrder::default() }));
    executor.assign(&Assignments { devices, ..Assignments::default() });
    let report = tokio::time::timeout(PATIENCE, reports.recv()).await.unwrap();
    assert!(matches!(report, Some(EntryPayload::DevicesChecked { .. })), "{report:?}");

    executor.assign(&list(&[work]));
    loop {
        let report = tokio::time::timeout(PATIENCE, reports.recv()).await.unwrap().unwrap();
        if let EntryPayload::SignOfLife { attempt, sign: SignOfLife::Links { .. }, .. } = report {
            return assert_eq!(attempt, 1);
        }
    }
}
