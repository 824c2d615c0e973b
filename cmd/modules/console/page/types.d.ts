// What the API returns (docs/reference/http-api.md), and the contracts between the modules. Only tsc reads this.

type Child = Node | string | number | false | null | undefined | Child[];
type Tone = "good" | "warn" | "bad" | "info" | "plain";

/** A view is made for each address. The shell calls `load` and then `render`, again `every` ms. */
interface View {
  title: string;
  every?: number;
  load(): Promise<void>;
  render(): Child;
}

interface Column<Row> {
  title: string;
  cell(row: Row): Child;
  class?: string;
  /** The user can sort by this. */
  order?(row: Row): number | string;
}

interface Caller { name: string; role: "view" | "edit" | "admin"; namespaces?: string[]; readOwn?: boolean; expires?: string }

// ---- traffic ----

interface Party { kind: string; namespace?: string; name: string }
interface MeshService extends Party { instances: number; serving: number }
interface Counts { requests: number; failed: number; refused: number; plaintext: number }
interface Edge { from: Party; to: Party; version?: string; tcp?: boolean; open: number; waiting?: number; rate: Counts; hour: Counts; latency: [number, number][] }
interface Traffic { since: string; services: MeshService[]; edges: Edge[]; silent: string[]; silentServers?: string[]; incomplete: boolean }

interface TimeRange { isLive: boolean; seconds: number; query: { last?: string; from?: string; to?: string } }
interface Gap { from: string; to: string; host?: string }
interface RevisionMark { revision: number; time: string; summary: string }
/** The time that a response really covers. */
interface Period { from: string; to: string; gaps: Gap[]; start?: string; step?: number; revisions?: RevisionMark[] }
/** Of one step: calls, failed, refused, client errors, tries, waiting, and the mean and p99 in milliseconds. */
type Sample = [number, number, number, number, number, number, number | null, number | null];
interface Timeline { period: Period; points: Sample[] }
interface Totals {
  calls: number; failed: number; refused: number; clientErrors: number; tries: number; waiting: number;
  meanMs?: number; p50Ms?: number; p99Ms?: number; timeline?: Timeline;
  connections?: number; connectionMs?: number; bytesReceived?: number; bytesSent?: number;
}
interface CountsRow extends Totals {
  caller?: Party; service?: Party; version?: string; host?: string; instance?: string; route?: string; status?: string; cause?: string; series?: Sample[];
}
interface CountsResponse extends Period { rows: CountsRow[]; omitted: number }
interface TrafficFinding {
  kind: string; severity: "error" | "warning"; active: boolean; since: string; until: string; text: string; remedy?: string;
  service?: Party; caller?: Party; instance?: string; host?: string; change?: RevisionMark;
  id?: number; causedBy?: number; victims?: Party[]; instanceChange?: { time: string; summary: string }; hosts?: string[];
}
interface PathRow { service: string; method: string; path: string; since: string; requests: number; failed: number; refused?: number; clientErrors?: number; p50Ms?: number; p99Ms?: number }
interface Findings extends Period { items: TrafficFinding[] }

/** `total` is of the time range, and the rest of the present. `findings` are those in force. `failingParts` counts the failing edges in a sum. */
interface Flow extends Omit<Edge, "from" | "to"> { waiting: number; total: Totals; isPast?: boolean; findings?: TrafficFinding[]; failingParts?: number; isService?: boolean }
interface Call { id: string; from: Party; to: Party; flow: Flow }
interface MeshTraffic extends Omit<Traffic, "edges"> { range: TimeRange; period: Period; calls: Call[]; findings: Findings }

/** `failing` counts the edges that fail at it, or at its members. A foreign node shows its namespace. A victim fails because another does. */
interface GraphNode extends Party { id: string; isForeign: boolean; isVictim?: boolean; failing: number; instances?: number; serving?: number; members?: number; flow: Flow }
interface GraphEdge { id: string; from: GraphNode; to: GraphNode; flow: Flow }
interface Graph { nodes: GraphNode[]; edges: GraphEdge[] }
interface Point { x: number; y: number }
interface Size { width: number; height: number }
/** The size of a node, the distance between two columns, and the gap between two nodes of a column. A dense style has no labels. */
interface MapStyle { node: Size; pitch: number; gap: number; isDense: boolean }
interface Layout extends Size { style: MapStyle; nodes: Map<string, Point>; edges: Map<string, { path: string; label?: Point; offset?: Point }> }

