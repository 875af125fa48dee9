//! Finds the hooks in `health.d`, `fenced.d`, `hooks.d` and `patch.d`, and explains why other files there are not run.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// Editors and package managers leave backup copies with these strings in their names.
const COPIES: [&str; 6] = ["~", ".bak", ".orig", ".dpkg-", ".rpm", ".ucf-"];
/// A name with one of these endings is certainly such a copy.
const ENDINGS: [&str; 12] = [
    "~",
    ".bak",
    ".orig",
    ".dpkg-old",
    ".dpkg-dist",
    ".dpkg-new",
    ".rpmnew",
    ".rpmsave",
    ".rpmorig",
    ".ucf-old",
    ".ucf-dist",
    ".ucf-new",
];
const PATCH_STEPS: [&str; 5] = ["ready", "before", "update", "after", "fenceable"];

/// Which names the programs of a directory may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming {
    /// Any name that contains no mark of a backup copy, such as `.bak`.
    Any,
    /// `STEP` or `STEP-…`, without the mark of a copy.
    PatchSteps,
}

/// Why a file does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// It is a backup copy from an editor or a package manager, so skipping it is intended.
    Copy,
    /// Its name has this mark of a copy, perhaps by accident.
    Mark(&'static str),
    /// It is executable, and its name belongs to no step of `belay patch`.
    NoStep,
    /// Only its mode keeps it from running.
    NotExecutable,
}

/// The files of some directories, by name.
#[derive(Debug, Default)]
pub struct Listing {
    /// The programs to run. This includes broken symbolic links, so that their failure is noticed.
    pub programs: BTreeMap<String, PathBuf>,
    /// The files that are not run, although an administrator may expect them to be.
    pub skipped: BTreeMap<String, (PathBuf, Skip)>,
}

impl Listing {
    /// A sentence about each skipped file, with the remedy.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.skipped.values().map(|(path, skip)| {
            let why = match skip {
                Skip::Copy => "it has the name of a backup copy; rename it".to_owned(),
                Skip::Mark(mark) => format!("{mark} in its name marks a backup copy; rename it"),
                Skip::NoStep => {
                    format!("its name is not STEP or STEP-… for a step ({}); rename it", PATCH_STEPS.join(", "))
                }
                Skip::NotExecutable => "it is not executable; correct that with chmod +x".to_owned(),
            };
            let path = path.to_string_lossy().replace(char::is_control, "?");
            format!("{path} is not run, because {why}, or move it out of that folder")
        })
    }
}

/// Lists the programs in these directories. A file overrides those of the same name in earlier directories, and a link
/// to `/dev/null` masks them, as in systemd.
#[must_use]
pub fn list_hooks(folders: &[PathBuf], naming: Naming) -> Listing {
    let entries = folders.iter().flat_map(fs::read_dir).flatten().flatten();
    let files: BTreeMap<_, _> = entries.map(|it| (it.file_name().to_string_lossy().into_owned(), it.path())).collect();
    let mut listing = Listing::default();
    for (name, path) in files {
        let file = fs::metadata(&path).ok();
        if name.starts_with('.') || file.as_ref().is_some_and(|it| !it.is_file()) {
            continue;
        }
        let is_executable = file.is_none_or(|it| it.mode() & 0o111 != 0);
        match (skip_for_name(&name, naming), is_executable) {
            (None, true) => drop(listing.programs.insert(name, path)),
            // Libraries, notes and data are not meant to run.
            _ if name == "ceph-functions" || name.starts_with("README") => {}
            (Some(_), false) => {}
            (skip, _) => drop(listing.skipped.insert(name, (path, skip.unwrap_or(Skip::NotExecutable)))),
        }
    }
    listing
}

fn skip_for_name(name: &str, naming: Naming) -> Option<Skip> {
    if ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        return Some(Skip::Copy);
    }
    match naming {
        Naming::PatchSteps if !name.split('-').next().is_some_and(|step| PATCH_STEPS.contains(&step)) => {
            Some(Skip::NoStep)
        }
        Naming::Any | Naming::PatchSteps => COPIES.into_iter().find(|mark| name.contains(mark)).map(Skip::Mark),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_that_may_be_meant_to_run_is_run_or_named() {
        for (naming, name, mode, runs, skip) in [
            (Naming::PatchSteps, "before-db", 0o755, true, None),
            (Naming::PatchSteps, "ready_backup", 0o755, false, Some(Skip::NoStep)),
            (Naming::PatchSteps, "before.sh", 0o755, false, Some(Skip::NoStep)),
            (Naming::PatchSteps, "10-before-db", 0o755, false, Some(Skip::NoStep)),
            (Naming::PatchSteps, "after-db.bakery", 0o755, false, Some(Skip::Mark(".bak"))),
            (Naming::PatchSteps, "fenceable-db", 0o644, false, Some(Skip::NotExecutable)),
            (Naming::PatchSteps, "ceph-functions", 0o755, false, None),
            (Naming::PatchSteps, "hosts.txt", 0o644, false, None),
            (Naming::Any, "raid", 0o644, false, Some(Skip::NotExecutable)),
            (Naming::Any, ".raid", 0o755, false, None),
            (Naming::Any, "mail.bak", 0o755, false, Some(Skip::Copy)),
            (Naming::Any, "mail.orig", 0o755, false, Some(Skip::Copy)),
        ] {
            let folder = tempfile::tempdir().unwrap();
            fs::File::create(folder.path().join(name))
                .unwrap()
                .set_permissions(fs::Permissions::from_mode(mode))
                .unwrap();
            let listing = list_hooks(&[folder.path().to_owned()], naming);
            assert_eq!(
                (listing.programs.contains_key(name), listing.skipped.get(name).map(|it| it.1)),
                (runs, skip),
                "{name}"
            );
            assert_eq!(listing.warnings().any(|text| text.contains(name)), skip.is_some());
        }
    }
}
