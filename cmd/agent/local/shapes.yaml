# The requests and responses of the agent's pages, in the notation of cmd/common/shapes.yaml. The table
# in admin.c has the paths and their descriptions, and page_input.c what a change takes.

(info):
  title: weft agent
  description: >-
    The pages of a weft agent. All are on the Unix socket /run/weft/agent.sock, and those without
    x-weft-socket-only also on 127.0.0.1:15000. Only the socket accepts changes. Later releases may
    add members to responses, and values to enumerations.
  license: {name: Apache-2.0, url: "https://www.apache.org/licenses/LICENSE-2.0"}
(top):
  servers: [{url: "http://127.0.0.1:15000"}]
  security: []
(errors):
  text/plain: string
  application/problem+json: Problem. Only if the request cannot be read.

# ---- the process ----

GET /:
  summary: List the pages
  200: text/plain
GET /openapi.json:
  summary: Read the description of the pages in OpenAPI
  200: any{}
GET /healthz:
  summary: Check that the agent runs
  200: text/plain
GET /readyz:
  summary: Check that the agent is ready
  200: text/plain
GET /healthz/ready:
  summary: Check that the agent is ready
  200: text/plain
GET /metrics:
  summary: Read the metrics of the agent
  200:
    text/plain application/openmetrics-text: string
GET /stats/prometheus:
  summary: Read the metrics of the agent and its applications
  200:
    text/plain application/openmetrics-text: string
GET /log:
  summary: Read the end of the log
  200: text/plain
GET /logging:
  summary: Read the log level
  200: text/plain
POST /logging:
  summary: Change the log level
  200: text/plain
POST /reload:
  summary: Read the settings and services again
  200: text/plain
POST /stop:
  summary: Stop the agent
  200: text/plain. The process ID.
GET /tunnel:
  summary: Open a connection for the server of this host
  query:
    to: string. HOST:PORT
  101: none

# ---- state ----

GET /status:
  summary: Read the state of the agent
  200: Status
POST /settle:
  summary: Make the agent look at the host now
  200:
    (with): Settled
    warnings?: string[]
GET /config_dump:
  summary: Read the active configuration
  200:
    (about): For diagnosis. The nested objects follow the proxy's internals, and may change.
    revision?: integer
    epoch? trustDomain? node? defaultIdentity?: string
    listeners? clusters? routeTables?: any{}[]
    awaitedServices?: string[]
    (others): any
GET /clusters:
  summary: List the clusters with their endpoints
  200:
    clusters: Cluster[]
GET /certs:
  summary: List the certificates
  200:
    certificates:
      - identity: string
        file? fingerprint? serial?: string
        notBefore? notAfter?: time
    supplied:
      - source subject fingerprint serial: string
        notBefore notAfter: time
GET /xds:
  summary: List the services that gRPC programs resolve
  200:
    - service calls: string
      connects: boolean. The program connects directly.
      reason?: string

Settled:
  generation settled: integer
  waitingFor:
    - code text: string
      blocked?: boolean
  lateCaller?: string
  registering?: boolean

Status:
  version commit host id trustDomain: string
  callsAs: string. The identity of programs that belong to no service.
  defaultCaller?:
    name: string
    unwrittenTo?: string
  mode: (member|standalone)
  ready awaitsCertificates capture dns: boolean
  revision: integer
  captureBackend callerAddresses: string
  confinement?:
    netAdmin:
      state: (deputy|dropped|kept)
      because?: string
    filter:
      state: (on|off)
      because?: string
    launcher: boolean. Health checks are started outside the filter.
    root: boolean. The agent runs as root.
  standalone?:
    folder digest problem: string
    loaded: time
  link?:
    (about): The session with a server.
    connected: boolean
    server address problem: string
    servers: string[]
    since: time
  certificateNotAfter: time
  captureOutbound:
    state because detail: string
  captureTest?:
    runs paths failed: integer
  gossip:
    (nullable): true
    zone problem: string
    alive suspect: integer
    away:
      - host address: string
  blocked:
    - (about): An address at which the agent cannot listen.
      address holder detail: string
      since: time
  services: LocalService[]
  memberSample gatewayAddresses: string[]
  (with): Settled
  awaitingRules?: boolean
  refusals? needsRestart?: string
  processes:
    - pid: integer
      name release reason: string
  problems problemCodes notes noteCodes: string[]
  traffic:
    - kind: (failing|rejected|waiting)
      active: boolean
      text remedy: string
  fromReserve subscriptions: string[]

