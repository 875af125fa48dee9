//! Measures how much CPU and memory the hosts and their VMs use, by asking libvirt on each host.
//!
//! The daemon takes no part, so measurements never reach the replicated log, and none are taken while nobody looks. Each
//! host has a thread of its own, so that one that does not answer delays no other.

use super::config::findings::valid;
use super::config::versions::text_in_force;
use super::virsh::Libvirt;
use belay_config::Cluster;
use belay_proto::NodeId;
use belay_proto::control::{MemberStatus, ServiceStatus, Status};
use belay_proto::serving::Serving;
use serde::Serialize;
use std::collections::BTreeMap;
use std::convert::identity;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How often a host is measured. The first result needs two readings, which are only [`FIRST_INTERVAL`] apart.
pub(crate) const INTERVAL: Duration = Duration::from_secs(3);
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
/// The pause after a host has not answered in time, which doubles with each further timeout. A call that waits for a
/// hung QEMU keeps one of libvirt's 20 worker threads, even after `virsh` has been killed.
const BACKOFF: Duration = Duration::from_secs(30);
/// `--nowait` leaves out what libvirt could tell only after another job of that domain has finished.
const COMMANDS: &str = "nodememstats; nodecpustats; domstats --list-active --cpu-total --vcpu --balloon --nowait";

/// What one host has used during the last interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct HostLoad {
    pub(crate) host: String,
    /// Why nothing was measured.
    pub(crate) error: Option<String>,
    /// Of all its CPUs together.
    pub(crate) cpu_percent: Option<u64>,
    /// Without buffers and the page cache.
    pub(crate) used_mib: Option<u64>,
    pub(crate) memory_mib: Option<u64>,
    /// By their names in libvirt, including those that Belay does not protect.
    pub(crate) vms: BTreeMap<String, VmLoad>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct VmLoad {
    /// Of one CPU of the host, so a guest that keeps two vCPUs busy has 200.
    pub(crate) cpu_percent: Option<u64>,
    /// The resident memory of its QEMU process.
    pub(crate) used_mib: Option<u64>,
}

impl HostLoad {
    fn failed(host: &str, error: String) -> Self {
        Self { host: host.to_owned(), error: Some(error), ..Self::default() }
    }
}

/// Takes the measurements that are due whenever it is given a status.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// The configuration and its version, if this user may read it.
    config: Option<(u64, Option<Cluster>)>,
    hosts: BTreeMap<NodeId, JoinHandle<Gauge>>,
}

impl Meter {
    /// Begins to measure each online host whose last measurement is over. `report` gets each result on another thread.
    pub(crate) fn measure(
        &mut self,
        socket: &Path,
        status: &Status,
        report: &(impl Fn(HostLoad) + Clone + Send + 'static),
    ) {
        if self.config.as_ref().is_none_or(|(version, _)| *version != status.config_version) {
            let config = text_in_force(socket).and_then(|text| valid("cluster.conf", &text));
            self.config = Some((status.config_version, config.ok().map(|config| Cluster::clone(&config))));
        }
        let config = self.config.as_ref().and_then(|(_, config)| config.as_ref());
        for host in status.members.iter().filter(|host| host.online) {
            if self.hosts.get(&host.id).is_some_and(|thread| !thread.is_finished()) {
                continue;
            }
            let mut gauge = self.hosts.remove(&host.id).and_then(|thread| thread.join().ok()).unwrap_or_default();
            let (name, libvirt, report) = (host.name.clone(), libvirt_of(host, status, config), report.clone());
            let thread = thread::spawn(move || {
                let began = Instant::now();
                let load = libvirt.and_then(|libvirt| gauge.measure(&libvirt));
                report(load.unwrap_or_else(|error| HostLoad::failed(&name, error)));
                // A status may come many times a second. Leave some slack for one that comes once per interval.
                thread::sleep(gauge.backoff.max((INTERVAL * 2 / 3).saturating_sub(began.elapsed())));
                gauge
            });
            self.hosts.insert(host.id, thread);
        }
    }
}

/// A host's libvirt, or why that host is not measured.
fn libvirt_of(host: &MemberStatus, status: &Status, config: Option<&Cluster>) -> Result<Libvirt, String> {
    let hangs = |vm: &&ServiceStatus| {
        vm.owner == Some(host.id) && matches!(vm.serving(), Serving::QemuHangs | Serving::StorageHangs)
    };
    if let Some(vm) = status.services.iter().find(hangs) {
        return Err(format!("{} hangs, and a measurement would keep libvirt waiting for it", vm.name));
    }
    if host.local {
        return Ok(Libvirt { host: host.name.clone(), ..Libvirt::here() });
    }
    let config = config.ok_or("only root can measure another host")?;
    Ok(Libvirt::of(host.id, None, config, status).without_prompts())
}

/// What is remembered of one host between two measurements.
#[derive(Debug, Default)]
struct Gauge {
    last: Option<(Instant, Reading)>,
    backoff: Duration,
}

impl Gauge {
    fn measure(&mut self, libvirt: &Libvirt) -> Result<HostLoad, String> {
        let (then, before) = match self.last.take().filter(|(then, _)| then.elapsed() < ANSWERS_WITHIN) {
            Some(last) => last,
            None => self.read(libvirt).inspect(|_| thread::sleep(FIRST_INTERVAL))?,
        };
        let (now, reading) = self.read(libvirt)?;
        let load = reading.since(&before, now - then, &libvirt.host);
        self.last = Some((now, reading));
        Ok(load)
    }

