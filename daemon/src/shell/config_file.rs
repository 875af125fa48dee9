//! Maintains this host's `cluster.conf`: reloads it, overwrites it with the cluster's active configuration, and detects
//! local edits.
//!
//! Recent versions are also archived in the state directory, so that an administrator can compare them and roll back.
//! An edited text is saved there too before it is overwritten.
//!
//! All writes happen on blocking threads, because the disk may hang.

use super::stamp::Stamp;
use super::state::Shell;
use super::{boot, corosync_conf};
use crate::control::HostFiles;
use belay_config::edit::{self, Edit};
use belay_engine::node::Event;
use belay_proto::control::{KEPT_CONFIGURATIONS, ReloadReply};
use belay_system::file::Access;
use belay_system::{lock, rename_to_backup, replace_text};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::{Mutex, TryLockError};
use std::{fs, io};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

/// How many versions the archive keeps.
const KEPT: usize = 100;

/// Serializes the threads that write the file.
static WRITING: Mutex<Written> = Mutex::new(Written { version: 0, stamp: None });

/// What the writing threads have done so far. The node learns of it only later, through an event.
#[derive(Default)]
struct Written {
    /// The newest version that a thread has begun to write. If two versions become active in quick succession, the
    /// older one's thread may get the lock last, and must not overwrite the newer text.
    version: u64,
    /// The stamp of the file as this daemon last wrote it.
    stamp: Option<Stamp>,
}

impl Written {
    fn note(&mut self, path: &Path, text: &str) {
        let stamp = Stamp::of(path);
        // An administrator may already have edited the file again, and that must not pass for the daemon's own write.
        self.stamp = if read(path) == text { stamp } else { None };
    }

    /// Whether the file has content that this daemon has neither read (`known`) nor written.
    fn is_edited(&self, path: &Path, known: &str) -> bool {
        match Stamp::of(path) {
            Some(stamp) if self.stamp == Some(stamp) => false,
            // The main loop calls this, and must not read an arbitrarily large file.
            Some(stamp) if stamp.bytes() > belay_config::MAX_BYTES as u64 => true,
            _ => read(path) != known,
        }
    }
}

impl Shell {
    /// Reloads the file. If it has errors, the configuration stays as it is, and the node raises an alarm.
    pub(super) fn reload(&mut self) {
        let path = &self.settings.config;
        self.seen_file = Stamp::of(path);
        match boot::read_config(path) {
            Ok(file) => {
                tracing::info!("reloaded {}, version {}", path.display(), file.config.version);
                self.step(file.event());
            }
            Err(refusal) => self.step(Event::ConfigFileRefused(refusal)),
        }
    }

    /// Reloads the file for a client. With `revert`, it overwrites the file with the active configuration instead.
    pub(super) fn reload_for_client(&mut self, revert: bool, answer: oneshot::Sender<Result<ReloadReply, String>>) {
        let (path, version) = (self.settings.config.clone(), self.node.state().config().map_or(0, |it| it.version));
        let reply = ReloadReply { path: path.display().to_string(), version };
        if !revert {
            // Here and below, sending fails if the client has disconnected, which is harmless.
            let _ = answer.send(Ok(reply));
            return self.reload();
        }
        // Write only a committed text: an uncommitted one may yet be lost, and would then be proposed again from the
        // file. After a start without quorum the commit index is unknown, so fall back to the archived copy, whose
        // existence proves that the version was committed.
        let committed = self.files().in_force.map(|(_, text)| text);
        let kept = self.settings.state_dir.join(KEPT_CONFIGURATIONS).join(version.to_string());
        let written = self.node_events.clone();
        spawn_blocking(move || {
            let mut writing = lock(&WRITING);
            let reverted = || -> Result<ReloadReply, String> {
                let text = committed.map_or_else(|| fs::read_to_string(&kept), Ok).map_err(|error| {
                    format!("cannot read {}: {error}; try again when the cluster is quorate", kept.display())
                })?;
                // If `cluster.conf` is a symbolic link, replace its target.
                let place = path.canonicalize().unwrap_or_else(|_| path.clone());
                if place.exists() && read(&place) != text {
                    set_aside(&place, &kept.with_file_name("reverted"))?;
                }
                replace_text(&place, &text, fs::metadata(&place).ok().as_ref()).map_err(cannot_write(&place))?;
                writing.note(&place, &text);
                // This fails only if the main loop has exited.
                let _ = written.send(Event::ConfigFile { version, text });
                Ok(reply)
            };
            let _ = answer.send(reverted());
        });
    }

