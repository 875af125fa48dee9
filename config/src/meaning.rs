//! Whether two configurations mean the same, whatever their versions, layouts and comments are.

use crate::limits::{LEVELS_MAX, parse_xml};
use crate::model::Cluster;
use crate::reader::xml::{self, Xml};
use crate::reader::{attributes, read};

/// The elements whose children have no order. Fence methods and the resources of a service have one.
pub(crate) const LISTS: [&str; 7] =
    ["cluster", "clusternodes", "fencedevices", "rm", "failoverdomains", "placement", "resources"];

/// False if a text is not XML.
#[must_use]
pub fn means_the_same(one: &str, other: &str) -> bool {
    let (Ok(first), Ok(second)) = (parse_xml(one), parse_xml(other)) else { return false };
    let are_alike = |in_model| {
        let [first, second] = [&first, &second].map(|it| Shape::of(it.root_element(), in_model, 0));
        first.is_some() && first == second
    };
    // The model knows that 1G is 1024, and the defaults. It lacks what Belay does not use, which other programs may read.
    are_alike(false) || are_alike(true) && model(one).is_some_and(|one| model(other) == Some(one))
}

fn model(text: &str) -> Option<Cluster> {
    let mut cluster = Cluster { version: 0, ..Cluster::clone(&*read("", text).cluster?) };
    cluster.placement.affinities.sort_by(|one, other| one.name.cmp(&other.name));
    Some(cluster)
}

/// An element without its layout.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Shape<'a> {
    name: &'a str,
    attributes: Vec<(&'a str, &'a str)>,
    children: Vec<Shape<'a>>,
}

impl<'a> Shape<'a> {
    /// With `in_model`, it lacks the attributes that the model has. None if the elements are nested too deeply.
    fn of(element: Xml<'a>, in_model: bool, level: usize) -> Option<Self> {
        let name = element.tag_name().name();
        if level > LEVELS_MAX {
            return None;
        }
        // The model lacks unused definitions, and all VMs of a disabled <rm>.
        let is_unused = matches!(name, "resources" | "resource-defaults") || element.has_attribute("disabled");
        let in_model = in_model && !is_unused && xml::is(element, name);
        let counts = |own: &str| {
            own == "name" || own != "config_version" && !(in_model && attributes(name).any(|row| row.name == own))
        };
        let own = element.attributes().filter(|it| counts(it.name()));
        let mut attributes: Vec<_> = own.map(|it| (it.name(), it.value())).collect();
        attributes.sort_unstable();
        let children = element.children().filter(Xml::is_element).map(|it| Self::of(it, in_model, level + 1));
        let mut children: Vec<Self> = children.collect::<Option<_>>()?;
        if LISTS.contains(&name) || name == "clusternode" {
            children.retain(|it| !it.attributes.is_empty() || !it.children.is_empty());
            children.sort_unstable();
        }
        Some(Self { name, attributes, children })
    }
}
