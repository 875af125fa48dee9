/** The VMs or the services: where each runs, what it uses, and where it would go next. */

import { memo } from "preact/compat";
import { useMemo, useState } from "preact/hooks";
import { type Action, whyNot } from "./action";
import { cockpit } from "./cockpit";
import type { Cluster } from "./cluster";
import { comingOf } from "./forecast";
import type { Member, Service, Why } from "./interface";
import { bare, capital, pathOf } from "./kinds";
import type { Size } from "./listed";
import { type Loads, loadOf } from "./load";
import { MachinesLink, roomiest } from "./machines";
import { Menu } from "./menu";
import { MigrationProgress, mib } from "./migration";
import { usePaged } from "./paging";
import { Button, Card, Cell, Label, type Order, Row, Table, Tick } from "./patternfly";
import { actions, actionsForMany } from "./requests";
import type { Survival } from "./simulation";
import { count, labelOfService, percent, servingOf, short, span, toneOfService, urgencyOfService } from "./words";

/** `web2` comes before `web10`. */
const byName = new Intl.Collator(undefined, { numeric: true });
/** With more rows, there is a field to find one. */
const SMALL = 15;

interface Props {
  cluster: Cluster;
  kind: "VM" | "service";
  /** All of that kind. */
  services: Service[];
  /** Only VMs have these. */
  measured?: { loads: Loads; sizes: ReadonlyMap<string, Size> };
  survival: Survival | undefined;
  act: (action: Action) => void;
}

