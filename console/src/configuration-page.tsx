/** The configuration of the cluster in parts, and as a text. */

import { useEffect, useState } from "preact/hooks";
import { type Change, ChangeDialog } from "./change";
import type { Cluster } from "./cluster";
import { ask, run } from "./commands";
import { type Domain, DomainDetails, NewDomain } from "./domains";
import { FallbackCard, WitnessForm } from "./fallback";
import { FenceDeviceForm } from "./fence-device-form";
import { Invitation } from "./invitation";
import { bare, isTree, pathOf } from "./kinds";
import { MessagesCard, MessagesForm, type Notifications } from "./messages";
import { usePaged } from "./paging";
import { Alert, Button, Card, Cell, Row, Table } from "./patternfly";
import { RuleForm } from "./rule-form";
import { ServiceForm } from "./service-form";
import { TextEditor } from "./text-editor";
import { UnmanagedTable, unmanagedIn } from "./unmanaged";
import { labelOfService, short } from "./words";

interface FenceDevice {
  name: string;
  agent: string;
  hosts: string[];
}

interface Rule {
  name: string;
  kind: "affinity" | "anti-affinity";
  required: boolean;
  vms: string[];
}

interface Parts {
  devices: FenceDevice[];
  domains: Domain[];
  rules: Rule[];
  notifications: Notifications;
  /** The VMs of libvirt on this host that the cluster does not protect. */
  free: string[];
}

type Open = "invitation" | "device" | FenceDevice | "witness" | "domain" | "rule" | "service" | "messages" | "text" | undefined;

