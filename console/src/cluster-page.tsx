/** Whether all is well: alarms, hosts, services and VMs on one page. */

import { useMemo, useState } from "preact/hooks";
import { type Action, ActionDialog } from "./action";
import { AlarmList } from "./alarms";
import type { Cluster } from "./cluster";
import { HostTable } from "./hosts";
import { isTree } from "./kinds";
import { useSizes } from "./listed";
import { useLoads } from "./load";
import { PatchCard, presentPatch } from "./patch";
import { Card } from "./patternfly";
import { ServiceTable } from "./services";
import type { Survival } from "./simulation";
import { UnmanagedTable, unmanagedIn } from "./unmanaged";
import { count } from "./words";

export function ClusterPage({ cluster, survival }: { cluster: Cluster; survival: Survival | undefined }) {
  const [action, act] = useState<Action>();
  const { services } = cluster.status!;
  const trees = useMemo(() => services.filter(({ name }) => isTree(name)), [services]);
  const vms = useMemo(() => services.filter(({ name }) => !isTree(name)), [services]);
  const patch = presentPatch(cluster.status!);
  const unmanaged = unmanagedIn(cluster.status!);
  const [loads, sizes] = [useLoads(cluster), useSizes(cluster)];
  return (
    <div class="stack">
      <AlarmList cluster={cluster} act={act} />
      {patch && <PatchCard cluster={cluster} patch={patch} act={act} />}
      <div class="columns">
        <HostTable cluster={cluster} loads={loads} act={act} />
        <div class="stack">
          {trees.length > 0 && <ServiceTable cluster={cluster} kind="service" services={trees} survival={survival} act={act} />}
          <ServiceTable cluster={cluster} kind="VM" services={vms} measured={{ loads, sizes }} survival={survival} act={act} />
          {unmanaged.length > 0 && (
            <Card title={`${count(unmanaged.length, "VM")} that Belay does not protect`}>
              <UnmanagedTable cluster={cluster} vms={unmanaged} act={act} />
            </Card>
          )}
        </div>
      </div>
      {action && <ActionDialog key={action.title} cluster={cluster} action={action} onClose={() => act(undefined)} />}
    </div>
  );
}
