//! Checks the files and the listening addresses in QEMU's command line. Unlike a list of known XML elements, the line
//! also covers rare and future devices, and `<qemu:commandline>`.

use super::parts::missing;
use crate::paths::StorageProber;
use belay_config::definition::Needs;
use belay_proto::check::{Finding, FindingKind};
use serde_json::Value;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;

/// The options with free text, and those of disks and firmware, which have checks of their own.
const SKIPPED_OPTIONS: [&str; 6] = ["-append", "-name", "-smbios", "-blockdev", "-drive", "-bios"];
/// How the keys end whose values are files of the host.
const FILE_KEYS: [&str; 5] = ["file", "filename", "path", "dev", "dir"];
/// libvirt, its helpers and its hooks create what is in these folders when the domain starts.
const MADE_AT_START: [&str; 4] = ["/run", "/var/run", "/var/lib/libvirt/qemu", "/var/log/libvirt"];

/// An option of QEMU with its properties. The key of a property without one is empty.
struct QemuOption {
    name: String,
    properties: Vec<(String, String)>,
}

impl QemuOption {
    fn all(line: &str) -> Vec<Self> {
        let words = shlex::split(line).unwrap_or_default();
        let pairs = words.iter().zip(words.iter().skip(1));
        let options = pairs.filter(|(name, value)| name.starts_with('-') && !value.starts_with('-'));
        options.map(|(name, value)| Self { name: name.clone(), properties: properties(value) }).collect()
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.properties.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    /// The absolute paths, each with what has to exist: the file itself, or its folder if QEMU creates it or does without it.
    fn paths(&self) -> impl Iterator<Item = (&str, &Path)> {
        let is_optional = ["-audiodev", "-D", "-pidfile"].contains(&self.name.as_str())
            || matches!(self.get(""), Some("file" | "pipe"))
            || self.properties.iter().any(|(key, _)| key.starts_with("reconnect"))
            || self.get("server").is_some_and(|server| server != "off");
        // Other values may begin with a slash too, such as the tag of a shared folder, or a password.
        let names_file =
            |key: &str| key.is_empty() || FILE_KEYS.iter().any(|end| key.ends_with(end)) && key != "bootfile";
        let paths = self.properties.iter().filter(move |(key, value)| value.starts_with('/') && names_file(key));
        paths.filter_map(move |(key, value)| {
            let path = Path::new(value);
            Some((
                value.as_str(),
                if is_optional || key == "logfile" || key == "mem-path" { path.parent()? } else { path },
            ))
        })
    }

    fn listens_on(&self) -> Option<IpAddr> {
        let address = match self.name.as_str() {
            "-vnc" => self.get("")?.rsplit_once(':')?.0,
            "-spice" => self.get("addr")?,
            "-chardev" if self.get("server").is_some_and(|server| server != "off") => self.get("host")?,
            _ => return None,
        };
        address.trim_matches(['[', ']']).parse().ok()
    }
}

/// Parses JSON, or QEMU's own syntax `first,key=value`, in which two commas stand for one.
fn properties(text: &str) -> Vec<(String, String)> {
    if let Ok(Value::Object(object)) = serde_json::from_str(text) {
        return object.into_iter().filter_map(|(key, value)| Some((key, value.as_str()?.to_owned()))).collect();
    }
    let property = |part: &str| {
        let (key, value) = part.split_once('=').unwrap_or(("", part));
        (key.to_owned(), value.replace('\0', ","))
    };
    text.replace(",,", "\0").split(',').map(property).collect()
}

/// What this host lacks for the command line that libvirt has built from `xml`, apart from `needs`.
pub(super) fn findings(paths: &StorageProber, line: &str, xml: &str, needs: &Needs) -> Vec<Finding> {
    let mut found = Vec::new();
    for option in QemuOption::all(line).iter().filter(|option| !SKIPPED_OPTIONS.contains(&option.name.as_str())) {
        for (path, needed) in option.paths() {
            // libvirt provides the paths that it has added itself.
            let is_provided = !xml.contains(path) || MADE_AT_START.iter().any(|folder| needed.starts_with(folder));
            if !is_provided && needs.files.iter().all(|file| file.path != path && Path::new(&file.path) != needed) {
                let text =
                    missing(paths, &needed.to_string_lossy(), &format!(": QEMU needs {path} for {}", option.name));
                found.extend(text.map(|text| Finding::new(FindingKind::Storage, text)));
            }
        }
        if let Some(address) = option.listens_on()
            && UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
        {
            let text = format!(
                "the VM listens on {address}, which is not an address of this host: use 127.0.0.1 or 0.0.0.0 in its definition"
            );
            found.push(Finding::new(FindingKind::Network, text));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The findings if the definition names all paths of the line.
    fn texts(line: &str) -> Vec<String> {
        let found = findings(&StorageProber::default(), line, &line.replace(",,", ","), &Needs::default());
        found.into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn a_file_must_exist_unless_qemu_creates_it() {
        let fine = r#"qemu -S -append 'root=/dev/no' -chardev file,id=a,path=/etc/new.log -chardev socket,path=/run/no/a
            -device virtio-9p,mount_tag=/no -chardev socket,path=/etc/new.sock,server=on -object '{"filename":"/dev/urandom"}'"#;
        assert_eq!(texts(fine), [""; 0]);
        assert_eq!(texts("qemu -S -fw_cfg name=a,file=/no,,1"), ["/no,1 does not exist: QEMU needs /no,1 for -fw_cfg"]);
        assert_eq!(texts("qemu -chardev file,path=/no/a"), ["/no does not exist: QEMU needs /no/a for -chardev"]);
        assert_eq!(texts(r#"qemu -device '{"romfile":"/no"}'"#).len(), 1);
    }

    #[test]
    fn a_listening_address_must_be_local() {
        assert_eq!(
            texts("qemu -vnc 127.0.0.1:0 -vnc 0.0.0.0:1 -vnc vnc=unix:/a -chardev socket,host=203.0.113.1"),
            [""; 0]
        );
        let foreign = "qemu -vnc 203.0.113.1:50,audiodev=a -spice port=1,addr=203.0.113.2 -chardev socket,host=203.0.113.3,server=on";
        assert_eq!(texts(foreign).len(), 3);
    }
}
