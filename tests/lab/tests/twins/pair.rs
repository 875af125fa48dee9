//! Two equal VMs, of which Belay protects one, and the comparison of the two after a case.

use super::{Case, PATIENCE, When, release, shell};
use anyhow::{Context, Result, ensure};
use belay_lab::host::Shell;
use belay_lab::{until, writes};
use serde_json::Value;
use std::sync::{Mutex, PoisonError};

/// In releases before 0.5, two changes of the configuration at the same time refuse each other.
static CONFIGURATION: Mutex<()> = Mutex::new(());

/// What differs between any two running domains, and the balloon's statistics, which Belay switches on for the heartbeat.
const RUNTIME: &str = r"/<uuid>|<target dev='vnet|<currentMemory|<stats period/d; s/ (index|port)='[0-9-]+'//";

pub(super) struct Pair<'a> {
    hosts: &'a [Shell],
    /// The common part of the two names.
    name: String,
    /// The numbers of the hosts of the protected VM and of its twin.
    places: [usize; 2],
    is_protected: bool,
}

const PROTECTED: usize = 0;
const TWIN: usize = 1;

impl<'a> Pair<'a> {
    /// Both VMs are running when this returns. Pairs alternate between the two chipsets.
    pub(super) fn new(hosts: &'a [Shell], number: usize) -> Result<Self> {
        let places = [number % hosts.len(); 2];
        let pair = Self { hosts, name: format!("vm{number:04}"), places, is_protected: false };
        let chipset = ["pc", "q35"][number % 2];
        pair.boot_both(|which| pair.must(which, &format!("create {chipset} && virsh start $VM")).map(drop))?;
        Ok(pair)
    }

    fn vm(&self, which: usize) -> String {
        format!("{}{}", self.name, ["a", "b"][which])
    }

    /// Runs a command on the host of one of the VMs.
    fn must(&self, which: usize, command: &str) -> Result<String> {
        let vm = self.vm(which);
        let output = self.hosts[self.places[which]].run_within(&shell(&vm, command), PATIENCE)?;
        ensure!(output.ok(), "{vm}: `{command}` has failed: {}{}", output.stdout.trim(), output.stderr.trim());
        Ok(output.stdout)
    }

    fn configure(&self, command: &str) -> Result<()> {
        let _alone = release().map(|_| CONFIGURATION.lock().unwrap_or_else(PoisonError::into_inner));
        self.must(PROTECTED, command).map(drop)
    }

    fn boots(&self, which: usize) -> Vec<writes::Boot> {
        writes::read(&self.hosts[0].read(&format!("/srv/vm/{}.serial", self.vm(which))).unwrap_or_default())
    }

    /// Calls `start` for each VM, and waits until both guests have booted and written since.
    fn boot_both(&self, start: impl Fn(usize) -> Result<()>) -> Result<()> {
        let before = [PROTECTED, TWIN].map(|which| self.boots(which).len());
        [PROTECTED, TWIN].into_iter().try_for_each(start)?;
        let writes = |which: usize| self.boots(which).iter().skip(before[which]).any(|boot| boot.writes > 0);
        until("both guests write", PATIENCE, || (writes(PROTECTED) && writes(TWIN)).then_some(())).map(drop)
    }

    fn protect(&mut self) -> Result<()> {
        self.configure("belay vm add $VM --yes")?;
        self.is_protected = true;
        let is_started = || self.must(PROTECTED, "clustat -s vm:$VM | grep -qw started").ok();
        until("the cluster has the running VM", PATIENCE, is_started).map(drop)
    }

