//! Fails a scene that ends with an alarm, a crash event or a boot of a guest that it did not expect.
//!
//! A scene checks what it is about. This catches what happens beside that, such as a bystander that restarts, so
//! [`crate::suite`] applies it to every scene. A scene announces its side effects with the functions here, at any time
//! before it ends.
//!
//! These need no announcement: the first boot of a guest, the failover of the guests of a host whose power the scene
//! cuts, and an alarm that stood when the previous scene ended.

use crate::host::Host;
use crate::lab::Lab;
use crate::power::Outage;
use crate::thread::LabThread;
use crate::{guest, until};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The events that say that a VM has ended or failed without having been told to.
const CRASH_EVENTS: [&str; 4] = ["died", "lost-in-migration", "panicked", "panicked-and-restarted"];

/// The alarms that follow from any outage of a host that stays off, or that has had one before. They can come seconds
/// after the scene with the outage has ended, so all later scenes of the lab accept them too.
const OUTAGE_ALARMS: [&str; 2] = ["host-stays-off", "host-unstable"];

/// The alarms that stand until the hosts repeat their checks, which can be minutes after the cause has gone.
const CHECK_ALARMS: [&str; 2] = ["failover-at-risk", "migration-broken"];

/// How long an alarm may take to clear after its cause has gone. Only a scene that fails waits that long.
const ALARMS_CLEAR_WITHIN: Duration = Duration::from_secs(180);

/// A daemon that takes longer counts as hung, which some scenes intend.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// What the running scene has announced.
#[derive(Default)]
struct Expected {
    boots: BTreeSet<String>,
    crashes: BTreeSet<String>,
    alarms: BTreeSet<String>,
    /// The hosts whose guests may boot once for each time that the host goes off.
    outages: BTreeSet<String>,
}

