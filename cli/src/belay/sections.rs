//! The sections in which `belay --help` and `docs/reference/commands.md` list the commands.

use clap::Command;
use std::fmt::Write;

/// Each section has a heading, links to the manual pages that explain it, and its commands. Unlisted commands come
/// last, under [`OTHERS`].
pub(crate) const SECTIONS: [(&str, &str, &[&str]); 7] = [
    (
        "Set up",
        "[Set up your first cluster](../guide/first-cluster.md), \
         [Replace, rename or remove a host](../how-to/hosts.md)",
        &["init", "invite", "join", "leave", "firewall", "witness", "renew", "backup", "restore", "import", "install"],
    ),
    (
        "Monitor and diagnose",
        "[Find a fault](../guide/finding-a-fault.md), \
         [The console, notifications and backups](../guide/monitoring.md)",
        &[
            "status", "wait", "top", "load", "events", "why", "doctor", "check", "simulate", "notify", "metrics",
            "report",
        ],
    ),
    (
        "Start, stop and move VMs and services",
        "[Run VMs](../guide/vms.md), [Live migration](migrations.md)",
        &[
            "enable",
            "disable",
            "restart",
            "migrate",
            "balance",
            "relocate",
            "freeze",
            "unfreeze",
            "convalesce",
            "lock",
            "unlock",
        ],
    ),
    ("Protect VMs", "[Run VMs](../guide/vms.md), [VM definitions (domain XML)](definitions.md)", &["vm"]),
    ("Protect services", "[Services: virtual IPs, file systems and programs](../guide/services.md)", &["service"]),
    (
        "Work on hosts",
        "[Maintain the cluster](../guide/maintenance.md), [When something fails](../guide/failures.md)",
        &[
            "patch",
            "maintenance",
            "standby",
            "disarm",
            "arm",
            "shutdown",
            "fence",
            "ack-fence",
            "switch-on",
            "start-alone",
        ],
    ),
    (
        "Configure",
        "[Change the configuration](../guide/maintenance.md#change-the-configuration), \
         [Tune the failure detection](../how-to/timeouts.md)",
        &["config", "node", "fence-device", "domain", "rule", "timing"],
    ),
];

pub(crate) const OTHERS: &str = "Other commands";

/// Builds a help template with these sections, wrapped to `width` columns. clap by itself supports only one heading for
/// all subcommands.
pub(super) fn with_sections(belay: Command, width: usize) -> Command {
    let sorted = || SECTIONS.iter().flat_map(|(_, _, names)| *names);
    let placed = |command: Command| {
        let place = sorted().position(|name| *name == command.get_name());
        command.display_order(place.unwrap_or(sorted().count()))
    };
    let belay = belay.mut_subcommands(placed).term_width(width);
    // Let clap render the rows, so that they look like those of the options, and then insert the headings between them.
    let list = belay.clone().help_template("{subcommands}").render_help();
    let sizes = SECTIONS.iter().map(|(heading, _, names)| (*heading, names.len())).chain([(OTHERS, 1)]);
    let mut headings = sizes.flat_map(|(heading, size)| (0..size).map(move |row| (row == 0).then_some(heading)));
    let style = belay.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for line in list.ansi().to_string().lines().filter(|line| !line.trim().is_empty()) {
        // Continuation lines of a wrapped row are indented further, and must not be counted as rows.
        if !line.starts_with("   ")
            && let Some(heading) = headings.next().flatten()
        {
            let _ = writeln!(template, "\n{style}{heading}:{style:#}");
        }
        let _ = writeln!(template, "{line}");
    }
    let _ = write!(template, "\n{style}Options:{style:#}\n{{options}}{{after-help}}");
    belay.help_template(template)
}
