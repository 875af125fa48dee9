//! The events of a scenario: faults, and changes that administrators make without Belay.

use super::ask::node;
use super::host_health::{self, HealthEvent};
use super::services::{self, ResourceEvent};
use super::setup::Setup;
use super::words::{LineError, Words, line_error, milliseconds};
use crate::scenario::rules::{Operation, Outcome, ScriptedOutcome};
use crate::world::hangs::GuestFault;
use crate::world::storage_faults::Mount;
use crate::world::witness::WitnessFault;
use belay_config::Cluster;
use belay_proto::NodeId;
use belay_proto::entry::Departure;
use belay_proto::guest::Hung;
use belay_proto::patch::PatchTask;

/// An event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Hosts lose their power and stay off.
    PowerOff(Vec<NodeId>),
    /// Hosts are switched on and boot.
    PowerOn(Vec<NodeId>),
    /// A host's kernel hangs.
    Freeze(NodeId),
    /// A host resumes after `Freeze`.
    Thaw(NodeId),
    /// A daemon is stopped with `SIGSTOP`.
    FreezeDaemon(NodeId),
    /// A daemon resumes after `FreezeDaemon`.
    ThawDaemon(NodeId),
    /// A daemon is killed with `SIGKILL`.
    KillDaemon {
        /// Its host.
        host: NodeId,
        /// systemd does not start it again.
        for_good: bool,
    },
    /// `systemctl start belayd`.
    StartDaemon(NodeId),
    /// The claim that `belay witness take-over` writes.
    TakeOver(NodeId),
    /// `systemctl stop belayd`.
    StopDaemon {
        /// Its host.
        host: NodeId,
        /// What happens to its VMs first.
        how: Departure,
    },
    /// `systemctl restart corosync`.
    RestartCorosync(NodeId),
    /// `systemctl stop corosync`.
    StopCorosync(NodeId),
    /// `systemctl start corosync`.
    StartCorosync(NodeId),
    /// `systemctl poweroff`, or `systemctl reboot`.
    ShutDown {
        /// Which host.
        host: NodeId,
        /// It boots again after this time, in milliseconds.
        boots_after: Option<u64>,
    },
    /// The libvirt agent of a host is killed; its daemon starts another.
    KillAgent(NodeId),
    /// libvirt on a host is unresponsive until `RestoreLibvirt`.
    SilenceLibvirt(NodeId),
    /// Like `SilenceLibvirt`, but it also recovers if Belay restarts it.
    HangLibvirt(NodeId),
    /// The watchdog of a host does not reset it any more.
    JamWatchdog(NodeId),
    /// Whether the BMC of a host has another password than `cluster.conf` from now on.
    OtherPassword(NodeId, bool),
    /// An administrator stops libvirt on a host.
    StopLibvirt(NodeId),
    /// The disks of all VMs on a host hang.
    HangStorage(NodeId),
    /// The disks of all VMs on a host return I/O errors.
    FailStorage(NodeId),
    /// The storage of a host works again.
    RestoreStorage(NodeId),
    /// From now on, the storage keeps the locks of a dead host for so many milliseconds.
    LocksOutliveHosts(u64),
    /// All hosts mount an NFS 4 share.
    MountNfs(super::nfs::Mount),
    /// The witness fails for all hosts, or works again.
    Witness(Option<WitnessFault>),
    /// These hosts use a clone of the witness from now on.
    CloneWitness(Vec<NodeId>),
    /// A guest network, a hardware component or a systemd unit changes.
    Health(HealthEvent),
    /// The store of a host whose daemon does not run is damaged.
    DamageStore(NodeId),
    /// libvirt on a host answers again.
    RestoreLibvirt(NodeId),
    /// A network partition with these sides.
    Split(Vec<Vec<u32>>),
    /// From now on, each side of a partition receives its own messages until the new view, as with real corosync.
    SidesHearThemselves,
    /// The fence devices of two hosts change places, or change back.
    SwapDevices(NodeId, NodeId),
    /// The network is repaired.
    Mend,
    /// A VM's process is killed.
    KillVm {
        /// Which VM.
        vm: String,
        /// The host, needed only if the VM runs on several.
        host: Option<NodeId>,
    },
    /// A user of the guest shuts it down.
    PowersOff {
        /// Which VM.
        vm: String,
    },
    /// `virsh start`.
    VirshStart {
        /// Which VM.
        vm: String,
        /// Where.
        host: NodeId,
    },
    /// `virsh start` of a domain that has the UUID of a VM, and another name.
    VirshStartRenamed {
        /// Which VM.
        vm: String,
        /// The name of the domain.
        domain: String,
        /// Where.
        host: NodeId,
    },
    /// `virsh destroy`.
    VirshDestroy {
        /// Which VM.
        vm: String,
        /// Where.
        host: NodeId,
    },
    /// `virsh migrate`.
    VirshMigrate {
        /// Which VM.
        vm: String,
        /// Where to.
        to: NodeId,
    },
    /// `virsh migrate` that takes long in each step.
    VirshMigrateSlowly {
        /// Which VM.
        vm: String,
        /// Where to.
        to: NodeId,
        /// With `--live`.
        live: bool,
    },
    /// All running `virsh` are killed.
    KillVirsh,
    /// `virsh migrate` to a host outside of the cluster.
    VirshMigrateAway {
        /// Which VM.
        vm: String,
    },
    /// An event of a guest whose process keeps running.
    Guest {
        /// Which VM.
        vm: String,
        /// The event.
        what: GuestEvent,
    },
    /// An event of a resource, or of the resource agent.
    Resource(ResourceEvent),
    /// These hosts get the newest build.
    Upgrade(Vec<NodeId>),
    /// From now on an operation has this outcome.
    Let(ScriptedOutcome),
    /// From now on every report of a member arrives a second time, this much later or else up to 90 seconds later.
    ReportsComeAgain(Option<u64>),
    /// From now on, all events of the hypervisors are lost (true), or all are delivered (false).
    EventsLost(bool),
    /// A host's disk is full.
    FillDisk(NodeId),
    /// Writes to a host's disk hang.
    HangDisk(NodeId),
    /// A host's disk has space again.
    FreeDisk(NodeId),
    /// A host's wall clock jumps.
    ClockJumps {
        /// Which host.
        host: NodeId,
        /// By how many milliseconds.
        by_ms: i64,
    },
    /// Every host gets a new `cluster.conf`.
    Configure(Box<Setup>),
    /// An administrator makes the same change with a command.
    ConfigureByCommand(Box<Setup>),
}

