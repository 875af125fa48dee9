/** What needs an administrator, with buttons for the commands that help. */

import { useState } from "preact/hooks";
import { type Action, whyNot } from "./action";
import type { Cluster } from "./cluster";
import { consoleOf } from "./other-consoles";
import { Alert, Button, type Tone } from "./patternfly";
import { untested } from "./protection";
import { clock, short, unquoted, word } from "./words";

interface Alarm {
  tone: Tone;
  text: string;
  actions: Action[];
  /** The host whose console can do what this one cannot. */
  from?: string;
}

/** The commands that alarms name, with what the page makes of them. Others stay text. */
const COMMANDS: Record<string, (name: string) => Action> = {
  "ack-fence": (name) => acknowledge(name),
  arm: () => ARM,
  "config apply": () => ({ title: "Put the edited file into force", words: ["config", "apply"], change: true }),
  "config corosync": () => ({ title: "Let Belay write corosync.conf", words: ["config", "corosync"], change: true }),
  "config diff": () => ({ title: "See the difference", words: ["config", "diff"], reads: true, asRoot: true }),
  "config revert": () => ({ title: "Take the edit back", words: ["config", "revert"], asRoot: true }),
  doctor: () => ({ title: "See why", words: ["doctor"], reads: true, asRoot: true }),
  fence: (name) => ({ title: `Cut the power of ${name}`, words: ["fence", name, "--yes"], typed: name, danger: true }),
  unlock: () => ({ title: "Unlock the services", words: ["unlock"], simulated: "unlock" }),
  "vm adopt": (name) => ({ title: "Take the changed definition", words: ["vm", "adopt", name], asRoot: true }),
  "vm check": () => ({ title: "See why", words: ["vm", "check"], reads: true }),
  "vm diff": (name) => ({ title: "See the difference", words: ["vm", "diff", name], reads: true, asRoot: true }),
  "vm revert": (name) => ({ title: "Keep the cluster’s definition", words: ["vm", "revert", name], asRoot: true }),
};

const ARM: Action = { title: "Arm the cluster", words: ["arm"], simulated: "arm" };

export function actionsOf(text: string, services: string[]): Action[] {
  const named = [...text.matchAll(/belay ((?:vm |config )?[a-z-]+)(?: ('(?:[^']|'\\'')*'|[\p{L}\p{N}_.+:-]*[\p{L}\p{N}_+-]))?/gu)];
  const actions = named.flatMap(([, command, name]) => COMMANDS[command!]?.(unquoted(name ?? "")) ?? []);
  if (actions.length > 0) return actions;
  // Some alarms about a VM say it in words. The name of one VM can be the beginning of another one's.
  const [vm] = services.filter((name) => text.startsWith(`${name} `)).sort((a, b) => b.length - a.length);
  const [, verb] = /\b(unfreeze|enable|disable) it/.exec(text.slice(vm?.length)) ?? [];
  const title = `${verb?.replace(/^./, (first) => first.toUpperCase())} ${short(vm ?? "")}`;
  return vm && verb ? [{ title, words: [verb, vm], simulated: `${verb} ${word(vm)}` }] : [];
}

/** The administrator confirms what fencing could not prove. */
export function acknowledge(host: string): Action {
  return {
    title: `Confirm that ${host} is off`,
    words: ["ack-fence", host, "--yes-i-am-sure"],
    simulated: `ack-fence ${host}`,
    typed: host,
    danger: true,
    explanation: (
      <Alert tone="danger" title={`First look whether ${host} is off, or pull its plugs`}>
        The cluster starts its VMs elsewhere at once. A VM that runs twice destroys its disk.
      </Alert>
    ),
  };
}

const SHOWN = 3;

export function AlarmList({ cluster, act }: { cluster: Cluster; act: (action: Action) => void }) {
  const [all, showAll] = useState(false);
  const status = cluster.status!;
  const alarms: Alarm[] = [];
  if (!status.quorate) {
    const missing = status.members.filter((member) => !member.online).map((member) => member.name);
    const text = `No quorum: VMs run on, but none is started or moved. Start ${missing.join(", ") || "the other hosts"}, or repair the network between them.`;
    alarms.push({ tone: "danger", text, actions: [] });
  }
  if (status.disarmed) {
    const { until, reason, by } = status.disarmed;
    const text = `Until ${clock(until)}, the cluster fences no host and starts no VM elsewhere: ${reason} (${by})`;
    alarms.push({ tone: "warning", text, actions: [ARM] });
  }
  const services = status.services.map((service) => service.name);
  for (const text of status.alarms) {
    // The time in this one stands still while nothing happens.
    if (!text.startsWith("the cluster is disarmed")) alarms.push({ tone: "warning", text, actions: actionsOf(text, services) });
  }
  const notice = status.quorate && untested(status.members);
  if (notice) alarms.push({ tone: "info", text: notice.text, actions: notice.action ? [notice.action] : [], from: notice.from });
  const shown = all ? alarms : alarms.slice(0, SHOWN);
  return (
    <div class="alarms" role="region" aria-label="What needs you" aria-live="polite">
      {shown.map(({ tone, text, actions, from }) => (
        <Alert
          // A number in the text may change while a button has the focus.
          key={text.replace(/\d+/g, "")}
          tone={tone}
          title={text}
          actions={
            from ? (
              <a href={consoleOf(from)} target="_top">
                Open the console of {from}
              </a>
            ) : (
              actions.length > 0 &&
              actions.map((action) => (
                <Button key={action.title} kind="link" disabledBecause={whyNot(cluster, action)} onClick={() => act(action)}>
                  {action.title}
                </Button>
              ))
            )
          }
        />
      ))}
      {alarms.length > SHOWN && (
        <Button kind="link" onClick={() => showAll(!all)}>
          {all ? "Show fewer" : `Show ${alarms.length - SHOWN} more`}
        </Button>
      )}
    </div>
  );
}
