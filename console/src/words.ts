/** How the console writes states, times and sizes. */

import type { HostState, Member, Service } from "./interface";
import type { Tone } from "./patternfly";

/** A service keeps its prefix, because a VM may have the same name. */
export const short = (service: string) => service.replace(/^vm:/, "");

/** A name as a shell reads it as one word. */
export const word = (name: string) =>
  /^[\p{L}\p{N}_.+:-]+$/u.test(name) ? name : `'${name.replaceAll("'", String.raw`'\''`)}'`;

const HOST_WORDS: Record<HostState, string> = {
  unknown: "unknown",
  online: "online",
  lost: "lost",
  down: "off",
  left: "left",
};

/** Without quorum, the cluster's state is old, and only the network says which hosts are there. */
const isOutOfReach = (host: Member) => host.state === "online" && !host.online;

export const wordOfHost = (host: Member) => (isOutOfReach(host) ? "unreachable" : HOST_WORDS[host.state]);

/** How serious a state is, from 0. It orders tables and chooses colours. */
type Urgency = 0 | 1 | 2 | 3;

export const TONES: Record<Urgency, Tone> = { 0: "success", 1: "info", 2: "warning", 3: "danger" };

export function urgencyOfHost(host: Member): Urgency {
  if (host.state === "lost" || host.state === "unknown" || isOutOfReach(host)) return 3;
  if (host.state === "down" || host.state === "left") return host.mode === "active" ? 2 : 1;
  return host.unprotected ? 1 : 0;
}

/** The faults of a VM that has a host, each as it continues "it is". */
const FAULTS: Record<string, string> = {
  host_lost: "probably down",
  paused: "paused",
  storage_hangs: "without its storage",
  guest_hangs: "hung",
  qemu_hangs: "in an unresponsive QEMU",
  no_network: "without its network",
};

/** The daemon's answer to whether it serves, or `unknown` if this page does not know that answer. */
export function servingOf({ serving }: Service): string {
  return serving in FAULTS || ["yes", "not_wanted", "down"].includes(serving) ? serving : "unknown";
}

export const hasFault = (service: Service) => servingOf(service) in FAULTS;

/** Only one that serves is `started`. */
export function wordOfService(service: Service): string {
  const serving = servingOf(service);
  if (serving === "unknown") return "in an unknown state";
  return FAULTS[serving] ?? (serving === "down" && service.state === "started" ? "down" : service.state);
}

export const labelOfService = (service: Service) =>
  [wordOfService(service), service.partial && "partial", service.frozen && "frozen"].filter(Boolean).join(", ");

export function urgencyOfService(service: Service): Urgency {
  if (service.state === "failed" || service.guarded || hasFault(service)) return 3;
  if (servingOf(service) === "not_wanted") return service.state === "disabled" ? 0 : 1;
  if (service.state === "started" && servingOf(service) !== "yes") return 2;
  if (service.state === "stopped" || service.state === "recovering" || service.state === "recoverable") return 2;
  if (service.state === "started" && service.partial) return 2;
  if (service.state === "started") return service.frozen || service.waiting ? 1 : 0;
  return 1;
}

/** Green means that it serves. */
export const toneOfService = (service: Service): Tone => (service.state === "disabled" && !service.guarded ? "neutral" : TONES[urgencyOfService(service)]);

/** A time span such as `2.4 s`, `5 min` or `3 days`. */
export function span(ms: number): string {
  const units: [number, string, string][] = [
    [86_400_000, "day", "days"],
    [3_600_000, "h", "h"],
    [60_000, "min", "min"],
  ];
  for (const [size, one, many] of units) {
    if (ms >= size) {
      const count = Math.floor(ms / size);
      return `${count} ${count === 1 ? one : many}`;
    }
  }
  const seconds = Math.max(0, ms) / 1000;
  return seconds < 10 ? `${seconds.toFixed(1)} s` : `${Math.round(seconds)} s`;
}

/** Swedish has the forms of ISO 8601, which the commands use too. */
const DAY = new Intl.DateTimeFormat("sv", { dateStyle: "short" });
const TIME = new Intl.DateTimeFormat("sv", { timeStyle: "medium" });

export const day = (ms: number) => DAY.format(ms);

/** The date to put before a time, unless it is today's. */
export const otherDay = (ms: number) => (day(ms) === day(Date.now()) ? "" : `${day(ms)} `);

/** The time of an event, to the millisecond: a failover takes few seconds. */
export const exactClock = (ms: number) => `${TIME.format(ms)}.${String(ms % 1000).padStart(3, "0")}`;

export const clock = (ms: number) => `${otherDay(ms)}${TIME.format(ms)}`;

export function gib(mib: number): string {
  const value = mib / 1024;
  return value < 10 && value % 1 > 0.05 ? value.toFixed(1) : String(Math.round(value));
}

/** `node1, node2 and node3`; a long list ends with a number. */
export function list(names: string[], most = 4): string {
  const shown = names.length > most ? [...names.slice(0, most - 1), `${names.length - most + 1} more`] : names;
  return shown.length > 1 ? `${shown.slice(0, -1).join(", ")} and ${shown.at(-1)}` : (shown[0] ?? "");
}

export const count = (number: number, one: string, many = `${one}s`) => `${number} ${number === 1 ? one : many}`;

/** A measured share, or nothing if it is not known. */
export const percent = (share: number | null | undefined) => (share == null ? "" : `${share} %`);
