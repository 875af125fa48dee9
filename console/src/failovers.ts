/**
 * Finds failovers in a list of events, and turns each into lanes: what happened to each host, VM and service, on one clock. The
 * same picture shows a past failover, one that goes on, and a simulated one.
 */

import type { HistoryEvent } from "./interface";
import { isTree, kindsOf } from "./kinds";
import { list, short, span } from "./words";

export type SegmentKind = "online" | "silent" | "fencing" | "off" | "left" | "runs" | "down" | "moves" | "given-up";

export interface Segment {
  kind: SegmentKind;
  from: number;
  /** None while it goes on. */
  to: number | undefined;
  /** The host of a VM. */
  host: number | undefined;
  /** Why the segment began; none if it began before the failover. */
  cause: HistoryEvent | undefined;
}

export interface Lane {
  host?: number;
  service?: string;
  segments: Segment[];
}

export interface Failover {
  id: string;
  from: number;
  /** None while it goes on. */
  to: number | undefined;
  lanes: Lane[];
  events: HistoryEvent[];
}

/** Failovers that follow each other so soon are one. */
const SAME_MS = 1000;
/** What happens so long after all is calm, such as the return of a host, is another story. */
const CALM_MS = 30_000;

const FINAL = new Set(["started", "disabled", "failed"]);

const key = (event: HistoryEvent) => `${event.id.index}.${event.id.part}`;

/** Whether a host, a VM or a service failed, other than by a request. */
function isFailure(event: HistoryEvent): boolean {
  if (event.severity === "notice" || event.severity === "info") return false;
  // A VM that migrates is paused for a moment. A service runs on while an independent resource restarts.
  const runs = event.state === "started" || event.state === "migrating";
  // An error of a service is about another host, which has its address or device.
  if (event.service && isTree(event.service) && event.severity !== "warning") return false;
  if (event.service) return event.kind === "observation" && !runs;
  return event.state === "lost" || event.state === "down";
}

/** The failovers in these events, which are in their order. The newest comes first. */
export function failovers(events: HistoryEvent[]): Failover[] {
  const roots = new Map<string, string>();
  const groups = new Map<string, HistoryEvent[]>();
  for (const event of events) {
    const cause = event.cause && roots.get(`${event.cause.index}.${event.cause.part}`);
    const root = cause ?? key(event);
    roots.set(key(event), root);
    const group = groups.get(root);
    if (group) group.push(event);
    else groups.set(root, [event]);
  }
  const failed = [...groups.values()].filter((group) => group.some(isFailure)).map(untilCalm);
  failed.sort((one, other) => one[0]!.time - other[0]!.time);
  const merged: HistoryEvent[][] = [];
  for (const group of failed) {
    const last = merged.at(-1);
    if (last && group[0]!.time <= last.at(-1)!.time + SAME_MS) {
      last.push(...group);
      last.sort((one, other) => one.id.index - other.id.index || one.id.part - other.id.part);
    } else {
      merged.push([...group]);
    }
  }
  return merged.map((group) => failover(withEnd(group, events))).reverse();
}

/**
 * Adds the first later event of each host and VM that ends its failure. It has another cause if a person intervened, or if a
 * host was only out of reach.
 */
function withEnd(group: HistoryEvent[], events: HistoryEvent[]): HistoryEvent[] {
  const open = new Map<string | number, boolean>();
  for (const { service, node, state } of group) {
    if (service && state) open.set(service, !FINAL.has(state));
    else if (node !== undefined && state) open.set(node, state === "lost");
  }
  const last = group.at(-1)!.id;
  const ends: HistoryEvent[] = [];
  for (const event of events) {
    const isLater = event.id.index > last.index || (event.id.index === last.index && event.id.part > last.part);
    const subject = event.service ?? event.node;
    if (!isLater || !event.state || subject === undefined || !open.get(subject)) continue;
    if (event.service ? FINAL.has(event.state) : event.state !== "lost") {
      ends.push(event);
      open.set(subject, false);
    }
  }
  return ends.length > 0 ? [...group, ...ends] : group;
}

/** The events until all VMs run and nothing more happens for a while. */
function untilCalm(events: HistoryEvent[]): HistoryEvent[] {
  const open = new Set<string | number>();
  const end = events.findIndex((event, at) => {
    const before = events[at - 1];
    if (before && open.size === 0 && event.time > before.time + CALM_MS) return true;
    if (event.service && event.state) {
      if (FINAL.has(event.state)) open.delete(event.service);
      else open.add(event.service);
    } else if (event.node !== undefined && event.state) {
      // The events of its VMs come when it is proven off.
      if (event.state === "lost") open.add(event.node);
      else open.delete(event.node);
    }
    return false;
  });
  return end < 0 ? events : events.slice(0, end);
}

