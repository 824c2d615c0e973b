/* The bounds that several parts share; the others are defined where they are enforced.
 *
 * A bound that users can meet has a comment that begins with "Limit (TOPIC):", here or in any other
 * source. test/lint/reference.py writes docs/reference/limits.md from these, and has their form.
 */
#pragma once

/* documents */
/* Limit (Documents): Size of the body of an apply. If exceeded: 413. */
#define LIMIT_APPLY_BYTES (64u << 20)
/* Limit (Documents): Documents in an apply. If exceeded: WEFT1002. */
#define LIMIT_APPLY_DOCUMENTS 20000u
/* Limit (Documents): Size of any other request body of the API. If exceeded: 413. */
#define LIMIT_API_BODY_BYTES (1u << 20)
/* Limit (Documents): Nesting depth of YAML or JSON. If exceeded: WEFT1002. */
#define LIMIT_NODE_DEPTH 64u
/* Limit (Documents): Nodes created by YAML aliases. If exceeded: WEFT1002. */
#define LIMIT_YAML_ALIAS_NODES 200000u
/* Limit (Documents): Findings that are listed. If exceeded: Further ones are only counted. */
#define LIMIT_FINDINGS 1000u
/* Limit (Documents): Size of a value in one line of an INI file. If exceeded: WEFT1002. */
#define LIMIT_INI_VALUE_BYTES (64u << 10)
/* Limit (Documents): Characters of a number in a free-form value such as `pluginConfig`.
 * If exceeded: WEFT1002. */
#define LIMIT_NUMBER_BYTES 100u
/* Limit (Documents): Size of a regular expression, as in Istio. If exceeded: WEFT1205. */
#define LIMIT_REGEX_BYTES 1024u

/* loop */
#define LIMIT_TURN_TASKS 4096u        /* tasks run before the loop looks at descriptors again */
/* Limit (Proxy): Size of the data that one connection moves in an iteration of the event loop.
 * If exceeded: The rest waits for the next iteration. */
#define LIMIT_TURN_BYTES (256u << 10)

/* HTTP */
/* Limit (HTTP): Size of a header section, or of the trailers in HTTP/2.
 * If exceeded: 431 for a request, 502 for a response. */
#define LIMIT_HEAD_BYTES (60u << 10)
/* Limit (HTTP): Header fields in a message, including `Host`.
 * If exceeded: 431 for a request, 502 for a response. */
#define LIMIT_HEADERS 100u
/* Limit (HTTP): Further header fields over mutual TLS, for those that agents add.
 * If exceeded: 431 for a request, 502 for a response. */
#define LIMIT_HEADERS_ADDED 64u
/* Limit (HTTP): Size of a request method. If exceeded: 501. */
#define LIMIT_METHOD_BYTES 64u
/* Limit (Tokens): Keys in a key set.
 * If exceeded: The previous keys stay, and `weft status` reports it. */
#define LIMIT_KEY_SET_KEYS 256u
/* Limit (Tokens): Tokens (JWT) in a request. If exceeded: 401. */
#define LIMIT_REQUEST_TOKENS 16u
/* Limit (HTTP): Size of a request target. If exceeded: 414. */
#define LIMIT_TARGET_BYTES (16u << 10)
/* Limit (HTTP): Size of the line that begins a chunk. If exceeded: 400. */
#define LIMIT_CHUNK_EXT 1024u
/* Limit (HTTP): Size of the trailers in HTTP/1.1.
 * If exceeded: 431 for a request, 502 for a response. */
#define LIMIT_TRAILER_BYTES (8u << 10)
/* Limit (HTTP): Time in which the rest of a request is read and discarded after an early response in
 * HTTP/1.1, if the client pauses for no more than LIMIT_DISCARD_PAUSE_MS.
 * If exceeded: The connection is closed. */
