//! Gives a guest the definition that `virt-install` makes, with all the devices that users' VMs have.

use crate::guest::{Guest, SHARED};
use crate::network::BRIDGE;
use crate::{Host, linux};
use anyhow::Result;

/// The chipset of a VM.
#[derive(Clone, Copy, Debug)]
pub enum Chipset {
    /// The older one. A networked boot sector needs it, because its drivers know only legacy virtio devices.
    I440fx,
    /// The default for current operating systems.
    Q35,
}

impl Host {
    /// The `virt-install` command for a guest that [`crate::Lab::add_guest`] has made. The Linux guest gets UEFI and a
    /// TPM, and the boot sector a BIOS. Both get an empty CD drive, a screen and the channel of a guest agent.
    ///
    /// The screen has VNC. SPICE refreshes it even without a client, which costs CPU time, and an emulating QEMU 10.0 with
    /// SPICE has deadlocked here.
    ///
    /// # Errors
    /// When the guest's definition cannot be read.
    pub fn virt_install_command(&self, guest: Guest, chipset: Chipset) -> Result<String> {
        let name = guest.name;
        let machine = match chipset {
            Chipset::I440fx => "pc",
            Chipset::Q35 => "q35",
        };
        let network = if guest.networked {
            let mac = self.must(&format!("xmllint --xpath 'string(//mac/@address)' {SHARED}/{name}.xml"))?;
            format!("bridge={BRIDGE},model=virtio,mac={}", mac.trim())
        } else {
            "none".to_owned()
        };
        let payload = if guest.linux {
            linux::virt_install_options(name)
        } else {
            format!("--memory 32 --serial file,path={SHARED}/{name}.serial")
        };
        Ok(format!(
            "virt-install --quiet --import --noautoconsole --check all=off --name {name} --osinfo linux2020 --virt-type qemu \
             --machine {machine} --vcpus 1 --disk {SHARED}/{name}.qcow2,bus=virtio --disk device=cdrom --network {network} \
             --graphics vnc --channel unix,target.type=virtio,target.name=org.qemu.guest_agent.0 {payload} \
             --xml './devices/serial[last()]/source/@append=on'"
        ))
    }

    /// Replaces the hand-written definition of a guest on the shared storage by that of `virt-install`.
    ///
    /// # Errors
    /// When `virt-install` fails.
    pub fn rewrite_with_virt_install(&self, guest: Guest, chipset: Chipset) -> Result<()> {
        let (command, file) = (self.virt_install_command(guest, chipset)?, format!("{SHARED}/{}.xml", guest.name));
        // With libvirt's quotes, so that scenes can edit either definition in the same way.
        self.must(&format!("set -o pipefail; {command} --print-xml | tr '\"' \"'\" >{file}")).map(drop)
    }
}
