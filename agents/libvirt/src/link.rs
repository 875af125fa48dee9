//! Maintains the connection to libvirt: reconnects with exponential backoff, and tells the daemon about each change.
//!
//! ```text
//!   opening ──ok──► connected ──closed, or a call finds it dead──► lost ──0.2 s, 0.4 s … 5 s──► opening
//!      └──error or 10 s of silence──► lost           connected ⇄ silent (a list got no answer)
//! ```
//!
//! Opening a connection can hang, so it happens on a separate thread, one attempt at a time. Without a connection,
//! calls fail with `unreachable`, so that a domain in an unknown state is never reported as stopped.
//!
//! This shared connection carries events and lists. Every other call opens its own
//! ([`ConnectionManager::connection_for`]).

use crate::dispatcher::OpenCall;
use crate::domains::Domains;
use crate::hardware::Hardware;
use crate::log::log;
use crate::native::{self, Notice, Subscription};
use crate::output::Output;
use crate::threads::spawn;
use belay_agent_libvirt::emulator::embed_root;
use belay_proto::agent::{AgentEvent, Fault, FaultKind};
use belay_system::lock;
use nix::fcntl::{Flock, FlockArg};
use std::fs::{self, File};
use std::ops::Deref;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};
use virt::connect::Connect;

/// If connecting takes longer, the daemon is told that libvirt is unreachable. The attempt itself continues.
const OPEN_WITHIN: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// After this many seconds of silence, libvirt sends a keepalive message. The connection is closed after three without
/// an answer.
const KEEPALIVE_S: i32 = 5;
const KEEPALIVE_COUNT: u32 = 3;

/// The exit status of an agent whose embedded hypervisor cannot be started.
pub(crate) const EXIT_EMBEDDED: i32 = 4;

#[derive(Debug)]
enum Failure {
    /// A transient failure: a retry may succeed.
    Transient(String),
    /// An embedded driver has failed to start, which cannot be retried in the same process.
    Final(String),
}

pub(crate) struct Connection {
    number: u64,
    connect: Arc<Connect>,
    /// Whether it leads to a libvirt daemon, rather than to a driver inside this process.
    is_remote: bool,
    _subscription: Option<Subscription>,
}

/// The connection of one call: its own, or else the shared one. It is closed in the background, so that closing does
/// not delay the answer.
pub(crate) struct CallConnection {
    shared: Arc<Connection>,
    own: Option<Connection>,
}

impl CallConnection {
    /// Stands for the run of libvirt that this call talks to.
    pub(crate) fn identity(&self) -> Weak<Connection> {
        Arc::downgrade(&self.shared)
    }

    /// Whether the agent has been connected to libvirt ever since an earlier call took that identity.
    pub(crate) fn continues(&self, identity: &Weak<Connection>) -> bool {
        self.identity().ptr_eq(identity)
    }
}

impl Deref for CallConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.own.as_ref().unwrap_or(&self.shared)
    }
}

impl Drop for CallConnection {
    fn drop(&mut self) {
        if let Some(own) = self.own.take() {
            close_in_background(Arc::new(own));
        }
    }
}

impl Connection {
    pub(crate) fn connect(&self) -> &Connect {
        &self.connect
    }

    /// The same, for a thread that may outlive the call.
    pub(crate) fn shared(&self) -> &Arc<Connect> {
        &self.connect
    }
}

pub(crate) struct ConnectionManager {
    uri: String,
    state: Mutex<State>,
    changed: Condvar,
    domains: Arc<Domains>,
    output: Arc<Output>,
    pub(crate) hardware: Arc<Hardware>,
}

#[derive(Default)]
struct State {
    connection: Option<Arc<Connection>>,
    /// The connection state that was last reported to the daemon. `None` until the first attempt has a result.
    told: Option<Result<(), String>>,
    silent: bool,
}

impl ConnectionManager {
    /// Starts to connect, and starts the thread that receives libvirt's notices.
    pub(crate) fn start(uri: &str, domains: Arc<Domains>, output: Arc<Output>) -> Arc<Self> {
        let uri = uri.to_owned();
        let hardware = Hardware::new(Arc::clone(&output), domains.sees_processes());
        let this = Arc::new(Self { uri, state: Mutex::default(), changed: Condvar::new(), domains, output, hardware });
        let (notices, received) = mpsc::channel();
        let listener = Arc::clone(&this);
        spawn("notices", move || listener.listen(&received));
        let keeper = Arc::clone(&this);
        spawn("link", move || keeper.keep_connected(&notices));
        this
    }

