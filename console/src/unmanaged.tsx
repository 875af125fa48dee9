/** The VMs that Belay does not protect. */

import { type Action, whyNot } from "./action";
import type { Cluster } from "./cluster";
import type { Status, UnmanagedVm } from "./interface";
import { amount } from "./migration";
import { usePaged } from "./paging";
import { Button, Cell, Row, Table } from "./patternfly";
import { count } from "./words";

type Found = UnmanagedVm & { host: string };

/** Hosts report only running VMs. `defined` adds those of libvirt on this host, which may be stopped. */
export function unmanagedIn({ members }: Status, defined: string[] = []): Found[] {
  const running = members.flatMap(({ name: host, unmanaged_vms }) => (unmanaged_vms ?? []).map((vm) => ({ ...vm, host })));
  const host = members.find(({ local }) => local)?.name ?? "";
  return [...running, ...defined.filter((name) => !running.some((vm) => vm.name === name)).map((name) => ({ name, host }))];
}

export function UnmanagedTable({ cluster, vms, act }: { cluster: Cluster; vms: Found[]; act: (action: Action) => void }) {
  const [shown, more] = usePaged(vms);
  return (
    <>
      <Table label="Not protected" head={["VM", "Host", "Size", ""]}>
        {shown.map(({ name, host, size }) => {
          const protect = { title: `Protect ${name}`, words: ["vm", "add", name], change: true };
          return (
            <Row key={`${host} ${name}`}>
              <Cell label="VM">{name}</Cell>
              <Cell label="Host">{host}</Cell>
              <Cell label="Size">{size && `${amount(size.memory_mib * 2 ** 20)}, ${count(size.vcpus, "vCPU")}`}</Cell>
              <Cell label="">
                <Button label={protect.title} disabledBecause={whyNot(cluster, protect)} onClick={() => act(protect)}>
                  Protect
                </Button>
              </Cell>
            </Row>
          );
        })}
      </Table>
      {more}
    </>
  );
}
