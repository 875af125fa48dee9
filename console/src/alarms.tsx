/** What needs an administrator, with buttons for the commands that help. */

import { useState } from "preact/hooks";
import { type Action, whyNot } from "./action";
import { BALANCE, wordsOfBalance } from "./balance";
import type { Cluster } from "./cluster";
import { alarmsOf } from "./forecast";
import type { Alarm, Member } from "./interface";
import { capital, kindsIn } from "./kinds";
import { withRisks } from "./maintenance";
import { consoleOf } from "./other-consoles";
import { usePaged } from "./paging";
import { ABORT, RESUME, SKIP, presentPatch } from "./patch";
import { Alert, Button, type Tone } from "./patternfly";
import { gapsOf, untested } from "./protection";
import { convalesce } from "./requests";
import { clock, list, short, word } from "./words";

interface Shown {
  /** Stays the same when the text changes, so that a button keeps the focus. */
  subject: string;
  tone: Tone;
  title: string;
  text: string;
  actions: Action[];
  /** The host whose console can do what this one cannot. */
  from?: string;
}

const ARM: Action = { title: "Re-enable fencing and failover", words: ["arm"], simulated: "arm" };

/** A request about a service or a host, whose effects the cluster can predict. */
const request = (verb: string, title: string) => (name: string) => ({
  title: `${title} ${short(name)}`,
  words: [verb, name],
  simulated: `${verb} ${word(name)}`,
});

/** What the page makes of the commands of `belay` that alarms have. `NAME` is their last word. Others get no button. */
const COMMANDS: Record<string, (name: string, members: Member[]) => Action> = {
  "ack-fence NAME": (name) => acknowledge(name),
  arm: () => ARM,
  check: () => ({ title: "See why", words: ["check"], reads: true, asRoot: true }),
  "config apply": () => ({ title: "Apply the edited file", words: ["config", "apply"], change: true }),
  "config corosync": () => ({ title: "Let Belay write corosync.conf", words: ["config", "corosync"], change: true }),
  "config diff": () => ({ title: "See the difference", words: ["config", "diff"], reads: true, asRoot: true }),
  "config revert": () => ({ title: "Discard the edit", words: ["config", "revert"], asRoot: true }),
  "convalesce NAME": convalesce,
  "disable NAME": request("disable", "Disable"),
  doctor: () => ({ title: "See why", words: ["doctor"], reads: true, asRoot: true }),
  "enable NAME": request("enable", "Enable"),
  "fence NAME": (name) => ({ title: `Fence ${name}`, words: ["fence", name, "--yes"], typed: name, danger: true }),
  "maintenance NAME": (name, members) => withRisks(request("maintenance", "Drain")(name), members.find((host) => host.name === name)),
  "node trust NAME": (name) => ({ title: `Allow VMs on ${name} again`, words: ["node", "trust", name] }),
  "patch --abort": () => ABORT,
  "patch --resume": () => RESUME,
  "patch --skip": () => SKIP,
  "relocate NAME": request("relocate", "Relocate"),
  "restart NAME": request("restart", "Restart"),
  "service check": () => ({ title: "See why", words: ["service", "check"], reads: true }),
  "shutdown --cancel": () => ({ title: "Cancel the shutdown", words: ["shutdown", "--cancel"] }),
  "standby NAME": request("standby", "Keep all VMs off"),
  "switch-on NAME": (name) => switchOn(name),
  "unfreeze NAME": request("unfreeze", "Unfreeze"),
  unlock: () => ({ title: "Unlock the services", words: ["unlock"], simulated: "unlock" }),
  "vm adopt NAME": (name) => ({ title: "Adopt libvirt’s definition", words: ["vm", "adopt", name], asRoot: true }),
  "vm check": () => ({ title: "See why", words: ["vm", "check"], reads: true }),
  "vm diff NAME": (name) => ({ title: "See the difference", words: ["vm", "diff", name], reads: true, asRoot: true }),
  "vm revert NAME": (name) => ({ title: "Keep the cluster’s definition", words: ["vm", "revert", name], asRoot: true }),
  "why NAME": (name) => ({ title: "See why", words: ["why", name], reads: true }),
  "witness status": () => ({ title: "See the witnesses", words: ["witness", "status"], reads: true }),
};

/** The buttons of an alarm: its commands, and the manual's section. */
export function actionsOf({ name, commands }: Alarm, members: Member[] = []): Action[] {
  const actions = commands.flatMap(({ words: [program, ...words] }) => {
    if (program === "clusvcadm" && words.length === 2 && words[0] === "-c") return [convalesce(words[1]!)];
    const make = COMMANDS[words.join(" ")] ?? COMMANDS[`${words.slice(0, -1).join(" ")} NAME`];
    return program === "belay" && make ? [make(words.at(-1) ?? "", members)] : [];
  });
  return name ? [...actions, { title: `Help: ${name}`, words: ["help", name], reads: true }] : actions;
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
      <Alert tone="danger" title={`First make sure that ${host} is off, or pull its power cords`}>
        Belay starts this host’s VMs on other hosts at once. If the host is still running, they run twice, which corrupts their disks.
      </Alert>
    ),
  };
}