/// An event of a guest whose process keeps running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuestEvent {
    /// The guest rebooted itself.
    Reboot,
    /// An administrator suspended it.
    Suspended,
    /// An administrator resumed it.
    Resumed,
    /// The guest suspends itself.
    FallsAsleep,
    /// The storage of its disk is full, and QEMU paused the guest.
    IoError,
    /// That storage has free space again.
    DiskWorks,
    /// A mount that only this VM uses hangs on its present host.
    MountHangs(Mount),
    /// A backup of it begins, or ends.
    Backup(bool),
    /// Its kernel panicked, and libvirt keeps it.
    Panics,
    /// Its kernel panicked, and libvirt has reset the guest.
    PanicsAndReboots,
    /// It hangs or seems to hang. With `None`, it recovers.
    Ails(Option<GuestFault>),
}

const AILMENTS: [(&str, Option<GuestFault>); 5] = [
    ("hangs in qemu", Some(GuestFault::Hangs(Hung::Qemu))),
    ("hangs", Some(GuestFault::Hangs(Hung::Guest))),
    ("fails its check", Some(GuestFault::Hangs(Hung::Program))),
    ("loses its heartbeat", Some(GuestFault::NoHeartbeat)),
    ("recovers", None),
];

const HELP: &str = "what can happen: power off|on HOST…|all, shut down HOST, reboot HOST [within SPAN], freeze|thaw HOST, freeze|thaw|kill|start|stop daemon on HOST, \
                    kill agent on HOST, stop|start|restart corosync on HOST, silence|hang|restore libvirt on HOST, hang|fail|restore storage on HOST, split HOST… | HOST…, mend, sides hear themselves, swap devices of HOST and HOST, reports come again [after SPAN], events are lost|arrive, kill vm VM, VM powers off|reboots|falls asleep|wakes up|panics [and reboots], \
                    virsh start|destroy VM [as NAME] on HOST, virsh migrate VM to HOST [slowly [without live]]|out of the cluster, kill virsh, virsh suspend|resume VM, disk of VM fails|hangs|works, VM loses its iso, let …, fill|hang|free disk on HOST, damage store on HOST, clock of HOST \
                    jumps SPAN, configure, upgrade HOST…|all, break RESOURCE, add|remove RESOURCE on HOST, kill|stop|start resource agent on HOST; or begin the line with expect or ask";

