/* An agent's whole configuration at one moment: what the proxy obeys. It knows nothing of Istio's kinds.
 *
 * Flow:      compile.c builds it from the visible catalog; proxy.c posts the new root to every worker.
 * Ownership: a root over immutable, refcounted parts (listener, route table's virtual host, cluster, endpoint set);
 *            one arena each. Parts that did not change are shared with the previous root (snapshot_seal takes it).
 *            Everything a part points to lives in that part's arena or is another part that it references.
 * Threads:   sealed values may be read by any thread; reference counts are atomic.
 * Not here:  counters, health, load, idle connections (proxy/upstream/cluster.c, keyed by name), credentials (proxy_set_creds,
 *            keyed by identity).
 * Units:     *_ms milliseconds; 0 means "none" where not said otherwise.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/multimap.h"
#include "mesh/expr/header_format.h"
#include "mesh/expr/match.h"
#include "mesh/schema/caller_key.h"
#include "mesh/snapshot/app_protocol.h"
#include "mesh/snapshot/authorizer.h"
#include "mesh/snapshot/endpoint_rule.h"
#include "mesh/snapshot/filters.h"
#include "mesh/snapshot/peer_labels.h"
#include "mesh/snapshot/policy.h"
#include "mesh/snapshot/ring.h"
#include "mesh/snapshot/route_index.h"
#include "mesh/snapshot/site.h"
#include "mesh/snapshot/telemetry.h"
#include "mesh/snapshot/token_rule.h"

struct extension;
struct member_table;
struct trace_rule;
struct trace_rules;

/* ---- parts ---- */

struct part {
    atomic_uint refs;
    bool is_sealed; /* of a listener, route table or virtual host: workers may be reading it */
    struct arena arena;
    void (*unref_children)(struct part *p); /* releases parts it points to; NULL if none */
    /* What it is compiled from (mesh/compile/reuse.h), in one block of the heap; or NULL. Only the compiler's thread uses it. */
    struct part_origin *origin;
};

void *part_ref(void *part);   /* any struct that begins with a struct part */
void part_unref(void *part);  /* NULL is fine */
/* Release `made`, and return a new reference to the equal part `old`, which gets its origin. */
void *part_instead(struct part *old, struct part *made);

/* ---- clusters and endpoints ---- */

enum balance_kind {
    BALANCE_LEAST_REQUEST,
    BALANCE_ROUND_ROBIN,
    BALANCE_RANDOM,
    BALANCE_PASSTHROUGH,
    BALANCE_HASH, /* by the ring of the endpoint set */
    BALANCE_DIALLED, /* the endpoint or member that the client dialled. Other addresses are dialled as they are */
};

/* What is hashed to keep a caller with its endpoint. Source: consistentHash. */
enum hash_by { HASH_BY_NOTHING, HASH_BY_HEADER, HASH_BY_COOKIE, HASH_BY_SOURCE, HASH_BY_QUERY };

struct hash_rule {
    enum hash_by by;
    struct str name; /* of the header, in lower case; of the cookie; of the query parameter */
    bool makes_cookie;
    struct str cookie_tail; /* of a cookie that is made: "; Max-Age=60; Path=/; HttpOnly" */
};

/* How a client names the endpoint of its session: proxy/upstream/balance/session.h. */
struct session_rule {
    bool is_on;
    bool is_in_hash_cookie;    /* `cookie` is the one that the hash rule makes */
    struct str cookie, header; /* their names; either may be empty */
};

enum cluster_kind {
    CLUSTER_ENDPOINTS,    /* dial one of the endpoint set */
    CLUSTER_ORIGINAL_DST, /* dial where the client was going */
    CLUSTER_LOCAL,        /* inbound: the application on this host, `local` */
    CLUSTER_NOWHERE,      /* dial nobody: for destinations that outboundTrafficPolicy refuses */
};

enum cluster_tls {
    CLUSTER_TLS_AUTO,   /* mesh mTLS where the endpoint speaks it, else plaintext */
    CLUSTER_TLS_OFF,    /* DestinationRule tls DISABLE */
    CLUSTER_TLS_MUTUAL, /* ISTIO_MUTUAL: always mesh mTLS */
    CLUSTER_TLS_PASSED, /* AUTO_PASSTHROUGH: the client's own mesh mTLS, as it comes */
    CLUSTER_TLS_ORIGINATE,    /* SIMPLE, MUTUAL: TLS with a server outside of the mesh, by `origination` */
};

enum tls_text_kind { TLS_TEXT_CA, TLS_TEXT_CRL, TLS_TEXT_CERT, TLS_TEXT_KEY, TLS_TEXT_CERT_2, TLS_TEXT_KEY_2, TLS_TEXTS };

