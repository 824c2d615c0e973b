/* The facts about an HTTP request or a TCP connection, and about its downstream connection, for
 * telemetry and authorization (attributes.h).
 *
 * Flow:      conn.c fills connection_info. exchange.c and tunnel.c each have a stream_info, which
 *            they fill as they proceed.
 * Ownership: those modules'. Pointers are valid as long as the request or the connection.
 * Threads:   the worker's.
 * Units:     *_ms are times of the loop's clock, except started_wall_ms; 0 means not yet.
 */
#pragma once

#include "mesh/format/node.h"
#include "mesh/schema/identity.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/telemetry/outcome.h"
#include "proxy/wire/stream.h"

/* The labels that a mesh client has sent. */
struct client_labels {
    struct peer_labels parsed; /* point into `text` */
    uint64_t hash;
    char text[];
};

/* A client with a certificate from an authority of a Gateway or Sidecar (proxy/auth/partner.h). */
enum partner {
    PARTNER_NONE,
    PARTNER_DISTINCT,
    PARTNER_SHARES_NAMESPACE, /* its SPIFFE ID has a namespace that the mesh has too */
    PARTNER_POSES_AS_MEMBER,  /* it has the mesh's trust domain, or is malformed */
};

struct connection_info {
    enum listener_kind kind; /* of its listener */
    uint64_t id;             /* unique in this process, from 1 */
    /* NULL: none yet; of the snapshot that the connection began with */
    const struct listener *listener;
    struct addr remote;           /* the client */
    struct addr balancer;         /* the peer that sent a PROXY header; else family 0 */
    struct addr source;           /* the host's address for a caller on loopback; else family 0 */
    struct addr original;         /* the original destination */
    struct addr dialled;          /* if a service's address has replaced it; else family 0 */
    struct addr container;        /* the container's address, if that was called; else family 0 */
    struct str peer_uri;          /* the client's authenticated identity, or empty */
    struct identity *peer;        /* the same in its parts; NULL: it is no service's */
    struct client_labels *labels; /* NULL: the client sent none */
    struct str xfcc; /* what x-forwarded-client-cert says about it, empty if no certificate came */
    /* on the heap: the same with the certificate itself; empty: no log asks for it */
    struct str cert;
    struct str sni;                       /* on the heap */
    const char *tls_version, *tls_cipher; /* NULL: no TLS */
    enum partner partner;                 /* if it is one, peer_uri and peer are not the mesh's */
    bool is_mutual, is_tls;               /* identity proven; a TLS session of ours */
    bool has_tls_to_balancer;             /* the PROXY header says so */
    bool is_routed;                       /* its Service has replaced `dialled`, not a header */
    bool is_by_address;                   /* inbound: an agent has relayed a call by address */
    bool has_bound_source;                /* a program of this host has chosen its address */
    bool is_from_host;                    /* inbound: the caller has come through this agent */
    bool
        is_from_gateway; /* and is its gateway, which calls the application as a local proxy does */
    bool is_direct;      /* inbound: it has reached the application past the agent (guard_log.h) */
};

/* The client's address for hashes, headers and logs. */
static inline const struct addr *connection_source(const struct connection_info *c)
{
    return c->source.family ? &c->source : &c->remote;
}

/* The destination that the client's own socket has. */
static inline const struct addr *connection_dialled(const struct connection_info *c)
{
    return c->dialled.family ? &c->dialled : &c->original;
}

/* The client's identity for applications and authorizers, which would believe a member's name. */
static inline struct str connection_peer_uri(const struct connection_info *c)
{
    return c->partner == PARTNER_POSES_AS_MEMBER ? STR_NONE : c->peer_uri;
}

/* The claims of a verified JWT. */
struct token_facts {
    struct str issuer, subject;
    const struct node *claims;
    const struct str *lists; /* space-delimited claims */
    size_t list_count;
};

struct stream_info {
    const struct connection_info *client;
    /* the client according to trusted proxies (x-forwarded-for); family 0: the peer */
    struct addr remote;
    /* the snapshot of the last authorization; NULL: none yet, as for the next fields */
    const struct snapshot *rules;
    const struct listener *listener;
    /* its name, and that of the VirtualService's rule, which may have none */
    struct str route, rule;
    const struct token_facts *token; /* NULL: absent or not verified */
    struct facts *facts;             /* of extensions (facts.h); NULL: it has none */
    struct str policy;               /* what refused it, as Envoy names it; empty: nothing did */
    struct str allowed_by;           /* rule of an ALLOW policy; empty: there is none */
    const struct cluster *cluster;
    /* of the last attempt */
    const struct endpoint *endpoint; /* NULL: an address without one */
    struct addr upstream_host, upstream_local;
    struct str upstream_uri; /* the upstream's authenticated identity */
    const char *upstream_tls_version, *upstream_tls_cipher; /* NULL: no TLS */
    /* the upstream certificate, formatted like `xfcc`; empty unless a log shows it */
    struct str upstream_cert;
    /* sent by the upstream behind another network's gateway; else empty */
    struct peer_labels upstream_labels;
    struct str upstream_labels_text; /* what they point to; lives as upstream_uri */
    char failure[160];               /* why there was no connection */
    unsigned tries;
    /* the retried attempts: "10.0.0.12:8080: 503, ..."; in the request's arena */
    struct str failed_tries;
    enum outcome outcome; /* the first wins */
    unsigned flags;       /* response flags beyond the outcome's */
    int64_t started_ms, started_wall_ms, ended_ms;
    /* since when the endpoint has owed the rest of a response of declared length, or the first byte
     * of a TCP connection; 0: it owes nothing */
    int64_t stalled_ms;
    bool is_stream; /* it lasts as long as its ends want, so its duration is no latency */
    /* of a TCP connection: payload from and to the client */
    uint64_t bytes_received, bytes_sent;
    /* of a request */
    struct arena *arena;              /* for values that have to be put together */
    const struct stream *stream;      /* the client's; NULL: a TCP connection */
    const struct stream *upstream;    /* the last attempt's, while it lasts; else NULL */
    const struct http_head *withheld; /* the client's own login headers; NULL: it sent none */
    const struct http_head *request;  /* as it is sent on; NULL: it is not yet */
    const struct http_head *response; /* as the client gets it; NULL: none yet */
    uint64_t request_head_bytes, response_head_bytes; /* as the client sent it, as it got it */
    unsigned status;                                  /* what the client got */
    struct str trace_id, span_id; /* in hexadecimal digits; empty: it is not traced */
    bool is_grpc;
    bool has_own_tls;             /* a connection that is relayed, and has begun with TLS */
    int grpc_status;              /* as sent to the client; -1: none yet */
    int64_t sent_ms, answered_ms; /* the last attempt: request head sent, response head received */
    int64_t replied_ms;           /* the response head went to the client */
};

/* Has a member called an instance at its address, so that no route applies? */
static inline bool stream_info_is_by_address(const struct stream_info *s)
{
    return s->client->is_by_address || (s->cluster && s->cluster->balance == BALANCE_DIALLED);
}
