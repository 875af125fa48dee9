//! Tiny guests that detect lost writes: each is a boot sector (`guest.S`) that increments a counter on its own disk.
//!
//! Each is a real QEMU process under software emulation, and uses about 1 % of a core.
//!
//! A guest's serial output goes to the shared directory. It shows how a VM got to where it runs: a migration adds no
//! boot, a clean restart adds `OFF` and a boot, and a kill only a boot. It also shows each write that the disk has
//! acknowledged, so the next boot reveals whether the disk still has all of them ([`crate::writes`]).

use crate::lab::{Lab, repository};
use crate::network::{self, Station};
use crate::thread::{BASE, LabThread};
use crate::writes::{self, Boot};
use crate::{Host, command, expect, linux, until};
use anyhow::{Context, Result};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The path of the shared storage on the hosts.
pub const SHARED: &str = "/srv/vm";

/// The program of each guest.
const SOURCE: &str = "tests/lab/src/guest.S";
/// The additional code of a guest on the guest network.
const DRIVERS: &str = "tests/lab/src/networked.S";

/// A disk of 64 MiB. The guest can fill it.
const DISK_BYTES: u64 = 64 << 20;

/// The timeout for assembling the program or creating a disk, which normally takes milliseconds.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

/// A guest for the lab.
#[derive(Clone, Copy, Debug)]
pub struct Guest {
    /// Its name.
    pub name: &'static str,
    /// Whether it switches itself off when the power button is pressed.
    pub obeys_acpi: bool,
    /// Whether it is the Linux guest of [`crate::linux`].
    pub linux: bool,
    /// Whether it is on the guest network.
    pub networked: bool,
    /// Further attributes of its `<vm>`.
    pub attributes: &'static str,
}

impl Guest {
    /// A guest that obeys ACPI, without further attributes.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { name, obeys_acpi: true, linux: false, networked: false, attributes: "" }
    }

    /// A Linux guest with UEFI, a TPM and the guest agent.
    #[must_use]
    pub const fn linux(name: &'static str) -> Self {
        Self { linux: true, ..Self::new(name) }
    }

    /// The same guest with a card on the guests' [`network`], a balloon that reports statistics, and a screen.
    #[must_use]
    pub const fn networked(self) -> Self {
        Self { networked: true, ..self }
    }
}