/* A file of this host, or what a Credential holds; both empty: there is none. */
struct tls_text {
    struct str file;
    struct str pem; /* never printed: tls_material.creds has its hash */
};

/* Certificates that are not the mesh's own. */
struct tls_material {
    struct str creds; /* key of proxy_set_creds: it tells materials apart */
    struct tls_text texts[TLS_TEXTS];
    struct tls_text *further; /* after the second certificate: each further one, followed by its key */
    size_t further_count;     /* of texts; none is a file */
    bool system_authorities; /* trust those of the system */
};

/* TLS as anybody's client. Source: ClientTLSSettings, modes SIMPLE and MUTUAL. */
struct origination {
    struct tls_material material;
    struct str sni;                 /* empty: the host of the request, or else of the service */
    struct str names;               /* of the server, space-separated; empty: that host, "*": any */
    bool skip_verify;
};

/* One address that serves. Immutable; a set of them is one value per cluster. */
struct endpoint {
    struct addr addr;      /* where to connect */
    struct str socket;     /* the same, of a unix socket: "/path" or "@name"; else empty */
    bool is_mesh;          /* an agent with mTLS stands there */
    bool is_local;         /* on this very host: reached through an in-memory pair */
    bool is_gateway;       /* it leads to another network, and chooses a workload there for each connection */
    bool is_mixed;         /* such a gateway, with workloads of several names behind it */
    bool is_last_resort;   /* its host may be gone: used only while no other one can be */
    bool is_deploying;     /* it is a last resort only because of a deploy */
    bool is_unhealthy;     /* its check fails, and it is here because of minHealthPercent */
    bool ignores_health;   /* it is not asked to refuse calls: minHealthPercent may apply, or it is a gateway that would try no other instance */
    bool is_withdrawn;     /* it is one of its set's `withdrawn` */
    bool is_standby;       /* that is why, as far as the server knows */
    bool is_superseded;    /* it claims an exclusive role, and the server has chosen another */
    bool takes_plaintext;  /* BALANCE_DIALLED: called as before the mesh where its agent has gone and TLS fails */
    bool is_floating;      /* BALANCE_DIALLED: any member with this port may hold the address now */
    int64_t marked_until_ms; /* wall time until which the servers mark it as failing; else 0 */
    uint32_t weight;       /* >= 1 */
    uint32_t priority;     /* 0 first; without gaps */
    uint32_t rank;         /* the same order, with gaps */
    uint32_t share;        /* index of its locality's among the set's shares, if it has any */
    struct str locality;   /* region/zone/subzone, or empty */
    struct str identity;   /* expected SPIFFE URI, empty if unknown */
    struct str service;    /* BALANCE_DIALLED: the key of its service */
    struct str identities; /* while its account changes: `identity`, a space and the former one */
    struct str relayed_to; /* a gateway of our network, which passes on to this one; else empty */
    struct str sni;        /* in place of the cluster's; or empty */
    /* who it is, for metrics and logs; never NULL, "unknown"/"latest" where unknown */
    struct str workload, workload_ns, app, version, canonical_service, canonical_revision, host;
    struct str network; /* or empty */
};

/* Are they gateways of the same network? */
static inline bool endpoints_are_twins(const struct endpoint *a, const struct endpoint *b)
{
    return a->is_gateway && b->is_gateway && str_eq(a->network, b->network);
}

/* As it was when the snapshot was made: newer ones come by proxy_set_endpoints. */
struct endpoint_set {
    struct part part;
    struct str cluster; /* name */
    struct endpoint *endpoints;
    size_t count;
    /* Those that do not serve, and whose agents refuse calls until they do (proxy/upstream/health/withdrawn.h). They follow the
     * others in the array `endpoints`. */
    struct endpoint *withdrawn;
    size_t withdrawn_count;
    bool has_one_holder;  /* of an exclusive role, at most */
    bool has_roles;       /* checks select the endpoints by a role: mesh/schema/role.h */
    uint64_t role_term;   /* the highest that the server knows (mesh/catalog/role_holder.h) */
    struct addr *demoted; /* the instances that do not have it */
    size_t demoted_count;
    const uint32_t *shares; /* of the traffic, in per cent, for localities; none: by the endpoints' weights alone */
    size_t share_count;
    struct warmup_rule warmup;
    enum ring_kind ring_kind; /* BALANCE_HASH, else RING_NONE */
    uint64_t ring_size;
    /* BALANCE_DIALLED: `endpoints` are those of this host. Those of others are rows of a table, but for addresses that it has, too. */
    struct member_table *members; /* referenced, or NULL */
    struct addr *own_addresses;
    size_t own_address_count;
    struct ring ring; /* of all endpoints, by address and weight; made by snapshot_seal */
};

/* What one agent may have under way to a cluster, over all its workers; 0 is no limit. Source: DestinationRule
 * connectionPool and retryBudget. */
