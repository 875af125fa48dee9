//! Runs the storage `ready` hooks of `patch.d` for commands other than `belay patch`, to learn whether a host can be
//! taken down.
//!
//! Belay's quorum says nothing about storage on the same hosts: if a degraded Ceph cluster loses one more host, it can
//! fall below `min_size` and stall every VM.

use super::names::member_name;
use super::paths::cluster_conf;
use belay_proto::control::Status;
use belay_proto::text::clean;
use belay_system::program::{Hook, Listing, Naming, Skip, list_hooks};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The only hooks that are run. Other `ready` hooks were written for `belay patch` alone, and may wait for anything,
/// such as a maintenance window.
const OF_STORAGE: [&str; 2] = ["ready-ceph", "ready-drbd"];
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

/// Lists the hooks in this host's two `patch.d` directories: the one that Belay ships, and the administrator's.
pub(crate) fn patch_programs() -> Listing {
    let shipped = crate::shared::paths::shipped("patch.d");
    let folders = Vec::from_iter(shipped.into_iter().chain([cluster_conf().with_file_name("patch.d")]));
    list_hooks(&folders, Naming::PatchSteps)
}

/// The hooks to run. This includes those that are not executable, so that a forgotten `chmod` fails the step instead of
/// silently skipping the hook.
pub(crate) fn to_attempt(listing: Listing) -> BTreeMap<String, PathBuf> {
    let without_mode = listing.skipped.into_iter().filter(|(_, (_, skip))| *skip == Skip::NotExecutable);
    without_mode.map(|(name, (path, _))| (name, path)).chain(listing.programs).collect()
}

/// Runs the storage hooks, and returns the reason from the first one that fails. Returns `None` for users other than
/// root, because the hooks need root's keys.
pub(crate) fn objection(status: &Status, host: &str) -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return None;
    }
    let mut programs = to_attempt(patch_programs()).into_iter().filter(|(name, _)| OF_STORAGE.contains(&name.as_str()));
    programs.find_map(|(name, path)| {
        let ended = Hook::new(&path).run(ANSWERS_WITHIN, |hook| {
            hook.env("BELAY_PATCH_HOST", host).env("BELAY_THIS_HOST", member_name(status, status.node)).merge_output()
        });
        match ended {
            Ok(ended) if ended.status.success() => None,
            Ok(ended) => {
                Some(clean(&format!("{} ({name})", ended.stdout.trim().lines().last().unwrap_or("it gives no reason"))))
            }
            Err(error) => Some(error.to_string()),
        }
    })
}
