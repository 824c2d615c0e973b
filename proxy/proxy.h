/* The data plane's face: start workers, obey a snapshot, report.
 *
 * Flow:      cmd/agent applies snapshots and credentials; workers accept, route, relay; metrics and
 *            access lines come back.
 * Ownership: proxy_apply and proxy_set_creds take their own references.
 * Threads:   every function here is called on the control thread (the loop given at proxy_new),
 *            unless said otherwise. `need` and `log` callbacks: need is called on the control
 *            thread; log on the log writer's thread.
 * Invariants: listening sockets are never closed in the life of the proxy, except bound ones that
 *            left the snapshot; a swap drops no connection.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/os/loop.h"
#include "proxy/blocked.h"
#include "proxy/telemetry/metrics/metrics.h"
#include "proxy/upstream/health/cluster_health.h"

struct creds;
struct call_journal;
struct endpoint_set;
struct inherit;
struct plaintext;
struct proxy;
struct recorder;
struct snapshot;
struct tls_context;

struct proxy_options {
    struct loop *control;
    unsigned workers;                 /* 1..LIMIT_WORKERS */
    unsigned crypto_threads;          /* helpers for full handshakes */
    struct addr outbound4, outbound6; /* capture sockets (15001), family 0: none */
    struct addr inbound4, inbound6;   /* 15006, wildcard address */
    uint32_t mark;                    /* SO_MARK of own sockets, 0: none */
    unsigned connections_per_source;  /* at gateways, from one address; 0: half of what there is room for */
    bool mesh_tls13; /* mutual TLS is 1.3 alone; else 1.2, which resumes cheaply, and 1.3 from clients that speak no 1.2 */
    bool prefers_tls13; /* without mesh_tls13: 1.3 is offered too, where it is resumed or connections are kept */
    bool multiplexes;   /* connections between agents carry many streams, if both agree */
    int access_log_fd; /* -1: no access log; the caller's, open until proxy_free. dup3 over it rotates */
    bool trust_local_addr; /* tests of the capture sockets: a connection that was not redirected wanted
                              the socket's own address; else it is refused as a loop */
    /* The proxy met a service whose rules have not been subscribed to ("ns/fqdn"). */
    void (*need)(void *arg, struct str service_key);
    /* The proxy needs the addresses of a host name, in lower case, from proxy_set_name(). Used only
     * together with `need`, and with the same argument. */
    void (*need_name)(void *arg, struct str name);
    /* A token was not verified by the keys of this token_rule.keys_source. Used like `need_name`. */
    void (*need_keys)(void *arg, struct str source);
    void *need_arg;
    blocked_fn *blocked; /* a listener of a snapshot has no socket, or has it at last; may be NULL */
    void *blocked_arg;
    /* Where there is a socket for an address, none is bound. Read as long as new snapshots come; NULL: none. */
    struct inherit *inherited;
    bool is_held; /* accept nothing until proxy_begin */
    /* Where modules of extensions are kept (NULL: it runs none in WebAssembly), and whom to trust where they come from. */
    const char *module_dir;
    struct tls_context *(*web_tls)(struct str authorities, struct err *err);
    bool sheds_load; /* requests are refused before memory or CPU are gone: proxy/worker/overload.h */
};

struct proxy *proxy_new(const struct proxy_options *o,
                        struct err *err) MUST_USE; /* binds and starts threads */
void proxy_begin(struct proxy *p);
/* Where access lines go from now on; -1: nowhere. The descriptor stays the caller's, open until proxy_free: what is behind it
 * may be changed by dup3, for the writer may be using it. */
void proxy_log_access(struct proxy *p, int fd, bool asked_only); /* only lines that documents ask for */
/* Reopen logs whose failure was temporary. Returns true if one was never opened for such a reason:
 * the next snapshot tries it again. */
bool proxy_retry_logs(struct proxy *p);
void proxy_reopen_logs(struct proxy *p); /* those that documents name: files may have been renamed */
void proxy_free(struct proxy *p);                  /* stops: closes everything at once */

/* The new root replaces the old one on every worker. Running exchanges keep what they started with. A listener whose address cannot be
 * bound is left out and tried again. */
void proxy_apply(struct proxy *p, struct snapshot *s);
/* Newer endpoints of one cluster, by its name; the snapshot in force stays, and nothing else changes. The next snapshot is
 * taken to have them as well. Connections to endpoints that are gone are closed when they are idle. */
void proxy_set_endpoints(struct proxy *p, struct endpoint_set *set);
/* Addresses of hosts that are reported dead: their endpoints are used last. Replaces the former ones. */
void proxy_set_away(struct proxy *p, const struct addr *hosts, size_t count);
/* What is known about endpoints at run time (proxy/upstream/cluster.h). */
struct cluster_table *proxy_cluster_table(struct proxy *p);
/* The addresses of a host that `need_name` asked for, port 0. None: calls to it fail. `addrs` NULL:
 * forget it, and ask again. */
void proxy_set_name(struct proxy *p, struct str host, const struct addr *addrs, size_t count);
/* SVID for an identity; replaces an older one. Connections made from now on use it. */
void proxy_set_creds(struct proxy *p, struct str identity, struct creds *c);
/* The keys of session tickets, one line for each identity, and secret: with them clients resume at the next process what they had
 * here. To be loaded before credentials are set. */
void proxy_save_tickets(struct proxy *p, struct buf *out);
void proxy_load_tickets(struct proxy *p, struct str text);
/* The SHA-256 of the keys that hosts had which were ejected, all of them: connections to and from there end, and no new one is made. */
void proxy_revoke(struct proxy *p, const uint8_t (*pins)[HASH_BYTES], size_t count);
/* Whether the mesh's root was replaced in an orderly way, so that streams whose peers were verified
 * by a former root may go on. Call it before proxy_set_creds. At first they may not. */
