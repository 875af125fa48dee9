import assert from "node:assert/strict";
import { test } from "node:test";

/** Like Cockpit's channel, it reports its closing before `close` returns. */
function channel() {
  const listeners = new Map<string, (event: unknown, data: object) => void>();
  return {
    send() {},
    addEventListener: (name: string, listener: (event: unknown, data: object) => void) => listeners.set(name, listener),
    close: () => listeners.get("close")?.(undefined, {}),
  };
}

test("a connection that the page closes does not count as closed by the daemon", async () => {
  Object.assign(globalThis, { window: globalThis, cockpit: { channel } });
  const { Connection } = await import("../src/connection");
  const connection = new Connection("control.sock", false);
  const events = connection.follow("Events", {}, () => {});
  connection.close();
  await assert.rejects(events, { code: "closed" });
});
