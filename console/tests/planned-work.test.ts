import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import test from "node:test";
import { actionsOf } from "../src/alarms";
import { healthOf } from "../src/health";
import type { Alarm, Member, Service, Status } from "../src/interface";
import { wordsOfTransfer } from "../src/migration";
import { STEPS, presentPatch } from "../src/patch";
import { actions } from "../src/requests";
import { unmanagedIn } from "../src/unmanaged";

const MIB = 2 ** 20;
const buttonOf = (command: string, ...members: Partial<Member>[]) =>
  actionsOf({ name: "", commands: [{ words: command.split(" "), on: null }] } as Alarm, members as Member[])[0]!;

test("a transfer names the throttle and the time only if it has them", () => {
  const still = { round: 4, total_bytes: 16_384 * MIB, left_bytes: 2200 * MIB, bytes_per_second: 0, throttle_percent: 0 };
  assert.equal(wordsOfTransfer(still), "round 4, 2.1 GiB of 16.0 GiB left, 0 KiB/s");
  assert.match(wordsOfTransfer({ ...still, bytes_per_second: 110 * MIB, throttle_percent: 30 }), /110 MiB\/s, guest slowed by 30 %, at least 20s more$/);
  assert.match(wordsOfTransfer({ ...still, bytes_per_second: MIB / 2 }), /512 KiB\/s, at least 1h13m20s more$/);
  assert.match(wordsOfTransfer({ ...still, bytes_per_second: 3071 * MIB }), /left, 2\.9 GiB\/s$/);
});

test("a migration can be cancelled only if the daemon reports it", () => {
  const commands = (change: Partial<Service>) => actions({ name: "vm:a", state: "migrating", ...change } as Service, []).map(({ words }) => words.join(" "));
  assert.deepEqual(commands({ migration: { to: 2 } }), ["migrate vm:a --cancel", "disable vm:a"]);
  assert.deepEqual(commands({}), ["disable vm:a"]);
});

test("a VM that is defined here and runs elsewhere appears once, where it runs", () => {
  const status = { members: [{ name: "node1", local: true }, { name: "node2", unmanaged_vms: [{ name: "a" }] }] } as Status;
  assert.deepEqual(unmanagedIn(status, ["a", "b"]), [{ name: "a", host: "node2" }, { name: "b", host: "node1" }]);
});

test("maintenance is forced only after a warning", () => {
  const isForced = (host: Partial<Member>) => buttonOf("belay maintenance node1", { name: "node1", ...host }).words.includes("--force");
  assert.deepEqual([{}, { unmanaged_vms: [] }, { name: "node2", needed_for_quorum: true }].map(isForced), [false, false, false]);
  assert.deepEqual([{ needed_for_quorum: true }, { unmanaged_vms: [{ name: "a" }] }].map(isForced), [true, true]);
});

test("the buttons of a paused run need root, and neither ask nor wait", () => {
  for (const option of ["--resume", "--skip", "--abort"]) {
    const { words, asRoot } = buttonOf(`belay patch ${option}`);
    assert.deepEqual([words, asRoot], [["patch", option, "--yes", "--no-wait"], true]);
  }
});

test("a run is shown until it ends", () => {
  const status = (state: string) => ({ members: [], services: [], alarm_details: [], quorate: true, patch: { state } }) as unknown as Status;
  assert.deepEqual(["running", "paused", "done", "aborted"].filter((state) => presentPatch(status(state))), ["running", "paused"]);
  assert.deepEqual(["running", "done"].map((state) => healthOf(status(state), false)[1]), ["Rolling update in progress", "All is well"]);
});

test("the steps of a run have the words of the command line", () => {
  const table = /enum PatchStep \{([^}]*)\}/.exec(readFileSync("../proto/src/patch.rs", "utf8"))![1]!;
  assert.deepEqual(Object.entries(STEPS), [...table.matchAll(/(\w+) => "(.*)"/g)].map(([, step, words]) => [step!.toLowerCase(), words]));
});
