//! A server in a folder of its own, with a simple main loop, and clients that send bytes.

use belay_proto::agent::{DomainDefinition, Objections};
use belay_proto::control::{Phase, Status, SubmitParameters, Verdict, WhyReply};
use belay_proto::history::{EventId, EventKind, HistoryEvent, Severity};
use belay_proto::{Code, Index, NodeId, OwnershipEpoch, ServiceState, Term, Timestamp};
use belayd::control::{ControlQuery, Settings, bind, serve_with};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::task::JoinHandle;

pub(crate) fn status() -> Status {
    let service = belay_proto::control::ServiceStatus {
        name: "vm:web1".parse().unwrap(),
        state: ServiceState::Started,
        frozen: false,
        guarded: None,
        paused: false,
        partial: false,
        owner: Some(NodeId(1)),
        serving: None,
        ran_on: None,
        last_owner: None,
        restarts: 0,
        crashes: None,
        transition: Some(Timestamp(1)),
        epoch: OwnershipEpoch(1),
        waiting: None,
        copies: Vec::new(),
        home: None,
        migration: None,
    };
    let member = belay_proto::control::MemberStatus {
        id: NodeId(1),
        name: "node1".into(),
        online: true,
        local: true,
        configured: true,
        state: belay_proto::control::MemberState::Online,
        mode: belay_proto::NodeMode::Active,
        since: Some(Timestamp(1)),
        detail: String::new(),
        fenced: Some(Timestamp(1_700_000_000_000)),
        unprotected: Some("no fence device".into()),
        agent_output: Vec::new(),
        memory_mib: Some(64_000),
        used_mib: 4096,
        needed_for_quorum: false,
        heartbeat: None,
        unmanaged_vms: Vec::new(),
    };
    Status {
        cluster: "alpha".into(),
        config_version: 7,
        node: NodeId(1),
        phase: Phase::Working,
        quorate: true,
        term: Term(2),
        index: Index(10),
        committed: Index(9),
        time: Timestamp(1000),
        age_ms: 5,
        members: vec![member],
        services: vec![service],
        locked: false,
        disarmed: None,
        quorum_device: None,
        witnesses: Vec::new(),
        forecast: None,
        alarms: vec!["an alarm".into()],
        alarm_details: vec![belay_proto::alarm::AlarmKind::HostMissing.alarm("an alarm").on(["node2"])],
        rights: belay_proto::control::Rights::Configure,
        balance: None,
        patch: None,
    }
}

pub(crate) fn event(index: u64, service: &str) -> HistoryEvent {
    HistoryEvent {
        id: EventId { index: Index(index), part: 0 },
        time: Timestamp(index),
        kind: EventKind::Service,
        name: None,
        severity: Severity::Notice,
        node: None,
        service: Some(service.parse().unwrap()),
        state: None,
        text: format!("{service} did something"),
        cause: None,
    }
}

/// The main loop that the server asks. It answers without a cluster, and notes the queries.
#[derive(Clone)]
pub(crate) struct Backend {
    pub(crate) submitted: Arc<Mutex<Vec<(SubmitParameters, String)>>>,
    /// Requests with the id `later` wait here for their verdict.
    pub(crate) waiting: Arc<Mutex<Vec<oneshot::Sender<Verdict>>>>,
    pub(crate) status: Arc<Mutex<Status>>,
    /// The number of queries for the status.
    pub(crate) statuses: Arc<AtomicU32>,
    pub(crate) feed: broadcast::Sender<Arc<HistoryEvent>>,
}

impl Backend {
    fn answer(&self, query: ControlQuery) {
        match query {
            ControlQuery::Status(answer) => {
                self.statuses.fetch_add(1, Ordering::Relaxed);
                drop(answer.send(self.status.lock().unwrap().clone()));
            }
            ControlQuery::Submit { parameters, by, answer } => {
                let later = parameters.id.as_str() == "later";
                self.submitted.lock().unwrap().push((parameters, by));
                if later {
                    self.waiting.lock().unwrap().push(answer);
                } else {
                    let verdict = Verdict { code: Code::Success, reason: String::new(), owner: Some(NodeId(1)) };
                    drop(answer.send(verdict));
                }
            }
            ControlQuery::Backup(answer) => drop(answer.send(Default::default())),
            ControlQuery::Renewal(answer) => drop(answer.send(Default::default())),
            ControlQuery::Checks(answer) => drop(answer.send(Default::default())),
            ControlQuery::Why { service, answer } => {
                let status = self.status.lock().unwrap();
                let found = status.services.iter().find(|known| known.name == service).cloned();
                drop(answer.send(found.map(|service| WhyReply {
                    screenshot: None,
                    service,
                    chain: vec![event(1, "vm:web1")],
                    hosts: Vec::new(),
                })));
            }
            ControlQuery::Definition { answer, .. } => drop(answer.send(None)),
            ControlQuery::Domain { answer, .. } => drop(answer.send(Ok(DomainDefinition::default()))),
            ControlQuery::DiskConflict { answer, .. } => drop(answer.send(None)),
            ControlQuery::Validate { answer, .. } => drop(answer.send(Ok(Objections::default()))),
            ControlQuery::Files(_) | ControlQuery::Reload { .. } => {}
            ControlQuery::Snapshot(answer) => drop(answer.send("a state".into())),
            ControlQuery::Events { answer, .. } => {
                drop(answer.send(Ok((vec![event(1, "vm:web1")], self.feed.subscribe()))));
            }
        }
    }
}

pub(crate) struct Server {
    pub(crate) folder: TempDir,
    pub(crate) socket: PathBuf,
    pub(crate) backend: Backend,
    pub(crate) serving: JoinHandle<()>,
    pub(crate) main_loop: JoinHandle<()>,
}

