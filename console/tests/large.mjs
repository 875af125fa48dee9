/**
 * The page with 50 hosts and 10,000 VMs: a burst of 1,000 events, the start after a power failure, and 200 services beside the
 * VMs. Then planned work. The answers come from this script, because no test machine has such a cluster.
 */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, openBrowser, openPage } from "./browser.mjs";

const HOSTS = 50;
const VMS = 10_000;
const TREES = 200;
const EVENTS = 1000;
const PORT = 9191;

const folder = mkdtempSync(join(tmpdir(), "belay-console-"));
const socket = join(folder, "control.sock");
const feeds = new Set();
const now = Date.now();

const services = Array.from({ length: VMS }, (_, at) => ({
  name: `vm:guest${at}`,
  state: at < 5 ? "stopped" : "started",
  frozen: false,
  guarded: null,
  owner: at < 5 ? null : (at % HOSTS) + 1,
  last_owner: null,
  restarts: 0,
  transition: now - at * 60_000,
  waiting: at < 5 ? "no host has enough memory" : null,
}));
const members = Array.from({ length: HOSTS }, (_, at) => ({
  id: at + 1,
  name: `host${at + 1}`,
  online: true,
  local: at === 0,
  configured: true,
  state: "online",
  mode: "active",
  since: now,
  detail: "",
  fenced: at < 3 ? null : now,
  unprotected: at < 3 ? `it was never fenced so far with these devices; to test them, run: belay fence test host${at + 1}` : null,
  memory_mib: 512_000,
  used_mib: 400_000,
}));
let storm = {};
let screenshot;
const status = () => ({
  cluster: "large",
  config_version: 1,
  node: 1,
  phase: "working",
  quorate: true,
  index: 1,
  time: Date.now(),
  age_ms: 0,
  locked: false,
  disarmed: null,
  members,
  services,
  alarms: ["5 VMs can run on one host only, or on none; to see why, run: belay vm check"],
  alarm_details: [
    {
      name: "many-vms-unprotected",
      hosts: [],
      services: [],
      commands: [{ words: ["belay", "vm", "check"], on: null }],
      text: "5 VMs can run on one host only, or on none; to see why, run: belay vm check",
    },
  ],
  rights: "read",
  ...storm,
});
const event = (index) => ({
  id: { index, part: 0 },
  time: Date.now(),
  kind: "service",
  severity: "notice",
  node: (index % HOSTS) + 1,
  service: `vm:guest${index % VMS}`,
  state: "started",
  text: `started on host${(index % HOSTS) + 1}`,
});

const daemon = createServer((client) => {
  let rest = "";
  const reply = (parameters, continues) => client.write(`${JSON.stringify({ parameters, continues })}\0`);
  client.on("error", () => {});
  client.on("data", (data) => {
    const messages = (rest + data).split("\0");
    rest = messages.pop();
    for (const { method, more, parameters } of messages.map((message) => JSON.parse(message))) {
      if (method.endsWith(".Events") && !more) {
        const history = Array.from({ length: (parameters.before?.index ?? 151) - 1 }, (_, at) => event(at + 1));
        reply({ events: history.slice(-parameters.last) });
      } else if (method.endsWith(".Events")) {
        reply({ events: [event(1)] }, true);
        feeds.add((events) => reply({ events }, true));
      } else if (method.endsWith(".Why")) {
        const hosts = members.slice(0, 3).map(({ id }) => ({ node: id, obstacle: "", preferred: id === 3, lacks: id === 3 ? "nginx.service is not installed" : null }));
        reply({ chain: [{ ...event(1), service: "service:guest0", severity: "warning", text: "runs on host1 without script:backup" }], hosts, screenshot });
      } else {
        const { services, ...others } = status();
        reply({ ...others, services: services.map((service) => ({ serving: service.owner ? "yes" : "down", ...service })) });
      }
    }
  });
}).listen(socket);

// The page's `belay` lists the resources of one service and the failovers, and repeats the words of other commands.
const resources = [
  { id: "fs:www", parent: null, text: "/dev/sdb1 on /srv/www" },
  { id: "ip:10.0.0.5", parent: null, text: "10.0.0.5/24" },
  { id: "systemd:nginx", parent: "ip:10.0.0.5", text: "nginx.service" },
  { id: "script:backup", parent: null, text: "/etc/init.d/backup" },
];
const listed = JSON.stringify([{ name: "service:guest0", resources, settings: { domain: "", recovery: "relocate" } }]);
const script = `#!/bin/sh
case "$*" in
  "--json service list") echo '${listed}' ;;
  "--json events --failovers") cat '${join(folder, "failovers")}' ;;
  "patch --dry-run") echo "guest7 cannot migrate"; exit 1 ;;
  *) echo "got: $*" ;;
esac
`;
writeFileSync(join(folder, "belay"), script, { mode: 0o755 });

