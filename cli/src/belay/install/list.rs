//! The files of an installation, for `belay install`, `make install` and the packages.

use super::file::{Content, File};
use super::layout::Layout;
use crate::shared::console::Failure;
use std::fs;
use std::path::Path;

/// The file names and texts of the man pages of all commands.
pub(super) type ManualPages = Vec<(String, String)>;

/// Where an installation records what it has written.
pub(super) const RECORD: &str = "SHAREDIR/belay/installed-files";

/// A file of the source tree that is compiled into this program.
struct Embedded {
    source: &'static str,
    /// The destination. If it ends with a slash, the source's file name is appended, without any `.in` suffix.
    place: &'static str,
    text: &'static str,
}

macro_rules! embed {
    ($($source:literal => $place:literal,)*) => {
        &[$(Embedded { source: $source, place: $place, text: include_str!(concat!("../../../../", $source)) }),*]
    };
}

/// The programs and their directories. `belay` comes first and is therefore removed last, so that an interrupted
/// removal can be repeated.
const PROGRAMS: [(&str, &str); 4] = [
    ("belay", "BINDIR"),
    ("belayd", "SBINDIR"),
    ("belay-agent-libvirt", "LIBEXECDIR"),
    ("belay-agent-resources", "LIBEXECDIR"),
];

const SCRIPTS: &[Embedded] = embed![
    "packaging/fence_belay_ceph" => "SBINDIR/",
    "packaging/drbd-fence-peer" => "LIBEXECDIR/",
    "packaging/keep-shutdown-delay" => "LIBEXECDIR/",
    "packaging/libvirt-hook" => "HOOKPROGRAMDIR/belay-libvirt-hook",
    "packaging/load-watchdog-driver" => "LIBEXECDIR/",
    "packaging/nfs-expire" => "LIBEXECDIR/",
    "packaging/put-tap-back" => "LIBEXECDIR/",
    "packaging/run-ipmitool" => "LIBEXECDIR/",
    "packaging/health.d/bmc" => "LIBEXECDIR/health.d/",
    "packaging/patch.d/after-ceph" => "LIBEXECDIR/patch.d/",
    "packaging/patch.d/before-ceph" => "LIBEXECDIR/patch.d/",
    "packaging/patch.d/ceph-functions" => "LIBEXECDIR/patch.d/",
    "packaging/patch.d/fenceable-ceph" => "LIBEXECDIR/patch.d/",
    "packaging/patch.d/fenceable-drbd" => "LIBEXECDIR/patch.d/",
    "packaging/patch.d/ready-ceph" => "LIBEXECDIR/patch.d/",
    "packaging/patch.d/ready-drbd" => "LIBEXECDIR/patch.d/",
    "packaging/patch.d/ready-multipath" => "LIBEXECDIR/patch.d/",
    "packaging/patch.d/update" => "LIBEXECDIR/patch.d/",
];

/// Placeholders such as `@BINDIR@` in these files are filled in.
const DATA: &[Embedded] = embed![
    "systemd/belay-firewall.service.in" => "UNITDIR/",
    "systemd/belay-metrics@.service.in" => "UNITDIR/",
    "systemd/belay-notify.service.in" => "UNITDIR/",
    "systemd/belay-patch.service.in" => "UNITDIR/",
    "systemd/belay-renew.service.in" => "UNITDIR/",
    "systemd/belay-resources.service.in" => "UNITDIR/",
    "systemd/belay-shutdown.service.in" => "UNITDIR/",
    "systemd/belay-watchdog-driver.service.in" => "UNITDIR/",
    "systemd/belay-witness.service.in" => "UNITDIR/",
    "systemd/belayd.service.in" => "UNITDIR/",
    "packaging/monitoring/alerts.yml" => "SHAREDIR/belay/",
    "systemd/belay-metrics.socket" => "UNITDIR/",
    "systemd/belay-resources.socket" => "UNITDIR/",
    "systemd/corosync.service.d/belay.conf" => "UNITDIR/corosync.service.d/",
    "systemd/catalog/belay.catalog" => "CATALOGDIR/",
    "systemd/sysusers.d/belay.conf" => "SYSUSERSDIR/",
    "systemd/tmpfiles.d/belay.conf" => "TMPFILESDIR/",
    "systemd/logind.conf.d/belay.conf" => "LOGINDDIR/",
    "systemd/logind.conf.d/zz-belay.conf" => "LOGINDDIR/",
    "packaging/man/belay-rhcs-compat.8" => "MANDIR/man8/",
    "packaging/man/belayd.8" => "MANDIR/man8/",
    "packaging/man/fence_belay_ceph.8" => "MANDIR/man8/",
    "packaging/man/cluster.conf.5" => "MANDIR/man5/",
    "packaging/monitoring/dashboard.json" => "SHAREDIR/belay/",
    "packaging/cluster.rng" => "SCHEMADIR/",
    "packaging/selinux/belay.cil" => "SELINUXDIR/",
    "packaging/firewalld/belay-dlm.xml" => "FIREWALLDDIR/",
    "packaging/firewalld/belay-join.xml" => "FIREWALLDDIR/",
    "packaging/firewalld/belay-kdump.xml" => "FIREWALLDDIR/",
    "packaging/firewalld/belay.xml" => "FIREWALLDDIR/",
    "packaging/completions/belay.bash" => "SHAREDIR/bash-completion/completions/belay",
    "packaging/completions/belay.fish" => "SHAREDIR/fish/vendor_completions.d/",
    // Below `/usr`, Debian's zsh reads only the first of these directories, and Fedora's only the second.
    "packaging/completions/_belay" => "SHAREDIR/zsh/vendor-completions/",
    "packaging/completions/_belay" => "SHAREDIR/zsh/site-functions/",
];

