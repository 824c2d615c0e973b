/* One thread of the data plane, with its loop, connections, pools and metrics.
 *
 * Flow:      proxy.c creates workers and posts to them (snapshots, credentials, descriptors, drain,
 *            stop). listener.c accepts, and conn.c takes over. worker_apply swaps the snapshot and
 *            wakes parked requests.
 * Layers:    the worker does not know the modules that run in it. Each has a row of event handlers
 *            in proxy.c, and may have a slot for its state.
 * Ownership: the proxy owns its workers; a worker owns everything in its lists and maps.
 * Threads:   the worker's, except for atomic members (load, live, metrics, the access ring).
 */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "mesh/base/list.h"
#include "mesh/base/map.h"
#include "mesh/os/loop.h"
#include "mesh/os/sockdiag.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/telemetry/calls/recorder.h"
#include "proxy/telemetry/logs/access.h"
#include "proxy/telemetry/metrics/metrics.h"
#include "proxy/wire/splice.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/admission.h"
#include "proxy/worker/aliases.h"
#include "proxy/worker/callers.h"
#include "proxy/worker/gate.h"
#include "proxy/worker/listening.h"
#include "proxy/worker/overload.h"
#include "proxy/worker/packing.h"
#include "proxy/worker/people.h"
#include "proxy/worker/plaintext.h"
#include "proxy/worker/policy_counts.h"
#include "proxy/worker/protocol_hints.h"
#include "proxy/worker/rate_limit.h"
#include "proxy/worker/routed_dials.h"

struct cluster_table;
struct creds;
struct extension_hooks;
struct filter;
struct io;
struct owners;
struct revoked;
struct tls_context;
struct tls_tickets;
struct relay_hooks;
struct worker;

/* A worker's reference to a snapshot, with a non-atomic count. Each caller with its own rules
 * (snapshot.callers) has a part, whose references count towards the whole. */
struct snap {
    struct snapshot *root;
    unsigned refs;
    struct snap *whole, *callers; /* `whole` is set in a part, `callers` in the whole */
};

struct snap *snap_ref(struct snap *s);
void snap_unref(struct snap *s); /* NULL is fine */
/* Turn a reference to `root` into this worker's reference to `part`: that, or a caller's part. */
struct snap *snap_adopt(struct worker *w, struct snapshot *root, const struct snapshot *part);

/* The kind of a listening socket: for redirected connections, or bound to a listener's own address.
 */
enum socket_kind { SOCKET_OUTBOUND, SOCKET_INBOUND, SOCKET_BOUND };

/* A task that waits for the next snapshot; it is woken with `note`. */
struct park {
    struct list_node link;
    struct task *task;
    unsigned note;
};

/* The protocol spoken to an endpoint. Each has its own ALPN list. */
enum upstream_protocol {
    UPSTREAM_TCP,
    UPSTREAM_HTTP1,
    UPSTREAM_HTTP2,
    /* Only an ALPN list: HTTP/1 that Envoy and an agent of release 0.8.0 take for TCP. */
    UPSTREAM_EITHER,
    UPSTREAM_PROTOCOLS
};

/* What a client offers to another agent besides an ordinary connection (proxy/worker/alpn.h). */
enum client_offer {
    OFFER_NOTHING,
    OFFER_TLS13, /* nothing either, but to one that has refused TLS 1.2 */
    OFFER_MUX,
    OFFER_READY,
    OFFER_PROBE /* these two for UPSTREAM_TCP */,
    CLIENT_OFFERS
};

/* The certificate of one local identity, and the TLS contexts created from it on demand. */
struct worker_identity {
    struct str uri; /* owned */
    struct creds *creds;
    struct tls_tickets *tickets;
    struct tls_context *server, *web[UPSTREAM_PROTOCOLS];
    struct tls_context *client[UPSTREAM_PROTOCOLS][CLIENT_OFFERS][2]; /* last by `asks_refusal` */
    struct map gates; /* tls_termination.key -> struct tls_context * */
};

/* Gauges of live objects, and event counters. Only the worker writes them. */
struct live {
    atomic_ullong conns, exchanges, attempts, tunnels, upstreams; /* gauges */
    atomic_ullong carriers; /* gauge of multiplexed connections to endpoints */
    atomic_ullong accepted, handshakes_full, handshakes_resumed, handshakes_failed, retries,
        strict_refused, refused, connects, reused;
    atomic_ullong handshakes[2][2][TLS_GROUP_KINDS]; /* in the mesh?, of TLS 1.3?, tls_group */
    atomic_ullong guard_refused;                     /* see proxy/downstream/guard_log.h */
    atomic_ullong sharing_pauses;                    /* see proxy/upstream/pool/sharing.h */
    atomic_ullong script_failures;                   /* of extensions */
    atomic_ullong exported, export_dropped; /* spans and log records: see proxy/http/export.h */
};

