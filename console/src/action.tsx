/** An action of an administrator: first what the cluster would do, then the command with its progress. */

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ChangeDialog, Plan } from "./change";
import { type Cluster, useCluster } from "./cluster";
import { type Ended, type Running, belay } from "./commands";
import { Events } from "./failover-page";
import { isTree, kindsIn } from "./kinds";
import { Alert, Button, Checkbox, Dialog, DialogBody, DialogButtons, Input } from "./patternfly";
import { type Simulation, simulate } from "./simulation";
import { list, short } from "./words";

export interface Action {
  title: string;
  /** The words after `belay`. */
  words: string[];
  /** The words of the request, if the cluster can say what it would do. */
  simulated?: string;
  /** The words of a command that prints the plan. The action is possible only if that succeeds. */
  preview?: string[];
  /** Flags that the user may add to both commands, each with its label. */
  options?: Record<string, string>;
  /** What speaks against it. A menu shows that below the title. */
  obstacle?: string;
  explanation?: ComponentChildren;
  /** What the user must type before. */
  typed?: string;
  danger?: boolean;
  /** The command changes nothing, and starts at once. */
  reads?: boolean;
  /** Only an administrator may run it. */
  asRoot?: boolean;
  /** It changes the configuration, and shows the difference and the effects first. */
  change?: boolean;
}

/** Why the user may not act, or not in this way. */
export function whyNot(cluster: Cluster, action?: Partial<Action>): string | false {
  if (action?.asRoot || action?.change) {
    return !cluster.mayConfigure && "Only an administrator may do this: turn on “Administrative access”";
  }
  const watches = cluster.rights === "read" && !action?.reads;
  return watches && "You have read-only access. Only root and members of the group belay can make changes. To add a user, run: usermod --append --groups belay NAME";
}

export function ActionButton({ cluster, action, act }: { cluster: Cluster; action: Action; act: (action: Action) => void }) {
  return (
    <Button kind={action.danger ? "secondary-danger" : "secondary"} disabledBecause={whyNot(cluster, action)} onClick={() => act(action)}>
      {action.title}
    </Button>
  );
}

/** The result of this command. A late answer to other words must not pass for its plan. */
function usePlan(words: string[] | undefined, asRoot: boolean): Ended | undefined {
  const [plans, setPlans] = useState<Record<string, Ended>>({});
  const key = String(words);
  useEffect(() => {
    if (words) belay(words, { asRoot }).ended.then((plan) => setPlans((plans) => ({ ...plans, [key]: plan })));
  }, [key]);
  return plans[key];
}

interface DialogProps {
  cluster: Cluster;
  action: Action;
  onClose: () => void;
}

export function ActionDialog(props: DialogProps) {
  return props.action.change ? <ChangeDialog change={props.action} onClose={props.onClose} /> : <RequestDialog {...props} />;
}

function RequestDialog({ cluster, action, onClose }: DialogProps) {
  const [typed, setTyped] = useState("");
  const [running, setRunning] = useState<Running>();
  const [output, setOutput] = useState("");
  const [ended, setEnded] = useState<Ended>();
  const [began, setBegan] = useState(0);
  const [flags, setFlags] = useState<string[]>([]);
  const asRoot = action.asRoot || cluster.asRoot;
  const plan = usePlan(action.preview && [...action.preview, ...flags], asRoot);
  const unplanned = action.preview && plan?.status !== 0 && (plan ? "This is not possible now" : "Asking the cluster what it would do …");
  const prediction = usePrediction(cluster, action.simulated);
  // Other requests can have an effect without success, as maintenance has if one VM stays.
  const forbidden = ["migrate", "relocate"].includes(action.words[0]!) && refusalOf(prediction);
  useCluster(cluster);

  const start = () => {
    setBegan(cluster.now);
    const running = belay([...action.words, ...flags], { asRoot, onOutput: (text) => setOutput((before) => before + text) });
    setRunning(running);
    running.ended.then(setEnded);
  };
  useEffect(() => {
    if (action.reads) start();
  }, []);
  const events = running && !action.reads ? cluster.events.filter((event) => event.time >= began - 500).slice(-12) : [];
  return (
    <Dialog title={action.title} wide={Boolean(action.preview)} onClose={onClose}>
      <DialogBody>
        {action.explanation}
        {!running && action.simulated && <Prediction cluster={cluster} request={action.simulated} simulation={prediction} />}
        {!running && action.options && <Options options={action.options} flags={flags} onInput={setFlags} />}
        {!running && plan && <Plan label="What will happen" text={plan.output} />}
        {!running && unplanned && <Alert tone={plan ? "danger" : "info"} title={unplanned} />}
        {!running && action.typed && (
          <Input label={`Type ${action.typed} to confirm`} value={typed} onInput={setTyped} required />
        )}
        {running && <Events events={events} />}
        {ended && !action.reads ? (
          <Alert tone={ended.status === 0 ? "success" : "danger"} title={<span class="output">{ended.output.trim()}</span>} />
        ) : (
          output && <pre class="output">{output}</pre>
        )}
      </DialogBody>
      <DialogButtons>
        {running ? (
          <Button kind="primary" onClick={onClose}>
            {ended ? "Close" : "Close, and let it continue"}
          </Button>
        ) : (
          <>
            <Button
              kind={action.danger ? "danger" : "primary"}
              disabledBecause={unplanned || forbidden || (action.typed && typed !== action.typed && `Type ${action.typed} first`)}
              onClick={start}
            >
              {action.title}
            </Button>
            <Button kind="link" onClick={onClose}>
              Cancel
            </Button>
          </>
        )}
      </DialogButtons>
    </Dialog>
  );
}

