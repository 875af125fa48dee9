/** Whether all is well: alarms, hosts, services and VMs on one page. */

import { useMemo, useState } from "preact/hooks";
import { type Action, ActionDialog } from "./action";
import { AlarmList } from "./alarms";
import { ChangeDialog } from "./change";
import type { Cluster } from "./cluster";
import { HostTable } from "./hosts";
import { isTree } from "./kinds";
import { ServiceTable } from "./services";
import type { Survival } from "./simulation";

export function ClusterPage({ cluster, survival }: { cluster: Cluster; survival: Survival | undefined }) {
  const [action, act] = useState<Action>();
  const { services } = cluster.status!;
  const trees = useMemo(() => services.filter(({ name }) => isTree(name)), [services]);
  const vms = useMemo(() => services.filter(({ name }) => !isTree(name)), [services]);
  return (
    <div class="stack">
      <AlarmList cluster={cluster} act={act} />
      <div class="columns">
        <HostTable cluster={cluster} act={act} />
        <div class="stack">
          {trees.length > 0 && <ServiceTable cluster={cluster} kind="service" services={trees} survival={survival} act={act} />}
          <ServiceTable cluster={cluster} kind="VM" services={vms} survival={survival} act={act} />
        </div>
      </div>
      {action?.change && <ChangeDialog change={action} onClose={() => act(undefined)} />}
      {action && !action.change && (
        <ActionDialog key={action.title} cluster={cluster} action={action} onClose={() => act(undefined)} />
      )}
    </div>
  );
}
