import assert from "node:assert/strict";
import test from "node:test";
import { actionsOf } from "../src/alarms";
import { alarmsOf, starting } from "../src/forecast";
import { healthOf, running } from "../src/health";
import type { Alarm, Member, Service, Status } from "../src/interface";
import { kindsOf } from "../src/kinds";
import { actions } from "../src/requests";
import { clock, exactClock, labelOfService, toneOfService } from "../src/words";

const SERVING: Record<string, string> = { started: "yes", migrating: "yes", disabled: "not_wanted" };
const service = (name: string, { state = "started", ...change }: Partial<Service> = {}) =>
  ({ name, state, serving: SERVING[state] ?? "down", owner: 1, ...change }) as Service;
const status = (services: Service[], change: Partial<Status> = {}) =>
  ({ members: [], services, alarm_details: [], quorate: true, age_ms: 0, ...change }) as unknown as Status;
const HOSTS = [1, 2].map((id) => ({ id, name: `node${id}`, used_mib: 0, memory_mib: 1 }) as Member);
const commands = (service: Service) => actions(service, HOSTS).map(({ words }) => words.join(" "));

test("texts name only the kinds that they are about", () => {
  const words = (...names: string[]) => [kindsOf(names).counted, kindsOf(names).all, kindsOf(names).any];
  assert.deepEqual(words(), ["0 VMs", "VMs", "VM"]);
  assert.deepEqual(words("service:web"), ["1 service", "services", "service"]);
  assert.deepEqual(words("vm:web", "vm:db", "service:web"), ["2 VMs and 1 service", "VMs and services", "VM or service"]);
  assert.equal(running([service("vm:web"), service("vm:db", { state: "stopped" })]), "1 of 2 VMs");
  assert.equal(running([service("service:web", { partial: true }), service("vm:web")]), "1 of 1 VM and 1 of 1 service");
  assert.equal(starting(status([service("service:web")])), "Services");
});

test("the heading tells a service from the VM of the same name", () => {
  const heading = (...services: Service[]) => healthOf(status(services), false)[1];
  assert.equal(heading(service("service:web", { state: "recoverable" }), service("vm:web")), "service:web is down");
  assert.equal(heading(service("service:web"), service("vm:web", { state: "stopped" })), "web is down");
  assert.equal(heading(service("service:web", { partial: true })), "service:web is partly stopped");
});

test("a service is relocated where a VM migrates", () => {
  assert.deepEqual(commands(service("vm:web")).slice(0, 2), ["migrate vm:web", "migrate vm:web --to node2"]);
  const verbs = ["restart", "relocate", "disable", "freeze"].map((verb) => `${verb} service:web`);
  assert.deepEqual(commands(service("service:web")), ["relocate service:web --to node2", ...verbs]);
});

test("a partial service and its alarm offer to start the stopped resources", () => {
  const partial = service("service:web", { partial: true });
  assert.equal(labelOfService(partial), "started, partial");
  assert.equal(commands(partial)[0], "convalesce service:web");
  assert.deepEqual(commands({ ...partial, frozen: true }), ["unfreeze service:web"]);
  const alarm = { name: "", commands: [{ words: ["clusvcadm", "-c", "service:web"], on: null }] } as Alarm;
  assert.deepEqual(actionsOf(alarm), actions(partial, []).slice(0, 1));
});

test("services on their way share one alarm, apart from the VMs", () => {
  const coming = ["service:a", "service:b", "vm:a", "vm:b"];
  const alarm_details = coming.map((name) => ({ name: `${name.split(":")[0]}-down`, services: [name] }) as Alarm);
  const forecast = { running: 0, wanted: 4, blocked: 0, coming, left_ms: null };
  assert.deepEqual(
    alarmsOf(status([], { alarm_details, forecast })).map(({ text }) => text.split(" have")[0]),
    ["2 services", "2 VMs"],
  );
});

test("a move that has an obstacle comes last, and there is no best host if all have one", () => {
  const verdicts = ["", "rule apart"].map((obstacle, at) => ({ node: at + 1, obstacle, lacks: null }));
  const all = actions(service("vm:web"), HOSTS, verdicts);
  assert.deepEqual([all[0]!.title, all.at(-1)!.title, all.at(-1)!.obstacle], ["Restart web", "Migrate web to node2", "rule apart"]);
});

test("each button that runs disable says so, and a disabled VM is not green", () => {
  for (const state of ["started", "migrating", "stopped", "failed"] as const) {
    assert.match(actions(service("vm:web", { state }), []).find(({ words }) => words[0] === "disable")!.title, /^Disable web/);
  }
  assert.equal(toneOfService(service("vm:web", { state: "disabled" })), "neutral");
});

test("all times have 24 hours", () => {
  const time = new Date(2020, 11, 26, 21, 8, 57, 905).getTime();
  assert.deepEqual([clock(time), exactClock(time)], ["2020-12-26 21:08:57", "21:08:57.905"]);
});
