//! Answers a word from another cluster manager, such as `belay drain`, with the commands that do that job in Belay.
//!
//! clap suggests the nearest spelling, which misleads here: for `drain` it would be `domain`. The words are not
//! aliases, because many have several equivalents that treat running VMs differently, so the administrator must choose.
//! `docs/how-to/from-pacemaker.md` and `docs/how-to/from-proxmox.md` have the complete tables.

use std::ffi::OsString;
use std::fmt::Write;

/// A command line, and what it does.
type Suggestion = (&'static str, &'static str);

const MAINTENANCE: Suggestion = ("belay maintenance HOST", "drain a host; its VMs migrate back afterwards");
const STANDBY: Suggestion = ("belay standby HOST", "drain a host; its VMs do not migrate back");
const MAINTENANCE_OFF: Suggestion = ("belay maintenance HOST --off", "take a host out of maintenance");
const STANDBY_OFF: Suggestion = ("belay standby HOST --off", "take a host out of standby");
const STATUS: Suggestion = ("belay status", "show hosts, VMs, services and alarms");
const WHY: Suggestion = ("belay why NAME", "explain the state of a VM, service or host");
const ENABLE: Suggestion = ("belay enable NAME", "start a VM or service");
const DISABLE: Suggestion = ("belay disable NAME", "stop it, and keep it stopped");
const MIGRATE: Suggestion = ("belay migrate VM --to HOST", "live-migrate a VM");
const RELOCATE: Suggestion = ("belay relocate NAME --to HOST", "restart a VM or service on that host");
const VM_ADD: Suggestion = ("belay vm add NAME", "protect a VM with high availability");
const SERVICE_ADD: Suggestion = ("belay service add --help", "add virtual IPs, mounts or programs");
const FENCE: Suggestion = ("belay fence HOST", "fence a host now, which kills its VMs");
const ACK_FENCE: Suggestion = ("belay ack-fence HOST", "confirm that a lost host is off");
const FENCE_DEVICE: Suggestion = ("belay fence-device --help", "list, add or change fence devices");
const DOMAIN: Suggestion = ("belay domain add --help", "prefer or allow only certain hosts");
const RULE: Suggestion = ("belay rule add --help", "keep VMs together or apart");
const DEPEND: Suggestion = ("belay vm set VM depend=vm:OTHER", "start a VM after another one");

