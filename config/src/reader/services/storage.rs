//! Reads file systems, volumes of LVM, and DRBD.

use super::nfs::{self, Inherited};
use super::{parameters, text};
use crate::reader::values::Values;
use belay_proto::tree::{Mount, ResourceKind};
use belay_proto::value::bracketed;
use std::net::Ipv6Addr;

/// Non-cluster file systems, which are corrupted if two hosts mount them at once.
const LOCAL: [&str; 8] = ["ext2", "ext3", "ext4", "xfs", "btrfs", "jfs", "reiserfs", "vfat"];

/// Options that `<bind-mount>` can ignore without harm: the defaults of mount(8), and those that matter only in fstab.
const BIND_DEFAULTS: [&str; 13] =
    ["", "bind", "defaults", "rw", "suid", "dev", "exec", "async", "auto", "noauto", "nouser", "nofail", "_netdev"];

/// `<fs>`, `<clusterfs>`, `<netfs>` and `<bind-mount>`.
pub(super) fn mount(kind: &str, values: &mut Values<'_, '_, '_>, inherited: &mut Inherited) -> Option<ResourceKind> {
    let mountpoint = text::needed(values, "mountpoint", |path| match text::path(path)? {
        root if root == "/" => Err("not be /"),
        path => Ok(path),
    });
    inherited.path.clone_from(&mountpoint);
    let mut mount = Mount {
        source: String::new(),
        mountpoint: mountpoint.unwrap_or_default(),
        fstype: None,
        options: Some("bind".to_owned()),
        shared: kind != "fs",
        stays: false,
        force_unmount: values.get("force_unmount").unwrap_or(false),
        force_fsck: kind == "fs" && values.get("force_fsck").unwrap_or(false),
    };
    if kind != "bind-mount" {
        mount.fstype = text::optional(values, "fstype", text::identifier);
        mount.options = text::optional(values, "options", text::argument);
    } else if let Some(options) = values.element().attribute_node("options")
        && !options.value().split(',').all(|option| BIND_DEFAULTS.contains(&option.trim()))
    {
        values
            .mistake(options.range(), "<bind-mount> ignores options, and mounts the folder writable")
            .help("write <fs device=\"/folder\" options=\"bind,ro\" …/>");
    }
    inherited.fsid = None;
    mount.source = match kind {
        "bind-mount" => text::needed(values, "source", text::path),
        "netfs" => remote(values, &mut mount),
        _ => {
            inherited.fsid = text::optional(values, "fsid", nfs::fsid);
            text::needed(values, "device", device)
        }
    }?;
    if kind == "clusterfs" {
        mount.stays = !mount.force_unmount;
        if let (Some(fstype), Some(at)) = (mount.fstype.as_deref().filter(|it| LOCAL.contains(it)), values.at("fstype"))
        {
            values
                .error(at, format!("<clusterfs> lets several hosts mount the device, which destroys {fstype}"))
                .help("write <fs> instead");
        }
    }
    (!mount.mountpoint.is_empty()).then_some(ResourceKind::Mount(mount))
}

fn device(text: &str) -> Result<String, &'static str> {
    match text.split_once('=') {
        Some(("UUID" | "LABEL" | "PARTUUID" | "PARTLABEL", name)) if !name.is_empty() => text::name(text),
        _ => text::path(text).map_err(|_| "be an absolute path, UUID=… or LABEL=…"),
    }
}

/// The source of a `<netfs>`.
fn remote(values: &mut Values<'_, '_, '_>, mount: &mut Mount) -> Option<String> {
    mount.stays = values.get("no_unmount").unwrap_or(false);
    let is_smb = matches!(mount.fstype.get_or_insert_with(|| "nfs".to_owned()).as_str(), "cifs" | "smb3");
    let host = text::needed(values, "host", |host| match host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) => text::identifier(host).map_err(|_| "be a host name or an IP address"),
    });
    let (export, host) = (text::needed(values, "export", text::name)?, host?);
    Some(if is_smb {
        format!("//{host}/{}", export.trim_start_matches('/'))
    } else {
        format!("{}:{export}", bracketed(&host))
    })
}

/// `<lvm>`.
pub(super) fn lvm(values: &mut Values<'_, '_, '_>) -> Option<ResourceKind> {
    let volume = text::optional(values, "lv_name", text::identifier);
    let group = text::needed(values, "vg_name", text::identifier)?;
    let access = Some("system_id".to_owned());
    Some(parameters::agent("LVM-activate", [("vgname", Some(group)), ("lvname", volume), ("vg_access_mode", access)]))
}

/// `<drbd>`.
pub(super) fn drbd(values: &mut Values<'_, '_, '_>) -> Option<ResourceKind> {
    let resource = text::needed(values, "resource", |name| match name {
        "all" => Err("name one resource: for drbdadm, 'all' means each of them"),
        name => text::identifier(name),
    })?;
    Some(ResourceKind::Drbd { resource })
}
