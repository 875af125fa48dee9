//! The command line of `belay vm`. The doc comments on the clap types are the `--help` texts.

use crate::shared::checks::WAIT;
use crate::shared::config::change::Approval;
use crate::shared::config::edits::{Setting, setting};
use crate::shared::config::if_needed::IdempotentOptions;
use belay_proto::Span;
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Manage protected VMs and their definitions (domain XML)
#[derive(Debug, Subcommand)]
pub(crate) enum VmCommand {
    /// List the VMs with their states, hosts and sizes, problems first
    #[command(after_help = "Examples:\n  belay vm list\n  belay vm list --unmanaged --json")]
    List {
        /// List only the running VMs that Belay does not protect. --json omits them without this option
        #[arg(long)]
        unmanaged: bool,
    },
    /// Open a VM's serial console from any host, or show the address of its graphical console
    #[command(after_help = "\
Ctrl-] closes the serial console. If the VM has none, the command shows the
address of its graphical console instead.

Examples:
  belay vm console web1
  belay vm console web1 --screen")]
    Console {
        /// The VM, which need not be protected
        name: String,
        /// Show the address of its graphical console
        #[arg(long)]
        screen: bool,
    },
    /// Save a picture of a VM's screen, from any host
    #[command(after_help = "\
The picture is a PNG file, or a PPM file with an old version of QEMU. Only its
owner may read the file, because a screen can show secrets. There is no picture
while the VM is being backed up, copied or migrated.

Examples:
  belay vm screenshot web1 web1.png
  belay vm screenshot web1 --json      print the picture in Base64")]
    Screenshot {
        /// The VM, which need not be protected
        name: String,
        /// A new file for the picture
        file: Option<PathBuf>,
    },
    /// Kill VMs without a shutdown, and keep them stopped until they are enabled
    #[command(after_help = "\
This is like pulling the plug: data that a guest has not yet written to disk is
lost. It also ends the wait of a `belay disable` whose guest does not shut down.