export function ConfigurationPage({ cluster }: { cluster: Cluster }) {
  const [parts, setParts] = useState<Parts>();
  const [problem, setProblem] = useState<string>();
  const [open, setOpen] = useState<Open>();
  const [change, setChange] = useState<Change>();
  const status = cluster.status!;
  const names = status.services.map((service) => service.name);
  const vms = names.filter((name) => !isTree(name)).map(short);
  const [trees, moreTrees] = usePaged(status.services.filter(({ name }) => isTree(name)));
  const version = status.config_version;
  useEffect(() => {
    const asRoot = { asRoot: true };
    const domains = run(["virsh", "--connect", "qemu:///system", "list", "--all", "--name"], asRoot).ended;
    Promise.all([
      ask<FenceDevice[]>(["fence-device", "list"], asRoot),
      ask<Domain[]>(["domain", "list"], asRoot),
      ask<Rule[]>(["rule", "list"], asRoot),
      ask<Notifications>(["notify", "show"], asRoot),
      domains,
    ]).then(
      ([devices, domains, rules, notifications, found]) => {
        const names = found.status === 0 ? found.output.split("\n").map((name) => name.trim()) : [];
        setParts({ devices, domains, rules, notifications, free: names.filter((name) => name && !vms.includes(name)) });
        setProblem(undefined);
      },
      (error: Error) => setProblem(error.message),
    );
  }, [version, vms.join(), cluster.mayConfigure, Boolean(cluster.away)]);

  if (!cluster.mayConfigure) {
    return (
      <Alert tone="info" title="Only an administrator may see and change the configuration">
        The configuration names programs that all hosts run as root. Turn on “Administrative access” in Cockpit’s header.
      </Alert>
    );
  }
  if (!parts) return problem ? <Alert tone="danger" title={problem} /> : <p>Reading the configuration …</p>;

  const remove = (title: string, ...words: string[]) => (
    <Button kind="link" label={title} onClick={() => setChange({ title, words })}>
      Remove
    </Button>
  );
  const unmanaged = unmanagedIn(status, parts.free);
  const close = () => setOpen(undefined);
  const hosts = status.members.filter((member) => member.configured).map((member) => member.name);
  return (
    <div class="stack">
      {problem && <Alert tone="warning" title={`This page may be out of date: ${problem}`} />}
      <Card title="VMs to protect">
        {unmanaged.length > 0 ? (
          <UnmanagedTable cluster={cluster} vms={unmanaged} act={setChange} />
        ) : (
          <p>No host reports a VM that Belay does not protect. A stopped VM appears only in the console of its host.</p>
        )}
      </Card>
      <Card title="Services" actions={<Button onClick={() => setOpen("service")}>Add a service</Button>}>
        {trees.length === 0 && <p>A service keeps virtual IPs, file systems and programs running together on one host.</p>}
        {trees.length > 0 && (
          <Table label="Services" head={["Service", "State", ""]}>
            {trees.map((tree) => (
              <Row key={tree.name}>
                <Cell label="Service">
                  <a href={`#/${pathOf(tree.name).map(encodeURIComponent).join("/")}`}>{bare(tree.name)}</a>
                </Cell>
                <Cell label="State">{labelOfService(tree)}</Cell>
                <Cell label="">{remove(`Remove ${tree.name}`, "service", "remove", tree.name)}</Cell>
              </Row>
            ))}
          </Table>
        )}
        {moreTrees}
      </Card>
      <Card title="Hosts" actions={<Button onClick={() => setOpen("invitation")}>Add a host</Button>}>
        <Table label="Hosts" head={["Host", "Fenced by", ""]}>
          {hosts.map((host) => {
            const devices = parts.devices.filter((device) => device.hosts.includes(host)).map((device) => device.name);
            return (
              <Row key={host}>
                <Cell label="Host">{host}</Cell>
                <Cell label="Fenced by">{devices.join(", ") || "no fence device"}</Cell>
                <Cell label="">{hosts.length > 1 && remove(`Remove ${host}`, "node", "remove", host)}</Cell>
              </Row>
            );
          })}
        </Table>
      </Card>
      <Card title="Fence devices" actions={<Button onClick={() => setOpen("device")}>Add a fence device</Button>}>
        <Table label="Fence devices" head={["Device", "Agent", "Fences", ""]}>
          {parts.devices.map((device) => (
            <Row key={device.name}>
              <Cell label="Device">{device.name}</Cell>
              <Cell label="Agent">{device.agent}</Cell>
              <Cell label="Fences">{device.hosts.join(", ")}</Cell>
              <Cell label="">
                <span class="links">
                  <Button kind="link" label={`Change ${device.name}`} onClick={() => setOpen(device)}>
                    Change
                  </Button>
                  {remove(`Remove ${device.name}`, "fence-device", "remove", device.name)}
                </span>
              </Cell>
            </Row>
          ))}
        </Table>
      </Card>
      <FallbackCard status={status} change={setChange} setUpWitness={() => setOpen("witness")} />
      <Card title="Failover domains" actions={<Button onClick={() => setOpen("domain")}>Add a domain</Button>}>
        {parts.domains.map((domain) => (
          <DomainDetails key={JSON.stringify(domain)} domain={domain} names={names} change={setChange} />
        ))}
        {parts.domains.length === 0 && <p>VMs may run on all hosts. A failover domain makes VMs prefer certain hosts, or restricts them to those.</p>}
      </Card>
      <Card title="Placement rules" actions={<Button onClick={() => setOpen("rule")}>Add a rule</Button>}>
        {parts.rules.length === 0 && <p>A rule keeps VMs on one host, or on different hosts.</p>}
        {parts.rules.length > 0 && (
          <Table label="Placement rules" head={["Rule", "What it does", ""]}>
            {parts.rules.map((rule) => (
              <Row key={rule.name}>
                <Cell label="Rule">{rule.name}</Cell>
                <Cell label="What it does">
                  {rule.vms.map(short).join(", ")}: on {rule.kind === "affinity" ? "one host" : "different hosts"}
                  {rule.required ? ", always" : ", if possible"}
                </Cell>
                <Cell label="">{remove(`Remove ${rule.name}`, "rule", "remove", rule.name)}</Cell>
              </Row>
            ))}
          </Table>
        )}
      </Card>
      <MessagesCard cluster={cluster} now={parts.notifications} edit={() => setOpen("messages")} />
      <Card title="cluster.conf" actions={<Button onClick={() => setOpen("text")}>Edit the text</Button>}>
        <p>Version {version} is active. All hosts have the same text.</p>
      </Card>
      {open === "invitation" && <Invitation onClose={close} />}
      {open === "device" && <FenceDeviceForm hosts={hosts} change={setChange} onClose={close} />}
      {typeof open === "object" && <FenceDeviceForm hosts={hosts} device={open} change={setChange} onClose={close} />}
      {open === "witness" && <WitnessForm hosts={hosts.length} change={setChange} onClose={close} />}
      {open === "domain" && <NewDomain hosts={hosts} change={setChange} onClose={close} />}
      {open === "rule" && <RuleForm vms={vms} change={setChange} onClose={close} />}
      {open === "service" && <ServiceForm domains={parts.domains.map(({ name }) => name)} change={setChange} onClose={close} />}
      {open === "messages" && <MessagesForm now={parts.notifications} change={setChange} onClose={close} />}
      {open === "text" && <TextEditor change={setChange} onClose={close} />}
      {change && (
        <ChangeDialog
          change={change}
          onClose={(made) => {
            setChange(undefined);
            // What was typed stays until it is applied.
            if (made) close();
          }}
        />
      )}
    </div>
  );
}
