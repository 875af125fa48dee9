//! Runs the health checks in `health.d` every minute.
//!
//! They follow the convention of monitoring plug-ins. Exit status 0 means healthy, 1 makes the cluster avoid this host,
//! and 2 also makes its VMs migrate away. Any other result, including a timeout, only raises an alarm.

#[cfg(test)]
mod tests;

use super::sensor::{SharedReport, spawn};
use belay_proto::health::{Level, Source};
use belay_system::program::{Hook, Naming, list_hooks};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

const LIST_EVERY: Duration = Duration::from_secs(5);
const RUN_EVERY: Duration = Duration::from_secs(60);
const LIMIT: Duration = Duration::from_secs(30);
/// The longer interval after a timeout. A program that is stuck in the kernel cannot be killed, so each run would leave
/// another process behind.
pub(super) const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(600);
pub(super) const OUTPUT_MAX: usize = 64 << 10;
const TEXT_MAX: usize = 200;

type Found = Option<(Level, String)>;

#[derive(Clone, PartialEq)]
struct File {
    path: PathBuf,
    changed: (i64, i64),
}

struct Run {
    file: File,
    began: Instant,
    /// When the next run is due, or `None` while the program is running.
    next: Option<Instant>,
}

/// Starts the thread that schedules the programs. A file in a later directory overrides one of the same name in an
/// earlier one.
pub(super) fn watch(folders: Vec<PathBuf>, shared_report: SharedReport) {
    spawn("sensors", move || {
        let (done, ends) = mpsc::channel::<(String, Found)>();
        let mut runs = BTreeMap::<String, Run>::new();
        while !shared_report.0.is_closed() {
            let (files, now) = (list(&folders), Instant::now());
            for name in runs.keys().filter(|name| !files.contains_key(*name)) {
                shared_report.symptom(Source::Program(name.clone()), None);
            }
            runs.retain(|name, run| files.contains_key(name) || run.next.is_none());
            for (name, file) in files {
                if runs.get(&name).is_some_and(|run| run.next.is_none_or(|next| now < next && run.file == file)) {
                    continue;
                }
                let (done, subject, path) = (done.clone(), name.clone(), file.path.clone());
                // If no thread can be started, the next iteration retries.
                if std::thread::Builder::new().spawn(move || done.send((subject, run(&path, LIMIT)))).is_ok() {
                    runs.insert(name, Run { file, began: now, next: None });
                }
            }
            if let Ok((name, found)) = ends.recv_timeout(LIST_EVERY)
                && let Some(run) = runs.get_mut(&name)
            {
                run.next = Some(run.began + if run.began.elapsed() < LIMIT { RUN_EVERY } else { PAUSE_AFTER_TIMEOUT });
                shared_report.symptom(Source::Program(name), found);
            }
        }
    });
}

fn list(folders: &[PathBuf]) -> BTreeMap<String, File> {
    let file = |path| File { changed: fs::metadata(&path).map_or((0, 0), |it| (it.ctime(), it.ctime_nsec())), path };
    list_hooks(folders, Naming::Any).programs.into_iter().map(|(name, path)| (printable(&name), file(path))).collect()
}

fn run(path: &Path, limit: Duration) -> Found {
    let shown = path.display();
    let ended = match Hook::new(path).run(limit, |hook| hook.output_max(OUTPUT_MAX)) {
        Ok(ended) => ended,
        Err(error) => return Some((Level::Alarm, printable(&error.to_string()))),
    };
    let (said, error) = (first_line(&ended.stdout), first_line(&ended.stderr));
    let level = match ended.status.code() {
        Some(0) => return None,
        // Output only on stderr means that the check itself has crashed: a shell exits with 2 on a syntax error, and
        // Python with 1 on an exception. That must not drain a host.
        _ if said.is_none() && error.is_some() => Level::Alarm,
        Some(1) => Level::Avoid,
        Some(2) => Level::Leave,
        _ => Level::Alarm,
    };
    let text = match said.or(error) {
        Some(line) if level != Level::Alarm => line.to_owned(),
        Some(line) => format!("{shown} failed: {line}"),
        None => format!("{shown} ended with {}", ended.status),
    };
    Some((level, printable(&text)))
}

/// The first non-empty line, without the performance data that plug-ins append after `|`.
fn first_line(output: &str) -> Option<&str> {
    output.lines().filter_map(|line| line.split('|').next()).map(str::trim).find(|line| !line.is_empty())
}

pub(super) fn printable(text: &str) -> String {
    belay_proto::text::clean(text).chars().take(TEXT_MAX).collect()
}
