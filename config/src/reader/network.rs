//! Reads what corosync needs to know: the networks of the hosts, and how fast it must notice the loss of one.

use super::addresses::host;
use super::fields::Model;
use super::findings::{Findings, quoted};
use super::members::Members;
use super::values::Values;
use super::xml::{self, Xml};
use crate::corosync;
use crate::model::{Cluster, PROFILES, Totem};
use std::collections::BTreeMap;

/// With a shorter token timeout, a busy host can be declared lost.
const SAFE_TOKEN_MS: u32 = 500;
/// Corosync's default, above which the reader warns. Files from RHCS often have more, because of a quorum disk.
const SLOW_TOKEN_MS: u32 = 3000;
/// With more hosts than this, a long token timeout gets no warning, because the token has to pass through all of them.
const FEW_HOSTS_MAX: usize = 8;

/// `totem/@profile`, `@token` and `@secauth`.
pub(super) fn totem(element: Option<Xml<'_>>, hosts: usize, findings: &mut Findings<'_>) -> Totem {
    let mut totem = Totem::default();
    let Some(element) = element else { return totem };
    let mut values = Values::of(element, findings);
    for row in Totem::ROWS {
        match row.name {
            "profile" => totem.token_ms = profile(&mut values).unwrap_or(totem.token_ms),
            name => totem.read(name, &mut values),
        }
    }
    if let Some(at) = values.at("secauth")
        && !totem.secauth
    {
        values
            .warning(at, "corosync after 3.1.10 does not start without encryption, unless it was built for that")
            .help("remove secauth before you upgrade corosync, and give all hosts the same /etc/corosync/authkey");
    }
    let (Some(at), token_ms) = (values.at("token"), totem.token_ms) else { return totem };
    if token_ms < SAFE_TOKEN_MS {
        values
            .warning(at, format!("with token={token_ms}, a busy host may be considered lost and be fenced"))
            .help("remove the attribute token: with the default of 1000, a lost host is noticed after 2.2 seconds");
    } else if token_ms > SLOW_TOKEN_MS && hosts <= FEW_HOSTS_MAX {
        let seconds = u64::from(token_ms) * 22 / 10_000;
        values
            .warning(at, format!("with token={token_ms}, a lost host is noticed only after {seconds} seconds"))
            .help("remove the attribute token: with the default of 1000, it takes 2.2 seconds");
    }
    totem
}

/// The token of `@profile`.
fn profile(values: &mut Values<'_, '_, '_>) -> Option<u32> {
    let profile: &str = values.get("profile")?;
    if let Some(token) = values.text("token") {
        values.warning(token.at, "token is used, and profile has no effect").help("remove one of them");
    }
    PROFILES.iter().find(|(name, _)| *name == profile).map(|(_, token_ms)| *token_ms)
}

/// Whether the profile `fast` is in effect.
pub(super) fn is_fast(totem: Option<Xml<'_>>, read: Totem) -> bool {
    let [(_, fast_ms), ..] = PROFILES;
    read.token_ms == fast_ms && totem.is_some_and(|it| !it.has_attribute("token"))
}

/// `qdevice/@host`.
pub(super) fn qdevice(element: Option<Xml<'_>>, two_node: bool, findings: &mut Findings<'_>) -> Option<String> {
    let element = element?;
    let value = Values::of(element, findings).required_name("host")?;
    let server = host(&value, findings);
    if !two_node {
        findings
            .warning(xml::tag(element), "<qdevice> is not used: it is for two hosts")
            .help("with two hosts, write <cman two_node=\"1\" expected_votes=\"1\"/> too");
        return None;
    }
    server
}

/// Warns if only some hosts have an `altname`, because the second link is then not used at all.
pub(super) fn warn_of_partial_second_link(members: &Members, at: Xml<'_>, findings: &mut Findings<'_>) {
    let (with, without): (Vec<_>, Vec<_>) = members.nodes.values().partition(|node| node.altname.is_some());
    if let (Some(_), Some(node)) = (with.first(), without.first()) {
        findings
            .warning(xml::tag(at), format!("the second network is not used: {} has no altname", quoted(&node.name)))
            .help("write <altname name=\"…\"/> in each clusternode, or in none");
    }
}

/// Reports addresses with which corosync would not start, or would not reach a host.
pub(super) fn check_addresses(cluster: &Cluster, lists: &[Xml<'_>], findings: &mut Findings<'_>) {
    let nodes = lists.iter().flat_map(|list| xml::children(*list, "clusternode"));
    let nodes: BTreeMap<_, _> = nodes.map(|node| (node.attribute("name"), node)).collect();
    let links = corosync::links(&corosync::write(cluster, false));
    // Do not resolve names here: the result could differ between hosts, which must all read the file the same way.
    for (links, why) in corosync::conflicts(&links, &|_| Vec::new()) {
        for link in links {
            let Some(node) = nodes.get(&link.name.as_deref()) else { continue };
            let element = xml::children(*node, "altname").find(|_| link.number > 0).unwrap_or(*node);
            let at = xml::place(element, "address");
            findings.mistake(at, why.clone());
        }
    }
}
