//! Runs `virsh` against the host on which a VM runs. Another host is reached through the URI that migrations use.

use crate::shared::config::findings::valid;
use crate::shared::config::versions::text_in_force;
use crate::shared::console::{Console, Failure, plain};
use crate::shared::daemon::{connect_and_warn, named_service};
use crate::shared::names::service;
use crate::shared::virsh::Libvirt;
use base64ct::{Base64, Encoding};
use belay_config::corosync;
use belay_config::definition::{portable, portable_running};
use belay_proto::agent::DomainDefinition;
use belay_proto::control::Status;
use belay_proto::{NodeId, ServiceName};
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::Serialize;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// The guest chooses the size of its screen. A 4K screen has 24 MiB even without compression.
const PICTURE_MAX_MIB: u64 = 32;

/// Runs `virsh` for this host's libvirt, with this text on its standard input.
pub(super) fn virsh_here(words: &[&str], input: String) -> Result<String, Failure> {
    Libvirt::here().run(words, |program| program.input(input))
}

/// A domain, and the libvirt that runs it.
pub(super) struct Domain {
    name: String,
    address: String,
    libvirt: Libvirt,
}

/// The host on which a VM runs that Belay does not protect.
pub(super) fn host_of_unmanaged(status: &Status, name: &str) -> Result<Option<NodeId>, Failure> {
    let hosts = status.members.iter().filter(|host| host.unmanaged_vms.iter().any(|vm| vm.name == name));
    match hosts.collect::<Vec<_>>()[..] {
        [one, other, ..] => {
            Err(Failure::of(format!("{} and {} both run a VM called {name}; shut one down", one.name, other.name)))
        }
        ref hosts => Ok(hosts.first().map(|host| host.id)),
    }
}

impl Domain {
    pub(super) fn on(host: NodeId, vm: &ServiceName, socket: &Path, status: &Status) -> Result<Self, Failure> {
        let config = valid("cluster.conf", &text_in_force(socket)?)?;
        let libvirt = Libvirt::of(host, config.services.get(vm).and_then(|service| service.kind.vm()), &config, status);
        let address = config.nodes.get(&host).map_or(libvirt.host.as_str(), corosync::address).to_owned();
        Ok(Self { name: vm.name().to_owned(), address, libvirt })
    }

    fn virsh(&self, words: &[&str]) -> Result<String, Failure> {
        self.libvirt.ask(words)
    }

    /// The domain of a VM that is running, whether Belay protects it or not.
    fn running(vm: &ServiceName, socket: &Path, console: &mut Console) -> Result<Self, Failure> {
        let (_, status) = connect_and_warn(socket, console)?;
        let host = match host_of_unmanaged(&status, vm.name())? {
            Some(host) => host,
            None => service(&status, &named_service(&status, vm.as_str())?)
                .and_then(|it| it.owner)
                .ok_or_else(|| Failure::of(format!("{vm} is not running; see: belay status")))?,
        };
        Self::on(host, vm, socket, &status)
    }

    /// The UUID of the domain, if it is running. Commands use it because virsh would take a name such as `101` for the
    /// id of another domain.
    fn find(&self) -> Result<Option<String>, Failure> {
        let list = self.virsh(&["list", "--uuid", "--name"])?;
        // A name may end with blanks, and virsh may pad it with more, so the list only shows the candidates.
        for (uuid, name) in list.lines().filter_map(|line| line.split_once(' ')) {
            if name.trim() == self.name.trim() && self.virsh(&["domname", uuid])?.trim_end_matches('\n') == self.name {
                return Ok(Some(uuid.to_owned()));
            }
        }
        Ok(None)
    }

    fn uuid(&self) -> Result<String, Failure> {
        self.find()?.ok_or_else(|| Failure::of(format!("{} is no longer running on {}", self.name, self.libvirt.host)))
    }

    pub(super) fn ensure_reachable(&self) -> Result<(), Failure> {
        self.find().map(drop)
    }

    /// Kills the domain, unless it has exited by itself. Finding it can take seconds, in which it may be started
    /// again, so `is_still_wanted` is asked at the last moment.
    pub(super) fn destroy(&self, is_still_wanted: impl FnOnce() -> bool) -> Result<(), Failure> {
        let Some(uuid) = self.find()? else { return Ok(()) };
        if !is_still_wanted() {
            return Ok(());
        }
        match self.virsh(&["destroy", &uuid]) {
            Err(failure) if self.find()?.is_some() => Err(failure),
            _ => Ok(()),
        }
    }

