/** One VM or service: how it got into its state, and which hosts may run it. */

import { useEffect, useState } from "preact/hooks";
import { type Action, ActionButton, ActionDialog, whyNot } from "./action";
import { AlarmList } from "./alarms";
import type { Cluster } from "./cluster";
import { Events } from "./failover-page";
import { GuestCards } from "./guest";
import type { Why } from "./interface";
import { bare, isTree } from "./kinds";
import { useListed } from "./listed";
import { MachinesLink } from "./machines";
import { MigrationProgress } from "./migration";
import { Alert, Button, Card, Cell, Label, Row, Table } from "./patternfly";
import { actions, move } from "./requests";
import { Resources } from "./resources";
import { ScreenshotCard } from "./screenshot";
import { SettingsCard } from "./settings";
import { servingOf, short, span, toneOfService, wordOfService } from "./words";

export function ServicePage({ cluster, name }: { cluster: Cluster; name: string }) {
  const [why, setWhy] = useState<Why>();
  const [problem, setProblem] = useState<string>();
  const [action, act] = useState<Action>();
  const service = cluster.status!.services.find((service) => service.name === name);
  // The progress of a migration changes no verdict.
  const state = JSON.stringify({ ...service, migration: service?.migration?.to });
  useEffect(() => {
    cluster.call<Why>("Why", { service: name }).then(
      (why) => {
        setWhy(why);
        setProblem(undefined);
      },
      (error: Error) => setProblem(error.message),
    );
  }, [name, state, cluster.status!.config_version]);
  const listed = useListed(cluster, name);
  const tree = isTree(name);
  // The dialog stays open when its action has removed the VM.
  const dialog = action && <ActionDialog key={action.title} cluster={cluster} action={action} onClose={() => act(undefined)} />;
  if (!service) {
    return (
      <div class="stack">
        <Alert tone="warning" title={`There is no ${tree ? "service" : "VM"} ${bare(name)} in this cluster`} />
        {dialog}
      </div>
    );
  }

  const refused = whyNot(cluster);
  const { migration, transition } = service;
  const word = wordOfService(service);
  const owner = cluster.host(service.owner);
  const definedOn = owner ?? cluster.host(service.ran_on ?? service.last_owner);
  const hasGuest = !tree && owner?.online && ["started", "migrating", "stopping"].includes(service.state);
  return (
    <div class="stack">
      <AlarmList cluster={cluster} service={name} act={act} />
      <Card title={`${short(name)} is ${word}${owner ? ` ${word === "migrating" ? "from" : "on"} ${owner.name}` : ""}${service.partial ? ", without some resources" : ""}`}>
        {service.guarded && <Alert tone="danger" title={service.guarded} />}
        {migration && <MigrationProgress to={cluster.nameOf(migration.to)} transfer={migration.transfer} />}
        {migration && transition !== null && <p class="note">It began {span(cluster.now - transition)} ago.</p>}
        {service.waiting && <p>{service.waiting}</p>}
        <div class="row buttons">
          {actions(service, [], why?.hosts).map((action) => (
            <ActionButton key={action.title} cluster={cluster} action={action} act={act} />
          ))}
          {!tree && definedOn && (
            <MachinesLink host={definedOn} vm={short(name)}>
              Hardware and graphical console
            </MachinesLink>
          )}
        </div>
      </Card>
      {hasGuest && <GuestCards cluster={cluster} vm={name} host={owner.name} />}
      {tree && <Resources listed={listed} />}
      <SettingsCard cluster={cluster} listed={listed} />
      {problem && <Alert tone="warning" title={problem} />}
      {why?.screenshot && <ScreenshotCard cluster={cluster} screenshot={why.screenshot} />}
      {why && (
        <Card title="Where it can run">
          <Table label="Where it can run" head={["Host", "Can it run there?", ""]}>
            {why.hosts.map(({ node, obstacle, lacks, preferred, cpu_mismatch }) => {
              const host = cluster.nameOf(node);
              const here = node === service.owner;
              const runs = servingOf(service) === "yes";
              return (
                <Row key={node}>
                  <Cell label="Host">{host}</Cell>
                  <Cell label="Can it run there?">
                    {here ? (
                      <Label tone={runs ? "success" : toneOfService(service)}>{runs ? "it runs here" : `it is ${word} here`}</Label>
                    ) : node === migration?.to ? (
                      <Label tone="info">it is migrating here</Label>
                    ) : (
                      <Label tone={obstacle ? "warning" : lacks ? "info" : "neutral"}>{obstacle || lacks || "yes"}</Label>
                    )}
                    {preferred && <p class="note">its failover domain prefers this host</p>}
                    {cpu_mismatch && <p class="note">it cannot migrate there: {cpu_mismatch}</p>}
                  </Cell>
                  <Cell label="">
                    {!here && !obstacle && service.state === "started" && (
                      <Button kind="link" disabledBecause={refused} onClick={() => act(move(service, host))}>
                        {tree ? "Relocate" : "Migrate"} it there
                      </Button>
                    )}
                  </Cell>
                </Row>
              );
            })}
          </Table>
        </Card>
      )}
      {why && why.chain.length > 0 && (
        <Card title="What led to this state" actions={<a href={`#/events/${encodeURIComponent(name)}`}>All its events</a>}>
          <Events events={why.chain} />
        </Card>
      )}
      {dialog}
    </div>
  );
}
