//! The methods of `io.belay.Cluster`, which query the main loop, and of `org.varlink.service`, which do not.
//!
//! The main loop also recovers VMs, so users other than operators get only a small share of its time. Their calls are
//! rate-limited together, they share a cached status, and their other queries run one at a time.

use super::files::HostFiles;
use super::message::{Call, CallError, ServiceError, reply};
use super::peer::Peer;
use super::query::{Busy, ControlQuery, EventFeed};
use belay_engine::state::State;
use belay_proto::control::{
    BackupParameters, ChecksParameters, ControlError, DefinitionParameters, DomainParameters, EventsParameters,
    EventsReply, FileParameters, INTERFACE, INTERFACE_NAME, Method, ReloadParameters, RenewalParameters, Rights,
    SnapshotParameters, SnapshotReply, Status, StatusParameters, SubmitParameters, TextParameters, ValidateParameters,
    Verdict, VersionsParameters, WhyParameters,
};
use belay_proto::history::EventId;
use belay_proto::text::{self, MAX_REASON_BYTES, TextError};
use belay_proto::{ClusterRequest, Code, NodeId, Request, RequestId, ServiceName, Timestamp};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard, mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout};

const SERVICE_INTERFACE_NAME: &str = "org.varlink.service";
const SERVICE_INTERFACE: &str = include_str!("org.varlink.service.varlink");

const READ_DEFINITIONS: &str = "read definitions of VMs, because they can contain passwords";

/// The minimum interval between two calls, across all users other than operators.
const CALL_EVERY: Duration = Duration::from_millis(10);

const STOPPING: &str = "the daemon is stopping: try again when it is back";

/// How long a call waits for a starting daemon to load its state, which is usually enough.
const LOADED_WITHIN: Duration = Duration::from_secs(1);

/// How long the status is cached for users other than operators.
const STATUS_AGE: Duration = Duration::from_millis(100);

/// Answers calls with the help of the main loop.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) queries: mpsc::Sender<ControlQuery>,
    /// How long the main loop may take for an answer.
    answer_within: Duration,
    /// The sender is dropped once the state is loaded and the main loop begins to answer.
    loaded: Option<watch::Receiver<()>>,
    /// The cached status reply for users other than operators, and when the main loop returned it.
    status: Mutex<Option<(Instant, Reply)>>,
    /// The earliest time for the next call of these users.
    next_call: Mutex<Instant>,
    /// The earliest time for their next query to the main loop.
    next_query: Mutex<Instant>,
}

/// An encoded reply, which connections can share.
pub(super) type Reply = Arc<Vec<u8>>;

pub(super) enum Answer {
    /// A single reply.
    Once(Reply),
    /// A reply with the events so far, then one for each batch of new events that pass the filter.
    Stream(EventFeed, EventsParameters),
}

