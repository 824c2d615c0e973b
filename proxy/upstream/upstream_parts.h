/* What the files of the upstream share; everybody else wants proxy/upstream/upstream.h.
 *
 * Flow:      upstream.c dials and steps, upstream_worker.c looks after all of them; upstream_pool.c keeps idle connections; upstream_queue.c
 *            counts connections and lets requests wait where a limit is reached; upstream_transport.c
 *            decides on TLS and names; upstream_prelude.c and upstream_post.c ask forward proxies.
 */
#pragma once

#include "mesh/schema/cert_parts.h"
#include "proxy/upstream/pool/sharing.h"
#include "proxy/upstream/upstream.h"

/* The worker's SLOT_UPSTREAM. */
struct upstream_slot {
    struct map pools; /* transport key -> struct pool * */
    struct map own_pools; /* the bytes of a client_id -> the head of its list of pools */
    struct pool_memo *pool_memos;
    size_t dials;        /* waiters whose new connection is not ready yet */
    size_t caller_idle;  /* idle connections in pools that belong to one caller */
    size_t dialled_idle; /* idle connections to addresses that are not endpoints */
    struct map agent_peers; /* transport key -> struct agent_peer * */
    struct map views;    /* cluster name -> struct cluster_view * */
    struct list_node waiting_clusters; /* views whose requests wait for a connection */
    struct list_node deferring_clusters; /* views whose bare connections wait for memory */
    struct list_node probes;           /* unreachable_probe.c's */
    size_t probe_count;
    struct list_node handshake_probes; /* withdrawn_probe.c's */
    struct withdrawn_delays *delays;   /* withdrawn_delay.c's; NULL until the first */
    struct list_node holds; /* hold.c's */
};

static inline struct upstream_slot *upstream_slot(const struct worker *w)
{
    return w->slots[SLOT_UPSTREAM];
}

/* ---- upstream.c ---- */

enum {
    UPSTREAM_NOTE_TIMER = 1 << IO_NOTE_BITS,
    UPSTREAM_NOTE_CODEC = 2 << IO_NOTE_BITS,
    UPSTREAM_NOTE_OVERDUE = 4 << IO_NOTE_BITS,
    UPSTREAM_NOTE_BITS = IO_NOTE_BITS + 3
};

/* Find or dial a connection for a waiter that is not held. */
void upstream_proceed(struct upstream_wait *wait);
/* The one close path. */
void upstream_close(struct upstream *u);
/* The same for one that is being dialled; who waits for it may go elsewhere. */
void upstream_abandon(struct upstream *u, struct str failure);
/* The waiter has room for its connection: dial. False: the waiter was answered, the room is still there. */
bool upstream_dial(struct upstream_wait *wait);
int64_t upstream_connect_limit_ms(const struct upstream_target *t);
/* A connection of its pool, for a waiter. */
void upstream_give(struct upstream *u, struct upstream_wait *wait);
bool upstream_has_room(const struct upstream *u); /* for one more request */
bool upstream_is_quiet(const struct upstream *u); /* no request under way, or about to begin */
/* The wait is over: `up`, or why there is none. */
void upstream_answer(struct upstream_wait *wait, struct upstream *up, enum outcome why,
                     struct str failure);

#define UPSTREAM_CERT_PARTS (CERT_PART_PEM | CERT_PART_SUBJECT | CERT_PART_URI | CERT_PART_DNS)

bool upstream_shows_cert(const struct worker *w); /* a log has the certificates of servers */

/* ---- upstream_apart.c ---- */

/* Like pool_take, but NULL also if the request is better served by a new connection. */
struct upstream *apart_take(struct pool *p, const struct upstream_target *t, bool ready);
void apart_note_client(struct upstream *u, const struct addr *client); /* before it is counted */

/* ---- upstream_trust.c ---- */

bool upstream_is_trusted(struct upstream *u); /* reviews its endpoint */

/* ---- upstream_limits.c ---- */

/* `p` is NULL for a bare connection. */
struct connection_limits limits_of(const struct cluster *c, const struct pool *p);
void limits_start(struct upstream *u); /* its codec is there */
void limits_renew(struct upstream *u, const struct cluster *c); /* as they are now */
/* The kernel's probes of a silent connection. */
void limits_probe(struct io *io, const struct tcp_probes *configured, const struct addr *to);

/* ---- upstream_transport.c ---- */

/* Limit (Proxy): Size of the TLS settings for an endpoint. This allows about 50 identities in
 * `subjectAltNames` or behind another network's gateway.
 * If exceeded: The call fails. */
#define TRANSPORT_KEY_MAX 4096

/* Who must be at the other end, with which credentials we go there, and the pool that follows from it. */
struct transport {
    bool is_tls;
    bool asks_refusal;          /* proxy/worker/refusals.h */
    struct str creds;           /* key of worker_identity */
    struct worker_identity *id; /* NULL: we show none, and verify nobody */
    struct str sni, expect, key;
    struct pool *pool; /* NULL: bare */
    char text[TRANSPORT_KEY_MAX];
};

/* False: the waiter was answered. */
bool transport_find(struct upstream_wait *wait, struct transport *transport);
enum upstream_protocol transport_offer(const struct upstream_target *t); /* to the mesh, by ALPN */
bool transport_wants_tls(const struct upstream_target *t);
bool transport_has_header(const struct upstream_target *t); /* of the PROXY protocol */
bool transport_is_local(const struct upstream_target *t); /* on this very host: an in-memory pair */
bool transport_names_own_port(const struct worker *w, const struct upstream_target *t);
/* NULL: TLS cannot be set up. */
struct tls *transport_new_tls(struct worker *w, const struct upstream_target *t,
                              const struct transport *transport, enum client_offer offer);