interface Hop {
  time: string; host: string; reporter: string; caller: string; callerAddress: string; service: string;
  method: string; path?: string; status: number; grpcStatus: string; flags: string; details: string;
  endpoint: string; tries: number; durationMs: number; reason: string; requestId: string; route: string;
  rule: string; allowed: boolean; policy: string; failedTries: string; sentMs: number | null;
  answeredMs: number | null; bytesReceived: number; bytesSent: number; mutualTls: boolean; failed: boolean; waiting: boolean;
}
interface Hops { items: Hop[]; next: object; missed: number; silent: string[]; silentServers?: string[] }
interface Step { name: string; result: string; document?: string; rule?: number; file?: string; line?: number }
interface Explanation { allowed: boolean; steps: Step[]; host: string; destinations: string[] }
interface Avoided {
  host: string; service: string; cluster: string; endpoint: string; endpointHost: string; cause: string; reason: string;
  time?: string; until?: string;
}

// ---- hosts ----

interface Host {
  id: string; name: string; address: string; state: string; joined: string; endpoints: string;
  connected: boolean; awaited?: boolean; retired?: boolean; restarting?: boolean; unknown?: boolean; server?: string; version?: string; revision?: number;
  verdict: { well: boolean; condition: string; reasons: string[] }; drains?: { name: string; state: string; since: string }[];
  tlsLibrary?: string; lastSeen?: string; capture?: string; certificateNotAfter?: string; source?: string; rival?: string;
  refused?: string; problems?: string[]; problemCodes?: string[]; notes?: string[]; noteCodes?: string[];
  refusedServices?: { namespace: string; name: string; detail: string }[]; refusedLabels?: string[];
  services: string[]; withdrawn: { name: string; reason: string }[]; notListening?: string[]; grants: string[];
  labelGrants?: string[]; unrestricted: boolean; namespace?: string;
}
/** What every caller gets of the status. */
interface MeshState extends Partial<Status> { hosts: Host[] }
interface Status {
  server: string; version: string; revision: number; trustDomain: string; rootNamespace: string;
  services: number; objects: number; connected: number; certificateNotAfter: string; hosts: Host[];
  problems: string[]; problemCodes: string[]; notes: string[]; servers?: Server[]; traffic?: TrafficFinding[];
}
interface Server { id: string; name: string; version?: string; advertise: string; writer?: boolean; self?: boolean; state: string; sessions?: number; detail?: string }
interface Site {
  site: string; namespace: string; name: string; hosts: string[]; destination?: string; restrictions: string[]; gateways: { host: string; problem?: string }[];
  gaps?: string[]; problem?: string;
  bypass?: { host: string; port: number; service: string; namespace: string };
  certificate: { state: string; notAfter?: string; lacks?: string[]; acme?: boolean; ordering?: boolean; problem?: string; nextOrder?: string };
}
interface Problem { tone: Tone; where: string; host?: string; code?: string; text: string; remedy?: string }
interface Instance {
  name: string; host?: string; address?: string; dnsName?: string; socket?: string; identity?: string;
  labels?: Record<string, string>; locality?: string; withdrawn?: string; lastResort?: boolean; deploying?: boolean;
}
interface ServiceRow { namespace: string; name: string; fqdn: string; vip4?: string; ports?: { number: number; protocol?: string }[] }
interface JoinToken { id: string; state: string; uses: number; usesLeft: number; expires: string; creator: string; services: string[]; approval: boolean }
interface Certificate { subject: string; fingerprint: string; notAfter: string }
interface Authority { stage: string; issuer: Certificate; root: Certificate; encrypted: boolean; waitingCount: number; problems: string[] }
interface IssuedCertificate { serial: string; identity: string; host: string; notAfter: string }

// ---- documents ----

interface DocumentName { kind: string; namespace: string; name: string }
interface MeshDocument { apiVersion?: string; kind: string; metadata: { name: string; namespace: string; resourceVersion: string; creationTimestamp: string; annotations?: Record<string, string> }; spec?: any; status?: Conditioned }
interface Condition { type: string; status: string; reason: string; message: string }
interface Conditioned { conditions?: Condition[]; listeners?: Conditioned[]; parents?: Conditioned[] }
interface Finding { code: string; severity: string; line?: number; column?: number; object?: string; detail: string; hint?: string }
interface Result extends DocumentName { result: string; diff?: string; secretChanged?: boolean }
interface Revision { revision: number; at: string; who?: string; action?: string; message?: string; confirmBy?: string; documents?: Result[]; results?: Result[]; file?: string; line?: number }
interface AffectedCall { effect: string; caller: string; service: string; method?: string; path?: string; before: string; after: string }
interface Change {
  revision: number; results: Result[]; warnings: Finding[]; opensAccess?: boolean; hosts?: string[];
  calls?: { examined: number; skipped: number; incomplete: boolean; silent: string[]; affected: AffectedCall[] };
  ports?: { skipped: number; affected: { effect: string; service: string; port: number; reason: string; hosts: string[] }[] };
  refused?: { callers: { address: string; host?: string; namespace: string; service: string; port: number }[]; unknown: string[] };
}
