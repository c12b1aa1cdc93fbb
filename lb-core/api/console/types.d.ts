// The responses of the HTTP API, as far as the console reads them.

type Role = "viewer" | "operator" | "admin";
type Level = "ok" | "warning" | "critical" | "idle";
type PerNode<T> = { node: string; status: number; body: T }[];

interface User { user: string; role: Role; node: string }

interface Problem {
  severity: Level;
  code: string;
  object: string;
  text: string;
  remedy: string;
  since?: number;
  last_error?: string;
  last_change?: string;
  nodes: string[];
}

interface Problems { state: Level; problems: Problem[]; silenced: Problem[]; checked?: string[] }

interface Load {
  name: string;
  rate: number;
  errors: number;
  cause?: string;
  latency_ms?: number;
  queued: number;
  sessions: number;
  limit?: number;
  is_stopped?: boolean;
}

interface ClusterNode {
  name: string;
  address: string;
  role: string;
  is_up: boolean;
  maintenance: boolean;
  report?: { version: string; config_version: number; is_healthy: boolean };
}

interface Cluster {
  cluster: string;
  nodes: ClusterNode[];
  vips: { address: string; holder?: string }[];
  scripted?: { holder?: string };
}

interface Server {
  backend: string;
  name: string;
  address: string;
  state: "up" | "down" | "drain" | "maint";
  weight: number;
  rate: number;
  sessions: number;
  check?: string;
  check_age?: number;
  is_last?: boolean;
  load: Load;
}

interface Frontend { name: string; addresses: string[]; backends: string[]; has_computed_backends: boolean; mean_rate: number }
interface Backend { name: string; mean_rate: number; usable: number; down: number; total: number; servers: Server[] }
interface Topology { frontends: Frontend[]; backends: Backend[]; omitted: number; servers: number; usable: number }
interface Sample { time: number; requests: number; errors: number; latency: number[]; latency_sum_us: number; is_standby: boolean }
interface Traffic { interval: number; latency_bounds_us: number[]; samples: Sample[] }
interface TimelineEvent { id: number; node: string; kind: string; severity: string; text: string }
interface TlsFile { file: string; domains?: string; subject?: string; count?: string; not_after?: string; next_expiry?: string; status?: string }

interface ChangeSummary { kind: "push" | "store" | "rollback"; files: string[]; unlisted_files: number; message: string }

interface Version {
  version: number;
  at?: string;
  by: string;
  node: string;
  state: "on-trial" | "current" | "replaced" | "rolled-back";
  reason?: string;
  restores?: number;
  change?: ChangeSummary;
}

interface Step {
  place: string;
  rule: string;
  matched: boolean;
  acls: { name: string; expression: string; values: string[]; matched: boolean }[];
  changes: string[];
}

interface Trace {
  client?: string;
  frontend: string;
  request: string[];
  steps: Step[];
  omitted_steps: number;
  backend?: string;
  server?: string;
  service?: string;
  status?: number;
  termination: string;
  reason: string;
  certificate?: string;
  forwarded: string[];
  response_headers?: string[];
  assumptions?: { name?: string; place: string; text: string }[];
  unused?: string[];
}

interface TapMessage { node: string; at?: string; note?: string; trace?: Trace }
