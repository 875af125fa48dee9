//! Reads the XML of a running domain.
//!
//! Once a domain has stopped, libvirt answers the same call with the definition for its next start. An edit there would
//! look like a switch of the guest to another image. Only the XML of a running domain has an ID, which is new for each run.

use virt::domain::Domain;
use virt::error::Error;

/// The XML of a running domain, or `None` unless it has been running since it was looked up or started.
pub(crate) fn live_xml(domain: &Domain) -> Result<Option<String>, Error> {
    let Some(id) = domain.id() else { return Ok(None) };
    let xml = domain.xml_desc(0)?;
    let is_of_this_run = xml.lines().next().is_some_and(|root| root.contains(&format!(" id='{id}'")));
    Ok(is_of_this_run.then_some(xml))
}