const LET_HELP: &str = "write: let starts|stops|migrations [of VM] [on HOST] work|fail|hang|lie, let migrations … work \
                        unnoticed|leave two|leave none|never converge, let … take 20s, let cancellations [of VM] work|fail|hang|come \
                        too late, let guests [of VM] ignore|obey shutdown, let fencing|queries|switching on [of HOST] \
                        [by HOST] work|fail|hang";

/// The hosts that a line can name, and the VMs, services and resources.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) vms: &'a [String],
}

impl Names<'_> {
    pub(crate) fn host(&self, words: &mut Words<'_>) -> Result<NodeId, LineError> {
        node(self.cluster, words.need("a host", HELP)?)
    }

    pub(super) fn on_host(&self, words: &mut Words<'_>) -> Result<NodeId, LineError> {
        if !words.take("on") {
            return line_error("'on' and a host are missing", HELP);
        }
        let host = self.host(words)?;
        words.end(HELP)?;
        Ok(host)
    }

    pub(crate) fn vm(&self, words: &mut Words<'_>) -> Result<String, LineError> {
        match self.anything(words)? {
            name if name.contains(':') => line_error(format!("'{name}' is no VM"), HELP),
            vm => Ok(vm),
        }
    }

    /// A VM, a service or a resource.
    fn anything(&self, words: &mut Words<'_>) -> Result<String, LineError> {
        let name = words.need("a VM", HELP)?;
        match self.vm_named(name) {
            Some(vm) => Ok(vm),
            None => line_error(format!("there is no VM '{name}'"), format!("the VMs are {}", self.vms.join(", "))),
        }
    }

    pub(crate) fn vm_named(&self, name: &str) -> Option<String> {
        let name = name.strip_prefix("vm:").unwrap_or(name);
        self.vms.iter().find(|vm| *vm == name).cloned()
    }

    pub(crate) fn host_named(&self, name: &str) -> Option<NodeId> {
        self.cluster.node_named(name).map(|node| node.id)
    }

    pub(super) fn hosts(&self, words: &mut Words<'_>) -> Result<Vec<NodeId>, LineError> {
        if words.take("all") {
            words.end(HELP)?;
            return Ok(self.cluster.nodes.keys().copied().collect());
        }
        let mut hosts = vec![self.host(words)?];
        while !words.is_empty() {
            hosts.push(self.host(words)?);
        }
        Ok(hosts)
    }
}

