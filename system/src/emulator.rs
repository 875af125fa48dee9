//! Identifies QEMU processes without libvirt: finds their pid files from a hypervisor URI, and parses their arguments.

use std::path::{Path, PathBuf};

/// The directory with the pid files of a hypervisor's emulators. `None` if it is on another machine, or has no
/// processes.
#[must_use]
pub fn run_dir(uri: &str) -> Option<PathBuf> {
    let session = || std::env::var_os("XDG_RUNTIME_DIR").map(|dir| Path::new(&dir).join("libvirt/qemu/run"));
    let (base, _) = uri.split_once('?').unwrap_or((uri, ""));
    match base {
        "qemu:///system" | "qemu+unix:///system" => Some(PathBuf::from("/run/libvirt/qemu")),
        "qemu:///session" | "qemu+unix:///session" => session(),
        "qemu:///embed" => embed_root(uri).map(|root| root.join("run/qemu")),
        _ => None,
    }
}

/// The root directory that a `qemu:///embed` URI names.
#[must_use]
pub fn embed_root(uri: &str) -> Option<PathBuf> {
    let (base, query) = uri.split_once('?')?;
    if base != "qemu:///embed" {
        return None;
    }
    query
        .split('&')
        .find_map(|pair| pair.strip_prefix("root="))
        .map(|root| PathBuf::from(&*percent_encoding::percent_decode_str(root).decode_utf8_lossy()))
}

/// The domain's name and UUID from QEMU's arguments. libvirt writes `-name guest=NAME,…`, with two commas for one in
/// the name, and `-uuid UUID`.
#[must_use]
pub fn identity(cmdline: &[u8]) -> Option<(String, String)> {
    let arguments: Vec<_> = cmdline.split(|b| *b == 0).map(String::from_utf8_lossy).collect();
    let after = |flag: &str| arguments.iter().position(|a| a == flag).and_then(|i| arguments.get(i + 1));
    let name = unescaped(after("-name")?.strip_prefix("guest=")?);
    Some((name, after("-uuid")?.to_lowercase()))
}

fn unescaped(option: &str) -> String {
    let mut name = String::new();
    let mut letters = option.chars().peekable();
    while let Some(c) = letters.next() {
        if c == ',' && letters.next_if_eq(&',').is_none() {
            break;
        }
        name.push(c);
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "11111111-2222-3333-4444-555555555555";

    #[test]
    fn an_emulators_arguments_tell_the_name_and_uuid_of_its_domain() {
        let line = format!("/usr/bin/qemu\0-name\0guest=web1,debug-threads=on\0-S\0-uuid\0{UUID}\0");
        assert_eq!(identity(line.as_bytes()), Some(("web1".into(), UUID.into())));
    }

    #[test]
    fn a_comma_in_a_name_is_part_of_it() {
        let line = format!("qemu\0-name\0guest=a,,b,debug-threads=on\0-uuid\0{UUID}");
        assert_eq!(identity(line.as_bytes()), Some(("a,b".into(), UUID.into())));
    }

    #[test]
    fn a_process_that_is_no_emulator_has_no_identity() {
        for line in ["", "sleep\x00100", "qemu\0-name", "qemu\0-name\0guest=a", "qemu\0-uuid\0x"] {
            assert_eq!(identity(line.as_bytes()), None, "{line:?}");
        }
    }

    #[test]
    fn the_root_of_an_embedded_hypervisor_is_read_from_its_uri() {
        assert_eq!(embed_root("qemu:///embed?root=/a%20b/c"), Some("/a b/c".into()));
        assert_eq!(embed_root("qemu:///embed?x=1&root=/r"), Some("/r".into()));
        assert_eq!(embed_root("qemu:///system"), None);
    }
}
