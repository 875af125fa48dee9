//! Reads a VM's definition from the files that `cluster.conf` names.
//!
//! The files may be on shared storage that hangs, and a blocked read cannot be cancelled. So each read has a timeout,
//! and a semaphore limits how many threads can get stuck.

use belay_config::model::{DefinitionWriters, Vm};
use belay_proto::text::word;
use belay_system::file::{NoDefinition, read_definition};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// How many threads may read at the same time.
const READERS: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct Definitions {
    readers: Arc<Semaphore>,
    within: Duration,
}

/// Why a definition cannot be read. This says nothing about whether the domain is running (invariant S8 in
/// ARCHITECTURE.md).
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DefinitionError {
    #[error("the cluster has no definition of vm {0}; give it one with: belay vm define {typed} FILE", typed = word(.0))]
    NotConfigured(String),
    #[error("found no definition of vm {name}; tried {tried}")]
    NotFound { name: String, tried: String },
    #[error("cannot read the definition of vm {name}; tried {tried}")]
    Unreadable { name: String, tried: String },
    #[error("the storage of {paths} does not answer within {seconds} s")]
    Hangs { paths: String, seconds: u64 },
}

impl Definitions {
    pub(super) fn new(within: Duration) -> Self {
        Self { readers: Arc::new(Semaphore::new(READERS)), within }
    }

    pub(super) async fn read(&self, name: &str, vm: &Vm) -> Result<String, DefinitionError> {
        let candidates = vm.definition.files(name);
        if candidates.is_empty() {
            return Err(DefinitionError::NotConfigured(name.to_owned()));
        }
        let hangs = || DefinitionError::Hangs {
            paths: candidates.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", "),
            seconds: self.within.as_secs(),
        };
        let (name, writers, paths) = (name.to_owned(), vm.definition_writers, candidates.clone());
        let reading = async {
            let reader = Arc::clone(&self.readers).acquire_owned().await.ok()?;
            let read = tokio::task::spawn_blocking(move || {
                // Hold the permit until the read returns, even after the timeout, because it occupies a thread until
                // then.
                let _reader = reader;
                first_readable(&name, writers, &paths)
            });
            read.await.ok()
        };
        match tokio::time::timeout(self.within, reading).await {
            Ok(Some(found)) => found,
            Ok(None) | Err(_) => Err(hangs()),
        }
    }
}

