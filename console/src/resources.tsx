/** The resources of a service, as the configuration in force has them. */

import { useEffect, useState } from "preact/hooks";
import type { Cluster } from "./cluster";
import { ask } from "./commands";
import { Card, Cell, Row, Table } from "./patternfly";

interface Resource {
  id: string;
  /** The id of the resource that contains it. */
  parent: string | null;
  text: string;
}

/** A part of what `belay service list` prints. A user who may only watch gets no resources. */
interface Listed {
  name: string;
  resources: Resource[] | null;
}

const HIDDEN = "Only root and members of group belay may see them.";

export function Resources({ cluster, name }: { cluster: Cluster; name: string }) {
  /** The resources, or why there are none. */
  const [found, setFound] = useState<Resource[] | string>("Asking the cluster …");
  useEffect(() => {
    if (cluster.rights === "read") return setFound(HIDDEN);
    let isCurrent = true;
    ask<Listed[]>(["service", "list"], { asRoot: cluster.asRoot })
      .then((all) => all.find((service) => service.name === name)?.resources ?? "belay service list does not show them, and says why.")
      .catch((error: Error) => error.message)
      .then((found) => isCurrent && setFound(found));
    return () => {
      isCurrent = false;
    };
  }, [name, cluster.status!.config_version, cluster.rights, Boolean(cluster.away)]);
  return (
    <Card title="Its resources, in the order in which they start">
      {typeof found === "string" || found.length === 0 ? (
        <p>{typeof found === "string" ? found : "It has none."}</p>
      ) : (
        <Table label="Its resources" head={["Resource", "What it is", "Inside of"]}>
          {found.map(({ id, parent, text }) => (
            <Row key={id}>
              <Cell label="Resource">{id}</Cell>
              <Cell label="What it is">{text}</Cell>
              <Cell label="Inside of">{parent}</Cell>
            </Row>
          ))}
        </Table>
      )}
    </Card>
  );
}
