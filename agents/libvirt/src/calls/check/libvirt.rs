//! The checks of a domain that query libvirt: conflicting definitions, networks, filters, storage pools and secrets.

use super::candidate::Candidate;
use crate::calls::faults::{is, unless_missing};
use crate::calls::needs::{has_volume, networks, pools_with, takes_device};
use crate::lookup;
use belay_config::definition::{Location, Needs, Pool, Secret, VmDefinition, Volume, network_filters};
use belay_proto::check::{Finding, FindingKind, NAME};
use belay_proto::repair::{Repair, start_pool};
use std::path::Path;
use virt::connect::Connect;
use virt::error::{Error, ErrorNumber};
use virt::storage_pool::StoragePool;

/// Runs all of these checks.
///
/// # Errors
/// When libvirt cannot answer.
pub(super) fn findings(
    connect: &Connect,
    candidate: &Candidate<'_>,
    definition: &VmDefinition,
    needs: &Needs,
) -> Result<Vec<Finding>, Error> {
    let mut found = conflicts_with_defined(connect, candidate, definition)?;
    for network in networks(definition) {
        found.extend(check_network(connect, network)?);
    }
    for filter in network_filters(candidate.xml) {
        if connect.lookup_nwfilter_by_name(&filter).is_err_and(|error| is(&error, ErrorNumber::NoNwfilter)) {
            let text = format!("libvirt has no network filter {filter}: define it with virsh nwfilter-define");
            found.push(Finding::new(FindingKind::Network, text));
        }
    }
    let paths: Vec<&Path> = definition.needed_disks().map(|source| Path::new(&source.name)).collect();
    for pool in pools_with(connect, &paths) {
        found.extend(pool_after_boot(&pool)?);
    }
    for volume in definition.needed_disks().filter(|source| source.kind == "volume") {
        found.extend(check_volume(connect, &volume.name)?);
    }
    let of_tpm = needs.tpm_secrets.iter().cloned().map(Secret::Uuid);
    for secret in definition.secrets.iter().cloned().chain(of_tpm) {
        found.extend(check_secret(connect, &secret)?);
    }
    Ok(found)
}

/// Checks for conflicts with the domains that are defined in libvirt here. A definition as such is normal: Belay leaves
/// one, without autostart, on the host where the domain ran last.
fn conflicts_with_defined(
    connect: &Connect,
    candidate: &Candidate<'_>,
    definition: &VmDefinition,
) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    if let Some(uuid) = &definition.uuid
        && let Some(other) = unless_missing(connect.lookup_domain_by_uuid_string(uuid), ErrorNumber::NoDomain)?
        && let name = other.name()?
        && name != candidate.name
    {
        let text = format!("libvirt has another domain with the same UUID here: {name}");
        found.push(Finding::new(FindingKind::Definition, text));
    }
    let named = unless_missing(connect.lookup_domain_by_name(candidate.name), ErrorNumber::NoDomain)?;
    let Some(domain) = named else { return Ok(found) };
    if !domain.is_persistent()? {
        return Ok(found);
    }
    if definition.uuid.is_some() && definition.uuid != domain.uuid_string().ok() {
        let text = "libvirt has a domain with the same name and another UUID here";
        let undefine = format!("virsh undefine --keep-nvram --domain={NAME}");
        found.push(Finding::new(FindingKind::Definition, text).fixed_by(undefine));
    }
    if domain.autostart()? {
        let text = "libvirt starts it when this host boots, also if it runs elsewhere";
        found.push(Finding::new(FindingKind::OtherManager, text).fixed_safely_by(&Repair::Autostart));
    }
    if candidate.kept_by_libvirt {
        let text = "its definition is in libvirt's own folder, so virsh start could start a second copy: move the definition \
                    to another folder, and name that in cluster.conf";
        found.push(Finding::new(FindingKind::OtherManager, text));
    }
    Ok(found)
}

fn check_network(connect: &Connect, name: &str) -> Result<Option<Finding>, Error> {
    let network = match connect.lookup_network_by_name(name) {
        Err(error) if is(&error, ErrorNumber::NoSupport) => return Ok(None),
        found => unless_missing(found, ErrorNumber::NoNetwork)?,
    };
    let finding = |text| Finding::new(FindingKind::Network, text);
    let Some(network) = network else { return Ok(Some(finding(format!("libvirt has no network {name}")))) };
    if !network.is_active()? {
        let start = Repair::Network(name.to_owned());
        return Ok(Some(finding(format!("libvirt's network {name} is not active")).fixed_safely_by(&start)));
    }
    let repair = Repair::NetworkAtBoot(name.to_owned());
    Ok(after_boot(&format!("network {name}"), network.is_persistent()?, network.autostart()?, &repair))
}

