//! Small changes of the configuration in force, from settings on the command line.

use super::change::{self, Approval, Change, Definitions, Outcome};
use super::versions::Versions;
use crate::shared::console::{Console, Failure};
use belay_config::edit::{self, Attributes, Edit, Subject};
use belay_config::{Cluster, is_secret};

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

/// An empty value removes the attribute.
pub(crate) fn set(subject: &Subject, settings: Attributes) -> Vec<Edit> {
    let edit = |(attribute, value): Setting| {
        let value = Some(value).filter(|value| !value.is_empty());
        Edit::Set { subject: subject.clone(), attribute, value }
    };
    settings.into_iter().map(edit).collect()
}

/// A name with settings: `pdu,port=5`.
pub(crate) fn with_settings(option: &str, text: &str) -> Result<(String, Attributes), Failure> {
    let mut parts = text.split(',');
    let name = parts.next().unwrap_or_default().to_owned();
    let settings = parts.map(setting).collect::<Result<_, _>>();
    let settings = settings.map_err(|error| Failure::new(2, format!("belay: {option} {text}: {error}")))?;
    Ok((name, settings))
}

/// Changes the configuration in force.
pub(crate) fn make(
    versions: &Versions,
    edits: impl FnOnce(&Cluster) -> Vec<Edit>,
    approval: Approval,
    console: &mut Console,
) -> Result<u8, Failure> {
    make_with(versions, edits, Definitions::new(), approval, console).map(Outcome::status)
}

/// Changes the configuration in force, together with definitions of VMs.
pub(crate) fn make_with(
    versions: &Versions,
    edits: impl FnOnce(&Cluster) -> Vec<Edit>,
    definitions: Definitions,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let (replaces, old) = versions.text_or_in_force(None)?;
    let cluster = belay_config::read("cluster.conf", &old).cluster;
    let edits = edits(cluster.as_deref().unwrap_or(&Cluster::default()));
    let text = edit::apply(&old, &edits).map_err(|error| Failure::new(1, format!("belay: {error}")))?;
    let change = Change { definitions, ..Change::new("cluster.conf", text, replaces) };
    change::make(versions, change, approval, console)
}
