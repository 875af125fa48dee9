/** A new fence device, or new settings for one. The agent itself says which settings it has. */

import { useEffect, useState } from "preact/hooks";
import type { Change } from "./change";
import { type Ended, hasToldPower, isSecret, run } from "./commands";
import { Alert, Button, Checkbox, Dialog, DialogBody, Input, NextButtons, Select } from "./patternfly";

interface Parameter {
  name: string;
  text: string;
  required: boolean;
  secret: boolean;
  initial: string;
  options: string[];
  isSwitch: boolean;
}

/** Settings that Belay gives the agent itself, or that only a person at a terminal needs. */
const HIDDEN = /^(action|plug|port|nodename|method|verbose.*|debug.*|version|help|quiet|separator|.*_script|.*_timeout|delay|disable_.*|login_timeout|power_wait|retry_on|stonith_.*|missing_as_off)$/;
/** Settings that most devices need come first, in this order. */
const COMMON = ["ip", "ipaddr", "username", "login", "password", "passwd", "lanplus", "ssl", "ssl_insecure"];
/** Old names of the same settings. */
const OLD: Record<string, string> = { ipaddr: "ip", login: "username", passwd: "password" };

/** Any other program may switch a host off whatever it is asked. */
const isAgent = (program: string) => /^fence_\w+$/.test(program);

const SWITCH = [
  { value: "", text: "unchanged" },
  { value: "1", text: "yes" },
  { value: "0", text: "no" },
];

function parameters(metadata: string): Parameter[] {
  // Some agents print warnings of their Python first.
  const xml = metadata.slice(Math.max(0, metadata.indexOf("<resource-agent")));
  const document = new DOMParser().parseFromString(xml, "text/xml");
  const all = [...document.querySelectorAll("parameter")].map((node) => {
    const content = node.querySelector("content");
    const name = node.getAttribute("name") ?? "";
    return {
      name,
      text: node.querySelector("shortdesc")?.textContent?.trim() || name,
      required: node.getAttribute("required") === "1",
      secret: isSecret(name),
      initial: content?.getAttribute("default") ?? "",
      options: [...node.querySelectorAll("option")].map((option) => option.getAttribute("value") ?? ""),
      isSwitch: content?.getAttribute("type") === "boolean",
    };
  });
  const names = new Set(all.map((parameter) => parameter.name));
  const shown = all.filter(({ name }) => name && !HIDDEN.test(name) && !names.has(OLD[name] ?? ""));
  const rank = ({ name }: Parameter) => (COMMON.indexOf(name) + COMMON.length + 1) % (COMMON.length + 1);
  return shown.sort((one, other) => rank(one) - rank(other));
}

interface Props {
  hosts: string[];
  /** The device to change. */
  device?: { name: string; agent: string } | undefined;
  change: (change: Change) => void;
  onClose: () => void;
}

