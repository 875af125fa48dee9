import assert from "node:assert/strict";
import test from "node:test";
import { hasToldPower } from "../src/commands";
import { type Typed, changeOf } from "../src/messages";
import { hasPassword, optionOf } from "../src/service-form";

test("the secrets of a webhook are input, and no arguments", () => {
  const typed: Typed = { mail: "root", receiver: "template", address: "https://example.com/s3", keepsHeaders: false, headers: "A: s3\n\nB: s3\n", template: "s3\n\n${text}" };
  const { words, input } = changeOf(typed);
  assert.equal(words.join(" "), "notify set mail=root format= webhook webhook_headers webhook_body");
  assert.equal(input, "https://example.com/s3\nA: s3\nB: s3\n\ns3\n\n${text}");
  assert.equal(changeOf({ ...typed, address: "", headers: "", template: "" }).input, "\n");
});

test("a resource is one option, and has no password", () => {
  const resource = { kind: "fs", values: { "Device or NFS export": "LABEL=a,b", "Mount point": " /srv " }, more: "fstype=xfs, options=ro,nodev" };
  assert.equal(optionOf(resource), "--fs=LABEL=a\\,b:/srv,fstype=xfs,options=ro,nodev");
  const texts = ["options=password=a", "url=db://me:a@host", "password_file=/a", "ping=1"];
  assert.deepEqual(texts.map((more) => hasPassword({ ...resource, more })), [true, true, false, false]);
});

test("a fence agent that cannot run has not answered, although it exits with 2", () => {
  const outputs = ["Status: OFF", "", "line 4: syntax error near `off)'", "Failed: Unrecognised action 'off'"];
  assert.deepEqual(outputs.map((output) => hasToldPower({ status: 2, output })), [true, false, false, false]);
});
