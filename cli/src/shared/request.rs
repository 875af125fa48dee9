//! Sends a request, and prints its progress and its result.

use super::client::{Client, status_at};
use super::console::{Console, Failure};
use super::daemon::{connect, connect_and_warn, refused};
use super::lone_host;
use super::names::{member_name, service};
use super::planned::migration_bar;
use super::submit::{Submitted, Timeouts, submit, submit_and_watch};
use belay_proto::control::{Status, Verdict};
use belay_proto::entry::{ClusterRequest, Request, ServiceRequest};
use belay_proto::text::{several, word};
use belay_proto::{Code, ServiceName, ServiceState, Span};
use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

/// The exit status after a timeout. It is the same as that of the `timeout` command.
pub(crate) const TIMEOUT_STATUS: u8 = 124;
/// The interval at which a waiting command polls the daemon.
pub(crate) const ASK_EVERY: Duration = Duration::from_millis(500);

/// Sends a request that concerns the cluster as a whole, and prints its result.
pub(crate) fn run_for_cluster(socket: &Path, request: Request, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = connect_and_warn(socket, console)?;
    submit_and_report(client, socket, request, Timeouts::from_environment(), &status, console)
}

/// Sends a request, and prints its result in one line.
pub(crate) fn submit_and_report(
    client: Client,
    socket: &Path,
    request: Request,
    timeouts: Timeouts,
    status: &Status,
    console: &mut Console,
) -> Result<u8, Failure> {
    let subject = match &request {
        Request::Cluster(ClusterRequest::AcknowledgeFence { node, .. } | ClusterRequest::Trust { node }) => {
            member_name(status, *node)
        }
        Request::Cluster(ClusterRequest::Lock {} | ClusterRequest::Unlock {}) => "the services".to_owned(),
        Request::Cluster(ClusterRequest::CancelShutdown {}) => "the shutdown".to_owned(),
        Request::Cluster(ClusterRequest::Define { vm, .. } | ClusterRequest::ClearAlarm { vm })
        | Request::Cluster(ClusterRequest::RevertDefinition { vm })
        | Request::Cluster(ClusterRequest::UseDisk { vm, .. }) => vm.to_string(),
        other => other.service().map(ToString::to_string).unwrap_or_default(),
    };
    let what = format!("{} {subject}", request.verb());
    let service = request.service().cloned();
    let changes = changes(&request, status);
    let may_be_alone = lone_host::may_need_warning(status, &request);
    let mut shown = ServiceProgress::default();
    let mut watcher = |console: &mut Console| {
        // The watcher only shows progress, so it ignores errors. If the daemon is gone, `submit` reports that.
        if console.stderr_is_terminal
            && let Some(name) = &service
            && let Ok(status) = status_at(socket)
        {
            shown.update(&status, name, console);
        }
        ControlFlow::Continue(())
    };
    let submitted = submit_and_watch(client, socket, request, timeouts, &mut watcher, console);
    shown.clear_bar(console);
    match submitted.map_err(refused)? {
        Submitted::Verdict(verdict) => {
            if let Some(changes) = changes {
                console.set_json_fields(serde_json::json!({ "changed": changes && verdict.code != Code::Running }));
            }
            let exit_status = report(&what, &verdict, service.as_ref(), status, console)?;
            if may_be_alone {
                lone_host::warn(socket, console);
            }
            Ok(exit_status)
        }
        Submitted::TimedOut(id) => {
            let next = service.map_or_else(|| "events".to_owned(), |name| format!("why {}", word(name.as_str())));
            let waited = timeouts.wait.map(|wait| Span::from(wait).to_string()).unwrap_or_default();
            Err(Failure::with_status(
                TIMEOUT_STATUS,
                format!("{what}: no outcome after {waited}; the request (id {id}) remains pending, see: belay {next}"),
            ))
        }
    }
}

/// Does something for each service in turn. It goes on after a failure, but not after a timeout, and fails with the exit
/// status of the last failure.
pub(crate) fn one_at_a_time(
    services: &[ServiceName],
    console: &mut Console,
    mut step: impl FnMut(&ServiceName, &mut Console) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    if let [only] = services {
        return step(only, console);
    }
    let mut exit_status = 0;
    for (done, service) in services.iter().enumerate() {
        match step(service, console) {
            Err(failure @ (Failure::Message { .. } | Failure::Verbatim { .. })) => {
                exit_status = console.finish(Err(failure))
            }
            other => drop(other?),
        }
        console.out.flush()?;
        let left = Vec::from_iter(services.iter().skip(done + 1).map(ToString::to_string));
        if exit_status == TIMEOUT_STATUS && !left.is_empty() {
            return Err(Failure::with_status(TIMEOUT_STATUS, format!("nothing was done for: {}", several(&left))));
        }
    }
    if exit_status == 0 { Ok(0) } else { Err(Failure::new(exit_status, "")) }
}

