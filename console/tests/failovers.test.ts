import assert from "node:assert/strict";
import test from "node:test";
import { Frames } from "../src/connection";
import { failovers, phases, sentence } from "../src/failovers";
import type { HistoryEvent, HostState, ServiceState, Severity } from "../src/interface";

const name = (host: number | undefined) => `node${host}`;

/** An event at a time in milliseconds. `cause` is the index of another one. */
function event(
  index: number,
  time: number,
  kind: HistoryEvent["kind"],
  severity: Severity,
  subject: { node?: number; service?: string; state?: HostState | ServiceState },
  cause?: number,
): HistoryEvent {
  const id = { index, part: 0 };
  return { id, time, kind, severity, text: "", ...subject, ...(cause ? { cause: { index: cause, part: 0 } } : {}) };
}

const LOST_HOST = [
  event(1, 0, "member", "notice", { node: 1, state: "online" }),
  event(2, 1000, "member", "error", { node: 1, state: "lost" }),
  event(3, 1200, "fence", "warning", { node: 1, state: "lost" }, 2),
  event(4, 1500, "fence", "notice", { node: 1, state: "down" }, 3),
  event(5, 1500, "service", "warning", { node: 1, service: "vm:web1", state: "starting" }, 4),
  event(6, 2400, "service", "notice", { node: 2, service: "vm:web1", state: "started" }, 5),
  event(7, 3_600_000, "member", "notice", { node: 1, state: "online" }, 4),
];

test("a lost host and its VM share one picture", () => {
  const [failover, ...others] = failovers(LOST_HOST);
  assert.equal(others.length, 0);
  assert.equal(sentence(failover!, name), "node1 was lost. 1.4 s later, web1 ran on node2.");
  assert.equal(phases(failover!), "off after 0.5 s, VMs run after 1.4 s");
  const lanes = failover!.lanes.map((lane) => lane.segments.map(({ kind, from }) => `${kind} ${from}`).join(", "));
  assert.deepEqual(lanes, [
    "online -Infinity, silent 1000, fencing 1200, off 1500",
    "runs -Infinity, down 1000, runs 2400",
  ]);
});

test("the return of a host after an hour is not part of its failover", () => {
  assert.equal(failovers(LOST_HOST)[0]!.to, 2400);
});

test("a host that is fenced late shares its picture with its VMs", () => {
  const late = LOST_HOST.slice(0, 6).map((event) => ({ ...event, time: event.time + (event.id.index > 3 ? 40_000 : 0) }));
  const [failover] = failovers(late);
  assert.equal(sentence(failover!, name), "node1 was lost. 41 s later, web1 ran on node2.");
});

test("a VM that dies several times in a row is one failover", () => {
  const dies = (index: number, time: number) => [
    event(index, time, "observation", "warning", { node: 1, service: "vm:web1", state: "starting" }),
    event(index + 1, time + 500, "service", "notice", { node: 1, service: "vm:web1", state: "started" }, index),
  ];
  const [failover, ...others] = failovers([...dies(1, 0), ...dies(3, 600), ...dies(5, 1200)]);
  assert.equal(others.length, 0);
  assert.equal(sentence(failover!, name), "web1 died 3 times. 1.7 s later, it ran on node1.");
});

test("while a VM is down, its failover goes on", () => {
  const [failover] = failovers(LOST_HOST.slice(0, 5));
  assert.equal(failover!.to, undefined);
  assert.equal(sentence(failover!, name), "node1 was lost. web1 does not run yet.");
});

test("a person who starts a VM ends its failover", () => {
  const asked = event(8, 9000, "service", "notice", { node: 3, service: "vm:web1", state: "started" });
  const [failover] = failovers([...LOST_HOST.slice(0, 5), asked]);
  assert.equal(sentence(failover!, name), "node1 was lost. 8.0 s later, web1 ran on node3.");
});

test("a VM that is not started again does not keep its failover open", () => {
  const givenUp = event(6, 1600, "service", "warning", { node: 1, service: "vm:web1", state: "disabled" }, 5);
  const [failover] = failovers([...LOST_HOST.slice(0, 5), givenUp]);
  assert.equal(failover!.to, 1600);
  assert.equal(sentence(failover!, name), "node1 was lost. web1 does not run.");
});

test("what an administrator asks for is no failover", () => {
  const asked = [
    event(1, 0, "request", "notice", { service: "vm:web1" }),
    event(2, 0, "service", "notice", { node: 1, service: "vm:web1", state: "migrating" }, 1),
    event(4, 500, "observation", "warning", { node: 1, service: "vm:web1", state: "migrating" }, 2),
    event(3, 900, "service", "notice", { node: 2, service: "vm:web1", state: "started" }, 2),
  ];
  assert.deepEqual(failovers(asked), []);
});

test("a service and a VM of the same name have their own lanes", () => {
  const [failover] = failovers([
    ...LOST_HOST.slice(0, 6),
    event(7, 2400, "service", "warning", { node: 1, service: "service:web1", state: "starting" }, 4),
    event(8, 3000, "service", "notice", { node: 3, service: "service:web1", state: "started" }, 7),
  ]);
  assert.equal(sentence(failover!, name), "node1 was lost. 2.0 s later, web1 and service:web1 ran on node2 and node3.");
  assert.equal(phases(failover!), "off after 0.5 s, VMs and services run after 2.0 s");
});

test("a service is down from the failure of its resource, also while it stops", () => {
  const web = (state: ServiceState) => ({ node: 1, service: "service:web", state });
  const [failover] = failovers([
    event(1, 0, "observation", "warning", web("recoverable")),
    event(2, 300, "service", "notice", web("starting"), 1),
    event(3, 800, "service", "notice", web("started"), 2),
  ]);
  assert.equal(sentence(failover!, name), "service:web failed. 0.8 s later, it ran on node1.");
});

test("a resource that restarts alone, and an address on another host, are no failover", () => {
  const restarted = event(1, 0, "observation", "warning", { node: 1, service: "service:web", state: "started" });
  const unmanaged = event(2, 0, "observation", "error", { node: 2, service: "service:db", state: "stopped" });
  assert.deepEqual(failovers([restarted, unmanaged]), []);
});

test("messages do not depend on the size of the chunks", () => {
  const bytes = new TextEncoder().encode('{"a":"ä"}\0{"b":"€"}\0{"c');
  for (let size = 1; size <= bytes.length; size++) {
    const frames = new Frames();
    const messages = [];
    for (let at = 0; at < bytes.length; at += size) messages.push(...frames.push(bytes.subarray(at, at + size)));
    assert.deepEqual(messages, ['{"a":"ä"}', '{"b":"€"}'], `chunks of ${size} bytes`);
  }
});
