import assert from "node:assert/strict";
import test from "node:test";
import { alarmsOf, wordsOfForecast } from "../src/forecast";
import { healthOf } from "../src/health";
import type { Alarm, Forecast, Service, Status } from "../src/interface";

const FORECAST: Forecast = { running: 412, wanted: 1000, blocked: 0, coming: ["vm:a", "vm:b"], left_ms: 171_000 };

const down = (vm: string): Alarm => ({ name: "vm-down", hosts: [], services: [vm], commands: [], text: `${vm} is down` });

const status = (stopped: string[], alarms: Alarm[] = []) =>
  ({
    members: [],
    services: stopped.map((name) => ({ name, state: "stopped", serving: "down" }) as Service),
    alarms: alarms.map(({ text }) => text),
    alarm_details: alarms,
    quorate: true,
    age_ms: 0,
    forecast: FORECAST,
  }) as unknown as Status;

test("the forecast says how many run, the time, and what the time leaves out", () => {
  assert.equal(wordsOfForecast(FORECAST), "412 of 1,000 running, about 3 minutes left");
  const unknown = wordsOfForecast({ ...FORECAST, blocked: 1, left_ms: null });
  assert.equal(unknown, "412 of 1,000 running, time left unknown; 1 is blocked");
});

test("a longer time is rounded more", () => {
  const left = (seconds: number) => wordsOfForecast({ ...FORECAST, left_ms: seconds * 1000 }).split(", ")[1];
  assert.deepEqual(
    [44, 45, 89, 90, 14 * 60, 18 * 60, 100 * 60, 101 * 60].map(left),
    ["less than a minute", "about a minute", "about a minute", "about 2 minutes", "about 14 minutes", "about 20 minutes", "about 100 minutes", "about 2 hours"].map(
      (time) => `${time} left`,
    ),
  );
});

test("VMs on their way share one alarm after the others", () => {
  const all = status([], ["vm:a", "vm:b", "vm:c"].map(down));
  const texts = (status: Status) => alarmsOf(status).map(({ text }) => text);
  assert.deepEqual(texts(all), ["vm:c is down", "2 VMs have been down for a long time, and are queued to start"]);
  assert.equal(healthOf(all, false)[1], "2 problems need attention");
  assert.equal(texts({ ...all, forecast: undefined }).length, 3);
});

test("the heading names only the VMs that are not on their way", () => {
  assert.deepEqual(healthOf(status(["vm:a", "vm:b"]), false), ["warning", "VMs are starting"]);
  assert.equal(healthOf(status(["vm:a", "vm:b", "vm:c"]), false)[1], "c is down");
});
