//! Random entries about hosts: their sizes, checks and troubles, their fencing, and how they leave.

use super::{EntryGenerator, boot};
use belay_engine::state::State;
use belay_proto::check::{Finding, FindingKind, Found};
use belay_proto::cpu::Cpu;
use belay_proto::disk_claims::{DiskClaim, DiskClaims, DomainClaims};
use belay_proto::entry::Observation;
use belay_proto::entry::{Departure, DeviceProblem, EntryPayload, FenceOutcome};
use belay_proto::health::{HealthReport, Level, Network, NetworkReport, Source, Symptom, Tap, Uplink};
use belay_proto::huge_pages::{Pool, Pools};
use belay_proto::migration::Unmigratable;
use belay_proto::nfs::{NfsClient, Server, Share, Support};
use belay_proto::{CorosyncFile, Delays, HostFacts, ServiceName, Size, Span};
use std::collections::BTreeMap;
use std::sync::Arc;

impl EntryGenerator<'_, '_> {
    pub(super) fn facts(&mut self) -> EntryPayload {
        if self.dice.once_in(2) {
            return self.health();
        }
        if self.dice.once_in(4) {
            let span = |sides| [Span::millis(120), Span::ZERO, Span(u64::MAX)][sides];
            return EntryPayload::Delays(Delays { pause: span(self.dice.below(3)), token: span(self.dice.below(3)) });
        }
        let mut host =
            HostFacts::new([16_384, 1024, 0, u64::MAX][self.dice.below(4)], [8, 1, 0, u32::MAX][self.dice.below(4)]);
        let has_hardware = self.dice.once_in(3);
        if has_hardware {
            let pool = Pool { reserved_mib: self.memory_mib(), surplus_mib: self.memory_mib() };
            host.huge_pages = Some(Pools { two_mib: pool, one_gib: pool, ..Pools::default() });
            (host.cpu, host.cpu_is_pending) = (Some(self.cpu()), self.dice.once_in(8));
        }
        let mut domains = BTreeMap::new();
        for _ in 0..self.dice.below(4) {
            let mut size = Size::new(self.memory_mib(), [1, 16, 0, u32::MAX][self.dice.below(4)]);
            if has_hardware {
                (size.huge_pages_mib.default_size, size.huge_pages_mib.one_gib) =
                    (self.memory_mib(), self.memory_mib());
            }
            domains.insert(self.domain(), size);
        }
        EntryPayload::Facts { kind: "vm".into(), host, domains }
    }

    fn memory_mib(&mut self) -> u64 {
        [512, 8192, 0, u64::MAX][self.dice.below(4)]
    }

    fn cpu(&mut self) -> Arc<Cpu> {
        let vendor = [Some("Intel"), Some("AMD"), None][self.dice.below(3)];
        Arc::new(Cpu::new(&self.text(), vendor, ["sse2", "avx"].into_iter().take(self.dice.below(3))))
    }

    pub(super) fn mobility(&mut self) -> Observation {
        match self.dice.below(3) {
            0 => Observation::Converges,
            1 => Observation::CpuModel(self.cpu()),
            _ => Observation::Unmigratable(Unmigratable::ALL.get(self.dice.below(10)).copied()),
        }
    }

    fn nfs_client(&mut self) -> EntryPayload {
        let server = Server { address: ([192, 0, 2, 1], 2049).into(), minor: [1, u32::MAX][self.dice.below(2)] };
        let support = [Support::Tested(server), Support::Untested, Support::Failed(self.text())];
        let share = Share { source: self.text(), point: self.text(), support: support[self.dice.below(3)].clone() };
        let shares = vec![share; self.dice.below(3)];
        EntryPayload::Nfs(NfsClient { hostname: self.text(), identifier: None, shares }.into())
    }

    fn health(&mut self) -> EntryPayload {
        if self.dice.once_in(6) {
            return self.nfs_client();
        }
        let (network, tap) =
            (Network::device("br0"), Tap { domain: self.domain(), device: self.text(), bridge: self.text() });
        if self.dice.once_in(3) {
            return EntryPayload::Networks([(self.domain(), [network].into())].into());
        }
        if self.dice.once_in(4) {
            return EntryPayload::TapPutBack(tap);
        }
        let lost = vec![self.text()];
        let uplinks = [Uplink::Absent, Uplink::Hidden, Uplink::Up { lost: lost.clone() }, Uplink::Down { lost }];
        let seen = NetworkReport {
            network,
            uplink: uplinks[self.dice.below(4)].clone(),
            hears: [None, Some([].into()), Some([self.node()].into())][self.dice.below(3)].clone(),
            gateway_answers: [None, Some(false), Some(true)][self.dice.below(3)],
        };
        let level = [Level::Alarm, Level::Avoid, Level::Leave][self.dice.below(3)];
        let symptoms = vec![Symptom { source: Source::OutOfMemory, level, text: self.text() }; self.dice.below(3)];
        EntryPayload::Health(
            HealthReport { networks: vec![seen], symptoms, loose_taps: vec![tap], ..Default::default() }.into(),
        )
    }

    pub(super) fn claims(&mut self) -> DiskClaims {
        let claim = DiskClaim { id: self.dice.below(2).to_string(), writes: !self.dice.once_in(3), path: self.text() };
        DiskClaims::new([claim].into())
    }

