/** The past failovers, and the picture of one. */

import { useMemo, useState } from "preact/hooks";
import { cockpit } from "./cockpit";
import type { Cluster } from "./cluster";
import { type Failover, failovers, phases, sentence } from "./failovers";
import type { HistoryEvent } from "./interface";
import { kindsIn } from "./kinds";
import { Lanes } from "./lanes";
import { usePaged } from "./paging";
import { Button, Card, Cell, Label, Row, Table } from "./patternfly";
import { clock, exactClock, short } from "./words";

export function FailoverPage({ cluster, id }: { cluster: Cluster; id: string | undefined }) {
  const found = useMemo(() => failovers(cluster.events), [cluster.events]);
  const [fetching, setFetching] = useState(false);
  const name = (host: number | undefined) => cluster.host(host)?.name ?? `node ${host}`;
  const shown = found.find((failover) => failover.id === id) ?? found[0];
  const fetchOlder = async () => {
    setFetching(true);
    // If the daemon is away, the page says so already.
    await cluster.fetchOlder().catch(() => {});
    setFetching(false);
  };
  return (
    <div class="stack">
      {shown ? (
        <Picture failover={shown} name={name} now={cluster.now} />
      ) : (
        <Card title="No failover">
          <p>No host and no {kindsIn(cluster.status!).any} has failed in the events that this host has fetched.</p>
        </Card>
      )}
      {found.length > 0 && (
        <Card title="All failovers">
          <Table label="All failovers" head={["When", "What happened", "How long it took"]}>
            {found.map((failover) => (
              <Row key={failover.id} selected={failover === shown}>
                <Cell label="When">
                  <Button kind="link" onClick={() => cockpit.location.go(["failovers", failover.id])}>
                    {clock(failover.from)}
                  </Button>
                </Cell>
                <Cell label="What happened">{sentence(failover, name)}</Cell>
                <Cell label="How long it took">{failover.to ? phases(failover) : <Label tone="warning">goes on</Label>}</Cell>
              </Row>
            ))}
          </Table>
        </Card>
      )}
      {cluster.hasOlder && (
        <div>
          <Button disabledBecause={fetching && "The events are being fetched"} onClick={fetchOlder}>
            Look for older ones
          </Button>
        </div>
      )}
    </div>
  );
}

function Picture({ failover, name, now }: { failover: Failover; name: (host?: number) => string; now: number }) {
  return (
    <Card title={sentence(failover, name)}>
      <Lanes key={failover.id} failover={failover} name={name} now={now} />
      <Events events={failover.events} />
    </Card>
  );
}

const EVENTS_SHOWN = 200;
const TONES = { critical: "danger", error: "danger", warning: "warning", notice: "neutral", info: "neutral" } as const;

export function Events({ events }: { events: HistoryEvent[] }) {
  const [shown, more] = usePaged(events, EVENTS_SHOWN);
  return (
    <>
      <ol class="events">
        {shown.map((event) => (
          <li key={`${event.id.index}.${event.id.part}`} class={`event-${TONES[event.severity]}`}>
            <time>{exactClock(event.time)}</time> {event.service && <b>{short(event.service)} </b>}
            {event.text}
          </li>
        ))}
      </ol>
      {more}
    </>
  );
}