/// Whether a request changes anything compared with `before`, for the `changed` field of `--json`.
///
/// The verdict cannot tell, because repeating a request succeeds too. Returns `None` for a request that asks for an
/// action rather than a state, such as a restart.
fn changes(request: &Request, before: &Status) -> Option<bool> {
    let service = request.service().and_then(|name| service(before, name));
    Some(match request {
        Request::Service(ServiceRequest::Enable { .. }) => service?.state != ServiceState::Started,
        Request::Service(ServiceRequest::Disable { .. }) => service?.state != ServiceState::Disabled,
        Request::Service(ServiceRequest::Stop { .. }) => {
            !matches!(service?.state, ServiceState::Stopped | ServiceState::Disabled)
        }
        Request::Service(ServiceRequest::Freeze { .. }) => !service?.frozen,
        Request::Service(ServiceRequest::Unfreeze { .. }) => service?.frozen,
        Request::Cluster(ClusterRequest::Lock {}) => !before.locked,
        Request::Cluster(ClusterRequest::Unlock {}) => before.locked,
        _ => return None,
    })
}

/// Sends a request, and returns its verdict without printing it if it succeeds.
///
/// A refusal becomes an error whose message starts with `what`. `wait` is a timeout and its message: if there is no
/// verdict by then, the command fails with [`TIMEOUT_STATUS`].
pub(crate) fn submit_expecting_success(
    socket: &Path,
    request: Request,
    what: &str,
    wait: Option<(Duration, &str)>,
    console: &mut Console,
) -> Result<Verdict, Failure> {
    submit_expecting(socket, request, (what, &[]), wait, console)
}

/// Like [`submit_expecting_success`], but also returns a verdict with one of the codes that the caller has `handled`.
pub(crate) fn submit_expecting(
    socket: &Path,
    request: Request,
    (what, handled): (&str, &[Code]),
    wait: Option<(Duration, &str)>,
    console: &mut Console,
) -> Result<Verdict, Failure> {
    let (client, status) = connect(socket)?;
    let may_be_alone = lone_host::may_need_warning(&status, &request);
    let (wait, late) = wait.unzip();
    let timeouts = Timeouts { wait, ..Timeouts::from_environment() };
    match submit(client, socket, request, timeouts, console).map_err(refused)? {
        Submitted::Verdict(verdict) if verdict.code == Code::Success => {
            if may_be_alone {
                lone_host::warn(socket, console);
            }
            Ok(verdict)
        }
        Submitted::Verdict(verdict) if handled.contains(&verdict.code) => Ok(verdict),
        Submitted::Verdict(verdict) => report(what, &verdict, None, &status, console).map(|_| verdict),
        Submitted::TimedOut(_) => Err(Failure::with_status(TIMEOUT_STATUS, late.unwrap_or_default())),
    }
}

/// Polls the status until this host has quorum and `outstanding` returns `None`, or fails after `limit`.
///
/// `outstanding` describes what is still outstanding, which a terminal shows whenever it changes. The wait survives a
/// restart of the daemon.
pub(crate) fn wait_until(
    socket: &Path,
    limit: Duration,
    outstanding: impl Fn(&Status) -> Option<String>,
    console: &mut Console,
) -> Result<Status, Failure> {
    let (began, mut told) = (Instant::now(), String::new());
    loop {
        let text = match status_at(socket) {
            Ok(status) if !status.quorate => "this host has no quorum".to_owned(),
            Ok(status) => match outstanding(&status) {
                Some(text) => text,
                None => return Ok(status),
            },
            Err(error) => error.to_string(),
        };
        if began.elapsed() >= limit {
            return Err(Failure::with_status(
                TIMEOUT_STATUS,
                format!("after {}, {text}; see: belay status", Span::from(limit)),
            ));
        } else if console.stderr_is_terminal && text != told {
            console.print_error(&text);
            told = text;
        }
        std::thread::sleep(ASK_EVERY);
    }
}

