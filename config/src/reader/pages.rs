//! Writes `docs/reference/settings.md` and the manual page from the reader's tables, for `make pages`.

use super::attribute::{Attribute, Kind};
use super::element::{ElementSchema, element};
use super::service_rows;
use super::service_tables::TYPES;
use super::services::timing;
use super::tables::rules;
use crate::model::Policy;
use belay_proto::Span;
use serde_json::Value;

/// The marker in the manual page. Everything from there to the next section is generated.
const SECTION: &str = ".\\\" `make pages` writes the rest of this section from config/src/reader/rows.rs.\n";

/// A pseudo-element, so that the attributes common to all resources are documented only once.
const RESOURCE: ElementSchema = element(
    "RESOURCE",
    &[service_rows::RESOURCE],
    "The attributes that all types of resources have in addition to their own. The types are the following \
     elements, except `parameter`. A resource may contain other resources and `action`, and also `parameter` if \
     it runs an OCF agent.",
);

/// The elements in the order of the pages.
fn sections() -> impl Iterator<Item = &'static ElementSchema> {
    rules().flat_map(|rule| (rule.name == TYPES[0]).then_some(&RESOURCE).into_iter().chain([rule]))
}

/// The default, as a file would have it.
pub(super) fn default(row: &Attribute) -> Option<String> {
    match ((row.default)(), &row.kind) {
        (Value::Bool(on), _) => Some(u8::from(on).to_string()),
        (Value::Number(millis), Kind::Duration) => Some(Span(millis.as_u64()?).to_string()),
        (Value::Number(number), _) => Some(number.to_string()),
        (word, _) => word.as_str().map(str::to_owned),
    }
}

/// The name, values, default and meaning of an attribute, as Markdown.
fn cells(rule: &ElementSchema, row: &Attribute) -> [String; 4] {
    let values = match row.kind {
        Kind::Switch(_) => "switch".to_owned(),
        Kind::Number(low, high) if high >= u32::MAX.into() => format!("number from {low}"),
        Kind::Number(low, high) => format!("{low} to {high}"),
        Kind::Duration => "duration".to_owned(),
        Kind::Memory(_) => "memory".to_owned(),
        Kind::Host => "address".to_owned(),
        Kind::Words(words, _) | Kind::OldWords(words, _) => format!("`{}`", words.join("`, `")),
        Kind::Text | Kind::Name | Kind::Program | Kind::Mapping => "text".to_owned(),
    };
    let Policy { start_timeout: start, stop_timeout: stop, .. } = Policy::default();
    let default = match (rule.name, row.name) {
        _ if row.required => "required".to_owned(),
        ("action", "timeout") => format!("start `{start}`, stop `{stop}`, migrate none"),
        ("rm", "libvirt_edits") => String::new(),
        _ => default(row).map(|default| format!("`{default}`")).unwrap_or_default(),
    };
    [format!("`{}`{}", row.name, if row.new { "+" } else { "" }), values, default, row.help.trim().to_owned()]
}

/// What an element is for and what it contains, and its attributes in the order of the alphabet.
fn described(rule: &ElementSchema) -> (String, Vec<[String; 4]>) {
    let named = |name: &&str| format!("`{name}`{}", if rule.required.contains(name) { " (required)" } else { "" });
    let others = rule.children.iter().filter(|child| !rule.is_resource && !TYPES.contains(child));
    let resources = (!rule.is_resource && rule.children.contains(&TYPES[0])).then_some(&RESOURCE.name);
    let children: Vec<String> = others.chain(resources).map(named).collect();
    let contains = if children.is_empty() { String::new() } else { format!(" It contains {}.", children.join(", ")) };
    let others = if rule.any_attribute { " The fence agent gets all other attributes." } else { "" };
    let mut rows: Vec<&Attribute> = rule.rows.iter().copied().flatten().collect();
    rows.sort_by_key(|row| (row.name != "name", row.name));
    (format!("{}{contains}{others}", rule.help), rows.into_iter().map(|row| cells(rule, row)).collect())
}

/// The row of a type of resource in the table of timeouts.
fn limits(kind: &str) -> String {
    let (start, stop, checks) = timing::defaults(kind, None);
    let check = |&(depth, every, limit)| format!("{depth}, {}, {}", Span::seconds(every), Span::seconds(limit));
    let checks: Vec<String> = checks.iter().map(check).collect();
    format!("| `{kind}` | {} | {} | {} |\n", Span::seconds(start), Span::seconds(stop), checks.join("; "))
}

