//! `ask_guest_agent`, `screenshot` and `status_program`: the calls about one guest that may hang.

use super::context::Context;
use super::faults::{failed, is};
use crate::dispatcher::OpenCall;
use belay_proto::agent::{Answer, Fault};
use belay_proto::text::clean;
use belay_system::file::{Access, replace};
use belay_system::program::{Cause, Program, RunError};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use virt::error::ErrorNumber;
use virt::stream::Stream;

/// The guest chooses the size of its screen. This is enough for 4K without compression.
const PICTURE_MAX: usize = 32 << 20;
/// A program is killed this long before the call's deadline, so that the answer says so.
const KILLED_WITHIN: Duration = Duration::from_secs(5);
/// The most characters of a program's output that go to the log.
const LINE_MAX: usize = 200;

/// Asks for the guest's time, which changes nothing. The time limit stays libvirt's, because backup tools share it.
pub(super) fn ask_agent(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.running(name, "")?;
    let time = open_call.in_libvirt("asking the guest agent", || active.domain.time(0))?;
    // An agent refuses the question while the file systems are frozen, and one that is busy gives another error.
    let is_silent = |error| is(&error, ErrorNumber::AgentUnresponsive) || is(&error, ErrorNumber::ArgumentUnsupported);
    Ok(Answer::GuestAgent { answers: !time.is_err_and(is_silent) })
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
    let program = Program::new("bash", open_call.left().saturating_sub(KILLED_WITHIN)).args(["-c", command]);
    let failure = match program.env("OCF_RESKEY_name", name).merge_output().run() {
        Ok(ended) if ended.status.success() => None,
        Ok(ended) => Some(match ended.stdout.trim().lines().last() {
            Some(line) => format!("{} ({})", clean(&line.chars().take(LINE_MAX).collect::<String>()), ended.status),
            None => ended.status.to_string(),
        }),
        Err(RunError { cause: Cause::TimedOut(_), .. }) => Some("it did not end in time".to_owned()),
        // The host lacks something, which says nothing about the guest.
        Err(error) => return Err(failed(error.to_string())),
    };
    Ok(Answer::ProgramEnded { failure })
}