    /// The bytes of a picture of its first screen.
    fn screenshot(&self) -> Result<Vec<u8>, Failure> {
        let uuid = self.uuid()?;
        let definition = self.virsh(&["dumpxml", &uuid])?;
        // For each picture, libvirt writes the domain's AppArmor profile anew, without the files of a running job.
        if self.has_job(&uuid)? || definition.contains("<mirror ") {
            return Err(Failure::of(format!(
                "{} is being backed up, copied or migrated, which a screenshot could disturb; try again afterwards",
                self.name
            )));
        }
        if !definition.contains("<video>") {
            return Err(Failure::of(format!(
                "{} has no screen, because it has no video device; use its serial console",
                self.name
            )));
        }
        let cannot = |error| Failure::cannot("hold the picture in memory", &error);
        // virsh writes only to a file. A memfd needs no cleanup, and no other user can open it.
        let mut file = File::from(memfd_create("screen", MFdFlags::MFD_CLOEXEC).map_err(|it| cannot(it.into()))?);
        let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        self.virsh(&["screenshot", &uuid, "--file", &path])?;
        if file.metadata().map_err(cannot)?.len() > PICTURE_MAX_MIB << 20 {
            return Err(Failure::of(format!("the picture of {} has more than {PICTURE_MAX_MIB} MiB", self.name)));
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).map_err(cannot)?;
        Ok(bytes)
    }

    /// Whether libvirt is running a long job for the domain. Mirroring a disk does not count as one.
    fn has_job(&self, uuid: &str) -> Result<bool, Failure> {
        let job = self.virsh(&["domjobinfo", uuid])?;
        Ok(!job.lines().any(|line| line.split_whitespace().eq(["Job", "type:", "None"])))
    }

    pub(super) fn definition(&self) -> Result<DomainDefinition, Failure> {
        let uuid = self.uuid()?;
        let text = |how: &[&str]| {
            self.virsh(&[&["dumpxml", "--security-info", &uuid], how].concat())
                .map(|text| format!("{}\n", text.trim_end()))
        };
        let is_persistent = self.virsh(&["list", "--uuid", "--persistent"])?.contains(&uuid);
        let plain = is_persistent.then(|| text(&["--inactive"])).transpose()?;
        let persistent = plain.map(|plain| portable(plain, text(&["--inactive", "--migratable"]).ok()).into());
        let running = Some(portable_running(text(&["--migratable"])?).into());
        Ok(DomainDefinition { persistent, running, ..DomainDefinition::default() })
    }
}

#[derive(Serialize)]
struct Screen {
    host: String,
    display: String,
}

/// `belay vm console`.
pub(super) fn console(socket: &Path, vm: &ServiceName, screen: bool, console: &mut Console) -> Result<u8, Failure> {
    let domain = Domain::running(vm, socket, console)?;
    let uuid = domain.uuid()?;
    let has_serial = || domain.virsh(&["ttyconsole", &uuid]).is_ok_and(|device| !device.trim().is_empty());
    if !screen && console.terminal && console.json.is_none() && has_serial() {
        console.print_now(&plain(&format!(
            "{} runs on {}. A migration closes this connection.\n",
            domain.name, domain.libvirt.host
        )))?;
        #[expect(clippy::disallowed_methods, reason = "a console has no time limit")]
        let error = Command::new("virsh").args(["--connect", &domain.libvirt.uri, "console", "--safe", &uuid]).exec();
        return Err(Failure::cannot("start virsh", &error));
    }
    if !screen && console.json.is_none() {
        console.print_error("The serial console needs a terminal, and <console type='pty'/> in the definition.");
    }
    let display = domain.virsh(&["domdisplay", &uuid])?;
    let address = belay_proto::value::bracketed(&domain.address);
    let viewer =
        belay_proto::text::command(&["virt-viewer", "--connect", &format!("qemu+ssh://root@{address}/system"), &uuid]);
    console.print_result(&Screen { host: domain.libvirt.host, display: with_port(display.trim()) }, |it, _| {
        plain(&format!(
            "The screen of {} is {} on {}. Open it from your desk with:\n  {viewer}\n",
            domain.name, it.display, it.host
        ))
    })?;
    Ok(0)
}

#[derive(Serialize)]
struct Picture {
    host: String,
    format: &'static str,
    base64: Option<String>,
}

/// `belay vm screenshot`.
pub(super) fn screenshot(
    socket: &Path,
    vm: &ServiceName,
    file: Option<&Path>,
    console: &mut Console,
) -> Result<u8, Failure> {
    if file.is_none() && console.json.is_none() {
        return Err(Failure::with_status(2, "name a file for the picture, or add --json"));
    }
    let domain = Domain::running(vm, socket, console)?;
    let bytes = domain.screenshot()?;
    if let Some(file) = file {
        let new = File::options().write(true).create_new(true).mode(0o600).open(file);
        new.and_then(|mut new| new.write_all(&bytes)).map_err(|error| Failure::of_file("write", file, &error))?;
    }
    let format = if bytes.starts_with(b"\x89PNG") { "PNG" } else { "PPM" };
    let picture =
        Picture { host: domain.libvirt.host, format, base64: file.is_none().then(|| Base64::encode_string(&bytes)) };
    console
        .print_result(&picture, |it, _| plain(&format!("Saved the screen of {vm} on {} as {format}.\n", it.host)))?;
    Ok(0)
}

/// Replaces the display number, which virsh prints for VNC, with the TCP port.
fn with_port(uri: &str) -> String {
    match uri.rsplit_once(':').map(|(host, number)| (host, number.parse::<i16>())) {
        Some((host, Ok(number))) if host.starts_with("vnc://") => format!("{host}:{}", 5900 + i32::from(number)),
        _ => uri.to_owned(),
    }
}
