//! The short page for the book. Its figures come from the record, because each part is measured at another time.

use anyhow::{Context, Result};
use std::fmt::Write as _;

/// The label in the book, and the first cells of the row in the record.
const ROWS: [(&str, &str); 15] = [
    ("own defaults: longest outage of a host's network that a guest survives", "longest outage of the network alone"),
    ("own defaults: the same if the storage is away too", "longest outage of the network and the storage"),
    ("own defaults: a host loses power, until its guest writes", "power cut, until the first write"),
    ("own defaults: a host hangs, until its guest writes", "hang, until the first write"),
    ("a host loses power, until its guest writes to iSCSI", "power cut | iSCSI"),
    ("a host loses power, until its guest writes to Ceph", "power cut | Ceph"),
    (
        "a host with 40 VMs loses power, until the last QEMU runs",
        "the host of all VMs loses power: until the last VM runs elsewhere | 40",
    ),
    (
        "a host with only a watchdog of 5 s loses power, until its VM's QEMU runs",
        "the host of all VMs loses power, and has only a watchdog | 1",
    ),
    ("QEMU is killed, until the guest writes to iSCSI", "QEMU is killed | iSCSI"),
    ("QEMU is killed, until the guest writes to Ceph", "QEMU is killed | Ceph"),
    ("a host with idle VMs is emptied", "idle guests: until the host is empty"),
    ("a service's PostgreSQL is killed", "PostgreSQL is killed"),
    ("a service's host loses power", "the host loses power"),
    ("a service is moved", "an administrator moves the service"),
    ("share of a core to watch each of six VMs", "CPU time to watch one VM, in percent of one core | 6"),
];

pub(crate) fn page(record: &str) -> Result<String> {
    let mut table = "| | Belay | Pacemaker | version of Belay |\n|---|---|---|---|\n".to_owned();
    for (label, key) in ROWS {
        let rest = record.split_once(&format!("\n| {key} | ")).unwrap_or_default().1;
        let row = rest.lines().next().unwrap_or_default();
        // Each table of the record ends with these three columns. A run with other numbers of VMs lacks some rows.
        if let [.., ours, theirs, _ratio] = row.split(" | ").collect::<Vec<_>>()[..] {
            writeln!(
                table,
                "| {label} | {ours} | {theirs} | {} |",
                version(rest).context("a part names no versions")?
            )?;
        }
    }
    Ok(include_str!("summary.md.in")
        .replace("@TABLE@", &table)
        .replace("@MACHINE@", between(record, "machine with ", '.').context("the record names no machine")?)
        .replace("@PACEMAKER@", between(record, ", pacemaker ", '-').context("the record names no Pacemaker")?))
}

/// Each part of the record ends with its versions.
fn version(rest: &str) -> Option<&str> {
    let mut words = rest.split("Belay ").skip(1).filter_map(|after| Some(after.split_once(", ")?.0));
    words.find(|word| word.split('.').all(|number| number.parse::<u32>().is_ok()))
}

fn between<'a>(text: &'a str, start: &str, end: char) -> Option<&'a str> {
    text.split_once(start)?.1.split(end).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_book_has_each_row_as_the_record_has_it() {
        let page = page(include_str!("../../../docs/developers/peers.md")).unwrap();
        assert_eq!(page, include_str!("../../../docs/reference/benchmarks.md"));
        // The record has the parts `outages` and `storage`.
        assert_eq!(ROWS.iter().filter(|(label, _)| page.contains(label)).count(), 8, "{page}");
    }
}