/** The picture of these events. */
export function failover(events: HistoryEvent[]): Failover {
  const from = events[0]?.time ?? 0;
  const hosts = new Map<number, Segment[]>();
  const services = new Map<string, Segment[]>();
  const lostAt = new Map<number, HistoryEvent>();
  for (const event of events) {
    if (event.service && event.state) {
      const segments = services.get(event.service) ?? [before("runs", event.node)];
      services.set(event.service, segments);
      const lost = segments.length === 1 && event.node !== undefined ? lostAt.get(event.node) : undefined;
      if (lost) begin(segments, "down", undefined, lost);
      const runs = event.state === "started";
      const other = FINAL.has(event.state) ? "given-up" : event.state === "migrating" ? "moves" : "down";
      const kind = runs ? "runs" : other;
      begin(segments, kind, runs ? event.node : undefined, event);
    } else if (event.node !== undefined && event.state) {
      const segments = hosts.get(event.node) ?? [before(event.state === "online" ? "off" : "online", undefined)];
      hosts.set(event.node, segments);
      begin(segments, hostKind(event), undefined, event);
      if (event.state === "lost" && !lostAt.has(event.node)) lostAt.set(event.node, event);
    }
  }
  const lanes: Lane[] = [
    ...[...hosts].map(([host, segments]) => ({ host, segments })),
    ...[...services].map(([service, segments]) => ({ service, segments })),
  ].filter((lane) => lane.segments.length > 1);
  const goesOn = lanes.some((lane) => ["down", "silent", "fencing", "moves"].includes(lane.segments.at(-1)!.kind));
  return { id: events[0] ? key(events[0]) : "", from, to: goesOn ? undefined : events.at(-1)?.time, lanes, events };
}

function hostKind(event: HistoryEvent): SegmentKind {
  switch (event.state) {
    case "online":
      return "online";
    case "lost":
      return event.kind === "fence" ? "fencing" : "silent";
    case "left":
      return "left";
    default:
      return "off";
  }
}

function before(kind: SegmentKind, host: number | undefined): Segment {
  return { kind, from: Number.NEGATIVE_INFINITY, to: undefined, host, cause: undefined };
}

function begin(segments: Segment[], kind: SegmentKind, host: number | undefined, cause: HistoryEvent) {
  const last = segments.at(-1)!;
  if (last.kind === kind && last.host === host) return;
  last.to = cause.time;
  if (last.from === cause.time) segments.pop();
  const previous = segments.at(-1);
  if (previous?.kind === kind && previous.host === host) {
    previous.to = undefined;
    return;
  }
  segments.push({ kind, from: cause.time, to: undefined, host, cause });
}

/** How long a VM was down in all; none while it is down, and if the cluster gave up. */
export function downtime(lane: Lane): number | undefined {
  if (lane.segments.at(-1)?.kind !== "runs") return undefined;
  const down = lane.segments.filter((segment) => segment.kind === "down");
  return down.reduce((sum, segment) => sum + (segment.to ?? segment.from) - segment.from, 0);
}

export function failedHosts(failover: Failover): number[] {
  return failover.lanes.flatMap((lane) => (lane.host === undefined ? [] : [lane.host]));
}

/** What happened, in one or two sentences. */
export function sentence(failover: Failover, name: (host: number | undefined) => string): string {
  const hosts = failedHosts(failover).map(name);
  const vms = failover.lanes.filter((lane) => lane.service);
  const kinds = kindsOf(vms.map((lane) => lane.service!));
  const names = vms.length > 4 ? kinds.counted : list(vms.map((lane) => short(lane.service!)));
  const deaths = failover.events.filter((event) => event.service && isFailure(event)).length;
  const what =
    hosts.length > 0
      ? `${list(hosts)} ${hosts.length === 1 ? "was" : "were"} lost.`
      : `${names} ${kinds.trees > 0 ? "failed" : "died"}${deaths > vms.length ? ` ${deaths} times` : ""}.`;
  if (vms.length === 0) return `${what} No VM was affected.`;
  const waiting = vms.filter((lane) => downtime(lane) === undefined);
  if (waiting.length > 0) {
    const givenUp = waiting.every((lane) => lane.segments.at(-1)!.kind === "given-up");
    const subject = list(waiting.map((lane) => short(lane.service!)));
    return `${what} ${subject} ${waiting.length === 1 ? "does" : "do"} not run${givenUp ? "" : " yet"}.`;
  }
  const places = list([...new Set(vms.flatMap((lane) => lane.segments.at(-1)?.host ?? []))].map(name));
  const subject = hosts.length > 0 ? names : vms.length === 1 ? "it" : "they";
  const last = Math.max(...vms.map((lane) => lane.segments.at(-1)!.from));
  return `${what} ${span(last - failover.from)} later, ${subject} ran on ${places}.`;
}

/** The times from the beginning until the hosts were off and until the last VM ran. */
export function phases(failover: Failover): string {
  const off = failover.lanes.flatMap((lane) => lane.segments.filter((segment) => segment.kind === "off"));
  const back = failover.lanes.filter((lane) => lane.service && downtime(lane) !== undefined);
  const runs = back.map((lane) => lane.segments.at(-1)!.from);
  const kinds = kindsOf(back.map((lane) => lane.service!));
  const parts = [];
  if (off.length > 0) parts.push(`off after ${span(Math.min(...off.map((segment) => segment.from)) - failover.from)}`);
  if (runs.length > 0) parts.push(`${kinds.all} run after ${span(Math.max(...runs) - failover.from)}`);
  return parts.join(", ");
}