export const switchOn = (host: string): Action => ({ title: `Power on ${host}`, words: ["switch-on", host, "--no-wait"] });

const SPELLINGS: Record<string, string> = { vm: "VM", vms: "VMs", qemu: "QEMU", cpu: "CPU", tpm: "TPM", nfs: "NFS", config: "configuration" };

/** `Host not fenced: node2`, from the alarm's name and what it is about. */
export function titleOf({ name, hosts, services }: Alarm): string {
  const words = capital(name.split("-").map((word) => SPELLINGS[word] ?? word).join(" "));
  const subjects = name.startsWith("host-") || services.length === 0 ? hosts : services.map(short);
  return subjects.length > 0 ? `${words}: ${list(subjects, 3)}` : words;
}

function shownAlarm(alarm: Alarm, members: Member[]): Shown {
  const subject = [alarm.name, ...alarm.hosts, ...alarm.services].join(" ");
  return { subject, tone: alarm.critical ? "danger" : "warning", title: titleOf(alarm), text: alarm.text, actions: actionsOf(alarm, members) };
}

function ofCluster(cluster: Cluster): Shown[] {
  const status = cluster.status!;
  const alarms: Shown[] = [];
  if (!status.quorate) {
    const missing = status.members.filter((member) => !member.online).map((member) => member.name);
    const text = `${capital(kindsIn(status).all)} cannot be started or moved. They keep running, but a host with an armed watchdog resets itself if it cannot read the witness. Start ${missing.join(", ") || "the other hosts"}, or repair the network between them.`;
    alarms.push({ subject: "no-quorum", tone: "danger", title: "No quorum", text, actions: [] });
  }
  if (status.disarmed) {
    const { until, reason, by } = status.disarmed;
    const text = `Until ${clock(until)}, lost hosts are not fenced, and their ${kindsIn(status).all} do not fail over: ${reason} (${by})`;
    alarms.push({ subject: "cluster-disarmed", tone: "warning", title: "Fencing and failover are suspended", text, actions: [ARM] });
  }
  for (const alarm of alarmsOf(status)) {
    // The time in this one stands still while nothing happens.
    if (alarm.name !== "cluster-disarmed") alarms.push(shownAlarm(alarm, status.members));
  }
  for (const { hosts, reason, actions } of gapsOf(status.members)) {
    alarms.push({ subject: `unprotected ${hosts.join(" ")}`, tone: "warning", title: `Not protected: ${list(hosts, 3)}`, text: capital(reason), actions });
  }
  alarms.sort((one, other) => Number(other.tone === "danger") - Number(one.tone === "danger"));
  // This is no time for a test of fencing.
  const notice = alarms[0]?.tone !== "danger" && untested(status.members);
  if (notice) alarms.push({ subject: "untested", tone: "info", title: "Fencing needs a test", text: notice.text, actions: notice.action ? [notice.action] : [], from: notice.from });
  if (status.balance && alarms[0]?.tone !== "danger" && !presentPatch(status)) {
    alarms.push({ subject: "balance", tone: "info", title: "The load is uneven", text: wordsOfBalance(status.balance, cluster.nameOf), actions: [BALANCE] });
  }
  return alarms;
}

const SHOWN = 3;

/** With `service`, it shows only the alarms about that VM or service. */
export function AlarmList({ cluster, service, act }: { cluster: Cluster; service?: string; act: (action: Action) => void }) {
  const [all, showAll] = useState(false);
  const { alarm_details, members } = cluster.status!;
  const alarms = service ? alarm_details.filter(({ services }) => services.includes(service)).map((alarm) => shownAlarm(alarm, members)) : ofCluster(cluster);
  const [paged, more] = usePaged(alarms);
  const shown = all ? paged : alarms.slice(0, SHOWN);
  return (
    <div class="alarms" role="region" aria-label="Alarms" aria-live="polite">
      {shown.map(({ subject, tone, title, text, actions, from }, at) => (
        <Alert
          // Several alarms can have the same subject.
          key={`${subject} ${shown.slice(0, at).filter((other) => other.subject === subject).length}`}
          tone={tone}
          title={title}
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
        >
          {text}
        </Alert>
      ))}
      {all && more}
      {alarms.length > SHOWN && (
        <Button kind="link" onClick={() => showAll(!all)}>
          {all ? "Show fewer" : `Show ${alarms.length - SHOWN} more`}
        </Button>
      )}
    </div>
  );
}
