//! What administrators do to a VM with libvirt's tools: one line for each case.
//!
//! A line is a shell command. `$VM` is the domain, `$FILE` and `$MAC` are prefixes for its files and its addresses, and
//! `$SCOPE` stands for `--live`, `--config` or both. Several lines are played on one pair of VMs, unless they are in
//! [`STORAGE`], so each has to work after any others.

/// When libvirt accepts a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// With each `$SCOPE`.
    Scope,
    /// Whether or not the VM is running.
    Nothing,
    Running,
    Stopped,
}
use Needs::{Nothing, Running, Scope, Stopped};

pub(super) type Line = (Needs, &'static str);

#[rustfmt::skip]
pub(super) const SETTINGS: &[Line] = &[
    (Scope, "image $FILE.new && virsh attach-disk $VM $FILE.new vdb --subdriver qcow2 $SCOPE"),
    (Scope, "virsh attach-interface $VM bridge br0 --model virtio --mac $MAC:02 $SCOPE"),
    (Scope, "virsh attach-device $VM <(echo '<input type=\"keyboard\" bus=\"usb\"/>') $SCOPE"),
    (Scope, "virsh detach-disk $VM sdx $SCOPE"),
    (Scope, "virsh detach-device $VM <(virsh dumpxml $VM --xpath '//disk[target/@dev=\"sdy\"]') $SCOPE"),
    (Scope, "virsh detach-device-alias $VM ua-tablet $SCOPE"),
    (Scope, "virsh change-media $VM sdb /srv/vm/tools.iso --update $SCOPE"),
    (Scope, "virsh change-media $VM sdc --eject --force $SCOPE"),
    (Scope, "virsh update-device $VM <(echo '<graphics type=\"vnc\" autoport=\"yes\" listen=\"127.0.0.1\" passwd=\"new\"/>') $SCOPE"),
    (Scope, "virsh blkdeviotune $VM vda --total-iops-sec 900 $SCOPE"),
    (Scope, "virsh domiftune $VM $MAC:01 --inbound 0 --outbound 0 $SCOPE"),
    (Scope, "virsh desc $VM --title shop $SCOPE"),
    (Scope, "virsh metadata $VM https://example.org/app --key app --set '<owner>sales</owner>' $SCOPE"),
    (Scope, "virsh setmem $VM 48M $SCOPE"),
    (Scope, "virsh setvcpus $VM 2 $SCOPE"),
    (Scope, "virsh iothreadadd $VM 3 $SCOPE"),
    (Nothing, "virsh iothreaddel $VM 2 --config"),
    (Scope, "virsh iothreadpin $VM 1 0 $SCOPE"),
    (Scope, "virsh vcpupin $VM 0 0-1 $SCOPE"),
    (Scope, "virsh emulatorpin $VM 0-1 $SCOPE"),
    (Scope, "virsh perf $VM --disable page_faults $SCOPE"),
    (Scope, "virsh set-lifecycle-action $VM crash restart $SCOPE"),
    (Nothing, "virsh setmaxmem $VM 96M --config"),
    (Nothing, "virsh setvcpus $VM 4 --maximum --config"),
    (Nothing, "virsh setvcpu $VM 2 --enable --config"),
    (Nothing, "virsh detach-interface $VM bridge --mac $MAC:03 --config"),
    (Nothing, "virsh domif-setlink $VM $MAC:01 down --config"),
    (Nothing, "virsh iothreadset $VM 1 --thread-pool-max 8 --config"),
    (Nothing, "virsh blkiotune $VM --device-weights /dev/null,0 --config"),
    (Nothing, "virsh memtune $VM --soft-limit -1 --config"),
    (Nothing, "virsh numatune $VM --mode preferred --nodeset 0 --config"),
    (Nothing, "EDITOR='sed -i s/offset=.utc./offset=\\\"localtime\\\"/' virsh edit $VM"),
    (Nothing, "virsh dumpxml $VM --inactive --security-info | sed 's|<on_poweroff>|<description>a</description>&|' >$FILE.xml && virsh define $FILE.xml"),
    (Nothing, "virt-xml $VM --edit target=vda --disk cache=writethrough"),
    (Nothing, "virt-xml $VM --add-device --sound model=ac97"),
    (Nothing, "virt-xml $VM --remove-device --rng all"),
    (Nothing, "virsh dumpxml $VM --inactive --security-info | sed 's|<on_reboot>|<memoryBacking><nosharepages/></memoryBacking>&|' >$FILE.xml && ansible_define $FILE.xml"),
    (Running, "ansible_virt \"name=$VM state=paused\" && ansible_virt \"name=$VM state=running\""),
    (Running, "virsh domif-setlink $VM $MAC:01 down"),
    (Running, "virsh iothreadset $VM 1 --poll-max-ns 1000 --live"),
    (Running, "virt-xml $VM --add-device --network bridge=br0,mac=$MAC:04 --update"),
    (Running, "virsh suspend $VM && virsh resume $VM"),
    (Running, "virsh inject-nmi $VM && virsh send-key $VM KEY_A"),
    (Running, "virsh dump $VM $FILE.core --memory-only && rm $FILE.core"),
    (Running, "virsh migrate-setspeed $VM 900 && virsh migrate-setmaxdowntime $VM 400"),
    (Running, "virsh domblkthreshold $VM vda 1G && virsh domdirtyrate-calc $VM --seconds 1"),
    (Running, "virsh blockresize $VM vda 80M"),
];

#[rustfmt::skip]
pub(super) const STORAGE: &[Line] = &[
    (Nothing, "virsh snapshot-create-as $VM s1"),
    (Nothing, "virsh snapshot-create-as $VM s1 --disk-only"),
    (Nothing, "virsh snapshot-create $VM <(echo '<domainsnapshot><name>s1</name></domainsnapshot>') --disk-only --no-metadata"),
    (Nothing, "virsh snapshot-create-as $VM s1 && virsh snapshot-create-as $VM s2 && virsh snapshot-delete $VM s1"),
    (Nothing, "virsh snapshot-create-as $VM s1 old && virsh snapshot-create-as $VM s2 && virsh snapshot-current $VM s1 && EDITOR='sed -i s/old/new/' virsh snapshot-edit $VM s1"),
    (Nothing, "virsh snapshot-create-as $VM s1 && virsh setmaxmem $VM 96M --config && virsh snapshot-revert $VM s1"),
    (Running, "virsh snapshot-create-as $VM s1 --disk-only --no-metadata && virsh blockcommit $VM vda --active --pivot --delete"),
    (Running, "for s in s1 s2; do virsh snapshot-create-as $VM $s --disk-only --no-metadata; done && virsh blockcommit $VM vda --top /srv/vm/$VM.s1 --wait"),
    (Running, "virsh snapshot-create-as $VM s1 --disk-only --no-metadata && virsh blockpull $VM vda --wait && rm /srv/vm/$VM.qcow2"),
    (Running, "virsh blockcopy $VM vda $FILE.copy --transient-job --wait --pivot && rm /srv/vm/$VM.qcow2"),
    (Running, "virsh blockcopy $VM vda $FILE.copy --transient-job --wait && virsh blockjob $VM vda --abort"),
    (Running, "virsh checkpoint-create-as $VM c1 && virsh checkpoint-create $VM <(echo '<domaincheckpoint><name>c2</name></domaincheckpoint>')"),
    (Running, "virsh checkpoint-create-as $VM c1 old && virsh checkpoint-create-as $VM c2 && virsh checkpoint-delete $VM c2 && EDITOR='sed -i s/old/new/' virsh checkpoint-edit $VM c1"),
    (Running, "virsh backup-begin $VM && while virsh domjobinfo $VM | grep -q Backup; do sleep 0.2; done"),
    (Running, "echo \"<domainbackup mode='pull'><server transport='unix' socket='/run/$VM.nbd'/></domainbackup>\" >$FILE.xml && virsh backup-begin $VM $FILE.xml && virsh domjobabort $VM"),
    (Running, "for level in full inc; do virtnbdbackup -d $VM -l $level -i vda -o $FILE.backup; done"),
    (Running, "cp /srv/vm/tools.iso $FILE.iso && virsh change-media $VM sdb $FILE.iso --live && sleep 2 && rm $FILE.iso"),
    (Running, "attach_encrypted qcow2 && virsh snapshot-create-as $VM s1 --disk-only"),
    (Running, "attach_encrypted raw && virsh snapshot-create-as $VM s1 --disk-only"),
    (Stopped, "cp /srv/vm/$VM.qcow2 $FILE.moved && virt-xml $VM --edit target=vda --disk path=$FILE.moved && rm /srv/vm/$VM.qcow2"),
    (Stopped, "clone && virsh undefine $VM-clone"),
];

/// Shell functions for the lines. `create CHIPSET [SED]` defines `$VM` as a copy of the template.
pub(super) const FUNCTIONS: &str = r#"
NUMBER=0000${VM//[^0-9]/}; MAC=52:54:00:${NUMBER: -4:2}:${NUMBER: -2}
image() { qemu-img create -q -f qcow2 "$1" 1M; }
ansible_virt() { LC_ALL=C.UTF-8 ansible localhost -m community.libvirt.virt -a "$1" </dev/null 2>&1 | cat; }
ansible_define() { ansible_virt "{\"command\": \"define\", \"xml\": \"{{ lookup('file', '$1') }}\"}"; }
# virt-clone refreshes the pool, which fails if a case that runs in parallel clones a disk or deletes a file meanwhile.
clone() {
    local output
    until output=$(virt-clone --original $VM --name $VM-clone --auto-clone 2>&1); do
        sleep 0.5
        [[ $output != *'has asynchronous jobs running'* ]] || continue
        [[ $output =~ /srv/vm/vm[^\']*\':\ No\ such\ file && ${BASH_REMATCH[0]} != */$VM* ]] || { echo "$output" >&2; return 1; }
    done
}
create() {
    cp /srv/vm/template.qcow2 /srv/vm/$VM.qcow2 && image /srv/vm/$VM-x.qcow2 && image /srv/vm/$VM-y.qcow2 &&
        virsh define <(sed "/<uuid>/d; s/template/$VM/g; s/52:54:00:aa:00/$MAC/; ${2:-}" /srv/vm/$1.xml)
}
attach_encrypted() {
    cp /srv/vm/encrypted.$1 $FILE-luks.$1 &&
        virsh attach-device $VM <(sed "s|FILE|$FILE-luks.$1|; s|FORMAT|$1|" /srv/vm/encrypted.disk) --live --config
}"#;

/// The commands that change something, but are in no line, with the reason.
#[rustfmt::skip]
pub(super) const NOT_PLAYED: &[(&str, &str)] = &[
    ("they differ on purpose, as docs/reference/definitions.md says", "autostart create destroy domrename start undefine"),
    ("other suites play them", "migrate migrate-compcache migrate-postcopy managedsave reboot reset restore save shutdown"),
    ("they change a saved state, which only libvirt on that host uses",
        "managedsave-define managedsave-edit managedsave-remove save-image-define save-image-edit"),
    ("they change only the guest, through its agent",
        "domfsfreeze domfsthaw domfstrim dompmsuspend dompmwakeup guest-agent-timeout guestvcpus qemu-agent-command \
         set-user-password set-user-sshkeys"),
    ("the lab lacks the hardware, the control groups or the guest's driver",
        "domdisplay-reload domsetlaunchsecstate schedinfo update-memory-device"),
    ("Debian 12's libvirt lacks them", "domthrottlegroupdel domthrottlegroupset"),
    ("they bypass libvirt, or are not for QEMU",
        "dom-fd-associate lxc-enter-namespace qemu-attach qemu-monitor-command send-process-signal"),
];

pub(super) const READ_ONLY: &str = "backup-dumpxml checkpoint-dumpxml checkpoint-info checkpoint-list checkpoint-parent console \
    cpu-stats domdisplay domfsinfo domhostname domid domjobinfo domlaunchsecinfo domname domthrottlegroupinfo \
    domthrottlegrouplist domuuid domxml-from-native domxml-to-native dumpxml get-user-sshkeys guestinfo iothreadinfo \
    managedsave-dumpxml migrate-getmaxdowntime migrate-getspeed qemu-monitor-event save-image-dumpxml screenshot \
    snapshot-dumpxml snapshot-info snapshot-list snapshot-parent ttyconsole vcpucount vcpuinfo vncdisplay";
