//! The backup file format: a header line `belay-backup FORMAT SHA256`, followed by the JSON that has this checksum.
//!
//! Every future release must be able to read every format. `tests/data/backups` has a sample of each.

use crate::shared::console::Failure;
use belay_proto::backup::SavedCluster;
use belay_proto::local_state::Part;
use belay_proto::{ServiceName, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

const BEGINNING: &str = "belay-backup ";
/// The format version. Raise it whenever an older release would silently restore only a part of the file.
const FORMAT: u32 = 1;
const MAX_MIB: u64 = 256;

/// The JSON of a backup: the cluster, and notes on how current the data is.
///
/// The notes only produce warnings, so a release that does not know them still restores the same cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Content {
    #[serde(flatten)]
    pub(super) cluster: SavedCluster,
    /// The host that made the backup had no quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) without_quorum: bool,
    /// The definitions that were copied from an earlier backup, each with the time of the last backup that could read
    /// it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) inherited_definitions: BTreeMap<ServiceName, Timestamp>,
    /// Like `inherited_definitions`, for TPM states and UEFI variables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) inherited_parts: BTreeMap<ServiceName, BTreeMap<Part, Timestamp>>,
}

/// Why a file cannot be restored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unusable {
    #[error("it was not written by belay backup. If it is compressed or encrypted, unpack it first")]
    Foreign,
    #[error("it has format {0}, and this Belay reads up to format {FORMAT}. Install a newer Belay on all hosts")]
    Newer(u32),
    #[error("it is damaged, because {0}. Use another copy, or an older backup")]
    Damaged(&'static str),
    #[error("it has more than {MAX_MIB} MiB, which is the limit for a backup")]
    TooLarge,
}

pub(super) fn text(saved: &Content) -> Result<String, Failure> {
    let json = serde_json::to_string_pretty(saved).map_err(Failure::of)? + "\n";
    let text = format!("{BEGINNING}{FORMAT} {}\n{json}", checksum(json.as_bytes()));
    // Do not write a file that could not be restored.
    parse(text.as_bytes()).map_err(|why| Failure::of(format!("the backup was not written: {why}")))?;
    Ok(text)
}

pub(super) fn read(file: &Path) -> Result<Content, Failure> {
    let source = if file == Path::new("-") { Path::new("/dev/stdin") } else { file };
    let bytes = File::open(source).and_then(read_limited).map_err(|error| Failure::of_file("read", file, &error))?;
    parse(&bytes).map_err(|why| Failure::of(format!("{} cannot be restored: {why}", file.display())))
}

/// Reads at most one byte more than a backup may have, which is enough for [`parse`] to refuse the file.
pub(super) fn read_limited(file: File) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take((MAX_MIB << 20) + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(super) fn parse(bytes: &[u8]) -> Result<Content, Unusable> {
    if bytes.trim_ascii().is_empty() {
        return Err(Unusable::Damaged("it is empty"));
    }
    // The checksum reports bytes that are not text as damage.
    let text = belay_config::decode_lossy(bytes).replace("\r\n", "\n");
    let rest = text.trim_ascii_start().strip_prefix(BEGINNING).ok_or(Unusable::Foreign)?;
    let (first, json) = rest.split_once(['\r', '\n']).unwrap_or((rest, ""));
    let (format, sum) = first.trim_ascii_end().split_once(' ').unwrap_or((first, ""));
    match format.parse() {
        Ok(newer) if newer > FORMAT => return Err(Unusable::Newer(newer)),
        _ if bytes.len() as u64 > MAX_MIB << 20 => return Err(Unusable::TooLarge),
        Ok(FORMAT) => {}
        _ => return Err(Unusable::Damaged("its first line names no format")),
    }
    // Try the bytes as they are first. That also accepts a file that another program has written with its own layout
    // and checksum, which normalising would invalidate.
    let is_intact = sum == checksum(json.as_bytes()) || sum == checksum(as_written(json).as_bytes());
    // Never pass on the JSON parser's message, because it could quote a secret.
    match serde_json::from_str(json) {
        Err(error) if error.is_eof() => Err(Unusable::Damaged("its end is missing")),
        _ if !is_intact => Err(Unusable::Damaged("its content does not match its checksum")),
        parsed => parsed.map_err(|_| Unusable::Damaged("its content is not that of a backup")),
    }
}

/// Normalises the JSON to the form in which it was written, so that its checksum matches again.
///
/// Shells, editors and secret stores change line endings, add trailing spaces or blank lines, and drop the final
/// newline. Undoing that cannot hide a change to the data, because a JSON string never spans lines.
fn as_written(json: &str) -> String {
    let lines = json.split(['\r', '\n']).map(str::trim_ascii_end).filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect()
}

fn checksum(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &str = include_str!("../../../../tests/data/backups/format-1");

    #[test]
    fn a_stored_file_opens_whole() {
        for stored in [FORMAT_1.to_owned(), FORMAT_1.replace('\n', "\r\n")] {
            assert_eq!(text(&parse(stored.as_bytes()).unwrap()).unwrap(), FORMAT_1);
        }
    }

    #[test]
    fn the_backups_of_the_releases_open_whole() {
        for stored in [
            include_str!("../../../../tests/data/stores/885c742/alpha.belay"),
            include_str!("../../../../tests/data/stores/f2beb3b/alpha.belay"),
            include_str!("../../../../tests/data/stores/2d70453/alpha.belay"),
        ] {
            assert_eq!(text(&parse(stored.as_bytes()).unwrap()).unwrap(), stored);
        }
    }

    #[test]
    fn each_cut_and_each_changed_byte_is_found() {
        for at in 0..FORMAT_1.len() {
            let mut bytes = FORMAT_1.as_bytes().to_vec();
            let lacks_data = at < FORMAT_1.trim_end().len();
            assert_eq!(parse(&bytes[..at]).is_err(), lacks_data, "cut at {at}");
            bytes[at] ^= 1 << (at % 8);
            assert!(parse(&bytes).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn a_newer_format_needs_only_its_number_to_be_named() {
        assert_eq!(parse(b"belay-backup 2\n\xff\x00"), Err(Unusable::Newer(2)));
    }
}
