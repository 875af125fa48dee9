//! The folders in which libvirt keeps the local state of domains.

use belay_agent_libvirt::emulator::embed_root;
use belay_config::definition::VmDefinition;
use belay_proto::local_state::Part;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The folders of a hypervisor on this machine.
#[derive(Clone, Debug)]
pub(super) struct Folders {
    /// The definitions of the running domains.
    pub(super) running: PathBuf,
    /// The definitions for the next start.
    pub(super) defined: PathBuf,
    /// Snapshots, checkpoints and variables, in folders of their own.
    lib: PathBuf,
    /// A folder for the TPM of each domain, by its UUID.
    pub(super) tpms: PathBuf,
}

/// A file that changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// A definition of this domain.
    Definition(String),
    /// The snapshots or the checkpoints of this domain.
    Metadata(String, Part),
    /// Something else.
    Other,
}

impl Folders {
    /// `None` for a hypervisor on another machine, or without files (`test:///default`).
    pub(super) fn of(uri: &str) -> Option<Self> {
        let (run, etc, lib) = match uri.split('?').next()? {
            "qemu:///system" | "qemu+unix:///system" => {
                ("/run/libvirt/qemu".into(), "/etc/libvirt/qemu".into(), PathBuf::from("/var/lib/libvirt"))
            }
            "qemu:///embed" => {
                let root = embed_root(uri)?;
                (root.join("run/qemu"), root.join("etc/qemu"), root.join("lib"))
            }
            _ => return None,
        };
        Some(Self { running: run, defined: etc, tpms: lib.join("swtpm"), lib: lib.join("qemu") })
    }

    /// The folder with the snapshots or the checkpoints of all domains.
    pub(super) fn of_metadata(&self, part: Part) -> PathBuf {
        self.lib.join(if part == Part::Snapshots { "snapshot" } else { "checkpoint" })
    }

    /// The folders in which files change without an event of libvirt, besides [`Self::running`].
    pub(super) fn watched(&self) -> [PathBuf; 4] {
        let [snapshots, checkpoints] = [Part::Snapshots, Part::Checkpoints].map(|part| self.of_metadata(part));
        [self.defined.clone(), snapshots, checkpoints, self.tpms.clone()]
    }

    pub(super) fn what_changed(&self, path: &Path) -> Change {
        let parent = path.parent().unwrap_or(path);
        if parent == self.running || parent == self.defined {
            let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".xml"));
            return name.map_or(Change::Other, |name| Change::Definition(name.to_owned()));
        }
        for part in [Part::Snapshots, Part::Checkpoints] {
            if parent.parent() == Some(&self.of_metadata(part)) {
                let name = parent.file_name().and_then(|name| name.to_str());
                return name.map_or(Change::Other, |name| Change::Metadata(name.to_owned(), part));
            }
        }
        Change::Other
    }

    /// The names of all domains that run or are defined.
    pub(super) fn domains(&self) -> impl Iterator<Item = String> {
        let entries = [&self.running, &self.defined].into_iter().filter_map(|folder| fs::read_dir(folder).ok());
        entries
            .flatten()
            .flatten()
            .filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".xml")?.to_owned()))
    }

    /// The definition of a domain as it runs, or else that of its next start.
    pub(super) fn definition(&self, name: &str) -> Option<VmDefinition> {
        [&self.running, &self.defined].into_iter().find_map(|folder| {
            let text = fs::read_to_string(folder.join(format!("{name}.xml"))).ok()?;
            VmDefinition::read_of(name, definition_in(&text)?).ok()
        })
    }

    /// Whether the domain has a process. libvirt makes a new TPM before.
    pub(super) fn runs(&self, name: &str) -> bool {
        self.running.join(format!("{name}.xml")).exists()
    }

    /// Whether a migration is bringing the domain.
    pub(super) fn is_arriving(&self, name: &str) -> bool {
        let status = fs::read_to_string(self.running.join(format!("{name}.xml"))).unwrap_or_default();
        status.split("<domain ").next().is_some_and(|status| status.contains("async='migration in'"))
    }

    /// Whether libvirt has the domain. With the domain, it deletes the list of its snapshots, and that is no wish to lose
    /// them.
    pub(super) fn has(&self, name: &str) -> bool {
        [&self.running, &self.defined].iter().any(|folder| folder.join(format!("{name}.xml")).exists())
    }

    /// Where the state of a domain's TPM is; `None` if it has no emulated one.
    pub(super) fn tpm(&self, domain: &VmDefinition) -> Option<PathBuf> {
        match &domain.tpm.as_ref()?.state {
            Some(path) => Some(PathBuf::from(path)),
            None => Some(self.tpms.join(domain.uuid.as_ref()?)),
        }
    }

    /// Where libvirt puts the variables of a domain whose definition does not say it.
    pub(super) fn variables(&self, domain: &VmDefinition) -> PathBuf {
        let default = || self.lib.join("nvram").join(format!("{}_VARS.fd", domain.name));
        domain.nvram.as_ref().map_or_else(default, PathBuf::from)
    }
}

/// Creates a folder, and those above it for all users of emulators. The umask of the daemon would shut these users out. A folder
/// that exists stays as it is.
pub(super) fn create_folder(path: &Path, mode: u32) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), |above| create_folder(above, 0o711))?;
    match fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode))),
    }
}

/// The definition in one of libvirt's files. A comment comes before it, or what libvirt must know of the process around it.
pub(super) fn definition_in(text: &str) -> Option<&str> {
    text.get(text.find("<domain ")?..text.rfind("</domain>")? + "</domain>".len())
}

/// The file with the state of a TPM: in the folder that the definition names, or in libvirt's own, which has a folder for
/// the TPM's version. `None` if there is none yet.
pub(super) fn state_of_tpm(location: &Path) -> io::Result<Option<PathBuf>> {
    // While the TPM writes a new file, it has another name, and is not complete.
    let state_in = |folder: &Path| {
        ["tpm2-00.permall", "tpm-00.permall"].map(|name| folder.join(name)).into_iter().find(|path| path.exists())
    };
    match location.metadata() {
        Ok(metadata) if metadata.is_file() => Ok(Some(location.to_owned())),
        Ok(_) => {
            Ok([location.to_owned(), location.join("tpm2"), location.join("tpm1.2")].iter().find_map(|f| state_in(f)))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
