/** One VM or service: how it got into its state, and which hosts may run it. */

import { useEffect, useState } from "preact/hooks";
import { type Action, ActionButton, ActionDialog, whyNot } from "./action";
import { cockpit } from "./cockpit";
import type { Cluster } from "./cluster";
import { Events } from "./failover-page";
import type { Why } from "./interface";
import { bare, isTree } from "./kinds";
import { useListed } from "./listed";
import { MigrationProgress } from "./migration";
import { consoleOf } from "./other-consoles";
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
  if (!service) return <Alert tone="warning" title={`There is no ${tree ? "service" : "VM"} ${bare(name)} in this cluster`} />;

  const refused = whyNot(cluster);
  const { migration, transition } = service;
  const word = wordOfService(service);
  const owner = cluster.host(service.owner);
  return (
    <div class="stack">
      <Card title={`${short(name)} is ${word}${owner ? ` ${word === "migrating" ? "from" : "on"} ${owner.name}` : ""}${service.partial ? ", without some resources" : ""}`}>
        {service.guarded && <Alert tone="danger" title={service.guarded} />}
        {migration && <MigrationProgress to={cluster.nameOf(migration.to)} transfer={migration.transfer} />}
        {migration && transition !== null && <p class="note">It began {span(cluster.now - transition)} ago.</p>}
        {service.waiting && <p>{service.waiting}</p>}
        <div class="row buttons">
          {actions(service, [], why?.hosts).map((action) => (
            <ActionButton key={action.title} cluster={cluster} action={action} act={act} />
          ))}
          {!tree && owner && <MachineLink local={owner.local} host={owner.name} vm={short(name)} />}
        </div>
      </Card>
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
      {action && <ActionDialog key={action.title} cluster={cluster} action={action} onClose={() => act(undefined)} />}
    </div>
  );
}

/** The VM's page in cockpit-machines, with its screen. Cockpit shows only the machines of its own host. */
function MachineLink({ local, host, vm }: { local: boolean; host: string; vm: string }) {
  const path = `/machines#vm?name=${encodeURIComponent(vm)}&connection=system`;
  if (!local) {
    return (
      <a class="pf-v6-c-button pf-m-link pf-m-small" href={consoleOf(host, path)} target="_blank" rel="noopener">
        Console and hardware, on {host}
      </a>
    );
  }
  if (!cockpit.manifests?.["machines"]) return <p class="note">For the VM’s console and hardware, install cockpit-machines.</p>;
  return (
    <Button kind="link" onClick={() => cockpit.jump(path)}>
      Console and hardware
    </Button>
  );
}
