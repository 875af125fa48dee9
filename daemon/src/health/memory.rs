//! Monitors memory: pressure stall information (PSI), OOM kills, and the ECC errors that EDAC counts.

use super::sensor::{SharedReport, set_if_changed, spawn};
use belay_proto::health::{Level, Source};
use std::collections::VecDeque;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const SAMPLE_EVERY: Duration = Duration::from_secs(5);
const SAMPLES_PER_MINUTE: usize = 12;
/// The threshold for PSI's `full avg10`: the percentage of time in which all non-idle tasks are stalled on memory.
const PRESSURE_MAX: f64 = 10.0;
const KILL_COUNTS_FOR: Duration = Duration::from_secs(600);
/// How long a possible cause is associated with a kill. The kernel counts the cause first, and may then print for
/// seconds before it kills.
const CAUSE_COUNTS_FOR: Duration = Duration::from_secs(15);
const CORRECTED_A_DAY_MAX: u64 = 100;
const MINUTES_A_DAY: usize = 24 * 60;

#[derive(Clone)]
pub(super) struct Memory {
    kills: Arc<Mutex<OomKills>>,
    shared_report: SharedReport,
}

impl Memory {
    pub(super) fn watch(shared_report: SharedReport) -> Self {
        let memory = Self { kills: Arc::default(), shared_report };
        let this = memory.clone();
        spawn("memory", move || {
            let (root, mut pressure, mut errors) = (Path::new("/"), Pressure::default(), EccErrors::default());
            loop {
                this.shared_report.symptom(Source::MemoryErrors, errors.look(root));
                for _ in 0..SAMPLES_PER_MINUTE {
                    this.look_for_kills();
                    this.shared_report.symptom(Source::MemoryPressure, pressure.look(root));
                    std::thread::sleep(SAMPLE_EVERY);
                }
            }
        });
        memory
    }

    /// Updates the symptom for OOM kills. This reads only kernel counters and never waits for the lock, so the main
    /// loop may call it.
    pub(super) fn look_for_kills(&self) {
        if let Ok(mut kills) = self.kills.try_lock() {
            self.shared_report.symptom(Source::OutOfMemory, kills.look(Path::new("/"), Instant::now()));
        }
    }
}

/// Reads a kernel file. A missing one gives an empty text, because such a kernel has nothing to report.
fn read(folder: &Path, file: &str) -> String {
    fs::read_to_string(folder.join(file)).unwrap_or_default()
}

/// The content of `file` in each subdirectory.
fn read_each(folder: &Path, file: &'static str) -> impl Iterator<Item = String> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(move |entry| read(&entry.path(), file))
}

/// Sums the last number of each line that begins with `prefix`.
fn sum(text: &str, prefix: &str) -> u64 {
    let lines = text.lines().filter(|line| line.starts_with(prefix));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).fold(0, u64::saturating_add)
}

#[derive(Default)]
struct Pressure {
    is_high: bool,
    /// For hysteresis: how many consecutive samples have contradicted `is_high`. It flips after two minutes.
    contrary_samples: usize,
    reclaims: u64,
}

impl Pressure {
    fn look(&mut self, root: &Path) -> Option<(Level, String)> {
        let text = read(root, "proc/pressure/memory");
        let share = text.lines().find_map(|line| line.strip_prefix("full avg10=")?.split(' ').next()?.parse().ok());
        // PSI also includes a cgroup that is stalled at its own limit, which is no fault of the host. So also require
        // that the counters of host-wide reclaim have changed.
        let is_high = share.is_some_and(|share: f64| share > PRESSURE_MAX) && {
            let counters = read(root, "proc/vmstat");
            set_if_changed(
                &mut self.reclaims,
                sum(&counters, "allocstall").wrapping_add(sum(&counters, "pgscan_kswapd")),
            )
        };
        self.contrary_samples = if is_high == self.is_high { 0 } else { self.contrary_samples + 1 };
        if self.contrary_samples > 2 * SAMPLES_PER_MINUTE {
            (self.is_high, self.contrary_samples) = (is_high, 0);
        }
        self.is_high
            .then(|| (Level::Avoid, format!("all programs wait for memory more than {PRESSURE_MAX} % of the time")))
    }
}

#[derive(Default)]
struct Counter {
    value: Option<u64>,
    rose: Option<Instant>,
}

impl Counter {
    fn set(&mut self, value: u64, now: Instant) -> bool {
        let rises = self.value.replace(value).is_some_and(|before| value > before);
        if rises {
            self.rose = Some(now);
        }
        rises
    }

    fn rose_lately(&self, now: Instant) -> bool {
        self.rose.is_some_and(|rose| now - rose < CAUSE_COUNTS_FOR)
    }
}

/// Detects OOM kills that happened because the whole host ran out of memory.
///
/// The counter `oom_kill` also includes kills at a cgroup's limit, which are no fault of the host. A kill is attributed
/// to the host only if allocations have stalled shortly before, and no cgroup has counted an `oom` event. With cgroup
/// v1, only the first condition can be checked.
#[derive(Default)]
struct OomKills {
    all: Counter,
    stalls: Counter,
    limits: Counter,
    last: Option<Instant>,
}