    /// Returns the shared connection. Waits for the result of the agent's first attempt to connect, but later fails at
    /// once if there is no connection.
    pub(crate) fn connection(&self, at_most: Duration) -> Result<Arc<Connection>, Fault> {
        let state = lock(&self.state);
        let waiting = self.changed.wait_timeout_while(state, at_most, |state| state.told.is_none());
        let state = waiting.unwrap_or_else(PoisonError::into_inner).0;
        state.connection.clone().ok_or_else(|| {
            let why = match &state.told {
                Some(Err(reason)) => reason.as_str(),
                _ => "not connected yet",
            };
            Fault { kind: FaultKind::Unreachable, message: format!("{} cannot be reached: {why}", self.uri) }
        })
    }

    /// Opens a connection for one call.
    ///
    /// libvirt's daemon stops reading from a connection that has five requests in progress (`max_client_requests`), and
    /// then does not even answer keepalive messages. On a shared connection, five slow calls would block all others,
    /// and the keepalive timeout would then close it.
    pub(crate) fn connection_for(&self, open_call: &Arc<OpenCall>) -> Result<CallConnection, Fault> {
        let shared = self.connection(open_call.left())?;
        // If opening fails, fall back to the shared connection. Either it works, or its error shows that libvirt is
        // gone.
        let own =
            if shared.is_remote { open_call.in_libvirt("connecting", || self.open_another(&shared))? } else { None };
        Ok(CallConnection { shared, own })
    }

    /// Like `connection_for`, for a background thread. It has no deadline, and blocks if libvirt hangs.
    pub(crate) fn separate_connection(&self) -> Option<CallConnection> {
        let shared = self.connection(OPEN_WITHIN).ok()?;
        let own = if shared.is_remote { Some(self.open_another(&shared)?) } else { None };
        Some(CallConnection { shared, own })
    }

    fn open_another(&self, shared: &Connection) -> Option<Connection> {
        let connect = Arc::new(Connect::open(Some(&self.uri)).ok()?);
        Some(Connection { number: shared.number, is_remote: keep_alive(&connect), connect, _subscription: None })
    }

    /// Discards the shared connection, unless it has already been replaced by one with another `number`.
    pub(crate) fn lost(&self, number: u64, reason: &str) {
        let mut state = lock(&self.state);
        let Some(connection) = state.connection.take_if(|connection| connection.number == number) else { return };
        close_in_background(connection);
        self.report_connection(&mut state, Err(reason.to_owned()));
        self.changed.notify_all();
    }

    /// Checks after a failed call whether the connection still works.
    pub(crate) fn check_alive(&self, connection: &Connection) -> bool {
        let alive = connection.connect.is_alive().unwrap_or(false);
        if !alive {
            self.lost(connection.number, "the connection to libvirt is closed");
        }
        alive
    }

    /// Records whether a list on this connection has timed out, and tells the daemon if that has changed.
    pub(crate) fn set_silent(&self, connection: &Connection, silent: bool) {
        let mut state = lock(&self.state);
        let current = state.connection.as_ref().is_some_and(|current| current.number == connection.number);
        if current && state.silent != silent {
            state.silent = silent;
            let news = if silent { Err("libvirt does not answer".to_owned()) } else { Ok(()) };
            self.report_connection(&mut state, news);
        }
    }

    fn report_connection(&self, state: &mut State, news: Result<(), String>) {
        if state.told.as_ref() == Some(&news) {
            return;
        }
        self.output.event(match &news {
            Ok(()) => AgentEvent::Connected,
            Err(reason) => AgentEvent::Disconnected { reason: reason.clone() },
        });
        state.told = Some(news);
        self.changed.notify_all();
    }

    fn listen(&self, notices: &Receiver<Notice>) {
        for notice in notices {
            match notice {
                Notice::Domain { name, uuid, change } => self.domains.libvirt_event(&name, &uuid, &change),
                Notice::Flushed { asked } => self.domains.flushed(asked),
                Notice::Closed { connection, reason } => self.lost(connection, reason),
            }
        }
    }

