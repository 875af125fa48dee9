//! The configurations and definitions that were in force. Only root can read them.
//!
//! The daemon hands them out, so commands need not know its state directory, and work with the socket of another host. Commands
//! read the directory only if no daemon runs, or if it is too old.

use crate::shared::client::{Client, ClientError, describe, status_at};
use crate::shared::console::Failure;
use crate::shared::daemon::refused;
use crate::shared::paths::state_dir;
use belay_proto::control::{
    KEPT_CONFIGURATIONS, KEPT_DEFINITIONS, KeptVersion, Method, TextParameters, TextReply, VersionsParameters,
    VersionsReply, folder_of_vm,
};
use belay_proto::{Protocol, ServiceName, Timestamp};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// How long the daemon may take to commit and write a version after it came into force.
const WRITTEN_WITHIN: Duration = Duration::from_secs(5);

/// The configurations of a cluster, or the definitions of a VM.
pub(crate) struct Versions {
    /// The daemon's socket.
    socket: PathBuf,
    /// Where they are if no daemon says so. Only root can enter it.
    pub(crate) folder: PathBuf,
    vm: Option<String>,
}

/// Calls a method for this host's files. `None` if the command must use the files itself. A daemon that fails or refuses is an
/// error: it may be another host's, and then the files here are the wrong ones.
pub(crate) fn ask_daemon<M: Method>(socket: &Path, parameters: &M) -> Result<Option<M::Reply>, Failure> {
    match Client::connect(socket).and_then(|mut client| client.call(parameters)) {
        Ok(reply) => Ok(Some(reply)),
        Err(ClientError::Unreachable { .. } | ClientError::UnknownMethod) => Ok(None),
        Err(error) => Err(refused(error)),
    }
}

/// The protocol in force. The files do not have it, so a daemon that has ended is an error.
pub(crate) fn protocol_in_force(socket: &Path) -> Result<Protocol, Failure> {
    match Client::connect(socket)?.call(&VersionsParameters { vm: None }) {
        Ok(kept) => Ok(kept.protocol),
        Err(ClientError::UnknownMethod) => Ok(Protocol::FIRST),
        Err(error) => Err(refused(error)),
    }
}

/// The text of the configuration in force.
pub(crate) fn text_in_force(socket: &Path) -> Result<String, Failure> {
    Ok(Versions::new(socket).text_or_in_force(None)?.1)
}

impl Versions {
    pub(crate) fn new(socket: impl Into<PathBuf>) -> Self {
        Self { socket: socket.into(), folder: state_dir().join(KEPT_CONFIGURATIONS), vm: None }
    }

    /// The definitions of a VM that were in force.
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

    /// The number of the version in force.
    pub(crate) fn in_force(&self) -> Result<u64, Failure> {
        let version = status_at(&self.socket)?.config_version;
        if version == 0 {
            let text = "no configuration is in force yet, because the cluster has not been quorate: \
                        see which members are missing with: belay status";
            return Err(Failure::of(text));
        }
        Ok(version)
    }

    /// A version, or the one in force, with its number.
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

    /// The version that the author of a text changed. `own` is the version in the text.
    pub(super) fn base(&self, own: u64, text: &str) -> Result<u64, Failure> {
        let in_force = self.in_force()?;
        if own != in_force {
            // An administrator who raised the version made the change for the one in force.
            return Ok(own.min(in_force));
        }
        // Two administrators may have raised the version to the same number. Then the text undoes all changes of the first.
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

    /// What the daemon's host keeps.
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

    /// All versions that this host has, oldest first, and the time when each came into force.
    pub(crate) fn all(&self) -> Result<Vec<(u64, Timestamp)>, Failure> {
        Ok(self.kept()?.versions.into_iter().map(|kept| (kept.version, kept.time)).collect())
    }

    /// The file of the newest version, on the daemon's host.
    pub(crate) fn newest_file(&self) -> Option<String> {
        let kept = self.kept().ok()?;
        Some(format!("{}/{}", kept.folder, kept.versions.last()?.version))
    }

    /// The edited `cluster.conf` that was replaced by this version or a later one.
    pub(super) fn replaced_edit(&self, version: u64) -> Option<PathBuf> {
        let kept = self.kept().ok()?;
        let written = kept.versions.iter().find(|kept| kept.version == version)?.time;
        (kept.edited? >= written).then(|| Path::new(&kept.folder).join("edited"))
    }
}

/// Whether a text has nothing of what changed from `before` to `after`.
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
    use super::{protocol_in_force, undoes};

    #[test]
    fn a_text_made_for_the_version_before_is_recognised() {
        let (before, after) = ("<a>\n<vm one/>\n</a>", "<a>\n<vm one/>\n<vm two/>\n</a>");
        assert!(undoes(before, after, "<a>\n<vm one/>\n<vm three/>\n</a>"));
        assert!(!undoes(before, after, "<a>\n<vm one/>\n<vm two/>\n<vm three/>\n</a>"));
        assert!(!undoes(before, before, before));
    }

    #[test]
    fn a_daemon_that_has_ended_does_not_count_as_an_old_one() {
        let error = protocol_in_force(&tempfile::tempdir().unwrap().path().join("control.sock")).unwrap_err();
        assert!(error.to_string().starts_with("cannot reach the daemon"), "{error}");
    }
}