    /// Does the same to both VMs, restarts them, and compares them.
    pub(super) fn play(&mut self, case: &Case) -> Result<()> {
        if case.when != When::BeforeAdd {
            self.protect()?;
        }
        if case.when == When::Disabled {
            self.must(PROTECTED, "belay disable $VM")?;
            self.must(TWIN, "virsh destroy $VM")?;
        }
        self.must(TWIN, &case.command).context("libvirt alone refuses the case")?;
        self.must(PROTECTED, &case.command)?;
        if case.when == When::BeforeAdd {
            self.protect()?;
        }
        // Nothing waits for Belay to notice the change, because a script would not either.
        let next = (self.places[PROTECTED] + 1) % self.hosts.len();
        let is_off = case.when == When::Disabled;
        self.boot_both(|which| {
            let restart = match which {
                PROTECTED => format!("belay {} $VM --to h{}", if is_off { "enable" } else { "relocate" }, next + 1),
                _ => format!("{} virsh start $VM", if is_off { "" } else { "virsh destroy $VM &&" }),
            };
            self.must(which, &restart).map(drop)
        })?;
        self.places[PROTECTED] = next;
        self.compare(case)
    }

    fn compare(&self, case: &Case) -> Result<()> {
        let [own, twin] =
            [PROTECTED, TWIN].map(|which| self.lines(which, "virsh dumpxml $VM --migratable --security-info"));
        ensure_same(own?, twin?)?;
        // Belay puts these lists back a moment after the start.
        let lists = "for kind in snapshot checkpoint; do for name in $(virsh $kind-list $VM --name); do \
                     virsh $kind-dumpxml $VM $name --xpath '/*/name|/*/description|/*/parent|/*/disks'; done; done";
        let compare_lists = || ensure_same(self.lines(PROTECTED, lists)?, self.lines(TWIN, lists)?);
        until("the same snapshots and checkpoints", PATIENCE, || compare_lists().ok())
            .map(drop)
            .or_else(|_| compare_lists())?;

        let lost = writes::faults(&self.vm(PROTECTED), &self.boots(PROTECTED));
        ensure!(lost.is_empty() || case.command.contains("snapshot-revert"), "{}", lost.join("; "));
        let events = self.must(PROTECTED, "belay events --json --service vm:$VM --last 10000")?;
        let events: Vec<Value> = serde_json::Deserializer::from_str(&events).into_iter().collect::<Result<_, _>>()?;
        let is_trouble = |event: &&Value| !["info", "notice"].iter().any(|level| event["severity"] == *level);
        let mut trouble: Vec<String> =
            events.iter().filter(is_trouble).map(|event| event["text"].to_string()).collect();
        let status: Value = serde_json::from_str(&self.must(PROTECTED, "belay status --json; true")?)?;
        let alarms = status["alarms"].as_array().context("the status has no alarms")?.iter().map(Value::to_string);
        trouble.extend(alarms.filter(|alarm| alarm.contains(&self.vm(PROTECTED))));
        ensure!(trouble.is_empty(), "Belay reports: {}", trouble.join("; "));
        Ok(())
    }

    pub(super) fn last_events(&self) -> String {
        self.must(PROTECTED, "belay events --service vm:$VM --last 12").unwrap_or_default()
    }

    /// What a command prints, in a form that is equal for equal VMs.
    fn lines(&self, which: usize, command: &str) -> Result<Vec<String>> {
        let printed = self.must(which, &format!("{{ {command}; }} | sed -E \"s/$VM/VM/g; {RUNTIME}\""))?;
        Ok(printed.lines().map(|line| line.trim().to_owned()).collect())
    }

    /// Removes both VMs and their files, in whatever state a failed case has left them.
    pub(super) fn remove(self) -> Result<()> {
        if self.is_protected {
            self.must(PROTECTED, "belay disable $VM")?;
            self.configure("belay vm remove $VM --yes")?;
        }
        for which in [PROTECTED, TWIN] {
            let remove = "virsh destroy $VM; virsh undefine $VM --snapshots-metadata --checkpoints-metadata; rm -rf /srv/vm/$VM*";
            self.must(which, remove)?;
        }
        Ok(())
    }
}

/// The order does not count, because libvirt sorts some devices anew when it reads a definition.
fn ensure_same(mut own: Vec<String>, twin: Vec<String>) -> Result<()> {
    let mut missing = Vec::new();
    for line in twin {
        match own.iter().position(|other| *other == line) {
            Some(place) => drop(own.remove(place)),
            None => missing.push(line),
        }
    }
    ensure!(own.is_empty() && missing.is_empty(), "the protected VM has {own:?}, and its twin {missing:?}");
    Ok(())
}