fn first_readable(name: &str, writers: DefinitionWriters, paths: &[PathBuf]) -> Result<String, DefinitionError> {
    let decode = |bytes: &[u8]| belay_config::decode(bytes).map(String::from);
    read_definition(paths, writers == DefinitionWriters::Any, decode).map_err(|error| match error {
        NoDefinition::Missing(tried) => DefinitionError::NotFound { name: name.to_owned(), tried },
        NoDefinition::Unreadable(tried) => DefinitionError::Unreadable { name: name.to_owned(), tried },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_config::model::Definition;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    fn definitions() -> Definitions {
        Definitions::new(Duration::from_secs(600))
    }

    fn in_folders(folders: Vec<String>) -> Vm {
        Vm { definition: Definition::Folders(folders), ..Vm::default() }
    }

    fn in_file(file: &str) -> Vm {
        Vm { definition: Definition::File(file.to_owned()), ..Vm::default() }
    }

    #[tokio::test]
    async fn the_path_is_searched_for_the_name_and_then_for_the_name_with_xml() {
        let dir = tempfile::tempdir().unwrap();
        let folder = |n: &str| dir.path().join(n).display().to_string();
        fs::create_dir_all(dir.path().join("a/web1")).unwrap();
        fs::create_dir_all(dir.path().join("b")).unwrap();
        fs::write(dir.path().join("b/web1.xml"), "from b").unwrap();
        let vm = in_folders(vec![folder("missing"), folder("a"), folder("b")]);
        assert_eq!(definitions().read("web1", &vm).await.unwrap(), "from b", "skips a folder with the name of the VM");
        fs::write(dir.path().join("b/web1"), "without suffix").unwrap();
        assert_eq!(definitions().read("web1", &vm).await.unwrap(), "without suffix");
        let vm = in_file(&folder("b/web1.xml"));
        assert_eq!(definitions().read("web1", &vm).await.unwrap(), "from b");
    }

    #[tokio::test]
    async fn a_definition_is_read_in_each_encoding_that_the_commands_read() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("web1.xml");
        let vm = in_file(file.to_str().unwrap());
        let utf16 = "\u{feff}<?xml version='1.0' encoding='UTF-16'?><a>Büro</a>".encode_utf16();
        fs::write(&file, Vec::from_iter(utf16.flat_map(u16::to_le_bytes))).unwrap();
        let text = definitions().read("web1", &vm).await.unwrap();
        assert_eq!(text, "<?xml version='1.0' encoding='UTF-8' ?><a>Büro</a>");
        fs::write(&file, b"<a>\nB\xfcro</a>").unwrap();
        let error = definitions().read("web1", &vm).await.unwrap_err().to_string();
        assert!(error.contains("line 2 is not UTF-8 text"), "{error}");
    }

    #[tokio::test]
    async fn the_error_names_every_path_that_was_tried() {
        let vm = in_folders(vec!["/nowhere".into(), "/nothing".into()]);
        let said = definitions().read("web1", &vm).await.unwrap_err().to_string();
        for path in ["/nowhere/web1 (", "/nowhere/web1.xml (", "/nothing/web1 (", "/nothing/web1.xml ("] {
            assert!(said.starts_with("found no definition") && said.contains(path), "{said}");
        }
    }

    #[tokio::test]
    async fn devices_and_very_long_files_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("big");
        fs::File::create(&file).unwrap().set_len((4 << 20) + 1).unwrap();
        for (xmlfile, said) in [("/dev/zero", "not a file"), (file.to_str().unwrap(), "4 MiB")] {
            let vm = in_file(xmlfile);
            let error = definitions().read("web1", &vm).await.unwrap_err().to_string();
            assert!(error.starts_with("cannot read") && error.contains(said), "{error}");
        }
        let error = definitions().read("web1", &Vm::default()).await.unwrap_err().to_string();
        assert!(error.contains("belay vm define"), "{error}");
    }

    #[tokio::test]
    async fn a_definition_that_other_users_can_change_is_refused_unless_the_administrator_allows_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("web1.xml");
        fs::write(&file, "<domain/>").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o666)).unwrap();
        let vm = in_folders(vec![dir.path().display().to_string()]);
        let error = definitions().read("web1", &vm).await.unwrap_err().to_string();
        for part in ["every user can change", "chmod go-w", "definition_writers=\"any\""] {
            assert!(error.contains(part), "{error}");
        }
        let vm = Vm { definition_writers: DefinitionWriters::Any, ..vm };
        assert_eq!(definitions().read("web1", &vm).await.unwrap(), "<domain/>");
    }

    #[tokio::test]
    async fn a_fifo_with_the_name_of_a_definition_is_skipped() {
        let dir = tempfile::tempdir().unwrap();
        nix::unistd::mkfifo(&dir.path().join("web1"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::write(dir.path().join("web1.xml"), "<domain/>").unwrap();
        for definition_writers in [DefinitionWriters::Root, DefinitionWriters::Any] {
            let vm = Vm { definition_writers, ..in_folders(vec![dir.path().display().to_string()]) };
            assert_eq!(definitions().read("web1", &vm).await.unwrap(), "<domain/>");
        }
    }

    #[tokio::test]
    async fn a_read_from_hanging_storage_ends_at_the_time_limit() {
        let definitions = Definitions { readers: Arc::new(Semaphore::new(0)), within: Duration::from_millis(50) };
        let vm = in_file("/etc/hostname");
        assert!(matches!(definitions.read("web1", &vm).await, Err(DefinitionError::Hangs { .. })));
    }
}
