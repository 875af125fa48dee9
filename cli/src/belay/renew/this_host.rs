//! One host's part of a key rotation. `belayd` starts it on each member as `belay-renew.service`.
//!
//! The hosts take these steps, with a barrier in the cluster state after each:
//!
//! 1. `Ready`: publish an ephemeral public key. The host with the lowest id then generates the new secrets, and seals
//!    them for each key.
//! 2. `Trusts`: accept the new certificate authorities in addition to the old ones, and store corosync's new key next
//!    to the current one.
//! 3. `Uses`: present certificates from the new authorities.
//! 4. `Done`: swap corosync's key files, and stop accepting the old authorities.
//!
//! No host starts a step before all have finished the previous one. So a host presents a new certificate only when all
//! accept it, and rejects old ones only when none presents them. Any two hosts therefore trust each other at every
//! moment, even if the rotation is aborted, and a new rotation can start from there.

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

/// How long a host waits at a barrier before it aborts the rotation.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(60);

struct HostRotation<'a> {
    socket: &'a Path,
    console: &'a mut Console,
    cluster: &'a Cluster,
    round: u64,
    progress: Progress,
    /// libvirt's certificates, or `None` if this host has none, or has some that the administrator has supplied.
    libvirt: Option<Certificates>,
    qemu: QemuCertificates,
}

pub(super) fn run(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (me, renewal) = (with_retries(|| connect(socket))?.1.node, with_retries(|| last(socket))?);
    if !renewal.runs || renewal.renewal.hosts.get(&me).is_none_or(|own| own.step != RenewalStep::Asked) {
        return Err(Failure::of("no renewal is waiting for this host; to start one, run: belay renew"));
    }
    let cluster = valid("cluster.conf", &with_retries(|| text_in_force(socket))?)?;
    let mut part = HostRotation {
        socket,
        console,
        cluster: &cluster,
        round: renewal.renewal.round,
        progress: Progress::default(),
        libvirt: None,
        qemu: QemuCertificates::of_this_host(),
    };
    let result = part.take_steps(me, &renewal.renewal);
    if let Err(failure) = &result
        && last(socket).is_ok_and(|last| last.runs)
    {
        part.give_up(&failure.cause());
    }
    result.map(|()| 0)
}

impl HostRotation<'_> {
    fn take_steps(&mut self, me: NodeId, &Renewal { with_key, is_automatic, .. }: &Renewal) -> Result<(), Failure> {
        let own = self.cluster.nodes.get(&me).ok_or_else(|| Failure::of("this host is not a member"))?;
        let holder = Holder { name: &own.name, address: corosync::address(own) };
        let libvirt = Certificates::of_this_host();
        self.libvirt = (!is_automatic && libvirt.are_renewable()?).then_some(libvirt);
        let secrets = self.receive(me)?;

        let trusted = self.trust(Trust::Also, &secrets).and_then(|()| {
            if with_key {
                write(&other_key(self.round), &secrets.corosync_key, 0o400)?;
            }
            self.pass_barrier(RenewalStep::Trusts)
        });
        // After a failure, withdraw the new trust only if no host can be using the new certificates: this host has
        // never reported `Trusts`, or the rotation is known to have ended before that barrier. If the cluster does not
        // answer, the others may have passed it.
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
        self.pass_barrier(RenewalStep::Uses)?;
        // Repeating the report is deliberate. The barrier was read from applied entries, which can still be lost, and
        // the next step cannot be undone. The daemon answers a request only when all earlier entries are committed.
        self.pass_barrier(RenewalStep::Uses)?;

        // Swap the key first: that needs no free disk space, and all hosts must get the new key at the same time.
        if with_key {
            exchange(&other_key(self.round), &other_key(self.round).with_extension(""))?;
        }
        self.trust(Trust::Only, &secrets)?;
        self.qemu.create(&secrets.qemu, holder)?;
        self.pass_barrier(RenewalStep::Done)?;
        let is_last = |last: RenewalReply| last.renewal.round == self.round;
        if watch(self.socket, self.cluster, self.console).is_ok() && last(self.socket).is_ok_and(is_last) {
            remove_other_keys();
        }
        Ok(())
    }

    /// Obtains the new secrets. The host with the lowest id generates them, and the others wait for their sealed copy.
    fn receive(&mut self, me: NodeId) -> Result<Secrets, Failure> {
        let receiver = Receiver::new()?;
        self.progress.public_key = Some(receiver.public_key());
        let renewal = self.pass_barrier(RenewalStep::Ready)?;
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

    /// Reports that this host has completed a step, and waits at the barrier until all hosts have.
    fn pass_barrier(&mut self, step: RenewalStep) -> Result<Renewal, Failure> {
        self.progress.step = step;
        self.report()?;
        let behind =
            |renewal: &Renewal| renewal.hosts.iter().filter(|(_, host)| host.step < step).map(|(id, _)| *id).collect();
        self.wait(behind, |renewal| (renewal.reached >= step).then(|| renewal.clone()))
    }

    /// Polls the rotation until `arrived` returns a value. `awaited` names the hosts to blame after a timeout.
    ///
    /// On a timeout the host reports the failure, and then polls once more. The barrier may have opened just before its
    /// report was applied, and then it must continue with the others.
    fn wait<T>(
        &mut self,
        awaited: impl Fn(&Renewal) -> Vec<NodeId>,
        arrived: impl Fn(&Renewal) -> Option<T>,
    ) -> Result<T, Failure> {
        let began = Instant::now();
        loop {
            let is_late = began.elapsed() > BARRIER_TIMEOUT;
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
                        return Err(Failure::of(format!("the renewal was aborted: {trouble}")));
                    } else if is_late {
                        let name = |id: &NodeId| self.cluster.nodes.get(id).map_or("a host", |node| &node.name);
                        let names = awaited(&last.renewal).iter().map(name).collect::<Vec<_>>().join(", ");
                        self.give_up(&format!(
                            "{names} did not finish this step in time; run there: journalctl -u belay-renew -u belayd"
                        ));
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
        with_retries(|| request(self.socket, report.clone(), self.console))
    }

    fn give_up(&mut self, trouble: &str) {
        self.progress.trouble = Some(trouble.to_owned());
        if let Err(failure) = self.report() {
            self.console.print_error(&failure.to_string());
        }
    }
}

/// Retries a call for a while, because the daemon may be restarting, or the cluster may be briefly without quorum.
fn with_retries<T>(mut call: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let began = Instant::now();
    loop {
        match call() {
            Err(_) if began.elapsed() < BARRIER_TIMEOUT / 2 => std::thread::sleep(Duration::from_secs(1)),
            result => return result,
        }
    }
}