struct cluster_limits {
    uint32_t connections;
    uint32_t pending;  /* requests that wait for a connection */
    uint32_t requests; /* that have one */
    uint32_t retries;  /* with a budget: those always allowed */
    bool has_retry_budget;
    uint32_t retry_share;    /* of requests, in parts of a million */
    int64_t retry_window_ms; /* in which the budget counts; 0: it counts what is under way */
};

/* Probes of the kernel on a silent connection; 0 leaves a value to the system. */
struct tcp_probes {
    bool is_on;
    uint32_t count;
    int64_t after_s, every_s;
};

/* When endpoints are left out. Source: outlierDetection; proxy/upstream/outlier.h. */
struct outlier_policy {
    bool is_on, splits_local;
    uint32_t errors, gateway_errors, local_failures; /* in a row; 0 is off */
    uint32_t *statuses; /* that count as errors; none: 5xx */
    size_t status_count;
    int64_t interval_ms, base_ms;
    uint32_t max_percent, min_health_percent;
};

enum cluster_header { CLUSTER_HEADER_NONE, CLUSTER_HEADER_TEXT, CLUSTER_HEADER_BINARY };
enum cluster_http { CLUSTER_HTTP1, CLUSTER_HTTP2, CLUSTER_HTTP_SAME /* as the client does */ };

struct cluster {
    struct part part;
    struct str name; /* outbound|9080|v1|reviews.default.svc.cluster.local, inbound|9080||, PassthroughCluster */
    enum cluster_kind kind;
    enum cluster_tls tls;
    enum balance_kind balance;
    bool is_adaptive; /* no balancer is named: answers adjust the weights of least request */
    struct hash_rule hash; /* BALANCE_HASH */
    struct session_rule session;
    enum app_protocol protocol;
    int64_t connect_timeout_ms;
    int64_t tcp_idle_ms;  /* tunnels; 0 is never */
    int64_t http_idle_ms; /* pooled connections */
    bool keeps_clients_apart; /* a connection carries requests of one client connection alone: with NTLM a server knows a user by it */
    int64_t age_ms_max;   /* of a connection: then no new request, a tunnel is cut; 0 is none */
    enum cluster_http http;           /* what its endpoints speak */
    bool is_http1_at_gateways;        /* but for gRPC: the port declares no protocol */
    uint32_t requests_per_connection; /* 0 is no limit */
    uint32_t streams_per_connection;  /* HTTP/2: at a time; 0 is no limit of ours */
    int64_t http2_probe_every_ms, http2_probe_within_ms; /* pings of idle connections; 0 is none */
    struct cluster_limits limits;
    struct outlier_policy outlier;
    struct tcp_probes probes;
    struct str sni;       /* outbound_.PORT_.SUBSET_.HOST */
    struct origination *origination; /* CLUSTER_TLS_ORIGINATE */
    enum cluster_header proxy_header; /* PROXY protocol, said first: where the client came from */
    struct str forward_to; /* TCP: "host:port" that a forward proxy, the endpoint, is asked for; empty: it is no such proxy */
    bool forwards_by_post; /* that is asked by POST, not by CONNECT */
    struct str sans;      /* accepted peer identities, space-separated; empty: each endpoint's own identity */
    struct addr local;    /* CLUSTER_LOCAL */
    bool keeps_destination; /* CLUSTER_LOCAL: another address of this host that was called replaces `local` */
    struct str local_socket; /* the same, of a unix socket: "/path" or "@name"; else empty */
    uint16_t named_port;  /* CLUSTER_ORIGINAL_DST: dial this port of the host that the client names; 0: where it was going */
    uint16_t target_port; /* CLUSTER_ORIGINAL_DST: dial this port of the address that the client called; 0: the port that it called */
    struct str service_fqdn, service_name, service_ns; /* metric labels */
    struct endpoint_rule *rule;     /* how to make the endpoints; NULL unless CLUSTER_ENDPOINTS */
    struct endpoint_set *endpoints; /* a part, referenced; likewise */
};

/* ---- routes ---- */

/* Edits of one message's headers, made in this order: removed, then set (replaced or added), then added. Names are
 * lower case. */
struct header_edit {
    struct str name;
    struct header_format value;
};

struct header_edits {
    struct str *remove;
    size_t remove_count;
    struct header_edit *set;
    size_t set_count;
    struct header_edit *add;
    size_t add_count;
};

struct weighted_cluster {
    struct str cluster; /* by name: it may be missing (flag NC) */
    uint32_t weight;
    struct header_format authority; /* Host to send, unless the route has one; empty: unchanged */
    struct header_edits request, response; /* made before the route's */
};

