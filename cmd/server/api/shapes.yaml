# The responses of the server's API, in the notation of cmd/common/shapes.yaml. The table in api.c has
# the routes with their queries and bodies. If a route has a table for its body, `members` gives the
# shapes of the objects and arrays in it. Document and the kinds come from the tables of mesh/kinds.

(info):
  title: weft server
  description: >-
    The API of a weft server. x-weft-role is the least role that may call an operation; the role
    agent needs the certificate of a host. Later releases may add members to responses, and values
    to enumerations.
  license: {name: Apache-2.0, url: "https://www.apache.org/licenses/LICENSE-2.0"}
(top):
  servers:
    - url: https://{server}:15012
      variables: {server: {default: 127.0.0.1}}
  security: [{operator: []}]
(components):
  securitySchemes:
    operator: {type: http, scheme: bearer, description: A token from weft operator create.}
(errors):
  application/problem+json: Problem

Empty: {}

Page:
  kind: (List)
  revision: integer. That of the whole configuration.
  continue?: string. More items follow; pass it as the parameter `continue`.

# ---- documents ----

POST /v1/apply:
  body:
    application/json application/yaml: Document|DocumentList
    text/plain: string. Documents in YAML, JSON or INI.
    application/vnd.weft.files+json:
      files:
        - name text: string
  200: Change
GET /v1/namespaces/{ns}/{kind}/{name}:
  200:
    application/json application/yaml: Document
PUT /v1/namespaces/{ns}/{kind}/{name}:
  header:
    If-Match?: string. The ETag that the document must have.
    If-None-Match?: (*). The document must not exist.
  body:
    application/json application/yaml: Document
    text/plain: string. A document in YAML, JSON or INI.
  200: Change
DELETE /v1/namespaces/{ns}/{kind}/{name}:
  200: Change
GET /v1/{kind}:
  200:
    application/json application/yaml: DocumentList
  304: none. Nothing has changed within `wait`.
DELETE /v1/{kind}:
  200: Change
GET /v1/watch:
  header:
    Last-Event-ID?: string. It replaces `from`.
  200:
    text/event-stream: >-
      Document|HostEvent|EndpointsEvent|Deletion|Empty. The data of an event. The event is
      `modified`, `deleted` or `synced`.
GET /v1/analysis:
  200:
    revision documents errorCount warningCount: integer
    errors warnings: Finding[]
    suggestions: string[]. Always empty.

DocumentList:
  apiVersion: (v1)
  kind: (List)
  continue?: string
  items: Document[]

DocumentResult:
  kind namespace name: string
  result: (created|changed|unchanged|deleted|absent)
  diff?: string. A unified diff of the YAML.
  secretChanged?: boolean
  admits?: string[]. The namespaces that the selectors of a KubernetesGateway admit.

Change:
  revision: integer
  dryRun: boolean
  confirmBy?: time
  held?: string. Why no host gets the revision yet, after a restore.
  opensAccess?: boolean. The rollback or revert needs `openAccess`; `warnings` say why.
  resets?: integer. Open connections that a first policy ends, which needs `force`.
  results: DocumentResult[]
  warnings?: Finding[]
  refused?: RefusedCallers
  hosts?: string[]. The hosts whose configuration changes.
  ports?: AffectedPorts
  calls?: AffectedCalls

AffectedPorts:
  skipped: integer
  affected:
    - effect service reason: string
      port: integer
      hosts: string[]

AffectedCalls:
  examined skipped timedOut: integer
  incomplete: boolean
  silent: string[]
  affected:
    - effect: (refused|rerouted|reset)
      host? caller? service? method? path? before? after? document?: string
      seen?: time

HostEvent:
  kind: (Host)
  (with): StoredHost

EndpointsEvent:
  kind: (Endpoints)
  (with): ServiceEndpoints

Deletion:
  (about): A document has `metadata`, a host `id`, and endpoints have `service`.
  kind: string
  metadata?:
    namespace name: string
  id? name? service?: string

# ---- history and audit ----

GET /v1/revisions:
  200:
    (with): Page
    items: Revision[]
GET /v1/revisions/{revision}:
  200:
    (with): Revision
    from: integer
    results: DocumentResult[]
