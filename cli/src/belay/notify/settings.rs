//! `belay notify show` and `belay notify set`: the notification settings. The doc comments on the clap types are the
//! `--help` texts.

use crate::shared::config::change::Change;
use crate::shared::config::change::{self, ActiveConfig, Approval, Outcome};
use crate::shared::config::findings::cluster_of;
use crate::shared::config::{edits, lists, secret_files};
use crate::shared::console::{Console, Failure, plain};
use belay_config::edit::{Attributes, Subject};
use belay_config::model::Notifications;
use belay_config::template::secret_from_file;
use clap::Subcommand;
use serde_json::json;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

/// The settings, in the order in which the command asks for them. The template is last, because it is read up to the
/// end of the input.
const NAMES: [&str; 5] = ["mail", "format", "webhook", "webhook_headers", "webhook_body"];

#[derive(Debug, Subcommand)]
pub(super) enum SettingsCommand {
    /// Show the recipients of notifications, without the webhook's secrets
    #[command(after_help = "Example:\n  belay notify show")]
    Show,
    /// Change the recipients and the format of notifications
    #[command(after_help = "\
The command prompts for each setting that you name without '=', in this order:
  mail             email addresses, separated by spaces
  format           json (default), slack, mattermost, discord, teams or ntfy
  webhook          the webhook's URL
  webhook_headers  one NAME: VALUE per line, followed by an empty line
  webhook_body     a template that replaces the format, up to the end of input

A template may contain ${summary}, ${text}, ${cluster}, ${kind}, ${id}, ${time},
${hosts} and ${services}. It is treated as JSON unless a header specifies
another Content-Type.

Examples:
  belay notify set mail=admin@example.com
  belay notify set format=slack webhook
  belay notify set format=ntfy webhook webhook_headers
  belay notify set webhook_body --yes < template.json
  belay notify set webhook=       remove it, with its headers and template")]
    Set {
        /// The new settings. An empty value removes the setting
        #[arg(value_name = "SETTING[=VALUE]", required = true)]
        settings: Vec<String>,
        #[command(flatten)]
        approval: Approval,
    },
}

pub(super) fn run(socket: &Path, command: &SettingsCommand, console: &mut Console) -> Result<u8, Failure> {
    match command {
        SettingsCommand::Show => show(&lists::in_force(socket)?.notifications, console).map(|()| 0),
        SettingsCommand::Set { settings, approval } => set(socket, settings, *approval, console).map(Outcome::status),
    }
}

fn show(now: &Notifications, console: &mut Console) -> Result<(), Failure> {
    let headers: Vec<String> = now.headers.iter().map(|(name, _)| name.clone()).collect();
    let (webhook, body) = (now.webhook.is_some(), now.body.is_some());
    let shown = json!({ "mail": now.mail, "webhook": webhook, "format": now.format, "headers": headers, "body": body });
    console.print_result(&shown, |shown, _| {
        let list = |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let format = if body { "a template" } else { shown["format"].as_str().unwrap_or_default() };
        let webhook = if webhook { format!("{format}; headers: {}", list(&headers)) } else { "none".to_owned() };
        plain(&format!("mail     {}\nwebhook  {webhook}\n", list(&now.mail)))
    })
}

fn set(socket: &Path, words: &[String], approval: Approval, console: &mut Console) -> Result<Outcome, Failure> {
    let settings = read_settings(words, console)?;
    change::apply_anew(socket, |active, _| change_of(active, &settings), approval, console)
}

fn change_of(in_force: &ActiveConfig, settings: &Attributes) -> Result<Change, Failure> {
    let change = in_force.edited(&edits::set(&Subject::Notifications, settings.clone()))?;
    if let Ok(cluster) = cluster_of(&change.text) {
        let new = cluster.notifications;
        if let Some(problem) = why_without_effect(settings, &new) {
            return Err(Failure::of(format!("{problem}. Nothing was changed")));
        }
        if let Some(name) = secret_for_another_server(settings, &in_force.cluster.notifications, &new) {
            return Err(Failure::of(format!(
                "the new webhook would get the {name} of the old one. Enter it again, or remove it with {name}="
            )));
        }
    }
    Ok(change)
}