export function ServiceTable({ cluster, kind, services, measured, survival, act }: Props) {
  const [order, setOrder] = useState<Order>();
  const [ticked, setTicked] = useState<ReadonlySet<string>>(new Set());
  const [filter, setFilter] = useState("");
  const members = cluster.status!.members;
  const hosts = useMemo(() => new Map(members.map((host) => [host.id, host.name])), [members.map((host) => host.name).join()]);
  const online = members.filter((member) => member.online && member.mode === "active");
  const byId = new Map(members.map((host) => [host.id, host]));
  const load = (service: Service) => measured && loadOf(measured.loads, service, byId.get(service.owner ?? -1));
  const size = (service: Service) => measured?.sizes.get(service.name);
  // Numbers begin with the largest, and texts with the first.
  const keys: Record<string, (service: Service) => string | number> = {
    [capital(kind)]: ({ name }) => name,
    State: labelOfService,
    Host: ({ owner }) => hosts.get(owner ?? -1) ?? "",
    Size: (service) => size(service)?.memory_mib ?? -1,
    CPU: (service) => load(service)?.cpu_percent ?? -1,
    Memory: (service) => load(service)?.used_mib ?? -1,
  };
  const onSort = (by: string) => {
    const descending = typeof keys[by]!(services[0]!) === "number";
    // The third press returns to the order with the problems first.
    setOrder(order?.by !== by ? { by, descending } : order.descending === descending ? { by, descending: !descending } : undefined);
  };
  const sorted = useMemo(() => {
    const wanted = filter.trim().toLowerCase();
    const fits = (service: Service) =>
      `${service.name} ${labelOfService(service)} ${hosts.get(service.owner ?? -1) ?? ""}`.toLowerCase().includes(wanted);
    const coming = comingOf(cluster.status!);
    // One that is on its way comes after those that wait for something else.
    const rank = (service: Service) => urgencyOfService(service) - (coming.has(service.name) ? 0.5 : 0) - (service.state === "disabled" ? 0.5 : 0);
    const [key, sign] = order ? [keys[order.by]!, order.descending ? -1 : 1] : [rank, -1];
    const compare = (one: string | number, other: string | number) =>
      typeof one === "number" ? one - Number(other) : byName.compare(one, String(other));
    return services
      .filter((service) => !wanted || fits(service))
      .map((service) => ({ service, key: key(service) }))
      .sort((one, other) => sign * compare(one.key, other.key) || byName.compare(one.service.name, other.service.name))
      .map(({ service }) => service);
  }, [services, filter, hosts, order, order && measured?.loads, order && measured?.sizes]);
  // A VM that the filter hides is not acted on.
  const selected = ticked.size > 0 ? sorted.filter(({ name }) => ticked.has(name)) : [];
  const tick = (name: string, on: boolean) => setTicked((before) => new Set(on ? [...before, name] : [...before].filter((other) => other !== name)));
  const selects = kind === "VM" && cluster.rights !== "read";
  const sizes = measured && measured.sizes.size > 0;
  const loads = measured && cluster.mayConfigure;
  const target = kind === "VM" && roomiest(members);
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
        <>
          {selected.length > 0 && (
            <span class="selection">
              {selected.length} selected
              <Menu label="Actions for the selected VMs" refused={(action) => whyNot(cluster, action)} actions={actionsForMany(selected, online)} act={act} />
            </span>
          )}
          {target && cluster.mayConfigure && <MachinesLink host={target}>Create a VM</MachinesLink>}
          {services.length > SMALL && (
            <span class="pf-v6-c-form-control filter">
              <input
                type="search"
                placeholder={`Find a ${kind}, host or state`}
                aria-label={`Find a ${kind}, host or state`}
                value={filter}
                onInput={(event) => setFilter(event.currentTarget.value)}
              />
            </span>
          )}
        </>
      }
    >
      {services.length === 0 && <p>No VM is protected yet. A running VM appears here by itself. Add a stopped one under “Configuration”.</p>}
      {services.length > 0 && (
        <Table
          label={`${capital(kind)}s`}
          head={[capital(kind), "State", "Host", ...(sizes ? ["Size"] : []), ...(loads ? ["CPU", "Memory"] : []), "Since", "Next host", ""]}
          sorting={{ columns: Object.keys(keys), order, onSort }}
          corner={
            selects && (
              <Tick
                label="Select all listed VMs"
                checked={selected.length > 0 && selected.length === sorted.length}
                onInput={(on) => setTicked(new Set(on ? sorted.map(({ name }) => name) : []))}
              />
            )
          }
        >
          {shown.map((service) => (
            <Line
              key={service.name}
              kind={kind}
              service={service}
              state={JSON.stringify(service)}
              host={hosts.get(service.owner ?? -1) ?? ""}
              target={service.migration ? cluster.nameOf(service.migration.to) : ""}
              size={sizes ? wordsOfSize(size(service)) : undefined}
              cpu={loads ? percent(load(service)?.cpu_percent) : undefined}
              memory={loads ? mib(load(service)?.used_mib) : undefined}
              ticked={selects ? ticked.has(service.name) : undefined}
              tick={tick}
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

const wordsOfSize = (size: Size | undefined) => [mib(size?.memory_mib), size?.vcpus && count(size.vcpus, "vCPU")].filter(Boolean).join(", ");

interface LineProps {
  kind: string;
  service: Service;
  /** The service as text, to compare. */
  state: string;
  host: string;
  target: string;
  /** These are undefined if the table has no such column. */
  size: string | undefined;
  cpu: string | undefined;
  memory: string | undefined;
  ticked: boolean | undefined;
  tick: (name: string, on: boolean) => void;
  since: string;
  next: string;
  hosts: Member[];
  names: string;
  rights: string;
  cluster: Cluster;
  act: (action: Action) => void;
}

const Line = memo(
  ({ kind, service, host, target, size, cpu, memory, ticked, tick, since, next, hosts, cluster, act }: LineProps) => {
    const [why, setWhy] = useState<Why>();
    const prepare = () => cluster.call<Why>("Why", { service: service.name }).then(setWhy, () => setWhy(undefined));
    const refused = (action: Action) => whyNot(cluster, action);
    // The list of hosts and the alarm say why its host is lost.
    const note = service.guarded ?? (servingOf(service) === "host_lost" ? null : service.waiting);
    return (
      <Row>
        <Cell label={capital(kind)}>
          {ticked !== undefined && <Tick label={`Select ${short(service.name)}`} checked={ticked} onInput={(on) => tick(service.name, on)} />}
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
        {size !== undefined && <Cell label="Size">{size}</Cell>}
        {cpu !== undefined && <Cell label="CPU">{cpu}</Cell>}
        {memory !== undefined && <Cell label="Memory">{memory}</Cell>}
        <Cell label="Since">{since}</Cell>
        <Cell label="Next host">{next === "none" ? <Label tone="warning">none</Label> : next}</Cell>
        <Cell label="">
          <Menu label={`Actions for ${short(service.name)}`} refused={refused} actions={actions(service, hosts, why?.hosts)} act={act} prepare={prepare} />
        </Cell>
      </Row>
    );
  },
  (one, other) => (["state", "host", "size", "cpu", "memory", "ticked", "since", "next", "names", "rights"] as const).every((key) => one[key] === other[key]),
);
