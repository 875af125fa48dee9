//! Delivers notifications through their channels: email with `sendmail`, a webhook with `curl`, and the programs in
//! `hooks.d`.

use super::message::Notification;
use super::webhook;
use crate::shared::config::fence_agents::find;
use crate::shared::paths::path_from;
use belay_config::model::Notifications;
use belay_proto::ServiceName;
use belay_system::program::{Hook, HookError, Listing, Naming, Program, list_hooks};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;
use tempfile::NamedTempFile;

/// The environment variable that overrides the directory of the notification hooks.
const HOOKS_VARIABLE: &str = "BELAY_HOOKS";
/// The timeout for each channel.
const LIMIT: Duration = Duration::from_secs(60);

/// A notification channel.
pub(super) enum Channel {
    Mail(Vec<String>),
    Webhook(String, Notifications),
    Hook(PathBuf),
}

/// All channels: the email addresses and the webhook from the configuration, and this host's hooks.
pub(super) fn channels(notifications: &Notifications) -> Vec<Channel> {
    let mail = Some(&notifications.mail).filter(|mail| !mail.is_empty()).cloned().map(Channel::Mail);
    let webhook = notifications.webhook.clone().map(|url| Channel::Webhook(url, notifications.clone()));
    mail.into_iter().chain(webhook).chain(hooks().programs.into_values().map(Channel::Hook)).collect()
}

/// The files in `hooks.d`.
pub(super) fn hooks() -> Listing {
    list_hooks(&[path_from(HOOKS_VARIABLE, "/etc/belay/hooks.d")], Naming::Any)
}

/// Sends a message through all channels in parallel. Returns the result of each, in the same order.
pub(super) fn send(message: &Notification, channels: &[Channel]) -> Vec<Result<(), String>> {
    belay_system::in_parallel(channels, |channel| [channel.send(message)])
}

impl Channel {
    /// The channel's name for logs. It omits the webhook's URL, which is a secret.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Mail(addresses) => format!("mail to {}", addresses.join(", ")),
            Self::Webhook(..) => "webhook".to_owned(),
            Self::Hook(program) => program.display().to_string(),
        }
    }

    /// What the administrator should check if the delivery fails.
    pub(super) fn advice(&self) -> &'static str {
        match self {
            Self::Mail(_) => "to check the mail queue, run: mailq",
            Self::Webhook(..) => "check the webhook in cluster.conf, and that this host can reach it",
            Self::Hook(_) => "run the program by hand",
        }
    }

    fn send(&self, message: &Notification) -> Result<(), String> {
        match self {
            Self::Mail(addresses) => {
                let program = find("sendmail").ok_or("this host has no sendmail: install postfix, or nullmailer")?;
                run(Program::new(program, LIMIT).args(["-i", "-t"]), &mail(addresses, message))
            }
            Self::Webhook(url, settings) => {
                // All users can read the arguments of a process, so curl gets a configuration on standard input.
                let (_file, body) = body_option(&webhook::body(message, settings))
                    .map_err(|error| format!("cannot hand the message to curl: {error}"))?;
                let input = webhook::curl_options(url, settings) + &body;
                // Without `--globoff`, curl treats brackets in the URL as a pattern, and prints the secret URL if that
                // is invalid. `Expect:` removes a header that curl adds to large requests, and that some servers
                // refuse. `--fail` alone would treat a redirect as success, so `--max-redirs 0` makes it an error.
                let options = "--disable --globoff --header Expect: --silent --show-error --fail --output /dev/null \
                               --location --max-redirs 0 --max-time 10 --retry 3 --retry-connrefused --config -";
                let program = find("curl").ok_or("this host has no curl: install it")?;
                run(Program::new(program, LIMIT).args(options.split_whitespace()), &input)
            }
            Self::Hook(path) => {
                let ended = Hook::new(path).run(LIMIT, |hook| {
                    with_variables(hook, message).input(json!(message).to_string()).inherit_output()
                });
                // Report only the cause, because the caller adds the name of the channel.
                let ended = ended.map_err(|error| match error {
                    HookError::Unfit { reason, .. } => format!("is not run: {reason}"),
                    HookError::Run(error) => error.cause.to_string(),
                });
                succeeded(ended?.status)
            }
        }
    }
}

/// Gives a hook the main facts of the message as environment variables.
fn with_variables(hook: Program, message: &Notification) -> Program {
    let hook = hook.env("BELAY_ID", &message.id).env("BELAY_CLUSTER", &message.cluster);
    let hook = hook.env("BELAY_KIND", json!(message.kind).as_str().unwrap_or_default());
    let hook = hook.env("BELAY_SUMMARY", &message.summary).env("BELAY_HOSTS", message.hosts.join(" "));
    // The variable separates names with spaces, so a name that contains one must be escaped.
    let plain = |name: &String| name.parse::<ServiceName>().map_or_else(|_| name.clone(), |name| name.shown());
    let services: Vec<String> = message.services.iter().map(plain).collect();
    let alarms = message.alarms.iter().map(|alarm| alarm.name.as_str());
    let hook = hook.env("BELAY_ALARMS", Vec::from_iter(alarms.collect::<BTreeSet<_>>()).join(" "));
    hook.env("BELAY_SERVICES", fitting(&services).join(" "))
}

/// The line of curl's configuration that has the body, and the file that it names if the body is too long for it.
///
/// A file is the exception, because the notification may be about a full disk. It is a real one, because AppArmor may not
/// let curl open the descriptors of another process.
fn body_option(body: &str) -> io::Result<(Option<NamedTempFile>, String)> {
    /// A line may have 100 KB.
    const LINE_BYTES: usize = 90_000;
    let escaped = body.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r");
    if escaped.len() <= LINE_BYTES {
        return Ok((None, format!("data-raw = \"{escaped}\"\n")));
    }
    let mut file = NamedTempFile::new_in("/tmp")?;
    file.write_all(body.as_bytes())?;
    let line = format!("data-binary = \"@{}\"\n", file.path().display());
    Ok((Some(file), line))
}

/// The leading names that fit into an environment variable. Linux refuses to start a program with a variable of more
/// than 128 KiB.
fn fitting(names: &[String]) -> &[String] {
    let mut bytes = 0;
    let fits = |name: &&String| {
        bytes += name.len() + 1;
        bytes <= 100_000
    };
    names.split_at(names.iter().take_while(fits).count()).0
}

/// Runs a program with this input. What it prints goes to the journal, or to the terminal.
fn run(program: Program, input: &str) -> Result<(), String> {
    // Report only the cause, because the caller adds the name of the channel.
    succeeded(program.input(input).inherit_output().run().map_err(|error| error.cause.to_string())?.status)
}

fn succeeded(status: ExitStatus) -> Result<(), String> {
    if status.success() { Ok(()) } else { Err(format!("failed with {status}")) }
}

/// The mail with its header. `sendmail -t` reads the addresses from it.
fn mail(addresses: &[String], message: &Notification) -> String {
    let plain =
        |text: &str| text.chars().map(|c| if c == ' ' || c.is_ascii_graphic() { c } else { '?' }).collect::<String>();
    let word = |text: &str| text.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect::<String>();
    format!(
        "To: {}\nSubject: [{}] {}\nMessage-ID: <{}.{}@belay>\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
         Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n{}",
        addresses.join(", "),
        plain(&message.cluster),
        plain(&message.summary),
        word(&message.id),
        word(&message.cluster),
        message.text
    )
}