    pub(super) fn files(&self) -> HostFiles {
        let state = self.node.state();
        let (text, configured) = state.config_in_force();
        let committed = if configured <= self.node.committed() { state.config() } else { None };
        // Clients run in other working directories, so they need absolute paths.
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        HostFiles {
            state_dir: absolute(&self.settings.state_dir),
            cluster_conf: absolute(&self.settings.config),
            corosync_conf: corosync_conf::FILE.into(),
            protocol: state.protocol(),
            in_force: committed.map(|config| (config.version, text.to_owned())),
        }
    }

    /// Polls the file, and tells the node whether an administrator has edited it.
    pub(super) fn poll_config(&mut self) {
        let stamp = Stamp::of(&self.settings.config);
        if stamp != self.seen_file {
            let edited = match WRITING.try_lock() {
                Ok(writing) => writing,
                Err(TryLockError::Poisoned(writing)) => writing.into_inner(),
                // A thread is writing the file. The main loop must not wait for the disk, so leave this to the next
                // poll.
                Err(TryLockError::WouldBlock) => return,
            }
            .is_edited(&self.settings.config, self.node.config_file());
            self.seen_file = stamp;
            self.step(Event::ConfigFileEdited(edited));
        }
    }

    /// Archives a configuration that has become active. With `replace_file`, it also overwrites this host's outdated
    /// `cluster.conf`.
    pub(super) fn archive_config(&self, version: u64, text: String, replace_file: bool) {
        let (path, folder) = (self.settings.config.clone(), self.settings.state_dir.join(KEPT_CONFIGURATIONS));
        let (written, known) = (self.node_events.clone(), self.node.config_file().to_owned());
        spawn_blocking(move || {
            let mut writing = lock(&WRITING);
            let mut outcome = archive(&folder, version, &text).map_err(cannot_write(&folder.join(version.to_string())));
            if version < writing.version {
                return;
            }
            writing.version = version;
            // Sending fails only if the main loop has exited.
            if replace_file {
                match replace(&path, version, &text, &known, &folder, &mut writing) {
                    Ok(()) => drop(written.send(Event::ConfigFile { version, text })),
                    Err(why) => {
                        outcome =
                            Err(format!("cluster.conf could not be updated to the active version {version}: {why}"))
                    }
                }
            }
            let _ = written.send(Event::ConfigKept(outcome));
        });
    }
}

fn cannot_write(file: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("cannot write {}: {error}", file.display())
}

/// Copies the bytes of an administrator's file to `kept`. A different file that is already there is first renamed to
/// `NAME.old1`, or the next free name.
fn set_aside(edited: &Path, kept: &Path) -> Result<(), String> {
    let bytes = fs::read(edited).map_err(|error| format!("cannot read {}: {error}", edited.display()))?;
    if kept.exists() && fs::read(kept).ok().as_ref() != Some(&bytes) {
        rename_to_backup(kept).map_err(cannot_write(kept))?;
    }
    belay_system::file::replace(kept, bytes, Access::PRIVATE).map_err(cannot_write(kept))
}

fn read(path: &Path) -> String {
    belay_config::decode_lossy(&fs::read(path).unwrap_or_default())
}

/// Archives one version of a text, and prunes the oldest versions beyond `KEPT`.
pub(super) fn archive(folder: &Path, version: u64, text: &str) -> io::Result<()> {
    // Only root may enter the directory, because the texts can contain passwords.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let file = folder.join(version.to_string());
    // Do not rewrite an identical file after a restart, because its modification time shows when the version became
    // active.
    if read(&file) == text {
        return Ok(());
    }
    // Version numbers start again after the cluster's state was lost. An existing file may then be the only copy of a
    // lost text, so rename it instead of overwriting it.
    let mut former = (1..=u32::MAX).map(|number| file.with_extension(format!("former-{number}")));
    if file.exists()
        && let Some(former) = former.find(|name| !name.exists())
    {
        belay_system::file::rename(&file, &former)?;
    }
    replace_text(&file, text, None)?;
    let mut versions: Vec<u64> =
        fs::read_dir(folder)?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect();
    versions.retain(|other| *other <= version);
    versions.sort_unstable();
    let oldest = versions.len().saturating_sub(KEPT);
    versions.iter().take(oldest).try_for_each(|version| fs::remove_file(folder.join(version.to_string())))
}

