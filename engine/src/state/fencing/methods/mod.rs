//! Which fence methods Belay can rely on, and for what.
//!
//! The other files of this directory collect evidence against methods. This one has the single assessment that every
//! user of a method asks for, so that the status, the plans and the attempts differ only where `rules_out` says so.

pub(crate) mod false_off;
mod false_proofs;
mod lost_fencer;
mod new_outlets;
pub(crate) mod unproven;
pub(super) mod wrong_devices;

use crate::state::State;
use crate::state::context::Context;
use belay_config::model::{Cluster, FenceEffect, Method};
use belay_proto::{NodeId, ReplayRule};

/// A reason not to rely on a fence method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Objection {
    /// It relies on Ceph's blocklist, which does not stop everything that the host runs.
    BlocklistGap,
    /// Its configuration is wrong, for example because another host has the same outlet.
    Flawed,
    /// It revokes a reservation key that the host has not registered yet.
    OldKey,
    /// It closes a port that the host may be about to open again.
    MayUnfence,
    /// The host has answered after this method's "off", during its present absence.
    Survived,
    /// It has been seen not to switch its own host.
    Miswired,
    /// Its agent reports success without knowing it, and the configuration does not accept that.
    Unproven,
    /// It works only after a kernel crash.
    NeedsCrash,
}

/// What a method is wanted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// An attempt switches its devices.
    SwitchOff,
    /// An attempt only reads its devices, and takes "off" as proof.
    Read,
    /// The status counts on it for a future loss of the host.
    Protect,
    /// Belay decides to fence a member for a fault, and drains it first.
    FenceMember,
    /// An administrator asks to power the host on.
    SwitchOn,
}

impl Objection {
    /// The order decides which reason an administrator sees if several apply.
    const ALL: [Self; 8] = [
        Self::BlocklistGap,
        Self::Flawed,
        Self::OldKey,
        Self::MayUnfence,
        Self::Survived,
        Self::Miswired,
        Self::Unproven,
        Self::NeedsCrash,
    ];

    fn rules_out(self, purpose: Purpose, context: &Context) -> bool {
        use Purpose::{FenceMember, Protect, Read, SwitchOff, SwitchOn};
        match (self, purpose) {
            // These doubt only that "off" stops the host.
            (Self::BlocklistGap | Self::Unproven, SwitchOff | Read | Protect) => true,
            (Self::BlocklistGap | Self::Unproven, FenceMember) => context.has(ReplayRule::BlocklistsFence),
            (Self::BlocklistGap | Self::Unproven, SwitchOn) => false,
            // "On" could start another machine while someone is working on it.
            (Self::Flawed, SwitchOff | Read | SwitchOn) => true,
            // Finding flaws compares all hosts' devices, which is too slow here. The members' checks report them instead.
            (Self::Flawed, Protect | FenceMember) => false,
            // These describe the moment at which a host was lost, and say nothing about a later one.
            (Self::OldKey | Self::MayUnfence | Self::Survived, SwitchOff | Read) => true,
            (Self::OldKey | Self::MayUnfence | Self::Survived, Protect | FenceMember | SwitchOn) => false,
            // Reading harms no other host. `Fencing::may_read` says when the answer can only be about this one.
            (Self::Miswired, Read) => false,
            (Self::Miswired, SwitchOff | Protect | FenceMember | SwitchOn) => true,
            // A lost host may have crashed, but a member has not.
            (Self::NeedsCrash, SwitchOff | Read | SwitchOn) => false,
            (Self::NeedsCrash, Protect) => true,
            (Self::NeedsCrash, FenceMember) => context.has(ReplayRule::BmcsMayFalter),
        }
    }
}

impl State {
    /// The first objection that rules a host's method out for this purpose, and its explanation.
    pub(crate) fn objection(&self, node: NodeId, method: &Method, purpose: Purpose) -> Option<(Objection, String)> {
        let mut relevant = Objection::ALL.into_iter().filter(|it| it.rules_out(purpose, &self.context));
        relevant.find_map(|objection| Some((objection, self.grounds(objection, node, method, purpose)?)))
    }

    /// The methods of a host that nothing rules out for this purpose.
    pub(crate) fn usable_methods(&self, node: NodeId, purpose: Purpose) -> Vec<&Method> {
        let methods = self.context.host(node).into_iter().flat_map(|host| &host.methods);
        methods.filter(|method| self.objection(node, method, purpose).is_none()).collect()
    }

    /// Why this objection applies to the method, if it does.
    fn grounds(&self, objection: Objection, node: NodeId, method: &Method, purpose: Purpose) -> Option<String> {
        let Self { context, membership, fencing, .. } = self;
        let (config, host) = context.cluster().zip(context.host(node))?;
        let (name, storage) = (&host.name, membership.get(node).map(|record| &record.storage));
        match objection {
            Objection::BlocklistGap => self.blocklist_gap(node, method),
            Objection::Flawed if config.hides_fence_devices() => None,
            Objection::Flawed => {
                let mut flaws = config.fence_flaws().into_iter().filter(|flaw| flaw.node.id == node);
                let flaw = flaws.find(|flaw| flaw.method.and_then(|at| host.methods.get(at)) == Some(method))?;
                Some(flaw.to_string())
            }
            Objection::OldKey => {
                let has_key = method.devices.iter().any(|used| config.reservation_key(host, used).is_some());
                (has_key && storage?.has_old_key())
                    .then(|| format!("{name} has not registered its new key, and may write with the old one"))
            }
            Objection::MayUnfence => (storage?.may_open() && !config.cuts_power(host, method))
                .then(|| format!("{name} was unfencing itself when it was lost, and may open its storage again")),
            Objection::Survived => fencing.victim(node)?.methods_survived.contains(&method.name).then(|| {
                format!(
                    "{name} still answered after it, so it may have switched another machine off: correct its devices in \
                     cluster.conf, or add them to <unfence> if they cut off only storage"
                )
            }),
            // A request to fence the host tests the method anew.
            Objection::Miswired if purpose == Purpose::SwitchOff && fencing.is_retested(node, &method.name) => None,
            Objection::Miswired => fencing.wrong_devices.describe(context, node, &method.name),
            Objection::Unproven => unproven::refusal(context, membership, node, method),
            Objection::NeedsCrash => needs_crash(context, config, method).then(|| {
                "fence_kdump works only after a kernel crash; add a fence method that powers the host off".to_owned()
            }),
        }
    }
}

/// Whether a method works only for a host whose kernel has crashed.
pub(super) fn needs_crash(context: &Context, config: &Cluster, method: &Method) -> bool {
    let mut devices = method.devices.iter().filter_map(|used| config.fence_devices.get(&used.fence_device));
    context.has(ReplayRule::DumpsAreNoProtection) && devices.any(|device| device.effect() == FenceEffect::Dumps)
}
