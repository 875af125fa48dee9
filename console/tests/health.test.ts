import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import test from "node:test";
import { healthOf, running } from "../src/health";
import type { Alarm, Member, Service, Status } from "../src/interface";
import { BMC_ALONE, NEVER_FENCED, NOT_ARMED, gapsOf, untested } from "../src/protection";

const NEVER = { unprotected: `${NEVER_FENCED} so far with these devices; to test them, run: belay fence test node1` };
const NO_DEVICE = { unprotected: "it has no fence device and no watchdog, so Belay cannot fence it" };

/** Online hosts. The console runs on the first one. */
const hosts = (...changes: Partial<Member>[]) =>
  changes.map(
    (change, at) =>
      ({ id: at + 1, name: `node${at + 1}`, online: true, local: at === 0, state: "online", mode: "active", unprotected: null, ...change }) as Member,
  );

const health = (members: Member[], change: Partial<Status> = {}) =>
  healthOf({ members, services: [], alarm_details: [], quorate: true, age_ms: 0, ...change } as Status, false);

test("all is well only if each host is protected", () => {
  assert.deepEqual(health(hosts({}, {}, {})), ["success", "All is well"]);
  assert.deepEqual(health(hosts(NEVER, NEVER, NEVER)), ["info", "Fencing needs a test"]);
  assert.deepEqual(health(hosts(NEVER, NO_DEVICE, {})), ["warning", "node2 is not protected"]);
  assert.deepEqual(health(hosts(NO_DEVICE, NO_DEVICE)), ["warning", "node1 and node2 are not protected"]);
});

test("what has failed comes before what may fail", () => {
  const members = hosts(NO_DEVICE, NEVER, { online: false, state: "down" });
  assert.equal(health(members)[1], "node3 is down");
  assert.equal(health(members, { alarm_details: [{ name: "services-locked" } as Alarm] })[1], "1 problem needs attention");
  assert.equal(health(members, { age_ms: 6000 })[1], "The cluster is stalled");
  assert.equal(health(members, { quorate: false })[1], "No quorum");
});

const vms = (...answers: [string, string][]) => answers.map(([state, serving], at) => ({ name: `vm:v${at}`, state, serving }) as Service);

test("VMs of a lost host make the heading red, also before there is an alarm", () => {
  const services = vms(["started", "host_lost"], ["started", "host_lost"], ["migrating", "yes"], ["disabled", "not_wanted"]);
  assert.deepEqual(health(hosts({}, { online: false, state: "lost" }, {}), { services }), ["danger", "2 VMs are probably down"]);
  assert.equal(running(services), "1 of 3 VMs");
});

test("an answer of a newer daemon is not all well", () => {
  assert.deepEqual(health(hosts({}), { services: vms(["started", "on_fire"]) }), ["warning", "v0 is in an unknown state"]);
});

test("hosts that were never fenced are one sentence, and one button tests the other hosts", () => {
  const notice = untested(hosts(NEVER, NEVER, NEVER));
  assert.equal(notice?.text, "node1, node2 and node3 were never fenced, so it is not known whether a failover works.");
  assert.equal(notice?.action?.title, "Test how node2 and node3 are fenced");
  assert.deepEqual(notice?.action?.words, ["fence", "test", "node2", "node3", "--yes"]);
  assert.equal(notice?.from, undefined);
  assert.equal(untested(hosts({}, NO_DEVICE)), undefined);
});

test("the console's own host is tested from another one", () => {
  const notice = untested(hosts(NEVER, { online: false, state: "down" }, {}));
  assert.deepEqual(notice, { text: "node1 was never fenced, and only another host can test that.", from: "node3" });
});

test("the button leaves a host in maintenance alone", () => {
  const resting = { ...NEVER, mode: "maintenance" } as const;
  assert.deepEqual(untested(hosts({}, resting, NEVER))?.action?.words, ["fence", "test", "node3", "--yes"]);
  assert.deepEqual(Object.keys(untested(hosts({}, resting))!), ["text"]);
});

test("a reason leaves the list of hosts if several share it, or if it has buttons", () => {
  const gaps = (...changes: Partial<Member>[]) => gapsOf(hosts(...changes)).map(({ hosts, actions }) => `${hosts.join()}: ${actions.length}`);
  assert.deepEqual(gaps(NO_DEVICE, NEVER, NEVER), []);
  assert.deepEqual(gaps(NO_DEVICE, { unprotected: `${BMC_ALONE}; add a PDU` }, NO_DEVICE), ["node1,node3: 0", "node2: 2"]);
  assert.deepEqual(gaps({ unprotected: BMC_ALONE + NOT_ARMED }), ["node1: 1"]);
});

test("the daemon still words its reasons as the console expects", () => {
  const source = readFileSync("../engine/src/state/fencing/protection.rs", "utf8");
  assert.ok(source.includes(`"${NEVER_FENCED} `) && source.includes(`"${BMC_ALONE}"`) && source.includes(`{BMC_ALONE}${NOT_ARMED}`));
});