/* The events of a worker's life cycle. */
enum worker_event {
    WORKER_INIT,   /* the thread has not started yet: fill the slot */
    WORKER_APPLY,  /* w->snap is new */
    WORKER_CREDS,  /* a certificate is new, or has gone */
    WORKER_REVOKE, /* connections to and from hosts that were ejected are to be closed */
    WORKER_SERVE,  /* worker_serve was called */
    WORKER_REPORT, /* every few seconds; rarely without connections, but see needs_report */
    WORKER_DRAIN,  /* nothing new may begin */
    WORKER_STOP,   /* close all client connections; this may take several turns */
    WORKER_CLOSE,  /* client connections are closed: close the rest at once */
    WORKER_DONE,   /* the thread is gone: free what is left */
    WORKER_EVENTS
};

/* Private state of the modules above. Each fills its slot at WORKER_INIT and frees it at
 * WORKER_DONE. */
enum worker_slot {
    SLOT_UPSTREAM,
    SLOT_PREDIAL,
    SLOT_GUARD_LOG,
    SLOT_TOKENS,
    SLOT_MIRRORS,
    SLOT_EXPORTS,
    SLOT_EXTENSIONS,
    SLOT_PRESSURE,
    SLOT_SHARES,
    WORKER_SLOTS
};

/* The event handlers of a module. They run on the worker's thread, and may be NULL. */
struct worker_module {
    void (*on[WORKER_EVENTS])(struct worker *w);
};

/* The state that the workers of a proxy share, and their callbacks into higher layers. */
struct proxy_shared {
    const struct worker_module *modules; /* in the order in which they are called */
    size_t module_count;
    const struct filter *const *filters; /* indexed by enum filter_kind */
    const struct extension_hooks *extensions;
    const struct relay_hooks *relay;
    /* The other end of `io` becomes an inbound connection: conn_open_pair. */
    void (*open_pair)(struct worker *w, struct io *io, struct task *task, unsigned note_shift,
                      const struct addr *from, const struct addr *to, const struct addr *container,
                      struct str identity, struct str xfcc, struct str labels,
                      enum app_protocol protocol);
    /* Open an inbound connection over a socket pair: conn_open_inside. */
    int (*open_inside)(struct worker *w, const struct addr *from, const struct addr *to,
                       int *error);
    /* Ask the control plane for the rules of a service. Any worker's thread. */
    void (*subscribe)(struct proxy_shared *p, struct str service);
    uint32_t mark;                     /* SO_MARK of own sockets, 0: none */
    uint16_t syn_queue;                /* see predial.h; also the group of guard_log.h. 0: none */
    bool mesh_tls13, trust_local_addr; /* as in struct proxy_options */
    bool prefers_tls13, multiplexes;   /* likewise */
    struct admission admission;
    struct overload overload;
    struct packing packing;
    struct aliases aliases;
    struct callers callers;
    struct gate gate;
    struct listening_ports listening;
    struct people people;
    struct plaintext plaintext;
    struct protocol_hints protocol_hints;
    struct draining *draining;
    struct revoked *revoked;        /* keys of ejected hosts */
    atomic_bool keeps_former_roots; /* see proxy_keep_former_roots */
    struct worker *workers;
    size_t worker_count;
    struct cluster_table *clusters;
    atomic_llong given_up_call_ms; /* start of the latest call that ran out of retries */
    atomic_llong renewals_due_us;  /* paces the new connections for requests that write */
    struct limiter_table limiters;
    struct policy_counts policies;
    struct routed_dials routed_dials;
    struct access_log access;
    atomic_uchar listened_ports[(UINT16_MAX + 1) / 8]; /* bits: an application has been seen */
};

