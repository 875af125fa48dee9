//! The order `check`: finds what this host lacks for a resource group, and what could start its resources behind the
//! cluster's back, such as an enabled unit or `/etc/fstab`. It changes nothing.

use crate::agent::Agent;
use crate::host::PATH;
use crate::host::program::Runner;
use crate::host::{mounts, nfsd, systemd};
use crate::parts::{address, drbd, is_on_mount_of, mount, nfs_server, ocf, script, unit};
use crate::unmanaged_programs;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::text::word;
use belay_proto::tree::{Claim, Mount, Ocf, Resource, ResourceGroup, ResourceKind};
use belay_system::mounts::unescape;
use std::path::Path;
use std::time::Duration;

/// The timeout for checking one resource.
const WITHIN: Duration = Duration::from_secs(10);

pub(crate) fn findings(agent: &Agent, tree: &ResourceGroup) -> Vec<Finding> {
    let folder = &agent.folder;
    let fstab = std::fs::read_to_string("/etc/fstab").unwrap_or_default();
    let mut found = Vec::new();
    for (position, resource) in tree.resources.iter().enumerate() {
        let runner = Runner::new(folder, "check", WITHIN);
        let named =
            |it: Finding| Finding { text: Finding::new(it.kind, format!("{}: {}", resource.id, it.text)).text, ..it };
        found.extend(of_resource(resource, &tree.resources[..position], &runner).into_iter().map(named));
        if let Some(claim) = resource.kind.claim() {
            found.extend(fstab.lines().filter_map(|line| in_fstab(line, &claim, &runner)).map(named));
        }
    }
    found.extend(of_nfs_server(tree, &Runner::new(folder, "check", WITHIN)));
    found.extend(unmanaged_programs::find(agent, tree).map(|it| Finding::new(FindingKind::OtherManager, it.text)));
    found.sort();
    found.dedup();
    found
}

/// The first problem that would keep one of the resources selected by `is_selected` from starting here.
pub(crate) fn first_obstacle(
    folder: &Path,
    tree: &ResourceGroup,
    is_selected: impl Fn(&Resource) -> bool,
) -> Option<String> {
    let mut selected = tree.resources.iter().enumerate().filter(|(_, resource)| is_selected(resource));
    selected.find_map(|(position, resource)| {
        let found = of_resource(resource, &tree.resources[..position], &Runner::new(folder, "check", WITHIN));
        Some(format!("{}: {}", resource.id, found.into_iter().find(|it| it.kind.prevents_start())?.text))
    })
}

fn missing(text: String) -> Finding {
    Finding::new(FindingKind::Resource, text)
}

fn of_resource(resource: &Resource, earlier: &[Resource], runner: &Runner) -> Vec<Finding> {
    let is_on_own_mount = |path: &str| is_on_mount_of(earlier, path);
    match &resource.kind {
        ResourceKind::Address(wanted) => {
            let placed = address::Address::place(wanted).err().map(missing);
            placed.into_iter().chain(missing_program("ip", "iproute2", "iproute")).collect()
        }
        ResourceKind::Mount(mount) => of_mount(mount, earlier, is_on_own_mount, runner),
        // The script is on a file system that the service mounts itself, so it cannot be checked in advance.
        ResourceKind::Script { file } if is_on_own_mount(file) => Vec::new(),
        ResourceKind::Script { file } => match script::unit_of(file, runner) {
            Ok(Some(name)) => of_unit(&name, runner),
            _ => {
                let at_boot = script::unit_name(file).map(|name| autostart_findings(&name, runner)).unwrap_or_default();
                script::Script::find(file, runner).err().map(missing).into_iter().chain(at_boot).collect()
            }
        },
        ResourceKind::Units { names } => {
            unit::names_here(names, runner).iter().flat_map(|name| of_unit(name, runner)).collect()
        }
        ResourceKind::Ocf(wanted) => match ocf::Ocf::find("", &resource.id, wanted) {
            Err(text)
                if wanted.provider == "heartbeat" && !Path::new(Ocf::ROOT).join("resource.d/heartbeat").exists() =>
            {
                vec![missing(text).fixed_by(install_command("resource-agents", "resource-agents"))]
            }
            Err(text) => vec![missing(text)],
            Ok(_) if wanted.agent == nfs_server::AGENT => program_of_agent(&wanted.agent)
                .into_iter()
                .chain(autostart_findings(nfs_server::UNIT, runner))
                .collect(),
            Ok(_) => program_of_agent(&wanted.agent).or_else(|| of_volume_group(wanted, runner)).into_iter().collect(),
        },
        ResourceKind::Drbd { resource } => {
            Vec::from_iter(missing_program("drbdadm", "drbd-utils", "drbd-utils").or_else(|| {
                let Err(error) = runner.output(&["drbdadm", "sh-dev", resource]) else {
                    return drbd::Drbd { resource: resource.clone() }.refusal(runner).ok()?.map(missing);
                };
                Some(missing(format!(
                    "DRBD does not know the resource {resource} ({error}); describe it in /etc/drbd.d"
                )))
            }))
        }
        ResourceKind::Group => Vec::new(),
    }
}

