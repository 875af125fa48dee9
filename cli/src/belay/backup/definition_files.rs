//! The definitions of VMs with `path` or `xmlfile`. They are in the administrator's files, which can be lost with the hosts.

use crate::shared::config::findings;
use belay_config::Cluster;
use belay_config::definition::VmDefinition;
use belay_config::model::Definition;
use belay_proto::{DefinitionText, ServiceName};
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

/// Shared storage may hang.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// Each such VM, with its definition if this host can read one.
pub(super) fn read(cluster: &Cluster) -> BTreeMap<ServiceName, Option<DefinitionText>> {
    let places =
        cluster.services.iter().filter_map(|(name, it)| Some((name.clone(), it.kind.vm()?.definition.clone())));
    let places: Vec<_> = places.filter(|(_, place)| *place != Definition::InCluster).collect();
    let mut texts: BTreeMap<_, _> = places.iter().map(|(vm, _)| (vm.clone(), None)).collect();
    let (sender, read) = mpsc::channel();
    std::thread::spawn(move || {
        for (vm, place) in places {
            let text = place.files(vm.name()).iter().find_map(|file| findings::read(file).ok());
            let text = text.filter(|text| {
                text.len() <= DefinitionText::MAX_BYTES && VmDefinition::read_of(vm.name(), text).is_ok()
            });
            let _ = sender.send((vm, text.map(DefinitionText::from)));
        }
    });
    texts.extend(std::iter::from_fn(|| read.recv_timeout(ANSWER_WITHIN).ok()));
    texts
}
