//! The file of a backup: the line `belay-backup FORMAT SHA256`, and then the JSON that has this checksum.
//!
//! Each later Belay must read each format. `tests/data/backups` has a file of each.

use crate::shared::console::Failure;
use belay_proto::backup::SavedCluster;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::Read;
use std::path::Path;

pub(super) const BEGINNING: &str = "belay-backup ";
/// Enough for that and the number of the format.
pub(super) const HEAD_BYTES: u64 = 32;
/// Raise it if an older Belay would restore less than the file has.
const FORMAT: u32 = 1;
const MAX_MIB: u64 = 256;

/// Why a file cannot be restored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Unusable {
    #[error("it is no file of belay backup. If it is compressed or encrypted, unpack it first")]
    Foreign,
    #[error("it has format {0}, and this Belay reads up to format {FORMAT}. Install a newer Belay on all hosts")]
    Newer(u32),
    #[error("it is damaged, because {0}. Take another copy, or an older backup")]
    Damaged(&'static str),
    #[error("it has more than {MAX_MIB} MiB, which is the limit for a backup")]
    TooLarge,
}

pub(super) fn text(saved: &SavedCluster) -> Result<String, Failure> {
    let json = serde_json::to_string_pretty(saved).map_err(Failure::of)? + "\n";
    let text = format!("{BEGINNING}{FORMAT} {}\n{json}", checksum(json.as_bytes()));
    // Do not write a file that could not be restored.
    parse(text.as_bytes()).map_err(|why| Failure::of(format!("the backup was not written: {why}")))?;
    Ok(text)
}

pub(super) fn read(file: &Path) -> Result<SavedCluster, Failure> {
    let mut bytes = Vec::new();
    let source = if file == Path::new("-") { Path::new("/dev/stdin") } else { file };
    let read = File::open(source).and_then(|open| open.take((MAX_MIB << 20) + 1).read_to_end(&mut bytes));
    read.map_err(|error| Failure::of_file("read", file, &error))?;
    parse(&bytes).map_err(|why| Failure::of(format!("{} cannot be restored: {why}", file.display())))
}

/// Whether a file that begins like this is from a newer Belay.
pub(super) fn is_newer(first: &[u8]) -> bool {
    matches!(parse(first), Err(Unusable::Newer(_)))
}

fn parse(bytes: &[u8]) -> Result<SavedCluster, Unusable> {
    if bytes.is_empty() {
        return Err(Unusable::Damaged("it is empty"));
    }
    let rest = bytes.strip_prefix(BEGINNING.as_bytes()).ok_or(Unusable::Foreign)?;
    // A transfer may have changed the ends of lines. JSON has no such character in its strings.
    let rest = String::from_utf8_lossy(rest).replace("\r\n", "\n");
    let (first, json) = rest.split_once('\n').unwrap_or((&rest, ""));
    let (format, sum) = first.split_once(' ').unwrap_or((first, ""));
    match format.parse() {
        Ok(FORMAT) => {}
        Ok(newer) if newer > FORMAT => return Err(Unusable::Newer(newer)),
        _ => return Err(Unusable::Damaged("its first line names no format")),
    }
    if bytes.len() as u64 > MAX_MIB << 20 {
        return Err(Unusable::TooLarge);
    }
    // The parser's own message could quote a secret.
    match serde_json::from_str(json) {
        Err(error) if error.is_eof() => Err(Unusable::Damaged("its end is missing")),
        _ if sum != checksum(json.as_bytes()) => Err(Unusable::Damaged("its content does not match its checksum")),
        parsed => parsed.map_err(|_| Unusable::Damaged("its content is not that of a backup")),
    }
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
    fn each_cut_and_each_changed_byte_is_found() {
        for at in 0..FORMAT_1.len() {
            let mut bytes = FORMAT_1.as_bytes().to_vec();
            assert!(parse(&bytes[..at]).is_err(), "cut at {at}");
            bytes[at] ^= 1 << (at % 8);
            assert!(parse(&bytes).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn a_newer_format_needs_only_its_number_to_be_named() {
        assert_eq!(parse(b"belay-backup 2\n\xff\x00"), Err(Unusable::Newer(2)));
    }
}
