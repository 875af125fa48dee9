//! Reads the configuration of Pacemaker, its "cluster information base".

use belay_proto::{ServiceName, Span, value};
use roxmltree::Node;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) type Element<'a> = Node<'a, 'a>;
pub(super) type Settings<'a> = BTreeMap<&'a str, &'a str>;

/// The largest score. Pacemaker treats it as "always", and its negative as "never".
pub(super) const INFINITY: i64 = 1_000_000;

#[derive(Clone, Copy)]
pub(super) struct Cib<'a>(pub(super) Element<'a>);

impl<'a> Cib<'a> {
    pub(super) fn all(self, name: &str) -> impl Iterator<Item = Element<'a>> {
        self.0.descendants().filter(move |element| element.has_tag_name(name))
    }

    /// The settings of the whole cluster.
    pub(super) fn properties(self) -> Settings<'a> {
        self.all("crm_config").flat_map(|config| self.settings(config, "cluster_property_set")).collect()
    }

    /// The resource, after the template that has the rest of it.
    pub(super) fn with_template(self, resource: Element<'a>) -> impl Iterator<Item = Element<'a>> {
        let template = resource.attribute("template");
        let of_resource = move |other: &Element<'a>| template.is_some() && other.attribute("id") == template;
        self.all("template").filter(of_resource).chain([resource])
    }

    /// Whether it is a fence device.
    pub(super) fn fences(self, resource: Element<'a>) -> bool {
        self.with_template(resource).any(|element| element.attribute("class") == Some("stonith"))
    }

    /// Its agent, such as `VirtualDomain` or `fence_ipmilan`.
    pub(super) fn agent(self, resource: Element<'a>) -> &'a str {
        self.attribute(resource, "type")
    }

    pub(super) fn is_vm(self, resource: Element<'a>) -> bool {
        self.agent(resource) == "VirtualDomain"
    }

    /// An attribute of the resource or of its template.
    pub(super) fn attribute(self, resource: Element<'a>, name: &str) -> &'a str {
        self.with_template(resource).find_map(|element| element.attribute(name)).unwrap_or_default()
    }

    /// Its parameters for the agent.
    pub(super) fn parameters(self, resource: Element<'a>) -> Settings<'a> {
        self.with_template(resource).flat_map(|element| self.settings(element, "instance_attributes")).collect()
    }

    /// What Pacemaker does with it. A group passes its settings on.
    pub(super) fn policy(self, resource: Element<'a>) -> Settings<'a> {
        let above = self.all("rsc_defaults").chain(resource.parent_element());
        above
            .chain(self.with_template(resource))
            .flat_map(|element| self.settings(element, "meta_attributes"))
            .collect()
    }

    /// The settings in an element's sets of this kind, without sets that have a rule. Of several values, Pacemaker takes the
    /// first one in the set with the highest score.
    pub(super) fn settings(self, element: Element<'a>, kind: &str) -> Settings<'a> {
        let sets = element.children().filter(|child| child.has_tag_name(kind)).map(|set| self.resolved(set));
        let mut sets: Vec<_> = sets.filter(|set| !has_rule(*set)).collect();
        sets.sort_by_key(|set| (id(*set) != "cib-bootstrap-options", Reverse(set.attribute("score").map_or(0, score))));
        let pairs = sets.iter().flat_map(Element::children).map(|pair| self.resolved(pair));
        pairs.rev().filter_map(|pair| Some((pair.attribute("name")?, pair.attribute("value")?))).collect()
    }

    /// The element that this one refers to, or else this one.
    pub(super) fn resolved(self, element: Element<'a>) -> Element<'a> {
        let find = |other| self.all(element.tag_name().name()).find(|found| id(*found) == other);
        element.attribute("id-ref").and_then(find).unwrap_or(element)
    }
}

pub(super) fn has_rule(element: Element<'_>) -> bool {
    element.children().any(|child| child.has_tag_name("rule"))
}

/// A switch; none if it is not set, or invalid, which Pacemaker ignores too.
pub(super) fn switch(settings: &Settings<'_>, name: &str) -> Option<bool> {
    Some(value::switch(settings.get(name)?).ok()?.value)
}

/// A time, rounded up to the whole seconds of `cluster.conf`. Pacemaker ignores case, and knows `PT1H30M` of ISO 8601.
pub(super) fn span(text: &str) -> Option<Span> {
    let span: Span = if text.starts_with('P') {
        let days = jiff::SpanRelativeTo::days_are_24_hours();
        Duration::try_from(text.parse::<jiff::Span>().ok()?.to_duration(days).ok()?).ok()?.into()
    } else {
        text.to_ascii_lowercase().parse().ok()?
    };
    Some(Span::seconds(span.0.div_ceil(1000)))
}

pub(super) fn id(element: Element<'_>) -> &str {
    element.attribute("id").unwrap_or_default()
}

pub(super) fn score(text: &str) -> i64 {
    match text.trim_start_matches('+') {
        "INFINITY" => INFINITY,
        "-INFINITY" => -INFINITY,
        number => number.trim().parse().unwrap_or(0).clamp(-INFINITY, INFINITY),
    }
}

/// Whether this is the id of a resource, or of a group or clone around it.
pub(super) fn has(resource: Element<'_>, id: Option<&str>) -> bool {
    id.is_some() && resource.ancestors().any(|element| element.attribute("id") == id)
}

/// A VM or a service of the new file.
pub(super) struct Managed<'a> {
    /// For a VM, the domain's name in libvirt. The resource can have another one.
    pub(super) name: String,
    pub(super) is_vm: bool,
    /// Whether all of its resources come along.
    pub(super) is_whole: bool,
    /// Its primitives, in the order in which they start. A VM has one.
    pub(super) resources: Vec<Element<'a>>,
}

impl Managed<'_> {
    pub(super) fn has(&self, id: Option<&str>) -> bool {
        self.resources.iter().any(|resource| has(*resource, id))
    }

    /// The name of its element, which is also the kind in its full name.
    pub(super) fn kind(&self) -> &'static str {
        if self.is_vm { ServiceName::VM } else { ServiceName::TREE }
    }
}