export function FenceDeviceForm({ hosts, device, change, onClose }: Props) {
  const [agents, setAgents] = useState<string[]>([]);
  const [agent, setAgent] = useState(device?.agent ?? "fence_ipmilan");
  const [settings, setSettings] = useState<Parameter[]>([]);
  const [values, setValues] = useState<Record<string, string>>({});
  const [name, setName] = useState("");
  const [host, setHost] = useState(hosts[0] ?? "");
  const [port, setPort] = useState("");
  const [all, showAll] = useState(false);
  const [test, setTest] = useState<Ended | "runs">();

  useEffect(() => {
    run(["find", "/usr/sbin/", "-name", "fence_*", "-printf", "%f\n"]).ended.then(({ output }) => {
      const others = /^fence_(ack_manual|node|tool|na|virtd|scsi_check|mpath_check|sanlockd)$/;
      setAgents(output.split("\n").filter((name) => isAgent(name) && !others.test(name)).sort());
    });
  }, []);
  useEffect(() => {
    setSettings([]);
    setTest(undefined);
    if (!isAgent(agent)) return;
    let isCurrent = true;
    const asking = run([agent], { input: "action=metadata\n" });
    asking.ended.then(({ output }) => isCurrent && setSettings(parameters(output)));
    return () => {
      isCurrent = false;
      asking.stop();
    };
  }, [agent]);

  const set = settings.flatMap((setting) => {
    const value = values[setting.name] ?? "";
    return value && (device || value !== setting.initial) ? [{ ...setting, value }] : [];
  });
  const ask = () => {
    setTest("runs");
    const lines = [...set.map(({ name, value }) => `${name}=${value}`), "action=status", ...(port ? [`port=${port}`] : [])];
    run([agent], { asRoot: true, input: `${lines.join("\n")}\n` }).ended.then(setTest);
  };
  const add = () => {
    // A password is typed into the command, because all users see its arguments.
    const words = set.map(({ name, secret, value }) => (secret ? name : `${name}=${value}`));
    const secrets = set.filter(({ secret }) => secret).map(({ value }) => `${value}\n`);
    const method = port ? `${host},port=${port}` : host;
    const input = secrets.join("");
    if (device) change({ title: `Change ${device.name}`, words: ["fence-device", "set", device.name, ...words, "--test"], input });
    else change({ title: `Add ${name}`, words: ["fence-device", "add", name, agent, ...words, "--host", method], input });
  };
  const missing = settings.find((setting) => setting.required && !setting.initial && !values[setting.name]);
  const refused = device ? set.length === 0 && "Enter a new value first" : (!name && "Name the device first") || (missing && `“${missing.text}” is missing`);
  const shown = settings.filter((setting) => all || setting.required || COMMON.includes(setting.name));
  return (
    <Dialog title={device ? `Change ${device.name}` : "Add a fence device"} onClose={onClose}>
      <DialogBody>
        <div class="pf-v6-c-form">
          {device ? (
            <p>
              {isAgent(agent)
                ? "Enter only the settings that change. Change a password on the device first, because the new settings are tested."
                : `${agent} is not a standard fence agent, so change its settings in the text of the configuration.`}
            </p>
          ) : (
            <>
              <Select label="Host that this device fences" value={host} options={hosts} onInput={setHost} />
              <Select label="Agent" value={agent} options={agents.length > 0 ? agents : [agent]} onInput={setAgent} />
              <Input label="Name" value={name} onInput={setName} required placeholder={`bmc-${host}`} />
            </>
          )}
          {shown.map((setting) => {
            const value = values[setting.name] ?? (device ? "" : setting.initial);
            const onInput = (value: string) => setValues({ ...values, [setting.name]: value });
            const label = setting.text;
            if (setting.isSwitch && device) {
              return <Select key={setting.name} label={label} value={value} options={SWITCH} onInput={onInput} />;
            }
            if (setting.isSwitch) {
              const on = /^(1|true|yes|on)$/i.test(value);
              return <Checkbox key={setting.name} label={label} checked={on} onInput={(on) => onInput(on ? "1" : "0")} />;
            }
            if (setting.options.length > 0) {
              return <Select key={setting.name} label={label} value={value} options={["", ...setting.options]} onInput={onInput} />;
            }
            return (
              <Input
                key={setting.name}
                label={label}
                value={value}
                onInput={onInput}
                required={setting.required && !device}
                secret={setting.secret}
              />
            );
          })}
          {!device && <Input label="Port or plug of the host, if the device has several" value={port} onInput={setPort} />}
          <Checkbox label="Show all settings of the agent" checked={all} onInput={showAll} />
        </div>
      </DialogBody>
      {test && test !== "runs" && (
        <Alert
          tone={hasToldPower(test) ? "success" : "danger"}
          title={hasToldPower(test) ? "The device responds" : "The test of the device failed"}
        >
          {test.status !== 0 && <pre class="output">{test.output.trim()}</pre>}
        </Alert>
      )}
      <NextButtons disabledBecause={refused} onNext={add} onClose={onClose}>
        {!device && (
          <Button disabledBecause={test === "runs" && "The test is running"} onClick={ask}>
            Test it
          </Button>
        )}
      </NextButtons>
    </Dialog>
  );
}
