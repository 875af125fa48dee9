//! Reads `<witness>`.
//!
//! Releases before 0.4 ignore this element. All members must agree on whether a file is valid, so nothing in it is an
//! error, and it needs no protocol. It takes effect once the cluster has the feature gate.

use super::fields::Model;
use super::findings::Findings;
use super::values::Values;
use super::xml::Xml;
use crate::model::WitnessSettings;
use belay_proto::witness::Witness;

const INIT: &str = "let this command write both attributes: belay witness init PATH";

pub(super) fn read(element: Option<Xml<'_>>, findings: &mut Findings<'_>) -> WitnessSettings {
    let mut settings = WitnessSettings::default();
    let Some(element) = element else { return settings };
    let mut values = Values::of(element, findings);
    settings.read_all(&mut values);
    settings.configured = configured(&mut values);
    settings
}

fn configured(values: &mut Values<'_, '_, '_>) -> Option<Witness> {
    let (path, id) = match (values.text("path"), values.text("id")) {
        (Some(path), Some(id)) => (path, id),
        (None, None) => return None,
        (Some(only), None) | (None, Some(only)) => {
            values.mistake(only.at, "the witness is not used, because it needs both path and id").help(INIT);
            return None;
        }
    };
    if !path.value.starts_with('/') || path.value.contains(char::is_control) {
        values.mistake(path.at, "the witness is not used, because its path is not an absolute path").help(INIT);
        return None;
    }
    match id.value.parse() {
        Ok(id) => Some(Witness { id, path: path.value.to_owned(), mount: None }),
        Err(error) => {
            values.mistake(id.at, format!("the witness is not used, because its id is wrong: {error}")).help(INIT);
            None
        }
    }
}