const data = join(folder, "cockpit/belay");
cpSync("dist", data, { recursive: true });
const { conditions, ...manifest } = JSON.parse(readFileSync(join(data, "manifest.json"), "utf8"));
writeFileSync(join(data, "manifest.json"), JSON.stringify(manifest));
const server = spawn(
  "/usr/lib/cockpit/cockpit-ws",
  ["--local-session=/usr/bin/cockpit-bridge", "--address=127.0.0.1", `--port=${PORT}`, "--no-tls"],
  { env: { ...process.env, PATH: `${folder}:${process.env.PATH}`, XDG_DATA_HOME: folder, BELAY_SOCKET: socket }, stdio: "inherit" },
);
const browser = await openBrowser();

/** The server does not say when it listens. */
async function openOnceServed() {
  for (let left = 120; ; left--) {
    await sleep(1000);
    try {
      return await openPage(browser, `http://127.0.0.1:${PORT}`);
    } catch (error) {
      if (left === 0 || !error.message.includes("ERR_CONNECTION_REFUSED")) throw error;
    }
  }
}

try {
  const page = await openOnceServed();
  await page.getByRole("heading", { name: `${VMS} VMs` }).waitFor();
  await inspect(page, "large");
  assert.equal(await page.getByText("never fenced").count(), 1);
  await page.getByText("host1, host2 and host3 were never fenced").waitFor();
  await page.getByRole("button", { name: "Test how host2 and host3 are fenced" }).waitFor();

  const began = performance.now();
  await page.evaluate(() => {
    window.longest = 0;
    window.draws = 0;
    new PerformanceObserver((list) => {
      for (const { duration } of list.getEntries()) window.longest = Math.max(window.longest, duration);
    }).observe({ type: "longtask" });
    new MutationObserver(() => window.draws++).observe(document.getElementById("app"), { subtree: true, childList: true, characterData: true });
  });
  for (let index = 2; index <= EVENTS; index += 10) {
    for (const feed of feeds) feed(Array.from({ length: 10 }, (_, at) => event(index + at)));
    await sleep(5);
  }
  await sleep(3000);
  const { longest, draws, rows } = await page.evaluate(() => ({
    longest: window.longest,
    draws: window.draws,
    rows: document.querySelectorAll("tr").length,
  }));
  console.log(`${EVENTS} events: drawn ${draws} times, the longest pause was ${Math.round(longest)} ms`);
  assert.ok(rows < 100, `${rows} rows`);
  // The page also draws as time passes, so a slow machine has more draws.
  const seconds = Math.round((performance.now() - began) / 1000);
  assert.ok(draws < 50 + 2 * seconds, `drawn ${draws} times in ${seconds} s`);

  await page.getByLabel("Find a VM, host or state").fill("guest1999");
  await page.getByRole("button", { name: "guest1999", exact: true }).waitFor();
  assert.equal(await page.locator("tbody tr").count(), 1);
  await page.getByLabel("Find a VM, host or state").fill("");

  // 4,120 VMs run. The last one has no host, and the others wait for their turn.
  const down = services.slice(4120).map((service, at, { length }) => {
    const queued = "queued, because host1 starts at most 8 at a time";
    const waiting = at === length - 1 ? "no host has enough memory" : queued;
    return { ...service, state: "stopped", owner: null, waiting };
  });
  const up = services.slice(0, 4120).map((service) => ({ ...service, state: "started", owner: service.owner ?? 1, waiting: null }));
  const alarms = down.map(({ name, waiting }) => {
    const commands = [{ words: ["belay", "why", name], on: null }];
    return { name: "vm-down", hosts: [], services: [name], commands, text: `${name} has been down for 11m: ${waiting}` };
  });
  const coming = down.slice(0, -1).map(({ name }) => name);
  storm = {
    services: [...up, ...down],
    alarms: alarms.map(({ text }) => text),
    alarm_details: alarms,
    forecast: { running: up.length, wanted: VMS, blocked: 1, coming, left_ms: 900_000 },
  };
  await page.getByText("4,120 of 10,000 running, about 15 minutes left; 1 is blocked").waitFor();
  await page.getByRole("heading", { name: "2 problems need attention" }).waitFor();
  await page.getByText("vm:guest9999 has been down for 11m").waitFor();
  await page.getByText("5,879 VMs have been down for a long time").waitFor();
  assert.match(await page.locator("tbody tr", { hasText: "guest" }).first().innerText(), /guest9999/);
  await inspect(page, "storm");

  // A host with 1,250 VMs is lost.
  const lost = { ...event(2000), kind: "member", severity: "warning", service: undefined, state: "lost", text: "host1 is lost" };
  const ended = Array.from({ length: 1250 }, (_, at) => ({ ...event(2001 + at), time: lost.time, state: "stopped", cause: lost.id }));
  const outage = { host: 1, waits_for_fencing: false, failures: 0, since: lost.time, until: null, runs_on: null };
  const failover = {
    id: lost.id,
    began: lost.time,
    ended: null,
    requested: false,
    partial: false,
    hosts: [{ node: 1, event: lost.id, since: lost.time, until: lost.time, alive: false }],
    services: ended.map(({ service, id }) => ({ ...outage, name: service, event: id })),
    events: [lost, ...ended],
  };
  writeFileSync(join(folder, "failovers"), `${JSON.stringify([failover])}\n`);
  for (const feed of feeds) feed([lost, ...ended]);
  await page.getByRole("link", { name: "Failovers" }).click();
  await page.getByRole("button", { name: "Show more (1201 left)" }).waitFor();
  assert.equal(await page.locator(".events li").count(), 200);

  await page.getByRole("link", { name: "Events" }).click();
  const history = page.getByRole("list", { name: "Events" }).locator("b");
  for (const [first, length, button] of [[150, 100, "Older events"], [50, 50, "Newer events"], [150, 100]]) {
    await history.first().filter({ hasText: `guest${first}` }).waitFor();
    assert.equal(await history.count(), length);
    assert.equal(await page.getByRole("button", { name: /er events$/ }).count(), 1);
    if (button) await page.getByRole("button", { name: button }).click();
  }

  // Services with the names of VMs. One runs without a resource.
  const trees = up.slice(0, TREES).map((vm, at) => ({
    ...vm,
    name: `service:guest${at}`,
    partial: at === 0,
    waiting: at === 0 ? "runs without script:backup; repair that, then run: clusvcadm -c service:guest0" : null,
  }));
  const commands = [{ words: ["clusvcadm", "-c", "service:guest0"], on: null }];
  const partial = { name: "service-partial", hosts: ["host1"], services: ["service:guest0"], commands, text: `service:guest0 ${trees[0].waiting}` };
  storm = { services: [...trees, ...services], alarms: [partial.text], alarm_details: [partial], rights: "operate" };
  await page.getByRole("link", { name: "Cluster" }).click();
  await page.getByText(`9995 of ${VMS} VMs and ${TREES} of ${TREES} services running`).waitFor();
  await page.getByRole("heading", { name: `${VMS} VMs` }).waitFor();
  await page.getByText("199 VMs and 8 services").waitFor();
  await page.getByLabel("Find a service, host or state").fill("partial");
  await inspect(page, "services");
  await page.getByRole("table", { name: "Services" }).getByRole("button", { name: "guest0", exact: true }).click();
  await page.getByRole("heading", { name: "service:guest0 is started on host1, without some resources" }).waitFor();
  await page.getByText("/dev/sdb1 on /srv/www").waitFor();
  await page.getByRole("button", { name: "Relocate it there" }).first().waitFor();
  assert.equal(await page.getByText(/Migrate|Hardware and|Serial console/).count(), 0);
  await inspect(page, "service");
  const convalesce = { name: "Start the stopped resources of service:guest0" };
  await page.getByLabel("Alarms").getByRole("button", convalesce).click();
  await page.getByRole("dialog").getByRole("button", convalesce).click();
  await page.getByText("got: convalesce service:guest0").waitFor();

  // The screen of a guest that hung, first on this host and then on another one.
  screenshot = { node: 1, file: join(folder, "guest50.png"), time: now };
  await page.screenshot({ path: screenshot.file });
  storm = { rights: "configure" };
  const open = async (vm) => {
    await page.goto(page.url().replace(/[^/]*$/, encodeURIComponent(vm)));
    await page.reload();
  };
  await open("vm:guest50");
  await page.waitForFunction(() => document.querySelector("img.screenshot")?.naturalWidth === 1280);
  await inspect(page, "screenshot");
  screenshot.node = 2;
  await open("vm:guest51");
  await page.getByRole("link", { name: "See it in the console of host2" }).waitFor();
  assert.equal(await page.locator("img.screenshot").count(), 0);

  // Planned work on four hosts.
  screenshot = undefined;
  const transfer = { round: 4, total_bytes: 2 ** 34, left_bytes: 2200 * 2 ** 20, bytes_per_second: 110 * 2 ** 20, throttle_percent: 30 };
  const progress = page.getByText("to host2: round 4, 2.1 GiB of 16.0 GiB left, 110 MiB/s, guest slowed by 30 %, at least 20s more");
  const risks = { needed_for_quorum: true, unmanaged_vms: [{ name: "build", size: { memory_mib: 4096, vcpus: 2 } }] };
  storm = {
    rights: "configure",
    members: members.slice(0, 4).map((host) => ({ ...host, unprotected: null, ...(host.id === 2 && risks) })),
    services: [{ ...services[50], state: "migrating", migration: { to: 2, transfer } }, services[51]],
    balance: { vm: "vm:guest51", with: [], from: 2, to: 3, from_load: 780, to_load: 120 },
    alarms: [],
    alarm_details: [],
  };
  const dialog = page.getByRole("dialog");
  const press = (name) => page.getByRole("button", { name, exact: true }).first().click();
  const confirm = async (name, command) => {
    await dialog.getByRole("button", { name }).click();
    await dialog.getByText(`got: ${command}`, { exact: true }).waitFor();
    await press("Close");
  };
  await open("vm:guest50");
  await progress.waitFor();
  await page.getByText("its failover domain prefers this host").waitFor();
  await page.getByText("To create VMs and change their hardware, install cockpit-machines.").or(page.getByRole("button", { name: "Hardware and graphical console" })).waitFor();
  await inspect(page, "migration");
  await press("Cancel the migration of guest50");
  await confirm("Cancel the migration", "migrate vm:guest50 --cancel");
  await page.getByRole("link", { name: "Cluster" }).click();
  await page.getByText("host2 is 78 % full, and host3 is 12 % full. guest51 could migrate.").waitFor();
  await progress.waitFor();
  await press("Protect build");
  await confirm("Apply on all hosts", "vm add build --yes");
  await press("Actions for host2");
  await page.getByRole("menuitem", { name: "Drain host2" }).click();
  for (const risk of ["The cluster needs host2 for quorum", "build will stay on host2"]) await dialog.getByText(risk).waitFor();
  await confirm("Drain host2", "maintenance host2 --force");
  await press("Balance the hosts");
  await dialog.getByText("got: balance --dry-run").waitFor();
  await confirm("Balance the hosts", "balance --yes");
  await press("Patch the hosts");
  await dialog.getByText("guest7 cannot migrate").waitFor();
  assert.ok(await dialog.getByRole("button", { name: "Patch the hosts" }).getAttribute("aria-disabled"));
  await inspect(page, "patch-plan");
  await dialog.getByLabel("Restart the VMs that cannot migrate").check();
  await dialog.getByText("got: patch --dry-run --restart-vms").waitFor();
  await confirm("Patch the hosts", "patch --yes --no-wait --restart-vms");
  storm.patch = { state: "running", by: "root", began: now, done: [3], skipped: [4], left: [1, 2], step: "update", since: now, detail: "" };
  await page.getByText("host1: updating its packages").waitFor();
  assert.equal(await page.getByRole("button", { name: /Resume|Patch the|Balance/ }).count(), 0);
  Object.assign(storm.patch, { state: "paused", detail: "apt-get failed: no space left on device" });
  const choices = ["--resume", "--skip", "--abort"].map((option) => ({ words: ["belay", "patch", option], on: null }));
  storm.alarm_details = [{ name: "patch-paused", hosts: ["host1"], services: [], commands: choices, text: "belay patch has paused at host1" }];
  await press("Resume patching");
  await confirm("Resume patching", "patch --resume --yes --no-wait");
  assert.equal(await page.getByRole("button", { name: "Resume patching" }).count(), 2);
  await inspect(page, "patch");
} finally {
  await browser.close();
  server.kill();
  daemon.close();
  process.exitCode ??= 0;
}
process.exit();
