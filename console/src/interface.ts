/** The types of the control interface `io.belay.Cluster`, which `varlinkctl introspect` explains. */

export type HostState = "unknown" | "online" | "lost" | "down" | "left";
export type ServiceState =
  | "stopped"
  | "starting"
  | "started"
  | "stopping"
  | "failed"
  | "recoverable"
  | "recovering"
  | "disabled"
  | "migrating";
export type Mode = "active" | "maintenance" | "standby";
export type Rights = "read" | "operate" | "configure";
export type Severity = "critical" | "error" | "warning" | "notice" | "info";

/** A running VM that Belay does not protect. */
export interface UnmanagedVm {
  name: string;
  size?: { memory_mib: number; vcpus: number } | null;
}

export interface Member {
  id: number;
  name: string;
  online: boolean;
  local: boolean;
  configured: boolean;
  state: HostState;
  mode: Mode;
  since: number | null;
  detail: string;
  fenced: number | null;
  unprotected: string | null;
  memory_mib: number | null;
  used_mib: number;
  unmanaged_vms?: UnmanagedVm[] | null;
  needed_for_quorum?: boolean | null;
}

export interface Transfer {
  round: number;
  total_bytes: number;
  /** What is left of this round. */
  left_bytes: number;
  bytes_per_second: number;
  throttle_percent: number;
}

/** A VM (`vm:NAME`) or a service with resources (`service:NAME`). */
export interface Service {
  name: string;
  state: ServiceState;
  /** Whether it serves its users: `yes`, `not_wanted`, `down`, `unknown`, or a fault. */
  serving: string;
  frozen: boolean;
  guarded: string | null;
  /** Some resources of a service were left stopped. */
  partial: boolean;
  owner: number | null;
  last_owner: number | null;
  /** The host that last ran it, and has its definition. */
  ran_on?: number | null;
  /** It began at `transition`. */
  migration?: { to: number; transfer?: Transfer | null } | null;
  restarts: number;
  transition: number | null;
  /** Its guest stands still although its process runs, and `waiting` says why. */
  paused?: boolean;
  waiting: string | null;
}

export interface Alarm {
  name: string;
  /** VMs are down or in danger now. */
  critical?: boolean;
  hosts: string[];
  services: string[];
  commands: { words: string[]; on: string | null }[];
  text: string;
}

export interface Forecast {
  running: number;
  wanted: number;
  blocked: number;
  coming: string[];
  left_ms: number | null;
}

/** The first migration of `belay balance`. Loads are thousandths of a host. */
export interface BalanceMove {
  vm: string;
  with: string[];
  from: number;
  to: number;
  from_load: number;
  to_load: number;
}

/** A run of `belay patch`. `step` and `since` are about the first host of `left`. */
export interface Patch {
  state: "running" | "paused" | "done" | "aborted";
  by: string;
  began: number;
  done: number[];
  skipped: number[];
  left: number[];
  step: string;
  since: number;
  detail: string;
}

export interface Status {
  cluster: string;
  config_version: number;
  node: number;
  phase: "joining" | "synchronising" | "working" | "leaving";
  quorate: boolean;
  index: number;
  time: number;
  age_ms: number;
  locked: boolean;
  disarmed: { until: number; reason: string; by: string } | null;
  members: Member[];
  services: Service[];
  /** Only while VMs wait for their turn. */
  forecast?: Forecast;
  balance?: BalanceMove | null;
  patch?: Patch | null;
  witnesses?: { path: string; votes?: boolean }[];
  alarms: string[];
  alarm_details: Alarm[];
  rights: Rights;
}

export interface EventId {
  index: number;
  part: number;
}

export interface HistoryEvent {
  id: EventId;
  time: number;
  kind: "quorum" | "config" | "member" | "fence" | "request" | "observation" | "service" | "blocked" | "guard";
  name?: string;
  severity: Severity;
  node?: number;
  service?: string;
  state?: HostState | ServiceState;
  text: string;
  cause?: EventId;
}

/** From `belay events --failovers`. */
export interface Failover {
  id: EventId;
  began: number;
  ended: number | null;
  requested: boolean;
  partial: boolean;
  hosts: { node: number; event: EventId; since: number; until: number | null; alive: boolean }[];
  services: Outage[];
  events: HistoryEvent[];
}

export interface Outage {
  name: string;
  event: EventId;
  host: number | null;
  waits_for_fencing: boolean;
  failures: number;
  since: number;
  until: number | null;
  runs_on: number | null;
}

export interface Screenshot {
  node: number;
  file: string;
  time: number;
}

export interface Why {
  screenshot?: Screenshot;
  service: Service;
  chain: HistoryEvent[];
  hosts: { node: number; obstacle: string; lacks: string | null; preferred?: boolean | null; cpu_mismatch?: string | null }[];
}
