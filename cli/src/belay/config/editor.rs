//! `belay config edit`: opens a private copy with the administrator's editor. The text is kept until it is in force.

use super::change::{self, Change, Outcome};
use super::options::Approval;
use super::versions::Versions;
use crate::client::describe;
use crate::console::{Console, Failure};
use crate::submit::new_id;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) fn run(versions: &Versions, approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    let (version, old) = versions.text_or_in_force(None)?;
    // The editor's own copies have passwords too, so the folder is private. It outlives a restart of the host.
    // The daemon may be another host's, and then its folder is not here.
    let parent = versions.kept().ok().map(|kept| PathBuf::from(kept.folder)).filter(|folder| folder.is_dir());
    let folder = parent.unwrap_or_else(|| "/var/tmp".into()).join(format!("edit-{}", new_id()?));
    let failed = |error: std::io::Error| Failure::new(1, format!("belay: cannot write a copy: {}", describe(&error)));
    DirBuilder::new().mode(0o700).create(&folder).map_err(failed)?;
    let file = folder.join("cluster.conf");
    std::fs::write(&file, &old).map_err(failed)?;
    let result = edit(versions, version, &old, &file, approval, console);
    if matches!(result, Ok(Outcome::InForce | Outcome::Unchanged)) || std::fs::read(&file).ok() == Some(old.into()) {
        let _ = std::fs::remove_dir_all(&folder);
    } else {
        console.print_error(&format!(
            "Your text is kept in {file}\nCorrect it there, and put it into force with: belay config apply {file}",
            file = file.display()
        ));
    }
    result.map(Outcome::status)
}

fn edit(
    versions: &Versions,
    replaces: u64,
    old: &str,
    file: &Path,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    loop {
        open(file)?;
        let text = change::read(file)?;
        if text == old {
            console.print("Nothing was edited.\n")?;
            return Ok(Outcome::Unchanged);
        }
        if change::check(versions, "cluster.conf", &text, None, console)?.is_some() {
            let change = Change::new("your text", text, replaces);
            return change::make_checked(versions, change, approval, console);
        }
        if !change::confirmed("Open it again?", console)? {
            return Ok(Outcome::Invalid);
        }
    }
}

/// Opens the file and waits for the editor's end. The variable may contain options, as in `code --wait`.
pub(in crate::belay) fn open(file: &Path) -> Result<(), Failure> {
    let set = |variable: &str| std::env::var(variable).ok().filter(|editor| !editor.trim().is_empty());
    let editor = set("VISUAL").or_else(|| set("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    let ended = Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(file).status();
    match ended {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::new(1, format!("belay: the editor '{editor}' failed ({status})"))),
        Err(error) => Err(Failure::new(1, format!("belay: cannot start '{editor}': {}", describe(&error)))),
    }
}