enum {
    RETRY_CONNECT_FAILURE = 1,
    RETRY_REFUSED_STREAM = 2,
    RETRY_RESET = 4,
    RETRY_5XX = 8,
    RETRY_GATEWAY_ERROR = 16, /* 502, 503, 504 */
    RETRY_STATUS_CODES = 32,  /* those of `codes` */
    RETRY_RESET_BEFORE_REQUEST = 64,
    RETRY_RETRIABLE_4XX = 128, /* 409 */
    RETRY_GRPC_CANCELLED = 256,
    RETRY_GRPC_DEADLINE = 512,
    RETRY_GRPC_INTERNAL = 1024,
    RETRY_GRPC_RESOURCE = 2048,
    RETRY_GRPC_UNAVAILABLE = 4096,
    RETRY_ENVOY_RATELIMITED = 8192,
    RETRY_HEADERS = 16384, /* those that the request names */
};

enum retry_avoid {
    AVOID_NEVER,
    AVOID_UNLESS_HASHED, /* a caller's key keeps it with its endpoint, in retries as well */
    AVOID_ALWAYS,
};

struct retry_policy {
    uint32_t attempts; /* extra tries; 0 is off */
    unsigned on;       /* RETRY_* */
    const uint16_t *codes;
    size_t code_count;
    int64_t per_try_timeout_ms; /* 0: none but the route's */
    int64_t backoff_base_ms;    /* jittered exponential, capped at 10 times this */
    bool waits_base;                 /* a document sets it, so no pause is shorter */
    bool is_off;                     /* a document says 0 attempts: not even a closed connection repeats it */
    bool goes_remote;                /* after two tries to other priorities than theirs */
    bool awaits_endpoint;            /* a document asks for RETRY_CONNECT_FAILURE, also if no other endpoint is left */
    enum retry_avoid avoid_previous; /* an endpoint already tried, at most 5 reselections */
};

struct header_match {
    struct str name; /* lower case; ":method" style pseudo names allowed */
    struct match_string value;
    bool negate; /* withoutHeaders */
    struct str claim; /* of the caller's token, in place of a header; members of members follow "][". Empty: it is a header */
};

struct query_match {
    struct str name;
    struct match_string value;
};

struct route_match {
    struct match_string path;
    bool path_nocase;
    struct match_string method, scheme, authority;
    struct header_match *headers;
    size_t header_count;
    struct query_match *queries;
    size_t query_count;
};

enum path_rewrite {
    PATH_KEEP,
    PATH_WHOLE,  /* all of the path but its query becomes `path` */
    PATH_PREFIX, /* its first `prefix_bytes` become `path` */
    PATH_REGEX,  /* what `regex` matches becomes `path`, a substitution */
};

struct route_rewrite {
    enum path_rewrite kind;
    struct str path;
    size_t prefix_bytes;
    struct str pattern;
    struct regex *regex; /* owned by the virtual host */
    struct header_format authority; /* empty: unchanged */
};

/* The port of a redirect that names none, not even in its authority. */
enum implied_port {
    IMPLIED_PORT_KEPT, /* the request's, unless the scheme changes or an authority is named */
    IMPLIED_PORT_OF_REQUEST,
    IMPLIED_PORT_OF_SCHEME,
};

struct route_redirect {
    unsigned status;
    struct str scheme, authority; /* empty: the request's */
    uint16_t port;                /* 0: see `implied_port` */
    enum path_rewrite kind;       /* not PATH_REGEX */
    struct str path;
    size_t prefix_bytes;
    enum implied_port implied_port;
};

struct route_answer {
    unsigned status;
    struct str body;
};

/* Shares are parts of a million. */
struct route_fault {
    uint32_t delay_ppm;
    int64_t delay_ms;
    uint32_t abort_ppm;
    unsigned abort_status; /* of HTTP */
    int grpc_status;       /* -1: abort_status it is */
};

struct route_cors {
    struct match_string *origins;
    size_t origin_count;
    struct str methods, headers, expose, max_age; /* values of fields; empty: not sent */
    bool credentials;
    bool answer_unmatched; /* preflights of other origins are answered here */
};

struct route_mirror {
    struct str cluster;
    uint32_t share; /* of a million */
};

enum route_action { ROUTE_FORWARD, ROUTE_PENDING, ROUTE_REDIRECT, ROUTE_DIRECT_RESPONSE };

