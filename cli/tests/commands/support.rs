//! A control server with prepared answers, and functions that run the commands in the test or as real programs.

use belay_cli::console::Console;
use belay_proto::agent::{DomainDefinition, Objections};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{
    ChecksReply, DefinitionReply, HostVerdict, MAX_EVENTS, MemberState, MemberStatus, Phase, ServiceStatus, Status,
    SubmitParameters, Verdict, WhyReply,
};
use belay_proto::history::{EventId, EventKind, HistoryEvent, Severity, SubjectState};
use belay_proto::serving::Serving;
use belay_proto::{Code, Index, NodeId, OwnershipEpoch, ServiceState, Term, Timestamp};
use belayd::control::{ControlQuery, HostFiles, bind, serve};
use jiff::tz::TimeZone;
use std::cell::RefCell;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::{broadcast, mpsc};

const NOT_FENCED: &str = "node3.example.com cannot be fenced: check its BMC, or: belay ack-fence node3";

/// The time limit for anything that must happen. The machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Tue Mar  6 10:15:02 2012 UTC.
pub(crate) const NOW: Timestamp = Timestamp(1_331_028_902_000);

pub(crate) fn member(id: u32, name: &str, online: bool) -> MemberStatus {
    MemberStatus {
        id: NodeId(id),
        name: name.to_owned(),
        online,
        local: id == 1,
        configured: true,
        state: if online { MemberState::Online } else { MemberState::Lost },
        mode: belay_proto::NodeMode::Active,
        since: Some(Timestamp(1_331_027_891_000)),
        detail: if online { String::new() } else { "being fenced, attempt 2".to_owned() },
        fenced: None,
        unprotected: None,
        agent_output: Vec::new(),
        memory_mib: Some(64_000),
        used_mib: 4096,
        needed_for_quorum: false,
        heartbeat: None,
        unmanaged_vms: Vec::new(),
    }
}

pub(crate) fn service(name: &str, state: ServiceState, owner: u32, last: u32) -> ServiceStatus {
    let node = |id: u32| (id != 0).then_some(NodeId(id));
    ServiceStatus {
        name: name.parse().unwrap(),
        state,
        frozen: false,
        guarded: None,
        paused: false,
        partial: false,
        owner: node(owner),
        serving: None,
        ran_on: None,
        last_owner: node(last),
        restarts: 0,
        crashes: None,
        transition: Some(Timestamp(1_331_027_891_000)),
        epoch: OwnershipEpoch(3),
        waiting: None,
        copies: Vec::new(),
        home: None,
        migration: None,
    }
}

/// The cluster in the original's samples.
pub(crate) fn alpha() -> Status {
    let mut db = service("service:db", ServiceState::Started, 2, 1);
    db.frozen = true;
    let mut mail = service("service:mail", ServiceState::Started, 1, 0);
    mail.partial = true;
    mail.restarts = 2;
    let mut guest = service("vm:guest1", ServiceState::Stopped, 0, 0);
    guest.transition = None;
    guest.waiting = Some("node3.example.com must be fenced first".to_owned());
    Status {
        cluster: "alpha".to_owned(),
        config_version: 7,
        node: NodeId(1),
        phase: Phase::Working,
        quorate: true,
        term: Term(24),
        index: Index(100),
        committed: Index(100),
        time: NOW,
        age_ms: 120,
        members: vec![
            member(1, "node1.example.com", true),
            member(2, "node2.example.com", true),
            member(3, "node3.example.com", false),
        ],
        services: vec![
            db,
            mail,
            service("service:nfs", ServiceState::Disabled, 0, 2),
            service("service:web", ServiceState::Started, 1, 2),
            guest,
        ],
        locked: false,
        disarmed: None,
        quorum_device: None,
        witnesses: Vec::new(),
        forecast: None,
        alarms: vec![NOT_FENCED.to_owned()],
        alarm_details: vec![AlarmKind::HostNotFenced.alarm(NOT_FENCED).on(["node3.example.com"])],
        rights: belay_proto::control::Rights::Configure,
        balance: None,
        patch: None,
    }
}

pub(crate) fn set_alarms(status: &mut Status, alarms: impl IntoIterator<Item = Alarm>) {
    status.alarm_details = alarms.into_iter().collect();
    status.alarms = status.alarm_details.iter().map(|alarm| alarm.text.clone()).collect();
}

pub(crate) fn event(index: u64, text: &str, cause: Option<u64>, severity: Severity) -> HistoryEvent {
    HistoryEvent {
        id: EventId { index: Index(index), part: 0 },
        time: NOW,
        kind: EventKind::Service,
        name: None,
        severity,
        node: Some(NodeId(1)),
        service: Some("vm:guest1".parse().unwrap()),
        state: Some(SubjectState::Service(ServiceState::Starting)),
        text: text.to_owned(),
        cause: cause.map(|index| EventId { index: Index(index), part: 0 }),
    }
}