impl Server {
    pub(crate) fn start() -> Self {
        Self::with(Settings::default())
    }

    pub(crate) fn with(settings: Settings) -> Self {
        let folder = tempfile::tempdir().unwrap();
        open(folder.path());
        let socket = folder.path().join("control.sock");
        let (queries, mut asked) = mpsc::channel(16);
        let listener = bind(&socket).unwrap();
        let serving = tokio::spawn(serve_with(listener, queries, settings));
        let backend = Backend {
            submitted: Arc::default(),
            waiting: Arc::default(),
            status: Arc::new(Mutex::new(status())),
            statuses: Arc::default(),
            feed: broadcast::channel(8).0,
        };
        let answering = backend.clone();
        let main_loop = tokio::spawn(async move {
            while let Some(query) = asked.recv().await {
                answering.answer(query);
            }
        });
        Self { folder, socket, backend, serving, main_loop }
    }

    pub(crate) async fn connect(&self) -> Client {
        Client::connect(&self.socket).await
    }

    /// Checks that the server answers another client.
    pub(crate) async fn serves(&self) {
        let reply = self.connect().await.call("io.belay.Cluster.Status", "{}").await;
        assert_eq!(reply["parameters"]["cluster"], "alpha", "{reply}");
    }

    /// Waits until the server answers another client. Returns whether it does.
    pub(crate) async fn slot_is_freed(&self) -> bool {
        for _ in 0..1000 {
            let mut next = self.connect().await;
            // The server may refuse the connection before the client has sent its call. The reply must fit into the
            // socket's buffer, because the time to read it may be short.
            let asked = next.stream.write_all(call("org.varlink.service.GetInfo", "{}").as_bytes()).await;
            if asked.is_ok() && next.reply().await.is_some_and(|reply| reply.get("error").is_none()) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        false
    }

    /// Repeats a request until it reaches the main loop with the name of its user. If the lookup of the name is slow,
    /// the server passes the uid on.
    pub(crate) async fn names_the_user(&self, name: &str, uid: u32, mut request: impl AsyncFnMut()) {
        for _ in 0..100 {
            request().await;
            let (_, by) = self.backend.submitted.lock().unwrap().pop().unwrap();
            if by == name {
                return;
            }
            assert_eq!(by, format!("uid {uid}"));
        }
        panic!("the server never finds the name {name}");
    }

    /// Waits until the condition holds.
    pub(crate) async fn until(&self, what: &str, condition: impl Fn(&Backend) -> bool) {
        for _ in 0..3000 {
            if condition(&self.backend) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("waited for {what} in vain");
    }
}

/// Allows other users to enter a folder.
pub(crate) fn open(folder: &Path) {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// `nobody`, a user without rights.
pub(crate) const OTHER_USER: u32 = 65534;

/// A program that sends one call and prints the reply.
pub(crate) const CALLS: &str = r#"
    socket(my $s, AF_UNIX, SOCK_STREAM, 0) or die; connect($s, pack_sockaddr_un(shift)) or die "connect: $!";
    $SIG{PIPE} = "IGNORE"; syswrite($s, shift() . "\0"); my $reply = "";
    while ($reply !~ /\0/) { sysread($s, $reply, 65536, length $reply) or last } $reply =~ s/\0.*//s; print $reply;"#;

/// Runs a Perl program as a user with these supplementary groups. It gets the socket's path and `arguments`; its output
/// is returned when it ends.
pub(crate) async fn as_user(uid: u32, groups: &str, socket: &Path, program: &str, arguments: &[&str]) -> String {
    let id = uid.to_string();
    let groups = if groups.is_empty() { "--clear-groups".to_owned() } else { format!("--groups={groups}") };
    let output = Command::new("setpriv")
        .args(["--reuid", &id, "--regid", &id, &groups, "perl", "-MSocket", "-e", program])
        .arg(socket)
        .args(arguments)
        .current_dir("/")
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) struct Client {
    pub(crate) stream: UnixStream,
    bytes: Vec<u8>,
}

impl Client {
    pub(crate) async fn connect(socket: &Path) -> Self {
        Self { stream: UnixStream::connect(socket).await.unwrap(), bytes: Vec::new() }
    }

    pub(crate) fn of(stream: UnixStream) -> Self {
        Self { stream, bytes: Vec::new() }
    }

    pub(crate) async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).await.unwrap();
    }

    pub(crate) async fn call(&mut self, method: &str, parameters: &str) -> Value {
        self.send(call(method, parameters)).await;
        self.reply().await.expect("a reply")
    }

    /// The next reply, or `None` when the server closed the connection. A server that does neither fails the test.
    pub(crate) async fn reply(&mut self) -> Option<Value> {
        let patience = Duration::from_secs(60);
        tokio::time::timeout(patience, self.next()).await.expect("neither a reply nor a close")
    }

    async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.bytes.iter().position(|byte| *byte == 0) {
                let rest = self.bytes.split_off(end + 1);
                let message = std::mem::replace(&mut self.bytes, rest);
                return Some(serde_json::from_slice(&message[..end]).unwrap());
            }
            let mut chunk = vec![0; 65536];
            match self.stream.read(&mut chunk).await {
                Ok(0) | Err(_) => return None,
                Ok(count) => self.bytes.extend_from_slice(&chunk[..count]),
            }
        }
    }
}

pub(crate) fn call(method: &str, parameters: &str) -> String {
    format!("{{\"method\":\"{method}\",\"parameters\":{parameters}}}\0")
}

/// A `Submit` that enables vm:web1.
pub(crate) fn submit(id: &str) -> String {
    call("io.belay.Cluster.Submit", &format!(r#"{{"id":"{id}","request":{{"enable":{{"service":"vm:web1"}}}}}}"#))
}
