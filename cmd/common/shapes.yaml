# The shapes of requests and responses, from which the OpenAPI files are written (openapi.h). This
# file has those that server and agent share; cmd/server/api and cmd/agent/local have their own.
# After a change, run `make reference`.
#
# A key at the top is an operation, such as `GET /v1/hosts`, or the name of a shape. A shape is
#
#   a type           string, integer, number, boolean, time, any, or the name of a shape
#                    (up|down): one of these strings    A|B: one of these types
#                    T[]: an array    T{}: an object with any names    T?: T or null
#                    A suffix applies to all before it.
#                    A description may follow after a full stop.
#   an object        a mapping. A key lists the members that have its shape; `name?` may be absent.
#                    (about): a description             (with): the members of another shape
#                    (others): the shape of the rest    (nullable): true
#   an array         a sequence with the shape of its items
#
# An operation has a key for each status; the errors that all have in common are in (errors). It
# may have `query`, `header`, and `body` or `body?`. A body or a response is a shape for JSON, a
# media type for other content, `none`, or a mapping from media types to shapes.

Problem:
  (about): An error, as in RFC 9457.
  type title: string
  status: integer
  detail?: string
  code?: string. A name for the cause, such as not-copied.
  errors? warnings?: Finding[]. They replace `detail` if documents are refused.

Finding:
  code: string. Such as WEFT1203.
  severity: (error|warning)
  file?: string
  line? column?: integer
  document?: integer. Its number within the file, from 1.
  object?: string
  pointer?: string. The place in the document, as in RFC 6901.
  detail? hint?: string

Drain:
  name: string. NAMESPACE/NAME, or * for the whole host.
  state: string. One of `telling callers`, `closing connections`, `drained` and `returning`.
  reason?: string
  connections: integer
  unconfirmed?: boolean
  wasDown?: string[]. The services that were down before it, and that its end does not wait for.
  since: time

Latency: integer[][]. A histogram of pairs [milliseconds, count]. It is not cumulative.

RecentCall:
  (about): >-
    A request or a connection. With `kinds` it stands for all calls of its kind, and with `avoided`
    it is an endpoint that the host avoids. With `trials` or `outside` it is about the host.
  host?: string. The host that reports it; only from a server.
  time?: time
  reporter?: (source|destination)
  caller? callerAddress? service? method?: string
  path?: string. Only for admins, and on the agent's socket.
  status?: integer
  grpcStatus? flags? details? endpoint? reason?: string
  tries? durationMs? bytesReceived? bytesSent?: integer
  requestId? traceId? route? rule? policy? failedTries?: string
  sentMs? answeredMs?: integer?
  allowed? mutualTls? failed? waiting?: boolean
  # kinds
  side?: (gateway|inbound|outbound)
  from? to? authority?: string
  mtlsDisabled? mutual? direct? older? ownTls?: boolean
  # trials
  callers?:
    - service caller: string
      calls: integer
      last: time
  sinceStart?: boolean. The trial is older than the agent, which has counted since its start.
  # outside
  services? listening? closing?: string[]
  # avoided
  cluster? endpointHost? cause?: string
  until?: time

CallCounts:
  (about): Counters that are zero may be absent.
  requests? failed? refused? clientErrors? plaintext? broken? retries? retried?: integer
  waiting? stuck? sumMs? connections? connectionMs? bytesReceived? bytesSent?: integer
  latency?: Latency

CallSummary:
  (about): The calls of a service and version; with `edges` or `paths`, of a part of them.
  (with): CallCounts
  host?: string. The host that reports it; only from a server.
  reporter?: (source|destination)
  service? version?: string
  estimated?: boolean
  endpoints?:
    - (with): CallCounts
      endpoint: string
  # edges
  caller? foreign? address? endpoint? route? outcome? cause?: string
  port? status? grpcStatus? open?: integer
  tcp? limit? current? byAddress? isPlain? scrape?: boolean
  age? span?: integer. In seconds.
  ageMs? lengthMs? lastAgeMs? waitedMs?: integer
  gapFromMs? gapToMs?: integer. The ages between which calls are missing.
  # paths
  method? path?: string
  since?: time
  p50Ms? p99Ms?: integer

