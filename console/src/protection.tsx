/** Hosts whose VMs might not fail over: one remark for all that have the same reason, and the next step. */

import type { Action } from "./action";
import type { Member } from "./interface";
import { list } from "./words";

/** How the daemon begins its reason if the next step for a host is a test. */
export const NEVER_FENCED = "it was never fenced";

/** How it begins its reason if a host needs a fallback for its BMC. */
export const BMC_ALONE = "its BMC alone does not cover a loss of power";

/** How it continues if the watchdog has been chosen, but does not work on that host. */
export const NOT_ARMED = ", and its watchdog is not armed";

export const USE_WATCHDOG: Action = { title: "Use the watchdog", words: ["fence-device", "fallback", "watchdog"], change: true };
export const ACCEPT_RISK: Action = { title: "Rely on the BMCs alone", words: ["fence-device", "fallback", "none"], change: true };

export interface Gap {
  hosts: string[];
  reason: string;
  actions: Action[];
}

function remedies(reason: string): Action[] {
  if (reason.startsWith(BMC_ALONE + NOT_ARMED)) return [ACCEPT_RISK];
  return reason.startsWith(BMC_ALONE) ? [USE_WATCHDOG, ACCEPT_RISK] : [];
}

/** The reasons other than a missing test that several hosts share, or that a button resolves. */
export function gapsOf(members: Member[]): Gap[] {
  const hosts = new Map<string, string[]>();
  for (const { name, unprotected: reason } of members.filter((host) => !isUntested(host))) {
    if (reason) hosts.set(reason, [...(hosts.get(reason) ?? []), name]);
  }
  const gaps = [...hosts].map(([reason, hosts]) => ({ hosts, reason, actions: remedies(reason) }));
  return gaps.filter(({ hosts, actions }) => hosts.length > 1 || actions.length > 0);
}

export const isUntested = (host: Member) => host.unprotected?.startsWith(NEVER_FENCED) ?? false;

/** The command would end with the host on which it runs, so `hosts` must be other ones. */
export function fenceTest(hosts: string[]): Action {
  const several = hosts.length > 1;
  return {
    title: `Test how ${list(hosts)} ${several ? "are" : "is"} fenced`,
    words: ["fence", "test", ...hosts, "--yes"],
    danger: true,
    explanation: (
      <p>
        {several && "The hosts are tested one at a time. "}Belay moves the host’s VMs to other hosts, cuts its power, and waits until it is back.
      </p>
    ),
  };
}

export interface Untested {
  text: string;
  /** The test of the hosts that this host can test. */
  action?: Action;
  /** Otherwise a host whose console can test this one. */
  from?: string;
}

export function untested(members: Member[]): Untested | undefined {
  const hosts = members.filter(isUntested);
  if (hosts.length === 0) return undefined;
  const names = list(hosts.map((host) => host.name));
  const fact = `${names} ${hosts.length === 1 ? "was" : "were"} never fenced`;
  // The test ends a maintenance, and an administrator may be working on that host.
  const active = hosts.filter((host) => host.mode === "active");
  const others = active.filter((host) => !host.local).map((host) => host.name);
  const text = `${fact}, so it is not known whether a failover works.`;
  if (others.length > 0) return { text, action: fenceTest(others) };
  const from = active.length > 0 && members.find((host) => host.online && !host.local)?.name;
  return from ? { text: `${fact}, and only another host can test that.`, from } : { text };
}
