//! Checks before a restore that no host of the lost cluster still writes its heartbeat to the storage.
//!
//! Unlike ping, this also finds a host that is cut off from the network of the new cluster, or has another address.

use crate::shared::console::{Console, Failure, plain};
use crate::shared::witness::saved_setup;
use belay_config::Cluster;
use belay_config::definition::Layer;
use belay_proto::backup::SavedCluster;
use belay_proto::witness::Witness;
use belay_proto::{DefinitionText, ServiceName};
use belay_witness::watch;
use std::collections::BTreeMap;

/// Fails if a heartbeat advances on a witness that the backup names.
///
/// The backup may be older than the old cluster's witness, so those beside the disks are watched too. But such a
/// witness may belong to an unrelated cluster on the same storage, and `ignore_others` skips them.
pub(super) fn refuse_if_alive(
    (old, saved): (&Cluster, &SavedCluster),
    in_files: &BTreeMap<ServiceName, DefinitionText>,
    ignore_others: bool,
    console: &mut Console,
) -> Result<(), Failure> {
    let is_named = |witness: &Witness| saved.witnesses.iter().any(|named| named.id == witness.id);
    let mut witnesses = saved.witnesses.clone();
    if !ignore_others {
        let definitions = saved.services.values().filter_map(|vm| vm.definition.as_ref()).chain(in_files.values());
        let disks = definitions.flat_map(|text| Layer::of_exclusive_disks(text)).map(|layer| layer.source.name);
        let found = watch::beside(disks.filter(|name| name.starts_with('/')).collect()).unwrap_or_else(|why| {
            console
                .print_error(&format!("warning: cannot look for witnesses of the old cluster beside the disks: {why}"));
            Vec::new()
        });
        witnesses.extend(
            found
                .into_iter()
                .filter(|found| !saved.witnesses.iter().any(|it| (it.id, &it.path) == (found.id, &found.path))),
        );
    }
    // A cluster that has lost only its state uses the old witness with a new key, so its own heartbeats may be there too.
    let own_key = saved_setup().map(|setup| setup.key);
    let changes = watch::changes(&witnesses, own_key.as_ref(), watch::duration(old.totem.token_ms));
    for (witness, changes) in witnesses.iter().zip(changes) {
        let path = &witness.path;
        let text = match changes {
            Ok(changes) if changes.other.is_empty() => continue,
            Ok(_) if is_named(witness) => format!(
                "a host of the old cluster still writes its heartbeat to {path}, so it may be running the VMs. Power \
                 all old hosts off, or restore with --disabled"
            ),
            Ok(_) => format!(
                "hosts of another cluster write heartbeats to {path}, beside the disks of the VMs. If that is the old \
                 cluster, power its hosts off. If you are sure that it is not, add --ignore-old-hosts"
            ),
            Err(fault) => {
                console
                    .print_error(&plain(&format!("warning: cannot check the witness {path} for old hosts: {fault}")));
                continue;
            }
        };
        return Err(Failure::of(plain(&format!("nothing was restored, because {text}"))));
    }
    Ok(())
}