#define LIMIT_DISCARD_MS       30000
#define LIMIT_DISCARD_PAUSE_MS 5000
/* Limit (HTTP): Size of other input that is discarded after the last response, within
 * LIMIT_LINGER_MS.
 * If exceeded: The connection is closed. */
#define LIMIT_LINGER_BYTES (256u << 10)
#define LIMIT_LINGER_MS      2000    /* for the peer to read our last answer: then closed */
/* Limit (HTTP): Size of `grpc-message` in a response of the proxy. If exceeded: It is truncated. */
#define LIMIT_GRPC_MESSAGE_BYTES (4u << 10)
#define LIMIT_REPORT_MS      5000    /* between counts of a long call's messages */
/* Limit (HTTP): 1xx responses before the final response. If exceeded: 502. */
#define LIMIT_INFORMATIONAL 10u
/* Limit (HTTP): Time to receive the request headers, from their first byte.
 * If exceeded: 408, and the connection is closed. */
#define LIMIT_HEAD_MS 60000
/* Limit (HTTP): Pause in a request body at a gateway. If the body's length is unknown, this ends
 * when the response begins, and does not apply to gRPC.
 * If exceeded: 408, and the connection or HTTP/2 stream is closed. */
#define LIMIT_BODY_MS 60000
/* Limit (HTTP): Minimum bytes per second at which a connection to a gateway sends request bodies of
 * known length, all streams together. It may pause or fall behind by LIMIT_BODY_MS.
 * If exceeded: 408, and the connection or HTTP/2 stream is closed. */
#define LIMIT_BODY_BYTES_PER_S 240
/* Limit (HTTP): Idle time of a keep-alive connection. If exceeded: It is closed. */
#define LIMIT_IDLE_MS 3600000
/* Limit (HTTP): Idle time of a keep-alive connection while the agent stops.
 * If exceeded: It is closed. */
#define LIMIT_DRAIN_IDLE_MS 200
/* Limit (HTTP): Idle time of a keep-alive connection to an agent that a restart has replaced.
 * If exceeded: It is closed. */
#define LIMIT_RETIRE_IDLE_MS 75000
/* Limit (HTTP): Time in which a peer reads none of the pending output.
 * If exceeded: The connection is closed. */
#define LIMIT_WRITE_STALL_MS 300000

/* HTTP/2 */
/* Limit (HTTP): HTTP/2: concurrent streams on a client's connection. A gateway, and a connection
 * that began as HTTP/1.1, allows LIMIT_H2_STREAMS.
 * If exceeded: REFUSED_STREAM, or PROTOCOL_ERROR once the client knows the limit. */
#define LIMIT_H2_INTERNAL_STREAMS 1024u
#define LIMIT_H2_STREAMS          100u
/* Limit (HTTP): Size to which the window of an HTTP/2 stream grows on a long path.
 * If exceeded: The sender waits. */
#define LIMIT_H2_WINDOW_BYTES (8u << 20)
/* Limit (HTTP): HTTP/2: CONTINUATION frames in a header block.
 * If exceeded: GOAWAY with ENHANCE_YOUR_CALM. */
#define LIMIT_H2_CONTINUATION 16u
/* Limit (HTTP): HTTP/2: burst of frames without content, such as PING or empty DATA, followed by
 * LIMIT_H2_FRAMES_PER_S a second. Requests and data raise the allowance.
 * If exceeded: GOAWAY with ENHANCE_YOUR_CALM. */
#define LIMIT_H2_FRAMES 2000
#define LIMIT_H2_FRAMES_PER_S 40          /* and for good */
/* Limit (HTTP): HTTP/2: burst of requests that are malformed, or reset before the response,
 * followed by LIMIT_H2_RESETS_PER_S a second. Completed requests raise the allowance. Except at a
 * gateway, only resets within LIMIT_H2_EARLY_RESET_MS of the request count.
 * If exceeded: GOAWAY with ENHANCE_YOUR_CALM. */
