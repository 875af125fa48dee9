//! Rules about documents: their links work, decisions are listed, and the tests they name exist.

use belay_tidy::{File, files, refuse, root};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The targets of a line's Markdown links.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

/// Lines of a Markdown file outside of code blocks, without code spans.
fn prose(file: &File) -> Vec<(usize, String)> {
    let mut inside = false;
    let mut lines = Vec::new();
    for (number, line) in file.lines() {
        if line.trim_start().starts_with("```") {
            inside = !inside;
        } else if !inside {
            lines.push((number, line.split('`').step_by(2).collect::<Vec<_>>().join("")));
        }
    }
    lines
}

#[test]
fn links_between_documents_work() {
    let mut broken = Vec::new();
    for file in files().iter().filter(|file| file.is(".md")) {
        let folder = root().join(Path::new(&file.path).parent().unwrap_or(Path::new("")));
        for (number, line) in prose(file) {
            for target in links(&line).filter(|target| !target.contains("://") && !target.starts_with("mailto:")) {
                let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
                let there = if path.is_empty() { root().join(&file.path) } else { folder.join(path) };
                if !there.exists() {
                    broken.push(format!("{}:{number}: {target}", file.path));
                } else if !anchor.is_empty() && !has_heading(&there, anchor) {
                    broken.push(format!("{}:{number}: no heading #{anchor} there", file.path));
                }
            }
        }
    }
    refuse("links must have a target", &broken);
}

/// Messages, units, alerts, manual pages and comments name pages by their paths.
#[test]
fn pages_that_other_files_name_exist() {
    let part_of_path = |c: char| c.is_ascii_alphanumeric() || "-_/.#".contains(c);
    let mut broken = Vec::new();
    for file in files().iter().filter(|file| !file.is(".json")) {
        for (number, line) in file.lines() {
            // Manual pages escape hyphens.
            let line = line.replace("\\-", "-");
            let named = line.match_indices("docs/").filter_map(|(at, _)| line[at..].split(|c| !part_of_path(c)).next());
            for name in named.map(|name| name.trim_end_matches('.')) {
                let (path, anchor) = name.split_once('#').unwrap_or((name, ""));
                let there = root().join(path);
                let is_page = there.extension().is_some_and(|ending| ending == "md");
                if is_page && !(there.exists() && (anchor.is_empty() || has_heading(&there, anchor))) {
                    broken.push(format!("{}:{number}: {name}", file.path));
                }
            }
        }
    }
    refuse("a page that a file names exists", &broken);
}

/// A reader has only the repository.
#[test]
fn comments_cite_only_documents_of_the_repository() {
    let files = files();
    let exists = |name: &str| files.iter().any(|file| file.path.rsplit('/').next() == Some(name));
    let mut broken = Vec::new();
    for file in files.iter().filter(|file| !file.is(".md") && !file.is(".json")) {
        for (number, line) in file.lines() {
            let comment = line.split_once("//").or_else(|| line.split_once("# ")).map_or("", |(_, comment)| comment);
            let words = comment.split(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c));
            for word in words.map(|word| word.trim_matches('.')) {
                let is_page = Path::new(word).extension().is_some_and(|ending| ending == "md");
                if word.eq_ignore_ascii_case("design") || (is_page && !exists(word)) {
                    broken.push(format!("{}:{number}: {word}", file.path));
                }
            }
        }
    }
    refuse("give the fact, or name a page of this repository", &broken);
}

fn has_heading(file: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let slug = |heading: &str| -> String {
        let lower = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = lower.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    };
    text.lines().filter(|line| line.starts_with('#')).any(|line| slug(line) == anchor)
        || text.contains(&format!("<a id=\"{anchor}\">"))
}