    fn read(&mut self, libvirt: &Libvirt) -> Result<(Instant, Reading), String> {
        let began = Instant::now();
        let text = libvirt.run_within(ANSWERS_WITHIN, &["--readonly", COMMANDS], identity);
        self.backoff = if began.elapsed() < ANSWERS_WITHIN { Duration::ZERO } else { BACKOFF.max(self.backoff * 2) };
        let text = text.map_err(|failure| failure.cause())?;
        Ok((Instant::now(), Reading::parse(&text)))
    }
}

/// Numbers by their names in the output of `virsh`.
type Counters = BTreeMap<String, u64>;

/// The counters of a host and of its domains at one moment. Times are in nanoseconds, and memory is in KiB.
#[derive(Debug, Default)]
struct Reading {
    host: Counters,
    domains: BTreeMap<String, Counters>,
}

impl Reading {
    fn parse(text: &str) -> Self {
        let mut reading = Self::default();
        let mut counters = &mut reading.host;
        for line in text.lines() {
            if let Some(name) = line.strip_prefix("Domain: '").and_then(|rest| rest.strip_suffix('\'')) {
                counters = reading.domains.entry(name.to_owned()).or_default();
            } else if let Some((name, value)) = line.split_once([':', '='])
                && let Some(Ok(value)) = value.split_whitespace().next().map(str::parse)
            {
                counters.insert(name.trim().to_owned(), value);
            }
        }
        reading
    }

