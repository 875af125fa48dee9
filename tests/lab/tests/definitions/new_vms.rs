//! VMs as administrators create them.

use super::{Vm, hosts, lacks, said, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::expect;

pub(super) fn virt_install(cluster: &Cluster) -> Result<()> {
    let [first, ..] = hosts(cluster)?;
    first
        .must("echo '#cloud-config' >/root/user-data && xorrisofs -quiet -o /var/tmp/installer.iso /root/user-data")?;
    let ways = [
        (3, "seeded1", "--import --cloud-init user-data=/root/user-data"),
        (4, "installed1", "--cdrom /var/tmp/installer.iso"),
    ];
    for (number, name, way) in ways {
        let vm = Vm::hand_written(cluster, name, number)?;
        first.must(&format!(
            "virt-install --name {name} --memory 64 --osinfo detect=off,name=generic --virt-type qemu {way} --noautoconsole \
             --graphics none --controller usb,model=none --memballoon virtio --disk /srv/vm/{name}.qcow2,bus=virtio \
             --serial file,path=/srv/vm/{name}.serial --xml ./devices/serial/source/@append=on \
             --network bridge=br0,model=virtio,mac=$(xmllint --xpath 'string(//mac/@address)' /srv/vm/{name}.xml)"
        ))?;
        first.must(&format!("belay vm add {name} --yes"))?;
        vm.serves()?;
        shows(first, &format!("virsh domblklist {name}"), ".iso")?;
        expect::crashes(&[name]);
        // In its first run, a reboot ends QEMU.
        let host =
            vm.boots_after_command(first, &format!("virsh send-key {name} KEY_LEFTCTRL KEY_LEFTALT KEY_DELETE"))?;
        lacks(host, &format!("virsh domblklist {name}; belay vm show {name}"), ".iso")?;
        lacks(host, &format!("belay why vm:{name}"), "another definition")?;
        vm.remove(host)?;
    }
    Ok(())
}

pub(super) fn keep_choices(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::hand_written(cluster, "open1", 5)?);
    let interface = r#"<interface type="bridge"><source bridge="br0"/><model type="e1000"/></interface>"#;
    first.must(&format!("sed -i '/<uuid>/d; s|</devices>|{interface}&|' /srv/vm/open1.xml"))?;
    first.must("belay vm add open1 path=/srv/vm autostart=0 --yes && belay enable vm:open1 --to h1")?;
    let machine = |host| said(host, "virsh dumpxml open1 | grep -E '<uuid|<mac |machine=|<address '");
    let before = machine(vm.serves()?)?;
    let after = machine(vm.boots_after_command(first, "belay relocate vm:open1 --to h2")?)?;
    ensure!(before.contains("<uuid>") && after == before, "it was {before}, and is {after}");
    lacks(first, "belay status", "belay vm adopt")?;

    second.must("virsh setmaxmem open1 64M --config")?;
    shows(first, "belay vm show open1", "65536")?;
    expect::crashes(&["open1"]);
    shows(vm.boots_after_command(second, "virsh destroy open1")?, "virsh dominfo open1", "Max memory: 65536")?;
    let host = vm.boots_after_command(first, "belay relocate vm:open1 --to h3")?;
    shows(host, "virsh dominfo open1", "Max memory: 65536")?;
    ensure!(machine(host)? == before, "it was {before}, and is {}", machine(host)?);
    lacks(first, "belay status", "belay vm adopt")?;
    vm.remove(first)
}

pub(super) fn get_networks_and_pools(cluster: &Cluster) -> Result<()> {
    let ([first, second, third], vm) = (hosts(cluster)?, Vm::new(cluster, "pooled1", 6)?);
    for host in cluster.lab.hosts() {
        host.must(
            r#"echo '<network><name>lan</name><forward mode="bridge"/><bridge name="br0"/></network>' >/root/lan.xml &&
            mkdir -p /srv/vm/pool && virsh 'net-define /root/lan.xml; net-start lan; pool-define-as vms dir --target /srv/vm/pool; pool-start vms'"#,
        )?;
    }
    first.must(
        r#"cd /srv/vm && mv pooled1.qcow2 pool/ && virsh pool-refresh vms && sed -i "s/disk type='file'/disk type='volume'/
        s|source file='/srv/vm/|source pool='vms' volume='|; s/type='bridge'/type='network'/; s/bridge='br0'/network='lan'/" pooled1.xml"#,
    )?;
    vm.add(first, "")?;
    let checked = said(first, "belay vm check pooled1")?;
    let wanted = ["does not start its network lan", "does not start its storage pool vms", "two hosts or more"];
    ensure!(wanted.iter().all(|text| checked.contains(text)) && !checked.contains("no volume"), "{checked}");
    first.run("belay doctor --fix")?;
    shows(first, "virsh net-info lan", "Autostart: yes")?;
    shows(first, "virsh pool-info vms", "Autostart: yes")?;

    // As after a boot.
    for host in [second, third] {
        host.must("virsh net-destroy lan && virsh pool-destroy vms")?;
    }
    ensure!(vm.boots_after_command(first, "belay relocate vm:pooled1 --to h2")?.name == second.name, "it is elsewhere");
    cluster.watch.migrating(vm.name);
    first.must("belay migrate vm:pooled1 --to h3")?;
    ensure!(vm.serves()?.name == third.name, "it has not migrated");
    cluster.watch.migrated(vm.name);
    lacks(first, "belay status", "belay vm adopt")?;
    vm.remove(first)
}