fn of_mount(
    mount: &Mount,
    earlier: &[Resource],
    is_on_own_mount: impl Fn(&str) -> bool,
    runner: &Runner,
) -> Vec<Finding> {
    let source = &mount.source;
    // An earlier resource, such as DRBD or LVM, may create the device when it starts, so its absence now is no problem.
    let may_be_created = earlier
        .iter()
        .any(|it| !matches!(it.kind, ResourceKind::Address(_) | ResourceKind::Mount(_) | ResourceKind::Group));
    let is_missing =
        !may_be_created && mounts::must_be_device(source) && mounts::find_device(source, runner) == Ok(None);
    let helper = match mount.fstype.as_deref() {
        Some("nfs" | "nfs4") => missing_program("mount.nfs", "nfs-common", "nfs-utils"),
        Some("cifs") => missing_program("mount.cifs", "cifs-utils", "cifs-utils"),
        Some("glusterfs") => missing_program("mount.glusterfs", "glusterfs-client", "glusterfs-fuse"),
        _ => None,
    };
    let device = is_missing.then(|| missing(format!("the device {source} does not exist; connect it to this host")));
    // Paths on a file system of the same service exist only while it is running, so skip them.
    let with_source = !may_be_created && !is_on_own_mount(source);
    let paths = (!is_on_own_mount(&mount.mountpoint)).then(|| mount::Mount::check_paths(mount, with_source, runner));
    device.into_iter().chain(helper).chain(paths.and_then(Result::err).map(missing)).collect()
}

fn of_unit(name: &str, runner: &Runner) -> Vec<Finding> {
    match unit::Unit::find(name, runner) {
        Ok(_) => autostart_findings(name, runner),
        Err(text) => match text.split_once("; run: ") {
            Some((text, fix)) => vec![missing(text.to_owned()).fixed_by(fix)],
            None => vec![missing(text)],
        },
    }
}

/// Findings if systemd starts a unit at boot, or through a socket or a timer.
fn autostart_findings(name: &str, runner: &Runner) -> Vec<Finding> {
    let Ok(unit) = systemd::Unit::read(name, runner) else { return Vec::new() };
    let is_enabled = |unit: &systemd::Unit| match unit.get("UnitFileState") {
        "enabled" => true,
        "generated" => !unit.get("WantedBy").is_empty(),
        _ => false,
    };
    let other = |text: String, fix: String| Finding::new(FindingKind::OtherManager, text).fixed_by(fix);
    let mut found = Vec::new();
    if is_enabled(&unit) {
        found.push(other(
            format!("{name} is enabled, so systemd starts it at boot"),
            format!("systemctl disable {}", systemd::argument(name)),
        ));
    } else if let Some(user) = unit.related(&["WantedBy", "RequiredBy"]).iter().find(|user| {
        *user == "multi-user.target" || systemd::Unit::read(user, runner).is_ok_and(|user| is_enabled(&user))
    }) {
        let text = format!("{user} starts {name} at boot");
        // Debian's generator enables each PostgreSQL instance that has `auto` in its `start.conf`, regardless of
        // `systemctl disable`.
        let instance = name.strip_prefix("postgresql@").and_then(|it| it.strip_suffix(".service")?.split_once('-'));
        found.push(match instance {
            Some((version, cluster)) if user == "postgresql.service" => {
                let file = format!("/etc/postgresql/{version}/{cluster}/start.conf");
                other(text, format!("echo manual >{} && systemctl daemon-reload", word(&file)))
            }
            _ => Finding::new(FindingKind::OtherManager, format!("{text}; remove that dependency")),
        });
    }
    for trigger in &unit.related(&["TriggeredBy"]) {
        if systemd::Unit::read(trigger, runner).is_ok_and(|trigger| is_enabled(&trigger)) {
            let text = format!("{trigger} is enabled, so systemd may start {name}");
            found.push(other(text, format!("systemctl disable --now {}", systemd::argument(trigger))));
        }
    }
    found
}

