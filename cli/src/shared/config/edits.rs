//! Turns `NAME=VALUE` arguments from the command line into edits of the active configuration.

use super::change::{self, Approval, Outcome};
use crate::shared::console::{Console, Failure};
use belay_config::edit::{Attributes, Edit, Subject};
use belay_config::is_secret;
use std::convert::identity;
use std::path::Path;

/// An attribute with its value.
pub(crate) type Setting = (String, String);

pub(crate) fn setting(text: &str) -> Result<Setting, String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("write it as {text}=VALUE"))?;
    if value.starts_with(['“', '”', '„', '‘', '’', '‚', '«', '»']) && !is_secret(name) {
        return Err("the value begins with a typographic quote, which the shell does not remove: leave the quotes out"
            .to_owned());
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// Separates the words without `=` from the settings.
pub(crate) fn names_and_settings(items: &[String]) -> Result<(Vec<&str>, Attributes), Failure> {
    let (settings, names): (Vec<_>, Vec<_>) = items.iter().map(String::as_str).partition(|item| item.contains('='));
    let read = |text| setting(text).map_err(|error| Failure::with_status(2, format!("{text}: {error}")));
    Ok((names, settings.into_iter().map(read).collect::<Result<_, _>>()?))
}

/// The edits that set these attributes on an element. An empty value removes the attribute.
pub(crate) fn set(subject: &Subject, settings: Attributes) -> Vec<Edit> {
    let edit = |(attribute, value): Setting| {
        let value = Some(value).filter(|value| !value.is_empty());
        Edit::Set { subject: subject.clone(), attribute, value }
    };
    settings.into_iter().map(edit).collect()
}

/// Parses a name that is followed by comma-separated settings, such as `pdu,port=5`.
pub(crate) fn with_settings(option: &str, text: &str) -> Result<(String, Attributes), Failure> {
    let mut parts = text.split(',');
    let name = parts.next().unwrap_or_default().to_owned();
    let settings = parts.map(setting).collect::<Result<_, _>>();
    let settings = settings.map_err(|error| Failure::with_status(2, format!("{option} {text}: {error}")))?;
    Ok((name, settings))
}

/// Applies edits to the active configuration, with the usual preview and confirmation.
pub(crate) fn make(socket: &Path, edits: &[Edit], approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    change::apply_edits(socket, edits, identity, approval, console).map(Outcome::status)
}
