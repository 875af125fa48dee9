//! `ccs_config_dump`: prints the configuration as XML, without comments.

use crate::old::shared::command::OldCommand;
use crate::shared::config::findings::read;
use crate::shared::config::versions::text_in_force;
use crate::shared::console::{Console, Failure};
use crate::shared::paths::cluster_conf;
use belay_config::edit::escaped;
use belay_config::{LEVELS_MAX, parse_xml, with_levels};
use std::path::Path;

const COMMAND: OldCommand = OldCommand {
    name: "ccs_config_dump",
    options: "r",
    usage: "\
usage: ccs_config_dump [-r]

Prints /etc/cluster/cluster.conf as XML, with passwords. Exit status 255 means a failure.

  -r   Print the active configuration instead
",
    usage_status: FAILED,
    replaced: &[],
};

const FAILED: u8 = 255;

pub(crate) fn run(arguments: &[String], socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let Some(arguments) = COMMAND.read(arguments, console)? else { return Ok(0) };
    let text = if arguments.has('r') { text_in_force(socket) } else { read(&cluster_conf()) };
    let text = text.map_err(|error| Failure::new(FAILED, error.to_string()))?;
    let dumped = dump(&text).map_err(|error| Failure::new(FAILED, format!("ccs_config_dump: {error}")))?;
    console.print(&dumped)?;
    Ok(0)
}

/// One line for each element, with a tab for each level.
fn dump(text: &str) -> Result<String, belay_config::XmlError> {
    let document = parse_xml(text)?;
    let mut out = String::from("<?xml version=\"1.0\"?>\n");
    let mut open: Vec<&str> = Vec::new();
    for (level, element) in with_levels(document.root_element()) {
        close(&mut open, level, &mut out);
        let name = element.tag_name().name();
        let attributes = element.attributes();
        let attributes: String =
            attributes.map(|attribute| format!(" {}=\"{}\"", attribute.name(), escaped(attribute.value()))).collect();
        let empty = !element.children().any(|child| child.is_element());
        out.push_str(&format!("{}<{name}{attributes}{}>\n", indent(level), if empty { "/" } else { "" }));
        if !empty {
            open.push(name);
        }
    }
    close(&mut open, 0, &mut out);
    Ok(out)
}

/// Writes the end tags of all open elements at this level or deeper.
fn close(open: &mut Vec<&str>, level: usize, out: &mut String) {
    while open.len() > level {
        let name = open.pop().unwrap_or_default();
        out.push_str(&format!("{}</{name}>\n", indent(open.len())));
    }
}

/// Without the limit, the output would grow with the square of the depth.
fn indent(level: usize) -> String {
    "\t".repeat(level.min(LEVELS_MAX))
}
