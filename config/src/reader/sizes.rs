//! Reads the sizes of hosts and VMs: memory in MiB or with a unit, and numbers of processors.
//!
//! The limits are far above any machine. They prevent overflows in the engine.

use super::findings::{Findings, quoted};
use super::values::Values;
use super::xml::Xml;
use belay_proto::value::{ValueError, mebibytes};
use std::ops::Range;

/// An exbibyte, in MiB.
const MOST_MEMORY_MIB: u64 = 1 << 40;

/// More processors than libvirt or Linux supports.
const MOST_PROCESSORS: u32 = 65_536;

/// The likely memory of a VM, in MiB. Another number without a unit may be meant as GiB, or as KiB like in libvirt.
pub(super) const OF_VMS: Range<u64> = 256..1 << 19;

/// The same for a host.
pub(super) const OF_HOSTS: Range<u64> = 2049..1 << 23;

/// `@memory` in MiB.
pub(super) fn memory(element: Xml<'_>, likely: Range<u64>, findings: &mut Findings<'_>) -> Option<u64> {
    let mut values = Values::of(element, findings);
    let value = values.text("memory")?;
    let written = format!("memory={}", quoted(value.value));
    let cause = match mebibytes(value.value) {
        Ok(read) if (1..=MOST_MEMORY_MIB).contains(&read.value) => {
            let mib = read.value;
            if !read.usual {
                values.unusual("memory", &value, format_args!("{mib} MiB"));
            } else if !likely.contains(&mib) && value.value.trim().parse::<u64>().is_ok() {
                let other = if mib < likely.start { format!("{mib}G") } else { format!("{}M", mib.div_ceil(1024)) };
                findings
                    .warning(value.at, format!("{written} is read as {mib} MiB"))
                    .help(format!("write the unit: {other}, or {mib}M if that is meant"));
            }
            return Some(mib);
        }
        Ok(_) => ValueError::Other("write an amount from 1M to 1048576T"),
        Err(cause) => cause,
    };
    findings.error(value.at, format!("{written} is not an amount of memory")).help(cause.to_string());
    None
}

/// `@cpus` or `@vcpus`.
pub(super) fn processors(element: Xml<'_>, name: &'static str, findings: &mut Findings<'_>) -> Option<u32> {
    Values::of(element, findings).number(name, 1..=MOST_PROCESSORS)
}
