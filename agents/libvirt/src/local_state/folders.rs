//! The layout of the directories in which libvirt keeps the local state of domains.

use belay_agent_libvirt::emulator::embed_root;
use belay_config::definition::VmDefinition;
use belay_proto::local_state::Part;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The directories of a hypervisor on this machine.
#[derive(Clone, Debug)]
pub(super) struct Folders {
    /// The status files of the running domains, which contain their live definitions.
    pub(super) running: PathBuf,
    /// The persistent definitions.
    pub(super) defined: PathBuf,
    /// The parent of the directories for snapshots, checkpoints and UEFI variables.
    lib: PathBuf,
    /// The parent of the TPM directories, which are named after the domains' UUIDs.
    pub(super) tpms: PathBuf,
}

/// What a changed file belongs to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// A definition of this domain.
    Definition(String),
    /// The snapshots or the checkpoints of this domain.
    Metadata(String, Part),
    /// Any other file, which may be a TPM state or UEFI variables.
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

    /// The directory with the snapshot or checkpoint metadata of all domains.
    pub(super) fn of_metadata(&self, part: Part) -> PathBuf {
        self.lib.join(if part == Part::Snapshots { "snapshot" } else { "checkpoint" })
    }

    /// The directories to watch besides [`Self::running`] and [`Self::defined`], because libvirt has no events for all changes in them.
    pub(super) fn watched(&self) -> [PathBuf; 3] {
        let [snapshots, checkpoints] = [Part::Snapshots, Part::Checkpoints].map(|part| self.of_metadata(part));
        [snapshots, checkpoints, self.tpms.clone()]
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

    /// The live definition of a domain, or else its persistent one.
    pub(super) fn definition(&self, name: &str) -> Option<VmDefinition> {
        [&self.running, &self.defined].into_iter().find_map(|folder| {
            let text = fs::read_to_string(folder.join(format!("{name}.xml"))).ok()?;
            VmDefinition::read_of(name, definition_in(&text)?).ok()
        })
    }

    /// Whether the domain has a status file, and so a process. libvirt creates a new TPM before that.
    pub(super) fn runs(&self, name: &str) -> bool {
        self.running.join(format!("{name}.xml")).exists()
    }

    /// Whether the domain is the target of a migration in progress.
    pub(super) fn is_arriving(&self, name: &str) -> bool {
        let status = fs::read_to_string(self.running.join(format!("{name}.xml"))).unwrap_or_default();
        status.split("<domain ").next().is_some_and(|status| status.contains("async='migration in'"))
    }

    /// Whether the domain is running or defined. libvirt deletes the snapshot metadata together with the domain, which
    /// must not be mistaken for a deletion of the snapshots.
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

    /// The path of a domain's UEFI variables: the one in its definition, or else libvirt's default.
    pub(super) fn variables(&self, domain: &VmDefinition) -> PathBuf {
        let default = || self.lib.join("nvram").join(format!("{}_VARS.fd", domain.name));
        domain.nvram.as_ref().map_or_else(default, PathBuf::from)
    }
}

/// Creates a directory with `mode`, and missing parents with 0711. The modes are set explicitly, because the umask
/// inherited from the daemon would lock QEMU's user out. An existing directory is left as it is.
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

/// Extracts the `<domain>` element from one of libvirt's files, where it follows a comment or is wrapped in
/// `<domstatus>`.
pub(crate) fn definition_in(text: &str) -> Option<&str> {
    text.get(text.find("<domain ")?..text.rfind("</domain>")? + "</domain>".len())
}

/// Finds the state file of a TPM. `location` is the file itself, the directory that the definition names, or libvirt's
/// own directory, which has a subdirectory for the TPM version. Returns `None` if there is no file yet.
pub(super) fn state_of_tpm(location: &Path) -> io::Result<Option<PathBuf>> {
    // Match only the final names. swtpm writes a new state under a temporary name, and that file may be incomplete.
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