    fn uuids(&mut self) -> EntryPayload {
        if self.dice.once_in(3) {
            let (claims, domain) = (self.claims(), self.domain());
            return match ServiceName::vm(&domain) {
                Ok(vm) if self.dice.once_in(2) => EntryPayload::DisksInUse { vm, claims },
                _ => EntryPayload::UnprotectedDisks {
                    claims: DomainClaims::new(claims.iter().map(|it| (it.clone(), domain.clone())).collect()),
                },
            };
        }
        let uuid = ["u1", "u2", ""][self.dice.below(3)].to_owned();
        if self.dice.once_in(2) {
            return EntryPayload::Uuids {
                vms: ServiceName::vm(&self.domain()).map(|vm| (vm, uuid)).into_iter().collect(),
            };
        }
        let size = self.dice.once_in(4).then_some(belay_proto::Size::new(u64::MAX, u32::MAX));
        let vm = belay_proto::UnmanagedVm { name: self.domain(), size };
        let domains: BTreeMap<_, _> = (0..self.dice.below(2)).map(|_| (uuid.clone(), vm.clone())).collect();
        EntryPayload::Unprotected { domains: domains.into() }
    }

    pub(super) fn devices_checked(&mut self) -> EntryPayload {
        if self.dice.once_in(3) {
            return self.uuids();
        }
        if self.dice.once_in(3) {
            let domains = (0..self.dice.below(3)).map(|_| (self.domain(), "/vms".to_owned())).collect();
            let (domains, other_files) = if self.dice.once_in(4) { ([].into(), domains) } else { (domains, [].into()) };
            return EntryPayload::StorageHangs { kind: "vm".into(), domains, other_files };
        }
        let problem = |_| {
            let (node, says_off, reason) = (self.node(), self.dice.once_in(2), self.text());
            DeviceProblem {
                port: None,
                node,
                device: "bmc1".to_owned(),
                says_off,
                off_during: None,
                fault: None,
                reason,
                is_unconfirmed: false,
            }
        };
        EntryPayload::DevicesChecked { version: None, problems: (0..2).map(problem).collect() }
    }

    pub(super) fn checked(&mut self) -> EntryPayload {
        let kinds = [FindingKind::Network, FindingKind::Conflict, FindingKind::OtherManager];
        let found = (0..self.dice.below(4)).map(|_| {
            let finding = Finding::new(kinds[self.dice.below(kinds.len())], self.text());
            Found::new(finding, (0..self.dice.below(4)).map(|_| self.domain()).collect())
        });
        let found = found.collect();
        let round = [1, 2, 3, 0, u64::MAX][self.dice.below(5)];
        EntryPayload::Checked { round, found: if self.dice.once_in(4) { None } else { Some(found) } }
    }

    /// A hypervisor that does not answer, a disk that is full, or a `corosync.conf`.
    pub(super) fn trouble(&mut self) -> EntryPayload {
        if self.dice.once_in(2) {
            return self.corosync();
        }
        if self.dice.once_in(2) {
            let trouble = if self.dice.once_in(2) { Some(self.text()) } else { None };
            return EntryPayload::Store { trouble };
        }
        let running = (0..self.dice.below(4)).map(|_| self.domain()).collect();
        EntryPayload::Unresponsive { kind: "vm".into(), boot: boot("boot"), running, reason: self.text() }
    }

    /// A `corosync.conf`, or the end of an attempt to use it.
    fn corosync(&mut self) -> EntryPayload {
        let text = self.dice.below(2) as u64;
        let trouble = if self.dice.once_in(3) { Some(self.text()) } else { None };
        if self.dice.once_in(2) {
            return EntryPayload::CorosyncRead { text, trouble };
        }
        let by_hand = if self.dice.once_in(3) { Some(vec![self.text()]) } else { None };
        let key = [Some(1), None, Some(2)][self.dice.below(3)];
        EntryPayload::CorosyncFile(CorosyncFile {
            text,
            key,
            encrypted: self.dice.once_in(2),
            by_hand,
            trouble,
            migration_keys: false,
            wants_migration_keys: false,
        })
    }

    pub(super) fn fence_outcome(&mut self) -> EntryPayload {
        let outcome = match self.dice.below(6) {
            5 => FenceOutcome::WatchdogFired,
            0 => FenceOutcome::Confirmed { method: self.text(), switch_on: vec![0, u32::MAX] },
            1 => FenceOutcome::Failed { reason: self.text(), faults: Vec::new() },
            2 => FenceOutcome::SwitchedOn,
            3 => FenceOutcome::FoundOff { method: self.text() },
            _ => FenceOutcome::StaysOff { reason: self.text() },
        };
        EntryPayload::FenceOutcome { victim: self.node(), attempt: [1, 2, 3, 0, u32::MAX][self.dice.below(5)], outcome }
    }

    pub(super) fn leave_or_silence(&mut self, state: &State) -> EntryPayload {
        if self.dice.once_in(2) {
            if self.dice.once_in(4) {
                return EntryPayload::RingRuns;
            }
            return EntryPayload::Leave {
                how: [Departure::Keep, Departure::Stop, Departure::ShutDown, Departure::RingStops][self.dice.below(4)],
            };
        }
        if self.dice.once_in(3) {
            return self.watchdog(state);
        }
        let node = self.node();
        let present = state.view().and_then(|view| view.members.iter().find(|member| member.node == node));
        let incarnation = match present {
            Some(member) if !self.dice.once_in(4) => member.incarnation,
            _ => self.incarnation(),
        };
        EntryPayload::Silent { node, incarnation }
    }

    fn watchdog(&mut self, state: &State) -> EntryPayload {
        if self.dice.once_in(4) {
            return EntryPayload::WasReset { reason: self.text() };
        }
        let asked = state.node(self.node()).map(|node| node.watchdog.asked).unwrap_or_default();
        let timeout = [Span::seconds(5), Span::ZERO, Span(u64::MAX)].get(self.dice.below(4)).copied();
        timeout.map_or(EntryPayload::WatchdogOutdated { asked }, |timeout| EntryPayload::Watchdog { asked, timeout })
    }
}
