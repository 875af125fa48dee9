//! A host with an older CPU than the others.

use crate::Lab;
use crate::disk::put;
use anyhow::Result;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

const QEMU: &str = "usr/bin/qemu-system-x86_64";

impl Lab {
    /// Takes AVX2 away from a host that has not booted yet. A wrapper turns the feature off for every QEMU, so libvirt
    /// finds that out by its usual probe, and the guests really lack it.
    ///
    /// # Errors
    /// When the host's disk cannot be changed.
    pub fn age_cpu(&self, host: &str) -> Result<()> {
        self.with_disk(host, |root| {
            fs::rename(root.join(QEMU), root.join(format!("{QEMU}.real")))?;
            put(
                root,
                QEMU,
                &format!("#!/bin/bash\nexec -a /{QEMU} /{QEMU}.real \"$@\" -global x86_64-cpu.avx2=off\n"),
            )?;
            Ok(fs::set_permissions(root.join(QEMU), Permissions::from_mode(0o755))?)
        })
    }
}
