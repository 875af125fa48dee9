//! One host's part of a renewal. `belayd` starts it on each member, as `belay-renew.service`.
//!
//! No host takes a step before all have taken the one before. So any two hosts trust each other at each moment, also if the
//! renewal ends early, and a new one can begin from there.

use super::sealed_secrets::{Receiver, Secrets};
use super::watch::{ASK_EVERY, request, watch};
use crate::setup::certificates::authority::Holder;
use crate::setup::certificates::libvirt::Certificates;
use crate::setup::certificates::qemu::QemuCertificates;
use crate::setup::certificates::trust::Trust;
use crate::setup::files::{exchange, write};
use crate::setup::renewal::{last, other_key, remove_other_keys};
use crate::setup::services::reload_certificates;
use crate::shared::config::findings::valid;
use crate::shared::config::versions::text_in_force;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::connect;
use belay_config::{Cluster, corosync};
use belay_proto::renewal::{Progress, Renewal, RenewalReply, RenewalStep};
use belay_proto::{ClusterRequest, NodeId};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a host waits for the others' step.
const PATIENCE: Duration = Duration::from_secs(60);

struct Part<'a> {
    socket: &'a Path,
    console: &'a mut Console,
    cluster: &'a Cluster,
    round: u64,
    progress: Progress,
    /// None if an administrator gave this host its certificates, or if it has none.
    libvirt: Option<Certificates>,
    qemu: QemuCertificates,
}

pub(super) fn run(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (me, renewal) = (patiently(|| connect(socket))?.1.node, patiently(|| last(socket))?);
    if !renewal.runs || renewal.renewal.hosts.get(&me).is_none_or(|own| own.step != RenewalStep::Asked) {
        return Err(Failure::of("no renewal waits for this host; begin one with: belay renew"));
    }
    let cluster = valid("cluster.conf", &patiently(|| text_in_force(socket))?)?;
    let mut part = Part {
        socket,
        console,
        cluster: &cluster,
        round: renewal.renewal.round,
        progress: Progress::default(),
        libvirt: None,
        qemu: QemuCertificates::of_this_host(),
    };
    let result = part.take_steps(me, renewal.renewal.with_key);
    if let Err(failure) = &result
        && last(socket).is_ok_and(|last| last.runs)
    {
        part.give_up(failure.to_string().trim_start_matches("belay: "));
    }
    result.map(|()| 0)
}

