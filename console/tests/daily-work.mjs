/**
 * An administrator makes a new cluster green, and does the day's work on VMs of node2 from the console of node1.
 * `tests/lab/tests/console.rs` starts this when `belay init` and `join` have finished.
 */

import assert from "node:assert/strict";
import { inspect, openBrowser, openPage, PATIENCE } from "./browser.mjs";
import { go, heading, lab, press, putIntoForce, serve } from "./lab.mjs";

const { BMC_PASSWORD, GUESTS } = process.env;
const VMS = ["desk1", "desk2"];
const eventually = (host, test) => lab("run", host, `until ${test}; do sleep 0.2; done`);

const browser = await openBrowser();
const page = await openPage(browser, await serve(1));
const row = (vm) => page.getByRole("table", { name: "VMs" }).locator("tbody tr", { hasText: vm });

/** Confirms the open dialog, and closes it when its command has succeeded. */
async function confirm(title) {
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("button", { name: title, exact: true }).click();
  await dialog.getByRole("button", { name: "Close", exact: true }).waitFor();
  assert.equal(await dialog.locator(".pf-m-success").count(), 1, await dialog.innerText());
  await press(page, "Close");
}

async function choose(menu, title) {
  await press(page, menu);
  await page.getByRole("menuitem", { name: title, exact: true }).click();
}

console.log("── each warning of the new cluster has a button");
await heading(page, "office: Fencing needs a test");
await inspect(page, "new-cluster");
await press(page, "Test how node2 and node3 are fenced");
await confirm("Test how node2 and node3 are fenced");
await page.getByText("Not protected: node2 and node3").waitFor();
assert.equal(await page.getByText(/BMC alone does not/).count(), 1);
await press(page, "Use the watchdog");
await page.getByText(/watchdog="fallback"/).waitFor();
await press(page, "Cancel");
await press(page, "Rely on the BMCs alone");
await putIntoForce(page);
await page.getByRole("link", { name: "Open the console of node2" }).waitFor();
await page.goto("about:blank");
await lab("run", "node2", "belay fence test node1 --yes");
await page.goto(`${await serve(1)}/cockpit/@localhost/belay/index.html#/`);
await heading(page, "office: All is well");

console.log("── new VMs are offered for protection");
assert.match(await page.getByText(/^Create a VM/).innerText(), /^Create a VM(, on node[23])?$/);
for (const vm of VMS) {
  // At first, desk1 ignores a request to shut down.
  const image = vm === "desk1" ? "deaf1" : "db1";
  await lab("run", "node2", `cp ${GUESTS}/${image}.qcow2 ${GUESTS}/${vm}.qcow2 && virt-install --quiet --import --noautoconsole --check all=off \
    --name ${vm} --osinfo linux2020 --virt-type qemu --machine pc --memory 64 --vcpus 1 --disk ${GUESTS}/${vm}.qcow2,bus=virtio --network none --graphics vnc --video vga`);
  await press(page, `Protect ${vm}`);
  await putIntoForce(page);
}

console.log("── the table has their sizes and their measured load");
await row("desk1").getByText("64 MiB, 1 vCPU").waitFor();
await row("desk1").locator('[data-label="CPU"]', { hasText: /^\d+ %$/ }).waitFor();
await row("desk1").locator('[data-label="Memory"]', { hasText: /^\d+ MiB$/ }).waitFor();
await page.locator(".host", { hasText: "node3" }).getByText(/^CPU \d+ %$/).waitFor();
await inspect(page, "healthy");
assert.ok(await page.evaluate(() => [...document.fonts].some(({ status }) => status === "loaded")), "the page lacks Cockpit's font");
for (const first of ["desk1", "desk2"]) {
  await press(page, "Sort by VM");
  await page.locator("tbody tr:first-child", { hasText: first }).waitFor();
}
assert.match(await lab("run", "node3", "belay load"), /^node2: CPU \d+ %, memory .* of .*\n {2}desk1 +\d+ % +\d+ MiB$/m);

console.log("── nothing is measured while nobody looks");
await lab("run", "node1", "pgrep --full '^belay --json load'");
await go(page, "Events");
await eventually("node1", "! pgrep --full '^belay --json load'");

