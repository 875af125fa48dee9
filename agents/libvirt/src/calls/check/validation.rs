//! `validate`: asks libvirt to check a definition before it takes effect.

use super::emulator;
use crate::calls::faults::is;
use belay_config::definition::deepest_part;
use belay_proto::agent::Objections;
use belay_proto::check::FindingKind;
use virt::connect::Connect;
use virt::error::{Error, ErrorNumber};

/// libvirt's in-process test driver. Schema validation requires defining the domain, and doing that here leaves the
/// real domains untouched.
const FAKE: &str = "test:///default";

/// Checks the XML against the capabilities of this host's emulator, and then against libvirt's schema. Only an error in
/// the definition itself refuses it. Something that this host lacks, or a schema violation, only adds a note.
///
/// # Errors
/// When libvirt cannot answer.
pub(super) fn validate(connect: &Connect, xml: &str) -> Result<Objections, Error> {
    let mut found = Objections::default();
    match emulator::command_line(connect, xml)?.err() {
        Some(finding) if finding.kind == FindingKind::Definition => found.refused = Some(finding.text),
        Some(finding) => found.notes.push(format!("it cannot start on this host: {}", finding.text)),
        None => {}
    }
    if found.refused.is_none() {
        found.notes.extend(schema_violation(xml));
    }
    Ok(found)
}

/// Describes a part of the XML that violates libvirt's schema, such as a misspelt element, which libvirt would silently
/// ignore. Returns `None` if there is none, and also if the test driver cannot be opened, which skips the check.
fn schema_violation(xml: &str) -> Option<String> {
    let fake = Connect::open(Some(FAKE)).ok()?;
    let is_allowed = |xml: &str| {
        let defined = fake.define_domain_xml_flags(xml, virt_sys::VIR_DOMAIN_DEFINE_VALIDATE);
        !defined.is_err_and(|error| is(&error, ErrorNumber::XmlInvalidSchema))
    };
    if is_allowed(xml) {
        return None;
    }
    // libvirt's error does not say where the violation is, so find it by removing elements until the XML is valid.
    let place = deepest_part(xml, is_allowed).map_or("several places".to_owned(), |part| part.to_string());
    Some(format!("libvirt ignores a part that it does not know, in {place}"))
}
