/** The VMs: where each runs, since when, and where it would go next. */

import { memo } from "preact/compat";
import { useMemo, useState } from "preact/hooks";
import { type Action, whyNot } from "./action";
import { cockpit } from "./cockpit";
import type { Cluster } from "./cluster";
import { comingOf } from "./forecast";
import type { Member, Service } from "./interface";
import { Menu } from "./menu";
import { usePaged } from "./paging";
import { Button, Card, Cell, Label, Row, Table } from "./patternfly";
import type { Survival } from "./simulation";
import { TONES, short, span, urgencyOfService, word, wordOfService } from "./words";

/** `web2` comes before `web10`. */
const byName = new Intl.Collator(undefined, { numeric: true });
/** With more VMs, there is a field to find one. */
const SMALL = 15;

interface Props {
  cluster: Cluster;
  services: Service[];
  survival: Survival | undefined;
  act: (action: Action) => void;
}

export function VmTable({ cluster, services, survival, act }: Props) {
  const [filter, setFilter] = useState("");
  const members = cluster.status!.members;
  const hosts = useMemo(() => new Map(members.map((host) => [host.id, host.name])), [members.map((host) => host.name).join()]);
  const online = members.filter((member) => member.online && member.mode === "active");
  const sorted = useMemo(() => {
    const wanted = filter.trim().toLowerCase();
    const fits = (service: Service) =>
      `${service.name} ${service.state} ${hosts.get(service.owner ?? -1) ?? ""}`.toLowerCase().includes(wanted);
    const coming = comingOf(cluster.status!);
    // A VM that is on its way comes after those that wait for something else.
    const rank = (service: Service) => urgencyOfService(service) - (coming.has(service.name) ? 0.5 : 0);
    return services
      .filter((service) => !wanted || fits(service))
      .sort((one, other) => rank(other) - rank(one) || byName.compare(one.name, other.name));
  }, [services, filter, hosts]);
  const [shown, more] = usePaged(sorted);
  const next = useMemo(() => {
    const places = new Map<string, string>();
    for (const loss of survival?.losses ?? []) {
      for (const [vm, host] of Object.entries(loss.places)) places.set(vm, hosts.get(host) ?? "");
      for (const vm of Object.keys(loss.without_a_place)) places.set(vm, "none");
    }
    return places;
  }, [survival, hosts]);
  // After a move, the simulation takes a moment.
  const notHere = (next: string | undefined, service: Service) => (next === hosts.get(service.owner ?? -1) ? "" : (next ?? ""));
  return (
    <Card
      title={services.length === 1 ? "1 VM" : `${services.length} VMs`}
      actions={
        services.length > SMALL && (
          <span class="pf-v6-c-form-control filter">
            <input
              type="search"
              placeholder="Find a VM, host or state"
              aria-label="Find a VM, host or state"
              value={filter}
              onInput={(event) => setFilter(event.currentTarget.value)}
            />
          </span>
        )
      }
    >
      {services.length === 0 && <p>No VM is protected yet. Add one under “Configuration”.</p>}
      {services.length > 0 && (
        <Table label="VMs" head={["VM", "State", "Host", "Since", "Next host", ""]}>
          {shown.map((service) => (
            <Vm
              key={service.name}
              service={service}
              state={JSON.stringify(service)}
              host={hosts.get(service.owner ?? -1) ?? ""}
              since={service.transition === null ? "" : span(cluster.now - service.transition).replace(/^\d[\d.]* s$/, "just now")}
              next={notHere(next.get(service.name), service)}
              hosts={online}
              names={online.map((host) => host.name).join()}
              rights={`${cluster.rights} ${cluster.mayConfigure}`}
              refused={(action) => whyNot(cluster, action)}
              act={act}
            />
          ))}
        </Table>
      )}
      {more}
    </Card>
  );
}

interface VmProps {
  service: Service;
  /** The service as text, to compare. */
  state: string;
  host: string;
  since: string;
  next: string;
  hosts: Member[];
  names: string;
  rights: string;
  refused: (action: Action) => string | false;
  act: (action: Action) => void;
}

const Vm = memo(
  ({ service, host, since, next, hosts, refused, act }: VmProps) => {
    const name = short(service.name);
    const note = service.guarded ?? service.waiting;
    return (
      <Row>
        <Cell label="VM">
          <Button kind="link" onClick={() => cockpit.location.go(["vm", service.name])}>
            {name}
          </Button>
        </Cell>
        <Cell label="State">
          <Label tone={TONES[urgencyOfService(service)]}>{service.frozen ? `${wordOfService(service)}, frozen` : wordOfService(service)}</Label>
          {note && <p class="note">{note}</p>}
        </Cell>
        <Cell label="Host">{host}</Cell>
        <Cell label="Since">{since}</Cell>
        <Cell label="Next host">{next === "none" ? <Label tone="warning">none</Label> : next}</Cell>
        <Cell label="">
          <Menu label={`Actions for ${name}`} refused={refused} actions={actions(service, hosts)} act={act} />
        </Cell>
      </Row>
    );
  },
  (one, other) =>
    one.state === other.state &&
    one.host === other.host &&
    one.since === other.since &&
    one.next === other.next &&
    one.names === other.names &&
    one.rights === other.rights,
);

const request = (title: string, ...words: string[]): Action => ({ title, words, simulated: words.map(word).join(" ") });

export const migrate = (service: Service, host: string) =>
  request(`Migrate ${short(service.name)} to ${host}`, "migrate", service.name, "--to", host);

/** The least loaded hosts, of which the menu offers so many. */
const TARGETS = 5;

/** What an administrator can do with a VM in its state. */
export function actions(service: Service, hosts: Member[]): Action[] {
  const name = short(service.name);
  if (service.frozen) return [request(`Unfreeze ${name}`, "unfreeze", service.name)];
  const disable = (title: string) => ({ ...request(title, "disable", service.name), danger: true });
  switch (service.state) {
    case "started":
      break;
    case "migrating":
      return [disable(`Stop ${name} after its migration`)];
    case "failed":
      return [{ ...disable(`Disable ${name}`), explanation: <p>First look whether it still runs, and stop it there.</p> }];
    case "disabled":
      return [request(`Start ${name}`, "enable", service.name)];
    default:
      return [request(`Start ${name}`, "enable", service.name), disable(`Keep ${name} stopped`)];
  }
  const load = (host: Member) => host.used_mib / (host.memory_mib ?? 1);
  const others = hosts.filter((host) => host.id !== service.owner).sort((one, other) => load(one) - load(other));
  return [
    ...others.slice(0, TARGETS).map((host) => migrate(service, host.name)),
    request(`Restart ${name}`, "restart", service.name),
    request(`Restart ${name} on another host`, "relocate", service.name),
    disable(`Stop ${name}`),
    request(`Freeze ${name}`, "freeze", service.name),
  ];
}