pub(crate) fn verdict(code: Code, reason: &str, owner: u32) -> Verdict {
    Verdict { code, reason: reason.to_owned(), owner: (owner != 0).then_some(NodeId(owner)) }
}

/// A daemon's control server. Stops when dropped.
pub(crate) struct Daemon {
    runtime: Option<Runtime>,
    pub(crate) socket: PathBuf,
    pub(crate) submitted: Arc<Mutex<Vec<SubmitParameters>>>,
    pub(crate) feed: broadcast::Sender<Arc<HistoryEvent>>,
}

/// The prepared answers.
#[derive(Clone)]
pub(crate) struct Script {
    pub(crate) status: Status,
    pub(crate) verdict: Verdict,
    pub(crate) events: Vec<HistoryEvent>,
    /// The obstacle for each host.
    pub(crate) hosts: Vec<HostVerdict>,
    /// The definition that the cluster keeps.
    pub(crate) definition: DefinitionReply,
    /// What libvirt knows of a domain.
    pub(crate) domain: DomainDefinition,
    /// What libvirt has against each definition.
    pub(crate) objections: Objections,
    /// What the hosts found.
    pub(crate) checks: ChecksReply,
    /// The state for simulations.
    pub(crate) snapshot: String,
    /// Take requests, and die before the answer.
    pub(crate) dies: bool,
    /// Take requests, and do not answer them.
    pub(crate) hangs: bool,
    /// The number of requests to answer with "no quorum" first.
    pub(crate) joining: usize,
}

impl Script {
    pub(crate) fn new(status: Status) -> Self {
        Self {
            status,
            verdict: verdict(Code::Success, "", 1),
            events: Vec::new(),
            hosts: Vec::new(),
            definition: DefinitionReply::default(),
            domain: DomainDefinition::default(),
            objections: Objections::default(),
            checks: ChecksReply::default(),
            snapshot: String::new(),
            dies: false,
            hangs: false,
            joining: 0,
        }
    }
}

impl Daemon {
    pub(crate) fn start(socket: &Path, script: Script) -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = bind(socket).unwrap();
        let (queries, mut asked) = mpsc::channel(16);
        let submitted = Arc::new(Mutex::new(Vec::new()));
        let (feed, _) = broadcast::channel(64);
        let (recorded, events) = (submitted.clone(), feed.clone());
        let files = HostFiles { state_dir: socket.with_file_name(""), ..HostFiles::default() };
        runtime.spawn(serve(listener, queries));
        runtime.spawn(async move {
            while let Some(query) = asked.recv().await {
                answer(query, &script, &files, &recorded, &events);
            }
        });
        Self { runtime: Some(runtime), socket: socket.to_owned(), submitted, feed }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Wait until the socket is removed, so that the next server can start.
            runtime.shutdown_timeout(PATIENCE);
        }
    }
}

/// Most tests set only the state of a service. This adds what a daemon would report with that state.
pub(crate) fn completed(service: &ServiceStatus) -> ServiceStatus {
    let serving = match service.state {
        _ if service.serving.is_some() => return service.clone(),
        _ if service.paused => Serving::Paused,
        ServiceState::Started | ServiceState::Migrating => Serving::Yes,
        ServiceState::Disabled => Serving::NotWanted,
        _ => Serving::Down,
    };
    ServiceStatus { serving: Some(serving), ran_on: service.ran_on.or(service.last_owner), ..service.clone() }
}

fn answer(
    query: ControlQuery,
    script: &Script,
    files: &HostFiles,
    submitted: &Mutex<Vec<SubmitParameters>>,
    feed: &broadcast::Sender<Arc<HistoryEvent>>,
) {
    match query {
        ControlQuery::Status(answer) => drop(answer.send(Status {
            services: script.status.services.iter().map(completed).collect(),
            ..script.status.clone()
        })),
        ControlQuery::Submit { parameters, answer, .. } => {
            let mut submitted = submitted.lock().unwrap();
            submitted.push(parameters);
            if submitted.len() <= script.joining {
                drop(answer.send(verdict(Code::Quorum, "this host is not in a quorate view", 0)));
            } else if script.hangs {
                // Keep the call open: dropping it would answer that the daemon stops.
                std::mem::forget(answer);
            } else if !script.dies {
                drop(answer.send(script.verdict.clone()));
            }
        }
        ControlQuery::Why { service, answer } => {
            let found = script.status.services.iter().find(|s| s.name == service);
            drop(answer.send(found.map(|s| WhyReply {
                screenshot: None,
                service: completed(s),
                chain: script.events.clone(),
                hosts: script.hosts.clone(),
            })));
        }
        ControlQuery::Definition { answer, .. } => drop(answer.send(Some(script.definition.clone()))),
        ControlQuery::Domain { answer, .. } => drop(answer.send(Ok(script.domain.clone()))),
        ControlQuery::DiskConflict { answer, .. } => drop(answer.send(None)),
        ControlQuery::Validate { answer, .. } => drop(answer.send(Ok(script.objections.clone()))),
        ControlQuery::Renewal(answer) => drop(answer.send(Default::default())),
        ControlQuery::Checks(answer) => drop(answer.send(script.checks.clone())),
        ControlQuery::Files(answer) => drop(answer.send(files.clone())),
        ControlQuery::Reload { .. } | ControlQuery::Backup(_) => {}
        ControlQuery::Snapshot(answer) => drop(answer.send(script.snapshot.clone())),
        ControlQuery::Events { parameters, answer } => {
            let filter = parameters.clone();
            let mut events: Vec<_> = script.events.iter().filter(|event| filter.matches(event)).cloned().collect();
            let last = parameters.last.unwrap_or(MAX_EVENTS).min(MAX_EVENTS) as usize;
            events.drain(..events.len().saturating_sub(last));
            drop(answer.send(Ok((events, feed.subscribe()))));
        }
    }
}