/// Overwrites `cluster.conf`. If an administrator has edited it since the daemon read it, the edited text is saved
/// first.
fn replace(
    path: &Path,
    version: u64,
    text: &str,
    known: &str,
    folder: &Path,
    written: &mut Written,
) -> Result<(), String> {
    // If `cluster.conf` is a symbolic link, replace its target.
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let old = fs::metadata(&path).ok();
    let edited = read(&path);
    // `belay config apply` submits the edited file with only its version raised. No edit is lost in that case.
    let applied = || edit::apply(&edited, &[Edit::Version(version)]).is_ok_and(|raised| raised == text);
    let is_edited = old.is_some() && written.is_edited(&path, known) && edited != text && !applied();
    let kept = folder.join("edited");
    if is_edited {
        set_aside(&path, &kept)?;
    }
    replace_text(&path, text, old.as_ref()).map_err(cannot_write(&path))?;
    written.note(&path, text);
    if is_edited {
        tracing::warn!(
            "{} was edited on this host and has been replaced by the active configuration; the edited file is saved as \
             {}",
            path.display(),
            kept.display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    #[test]
    fn a_replaced_file_keeps_its_mode_and_an_edited_text_is_not_lost() {
        let folder = tempfile::tempdir().unwrap();
        let (path, kept) = (folder.path().join("cluster.conf"), folder.path().join("kept"));
        fs::create_dir(&kept).unwrap();
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        replace(&path, 2, "new", "old", &kept, &mut Written::default()).unwrap();
        assert_eq!((read(&path).as_str(), fs::metadata(&path).unwrap().mode() & 0o777), ("new", 0o640));
        assert!(!kept.join("edited").exists());
        fs::write(&path, "edited").unwrap();
        replace(&path, 3, "newer", "new", &kept, &mut Written::default()).unwrap();
        assert_eq!((read(&path).as_str(), read(&kept.join("edited")).as_str()), ("newer", "edited"));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2, "no other file is left");
    }

    #[test]
    fn an_edited_text_that_came_into_force_with_a_higher_version_is_not_kept_twice() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.conf");
        let text = |version: u64| format!("<cluster config_version='{version}'><rm/></cluster>");
        fs::write(&path, text(2)).unwrap();
        replace(&path, 3, &text(3), "old", folder.path(), &mut Written::default()).unwrap();
        assert_eq!(read(&path), text(3));
        assert!(!folder.path().join("edited").exists());
    }

    #[test]
    fn an_edited_file_that_is_not_text_is_kept_byte_for_byte() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.conf");
        fs::write(&path, b"B\xfcro").unwrap();
        replace(&path, 2, "new", "old", folder.path(), &mut Written::default()).unwrap();
        assert_eq!(fs::read(folder.path().join("edited")).unwrap(), b"B\xfcro");
    }

    #[test]
    fn a_number_that_is_used_again_costs_no_text() {
        let folder = tempfile::tempdir().unwrap();
        (2..=KEPT as u64 + 1).for_each(|version| archive(folder.path(), version, "lost").unwrap());
        [1, 2].into_iter().for_each(|version| archive(folder.path(), version, "new").unwrap());
        assert_eq!(
            ["1", "2", "2.former-1", "3"].map(|name| read(&folder.path().join(name))),
            ["new", "new", "lost", "lost"]
        );
    }

    #[test]
    fn the_newest_versions_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let kept = folder.path().join("configurations");
        (1..=KEPT as u64 + 2).for_each(|version| archive(&kept, version, "text").unwrap());
        assert_eq!(fs::read_dir(&kept).unwrap().count(), KEPT);
        assert!(!kept.join("2").exists() && kept.join("3").exists());
        assert_eq!(fs::metadata(&kept).unwrap().mode() & 0o777, 0o700);
    }

    #[test]
    fn each_edited_text_is_saved_once() {
        let folder = tempfile::tempdir().unwrap();
        for text in ["first", "second", "second"] {
            fs::write(folder.path().join("edited"), text).unwrap();
            set_aside(&folder.path().join("edited"), &folder.path().join("reverted")).unwrap();
        }
        let saved = ["reverted", "reverted.old1", "reverted.old2"].map(|name| read(&folder.path().join(name)));
        assert_eq!(saved, ["second", "first", ""]);
    }

    #[test]
    fn a_file_that_the_daemon_wrote_is_no_edit_even_before_the_node_hears_of_it() {
        let folder = tempfile::tempdir().unwrap();
        let (path, mut written) = (folder.path().join("cluster.conf"), Written::default());
        for (version, text) in [(2, "new"), (3, "newer")] {
            replace(&path, version, text, "old", folder.path(), &mut written).unwrap();
            assert!(!written.is_edited(&path, "old") && !folder.path().join("edited").exists());
        }
        fs::write(&path, "by hand").unwrap();
        assert!(written.is_edited(&path, "old"));
    }
}