POST /v1/revisions/{revision}/rollback:
  200: Change
POST /v1/revisions/{revision}/revert:
  200: Change
POST /v1/revisions/{revision}/confirm:
  200:
    revision: integer
GET /v1/audit:
  200:
    (with): Page
    items: AuditRow[]
GET /v1/audit/chain:
  200:
    whole: boolean
    rows? last?: integer
    hash? detail?: string
POST /v1/audit/collect:
  200: Empty

Revision:
  (about): A caller who may not read its namespaces gets only `revision` and `at`.
  revision: integer
  at confirmBy?: time
  unconfirmed?: integer. An earlier revision that awaits confirmation.
  who? source? action? message?: string
  created? changed? deleted? objects?: integer
  documents?: DocumentResult[]
  result? file?: string. Only with the parameter `document`.
  line?: integer

AuditRow:
  n: integer
  at: time
  at_ms: integer
  actor? job? source? action? object? verdict? message? digest?: string
  documents?: DocumentResult[]
  revision_before? revision?: integer
  count?: integer. The row stands for this many events since `first`.
  first?: time
  first_ms?: integer
  previous?: string. The hash of the row before.

# ---- join tokens ----

POST /v1/tokens:
  201:
    id token: string
    uses: integer
    expires: time
    warnings?: string[]
GET /v1/tokens:
  200:
    (with): Page
    items: JoinToken[]
DELETE /v1/tokens/{id}:
  200:
    revoked: boolean

JoinToken:
  id creator: string
  state: (valid|used|expired|revoked)
  uses usesLeft removeAfterSeconds: integer
  expires: time
  services from: string[]
  unrestricted approval: boolean
  admits: (hosts|server)

# ---- operators ----

POST /v1/operators:
  201: NewOperator
GET /v1/operators:
  200:
    (with): Page
    items:
      - (with): Operator
        state: (valid|expired|revoked)
        creator: string
        created: time
        lastUsed?: time
        lastUsedFrom?: string
DELETE /v1/operators/{operator}:
  200: Revocation
DELETE /v1/operators/{provider}/{operator}:
  200: Revocation
GET /v1/whoami:
  200:
    name role: string
    id? provider? job?: string
    namespaces? viewNamespaces?: string[]
    readOwn?: boolean
    expires?: time
GET /v1/login:
  200:
    items:
      - name issuer clientId: string
        clientSecret? redirectUri? deviceClientId? deviceClientSecret? caCertificates?: string
        scopes: string[]
POST /v1/login:
  201: NewOperator
DELETE /v1/login:
  200:
    revoked: integer
GET /v1/address:
  200:
    address: string
POST /v1/providers/{provider}/check:
  200:
    valid: boolean
    detail?: string
    awaitsKeys?: boolean
    claims: any{}
    join? login?: ProviderVerdict
POST /v1/console/links:
  201:
    url: string
    expires: time
POST /v1/console/logins:
  200: Empty

Operator:
  name id role: string
  namespaces: string[]
  viewNamespaces?: string[]
  readOwn?: boolean
  expires: time
  provider? job?: string

NewOperator:
  (with): Operator
  token: string
  warnings?: string[]

Revocation:
  revoked: integer
  created:
    (about): What the revoked credentials have created.
    revoked: boolean
    credentials:
      - (with): Operator
        creator: string
    tokens:
      - id creator: string
        usesLeft: integer
        expires: time
    hosts:
      - name id token: string

ProviderVerdict:
  allowed: boolean
  detail: string
  rules:
    - rule: integer
      fits: boolean
      claim? values?: string[]. The first condition that fails.
      found?: any

# ---- hosts ----

GET /v1/hosts:
  200:
    (with): Page
    items: Host[]
    silentServers?: string[]
POST /v1/hosts:
  200: Membership
GET /v1/hosts/{host}:
  200:
    (with): Host
    callsAs?: string. The identity of programs that belong to no service, if its namespace is readable.
GET /v1/hosts/{host}/pages/{page}:
  200: text/plain
DELETE /v1/hosts/{host}:
  200:
    removed: boolean
    unserved: string[]. The services that have lost their last instance.
    envoyWarning?: string. Which Envoys keep the host's open streams.
