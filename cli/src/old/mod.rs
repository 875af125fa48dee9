//! The commands of the Red Hat Cluster Suite, one file or directory each. They keep its layouts, texts and exit
//! statuses, because scripts depend on them.

mod ccs_config_dump;
mod ccs_config_validate;
mod ccs_tool;
mod clufindhostname;
mod clulog;
pub(crate) mod clustat;
pub(crate) mod clusvcadm;
mod cman_tool;
mod dlm_fence;
mod fence_ack_manual;
mod fence_node;
mod fence_tool;
mod group_tool;
mod rg_test;
mod shared;

use crate::shared::console::{Console, Failure};
use std::path::Path;

/// Commands of the Cluster Suite that Belay does not implement, and what to use instead.
const REPLACED: &[(&str, &str)] = &[
    ("ccs_sync", "ccs_tool update FILE"),
    ("ccs_test", "ccs_tool query XPATH"),
    ("ccs_update_schema", "belay check FILE"),
    ("clubufflush", "blockdev --flushbufs DEVICE"),
    ("mkqdisk", "belay witness init --vote PATH"),
];

/// Runs the command with this name; none if the Cluster Suite had no such command.
pub fn run(name: &str, arguments: &[String], socket: &Path, console: &mut Console) -> Option<Result<u8, Failure>> {
    Some(match name {
        "ccs_config_dump" => ccs_config_dump::run(arguments, socket, console),
        "ccs_config_validate" => ccs_config_validate::run(arguments, socket, console),
        "ccs_tool" => ccs_tool::run(arguments, socket, console),
        "clufindhostname" => clufindhostname::run(arguments, console),
        "clulog" => clulog::run(arguments, console),
        "clustat" => clustat::run(arguments, socket, console),
        "clusvcadm" => clusvcadm::run(arguments, socket, console),
        "cman_tool" => cman_tool::run(arguments, socket, console),
        "dlm-fence" => dlm_fence::run(socket, console),
        "fence_ack_manual" => fence_ack_manual::run(arguments, socket, console),
        "fence_node" => fence_node::run(arguments, socket, console),
        "fence_tool" => fence_tool::run(arguments, socket, console),
        "group_tool" => group_tool::run(arguments, socket, console),
        "rg_test" => rg_test::run(arguments, socket, console),
        _ => Err(replaced(name)?),
    })
}

/// The error for a command in `REPLACED`; none for any other name.
pub(crate) fn replaced(command: &str) -> Option<Failure> {
    let (_, instead) = REPLACED.iter().find(|(name, _)| *name == command)?;
    Some(Failure::new(1, format!("{command} does not exist in Belay; use instead: {instead}")))
}
