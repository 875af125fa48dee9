/** The resources of a service, as the configuration in force has them. */

import type { Listed } from "./listed";
import { Card, Cell, Row, Table } from "./patternfly";

export function Resources({ listed }: { listed: Listed | string }) {
  const found = typeof listed === "string" ? listed : (listed.resources ?? []);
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
