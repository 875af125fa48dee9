//! Lists the secrets that a former member knows and that Belay cannot rotate, so the administrator has to change them.

use crate::setup::certificates::given::needed;
use belay_config::{Cluster, is_secret};
use belay_proto::secret::inside;
use belay_proto::text::word;
use belay_proto::tree::ResourceKind;
use serde::Serialize;
use std::collections::BTreeSet;

/// Arguments of fence agents that name a file or a program with a secret.
const FILES: [&str; 4] = ["identity_file", "key_file", "passwd_script", "password_script"];

/// A secret that is left for the administrator to change.
#[derive(Debug, Serialize)]
pub(super) struct ManualSecret {
    pub(super) what: String,
    /// The command that gives Belay the new value, if Belay stores this secret.
    pub(super) command: Option<String>,
}

/// Which secrets of the cluster Belay has made, and so can replace.
#[derive(Clone, Copy)]
pub(super) struct Made {
    pub(super) corosync_key: bool,
    pub(super) libvirt: bool,
}

pub(super) fn list(cluster: &Cluster, made: Made) -> Vec<ManualSecret> {
    let mut left = Vec::new();
    let mut add = |what: String, command: Option<String>| left.push(ManualSecret { what, command });
    for device in cluster.fence_devices.values() {
        let name = &device.name;
        let secrets = names(device.arguments.iter(), is_secret);
        if !secrets.is_empty() {
            add(format!("the password of {name}"), Some(format!("belay fence-device set {} {secrets}", word(name))));
        }
        let uses = cluster.nodes.values().flat_map(|node| &node.methods).flat_map(|method| &method.devices);
        let of_hosts = uses.filter(|used| used.fence_device == *name).flat_map(|used| &used.arguments);
        let secrets = names(of_hosts.clone(), is_secret);
        if !secrets.is_empty() {
            add(format!("{secrets} where a host uses {name}"), Some("belay config edit".to_owned()));
        }
        let files = names(of_hosts.chain(&device.arguments), |name| FILES.contains(&name.replace('-', "_").as_str()));
        if !files.is_empty() {
            add(format!("the secret behind {files} of {name}"), None);
        }
    }
    for what in of_resources(cluster) {
        add(what, Some("belay config edit".to_owned()));
    }
    if cluster.notifications.webhook.is_some() {
        let command = "belay notify set webhook webhook_headers";
        add("the address and the headers of the webhook".to_owned(), Some(command.to_owned()));
    }
    if !cluster.totem.secauth {
        let what = "all that the hosts send to each other: they do not encrypt, so every host in the network can join. Remove \
                    secauth from <totem>, and renew again";
        add(what.to_owned(), Some("belay config edit".to_owned()));
    } else if !made.corosync_key {
        let what = "corosync's key, because corosync.conf was written by hand; let Belay write it, and renew again";
        add(what.to_owned(), Some("belay config corosync".to_owned()));
    }
    if !needed(cluster) {
        add(
            "root's SSH keys, with which VMs migrate: remove the former member's from authorized_keys".to_owned(),
            None,
        );
    } else if !made.libvirt {
        add("your own certificates for libvirt: remove the former member from tls_allowed_dn_list".to_owned(), None);
    }
    if belay_config::corosync::quorum_device(cluster).is_some() {
        add("the certificate for the quorum device".to_owned(), None);
    }
    if let Some(witness) = cluster.voting_witness() {
        // A vote cannot be turned on while the sum of the hosts' votes is odd.
        let vote = if cluster.tie_breaker().is_some() { " --vote" } else { "" };
        let command = format!("belay witness remove && belay witness init{vote} {}", word(&witness.path));
        add("the key of the tie-breaker".to_owned(), Some(command));
    }
    add("its access to the storage, and the passwords and TPM keys in the VMs' definitions".to_owned(), None);
    left
}

