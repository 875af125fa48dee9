//! `belay report`: collects a support bundle for a bug report, with secrets removed. The doc comments on the clap types
//! are the `--help` texts.
//!
//! Most files are the output of other `belay` commands and of system tools. These run in parallel, because on a broken
//! host each of them may run into its timeout.

use crate::shared::config::definition_files;
use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure};
use crate::shared::names::host_name;
use crate::shared::paths::{SOCKET_VARIABLE, cluster_conf};
use crate::shared::times::to_the_minute;
use belay_config::edit::escaped;
use belay_config::{definition_without_secrets, for_report, is_secret, mask_output, secrets};
use belay_proto::Span;
use belay_system::Scratch;
use belay_system::describe;
use belay_system::program::Program;
use belay_system::secrets::Secrets;
use clap::Args;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

/// How long each program may take.
const LIMIT: Duration = Duration::from_secs(30);
/// The timeout for `tar`, which may be writing to a slow disk.
const TAR_LIMIT: Duration = Duration::from_secs(600);
/// The maximum number of lines from each journal. The newest ones are kept.
const LINES_MAX: &str = "100000";

/// Collect a support archive for a bug report, without passwords
#[derive(Debug, Args)]
#[command(after_help = "\
The archive contains the status, the events, the configuration, the VM
definitions that the cluster stores, the state of corosync, libvirt and systemd,
and the journal. Keys and passwords are removed, but names and addresses are
not. The command changes nothing. Run it as root on each affected host.

Examples:
  belay report
  belay report --since 1d /tmp/node1.tar.gz")]
pub(super) struct ReportOptions {
    /// The archive to write [default: belay-report-HOST-TIME.tar.gz in the current directory]
    file: Option<PathBuf>,
    /// How much of the journal to include (30m, 2h, 1d)
    #[arg(long, value_name = "SPAN", default_value = "2h")]
    since: Span,
}

/// The files in the archive, each with the shell command whose output it gets.
const PROGRAMS: [(&str, &str); 17] = [
    ("status.txt", "\"$BELAY\" status"),
    ("status.json", "\"$BELAY\" status --json"),
    ("events.txt", "\"$BELAY\" events --last 5000 --causes"),
    ("check.txt", "\"$BELAY\" check"),
    ("protected.txt", "\"$BELAY\" check --protected"),
    ("timing.txt", "\"$BELAY\" timing"),
    ("versions-of-cluster.conf.txt", "\"$BELAY\" config history"),
    (
        "versions.txt",
        "\"$BELAY\" --version; corosync -v; virsh --readonly version --daemon; uname -a; cat /etc/os-release",
    ),
    ("corosync.txt", "corosync-cfgtool -s; corosync-quorumtool -s"),
    ("libvirt.txt", "virsh --readonly list --all"),
    ("host.txt", "uptime; free -m; df -h; ip -brief address; timedatectl"),
    ("units.txt", "systemctl status --full --lines=0 'belay*' 'corosync*' 'libvirtd*' 'virtqemud*' 'watchdog*'"),
    ("failed-units.txt", "systemctl --failed"),
    ("journal-belay.txt", "journalctl $SINCE -u 'belay*'"),
    ("journal-corosync.txt", "journalctl $SINCE -u 'corosync*'"),
    ("journal-libvirt.txt", "journalctl $SINCE -u 'libvirtd*' -u 'virt*'"),
    ("journal-kernel.txt", "journalctl $SINCE -k"),
];

