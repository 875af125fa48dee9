//! Finds the VM or service that uses a block device, before `belay witness init` writes to it.
//!
//! The disk claims in the cluster's state are not enough for that. A VM has none before its first start, nor has a
//! stopped VM that Belay does not protect, nor any VM for a device without a WWID. So this reads all definitions that
//! the cluster and the hosts' libvirt have, and resolves their paths on this host.

use crate::shared::config::definition_files;
use crate::shared::console::Failure;
use crate::shared::daemon::{call, connect};
use crate::shared::virsh::Libvirt;
use belay_config::Cluster;
use belay_config::definition::{Drive, Location, Pool, VmDefinition, Volume, with_known_disks};
use belay_proto::ServiceName;
use belay_proto::control::BackupParameters;
use belay_proto::tree::ResourceKind;
use belay_system::device::overlap;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// A path can lead through storage that hangs.
const RESOLVED_WITHIN: Duration = Duration::from_secs(20);
/// How many domains one run of `virsh` prints.
const DOMAINS_PER_CALL: usize = 50;

/// The result of a search.
pub(super) struct Users {
    /// A sentence that names one user of the device.
    pub(super) found: Option<String>,
    /// What could not be searched, and why.
    pub(super) gaps: Vec<String>,
}

pub(super) fn search(socket: &Path, cluster: &Cluster, device: &str) -> Result<Users, Failure> {
    let mut search = Search::default();
    search.add_services(cluster);
    search.add_protected_vms(socket, cluster)?;
    let (_, status) = connect(socket)?;
    for node in cluster.nodes.values() {
        if !status.members.iter().any(|member| member.id == node.id && member.online) {
            search.gaps.push(format!("the VMs on {}, which is offline", node.name));
        } else if let Err(error) = search.add_domains(&Libvirt::of(node.id, None, cluster, &status), cluster) {
            search.gaps.push(format!("the VMs on {}: {}", node.name, error.cause()));
        }
    }
    Ok(search.finish(device))
}

/// Whether each host assigns this name by itself, in the order in which it finds its devices.
fn is_named_by_its_host(path: &str) -> bool {
    let is_kernel_name = path.strip_prefix("/dev/").is_some_and(|name| !name.contains('/'));
    is_kernel_name || path.starts_with("/dev/mapper/mpath")
}

#[derive(Default)]
struct Search {
    /// Each disk or device, with its user.
    disks: Vec<(String, Location)>,
    /// The definitions of the storage pools, by host and name.
    pools: BTreeMap<(String, String), String>,
    gaps: Vec<String>,
}

impl Search {
    fn add_services(&mut self, cluster: &Cluster) {
        for (name, tree) in cluster.trees() {
            let values = tree.resources.iter().flat_map(|resource| match &resource.kind {
                ResourceKind::Mount(mount) => vec![&mount.source],
                ResourceKind::Ocf(ocf) => ocf.parameters.values().collect(),
                _ => Vec::new(),
            });
            let paths = values.filter(|value| value.starts_with('/'));
            self.disks.extend(paths.map(|path| (name.to_string(), Location::Path(path.clone()))));
        }
    }

    fn add_protected_vms(&mut self, socket: &Path, cluster: &Cluster) -> Result<(), Failure> {
        let (here, mut in_files) = (&Libvirt::here(), definition_files::read(cluster));
        for (name, vm) in call(socket, &BackupParameters {})?.services {
            match in_files.remove(&name).or(vm.definition.map(Ok)) {
                Some(Ok(text)) => {
                    for xml in [Some(&*text), with_known_disks(&text, &vm.disks).as_deref()].into_iter().flatten() {
                        self.add_disks(name.as_str(), xml, here);
                    }
                }
                Some(Err(why)) => self.gaps.push(format!("the definition of {name}: {why}")),
                None => {}
            }
        }
        Ok(())
    }

    /// Adds all domains of a host, both as they are running and as they would start.
    fn add_domains(&mut self, libvirt: &Libvirt, cluster: &Cluster) -> Result<(), Failure> {
        let uuids = libvirt.ask(&["list", "--all", "--uuid"])?;
        for uuids in Vec::from_iter(uuids.split_whitespace()).chunks(DOMAINS_PER_CALL) {
            let commands = Vec::from_iter(uuids.iter().map(|it| format!("dumpxml {it}; dumpxml --inactive {it}")));
            // `virsh` exits with the status of its last command only, so count what it has printed.
            let mut unread = 2 * uuids.len();
            for xml in libvirt.ask(&[&commands.join("; ")])?.split_inclusive("\n</domain>") {
                let Ok(VmDefinition { name, .. }) = VmDefinition::read(xml) else { continue };
                unread = unread.saturating_sub(1);
                let user = match ServiceName::vm(&name).ok().filter(|vm| cluster.services.contains_key(vm)) {
                    Some(vm) => vm.to_string(),
                    None => format!("the unprotected VM {name} on {}", libvirt.host),
                };
                self.add_disks(&user, xml, libvirt);
            }
            if unread > 0 {
                self.gaps.push(format!("the VMs on {} whose definitions cannot be read", libvirt.host));
            }
        }
        Ok(())
    }

    fn add_disks(&mut self, user: &str, xml: &str, libvirt: &Libvirt) {
        for Drive { location, target, .. } in Drive::all(xml) {
            let located =
                if let Location::Volume(volume) = &location { self.locate(volume, libvirt) } else { Ok(location) };
            // Such a name is still compared, because hosts with the same hardware usually assign the same names.
            if let Ok(Location::Path(path)) = &located
                && !libvirt.is_local
                && is_named_by_its_host(path)
            {
                self.gaps.push(format!("disk {target} of {user}, because {path} may be another device there"));
            }
            match located {
                Ok(location) => self.disks.push((user.to_owned(), location)),
                Err(error) => self.gaps.push(format!("disk {target} of {user}: {}", error.cause())),
            }
        }
    }

    fn locate(&mut self, volume: &Volume, libvirt: &Libvirt) -> Result<Location, Failure> {
        let key = (libvirt.host.clone(), volume.pool.clone());
        if !self.pools.contains_key(&key) {
            self.pools.insert(key.clone(), libvirt.ask(&["pool-dumpxml", "--pool", &volume.pool])?);
        }
        if let Some(location) = self.pools.get(&key).and_then(|pool| Pool::locate(pool, volume)) {
            return Ok(location);
        }
        let path = libvirt.ask(&["vol-path", "--pool", &volume.pool, "--vol", &volume.name])?;
        Ok(Location::Path(path.trim().to_owned()))
    }

    fn finish(self, device: &str) -> Users {
        let (Self { mut disks, mut gaps, .. }, device) = (self, device.to_owned());
        // The paths in /dev come first, because they cannot hang.
        disks.sort_by_key(|(_, location)| matches!(location, Location::Path(path) if !path.starts_with("/dev/")));
        let found = belay_system::in_time(RESOLVED_WITHIN, move || {
            let overlaps = |path: &str| overlap(Path::new(path), Path::new(&device));
            let found = disks.into_iter().find(|(_, location)| location.is_on(&device, overlaps));
            found.map(|(user, location)| match location {
                Location::Path(path) if path != device => format!("{user} uses it as {path}"),
                _ => format!("{user} uses it"),
            })
        });
        let found = found.unwrap_or_else(|| {
            gaps.push("the disks on storage that does not answer".to_owned());
            None
        });
        gaps.sort();
        gaps.dedup();
        Users { found, gaps }
    }
}