/// Phrases of one or two words that are no command of Belay, and what to suggest for them.
pub(super) const EQUIVALENTS: &[(&[&str], &[Suggestion])] = &[
    // Hosts.
    (&["drain", "evacuate", "cordon", "node drain", "node evacuate", "node cordon"], &[MAINTENANCE, STANDBY]),
    (
        &["node standby", "node maintenance", "node-maintenance", "crm-command node-maintenance"],
        &[MAINTENANCE, STANDBY],
    ),
    (&["uncordon", "undrain", "online", "node uncordon", "node online"], &[MAINTENANCE_OFF, STANDBY_OFF]),
    (&["unstandby", "node unstandby"], &[STANDBY_OFF]),
    (&["unmaintenance", "node unmaintenance"], &[MAINTENANCE_OFF]),
    (&["host", "hosts", "nodes", "node status"], &[("belay node list", "list the hosts"), STATUS, MAINTENANCE]),
    (
        &["delnode"],
        &[("belay leave", "drain this host and remove it"), ("belay node remove HOST", "remove a host that is gone")],
    ),
    (&["poweron", "power-on"], &[("belay switch-on HOST", "power on a host through its fence device")]),
    // Fencing.
    (&["stonith"], &[FENCE, ACK_FENCE, FENCE_DEVICE]),
    (&["stonith fence", "node fence"], &[FENCE]),
    (&["stonith confirm", "node clearstate"], &[ACK_FENCE]),
    (&["stonith create"], &[FENCE_DEVICE]),
    (&["stonith history"], &[("belay why HOST", "show what has happened to a host")]),
    (
        &["disarm-ha", "crm-command disarm-ha"],
        &[("belay disarm --for 30m --reason TEXT", "suspend fencing and failover")],
    ),
    (&["arm-ha", "crm-command arm-ha"], &[("belay arm", "re-enable fencing and failover")]),
    // VMs and services.
    (&["resource", "ha-manager"], &[STATUS, VM_ADD, SERVICE_ADD, ENABLE, DISABLE, MIGRATE]),
    (&["crm-command"], &[MAINTENANCE, MIGRATE, RELOCATE]),
    (&["add", "resource create"], &[VM_ADD, SERVICE_ADD]),
    (
        &["remove", "delete", "resource delete", "vm delete", "service delete"],
        &[
            ("belay vm remove NAME", "stop managing a VM, which keeps running"),
            ("belay service remove NAME", "remove a disabled service"),
        ],
    ),
    (&["set", "resource update"], &[("belay vm set VM SETTING=VALUE", "change a setting of a VM"), ENABLE, DISABLE]),
    (
        &["create", "vm create"],
        &[("belay vm add NAME", "protect a VM that you have created with virt-install or Cockpit")],
    ),
    (&["destroy", "kill", "vm destroy", "vm kill"], &[("belay vm force-off VM", "kill a VM, and keep it stopped")]),
    (&["vm resize"], &[("belay vm edit VM", "change a VM's memory, CPUs or devices")]),
    (&["resource enable", "resource start", "vm start", "service start"], &[ENABLE]),
    (
        &["resource disable", "resource stop", "vm stop", "service stop"],
        &[("belay disable NAME", "stop a VM or service, and keep it stopped")],
    ),
    (
        &["resource restart", "vm restart", "service restart"],
        &[("belay restart NAME", "stop a VM or service, and start it on the same host")],
    ),
    (&["move", "resource move", "vm move", "vm migrate", "vm relocate"], &[MIGRATE, RELOCATE]),
    (&["service move", "service migrate", "service relocate"], &[RELOCATE]),
    (
        &["cleanup", "failcount", "resource cleanup", "resource failcount"],
        &[WHY, ("belay enable NAME", "retry a failed start now; Belay also retries by itself")],
    ),
    (&["unmanage", "resource unmanage"], &[("belay freeze NAME", "suspend high availability for a VM or service")]),
    (&["manage", "resource manage"], &[("belay unfreeze NAME", "resume high availability for a VM or service")]),
    // Placement.
    (&["constraint"], &[DOMAIN, RULE, DEPEND]),
    (&["location", "constraint location", "groupadd", "groupset"], &[DOMAIN]),
    (&["colocation", "constraint colocation"], &[RULE]),
    (&["constraint order"], &[DEPEND]),
    (&["rules"], &[DOMAIN, RULE]),
    (
        &["ban", "resource ban"],
        &[
            ("belay domain add NAME HOST1 HOST2 restricted=1", "name the allowed hosts"),
            ("belay vm set VM domain=NAME", "restrict a VM to them"),
        ],
    ),
];

/// The message for a command line with an unknown command, if it begins with a phrase from [`EQUIVALENTS`]. The first
/// argument is the program's name.
pub(super) fn advice(arguments: &[OsString]) -> Option<String> {
    let words = words(arguments);
    // Try the longer phrase first, because `stonith confirm` has a more exact answer than `stonith`.
    let (phrase, suggestions) = find(&words, 2).or_else(|| find(&words, 1))?;
    let width = suggestions.iter().map(|(command, _)| command.len()).max().unwrap_or_default();
    let choice = if suggestions.len() == 1 { "this" } else { "one of these" };
    let mut text = format!("belay: there is no command '{phrase}'. Run {choice} instead:");
    for (command, effect) in suggestions {
        let _ = write!(text, "\n  {command:width$}  {effect}");
    }
    Some(text)
}

/// Looks up the phrase that consists of the first `count` words.
fn find(words: &[&str], count: usize) -> Option<(String, &'static [Suggestion])> {
    let typed = words.get(..count)?.join(" ");
    let entry = EQUIVALENTS.iter().find(|entry| entry.0.contains(&typed.as_str()))?;
    Some((typed, entry.1))
}

/// The arguments without the program's name and without options. `help` is dropped too, so that `belay help drain` gets
/// the same answer as `belay drain`.
fn words(arguments: &[OsString]) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = arguments.iter().skip(1).map(|argument| argument.to_str().unwrap_or_default());
    while let Some(word) = rest.next() {
        if word == "--socket" {
            // This is the only option with a value that can precede a command.
            rest.next();
        } else if !word.starts_with('-') && word != "help" {
            words.push(word);
        }
    }
    words
}
