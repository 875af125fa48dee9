import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import test from "node:test";
import { actionsOf } from "../src/alarms";
import type { Alarm } from "../src/interface";
import { word } from "../src/words";

const alarm = (name: string, ...commands: string[][]): Alarm => ({
  name,
  hosts: [],
  services: [],
  commands: commands.map((words) => ({ words, on: null })),
  text: "no button comes from this: belay unlock",
});
const words = (alarm: Alarm) => actionsOf(alarm).map((action) => action.words);

test("a name is one word for a shell", () => {
  for (const [name, typed] of [
    ["web1", "web1"],
    ["Küche", "Küche"],
    ["Home Assistant", "'Home Assistant'"],
    ["Bob's PC", "'Bob'\\''s PC'"],
  ] as const) {
    assert.equal(word(name), typed);
  }
});

test("an alarm offers its commands and its help, whatever the VM is called", () => {
  for (const name of ["vm:web1", "vm:Home Assistant", "vm:Bob's PC"]) {
    const commands = ["diff", "adopt", "revert"].map((verb) => ["vm", verb, name]);
    const differs = alarm("definition-differs", ...commands.map((command) => ["belay", ...command]));
    assert.deepEqual(words(differs), [...commands, ["help", "definition-differs"]]);
  }
  const [enable] = actionsOf(alarm("disabled-vm-runs", ["belay", "enable", "vm:Home Assistant"]));
  assert.deepEqual(enable, { title: "Enable Home Assistant", words: ["enable", "vm:Home Assistant"], simulated: "enable 'vm:Home Assistant'" });
});

test("each command of belay in the manual has a button, except the test of fencing and the renewal", () => {
  const commands = [...readFileSync("../docs/reference/alarms.md", "utf8").matchAll(/^\* `(belay [^`]+)`/gm)].map((match) => match[1]!);
  assert.ok(commands.length > 20);
  const without = commands.filter((command) => words(alarm("", command.split(" "))).length === 0);
  assert.deepEqual(without, ["belay fence test HOST", "belay renew"]);
});

test("commands of other programs and of newer versions get no button", () => {
  assert.deepEqual(words(alarm("moon-is-full", ["belay", "howl", "node1"], ["virsh", "unlock"])), [["help", "moon-is-full"]]);
});