POST /v1/hosts/{host}/eject:
  200:
    ejected: boolean
    away: integer. How many hosts are not connected, and learn of it later.
    unserved: string[]. The services that have lost their last instance.
    warning?: string
    envoyWarning?: string. Which Envoys drain listeners.
POST /v1/hosts/{host}/approve:
  200: Host
POST /v1/hosts/{host}/refuse:
  200:
    refused: boolean
POST /v1/hosts/{host}/rename:
  200: Host
POST /v1/hosts/{host}/drain:
  200:
    (with): Host
    warnings?: string[]. The services and routes that have no other instance.
    lastOfRoute?: string[]. Those of the warnings that are about routes.
    bypassed?: string[]. Sentences that name the callers by address.
POST /v1/hosts/{host}/undrain:
  200:
    (with): Host
    warnings?: string[]
POST /v1/hosts/{host}/grant:
  200:
    (with): Host
    unserved?: string[]. The services that have lost their last instance.
    envoyWarning?: string. Which Envoys drain listeners.
POST /v1/hosts/{host}/revoke:
  200:
    (with): Host
    unserved?: string[]. The services that have lost their last instance.
    envoyWarning?: string. Which Envoys drain listeners.
GET /v1/gossip:
  200:
    (with): Page
    items:
      - zone: string
        hosts: integer
        key: (in use|being rotated)
        rotated: time
POST /v1/notifications:
  200: Notifications
DELETE /v1/notifications:
  200:
    removed: boolean
POST /v1/notifications/test:
  200: Empty
  424: {application/problem+json: Problem}

Notifications:
  receiver: string. The host and port of the URL.
  format: (alertmanager|text)
  wait: string. A duration.
  heartbeat?: string. The host and port of its URL.

POST /v1/agree:
  200:
    revision: integer
    dryRun: boolean
    held: boolean
    newerHosts: string[]
    uncomparedHosts: string[]
    connectedHosts: string[]
    changes: string[]
    openings: string[]
    incomplete: boolean
    loss?: string. How many revisions the server lacks. The lists have only the documents that agents use.
POST /v1/gossip/enable:
  200: Zone
POST /v1/gossip/disable:
  200: Zone
POST /v1/gossip/rotate:
  200: Zone

Zone:
  zone: string
  warnings?: string[]

StoredHost:
  id name address namespace: string
  state: (pending|active|ejected)
  joined: time
  admittedBy?: string
  endpoints: (in use|last resort|withdrawn|removed|none)
  services grants labelGrants refusedLabels: string[]
  withdrawn:
    - name reason: string
  unrestricted: boolean

Host:
  (with): StoredHost
  connected: boolean
  unknown? retired? shutDown? awaited? restarting?: boolean
  lastSeen?: time
  notListening?: string[]. Those of `services` at whose port no program listens.
  exposure?:
    problem: string. Why a port that leads past the policies of its services is open.
    policies: string[]
  blockedGateways?:
    - document problem: string
  verdict:
    well: boolean
    condition: string
    reasons: string[]
  # of a session
  server? version? tlsLibrary? network? capture?: string
  source?: string. The address from which it has connected.
  rival?: string. Another address that uses the same key.
  since?: time
  revision? wanted? subscriptions?: integer
  inSync? syncUnknown? knowsOneServer? unsaved?: boolean
  refused?: string. Why the host refuses its configuration.
  certificateNotAfter?: string. A time, or empty if it has no certificates.
  refusedServices?:
    - namespace name detail: string
  problems? problemCodes? notes? noteCodes?: string[]
  absentBinds?: string. The addresses, with spaces, at which its gateways listen and that it lacks.
  takenPorts?:
    - port: integer
      address?: string. Only this one was to be opened.
      problem: string
  drains?: Drain[]

# ---- services ----

GET /v1/services:
  200:
    (with): Page
    items: CatalogService[]