impl OomKills {
    fn look(&mut self, root: &Path, now: Instant) -> Option<(Level, String)> {
        let counters = read(root, "proc/vmstat");
        self.stalls.set(sum(&counters, "allocstall"), now);
        let has_killed = self.all.set(sum(&counters, "oom_kill "), now);
        if has_killed || self.limits.value.is_none() {
            // The top-level cgroups are enough: they include the events of all descendants, even of removed ones.
            let groups: String = read_each(&root.join("sys/fs/cgroup"), "memory.events").collect();
            self.limits.set(sum(&groups, "oom "), now);
        }
        if has_killed && self.stalls.rose_lately(now) && !self.limits.rose_lately(now) {
            self.last = Some(now);
        }
        let is_recent = now - self.last? < KILL_COUNTS_FOR;
        is_recent.then(|| (Level::Avoid, "memory ran out, and the kernel killed a process".to_owned()))
    }
}

/// EDAC's total of corrected errors, sampled each minute for the last day.
#[derive(Default)]
struct EccErrors(VecDeque<u64>);

impl EccErrors {
    fn look(&mut self, root: &Path) -> Option<(Level, String)> {
        let controllers = root.join("sys/devices/system/edac/mc");
        let each = |file| read_each(&controllers, file).map(|text| sum(&text, ""));
        let corrected = each("ce_count").fold(0, u64::saturating_add);
        // If the counters were reset less than a day ago, start from zero, so that errors from before the daemon's
        // start are included.
        if self.0.is_empty() && each("seconds_since_reset").all(|seconds| seconds < 60 * MINUTES_A_DAY as u64) {
            self.0.push_back(0);
        }
        // The counters were reset, so the earlier samples cannot be compared.
        if self.0.back().is_some_and(|before| corrected < *before) {
            self.0.clear();
        }
        self.0.push_back(corrected);
        if self.0.len() > MINUTES_A_DAY {
            self.0.pop_front();
        }
        if each("ue_count").any(|count| count > 0) {
            return Some((Level::Leave, "the memory had an error that could not be corrected".to_owned()));
        }
        let many = corrected - self.0.front()? >= CORRECTED_A_DAY_MAX;
        many.then(|| (Level::Avoid, format!("the memory had {CORRECTED_A_DAY_MAX} or more corrected errors in a day")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_lab::disk::put;

    #[test]
    fn pressure_counts_and_ends_after_two_minutes() {
        let (root, mut pressure) = (tempfile::tempdir().unwrap(), Pressure::default());
        assert_eq!(pressure.look(root.path()), None, "the kernel has no such file");
        let mut high_looks = |share: &str, looks| {
            let text = format!("some avg10=90.00 avg60=0.00 total=1\nfull avg10={share} avg60=0.00 total=1\n");
            put(root.path(), "proc/pressure/memory", &text).unwrap();
            let look = |scanned: u32| {
                put(root.path(), "proc/vmstat", &format!("pgscan_kswapd {scanned}\n")).unwrap();
                pressure.look(root.path())
            };
            (1..=looks).filter_map(look).count()
        };
        let found = [("50.00", 24), ("9.99", 1), ("10.01", 25), ("0.00", 99)].map(|(share, n)| high_looks(share, n));
        assert_eq!(found, [0, 0, 1, 24]);
        high_looks("50.00", 1);
        assert!((0..99).all(|_| pressure.look(root.path()).is_none()), "only a control group lacks memory");
    }

    #[test]
    fn a_kill_counts_only_if_the_whole_host_lacked_memory() {
        let (root, mut kills, start) = (tempfile::tempdir().unwrap(), OomKills::default(), Instant::now());
        let mut counts = |second, killed: u32, stalls: u32, limits: u32| {
            let counters = format!("allocstall_dma 0\nallocstall_movable {stalls}\noom_kill {killed}\n");
            put(root.path(), "proc/vmstat", &counters).unwrap();
            let events = format!("max 7\noom {limits}\noom_kill {killed}\n");
            put(root.path(), "sys/fs/cgroup/machine.slice/memory.events", &events).unwrap();
            kills.look(root.path(), start + Duration::from_secs(second)).is_some()
        };
        assert!(!counts(0, 3, 10, 1), "before the daemon");
        assert!(!counts(100, 4, 20, 2), "a VM's limit");
        assert!(!counts(101, 5, 20, 2), "another process of its group");
        assert!(!counts(200, 6, 20, 2), "a limit in version 1");
        assert!(!counts(300, 6, 30, 2) && counts(305, 7, 30, 2) && counts(904, 7, 30, 2) && !counts(905, 7, 30, 2));
    }

    #[test]
    fn corrected_errors_count_for_a_day_and_an_uncorrected_one_until_the_reset() {
        let (root, mut errors) = (tempfile::tempdir().unwrap(), EccErrors::default());
        let set = |file, value: u32| {
            put(root.path(), &format!("sys/devices/system/edac/mc/{file}"), &format!("{value}\n")).unwrap();
        };
        let mut after = |file, value| {
            set(file, value);
            errors.look(root.path()).map(|found| found.0)
        };
        set("mc0/ce_count", 500);
        set("mc0/seconds_since_reset", 3600);
        assert!(EccErrors::default().look(root.path()).is_some());
        assert_eq!(after("mc0/seconds_since_reset", 9_000_000), None);
        assert_eq!([after("mc0/ce_count", 599), after("mc1/ce_count", 1)], [None, Some(Level::Avoid)]);
        assert_eq!((0..2000).filter_map(|_| after("mc1/ce_count", 1)).count(), MINUTES_A_DAY - 3);
        assert_eq!([after("mc1/ue_count", 1), after("mc1/ue_count", 0)], [Some(Level::Leave), None]);
        assert_eq!([after("mc0/ce_count", 0), after("mc0/ce_count", 100)], [None, Some(Level::Avoid)]);
    }
}