struct worker {
    struct proxy_shared *proxy;
    unsigned index;
    pthread_t thread;
    bool started;
    struct loop *loop;
    uint64_t rng;
    uint64_t conns_begun; /* of clients */
    struct snap *snap;    /* current; NULL before the first */
    /* counts changes of own labels; older connections announced other ones */
    uint64_t labels_changes;
    uint64_t trust_changes; /* counts snapshots and certificates; see trust.h */
    bool owes_review;       /* some connections have not been reviewed since */
    struct list_node listeners, conns, tunnels, upstreams, parked;
    struct list_node unanswered; /* owed a response or its declared rest; oldest first */
    struct map identities;       /* URI -> struct worker_identity * */
    struct map limiters;         /* limit.bucket -> struct limiter * */
    struct map asked;            /* service keys that were asked for since the last swap */
    struct map names;            /* see proxy/worker/names.h */
    void *slots[WORKER_SLOTS];
    struct metrics metrics;
    struct live live;
    atomic_uint load; /* connections, counted when they are given to this worker */
    bool draining, stopping;
    bool retiring;                 /* draining slowly: another process accepts new connections */
    bool moves_streams;            /* about to retire: no further streams share a connection */
    atomic_bool has_moved_streams; /* and none is left to move; read by the control thread */
    atomic_uint activity;          /* see proxy_activity */
    bool holding;                  /* not accepting yet: the previous process still does */
    struct task task;              /* drain, stop, the periodic report */
    struct timer report;
    uint64_t turns_seen; /* the control thread's: for the watchdog */
    struct recorder recorder;
    unsigned refused_share; /* of new requests, of OVERLOAD_ALL */
    struct overload_watch watch;
    struct packing_worker packing;
    struct sockdiag sockets;    /* opened by the first multiplexed connection */
    struct splice_pipe pipe;    /* for plaintext in bulk */
    bool needs_report;          /* set at WORKER_REPORT by a module that waits for the next one */
    size_t slices_peak;         /* since memory was last returned to the kernel */
    struct owners *owners;      /* NULL until the first look-up of an owner */
    int64_t pinned_ends_due_ms; /* see proxy/http/pinned.h */
};

static inline void stat_add(atomic_ullong *n, uint64_t by)
{
    atomic_store_explicit(n, atomic_load_explicit(n, memory_order_relaxed) + by,
                          memory_order_relaxed);
}

static inline void stat_sub(atomic_ullong *n, uint64_t by)
{
    atomic_store_explicit(n, atomic_load_explicit(n, memory_order_relaxed) - by,
                          memory_order_relaxed);
}

int worker_init(struct worker *w, struct proxy_shared *p, unsigned index, struct err *err) MUST_USE;
int worker_start(struct worker *w, struct err *err) MUST_USE;
void worker_join(struct worker *w); /* after worker_stop was posted */
void worker_done(struct worker *w); /* the thread is gone */

/* From here on: on the worker's own thread. */
void worker_apply(struct worker *w, struct snapshot *s); /* takes over the reference */
void worker_set_creds(struct worker *w, struct str uri, struct creds *c,
                      struct tls_tickets *t); /* both taken over */
void worker_drop_creds(struct worker *w, struct str uri);
void worker_revoke(struct worker *w); /* proxy->revoked is new */
void worker_drain(struct worker *w);
void worker_retire(struct worker *w); /* drain, but idle clients may send one more request */
void worker_stop(struct worker *w);   /* close everything, then leave the loop */

uint64_t worker_random(struct worker *w);
/* Write a finished request or connection to the access log and the recorder. */
static inline void worker_record_end(struct worker *w, const struct stream_info *s)
{
    access_write(&w->proxy->access, w->index, s);
    recorder_add(&w->recorder, s);
}
/* The worker with the fewest connections. Among equals it is `w`, which is awake. */
struct worker *worker_choose(struct worker *w);
/* Schedule WORKER_SERVE, because a connection may be free for queued requests. */
void worker_serve(struct worker *w);
/* The labels sent to peers for this identity (mesh/snapshot/peer_labels.h); may be empty. */
struct str worker_labels(const struct worker *w, struct str identity);
/* Is `s` the current snapshot, or a part of it? */
bool worker_has_snap(const struct worker *w, const struct snap *s);
/* NULL: no certificate for this identity. */
struct worker_identity *worker_identity(struct worker *w, struct str uri);
/* The server context for the gateway server `chain`, or for the mesh if that is NULL. A gateway
 * chooses its certificate by `server_name`, which may be empty. */
struct tls_context *worker_server_context(struct worker *w, struct worker_identity *id,
                                          const struct listener *chain, struct str server_name);
struct tls_context *worker_client_context(struct worker *w, struct worker_identity *id,
                                          unsigned protocol, enum client_offer offer,
                                          bool asks_refusal);
/* As the client of a server outside of the mesh. */
struct tls_context *worker_web_context(struct worker *w, struct worker_identity *id,
                                       unsigned protocol, bool skip_verify);

/* Subscribe to the rules of a service, and wake the task when a snapshot arrives. */
void worker_park(struct worker *w, struct park *p, struct task *task, unsigned note,
                 struct str service);
void worker_unpark(struct park *p);        /* harmless when not parked */
void worker_wake_parked(struct worker *w); /* parked tasks check again */
void worker_count_handshake(struct worker *w, const struct tls *established);
