//! A file with the certificates of the authorities that a host trusts. During a renewal it has the old and the new one.

use super::authority::{Authority, blocks, is_of_belay};
use crate::belay::setup::failed;
use crate::belay::setup::files::write;
use crate::console::Failure;
use std::fs;
use std::path::Path;

/// libvirt and QEMU refuse a file with more.
const AUTHORITIES_MAX: usize = 16;

/// A change of such a file. Authorities that an administrator has added stay.
#[derive(Clone, Copy)]
pub(in crate::belay::setup) enum Trust {
    /// Trust this authority, too.
    Also,
    /// Take that back.
    NoLonger,
    /// Trust no other authority of Belay.
    Only,
}

pub(super) fn change(file: &Path, trust: Trust, authority: &Authority) -> Result<(), Failure> {
    let old = fs::read_to_string(file).map_err(|error| failed(&format!("read {}", file.display()), &error))?;
    let stays = |block: &&str| {
        !block.contains(authority.certificate.trim()) && !(matches!(trust, Trust::Only) && is_of_belay(block))
    };
    let added = (!matches!(trust, Trust::NoLonger)).then_some(authority.certificate.as_str());
    let new: Vec<&str> = blocks(&old).filter(stays).chain(added).map(str::trim_end).collect();
    if new.len() > AUTHORITIES_MAX {
        let text = format!("belay: {} has {AUTHORITIES_MAX} authorities, and libvirt takes no more", file.display());
        return Err(Failure::new(1, text));
    }
    write(file, (new.join("\n") + "\n").as_bytes(), 0o644)
}
