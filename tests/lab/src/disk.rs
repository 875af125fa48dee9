//! Creates a host's disk: an overlay of this machine's file system or of another Debian, with a name, address, corosync
//! and libvirtd of its own, and without this machine's services.

use crate::storage;
use crate::thread::BASE;
use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sys::statvfs::statvfs;
use std::fmt::Write as _;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};

/// The lab's network. This machine and the BMCs have `.1`, the hosts begin at `.11`.
pub const NETWORK: &str = "10.77.0";

/// Files of this machine that a new host must not inherit.
///
/// Most belong to this machine's services. `policy-rc.d` would keep packages from restarting services, and libvirt
/// takes more than a second to probe each additional emulator.
const NOT_INHERITED: &[&str] = &[
    "etc/cluster",
    "etc/libvirt/qemu",
    "etc/resolv.conf",
    "etc/systemd/network",
    "usr/bin/qemu-system-i386",
    "usr/sbin/policy-rc.d",
    "var/lib/belay",
    "var/lib/corosync",
    "var/log/journal",
];
const SERVICES: &[&str] = &["systemd-networkd.service", "corosync.service"];
const SOCKETS: &[&str] = &["libvirtd.socket", "libvirtd-ro.socket", "libvirtd-tcp.socket", "virtlogd.socket"];

/// How much a host can write to its disk, as an option of tmpfs.
const SIZE: &str = "size=8g";

/// The address of the host with this number, counted from 0.
#[must_use]
pub fn address(number: usize) -> String {
    format!("{NETWORK}.{}", 11 + number)
}

/// What is on the disk of a new host.
#[derive(Clone, Debug)]
pub enum System {
    /// The system in this directory, with corosync and libvirt configured.
    Configured(PathBuf),
    /// The system in this directory, in which an administrator has configured nothing.
    Plain(PathBuf),
}

impl System {
    /// The system of the running test: this machine's if its name says so ([`crate::suite`]), and otherwise Debian 13,
    /// or the release that `BELAY_LAB_SYSTEM` names.
    ///
    /// # Errors
    /// As [`System::debian`].
    pub fn usual() -> Result<Self> {
        if crate::suite::is_on_own_system() {
            return Ok(Self::Configured("/".into()));
        }
        let named = std::env::var("BELAY_LAB_SYSTEM").unwrap_or_default();
        Self::debian(if named.is_empty() { "trixie" } else { &named })
    }

    /// A Debian release, such as `trixie`, whichever this machine has.
    ///
    /// # Errors
    /// When `tests/lab/system` has not made it.
    pub fn debian(release: &str) -> Result<Self> {
        let folder = crate::lab::target().join(format!("fresh/lab-{release}"));
        ensure!(folder.exists(), "{} is missing: run tests/lab/system {release}", folder.display());
        Ok(Self::Configured(folder))
    }
}

/// Creates the disk of one of `hosts`. It must run in the lab's thread, whose mounts no other thread sees.
///
/// # Errors
/// When the overlay cannot be mounted or written.
pub fn make(system: &System, hosts: &[String], number: usize) -> Result<()> {
    let name = &hosts[number];
    let disk = format!("{BASE}/{name}");
    let own = own_files(name);
    fs::create_dir_all(&own)?;
    mount(Some("belay-lab"), own.as_str(), Some("tmpfs"), MsFlags::empty(), Some(SIZE))?;
    for folder in [format!("{own}/upper"), format!("{own}/work"), format!("{disk}/root")] {
        fs::create_dir_all(folder)?;
    }
    let (System::Configured(lower) | System::Plain(lower)) = system;
    let layers = format!("lowerdir={},upperdir={own}/upper,workdir={own}/work", lower.display());
    let root = format!("{disk}/root");
    mount(Some("overlay"), root.as_str(), Some("overlay"), MsFlags::empty(), Some(layers.as_str()))
        .with_context(|| format!("cannot mount the overlay of {name}"))?;
    let root = Path::new(&root);
    put(root, "etc/fstab", &format!("{} {} none bind 0 0\n", storage::SERVER, crate::guest::SHARED))?;
    // The hosts share the CPU cores, so corosync must not get real-time priority, even if Belay writes its configuration
    // (see `write_corosync`).
    put(root, "etc/systemd/system/corosync.service.d/lab.conf", "[Service]\nRestrictRealtime=yes\n")?;
    if matches!(system, System::Plain(_)) {
        write_identity(root, &hosts[number], number)?;
        // Like Debian's installer, map the host's own name to a loopback address, which other hosts cannot use.
        put(root, "etc/hosts", &format!("127.0.0.1 localhost\n127.0.1.1 {}\n", hosts[number]))?;
        write_libvirt(root)?;
        return enable(root, "systemd-networkd.service", "multi-user.target");
    }
    remove_services_of_this_machine(root)?;
    write_identity(root, &hosts[number], number)?;
    let names = hosts.iter().enumerate().map(|(other, name)| format!("{} {name}\n", address(other)));
    put(root, "etc/hosts", &format!("127.0.0.1 localhost\n{}", names.collect::<String>()))?;
    write_corosync(root, hosts)?;
    write_libvirt(root)?;
    for service in SERVICES {
        enable(root, service, "multi-user.target")?;
    }
    for socket in SOCKETS {
        enable(root, socket, "sockets.target")?;
    }
    Ok(())
}

/// The file system with what a host has written to its disk.
fn own_files(host: &str) -> String {
    format!("{BASE}/{host}/own")
}

