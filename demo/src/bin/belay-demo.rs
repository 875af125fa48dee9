//! Runs three hosts with real VMs on this machine and shows their failover: `make demo`.

use anyhow::{Context, Result, bail};
use belay_demo::host::CUT_LIMIT;
use belay_demo::layout::Run;
use belay_demo::power::PowerSupply;
use belay_demo::reaper::Reaper;
use belay_demo::report::Report;
use belay_demo::sampler::Sampler;
use belay_demo::screen::{Screen, say};
use belay_demo::steps::{self, Demo};
use belay_demo::{console, process, shared_files};
use belayd::ring::local::start_sequencer;
use clap::Parser;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{SigSet, Signal};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Start three hosts on this machine, each with a real belayd and real QEMU VMs, cause faults, and show how the cluster
/// reacts.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// End after the last step, and succeed only if all steps succeeded.
    #[arg(long)]
    once: bool,
    /// How long a daemon may be silent before the others fence its host. A busy machine needs more than belayd's default.
    #[arg(long, default_value_t = 1)]
    token_seconds: u64,
    /// The directory for the report and the daemons' logs.
    #[arg(long, default_value = "target/demo")]
    out: PathBuf,
    /// The built page of the console.
    #[arg(long, default_value = "console/dist")]
    console: PathBuf,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match play(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nbelay-demo: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn play(arguments: &Arguments) -> Result<()> {
    // This must run before the first thread starts, so that all threads leave these signals to the one that waits for
    // them.
    let signals: SigSet = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP].into_iter().collect();
    signals.thread_block()?;
    fs::create_dir_all(&arguments.out).with_context(|| format!("cannot create {}", arguments.out.display()))?;
    let out = arguments.out.canonicalize()?;
    let _only_one = only_one(&out)?;
    clear_leftovers(&out)?;

    let folder = tempfile::Builder::new().prefix("belay-demo-").rand_bytes(6).tempdir()?.keep();
    let run = Run::at(&folder)?;
    std::os::unix::fs::symlink(&run.dir, out.join("run"))?;
    let programs = std::env::current_exe()?.parent().context("no folder")?.to_owned();
    introduce(&run);
    let reaper = Reaper::start()?;
    shared_files::build(&run, &programs, &out.join("libvirt-cache"), &reaper)?;
    for host in run.hosts() {
        fs::write(host.options(), format!("--ring-token={}s\n", arguments.token_seconds))?;
    }
    // The sequencer is not part of a host, as a network is not, so that each host can fail alone.
    start_sequencer(&run.ring(), Duration::from_secs(arguments.token_seconds))?;
    let supply = PowerSupply::new(&run, &programs, &reaper)?;
    let sampler = Sampler::start(&run, &shared_files::VMS)?;
    let cleanup = Arc::new(Cleanup { out, run: run.clone(), supply: supply.clone(), done: Mutex::new(false) });
    end_on_signal(&cleanup, signals)?;

    let mut demo = Demo { run: run.clone(), screen: Screen::new(), reaper, supply, sampler, report: Report::default() };
    let told = steps::run_all(&mut demo);
    fs::write(cleanup.out.join("report.json"), serde_json::to_vec_pretty(&demo.report)?)?;
    if told.is_err() {
        run.print_last_log_lines(25);
    } else {
        conclude(&demo, &cleanup.out);
        if !arguments.once {
            wait_for_the_end(&run, &arguments.console);
        }
    }
    drop(demo);
    let cleared = cleanup.run_cleanup();
    told.and(cleared)
}

/// What the demo must end and remove.
struct Cleanup {
    out: PathBuf,
    run: Run,
    supply: PowerSupply,
    done: Mutex<bool>,
}

impl Cleanup {
    /// Switches the hosts off, keeps their logs and removes the rest. A second caller waits for the first.
    fn run_cleanup(&self) -> Result<()> {
        let mut done = self.done.lock().unwrap_or_else(PoisonError::into_inner);
        if *done {
            return Ok(());
        }
        self.supply.shut_down()?;
        process::kill_below(&self.run.dir, CUT_LIMIT)?;
        for host in self.run.hosts() {
            // A host that never booted has no log.
            let _ = fs::copy(host.log(), self.out.join(format!("{}.log", host.name)));
        }
        fs::remove_dir_all(&self.run.dir)?;
        fs::remove_file(self.out.join("run"))?;
        *done = true;
        Ok(())
    }
}

