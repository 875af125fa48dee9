//! Checks the table against the installed agents, and generates its page in the manual.

use super::*;
use std::path::Path;

/// Agents that Debian 12's package fence-agents lacks. Other versions have them, the package fence-virt, or Belay
/// itself.
const ELSEWHERE: [&str; 7] = [
    BLOCKLIST_AGENT,
    "fence_amt_ws",
    "fence_hetzner_cloud",
    "fence_nutanix_ahv",
    "fence_virt",
    "fence_watchdog",
    "fence_xvm",
];

/// A mistyped name would give the agent the properties of a plain power switch.
#[test]
#[ignore = "needs the package fence-agents"]
fn the_installed_agents_have_the_names_in_the_table() {
    let is_installed = |row: &KnownAgent| Path::new("/usr/sbin").join(row.name).exists();
    let rows = AGENTS.iter().filter(|row| !row.name.ends_with('*') && !ELSEWHERE.contains(&row.name));
    let wrong: Vec<&str> = rows.filter(|row| is_installed(row) == row.gone.is_some()).map(|row| row.name).collect();
    assert!(wrong.is_empty(), "the table and the package fence-agents disagree on whether these exist: {wrong:?}");
}

#[test]
fn no_row_hides_another() {
    for row in AGENTS {
        assert_eq!(KnownAgent::named(row.name), row);
    }
}

#[test]
fn only_a_whole_name_matches_except_for_heuristics_and_the_warning_about_keys() {
    for unknown in ["", "scsi", "fence_", "fence_scsi2", "my_fence_scsi", "/usr/sbin/fence_kdump", "fence_heuristics"] {
        assert_eq!(KnownAgent::named(unknown), &USUAL, "{unknown}");
    }
    let heuristic = |name| (KnownAgent::named(name).effect, KnownAgent::named(name).has_status);
    assert_eq!(heuristic("fence_heuristics_ping"), (Condition, false));
    assert_eq!(heuristic("fence_heuristics_resource"), (Condition, true));
    let names = ["fence_scsi", "my_fence_scsi", "fence_scsi2", "fence_mpath"];
    assert_eq!(names.map(KnownAgent::may_select_by_position), [true, true, false, false]);
}

/// The cells of a row after its name.
fn cells(row: &KnownAgent) -> String {
    let KnownAgent {
        name: _,
        effect,
        selects_by,
        off_status,
        shares_address,
        gone,
        has_status,
        only_cycles,
        runs_ipmitool: _,
        logs_http_status: _,
        listens,
        extra_seconds,
        replaced_by_watchdog,
        unconfirmed,
    } = *row;
    if let Some(advice) = gone {
        return format!("no longer exists | | | | {advice}");
    }
    let selects_by = match selects_by {
        _ if effect == Condition => "",
        _ if effect == Dumps => "`nodename`",
        SelectsBy::Plug => "`plug`",
        PlugOrDomain => "`plug` or `domain`",
        PlugOrAddress => "`plug`, else `ip`",
        Address => "`ip`",
        KeyOrPosition => "[`key` or `key_value`](#keys-of-scsi-reservations)",
        KeyOrPlug => "`key`, else `plug`",
    };
    let effect = match effect {
        _ if unconfirmed => "[proves nothing](fencing.md#agents-that-prove-nothing)",
        FenceEffect::Power => "cuts the power",
        CutsOff => "cuts off the storage",
        Dumps => "[waits for a dump](#dump-first-then-power)",
        Condition => "checks a condition",
    };
    let off_status = match off_status {
        OffStatus::InTime => String::new(),
        AfterShortWait => format!("waits {} s", OffStatus::SHORT_WAIT.as_secs()),
        AfterLongWait => "waits longer".to_owned(),
        BeforeReset => "always resets".to_owned(),
    };
    let extra = if extra_seconds > 0 { format!("{extra_seconds} s") } else { String::new() };
    let remarks = [
        (!has_status, "no status"),
        (only_cycles, "can only reset"),
        (listens, "one at a time"),
        (shares_address, "no ping"),
        (replaced_by_watchdog, "not imported"),
    ];
    let remarks: Vec<&str> = remarks.iter().filter(|(applies, _)| *applies).map(|(_, words)| *words).collect();
    format!("{effect} | {selects_by} | {off_status} | {extra} | {}", remarks.join(", "))
}

#[test]
fn the_generated_page_of_fence_agents_has_each_row() {
    // Agents with the same properties share a line.
    let mut lines: Vec<(Vec<String>, String)> = Vec::new();
    for row in AGENTS {
        let (name, cells) = (format!("`{}`", row.name), cells(row));
        match lines.iter_mut().find(|(_, others)| *others == cells) {
            Some((names, _)) => names.push(name),
            None => lines.push((vec![name], cells)),
        }
    }
    lines.push((vec!["any other".to_owned()], cells(&USUAL)));
    let table: Vec<String> = lines.iter().map(|(names, cells)| format!("| {} | {cells} |", names.join(", "))).collect();
    let page = include_str!("page.md.in").replace("@AGENTS@", &table.join("\n").replace("  ", " "));
    belay_tidy::generated_page("docs/reference/fence-agents.md", &page);
}
