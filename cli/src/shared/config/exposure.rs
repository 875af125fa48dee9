//! Checks file permissions: warns if other users of this host can read the passwords in the configuration, or can
//! change the definitions of VMs.

use belay_config::Cluster;
use belay_config::model::{DefinitionWriters, Service};
use belay_proto::ServiceName;
use belay_system::{Exposed, OpenError, open_protected, passwords_exposed};
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time limit for checking definitions, because their storage may hang.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a warning if the file's passwords are exposed, and one for each exposed definition.
pub(crate) fn warnings(path: &Path, file: &File, cluster: &Cluster) -> io::Result<Vec<String>> {
    let passwords = if cluster.has_passwords() { passwords_exposed(path, file)? } else { None };
    Ok(passwords.into_iter().chain(definitions(cluster)).collect())
}

/// Returns a warning for each definition of a VM that other users can change.
pub(crate) fn definitions(cluster: &Cluster) -> Vec<String> {
    let definitions = |(name, service): (&ServiceName, &Service)| {
        let vm = service.kind.vm().filter(|vm| vm.definition_writers == DefinitionWriters::Root);
        vm.map(|vm| vm.definition.files(name.name())).unwrap_or_default()
    };
    let definitions: Vec<PathBuf> = cluster.services.iter().flat_map(definitions).collect();
    match belay_system::in_time(CHECK_TIMEOUT, move || exposed(&definitions)) {
        Some(exposed) => exposed
            .iter()
            .map(|exposed| {
                format!(
                    "{exposed}: VMs are not started from definitions there unless <rm> has definition_writers=\"any\""
                )
            })
            .collect(),
        None => vec![format!("the storage of VM definitions does not answer within {} s", CHECK_TIMEOUT.as_secs())],
    }
}

/// The paths through which other users could change these definitions. A directory that several share is reported once.
/// Missing definitions are ignored, because they may exist only on other hosts.
fn exposed(definitions: &[PathBuf]) -> BTreeSet<Exposed> {
    let opened = definitions.iter().map(|path| open_protected(path));
    opened
        .filter_map(|opened| if let Err(OpenError::Exposed(exposed)) = opened { Some(exposed) } else { None })
        .collect()
}