pub(super) fn run(socket: &Path, options: &ReportOptions, console: &mut Console) -> Result<u8, Failure> {
    let host = host_name();
    let time = to_the_minute((console.now)(), &console.zone).replace([' ', ':'], "-");
    let name = format!("belay-report-{host}-{time}");
    let archive = options.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let failed = |error: io::Error| Failure::of_file("write", &archive, &error);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&archive).map_err(failed)?;
    let (files, problems) = collect(socket, options.since);
    let written = write(&name, &files).map_err(failed).and_then(|folder| {
        let tar =
            Program::new("tar", TAR_LIMIT).args(["--create", "--gzip", "--directory"]).arg(folder.path()).arg(&name);
        let why = match tar.stdout_to(file).run() {
            Ok(ended) if ended.status.success() => return Ok(()),
            Ok(ended) => ended.stderr,
            Err(error) => error.to_string(),
        };
        Err(Failure::of(format!("tar could not write {}: {}", archive.display(), why.trim())))
    });
    written.inspect_err(|_| {
        // Remove the incomplete archive, because the next attempt would refuse to overwrite it.
        let _ = fs::remove_file(&archive);
    })?;
    let names: Vec<&str> = files.iter().map(|(name, _)| name.as_str()).collect();
    console.print_plain(&format!("{} has:\n  {}\n", archive.display(), names.join("\n  ")))?;
    if !problems.is_empty() {
        console.print_plain(&format!("\nNot complete (problems.txt):\n  {}\n", problems.join("\n  ")))?;
    }
    console
        .print("\nKeys and passwords are left out. Names and addresses are not: read it before you publish it.\n")?;
    Ok(0)
}

/// Returns the name and the redacted text of each file, and a list of what could not be collected.
fn collect(socket: &Path, since: Span) -> (Vec<(String, String)>, Vec<String>) {
    let mut problems = Vec::new();
    let mut known = BTreeSet::new();
    let mut files = configurations(&mut known, &mut problems);
    files.extend(definitions(&mut known));
    thread::scope(|scope| {
        let running = PROGRAMS.map(|(name, command)| (name, scope.spawn(move || output(command, socket, since))));
        for (name, thread) in running {
            match thread.join() {
                Ok(Ok((text, succeeded))) => {
                    if !succeeded {
                        let last = text.lines().rfind(|line| !line.is_empty()).unwrap_or("no output");
                        problems.push(format!("{name}: {last}"));
                    }
                    files.push((name.to_owned(), text));
                }
                Ok(Err(error)) => problems.push(format!("{name}: {}", describe(&error))),
                Err(_) => problems.push(format!("{name}: failed")),
            }
        }
    });
    let known = Secrets::of_values(known);
    let clean = |text: &str| mask_output(&known.hide(text));
    problems.iter_mut().for_each(|problem| *problem = clean(problem));
    for (name, text) in &mut files {
        *text = if name.ends_with(".json") { clean_json(text, &clean) } else { clean(text) };
    }
    if !problems.is_empty() {
        files.push(("problems.txt".to_owned(), problems.join("\n") + "\n"));
    }
    files.sort();
    (files, problems)
}

/// Redacts each JSON string separately, because masking across a quote would leave invalid JSON. Lines that are not
/// JSON come from the command's standard error.
fn clean_json(text: &str, clean: &dyn Fn(&str) -> String) -> String {
    fn clean_value(value: Value, clean: &dyn Fn(&str) -> String) -> Value {
        match value {
            Value::String(text) => clean(&text).into(),
            Value::Array(items) => items.into_iter().map(|item| clean_value(item, clean)).collect(),
            Value::Object(fields) => fields.into_iter().map(|(name, it)| (name, clean_value(it, clean))).collect(),
            other => other,
        }
    }
    let cleaned =
        |line| serde_json::from_str(line).map_or_else(|_| clean(line), |it| clean_value(it, clean).to_string());
    text.lines().map(|line| cleaned(line) + "\n").collect()
}

