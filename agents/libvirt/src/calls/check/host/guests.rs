//! Checks that the running guests could be live-migrated to each other host. A guest keeps the CPU model with which it
//! was started, and another host may lack one of its features.

use super::program::{command, last_error};
use crate::link::ConnectionManager;
use belay_config::definition::GuestCpu;
use belay_proto::agent::OtherHost;
use belay_proto::check::{Finding, FindingKind, Found};
use belay_system::{in_parallel, in_time};
use nix::sys::memfd::{MFdFlags, memfd_create};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;
use virt::connect::Connect;
use virt::error::Error;

/// The timeout for queries to the local libvirt. All checks of the host together have 20 s.
const WITHIN: Duration = Duration::from_secs(2);

/// What libvirt says of this host and of the guests that run on it.
#[derive(Debug, Default)]
pub(super) struct LocalHost {
    /// The UUID by which libvirt recognises the host.
    pub(super) uuid: Option<String>,
    /// The CPUs of the guests, with the names of their domains.
    pub(super) cpus: BTreeMap<GuestCpu, Vec<String>>,
}

impl LocalHost {
    /// Queries libvirt. Returns an empty result after an error or a timeout.
    pub(super) fn ask(link: &Arc<ConnectionManager>) -> Self {
        let link = Arc::clone(link);
        in_time(WITHIN, move || Self::read(link.connection(WITHIN).ok()?.connect()).ok()).flatten().unwrap_or_default()
    }

    fn read(connect: &Connect) -> Result<Self, Error> {
        let uuid = uuid_in(&connect.capabilities()?).map(str::to_owned);
        let mut cpus: BTreeMap<GuestCpu, Vec<String>> = BTreeMap::new();
        for domain in connect.list_all_domains(virt_sys::VIR_CONNECT_LIST_DOMAINS_ACTIVE)? {
            // Skip paused domains: the target of a migration is paused, and some versions of libvirt block on queries
            // about it.
            if !domain.state().is_ok_and(|(state, _)| state.to_raw() == virt_sys::VIR_DOMAIN_RUNNING) {
                continue;
            }
            // The domain may have stopped meanwhile.
            let Ok(xml) = domain.xml_desc(virt_sys::VIR_DOMAIN_XML_MIGRATABLE) else { continue };
            if let Some(cpu) = GuestCpu::read(&xml) {
                cpus.entry(cpu).or_default().push(domain.name()?);
            }
        }
        Ok(Self { uuid, cpus })
    }
}

/// The host's UUID in libvirt's capabilities XML, where it is the only `<uuid>`.
pub(super) fn uuid_in(capabilities: &str) -> Option<&str> {
    Some(capabilities.split_once("<uuid>")?.1.split_once("</uuid>")?.0)
}

pub(super) fn findings(cpus: &BTreeMap<GuestCpu, Vec<String>>, others: &[OtherHost]) -> Vec<Found> {
    let reachable = others.iter().filter_map(|other| Some((other, &other.migration.first()?.uri)));
    let pairs: Vec<_> =
        reachable.flat_map(|(other, uri)| cpus.iter().map(move |guests| (other, uri, guests))).collect();
    in_parallel(&pairs, |(other, uri, (cpu, vms))| {
        let found = |reason| {
            let text = format!(
                "it cannot migrate to {}, only restart there. Write a <cpu> into its definition that all hosts have. {reason}",
                other.name
            );
            Found::new(Finding::new(FindingKind::Migration, text), (*vms).clone())
        };
        cpu_incompatibility(uri, cpu).map(found)
    })
}

/// Why the host at `uri` cannot run a guest with this CPU. `None` if it can, or if its libvirt cannot tell.
fn cpu_incompatibility(uri: &str, cpu: &GuestCpu) -> Option<String> {
    // `virsh` reads the CPU from a file. A memfd needs no cleanup.
    let mut file: File = memfd_create("cpu", MFdFlags::empty()).ok()?.into();
    file.write_all(cpu.xml.as_bytes()).ok()?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    let compare = format!("hypervisor-cpu-compare {path} --virttype {}", cpu.hypervisor);
    // Compare twice. Without `--error`, `virsh` prints a verdict in English that can be matched. With it, the message
    // names the missing features, but in the language of the other host.
    let both = format!("{compare}; {compare} --error");
    let said = command(&["virsh", "--quiet", "--connect", uri, &both]).merge_output().run().ok()?.stdout;
    if said.contains("is incompatible") { last_error(&said).map(str::to_owned) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::NodeId;
    use belay_proto::agent::MigrationTarget;

    #[test]
    #[ignore = "needs virsh"]
    fn a_feature_that_another_host_lacks_keeps_a_guest_from_it() {
        let root = tempfile::tempdir().expect("a folder");
        let uri = format!("qemu:///embed?root={}", root.path().display());
        let guests = |feature: &str, vm: &str| {
            let xml = format!("<cpu><model>qemu64</model><feature name='{feature}' policy='require'/></cpu>");
            BTreeMap::from([(GuestCpu { hypervisor: "qemu".to_owned(), xml }, vec![vm.to_owned()])])
        };
        let other = |uri: &str| OtherHost {
            node: NodeId(2),
            name: "node2".to_owned(),
            address: "node2".to_owned(),
            migration: vec![MigrationTarget { uri: uri.to_owned(), tunnelled: false, address: None }],
        };
        assert_eq!(findings(&guests("sse2", "web1"), &[other(&uri)]), []);
        // QEMU's software emulation has no AVX-512.
        let cpus = guests("avx512f", "web2");
        let found = findings(&cpus, &[other(&uri)]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].vms, ["web2"]);
        let text = &found[0].finding.text;
        assert!(
            text.starts_with("it cannot migrate to node2, only restart there") && text.ends_with("avx512f"),
            "{text}"
        );
        assert_eq!(findings(&cpus, &[other("test:///default")]), [], "it cannot compare them");
    }

    #[test]
    fn the_cpus_of_the_running_guests_are_read() {
        // The fake hypervisor runs a domain without a `<cpu>`.
        let connect = Connect::open(Some("test:///default")).expect("libvirt");
        let here = LocalHost::read(&connect).expect("an answer");
        assert!(here.uuid.is_none() && here.cpus.is_empty(), "{here:?}");
        let capabilities = "<capabilities>\n <host>\n  <uuid>b46b</uuid>\n  <cpu/></host></capabilities>";
        assert_eq!(uuid_in(capabilities), Some("b46b"));
    }
}
