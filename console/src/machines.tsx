/** Links into cockpit-machines, which shows only the VMs of its own host. */

import type { ComponentChildren } from "preact";
import { cockpit } from "./cockpit";
import type { Member } from "./interface";
import { consoleOf } from "./other-consoles";
import { Button } from "./patternfly";

export function MachinesLink({ host, vm, children }: { host: Member; vm?: string; children: ComponentChildren }) {
  const path = vm === undefined ? "/machines" : `/machines#vm?name=${encodeURIComponent(vm)}&connection=system`;
  if (!host.local) {
    return (
      <a class="pf-v6-c-button pf-m-link pf-m-inline pf-m-small" href={consoleOf(host.name, path)} target="_blank" rel="noopener">
        {children}, on {host.name}
      </a>
    );
  }
  if (!cockpit.manifests?.["machines"]) return <p class="note">To create VMs and change their hardware, install cockpit-machines.</p>;
  return (
    <Button kind="link" onClick={() => cockpit.jump(path)}>
      {children}
    </Button>
  );
}

/** The host with the most memory that is not allocated to VMs. */
export function roomiest(members: Member[]): Member | undefined {
  const room = (host: Member) => (host.memory_mib ?? 0) - host.used_mib;
  return members.filter((host) => host.online && host.mode === "active").sort((one, other) => room(other) - room(one))[0];
}