console.log("── a VM's screen and its serial console");
await go(page, "Cluster");
await press(page, "desk1");
await page.waitForFunction(() => document.querySelector("img.screen")?.naturalWidth === 720);
await press(page, "Connect");
const serial = page.locator(".serial .xterm-rows");
await serial.getByText("desk1 runs on node2").waitFor();
// The guest prints a dot for each write to its disk.
await serial.getByText(/^\.{3}/).waitFor();
await inspect(page, "guest");
await page.locator(".serial").click();
await page.keyboard.press("Control+]");
await serial.getByText("[Disconnected]").waitFor();
await press(page, "Connect");
await serial.getByText("Escape character").waitFor();
await press(page, "Disconnect");
await eventually("node1", "! pgrep --exact virsh");
assert.equal(await lab("run", "node1", "belay vm screenshot desk1 /root/desk1.png >/dev/null && stat --format=%a /root/desk1.png"), "600\n");

console.log("── it is forced off, and gets more memory in cockpit-machines");
await press(page, "Force desk1 off");
await page.getByText("pulling the plug of desk1").waitFor();
await confirm("Force desk1 off");
await heading(page, "desk1 is disabled");
assert.match(await lab("run", "node2", "virsh domstate desk1 --reason"), /^shut off \(destroyed\)/);
const link = new URL(await page.getByRole("link", { name: "Hardware and graphical console, on node2" }).getAttribute("href"));
assert.equal(link.hostname, "node2");
const machines = await (await browser.newContext()).newPage();
machines.setDefaultTimeout(PATIENCE);
// The test hosts have no KVM, and cockpit-machines would ask about that first.
await machines.addInitScript(() => localStorage.setItem("virtualization-disabled-ignored", "true"));
await machines.goto(`${await serve(2)}${link.pathname}${link.hash}`);
const frame = machines.frameLocator("iframe[name$='/machines']");
await frame.locator("#vm-desk1-memory-count").getByRole("button").click();
await frame.locator("#vm-desk1-memory-modal-max-memory").fill("256");
await frame.locator("#vm-desk1-memory-modal-save").click();
await eventually("node1", "belay vm show desk1 | grep --quiet 262144");
await machines.close();
await lab("run", "node2", `cp ${GUESTS}/db1.qcow2 ${GUESTS}/desk1.qcow2`);

console.log("── several VMs at once");
await go(page, "Cluster");
await page.getByLabel("Select all listed VMs").check();
for (const title of ["Start desk1", "Migrate 2 VMs to node3", "Disable 2 VMs", "Start 2 VMs"]) {
  await choose("Actions for the selected VMs", title);
  await confirm(title);
  if (title.startsWith("Migrate")) assert.deepEqual((await lab("run", "node3", "virsh list --name")).trim().split("\n").sort(), VMS);
}
await row("desk1").getByText("256 MiB, 1 vCPU").waitFor();

console.log("── a fence device is changed, and a witness set up");
await go(page, "Configuration");
await press(page, "Change bmc-node2");
await page.getByLabel("Login password or passphrase", { exact: true }).fill(BMC_PASSWORD);
await page.getByLabel("Show all settings of the agent").check();
await page.getByLabel("Privilege level on IPMI device").selectOption("administrator");
await inspect(page, "change-fence-device");
await press(page, "Continue");
await putIntoForce(page);
assert.match(await lab("run", "node1", "belay config show"), /name="bmc-node2".*privlvl="administrator"/);
await lab("run", "node1", `mkdir ${GUESTS}/witness`);
await press(page, "Set up a witness");
await page.getByLabel("Shared directory or empty device").fill(`${GUESTS}/witness`);
await press(page, "Continue");
await putIntoForce(page);
await page.getByText(new RegExp(`write heartbeats to .*${GUESTS}/witness`)).waitFor();

console.log("── a user without rights can do none of this");
await lab("run", "node1", "useradd guest");
const guest = await openPage(browser, await serve(1, "guest", 9191), "vm/vm:desk1");
await guest.getByText("Only an administrator may do this").waitFor();
for (const name of ["Force desk1 off", "Stop protecting desk1"]) assert.ok(await guest.getByRole("button", { name }).getAttribute("aria-disabled"));
assert.equal(await guest.locator("img.screen, .serial").count(), 0);
for (const words of ["vm screenshot desk1 --json", "vm console desk1", "vm force-off desk1 --yes", "vm remove desk1 --yes", "disable desk1 desk2"]) {
  await lab("run", "node1", `! runuser --user guest -- belay ${words}`);
}

console.log("── the VMs keep running without protection");
await go(page, "Cluster");
await page.getByLabel("Select all listed VMs").check();
await choose("Actions for the selected VMs", "Stop protecting 2 VMs");
await putIntoForce(page);
await heading(page, "2 VMs that Belay does not protect");
await browser.close();
process.exit();
