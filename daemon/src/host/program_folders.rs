//! Finds hooks and health checks that are skipped because of their name or mode, or that cannot run. Otherwise nobody
//! would notice until they are needed.

use super::examined::{Host, PROGRAM_LIMIT};
use crate::health::served_storage;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::text::clean;
use belay_system::program::{Hook, Naming, Skip, list_hooks};
use std::fs::File;
use std::io::Read;
use std::path::Path;

const FOLDERS: [(&str, Naming); 4] = [
    ("cluster/patch.d", Naming::PatchSteps),
    ("cluster/health.d", Naming::Any),
    ("cluster/fenced.d", Naming::Any),
    ("belay/hooks.d", Naming::Any),
];
/// The maximum number of findings for a directory. Findings are replicated state, which a directory full of other files
/// must not inflate.
const FINDINGS_PER_FOLDER_MAX: usize = 20;

pub(super) fn findings(_: &Host) -> Vec<Finding> {
    below(Path::new("/etc"))
}

/// The `fenceable` hooks that cannot tell whether the storage needs this host, such as that for Ceph without its key.
pub(super) fn fenceable(host: &Host) -> Vec<Finding> {
    let folders = [host.agent.with_file_name("patch.d"), "/etc/cluster/patch.d".into()];
    let texts = served_storage::without_answer(&folders, PROGRAM_LIMIT).into_iter().take(FINDINGS_PER_FOLDER_MAX);
    texts.map(|text| Finding::new(FindingKind::SkippedProgram, text)).collect()
}

pub(super) fn below(etc: &Path) -> Vec<Finding> {
    let mut found = Vec::new();
    for (folder, naming) in FOLDERS {
        let mut listing = list_hooks(&[etc.join(folder)], naming);
        listing.skipped.retain(|_, (path, skip)| match skip {
            Skip::Copy => false,
            // A file that is not executable may just hold a program's settings. Do not report those, because any
            // finding changes the exit status of `belay doctor`.
            Skip::NotExecutable => naming == Naming::PatchSteps || is_script(path),
            Skip::Mark(_) | Skip::NoStep => true,
        });
        let unfit = listing.programs.values().filter_map(|path| Hook::new(path).check().err());
        let texts = listing.warnings().chain(unfit.map(|error| error.to_string())).take(FINDINGS_PER_FOLDER_MAX);
        found.extend(texts.map(|text| Finding::new(FindingKind::SkippedProgram, clean(&text))));
    }
    found
}

fn is_script(path: &Path) -> bool {
    let mut start = [0; 2];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == *b"#!"
}
