/** The VMs or the services: where each runs, since when, and where it would go next. */

import { memo } from "preact/compat";
import { useMemo, useState } from "preact/hooks";
import { type Action, whyNot } from "./action";
import { cockpit } from "./cockpit";
import type { Cluster } from "./cluster";
import { comingOf } from "./forecast";
import type { Member, Service, Why } from "./interface";
import { bare, capital, pathOf } from "./kinds";
import { Menu } from "./menu";
import { MigrationProgress } from "./migration";
import { usePaged } from "./paging";
import { Button, Card, Cell, Label, Row, Table } from "./patternfly";
import { actions } from "./requests";
import type { Survival } from "./simulation";
import { count, labelOfService, servingOf, short, span, toneOfService, urgencyOfService } from "./words";

/** `web2` comes before `web10`. */
const byName = new Intl.Collator(undefined, { numeric: true });
/** With more rows, there is a field to find one. */
const SMALL = 15;

interface Props {
  cluster: Cluster;
  kind: "VM" | "service";
  /** All of that kind. */
  services: Service[];
  survival: Survival | undefined;
  act: (action: Action) => void;
}

export function ServiceTable({ cluster, kind, services, survival, act }: Props) {
  const [filter, setFilter] = useState("");
  const members = cluster.status!.members;
  const hosts = useMemo(() => new Map(members.map((host) => [host.id, host.name])), [members.map((host) => host.name).join()]);
  const online = members.filter((member) => member.online && member.mode === "active");
  const sorted = useMemo(() => {
    const wanted = filter.trim().toLowerCase();
    const fits = (service: Service) =>
      `${service.name} ${labelOfService(service)} ${hosts.get(service.owner ?? -1) ?? ""}`.toLowerCase().includes(wanted);
    const coming = comingOf(cluster.status!);
    // One that is on its way comes after those that wait for something else.
    const rank = (service: Service) => urgencyOfService(service) - (coming.has(service.name) ? 0.5 : 0);
    return services
      .filter((service) => !wanted || fits(service))
      .sort((one, other) => rank(other) - rank(one) || byName.compare(one.name, other.name));
  }, [services, filter, hosts]);
  const [shown, more] = usePaged(sorted);
  const next = useMemo(() => {
    const places = new Map<string, string>();
    for (const loss of survival?.losses ?? []) {
      for (const [vm, host] of Object.entries(loss.places)) {
        places.set(vm, (hosts.get(host) ?? "") + (loss.not_checked?.[vm] ? " (not checked)" : ""));
      }
      for (const vm of Object.keys(loss.without_a_place)) places.set(vm, "none");
    }
    return places;
  }, [survival, hosts]);
  const since = (service: Service) => {
    const at = servingOf(service) === "host_lost" ? cluster.host(service.owner)?.since : service.transition;
    return typeof at === "number" ? span(cluster.now - at).replace(/^\d[\d.]* s$/, "just now") : "";
  };
  // After a move, the simulation takes a moment.
  const notHere = (next: string | undefined, service: Service) => (next === hosts.get(service.owner ?? -1) ? "" : (next ?? ""));
  return (
    <Card
      title={count(services.length, kind)}
      actions={
        services.length > SMALL && (
          <span class="pf-v6-c-form-control filter">
            <input
              type="search"
              placeholder={`Find a ${kind}, host or state`}
              aria-label={`Find a ${kind}, host or state`}
              value={filter}
              onInput={(event) => setFilter(event.currentTarget.value)}
            />
          </span>
        )
      }
    >
      {services.length === 0 && <p>No VM is protected yet. Add one under “Configuration”.</p>}
      {services.length > 0 && (
        <Table label={`${capital(kind)}s`} head={[capital(kind), "State", "Host", "Since", "Next host", ""]}>
          {shown.map((service) => (
            <Line
              key={service.name}
              kind={kind}
              service={service}
              state={JSON.stringify(service)}
              host={hosts.get(service.owner ?? -1) ?? ""}
              target={service.migration ? cluster.nameOf(service.migration.to) : ""}
              since={since(service)}
              // The simulation is about the loss of one more host, and not about the end of this fencing or migration.
              next={servingOf(service) === "host_lost" || service.state === "migrating" ? "" : notHere(next.get(service.name), service)}
              hosts={online}
              names={online.map((host) => host.name).join()}
              rights={`${cluster.rights} ${cluster.mayConfigure}`}
              cluster={cluster}
              act={act}
            />
          ))}
        </Table>
      )}
      {more}
    </Card>
  );
}

interface LineProps {
  kind: string;
  service: Service;
  /** The service as text, to compare. */
  state: string;
  host: string;
  target: string;
  since: string;
  next: string;
  hosts: Member[];
  names: string;
  rights: string;
  cluster: Cluster;
  act: (action: Action) => void;
}

const Line = memo(
  ({ kind, service, host, target, since, next, hosts, cluster, act }: LineProps) => {
    const [why, setWhy] = useState<Why>();
    const prepare = () => cluster.call<Why>("Why", { service: service.name }).then(setWhy, () => setWhy(undefined));
    const refused = (action: Action) => whyNot(cluster, action);
    // The list of hosts and the alarm say why its host is lost.
    const note = service.guarded ?? (servingOf(service) === "host_lost" ? null : service.waiting);
    return (
      <Row>
        <Cell label={capital(kind)}>
          <Button kind="link" onClick={() => cockpit.location.go(pathOf(service.name))}>
            {bare(service.name)}
          </Button>
        </Cell>
        <Cell label="State">
          <Label tone={toneOfService(service)}>{labelOfService(service)}</Label>
          {service.migration && <MigrationProgress to={target} transfer={service.migration.transfer} />}
          {note && <p class="note">{note}</p>}
        </Cell>
        <Cell label="Host">{host}</Cell>
        <Cell label="Since">{since}</Cell>
        <Cell label="Next host">{next === "none" ? <Label tone="warning">none</Label> : next}</Cell>
        <Cell label="">
          <Menu label={`Actions for ${short(service.name)}`} refused={refused} actions={actions(service, hosts, why?.hosts)} act={act} prepare={prepare} />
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