GET /v1/services/{ns}/{name}:
  200:
    namespace name trustDomain: string
    revision: integer
    separateClusterLocal?: boolean
    service?: CatalogService
    endpoints?: Endpoints
    instances:
      - host identity: string
        port: integer
        defaultCaller? gateway?: boolean
        mtls?: (PERMISSIVE|STRICT|DISABLE)
    hasAllowPolicy: boolean
    held?: string. Why hosts may not have these documents, after a restore.
    documents:
      - kind namespace name: string
        reach?: (own|shared|part)
        action?: (ALLOW|DENY|AUDIT|CUSTOM)
        dryRun?: boolean
        sources? hosts?: string[]
GET /v1/endpoints:
  200:
    (with): Page
    items: ServiceEndpoints[]
GET /v1/callers:
  200:
    (with): Page
    items:
      - namespace name: string
        gateway?: boolean
        since: time
        apps callers: string[]
        seen:
          - caller: string
            first last: time
        unknown: string[]. The hosts that have not reported.
    silentServers?: string[]
POST /v1/explain:
  members:
    headers: string{}
  200:
    allowed: boolean
    host: string
    identity? caller? remedy?: string
    destinations: string[]
    steps:
      - name result: string
        refuses?: boolean
        document? file?: string
        rule? line?: integer
GET /v1/export/istio:
  200:
    items: ServiceEntry[]
    routes: Document[]
    problems: string[]
    caCertificates:
      - trustDomains: string[]
        pem: string

CatalogService:
  namespace? name? fqdn? vip4? vip6?: string
  addresses? blocks?: string[]
  ports: Port[]
  external? originalDst? named? yieldsName?: boolean
  sans? sessionCookie? sessionHeader? exportTo? monitors?: string
  routed?:
    - address network?: string
      port: integer
  since?: integer. In seconds since 1970.

ServiceEndpoints:
  service: string
  endpoints: Endpoints

Endpoints:
  workloads:
    - name? namespace? account? hostId? host? identity? locality? network?: string
      address? socket? dnsName?: string
      ports: Port[]
      labels?: string{}
      weight: integer
      firstAddress? mesh? gateway? relayed? foreign? lastResort? deploying?: boolean
      withdrawn?: string. Why it gets no calls.
      failingUntilMs? refusingPort? roleTerm?: integer

Port:
  name? protocol?: string
  number targetPort: integer
  plain? anothers?: boolean

# ---- sites ----

GET /v1/sites:
  200:
    (with): Page
    items: Site[]
    gateways: GatewayInstance[]
    providers dnsZones: string[]
    backend?: Backend
    trustsProxies? writesServerHeader? keepsSettings? undoesFailures? watchesChanges? callsHttpsPorts?: boolean
GET /v1/sites/{site}:
  200:
    (with): Site
    command: string. The command that would make it.
    settings: SiteSettings. The body that would make it.
    warnings notes: string[]
PUT /v1/sites/{site}:
  200: Outcome
  409: {application/problem+json: OutcomeProblem}
  424: {application/problem+json: OutcomeProblem}
  504: {application/problem+json: OutcomeProblem}
DELETE /v1/sites/{site}:
  200: Outcome
  409: {application/problem+json: OutcomeProblem}
  424: {application/problem+json: OutcomeProblem}
  504: {application/problem+json: OutcomeProblem}
PUT /v1/services/{ns}/{name}/callers/{caller}:
  200: Outcome
  409: {application/problem+json: OutcomeProblem}
  424: {application/problem+json: OutcomeProblem}
  504: {application/problem+json: OutcomeProblem}
DELETE /v1/services/{ns}/{name}/callers/{caller}:
  200: Outcome
  409: {application/problem+json: OutcomeProblem}
  424: {application/problem+json: OutcomeProblem}
  504: {application/problem+json: OutcomeProblem}
POST /v1/services/{ns}/{name}/rollout:
  200: Rollout
  409: {application/problem+json: RolloutProblem}
  424: {application/problem+json: RolloutProblem}
DELETE /v1/services/{ns}/{name}/rollout:
  200: Rollout
  409: {application/problem+json: RolloutProblem}
GET /v1/credentials/status:
  200:
    (with): Page
    items:
      - namespace name: string
        certificate: SiteCertificate
POST /v1/namespaces/{ns}/credentials/{name}/order:
  200:
    certificate: SiteCertificate

