//! Merges a *template*, the partial `cluster.conf` that an administrator keeps in git, with the active configuration.
//!
//! An element of the template replaces the active element with the same identity. Elements that the template lacks are
//! copied from the active text, because `belay join` and `belay vm add` also write there. With *pruning* they are
//! dropped instead, except those that the hosts need to stay connected and fenced. In either case an element keeps the
//! attributes that are marked as `inherited` in `reader/rows.rs`.

use crate::edit::{escaped, replaced};
use crate::limits::parse_xml;
use crate::meaning::LISTS;
use crate::model::Cluster;
use crate::reader::xml::{self, Xml};
use crate::reader::{attributes, read};
use crate::secret::{is_secret, is_secret_of};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The children of `<cluster>` that survive pruning. Without them the hosts could lose contact, or their fencing.
const NEVER_PRUNED: [&str; 7] = ["clusternodes", "fencedevices", "rm", "cman", "totem", "qdevice", "witness"];

/// How deep the merge descends: `<cluster>`, `<rm>`, `<placement>`.
const LEVELS_OF_LISTS: usize = 3;

/// The suffix of an attribute that names a file with the secret, in place of the secret itself.
const FROM_FILE: &str = "_from_file";

type Parts = Vec<(Range<usize>, String)>;

/// A completed template.
pub struct Completed {
    /// The merged configuration, with the active `config_version`.
    pub text: String,
    /// The same text with the inserted parts on one line, so that findings have the template's line numbers.
    pub in_its_lines: String,
    /// The items that were kept although the template lacks them, and that pruning would remove.
    pub kept: Vec<String>,
}

/// Whether a text is XML without `config_version`.
#[must_use]
pub fn lacks_version(text: &str) -> bool {
    parse_xml(text).is_ok_and(|document| !document.root_element().has_attribute("config_version"))
}

/// The secret whose file a setting names: `passwd` for `passwd_from_file`.
#[must_use]
pub fn secret_from_file(setting: &str) -> Option<&str> {
    setting.strip_suffix(FROM_FILE).filter(|name| is_secret(name))
}

/// Replaces each `passwd_from_file="FILE"` by `passwd` with what `read` returns for the file, and likewise for other
/// secrets.
///
/// An attribute is left alone if it does not stand for a secret, because Belay would then display the file's content.
/// It is also left alone if it is a parameter of the fence agent itself. `agent_owns` decides that from the name of the
/// device, its agent if the text names one, and the name of the attribute.
///
/// # Errors
///
/// If `read` fails, or if an element has both forms.
pub fn with_secrets(
    text: &str,
    mut agent_owns: impl FnMut(&str, Option<&str>, &str) -> bool,
    read: impl Fn(&str) -> Result<String, String>,
) -> Result<String, String> {
    // Return invalid XML unchanged, so that the reader reports the syntax error.
    let Ok(document) = parse_xml(text) else { return Ok(text.to_owned()) };
    let devices = document.descendants().filter(|element| xml::is(*element, "fencedevice"));
    let agents: BTreeMap<_, _> = devices.filter_map(|it| it.attribute("name").zip(it.attribute("agent"))).collect();
    let mut parts = Parts::new();
    for element in document.descendants() {
        let is_device = xml::is(element, "fencedevice") || xml::is(element, "device");
        let device = element.attribute("name").unwrap_or_default();
        for attribute in element.attributes() {
            let Some(name) = attribute.name().strip_suffix(FROM_FILE) else { continue };
            let label = if name == "value" { element.attribute("name").unwrap_or(name) } else { name };
            if !is_secret_of(element.tag_name().name(), label)
                || is_device && agent_owns(device, agents.get(device).copied(), attribute.name())
            {
                continue;
            }
            let secret = if element.has_attribute(name) {
                Err(format!("the element has {name} too: remove one of them"))
            } else if name == "value" && element.attribute_node("name").is_some_and(|it| text[it.range()].contains('&'))
            {
                // Masking scans the raw text. It would not recognise a name with character references as that of a
                // secret, so findings could show the value.
                Err("write the name without character references, so that Belay can hide the value".to_owned())
            } else {
                read(attribute.value())
            };
            let line = || document.text_pos_at(attribute.range().start).row;
            let secret = secret.map_err(|cause| format!("{name}{FROM_FILE} in line {}: {cause}", line()))?;
            parts.push((attribute.range(), format!("{name}=\"{}\"", escaped(&secret))));
        }
    }
    Ok(replaced(text, parts))
}

