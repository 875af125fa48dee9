//! The elements of `cluster.conf` that the reader uses, and the names that only RHCS used. [`super::rows`] has
//! the attributes.

use super::attribute::Attribute;
use super::element::{ElementSchema, element};
use super::fields::Model;
use super::rows::{self, Quorum};
use super::service_tables::{self, TYPES, UNSUPPORTED};
use crate::model::{
    Affinity, Cluster, FailoverDomain, FenceDaemon, Node, Placement, Policy, Totem, Vm, WitnessSettings,
};

/// All elements that the reader uses.
pub(super) fn rules() -> impl Iterator<Item = &'static ElementSchema> {
    ELEMENTS.iter().chain(service_tables::ELEMENTS)
}

/// The rule of an element.
pub(super) fn rule(element: &str) -> Option<&'static ElementSchema> {
    rules().find(|rule| rule.name == element)
}

/// The attributes of an element that Belay uses; none if it does not know the element.
pub fn attributes(element: &str) -> impl Iterator<Item = &'static Attribute> + use<> {
    rule(element).into_iter().flat_map(ElementSchema::read)
}

const UNICAST: &str = "corosync sends to the address of each host, with UDP port 5405";
const KEY: &str = "the key is /etc/corosync/authkey";
pub(super) const EVENTS: &str = "Belay acts on events as they happen and does not poll";
const JOURNAL: &str = "Belay logs to the journal";
const DLM: &str = "set it in dlm.conf, which configures the lock manager";
const IN_A_VM: &str = "a VM starts without the resources nested in it; put them into a <service>, and use depend";

