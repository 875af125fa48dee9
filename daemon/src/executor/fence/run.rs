//! One run of a fence agent: checks quorum, runs the agent, verifies that the victim has gone silent, and returns a
//! result without secrets.

use super::answers::LivenessProbe;
use super::mask;
use super::program::{self, Ended, ProgramError};
use super::settings::FenceSettings;
use super::starter::Starter;
use crate::ring::QuorumProbe;
use belay_config::fence_call::{self, Power};
use belay_driver::fence::{NO_ATTEMPT, Purpose, Run, RunEnd, Silence};
use belay_proto::entry::{EntryPayload, SignOfLife};
use belay_proto::fence_fault::DeviceFault;
use belay_system::certificate::{Certificate, CertificateError};
use belay_system::secrets::Secrets;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// How much of an agent's output goes into the reason of a failure.
const REASON_CHARS: usize = 300;

/// The time between SIGTERM and SIGKILL for an agent that only queries `status`.
const STATUS_KILL_GRACE: Duration = Duration::from_millis(200);

/// Answers are ignored for this long after the device has reported "off", because one may have been in flight when the
/// power was cut.
const LAST_ANSWER: Duration = Duration::from_millis(200);

pub(super) async fn run(
    run: Run,
    settings: &FenceSettings,
    starter: &Starter,
    quorate: QuorumProbe,
    reports: &mpsc::UnboundedSender<EntryPayload>,
    mut cancelled: watch::Receiver<bool>,
) -> RunEnd {
    // Check quorum as late as possible, because this task may start some time after the driver's decision.
    if run.needs_quorum && !quorate() {
        return RunEnd::NotQuorate;
    }
    let watched = run.silence.as_ref().zip(settings.links);
    let answers =
        watched.map(|(silence, links)| (LivenessProbe::watch(run.victim, &silence.addresses, links), silence));
    let how = run_agent(&run, settings, starter, &mut cancelled).await;
    let how = how.unwrap_or_else(|error| RunEnd::Failed { why: error.to_string(), fault: None });
    let Some((answers, silence)) = answers else { return how };
    match (&run.purpose, &how) {
        (Purpose::Status { .. }, RunEnd::Succeeded { .. }) if answers.answered_recently() => RunEnd::FoundAnswering,
        (Purpose::Fence { .. }, RunEnd::Succeeded { .. }) | (_, RunEnd::FoundOff) => tokio::select! {
            place = still_answers(&run, &answers, silence, reports) => place.map_or(how, |place| RunEnd::StillAnswers { place }),
            _ = cancelled.wait_for(|cancelled| *cancelled) => RunEnd::Cancelled,
        },
        _ => how,
    }
}

/// Waits for a victim to go silent after its device has reported "off". If it keeps answering, returns where it does.
async fn still_answers(
    run: &Run,
    answers: &LivenessProbe,
    silence: &Silence,
    reports: &mpsc::UnboundedSender<EntryPayload>,
) -> Option<String> {
    // The victim never answered, so there is no way to see when it went off. Make up for the `power_wait` that the
    // agent was told to skip.
    if !answers.has_answered() {
        tokio::time::sleep(silence.unseen_wait).await;
    }
    answers.wait_for_silence(LAST_ANSWER).await?;
    // The victim has answered after "off". Report that at once, and then give it the full time to go silent. Sending
    // fails only if the main loop has exited.
    let _ =
        reports.send(EntryPayload::SignOfLife { victim: run.victim, attempt: run.attempt, sign: SignOfLife::AfterOff });
    answers.wait_for_silence(silence.within).await
}

