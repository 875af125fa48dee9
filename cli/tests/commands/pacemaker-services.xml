<cib crm_feature_set="3.16.2" validate-with="pacemaker-3.9" epoch="7" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config/>
    <nodes>
      <node id="1" uname="node1"/>
      <node id="2" uname="node2"/>
      <node id="3" uname="node3"/>
    </nodes>
    <resources>
      <primitive id="pdu" class="stonith" type="fence_apc">
        <instance_attributes id="pdu-p">
          <nvpair id="pdu-p-ip" name="ip" value="192.0.2.8"/>
          <nvpair id="pdu-p-pcmk_host_map" name="pcmk_host_map" value="node1:1;node2:2;node3:3"/>
        </instance_attributes>
      </primitive>
      <clone id="r0-clone">
        <meta_attributes id="r0-clone-m">
          <nvpair id="r0-clone-m-promotable" name="promotable" value="true"/>
          <nvpair id="r0-clone-m-promoted-max" name="promoted-max" value="1"/>
          <nvpair id="r0-clone-m-notify" name="notify" value="true"/>
        </meta_attributes>
        <primitive id="r0" class="ocf" provider="linbit" type="drbd">
          <instance_attributes id="r0-p">
            <nvpair id="r0-p-drbd_resource" name="drbd_resource" value="images"/>
          </instance_attributes>
          <operations>
            <op id="r0-op0" name="promote" interval="0s" timeout="90s"/>
            <op id="r0-op1" name="monitor" interval="29s" role="Promoted"/>
            <op id="r0-op2" name="monitor" interval="31s" role="Unpromoted"/>
          </operations>
        </primitive>
      </clone>
      <group id="nfs">
        <meta_attributes id="nfs-m">
          <nvpair id="nfs-m-migration-threshold" name="migration-threshold" value="3"/>
        </meta_attributes>
        <primitive id="nfs-lvm" class="ocf" provider="heartbeat" type="LVM-activate">
          <instance_attributes id="nfs-lvm-p">
            <nvpair id="nfs-lvm-p-vgname" name="vgname" value="images"/>
            <nvpair id="nfs-lvm-p-vg_access_mode" name="vg_access_mode" value="system_id"/>
          </instance_attributes>
        </primitive>
        <primitive id="nfs-fs" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="nfs-fs-p">
            <nvpair id="nfs-fs-p-device" name="device" value="-L images"/>
            <nvpair id="nfs-fs-p-directory" name="directory" value="/srv/images"/>
            <nvpair id="nfs-fs-p-fstype" name="fstype" value="xfs"/>
          </instance_attributes>
          <operations>
            <op id="nfs-fs-op0" name="stop" interval="0s" timeout="60s"/>
            <op id="nfs-fs-op1" name="monitor" interval="20s" timeout="40s"/>
            <op id="nfs-fs-op2" name="monitor" interval="61s">
              <instance_attributes id="deep">
                <nvpair id="deep-OCF_CHECK_LEVEL" name="OCF_CHECK_LEVEL" value="20"/>
              </instance_attributes>
            </op>
          </operations>
        </primitive>
        <primitive id="nfs-export" class="ocf" provider="heartbeat" type="exportfs">
          <instance_attributes id="nfs-export-p">
            <nvpair id="nfs-export-p-directory" name="directory" value="/srv/images"/>
            <nvpair id="nfs-export-p-clientspec" name="clientspec" value="192.0.2.0/24"/>
            <nvpair id="nfs-export-p-fsid" name="fsid" value="1"/>
          </instance_attributes>
        </primitive>
        <primitive id="nfs-ip" class="ocf" provider="heartbeat" type="IPaddr2">
          <instance_attributes id="nfs-ip-p">
            <nvpair id="nfs-ip-p-ip" name="ip" value="192.0.2.50"/>
            <nvpair id="nfs-ip-p-cidr_netmask" name="cidr_netmask" value="255.255.255.0"/>
            <nvpair id="nfs-ip-p-nic" name="nic" value="br0"/>
            <nvpair id="nfs-ip-p-iflabel" name="iflabel" value="nfs"/>
          </instance_attributes>
        </primitive>
      </group>
      <primitive id="website" class="systemd" type="nginx"/>
      <primitive id="web-ip" class="ocf" provider="heartbeat" type="IPaddr2">
        <instance_attributes id="web-ip-p">
          <nvpair id="web-ip-p-ip" name="ip" value="192.0.2.51"/>
        </instance_attributes>
      </primitive>
      <primitive id="web-files" class="ocf" provider="heartbeat" type="Filesystem">
        <instance_attributes id="web-files-p">
          <nvpair id="web-files-p-device" name="device" value="192.0.2.50:/srv/images/www"/>
          <nvpair id="web-files-p-directory" name="directory" value="/var/www"/>
          <nvpair id="web-files-p-fstype" name="fstype" value="nfs"/>
          <nvpair id="web-files-p-force_unmount" name="force_unmount" value="false"/>
        </instance_attributes>
      </primitive>
      <primitive id="backup" class="lsb" type="backup">
        <meta_attributes id="backup-m">
          <nvpair id="backup-m-target-role" name="target-role" value="Stopped"/>
        </meta_attributes>
      </primitive>
      <group id="cache">
        <primitive id="cache-lvm" class="ocf" provider="heartbeat" type="LVM-activate">
          <instance_attributes id="cache-lvm-p">
            <nvpair id="cache-lvm-p-vgname" name="vgname" value="cache"/>
            <nvpair id="cache-lvm-p-vg_access_mode" name="vg_access_mode" value="tagging"/>
          </instance_attributes>
        </primitive>
        <primitive id="cache-fs" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="cache-fs-p">
            <nvpair id="cache-fs-p-device" name="device" value="/dev/cache/all"/>
            <nvpair id="cache-fs-p-directory" name="directory" value="/srv/cache"/>
            <nvpair id="cache-fs-p-fstype" name="fstype" value="gfs2"/>
          </instance_attributes>
        </primitive>
        <primitive id="cache-redis" class="ocf" provider="heartbeat" type="redis"/>
        <primitive id="cache-warm" class="ocf" provider="local" type="warm">
          <instance_attributes id="cache-warm-p">
            <nvpair id="cache-warm-p-password" name="password" value="a &lt; b"/>
          </instance_attributes>
        </primitive>
      </group>
      <clone id="ping-clone">
        <primitive id="ping" class="ocf" provider="pacemaker" type="ping"/>
      </clone>
      <primitive id="website-vm" class="ocf" provider="heartbeat" type="VirtualDomain">
        <instance_attributes id="website-vm-p">
          <nvpair id="website-vm-p-config" name="config" value="/nowhere/website.xml"/>
        </instance_attributes>
        <meta_attributes id="website-vm-m">
          <nvpair id="website-vm-m-allow-migrate" name="allow-migrate" value="true"/>
        </meta_attributes>
      </primitive>
      <primitive id="local-vm" class="ocf" provider="heartbeat" type="VirtualDomain">
        <instance_attributes id="local-vm-p">
          <nvpair id="local-vm-p-config" name="config" value="/nowhere/local.xml"/>
        </instance_attributes>
        <meta_attributes id="local-vm-m">
          <nvpair id="local-vm-m-allow-migrate" name="allow-migrate" value="true"/>
        </meta_attributes>
      </primitive>
      <primitive id="local-fs" class="ocf" provider="heartbeat" type="Filesystem">
        <instance_attributes id="local-fs-p">
          <nvpair id="local-fs-p-device" name="device" value="/dev/sdc1"/>
          <nvpair id="local-fs-p-directory" name="directory" value="/srv/local"/>
          <nvpair id="local-fs-p-fstype" name="fstype" value="ext4"/>
        </instance_attributes>
      </primitive>
    </resources>
    <constraints>
      <rsc_location id="nfs-on-node1" rsc="nfs" node="node1" score="100"/>
      <rsc_location id="r0-not-on-node3" rsc="r0-clone" node="node3" score="-INFINITY"/>
      <rsc_colocation id="nfs-with-r0" rsc="nfs" with-rsc="r0-clone" with-rsc-role="Promoted" score="INFINITY"/>
      <rsc_order id="nfs-after-r0" first="r0-clone" first-action="promote" then="nfs" then-action="start"/>
      <rsc_colocation id="website-with-ip" rsc="website" with-rsc="web-ip" score="INFINITY"/>
      <rsc_colocation id="files-with-website" rsc="web-files" with-rsc="website" score="INFINITY"/>
      <rsc_order id="website-after-files" first="web-files" then="website"/>
      <rsc_order id="files-after-nfs" first="nfs" then="web-files"/>
      <rsc_order id="vm-after-nfs" first="nfs" then="website-vm"/>
      <rsc_colocation id="backup-apart" rsc="backup" with-rsc="website" score="-100"/>
      <rsc_colocation id="vm-with-fs" rsc="local-vm" with-rsc="local-fs" score="INFINITY"/>
    </constraints>
  </configuration>
</cib>