fn of_resources(cluster: &Cluster) -> Vec<String> {
    let mut found = Vec::new();
    for (service, tree) in cluster.trees() {
        for resource in &tree.resources {
            let settings: Vec<(&str, &String)> = match &resource.kind {
                ResourceKind::Ocf(ocf) => ocf.parameters.iter().map(|(name, value)| (name.as_str(), value)).collect(),
                ResourceKind::Mount(mount) => mount.options.iter().map(|options| ("options", options)).collect(),
                _ => continue,
            };
            let secret = settings.into_iter().filter(|(name, value)| is_secret(name) || inside(value).next().is_some());
            found.extend(secret.map(|(name, _)| format!("the secret in {name} of {} in {service}", resource.id)));
        }
    }
    if found.is_empty() && cluster.resources_have_passwords {
        found.push("the passwords of resources that no service runs".to_owned());
    }
    found
}

fn names<'a>(arguments: impl Iterator<Item = &'a (String, String)>, selected: impl Fn(&str) -> bool) -> String {
    let names: BTreeSet<&str> = arguments.map(|(name, _)| name.as_str()).filter(|name| selected(name)).collect();
    Vec::from_iter(names).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_password_is_listed_with_its_command_and_without_its_value() {
        let text = r#"<cluster name="c" config_version="1"><clusternodes><clusternode name="n1" nodeid="1"><fence>
            <method name="1"><device name="pdu" community="s3cret"/></method></fence></clusternode></clusternodes>
            <fencedevices><fencedevice name="bmc 1" agent="fence_ipmilan" passwd="s3cret"/>
            <fencedevice name="pdu" agent="fence_apc" identity_file="/root/key"/></fencedevices>
            <notifications webhook="https://example.org/s3cret"/><rm migration_uri="qemu+tls://%s/system">
            <service name="shop"><netfs name="n" host="h" export="e" mountpoint="/m" fstype="cifs" options="password=s3cret"/>
            <ocf name="db" agent="a"><parameter name="password" value="s3cret"/><parameter name="port" value="1"/>
            <parameter name="url" value="postgres://a:s3cret@db"/></ocf></service></rm></cluster>"#;
        let cluster = belay_config::read("cluster.conf", text).cluster.expect("a cluster");
        let listed = |made| serde_json::to_string(&list(&cluster, made)).expect("JSON");
        let all = listed(Made { corosync_key: true, libvirt: true });
        for part in [
            "belay fence-device set 'bmc 1' passwd",
            "community where a host uses pdu",
            "identity_file of pdu",
            "webhook",
            "options of netfs:n in service:shop",
            "password of ocf:db in service:shop",
            "url of ocf:db in service:shop",
        ] {
            assert!(all.contains(part), "{all}");
        }
        assert!(["s3cret", "corosync", "libvirt", "port"].iter().all(|part| !all.contains(part)), "{all}");
        let none = listed(Made { corosync_key: false, libvirt: false });
        assert!(none.contains("corosync's key") && none.contains("tls_allowed_dn_list"), "{none}");
    }

    #[test]
    fn the_advice_for_the_witness_gives_it_a_vote_only_where_that_is_accepted() {
        let advice = |hosts: u32| {
            let nodes: String = (1..=hosts).map(|id| format!(r#"<clusternode name="n{id}" nodeid="{id}"/>"#)).collect();
            let witness = format!(r#"<witness path="/w" id="{}" vote="1"/>"#, "01".repeat(16));
            let text = format!(
                r#"<cluster name="c" config_version="1">{witness}<clusternodes>{nodes}</clusternodes></cluster>"#
            );
            let cluster = belay_config::read("cluster.conf", &text).cluster.expect("a cluster");
            serde_json::to_string(&list(&cluster, Made { corosync_key: true, libvirt: true })).expect("JSON")
        };
        assert!(advice(2).contains("belay witness init --vote /w"), "{}", advice(2));
        assert!(advice(3).contains("belay witness init /w"), "{}", advice(3));
    }
}