/// Answers a call.
///
/// The caller drops this future if the client disconnects. A request that the main loop has already received still
/// takes effect.
pub(super) async fn answer(call: &Call, peer: Peer, backend: &Backend) -> Result<Answer, CallError> {
    let Some((interface, method)) = call.method.rsplit_once('.') else {
        return Err(ServiceError::InterfaceNotFound { interface: call.method.clone() }.into());
    };
    let parameters = &call.parameters;
    // Drop the guard at once: this only spaces the calls out, and does not make them run one at a time.
    drop(backend.rate_limit(peer, &backend.next_call).await?);
    if interface == INTERFACE_NAME
        && let Some(mut loaded) = backend.loaded.clone()
        && timeout(LOADED_WITHIN, loaded.changed()).await.is_err()
    {
        return Err(CallError::unavailable(ControlError::LOADING));
    }
    match (interface, method) {
        (SERVICE_INTERFACE_NAME, "GetInfo") => Ok(once(&info())),
        (SERVICE_INTERFACE_NAME, "GetInterfaceDescription") => Ok(once(&description(parameters)?)),
        (INTERFACE_NAME, StatusParameters::NAME) => backend.status(peer).await.map(Answer::Once),
        (INTERFACE_NAME, SubmitParameters::NAME) => backend.submit(parameters, peer).await,
        (INTERFACE_NAME, SnapshotParameters::NAME) => backend.snapshot(peer).await,
        (INTERFACE_NAME, BackupParameters::NAME) => backend.backup(peer).await,
        (INTERFACE_NAME, DefinitionParameters::NAME) => backend.definition(parameters, peer).await,
        (INTERFACE_NAME, DomainParameters::NAME) => backend.domain(parameters, peer).await,
        (INTERFACE_NAME, ValidateParameters::NAME) => backend.validate(parameters, peer).await,
        (INTERFACE_NAME, VersionsParameters::NAME) => {
            let VersionsParameters { vm } =
                if parameters.is_null() { VersionsParameters { vm: None } } else { parse_all(parameters, "vm")? };
            backend.read_files::<VersionsParameters>(peer, move |files| files.versions(vm.as_ref())).await
        }
        (INTERFACE_NAME, TextParameters::NAME) => {
            parse_field::<Option<ServiceName>>(parameters, "vm")?;
            let TextParameters { vm, version } = parse_all(parameters, "version")?;
            backend.read_files::<TextParameters>(peer, move |files| files.text(vm.as_ref(), version)).await
        }
        (INTERFACE_NAME, FileParameters::NAME) => {
            let FileParameters { file } = parse_all(parameters, "file")?;
            backend.read_files::<FileParameters>(peer, move |files| files.file(file)).await
        }
        (INTERFACE_NAME, ReloadParameters::NAME) => backend.reload(parameters, peer).await,
        (INTERFACE_NAME, WhyParameters::NAME) => backend.why(parameters, peer).await,
        (INTERFACE_NAME, ChecksParameters::NAME) => {
            Ok(answer_to::<ChecksParameters>(&backend.ask_serially(peer, ControlQuery::Checks).await?))
        }
        (INTERFACE_NAME, RenewalParameters::NAME) => {
            require_operator(peer)?;
            Ok(answer_to::<RenewalParameters>(&backend.ask(ControlQuery::Renewal).await?))
        }
        (INTERFACE_NAME, EventsParameters::NAME) => backend.events(parameters, call.more, peer).await,
        (SERVICE_INTERFACE_NAME | INTERFACE_NAME, _) => {
            Err(ServiceError::MethodNotFound { method: call.method.clone() }.into())
        }
        _ => Err(ServiceError::InterfaceNotFound { interface: interface.to_owned() }.into()),
    }
}

/// Encodes the reply of method `M`, so that the compiler checks that it has the type that clients expect.
fn answer_to<M: Method>(reply: &M::Reply) -> Answer {
    once(reply)
}

fn once<T: serde::Serialize>(parameters: &T) -> Answer {
    Answer::Once(Arc::new(reply(parameters, false)))
}

fn info() -> Value {
    json!({
        "vendor": "Belay",
        "product": "belayd",
        "version": env!("CARGO_PKG_VERSION"),
        // Varlink requires the field. The project has no public address.
        "url": "",
        "interfaces": [SERVICE_INTERFACE_NAME, INTERFACE_NAME],
    })
}

fn description(parameters: &Value) -> Result<Value, ServiceError> {
    let interface: String = parse_field(parameters, "interface")?;
    match interface.as_str() {
        INTERFACE_NAME => Ok(json!({ "description": INTERFACE })),
        SERVICE_INTERFACE_NAME => Ok(json!({ "description": SERVICE_INTERFACE })),
        _ => Err(ServiceError::InterfaceNotFound { interface }),
    }
}

impl Backend {
    pub(super) fn new(
        queries: mpsc::Sender<ControlQuery>,
        answer_within: Duration,
        loaded: Option<watch::Receiver<()>>,
    ) -> Self {
        let (next_call, next_query) = (Mutex::new(Instant::now()), Mutex::new(Instant::now()));
        Self { queries, answer_within, loaded, status: Mutex::default(), next_call, next_query }
    }