/// Reads an event. The lines below `configure` are not part of it.
pub(crate) fn read(words: &mut Words<'_>, names: Names<'_>) -> Result<Event, LineError> {
    if let Some(event) = services::read(words, names)? {
        return Ok(Event::Resource(event));
    }
    if let Some(event) = host_health::read(words, names)? {
        return Ok(Event::Health(event));
    }
    if words.take("upgrade") {
        return Ok(Event::Upgrade(names.hosts(words)?));
    }
    if words.take("clone witness for") {
        return Ok(Event::CloneWitness(names.hosts(words)?));
    }
    if words.take("power off") {
        return Ok(Event::PowerOff(names.hosts(words)?));
    }
    if words.take("power on") {
        return Ok(Event::PowerOn(names.hosts(words)?));
    }
    if words.take("shut down") {
        let host = names.host(words)?;
        words.end("write: shut down node2")?;
        return Ok(Event::ShutDown { host, boots_after: None });
    }
    if words.take("reboot") {
        let host = names.host(words)?;
        let help = "write: reboot node2 [within 2m]";
        let boots_after = if words.take("within") { milliseconds(words.need("how long", help)?)? } else { 30_000 };
        words.end(help)?;
        return Ok(Event::ShutDown { host, boots_after: Some(boots_after) });
    }
    if words.take("split") {
        return split(words, names);
    }
    if words.take("let") {
        return rule(words, names).map(Event::Let);
    }
    if words.take("stop daemon and vms") {
        return Ok(Event::StopDaemon { host: names.on_host(words)?, how: Departure::Stop });
    }
    type OnHost = (&'static str, fn(NodeId) -> Event);
    let on_host: &[OnHost] = &[
        ("freeze daemon", Event::FreezeDaemon),
        ("thaw daemon", Event::ThawDaemon),
        ("start daemon", Event::StartDaemon),
        ("take over", Event::TakeOver),
        ("stop daemon", |host| Event::StopDaemon { host, how: Departure::Keep }),
        ("restart corosync", Event::RestartCorosync),
        ("stop corosync", Event::StopCorosync),
        ("start corosync", Event::StartCorosync),
        ("kill agent", Event::KillAgent),
        ("silence libvirt", Event::SilenceLibvirt),
        ("restore libvirt", Event::RestoreLibvirt),
        ("stop libvirt", Event::StopLibvirt),
        ("jam watchdog", Event::JamWatchdog),
        ("change password", |host| Event::OtherPassword(host, true)),
        ("restore password", |host| Event::OtherPassword(host, false)),
        ("hang libvirt", Event::HangLibvirt),
        ("hang storage", Event::HangStorage),
        ("fail storage", Event::FailStorage),
        ("restore storage", Event::RestoreStorage),
        ("damage store", Event::DamageStore),
        ("fill disk", Event::FillDisk),
        ("hang disk", Event::HangDisk),
        ("free disk", Event::FreeDisk),
    ];
    for &(phrase, event) in on_host {
        if words.take(phrase) {
            return names.on_host(words).map(event);
        }
    }
    if words.take("kill daemon") {
        if !words.take("on") {
            return line_error("'on' and a host are missing", HELP);
        }
        let host = names.host(words)?;
        let for_good = words.take("for good");
        words.end("write: kill daemon on node2 [for good]")?;
        return Ok(Event::KillDaemon { host, for_good });
    }
    if words.take("kill vm") {
        let vm = names.vm(words)?;
        let host = if words.is_empty() { None } else { Some(names.on_host(words)?) };
        return Ok(Event::KillVm { vm, host });
    }
    let event = if words.take("freeze") {
        Event::Freeze(names.host(words)?)
    } else if words.take("thaw") {
        Event::Thaw(names.host(words)?)
    } else if words.take("locks outlive hosts by") {
        Event::LocksOutliveHosts(milliseconds(words.need("how long", "write: locks outlive hosts by 90s")?)?)
    } else if words.take("mount nfs") {
        Event::MountNfs(super::nfs::Mount::read(words, names)?)
    } else if words.take("witness hangs") {
        Event::Witness(Some(WitnessFault::Hangs))
    } else if words.take("witness is garbled") {
        Event::Witness(Some(WitnessFault::Garbled))
    } else if words.take("witness replays requests") {
        Event::Witness(Some(WitnessFault::Replays))
    } else if words.take("witness refuses heartbeats of") {
        Event::Witness(Some(WitnessFault::Refuses(names.host(words)?)))
    } else if words.take("witness lags for") {
        Event::Witness(Some(WitnessFault::Lags(names.host(words)?)))
    } else if words.take("witness works") {
        Event::Witness(None)
    } else if words.take("mend") {
        Event::Mend
    } else if words.take("sides hear themselves") {
        Event::SidesHearThemselves
    } else if words.take("swap devices of") {
        let one = names.host(words)?;
        if !words.take("and") {
            return line_error("'and' and a host are missing", "write: swap devices of node2 and node3");
        }
        Event::SwapDevices(one, names.host(words)?)
    } else if words.take("reports come again after") {
        Event::ReportsComeAgain(Some(milliseconds(words.need("how long", "write: reports come again after 30s")?)?))
    } else if words.take("reports come again") {
        Event::ReportsComeAgain(None)
    } else if words.take("events are lost") {
        Event::EventsLost(true)
    } else if words.take("events arrive") {
        Event::EventsLost(false)
    } else if words.take("kill virsh") {
        Event::KillVirsh
    } else if words.take("virsh") {
        virsh(words, names)?
    } else if words.take("disk of") {
        let vm = names.vm(words)?;
        let what = if words.take("fails") {
            GuestEvent::IoError
        } else if words.take("hangs") {
            GuestEvent::MountHangs(Mount::Disk)
        } else if words.take("works") {
            GuestEvent::DiskWorks
        } else {
            return line_error("a disk of a VM can only fail, hang or work", "write: disk of a fails");
        };
        Event::Guest { vm, what }
    } else if words.take("clock of") {
        clock(words, names)?
    } else if let Some(vm) = words.peek().and_then(|word| names.vm_named(word)).filter(|vm| !vm.contains(':')) {
        words.next();
        if words.take("powers off") {
            Event::PowersOff { vm }
        } else if words.take("loses its iso") {
            Event::Guest { vm, what: GuestEvent::MountHangs(Mount::Iso) }
        } else if words.take("reboots") {
            Event::Guest { vm, what: GuestEvent::Reboot }
        } else if words.take("falls asleep") {
            Event::Guest { vm, what: GuestEvent::FallsAsleep }
        } else if words.take("wakes up") {
            Event::Guest { vm, what: GuestEvent::Resumed }
        } else if let Some((_, what)) = AILMENTS.into_iter().find(|(phrase, _)| words.take(phrase)) {
            Event::Guest { vm, what: GuestEvent::Ails(what) }
        } else if words.take("panics and reboots") {
            Event::Guest { vm, what: GuestEvent::PanicsAndReboots }
        } else if words.take("panics") {
            Event::Guest { vm, what: GuestEvent::Panics }
        } else {
            return line_error(format!("what happens to {vm} is not understood"), HELP);
        }
    } else {
        return line_error(format!("'{}' is nothing that can happen", words.peek().unwrap_or_default()), HELP);
    };
    words.end(HELP)?;
    Ok(event)
}

fn split(words: &mut Words<'_>, names: Names<'_>) -> Result<Event, LineError> {
    let mut sides = vec![Vec::new()];
    while !words.is_empty() {
        if words.take("|") {
            sides.push(Vec::new());
        } else if let Some(side) = sides.last_mut() {
            side.push(names.host(words)?.0);
        }
    }
    if sides.len() < 2 || sides.iter().any(Vec::is_empty) {
        return line_error("a split needs two sides", "write: split node1 node2 | node3");
    }
    Ok(Event::Split(sides))
}

fn virsh(words: &mut Words<'_>, names: Names<'_>) -> Result<Event, LineError> {
    let verb = words.need("what virsh does", HELP)?;
    let vm = names.vm(words)?;
    match verb {
        "start" | "destroy" if words.take("as") => {
            let (domain, host) = (words.need("the name of the domain", HELP)?.to_owned(), names.on_host(words)?);
            Ok(match verb {
                "start" => Event::VirshStartRenamed { vm, domain, host },
                _ => Event::VirshDestroy { vm: domain, host },
            })
        }
        "start" => Ok(Event::VirshStart { vm, host: names.on_host(words)? }),
        "destroy" => Ok(Event::VirshDestroy { vm, host: names.on_host(words)? }),
        "backup-begin" => Ok(Event::Guest { vm, what: GuestEvent::Backup(true) }),
        "domjobabort" => Ok(Event::Guest { vm, what: GuestEvent::Backup(false) }),
        "suspend" => Ok(Event::Guest { vm, what: GuestEvent::Suspended }),
        "resume" => Ok(Event::Guest { vm, what: GuestEvent::Resumed }),
        "migrate" if words.take("out of the cluster") => Ok(Event::VirshMigrateAway { vm }),
        "migrate" if words.take("to") => {
            let to = names.host(words)?;
            if words.take("slowly") {
                return Ok(Event::VirshMigrateSlowly { vm, to, live: !words.take("without live") });
            }
            Ok(Event::VirshMigrate { vm, to })
        }
        _ => line_error(format!("'virsh {verb}' is not understood"), HELP),
    }
}

fn clock(words: &mut Words<'_>, names: Names<'_>) -> Result<Event, LineError> {
    let host = names.host(words)?;
    if !words.take("jumps") {
        return line_error("'jumps' and a length of time are missing", "write: clock of node1 jumps -3h");
    }
    let span = words.need("how far", "write: clock of node1 jumps -3h")?;
    let (sign, span) = span.strip_prefix('-').map_or((1, span), |span| (-1, span));
    let by_ms = sign * i64::try_from(milliseconds(span)?).unwrap_or(i64::MAX);
    Ok(Event::ClockJumps { host, by_ms })
}

fn rule(words: &mut Words<'_>, names: Names<'_>) -> Result<ScriptedOutcome, LineError> {
    let operation = match words.need("what it is about", LET_HELP)? {
        "starts" => Operation::Start,
        "stops" => Operation::Stop,
        "migrations" => Operation::Migration,
        "cancellations" => Operation::Cancellation,
        "fencing" => Operation::Fencing,
        "queries" => Operation::Query,
        "switching" => Operation::SwitchingOn,
        "guests" => Operation::Shutdown,
        "checks" => Operation::Check,
        "readiness" => Operation::Patch(PatchTask::Ready),
        "updates" => Operation::Patch(PatchTask::Update),
        "clean-ups" => Operation::Patch(PatchTask::After),
        other => return line_error(format!("'{other}' cannot be ruled"), LET_HELP),
    };
    let mut rule = ScriptedOutcome { operation, vm: None, host: None, by: None, outcome: Outcome::Works };
    let power = matches!(operation, Operation::Fencing | Operation::Query | Operation::SwitchingOn);
    if operation == Operation::SwitchingOn && !words.take("on") {
        return line_error("what is switched?", LET_HELP);
    }
    loop {
        if words.take("of") {
            match operation {
                _ if power => rule.host = Some(names.host(words)?),
                _ => rule.vm = Some(names.anything(words)?),
            }
        } else if !power && words.take("on") {
            rule.host = Some(names.host(words)?);
        } else if power && words.take("by") {
            rule.by = Some(names.host(words)?);
        } else {
            break;
        }
    }
    rule.outcome = outcome(words, operation)?;
    words.end(LET_HELP)?;
    Ok(rule)
}

fn outcome(words: &mut Words<'_>, operation: Operation) -> Result<Outcome, LineError> {
    let migration = operation == Operation::Migration;
    let outcome = match operation {
        Operation::Shutdown if words.take("ignore shutdown") => Outcome::Fails,
        Operation::Shutdown if words.take("obey shutdown") => Outcome::Works,
        Operation::Shutdown => return line_error("guests ignore or obey", LET_HELP),
        _ if migration && words.take("work unnoticed") => Outcome::ReportsFailure,
        _ if migration && words.take("never converge") => Outcome::NeverConverges,
        _ if migration && words.take("need a pause of") => {
            Outcome::NeedsPause(milliseconds(words.need("how long", LET_HELP)?)?)
        }
        Operation::Cancellation if words.take("come too late") => Outcome::ReportsSuccess,
        _ if migration && words.take("leave two") => Outcome::LeavesTwo,
        _ if migration && words.take("leave none") => Outcome::LeavesNone,
        _ if matches!(operation, Operation::Migration | Operation::Fencing | Operation::Stop) && words.take("lie") => {
            Outcome::ReportsSuccess
        }
        Operation::Fencing if words.take("switch after") => {
            Outcome::SwitchesLate(milliseconds(words.need("how long", LET_HELP)?)?)
        }
        _ if words.take("work") => Outcome::Works,
        _ if words.take("fail") => Outcome::Fails,
        _ if words.take("hang") => Outcome::Hangs,
        _ if words.take("take") => Outcome::Takes(milliseconds(words.need("how long", LET_HELP)?)?),
        _ => return line_error("how it goes is not understood", LET_HELP),
    };
    Ok(outcome)
}