#define LIMIT_H2_RESETS 400
#define LIMIT_H2_EARLY_RESET_MS 50
#define LIMIT_H2_RESETS_PER_S 40          /* and for good */
/* Limit (HTTP): HTTP/2: time for the rest of a request after an early response. Without a length,
 * the rest may have LIMIT_H2_STOP_BYTES, unless the status is 300 or above.
 * If exceeded: RST_STREAM with NO_ERROR. */
#define LIMIT_H2_STOP_MS 1000
#define LIMIT_H2_STOP_BYTES   (32u << 10) /* of it, where no length was said: stopped at once */
/* Limit (HTTP): HTTP/2: fields in a header block, including those that cause a 431.
 * If exceeded: GOAWAY with ENHANCE_YOUR_CALM. */
#define LIMIT_H2_FIELDS_SEEN 2000u

/* streams */
/* Limit (Proxy): Size of the buffered data of a stream.
 * If exceeded: Reading pauses until half of it is sent. */
#define LIMIT_STREAM_HIGH (64u << 10)
/* Limit (HTTP): Size of a request body that the caller's agent or a gateway keeps for retries. It
 * is LIMIT_REPLAY_LEAST_BYTES while an eighth of the memory for buffers is in use.
 * If exceeded: The request is not retried once more than that has been sent. */
#define LIMIT_REPLAY_BYTES       (4u << 20)
#define LIMIT_REPLAY_LEAST_BYTES (64u << 10)
#define LIMIT_HEAD_ARENA   2048u       /* bytes of an exchange's arena inside the exchange */

/* extensions */
/* Limit (Lua): Size of a body that a script reads in full, or of the response to `httpCall`. For
 * the former, `weft_max_body_bytes` may set up to LIMIT_SCRIPT_BODY_BYTES.
 * If exceeded: 413 for a request body, 500 for a response body. After `httpCall`, the script
 * fails. */
#define LIMIT_EXTENSION_BODY_BYTES (1u << 20)
/* Limit (Proxy): Time for a response of the proxy itself to pass the extensions.
 * If exceeded: The response is cut off. */
#define LIMIT_EXTENSION_MS 60000
/* Limit (Lua): Size of the memory of a script in each worker.
 * If exceeded: 503 for a request, 500 for a response. The script is restarted. */
#define LIMIT_SCRIPT_BYTES (16u << 20)
/* Limit (Lua): Instructions and steps of pattern matching for one message, plus 32 for each byte of
 * a body that the script is given. `weft_max_steps` may set up to LIMIT_SCRIPT_STEPS_MAX.
 * If exceeded: 503 for a request, 500 for a response. */
#define LIMIT_SCRIPT_STEPS 2000000u
#define LIMIT_SCRIPT_STEPS_MAX     20000000u   /* the most that a script can set instead */
#define LIMIT_SCRIPT_BODY_BYTES    (4u << 20)  /* the largest body limit that a script can set */
/* Limit (Lua): Time of an `httpCall` without a timeout. If exceeded: The call returns 504. */
#define LIMIT_SCRIPT_CALL_MS 10000

/* proxy */
/* Where no rule says otherwise, an idle connection of the mesh is probed after 10 s, and ended ten
 * minutes later if nobody answers. */
#define LIMIT_PROBE_AFTER_S 10
#define LIMIT_PROBE_EVERY_S 5
#define LIMIT_PROBES        120
/* Silence of a host that is reported gone: its connections are reset. After an outage of 30 s, TCP
 * may take another 30 s to retransmit. */
#define LIMIT_GONE_MS 65000
/* Limit (Proxy): Time without progress for the bytes that precede a reset of a TCP connection.
 * If exceeded: They are dropped. */
#define LIMIT_FLUSH_MS 5000
/* Limit (Proxy): Time to detect the protocol of a port, unless `protocolDetectionTimeout` sets
 * another. At most LIMIT_SNIFF_BYTES are read.
 * If exceeded: The connection is relayed as TCP, unless it begins with a method and a path or
 * URL. */
