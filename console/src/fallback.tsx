/** What proves a host down when its BMC cannot: the watchdog, and a witness on the shared storage. */

import { useState } from "preact/hooks";
import type { Change } from "./change";
import type { Status } from "./interface";
import { Button, Card, Checkbox, Dialog, DialogBody, Input, NextButtons } from "./patternfly";
import { ACCEPT_RISK, USE_WATCHDOG } from "./protection";

export function FallbackCard({ status, change, setUpWitness }: { status: Status; change: (change: Change) => void; setUpWitness: () => void }) {
  const witnesses = status.witnesses ?? [];
  return (
    <Card title="Watchdog and witness">
      <p>A BMC loses power together with its host, and then cannot confirm that the host is off. With the watchdog, the VMs fail over anyway.</p>
      <div class="row buttons">
        {[USE_WATCHDOG, ACCEPT_RISK].map((choice) => (
          <Button key={choice.title} onClick={() => change(choice)}>
            {choice.title}
          </Button>
        ))}
      </div>
      <p>
        {witnesses.length === 0
          ? "There is no witness, on which the hosts would write heartbeats that expose false fencing."
          : `The hosts write heartbeats to ${witnesses.map(({ path, votes }) => (votes ? `${path}, which breaks ties` : path)).join("; ")}.`}
      </p>
      <div class="row buttons">
        <Button onClick={setUpWitness}>Set up a witness</Button>
      </div>
    </Card>
  );
}

export function WitnessForm({ hosts, change, onClose }: { hosts: number; change: (change: Change) => void; onClose: () => void }) {
  const [path, setPath] = useState("");
  const [votes, setVotes] = useState(false);
  const [resets, setResets] = useState(false);
  const flags = votes ? ["--vote", ...(resets ? ["--watchdog"] : [])] : [];
  return (
    <Dialog title="Set up a witness" onClose={onClose}>
      <DialogBody>
        <div class="pf-v6-c-form">
          <Input label="Shared directory or empty device" help="It must have this path on all hosts. A device needs 8 MiB." value={path} onInput={setPath} required />
          {hosts % 2 === 0 && <Checkbox label="Let it break ties between the two halves of the cluster" checked={votes} onInput={setVotes} />}
          {votes && <Checkbox label="A host that loses the tie resets itself" checked={resets} onInput={setResets} />}
        </div>
      </DialogBody>
      <NextButtons
        disabledBecause={!path.startsWith("/") && "Give an absolute path first"}
        onNext={() => change({ title: "Set up a witness", words: ["witness", "init", path, ...flags] })}
        onClose={onClose}
      />
    </Dialog>
  );
}