    async fn status(&self, peer: Peer) -> Result<Reply, CallError> {
        let ask = async || {
            let status = self.ask(ControlQuery::Status).await?;
            Ok::<_, CallError>(Arc::new(reply(&Status { rights: peer.rights(), ..status }, false)))
        };
        if peer.operator {
            return ask().await;
        }
        let Ok(mut last) = timeout(self.answer_within, self.status.lock()).await else { return Err(self.too_slow()) };
        if let Some((at, status)) = last.as_ref()
            && at.elapsed() < STATUS_AGE
        {
            return Ok(Arc::clone(status));
        }
        // Measure the age from the answer and not from the query. In a large cluster the query takes longer than
        // `STATUS_AGE`, so the cache would always be stale.
        let status = ask().await?;
        *last = Some((Instant::now(), Arc::clone(&status)));
        Ok(status)
    }

    async fn submit(&self, parameters: &Value, peer: Peer) -> Result<Answer, CallError> {
        require_operator(peer)?;
        parse_field::<RequestId>(parameters, "id")?;
        let parameters: SubmitParameters = parse_all(parameters, "request")?;
        if amounts_to_root_access(&parameters.request) && peer.rights() < Rights::Configure {
            let reason = "only root may change the configuration and the definitions of VMs".to_owned();
            return Ok(answer_to::<SubmitParameters>(&Verdict { code: Code::Permission, reason, owner: None }));
        }
        if let Err(reason) = check_texts(&parameters.request) {
            return Ok(answer_to::<SubmitParameters>(&Verdict { code: Code::Invalid, reason, owner: None }));
        }
        let (answer, verdict) = oneshot::channel();
        self.send_query(ControlQuery::Submit { parameters, by: peer.name().await, answer }).await?;
        let verdict = verdict.await.map_err(|_| {
            CallError::unavailable(
                "the daemon is stopping or lost its place in the cluster: ask again with the same id",
            )
        })?;
        Ok(answer_to::<SubmitParameters>(&verdict))
    }

    async fn why(&self, parameters: &Value, peer: Peer) -> Result<Answer, CallError> {
        let WhyParameters { service } = parse_all(parameters, "service")?;
        let name = service.to_string();
        let found = self.ask_serially(peer, |answer| ControlQuery::Why { service, answer }).await?;
        let found = found.ok_or(ControlError::NoSuchService { name })?;
        Ok(answer_to::<WhyParameters>(&found))
    }

    /// Returns the state without its passwords. It is still only for operators, because it has the addresses of the
    /// fence devices.
    async fn snapshot(&self, peer: Peer) -> Result<Answer, CallError> {
        require_operator(peer)?;
        let snapshot = self.ask(ControlQuery::Snapshot).await?;
        // This is slow for a large state, so keep it off the thread that serves all clients.
        let cleared = spawn_blocking(move || State::without_secrets(&snapshot)).await;
        let failed = |error| CallError::unavailable(&format!("cannot remove the passwords from the state: {error}"));
        let snapshot = cleared.map_err(|_| CallError::unavailable(STOPPING))?.map_err(failed)?;
        Ok(answer_to::<SnapshotParameters>(&SnapshotReply { snapshot }))
    }

    async fn backup(&self, peer: Peer) -> Result<Answer, CallError> {
        require_root(peer, "make a backup, because it contains passwords and keys")?;
        let saved = self.ask(ControlQuery::Backup).await?;
        let answer = spawn_blocking(move || answer_to::<BackupParameters>(&saved)).await;
        answer.map_err(|_| CallError::unavailable(STOPPING))
    }

    async fn definition(&self, parameters: &Value, peer: Peer) -> Result<Answer, CallError> {
        require_root(peer, READ_DEFINITIONS)?;
        let DefinitionParameters { vm } = parse_all(parameters, "vm")?;
        let name = vm.to_string();
        let found = self.ask(|answer| ControlQuery::Definition { vm, answer }).await?;
        Ok(answer_to::<DefinitionParameters>(&found.ok_or(ControlError::NoSuchService { name })?))
    }

    async fn domain(&self, parameters: &Value, peer: Peer) -> Result<Answer, CallError> {
        require_root(peer, READ_DEFINITIONS)?;
        let DomainParameters { name } = parse_all(parameters, "name")?;
        let found = self.ask(|answer| ControlQuery::Domain { name, answer }).await?;
        found
            .map(|domain| answer_to::<DomainParameters>(&domain))
            .map_err(|fault| CallError::unavailable(&fault.message))
    }

