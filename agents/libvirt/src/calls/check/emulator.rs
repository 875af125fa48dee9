//! A dry run of a start: has libvirt build QEMU's command line, which tests most of a definition and starts nothing.

use crate::calls::faults::is;
use belay_config::definition::{with_early_cpu_check, without_devices_of_host};
use belay_proto::check::{Finding, FindingKind};
use std::env;
use virt::connect::Connect;
use virt::error::{Error, ErrorNumber};

/// The native format with which `domain_xml_to_native` returns QEMU's command line.
const COMMAND_LINE: &str = "qemu-argv";

/// QEMU's command line, or why libvirt would refuse the definition here. The line is empty for other hypervisors.
///
/// # Errors
/// When libvirt cannot answer.
pub(super) fn command_line(connect: &Connect, xml: &str) -> Result<Result<String, Finding>, Error> {
    let build = |xml: &str| connect.domain_xml_to_native(COMMAND_LINE, xml, 0);
    let compared = with_early_cpu_check(xml);
    let xml = compared.as_deref().unwrap_or(xml);
    // Even for a dry run, libvirt would run the script of an interface.
    let harmless = if xml.contains("<script") { without_devices_of_host(xml) } else { None };
    let xml = harmless.as_deref().unwrap_or(xml);
    let built = build(xml).or_else(|error| match without_devices_of_host(xml) {
        _ if is_invalid_xml(&error) => Err(error),
        // The cause may be just a missing device or pool, which other checks report one by one. Retry without those, to
        // see whether anything else is wrong.
        Some(xml) => build(&xml),
        None => Ok(String::new()),
    });
    let error = match built {
        Ok(line) => return Ok(Ok(line)),
        Err(error) => error,
    };
    if is(&error, ErrorNumber::NoSupport) {
        return Ok(Ok(String::new()));
    }
    if !connect.is_alive()? {
        return Err(error);
    }
    let text = error.message().trim_start_matches("unsupported configuration: ").to_owned();
    let says = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let kind = if is_invalid_xml(&error) {
        FindingKind::Definition
    } else if is(&error, ErrorNumber::CpuIncompatible) || says(&["CPU"]) {
        FindingKind::Cpu
    } else if says(&["firmware", "UEFI", "loader"]) {
        FindingKind::Firmware
    } else {
        FindingKind::Machine
    };
    Ok(Err(Finding::new(kind, format!("{text}{}", package_for(&text)))))
}

/// Whether the XML itself is invalid, so that no host would accept it.
fn is_invalid_xml(error: &Error) -> bool {
    is(error, ErrorNumber::XmlError) || is(error, ErrorNumber::XmlDetail)
}

/// Advice on which package to install, to be appended to libvirt's error.
fn package_for(text: &str) -> &'static str {
    let path = env::var_os("PATH").unwrap_or_default();
    let has = |program: &str| env::split_paths(&path).any(|folder| folder.join(program).exists());
    if text.contains("TPM") && !has("swtpm") {
        // Without swtpm, libvirt only says that it supports no TPM of this version.
        ": install swtpm and swtpm-tools"
    } else if text.contains("find any firmware") {
        ": install ovmf, or edk2-ovmf"
    } else {
        ""
    }
}