struct route {
    struct str name;          /* "default", or the rule's name (".match name") */
    struct str rule;          /* the rule's name; empty: it has none, or there is no rule */
    struct str document;      /* of the rule, as in "VirtualService default/web"; empty: there is no rule */
    unsigned document_rule;   /* which of that document's, from 1 */
    struct route_match match; /* alternatives of one rule are several routes in order */
    enum route_action action;
    bool is_challenge;                 /* the server's response to an ACME challenge */
    bool is_early_redirect;            /* to HTTPS; no filter sees its requests */
    struct weighted_cluster *clusters; /* ROUTE_FORWARD */
    size_t cluster_count;
    uint32_t weight_total;
    struct route_redirect redirect; /* ROUTE_REDIRECT */
    struct route_answer answer;     /* ROUTE_DIRECT_RESPONSE */
    struct route_rewrite rewrite;
    struct header_edits request, response;
    struct route_fault *fault; /* NULL: none */
    struct route_cors *cors;   /* NULL: none */
    struct filter_list filters; /* of these; made by snapshot_seal, and so neither printed nor compared */
    struct route_mirror *mirrors;
    size_t mirror_count;
    int64_t timeout_ms; /* whole request incl. retries; 0 is none */
    uint64_t body_bytes_max; /* of a request; 0 is no limit */
    struct retry_policy retry;
};

struct vhost {
    struct part part;
    struct str name;
    struct str *domains; /* lower case, without port: exact, "*.suffix" or "*" */
    size_t domain_count;
    struct route *routes; /* first match wins */
    size_t route_count;
    struct str service;   /* namespace/fqdn to subscribe to when a route is ROUTE_PENDING */
    struct route_index index;
};

/* Virtual hosts of one port; the index finds by Host: exact, then longest suffix, then "*". */
struct route_table {
    struct part part;
    struct str name; /* "80" as Istio names it, or the gateway's "http.8080" */
    struct vhost **vhosts; /* parts, referenced */
    size_t vhost_count;
    uint16_t port;      /* of services: their names lead here, known ones without rules too; 0: of none */
    bool has_ports;     /* some domains are "name:port", tried before the name alone */
    bool has_suffixes;  /* some are ".example.com" */
    struct map by_host; /* exact domain -> struct vhost *; suffixes as ".example.com"; "*" */
};

struct tcp_route {
    struct str *server_names; /* of the ClientHello: exact, "*.suffix" or "*", lower case; none is any, or no TLS */
    size_t server_name_count;
    struct cidr *subnets; /* of the original destination; none is any */
    size_t subnet_count;
    struct str pending;   /* namespace/fqdn to subscribe to first; empty: none */
    struct weighted_cluster *clusters;
    size_t cluster_count;
    uint32_t weight_total;
    struct str name;
};

/* ---- limits of requests ---- */

enum limit_key { LIMIT_KEY_NONE /* one bucket for all */, LIMIT_KEY_ADDRESS, LIMIT_KEY_PRINCIPAL, LIMIT_KEY_HEADER, LIMIT_KEY_CLAIM };

/* Source: weft/v1 RateLimit. The buckets themselves outlive snapshots: proxy/worker/rate_limit.h. */
struct limit {
    struct str bucket;       /* names the buckets: the workload, object and name, and what they are kept by */
    struct str object, name; /* "namespace/name" of the document; of the limit in it */
    struct str rule;         /* only requests of routes of this rule; empty: all */
    struct str path_prefix;  /* only requests whose path begins with it, in any spelling; empty: all */
    enum limit_key key;
    struct str header; /* LIMIT_KEY_HEADER, lower case; or the path of LIMIT_KEY_CLAIM */
    struct str shared_by; /* the key of the service whose instances divide it; empty: it is this one's */
    uint32_t requests, burst;
    int64_t interval_ns;
    uint32_t keys_max;
    unsigned status;  /* of what is too much */
    bool has_headers; /* answers tell what is left */
};

/* ---- listeners ---- */

enum listener_kind { LISTENER_OUTBOUND, LISTENER_INBOUND, LISTENER_GATEWAY };
enum mtls_mode { MTLS_PERMISSIVE, MTLS_STRICT, MTLS_DISABLE };

enum tls_client {
    TLS_CLIENT_NONE,     /* no certificate is asked for */
    TLS_CLIENT_OPTIONAL, /* verified if there is one */
    TLS_CLIENT_REQUIRED,
    TLS_CLIENT_MESH,     /* as agents do among themselves: `identity` of the listener */
};

/* How TLS that is not the mesh's ends at a gateway or an inbound port. Source: ServerTLSSettings. */
struct tls_termination {
    struct tls_material material; /* but for TLS_CLIENT_MESH */
    enum tls_client client;
    struct str client_names;      /* a client's certificate has one of them; empty: any */
    struct str client_pins;       /* "spki:HEX hash:HEX": its key or certificate is one of them; empty: any */
    unsigned min_version, max_version; /* 12 or 13 */
    struct str ciphers;           /* OpenSSL's names, space-separated; empty: ours */
    struct str curves;            /* of the key exchange, the same */
    struct str key;               /* tells settings of one material apart */
};