async fn run_agent(
    run: &Run,
    settings: &FenceSettings,
    starter: &Starter,
    cancelled: &mut watch::Receiver<bool>,
) -> Result<RunEnd, ProgramError> {
    let agent = program::find(&run.agent, settings.path.as_deref())?;
    if *cancelled.borrow() {
        return Ok(RunEnd::Cancelled);
    }
    tokio::select! {
        confirmed = confirm_certificate(run) => if let Err(failure) = confirmed { return Ok(failure) },
        _ = cancelled.wait_for(|cancelled| *cancelled) => return Ok(RunEnd::Cancelled),
    }
    let (victim, name) = (&run.victim_name, &run.agent);
    if let Purpose::Fence { method, device } = &run.purpose {
        tracing::info!(belay_node = %victim, attempt = run.attempt, %method, %device, agent = %name, "fencing {victim} with {name}");
    }
    if let Purpose::SwitchOn { device } = &run.purpose {
        tracing::info!(
            belay_node = %victim, attempt = run.attempt, %device, agent = %name, "powering on {victim} with {name}"
        );
    }
    if let Purpose::Unfence { device } = &run.purpose {
        tracing::info!(belay_node = %victim, attempt = run.attempt, %device, agent = %name, "unfencing {victim} with {name}");
    }
    let begun = Instant::now();
    let input = fence_call::input(name, &run.arguments, settings.ipmitool_wrapper.as_deref().filter(|it| it.exists()));
    // Kill a status query quickly, because a fencing may be waiting to use the same device.
    let is_status_query = matches!(run.purpose, Purpose::Status { .. });
    let kill_grace = if is_status_query { settings.kill_grace.min(STATUS_KILL_GRACE) } else { settings.kill_grace };
    let (ended, captured) = program::run(starter, &agent, input, run.within, kill_grace, cancelled).await?;
    let output = mask::apply(&Secrets::of_arguments(&run.arguments), &captured);
    if let Purpose::Fence { device, .. } | Purpose::SwitchOn { device } | Purpose::Unfence { device } = &run.purpose {
        tracing::info!(
            belay_node = %victim, attempt = run.attempt, %device, agent = %name, result = %ended,
            took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX), discarded = captured.discarded(),
            output = %output, "{name} for {victim}: {ended}"
        );
    }
    let said = captured.text();
    Ok(match (ended, &run.purpose) {
        // Pass on only the metadata, which the driver needs. Other output may contain secrets.
        (Ended::Success, Purpose::Metadata) => RunEnd::Succeeded { output: said },
        (Ended::Success, Purpose::Fence { .. }) if fence_call::was_already_off(&said) => RunEnd::FoundOff,
        (Ended::Success, _) => RunEnd::Succeeded { output: String::new() },
        (Ended::Exit(status), Purpose::Status { .. }) if fence_call::power(Some(status), &said) == Some(Power::Off) => {
            RunEnd::FoundOff
        }
        (Ended::Cancelled, _) => RunEnd::Cancelled,
        (ended, _) => {
            let fault =
                if matches!(ended, Ended::TimeLimit(_)) { DeviceFault::Silent } else { fence_call::fault(&output) };
            RunEnd::Failed { why: format!("{ended}{}", last_lines(&output)), fault: Some(fault) }
        }
    })
}

/// Compares the certificate of a device before a regular check sends it the password. A fencing goes ahead with any
/// certificate, because a renewal must not keep VMs down.
async fn confirm_certificate(run: &Run) -> Result<(), RunEnd> {
    let is_check = run.attempt == NO_ATTEMPT && run.purpose != Purpose::Metadata;
    let (Some((endpoint, fingerprint)), true) = (fence_call::confirmed_certificate(&run.arguments), is_check) else {
        return Ok(());
    };
    let (fingerprint, within) = (fingerprint.to_owned(), run.within);
    let confirmed = tokio::task::spawn_blocking(move || Certificate::confirm(&endpoint, &fingerprint, within)).await;
    confirmed.unwrap_or_else(|error| Err(CertificateError::Unavailable(error.to_string()))).map_err(|error| {
        let fault = matches!(error, CertificateError::Unavailable(_)).then_some(DeviceFault::Silent);
        RunEnd::Failed { why: error.to_string(), fault }
    })
}

/// The last lines of an agent's output as one line. They usually contain the reason of a failure.
pub(super) fn last_lines(output: &str) -> String {
    let lines: Vec<_> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let last = lines.get(lines.len().saturating_sub(3)..).unwrap_or_default().join(" / ");
    if last.is_empty() {
        return ", without output".to_owned();
    }
    let skip = last.chars().count().saturating_sub(REASON_CHARS);
    let text: String = last.chars().skip(skip).filter(|c| !c.is_control()).collect();
    format!(", with the output '{text}'")
}