impl Lab {
    /// Writes a guest's disk and definition to the shared storage.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn add_guest(&self, guest: Guest, number: usize) -> Result<()> {
        let station = guest.networked.then(|| Station::new(number, guest.linux)).transpose()?;
        expect::new_record(guest.name);
        self.thread().ask(move |machines| {
            machines.switch.guests.extend(station.map(|station| (guest.name.to_owned(), station)));
            make(guest, number, station)
        })
    }

    /// Replaces a guest's image by a raw disk with this `<source>`, to which the image has been copied.
    pub(crate) fn use_network_disk(&self, guest: &str, source: &str) -> Result<()> {
        let file = self.thread().path(format!("shared/{guest}.xml"));
        let text = fs::read_to_string(&file)?
            .replace("<disk type='file'", "<disk type='network'")
            .replace("type='qcow2'", "type='raw' cache='none'")
            .replace(&format!("<source file='{SHARED}/{guest}.qcow2'/>"), source);
        fs::write(&file, text)?;
        Ok(fs::remove_file(file.with_extension("qcow2"))?)
    }

    /// Whether a guest has booted more than `boots` times, and its disk has acknowledged a write since.
    #[must_use]
    pub fn writes_after(&self, guest: &str, boots: usize) -> bool {
        // This does not wait for the lab's thread, which may be busy with a power switch.
        let output = fs::read_to_string(self.thread().path(format!("shared/{guest}.serial"))).unwrap_or_default();
        writes::read(&output).iter().skip(boots).any(|boot| boot.writes > 0)
    }

    /// Waits until the disk of a guest has acknowledged two more writes.
    ///
    /// # Errors
    /// When that takes longer than `limit`.
    pub fn wait_for_writes(&self, guest: &str, limit: Duration) -> Result<()> {
        let written = || self.history(guest).ok()?.last().map(|boot| boot.counter + boot.writes);
        let before = written().unwrap_or(0);
        until(&format!("{guest} writes to its disk"), limit, || written().filter(|&now| now > before + 1)).map(drop)
    }

    /// Makes a guest on `host` rewrite 24 MiB of its memory each second, so that a slow migration never ends. Waits until
    /// it has done that once, because a migration hardly sends the pages that are still empty.
    ///
    /// # Errors
    /// When the guest does not run there, or a wait takes longer than `limit`.
    pub fn make_busy(&self, host: &Host, guest: &str, limit: Duration) -> Result<()> {
        // A guest that still boots would lose the key.
        self.wait_for_writes(guest, limit)?;
        // The first key fills the memory before the guest's next write. The second acts only after that write.
        host.must(&format!("virsh send-key {guest} KEY_M && virsh send-key {guest} KEY_B"))?;
        self.wait_for_writes(guest, limit)
    }

    /// Calls `cause`, and waits until each of these guests has booted and written since.
    ///
    /// # Errors
    /// When `cause` fails, or the wait takes longer than `limit`.
    pub fn boot_after<T>(&self, guests: &[&str], limit: Duration, cause: impl FnOnce() -> Result<T>) -> Result<()> {
        let before: Vec<usize> = guests.iter().map(|guest| self.boots(guest)).collect::<Result<_>>()?;
        cause()?;
        let are_back = || guests.iter().zip(&before).all(|(guest, &boots)| self.writes_after(guest, boots));
        until(&format!("another boot of {}", guests.join(", ")), limit, || are_back().then_some(())).map(drop)
    }

    /// The boots of a guest so far, in order.
    ///
    /// # Errors
    /// When its serial output cannot be read.
    pub fn history(&self, guest: &str) -> Result<Vec<Boot>> {
        history(self.thread(), guest)
    }

    /// How often a guest has booted.
    ///
    /// # Errors
    /// When its serial output cannot be read.
    pub fn boots(&self, guest: &str) -> Result<usize> {
        Ok(self.history(guest)?.len())
    }

    /// How often a guest has switched itself off.
    ///
    /// # Errors
    /// When its serial output cannot be read.
    pub fn shutdowns(&self, guest: &str) -> Result<usize> {
        Ok(self.history(guest)?.iter().filter(|boot| boot.shut_down).count())
    }

    /// Forgets all boots of a guest, after a test has given it an older disk on purpose.
    ///
    /// # Errors
    /// When its serial output cannot be emptied.
    pub fn forget_writes(&self, guest: &str) -> Result<()> {
        expect::new_record(guest);
        let file = format!("{BASE}/shared/{guest}.serial");
        self.thread().ask(move |_| fs::write(&file, "").context(file))
    }

    /// The lost or foreign writes of all guests, including those that are gone. The lab checks this itself when it is
    /// dropped.
    ///
    /// # Errors
    /// When the shared directory cannot be read.
    pub fn lost_writes(&self) -> Result<Vec<String>> {
        Ok(histories(self.thread())?.iter().flat_map(|(guest, boots)| writes::faults(guest, boots)).collect())
    }
}

fn history(thread: &LabThread, guest: &str) -> Result<Vec<Boot>> {
    let file = format!("{BASE}/shared/{guest}.serial");
    thread.ask(move |_| match fs::read_to_string(&file) {
        Ok(output) => Ok(writes::read(&output)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error).context(file),
    })
}

/// The boots of all guests, including those that are gone.
pub(crate) fn histories(thread: &LabThread) -> Result<Vec<(String, Vec<Boot>)>> {
    let names = thread.ask(|_| {
        let files = fs::read_dir(format!("{BASE}/shared"))?;
        let name = |file: fs::DirEntry| Some(file.file_name().to_str()?.strip_suffix(".serial")?.to_owned());
        Ok(files.flatten().filter_map(name).collect::<Vec<_>>())
    })?;
    names.into_iter().map(|name| history(thread, &name).map(|boots| (name, boots))).collect()
}

