/** What the cluster would do: its own engine runs on a copy of its state. */

import { useEffect, useRef, useState } from "preact/hooks";
import type { Cluster } from "./cluster";
import { ask } from "./commands";
import type { HistoryEvent } from "./interface";

export interface Simulation {
  steps: {
    result: {
      quorate: boolean;
      steps: { after: number; event: HistoryEvent }[];
      verdict: { code: string; reason: string } | null;
    };
  }[];
  places_before: Record<string, number | null>;
  places: Record<string, number | null>;
  without_a_place: Record<string, string>;
}

export interface Survival {
  losses: {
    hosts: number[];
    quorate: boolean;
    places: Record<string, number>;
    without_a_place: Record<string, string>;
    not_checked?: Record<string, string>;
  }[];
}

export const simulate = (cluster: Cluster, words: string[]) =>
  ask<Simulation>(["simulate", ...words], { asRoot: cluster.asRoot });

/** What happens if any hosts of this number fail together. */
export const survivalOf = (cluster: Cluster, hosts: number) =>
  ask<Survival>(["check", "--survives", String(hosts)], { asRoot: cluster.asRoot });

/** The least time between two simulations of all losses, which need the whole state. */
const PAUSE_MS = 5000;
/** The same for each VM of a large cluster. */
const PER_VM_MS = 5;

/** What happens when each host fails, again after each change of the places. None without quorum or the right to ask. */
export function useSurvival(cluster: Cluster): Survival | undefined {
  const [survival, setSurvival] = useState<Survival>();
  const asked = useRef("");
  useEffect(() => {
    let timer: number | undefined;
    const again = async () => {
      const state = stateOf(cluster);
      if (state !== asked.current) {
        const survival = state ? await survivalOf(cluster, 1).catch(() => undefined) : undefined;
        // After a failure, it is asked again.
        asked.current = survival ? state : "";
        setSurvival(survival);
      }
      const pause = Math.max(PAUSE_MS, (cluster.status?.services.length ?? 0) * PER_VM_MS);
      timer = window.setTimeout(again, state ? pause : 500);
    };
    void again();
    return () => clearTimeout(timer);
  }, [cluster]);
  return survival;
}

/** All that the result depends on, as a text; empty if the cluster cannot be asked. */
function stateOf({ status, rights, away }: Cluster): string {
  if (!status?.quorate || rights === "read" || away) return "";
  const places = status.services.map((service) => `${service.name}${service.owner}${service.frozen}`);
  const hosts = status.members.map((member) => `${member.state}${member.mode}`);
  // The hosts' findings change the result too, and show as alarms.
  const { alarms } = status;
  return [status.config_version, status.disarmed?.until, status.locked, ...hosts, ...places, ...alarms].join(" ");
}