    fn since(&self, before: &Self, elapsed: Duration, host: &str) -> HostLoad {
        // A counter that has gone backwards belongs to a process or a host that has restarted.
        let gain = |now: &Counters, before: &Counters, names: &[&str]| {
            let sum =
                |of: &Counters| names.iter().map(|name| of.get(*name).copied().map(u128::from)).sum::<Option<u128>>();
            sum(now)?.checked_sub(sum(before)?)
        };
        let vm = |(name, now): (&String, &Counters)| {
            let before = before.domains.get(name);
            // libvirt knows the time of the whole process only from a control group, which a host may be without.
            let vcpus = now
                .keys()
                .map(String::as_str)
                .filter(|key| key.starts_with("vcpu.") && key.matches('.').count() == 2 && key.ends_with(".time"));
            let names = if now.contains_key("cpu.time") { vec!["cpu.time"] } else { vcpus.collect() };
            let time = if names.is_empty() { None } else { before.and_then(|before| gain(now, before, &names)) };
            // libvirt leaves this out while any other call is using the domain.
            let rss = now.get("balloon.rss").or_else(|| before?.get("balloon.rss"));
            let cpu_percent = time.and_then(|time| percent(time, elapsed.as_nanos()));
            (name.clone(), VmLoad { cpu_percent, used_mib: rss.map(|kib| kib / 1024) })
        };
        let vms: BTreeMap<String, VmLoad> = self.domains.iter().map(vm).collect();
        let total = self.host.get("total").copied();
        let unused = ["free", "buffers", "cached"].iter().filter_map(|name| self.host.get(*name));
        // Linux counts shared memory as cache, and with it all the memory of a VM that uses virtiofs.
        let of_vms = vms.values().filter_map(|vm| vm.used_mib).fold(0, u64::saturating_add);
        let used = |total: u64| {
            let without_cache = unused.fold(total, |used, unused| used.saturating_sub(*unused)) / 1024;
            without_cache.max(of_vms).min(total / 1024)
        };
        // `iowait` alone can decrease, when Linux moves its time to `idle`.
        let [busy, idle] = [["user", "system"], ["idle", "iowait"]].map(|names| gain(&self.host, &before.host, &names));
        HostLoad {
            host: host.to_owned(),
            error: None,
            cpu_percent: busy.zip(idle).and_then(|(busy, idle)| percent(busy, busy + idle)),
            used_mib: total.map(used),
            memory_mib: total.map(|kib| kib / 1024),
            vms,
        }
    }
}

fn percent(part: u128, whole: u128) -> Option<u64> {
    (part * 100 + whole / 2).checked_div(whole)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(busy_s: u64, idle_s: u64, domains: &[(&str, u64)]) -> Reading {
        let [busy, idle] = [busy_s, idle_s].map(|seconds| seconds * 1_000_000_000);
        let domain = |(name, seconds): &(&str, u64)| {
            format!("Domain: '{name}'\n  cpu.time={seconds}000000000\n  balloon.rss=524288\n\n")
        };
        Reading::parse(&format!(
            "total  :  8388608 KiB\nfree   :  1048576 KiB\nbuffers:  0 KiB\ncached :  1048576 KiB\n\
             user:  {busy}\nsystem:  0\nidle:  {idle}\niowait:  0\n{}",
            domains.iter().map(domain).collect::<String>()
        ))
    }

    #[test]
    fn the_load_is_the_difference_of_two_readings() {
        let before = reading(10, 10, &[("it's: a=1", 5), ("restarted", 9), ("gone", 1)]);
        let now = reading(16, 12, &[("it's: a=1", 9), ("restarted", 1), ("new", 1)]);
        let load = now.since(&before, Duration::from_secs(2), "node1");
        assert_eq!((load.cpu_percent, load.used_mib, load.memory_mib), (Some(75), Some(6144), Some(8192)));
        let vms = Vec::from_iter(load.vms.iter().map(|(name, vm)| (name.as_str(), vm.cpu_percent, vm.used_mib)));
        assert_eq!(
            vms,
            [("it's: a=1", Some(200), Some(512)), ("new", None, Some(512)), ("restarted", None, Some(512))]
        );
    }

    #[test]
    fn a_busy_domain_shared_memory_and_a_shrinking_iowait_do_not_distort_it() {
        let memory = "total: 4194304 KiB\ncached: 4000000 KiB\nsystem: 0\n";
        let before = Reading::parse(&format!("{memory}user: 0\nidle: 0\niowait: 9\nDomain: 'a'\n balloon.rss=2097152"));
        let now = Reading::parse(&format!("{memory}user: 1\nidle: 10\niowait: 2\nDomain: 'a'\n"));
        let load = now.since(&before, Duration::from_secs(1), "node1");
        assert_eq!((load.cpu_percent, load.used_mib, load.vms["a"].used_mib), (Some(25), Some(2048), Some(2048)));
    }

    #[test]
    fn without_a_control_group_the_times_of_the_vcpus_count() {
        let [before, now] = [1, 3].map(|time| {
            Reading::parse(&format!("Domain: 'a'\n vcpu.0.time={time}\n vcpu.1.time={time}\n vcpu.1.wait={time}\n"))
        });
        assert_eq!(now.since(&before, Duration::from_nanos(8), "node1").vms["a"].cpu_percent, Some(50));
    }

    #[test]
    fn what_libvirt_does_not_say_is_unknown() {
        let nothing = Reading::parse("error\nDomain: 'a'\n  cpu.time=x\n");
        let load = nothing.since(&nothing, Duration::ZERO, "node1");
        assert_eq!((load.cpu_percent, load.used_mib, load.vms["a"]), (None, None, VmLoad::default()));
    }
}
