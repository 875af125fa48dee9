//! `ask_guest_agent`, `screenshot` and `status_program`: the calls that examine a guest which may be hung.

use super::context::Context;
use super::faults::failed;
use crate::dispatcher::OpenCall;
use crate::threads::spawn;
use belay_proto::agent::{Answer, Fault};
use belay_proto::text::clean;
use belay_system::file::{Access, replace};
use belay_system::lock;
use belay_system::program::{Cause, Program, RunError};
use belay_system::secrets::Secrets;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use virt::error::Error;
use virt::stream::Stream;

/// The timeout of a query. If another program is using the guest agent, libvirt reports that only after 30 s, so this
/// is a little longer.
const AGENT_SILENT_AFTER: Duration = Duration::from_secs(33);
/// The maximum number of outstanding queries to guest agents. Each occupies a worker thread of libvirt's daemon.
const QUESTIONS_MAX: usize = 4;
/// The maximum size of a screenshot, needed because the guest chooses its resolution. It is enough for uncompressed 4K.
const PICTURE_MAX: usize = 32 << 20;
/// A status program is killed this long before the call's deadline, so that the answer reports its timeout rather than
/// an unknown outcome.
const KILLED_WITHIN: Duration = Duration::from_secs(5);
/// The most characters of a program's output that go to the log.
const LINE_MAX: usize = 200;
/// The limit on a status program's output, which may be a reply from the guest.
const OUTPUT_MAX: usize = 4 << 20;

/// Pings the guest agent by asking for the guest's time, which has no side effects.
///
/// libvirt waits forever for an agent that has answered before. Belay must not change that timeout, because backup
/// tools share it. So the query runs on its own thread, which may stay blocked in libvirt until the guest recovers or
/// stops.
pub(super) fn ask_agent(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.require_running(name)?;
    let open = Arc::clone(&context.vitals.agent_questions);
    {
        let mut open = lock(&open);
        let is_stuck = |since: &Instant| since.elapsed() >= AGENT_SILENT_AFTER;
        // If stuck queries leave no room, answer as for a guest without an agent. With an error instead, this guest
        // could never raise an alarm.
        if open.get(name).is_some_and(is_stuck)
            || open.values().filter(|since| is_stuck(since)).count() >= QUESTIONS_MAX
        {
            return Ok(Answer::GuestAgent { answers: false });
        } else if open.contains_key(name) || open.len() >= QUESTIONS_MAX {
            return Err(failed("other queries to guest agents are still pending".to_owned()));
        }
        open.insert(name.to_owned(), Instant::now());
    }
    let ((sender, answer), domain) = (mpsc::channel(), name.to_owned());
    spawn("guest-agent", move || {
        let time = active.domain.time(0);
        lock(&open).remove(&domain);
        let _ = sender.send(!time.is_err_and(|error| means_silence(&error)));
    });
    match answer.recv_timeout(AGENT_SILENT_AFTER) {
        Ok(answers) => Ok(Answer::GuestAgent { answers }),
        Err(RecvTimeoutError::Timeout) => Ok(Answer::GuestAgent { answers: false }),
        Err(RecvTimeoutError::Disconnected) => {
            lock(&context.vitals.agent_questions).remove(name);
            Err(failed("cannot start a thread to query the guest agent; run: journalctl -u belayd".to_owned()))
        }
    }
}

/// Whether the error means that the guest agent is missing or unresponsive. Other errors come from an agent that is
/// busy, or that refuses the query while the file systems are frozen.
fn means_silence(error: &Error) -> bool {
    let codes = [
        virt_sys::VIR_ERR_ARGUMENT_UNSUPPORTED,
        virt_sys::VIR_ERR_AGENT_UNRESPONSIVE,
        virt_sys::VIR_ERR_AGENT_COMMAND_TIMEOUT,
    ];
    codes.contains(&error.code().to_raw())
}

pub(super) fn screenshot(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    folder: &str,
) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    // libvirt allows no slash in a domain's name, so once the domain is found, its name cannot lead out of the
    // directory.
    let active = session.require_running(name)?;
    let taken = session.ask("taking a screenshot", |connect| {
        let stream = Stream::new(connect, 0)?;
        let kind = active.domain.screenshot(&stream, 0, 0)?;
        let (mut picture, mut part) = (Vec::new(), vec![0; 1 << 16]);
        while picture.len() <= PICTURE_MAX {
            match stream.recv(&mut part)? {
                0 => return stream.finish().map(|()| Some((kind, picture))),
                length => picture.extend(part.iter().take(length.unsigned_abs())),
            }
        }
        stream.abort().map(|()| None)
    })?;
    let (kind, picture) = taken.ok_or_else(|| failed(format!("the screen of {name} is too large")))?;
    let file = format!("{folder}/{name}.{}", if kind == "image/png" { "png" } else { "ppm" });
    let made = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.and_then(|()| replace(Path::new(&file), picture, Access::PRIVATE))
        .map_err(|error| failed(format!("cannot write {file}: {error}")))?;
    Ok(Answer::Screenshot { file })
}

pub(super) fn status_program(open_call: &Arc<OpenCall>, name: &str, command: &str) -> Result<Answer, Fault> {
    let program = Program::new("bash", open_call.left().saturating_sub(KILLED_WITHIN)).output_max(OUTPUT_MAX);
    // The command may contain a password, so pass it in the environment. All users can read the arguments of a process,
    // but only root can read this one's environment.
    let program = program.args(["-c", r#"eval "$BELAY_STATUS_PROGRAM""#]).env("BELAY_STATUS_PROGRAM", command);
    let failure = match program.env("OCF_RESKEY_name", name).merge_output().run() {
        Ok(ended) if ended.status.success() => None,
        Ok(ended) => Some(match Secrets::of_command(command).hide(&ended.stdout).trim().lines().last() {
            Some(line) => format!("{} ({})", clean(&line.chars().take(LINE_MAX).collect::<String>()), ended.status),
            None => ended.status.to_string(),
        }),
        Err(RunError { cause: Cause::TimedOut(_), .. }) => Some("it timed out".to_owned()),
        Err(RunError { cause: cause @ Cause::TooMuchOutput(_), .. }) => Some(format!("it {cause}")),
        // The program could not be run on this host, which says nothing about the guest.
        Err(error) => return Err(failed(error.to_string())),
    };
    Ok(Answer::ProgramEnded { failure })
}
