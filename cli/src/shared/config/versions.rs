//! Access to the stored versions of the configuration and of VM definitions. Only root can read them.
//!
//! The daemon serves them, so commands need not know its state directory, and also work through a socket that is
//! forwarded from another host. Commands read the directory themselves only if no daemon is running.

use crate::shared::client::{Client, ClientError, status_at};
use crate::shared::console::Failure;
use crate::shared::daemon::refused;
use crate::shared::paths::state_dir;
use belay_proto::control::{
    KEPT_CONFIGURATIONS, KEPT_DEFINITIONS, KeptVersion, Method, TextParameters, TextReply, VersionsParameters,
    VersionsReply, folder_of_vm,
};
use belay_proto::{Protocol, ServiceName, Timestamp};
use belay_system::describe;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// How long to wait for the file of the active version. The status shows a version as soon as it is applied, but the
/// daemon writes the file only after the commit.
const WRITTEN_WITHIN: Duration = Duration::from_secs(5);

/// The version history of the cluster's configuration, or of one VM's definition.
pub(crate) struct Versions {
    /// The daemon's socket.
    socket: PathBuf,
    /// The directory to read if the daemon cannot be asked. Only root can enter it.
    pub(crate) folder: PathBuf,
    vm: Option<String>,
}

/// Calls a method that accesses the host's files. Returns `None` if no daemon is running, so that the command must
/// use the local files.
///
/// Any other failure is an error. The daemon may belong to another host, and then the local files would be the wrong
/// ones.
pub(crate) fn ask_daemon<M: Method>(socket: &Path, parameters: &M) -> Result<Option<M::Reply>, Failure> {
    match Client::connect(socket).and_then(|mut client| client.call(parameters)) {
        Ok(reply) => Ok(Some(reply)),
        Err(ClientError::Unreachable { .. }) => Ok(None),
        Err(error) => Err(refused(error)),
    }
}

/// The text of the active configuration.
pub(crate) fn text_in_force(socket: &Path) -> Result<String, Failure> {
    Ok(Versions::new(socket).text_or_in_force(None)?.1)
}

impl Versions {
    pub(crate) fn new(socket: impl Into<PathBuf>) -> Self {
        Self { socket: socket.into(), folder: state_dir().join(KEPT_CONFIGURATIONS), vm: None }
    }

    /// The version history of a VM's definition.
    pub(crate) fn of_vm(name: &str, socket: impl Into<PathBuf>) -> Self {
        Self {
            socket: socket.into(),
            folder: state_dir().join(KEPT_DEFINITIONS).join(folder_of_vm(name)),
            vm: Some(name.to_owned()),
        }
    }

    fn vm(&self) -> Result<Option<ServiceName>, Failure> {
        let vm = self.vm.as_deref().map(ServiceName::vm).transpose();
        vm.map_err(Failure::of)
    }

    /// The number of the active version. Fails if the cluster has none yet.
    pub(crate) fn in_force(&self) -> Result<u64, Failure> {
        let version = status_at(&self.socket)?.config_version;
        if version == 0 {
            let text = "no configuration is active yet, because the cluster has not been quorate: \
                        see which members are missing with: belay status";
            return Err(Failure::of(text));
        }
        Ok(version)
    }

    /// The number and the text of the given version, or of the active one if `version` is `None`.
    pub(crate) fn text_or_in_force(&self, version: Option<u64>) -> Result<(u64, String), Failure> {
        let version = version.map_or_else(|| self.in_force(), Ok)?;
        Ok((version, self.text(version)?))
    }

    /// The text of a version.
    pub(crate) fn text(&self, version: u64) -> Result<String, Failure> {
        let mut text = self.text_if_kept(version)?;
        if text.is_none() && self.vm.is_none() && self.in_force().is_ok_and(|in_force| in_force == version) {
            let until = Instant::now() + WRITTEN_WITHIN;
            while text.is_none() && Instant::now() < until {
                thread::sleep(Duration::from_millis(100));
                text = self.text_if_kept(version)?;
            }
        }
        text.ok_or_else(|| {
            let (what, command) = match &self.vm {
                Some(vm) => ("definition", format!("vm history {}", belay_proto::text::word(vm))),
                None => ("configuration", "config history".to_owned()),
            };
            Failure::of(format!("this host has no {what} of version {version}; list them with: belay {command}"))
        })
    }

