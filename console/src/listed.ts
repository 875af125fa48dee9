/** What the active configuration says about VMs and services. */

import { useEffect, useState } from "preact/hooks";
import type { Cluster } from "./cluster";
import { ask } from "./commands";
import { isTree } from "./kinds";

export interface Resource {
  id: string;
  /** The id of the resource that contains it. */
  parent: string | null;
  text: string;
}

/** A part of what `belay vm list` and `belay service list` print. */
export interface Listed {
  name: string;
  /** As `set` takes them. One that is not set and has no default is empty. */
  settings: Record<string, string>;
  resources?: Resource[];
  memory_mib?: number | null;
  vcpus?: number | null;
}

/** Its item of the list, or why there is none. */
export function useListed(cluster: Cluster, name: string): Listed | string {
  const [found, setFound] = useState<Listed | string>("Asking the cluster …");
  const kind = isTree(name) ? "service" : "vm";
  // A new definition changes the size, and has an event.
  const news = cluster.events.filter(({ service }) => service === name).at(-1);
  useEffect(() => {
    if (cluster.rights === "read") return setFound("Only root and members of the group belay may see this.");
    let isCurrent = true;
    ask<Listed[]>([kind, "list"], { asRoot: cluster.asRoot })
      .then((all) => all.find((one) => one.name === name && one.settings) ?? `This information is not available. To see why, run: belay ${kind} list`)
      .catch((error: Error) => error.message)
      .then((found) => isCurrent && setFound(found));
    return () => {
      isCurrent = false;
    };
  }, [name, news, cluster.status!.config_version, cluster.rights, Boolean(cluster.away)]);
  return found;
}

export type Size = Pick<Listed, "memory_mib" | "vcpus">;

/** The size of each VM, for users who may see it. */
export function useSizes(cluster: Cluster): ReadonlyMap<string, Size> {
  const [sizes, setSizes] = useState(new Map<string, Size>());
  // The page keeps only the latest events, so this also changes when that event is dropped.
  const defined = cluster.events.filter(({ name }) => name === "definition-in-force").at(-1);
  useEffect(() => {
    if (cluster.rights === "read") return;
    let isCurrent = true;
    ask<Listed[]>(["vm", "list"], { asRoot: cluster.asRoot }).then(
      (all) => isCurrent && setSizes(new Map(all.map(({ name, memory_mib = null, vcpus = null }) => [name, { memory_mib, vcpus }]))),
      // The table is of use without the sizes, and the VM's own page says what is wrong.
      () => {},
    );
    return () => {
      isCurrent = false;
    };
  }, [defined, cluster.status!.config_version, cluster.rights, Boolean(cluster.away)]);
  return sizes;
}
