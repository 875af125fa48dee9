//! `belay install`: completes a `cargo install`, which installs only the programs.
//!
//! `make install` and the packages get their files from the same list, through the hidden command
//! `belay install-build`.

mod checks;
mod file;
mod layout;
mod list;
mod record;
mod system;

use crate::shared::console::{Console, Failure, declines};
use crate::shared::paths::cluster_conf;
use clap::Args;
use layout::Layout;
use list::ManualPages;
use record::{Manifest, Unrecorded};
use std::path::{Path, PathBuf};

/// Install Belay on this host after cargo install, or remove it
#[derive(Debug, Args)]
#[command(after_help = "\
The command copies Belay's four programs from its own directory to /usr/local,
and adds the systemd units, the libvirt hook, the group belay and the man pages.
It does not start anything. You do not need it if you install Belay from a
package.

To upgrade, run it again after the next `cargo install`. It then restarts
belayd, while VMs and services keep running.

Examples:
  sudo ~/.cargo/bin/belay install
  belay install --remove")]
pub(super) struct Install {
    /// Stop belayd and delete the installed files. The configuration and the state are kept, and VMs keep running
    /// without supervision
    #[arg(long)]
    remove: bool,
    /// Do not ask for confirmation before removing Belay from a host that is in a cluster
    #[arg(long, short, requires = "remove")]
    yes: bool,
}

/// Install this build with the documents of its source tree, for make install
#[derive(Debug, Args)]
#[command(hide = true)]
pub(super) struct InstallBuild {
    /// The source tree
    source: PathBuf,
    /// Variables of packaging/install.mk
    #[arg(value_name = "NAME=VALUE")]
    variables: Vec<String>,
}

pub(super) fn run(options: &Install, manual: ManualPages, console: &mut Console) -> Result<u8, Failure> {
    if !nix::unistd::geteuid().is_root() {
        let program = own_folder()?.join("belay");
        let again = format!(
            "sudo {} install{}",
            belay_proto::text::word(&program.to_string_lossy()),
            if options.remove { " --remove" } else { "" }
        );
        return Err(Failure::of(format!("only root can do this; run: {again}")));
    }
    let layout = Layout::with(&[]);
    if options.remove { remove(&layout, options.yes, console) } else { install(&layout, manual, console) }
}

fn install(layout: &Layout, manual: ManualPages, console: &mut Console) -> Result<u8, Failure> {
    let programs = own_folder()?;
    checks::before_installation(&programs, layout.words("INSTALLED"))?;
    let record = Manifest::read(layout.path(list::RECORD))?;
    // The `make install` of earlier versions kept no record. If the unit exists without one, the other files in the way
    // are Belay's too, and may be replaced.
    let is_from_make = record.is_empty() && layout.path("UNITDIR/belayd.service").exists();
    let unrecorded = if is_from_make { Unrecorded::Replace } else { Unrecorded::Refuse };
    report_kept(&record.install(&list::product(layout, &programs, manual), unrecorded)?, console);
    system::load_files(layout, console)?;
    system::load_selinux_module(&layout.path("SELINUXDIR/belay.cil"), console);
    let restarted = system::restart_daemons()?;
    console.print(&format!(
        "Belay {} is installed in /usr/local, without the web console and the manual (docs/ in the source).\n{}\n",
        env!("CARGO_PKG_VERSION"),
        if restarted { "belayd was restarted. VMs and services kept running." } else { next_step() }
    ))?;
    Ok(0)
}

fn remove(layout: &Layout, yes: bool, console: &mut Console) -> Result<u8, Failure> {
    let record = Manifest::read(layout.path(list::RECORD))?;
    checks::before_removal(!record.is_empty())?;
    if record.is_empty() {
        console.print("There is nothing to remove: belay install has written no files on this host.\n")?;
        return Ok(0);
    }
    let question = "This host is in a cluster. Its VMs and services will keep running without supervision, and libvirt will no \
                    longer refuse to start a second copy here. To move them away first, run belay leave. Remove Belay anyway?";
    if cluster_conf().exists() && declines(yes, question, console)? {
        return Ok(1);
    }
    system::stop_daemons()?;
    system::remove_hook_files()?;
    report_kept(&record.remove()?, console);
    system::unload_files(console)?;
    console.print(
        "Belay is removed. The configuration in /etc, the state in /var/lib/belay and the group belay were kept.\n",
    )?;
    Ok(0)
}

/// Installs for `make install`. It skips the checks of `belay install`, because it is also used to populate images and
/// the staging directories of packages.
pub(super) fn run_for_make(options: &InstallBuild, manual: ManualPages, console: &mut Console) -> Result<u8, Failure> {
    let layout = Layout::with(&options.variables);
    let mut files = list::product(&layout, &own_folder()?, manual);
    files.extend(list::from_source_tree(&layout, &options.source)?);
    if layout.is_staged() {
        files.iter().try_for_each(file::File::stage)?;
        return Ok(0);
    }
    report_kept(&Manifest::read(layout.path(list::RECORD))?.install(&files, Unrecorded::Replace)?, console);
    if system::has_systemd() {
        system::load_files(&layout, console)?;
        console.print(&format!("Belay is installed.\n{}\n", next_step()))?;
    }
    Ok(0)
}

fn next_step() -> &'static str {
    if cluster_conf().exists() {
        "To run this version:  systemctl enable belayd && systemctl restart belayd"
    } else {
        "To create a cluster:  belay init\nTo join one:  belay join ADDRESS"
    }
}

fn report_kept(files: &[PathBuf], console: &mut Console) {
    for file in files {
        console.print_error(&format!("{} was left as it is, because it has local changes.", file.display()));
    }
}

fn own_folder() -> Result<PathBuf, Failure> {
    let program =
        std::env::current_exe().map_err(|error| Failure::cannot("find the directory of this program", &error))?;
    Ok(program.parent().unwrap_or(Path::new("/")).to_owned())
}