/// Warns about a network or pool that will be missing or inactive after the next boot. Belay activates those when it
/// starts a VM, but `virsh migrate` does not.
fn after_boot(what: &str, is_persistent: bool, autostart: bool, repair: &Repair) -> Option<Finding> {
    let finding = |text| Finding::new(FindingKind::AfterBoot, text);
    if !is_persistent {
        return Some(finding(format!("libvirt forgets its {what} when this host boots: define it")));
    }
    (!autostart)
        .then(|| finding(format!("libvirt does not start its {what} when this host boots")).fixed_safely_by(repair))
}

fn pool_after_boot(pool: &StoragePool) -> Result<Option<Finding>, Error> {
    if !pool.is_active()? {
        return Ok(None);
    }
    let (name, is_safe_to_start) = (pool.name()?, !takes_device(pool)?);
    let what = format!("storage pool {name}");
    let finding = after_boot(&what, pool.is_persistent()?, pool.autostart()?, &Repair::PoolAtBoot(name));
    Ok(finding.map(|finding| if is_safe_to_start { finding } else { Finding { safe: false, repair: None, ..finding } }))
}

/// `name` has the form `POOL/VOLUME`.
fn check_volume(connect: &Connect, name: &str) -> Result<Option<Finding>, Error> {
    let (pool_name, volume) = name.split_once('/').unwrap_or((name, ""));
    let pool = match connect.lookup_storage_pool_by_name(pool_name) {
        Err(error) if is(&error, ErrorNumber::NoSupport) => return Ok(None),
        found => unless_missing(found, ErrorNumber::NoStoragePool)?,
    };
    let finding = |text| Finding::new(FindingKind::Storage, text);
    let Some(pool) = pool else { return Ok(Some(finding(format!("libvirt has no storage pool {pool_name}")))) };
    if !pool.is_active()? {
        let start = start_pool(pool_name);
        return Ok(Some(finding(format!("libvirt's storage pool {pool_name} is not active")).fixed_by(start)));
    }
    // A volume that is a file is later probed like any other disk. Do not ask libvirt for it: its list may be outdated,
    // and a refresh would block if the storage hangs.
    let named = Volume { pool: pool_name.to_owned(), name: volume.to_owned(), is_direct: false };
    let is_file = matches!(Pool::locate(&pool.xml_desc(0)?, &named), Some(Location::Path(_)));
    if !is_file && !has_volume(&pool, volume)? {
        let next = "if it exists, activate it (LVM: lvchange -ay), and refresh the pool with virsh pool-refresh";
        return Ok(Some(finding(format!("libvirt finds no volume {name}: {next}"))));
    }
    pool_after_boot(&pool)
}

fn check_secret(connect: &Connect, name: &Secret) -> Result<Option<Finding>, Error> {
    let Some(found) = lookup::secret(connect, name) else { return Ok(None) };
    let secret = match found {
        Err(error) if is(&error, ErrorNumber::NoSupport) => return Ok(None),
        found => unless_missing(found, ErrorNumber::NoSecret)?,
    };
    let text = match secret {
        None => format!("libvirt has no secret {name}: define it, and set its value"),
        // For a private secret, libvirt does not even reveal whether it has a value, so only this one error counts.
        Some(secret) if secret.value(0).is_err_and(|error| is(&error, ErrorNumber::NoSecret)) => {
            format!("libvirt's secret {name} has no value: set it with virsh secret-set-value")
        }
        Some(secret) if secret.xml_desc(0)?.contains("ephemeral='yes'") => {
            let text = format!("libvirt forgets its secret {name} when it restarts: define it with ephemeral='no'");
            return Ok(Some(Finding::new(FindingKind::AfterBoot, text)));
        }
        Some(secret) if secret.xml_desc(0)?.contains("private='yes'") => {
            let text = format!("the value of libvirt's secret {name} is not checked, because it is private");
            return Ok(Some(Finding::new(FindingKind::Unverifiable, text)));
        }
        Some(_) => return Ok(None),
    };
    Ok(Some(Finding::new(FindingKind::Secret, text)))
}