/// Takes all free space from a host's disk, or gives it back. It must run in the lab's thread.
pub(crate) fn set_full(host: &str, is_full: bool) -> Result<()> {
    let (own, none) = (own_files(host), None::<&str>);
    let resize = |size: &str| mount(none, own.as_str(), none, MsFlags::MS_REMOUNT, Some(size));
    if !is_full {
        return Ok(resize(SIZE)?);
    }
    loop {
        let space = statvfs(own.as_str())?;
        match resize(&format!("nr_blocks={}", space.blocks() - space.blocks_free())) {
            // The host has written more meanwhile.
            Err(Errno::EINVAL) => {}
            result => return Ok(result?),
        }
    }
}

/// Enables a unit even if it has no `[Install]` section.
///
/// # Errors
/// When the disk cannot be written.
pub fn enable(root: &Path, unit: &str, target: &str) -> Result<()> {
    let wants = root.join(format!("etc/systemd/system/{target}.wants"));
    fs::create_dir_all(&wants)?;
    symlink(format!("/lib/systemd/system/{unit}"), wants.join(unit)).with_context(|| format!("cannot enable {unit}"))
}

/// Disables this machine's services by removing all enabling links, because a list of names would not fit every
/// machine.
fn remove_services_of_this_machine(root: &Path) -> Result<()> {
    for path in NOT_INHERITED {
        remove(&root.join(path))?;
    }
    // Recreate it empty, as libvirt's package has it.
    fs::create_dir_all(root.join("etc/libvirt/qemu"))?;
    for entry in fs::read_dir(root.join("etc/systemd/system"))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".wants") || name.ends_with(".requires") || name.starts_with("belay") {
            remove(&entry.path())?;
        }
    }
    // libvirt cannot read the keys that swtpm creates for root on this machine. A new directory in the overlay also
    // hides keys that later tests create there.
    let keys = root.join("var/lib/swtpm-localca");
    let old = fs::metadata(&keys)?;
    remove(&keys)?;
    fs::create_dir(&keys)?;
    chown(&keys, Some(old.uid()), Some(old.gid()))?;
    for level in ["rc0.d", "rc1.d", "rc2.d", "rc3.d", "rc4.d", "rc5.d", "rc6.d", "rcS.d"] {
        remove(&root.join("etc").join(level))?;
    }
    for folder in ["var/lib/corosync", "var/log/journal", "etc/systemd/network", "etc/cluster"] {
        fs::create_dir_all(root.join(folder))?;
    }
    Ok(())
}

fn write_identity(root: &Path, name: &str, number: usize) -> Result<()> {
    put(root, "etc/hostname", &format!("{name}\n"))?;
    put(root, "etc/machine-id", &format!("{:032x}\n", 0xbe1a_0000_u64 + number as u64 + 1))?;
    // The address stays when the card has no carrier, as on a host whose switch fails. `networkd` must not hide this
    // fault from the daemons.
    let card = format!(
        "[Match]\nName=host0\n[Network]\nAddress={}/24\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n\
         ConfigureWithoutCarrier=yes\nIgnoreCarrierLoss=yes\n",
        address(number)
    );
    put(root, "etc/systemd/network/10-host0.network", &card)?;
    // A failed test shows the journal, so it must be complete, and a power cut must leave most of it.
    let journal = "[Journal]\nStorage=persistent\nRateLimitBurst=0\nSyncIntervalSec=1s\n";
    put(root, "etc/systemd/journald.conf", journal)
}

/// Writes `corosync.conf`. With a token timeout of 1000 ms and a coefficient of 0, a dead host is noticed after 2.1 s.
///
/// `sched_rr` is off because the hosts share the CPU cores: a real-time corosync that spins while it waits for the
/// others would keep them from running. For the same reason, the token is held after 4 idle rounds instead of 30.
/// Corosync's parser needs each `{` at the end of its line.
fn write_corosync(root: &Path, hosts: &[String]) -> Result<()> {
    let mut text = "totem {\n  version: 2\n  cluster_name: lab\n  transport: knet\n  token: 1000\n  \
        token_coefficient: 0\n  seqno_unchanged_const: 4\n  crypto_cipher: none\n  crypto_hash: none\n  \
        interface {\n    linknumber: 0\n    knet_ping_interval: 200\n    knet_ping_timeout: 1000\n  }\n}\n\
        system {\n  sched_rr: no\n  priority: max\n}\n\
        logging {\n  to_syslog: yes\n  to_stderr: no\n}\n\
        quorum {\n  provider: corosync_votequorum\n}\nnodelist {\n"
        .to_owned();
    for (number, name) in hosts.iter().enumerate() {
        let (address, id) = (address(number), number + 1);
        write!(text, "  node {{\n    ring0_addr: {address}\n    name: {name}\n    nodeid: {id}\n  }}\n")?;
    }
    text.push_str("}\n");
    put(root, "etc/corosync/corosync.conf", &text)
}

fn write_libvirt(root: &Path) -> Result<()> {
    let qemu = "cgroup_controllers = [ ]\nsecurity_driver = \"none\"\nuser = \"root\"\ngroup = \"root\"\n";
    put(root, "etc/libvirt/qemu.conf", qemu)?;
    // All hosts have this machine's hardware id, and libvirt refuses a migration between hosts with the same id.
    let daemon = "auth_unix_ro = \"none\"\nauth_unix_rw = \"none\"\nauth_tcp = \"none\"\n\
        host_uuid_source = \"machine-id\"\n";
    put(root, "etc/libvirt/libvirtd.conf", daemon)
}

/// Writes a file of a host's disk.
///
/// # Errors
/// When it cannot be written.
pub fn put(root: &Path, path: &str, text: &str) -> Result<()> {
    let path = root.join(path);
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn remove(path: &Path) -> Result<()> {
    let removed = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    removed.with_context(|| format!("cannot remove {}", path.display()))
}