LocalService:
  namespace name: string
  instance?: string
  port: integer
  servicePort?: integer
  gateway refused: boolean
  drained? servedElsewhere? published?: boolean
  closed?: boolean. It serves nobody, because an edit has taken it from under a policy.
  sites?:
    - name: string
      namesPort?: boolean
  health?:
    state: string. Such as `starting`, `healthy` or `unhealthy`.
    since: time
    reason: string
    check? site?: string
    standby?: boolean
    lastFailure?:
      at: time
      reason: string
      output?: string. Only on the socket.
  consulId? onlyListed?: string

Cluster:
  name balance: string
  connections pending requests retries: integer
  connections_overflow pending_overflow requests_overflow retries_overflow: integer
  ejections? ejections_overflow?: integer
  endpoints:
    - address workload host identity locality: string
      priority weight active total connect_failures errors: integer
      mesh local out last avoided: boolean

# ---- calls ----

GET /failures:
  summary: List recent failures
  200: RecentCall[]
GET /requests:
  summary: List recent requests
  200: RecentCalls
POST /requests:
  summary: Query recent requests
  body?:
    id? service? path? method? caller? status?: string
    failed? waiting? summary? edges? paths? kinds? avoided? trials? outside?: boolean
    after?: string. The `next` of an earlier response.
    limit?: integer
  200: RecentCalls

RecentCalls:
  items?: RecentCall[]
  services?: CallSummary[]. They replace `items` in a summary.
  next?: string
  missed?: integer

# ---- services ----

POST /services:
  summary: Add or remove a service
  body?: string|number|boolean{}. The keys of services.d. Without a body, the service is removed.
  200: text/plain
GET /dependents:
  summary: List who depends on a service
  query:
    service: string
  200:
    callers: string[]
    pending?: boolean. The agent is still asking for the other instances.
    portsElsewhere?: integer[]
POST /heartbeat:
  summary: Report the health of a service
  200: text/plain

# ---- drains and deploys ----

GET /drain:
  summary: List the drains
  200: Drain[]
POST /drain:
  summary: Drain a service or the host
  200: text/plain
GET /drain/shutdown:
  summary: List the drains
  200: Drain[]
POST /drain/shutdown:
  summary: Drain the host before a shutdown
  200: text/plain
POST /undrain:
  summary: End a drain
  200: text/plain
GET /drain/preview:
  summary: List the services that a drain would leave without an instance
  query:
    service?: string
  200: DrainPreview
POST /drain/preview:
  summary: Announce a drain
  200: DrainPreview
POST /deploy:
  summary: Begin, continue or end a deploy
  200: Deploy
  409:
    application/json: Deploy. With `wait`, the deploy has failed or the program must not be restarted.
    text/plain: string
  504: Deploy. The wait has expired, and the deploy goes on.

DrainPreview:
  last lastOfVersion: string[]
  lastOfRoute?: string[]. Sentences about the routes that would lose their last instance. Only a server knows them.
  bypassed?: string[]. Sentences about callers by address, likewise.
  pending telling: boolean
  needsForce: boolean. Always false.
  warnings?: string[]

Deploy:
  service: string
  phase: (waiting|telling|finishing|running|starting|watching|failed|ended)
  exitCode: integer. That of `weft deploy`.
  detail warnings: string
  over late unchecked drained: boolean
  awaitsCallers?: boolean. The watch has not begun, because callers do not know yet that the instance is back.
  watchedMs heldMs: integer
  instance others before during: DeployCalls

DeployCalls:
  calls failed rejected: integer

# ---- capture ----

POST /capture/test:
  summary: Start the self-test
  202:
    runs: integer
    warnings?: string[]
POST /capture/release:
  summary: Release a retained port
  200: text/plain
POST /capture/confirm:
  summary: Keep the capture of outbound traffic
  200: text/plain
