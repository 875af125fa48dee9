/**
 * An administrator sets a cluster up in the browser, protects a VM, moves it with the keyboard, and reads what happened when
 * a host lost its power. `tests/lab/tests/console.rs` starts this with three real hosts, and carries out what it asks for.
 */

import assert from "node:assert/strict";
import { inspect, openBrowser, openPage, PATIENCE } from "./browser.mjs";
import { address, go, heading, lab, press, putIntoForce, serve } from "./lab.mjs";

const { BMC_ADDRESS, BMC_USER, BMC_PASSWORD, GUESTS } = process.env;

const configuration = () => lab("run", "node1", "belay config show --with-passwords");

async function fillBmc(page, host) {
  await page.getByLabel("Address of this host’s BMC").fill(`${BMC_ADDRESS}:${622 + host}`);
  await page.getByLabel("User of the BMC").fill(BMC_USER);
  await page.getByLabel("Password of the BMC").fill(BMC_PASSWORD);
}

const browser = await openBrowser();
const first = await openPage(browser, await serve(1));

console.log("── a new cluster");
await heading(first, "This host is not in a cluster yet");
await inspect(first, "set-up");
await first.getByLabel("Name of the cluster").fill("office");
await fillBmc(first, 1);
await press(first, "Create the cluster");
await heading(first, "office: ");

console.log("── two more hosts");
const pages = [undefined, first];
await go(first, "Configuration");
for (const host of [2, 3]) {
  await press(first, "Add a host");
  const code = await first.locator(".code").textContent();
  const page = await openPage(browser, await serve(host));
  await press(page, "Join a cluster");
  await page.getByLabel("A member of the cluster").fill(address(1));
  await page.getByLabel("Invitation code").fill(code);
  await fillBmc(page, host);
  await press(page, "Join");
  await heading(page, "office: ");
  await first.getByText("The host is a member").waitFor();
  await press(first, "Close");
  pages.push(page);
}

console.log("── a VM is protected");
await press(first, "Protect web1");
await first.getByText('<vm name="web1"/>').waitFor();
await inspect(first, "change");
await putIntoForce(first);

console.log("── a fence device");
await press(first, "Add a fence device");
await first.getByLabel("IP address or hostname of fencing device").waitFor();
await first.getByLabel("Show all settings of the agent").check();
for (const [label, value] of [
  ["Name", "spare"],
  ["IP address or hostname of fencing device", BMC_ADDRESS],
  ["Login name", BMC_USER],
  ["Login password or passphrase", BMC_PASSWORD],
  ["Ciphersuite to use (same as ipmitool -C parameter)", "3"],
]) {
  await first.getByLabel(label, { exact: true }).fill(value);
}
await first.getByLabel("Use Lanplus to improve security of connection").check();
await press(first, "Test it");
await first.getByText("The device responds").waitFor();
await inspect(first, "fence-device");
await press(first, "Continue");
await first.getByText(/password=\*+/).waitFor();
await press(first, "Cancel");
assert.equal(await first.getByLabel("Login name").inputValue(), BMC_USER);
await press(first, "Cancel");
console.log("── a failover domain, ordered with the mouse");
await press(first, "Add a domain");
await first.getByLabel("Name", { exact: true }).fill("west");
await first.getByText("3. node3").dragTo(first.getByText("1. node1"));
await press(first, "Continue");
await first.getByText('<failoverdomainnode name="node3" priority="1"/>').waitFor();
await putIntoForce(first);
await first.locator(".titled").getByRole("button", { name: "Remove the domain west" }).waitFor();