/* What to do with a connection. A bound listener owns a socket at `at`: every gateway, and outbound or inbound ones where
 * nothing is redirected. The others are matched by original destination on the two capture sockets. */
/* What is told of a caller's certificate in x-forwarded-client-cert. Source: forwardClientCertDetails. */
enum client_cert_rule {
    CLIENT_CERT_SET,     /* that of the client, alone */
    CLIENT_CERT_DROP,    /* nothing */
    CLIENT_CERT_FORWARD, /* what a client with a certificate says */
    CLIENT_CERT_APPEND,  /* that, and then its own */
    CLIENT_CERT_KEEP,    /* what any client says */
};

/* A call to the address of an instance that is served as one to its service (mesh/schema/by_address.h). */
struct address_route {
    struct addr at, to;         /* the instance's address, and the service's */
    struct str service;         /* its key */
    enum app_protocol protocol; /* of that port */
};

struct listener {
    struct part part;
    struct str name;
    enum listener_kind kind;
    bool is_bound;
    enum app_protocol protocol;
    bool is_http2; /* its port is declared to be: clients in the clear may come by Upgrade: h2c, too */
    bool is_grpc_web; /* its port is declared to be: calls of browsers become gRPC */
    struct addr at; /* bound: address and port to listen on; else outbound: virtual address and port (IP 0: any
                       address with that port), inbound: port */
    struct str socket;        /* bound: to this unix socket, "/path" or "@name", for which `at` stands; else empty */
    unsigned block_bits;      /* outbound: `at` stands for all addresses that begin with so many bits; 0: for itself */
    struct route_table *http; /* a part; NULL: TCP only */
    struct str default_host;  /* outbound: requests whose Host `http` does not have are routed by this one; empty: by "*" */
    struct tcp_route *tcp;    /* used for opaque bytes; none: refused (NR) */
    size_t tcp_count;
    bool reads_sni;           /* the ClientHello is looked at: its chains, or its TCP routes, go by server name */
    unsigned trusted_hops;    /* of a gateway: proxies before it, whose x-forwarded-for is believed */
    struct pattern *trusted_proxies; /* of a gateway or inbound: subnets of the only peers that are such proxies */
    size_t trusted_proxy_count;
    bool takes_any_balancer;  /* of a gateway: a stored MeshConfig has proxyProtocol without that list */
    enum client_cert_rule client_cert; /* of a gateway */
    bool takes_ipv6;          /* of a gateway at 0.0.0.0: it listens at [::] too, unless another listener does */
    bool takes_unknown;       /* outbound: for destinations that no other listener has */
    bool takes_proxy_header;  /* connections begin with a header of the PROXY protocol */
    bool takes_underscores;   /* of a gateway: headers with '_' in their name are passed on */
    bool underscores_by_default; /* no setting asks for that */
    bool has_early_redirects; /* of a gateway: some of its routes are */
    bool is_for_mesh;         /* of a chain: takes nothing but the mesh's mutual TLS, which it passes on */
    bool is_for_acme;         /* of a chain: shows the certificate of a TLS-ALPN-01 challenge, and closes */
    bool is_chain;            /* not found by its address alone: one of those of a bound listener that reads_sni */
    bool has_siblings;        /* of a chain: its port has other servers, whose hosts get 421 */
    struct str *server_names; /* of a chain: exact or "*.suffix", lower case; none is any */
    size_t server_name_count;
    struct tls_termination *tls;      /* of a chain: TLS ends here; NULL: it is passed on. Inbound: every connection is such TLS */
    struct str service;       /* namespace/fqdn: outbound, the service of this address; inbound, the local service */
    uint16_t service_port;    /* of a listener of services.d for one service; else 0 */
    bool is_pending;          /* outbound: its rules have not been subscribed to yet; service says what to ask for */
    /* outbound: who speaks; inbound: who serves (own SVID to show). SPIFFE URI, key of proxy_set_creds */
    struct str identity;
    enum mtls_mode mtls;      /* inbound; DISABLE where there is `tls` */
    struct str cluster;       /* inbound: CLUSTER_LOCAL to hand to */
    struct site *sites;       /* of a gateway; none if no server of it changes responses */
    size_t site_count;
    struct limit *limits;     /* inbound and gateway: a request needs room in all that fit */
    size_t limit_count;
    struct authorizer *authorizers; /* inbound and gateway: who is asked whether a request may pass */
    size_t authorizer_count;
    struct token_rule *tokens;   /* inbound and gateway: which are accepted */
    size_t token_count;
    struct policy_set *policies; /* inbound and gateway: who may do what */
    size_t policy_count;
    struct listener *common;     /* a part that other listeners share: it has `tokens`, and the rules of all or some `policies` */
    struct extension **extensions; /* parts (mesh/snapshot/extension.h) that requests pass, in their order */
    size_t extension_count;
    struct filter_list filters; /* for them; made by snapshot_seal, and so neither printed nor compared */
    /* who serves or speaks, for metrics */
    struct str workload, workload_ns, app, version, canonical_service, canonical_revision;
    struct str network; /* or empty */
    struct str service_fqdn, service_name, service_ns; /* inbound */
    struct address_route *address_routes; /* of snapshot_members(); sorted by `at` */
    size_t address_route_count;
};