function Options({ options, flags, onInput }: { options: Record<string, string>; flags: string[]; onInput: (flags: string[]) => void }) {
  return Object.entries(options).map(([flag, label]) => (
    <Checkbox key={flag} label={label} checked={flags.includes(flag)} onInput={(on) => onInput(on ? [...flags, flag] : flags.filter((other) => other !== flag))} />
  ));
}

type Predicted = Simulation | Error | undefined;

/** What the cluster's engine does with the request on a copy of the state. */
function usePrediction(cluster: Cluster, request: string | undefined): Predicted {
  const [predicted, setPredicted] = useState<Predicted>();
  useEffect(() => {
    if (request) simulate(cluster, ["--request", request]).then(setPredicted, setPredicted);
  }, [request]);
  return predicted;
}

function refusalOf(predicted: Predicted): string | false {
  const verdict = predicted instanceof Error ? undefined : predicted?.steps[0]?.result.verdict;
  return verdict != null && verdict.code !== "success" && `The cluster would refuse this: ${verdict.reason || verdict.code}`;
}

function Prediction({ cluster, request, simulation }: { cluster: Cluster; request: string; simulation: Predicted }) {
  if (!cluster.status!.quorate) return <Alert tone="warning" title="The cluster has no quorum, so it cannot do this until more hosts are back" />;
  if (simulation instanceof Error) return <Alert tone="warning" title={`The effects cannot be predicted: ${simulation.message}`} />;
  if (!simulation) return <p>Asking the cluster what it would do …</p>;
  const name = (host: number | null | undefined) => cluster.host(host)?.name;
  const refusal = !request.startsWith("ack-fence") && refusalOf(simulation);
  // A copy of the cluster first carries out what is under way, so the present places are those of the status.
  const before = new Map(cluster.status!.services.map((service) => [service.name, service.owner]));
  const moves = Object.entries(simulation.places)
    .filter(([vm, host]) => before.get(vm) !== host)
    .map(([vm, host]) => {
      const from = before.get(vm);
      if (host === null) return `${short(vm)} stops on ${name(from)}.`;
      if (from != null && isTree(vm)) return `${vm} stops on ${name(from)}, and starts on ${name(host)}.`;
      return from == null ? `${short(vm)} starts on ${name(host)}.` : `${short(vm)} moves from ${name(from)} to ${name(host)}.`;
    });
  const host = /^(?:maintenance|standby) (\S+)$/.exec(request)?.[1];
  const stay = host
    ? Object.entries(simulation.places).flatMap(([vm, owner]) => (name(owner) === host ? [short(vm)] : []))
    : [];
  const events = simulation.steps.flatMap((step) => step.result.steps.map(({ event }) => event));
  const texts = events.filter((event) => event.service && event.severity !== "info").map((event) => event.text);
  return (
    <div class="prediction">
      <h2>What will happen</h2>
      {refusal && <Alert tone="warning" title={refusal} />}
      {stay.length > 0 && (
        <Alert tone="warning" title={`${list(stay, 10)} cannot move, and would stay on ${host}`} />
      )}
      <ul class="pf-v6-c-list">
        {(moves.length > 0 ? moves : texts.slice(1)).slice(0, 12).map((text) => (
          <li key={text}>{text}</li>
        ))}
      </ul>
      {moves.length > 12 && <p>… and {moves.length - 12} more</p>}
      {moves.length === 0 && texts.length < 2 && stay.length === 0 && <p>No {kindsIn(cluster.status!).any} moves.</p>}
    </div>
  );
}