    fn text_if_kept(&self, version: u64) -> Result<Option<String>, Failure> {
        if let Some(TextReply { text }) = ask_daemon(&self.socket, &TextParameters { vm: self.vm()?, version })? {
            return Ok(text);
        }
        match fs::read_to_string(self.folder.join(version.to_string())) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.unreadable(&error)),
        }
    }

    /// Infers the version on which the author based a text, for the detection of concurrent changes. `own` is the
    /// `config_version` in the text.
    pub(super) fn infer_base_version(&self, own: u64, text: &str) -> Result<u64, Failure> {
        let in_force = self.in_force()?;
        if own != in_force {
            // A lower number means that the text is an edit of that older version. A higher one means that the author
            // has raised it, so assume that the text is based on the active version.
            return Ok(own.min(in_force));
        }
        // The number equals the active one. Usually the author just has not raised it. But two administrators may both
        // have edited version 7 and raised it to 8, and the second text would then silently revert the first change.
        // That case is recognised by the text lacking everything that the active version changed.
        let before = self.all()?.into_iter().map(|(version, _)| version).rfind(|version| *version < in_force);
        Ok(match before {
            Some(before) if undoes(&self.text(before)?, &self.text(in_force)?, text) => before,
            _ => in_force,
        })
    }

    fn unreadable(&self, error: &io::Error) -> Failure {
        let hint = if error.kind() == io::ErrorKind::PermissionDenied { "; try as root" } else { "" };
        Failure::of(format!("cannot read {}: {}{hint}", self.folder.display(), describe(error)))
    }

    /// The list of versions that the daemon's host has stored.
    pub(crate) fn kept(&self) -> Result<VersionsReply, Failure> {
        if let Some(kept) = ask_daemon(&self.socket, &VersionsParameters { vm: self.vm()? })? {
            return Ok(kept);
        }
        let failed = |error| self.unreadable(&error);
        let modified = |path: &Path| belay_system::modified_ms(path).map(Timestamp);
        let mut versions = Vec::new();
        for entry in fs::read_dir(&self.folder).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            if let Some(version) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                versions.push(KeptVersion { version, time: modified(&entry.path()).map_err(failed)? });
            }
        }
        versions.sort_unstable_by_key(|kept| kept.version);
        let (folder, edited) = (self.folder.display().to_string(), modified(&self.folder.join("edited")).ok());
        Ok(VersionsReply { folder, versions, edited, protocol: Protocol::FIRST })
    }

    /// All versions that the host has stored, oldest first, each with the time when it became active.
    pub(crate) fn all(&self) -> Result<Vec<(u64, Timestamp)>, Failure> {
        Ok(self.kept()?.versions.into_iter().map(|kept| (kept.version, kept.time)).collect())
    }

    /// The file of the newest version, on the daemon's host.
    pub(crate) fn newest_file(&self) -> Option<String> {
        let kept = self.kept().ok()?;
        Some(format!("{}/{}", kept.folder, kept.versions.last()?.version))
    }

    /// The path of the saved copy of a locally edited `cluster.conf`, if this version or a later one overwrote those
    /// edits.
    pub(super) fn replaced_edit(&self, version: u64) -> Option<PathBuf> {
        let kept = self.kept().ok()?;
        let written = kept.versions.iter().find(|kept| kept.version == version)?.time;
        (kept.edited? >= written).then(|| Path::new(&kept.folder).join("edited"))
    }
}

/// Whether `text` reverts the whole change from `before` to `after`: it has none of the added lines, and all of the
/// removed ones.
fn undoes(before: &str, after: &str, text: &str) -> bool {
    let lines = |text: &'_ str| -> BTreeSet<String> {
        text.lines().filter(|line| !line.contains("config_version")).map(|line| line.trim().to_owned()).collect()
    };
    let (before, after, text) = (lines(before), lines(after), lines(text));
    before != after
        && after.difference(&before).all(|new| !text.contains(new))
        && before.difference(&after).all(|old| text.contains(old))
}

#[cfg(test)]
mod tests {
    use super::undoes;

    #[test]
    fn a_text_made_for_the_version_before_is_recognised() {
        let (before, after) = ("<a>\n<vm one/>\n</a>", "<a>\n<vm one/>\n<vm two/>\n</a>");
        assert!(undoes(before, after, "<a>\n<vm one/>\n<vm three/>\n</a>"));
        assert!(!undoes(before, after, "<a>\n<vm one/>\n<vm two/>\n<vm three/>\n</a>"));
        assert!(!undoes(before, before, before));
    }
}
