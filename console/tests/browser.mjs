/** A headless browser, and the checks that every page has to pass. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const SHOTS = process.env.SHOTS ?? "node_modules/.cache/shots";
const FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-sync"];

/** No step takes that long, even on a busy machine. A shorter time helps while writing a test. */
export const PATIENCE = Number(process.env.PATIENCE_MS ?? 240_000);

export async function openBrowser() {
  const executablePath = execFileSync("sh", ["-c", "command -v chromium || command -v chromium-browser"], { encoding: "utf8" });
  const args = [...FLAGS, "--disable-component-update"];
  const browser = await chromium.launch({ executablePath: executablePath.trim(), args, timeout: PATIENCE });
  process.once("uncaughtException", (error) => reportFailure(browser, error));
  return browser;
}

/** A timeout says what was missing, and the pictures show what was there instead. */
async function reportFailure(browser, error) {
  console.error(error);
  const pages = browser.contexts().flatMap((context) => context.pages());
  await Promise.allSettled(pages.map((page, at) => page.screenshot({ path: `${SHOTS}/failure-${at + 1}.png`, timeout: 20_000 })));
  console.error(`The pages at that moment are ${SHOTS}/failure-*.png`);
  process.exit(1);
}

/** Opens the console that a server without a login serves. Errors in the page fail the test. */
export async function openPage(browser, server, path = "") {
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, colorScheme: "light" });
  const page = await context.newPage();
  page.setDefaultTimeout(PATIENCE);
  page.problems = [];
  page.on("pageerror", (error) => page.problems.push(error.stack));
  page.on("console", (message) => message.type() === "error" && page.problems.push(message.text()));
  await page.goto(`${server}/cockpit/@localhost/belay/index.html#/${path}`);
  return page;
}

/** The labels of lanes and tabs of which only a part is visible. */
function cutLabels() {
  const isCut = (label) => {
    const [own, room] = [label, label.closest(".segment, nav")].map((element) => element.getBoundingClientRect());
    return own.top < room.bottom - 1 && own.right > room.right + 1;
  };
  return [...document.querySelectorAll(".segment span, nav a")].filter(isCut).map((label) => label.textContent);
}

/** Takes pictures for a person to look at, and lets axe look for what excludes users. */
export async function inspect(page, name) {
  mkdirSync(SHOTS, { recursive: true });
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    // The second width is what Cockpit's navigation leaves of the first.
    for (const width of [1280, 1040, 400]) {
      await page.setViewportSize({ width, height: 900 });
      const fullPage = await page.evaluate(() => !document.querySelector("dialog") && document.body.scrollHeight < 2000);
      await page.screenshot({ fullPage, animations: "disabled", path: `${SHOTS}/${name}-${colorScheme}-${width}.png` });
      const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
      assert.ok(overflow <= 0, `${name} is ${overflow} pixels too wide at ${width}`);
      assert.deepEqual(await page.evaluate(cutLabels), [], `${name} at ${width}`);
    }
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(AXE);
    const { violations } = await page.evaluate(() => window.axe.run());
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    const found = serious.map(({ help, nodes }) => `${help}: ${nodes.map(({ html }) => html).slice(0, 3).join("\n  ")}`);
    assert.deepEqual(found, [], `${name}, ${colorScheme}`);
  }
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize({ width: 1280, height: 900 });
  assert.deepEqual(page.problems, [], name);
}
