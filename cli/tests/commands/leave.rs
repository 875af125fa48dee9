//! `belay leave` with a real libvirt, on a host that was removed while it was away.

use crate::hosts::CONF;
use crate::setup::Host;
use std::fs;

const QEMU_CONF: &str = "user = \"root\"\ngroup = \"root\"\nsecurity_driver = \"none\"\nnamespaces = []\n\
    cgroup_controllers = []\nstdio_handler = \"file\"\n";

/// Starts a libvirtd with directories of its own. web1 is in `cluster.conf`, and only its UUID marks `renamed` as protected.
const SET_UP: &str = r#"
cd "$HOST"
for folder in /run /var/lib /var/log /var/cache; do mount -t tmpfs none $folder; done
libvirtd 2>libvirtd.log &
daemon=$!
trap 'virsh destroy web1 >/dev/null 2>&1 || true; kill $daemon; wait' EXIT
until virsh version >/dev/null 2>&1; do kill -0 $daemon; sleep 0.2; done
for vm in web1 renamed template; do
    qemu-img create -q -f qcow2 $vm.qcow2 1M
    echo "<domain type='qemu'><name>$vm</name><memory unit='MiB'>16</memory><os><type>hvm</type></os><devices>
        <disk type='file'><driver type='qcow2'/><source file='$HOST/$vm.qcow2'/><target dev='vda'/></disk>
        </devices></domain>" | virsh -q define /dev/stdin
done
mkdir -p state/vms
touch "state/vms/uuid=$(virsh -q domuuid renamed)"
virsh -q 'snapshot-create-as web1 --name "before patch"; autostart web1; start web1 --paused; checkpoint-create-as web1 night'
"#;

#[test]
#[ignore = "needs root, libvirtd and QEMU"]
fn a_host_that_leaves_undefines_the_vms_of_the_cluster_and_loses_nothing() {
    let host = Host::new("node1");
    fs::write(host.path("bin/systemctl"), "#!/bin/sh\n").unwrap();
    host.put("cluster/cluster.conf", CONF);
    host.put("libvirt/qemu.conf", QEMU_CONF);
    host.put("libvirt/libvirtd.conf", "auth_unix_rw = \"none\"\nauth_unix_ro = \"none\"\n");
    let said = host.run(&format!(
        "{SET_UP}
        belay leave --yes || virsh -q managedsave web1
        belay leave --yes || virsh -q managedsave-remove web1
        belay leave --yes
        echo defined: $(virsh list --all --name)"
    ));
    assert!(said.status == 0 && said.out.ends_with("defined: template\n"), "{said}");
    assert!(said.err.contains("virsh destroy web1") && said.err.contains("virsh managedsave-remove web1"), "{said}");
    assert!(said.out.contains("stay on this host: template\n"), "{said}");
    assert_eq!(fs::read_dir(host.path("etc/libvirt/qemu/autostart")).unwrap().count(), 0);
    for (file, name) in
        [("web1", "web1"), ("renamed", "renamed"), ("web1.snapshot1", "before patch"), ("web1.checkpoint1", "night")]
    {
        let copy = fs::read_to_string(host.path(&format!("state.left/domains/{file}.xml"))).unwrap();
        assert!(copy.contains(&format!("<name>{name}</name>")), "{copy}");
    }
}