/// If the webhook moves to another server, returns a setting that would be carried over without being given again.
/// Headers and templates can contain credentials, which must not reach the new server.
fn secret_for_another_server(settings: &Attributes, old: &Notifications, new: &Notifications) -> Option<&'static str> {
    let server = |of: &Notifications| of.webhook.as_ref().and_then(|url| url.split('/').nth(2).map(str::to_owned));
    let secrets = [("webhook_headers", !new.headers.is_empty()), ("webhook_body", new.body.is_some())];
    let kept = secrets.into_iter().find(|(name, is_set)| *is_set && settings.iter().all(|(given, _)| given != name));
    if server(old) == server(new) { None } else { kept.map(|(name, _)| name) }
}

/// Why one of these settings would have no effect. The command refuses that, whereas the parser only warns, because
/// older versions accepted such files.
fn why_without_effect(settings: &Attributes, new: &Notifications) -> Option<&'static str> {
    settings.iter().filter(|(_, value)| !value.is_empty()).find_map(|(name, _)| match name.as_str() {
        "mail" => new.mail.is_empty().then_some("mail takes plain addresses separated by spaces"),
        _ if new.webhook.is_none() => {
            Some("the setting webhook needs a URL that begins with https:// or http://, without spaces or quotes")
        }
        "format" if new.body.is_some() => {
            Some("format has no effect while a template is set; remove the template with webhook_body=")
        }
        _ => None,
    })
}

/// Parses the arguments, and prompts for missing values. Errors never quote an argument, because it may be a secret.
fn read_settings(words: &[String], console: &mut Console) -> Result<Attributes, Failure> {
    let mut given = Vec::new();
    for word in words {
        let (name, value) = word.split_once('=').map_or((word.as_str(), None), |(name, value)| (name, Some(value)));
        let unknown = || Failure::with_status(2, format!("a setting is unknown; there are: {}", NAMES.join(", ")));
        let order = |name| NAMES.iter().position(|known| *known == name).ok_or_else(unknown);
        if let Some((secret, file)) = secret_from_file(name).zip(value) {
            given.push((order(secret)?, secret, Some(secret_files::of_setting(name, file)?)));
            continue;
        }
        given.push((order(name)?, name, value.map(str::to_owned)));
        if matches!(name, "webhook" | "webhook_headers") && value.is_some_and(|value| !value.is_empty()) {
            let instead = format!("To be prompted for it instead, run: belay notify set {name}");
            return Err(Failure::with_status(2, format!("other users can read {name} on the command line. {instead}")));
        }
    }
    given.sort_by_key(|(order, ..)| *order);
    let mut settings = Attributes::new();
    for (_, name, value) in given {
        let value = value.map_or_else(|| ask(name, console), Ok)?;
        if name == "webhook" && value.trim().is_empty() {
            // Removing the webhook also clears its other settings, so that the next webhook does not get this one's
            // credentials.
            settings.extend(["format", "webhook_headers", "webhook_body"].map(|name| (name.to_owned(), String::new())));
        }
        settings.push((name.to_owned(), value.trim().to_owned()));
    }
    Ok(settings)
}

fn ask(name: &str, console: &mut Console) -> Result<String, Failure> {
    let question = |text: &str| if io::stdin().is_terminal() { format!("{text}: ") } else { String::new() };
    let mut text = String::new();
    match name {
        "webhook_headers" => loop {
            let line = console.ask_for(&question("A header as NAME: VALUE, or Enter after the last one"), true)?;
            if line.trim().is_empty() {
                break;
            }
            text.extend([line.trim(), "\n"]);
        },
        "webhook_body" => {
            console.print_now(&question("The template, and then Ctrl-D in a new line"))?;
            // Reading more would be pointless, because a configuration of that size is refused.
            let limit = u64::try_from(belay_config::MAX_BYTES).unwrap_or(u64::MAX);
            let read = console.input.by_ref().take(limit).read_to_string(&mut text);
            read.map_err(|error| Failure::of(format!("cannot read the template: {error}")))?;
            if text.trim().is_empty() {
                return Err(Failure::with_status(2, "the input has no template; to remove it, write webhook_body="));
            }
        }
        _ => text = console.ask_for(&question(name), name == "webhook")?,
    }
    Ok(text)
}