fn settings() -> String {
    let mut page = "# Reference of `cluster.conf` settings\n\n\
         This page lists every element and attribute of `cluster.conf`. [cluster.conf](reference/cluster-conf.md) has an \
         example, and explains how to write [values](reference/cluster-conf.md#values) such as switches (booleans) and \
         durations. Attributes marked + are new in Belay: the Red Hat Cluster Suite did not have them.\n"
        .to_owned();
    for rule in sections() {
        let (text, rows) = described(rule);
        let head =
            if rows.is_empty() { "" } else { "\n| attribute | value | default | meaning |\n|---|---|---|---|\n" };
        page += &format!("\n## `{}`\n\n{text}\n{head}", rule.name);
        page.extend(rows.iter().map(|cells| format!("| {} |\n", cells.join(" | "))));
    }
    page += "\n## Time limits of resources\n\n\
         The table shows the default timeouts and health checks of each type of resource, which an `action` \
         element overrides. The start or stop timeout of a service is the sum of those of its resources. An `ocf` \
         resource gets longer timeouts if its agent is known to need them, such as `SAPDatabase`.\n\n\
         A health check has a depth, and a greater depth is more thorough. For a file system, depth 10 reads from \
         it and depth 20 writes to it. If several checks of a resource are due, only the deepest one runs. In the \
         table, `0, 10s, 30s` means a check of depth 0 every 10 s, with a timeout of 30 s.\n\n\
         | resource | start | stop | health checks: depth, interval, timeout |\n|---|---|---|---|\n";
    page.extend(TYPES.iter().map(|kind| limits(kind)));
    page += "\n## Settings of the Cluster Suite that Belay ignores\n\n\
         Belay accepts a file that has these attributes and elements, but they have no effect. `belay check` \
         reports each of them once.\n\n\
         | element | ignored setting | reason or replacement |\n|---|---|---|\n";
    for rule in rules() {
        for (groups, open, close) in [(rule.unused, "`", "`"), (rule.unused_children, "`<", ">`")] {
            page.extend(groups.iter().map(|(names, instead)| {
                let names = names.join(&format!("{close}, {open}"));
                format!("| `{}` | {open}{names}{close} | {} |\n", rule.name, instead.replace('<', "&lt;"))
            }));
        }
    }
    // The links in the reader's tables are relative to `docs`, and this page is in a folder below it.
    page.replace("](", "](../")
}

/// A line of Markdown for a manual page. Code is bold, and a link names its page.
fn roff(markdown: &str) -> String {
    let linked = markdown.split('[').map(|part| match part.split_once("](").zip(part.split_once(')')) {
        Some(((text, page), (_, rest))) => {
            format!("{text} (docs/{}){rest}", page.split(['#', ')']).next().unwrap_or(""))
        }
        None => part.to_owned(),
    });
    let text = linked.collect::<String>().replace('-', "\\-");
    text.split('`')
        .enumerate()
        .map(|(at, part)| if at % 2 == 0 { part.to_owned() } else { format!("\\fB{part}\\fR") })
        .collect()
}

/// The manual page with a new section about the elements.
fn manual(old: &str) -> Option<String> {
    let (before, rest) = old.split_once(SECTION)?;
    let mut page = format!("{before}{SECTION}");
    for rule in sections() {
        let (text, rows) = described(rule);
        page += &format!(".SS <{}>\n{}\n", roff(rule.name), roff(&text));
        for [name, values, default, help] in rows {
            let between = match default.as_str() {
                "" => "",
                "required" => "; ",
                _ => "; default ",
            };
            page += &format!(".TP\n{}\n{}\n", roff(&format!("{name} ({values}{between}{default})")), roff(&help));
        }
    }
    Some(page + &rest[rest.find(".SH ")?..])
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_generated_page_of_settings_has_the_names_that_the_reader_knows() {
        belay_tidy::generated_page("docs/reference/settings.md", &super::settings());
    }

    #[test]
    fn the_generated_page_of_the_manual_has_the_names_that_the_reader_knows() {
        let path = "packaging/man/cluster.conf.5";
        let old = std::fs::read_to_string(belay_tidy::root().join(path)).unwrap();
        belay_tidy::generated_file(path, &super::manual(&old).expect("the marked section is missing"));
    }

    #[test]
    fn the_generated_page_of_the_schema_is_the_readers() {
        belay_tidy::generated_file("packaging/cluster.rng", &crate::relax_ng());
    }
}
