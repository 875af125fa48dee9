//! `belay top`: a full-screen live view of the cluster, with keys for common actions.
//!
//! Background threads send [`Event`]s: one for the keyboard, one for the daemon's feed, and one for each running
//! command. [`View`] changes only in response to events, and [`draw`] renders it.

mod draw;
mod feed;
#[cfg(test)]
mod tests;
mod view;

use crate::shared::console::{Console, Failure};
use crate::shared::daemon::connect;
use clap::Args;
use nix::sys::signal::{SigSet, Signal};
use ratatui::crossterm::event;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;
use view::{Effect, Event, View};

/// How often the screen is drawn without an event, because it shows ages.
const REDRAW: Duration = Duration::from_secs(1);

/// Watch and control the cluster in a full-screen view
#[derive(Debug, Args)]
#[command(after_help = "\
The available keys are shown on the screen. Before an action such as a
migration, `belay top` shows the equivalent command with its simulated effects,
and asks for confirmation. Freezing and unfreezing (z) take effect at once.

Press m to live-migrate the selected VM, or to relocate the selected service.
Press c to start those resources of a service that stayed stopped after a
failure.

Example:
  belay top")]
pub(super) struct Top;

/// Runs a command line of `belay` in this process.
pub(super) trait CommandRunner:
    Fn(&[OsString], &mut Console) -> Result<u8, Failure> + Copy + Send + 'static
{
}

impl<F: Fn(&[OsString], &mut Console) -> Result<u8, Failure> + Copy + Send + 'static> CommandRunner for F {}

pub(super) fn run(socket: &Path, belay: impl CommandRunner, console: &mut Console) -> Result<u8, Failure> {
    if !console.terminal || console.json.is_some() {
        let text = "top needs a terminal; in scripts, use: belay status --json, or belay events --follow --json";
        return Err(Failure::with_status(2, text));
    }
    // Connect before taking over the terminal. Without a daemon, the error is more useful than an empty screen.
    let (_, status) = connect(socket)?;
    let mut view = View::new(status, (console.now)());
    let (sender, events) = mpsc::channel();
    // This blocks the signals, so it must precede the start of the other threads, which inherit the signal mask.
    quit_on_signals(sender.clone())?;
    let mut terminal = ratatui::try_init()?;
    read_keys(sender.clone());
    feed::start(socket.to_owned(), sender.clone());
    let start_command = |command| spawn_command(belay, command, socket.to_owned(), sender.clone(), console);
    let ended = event_loop(&mut view, &mut terminal, &events, start_command, console);
    ratatui::try_restore()?;
    ended.map(|()| 0)
}

fn event_loop(
    view: &mut View,
    terminal: &mut ratatui::DefaultTerminal,
    events: &Receiver<Event>,
    start_command: impl Fn(Vec<String>),
    console: &Console,
) -> Result<(), Failure> {
    loop {
        let now = (console.now)();
        terminal.draw(|frame| draw::screen(frame, view, now, &console.zone))?;
        for event in events.recv_timeout(REDRAW).into_iter().chain(events.try_iter()) {
            match view.apply(event, (console.now)()) {
                Effect::None => {}
                Effect::Quit => return Ok(()),
                Effect::Run(command) => start_command(command),
            }
        }
    }
}

/// Turns termination signals into a `Quit` event, so that the terminal is restored before the program exits.
fn quit_on_signals(sender: Sender<Event>) -> Result<(), Failure> {
    let signals: SigSet = [Signal::SIGTERM, Signal::SIGHUP, Signal::SIGINT].into_iter().collect();
    signals.thread_block().map_err(io::Error::from)?;
    thread::spawn(move || {
        let _ = signals.wait();
        sender.send(Event::Quit)
    });
    Ok(())
}

fn read_keys(sender: Sender<Event>) {
    thread::spawn(move || {
        loop {
            let event = match event::read() {
                Ok(event::Event::Key(key)) if key.is_press() => Event::Key(key),
                Ok(_) => Event::Redraw,
                // The terminal is gone.
                Err(_) => Event::Quit,
            };
            if sender.send(event).is_err() {
                return;
            }
        }
    });
}

/// Runs a command line of `belay` on a new thread, and sends what it prints to the view.
fn spawn_command(
    belay: impl CommandRunner,
    command: Vec<String>,
    socket: PathBuf,
    sender: Sender<Event>,
    console: &Console,
) {
    let (zone, now) = (console.zone.clone(), console.now);
    thread::spawn(move || {
        let output = || Box::new(Output { command: command.clone(), sender: sender.clone() });
        // Commands print their progress only if standard error is a terminal, so claim that it is one.
        let mut console =
            Console { out: output(), err: output(), stderr_is_terminal: true, ..Console::silent(zone, now) };
        let words = ["belay".into(), "--socket".into(), socket.into_os_string()];
        let words: Vec<_> = words.into_iter().chain(command.iter().map(Into::into)).collect();
        let result = belay(&words, &mut console);
        console.finish(result);
    });
}

/// Sends the output of a command to the view.
struct Output {
    command: Vec<String>,
    sender: Sender<Event>,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes).into_owned();
        let _ = self.sender.send(Event::Output { command: self.command.clone(), text });
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