    fn keep_connected(&self, notices: &Sender<Notice>) {
        self.domains.set_notices(notices);
        let mut backoff = BACKOFF_MIN;
        for number in 0.. {
            match self.open(number, notices) {
                Ok(connection) => {
                    if self.use_until_lost(connection) {
                        backoff = BACKOFF_MIN;
                    }
                }
                Err(Failure::Transient(reason)) => {
                    self.report_connection(&mut lock(&self.state), Err(reason));
                }
                Err(Failure::Final(reason)) => {
                    log!(
                        "error: the embedded hypervisor does not start: {reason}; the agent exits, because only a new process can try again"
                    );
                    self.report_connection(&mut lock(&self.state), Err(reason));
                    self.output.flush(Duration::from_secs(1));
                    std::process::exit(EXIT_EMBEDDED);
                }
            }
            thread::sleep(backoff);
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Opens a connection without a timeout. Reports `Disconnected` if that takes longer than `OPEN_WITHIN`.
    fn open(&self, number: u64, notices: &Sender<Notice>) -> Result<Connection, Failure> {
        let (uri, notices) = (self.uri.clone(), notices.clone());
        let (done, result) = mpsc::channel();
        spawn("open", move || {
            let _ = done.send(open(&uri, number, &notices));
        });
        if let Ok(result) = result.recv_timeout(OPEN_WITHIN) {
            return result;
        }
        self.report_connection(
            &mut lock(&self.state),
            Err(format!("libvirt does not answer for {} s", OPEN_WITHIN.as_secs())),
        );
        let failed = || Failure::Transient("the attempt to connect failed; see the agent's log".into());
        result.recv().unwrap_or_else(|_| Err(failed()))
    }

    /// Publishes a new connection, resynchronises the domains, and blocks until the connection is lost. Returns whether
    /// the connection worked at all.
    fn use_until_lost(&self, connection: Connection) -> bool {
        let asked = Instant::now();
        let first = lock(&self.state).told.is_none();
        let rows = match native::active_domains(connection.connect()) {
            Ok(rows) => rows,
            Err(error) => {
                self.report_connection(&mut lock(&self.state), Err(error.message().to_owned()));
                close_in_background(Arc::new(connection));
                return false;
            }
        };
        let connection = Arc::new(connection);
        self.hardware.report_all(&connection.connect);
        let defined = connection.connect().list_all_domains(virt_sys::VIR_CONNECT_LIST_DOMAINS_PERSISTENT);
        let defined: Vec<String> = defined.unwrap_or_default().iter().filter_map(|domain| domain.name().ok()).collect();
        let mut state = lock(&self.state);
        state.connection = Some(Arc::clone(&connection));
        state.silent = false;
        self.report_connection(&mut state, Ok(()));
        drop(state);
        self.domains.reconcile(&rows, asked, first);
        // Changes of definitions were not reported while there was no connection, so have the daemon read them all
        // again.
        for name in defined {
            self.output.event(AgentEvent::Redefined { name });
        }
        if let Some(local_state) = &self.domains.local_state {
            local_state.report_all();
        }
        // If the connection closed before it was stored in `state`, `lost` has ignored the notice, and libvirt does not
        // repeat it.
        self.check_alive(&connection);
        drop(connection);
        drop(self.changed.wait_while(lock(&self.state), |state| state.connection.is_some()));
        true
    }
}

/// The lock on an embedded hypervisor's directory, held from the first connection until the process exits.
static EMBED_LOCK: OnceLock<Flock<File>> = OnceLock::new();

/// Makes sure that no other agent runs a driver on this directory. libvirt has its own lock, but an embedded driver
/// that has failed to get that one cannot be started again in the same process.
fn lock_embedded(root: &Path) -> Result<(), String> {
    if EMBED_LOCK.get().is_some() {
        return Ok(());
    }
    fs::create_dir_all(root).map_err(|error| format!("cannot create {}: {error}", root.display()))?;
    let path = root.join("belay-agent.lock");
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|_| format!("another agent still uses {}; waiting for that agent to exit", root.display()))?;
    let _ = EMBED_LOCK.set(lock);
    crate::interrupted_starts::clear(root);
    Ok(())
}

fn open(uri: &str, number: u64, notices: &Sender<Notice>) -> Result<Connection, Failure> {
    let embedded = embed_root(uri);
    if let Some(root) = &embedded {
        lock_embedded(root).map_err(Failure::Transient)?;
    }
    let connect = Connect::open(Some(uri)).map_err(|error| {
        let reason = error.message().to_owned();
        if embedded.is_some() { Failure::Final(reason) } else { Failure::Transient(reason) }
    })?;
    let is_remote = keep_alive(&connect);
    let connect = Arc::new(connect);
    let subscription = Subscription::new(&connect, number, notices)
        .map_err(|error| Failure::Transient(format!("cannot subscribe to events: {}", error.message())))?;
    Ok(Connection { number, connect, is_remote, _subscription: Some(subscription) })
}

/// Enables keepalive messages. Returns `false` for a driver inside this process, which does not support them.
pub(crate) fn keep_alive(connect: &Connect) -> bool {
    connect.set_keep_alive(KEEPALIVE_S, KEEPALIVE_COUNT).is_ok()
}

/// Closes a connection on a thread of its own, because closing waits for a hung libvirtd.
fn close_in_background(connection: Arc<Connection>) {
    spawn("close", move || drop(connection));
}
