//! Notices a daemon whose memory, descriptors, threads, children or files grow from round to round.

use anyhow::{Result, ensure};
use belay_lab::Host;
use std::collections::BTreeMap;
use std::fmt;

/// What is measured, the command that prints it for the process `$pid`, and how much it may exceed its first value.
///
/// The allowances cover what is bounded but fills slowly: the history, the log between two snapshots, and the kept
/// versions of the configuration.
const MEASURES: [(&str, &str, u64); 7] = [
    ("KiB of memory", "awk '/^RssAnon/ { print $2 }' /proc/$pid/status", 24 << 10),
    (
        "KiB in its children",
        "for child in $(pgrep -P $pid); do cat /proc/$child/status; done | awk '/^RssAnon/ { sum += $2 } END { print sum + 0 }'",
        24 << 10,
    ),
    ("descriptors", "ls /proc/$pid/fd | wc -l", 8),
    ("threads", "ls /proc/$pid/task | wc -l", 16),
    ("zombies", "pgrep -c -P $pid --runstates Z", 0),
    ("files in /run/belay", "find /run/belay | wc -l", 16),
    ("KiB in /var/lib/belay", "du -sk /var/lib/belay | cut -f 1", 32 << 10),
];

/// The daemon of each host.
#[derive(Default)]
pub(super) struct Growth(BTreeMap<String, Daemon>);

struct Daemon {
    /// Its process id and the boot id.
    life: String,
    first: Vec<u64>,
    last: Vec<u64>,
    audits: u32,
}

impl Growth {
    pub(super) fn check(&mut self, host: &Host) -> Result<()> {
        let commands = MEASURES.map(|(_, command, _)| command).join("; ");
        let said = host.must(&format!(
            "pid=$(systemctl show -P MainPID belayd); echo $pid $(cat /proc/sys/kernel/random/boot_id); {commands}"
        ))?;
        let (life, values) = said.split_once('\n').unwrap_or_default();
        let values: Vec<u64> = values.lines().map(str::parse).collect::<Result<_, _>>()?;
        ensure!(values.len() == MEASURES.len(), "belayd on {} cannot be measured: {said}", host.name);
        let new = || Daemon { life: life.to_owned(), first: values.clone(), last: Vec::new(), audits: 0 };
        let daemon = self.0.entry(host.name.clone()).or_insert_with(new);
        if daemon.life != life {
            *daemon = new();
        }
        for ((what, _, allowance), (first, now)) in MEASURES.iter().zip(daemon.first.iter().zip(&values)) {
            ensure!(*now <= first + allowance, "belayd on {} has grown from {first} to {now} {what}", host.name);
        }
        (daemon.last, daemon.audits) = (values, daemon.audits + 1);
        Ok(())
    }
}

impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(host, Daemon { first, last, audits, .. })| {
            let values = MEASURES
                .iter()
                .zip(first.iter().zip(last))
                .map(|((what, ..), (first, last))| format!("{first} to {last} {what}"));
            writeln!(f, "   belayd on {host}, in {audits} audits: {}", Vec::from_iter(values).join(", "))
        })
    }
}
