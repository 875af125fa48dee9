//! `ask_guest_agent`, `screenshot` and `status_program`: the calls about one guest that may hang.

use super::context::Context;
use super::faults::failed;
use crate::dispatcher::OpenCall;
use crate::threads::{lock, spawn};
use belay_proto::agent::{Answer, Fault};
use belay_proto::text::clean;
use belay_system::file::{Access, replace};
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

/// If another program uses the guest agent, libvirt says so after 30 s.
const AGENT_SILENT_AFTER: Duration = Duration::from_secs(33);
/// Each question to a guest agent occupies a worker of libvirt's daemon. With so many stuck, no further agent is asked.
const QUESTIONS_MAX: usize = 4;
/// The guest chooses the size of its screen. This is enough for 4K without compression.
const PICTURE_MAX: usize = 32 << 20;
/// A program is killed this long before the call's deadline, so that the answer says so.
const KILLED_WITHIN: Duration = Duration::from_secs(5);
/// The most characters of a program's output that go to the log.
const LINE_MAX: usize = 200;
/// The output may be the reply of the guest.
const OUTPUT_MAX: usize = 4 << 20;

/// Asks for the guest's time, which changes nothing.
///
/// libvirt waits for ever for an agent that has answered before. That limit must stay, because backup tools share it. So a thread
/// of its own asks, and may stay in libvirt until the guest goes on or ends.
pub(super) fn ask_agent(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.running(name, "")?;
    let open = Arc::clone(&context.vitals.agent_questions);
    {
        let mut open = lock(&open);
        let is_stuck = |since: &Instant| since.elapsed() >= AGENT_SILENT_AFTER;
        // Without room for a question, the guest counts as one without an agent. Otherwise it could never raise an alarm.
        if open.get(name).is_some_and(is_stuck)
            || open.values().filter(|since| is_stuck(since)).count() >= QUESTIONS_MAX
        {
            return Ok(Answer::GuestAgent { answers: false });
        } else if open.contains_key(name) || open.len() >= QUESTIONS_MAX {
            return Err(failed("other questions to guest agents are open".to_owned()));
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
            Err(failed("the question has no thread; see the agent's log".to_owned()))
        }
    }
}

/// Other errors come from an agent that is busy, or that refuses the question while the file systems are frozen.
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
    // libvirt has no name with a slash, so the file stays in the folder.
    let active = session.running(name, "")?;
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
    // All users can read the arguments of a process, and only root its environment.
    let program = program.args(["-c", r#"eval "$BELAY_STATUS_PROGRAM""#]).env("BELAY_STATUS_PROGRAM", command);
    let failure = match program.env("OCF_RESKEY_name", name).merge_output().run() {
        Ok(ended) if ended.status.success() => None,
        Ok(ended) => Some(match Secrets::of_command(command).hide(&ended.stdout).trim().lines().last() {
            Some(line) => format!("{} ({})", clean(&line.chars().take(LINE_MAX).collect::<String>()), ended.status),
            None => ended.status.to_string(),
        }),
        Err(RunError { cause: Cause::TimedOut(_), .. }) => Some("it did not end in time".to_owned()),
        Err(RunError { cause: cause @ Cause::TooMuchOutput(_), .. }) => Some(format!("it {cause}")),
        // The host lacks something, which says nothing about the guest.
        Err(error) => return Err(failed(error.to_string())),
    };
    Ok(Answer::ProgramEnded { failure })
}