void proxy_keep_former_roots(struct proxy *p, bool keeps);
/* Nothing in force needs it any more. What is under way keeps what it began with. */
void proxy_drop_creds(struct proxy *p, struct str identity);

/* Applications on this host see the addresses of their callers: sockets with this SO_MARK get the answers that are sent to
 * such addresses. 0: the kernel would send them away (proxy/worker/callers.h says what is seen then). */
void proxy_show_callers(struct proxy *p, uint32_t mark);
/* The exceptions from that: see callers_hide. */
void proxy_hide_callers(struct proxy *p, const struct addr *apps, size_t count);

/* See proxy/worker/gate.h. */
struct gate *proxy_gate(struct proxy *p);

/* See proxy/worker/aliases.h. */
struct aliases *proxy_aliases(struct proxy *p);
struct people *proxy_people(struct proxy *p);

/* Who calls services of this host without mutual TLS (proxy/worker/plaintext.h). */
struct plaintext *proxy_plaintext(struct proxy *p);
struct policy_counts *proxy_policy_counts(struct proxy *p);
struct routed_dials *proxy_routed_dials(struct proxy *p);

/* Stop reusing connections and accept nothing new; `proxy_is_drained` when nothing is left. */
void proxy_drain(struct proxy *p);
bool proxy_is_drained(const struct proxy *p);
/* Return the set of enum activity that the workers have found since the last call, and have them
 * look again. A worker that has not looked yet counts as ACTIVITY_ANY. */
unsigned proxy_activity(struct proxy *p);
/* Connections to endpoints may still be sending after the last client has gone. */
bool proxy_has_upstreams(const struct proxy *p);
/* The same where another process accepts what is new, at the same sockets: idle clients have LIMIT_RETIRE_IDLE_MS for one more
 * request, and snapshots that come open no sockets. */
void proxy_retire(struct proxy *p);
/* Before that: have other agents move their streams to connections of their own, which needs this
 * process to accept them. Call it at short intervals until it returns true. */
bool proxy_move_streams(struct proxy *p);
void proxy_share_again(struct proxy *p); /* if it does not retire after all */

/* The same for one port of this host, whose service is taken out of use: connections to it end after what they carry, and those that
 * still come after their first request. */
void proxy_drain_port(struct proxy *p, uint16_t port);
void proxy_end_port(struct proxy *p, uint16_t port); /* close them, with or without a drain */
void proxy_set_listening(struct proxy *p, const struct addr *listeners, size_t count); /* worker/listening.h */
/* Without a server, the endpoints may be out of date (upstream/health/withdrawn.h). */
void proxy_set_has_server(struct proxy *p, bool has_server);
/* The entries and keys are those of worker/refusals.h. */
void proxy_set_refusals(struct proxy *p, const uint64_t *entries, size_t count);
void proxy_set_promotion(struct proxy *p, size_t index, uint64_t key, int64_t at_ms);
void proxy_review_refusals(struct proxy *p); /* end the connections that are kept to those names */
/* Close the TCP connections that other agents have made to this name of the port. */
void proxy_end_named(struct proxy *p, uint64_t key, bool ends_http);
void proxy_undrain_port(struct proxy *p, uint16_t port);
unsigned proxy_port_connections(const struct proxy *p, uint16_t port); /* that are left of a drain */
/* Hold new calls to the application at this port (proxy/upstream/hold.h). Repeat the call until it returns 0: the requests that were
 * in progress have then ended. */
unsigned proxy_hold_port(struct proxy *p, uint16_t port, bool is_firm);
void proxy_forward_held(struct proxy *p, uint16_t port, uint16_t successor); /* before the release */
int64_t proxy_release_port(struct proxy *p, uint16_t port); /* returns when the first held call came, or 0 */

/* In Prometheus' text format. */
void proxy_metrics(struct proxy *p, struct buf *out);
/* The same in two pieces: Istio's metrics, which may be long, and the others. */
struct metrics_sum *proxy_metrics_sum(struct proxy *p, struct str scraper);
void proxy_other_metrics(struct proxy *p, struct buf *out);
size_t proxy_series(struct proxy *p); /* of them, since the start */
void proxy_member_callers(struct proxy *p, metrics_caller_fn *fn, void *arg); /* metrics_callers of all workers */
/* One of the weft_* numbers of proxy_metrics by name, summed over the workers: the leak ledger of
 * tests. 0 if unknown. */
uint64_t proxy_live(struct proxy *p, const char *name);
/* Clusters and their endpoints with counters, as Envoy's /clusters?format=json in our words. */
void proxy_clusters(struct proxy *p, struct buf *json);
/* Print a snapshot with the endpoints that are in force. */
void proxy_dump(struct proxy *p, const struct snapshot *s, struct buf *json);
void proxy_health(struct proxy *p, cluster_health_fn *fn, void *arg); /* cluster_health of what is in force */
void proxy_calls(struct proxy *p, cluster_calls_fn *fn, void *arg);
/* What each worker keeps of its last requests; returns how many there are. */
size_t proxy_metric_tables(struct proxy *p, struct metrics *out[LIMIT_WORKERS]);
size_t proxy_recorders(struct proxy *p, struct recorder *out[LIMIT_WORKERS]);
struct call_journal *proxy_journal(struct proxy *p);
/* Have all workers, and the helpers of handshakes, turned since the last call? For the watchdog. */
bool proxy_is_alive(struct proxy *p);
