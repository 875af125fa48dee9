//! Locates the TLS certificates with which QEMU encrypts live migrations, and checks that QEMU would use Belay's.

use nix::unistd::{Gid, Group};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Where libvirt tells QEMU to look for them. AppArmor lets QEMU read only a few directories, so Belay cannot choose
/// another.
pub const FOLDER: &str = "/etc/pki/qemu";
/// A marker file, which shows that Belay created the directory.
pub const MARK: &str = "made-by-belay";
/// QEMU reads these keys, as its own user.
pub const KEYS: [&str; 2] = ["server-key.pem", "client-key.pem"];
/// libvirt prefers this directory if it exists.
pub const PREFERRED: &str = "/etc/pki/libvirt-migrate";
/// The settings of libvirt for QEMU.
pub const QEMU_CONF: &str = "/etc/libvirt/qemu.conf";

/// With one of these settings, QEMU would use other certificates, or expect keys with a password.
const OVERRIDING_SETTINGS: [&str; 4] = [
    "default_tls_x509_cert_dir",
    "migrate_tls_x509_cert_dir",
    "default_tls_x509_secret_uuid",
    "migrate_tls_x509_secret_uuid",
];

/// Whether QEMU on this host would use the certificates that Belay made.
#[must_use]
pub fn usable() -> bool {
    !Path::new(PREFERRED).exists() && usable_in(Path::new(FOLDER), &fs::read_to_string(QEMU_CONF).unwrap_or_default())
}

/// Whether QEMU on this host has no certificates, and would use them if Belay made some.
#[must_use]
pub fn wanted() -> bool {
    let conf = fs::read_to_string(QEMU_CONF).unwrap_or_default();
    let is_missing = |path| fs::symlink_metadata(path).is_err();
    is_missing(FOLDER) && is_missing(PREFERRED) && group_in(&conf).is_some() && !redirects(Path::new(FOLDER), &conf)
}

/// The group with which QEMU runs on this host.
#[must_use]
pub fn qemu_group() -> Option<Gid> {
    group_in(&fs::read_to_string(QEMU_CONF).unwrap_or_default())
}

fn usable_in(folder: &Path, conf: &str) -> bool {
    let Some(group) = group_in(conf) else { return false };
    let readable = |key: &&str| fs::metadata(folder.join(key)).is_ok_and(|key| key.gid() == group.as_raw());
    folder.join(MARK).exists() && KEYS.iter().all(readable) && !redirects(folder, conf)
}

fn redirects(folder: &Path, conf: &str) -> bool {
    OVERRIDING_SETTINGS.iter().any(|name| setting(conf, name).is_some_and(|value| Path::new(value) != folder))
}

fn group_in(conf: &str) -> Option<Gid> {
    let named = |name: &str| Group::from_name(name).ok().flatten().map(|group| group.gid);
    match setting(conf, "group") {
        Some(group) => named(group).or_else(|| group.parse().ok().map(Gid::from_raw)),
        // The defaults of Debian, Ubuntu and RHEL.
        None if is_ubuntu() => named("kvm"),
        None => named("libvirt-qemu").or_else(|| named("qemu")),
    }
}

fn is_ubuntu() -> bool {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    ["ID", "ID_LIKE"].iter().any(|name| setting(&release, name).is_some_and(|ids| ids.contains("ubuntu")))
}

/// The value in a line `name = "value"`.
pub(crate) fn setting<'a>(conf: &'a str, name: &str) -> Option<&'a str> {
    let value = |line: &'a str| line.trim_start().strip_prefix(name)?.trim_start().strip_prefix('=')?.split('#').next();
    conf.lines().find_map(value).map(|value| value.trim().trim_matches(['"', '\'']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_count_only_if_qemu_would_read_them() {
        let folder = tempfile::tempdir().unwrap();
        let own = nix::unistd::getegid().as_raw();
        let usable =
            |conf: &str| usable_in(folder.path(), &format!("{conf}\n#group = \"x\"\ngroup = \"+{own}\" # ours\n"));
        KEYS.iter().for_each(|key| fs::write(folder.path().join(key), "").unwrap());
        assert!(!usable(""), "an administrator made them");
        fs::write(folder.path().join(MARK), "").unwrap();
        assert!(usable("#migrate_tls_x509_cert_dir = \"/etc/pki/libvirt-migrate\""));
        assert!(usable(&format!("default_tls_x509_cert_dir=\"{}/\"", folder.path().display())));
        assert!(!usable(" migrate_tls_x509_cert_dir = \"/etc/pki/libvirt-migrate\""));
        assert!(!usable(&format!("group = '+{}'", own + 1)));
    }
}
