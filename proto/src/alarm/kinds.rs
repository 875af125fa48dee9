//! The list of all alarms, the most urgent one first. After a change, `make pages` rewrites the manual's page. Links are
//! relative to `docs`.

use super::{Row, Section};

macro_rules! kinds {
    ($($section:ident { $($kind:ident $name:literal $title:literal $commands:tt $manual:literal)* })*) => {
        /// A kind of alarm.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum AlarmKind {
            $($(#[doc = $name] $kind,)*)*
        }

        impl AlarmKind {
            /// All kinds, in the order of the manual.
            pub const ALL: &[Self] = &[$($(Self::$kind,)*)*];

            /// What the list says about it.
            #[must_use]
            pub fn row(self) -> Row {
                match self {
                    $($(Self::$kind => Row {
                        name: $name, section: Section::$section, title: $title, commands: &$commands, manual: $manual
                    },)*)*
                }
            }
        }
    };
}

kinds! {
Urgent {
    HostNotFenced "host-not-fenced" "A lost host could not be fenced" ["belay ack-fence HOST", "belay why HOST"]
        "Belay cannot prove that a lost host is off, because its fence devices do not work. Its VMs are probably down, and cannot \
         start elsewhere without that proof. Check that the host is off, or pull its power cords, and then confirm it with `belay \
         ack-fence`. Its VMs restart on other hosts at once. **Be sure that the host is off**, because a VM that runs twice destroys \
         its disks.\n\n\
         If only `belayd` is lost and the host is still in the corosync ring, its VMs are probably running, and Belay [refuses the \
         confirmation](guide/failures.md#manual-fencing-confirm-that-a-host-is-off). Start `belayd` on that host, or power the host off.\n\n\
         Belay keeps retrying every few seconds, and continues the failover automatically once a fence method works. `belay why \
         node2` shows the output of the fence agent."
    NoFenceMethod "no-fence-method" "A lost host has no fence method" ["belay ack-fence HOST"]
        "Belay has no way to prove that the lost host is off, so its VMs cannot start elsewhere. Make sure that the host is off, and \
         then [confirm it](guide/failures.md#manual-fencing-confirm-that-a-host-is-off). If the host is still in the corosync ring, start \
         `belayd` on it instead. Afterwards, [add a fence device](how-to/fence-devices.md), so that the next failover is automatic."
    FencingAnnounced "fencing-announced" "A host with running VMs is about to be fenced"
        ["HOST: systemctl start corosync", "HOST: systemctl restart belayd"]
        "`belayd` or corosync has stopped or hangs on the host, so Belay cannot supervise its VMs. When `daemon_grace` (30 s by \
         default) has expired, Belay [fences the host](reference/fencing.md#exceptions), which kills them. An armed watchdog may reset the \
         host sooner. Get both daemons running again, or suspend fencing with `belay disarm`."
    NoQuorum "no-quorum" "A host has no quorum" ["belay doctor"]
        "The hosts that this host can reach have no majority of the votes, so it [does not start, restart or move \
         VMs](guide/how-belay-works.md#quorum). If its [watchdog](how-to/watchdog.md) is armed and it cannot read the witness, \
         it resets itself, which kills its VMs. Otherwise they keep running, unless other hosts have quorum and \
         fence it.\n\n\
         Start the missing hosts, or repair the network between them. This name appears only in \
         [notifications](guide/monitoring.md#notifications). `belay status` reports the loss of quorum in its first line, and in the JSON \
         field `quorate`."
    RingStalls "ring-stalls" "A path between two hosts is broken or loses packets" ["HOST: belay status"]
        "Corosync forms no lasting ring unless all of its hosts reach each other, and meanwhile Belay cannot recover VMs. So one end \
         of the path [steps aside](how-to/networks.md#one-broken-path): it stops its corosync, and tries to return from time to time. \
         Check the firewalls, cables and switch ports of the hosts that the alarm names. Only the two ends of the path show it."
    RingSilent "ring-silent" "Corosync is not delivering messages" ["belay doctor"]
        "Corosync has delivered nothing to this host for more than 5 s. Until it works again, Belay cannot recover VMs, and [the \
         status is stale](reference/status.md#stale-status-and-a-stalled-cluster). Run `belay doctor` on each host. One possible cause is a \
         switch that drops jumbo frames."
    SecondHostAwaited "second-host-awaited" "One host of a two-node cluster has started alone" []
        "After a boot, a host of a two-node cluster has no quorum until it has seen the other host, so it starts no VMs. Start the \
         other host. If that host is off and will stay off, [continue without it](how-to/two-hosts.md#one-of-two-hosts-starts-alone) with \
         `belay start-alone`."
    StateIsOutdated "state-is-outdated" "One host of a two-node cluster has missed changes" []
        "The witness shows that the other host has accepted a command while this one was away, so this host starts no VMs. It \
         might start one that was disabled. Start the other host. If that host is off and will stay off, \
         [continue without its changes](how-to/two-hosts.md#one-of-two-hosts-starts-alone) with `belay start-alone`."
    WitnessRefuses "witness-refuses" "Half of the cluster does not get the witness's vote" []
        "The hosts that this host can reach have exactly half of the votes, and the [tie-breaker](how-to/two-hosts.md#the-witness-as-a-tie-breaker) does not let them \
         go on, so they start no VMs. Either the witness does not work, or the other hosts have gone on alone, and may have accepted \
         changes that this host does not know. Start those hosts, or repair the network. If they are off and will stay off, \
         [take over](how-to/two-hosts.md#the-newer-host-does-not-return). A [drained host](reference/witness.md#drained-hosts) also raises \
         this alarm while it leaves the vote to the others.\n\n\
         A take-over needs a witness that works, and replacing one needs all hosts. If both the witness and the other hosts are \
         lost, [start a VM](how-to/disaster-recovery.md#start-a-vm-without-quorum) with `belay vm permit`, or \
         [rebuild the cluster](how-to/disaster-recovery.md#recover-from-a-permanent-loss-of-quorum) from the remaining hosts."
    VmFrozenByBelay "vm-frozen-by-belay" "Belay froze a VM after an internal error" ["belay why SERVICE", "belay unfreeze SERVICE"]
        "Belay checks each of its own decisions before a host acts on it: for example, that no VM would run twice, and that a \
         disabled VM stays off. A decision about this VM has failed that check, which is a bug in Belay. Belay has discarded the \
         decision and frozen the VM, so it no longer starts, stops, moves or recovers it. Other VMs are not affected. Requests for \
         the VM fail with `Service is frozen`, and [the journal](reference/journal.md) has an event with `BELAY_KIND=guard`.\n\n\
         First find out where the VM is running, with `virsh list` on each host that `belay why vm:web1` names. If it runs twice, \
         stop one copy.\n\n\
         Then run `belay unfreeze`. No other command unfreezes the VM, and neither does a restart. Before the VM starts elsewhere, \
         each host that may still have a copy must respond or be fenced.\n\n\
         Finally, [report the bug](guide/finding-a-fault.md#report-a-bug). Keep a copy of `/var/lib/belay` from one host, with which the \
         developers can reproduce the decision. It contains passwords and keys, so do not publish it."
    DecisionRefused "decision-refused" "Belay discarded one of its own decisions about a host" []
        "A decision about the host failed Belay's internal safety checks, which is a bug in Belay. The decision was not carried out, \
         and nothing is frozen. The alarm clears when the host rejoins or is proven down. Please [report the \
         bug](guide/finding-a-fault.md#report-a-bug)."
    ClusterShutsDown "cluster-shuts-down" "The cluster is shutting down" ["belay shutdown --cancel"]
        "An administrator or a UPS has run [`belay shutdown`](guide/maintenance.md#shut-the-cluster-down). Belay shuts the VMs down, and the hosts power off \
         when the last VM has stopped or `shutdown_timeout` has expired. You can cancel the shutdown while VMs are still stopping, \
         but do not cancel one that a UPS has triggered."
    VmRunsTwice "vm-runs-twice" "A VM is running on two hosts" ["belay why SERVICE"]
        "Two copies of the VM are running (split brain), which can corrupt its disks. Belay kills the copy on the wrong host. If the \
         alarm does not clear, kill that copy yourself with `virsh destroy` on its host. Afterwards, [check the VM's \
         disks](reference/split-brain.md#if-a-vm-has-run-twice)."
    FencedHostWrites "fenced-host-writes" "A host that counts as off is writing to the storage" ["belay why HOST"]
        "Belay has accepted a proof that the host is off, but its [heartbeat](guide/how-belay-works.md#the-witness) has begun to advance again. The host may \
         have been paused, or have lost both its network and its storage for a while. VMs that Belay has started elsewhere may now \
         be running twice. Power the host off at once, [check those VMs](reference/split-brain.md#if-a-vm-has-run-twice), and correct the \
         fence method that `belay why` names."
    VmRanTwice "vm-ran-twice" "A VM has run on two hosts at once" ["belay why SERVICE"]
        "The second copy is gone, but both copies may have written to the disks. [Check the VM's images and file \
         systems](reference/split-brain.md#if-a-vm-has-run-twice), or restore them from a backup. The alarm stays until you run `belay vm \
         clear-alarm web1`."
    VmRenamed "vm-renamed" "A VM is running under another name" ["belay why SERVICE"]
        "A running libvirt domain has the UUID of a protected VM, but a different name. Belay identifies VMs by their UUID, so it \
         does not start the VM on any host while that domain is running. It does not manage the domain either. [Finish or undo the \
         rename](how-to/rename-or-delete-a-vm.md#clones-and-vms-that-were-renamed-with-virsh). If the VM is also running under its own name, stop one of \
         the two now. If the domain is a clone, give it a UUID of its own."
    FrozenVmHasCopy "frozen-vm-has-copy" "A copy of a frozen VM is running on the wrong host" ["belay unfreeze SERVICE"]
        "Belay does not stop the copy, because the VM is frozen. Stop it yourself on that host, or unfreeze the VM."
    FailedVmHasCopy "failed-vm-has-copy" "A copy of a failed VM is running" ["HOST: virsh destroy --domain VM"]
        "The VM is in the state `failed`, and Belay has found a copy of it, which it leaves running. Stop that copy, and then \
         disable and enable the VM."
    VmNotStopped "vm-not-stopped" "A host could not stop a VM" ["belay disable SERVICE"]
        "The VM may still be running, so Belay does not start it anywhere else. Belay retries the stop with exponential backoff up \
         to 5 minutes, and continues automatically once the QEMU process has exited. Check that process on the host. If it hangs, \
         the cause is usually storage that hangs. To stop the retries, disable the VM."
    VmLeftCluster "vm-left-cluster" "A VM was migrated out of the cluster" ["belay disable SERVICE"]
        "The VM was [migrated without Belay](reference/migrations.md#if-a-virsh-migration-is-interrupted), and no member of the cluster \
         reports running it. It may be running on the target, so Belay does not restart it. Migrate it back to any member. \
         Alternatively, stop it on the target, and then disable and enable it. Do the latter too if the target was a member that \
         failed at that moment."
    DisabledVmRuns "disabled-vm-runs" "A disabled VM is running" ["belay enable SERVICE"]
        "The VM is disabled, but is running, usually because someone started it without Belay. Belay leaves it running, and does not \
         manage it. Stop it on that host, or enable it, so that Belay adopts it without a restart."
    StoppedVmRuns "stopped-vm-runs" "A stopped VM is running" []
        "Belay has found a VM running that it considered stopped. It asks the host to confirm that, and then adopts the VM there. \
         The alarm should clear by itself within a few seconds."
    VmsConflict "vms-conflict" "Two VMs have the same disk or identity" ["belay vm check"]
        "Usually one definition was copied from the other. Two VMs that write to one disk corrupt it, so correct one definition now \
         with `belay vm edit web1`. Belay [does not start a VM on a disk that another one is \
         using](reference/disks.md#two-vms-on-one-disk). If both are already running, Belay stops neither: stop one at once, and check \
         the file systems on that disk. The alarm is also raised for a VM with [a disk on the witness's \
         device](reference/witness.md#where-a-witness-can-be)."
    ServiceNotStopped "service-not-stopped" "A host could not stop a service" ["belay why SERVICE"]
        "A resource of the service is still active on that host, so the service cannot start anywhere else. Belay keeps retrying the \
         stop. It also [moves the host's VMs and other services away, and then fences the host](reference/resources.md#when-a-stop-fails). If a \
         working VM or service cannot leave, Belay does not fence the host, unless that VM or service depends on the failed service, \
         or one of the failed service's resources has `self_fence`. The alarm says when Belay will fence the host, or why it will \
         not.\n\n\
         Remove the resource by hand, and the service recovers automatically. Alternatively, drain the host and run `belay fence \
         node1`."
    ServiceHasCopy "service-has-copy" "Resources of a service are active on the wrong host" ["belay why SERVICE"]
        "They were left behind by a failed stop, or because the host was cut off from the cluster. Belay stops them, unless the \
         service is disabled or frozen. If the alarm does not clear, remove them by hand. `journalctl -u belay-resources` on that \
         host names them."
    ResourceUnmanaged "resource-unmanaged" "A service's IP address or device is in use outside Belay" ["belay doctor"]
        "A host is using the service's virtual IP or device, although Belay did not start it there. Belay [does not remove \
         it](reference/resources.md#resources-that-were-started-outside-belay), and does not start the service on any host until you have done \
         so. If the service is already running, two hosts may be writing to one file system, so unmount it on that host now."
    ProgramUnmanaged "program-unmanaged" "A service's program is running outside Belay" ["belay service check"]
        "One of the service's units or scripts is running on a host that does not run the service. It was typically started at boot, \
         by a package upgrade or by logrotate. Belay [does not stop it](reference/resources.md#resources-that-were-started-outside-belay), and \
         no other host starts the service until you do. If the program is in fact not running, correct the `status` action of its \
         script."
}
Vm {
    GuestPanicked "guest-panicked" "A guest had a kernel panic" ["belay restart SERVICE"]
        "The QEMU process is still running, but the guest has halted. Belay [normally restarts such a VM](reference/status.md#paused-guests) \
         by itself. If the alarm does not clear, restart the VM."
    GuestHangs "guest-hangs" "A guest hangs" ["belay why SERVICE", "belay restart SERVICE"]
        "The guest's kernel [has shown no sign of life](reference/guest-health.md#hung-guests) for `hang_timeout` (2 minutes by default). If \
         the VM has a video device, `belay why` names a screenshot of the guest. By default Belay only raises this alarm, so restart \
         the VM yourself. With `guest_hang=\"restart\"`, Belay restarts it, or the alarm says why it does not."
    QemuHangs "qemu-hangs" "A VM's QEMU process hangs" ["belay restart SERVICE", "belay relocate SERVICE"]
        "The process [does not respond to libvirt](reference/guest-health.md#hung-qemu-processes), so the VM can neither migrate nor shut down \
         cleanly. Restarting or relocating the VM kills the process. Belay normally does that by itself only with \
         `guest_hang=\"restart\"`, or when the host is drained."
    StatusProgramFails "status-program-fails" "A VM's health check (status_program) is failing"
        ["belay why SERVICE", "belay restart SERVICE"]
        "The VM's [custom health check](reference/guest-health.md#custom-health-checks) has succeeded before, and is now failing. The journal \
         of `belayd` on the VM's host has the last line of its output. Belay restarts the VM only if it has \
         `guest_hang=\"restart\"`."
    VmKeepsCrashing "vm-keeps-crashing" "A VM is in a crash loop" ["belay why SERVICE", "belay relocate SERVICE"]
        "The VM has crashed at least five times in a row, so Belay [delays each restart](reference/guest-health.md#crash-loops), with \
         exponential backoff from 5 s up to 2 minutes. Unless you have set `max_restarts`, it keeps restarting the VM on the same \
         host. Look for the cause on that host, in `/var/log/libvirt/qemu` and in the kernel's log, which shows whether the host ran \
         out of memory. The alarm clears after ten minutes without a crash."
    ServiceKeepsFailing "service-keeps-failing" "A service keeps failing" ["belay why SERVICE"]
        "The service has failed at least five times in a row. Belay [keeps recovering it](reference/resources.md#when-a-resource-fails), with a \
         delay of up to 30 s. `journalctl -u belay-resources` on its host shows each failed health check. The alarm clears ten \
         minutes after the last failure."
    GuestGotDiskError "guest-got-disk-error" "A guest got a disk I/O error" ["belay restart SERVICE"]
        "The guest keeps running, but may have remounted its file systems read-only. Repair the storage, and then check the guest. \
         If Ceph has blocklisted the VM's QEMU process, only a restart of the VM helps. The alarm clears when the guest reboots, or \
         when the VM restarts or migrates."
    GuestSleeps "guest-sleeps" "A guest has suspended itself" ["HOST: virsh dompmwakeup --domain VM"]
        "The guest [stays suspended](reference/status.md#paused-guests) until you wake it. Belay wakes it only before a shutdown or a \
         migration."
    GuestDiskFull "guest-disk-full" "A guest is paused because its storage is full" []
        "Free some space on the storage that the alarm names. Belay [resumes the guest](reference/status.md#paused-guests) once 16 MiB are \
         free."
    GuestDiskFailed "guest-disk-failed" "A guest is paused because of a disk I/O error" []
        "Repair the storage. Belay [tries to resume the guest](reference/status.md#paused-guests) at least every 5 minutes."
    GuestPaused "guest-paused" "A guest was paused" ["HOST: virsh resume --domain VM"]
        "An administrator or the guest's watchdog device has paused the guest. It [stays paused](reference/status.md#paused-guests) until you \
         resume it."
    GuestHeld "guest-held" "libvirt is keeping a guest paused" ["HOST: virsh domjobinfo --domain VM"]
        "libvirt has [paused the guest](reference/status.md#paused-guests) for a job, such as a save, a dump or a migration, and that job is \
         taking a long time. Belay waits for it to finish. Check its progress on the VM's host."
    FrozenGuestStandsStill "frozen-guest-stands-still" "The guest of a frozen VM is paused, has panicked or has died" ["belay unfreeze SERVICE"]
        "The guest had a kernel panic, its storage is full or has failed, or it died more than ten minutes ago. Belay neither \
         restarts nor resumes a frozen VM. Repair the fault that the alarm names, and then unfreeze the VM."
    DiskLocked "disk-locked" "A VM cannot start, because its disk is locked" ["belay why SERVICE"]
        "The disk has been locked for more than two minutes, which is longer than the usual lease of an NFS server, so the lock will \
         probably not expire by itself. If the VM's last host is down, boot that host, or [release its locks on the \
         server](how-to/nfs.md#while-a-vm-waits-for-its-lock). Otherwise find the program that has the image open, such as `qemu-img` or \
         a backup. Belay starts the VM as soon as the lock is released."
    VmDown "vm-down" "A VM has been down for ten minutes" ["belay why SERVICE"]
        "The VM should be running, but is not. The alarm's text gives the reason, and `belay why vm:web1` lists what prevents the VM \
         from starting on each host. If Belay cannot tell which image of a disk is the newest, [choose \
         one](reference/disks.md#a-vm-does-not-start-because-its-newest-image-is-unknown). For other reasons, see [why a VM is \
         waiting](reference/messages.md#why-a-vm-is-waiting)."
    ServiceDown "service-down" "A service has been down for ten minutes" ["belay why SERVICE"]
        "The service should be running, but is not. The alarm's text gives the reason. If its starts are failing, `journalctl -u \
         belay-resources` on each host shows the output of the attempts there."
    ServiceFlawed "service-flawed" "A service has an error in cluster.conf" ["belay check"]
        "Belay does not start the service while its configuration has the error that the alarm names. Correct it with `belay config \
         edit`, or disable the service."
    ServicePartial "service-partial" "A service is running without some of its resources" ["belay convalesce SERVICE"]
        "[Non-critical resources](reference/resources.md#restart-a-single-resource) of the service have failed, and Belay leaves them stopped \
         while the rest keeps running. Repair them, and then start them with `belay convalesce`."
    VmUnprotected "vm-unprotected" "A VM can run on only one host, or on none" ["belay vm check"]
        "The VM cannot fail over, because the other hosts lack something that it needs, or its last start there has failed. The \
         alarm says what is wrong on which host. A failed start counts until the VM has run on that host, its definition changes, or \
         you run `belay vm clear-alarm web1`."
    ManyVmsUnprotected "many-vms-unprotected" "Many VMs can run on only one host, or on none" ["belay vm check"]
        "These VMs cannot fail over. This alarm replaces `vm-unprotected` when more than three VMs are affected. `belay vm check` \
         lists what the other hosts lack."
    ServiceUnprotected "service-unprotected" "A service can run on only one host, or on none" ["belay service check"]
        "The service cannot fail over, because the other hosts lack a program, an agent, a device or a network that one of its \
         resources needs. The alarm says what is missing on which host."
    MigrationBroken "migration-broken" "VMs cannot migrate from a host" ["belay doctor"]
        "The host checks have found that live migration from this host to at least one other would fail. `belay doctor` names the \
         hosts and the cause, such as name resolution, certificates or a firewall. The checks try each `migration_uri` in use, \
         so the problem may concern only some VMs. Without that setting on the VM or on `rm`, a VM migrates over SSH."
    VmBreaksRule "vm-breaks-rule" "A VM violates a placement rule and cannot be moved" ["belay why SERVICE"]
        "The VM violates a required [placement rule](guide/placement.md#affinity-and-anti-affinity-rules) on its current host. Belay would \
         migrate it, but cannot, for the reason that the alarm gives. The VM keeps running where it is."
    VmFilesOnOneHost "vm-files-on-one-host" "A VM's TPM, UEFI variables or snapshots exist on only one host" []
        "Belay cannot replicate this state to the other hosts, for the reason that the alarm gives. If it is the TPM state or the \
         UEFI variables, the VM can start only on that host, so it cannot fail over until you [put them on shared \
         storage](reference/disks.md#tpm-and-uefi-variables). If it is the list of snapshots, the VM loses that list when it starts \
         without that host."
    ImageUnknownToLibvirt "image-unknown-to-libvirt" "libvirt has lost track of a VM's disk image" ["belay restart SERVICE"]
        "libvirt ended during a snapshot or a pivot, and names an image that the guest no longer writes to. Belay [follows the image \
         that QEMU uses](reference/disks.md#libvirt-has-lost-track-of-an-image), so a restart or a failover loses nothing. Until \
         you restart the VM, it cannot migrate, and backups through libvirt may copy the outdated image."
    SnapshotsRefused "snapshots-refused" "libvirt has rejected a VM's snapshot metadata" []
        "Belay could not register the VM's snapshots and checkpoints with libvirt on its current host. The alarm gives libvirt's \
         reason. The VM keeps running, but incremental backups do not work."
    DefinitionMissing "definition-missing" "The cluster has no definition of a VM" ["belay vm adopt SERVICE"]
        "The VM is in `cluster.conf`, but the cluster does not have its [definition](guide/vms.md#edit-a-vm) (domain XML). libvirt on the \
         host that the alarm names has one, which `belay vm adopt` stores in the cluster."
    DefinitionDiffers "definition-differs" "A VM's definition in libvirt differs from the cluster's"
        ["belay vm diff SERVICE", "belay vm adopt SERVICE", "belay vm revert SERVICE"]
        "Someone has changed the VM in libvirt, for example with `virsh edit` or `virt-manager`. Review the difference, and then \
         [adopt or revert the change](reference/definitions.md#edits-that-wait-for-you). If the VM restarts or fails over before you adopt the change, it \
         starts without it."
}
Host {
    HostNetwork "host-network" "A host has a problem with a guest network" ["HOST: ip link"]
        "The host has lost a network that VMs use, that network's gateway, or one port of a bond. Check the cable, the switch port \
         and its VLANs. If a lost network still works on another host, Belay by default [migrates the affected VMs](reference/host-health.md) \
         there. If the change was intended, run `belay node trust node2`."
    HostHardware "host-hardware" "A host has a memory or hardware problem" ["belay maintenance HOST"]
        "The alarm names the problem. [Depending on its severity](reference/host-health.md), Belay only reports it, avoids the host when it \
         places VMs, or migrates the host's VMs away. Repair the host. If the finding is wrong, run `belay node trust node2`."
    HostUnstable "host-unstable" "A host keeps crashing or dropping out" ["belay standby HOST", "belay node trust HOST"]
        "The host has crashed at least twice within a day. Its VMs stay, but [for 2 hours, or 24 hours after a further \
         crash](reference/host-health.md#when-vms-migrate-back), Belay places a VM there only if no healthier host can take it. Look for the \
         cause at the end of the previous boot's journal, with `journalctl -b -1 -e`. Put the host into standby until it is \
         repaired, and run `belay node trust` afterwards. If it keeps dropping out of the cluster network instead, Belay migrates its \
         VMs away. Check its cable, its switch port and `belay timing`."
    TapLoose "tap-loose" "A guest's tap device is detached from its bridge" ["HOST: ip link"]
        "The guest has no network, and Belay could not [reattach the tap device](reference/host-health.md#tap-devices). Repair the bridge, or \
         migrate the VM, so that libvirt creates a new tap device."
    UnitInactive "unit-inactive" "A systemd unit that VMs or services require is not active" ["HOST: systemctl --failed"]
        "VMs and services that list the unit in `requires_units` [cannot start on that \
         host](reference/host-health.md#systemd-units-that-a-vm-requires). Those that are already running there stay. Start the unit yourself, \
         because Belay never does."
    FailoverAtRisk "failover-at-risk" "A failover could go wrong" ["belay doctor"]
        "The host checks have found problems that do no harm now, but could when a host fails. They concern corosync's links, the \
         quorum device, host names, watchdogs or the locks on shared storage. `belay doctor` lists them."
    HostUnprotected "host-unprotected" "The VMs of a host might not fail over" ["belay doctor"]
        "If this host were lost, Belay might not be able to prove that it is off, and its VMs would then stay down. Set up and test \
         its [fencing](reference/fencing.md#monitoring-fence-devices). This name appears only in [notifications](guide/monitoring.md#notifications). \
         `belay status` shows UNPROTECTED beside the host, and has the JSON field `unprotected`."
    HostMissing "host-missing" "A host has been missing for ten minutes" ["HOST: systemctl start belayd"]
        "Power the host on, or start `belayd` on it. If it will not return, [replace or remove it](how-to/hosts.md).\n\n\
         A host that was found or confirmed to be off also raises `host-stays-off`. Metrics, JSON and notifications report both \
         alarms, while the text of `belay status` shows only `host-stays-off`."
    HostStaysOff "host-stays-off" "A host stays off" ["belay switch-on HOST", "belay why HOST"]
        "The host is down, and Belay will not power it on. Belay does that only for a host that it has powered off itself, and stops \
         trying after five attempts. Until the host is back, the cluster has less capacity and fewer votes for quorum. [Power it \
         on](reference/fencing.md#power-on-a-host). If it is meant to stay off, `belay maintenance node2` clears the alarm."
    HostHandedOver "host-handed-over" "A host is cut off, and has handed its VMs over" ["belay why HOST"]
        "The host lost its connection to the cluster and could not be fenced, so it has [stopped its VMs](reference/witness.md#hand-over), \
         and other hosts have started them. It is still running, and so are any VMs there that Belay does not manage. Repair its \
         network, and it rejoins without a reboot. Also find out why fencing failed, because a host that crashes cannot hand over."
    FenceMethodWrong "fence-method-wrong" "Belay has stopped using a fence method" ["belay fence test HOST"]
        "The fence method appears to control another machine, or has left its host running. Check whether another machine has lost \
         power. Then [correct the address, outlet or cable](how-to/fence-devices.md#wrong-address-outlet-or-cable), and test the method. \
         Until then, the host's VMs fail over only if there is another way to fence it. If the alarm names the watchdog, see [what \
         to do if a watchdog fails](how-to/watchdog.md#if-a-watchdog-fails-to-reset-its-host)."
    FencingUnproven "fencing-unproven" "A fence agent cannot prove that its host is off" []
        "The host relies on [an agent that reports success even if the host keeps \
         running](reference/fencing.md#agents-that-prove-nothing). Its VMs therefore do not fail over or, with \
         `unproven_fencing=\"warn\"`, could run twice. Give the host a power switch or a watchdog."
    WitnessFails "witness-fails" "A host cannot use a witness" ["belay witness status"]
        "For more than 15 s, a host could not read or write a [witness](guide/how-belay-works.md#the-witness), or the other hosts have not seen its \
         heartbeat there. Nothing is stopped or fenced because of that, and failover still works. But Belay may not notice if a \
         fence device or an administrator wrongly declares that host off. If hosts may be using [different copies of a \
         tie-breaker](how-to/two-hosts.md#move-the-tie-breaker), all of them disarm their watchdogs, and a failover needs a fence \
         device.\n\n\
         The alarm names the cause. Check the storage, and `journalctl -u belay-witness` on the host. If a witness that Belay \
         created by itself was deleted or overwritten, Belay replaces it after 5 minutes. Replace any other one with `belay \
         witness init`."
    FenceDeviceFails "fence-device-fails" "A fence device does not work" ["belay why HOST"]
        "The [regular check of the fence devices](reference/fencing.md#monitoring-fence-devices) has failed for this device, so Belay might \
         not be able to fence its host. Correct it before the host fails. Check its address, password and cable, and whether [two \
         hosts have the same outlet](reference/fencing.md#duplicate-outlets-and-addresses). `belay why node2` shows the output of the \
         fence agent. Belay repeats the check every 5 minutes, but less often if the \
         login may have failed."
    HypervisorSilent "hypervisor-silent" "libvirt on a host is unresponsive" ["HOST: systemctl restart libvirtd"]
        "libvirt hangs or is stopped on the host. The guests keep running, but Belay places no further VMs there. Start or restart \
         `libvirtd` (`virtqemud` on RHEL), which does not stop the guests.\n\n\
         If libvirt hangs, Belay restarts it once after half of `hypervisor_timeout` (5 minutes by default). It does not start a \
         libvirt that was stopped. If a VM has waited for libvirt for the whole timeout, Belay [may fence the \
         host](reference/vm-failures.md#libvirt-is-unresponsive). The alarm says what Belay will do next."
    ResourceAgentSilent "resource-agent-silent" "A host's resource agent is unresponsive, or cannot check"
        ["HOST: systemctl restart belay-resources.socket"]
        "The services on that host keep running, but Belay does not notice if they fail, and places no further services there. A \
         stop of such a service fails after a minute, which [can get the host fenced](reference/resources.md#when-a-stop-fails). `journalctl -u \
         belay-resources` on the host shows why the agent has exited.\n\n\
         If the alarm says that the agent cannot write to `/run`, free some space there; `du -x /run | sort -n` shows what uses it. \
         Until then the agent cannot stop any program. It recovers automatically afterwards."
    StoreNotWritable "store-not-writable" "A host cannot write its store" []
        "The file system with `/var/lib/belay` on that host is [full or read-only](how-to/disaster-recovery.md#a-full-disk), or [its disk \
         hangs](how-to/disaster-recovery.md#a-disk-that-hangs), so the host cannot save its copy of the cluster's state. Its VMs keep running. \
         Free some space, or repair the disk."
    StorageHangs "storage-hangs" "Storage hangs on a host" ["belay fence HOST"]
        "The host's reads from the storage of its VMs hang or fail, so those VMs may be stalled. Repair the storage. If the fault \
         lasts for `storage_timeout` (1 minute by default) and another host can read the same disks, Belay [migrates the working VMs \
         away and then fences the host](reference/storage.md#storage-that-hangs-on-one-host), so that the affected VMs can restart \
         elsewhere. The alarm says when Belay will do that, or why it will not.\n\n\
         `belay fence` fences the host at once, which kills all its VMs. That helps only if another host can reach the disks."
    MigrationWaits "migration-waits" "A migration has waited an hour for a backup" ["belay why SERVICE"]
        "The VM has to leave its host, but libvirt cannot migrate it during [a backup or another \
         job](reference/migrations.md#backups-and-other-jobs). Belay keeps retrying until the job has finished. If the backup program has \
         died, abort the job with `virsh domjobabort` on the VM's host."
    StorageNeedsHost "storage-needs-host" "A faulty host is not fenced, because it serves storage" ["belay fence HOST"]
        "The host has a fault for which Belay might fence it, but [Ceph or DRBD would stop without \
         it](reference/hooks.md#hyperconverged-ceph-and-drbd), which would stall the VMs on the other hosts too. Repair the host, \
         or restore the redundancy of the storage. `belay fence` fences the host regardless."
    HostCutOff "host-cut-off" "A fenced host has rejoined without rebooting" []
        "The host was [cut off from its storage](how-to/fence-devices.md#fabric-fencing-and-unfencing) (fabric fencing). It gets no VMs \
         until it has rebooted, because its memory may still hold old writes. It reboots itself once it has been empty for \
         `cut_off_timeout` (5 minutes by default), unless it is in maintenance, the cluster is disarmed, or a user other than root \
         is logged in. Otherwise reboot it yourself."
    HostNotUnfenced "host-not-unfenced" "A host may have no access to its storage" ["fence_node -U HOST"]
        "The host gets no VMs until it has [unfenced itself](how-to/fence-devices.md#fabric-fencing-and-unfencing), which restores its \
         access to the storage. If unfencing has failed, the host retries every 20 s, so correct the cause that `belay why node2` \
         shows. If a host of a two-node cluster came back while it was being fenced, check its VMs, and then unfence it yourself."
    LockManagerFailed "lock-manager-failed" "The lock manager (DLM) of a host has failed" ["belay maintenance HOST"]
        "The distributed lock manager, which GFS2 and shared volume groups use, has failed on a host that is still running. Its \
         locks stay blocked until that host reboots, and Belay does not fence the host for this. Drain the host, and then reboot it."
    LockManagerProblem "lock-manager-problem" "A host check has found a problem with the lock manager (DLM)" ["belay doctor"]
        "The alarm says what is wrong with the host's setup for [GFS2 or shared volume \
         groups](how-to/san.md#gfs2-and-shared-volume-groups), and `belay doctor` says how to correct it."
    StateLost "state-lost" "No host could read its store" []
        "The cluster has lost its state, and has [started afresh from \
         `cluster.conf`](how-to/disaster-recovery.md#when-no-host-can-read-its-store). The VMs' disks are intact. The alarm lists what was lost, \
         such as which VMs were disabled and which hosts were in maintenance. Set again what you need. The alarm stays for a day, or \
         for as long as a VM or service has the alarm `service-state-lost`."
    ServiceStateLost "service-state-lost" "A VM or service is not started, because its state was lost"
        ["belay enable SERVICE", "belay disable SERVICE"]
        "The cluster has [lost its state](how-to/disaster-recovery.md#when-no-host-can-read-its-store), so Belay does not know whether you had \
         disabled this VM or service. For a VM, check that its definition names the newest images of its disks. Then enable or \
         disable it."
    HostLostState "host-lost-state" "This host lost its copy of the cluster's state" []
        "The host's store was damaged. The host does not count towards quorum until it has [fetched the \
         state](how-to/disaster-recovery.md#a-damaged-store) from the other hosts. Start the absent hosts that the alarm names."
    TooFewDaemons "too-few-daemons" "belayd is running on too few hosts" ["HOST: systemctl start belayd"]
        "Corosync has quorum, but the hosts on which `belayd` is running have no majority, so Belay cannot start or recover VMs. \
         Start `belayd` on the hosts that the alarm names. If they will never return, [rebuild the cluster without \
         them](how-to/disaster-recovery.md#recover-from-a-permanent-loss-of-quorum)."
    HostLeftOut "host-left-out" "A host's version of Belay cannot take part in the cluster" []
        "The host has [an older version of Belay](how-to/install.md#downgrade), which does not know the protocol that the cluster uses. \
         Its VMs keep running, but Belay cannot monitor, stop or move them. Install the version that the other hosts have."
    StoreTooNew "store-too-new" "This host cannot read its store" []
        "[A newer version of Belay](how-to/install.md#downgrade) wrote the store, so this host takes no part in the cluster. Install the \
         version that the alarm names."
    HostNeedsUpgrade "host-needs-upgrade" "A host's version of Belay is too old for a rolling upgrade" []
        "VMs keep running, but Belay starts no VM and fences no host until you upgrade the hosts that the alarm names, and \
         start `belayd` there. The steps are in `UPGRADING.md`, beside the changelog."
    HostIsOlder "host-is-older" "A host has an older version of Belay" []
        "The cluster works, but the features of the newer version stay disabled until you [upgrade](guide/maintenance.md#upgrade-belay) the hosts that the \
         alarm names."
}
Configuration {
    ClusterDisarmed "cluster-disarmed" "The cluster is disarmed" ["belay arm"]
        "An administrator has [suspended fencing and failover](guide/maintenance.md#suspend-fencing-failover-or-starts) with `belay disarm`, \
         for example to work on the network. Lost hosts are not fenced, and their VMs do not fail over, until the time expires or \
         you run `belay arm`. VMs that crash on an online host are still recovered."
    ServicesLocked "services-locked" "The services are locked" ["belay unlock"]
        "An administrator has run `belay lock`, so Belay does not start stopped VMs or services, including those of a failed host. A \
         VM that crashes is still restarted on the same host. Run `belay unlock` when the work that needed the lock is done."
    ConfigEdited "config-edited" "An edit of cluster.conf has not been applied"
        ["HOST: belay config diff", "HOST: belay config apply", "HOST: belay config revert"]
        "`cluster.conf` on this host differs from the active configuration, and the edit has no effect yet. Review it, and then \
         [apply or revert it](guide/maintenance.md#change-the-configuration)."
    ConfigRefused "config-refused" "The cluster.conf of this host cannot be used" ["HOST: belay config apply"]
        "Belay has refused the edited file, usually because of an error, and the cluster keeps its active configuration. The alarm \
         gives the reason, and `belay check` lists all errors. Correct the file, and then apply it."
    ConfigNotWritten "config-not-written" "A host cannot write the active configuration to a file" []
        "The host still uses the active configuration. Free some space for the file that the alarm names, or make the file writable. \
         Belay retries automatically."
    CorosyncConfDiffers "corosync-conf-differs" "corosync.conf differs from cluster.conf" ["belay config corosync"]
        "The host has a [hand-written `corosync.conf`](reference/cluster-conf.md#a-hand-written-corosyncconf), which Belay does not update. \
         The alarm lists the differences. Correct the file, or let Belay generate it from now on."
    CorosyncConfOutdated "corosync-conf-outdated" "corosync.conf on a host is not up to date" []
        "Belay could not write the new [`corosync.conf`](reference/cluster-conf.md#corosyncconf) on that host, for the reason that the alarm \
         gives. Fix that before you reboot any host, because the other hosts may already have written the new file."
    CorosyncConfNotUsed "corosync-conf-not-used" "Corosync has not loaded the new corosync.conf" []
        "The alarm gives corosync's reason. Some changes, such as a new IP address of a host, require a restart of corosync. In that \
         case, run `systemctl restart corosync` on all hosts at the same time. The VMs keep running. With GFS2 or \
         `lvmlockd`, [shut the cluster down instead](how-to/san.md#gfs2-and-shared-volume-groups)."
    AuthkeyMissing "authkey-missing" "Cluster traffic is not encrypted, because the hosts have no key" ["corosync-keygen"]
        "Create a key on one host, and copy `/etc/corosync/authkey` to the others with `scp -p`. Belay turns encryption on once all \
         hosts are online and have the same key. Do this before you upgrade corosync beyond 3.1.10, because later versions [may \
         refuse to run without a key](reference/security.md#corosync-without-encryption)."
    AuthkeyDiffers "authkey-differs" "The hosts have different corosync keys" []
        "Copy the `/etc/corosync/authkey` that most hosts have to the other hosts with `scp -p`. If the cluster's \
         traffic is already encrypted, do not restart corosync on those hosts before you have done so, because they \
         could not rejoin. Otherwise, encryption stays off until the keys match."
    PatchPaused "patch-paused" "A rolling update (belay patch) has paused"
        ["belay patch --resume", "belay patch --skip", "belay patch --abort"]
        "Belay updates no further host until you decide. Correct the cause that the alarm names, and then [resume the run, skip the \
         host, or abort](reference/rolling-updates.md#if-the-run-pauses)."
    RenewalFailed "renewal-failed" "The rotation of keys and certificates did not finish" ["belay renew"]
        "The old corosync key and certificates may still be valid. Correct the cause that the alarm names, and [repeat `belay \
         renew`](how-to/hosts.md#remove-a-compromised-host-and-rotate-the-keys) before you reboot any host."
    RemovedHostRuns "removed-host-runs" "Corosync is still running on a removed host" ["HOST: systemctl disable --now belayd corosync"]
        "The host was removed from `cluster.conf`, but is still in the corosync ring. Stop and disable `belayd` and corosync on it. \
         The alarm identifies the host by its `nodeid`, because the cluster no longer knows its name."
}
}
