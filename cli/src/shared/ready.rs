//! Asks this host's `ready` programs of `patch.d` whether the storage can spare a host, outside of `belay patch`.
//!
//! Belay's quorum says nothing about storage on the same hosts: without one more host, a degraded Ceph can fall below `min_size`
//! and stall every VM.

use super::names::member_name;
use super::paths::cluster_conf;
use belay_proto::control::Status;
use belay_proto::text::clean;
use belay_system::program::{Listing, Naming, Program, Skip, in_folders};
use belay_system::secrets::Secrets;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Other `ready` programs may wait for anything, such as a maintenance window, and were written only for `belay patch`.
const OF_STORAGE: [&str; 2] = ["ready-ceph", "ready-drbd"];
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

/// The files in this host's two folders `patch.d`.
pub(crate) fn patch_programs() -> Listing {
    let shipped =
        std::env::current_exe().ok().and_then(|own| Some(own.parent()?.with_file_name("libexec/belay/patch.d")));
    let folders = Vec::from_iter(shipped.into_iter().chain([cluster_conf().with_file_name("patch.d")]));
    in_folders(&folders, Naming::PatchSteps)
}

/// A program of a step that is not executable is attempted too, so that the step fails instead of passing without it.
pub(crate) fn to_attempt(listing: Listing) -> BTreeMap<String, PathBuf> {
    let without_mode = listing.skipped.into_iter().filter(|(_, (_, skip))| *skip == Skip::NotExecutable);
    without_mode.map(|(name, (path, _))| (name, path)).chain(listing.programs).collect()
}

/// The objection of the first program that fails. Other users than root get none, because the programs need root's keys.
pub(crate) fn objection(status: &Status, host: &str) -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return None;
    }
    let mut programs = to_attempt(patch_programs()).into_iter().filter(|(name, _)| OF_STORAGE.contains(&name.as_str()));
    programs.find_map(|(name, path)| {
        if let Err(error) = belay_system::open_protected(&path) {
            return Some(format!("{} is not run: {error}", path.display()));
        }
        let program = Program::new(&path, ANSWERS_WITHIN).env("BELAY_PATCH_HOST", host);
        match program.env("BELAY_THIS_HOST", member_name(status, status.node)).merge_output().run() {
            Ok(ended) if ended.status.success() => None,
            Ok(ended) => {
                let output = Secrets::default().hide(ended.stdout.trim());
                Some(clean(&format!("{} ({name})", output.lines().last().unwrap_or("it gives no reason"))))
            }
            Err(error) => Some(error.to_string()),
        }
    })
}