Example:
  belay vm force-off web1")]
    ForceOff {
        /// The VMs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Protect VMs with high availability
    #[command(after_help = "\
By default, Belay restarts a protected VM on the same host if it crashes, and on
another host if its host fails, so its disks must be on shared storage. Adding a
running VM does not interrupt it, and a stopped one is started unless you set
autostart=0.

The cluster takes the VM's definition from libvirt on the host that is running
it, or otherwise on this host, and uses that definition on every host. The
settings memory and vcpus affect only placement, and do not resize the guest.

Examples:
  belay vm add web2
  belay vm add dns1 dns2 priority=1 --if-needed
  belay vm add db memory=16G vcpus=8 domain=west priority=1
  belay vm add test --file /root/test.xml autostart=0 --dry-run
  belay vm add old path=/vms          use /vms/old.xml on shared storage

See `man cluster.conf` for the settings.")]
    Add {
        /// The VM's name, as virsh shows it
        name: String,
        /// More VMs, followed by settings for all of them, as attributes of <vm>
        #[arg(value_name = "NAME | SETTING=VALUE")]
        items: Vec<String>,
        /// Take the definition from this file
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Change settings of a VM
    #[command(after_help = "\
A change does not restart the VM. The settings memory and vcpus affect only
placement. To change the guest's memory or CPUs, use `belay vm edit`.

Examples:
  belay vm set web2 memory=8G max_restarts=3
  belay vm set web2 depend=service:nfs depend_mode=soft
  belay vm set web2 domain=            remove the setting")]
    Set {
        /// The VM
        name: String,
        /// The new settings. An empty value removes the setting
        #[arg(value_name = "SETTING=VALUE", value_parser = setting, required = true)]
        settings: Vec<Setting>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Stop protecting VMs; they keep running, but are not restarted or failed over
    #[command(after_help = "Example:\n  belay disable vm:web2 && belay vm remove web2      stop it first")]
    Remove {
        /// The VMs
        #[arg(required = true)]
        name: Vec<String>,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Rename a disabled VM, in the cluster and in libvirt
    #[command(after_help = "\
The VM keeps its settings, rules, disks, snapshots, TPM and UEFI variables.

Example:
  belay disable vm:web1
  belay vm rename web1 shop1
  belay enable vm:shop1")]
    Rename {
        /// The VM
        name: String,
        /// Its new name
        new_name: String,
        #[command(flatten)]
        approval: Approval,
    },
    /// Show the definition (domain XML) of a VM
    #[command(after_help = "\
Examples:
  belay vm show web2
  belay vm show web2 3 --with-passwords > web2.xml")]
    Show {
        /// The VM
        name: String,
        /// An older version
        version: Option<u64>,
        /// Print the exact text, including the passwords
        #[arg(long)]
        with_passwords: bool,
    },
    /// Compare a VM's definition in libvirt with the active one, or compare two versions
    #[command(after_help = "\
Examples:
  belay vm diff web2         the active definition and the one in libvirt
  belay vm diff web2 3       version 3 and the active definition
  belay vm diff web2 3 4     what version 4 changed

Exit status: 0 no differences, 1 there are differences.")]
    Diff {
        /// The VM
        name: String,
        /// An older version
        version: Option<u64>,
        /// Compare it with this version instead of the active one
        with: Option<u64>,
    },
    /// Make a definition that was changed in libvirt the active one
    #[command(after_help = "\
Use this if an alarm asks you to decide on an edit with virsh or virt-manager, or
to keep a change that only the running VM has. Until you do, Belay starts the VM
from the active definition, without that change. If the change replaces a disk
image, Belay starts the VM only to recover it from a failure. Snapshots need no
adoption, and with libvirt_edits=\"adopt\" neither do most edits.

A change is refused if it would undo a newer version of the definition, or if it
replaces an image from which the VM has been started since.

Example:
  virsh edit web2 && belay vm adopt web2")]
    Adopt {
        /// The VM
        name: String,
        /// The host whose definition to take, if several hosts have a changed one
        #[arg(long, value_name = "HOST")]
        from: Option<String>,
        /// Do not ask for confirmation before removing the VM's path or xmlfile setting
        #[arg(long, short)]
        yes: bool,
        /// Adopt the change even if that undoes a newer version or loses writes to a disk
        #[arg(long)]
        force: bool,
    },
    /// Discard the changes that were made to a VM's definition in libvirt
    #[command(after_help = "\
If no change is waiting for a decision, this takes back the edits that Belay has
adopted by itself since it last started the VM, or since you last adopted or set
a definition. A running VM keeps the changes until it stops.

Example:
  belay vm revert web2")]
    Revert {
        /// The VM
        name: String,
    },
    /// Edit the definition of a VM; the change takes effect the next time it starts
    #[command(after_help = "\
The command opens a copy in $VISUAL, $EDITOR or vi.

Example:
  belay vm edit web2")]
    Edit {
        /// The VM
        name: String,
    },
    /// Give a VM the best CPU model that all hosts have, so that it can migrate between them
    #[command(after_help = "\
libvirt computes the model from the CPUs of the hosts on which the VM may run,
except those in standby. The change takes effect the next time the VM starts.
Without a VM, the command only prints the <cpu> element.

Examples:
  belay vm baseline web2 && belay restart web2
  belay vm baseline")]
    Baseline {
        /// The VM
        name: Option<String>,
    },
    /// Load the definition of a VM from a file
    #[command(after_help = "\
The new definition takes effect the next time the VM starts. If the VM has the
setting path or xmlfile, the command removes it, and the cluster stores the
definition from then on.

Examples:
  belay vm define web2 /root/web2.xml
  belay vm define web2 /vms/web2.xml")]
    Define {
        /// The VM
        name: String,
        /// The file
        file: PathBuf,
        /// Change nothing if the VM already has a definition, even a different one
        #[arg(long)]
        if_missing: bool,
        #[command(flatten)]
        approval: Approval,
    },
    /// Choose the disk image that a VM starts from, after a restore or an interrupted snapshot
    #[command(after_help = "\
Belay starts a VM only from the disk images that it used last. You need this
command in three cases:

  * You have restored a disk from a backup, even to the same path.
  * The VM's host failed during a snapshot or a block job, so Belay does not
    know which image is the newest.
  * After `belay restore`, the VM's definition names an outdated image.

If `belay status` names several images, compare them first, for example with
`ls -l --full-time`. Choose carefully: a VM that is waiting for this choice
starts at once, and with an older image it loses everything that it has written
since. Run the command on a host that can access the file, while the VM is not
running.

Example:
  belay vm use-disk web2 vda /vms/web2.qcow2")]
    UseDisk {
        /// The VM
        name: String,
        /// The disk's target name in the definition, such as vda
        disk: String,
        /// The image file or block device
        file: PathBuf,
        /// The image's format, if it differs from that of the current image: qcow2 for a snapshot, or raw
        #[arg(long, value_name = "FORMAT", value_parser = ["qcow2", "raw"])]
        format: Option<String>,
    },
    /// List the versions of a VM's definition that are stored on this host, oldest first
    #[command(after_help = "Example:\n  belay vm history web2")]
    History {
        /// The VM
        name: String,
    },
    /// Clear a VM's alarm about a second copy (split brain) or about failed starts, after you have dealt with it
    #[command(after_help = "Example:\n  belay vm clear-alarm db1")]
    ClearAlarm {
        /// The VM
        name: String,
    },
    /// Let libvirt start a VM on this host without quorum, after all other hosts were lost
    #[command(after_help = "\
Without quorum, Belay's libvirt hook refuses to start a protected VM, because it
may be running on another host. This command lets you start one VM with virsh
during the next 5 minutes. Use it only if all other hosts are powered off and
will stay off, because a VM that runs twice destroys its disks.

The command refuses if another host that may be running the VM responds.
Otherwise it shows the power state that the fence devices report. A host that
does not respond may only be cut off from the network, and may still be running
the VM.

Example:
  belay vm permit web1 && virsh start web1 --force-boot")]
    Permit {
        /// The VM
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes_i_am_sure: bool,
        /// Continue even if other hosts respond. Check first that none of them is running the VM or will start it
        #[arg(long)]
        ignore_running_hosts: bool,
    },
    /// Check which hosts can run the VMs
    #[command(after_help = "\
Each host checks that it has the disks, networks, CPU, machine type, firmware,
devices and secrets that the VMs need. Nothing is started or stopped. Belay also
runs this check every night and after each configuration change, and raises an
alarm if a VM has no second host to fail over to.

Examples:
  belay vm check
  belay vm check web1
  belay vm check --json | jq '.unprotected'

Exit status: 0 every VM has a second host; 3 some have none, or two definitions
have the same UUID, MAC address or disk; 124 a host did not finish its check
within --wait.")]
    Check(VmCheck),
}

#[derive(Debug, Args)]
pub(crate) struct VmCheck {
    /// Show only this VM
    pub(crate) name: Option<String>,
    /// Wait at most this long for the results of the hosts
    #[arg(long, value_name = "SPAN", default_value_t = WAIT)]
    pub(crate) wait: Span,
}
