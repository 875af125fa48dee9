/** The resources of a service, as the active configuration has them. */

import type { Listed } from "./listed";
import { Card, Cell, Row, Table } from "./patternfly";

export function Resources({ listed }: { listed: Listed | string }) {
  const found = typeof listed === "string" ? listed : (listed.resources ?? []);
  return (
    <Card title="Resources, in start order">
      {typeof found === "string" || found.length === 0 ? (
        <p>{typeof found === "string" ? found : "The service has no resources."}</p>
      ) : (
        <Table label="Resources" head={["Resource", "What it is", "Parent"]}>
          {found.map(({ id, parent, text }) => (
            <Row key={id}>
              <Cell label="Resource">{id}</Cell>
              <Cell label="What it is">{text}</Cell>
              <Cell label="Parent">{parent}</Cell>
            </Row>
          ))}
        </Table>
      )}
    </Card>
  );
}
