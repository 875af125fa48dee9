/** The hosts: their state, load and protection. */

import { useState } from "preact/hooks";
import { type Action, whyNot } from "./action";
import { acknowledge } from "./alarms";
import type { Cluster } from "./cluster";
import type { Member } from "./interface";
import { Menu } from "./menu";
import { Button, Card, Dialog, DialogBody, Input, Label, NextButtons, Select } from "./patternfly";
import { fenceTest, isUntested } from "./protection";
import { TONES, count, gib, urgencyOfHost, wordOfHost } from "./words";

const SHOWN = 8;

const isBad = (host: Member) => urgencyOfHost(host) > 1;

export function HostTable({ cluster, act }: { cluster: Cluster; act: (action: Action) => void }) {
  const [all, showAll] = useState(false);
  const [disarming, disarm] = useState(false);
  const { members, services, disarmed } = cluster.status!;
  const sorted = [...members].sort((one, other) => Number(isBad(other)) - Number(isBad(one)) || one.id - other.id);
  const running = new Map<number, number>();
  for (const service of services) {
    if (service.owner !== null) running.set(service.owner, (running.get(service.owner) ?? 0) + 1);
  }
  const refused = whyNot(cluster);
  return (
    <Card
      title={members.length > 3 ? `${members.length} hosts` : "Hosts"}
      actions={
        !disarmed && (
          <Button kind="link" disabledBecause={refused} onClick={() => disarm(true)}>
            Disarm …
          </Button>
        )
      }
    >
      <ul class="hosts">
        {(all ? sorted : sorted.slice(0, SHOWN)).map((host) => (
          <Host key={host.id} host={host} vms={running.get(host.id) ?? 0} refused={(action) => whyNot(cluster, action)} act={act} />
        ))}
      </ul>
      {members.length > SHOWN && (
        <Button kind="link" onClick={() => showAll(!all)}>
          {all ? "Show fewer" : `Show all ${members.length}`}
        </Button>
      )}
      {disarming && <Disarm act={act} onClose={() => disarm(false)} />}
    </Card>
  );
}

interface HostProps {
  host: Member;
  vms: number;
  refused: (action: Action) => string | false;
  act: (action: Action) => void;
}

function Host(props: HostProps) {
  const { host, vms, refused, act } = props;
  const { name, mode, memory_mib: total, used_mib: used } = host;
  const state = wordOfHost(host);
  const share = total ? Math.min(100, Math.round((used / total) * 100)) : 0;
  const choices: Action[] = [
    mode === "active"
      ? {
          title: `Empty ${name} for work on it`,
          words: ["maintenance", name],
          simulated: `maintenance ${name}`,
          explanation: <p>Its VMs move to other hosts while they run. They return when the work ends.</p>,
        }
      : { title: `Put ${name} back into service`, words: [mode, "--off", name], simulated: `${mode} --off ${name}` },
    { title: `Why is ${name} ${state}?`, words: ["why", name], reads: true },
  ];
  if (host.online && !host.local) choices.push(fenceTest([name]));
  if (host.state === "lost" || host.state === "unknown") choices.push(acknowledge(name));
  return (
    <li class="host">
      <span class="host-name">
        <b>{name}</b>
        {host.local && <small> this host</small>}
      </span>
      <Label tone={TONES[urgencyOfHost(host)]}>{mode === "active" ? state : host.online ? mode : `${state}, ${mode}`}</Label>
      <Menu label={`Actions for ${name}`} refused={refused} actions={choices} act={act} />
      <span class="host-load">
        {count(vms, "VM")}
        {total !== null && `, ${gib(used)} of ${gib(total)} GiB`}
      </span>
      {total !== null && (
        <svg class="meter" viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true">
          <rect class="meter-all" width="100" height="4" />
          <rect class="meter-used" width={share} height="4" />
        </svg>
      )}
      {host.detail && <p class="note">{host.detail}</p>}
      {host.unprotected && !isUntested(host) && (
        <p class="note" title="If this host fails, its VMs may wait for you">
          Not protected: {host.unprotected}
        </p>
      )}
    </li>
  );
}

function Disarm({ act, onClose }: { act: (action: Action) => void; onClose: () => void }) {
  const [time, setTime] = useState("30m");
  const [reason, setReason] = useState("");
  return (
    <Dialog title="Stop fencing and recovery for a time" onClose={onClose}>
      <DialogBody>
        <p>For work on the network. Lost hosts are not fenced, and their VMs start nowhere else until the time is over.</p>
        <Select
          label="For"
          value={time}
          onInput={setTime}
          options={[
            { value: "10m", text: "10 minutes" },
            { value: "30m", text: "30 minutes" },
            { value: "2h", text: "2 hours" },
          ]}
        />
        <Input label="Reason, which everyone sees" value={reason} onInput={setReason} required />
      </DialogBody>
      <NextButtons
        disabledBecause={!reason.trim() && "Give a reason first"}
        onNext={() => {
          onClose();
          act({
            title: "Disarm the cluster",
            words: ["disarm", "--for", time, "--reason", reason],
            simulated: `disarm --for ${time} --reason work`,
          });
        }}
        onClose={onClose}
      />
    </Dialog>
  );
}
