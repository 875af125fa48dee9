//! The Linux guest: Debian's kernel with UEFI, a TPM, ACPI and the guest agent.
//!
//! Its init process, `linux/init`, increments a counter on its disk as `guest.S` does, and checks its TPM and its UEFI
//! variables. Each boot keeps the emulated CPU busy for about 20 s, so only tests that need Linux should use it.

use crate::command;
use crate::guest::{LIMIT, SHARED};
use crate::lab::target;
use crate::network::{self, Station};
use crate::thread::BASE;
use anyhow::{Context, Result};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The kernel and its initial RAM disk, below [`SHARED`].
const FILES: [&str; 2] = ["vmlinuz", "initrd"];

/// The kernel logs only errors, and skips work that is slow on an emulated CPU. Its timer check is off, because it can
/// fail on a busy machine.
const KERNEL_OPTIONS: &str = "console=ttyS0 quiet no_timer_check mitigations=off cryptomgr.notests=1 init_on_alloc=0";

/// Creates the file system on the guest's disk. The small block size leaves the counter's sector unused. It must run in
/// the lab's thread.
///
/// # Errors
/// When `mkfs.ext4` fails, or the kernel and its initial RAM disk have not been built.
pub fn prepare(disk: &Path) -> Result<()> {
    for file in FILES {
        let (from, to) = (target().join("guest").join(file), Path::new(BASE).join("shared").join(file));
        if !to.exists() {
            let copied = fs::copy(&from, to).with_context(|| format!("cannot copy {}", from.display()));
            copied.context("there is no Linux guest: run tests/lab/linux/make")?;
        }
    }
    command::must(Command::new("mkfs.ext4").args(["-q", "-b", "1024"]).arg(disk), LIMIT).map(drop)
}

/// The options with which `virt-install` makes a Linux guest. Its kernel is not signed for Secure Boot.
pub(crate) fn virt_install_options(name: &str) -> String {
    let [kernel, initrd] = FILES;
    // Without `stateless=no`, Debian testing chooses the firmware for AMD SEV, which has no variables.
    format!(
        "--memory 256 --tpm emulator,model=tpm-crb,version=2.0 --xml ./features/tcg/tb-cache=131072 \
         --xml ./os/loader/@stateless=no \
         --boot 'uefi,firmware.feature0.name=secure-boot,firmware.feature0.enabled=no,kernel={SHARED}/{kernel},\
         initrd={SHARED}/{initrd},kernel_args={KERNEL_OPTIONS}' \
         --serial file,path={SHARED}/{name}.console --serial file,path={SHARED}/{name}.serial"
    )
}

/// The definition of a Linux guest.
pub(crate) fn definition(name: &str, number: usize, station: Option<Station>) -> String {
    let devices = network::devices(station);
    let address = station.map(|it| format!(" address={}/{}", it.address, network::PREFIX)).unwrap_or_default();
    let [kernel, initrd] = FILES;
    format!(
        "<domain type='qemu'>\n  <name>{name}</name>\n  <uuid>be1a0000-0000-4000-8000-{number:012x}</uuid>\n  \
         <memory unit='MiB'>256</memory>\n  <vcpu>1</vcpu>\n  \
         <os>\n    <type arch='x86_64' machine='q35'>hvm</type>\n    \
         <loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.fd</loader>\n    \
         <nvram template='/usr/share/OVMF/OVMF_VARS_4M.fd'>/var/lib/libvirt/qemu/nvram/{name}_VARS.fd</nvram>\n    \
         <kernel>{SHARED}/{kernel}</kernel>\n    <initrd>{SHARED}/{initrd}</initrd>\n    \
         <cmdline>{KERNEL_OPTIONS}{address}</cmdline>\n  </os>\n  \
         <features><acpi/><tcg><tb-cache unit='MiB'>128</tb-cache></tcg></features>\n  \
         <on_poweroff>destroy</on_poweroff>\n  <on_reboot>restart</on_reboot>\n  <on_crash>destroy</on_crash>\n  \
         <pm><suspend-to-mem enabled='yes'/></pm>\n  \
         <devices>\n    <emulator>/usr/bin/qemu-system-x86_64</emulator>\n    \
         <disk type='file' device='disk'>\n      <driver name='qemu' type='qcow2'/>\n      \
         <source file='{SHARED}/{name}.qcow2'/>\n      <target dev='vda' bus='virtio'/>\n    </disk>\n    \
         <tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>\n    \
         <serial type='file'><source path='{SHARED}/{name}.console' append='on'/><target port='0'/></serial>\n    \
         <serial type='file'><source path='{SHARED}/{name}.serial' append='on'/><target port='1'/></serial>\n    \
         <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>\n    \
         <controller type='usb' model='none'/>\n    {devices}\n    <audio id='1' type='none'/>\n  \
         </devices>\n</domain>\n"
    )
}
