//! Reads the XML of a running domain.
//!
//! If a domain has just stopped, `virDomainGetXMLDesc` returns its persistent definition instead. An edit of a disk there
//! would look as if the guest had switched to another image. Only the live XML has the domain's ID, which is new for each
//! run.

use virt::domain::Domain;
use virt::error::Error;

/// The XML of a running domain, or `None` unless it has been running since it was looked up or started.
pub(crate) fn live_xml(domain: &Domain) -> Result<Option<String>, Error> {
    let Some(id) = domain.id() else { return Ok(None) };
    let xml = domain.xml_desc(0)?;
    let is_of_this_run = xml.lines().next().is_some_and(|root| root.contains(&format!(" id='{id}'")));
    Ok(is_of_this_run.then_some(xml))
}