console.log("── messages");
await lab("run", "node1", "printf '#!/bin/sh\\ncat >> /run/mail\\n' > /usr/sbin/sendmail && chmod +x /usr/sbin/sendmail");
await press(first, "Change the recipients");
await first.getByLabel("Email addresses").fill("admin@example.com");
const webhook = first.getByLabel("Webhook", { exact: true });
await webhook.selectOption("template");
await first.getByLabel("Webhook URL").fill(`http://${address(1)}:9190/t0ken`);
await first.getByLabel("HTTP headers").fill("Authorization: Bearer t0ken\n\nPriority: high");
await first.getByLabel("Body template").fill('{"message": ${text}}');
await press(first, "Continue");
await first.getByText("webhook_body is not JSON").waitFor();
await press(first, "Cancel");
await first.getByLabel("Body template").fill('{"message": "${text}"}');
await inspect(first, "messages");
assert.ok(await first.locator("dialog select + .arrow").isVisible());
await press(first, "Continue");
assert.doesNotMatch(await first.getByLabel("Difference and effects").innerText(), /t0ken/);
await putIntoForce(first);
await first.getByText("a template of your own; headers: Authorization, Priority").waitFor();
for (const [receiver, shown, written] of [
  ["ntfy", "ntfy; headers", /9190\/t0ken" webhook_headers="Authorization: Bearer t0ken&#10;Priority: high" format="ntfy"\/>/],
  ["none", "none", /<notifications mail="admin@example.com"\/>/],
]) {
  await press(first, "Change the recipients");
  await webhook.selectOption(receiver);
  await press(first, "Continue");
  await putIntoForce(first);
  await first.locator("dd", { hasText: shown }).waitFor();
  assert.match(await configuration(), written);
}
await press(first, "Send a test notification");
await first.getByText("mail to admin@example.com: sent").waitFor();
await press(first, "Close");
assert.match(await lab("run", "node1", "cat /run/mail"), /^To: admin@example.com/);

console.log("── the text");
await press(first, "Edit the text");
const text = first.getByLabel("Text of cluster.conf");
await text.fill((await text.inputValue()).replace("nodeid", "nodeidd"));
await first.locator("mark", { hasText: "nodeidd" }).waitFor({ state: "attached" });
await inspect(first, "text");
await first.keyboard.press("Escape");
await inspect(first, "configuration");

console.log("── it migrates, by keyboard only");
const second = pages[2];
await second.getByRole("button", { name: "Actions for web1" }).focus();
await second.keyboard.press("Enter");
await second.getByRole("menu").waitFor();
while (!(await second.evaluate(() => document.activeElement.textContent)).endsWith("to node3")) {
  await second.keyboard.press("ArrowDown");
}
await second.keyboard.press("Enter");
await second.getByText("web1 moves from node1 to node3.").waitFor();
while ((await second.evaluate(() => document.activeElement.textContent)) !== "Migrate web1 to node3") {
  await second.keyboard.press("Tab");
}
await second.keyboard.press("Enter");
await second.getByText("done; it runs on node3").waitFor();
await second.keyboard.press("Escape");
await inspect(second, "cluster");
assert.equal(await second.getByText("Not protected: it was never fenced").count(), 0);
assert.equal(await second.getByRole("heading", { name: "All is well" }).count(), 0);

await second.setViewportSize({ width: 400, height: 900 });
const { height } = await second.getByRole("table", { name: "VMs" }).locator("tbody tr").boundingBox();
assert.ok(height < 70, `a VM takes ${height} pixels`);
await second.setViewportSize({ width: 1280, height: 900 });

console.log("── its size and settings");
await press(second, "web1");
await second.getByText(/^\d+ MiB, 1 vCPU$/).waitFor();
await press(second, "Change the settings");
await second.getByLabel("Start order").fill("5");
await second.getByLabel("If the guest powers off").selectOption("start it again");
await second.getByRole("option", { name: "west" }).waitFor({ state: "attached" });
await inspect(second, "settings");
await press(second, "Continue");
await putIntoForce(second);
await second.locator("dd", { hasText: "start it again" }).waitFor();
assert.match(await configuration(), /<vm name="web1" guest_shutdown="recover" priority="5"\/>/);
await inspect(second, "vm");

console.log("── its events, and all events");
await go(second, "All its events");
const events = second.getByRole("list", { name: "Events" });
await events.getByText("migrating from node1 to node3").waitFor();
assert.deepEqual([...new Set(await events.locator("b").allTextContents())], ["web1"]);
await second.getByLabel("VM", { exact: true }).selectOption("all");
await events.getByText("of cluster office is active").first().waitFor();
await lab("run", "node1", "belay freeze web1 && belay unfreeze web1");
await events.getByText("root asked to unfreeze it").waitFor();
await inspect(second, "events");

console.log("── a forbidden migration comes last, and has no active button");
await lab("run", "node2", "belay domain add east node2 node3 restricted=1 --yes && belay vm set web1 domain=east --yes");
await go(second, "Cluster");
await press(second, "Actions for web1");
const forbidden = second.getByRole("menuitem").last().filter({ hasText: /^Migrate web1 to node1.*domain/ });
await forbidden.waitFor();
await forbidden.click();
await second.getByText("The cluster would refuse this").waitFor();
assert.ok(await second.getByRole("button", { name: "Migrate web1 to node1" }).getAttribute("aria-disabled"));
await press(second, "Cancel");
await press(first, "Remove the domain east");
await putIntoForce(first);

console.log("── what if");
await go(second, "What if");
await press(second, "node3 fails");
await second.getByText("All VMs would run.").waitFor();
await inspect(second, "what-if");

console.log("── a new service shows its resources, moves, and stops");
const unit = "printf '[Service]\\nExecStart=sleep infinity\\n' > /etc/systemd/system/shop.service";
for (const host of [1, 2, 3]) await lab("run", `node${host}`, unit);
await press(first, "Add a service");
await first.getByLabel("Name", { exact: true }).fill("front");
await first.getByLabel("Address", { exact: true }).fill("10.77.0.100");
for (const kind of ["File system", "systemd unit"]) await first.getByLabel("Add a resource").selectOption(kind);
await first.getByLabel("Unit", { exact: true }).fill("shop");
await first.getByLabel("Start it now").uncheck();
await inspect(first, "new-service");
await press(first, "Remove: File system");
await press(first, "Continue");
await putIntoForce(first);
await lab("run", "node1", "clusvcadm -e front -m node1 && systemctl is-active shop");
const addresses = (host) => lab("run", host, "ip -brief address");
/** Presses a button of the service's page, confirms the request, and waits for its answer. */
async function request(button, title, answer) {
  await press(second, button);
  await second.getByRole("dialog").getByRole("button", { name: title, exact: true }).click();
  await second.getByText(answer).waitFor();
  await press(second, "Close");
}
await go(second, "Cluster");
await second.getByRole("table", { name: "Services" }).getByRole("button", { name: "front", exact: true }).click();
await heading(second, "service:front is started on node1");
await second.getByText("ip:10.77.0.100").first().waitFor();
await request("Relocate it there", "Relocate service:front to node3", "done; it runs on node3");
assert.match(await addresses("node3"), /10\.77\.0\.100/);
await request("Disable service:front", "Disable service:front", "disable service:front: done");
for (const host of ["node1", "node3"]) assert.doesNotMatch(await addresses(host), /10\.77\.0\.100/);
await heading(second, "service:front is disabled");
assert.equal(await second.locator("main .icon-success").count(), 0);
await press(second, "Change the settings");
await second.getByLabel("After a failure").selectOption("relocate");
await press(second, "Continue");
await putIntoForce(second);
await second.locator("dd", { hasText: "start it on another host" }).waitFor();
await press(first, "Remove service:front");
await putIntoForce(first);
assert.doesNotMatch(await configuration(), /front/);

console.log("── the host loses its power");
await go(second, "Failovers");
await lab("cut", "node3");
await heading(second, /^node3 was lost\. [\d.]+ s later, web1 ran on node[12]\.$/);
const lane = second.getByRole("group", { name: "web1" }).getByRole("button");
assert.match((await lane.allTextContents()).join(), /^on node3,down [\d.]+ s,on node[12]$/);
await lane.nth(1).click();
await second.locator(".cause", { hasText: "node3 is lost" }).waitFor();
await inspect(second, "failover");

console.log("── it stays off until a person switches it on");
await go(first, "Cluster");
await first.getByText("node3 stays off, and the cluster can lose quorum if one more host fails").waitFor();
await inspect(first, "stays-off");
await press(first, "Power on node3");
await first.getByRole("dialog").getByRole("button", { name: "Power on node3" }).click();
await first.getByText("switch on node3: node3 is being switched on").waitFor();
await press(first, "Close");
await lab("run", "node1", "until clustat -m node3; do sleep 0.5; done; belay migrate web1 --to node2");

console.log("── a host hangs, and its BMC is dead");
await lab("run", "node2", `virsh -q define ${GUESTS}/db1.xml && virsh -q start db1 && belay vm add db1 --yes`);
await first.getByText("2 of 2 VMs running").waitFor();
await lab("hang", "node2");
const night = `db1 and web1 are probably down. node2 is lost, and its BMC (${BMC_ADDRESS}) does not answer. node2 is silent everywhere. Make sure that node2 is off, then run: belay ack-fence node2`;
await first.locator(".pf-m-danger", { hasText: night }).waitFor();
await heading(first, "office: 2 VMs are probably down");
await inspect(first, "night");
const status = await lab("run", "node1", "belay status");
console.log(status);
for (const screen of [status, await first.locator("body").innerText()]) {
  assert.ok(screen.includes(night), screen);
  assert.equal(screen.match(/ack-fence|BMC(?! alone)/g).length, 2, screen);
  assert.match(screen, /0 of 2 (services|VMs) running/);
  assert.doesNotMatch(screen, /\bstarted\b|exit status/);
}
assert.match(await lab("run", "node1", "belay why node2"), /Connection timed out/);
assert.match(await lab("run", "node1", "belay metrics"), /^belay_services_waiting 2$/m);
await go(first, "Failovers");
await heading(first, "node2 was lost. db1 and web1 are probably down, and wait for fencing.");
await inspect(first, "night-failovers");
assert.doesNotMatch(await first.locator("body").innerText(), /exit status/);

console.log("── a person pulls its plugs, and confirms that it is off");
await go(first, "Cluster");
await lab("cut", "node2");
await press(first, "Confirm that node2 is off");
const dialog = first.getByRole("dialog");
await dialog.getByText(/web1 moves from node2 to node[13]/).waitFor();
await inspect(first, "confirm");
assert.ok(await dialog.getByRole("button", { name: "Confirm that node2 is off" }).getAttribute("aria-disabled"));
await dialog.getByLabel("Type node2 to confirm").fill("node2");
await dialog.getByRole("button", { name: "Confirm that node2 is off" }).click();
await dialog.getByText(/web1 started on node[13]/).waitFor();
await press(first, "Close");
await go(first, "Configuration");
await press(first, "Remove bmc-node2");
await putIntoForce(first);

console.log("── a user without rights");
await lab("run", "node1", "useradd guest");
const guest = await openPage(browser, await serve(1, "guest", 9191));
await heading(guest, "office: ");
await press(guest, "Actions for web1");
const item = guest.getByRole("menuitem", { name: "Restart web1", exact: true });
assert.match(await item.getAttribute("title"), /^You have read-only access/);
await item.click({ force: true });
assert.equal(await guest.getByRole("dialog").count(), 0);

console.log("── a member of group belay logs in to Cockpit, and the history has the name");
await lab("run", "node1", "useradd --create-home --groups belay,sudo alice && echo alice:s3cret | chpasswd");
const cockpit = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();
cockpit.setDefaultTimeout(PATIENCE);
await cockpit.goto(`https://${address(1)}:9090/belay`);
await cockpit.getByLabel("User name").fill("alice");
await cockpit.getByLabel("Password", { exact: true }).fill("s3cret");
await cockpit.getByRole("button", { name: "Log in" }).click();
const own = cockpit.frameLocator("iframe[name$='/belay']");
await press(own, "Actions for web1");
await own.getByRole("menuitem", { name: "Freeze web1" }).click();
await press(own, "Freeze web1");
await own.getByText("alice asked to freeze it").waitFor();
await own.getByText("freeze vm:web1: done").waitFor();

await press(own, "Close");
console.log("── and becomes an administrator");
await go(own, "Configuration");
await own.getByText("Only an administrator may see and change the configuration").waitFor();
await cockpit.getByRole("button", { name: "Limited access" }).click();
await cockpit.getByLabel("Password for alice:").fill("s3cret");
await cockpit.getByRole("button", { name: "Authenticate" }).click();
await own.getByRole("heading", { name: "cluster.conf" }).waitFor();
await cockpit.close();

console.log("── the daemon stops under the open page");
await go(first, "Cluster");
await lab("run", "node1", "systemctl stop belayd");
await first.getByText("belayd does not answer on this host").waitFor();
await first.getByRole("link", { name: "node2" }).waitFor();
await inspect(first, "no-daemon");
await press(first, "Start belayd");
await first.getByText("belayd does not answer on this host").waitFor({ state: "detached" });

console.log("── no quorum");
await lab("cut", "node3");
await heading(first, "office: No quorum");
await inspect(first, "no-quorum");
await browser.close();
process.exit();
