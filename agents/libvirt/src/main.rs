//! The libvirt agent: the process through which the daemon talks to libvirt. There is one for each hypervisor.
//!
//! The daemon writes calls to the agent's stdin, one JSON object per line, and reads answers and events from its stdout
//! (`agents/PROTOCOL.md`). The agent is a separate process because libvirt can hang or crash, and because the libvirt
//! bindings are under the LGPL ([`native`]). It makes no decisions: it carries out calls and reports events. It exits
//! when its stdin is closed, and the domains keep running.
//!
//! ```text
//!   stdin ─► wire ─► dispatcher ─► calls ───────────┐     threads: one per call, and
//!                     │              │              ▼     deadlines, output, notices, link, watch, libvirt's events
//!                     │              └──► link ─► libvirt
//!                     ▼                    │         │ callbacks (native)
//!   stdout ◄─ output ◄── events ── domains ◄─────────┘
//!                                    ▲  registry (pure): one event for each thing that happened
//!                    pidfds ── watch ┘
//! ```
//!
//! The modules are layered, and each imports only from those after it: this file, [`calls`], [`link`], [`domains`],
//! [`local_state`], and then the small modules that they share, with [`threads`] and [`mod@log`] at the bottom.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod calls;
mod direct_read;
mod dispatcher;
mod domains;
mod emulators;
mod essential_files;
mod file_watch;
mod hardware;
mod image_access;
mod image_locks;
mod interrupted_starts;
mod left_images;
mod link;
mod lister;
mod live_xml;
mod local_state;
mod log;
mod lookup;
mod migration_deadline;
mod native;
mod network_disks;
mod open_images;
mod output;
mod paths;
mod qcow2;
mod reap;
mod registry;
mod same_storage;
mod sizes;
mod storage;
mod threads;
mod uplink;
mod watch;

use belay_agent_libvirt::emulator::embed_root;
use belay_agent_libvirt::wire::{Line, Lines};
use belay_proto::agent::{Fault, FaultKind};
use calls::Context;
use clap::Parser;
use dispatcher::CallDispatcher;
use domains::Domains;
use emulators::Emulators;
use left_images::writer::NoteWriter;
use link::ConnectionManager;
use lister::DomainLister;
use local_state::LocalStateFiles;
use log::log;
use output::Output;
use paths::StorageProber;
use reap::Reaper;
use std::io::BufReader;
use std::process::{ExitCode, exit};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

const AFTER_HELP: &str = "\
It is started by belayd, one for each hypervisor, and speaks JSON lines (agents/PROTOCOL.md):
  calls on stdin, answers and events on stdout, log messages on stderr.

To try it without changing anything:
  echo '{\"id\":1,\"deadline_ms\":5000,\"what\":\"list\"}' | belay-agent-libvirt --uri test:///default

Exit codes: 0 stdin ended (domains run on), 1 it could not start, 2 wrong arguments, 3 stdout was closed,
4 the embedded hypervisor could not start (its reason is on stderr and in the last event).";

/// Belay's agent for one libvirt hypervisor.
#[derive(Parser, Debug)]
#[command(name = "belay-agent-libvirt", version, about, after_help = AFTER_HELP)]
struct Options {
    /// The hypervisor: qemu:///system, or qemu:///embed?root=DIR for a private one inside this process
    #[arg(long, value_name = "URI")]
    uri: String,
    /// Reap the dead emulators of an embedded hypervisor at once, so that their domains can start again without delay
    #[arg(long)]
    reap: bool,
}

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|argument| argument == network_disks::ceph::CLIENT_ARGUMENT) {
        network_disks::ceph_client::run();
        native::ceph::exit_at_once();
    }
    let options = Options::parse();
    match run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// How long starts and lists may continue after the daemon has closed stdin.
const DRAIN: Duration = Duration::from_secs(3);

fn run(options: &Options) -> anyhow::Result<()> {
    // `Reaper::new` must run before the first other thread starts.
    let reaper = if options.reap { Some(Reaper::new()?) } else { None };
    log::start();
    let output = Output::start(std::io::stdout(), || {
        // If the daemon has exited, let the calls drain first. With an embedded hypervisor, exiting now would kill a
        // domain that is starting.
        thread::sleep(DRAIN + Duration::from_secs(1));
        exit(3)
    });
    output.hello(&options.uri);
    virt::error::clear_error_callback();
    native::start_event_loop()?;

    let waker = belay_system::Waker::new()?;
    let paths = StorageProber::default();
    let local_state = LocalStateFiles::start(&options.uri, paths.clone(), Arc::clone(&output));
    let domains = Arc::new(Domains::new(Emulators::of(&options.uri), local_state, Arc::clone(&output), waker));
    for domain in domains.scan_processes() {
        migration_deadline::set_if_pause_lasts(&domains.emulators, &domain.name);
    }
    watch::start(Arc::clone(&domains), reaper);
    let link = ConnectionManager::start(&options.uri, Arc::clone(&domains), Arc::clone(&output));
    storage::start(&domains, &link);
    image_access::start(&options.uri, &domains);
    let cannot_migrate = embed_root(&options.uri).map(|_| {
        "an embedded hypervisor cannot migrate: libvirt allows one in a process, and has no way to another; stop the \
         domain here and start it there"
    });
    let is_system = options.uri.starts_with("qemu:///system");
    let lister = DomainLister::default();
    let note_writer = NoteWriter::start(domains.emulators.clone());
    let context = Arc::new(Context {
        domains,
        link,
        lister,
        vitals: Default::default(),
        guest_models: Default::default(),
        bandwidths: Default::default(),
        cannot_migrate,
        is_system,
        paths,
        claim_paths: StorageProber::default(),
        note_paths: StorageProber::default(),
        note_writer,
        checked_images: Default::default(),
        image_locks: Default::default(),
        silent_storage: Default::default(),
    });
    let dispatcher = CallDispatcher::start(Arc::clone(&output));
    take_calls(&context, &dispatcher, &output)?;
    dispatcher.drain(DRAIN);
    output.flush(Duration::from_millis(500));
    Ok(())
}

fn take_calls(context: &Arc<Context>, dispatcher: &Arc<CallDispatcher>, output: &Output) -> anyhow::Result<()> {
    let mut lines = Lines::of(BufReader::new(std::io::stdin()));
    while let Some(line) = lines.next_line()? {
        match line {
            Line::Call(call) => {
                let context = Arc::clone(context);
                dispatcher.take(call, move |what, open_call| calls::carry_out(&context, what, open_call));
            }
            Line::Bad(Some(id), message) => output.answer(id, Err(Fault { kind: FaultKind::BadCall, message })),
            Line::Bad(None, message) => log!("warning: a line from the daemon was ignored: {message}"),
        }
        output.wait_for_room();
    }
    Ok(())
}