/// Merges a template with the active configuration. `None` if either text is not a usable `<cluster>`.
///
/// With `prune`, only the hosts, their fencing and corosync's settings are carried over from the active one.
#[must_use]
pub fn complete(template: &str, in_force: &str, prune: bool) -> Option<Completed> {
    let active = read("", in_force).cluster;
    let first = merge(template, in_force, prune, &Inheritance(Vec::from_iter(active.as_deref())))?;
    // The template may end the condition under which an attribute is inherited, for example by taking the witness's vote
    // away. That attribute must go now, because otherwise the next run with the same template would remove it.
    let Some(result) = read("", &first.text).cluster else { return Some(first) };
    merge(template, in_force, prune, &Inheritance(active.as_deref().into_iter().chain([&*result]).collect()))
}

/// The configurations that must meet the condition of an attribute for it to be inherited.
struct Inheritance<'a>(Vec<&'a Cluster>);

impl Inheritance<'_> {
    /// The attributes that this active element keeps when the template replaces it.
    fn of(&self, old: Xml<'_>) -> Vec<&'static str> {
        let rows = attributes(old.tag_name().name()).filter(|row| row.inherited && old.has_attribute(row.name));
        rows.filter(|row| self.0.iter().copied().all(row.condition)).map(|row| row.name).collect()
    }
}

fn merge(template: &str, in_force: &str, prune: bool, inherited: &Inheritance<'_>) -> Option<Completed> {
    let (new, old) = (parse_xml(template).ok()?, parse_xml(in_force).ok()?);
    let (new, old) = (Some(new.root_element()).filter(|root| xml::is(*root, "cluster"))?, old.root_element());
    let version = format!("config_version=\"{}\"", escaped(old.attribute("config_version")?));
    let mut parts = Vec::from_iter(new.attribute_node("config_version").map(|own| (own.range(), version)));
    inherit(&[new], &[old], 1, inherited, &mut parts);
    let text = replaced(template, parts.iter().rev().cloned());
    let pruned = pruned(old, parse_xml(&text).ok()?.root_element(), inherited);
    if prune {
        return merge(template, &pruned, false, inherited);
    }
    let flat = parts.into_iter().rev().map(|(at, part)| (at, part.replace(['\r', '\n'], " ")));
    let staying = &items(new) | &items(parse_xml(&pruned).ok()?.root_element());
    let kept = items(old).difference(&staying).cloned().collect();
    Some(Completed { text, in_its_lines: replaced(template, flat), kept })
}

/// The names of all items in the configuration's lists, such as `vm:web1`.
fn items(root: Xml<'_>) -> BTreeSet<String> {
    let is_list = |element: &Xml<'_>| LISTS.contains(&element.tag_name().name());
    let all = root.descendants().filter(is_list).flat_map(elements).filter(|it| !is_list(it)).map(identity);
    all.map(|(kind, name)| match kind {
        "affinity" => format!("rule:{name}"),
        _ if name.is_empty() => kind.to_owned(),
        _ => format!("{kind}:{name}"),
    })
    .collect()
}

/// The active configuration, reduced to the parts that are never pruned. Fence devices are kept if `completed` uses
/// them.
fn pruned(old: Xml<'_>, completed: Xml<'_>, inherited: &Inheritance<'_>) -> String {
    let text = old.document().input_text();
    let uses = completed.descendants().filter(|it| xml::is(*it, "device"));
    let used: BTreeSet<_> = uses.map(|it| it.attribute("name")).collect();
    let devices = xml::children(old, "fencedevices").flat_map(elements);
    let unused = devices.filter(|it| !used.contains(&it.attribute("name")));
    let prunable = elements(old).filter(|it| !NEVER_PRUNED.contains(&it.tag_name().name()));
    let (sections, reduced): (Vec<_>, Vec<_>) = prunable.partition(|it| inherited.of(*it).is_empty());
    let gone =
        sections.into_iter().chain(unused).chain(xml::children(old, "rm").flat_map(elements)).map(|it| it.range());
    let settings = xml::children(old, "rm").chain(reduced).flat_map(|element| {
        let kept = inherited.of(element);
        element.attributes().filter(move |it| !kept.contains(&it.name())).map(|it| it.range())
    });
    replaced(text, gone.chain(settings).map(|at| (with_blanks_before(text, at), "")))
}

