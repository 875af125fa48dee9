/** The whole history, newest first. */

import { useEffect, useMemo, useState } from "preact/hooks";
import { cockpit } from "./cockpit";
import type { Cluster } from "./cluster";
import { TONES_OF_EVENTS } from "./failover-page";
import type { EventId, HistoryEvent } from "./interface";
import { capital, kindsOf } from "./kinds";
import { useChoices } from "./paging";
import { Alert, Button, Card, Icon, Select } from "./patternfly";
import { day, exactClock, short } from "./words";

const PAGE = 100;
const ALL = { value: "", text: "all" };

export function EventsPage({ cluster, service = "" }: { cluster: Cluster; service: string | undefined }) {
  const [host, setHost] = useState("");
  /** The oldest event of each newer page. */
  const [newer, setNewer] = useState<EventId[]>([]);
  const [events, setEvents] = useState<HistoryEvent[]>();
  const [problem, setProblem] = useState<string>();
  const { members, services } = cluster.status!;
  const names = useMemo(() => services.map(({ name }) => name), [services]);
  const { any } = kindsOf(names);
  const [offered, find] = useChoices(names, `Find a ${any}`);
  const before = newer.at(-1);
  useEffect(() => setNewer([]), [service, host]);
  // The daemon answers in the order of the calls, so the last answer is the right one.
  useEffect(() => {
    // One more event shows whether there is an older page.
    const wanted = { service: service || undefined, node: host ? Number(host) : undefined, before, last: PAGE + 1 };
    cluster.call<{ events: HistoryEvent[] }>("Events", wanted).then(
      ({ events }) => {
        setEvents(events.reverse());
        setProblem(undefined);
      },
      (error: Error) => setProblem(error.message),
    );
  }, [service, host, before ?? cluster.events, Boolean(cluster.away)]);
  const shown = events?.slice(0, PAGE) ?? [];
  return (
    <Card title="Events, newest first">
      <div class="row">
        <Select label="Host" value={host} options={[ALL, ...members.map(({ id, name }) => ({ value: String(id), text: name }))]} onInput={setHost} />
        <Select
          label={capital(any)}
          value={service}
          options={[ALL, ...[...new Set([...offered, service])].filter(Boolean).map((name) => ({ value: name, text: short(name) }))]}
          onInput={(name) => cockpit.location.go(name ? ["events", name] : ["events"])}
        />
        {find}
      </div>
      {problem && !cluster.away && <Alert tone="danger" title={`The events cannot be read: ${problem}`} />}
      {events?.length === 0 && <p>The history has no such event.</p>}
      <ol class="history" aria-label="Events">
        {shown.map(({ id, time, severity, service, node, text }, at) => (
          <li key={`${id.index}.${id.part}`}>
            {(at === 0 || day(shown[at - 1]!.time) !== day(time)) && <h3>{day(time)}</h3>}
            <time>{exactClock(time)}</time>
            <b>{service ? short(service) : node ? cluster.nameOf(node) : "cluster"}</b>
            <p>
              {TONES_OF_EVENTS[severity] !== "neutral" && (
                <span role="img" aria-label={severity}>
                  <Icon tone={TONES_OF_EVENTS[severity]} />{" "}
                </span>
              )}
              {text}
            </p>
          </li>
        ))}
      </ol>
      <div class="row">
        {before && <Button onClick={() => turn(newer.slice(0, -1))}>Newer events</Button>}
        {events && events.length > PAGE && <Button onClick={() => turn([...newer, shown.at(-1)!.id])}>Older events</Button>}
      </div>
    </Card>
  );

  function turn(pages: EventId[]) {
    setNewer(pages);
    window.scrollTo(0, 0);
  }
}