Site:
  site namespace name credential: string
  revision?: integer. The latest that has written one of its documents.
  hosts restrictions gaps: string[]
  destination? problem?: string
  paths? redirectedHosts?: string[]
  checking? down?: boolean
  bypass?: Bypass
  bypasses?: Bypass[]
  gateways: GatewayInstance[]
  certificate: SiteCertificate

Outcome:
  (about): What a request for a site or a caller has done.
  revision: integer
  dryRun: boolean
  results: DocumentResult[]
  warnings notes: string[]
  (with): OutcomeDetails

OutcomeProblem:
  (about): A refusal, or with `results` a change that is stored but lacks its effect.
  type title detail: string
  status: integer
  code?: string
  revision?: integer
  dryRun?: boolean
  results?: DocumentResult[]
  forcedResults?: DocumentResult[]. What `force` would change.
  undoneBy?: integer. The revision that has restored the site.
  warnings? notes?: string[]
  (with): OutcomeDetails

Rollout:
  service: string
  state: (promoted|held|unchanged|taken back)
  warnings notes: string[]
  (with): RolloutDetails

RolloutProblem:
  type title detail: string
  status: integer
  code? service? state? reason?: string
  undoneBy?: integer. The revision that has taken the rollout back.
  warnings? notes?: string[]
  (with): RolloutDetails

RolloutDetails:
  revision?: integer
  steps?:
    - percent: integer
      good: boolean
      from to: RolloutCalls
  rules?:
    - kind namespace name weights: string
      rule: integer

RolloutCalls:
  calls failed p95Ms: integer

OutcomeDetails:
  site?: Site
  refused?: RefusedCallers
  confirmBy?: time
  hosts?: string[]. The hosts whose configuration changes, or with `wait` those that are away.
  ports?: AffectedPorts
  calls?: AffectedCalls

RefusedCallers:
  (about): The plaintext callers that a PeerAuthentication refuses.
  callers: PlaintextCaller[]
  joined?: PlaintextCaller[]. They have joined since their last call, and are not refused.
  unknown: string[]. The hosts that have not reported their callers.
  connections ports containers: integer

PlaintextCaller:
  address namespace service: string
  host?: string. The caller's host, if it is a member.
  at: string. The host of the service.
  port open: integer
  nextIsMutual?: boolean. Its host has joined since, so its new connections have mutual TLS.
  last: time

Backend:
  (about): What a restricted site would have to close at the backend that the parameter names.
  outside: boolean. No agent stands before it.
  hosts: string[]. Those of all its workloads.
  open:
    - namespace service: string
      selector: string{}
      hosts: string[]

Bypass:
  (about): A port at which the service of a restricted site accepts plaintext.
  host service namespace: string
  port: integer
  loopbackOnly: boolean

GatewayInstance:
  namespace name host address: string
  problem?: string. Why it does not serve the site.
  labels?: string{}

SiteCertificate:
  state: (valid|expired|incomplete|former|missing)
  names? lacks?: string[]
  issuer? problem?: string
  notAfter? nextOrder?: time
  acme? ordering?: boolean

# ---- traffic ----

POST /v1/requests:
  members:
    hosts: string[]
    after: string{}. The `next` of an earlier response.
  200:
    items?: RecentCall[]
    services?: CallSummary[]. They replace `items` in a summary.
    next: string{}
    missed: integer
    (with): Silent
    clocks?: integer{}. By how many milliseconds the clock of a host is ahead.
    facts?: HostFacts{}. With `edges`, by the ID of the host.
GET /v1/traffic:
  200:
    time since: time
    services:
      - (with): Party
        instances serving: integer
    edges: Edge[]
    estimated incomplete: boolean
    (with): Silent
GET /v1/traffic/counts:
  200:
    (with): Period
    omitted: integer
    start?: time
    step?: integer. In seconds.
    rows: CountsRow[]
    revisions: RevisionSummary[]
GET /v1/traffic/findings:
  200:
    (with): Period
    items: TrafficFinding[]

Silent:
  silent: string[]. The hosts that did not answer.
  silentServers?: string[]

HostFacts:
  locality: string
  sockets?: integer{}
  notListening?: string[]