#define LIMIT_SNIFF_MS 5000
#define LIMIT_SILENT_MS         100  /* where mutual TLS may come, too */
#define LIMIT_SILENT_MIXED_MS   400  /* the same, from an address that calls in both ways */
#define LIMIT_SILENT_MESH_MS    2000 /* the same, from one that has called by mutual TLS only */
#define LIMIT_SILENT_PLAIN_MS   10   /* where no TLS can come */
/* Limit (Proxy): Silence of a client before the agent checks whether the server speaks first, as in
 * SMTP or MySQL. It is LIMIT_SILENT_PLAIN_MS once the service has spoken first, LIMIT_SILENT_MS
 * where mutual TLS may follow, and LIMIT_SILENT_MESH_MS for addresses known to use mutual TLS.
 * If exceeded: The server's greeting is forwarded. */
#define LIMIT_SILENT_UNKNOWN_MS 500
#define LIMIT_SNIFF_BYTES  4096u /* a ClientHello or request line prefix */
/* Limit (Proxy): TLS handshake of a caller. If exceeded: The connection is closed. */
#define LIMIT_HANDSHAKE_MS 5000
/* Limit (Proxy): Time to connect to an endpoint, including TLS, unless `connectTimeout` sets
 * another.
 * If exceeded: 503 with the flag UF. */
#define LIMIT_CONNECT_MS 10000
#define LIMIT_BLOCKED_RETRY_MS 1000 /* a listener's address that another program has: its clients are refused until then */
/* Limit (Proxy): Wait for the configuration of a service on its first call.
 * If exceeded: 503 with the flag NC. */
#define LIMIT_PENDING_MS 5000
/* Limit (Documents): Users of a Credential. If exceeded: The document is refused. */
#define LIMIT_USERS 1000u
/* Limit (Documents): Size of a user's name. If exceeded: The document is refused. */
#define LIMIT_USER_NAME_BYTES 128u
/* Limit (Documents): Cost of a password's bcrypt hash. If exceeded: The document is refused. */
#define LIMIT_PASSWORD_COST 14u
/* Limit (Proxy): Client addresses whose passwords an agent is checking. If exceeded: Requests wait. */
#define LIMIT_PASSWORD_CHECKS 16u
/* Limit (Proxy): Wait for the check of a password. If exceeded: 503. */
#define LIMIT_PASSWORD_WAIT_MS 10000
/* Limit (Proxy): Least time from a wrong password to the next check for the same address.
 * If exceeded: Requests wait. */
#define LIMIT_PASSWORD_PAUSE_MS 500
/* Limit (Proxy): Concurrent mirrored requests of a worker.
 * If exceeded: Further requests are not mirrored. */
#define LIMIT_MIRRORS 1024u
/* Limit (Proxy): Time of a mirrored request, if the route has no timeout.
 * If exceeded: The copy is dropped. */
#define LIMIT_MIRROR_MS 60000
/* Limit (Proxy): Additional addresses of a host at which calls get mutual TLS.
 * If exceeded: Calls to further addresses use plaintext. */
#define LIMIT_HOST_ADDRESSES 15u
/* Limit (Proxy): Plaintext callers that a host remembers.
 * If exceeded: The one that disconnected first is forgotten, and `weft secure --check` omits it. */
#define LIMIT_PLAINTEXT_CALLERS 4096u
/* Limit (Documents): `ringHash.minimumRingSize`. Unequal weights make a ring at most 33 times as
 * large as that field or the number of endpoints.
 * If exceeded: WEFT1205. */