/* ---- the root ---- */

enum path_mode { PATH_BASE, PATH_AS_IS, PATH_MERGE, PATH_DECODE }; /* proxy/auth/path.h */

/* What proxies add to messages by themselves. Source: ProxyConfig.proxyHeaders. */
struct own_headers {
    struct str server, outbound_server; /* to applications of this host; empty: the endpoint's is passed on */
    bool no_request_id, no_attempt_count;
    bool no_envoy; /* other x-envoy- headers */
    bool forwarded_host, forwarded_port; /* x-forwarded-host where a rule replaces the host, x-forwarded-port */
    bool keeps_case;      /* names go on as HTTP/1 had them */
    bool refuses_http10;
    enum client_cert_rule client_cert; /* to applications; gateways have their listener's */
    unsigned cert_parts, gateway_cert_parts; /* mesh/schema/cert_parts.h */
};

struct directory;
struct tls_rules;

/* Callers who speak as a service of this host. Their rules are a snapshot without what the host serves. */
struct caller_rules {
    struct str service; /* namespace/fqdn */
    struct str identity;
    struct caller_key who;
    struct snapshot *rules; /* the root's own, and it lives as long */
};

struct snapshot {
    atomic_uint refs;
    enum path_mode path_mode, gateway_path_mode;
    bool keeps_received_paths; /* these modes are for rules only: proxy/http/received_path.h */
    bool takes_direct_grpc; /* at a port declared as HTTP/2, TLS with the ALPN h2 is that of the mesh */
    struct tcp_probes probes; /* towards the clients of gateways (MeshConfig.tcpKeepalive) */
    int64_t detection_ms; /* for the first bytes on ports of agents, but for gateways' (MeshConfig.protocolDetectionTimeout); 0: no end */
    uint64_t revision; /* config revision it was built from */
    uint64_t trials;   /* a digest of the AuthorizationPolicies that are on trial; 0: none */
    struct str epoch;
    struct str trust_domain, node; /* node: host name */
    struct addr address;           /* the host's own, port 0; family 0: unknown */
    struct str default_identity;   /* of callers nobody claims */
    struct str gateway_identities; /* as in struct catalog */
    struct caller_rules *callers;  /* of the others; they go by rules of their own */
    size_t caller_count;
    bool sets_people_apart;        /* they do not get `default_identity` (proxy/worker/people.h) */
    bool has_people_rules;         /* the last of `callers` is theirs */
    struct arena arena;            /* tables below */
    struct own_headers headers;
    struct tls_rules *tls; /* mesh/snapshot/tls_rules.h; NULL: nothing is said */
    struct telemetry_set telemetry; /* of the workloads of this host */
    struct own_labels *own_labels; /* what peers are told, by identity */
    size_t own_label_count;
    struct trace_rules *traces; /* mesh/snapshot/trace_rule.h; NULL: nothing is traced */
    struct listener **listeners;   /* parts */
    size_t listener_count;
    struct cluster **clusters; /* parts */
    size_t cluster_count;
    struct map by_cluster;  /* name -> struct cluster * */
    struct map by_outbound; /* listener key (see listener_key) -> struct listener * */
    struct listener **blocks; /* the outbound ones of blocks of addresses, the smallest block first */
    size_t block_count;
    const struct listener *unknown; /* the one that takes_unknown; NULL: such connections do not come here */
    struct map by_inbound;  /* bound ones too: in-memory pairs find them by port */
    struct multimap inbound_by_service; /* key of a service -> struct listener * */
    struct map by_bound;
    struct map by_chain; /* address and server name -> struct listener * */
    struct directory *directory; /* a part: services that callers see; NULL: they see none. directory.h */
};

/* Can the listener have TCP connections (`is_tcp`), or HTTP requests? An inbound port has both,
 * whatever it declares: it relays the application's own TLS, and a caller's agent chooses HTTP by
 * its own routes. Rules that are not compiled for a protocol would let its callers pass. */
static inline bool listener_may_carry(const struct listener *l, bool is_tcp)
{
    return l->kind == LISTENER_INBOUND || l->protocol != (is_tcp ? APP_HTTP : APP_TCP);
}

/* For requests that came to such a listener. */
static inline enum path_mode snapshot_path_mode(const struct snapshot *s, enum listener_kind kind)
{
    return kind == LISTENER_GATEWAY ? s->gateway_path_mode : s->path_mode;
}

