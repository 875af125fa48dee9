//! `ccs_config_validate`: checks a file.

use crate::old::shared::command::OldCommand;
use crate::shared::config::findings::{open, print_findings, refuse_new_mistakes};
use crate::shared::config::secret_files;
use crate::shared::config::versions::text_in_force;
use crate::shared::console::{Console, Failure};
use crate::shared::paths::cluster_conf;
use belay_config::read_bytes;
use std::path::{Path, PathBuf};

const COMMAND: OldCommand = OldCommand {
    name: "ccs_config_validate",
    options: "f:l:rC:vqut:noR:",
    usage: "\
usage: ccs_config_validate [-f <file> | -r] [-q] [-R <version>]

  -f, -l <file>   The file to check [/etc/cluster/cluster.conf]
  -r              Check the active configuration
  -q              Print no result
  -R <version>    The file must have a higher config_version than this

Exit status: 0 valid, 3 invalid, 254 not newer than -R, 255 the file cannot be read.
",
    usage_status: UNREADABLE,
    // The remaining options concern the original's temporary file and schema, and are accepted without effect.
    replaced: &[("-C", "ccs_config_validate -f FILE")],
};

/// The exit status for a file with errors, the same as that of xmllint.
const INVALID: u8 = 3;
const NOT_NEWER: u8 = 254;
const UNREADABLE: u8 = 255;

pub(crate) fn run(arguments: &[String], socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let Some(arguments) = COMMAND.read(arguments, console)? else { return Ok(0) };
    let file = arguments.value('f').or(arguments.value('l')).map_or_else(cluster_conf, PathBuf::from);
    let newer_than = arguments.value('R').and_then(|version| version.parse::<u64>().ok());
    if arguments.has('q') {
        console.out = Box::new(std::io::sink());
    }
    let bytes = if arguments.has('r') {
        text_in_force(socket).map(String::into_bytes)
    } else {
        open(&file).map(|(_, bytes)| secret_files::for_check(socket, &file, &bytes).0)
    };
    let bytes = bytes.map_err(|error| Failure::new(UNREADABLE, format!("Unable to get the configuration\n{error}")))?;
    let mut reading = read_bytes(&file.display().to_string(), &bytes);
    reading.check_fencing(&belay_config::decode(&bytes).unwrap_or_default(), None);
    refuse_new_mistakes(&mut reading, socket);
    let Some(cluster) = &reading.cluster else {
        print_findings(&reading, console)?;
        console.print("Configuration fails to validate\n")?;
        return Ok(INVALID);
    };
    if newer_than.is_some_and(|version| cluster.version <= version) {
        return Err(Failure::new(NOT_NEWER, "Error: Configuration version is older than running config!"));
    }
    console.print("Configuration validates\n")?;
    Ok(0)
}