/// How long ago a guest last wrote to its serial port, or `None` if it never has.
pub(crate) fn silence(thread: &LabThread, guest: &str) -> Option<Duration> {
    let written = fs::metadata(thread.path(format!("shared/{guest}.serial"))).ok()?.modified().ok()?;
    Some(written.elapsed().unwrap_or_default())
}

impl Host {
    /// The counter in a guest's image, also while the guest runs.
    ///
    /// # Errors
    /// When the host cannot read the image.
    pub fn counter(&self, image: &str) -> Result<u32> {
        let said = self.must(&format!("qemu-io -U -r -c 'read -v 512 4' {image}"))?;
        // `00000200:  1f 00 00 00`, the lowest byte first.
        let bytes = said.split_whitespace().skip(1).map_while(|word| u8::from_str_radix(word, 16).ok());
        let bytes: Vec<u8> = bytes.take(4).collect();
        Ok(u32::from_le_bytes(bytes.try_into().ok().with_context(|| format!("no counter in {image}: {said}"))?))
    }
}

/// Writes a guest's disk and definition to the shared storage. It must run in the lab's thread.
fn make(guest: Guest, number: usize, station: Option<Station>) -> Result<()> {
    let (name, shared) = (guest.name, format!("{BASE}/shared"));
    // An earlier scene may have had a guest of this name, with another disk.
    match fs::remove_file(format!("{shared}/{name}.serial")) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let disk = tempfile::NamedTempFile::new()?;
    let text = if guest.linux {
        disk.as_file().set_len(DISK_BYTES)?;
        linux::prepare(disk.path())?;
        linux::definition(name, number, station)
    } else {
        assemble(disk.path(), guest)?;
        disk.as_file().set_len(DISK_BYTES)?;
        definition(name, number, station)
    };
    let mut convert = Command::new("qemu-img");
    convert.args(["convert", "-f", "raw", "-O", "qcow2"]).arg(disk.path()).arg(format!("{shared}/{name}.qcow2"));
    command::must(&mut convert, LIMIT)?;
    fs::write(format!("{shared}/{name}.xml"), text)?;
    Ok(())
}

fn assemble(sector: &Path, guest: Guest) -> Result<()> {
    let object = tempfile::NamedTempFile::new()?;
    let mut assembler = Command::new("as");
    assembler.arg("--32").args(if guest.obeys_acpi { &[][..] } else { &["--defsym", "DEAF=1"] });
    assembler.args(guest.networked.then(|| repository().join(DRIVERS)));
    command::must(assembler.arg("-o").arg(object.path()).arg(repository().join(SOURCE)), LIMIT)?;
    let mut linker = Command::new("ld");
    linker.args(["-m", "elf_i386", "-Ttext", "0x7c00", "--oformat", "binary", "-o"]).arg(sector).arg(object.path());
    command::must(&mut linker, LIMIT).map(drop)
}

fn definition(name: &str, number: usize, station: Option<Station>) -> String {
    let devices = network::devices(station);
    format!(
        "<domain type='qemu'>\n  <name>{name}</name>\n  <uuid>be1a0000-0000-4000-8000-{number:012x}</uuid>\n  \
         <memory unit='MiB'>32</memory>\n  <vcpu>1</vcpu>\n  \
         <os><type arch='x86_64' machine='pc'>hvm</type><boot dev='hd'/></os>\n  \
         <features><acpi/></features>\n  \
         <on_poweroff>destroy</on_poweroff>\n  <on_reboot>restart</on_reboot>\n  <on_crash>destroy</on_crash>\n  \
         <devices>\n    <emulator>/usr/bin/qemu-system-x86_64</emulator>\n    \
         <disk type='file' device='disk'>\n      <driver name='qemu' type='qcow2'/>\n      \
         <source file='{SHARED}/{name}.qcow2'/>\n      <target dev='vda' bus='virtio'/>\n    </disk>\n    \
         <serial type='file'><source path='{SHARED}/{name}.serial' append='on'/></serial>\n    \
         <controller type='usb' model='none'/>\n    {devices}\n    <audio id='1' type='none'/>\n  \
         </devices>\n</domain>\n"
    )
}
