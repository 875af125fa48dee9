/** The measured load of hosts and VMs. `belay load` runs only while a page that shows it is visible. */

import { useEffect, useState } from "preact/hooks";
import type { Cluster } from "./cluster";
import { cockpit } from "./cockpit";
import type { Member, Service } from "./interface";
import { bare, isTree } from "./kinds";

export interface VmLoad {
  /** Of one CPU. */
  cpu_percent: number | null;
  used_mib: number | null;
}

export interface HostLoad extends VmLoad {
  host: string;
  error: string | null;
  memory_mib: number | null;
  vms: Record<string, VmLoad>;
}

/** The latest measurement of each host, by its name. */
export type Loads = ReadonlyMap<string, HostLoad>;

const NONE: Loads = new Map();
/** Many hosts answer within a short time, and one drawing is enough for them. */
const GROUP_MS = 500;
const RESTART_MS = 5000;

/** Whether the user can see the page. Cockpit keeps it loaded while it shows another one. */
function useVisible(): boolean {
  const [visible, setVisible] = useState(!cockpit.hidden);
  useEffect(() => {
    const note = () => setVisible(!cockpit.hidden);
    cockpit.addEventListener("visibilitychange", note);
    return () => cockpit.removeEventListener("visibilitychange", note);
  }, []);
  return visible;
}

export function useLoads(cluster: Cluster): Loads {
  const [loads, setLoads] = useState(NONE);
  const [attempt, setAttempt] = useState(0);
  const measures = useVisible() && cluster.mayConfigure && !cluster.away;
  useEffect(() => {
    if (!measures) return;
    const latest = new Map<string, HostLoad>();
    let [rest, isCurrent] = ["", true];
    let timer: ReturnType<typeof setTimeout> | undefined;
    const draw = () => {
      timer = undefined;
      setLoads(new Map(latest));
    };
    const process = cockpit.spawn(["belay", "--json", "load", "--follow"], { superuser: "try", err: "ignore" });
    process.stream((text) => {
      const lines = (rest + text).split("\n");
      rest = lines.pop()!;
      for (const load of lines.filter((line) => line.startsWith("{")).map((line) => JSON.parse(line) as HostLoad)) latest.set(load.host, load);
      timer ??= setTimeout(draw, GROUP_MS);
    });
    const restart = () => {
      if (!isCurrent) return;
      clearTimeout(timer);
      timer = setTimeout(() => setAttempt(attempt + 1), RESTART_MS);
    };
    process.then(restart, restart);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
      process.close("cancelled");
      setLoads(NONE);
    };
  }, [measures, attempt]);
  return loads;
}

export const loadOn = (loads: Loads, host: Member | undefined) => (host?.online ? loads.get(host.name) : undefined);

export function loadOf(loads: Loads, { name }: Service, host: Member | undefined): VmLoad | undefined {
  const vms = loadOn(loads, host)?.vms;
  // A VM may be called "constructor".
  return vms && !isTree(name) && Object.hasOwn(vms, bare(name)) ? vms[bare(name)] : undefined;
}