    async fn validate(&self, parameters: &Value, peer: Peer) -> Result<Answer, CallError> {
        require_root(peer, READ_DEFINITIONS)?;
        let parameters: ValidateParameters = parse_all(parameters, "definition")?;
        let found = self.ask(|answer| ControlQuery::Validate { parameters: parameters.clone(), answer }).await?;
        let mut objections = found.map_err(|fault| CallError::unavailable(&fault.message))?;
        if let Some(claims) = objections.claims.take()
            && objections.conflict.is_none()
        {
            objections.conflict = self.ask(|answer| ControlQuery::DiskConflict { parameters, claims, answer }).await?;
        }
        Ok(answer_to::<ValidateParameters>(&objections))
    }

    /// Reads and encodes on another thread, because a disk may be slow and a text may be long.
    async fn read_files<M: Method>(
        &self,
        peer: Peer,
        read: impl FnOnce(HostFiles) -> Result<M::Reply, CallError> + Send + 'static,
    ) -> Result<Answer, CallError> {
        require_root(
            peer,
            "read the configuration and the definitions of VMs, which can contain passwords: try as root",
        )?;
        let files = self.ask(ControlQuery::Files).await?;
        let answer = spawn_blocking(move || read(files).map(|found| answer_to::<M>(&found))).await;
        answer.map_err(|_| CallError::unavailable(STOPPING))?
    }

    async fn reload(&self, parameters: &Value, peer: Peer) -> Result<Answer, CallError> {
        require_root(peer, "change the configuration")?;
        let ReloadParameters { revert } = parse_all(parameters, "revert")?;
        let done = self.ask(|answer| ControlQuery::Reload { revert, answer }).await?;
        done.map(|reply| answer_to::<ReloadParameters>(&reply)).map_err(|reason| CallError::unavailable(&reason))
    }

    async fn events(&self, parameters: &Value, more: bool, peer: Peer) -> Result<Answer, CallError> {
        parse_field::<Option<ServiceName>>(parameters, "service")?;
        parse_field::<Option<NodeId>>(parameters, "node")?;
        parse_field::<Option<Timestamp>>(parameters, "since")?;
        parse_field::<Option<EventId>>(parameters, "before")?;
        let parameters: EventsParameters =
            if parameters.is_null() { EventsParameters::default() } else { parse_all(parameters, "last")? };
        let filter = parameters.clone();
        let feed = self.ask_serially(peer, |answer| ControlQuery::Events { parameters, answer }).await?;
        let feed =
            feed.map_err(|Busy| CallError::unavailable("too many clients are reading the history: try again"))?;
        if more {
            return Ok(Answer::Stream(feed, filter));
        }
        Ok(answer_to::<EventsParameters>(&EventsReply { events: feed.0 }))
    }

    /// Like `ask`, but the queries of all users other than operators run one at a time.
    async fn ask_serially<T>(
        &self,
        peer: Peer,
        query: impl FnOnce(oneshot::Sender<T>) -> ControlQuery,
    ) -> Result<T, CallError> {
        let _turn = self.rate_limit(peer, &self.next_query).await?;
        self.ask(query).await
    }

    /// The rate limiter: waits until `next` allows a call, and holds up the following client until the guard is
    /// dropped. Operators never wait.
    async fn rate_limit<'a>(
        &self,
        peer: Peer,
        next: &'a Mutex<Instant>,
    ) -> Result<Option<MutexGuard<'a, Instant>>, CallError> {
        if peer.operator {
            return Ok(None);
        }
        let busy = |_| CallError::unavailable("too many calls at the same time: try again");
        let mut next = timeout(self.answer_within, next.lock()).await.map_err(busy)?;
        sleep_until(*next).await;
        // Set this before the call is answered, so that a client cannot evade the limit by disconnecting early.
        *next = Instant::now() + CALL_EVERY;
        Ok(Some(next))
    }

    /// Queries the main loop, with [`Self::answer_within`] as the timeout.
    async fn ask<T>(&self, query: impl FnOnce(oneshot::Sender<T>) -> ControlQuery) -> Result<T, CallError> {
        let (answer, answered) = oneshot::channel();
        self.send_query(query(answer)).await?;
        let answer = timeout(self.answer_within, answered).await.map_err(|_| self.too_slow())?;
        answer.map_err(|_| CallError::unavailable(STOPPING))
    }

    async fn send_query(&self, query: ControlQuery) -> Result<(), CallError> {
        let sent = timeout(self.answer_within, self.queries.send(query)).await.map_err(|_| self.too_slow())?;
        sent.map_err(|_| CallError::unavailable(STOPPING))
    }

    fn too_slow(&self) -> CallError {
        let answer_within = belay_proto::Span::from(self.answer_within);
        CallError::unavailable(&format!(
            "the daemon did not answer within {answer_within}: try again, and if that fails too, run: journalctl -u \
             belayd"
        ))
    }
}