/// The active configuration, this host's `cluster.conf` and its `corosync.conf`, all redacted. Adds the secrets that it
/// finds to `known`.
fn configurations(known: &mut BTreeSet<String>, problems: &mut Vec<String>) -> Vec<(String, String)> {
    let read =
        |path: &Path| fs::read_to_string(path).map_err(|error| format!("{}: {}", path.display(), describe(&error)));
    let in_force = newest(&Versions::new(PathBuf::new()), known).ok_or_else(|| "this host has none".to_owned());
    let here = read(&cluster_conf()).inspect(|text| collect_secrets(known, text));
    // Definitions from `path` or `xmlfile` are not in the report, but libvirt may have logged their passwords.
    if let Some(cluster) =
        in_force.iter().chain(&here).find_map(|text| belay_config::read("cluster.conf", text).cluster)
    {
        definition_files::read(&cluster).values().flatten().for_each(|text| collect_secrets(known, text));
    }
    let redact = |text: String| for_report(&text).map_err(|problem| problem.to_string());
    // Drop the lines of `corosync.conf` that may hold a key. Settings with "token" in their names look like secrets,
    // but are timeouts in this file.
    let public = |line: &&str| line.split_once(':').is_none_or(|(name, _)| !is_secret(name) || name.contains("token"));
    let corosync = read(Path::new("/etc/corosync/corosync.conf"));
    let texts = [
        ("cluster.conf", in_force.and_then(redact)),
        ("cluster.conf-of-this-host", here.and_then(redact)),
        ("corosync.conf", corosync.map(|text| text.lines().filter(public).collect::<Vec<_>>().join("\n"))),
    ];
    let text = |(name, text): (&str, Result<String, String>)| match text {
        Ok(text) => Some((name.to_owned(), text)),
        Err(problem) => {
            problems.push(format!("{name}: {problem}"));
            None
        }
    };
    texts.into_iter().filter_map(text).collect()
}

/// The definitions that the cluster keeps.
fn definitions(known: &mut BTreeSet<String>) -> Vec<(String, String)> {
    let of = |name: &str| Versions::of_vm(name, PathBuf::new());
    let vms = fs::read_dir(of("").folder).into_iter().flatten().flatten();
    let names = vms.map(|vm| vm.file_name().to_string_lossy().into_owned());
    let definition = |name: String| {
        let text = definition_without_secrets(&newest(&of(&name), known)?).ok()?;
        Some((format!("vm-{name}.xml"), text))
    };
    names.filter_map(definition).collect()
}

/// Returns the newest version. Collects the secrets of all versions, because old ones may still appear in the journal.
fn newest(versions: &Versions, known: &mut BTreeSet<String>) -> Option<String> {
    let numbers = versions.all().unwrap_or_default().into_iter().map(|(version, _)| version.to_string());
    let texts = numbers.filter_map(|version| fs::read_to_string(versions.folder.join(version)).ok());
    texts.inspect(|text| collect_secrets(known, text)).last()
}

/// Adds the secrets in a text to `known`: verbatim, XML-escaped and JSON-escaped.
fn collect_secrets(known: &mut BTreeSet<String>, text: &str) {
    for secret in secrets(text) {
        let json = Value::from(secret.as_str()).to_string();
        known.extend([escaped(&secret), json.trim_matches('"').to_owned(), secret]);
    }
}

/// What a command prints, and whether it succeeded.
fn output(command: &str, socket: &Path, since: Span) -> io::Result<(String, bool)> {
    let shell = Program::new("sh", LIMIT).args(["-c", command]).merge_output().output_max(usize::MAX);
    let shell = shell.env("BELAY", std::env::current_exe()?).env(SOCKET_VARIABLE, socket).env("SYSTEMD_PAGER", "");
    let since = format!("--since=-{}s --lines={LINES_MAX} --output=short-precise", since.0 / 1000);
    Ok(match shell.env("SINCE", since).run() {
        // Exit status 3 is a valid result: a unit is inactive (`systemctl`), or a host is unprotected (`belay check`).
        Ok(ended) => (ended.stdout, matches!(ended.status.code(), Some(0 | 3))),
        Err(error) => (format!("{}\nit {}\n", error.stdout, error.cause), false),
    })
}

/// Writes the files into a private temporary directory.
fn write(name: &str, files: &[(String, String)]) -> io::Result<Scratch> {
    let scratch = Scratch::folder_in(&std::env::temp_dir())?;
    let folder = scratch.path().join(name);
    fs::create_dir(&folder)?;
    files.iter().try_for_each(|(file, text)| fs::write(folder.join(file), text))?;
    Ok(scratch)
}