Period:
  from to: time
  gaps:
    - from to: time
      host?: string
  (with): Silent

Party:
  kind: (service|gateway|external|host|address|unknown)
  namespace?: string
  name: string

Edge:
  from to: Party
  version?: string
  tcp?: boolean
  open waiting: integer
  rate: EdgeCounts. Per second, in the last 10 to 20 seconds.
  hour: EdgeCounts. In total, in the last hour.
  latency: Latency
  history?: number[]?[]. For each minute [requests, failed, refused, mean ms], or null.

EdgeCounts:
  requests failed refused plaintext: number

CountsRow:
  caller? service?: Party
  version? host? route? status? instance? cause?: string
  calls failed refused clientErrors tries failedTries waiting: integer
  connections? connectionMs? bytesReceived? bytesSent? open? p50Ms? p99Ms?: integer
  meanMs?: number
  firstFailure? lastFailure?: time
  reason?: string
  series?: >-
    number[][]. For each step [calls, failed, refused, clientErrors, tries, waiting, mean ms, p99 ms].

RevisionSummary:
  revision: integer
  time: time
  summary: string

TrafficFinding:
  id: integer
  kind summary text remedy: string
  severity: (error|warning)
  critical active: boolean
  since until: time
  service? caller?: Party
  instance? host? zone?: string
  hosts?: string[]
  change?: RevisionSummary
  instanceChange?:
    time: time
    instance summary: string
  causedBy?: integer
  victims?: Party[]

# ---- the certificate authority ----

GET /v1/certificates:
  200:
    (with): Page
    items:
      - serial identity host: string
        notAfter: time
GET /v1/revocations:
  200: application/x-pem-file
GET /v1/authority:
  200: Authority
POST /v1/authority/rotate:
  200: Authority
POST /v1/authority/next:
  200: Authority
POST /v1/authority/back:
  200: Authority
POST /v1/authority/online:
  200: Authority
POST /v1/authority/offline:
  200: Authority
POST /v1/authority/request:
  200:
    request: string
POST /v1/authority/export:
  200:
    key stateDir: string
GET /v1/jwks:
  200: KeySet
GET /v1/authority/jwks:
  200: JwtKeys
POST /v1/authority/jwks/new-key:
  200: JwtKeys
POST /v1/authority/jwks/use-new-key:
  200: JwtKeys
POST /v1/authority/jwks/drop-other-keys:
  200: JwtKeys

Authority:
  stage: (steady|trust|issue|return)
  since?: time
  byHand newRoot rootKey newRootKey renewsRoot encrypted: boolean
  rootKeyPlace: (file|shared|offline)
  rootKeyServer?: string
  issuer root nextIssuer? nextRoot?: Certificate
  trusted former?: Certificate[]
  waiting:
    - host: string
      connected: boolean
      until?: time
  waitingCount: integer
  waitingServers problems notes warnings: string[]

Certificate:
  subject serial fingerprint: string
  notBefore notAfter: time

KeySet:
  keys:
    - kty use alg kid n e: string

JwtKeys:
  issuer?: string
  items:
    - id: string
      state: (signing|next|former)
      since until?: time
  jwks: KeySet

# ---- servers ----

GET /v1/status:
  200: Status
GET /v1/openapi.json:
  200: any{}
GET /healthz:
  200: text/plain
GET /readyz:
  200: text/plain
  503: text/plain
GET /metrics:
  200:
    text/plain application/openmetrics-text: string
GET /v1/servers:
  200:
    (with): Page
    items: Server[]
POST /v1/servers/join:
  200:
    (about): With `link`, it is empty.
    etcd?: EtcdSettings
    etcdVersion? advertised? ports? storeKey?: string
    servers?: integer
    needsPassphrase?: boolean
    etcdAuthority?:
      cert key trusted: string
DELETE /v1/servers/{server}:
  200:
    removed: boolean
    id name: string
    managed? sharedRootKey? lastRootKey?: boolean
    warnings: string[]
POST /v1/storage/move:
  200:
    (with): Storage
    stoppedServers?: string[]
    rootKey?: boolean
POST /v1/storage/rotate-key:
  200: Storage