/// The elements other than those of services.
const ELEMENTS: &[ElementSchema] = &[
    ElementSchema {
        quiet: &["alias"],
        children: &[
            "cman",
            "totem",
            "qdevice",
            "witness",
            "clusternodes",
            "fencedevices",
            "fence_daemon",
            "notifications",
            "rm",
        ],
        required: &["clusternodes"],
        unused_children: &[
            (&["quorumd"], "a witness replaces the quorum disk: belay witness init --vote PATH"),
            (&["logging"], JOURNAL),
            (&["uidgid"], "only root uses corosync"),
            (&["dlm", "gfs_controld"], DLM),
            (&["group"], "the group daemon is gone"),
            (&["clvmd"], "shared volumes are configured in lvm.conf (lvmlockd)"),
            (&["fence_xvmd"], "fence_virtd has its own configuration, fence_virt.conf"),
            (&["gulm"], "the gulm lock manager is gone"),
        ],
        ..element("cluster", &[rows::CLUSTER], "The root element.")
    },
    ElementSchema {
        unused: &[
            (&["transport", "broadcast", "port"], UNICAST),
            (&["cluster_id", "hash_cluster_id"], ""),
            (&["keyfile"], KEY),
            (&["nodename"], "start belayd with --node NAME"),
            (&["quorum_dev_poll", "shutdown_timeout", "ccsd_poll", "startup_config_timeout"], ""),
            (&["disallowed", "upgrading", "disable_openais", "max_queued", "debug_mask"], ""),
        ],
        unused_children: &[(&["multicast", "altmulticast"], UNICAST)],
        ..element("cman", &[Quorum::ROWS], "Quorum settings.")
    },
    ElementSchema {
        unused: &[
            (&["consensus", "join", "token_retransmits_before_loss_const"], "corosync computes it from token"),
            (&["fail_recv_const", "seqno_unchanged_const"], ""),
            (&["rrp_mode"], "corosync uses the second network while the first fails"),
            (&["rrp_problem_count_threshold"], ""),
            (&["netmtu"], "Belay sets the packet size itself when it writes corosync.conf"),
            (&["window_size", "max_messages", "vsftype", "version"], ""),
            (&["keyfile"], KEY),
        ],
        unused_children: &[(&["interface"], UNICAST)],
        ..element("totem", &[Totem::ROWS], "Corosync's encryption and timeouts.")
    },
    element("qdevice", &[rows::QDEVICE], "A quorum device (QDevice) for a two-node cluster."),
    element("witness", &[WitnessSettings::ROWS], "Heartbeats on the shared storage."),
    ElementSchema {
        children: &["clusternode"],
        required: &["clusternode"],
        ..element("clusternodes", &[], "The hosts.")
    },
    ElementSchema {
        unused: &[(&["weight"], DLM)],
        children: &["altname", "fence", "unfence"],
        unused_children: &[(&["multicast"], UNICAST)],
        ..element("clusternode", &[Node::ROWS], "A host.")
    },
    ElementSchema {
        unused: &[(&["port", "mcast", "ttl"], UNICAST)],
        ..element("altname", &[rows::ALTNAME], "A second corosync link, for redundancy.")
    },
    ElementSchema {
        children: &["method"],
        ..element("fence", &[], "The host's fence methods, which Belay tries in order.")
    },
    ElementSchema {
        children: &["device"],
        ..element("unfence", &[], "How the host restores its storage access after fabric fencing and a reboot.")
    },
    ElementSchema {
        children: &["device"],
        ..element("method", &[rows::METHOD], "A fence method, which succeeds only if all of its devices do.")
    },
    ElementSchema {
        any_attribute: true,
        ..element("device", &[rows::DEVICE], "A reference to a fence device, with this host's outlet or port.")
    },
    ElementSchema { children: &["fencedevice"], ..element("fencedevices", &[], "The fence devices.") },
    ElementSchema {
        any_attribute: true,
        ..element("fencedevice", &[rows::FENCE_DEVICE], "A fence device, such as a BMC, a PDU or a storage switch.")
    },
    ElementSchema {
        unused: &[
            (&["override_path", "override_time"], ""),
            (
                &["skip_undefined"],
                "Belay does not skip a lost host that has no fence method: its VMs wait for proof that it is off",
            ),
        ],
        ..element("fence_daemon", &[FenceDaemon::ROWS], "When and how Belay fences hosts.")
    },
    element("notifications", &[rows::NOTIFICATIONS], "Where Belay sends notifications of failovers and problems."),
    ElementSchema {
        unused: &[
            (&["log_level", "log_facility"], JOURNAL),
            (&["status_poll_interval", "status_child_max", "statusmax", "transition_throttling"], EVENTS),
            (
                &["central_processing"],
                "every host reaches the same decisions from the same state, so there is no central host",
            ),
        ],
        children: &["failoverdomains", "placement", "vm", "service", "resources", "resource-defaults"],
        unused_children: &[(&["events"], ""), (TYPES, "put it into a <service>"), (UNSUPPORTED, "")],
        ..element("rm", &[Cluster::ROWS], "The VMs and services, and the settings for all of them.")
    },
    ElementSchema { children: &["failoverdomain"], ..element("failoverdomains", &[], "The failover domains.") },
    ElementSchema {
        children: &["failoverdomainnode"],
        ..element("failoverdomain", &[FailoverDomain::ROWS], "The hosts that a VM or service prefers or requires.")
    },
    element("failoverdomainnode", &[rows::DOMAIN_NODE], "A host of a failover domain."),
    ElementSchema {
        children: &["affinity", "anti-affinity"],
        ..element("placement", &[Placement::ROWS], "Limits and rules for the placement and migration of all VMs.")
    },
    element("affinity", &[Affinity::ROWS], "A rule that keeps VMs together on the same host."),
    element("anti-affinity", &[Affinity::ROWS], "A rule that keeps each of its VMs on a different host."),
    ElementSchema {
        unused: &[
            (&["migrate_options"], "Belay does not run virsh to migrate; use the attributes migrate and tunnelled"),
            (&["snapshot"], "the VM is shut down, not saved, when it is stopped"),
            (&["__independent_subtree"], "a VM has no subtree"),
            (&["__enforce_timeouts"], "Belay enforces the time limits of every action"),
            (&["__max_failures", "__failure_expire_time"], EVENTS),
            (&["__max_restarts"], "use max_restarts"),
            (&["__restart_expire_time"], "use restart_expire_time"),
        ],
        children: &["action"],
        unused_children: &[(TYPES, IN_A_VM), (UNSUPPORTED, IN_A_VM)],
        ..element("vm", &[Policy::ROWS, Vm::ROWS], "A virtual machine.")
    },
    element("action", &[rows::ACTION], "Overrides a timeout of a VM or a resource, or a resource's health checks."),
];