#define LIMIT_RING_POINTS (1u << 20)
/* Limit (Documents): `maglev.tableSize`, which must be a prime. If exceeded: WEFT1205. */
#define LIMIT_MAGLEV_SLOTS 5000011u
/* Limit (Proxy): Worker threads. If exceeded: agent.ini is refused. */
#define LIMIT_WORKERS 64u
/* Limit (Proxy): Client connections of a worker, or its share of half the file descriptors if that
 * is less.
 * If exceeded: The connections that have been idle longest are closed. If none is idle, new ones
 * wait. */
#define LIMIT_CONNECTIONS 65536u
/* Limit (Proxy): Idle connections to endpoints in each pool of a worker.
 * If exceeded: Further ones are closed. */
#define LIMIT_POOL_IDLE 256u
/* Idle connections to applications of this host that show them one caller each: an application may have a process for each. */
/* Limit (Proxy): Idle connections of a worker to applications that show a caller's address.
 * If exceeded: Further ones are closed. */
#define LIMIT_CALLER_IDLE 256u
#define LIMIT_CALLER_IDLE_MS 1000 /* a new one costs some 50 us */
/* Idle connections to addresses that clients have dialled: there may be a new one for each of them. */
/* Limit (Proxy): Idle connections of a worker to unregistered destinations.
 * If exceeded: Further ones are closed. */
#define LIMIT_DIALLED_IDLE 1024u

/* Limit (Capture): Calls by address whose `connect()` waits until the agent has connected.
 * If exceeded: The connection is accepted at once, and reset if nothing listens. */
#define LIMIT_PREDIALS 1024u

/* metrics */
/* Limit (Telemetry): Size of a page of metrics, besides those of requests and connections.
 * If exceeded: The rest is left out. */
#define LIMIT_METRICS_BYTES (64u << 20)

/* control plane */
/* Limit (Servers): Size of a message in an agent's session. If exceeded: The session is closed. */
#define LIMIT_SYNC_FRAME_BYTES (16u << 20)
/* Limit (Servers): Services to which an agent subscribes.
 * If exceeded: The least recently used is dropped, and `weft status` reports it. */
#define LIMIT_SUBSCRIPTIONS 10000u
/* Limit (Servers): Size of an agent's reserve.
 * If exceeded: It is not saved, and `weft status` notes it. */
#define LIMIT_RESERVE_BYTES (256u << 20)
/* Limit (Servers): Size of one resource that an agent receives, such as the endpoints of a service
 * as JSON.
 * If exceeded: Agents receive only the first endpoints. */
#define LIMIT_RESOURCE_BYTES (LIMIT_SYNC_FRAME_BYTES - (1u << 20))
/* Limit (Documents): Size of one document, as JSON. If exceeded: WEFT1002; split the document. */
#define LIMIT_OBJECT_BYTES (4u << 20)
/* Limit (Servers): Agents connected to a server. If exceeded: 503 with Retry-After. */
#define LIMIT_HOSTS 20000u
/* Limit (Documents): Services on a host.
 * If exceeded: An error in services.d; the server refuses them too. */
#define LIMIT_SERVICES_PER_HOST 256u
/* Limit (Servers): What a host has registered by Consul's API, as JSON.
 * If exceeded: The server refuses the further services. */
#define LIMIT_CONSUL_HOST_BYTES (384u << 10)
/* Limit (Documents): `[listener]` sections on a host. If exceeded: An error in services.d. */
#define LIMIT_LISTENERS_PER_HOST 1024u
/* Limit (Servers): Watches and long polls. If exceeded: 503 with Retry-After. */
#define LIMIT_WATCHERS 1000u

/* responses of gateways */
/* Limit (Documents): Size of an error page of a gateway. If exceeded: The Gateway is refused. */
#define LIMIT_ERROR_PAGE_BYTES (64u << 10)
#define LIMIT_COMPRESS_MIN_BYTES 256u        /* a shorter body is sent as it is */
/* Limit (HTTP): Responses that a worker compresses at a time.
 * If exceeded: Further ones are sent uncompressed. */
#define LIMIT_ENCODERS 128u