fn in_fstab(line: &str, claim: &Claim, runner: &Runner) -> Option<Finding> {
    let mut fields = line.split_whitespace().map(unescape);
    let (source, point, fstype) = (fields.next().filter(|it| !it.starts_with('#'))?, fields.next()?, fields.next()?);
    let options = fields.next().unwrap_or_default();
    let has = |wanted: &str| options.split(',').any(|option| option == wanted);
    let text = match claim {
        Claim::Device(device) if !has("noauto") || has("x-systemd.automount") => {
            let number = |source: &str| mounts::known_device(source, runner);
            let is_same = source == *device || number(device).is_some_and(|it| number(&source) == Some(it));
            is_same.then(|| format!("/etc/fstab mounts {device} on {point} at boot; remove that line"))?
        }
        Claim::Address(address) if fstype.starts_with("nfs") && !has("x-systemd.automount") && !has("noauto") => {
            let server = source.split_once(":/")?.0.trim_matches(['[', ']']);
            belay_system::addresses_in_time(server).contains(address).then(|| {
                format!(
                    "/etc/fstab mounts {source} at boot, so belayd would wait for the service that it has to start; add the \
                     option x-systemd.automount to that line"
                )
            })?
        }
        _ => return None,
    };
    Some(Finding::new(FindingKind::OtherManager, text))
}

/// A finding if the resource group has NFS exports, but neither it nor the host runs an NFS server.
fn of_nfs_server(tree: &ResourceGroup, runner: &Runner) -> Option<Finding> {
    let export =
        tree.resources.iter().find(|it| matches!(&it.kind, ResourceKind::Ocf(ocf) if ocf.agent == "exportfs"))?;
    let is_server = |resource: &Resource| match &resource.kind {
        ResourceKind::Ocf(ocf) => ocf.agent == nfs_server::AGENT,
        ResourceKind::Units { names } => names.iter().any(|name| name.contains("nfs")),
        ResourceKind::Script { file } => file.contains("nfs"),
        _ => false,
    };
    let is_enabled =
        || systemd::Unit::read(nfs_server::UNIT, runner).is_ok_and(|it| it.get("UnitFileState") == "enabled");
    (!nfsd::runs() && !tree.resources.iter().any(is_server) && !is_enabled()).then(|| {
        missing(format!("{} needs an NFS server, and none runs", export.id))
            .fixed_by("systemctl enable --now nfs-server")
    })
}

/// A finding if a volume group is to fail over by LVM system ID, but the host or the group is not set up for that, for
/// example because the group was protected by tags before.
fn of_volume_group(wanted: &Ocf, runner: &Runner) -> Option<Finding> {
    let group = wanted.parameters.get("vgname")?;
    if wanted.agent != "LVM-activate" || wanted.parameters.get("vg_access_mode")? != "system_id" {
        return None;
    }
    let says = |words: &[&str], line| runner.output(words).is_ok_and(|text| text.lines().any(|it| it.trim() == line));
    let text = if says(&["lvm", "systemid"], "system ID:") {
        "this host has no system ID for LVM; set system_id_source = \"uname\" in /etc/lvm/lvm.conf".to_owned()
    } else if runner.output(&["lvm", "config", "activation/volume_list"]).is_ok() {
        // Older versions of the agent work if the list names the group. So use a kind of finding that does not prevent
        // a start on this host.
        let text = "LVM-activate refuses a volume_list; write auto_activation_volume_list in /etc/lvm/lvm.conf instead";
        return Some(Finding::new(FindingKind::OtherManager, text));
    } else if says(
        &["lvm", "vgs", "--foreign", "--noheadings", "--nameprefixes", "-o", "systemid", "--", group],
        "LVM2_VG_SYSTEMID=''",
    ) {
        format!("{group} has no system ID; run on one host: vgchange --systemid \"$(uname -n)\" {}", word(group))
    } else {
        return None;
    };
    Some(missing(text))
}

fn program_of_agent(agent: &str) -> Option<Finding> {
    match agent {
        "exportfs" | "nfsserver" => missing_program("exportfs", "nfs-kernel-server", "nfs-utils"),
        "LVM-activate" => missing_program("lvm", "lvm2", "lvm2"),
        _ => None,
    }
}

/// A finding if a program is missing. The packages are those of Debian and of RHEL.
fn missing_program(name: &str, deb: &str, rpm: &str) -> Option<Finding> {
    let is_there = PATH.split(':').any(|folder| Path::new(folder).join(name).exists());
    (!is_there).then(|| missing(format!("the program {name} is missing")).fixed_by(install_command(deb, rpm)))
}

fn install_command(deb: &str, rpm: &str) -> String {
    if Path::new("/etc/debian_version").exists() { format!("apt install {deb}") } else { format!("dnf install {rpm}") }
}
