//! The child mode of the agent's executable, through which it runs everything that could block.
//!
//! The child starts a new session, registers itself in a note (`ProcessGroup`), and resets the signal mask and the
//! limits that it has inherited. It then either executes another program, or performs one of the built-in *tasks*
//! below, which may hang in the kernel. The name of a task doubles as its title in error messages.

mod paths;
mod sessions;
pub(crate) mod tasks;
mod unmount;
mod users;

use crate::host::group::ProcessGroup;
use crate::host::{kernel, mounts};
use nix::sys::signal::{SigSet, Signal};
use paths::{Missing, Resolved};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use tasks::{
    DEVICE, FAILED, FUTURE_MOUNTPOINT, HELD, HOLDERS, INSIDE, MOUNTPOINT, ONLY_ROOT_WRITES, PINNED, READ, SOURCE,
    UNMOUNT, USERS, WITH_SESSIONS, WRITE,
};

pub(crate) fn main(arguments: &[OsString]) -> ExitCode {
    let Err(error) = run(arguments) else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "{error}");
    ExitCode::from(FAILED)
}

#[expect(clippy::disallowed_methods, reason = "this process becomes the program, and the agent limits its time")]
fn run(arguments: &[OsString]) -> io::Result<()> {
    let [agent, note, scope, program, rest @ ..] = arguments else { return Err(io::ErrorKind::InvalidInput.into()) };
    ProcessGroup(note.into()).register(&scope.to_string_lossy())?;
    // If the agent has died since the fork, its successor may already have read the notes, and would not know of this
    // process. Checking after the registration closes that race.
    if *agent != *nix::unistd::getppid().to_string() {
        return Err(io::Error::other("the agent has ended"));
    }
    // Do not pass the agent's blocked signals, OOM protection and high limit of open files on to the program.
    SigSet::empty().thread_set_mask()?;
    let _ = fs::write("/proc/self/oom_score_adj", "0");
    kernel::limit_open_files(1024);
    if let Some(folder) = std::env::var_os(INSIDE) {
        paths::enter(Path::new(&folder))?;
    }
    if let Some(path) = std::env::var_os(PINNED) {
        paths::pin(Path::new(&path))?;
    }
    let words: Vec<&str> = rest.iter().filter_map(|word| word.to_str()).collect();
    let print = |text: &dyn std::fmt::Display| writeln!(io::stdout(), "{text}");
    match (program.to_str().unwrap_or_default(), &words[..]) {
        (MOUNTPOINT, [path]) => print(&mountpoint(path, Missing::Create)?),
        (FUTURE_MOUNTPOINT, [path]) => print(&mountpoint(path, Missing::Accept)?),
        (SOURCE, [path]) => print(&paths::resolve(Path::new(path), Missing::Refuse)?),
        (HOLDERS, [device, signal]) => {
            print(&users::holders(device.parse().map_err(io::Error::other)?, signal.parse().ok()))
        }
        (DEVICE, [path]) => mounts::block_device(path).map_or(Ok(()), |number| print(&number)),
        (HELD, [path]) => match File::options().read(true).custom_flags(libc::O_EXCL).open(path) {
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => print(&"held"),
            _ => Ok(()),
        },
        (READ, [folder, device @ ..]) => read(Path::new(folder), device.first().copied()),
        (UNMOUNT, [point, ""]) => unmount::plain(Path::new(point)),
        (UNMOUNT, [point, parent]) => unmount::without_propagation(Path::new(point), Path::new(parent)),
        (ONLY_ROOT_WRITES, [file]) => paths::ensure_only_root_writes(Path::new(file)),
        (WITH_SESSIONS, [program, rest @ ..]) => sessions::run(&ProcessGroup(note.into()), program, rest),
        (WRITE, [folder]) => write(Path::new(folder)),
        (USERS, [point, signal]) => print(&users::find(Path::new(point), signal.parse::<Signal>().ok())?),
        (name, _) => Err(io::Error::other(format!("cannot run {name}: {}", Command::new(program).args(rest).exec()))),
    }
}

fn mountpoint(path: &str, missing: Missing) -> io::Result<Resolved> {
    let found = paths::resolve(Path::new(path), missing)?;
    if found.is_exposed && found.path.exists() && !found.path.is_dir() {
        let text = format!("{} is no folder, and another user than root can replace it", found.path.display());
        return Err(io::Error::other(format!("{text}; mount a folder, or choose another place")));
    }
    Ok(found)
}

fn read(folder: &Path, device: Option<&str>) -> io::Result<()> {
    const BLOCK: usize = 4096;
    nix::sys::statvfs::statvfs(folder)?;
    // Accept two errors: a single file can be mounted too, and a server that denies root access has at least responded.
    match fs::read_dir(folder).and_then(|mut entries| entries.next().transpose()) {
        Err(error) if !matches!(error.kind(), io::ErrorKind::NotADirectory | io::ErrorKind::PermissionDenied) => {
            return Err(error);
        }
        _ => {}
    }
    // The directory may have come from the cache, so also read the device with direct I/O.
    let Some(device) = device else { return Ok(()) };
    let mut buffer = vec![0; 2 * BLOCK];
    let aligned = buffer.as_ptr().addr().wrapping_neg() % BLOCK;
    File::options().read(true).custom_flags(libc::O_DIRECT).open(device)?.read_exact(&mut buffer[aligned..][..BLOCK])
}

fn write(folder: &Path) -> io::Result<()> {
    use io::ErrorKind::{NotADirectory, PermissionDenied, QuotaExceeded, StorageFull};
    let path = folder.join(format!(".belay-write-test-{}-{}", belay_system::boot_id()?, std::process::id()));
    let written = File::create_new(&path).and_then(|mut file| {
        let written = file.write_all(b"test\n").and_then(|()| file.sync_all());
        drop(file);
        written.and(fs::remove_file(&path))
    });
    match written {
        // These errors show that the file system responds. A failover would not help, because they would occur on any
        // host.
        Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded | PermissionDenied | NotADirectory) => Ok(()),
        written => written,
    }
}