/// Collects the insertions that copy missing attributes and children from the active element to the template's. Both
/// are slices, because a file may split an element, for example into two `<rm>`.
fn inherit<'a>(new: &[Xml<'a>], old: &[Xml<'a>], level: usize, inherited: &Inheritance<'_>, parts: &mut Parts) {
    let Some(&first) = new.first() else { return };
    let kind = first.tag_name().name();
    let names = old.iter().flat_map(|it| inherited.of(*it)).collect::<BTreeSet<_>>();
    let rows = attributes(kind).map(|row| row.name).filter(|name| names.contains(name));
    for name in rows.filter(|name| !new.iter().any(|it| it.has_attribute(*name))) {
        if let Some(value) = old.iter().find_map(|it| it.attribute(name)) {
            parts.push((after_attributes(first), format!(" {name}=\"{}\"", escaped(value))));
        }
    }
    if level > LEVELS_OF_LISTS || !LISTS.contains(&kind) && kind != "clusternode" {
        return;
    }
    let (wanted, present) = (by_identity(new), by_identity(old));
    for (identity, wanted) in &wanted {
        inherit(wanted, present.get(identity).map_or(&[], Vec::as_slice), level + 1, inherited, parts);
    }
    // Insert each copy after the same neighbour as before, so that it does not show up as moved in a diff.
    let (mut at_start, mut after, mut neighbour) = (String::new(), BTreeMap::<usize, String>::new(), None);
    for child in old.iter().copied().flat_map(elements) {
        let text = child.document().input_text();
        let copy = &text[with_blanks_before(text, child.range())];
        match (wanted.get(&identity(child)), neighbour) {
            (Some(wanted), _) => neighbour = wanted.last().map(|it| it.range().end),
            (None, Some(end)) => after.entry(end).or_default().push_str(copy),
            (None, None) => at_start.push_str(copy),
        }
    }
    parts.extend(after.into_iter().map(|(end, copies)| (end..end, copies)));
    if !at_start.is_empty() {
        parts.push(insert_before_children(first, at_start));
    }
}

/// The change that puts a text before all children of an element.
fn insert_before_children(parent: Xml<'_>, copies: String) -> (Range<usize>, String) {
    let (text, from) = (parent.document().input_text(), after_attributes(parent).end);
    let end = text[from..].find('>').map_or(text.len(), |at| from + at + 1);
    if !text[..end].ends_with("/>") {
        return (end..end, copies);
    }
    let start = parent.range().start;
    let indent = if copies.starts_with('<') { "" } else { &text[with_blanks_before(text, start..start)] };
    (end - 2..end, format!(">{copies}{indent}</{}>", &text[xml::tag(parent)][1..]))
}

fn elements(parent: Xml<'_>) -> impl Iterator<Item = Xml<'_>> {
    parent.children().filter(Xml::is_element)
}

/// The key by which an element of the template is matched with an active one.
fn identity(element: Xml<'_>) -> (&str, String) {
    let mut names = ["ref", "name", "address"].into_iter().filter_map(|name| element.attribute(name));
    let name = names.find(|name| !name.is_empty()).unwrap_or_default();
    match element.tag_name().name() {
        "anti-affinity" => ("affinity", name.to_owned()),
        "altname" => ("altname", String::new()),
        kind @ ("clusternode" | "failoverdomain") => (kind, name.to_ascii_lowercase()),
        kind => (kind, name.to_owned()),
    }
}

fn by_identity<'a>(parents: &[Xml<'a>]) -> BTreeMap<(&'a str, String), Vec<Xml<'a>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    parents.iter().copied().flat_map(elements).for_each(|child| all.entry(identity(child)).or_default().push(child));
    all
}

fn after_attributes(element: Xml<'_>) -> Range<usize> {
    let end = element.attributes().map(|it| it.range().end).max().unwrap_or_else(|| xml::tag(element).end);
    end..end
}

fn with_blanks_before(text: &str, at: Range<usize>) -> Range<usize> {
    text[..at.start].trim_end().len()..at.end
}