bool transport_start_tls(struct upstream *u, const struct upstream_target *t, const struct transport *transport);

/* ---- upstream_peer.c ---- */

/* Returns UPSTREAM_STREAM or UPSTREAM_CONFIRM if u->io is now of a kept connection, and
 * UPSTREAM_CONNECT if a new one is needed. */
enum upstream_state peer_choose(struct upstream *u, const struct upstream_target *t,
                                const struct transport *transport);
/* For a connection that offers to multiplex, or is unshared. True: u->io is now a stream. */
bool peer_note_handshake(struct upstream *u, const struct upstream_target *t,
                         const struct transport *transport);
/* After UPSTREAM_NOTE_OVERDUE. False: the note comes again. */
bool peer_is_overdue(struct upstream *u);
void peer_dial_second(struct upstream *u, const struct upstream_target *t,
                      const struct transport *transport);
bool peer_has_second(const struct upstream *u);
/* Replace u->io by the second connection, which is established. */
void peer_take_second(struct upstream *u, const struct transport *transport);
void peer_end_wait(struct upstream *u); /* harmless if it waits for no kept connection */
/* Is this pooled connection a stream of one that has been silent long enough to be lost? */
bool peer_doubts(const struct upstream *u);
void peer_stream_timed_out(struct upstream *u);
void peers_drain(struct worker *w);
void peers_revoke(struct worker *w);
void peers_sweep(struct worker *w);
void peers_close(struct worker *w);
void peers_done(struct worker *w);

/* ---- upstream_prelude.c ---- */

/* Limit (Proxy): Size of a forward proxy's response to CONNECT.
 * If exceeded: The connection fails. */
#define PRELUDE_MAX 2048u

/* The PROXY header of a new connection, or empty; `out` has PRELUDE_MAX bytes. */
struct str prelude_proxy_header(const struct upstream_target *t, char *out);
/* Ask a forward proxy for a way to `authority`, "host:port". */
void prelude_ask(struct upstream *u, struct str authority);
/* IO_OK: the way is there, u->early holds what came behind the answer. IO_FAILED: `why` says it. */
enum io_step prelude_answered(struct upstream *u, char *why, size_t max);

/* ---- upstream_post.c ---- */

struct post_tunnel;

/* The same by POST; u->carry is there from then on, and the io is the codec's. */
void post_ask(struct upstream *u, struct str authority);
enum io_step post_answered(struct upstream *u, char *why, size_t max);
/* `to` becomes the way to the target; the upstream stays, to carry. */
void post_take(struct upstream *u, struct io *to, struct task *task, unsigned note_shift);
enum upstream_state post_carry(struct upstream *u); /* its step, in that state */
void post_end(struct upstream *u); /* harmless without one */

/* ---- upstream_pool.c ---- */

struct pool {
    struct str key;               /* owned */
    struct str cluster, creds; /* owned */
    uint64_t generation;       /* of the credentials; 0: plaintext */
    struct addr addr;
    uint64_t client_id;    /* as in the target */
    struct list_node own_link; /* among the pools of that client */
    uint16_t inbound_port; /* at which an application of this host is called; else 0 */
    bool has_endpoint; /* its address comes from an endpoint set */
    bool has_caller;   /* the application sees one caller on all of them */
    bool is_gone;      /* nobody is to go there any more: connections close as they become idle */
    struct list_node idle; /* that have room */
    size_t idle_count, count;
    size_t waiters; /* that point here */
    int64_t established_ms, probed_ms; /* the last time of each */
    struct sharing sharing; /* of HTTP/2 connections between clients */
};

/* What was asked for, and the pool that it is in. The key of a pool takes long to make. */
struct pool_memo {
    const struct cluster *cluster;
    const struct endpoint *endpoint;
    struct str identity;
    struct addr addr, shown;
    enum upstream_protocol protocol;
    struct pool *pool; /* NULL: this one is free */
};

/* NULL: it is not known, and transport_find finds it. */
struct pool *pool_recall(struct worker *w, const struct upstream_target *t);
void pool_remember(struct worker *w, const struct upstream_target *t, struct pool *p);
/* The worker has another snapshot, certificate or set of endpoints, or a pool goes: what memos point to may be gone, or new at the same
 * place. */
void pools_forget(struct worker *w);
struct pool *pool_get(struct worker *w, const struct upstream_target *t, const struct transport *transport);
bool pool_is_current(struct worker *w, const struct pool *p); /* its certificate is */
/* The one used last that has room, or NULL: of those that are ready, or of those still being dialled. */
struct upstream *pool_take(struct pool *p, bool ready);
/* Has the worker as many idle connections like this one as it may? */
bool pool_is_full(const struct upstream *u);
void pool_settle(struct upstream *u); /* into the list or out of it, by whether it has room */
void pool_leave(struct upstream *u);  /* nobody may have it; harmless if it was not there */
void pools_sweep(struct worker *w); /* forget clients, callers, and addresses that were dialled, with which there is no connection any more */
void pools_trim(struct worker *w, struct str cluster); /* as upstream_trim, of that cluster alone; empty: of all */
void pools_close_port(struct worker *w, uint16_t inbound_port); /* the idle connections to its application */
void pools_done(struct worker *w);    /* all, after the thread */

/* ---- upstream_queue.c ---- */

/* Dial now, wait for room, or answer that there is none. */
void queue_start(struct upstream_wait *wait);
void queue_leave(struct upstream_wait *wait);
/* The wait is over, or given up: it counts no more. */
void queue_forget(struct upstream_wait *wait);
/* Close idle connections beyond a limit that has shrunk. */
void queue_shrink(struct cluster_view *v, const struct cluster_limits *l);
/* A connection has room: perhaps it, or its slot, is what requests wait for. False: it is to be closed. */
bool queue_claim(struct upstream *u);