fn end_on_signal(cleanup: &Arc<Cleanup>, signals: SigSet) -> Result<()> {
    let cleanup = Arc::clone(cleanup);
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        let signal = signals.wait();
        say("\nSwitching the three hosts off and cleaning up.");
        let cleared = cleanup.run_cleanup();
        if let Err(error) = &cleared {
            eprintln!("belay-demo: {error:#}");
        }
        // Ctrl-C is the normal end of the demo. Another signal means a failure.
        let code = i32::from(cleared.is_err() || signal != Ok(Signal::SIGINT));
        std::process::exit(code);
    })?;
    Ok(())
}

/// Two demos of one checkout would remove each other's files as leftovers.
fn only_one(out: &Path) -> Result<Flock<File>> {
    let lock = File::create(out.join("lock"))?;
    Flock::lock(lock, FlockArg::LockExclusiveNonblock).map_err(|(_, _)| {
        anyhow::anyhow!("a demo of this checkout is running already ({}): end it with Ctrl-C first", out.display())
    })
}

/// Ends the processes and removes the files of a demo that was killed.
fn clear_leftovers(out: &Path) -> Result<()> {
    let link = out.join("run");
    let Ok(old) = fs::read_link(&link) else { return Ok(()) };
    let name = old.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    if !old.is_absolute() || !name.starts_with("belay-demo-") {
        bail!("{} does not point to a demo's folder: remove it", link.display());
    }
    let killed = process::kill_below(&old, CUT_LIMIT)?;
    match fs::remove_dir_all(&old) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("cannot remove {}", old.display()));
        }
        _ => {}
    }
    fs::remove_file(&link)?;
    say(&format!("An earlier demo did not end properly: its files were removed, and {killed} processes ended.\n"));
    Ok(())
}

fn introduce(run: &Run) {
    say("Belay keeps virtual machines running on a cluster of hosts. This demo runs three hosts on");
    say("this machine. Each runs a real belayd and real QEMU virtual machines, and has a power");
    say("switch that the others can use. The demo then causes faults and shows the reaction.");
    say(&format!("\nAll files of this run are in {}.", run.dir.display()));
}

fn conclude(demo: &Demo, out: &Path) {
    say(&format!("\n{}. Measurements on this machine\n", demo.report.steps.len() + 1));
    for line in demo.report.table().lines() {
        say(&format!("   {line}"));
    }
    let looks = demo.report.samples;
    say(&format!("\n   The times come from the process table (read {looks} times) and the cluster's status;"));
    say(&format!("   the numbers are in {}.", out.join("report.json").display()));
}

fn wait_for_the_end(run: &Run, page: &Path) {
    let (bin, socket, hung) = (run.bin(), run.host(1).socket(), run.host(3).socket());
    say("\nThe cluster keeps running until you press Ctrl-C. To try it yourself, in another terminal:\n");
    say(&format!("   export PATH={}:$PATH BELAY_SOCKET={}\n", bin.display(), socket.display()));
    say("   clustat -i 1                                hosts and VMs, every second");
    say("   belay events --follow                       all events, and why they happened");
    say("   pkill -9 -f guest=web1,                     kill a VM: Belay restarts it");
    say("   clusvcadm -r vm:web2 -m node3               move a VM");
    say("   clusvcadm -d vm:db1; clusvcadm -e vm:db1    stop a VM for good, and start it again");
    say(&format!("   pkill -STOP -f {}", hung.display()));
    say("                                               let a host hang: the others fence it, and it boots again");
    show_consoles(run, page);
    loop {
        std::thread::park();
    }
}

fn show_consoles(run: &Run, page: &Path) {
    let server = if page.exists() { console::server() } else { None };
    let Some(server) = server else {
        say("\nFor the console in a browser, install Cockpit and start the demo again: apt-get install cockpit");
        return;
    };
    say("\nThe console of each host, for a browser on this machine:\n");
    for host in run.hosts() {
        match console::start(server, page, run, &host) {
            Ok(address) => say(&format!("   {}  {address}", host.name)),
            Err(error) => say(&format!("   {}  {error:#}", host.name)),
        }
    }
}
