/** The real hosts of `tests/lab/tests/console.rs`, and the steps that all scripts for them take. */

import assert from "node:assert/strict";
import { createInterface } from "node:readline";

const answers = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/** Asks the lab: `run HOST COMMAND`, `cut HOST`, or `hang HOST`, which also silences its BMC. */
export async function lab(...words) {
  console.log(`lab ${JSON.stringify(words)}`);
  const { ok, text } = JSON.parse((await answers.next()).value);
  assert.ok(ok, `${words.join(" ")}: ${text}`);
  return text;
}

export const address = (host) => `10.77.0.1${host}`;
export const heading = (page, name) => page.getByRole("heading", { name }).first().waitFor();
/** Presses the button of this name; the one in the topmost dialog if there are several. */
export const press = (page, name) => page.getByRole("button", { name, exact: true }).last().click();
export const go = (page, name) => page.getByRole("link", { name, exact: true }).click();

export async function putIntoForce(page) {
  await press(page, "Apply on all hosts");
  await page.getByText("Done", { exact: true }).waitFor();
  await press(page, "Close");
}

/** Starts a second server of Cockpit, for one user and without a login. Its session ends when no page is open. */
export async function serve(host, user = "root", port = 9190) {
  const server = "/usr/lib/cockpit/cockpit-ws --local-session=/usr/bin/cockpit-bridge --no-tls --address=0.0.0.0";
  await lab("run", `node${host}`, `systemd-run --quiet --uid=${user} --setenv=HOME=/tmp ${server} --port=${port}`);
  await lab("run", `node${host}`, `until ss --listening --tcp --numeric | grep --quiet :${port}; do sleep 0.1; done`);
  return `http://${address(host)}:${port}`;
}