struct snapshot *snapshot_ref(struct snapshot *s);
struct snapshot *snapshot_unref(struct snapshot *s); /* NULL is fine; returns NULL */

/* Lookups; NULL for none. Returned parts live as long as the caller's reference to the root (or its own part_ref). */
const struct listener *snapshot_outbound(const struct snapshot *s, const struct addr *original); /* exact, then by block, then any:port */
/* Of a listener that is pending: the service whose rules must be asked for. */
struct str snapshot_awaited(const struct snapshot *s, const struct listener *l, const struct addr *original);
const struct listener *snapshot_inbound(const struct snapshot *s, uint16_t port);
const struct listener *snapshot_bound(const struct snapshot *s, const struct addr *at); /* the socket's address */
/* The chain of a bound listener for a server name (lower case, may be empty): exact, then the longest wildcard, then any. */
const struct listener *snapshot_chain(const struct snapshot *s, const struct addr *at, struct str server_name);
/* The same for a client that offers ACME_ALPN; NULL: no challenge is open. Source: RFC 8737. */
#define ACME_ALPN "acme-tls/1"
#define ACME_PATH "/.well-known/acme-challenge/" /* of HTTP-01, before the token */
const struct listener *snapshot_acme_chain(const struct snapshot *s, const struct addr *at, struct str server_name);
/* The same for the host of a request: as Host has it, any case, with or without a port. */
const struct listener *snapshot_chain_of_host(const struct snapshot *s, const struct addr *at, struct str host);
const struct cluster *snapshot_cluster(const struct snapshot *s, struct str name);
const struct telemetry_rules *snapshot_telemetry(const struct snapshot *s, const struct listener *l); /* NULL: as by default */
const struct trace_rule *snapshot_trace_rule(const struct snapshot *s, const struct listener *l);
const struct vhost *route_table_find(const struct route_table *t, struct str host); /* as Host has it, any case */
const struct vhost *listener_vhost(const struct listener *l, struct str host); /* the same, by `default_host` where it has one */
/* The same, where the host may be a service without rules here: then `awaited` is its key, and NULL is returned. */
const struct vhost *snapshot_vhost(const struct snapshot *s, const struct listener *l, struct str host, struct str *awaited);

/* Builder: used by compile.c. Add parts (reference taken over), then seal: the tables are made and, where `previous` holds an
 * equal part of the same name, that one replaces the new one. */
struct snapshot *snapshot_new(void);
void snapshot_add_listener(struct snapshot *s, struct listener *l);
void snapshot_add_cluster(struct snapshot *s, struct cluster *c);
void snapshot_seal(struct snapshot *s, const struct snapshot *previous);

/* More rules, for callers that `who` names; `root` is sealed, and nobody else has it yet. `rules` is taken over, and sealed. */
void snapshot_add_caller(struct snapshot *root, const struct snapshot *previous, struct str service, const struct caller_key *who,
                         struct snapshot *rules);

/* member_table.c. The endpoint or member with that address and port; its texts live as long as the set's endpoints and table do. */
bool endpoint_set_find(const struct endpoint_set *set, const struct addr *at, struct endpoint *out) MUST_USE;
bool endpoint_set_has(const struct endpoint_set *set, const struct addr *at);
struct endpoint_set *endpoint_set_of_members(struct member_table *t); /* a new part without endpoints; it refers to `t`, if there is one */
const struct listener *snapshot_members(const struct snapshot *s); /* for calls to hosts of the mesh by their own addresses; or NULL */
const struct address_route *snapshot_address_route(const struct snapshot *s, const struct addr *at); /* or NULL */
const struct address_route *listener_address_route(const struct listener *l, const struct addr *at); /* or NULL; so may `l` be */

struct endpoint endpoint_unlabelled(struct addr at); /* of which no more is known than its address */

/* Makes the ring of the set, if it has one; snapshot_seal does it for what is new. */
void endpoint_set_index(struct endpoint_set *set);
void endpoint_set_prioritize(struct endpoint_set *set); /* by the ranks */

/* A new part with an empty arena and one reference. */
void *part_new(size_t bytes);
/* Print a snapshot as JSON for the admin pages. */
struct buf;
void snapshot_dump(const struct snapshot *s, struct buf *out);
/* The same with newer endpoints: one set, or NULL, for each of its clusters. */
void snapshot_dump_with(const struct snapshot *s, struct endpoint_set *const *sets,
                        struct buf *out);

/* The identity with which calls that arrive at this listener are made. */
struct str snapshot_caller_identity(const struct snapshot *s, const struct listener *l);
/* Is a call to this endpoint, which may be NULL, made with the mesh's mutual TLS? */
bool cluster_uses_mesh_tls(const struct cluster *c, const struct endpoint *e);
