//! Reports all elements and attributes that Belay does not use.
//!
//! There are three kinds of names: those that the reader uses; those that only RHCS used, each of which gets one
//! warning with the replacement, if there is one; and unknown names, which get a warning with the nearest known name.
//! The tables are in [`super::tables`].

use super::element::{ElementSchema, with_replacements};
use super::findings::{Findings, quoted, unquoted};
use super::tables::{rule, rules};
use super::xml::{self, Xml};
use crate::secret;
use belay_proto::value::{described, misleading};
use roxmltree::Attribute;

/// Reports each attribute, child element and text of an element that the reader does not use.
pub(super) fn check(element: Xml<'_>, findings: &mut Findings<'_>) {
    let name = element.tag_name().name();
    let Some(rule) = rule(name) else {
        return;
    };
    check_attributes(element, rule, findings);
    for child in element.children() {
        if child.is_element() {
            if !rule.is_in_tree() {
                check_child(child, rule, findings);
            }
        } else if child.is_text() && child.text().is_some_and(|text| !text.trim().is_empty()) {
            let at = child.range();
            let text = child.text().unwrap_or("");
            let start = at.start + (text.len() - text.trim_start().len()).min(at.len());
            findings
                .warning(start..at.end, format!("text inside <{name}> has no meaning"))
                .help("did you mean to put it into a comment, <!-- like this -->?");
        } else if child.is_pi() {
            findings.warning(child.range(), "processing instructions have no meaning here");
        }
    }
}

fn check_attributes(element: Xml<'_>, rule: &ElementSchema, findings: &mut Findings<'_>) {
    for attribute in element.attributes() {
        let name = attribute.name();
        let plain = attribute.namespace().is_none();
        if plain && (rule.any_attribute || rule.read().any(|row| row.name == name) || rule.quiet.contains(&name)) {
            check_characters(element, attribute, findings);
            continue;
        }
        let unused = with_replacements(rule.unused).find(|(unused, _)| plain && *unused == name);
        if let Some((_, instead)) = unused {
            if attribute.value().trim().is_empty() {
                continue;
            }
            findings
                .once(attribute.range(), format!("{name} of <{}> is not used by Belay yet", rule.name))
                .help(instead);
            continue;
        }
        let known = rule.read().map(|row| row.name).chain(with_replacements(rule.unused).map(|(name, _)| name));
        let (present, absent): (Vec<_>, Vec<_>) = known.partition(|known| element.has_attribute(*known));
        let message = format!("unknown attribute {} of <{}>", quoted(name), rule.name);
        let help = findings.near(name, absent).map(|near| format!("did you mean '{near}'?"));
        let help =
            help.or_else(|| findings.near(name, present).map(|near| format!("did you mean to change '{near}'?")));
        findings.unknown(attribute.range(), (rule.name, name), message, help);
    }
}

/// Warns of invisible or look-alike characters in a value. The value looks right, but a VM with such a
/// name is never found, and such a password never works.
fn check_characters(element: Xml<'_>, attribute: Attribute<'_, '_>, findings: &mut Findings<'_>) {
    let (name, value) = (attribute.name(), attribute.value());
    let Some(found) = misleading(value).map(described) else { return };
    let help = "it may come from a web page or a word processor: type the value again";
    let message = if !secret::parts(element, attribute).is_empty() {
        format!("{name} has a character that is invisible, or looks like another one")
    } else {
        format!("{name}={} has {found}", quoted(value))
    };
    findings.warning(attribute.range(), message).help(help);
}

fn check_child(child: Xml<'_>, parent: &ElementSchema, findings: &mut Findings<'_>) {
    let name = child.tag_name().name();
    let ours = xml::is(child, name);
    if ours && parent.children.contains(&name) {
        return;
    }
    let unused = with_replacements(parent.unused_children).find(|(unused, _)| ours && *unused == name);
    if let Some((_, instead)) = unused {
        // Configuration tools write an empty <resources/> into every file. That needs no message.
        let empty = child.attributes().len() == 0 && !child.children().any(|inner| inner.is_element());
        if !empty {
            findings.once(xml::tag(child), format!("<{name}> is not used by Belay yet")).help(instead);
        }
        return;
    }
    let proper_parent = rules().find(|rule| ours && rule.children.contains(&name));
    let known = parent.children.iter().copied().chain(with_replacements(parent.unused_children).map(|(name, _)| name));
    let near = findings.near(name, known);
    let (at, message) = (xml::tag(child), format!("unknown element <{}> in <{}>", unquoted(name), parent.name));
    let proper_parent = proper_parent.map(|proper_parent| format!("<{name}> belongs in <{}>", proper_parent.name));
    findings.unknown(
        at,
        (parent.name, name),
        message,
        proper_parent.or(near.map(|near| format!("did you mean <{near}>?"))),
    );
}

/// The element of this name. Warns of a second one, which is not read.
pub(super) fn single<'a>(parents: &[Xml<'a>], name: &'static str, findings: &mut Findings<'_>) -> Option<Xml<'a>> {
    let mut all = parents.iter().flat_map(|parent| xml::children(*parent, name));
    let first = all.next()?;
    for another in all {
        let line = findings.line(first.range().start);
        findings
            .warning(xml::tag(another), format!("a second <{name}> is not read"))
            .help(format!("the first is in line {line}; move the settings that you need into that one"));
    }
    check(first, findings);
    Some(first)
}

/// All elements of this name, read as one list. Several lists get a hint, because they are seldom intended.
pub(super) fn joined<'a>(parent: Xml<'a>, name: &'static str, findings: &mut Findings<'_>) -> Vec<Xml<'a>> {
    let all: Vec<_> = xml::children(parent, name).collect();
    for (index, element) in all.iter().enumerate() {
        if let (true, Some(first)) = (index > 0, all.first()) {
            let line = findings.line(first.range().start);
            findings.info(xml::tag(*element), format!("another <{name}>; read together with the one in line {line}"));
        }
        check(*element, findings);
    }
    all
}

/// All elements of this name in a list of parents. Checks each one.
pub(super) fn listed<'a>(parents: &[Xml<'a>], name: &'static str, findings: &mut Findings<'_>) -> Vec<Xml<'a>> {
    let all: Vec<_> = parents.iter().flat_map(|parent| xml::children(*parent, name)).collect();
    for element in &all {
        check(*element, findings);
    }
    all
}