/// What was found when the previous scene ended.
#[derive(Default)]
struct Before {
    boots: BTreeMap<String, usize>,
    /// The guests whose QEMU had been started, and which had not reported their boot yet.
    booting: BTreeSet<String>,
    /// The host of each running guest.
    places: BTreeMap<String, String>,
    crashes: BTreeSet<Crash>,
    alarms: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Crash {
    /// The id and the time of the event. The id alone recurs if a scene creates the cluster anew.
    event: String,
    vm: String,
    text: String,
}

/// The newest lab of this thread.
#[derive(Default)]
struct Watched {
    thread: Weak<LabThread>,
    hosts: Vec<String>,
    before: Before,
    expected: Expected,
    had_outage: bool,
}

thread_local!(static WATCHED: RefCell<Watched> = RefCell::default());

/// These guests may boot in this scene.
pub fn boots(guests: &[impl AsRef<str>]) {
    announce(|expected| &mut expected.boots, guests);
}

/// These guests may crash in this scene, and boot again.
pub fn crashes(guests: &[impl AsRef<str>]) {
    boots(guests);
    announce(|expected| &mut expected.crashes, guests);
}

/// The alarms with these names may stand when this scene ends.
pub fn alarms(names: &[&str]) {
    announce(|expected| &mut expected.alarms, names);
}

/// Hosts may be fenced or reset in this scene, and each time their guests boot once.
pub fn failovers() {
    WATCHED.with_borrow(|watched| watched.hosts.clone()).iter().for_each(|host| outage(host));
}

/// This host may go off in this scene.
pub(crate) fn outage(host: &str) {
    announce(|expected| &mut expected.outages, &[host]);
    WATCHED.with_borrow_mut(|watched| watched.had_outage = true);
}

/// The record of a guest's boots begins anew.
pub(crate) fn new_record(guest: &str) {
    WATCHED.with_borrow_mut(|watched| watched.before.boots.remove(guest));
}

fn announce(list: fn(&mut Expected) -> &mut BTreeSet<String>, names: &[impl AsRef<str>]) {
    let names = names.iter().map(|name| name.as_ref().to_owned());
    WATCHED.with_borrow_mut(|watched| list(&mut watched.expected).extend(names));
}

/// Makes this lab the one that [`check`] looks at.
pub(crate) fn watch(lab: &Lab) {
    let hosts = lab.hosts().iter().map(|host| host.name.clone()).collect();
    WATCHED.set(Watched { thread: Rc::downgrade(lab.thread()), hosts, ..Watched::default() });
}

/// Accepts all that has happened so far, except for alarms. A suite calls it when its cluster is ready.
///
/// # Errors
/// When the lab is closed.
pub fn begin() -> Result<()> {
    let Some((thread, hosts)) = lab() else { return Ok(()) };
    let (now, _) = look(&thread, &hosts, BTreeSet::new())?;
    WATCHED.with_borrow_mut(|watched| {
        watched.before = now;
        watched.expected = Expected { alarms: std::mem::take(&mut watched.expected.alarms), ..Expected::default() };
    });
    Ok(())
}

/// Fails if the scene that has just ended had a side effect that it did not announce.
pub(crate) fn check() -> Result<()> {
    let Some((thread, hosts)) = lab() else { return Ok(()) };
    if WATCHED.with_borrow(|watched| watched.had_outage) {
        alarms(&OUTAGE_ALARMS);
    }
    let (before, expected) =
        WATCHED.with_borrow_mut(|watched| (std::mem::take(&mut watched.before), std::mem::take(&mut watched.expected)));
    let is_surprise = |name: &String| !expected.alarms.contains(name) && !before.alarms.contains(name);
    let mut standing = BTreeMap::new();
    // If this times out, the alarms are among the surprises below.
    let _ = until("the alarms clear", ALARMS_CLEAR_WITHIN, || {
        standing = standing_alarms(&hosts);
        if standing.keys().any(|name| is_surprise(name) && CHECK_ALARMS.contains(&name.as_str())) {
            // As the alarm advises. That repeats the checks.
            hosts.iter().find_map(|host| host.run("belay doctor").ok());
        }
        (!standing.keys().any(is_surprise)).then_some(())
    });
    let (now, outages) = look(&thread, &hosts, standing.keys().cloned().collect())?;

    let mut surprises = unexpected_boots(&before, &now, &outages, &expected);
    let crashes = now.crashes.difference(&before.crashes).filter(|crash| !expected.crashes.contains(&crash.vm));
    surprises.extend(crashes.map(|Crash { vm, text, .. }| format!("a crash of {vm}: {text}")));
    let alarms = standing.iter().filter(|(name, _)| is_surprise(name));
    surprises.extend(alarms.map(|(name, text)| format!("the alarm {name}: {text}")));
    WATCHED.with_borrow_mut(|watched| watched.before = now);
    ensure!(surprises.is_empty(), "the scene did not expect (see belay_lab::expect):\n  {}", surprises.join("\n  "));
    Ok(())
}

fn lab() -> Option<(Rc<LabThread>, Vec<Host>)> {
    WATCHED.with_borrow(|watched| {
        let thread = watched.thread.upgrade()?;
        let host = |(number, name): (usize, &String)| Host { name: name.clone(), number, thread: Rc::clone(&thread) };
        let hosts = watched.hosts.iter().enumerate().map(host).collect();
        Some((thread, hosts))
    })
}

/// The state of the lab, and the outages since the previous call.
fn look(thread: &LabThread, hosts: &[Host], alarms: BTreeSet<String>) -> Result<(Before, Vec<Outage>)> {
    let (running, outages) = thread.ask(|machines| Ok((machines.guests(), std::mem::take(&mut machines.outages))))?;
    let mut now = Before { crashes: crash_events(hosts), alarms, ..Before::default() };
    for (host, qemu) in running {
        if guest::silence(thread, &qemu.vm).is_none_or(|silence| qemu.age().is_some_and(|age| age < silence)) {
            now.booting.insert(qemu.vm.clone());
        }
        now.places.insert(qemu.vm, host);
    }
    now.boots = guest::histories(thread)?.into_iter().map(|(guest, boots)| (guest, boots.len())).collect();
    Ok((now, outages))
}

fn unexpected_boots(before: &Before, now: &Before, outages: &[Outage], expected: &Expected) -> Vec<String> {
    let mut surprises = Vec::new();
    for (guest, boots) in now.boots.iter().filter(|(guest, _)| !expected.boots.contains(*guest)) {
        let earlier = before.boots.get(guest).copied().unwrap_or(0);
        // A host that is cut off may have ended its guests before it was fenced.
        let ran_there =
            |outage: &&Outage| outage.guests.contains(guest) || before.places.get(guest) == Some(&outage.host);
        let failovers =
            outages.iter().filter(|outage| expected.outages.contains(&outage.host)).filter(ran_there).count();
        let allowed = failovers + usize::from(earlier == 0 || before.booting.contains(guest));
        let booted = boots.saturating_sub(earlier);
        if booted > allowed {
            surprises.push(format!("boots of {guest}: {booted} instead of {allowed}"));
        }
    }
    surprises
}

/// The JSON values that a command prints on each host that answers.
fn answers<'a>(hosts: &'a [Host], command: &'a str) -> impl Iterator<Item = Value> + 'a {
    let printed = hosts.iter().filter_map(move |host| host.run_within(command, ANSWER_WITHIN).ok());
    printed
        .flat_map(|output| serde_json::Deserializer::from_str(&output.stdout).into_iter().flatten().collect::<Vec<_>>())
}

/// The names and texts of the alarms. All hosts are asked, because some alarms are known to only one.
fn standing_alarms(hosts: &[Host]) -> BTreeMap<String, String> {
    let alarms = answers(hosts, "belay status --json").filter_map(|status| status["alarm_details"].as_array().cloned());
    alarms.flatten().map(|alarm| (text(&alarm["name"]), text(&alarm["text"]))).collect()
}

fn crash_events(hosts: &[Host]) -> BTreeSet<Crash> {
    let events = answers(hosts, "belay events --json --last 10000");
    let crash = |event: Value| Crash {
        event: format!("{} {}", event["id"], event["time"]),
        vm: text(&event["service"]).trim_start_matches("vm:").to_owned(),
        text: text(&event["text"]),
    };
    events.filter(|event| CRASH_EVENTS.iter().any(|name| event["name"] == *name)).map(crash).collect()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|&name| name.to_owned()).collect()
    }

    fn booted(a: usize, b: usize) -> Before {
        Before { boots: [("a".to_owned(), a), ("b".to_owned(), b)].into(), ..Before::default() }
    }

    #[test]
    fn only_the_first_boot_of_a_guest_needs_no_reason() {
        let nothing = Expected::default();
        assert_eq!(unexpected_boots(&booted(0, 1), &booted(1, 1), &[], &nothing), [""; 0]);
        assert_eq!(unexpected_boots(&booted(0, 1), &booted(2, 1), &[], &nothing), ["boots of a: 2 instead of 1"]);
        let announced = Expected { boots: set(&["a"]), ..Expected::default() };
        assert_eq!(unexpected_boots(&booted(1, 1), &booted(3, 2), &[], &announced), ["boots of b: 1 instead of 0"]);
    }

    #[test]
    fn an_expected_outage_explains_one_boot_of_the_guests_of_that_host() {
        let outages = [Outage { host: "h1".to_owned(), guests: set(&["a"]) }];
        let after = |host, now| {
            unexpected_boots(&booted(1, 1), &now, &outages, &Expected { outages: set(&[host]), ..Expected::default() })
        };
        assert_eq!(after("h1", booted(2, 1)), [""; 0]);
        assert_eq!(after("h1", booted(3, 2)), ["boots of a: 2 instead of 1", "boots of b: 1 instead of 0"]);
        assert_eq!(after("h2", booted(2, 1)), ["boots of a: 1 instead of 0"]);
    }
}
