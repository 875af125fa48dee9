//! `belay notify`: sends notifications about failovers and persistent alarms. `belay-notify.service` runs it on every
//! host.
//!
//! `watch.rs` decides what to send, and which host sends it. `deliver.rs` does the sending.

mod deliver;
mod feed;
mod incident;
mod message;
mod settings;
#[cfg(test)]
mod tests;
mod watch;
mod webhook;

use crate::shared::client::Client;
use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure, json};
use crate::shared::daemon::connect;
use belay_config::model::Notifications;
use belay_system::replace_text;
use clap::Args;
use deliver::{Channel, channels, hooks, send};
use feed::Feed;
use message::{Kind, Notification};
use std::convert::Infallible;
use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;
use watch::{Notifier, problems};

/// The polling interval while an incident is in progress.
const POLL_WHILE_BUSY: Duration = Duration::from_secs(1);
/// The polling interval otherwise. Polling is needed because alarms come and go without events.
const POLL_WHILE_IDLE: Duration = Duration::from_secs(30);
/// The file, next to the socket, in which this host saves its `Notifier`.
///
/// It survives a restart of this program or of `belayd`, but not a reboot. That is enough, because the other hosts send
/// the notifications while this one is down.
const STATE_FILE: &str = "notify.json";

/// Configure, test and send notifications by email, webhook or hook
#[derive(Debug, Args)]
#[command(after_help = "\
Without a subcommand or --test, the command keeps running, and sends
notifications about failovers and other problems. belay-notify.service runs it
that way on every host. The hooks in /etc/belay/hooks.d receive each
notification as JSON on standard input.

Examples:
  belay notify set mail=admin@example.com
  belay notify --test

Exit status of --test: 0 all notifications were sent, 1 at least one was not.")]
pub(super) struct NotifyOptions {
    /// Send a test notification from this host, and report the result
    #[arg(long)]
    test: bool,
    #[command(subcommand)]
    command: Option<settings::SettingsCommand>,
}

pub(super) fn run(socket: &Path, options: &NotifyOptions, console: &mut Console) -> Result<u8, Failure> {
    match (&options.command, options.test) {
        (Some(_), true) => return Err(Failure::with_status(2, "run belay notify --test as a command of its own")),
        (Some(command), false) => return settings::run(socket, command, console),
        (None, true) => return test(socket, console),
        (None, false) => {}
    }
    loop {
        match follow(socket, console) {
            // The daemon may be restarting, so log the error and reconnect.
            Err(Failure::Client(problem)) => console.print_error(&format!("belay: {problem}")),
            Err(other) => return Err(other),
        }
        while Client::connect(socket).is_err() {
            sleep(POLL_WHILE_BUSY);
        }
    }
}

/// Follows the events and sends messages, until the connection to the daemon breaks.
fn follow(socket: &Path, console: &mut Console) -> Result<Infallible, Failure> {
    let state_file = socket.with_file_name(STATE_FILE);
    let mut saved: Option<Notifier> = fs::read(&state_file).ok().and_then(|text| serde_json::from_slice(&text).ok());
    let (mut feed, mut events) = Feed::open(socket)?;
    let (mut version, mut notifications) = (0, Notifications::default());
    // Without a saved `Notifier`, skip the events from before this program started. Other hosts have reported them.
    let mut past = events.clone();
    loop {
        let status = Client::connect(socket)?.status()?;
        if status.config_version != version {
            version = status.config_version;
            notifications = configured(socket, version)?;
        }
        let channels = channels(&notifications);
        if channels.is_empty() {
            (saved, past) = (None, Vec::new());
            events = feed.until_configured()?;
            continue;
        }
        let now = (console.now)();
        let before = saved.clone();
        let notifier = saved.get_or_insert_with(|| Notifier::new(&past, &status, now));
        for message in notifier.poll(&events, &status, now, &console.zone) {
            deliver(&message, &channels, console);
        }
        if before.as_ref() != Some(notifier)
            && let Err(error) = replace_text(&state_file, &json(notifier)?, None)
        {
            console.print_error(&format!("belay: cannot write {}: {error}", state_file.display()));
        }
        events = feed.next(if notifier.is_busy(now) { POLL_WHILE_BUSY } else { POLL_WHILE_IDLE })?;
    }
}

/// The notification settings in this version of the configuration.
fn configured(socket: &Path, version: u64) -> Result<Notifications, Failure> {
    if version == 0 {
        return Ok(Notifications::default());
    }
    let text = Versions::new(socket.to_owned()).text(version)?;
    let cluster = belay_config::read("cluster.conf", &text).cluster;
    Ok(cluster.map(|cluster| cluster.notifications.clone()).unwrap_or_default())
}

/// Sends a message, and writes what failed to the journal.
fn deliver(message: &Notification, channels: &[Channel], console: &mut Console) {
    console.print_error(&format!("notification {}: {}", message.id, message.summary));
    hooks().warnings().for_each(|text| console.print_error(&text));
    for (channel, result) in channels.iter().zip(send(message, channels)) {
        if let Err(problem) = result {
            let (id, channel, advice) = (&message.id, channel.name(), channel.advice());
            // The `<3>` prefix gives the line the priority "error" in the journal (sd-daemon(3)).
            console.print_error(&format!("<3>notification {id} was not sent: {channel}: {problem}; {advice}"));
        }
    }
}

fn test(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (_, status) = connect(socket)?;
    hooks().warnings().for_each(|text| console.print_error(&format!("Warning: {text}")));
    let channels = channels(&configured(socket, status.config_version)?);
    if channels.is_empty() {
        let text = "no notifications are configured: run belay notify set mail=admin@example.com, or put a \
            program into /etc/belay/hooks.d";
        return Err(Failure::of(text));
    }
    let me = status.members.iter().find(|member| member.local).map_or("this host", |member| &member.name);
    let summary = format!("This is a test notification from {me}");
    let id = format!("test-{}", (console.now)().0);
    let text = format!("{summary}\n");
    let message = Notification::new(id, Kind::Test, &status, summary, problems(&status)).with_text(text);
    let mut failed = false;
    for (channel, result) in channels.iter().zip(send(&message, &channels)) {
        failed |= result.is_err();
        let result =
            result.map_or_else(|problem| format!("FAILED: {problem}; {}", channel.advice()), |()| "sent".to_owned());
        console.print_plain(&format!("{}: {result}\n", channel.name()))?;
    }
    console.print("Any host may have to send notifications, so repeat this test on the other hosts.\n")?;
    Ok(u8::from(failed))
}
