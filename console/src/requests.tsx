/** What an administrator can do with a VM or a service. */

import type { Action } from "./action";
import type { Member, Service, Why } from "./interface";
import { isTree } from "./kinds";
import { count, list, short, word } from "./words";

const request = (title: string, ...words: string[]): Action => ({ title, words, simulated: words.map(word).join(" ") });

/** A VM migrates while it runs. A service cannot. */
export function move({ name }: Service, host: string): Action {
  if (!isTree(name)) return request(`Migrate ${short(name)} to ${host}`, "migrate", name, "--to", host);
  const explanation = <p>It stops, and then starts on {host}. It is unavailable in between.</p>;
  return { ...request(`Relocate ${name} to ${host}`, "relocate", name, "--to", host), explanation };
}

const cancelMigration = ({ name }: Service): Action => ({
  title: `Cancel the migration of ${short(name)}`,
  words: ["migrate", name, "--cancel"],
  explanation: <p>The VM keeps running on its current host, unless the migration completes first.</p>,
});

export const convalesce = (name: string) => request(`Start the stopped resources of ${name}`, "convalesce", name);

const named = (vms: Service[]) => (vms.length === 1 ? short(vms[0]!.name) : count(vms.length, "VM"));
const namesOf = (vms: Service[]) => vms.map(({ name }) => name);
const spelledOut = (vms: Service[]) => list(namesOf(vms).map(short), vms.length);

const forceOff = (vms: Service[]): Action => ({
  title: `Force ${named(vms)} off`,
  words: ["vm", "force-off", ...namesOf(vms), "--yes"],
  asRoot: true,
  danger: true,
  explanation: <p>This is like pulling the plug of {spelledOut(vms)}: data that a guest has not yet written to disk is lost. A VM then stays off until you start it.</p>,
});

export const stopProtecting = (vms: Service[]): Action => ({
  title: `Stop protecting ${named(vms)}`,
  words: ["vm", "remove", ...namesOf(vms)],
  change: true,
  explanation: <p>Belay will no longer restart or fail over {spelledOut(vms)}. A running VM keeps running.</p>,
});

/** The actions for the selected VMs. Each one concerns only those whose state it fits. */
export function actionsForMany(selected: Service[], hosts: Member[]): Action[] {
  const among = (...states: Service["state"][]) => selected.filter(({ state, frozen }) => !frozen && states.includes(state));
  const [off, running, on] = [among("disabled", "stopped"), among("started"), among("started", "starting", "migrating", "recovering", "recoverable", "stopped")];
  const each = (vms: Service[], verb: string, command: string, what: string, ...to: string[]): Action[] =>
    vms.length === 0
      ? []
      : [
          {
            title: `${verb} ${named(vms)}${to.length > 0 ? ` to ${to[1]}` : ""}`,
            words: [command, ...namesOf(vms), ...to],
            danger: command === "disable",
            explanation: <p>Belay {what} {spelledOut(vms)}{vms.length > 1 && ", one at a time"}.</p>,
          },
        ];
  const killable = among("started", "stopping");
  return [
    ...each(off, "Start", "enable", "starts"),
    ...each(on, "Disable", "disable", "shuts down"),
    ...each(running, "Migrate", "migrate", "live-migrates"),
    ...hosts.slice(0, TARGETS).flatMap(({ id, name }) => each(running.filter(({ owner }) => owner !== id), "Migrate", "migrate", "live-migrates", "--to", name)),
    ...(killable.length > 0 ? [forceOff(killable)] : []),
    stopProtecting(selected),
  ];
}

/** The least loaded hosts, of which the menu offers so many. */
const TARGETS = 5;

/** The actions that fit its state, with moves to some of these hosts. A move that has an obstacle comes last. */
export function actions(service: Service, hosts: Member[], verdicts: Why["hosts"] = []): Action[] {
  const name = short(service.name);
  const tree = isTree(service.name);
  if (service.frozen) return [request(`Unfreeze ${name}`, "unfreeze", service.name)];
  const disable = (title: string): Action => ({
    ...request(title, "disable", service.name),
    danger: true,
    explanation: <p>It stops, and stays off until you start it. {tree && "The VMs and services that depend on it stop first."}</p>,
  });
  const ofVm = (action: (vms: Service[]) => Action) => (tree ? [] : [action([service])]);
  switch (service.state) {
    case "started":
      break;
    case "migrating":
      return [...(service.migration ? [cancelMigration(service)] : []), disable(`Disable ${name} after its migration`)];
    case "failed": {
      const advice = tree
        ? "First check which of its IP addresses, mounts and programs are still active on its host, and remove them."
        : "First check whether the VM is still running, and stop it if it is.";
      return [{ ...disable(`Disable ${name}`), explanation: <p>{advice}</p> }];
    }
    case "disabled":
      return [request(`Start ${name}`, "enable", service.name), ...ofVm(stopProtecting)];
    case "stopping":
      return [request(`Start ${name}`, "enable", service.name), disable(`Disable ${name}`), ...ofVm(forceOff)];
    default:
      return [request(`Start ${name}`, "enable", service.name), disable(`Disable ${name}`)];
  }
  const load = (host: Member) => host.used_mib / (host.memory_mib ?? 1);
  const obstacles = new Map(verdicts.map(({ node, obstacle }) => [node, obstacle]));
  const rank = (host: Member) => Number(Boolean(obstacles.get(host.id)));
  const others = hosts.filter((host) => host.id !== service.owner).sort((one, other) => rank(one) - rank(other) || load(one) - load(other));
  const moves = others.slice(0, TARGETS).map((host) => ({ ...move(service, host.name), obstacle: obstacles.get(host.id) }));
  const canLeave = verdicts.length === 0 || verdicts.some(({ node, obstacle }) => node !== service.owner && !obstacle);
  return [
    ...(service.partial ? [convalesce(service.name)] : []),
    ...(canLeave && !tree ? [request(`Migrate ${name} to the best host`, "migrate", service.name)] : []),
    ...moves.filter(({ obstacle }) => !obstacle),
    request(`Restart ${name}`, "restart", service.name),
    request(tree ? `Relocate ${name}` : `Restart ${name} on another host`, "relocate", service.name),
    disable(`Disable ${name}`),
    ...ofVm(forceOff),
    request(`Freeze ${name}`, "freeze", service.name),
    ...ofVm(stopProtecting),
    // The dialog asks the cluster, which may still find a way: VMs that must share a host migrate together.
    ...moves.filter(({ obstacle }) => obstacle),
  ];
}
