/** The hosts: their state, load and protection. */

import { useState } from "preact/hooks";
import { type Action, ActionButton, whyNot } from "./action";
import { acknowledge, switchOn } from "./alarms";
import { BALANCE } from "./balance";
import type { Cluster } from "./cluster";
import type { Member } from "./interface";
import { type Kinds, kindsOf } from "./kinds";
import { type HostLoad, type Loads, loadOn } from "./load";
import { withRisks } from "./maintenance";
import { Menu } from "./menu";
import { PATCH, presentPatch } from "./patch";
import { Button, Card, Dialog, DialogBody, Input, Label, Meter, NextButtons, Select } from "./patternfly";
import { fenceTest, gapsOf, isUntested } from "./protection";
import { TONES, gib, urgencyOfHost, wordOfHost } from "./words";

const SHOWN = 8;

const isBad = (host: Member) => urgencyOfHost(host) > 1;

export function HostTable({ cluster, loads, act }: { cluster: Cluster; loads: Loads; act: (action: Action) => void }) {
  const [all, showAll] = useState(false);
  const [disarming, disarm] = useState(false);
  const { members, services, disarmed } = cluster.status!;
  const sorted = [...members].sort((one, other) => Number(isBad(other)) - Number(isBad(one)) || one.id - other.id);
  const running = new Map<number | null, string[]>(members.map(({ id }) => [id, []]));
  for (const { name, owner } of services) running.get(owner)?.push(name);
  const refused = whyNot(cluster);
  const told = new Set(gapsOf(members).flatMap(({ hosts }) => hosts));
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
          <Host key={host.id} host={host} has={kindsOf(running.get(host.id) ?? [])} load={loadOn(loads, host)} isTold={told.has(host.name)} refused={(action) => whyNot(cluster, action)} act={act} />
        ))}
      </ul>
      {members.length > SHOWN && (
        <Button kind="link" onClick={() => showAll(!all)}>
          {all ? "Show fewer" : `Show all ${members.length}`}
        </Button>
      )}
      {members.length > 1 && !presentPatch(cluster.status!) && (
        <div class="row">
          <ActionButton cluster={cluster} action={BALANCE} act={act} />
          <ActionButton cluster={cluster} action={PATCH} act={act} />
        </div>
      )}
      {disarming && <Disarm kinds={kindsOf(services.map(({ name }) => name))} act={act} onClose={() => disarm(false)} />}
    </Card>
  );
}

interface HostProps {
  host: Member;
  has: Kinds;
  load: HostLoad | undefined;
  /** The list of alarms says why it is unprotected. */
  isTold: boolean;
  refused: (action: Action) => string | false;
  act: (action: Action) => void;
}

function Host(props: HostProps) {
  const { host, has, load, isTold, refused, act } = props;
  const { name, mode, memory_mib: total, used_mib: used } = host;
  const state = wordOfHost(host);
  const unmanaged = host.unmanaged_vms?.length ?? 0;
  const empty: Action = {
    title: `Drain ${name} for maintenance`,
    words: ["maintenance", name],
    simulated: `maintenance ${name}`,
    explanation: (
      <p>
        Its VMs are live-migrated to other hosts. {has.trees > 0 && "Its services stop, and start on other hosts. "}They move back when you end the maintenance.
      </p>
    ),
  };
  const choices: Action[] = [
    mode === "active"
      ? withRisks(empty, host)
      : { title: `Put ${name} back into service`, words: [mode, "--off", name], simulated: `${mode} --off ${name}` },
    { title: `Why is ${name} ${state}?`, words: ["why", name], reads: true },
  ];
  if (host.online && !host.local) choices.push(fenceTest([name]));
  if (host.state === "lost" || host.state === "unknown") choices.push(acknowledge(name));
  if (host.state === "down" || host.state === "left") choices.push(switchOn(name));
  return (
    <li class="host">
      <span class="host-name">
        <b>{name}</b>
        {host.local && <small> this host</small>}
      </span>
      <Label tone={TONES[urgencyOfHost(host)]}>{mode === "active" ? state : host.online ? mode : `${state}, ${mode}`}</Label>
      <Menu label={`Actions for ${name}`} refused={refused} actions={choices} act={act} />
      <span class="host-load">
        {has.counted}
        {unmanaged > 0 && `, ${unmanaged} more not protected`}
        {total !== null && (
          <>
            , <span class="unbroken">{`${gib(used)} of ${gib(total)} GiB allocated`}</span>
          </>
        )}
      </span>
      {load && !load.error ? <Measured load={load} /> : total !== null && <Meter share={total && used / total} />}
      {load?.error && <p class="note" title={load.error}>Its load cannot be measured now.</p>}
      {host.detail && <p class="note">{host.detail}</p>}
      {host.unprotected && !isUntested(host) && !isTold && (
        <p class="note" title={`If this host fails, its ${has.all} may not fail over automatically`}>
          Not protected: {host.unprotected}
        </p>
      )}
    </li>
  );
}

function Measured({ load: { cpu_percent: cpu, used_mib: used, memory_mib: total } }: { load: HostLoad }) {
  return (
    <div class="measured">
      {cpu !== null && (
        <span>
          CPU {cpu} %
          <Meter share={cpu / 100} />
        </span>
      )}
      {used !== null && total !== null && (
        <span>
          Memory {gib(used)} GiB
          <Meter share={total && used / total} />
        </span>
      )}
    </div>
  );
}

function Disarm({ kinds, act, onClose }: { kinds: Kinds; act: (action: Action) => void; onClose: () => void }) {
  const [time, setTime] = useState("30m");
  const [reason, setReason] = useState("");
  return (
    <Dialog title="Suspend fencing and failover" onClose={onClose}>
      <DialogBody>
        <p>Use this for work on the network. Until the time expires, lost hosts are not fenced, and their {kinds.all} do not fail over.</p>
        <Select
          label="Duration"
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