#[test]
fn every_decision_is_numbered_once_and_listed() {
    let files = files();
    let index = files.iter().find(|file| file.path == "docs/developers/decisions/README.md").unwrap();
    let records: Vec<&str> = files
        .iter()
        .filter_map(|file| file.path.strip_prefix("docs/developers/decisions/"))
        .filter(|name| *name != "README.md")
        .collect();
    let mut broken = Vec::new();
    for (at, name) in records.iter().enumerate() {
        if !index.text.contains(&format!("({name})")) {
            broken.push(format!("{name} is not in docs/developers/decisions/README.md"));
        }
        if !name.starts_with(&format!("{:03}-", at + 1)) {
            broken.push(format!("{name} should have number {:03}", at + 1));
        }
    }
    refuse("decisions", &broken);
}

#[test]
fn tests_that_documents_name_exist() {
    let files = files();
    let mut broken = Vec::new();
    for file in files.iter().filter(|file| file.path == "ARCHITECTURE.md") {
        for (number, line) in file.lines() {
            let spans = line.split('`').skip(1).step_by(2);
            let tests = spans.filter(|span| {
                span.matches('_').count() >= 3 && span.chars().all(|c| c.is_ascii_lowercase() || c == '_')
            });
            for name in tests {
                let found = |file: &&File| file.is(".rs") && file.text.contains(&format!("fn {name}("));
                if !files.iter().any(|file| found(&file)) {
                    broken.push(format!("{}:{number}: {name}", file.path));
                }
            }
        }
    }
    refuse("the tests that a document names exist", &broken);
}

#[test]
fn the_ids_of_messages_are_documented() {
    let files = files();
    let text = |path: &str| files.iter().find(|file| file.path == path).unwrap().text.clone();
    let documented = text("docs/reference/journal.md");
    let explained = text("systemd/catalog/belay.catalog");
    let code = text("daemon/src/shell/journal.rs");
    let ids: Vec<&str> =
        code.split('"').filter(|word| word.len() == 32 && word.chars().all(|c| c.is_ascii_hexdigit())).collect();
    assert!(!ids.is_empty(), "no ids found: this test looks in the wrong place");
    let known = |id: &str| documented.contains(id) && explained.contains(&format!("-- {id}\nSubject: "));
    let broken: Vec<String> = ids.iter().filter(|id| !known(id)).map(|id| (*id).to_owned()).collect();
    refuse("docs/reference/journal.md and systemd/catalog/belay.catalog have every MESSAGE_ID", &broken);
}

/// `make install` links these names to `belay`.
#[test]
fn each_old_command_is_known_to_belay_and_documented() {
    let files = files();
    let text = |path: &str| &files.iter().find(|file| file.path == path).unwrap().text;
    let (_, list) = text("packaging/install.mk").split_once("\nOLD_NAMES :=").unwrap();
    let list = list.replace("\\\n", " ");
    let names = list.lines().next().unwrap().split_whitespace();
    let code = text("cli/src/old/mod.rs");
    let known = |name: &&str| {
        code.contains(&format!("\"{name}\"")) && text("docs/how-to/from-cluster-suite.md").contains(&format!("`{name}"))
    };
    let broken: Vec<String> = names.filter(|name| !known(name)).map(str::to_owned).collect();
    refuse("docs/how-to/from-cluster-suite.md and the program know every name in OLD_NAMES", &broken);
}

#[test]
fn scripts_and_no_other_files_are_executable() {
    let mut broken = Vec::new();
    for file in files() {
        let mode = std::fs::metadata(root().join(&file.path)).map_or(0, |data| data.permissions().mode());
        let (script, runs) = (file.text.starts_with("#!/"), mode & 0o111 != 0);
        if script != runs {
            broken.push(format!(
                "{}: {}",
                file.path,
                if script { "is a script but not executable" } else { "is executable but no script" }
            ));
        }
    }
    refuse("executable bits", &broken);
}

#[test]
fn no_file_contains_a_path_of_a_developers_machine() {
    let marks = [concat!("/wo", "rk/"), concat!("/ho", "me/"), concat!("Co-auth", "ored-by")];
    let mut broken = Vec::new();
    for file in files().iter().filter(|file| !file.is("Cargo.lock")) {
        for (number, line) in file.lines() {
            broken.extend(
                marks.iter().filter(|mark| line.contains(**mark)).map(|mark| format!("{}:{number}: {mark}", file.path)),
            );
        }
    }
    refuse("no paths of one machine", &broken);
}
