//! A real Ceph on the lab's bridge: one monitor and one OSD that keeps its data in memory, with cephx.

use crate::command;
use crate::guest::LIMIT;
use crate::lab::{BMC_ADDRESS, Lab};
use crate::thread::{BASE, LabThreadHandle};
use anyhow::Result;
use std::process::Command;

/// The address of the monitor.
pub const MONITOR: &str = BMC_ADDRESS;
/// The UUID of the libvirt secret with the key of `client.vm`.
pub const SECRET: &str = "ce9b0000-0000-4000-8000-000000000001";
/// The capabilities of that key, as Ceph's manual recommends them.
pub const CAPABILITIES: &str = "mon 'profile rbd' osd 'profile rbd pool=vms'";
/// The ports of the OSD, as `iptables` writes them.
pub const OSD_PORTS: &str = "6800:7300";

const FSID: &str = "ce9b0000-0000-4000-8000-0000000000ff";

/// A Ceph cluster with the pool `vms`. Its daemons are killed when the lab is closed.
pub struct Ceph {
    thread: LabThreadHandle,
}

impl Ceph {
    /// Starts it, and gives libvirt on each host the key. The hosts must not have booted yet. They get no `ceph.conf`.
    ///
    /// # Errors
    /// When Ceph's packages are missing.
    pub fn start(lab: &Lab) -> Result<Self> {
        let (ceph, folder) = (Self { thread: lab.thread().handle() }, format!("{BASE}/ceph"));
        // The read lease lasts an hour instead of 16 s. If it expires while the only OSD is suspended, the placement group
        // stays "laggy" and answers no request, unless Ceph has the fix for https://tracker.ceph.com/issues/61650.
        ceph.admin(&format!(
            "mkdir -p {folder}/osd && cd {folder}
             printf '%s\\n' '[global]' fsid={FSID} mon_host={MONITOR} public_addr={MONITOR} keyring=$PWD/keys run_dir=$PWD \\
                 log_file=$PWD/log mon_cluster_log_file=$PWD/log crash_dir=$PWD mon_data=$PWD/mon osd_data=$PWD/osd \\
                 osd_objectstore=memstore osd_pool_default_size=1 osd_crush_chooseleaf_type=0 \\
                 osd_pool_default_read_lease_ratio=180 >ceph.conf
             ceph-authtool -C keys -g -n mon. --cap mon 'allow *'
             ceph-authtool keys -g -n client.admin --cap mon 'allow *' --cap osd 'allow *'
             ceph-authtool keys -g -n osd.0 --cap mon 'profile osd' --cap osd 'allow *'
             ceph-mon -i a --mkfs"
        ))?;
        ceph.start_daemon("ceph-mon", "a")?;
        ceph.admin(&format!("ceph osd create {FSID} && ceph-osd -i 0 --mkfs --osd-uuid {FSID}"))?;
        ceph.start_daemon("ceph-osd", "0")?;
        ceph.admin("ceph osd pool create vms 1 && rbd pool init vms")?;
        let key = ceph.admin(&format!("ceph auth get-or-create-key client.vm {CAPABILITIES}"))?;
        lab.add_secret(SECRET, "<usage type='ceph'><name>client.vm</name></usage>", key.trim())?;
        Ok(ceph)
    }

    fn start_daemon(&self, program: &'static str, id: &'static str) -> Result<()> {
        let (conf, log) = (format!("{BASE}/ceph/ceph.conf"), format!("{BASE}/ceph/{program}.log"));
        self.thread.ask(move |machines| machines.add_device(program, program, &["-c", &conf, "-i", id, "-f"], &log))
    }

    /// Runs shell commands outside the hosts, with the key of `client.admin`, and returns their output.
    ///
    /// # Errors
    /// When one fails.
    pub fn admin(&self, shell: &str) -> Result<String> {
        let mut command = Command::new("sh");
        command.args(["-ec", shell]).env("CEPH_CONF", format!("{BASE}/ceph/ceph.conf"));
        self.thread.ask(move |_| command::must(&mut command, LIMIT))
    }

    /// Moves the disk of a guest that has not booted yet into the image `vms/GUEST`.
    ///
    /// # Errors
    /// When there is no such guest.
    pub fn take_disk(&self, lab: &Lab, guest: &str) -> Result<()> {
        self.admin(&format!("qemu-img convert -O raw {BASE}/shared/{guest}.qcow2 rbd:vms/{guest}:conf=$CEPH_CONF"))?;
        let auth = format!("<auth username='vm'><secret type='ceph' uuid='{SECRET}'/></auth>");
        lab.use_network_disk(
            guest,
            &format!("<source protocol='rbd' name='vms/{guest}'><host name='{MONITOR}'/>{auth}</source>"),
        )
    }

    /// Suspends or resumes the OSD. The monitor still answers, and the kernel still accepts connections for the OSD.
    ///
    /// # Errors
    /// When the lab is closed.
    pub fn stall(&self, stalls: bool) -> Result<()> {
        self.thread.ask(move |machines| machines.freeze_device("ceph-osd", stalls))
    }
}
