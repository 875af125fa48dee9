//! Runs the administrator's editor.

use crate::shared::client::describe;
use crate::shared::console::Failure;
use std::path::Path;
use std::process::Command;

/// Opens the file and waits for the editor's end. The variable may contain options, as in `code --wait`.
pub(crate) fn open(file: &Path) -> Result<(), Failure> {
    let set = |variable: &str| std::env::var(variable).ok().filter(|editor| !editor.trim().is_empty());
    let editor = set("VISUAL").or_else(|| set("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    let ended = Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(file).status();
    match ended {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::new(1, format!("belay: the editor '{editor}' failed ({status})"))),
        Err(error) => Err(Failure::new(1, format!("belay: cannot start '{editor}': {}", describe(&error)))),
    }
}