const SETTINGS: &[Embedded] = embed![
    "packaging/needrestart.conf" => "NEEDRESTARTDIR/belay.conf",
    "packaging/ufw/belay" => "UFWDIR/",
];

/// Optional files, each entry with a directory of the source tree, a prefix or suffix of the file names, and the
/// destination.
///
/// These files are not compiled in, so that editing them does not rebuild the program.
const FROM_SOURCE_TREE: &[(&str, &str, &str)] = &[
    (".", ".md", "DOCDIR"),
    (".", "LICENSE-", "DOCDIR"),
    ("agents", ".md", "DOCDIR/agents"),
    ("docs", ".md", "DOCDIR/docs"),
    ("docs/guide", ".md", "DOCDIR/docs/guide"),
    ("docs/how-to", ".md", "DOCDIR/docs/how-to"),
    ("docs/reference", ".md", "DOCDIR/docs/reference"),
    ("docs/developers", ".md", "DOCDIR/docs/developers"),
    ("docs/developers/decisions", ".md", "DOCDIR/docs/developers/decisions"),
    ("docs/pictures", "", "DOCDIR/docs/pictures"),
    ("packaging/ansible/roles/belay/defaults", ".yml", "SHAREDIR/ansible/roles/belay/defaults"),
    ("packaging/ansible/roles/belay/meta", ".yml", "SHAREDIR/ansible/roles/belay/meta"),
    ("packaging/ansible/roles/belay/tasks", ".yml", "SHAREDIR/ansible/roles/belay/tasks"),
    ("packaging/ansible/roles/belay/vars", ".yml", "SHAREDIR/ansible/roles/belay/vars"),
];

/// All files that a host needs, in the order in which they are written. Each link comes after its target.
pub(super) fn product(layout: &Layout, programs: &Path, manual: ManualPages) -> Vec<File> {
    let mut files = Vec::new();
    let mut add = |place: &str, content| files.push(File { path: layout.path(place), content });
    for (name, folder) in PROGRAMS {
        add(&format!("{folder}/{name}"), Content::Program(programs.join(name)));
    }
    for file in SCRIPTS {
        add(&file.full_place(), Content::Script(file.text));
    }
    for file in DATA {
        add(&file.full_place(), Content::Data(layout.fill(file.text).into()));
    }
    for file in SETTINGS {
        add(&file.full_place(), Content::Setting(file.text));
    }
    for (name, text) in manual {
        add(&format!("MANDIR/man1/{name}"), Content::Data(text.into()));
    }
    let link_to = |place| Content::Link(layout.path(place));
    add("HOOKDIR/belay", link_to("HOOKPROGRAMDIR/belay-libvirt-hook"));
    add("LIBEXECDIR/dlm-fence", link_to("BINDIR/belay"));
    for name in layout.words("OLD_NAMES") {
        add(&format!("SBINDIR/{name}"), link_to("BINDIR/belay"));
        add(&format!("MANDIR/man8/{name}.8"), Content::Data(".so man8/belay-rhcs-compat.8\n".into()));
    }
    for name in layout.words("OLD_SERVICES") {
        add(&format!("UNITDIR/{name}.service"), link_to("UNITDIR/belayd.service"));
    }
    files
}

/// The documents, the Ansible role, and the console if it is built.
pub(super) fn from_source_tree(layout: &Layout, tree: &Path) -> Result<Vec<File>, Failure> {
    let has_console = layout.words("CONSOLE_SCRIPT").any(|script| tree.join(script).exists());
    let console = has_console.then_some(&("console/dist", "", "SHAREDIR/cockpit/belay"));
    let mut files = Vec::new();
    for (folder, mark, place) in FROM_SOURCE_TREE.iter().chain(console) {
        let folder = tree.join(folder);
        let unreadable = |error| Failure::of_file("read", &folder, &error);
        for entry in fs::read_dir(&folder).map_err(unreadable)? {
            let source = entry.map_err(unreadable)?.path();
            let name = source.file_name().unwrap_or_default().to_string_lossy();
            if !name.starts_with('.') && (name.starts_with(mark) || name.ends_with(mark)) {
                let bytes = fs::read(&source).map_err(|error| Failure::of_file("read", &source, &error))?;
                files.push(File { path: layout.path(&format!("{place}/{name}")), content: Content::Data(bytes) });
            }
        }
    }
    Ok(files)
}

impl Embedded {
    fn full_place(&self) -> String {
        let name = self.source.rsplit('/').next().unwrap_or_default().trim_end_matches(".in");
        format!("{}{}", self.place, if self.place.ends_with('/') { name } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_unit_script_or_profile_of_the_source_tree_is_missing_from_the_list() {
        let is_listed = |path: &str| {
            SCRIPTS.iter().chain(DATA).chain(SETTINGS).any(|file| file.source == path)
                || FROM_SOURCE_TREE.iter().any(|(folder, ..)| Path::new(path).parent() == Some(Path::new(folder)))
        };
        let is_for_hosts = |path: &str| match path.split('/').collect::<Vec<_>>()[..] {
            ["packaging", folder, _, ..] => !["deb", "rpm"].contains(&folder),
            _ => path.starts_with("systemd/"),
        };
        let paths = belay_tidy::files().into_iter().map(|file| file.path).filter(|path| is_for_hosts(path));
        let (listed, missing): (Vec<_>, Vec<_>) = paths.partition(|path| is_listed(path));
        assert!(!listed.is_empty() && missing.is_empty(), "{missing:?}");
    }
}
