//! `belay write-manual`: writes the manual pages of all commands from their `--help` texts, for `make install`.

use crate::shared::client::describe;
use crate::shared::console::{Console, Failure};
use clap::{Args, Command};
use std::io;
use std::path::{Path, PathBuf};

/// Write the manual pages, for make install
#[derive(Debug, Args)]
#[command(hide = true)]
pub(super) struct WriteManual {
    /// The folder
    folder: PathBuf,
}

pub(super) fn run(belay: Command, WriteManual { folder }: &WriteManual, console: &mut Console) -> Result<u8, Failure> {
    let mut command = belay.disable_help_subcommand(true);
    command.build();
    let failed = |error| Failure::new(1, format!("belay: cannot write to {}: {}", folder.display(), describe(&error)));
    let pages = write_pages(&command, folder).map_err(failed)?;
    console.print(&format!("{pages} pages are written to {}\n", folder.display()))?;
    Ok(0)
}

/// Writes the pages of a command and its subcommands, and returns their number.
fn write_pages(command: &Command, folder: &Path) -> io::Result<usize> {
    let page = clap_mangen::Man::new(command.clone()).manual("Belay");
    let mut text = Vec::new();
    page.render(&mut text)?;
    // The texts after the options contain explanations and examples.
    let text = String::from_utf8_lossy(&text).replace("\n.SH EXTRA\n", "\n.SH NOTES\n");
    std::fs::write(folder.join(page.get_filename()), text)?;
    let shown = command.get_subcommands().filter(|command| !command.is_hide_set());
    shown.map(|command| write_pages(command, folder)).try_fold(1, |sum, pages| Ok(sum + pages?))
}