POST /v1/storage/upgrade:
  200:
    previousFormat format: integer
POST /v1/backup:
  200: application/octet-stream

Status:
  server version commit epoch trustDomain rootNamespace: string
  revision services objects connected hostCount hostsAway: integer
  storage: Storage
  certificateNotAfter: time
  dailyBackups: boolean
  lastBackup?: time
  backupRevision?: integer. The revision in this server's latest.backup.
  servers?: Server[]
  silentServers?: string[]
  hosts: Host[]
  problems problemCodes notes: string[]
  compatibilityLevel: string. Always `0.8`.
  trafficSince?: time. It and the next two are absent until the server has first asked the agents.
  traffic? trafficEnded?: TrafficFinding[]
  notifications?: Notifications

Server:
  id name version advertise link: string
  state: (up|stale|cut-off|unreachable|down)
  writer self: boolean
  sessions?: integer
  detail?: string

EtcdSettings:
  endpoints? prefix? ca? cert? key? cluster? members?: string
  managed?: boolean

Storage:
  engine: (sqlite|etcd)
  seq: integer
  moving? writer? stale?: boolean
  (with): EtcdSettings
  failedEndpoints?:
    - endpoint detail: string
  etcdRevision?: integer
  currentAt?: time

# ---- for agents and joining hosts ----

POST /v1/join:
  members:
    dialled: string[]
  200: Membership
  202: PendingHost
POST /v1/agent/recover:
  200: Membership|Offers
  202: PendingHost
POST /v1/agent/certificates:
  200:
    certificates:
      - (about): It has `identity` and `certificate`, or `service` and `problem`.
        identity? certificate? service? problem?: string
    roots: string
    distrustsFormerRoots: boolean
    serverTime: integer
POST /v1/agent/jwts:
  200:
    jwts:
      - token? problem?: string
        refused?: boolean
POST /v1/agent/membership:
  200:
    member: boolean
POST /v1/agent/deploy:
  members:
    after: string{}
  200:
    turn?: (granted|queued|blocked|stopped)
    host? why?: string
    ahead? others? serving? calls? failed? rejected? stuck? compared? sumMs?: integer
    latency?: Latency
    groups?:
      - (about): Instances that a route sends calls to. The `members` are those of this deploy.
        name route: string
        labels: string{}
        members serving deploying: integer
    bypassed?: string[]
    next?: string{}
POST /v1/agent/drain/preview:
  200:
    lastOfRoute bypassed: string[]
POST /v1/agent/drain/record:
  200: Empty
POST /v1/agent/deploy/result:
  200: Empty
POST /v1/agent/leave:
  200:
    removed: boolean
    lastInstances?:
      - namespace name: string
        gateway?: boolean
        callers: string[]
    refusingServices?:
      - namespace name address reason: string
GET /v1/agent/stream:
  101: none
POST /v1/agent/xds:
  body:
    directory: string. The absolute path from which Envoy reads the files.
    metadata?: string. As in the node of its bootstrap file.
    canRenew?: boolean
    stamp?: string. The `version_info` in the file `stamp` of the last export.
  200:
    renew?: boolean
    stamp?:
      version_info: string. It identifies the server's revision.
    (others): DiscoveryResponse. By the name of the file.
POST /v3/discovery:listeners: &discovery
  body: DiscoveryRequest
  200: DiscoveryResponse
  304: none
POST /v3/discovery:routes: *discovery
POST /v3/discovery:clusters: *discovery
POST /v3/discovery:endpoints: *discovery
POST /v3/discovery:secrets: *discovery
POST /v3/discovery:extension_configs: *discovery

Membership:
  hostId name namespace address trustDomain domain rootNamespace server servers: string
  commonServices?: string
  opensslPolicy?: boolean
  joins serverTime: integer
  certificate roots: string
  key?: string. Only if the server has made the key.
  warnings?: string[]

PendingHost:
  state: (pending)
  hostId name detail: string
  warnings?: string[]

Offers:
  offers:
    - refused? warning?: string

DiscoveryRequest: any{}. Envoy's message of this name.

DiscoveryResponse:
  type_url version_info: string
  resources: any{}[]