fn require_operator(peer: Peer) -> Result<(), ControlError> {
    if peer.operator { Ok(()) } else { Err(ControlError::PermissionDenied {}) }
}

fn require_root(peer: Peer, action: &str) -> Result<(), CallError> {
    if peer.rights() == Rights::Configure {
        return Ok(());
    }
    Err(CallError::unavailable(&format!("only root may {action}")))
}

/// Whether a request amounts to root access on all hosts, so that other operators must not make it.
///
/// A configuration names fence agents and a definition names an emulator, and all hosts run both as root.
/// `corosync.conf` decides who is a member, and a rolling update installs packages.
fn amounts_to_root_access(request: &Request) -> bool {
    use ClusterRequest::{Configure, Define, Renew, ReportRenewal, RevertDefinition, UseDisk, WriteCorosync};
    matches!(
        request,
        Request::Cluster(
            Renew {}
                | ReportRenewal { .. }
                | ClusterRequest::Patch(_)
                | ClusterRequest::SteerPatch { .. }
                | ClusterRequest::ReportPatch { .. }
                | ClusterRequest::PrepareRestore { .. }
                | ClusterRequest::Restore { .. }
                | Configure { .. }
                | Define { .. }
                | RevertDefinition { .. }
                | UseDisk { .. }
                | WriteCorosync {}
        )
    )
}

/// Refuses client-supplied texts that are too long or unsafe to show in the history and on other users' terminals.
fn check_texts(request: &Request) -> Result<(), String> {
    let refuse = |what: &str| {
        let what = what.to_owned();
        move |error: TextError| format!("the {what} is refused: {error}")
    };
    if let Some(service) = request.service() {
        text::check(service.as_str(), ServiceName::MAX_BYTES).map_err(refuse("service's name"))?;
    }
    match request {
        Request::Cluster(ClusterRequest::SetMode { reason, .. })
        | Request::Cluster(ClusterRequest::Disarm { reason, .. }) => {
            text::check(reason, MAX_REASON_BYTES).map_err(refuse("reason"))
        }
        Request::Cluster(ClusterRequest::PrepareRestore { backup, .. } | ClusterRequest::Restore { backup, .. }) => {
            text::check(backup, MAX_REASON_BYTES).map_err(refuse("backup's name"))
        }
        Request::Cluster(ClusterRequest::UseDisk { target, file, format, .. }) => {
            let mut texts = [Some(target), Some(file), format.as_ref()].into_iter().flatten();
            texts.try_for_each(|text| text::check(text, MAX_REASON_BYTES)).map_err(refuse("disk"))
        }
        _ => Ok(()),
    }
}

/// Parses one parameter. A missing one is treated as null.
fn parse_field<T: DeserializeOwned>(parameters: &Value, name: &str) -> Result<T, ServiceError> {
    let value = parameters.get(name).unwrap_or(&Value::Null);
    T::deserialize(value).map_err(|_| ServiceError::InvalidParameter { parameter: name.to_owned() })
}

/// Parses all parameters. The caller has already checked the others with `parse_field`, so an error is attributed to
/// `unchecked`.
fn parse_all<T: DeserializeOwned>(parameters: &Value, unchecked: &str) -> Result<T, ServiceError> {
    T::deserialize(parameters).map_err(|_| ServiceError::InvalidParameter { parameter: unchecked.to_owned() })
}
