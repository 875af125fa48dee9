//! A program with a wrong name or mode does not run, and would only be missed when it is too late.

use super::Host;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::text::clean;
use belay_system::program::{Naming, Skip, in_folders};
use std::path::Path;

const FOLDERS: [(&str, Naming); 4] = [
    ("cluster/patch.d", Naming::PatchSteps),
    ("cluster/health.d", Naming::Any),
    ("cluster/fenced.d", Naming::Any),
    ("belay/hooks.d", Naming::Hooks),
];
/// Findings are cluster state, which a folder full of other files must not inflate.
const MOST_OF_A_FOLDER: usize = 20;

pub(super) fn findings(_: &Host) -> Vec<Finding> {
    below(Path::new("/etc"))
}

pub(super) fn below(etc: &Path) -> Vec<Finding> {
    let mut found = Vec::new();
    for (folder, naming) in FOLDERS {
        let mut listing = in_folders(&[etc.join(folder)], naming);
        listing.skipped.retain(|_, (_, skip)| *skip != Skip::Copy);
        let texts = listing.warnings().take(MOST_OF_A_FOLDER);
        found.extend(texts.map(|text| Finding::new(FindingKind::SkippedProgram, clean(&text))));
    }
    found
}