/// Returns a watcher that prints the output of `describe` whenever it changes. It prints only to a terminal, so scripts
/// get just the result.
pub(crate) fn progress<'a>(
    socket: &'a Path,
    describe: impl Fn(&Status) -> Option<String> + 'a,
) -> impl FnMut(&mut Console) -> ControlFlow<()> + 'a {
    let mut told = None;
    move |console| {
        if !console.stderr_is_terminal {
            return ControlFlow::Continue(());
        }
        // The watcher only shows progress, so it ignores errors. If the daemon is gone, `submit` reports that.
        let status = status_at(socket).ok();
        let text = status.as_ref().and_then(&describe);
        if let Some(text) = text.filter(|text| told.as_ref() != Some(text)) {
            console.print_error(&text);
            told = Some(text);
        }
        ControlFlow::Continue(())
    }
}

/// What a terminal shows while a request for a service is under way.
#[derive(Default)]
struct ServiceProgress {
    told: Option<String>,
    /// How many terminal lines the migration progress bar takes, so that it can be erased before it is redrawn.
    bar_lines: usize,
}

impl ServiceProgress {
    fn update(&mut self, status: &Status, name: &ServiceName, console: &mut Console) {
        self.clear_bar(console);
        let bar = service(status, name).and_then(|service| migration_bar(service, status));
        let cancel = || {
            format!(
                "{name} is migrating, and Ctrl-C does not stop that. To cancel, run: belay migrate {} --cancel",
                word(name.name())
            )
        };
        let text = if bar.is_some() { Some(cancel()) } else { service_progress(status, name) };
        if let Some(text) = text.filter(|text| self.told.as_ref() != Some(text)) {
            console.print_error(self.told.insert(text));
        }
        if let Some(bar) = bar {
            let lines = textwrap::fill(&bar, console.width);
            self.bar_lines = lines.lines().count();
            console.print_error(&lines);
        }
    }

    fn clear_bar(&mut self, console: &mut Console) {
        if self.bar_lines > 0 {
            let _ = write!(console.err, "\x1b[{}A\r\x1b[J", std::mem::take(&mut self.bar_lines));
        }
    }
}

fn service_progress(status: &Status, name: &ServiceName) -> Option<String> {
    let service = service(status, name)?;
    let place = service.owner.map(|owner| format!(" on {}", member_name(status, owner))).unwrap_or_default();
    let waiting = service.waiting.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    Some(format!("{name} is {}{place}{waiting}", service.state))
}

/// Prints a successful verdict, with the host on which the service runs. Any other verdict is returned as an error,
/// with its exit status and a hint at the next step.
pub(crate) fn report(
    what: &str,
    verdict: &Verdict,
    service: Option<&ServiceName>,
    status: &Status,
    console: &mut Console,
) -> Result<u8, Failure> {
    let because = if verdict.reason.is_empty() { String::new() } else { format!(" ({})", verdict.reason) };
    match verdict.code {
        Code::Success | Code::Running => {
            let place = match verdict.owner {
                Some(owner) if service.is_some() => format!("; it runs on {}", member_name(status, owner)),
                _ => String::new(),
            };
            let result = if verdict.code == Code::Running { "already running" } else { "done" };
            let because = if place.ends_with(&verdict.reason) { "" } else { &because };
            let text = format!("{what}: {result}{place}{because}\n");
            console.print_result(verdict, |_, _| text)?;
            Ok(0)
        }
        code => {
            // The request failed, so drop the JSON fields, such as `changed`, that the caller has set in advance.
            console.set_json_fields(serde_json::json!({}));
            console.print_result(verdict, |_, _| String::new())?;
            let next = Some(next_step(code)).filter(|next| !verdict.reason.ends_with(next)).unwrap_or_default();
            let next = match service {
                Some(name) => next.replace("SERVICE", &word(name.as_str())),
                None => next.replace("why SERVICE", "events"),
            };
            // The rgmanager-compatible text for this code blames a dependency, but Belay also uses the code for
            // placement rules and for a lack of memory.
            let result = if code == Code::Depend { "Not possible" } else { code.text() };
            let text = format!("{what}: {result}{because}{}{next}", if next.is_empty() { "" } else { "; " });
            Err(Failure::with_status(code.exit_status(), text))
        }
    }
}

/// What the user can do after this result.
fn next_step(code: Code) -> &'static str {
    match code {
        Code::Quorum => "see which members are missing with: belay status",
        Code::Deadlock => "try again in a moment",
        Code::Frozen => "unfreeze it first",
        Code::NoNode => "see which members are online with: belay status",
        Code::Fencing => "see which hosts must be fenced with: belay status",
        Code::NoService => "list the services with: belay status",
        Code::Failure | Code::Aborted | Code::Domain | Code::RunningOnOriginal | Code::Warning | Code::Depend => {
            "see why with: belay why SERVICE"
        }
        // The text already says to try again, and the reason says when.
        Code::Again => "",
        Code::Success | Code::Running | Code::Invalid | Code::Permission => "",
    }
}
