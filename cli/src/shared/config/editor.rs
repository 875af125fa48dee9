//! Runs the administrator's editor.

use crate::shared::console::Failure;
use belay_system::describe;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Opens the file in `$VISUAL`, `$EDITOR` or `vi`, and waits until the editor exits. The variable may contain options,
/// as in `code --wait`.
pub(crate) fn open(file: &Path) -> Result<(), Failure> {
    let set = |variable: &str| std::env::var(variable).ok().filter(|editor| !editor.trim().is_empty());
    let editor = set("VISUAL").or_else(|| set("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    #[expect(clippy::disallowed_methods, reason = "an editor has no time limit, and $EDITOR is a command line")]
    let ended = Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(file).status();
    match ended {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::of(format!("the editor '{editor}' failed ({status})"))),
        Err(error) => Err(Failure::of(format!("cannot start '{editor}': {}", describe(&error)))),
    }
}

/// Writes a text to a file in a new directory. The whole directory is private, because the editor's swap and backup
/// files contain the passwords too.
pub(crate) fn copy(folder: &Path, name: &str, text: &str) -> Result<PathBuf, Failure> {
    let file = folder.join(name);
    let failed = |error| Failure::cannot("write a copy", &error);
    DirBuilder::new().mode(0o700).create(folder).map_err(failed)?;
    let mut new = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&file).map_err(failed)?;
    new.write_all(text.as_bytes()).map_err(failed)?;
    Ok(file)
}