/// A folder with a daemon's socket.
pub(crate) struct TestCluster {
    pub(crate) folder: tempfile::TempDir,
    pub(crate) daemon: Daemon,
}

impl TestCluster {
    pub(crate) fn new(script: Script) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let daemon = Daemon::start(&folder.path().join("control.sock"), script);
        Self { folder, daemon }
    }

    pub(crate) fn socket(&self) -> &Path {
        &self.daemon.socket
    }
}

/// The output and exit status of a command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CommandOutput {
    pub(crate) status: u8,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl std::fmt::Display for CommandOutput {
    /// Makes spaces at the ends of lines visible, because scripts cut by column.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (name, text) in [("stdout", &self.out), ("stderr", &self.err)] {
            if text.is_empty() {
                continue;
            }
            writeln!(f, "--- {name}")?;
            for line in text.split_inclusive('\n') {
                let (line, end) = line.strip_suffix('\n').map_or((line, "(no line end)"), |line| (line, ""));
                let bare = line.trim_end_matches(' ');
                writeln!(f, "{bare}{}{end}", "␣".repeat(line.len() - bare.len()))?;
            }
        }
        write!(f, "--- exit {}", self.status)
    }
}

#[derive(Clone, Default)]
struct Buffer(Rc<RefCell<Vec<u8>>>);

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a command in the test, on a terminal of this width.
pub(crate) fn run(socket: &Path, width: usize, line: &str) -> CommandOutput {
    run_answering(socket, width, line, "")
}

/// Runs a command in the test with this input.
pub(crate) fn run_answering(socket: &Path, width: usize, line: &str, typed: &str) -> CommandOutput {
    run_with(socket, width, false, line, typed)
}

/// Runs a command in the test as if a terminal of this width showed its output.
pub(crate) fn run_on_terminal(socket: &Path, width: usize, line: &str) -> CommandOutput {
    run_with(socket, width, true, line, "")
}

fn run_with(socket: &Path, width: usize, terminal: bool, line: &str, typed: &str) -> CommandOutput {
    let (out, err) = (Buffer::default(), Buffer::default());
    let mut console = Console {
        out: Box::new(out.clone()),
        err: Box::new(err.clone()),
        input: Box::new(io::Cursor::new(typed.to_owned())),
        width,
        terminal,
        stderr_is_terminal: terminal,
        colour: false,
        zone: TimeZone::UTC,
        now: || NOW,
        json: None,
    };
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let result = match belay_cli::old::run(&words[0], &words[1..], socket, &mut console) {
        Some(result) => result,
        None => {
            let mut words: Vec<std::ffi::OsString> = words.into_iter().map(Into::into).collect();
            words.splice(1..1, ["--socket".into(), socket.into()]);
            belay_cli::run(&words, &mut console)
        }
    };
    let status = console.finish(result);
    drop(console);
    let text = |buffer: Buffer| String::from_utf8(buffer.0.take()).unwrap();
    CommandOutput { status, out: text(out), err: text(err) }
}

/// Repeats a command whose output may differ for a moment on a busy machine. Returns the first output that
/// `is_expected` accepts, or the last one after [`PATIENCE`].
pub(crate) fn repeated(
    command: impl Fn() -> CommandOutput,
    is_expected: impl Fn(&CommandOutput) -> bool,
) -> CommandOutput {
    let began = Instant::now();
    loop {
        let output = command();
        if is_expected(&output) || began.elapsed() > PATIENCE {
            return output;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Runs the real program through a link of this name in `folder`.
pub(crate) fn binary(folder: &Path, name: &str) -> Command {
    let link = folder.join(name);
    if !link.exists() {
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_belay"), &link).unwrap();
    }
    let mut command = Command::new(link);
    command.env("TZ", "UTC").env("BELAY_SOCKET", folder.join("control.sock")).env_remove("BELAY_RECONNECT");
    command
}

pub(crate) fn said(output: &Output) -> CommandOutput {
    CommandOutput {
        status: output.status.code().unwrap().try_into().unwrap(),
        out: String::from_utf8(output.stdout.clone()).unwrap(),
        err: String::from_utf8(output.stderr.clone()).unwrap(),
    }
}