impl Part<'_> {
    fn take_steps(&mut self, me: NodeId, with_key: bool) -> Result<(), Failure> {
        let own = self.cluster.nodes.get(&me).ok_or_else(|| Failure::of("this host is no member"))?;
        let holder = Holder { name: &own.name, address: corosync::address(own) };
        let libvirt = Certificates::of_this_host();
        self.libvirt = libvirt.are_renewable()?.then_some(libvirt);
        let secrets = self.receive(me)?;

        let trusted = self.trust(Trust::Also, &secrets).and_then(|()| {
            if with_key {
                write(&other_key(self.round), &secrets.corosync_key, 0o400)?;
            }
            self.reach(RenewalStep::Trusts)
        });
        // If the cluster does not answer, other hosts may have gone on.
        let has_ended = |last: RenewalReply| {
            !last.runs && last.renewal.round == self.round && last.renewal.reached < RenewalStep::Trusts
        };
        if trusted.is_err() && (self.progress.step < RenewalStep::Trusts || last(self.socket).is_ok_and(has_ended)) {
            let _ = self.trust(Trust::NoLonger, &secrets);
            let _ = std::fs::remove_file(other_key(self.round));
        }
        trusted?;

        if let Some(libvirt) = &self.libvirt {
            libvirt.sign_with(&secrets.libvirt)?;
            libvirt.certify(&secrets.libvirt, holder)?;
            reload_certificates()?;
        }
        self.qemu.store(&secrets.qemu)?;
        self.qemu.certify_again(&secrets.qemu, holder)?;
        self.progress.sealed.clear();
        self.reach(RenewalStep::Uses)?;
        // The daemon shows entries that may still be lost. It answers a request only when those before it are committed.
        self.reach(RenewalStep::Uses)?;

        // This comes first: it needs no room on the disk, and all hosts must get it at the same time.
        if with_key {
            exchange(&other_key(self.round), &other_key(self.round).with_extension(""))?;
        }
        self.trust(Trust::Only, &secrets)?;
        self.qemu.create(&secrets.qemu, holder)?;
        self.reach(RenewalStep::Done)?;
        let is_last = |last: RenewalReply| last.renewal.round == self.round;
        if watch(self.socket, self.cluster, self.console).is_ok() && last(self.socket).is_ok_and(is_last) {
            remove_other_keys();
        }
        Ok(())
    }

    /// Gets the new secrets. The first host makes them.
    fn receive(&mut self, me: NodeId) -> Result<Secrets, Failure> {
        let receiver = Receiver::new()?;
        self.progress.public_key = Some(receiver.public_key());
        let renewal = self.reach(RenewalStep::Ready)?;
        let first = renewal.hosts.keys().next().copied().unwrap_or(me);
        if first == me {
            let secrets = Secrets::new()?;
            let keys = renewal.hosts.values().filter_map(|host| host.public_key.as_deref());
            self.progress.sealed = keys.map(|key| secrets.seal(key)).collect::<Result<_, _>>()?;
            self.report()?;
            return Ok(secrets);
        }
        let open =
            |renewal: &Renewal| renewal.hosts.get(&first)?.sealed.iter().find_map(|sealed| receiver.open(sealed));
        self.wait(|_| vec![first], open)
    }

    fn trust(&self, trust: Trust, secrets: &Secrets) -> Result<(), Failure> {
        self.qemu.trust(trust, &secrets.qemu)?;
        let Some(libvirt) = &self.libvirt else { return Ok(()) };
        libvirt.trust(trust, &secrets.libvirt)?;
        reload_certificates()
    }

    /// Says that this host has taken a step, and waits until all hosts have.
    fn reach(&mut self, step: RenewalStep) -> Result<Renewal, Failure> {
        self.progress.step = step;
        self.report()?;
        let behind =
            |renewal: &Renewal| renewal.hosts.iter().filter(|(_, host)| host.step < step).map(|(id, _)| *id).collect();
        self.wait(behind, |renewal| (renewal.reached >= step).then(|| renewal.clone()))
    }

    /// A host that has waited too long says so, and looks once more: the others may have gone on just before.
    fn wait<T>(
        &mut self,
        awaited: impl Fn(&Renewal) -> Vec<NodeId>,
        arrived: impl Fn(&Renewal) -> Option<T>,
    ) -> Result<T, Failure> {
        let began = Instant::now();
        loop {
            let is_late = began.elapsed() > PATIENCE;
            match last(self.socket) {
                Ok(last) if last.renewal.round != self.round => {
                    return Err(Failure::of("another renewal has begun"));
                }
                Ok(last) => {
                    if let Some(value) = arrived(&last.renewal) {
                        self.progress.trouble = None;
                        return Ok(value);
                    } else if !last.runs || self.progress.trouble.is_some() {
                        let trouble = last.trouble.or(self.progress.trouble.clone()).unwrap_or_default();
                        return Err(Failure::of(format!("the renewal has ended early: {trouble}")));
                    } else if is_late {
                        let name = |id: &NodeId| self.cluster.nodes.get(id).map_or("a host", |node| &node.name);
                        let names = awaited(&last.renewal).iter().map(name).collect::<Vec<_>>().join(", ");
                        self.give_up(&format!("{names} did not go on; see there: journalctl -u belay-renew -u belayd"));
                    }
                }
                // The daemon may be restarting.
                Err(_) if !is_late => {}
                Err(failure) => return Err(failure),
            }
            std::thread::sleep(ASK_EVERY);
        }
    }

    fn report(&mut self) -> Result<(), Failure> {
        let report = ClusterRequest::ReportRenewal { round: self.round, progress: self.progress.clone() };
        patiently(|| request(self.socket, report.clone(), self.console))
    }

    fn give_up(&mut self, trouble: &str) {
        self.progress.trouble = Some(trouble.to_owned());
        if let Err(failure) = self.report() {
            self.console.print_error(&failure.to_string());
        }
    }
}

/// The daemon may be restarting, or the cluster without quorum for a moment.
fn patiently<T>(mut call: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let began = Instant::now();
    loop {
        match call() {
            Err(_) if began.elapsed() < PATIENCE / 2 => std::thread::sleep(Duration::from_secs(1)),
            result => return result,
        }
    }
}
