//! Removes the cluster's VMs from the libvirt of a host that leaves. Belay's hook no longer guards them there afterwards,
//! so `virsh start` or autostart would start a second copy.
//!
//! Nothing is deleted with a definition. Its XML and the metadata of its snapshots and checkpoints are copied first, its
//! UEFI variables and TPM stay in place, and a saved state is left for the administrator to decide about.

use crate::setup::files::write;
use crate::shared::console::Failure;
use crate::shared::paths::{cluster_conf, state_dir};
use crate::shared::virsh::Libvirt;
use belay_proto::hook::{TEST, VMS, by_uuid};
use belay_proto::text::{clean, command};
use belay_system::mounts::Mounts;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::path::Path;

/// The subdirectory of the state directory that gets the copies.
const COPIES: &str = "domains";
/// Where libvirt keeps its definitions.
const DEFINITIONS: &str = "/etc/libvirt/qemu";
const SHARED_FILE_SYSTEMS: [&str; 7] = ["nfs", "nfs4", "gfs2", "ocfs2", "ceph", "cifs", "fuse"];

struct Domain {
    uuid: String,
    name: String,
}

/// The names and UUIDs of the cluster's VMs, spelled like the files of libvirt's hook.
pub(super) struct ClusterVms(BTreeSet<String>);

impl ClusterVms {
    /// Reads this host's own files, because a host that was removed while it was away cannot ask the cluster.
    pub(super) fn read(socket: &Path) -> Result<Self, Failure> {
        let file = cluster_conf();
        let text = fs::read(&file).map_err(|error| Failure::of_file("read", &file, &error))?;
        let cluster = belay_config::read("cluster.conf", &String::from_utf8_lossy(&text)).cluster;
        let folders = [socket.with_file_name(VMS), state_dir().join(VMS)];
        let guarded = folders.iter().flat_map(fs::read_dir).flatten().flatten();
        let mut vms = BTreeSet::from_iter(guarded.filter_map(|file| file.file_name().into_string().ok()));
        vms.remove(TEST);
        let configured = cluster.iter().flat_map(|cluster| cluster.services.keys());
        vms.extend(configured.filter(|name| !name.is_resource_group()).map(|name| name.name().to_owned()));
        Ok(Self(vms))
    }

    /// Fails if one of the VMs has a saved state here, which libvirt would delete with the definition.
    pub(super) fn refuse_saved(&self) -> Result<(), Failure> {
        let Some(Domain { name, .. }) = self.found(&["--inactive", "--with-managed-save"])?.pop() else {
            return Ok(());
        };
        Err(Failure::of(format!(
            "{} has a saved state on this host, which would be lost. First resume that VM, or discard the state: {}",
            clean(&name),
            command(&["virsh", "managedsave-remove", &name])
        )))
    }

    /// Fails if one of the VMs is running here, where the cluster would no longer see it.
    pub(super) fn refuse_running(&self) -> Result<(), Failure> {
        let Some(Domain { name, .. }) = self.found(&[])?.pop() else { return Ok(()) };
        Err(Failure::of(format!(
            "{} is a VM of the cluster, and is still running on this host. First shut it down or, if it is running on \
             another host too, kill this copy: {}",
            clean(&name),
            command(&["virsh", "destroy", &name])
        )))
    }

    /// Undefines the VMs, with copies in the state directory. Returns the text that accounts for all domains of this host.
    pub(super) fn undefine(&self, state: &Path) -> Result<String, Failure> {
        let defined = self.found(&["--all", "--persistent"])?;
        let mut report = String::new();
        if !defined.is_empty() {
            refuse_shared_definitions()?;
            defined.iter().try_for_each(|domain| domain.undefine(&state.join(COPIES)))?;
            let _ = writeln!(
                report,
                "These VMs of the cluster are no longer defined here: {}\nThe directory {COPIES} among the old files has \
                 their XML and that of their snapshots. Their UEFI variables and TPM files are still in place.",
                names(&defined)
            );
        }
        // Without VMs in the cluster, a libvirt that does not answer is no reason to keep the host from leaving.
        let others = list(&["--all"]).unwrap_or_default();
        if !others.is_empty() {
            let _ = writeln!(report, "These VMs are not protected, and stay on this host: {}", names(&others));
        }
        Ok(report)
    }

    /// The cluster's VMs among those that `virsh list` shows with these options.
    fn found(&self, options: &[&str]) -> Result<Vec<Domain>, Failure> {
        let mut domains = if self.0.is_empty() { Vec::new() } else { list(options)? };
        domains.retain(|domain| self.0.contains(&domain.name) || self.0.contains(&by_uuid(&domain.uuid)));
        Ok(domains)
    }
}

impl Domain {
    fn undefine(&self, copies: &Path) -> Result<(), Failure> {
        let Self { uuid, name } = self;
        let copy = |suffix: &str, words: &[&str]| {
            let xml = local(&[words, &["--security-info"]].concat())?;
            write(&copies.join(format!("{name}{suffix}.xml")), xml.as_bytes(), 0o600)
        };
        copy("", &["dumpxml", uuid, "--inactive"])?;
        for kind in ["snapshot", "checkpoint"] {
            // Parents come first, as they must when the files are defined again.
            let listed = local(&[&format!("{kind}-list"), uuid, "--name", "--topological"])?;
            for (number, item) in (1..).zip(listed.lines().filter(|line| !line.is_empty())) {
                let (dump, option) = (format!("{kind}-dumpxml"), format!("--{kind}name"));
                copy(&format!(".{kind}{number}"), &[&dump, uuid, &option, item])?;
            }
        }
        // This removes the link for autostart too.
        local(&["undefine", uuid, "--keep-nvram", "--keep-tpm", "--snapshots-metadata", "--checkpoints-metadata"])
            .map(drop)
    }
}

/// Fails if libvirt's files are those of the other hosts too.
fn refuse_shared_definitions() -> Result<(), Failure> {
    let Ok(folder) = fs::canonicalize(DEFINITIONS) else { return Ok(()) };
    let mounts = Mounts::read().map_err(|error| Failure::cannot("read the mounts", &error))?;
    if mounts.containing(&folder).is_some_and(|mount| SHARED_FILE_SYSTEMS.contains(&mount.kind.as_str())) {
        return Err(Failure::of(format!(
            "{DEFINITIONS} is on shared storage, so undefining the cluster's VMs here would delete their files for all \
             hosts. Give this host a directory of its own, restart libvirt, and repeat this command"
        )));
    }
    Ok(())
}

fn list(options: &[&str]) -> Result<Vec<Domain>, Failure> {
    let uuids = local(&[&["list", "--uuid"], options].concat())?;
    // Ask for each name, because `virsh list` pads them, and a name may end with a space.
    let named = |uuid: &str| {
        let name = local(&["domname", uuid])?.trim_end_matches('\n').to_owned();
        Ok(Domain { uuid: uuid.to_owned(), name })
    };
    uuids.split_whitespace().map(named).collect()
}

fn names(domains: &[Domain]) -> String {
    Vec::from_iter(domains.iter().map(|domain| clean(&domain.name))).join(", ")
}

fn local(words: &[&str]) -> Result<String, Failure> {
    Libvirt::here().run(words, |program| program)
}
