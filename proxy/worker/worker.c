#include "proxy/worker/worker.h"

#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/creds.h"
#include "proxy/wire/bytes.h"
#include "proxy/wire/tls.h"
#include "proxy/wire/tls_trust.h"
#include "proxy/worker/alpn.h"
#include "proxy/worker/owner.h"
#include "proxy/worker/tls_choice.h"

enum { N_REPORT = 1, N_STOP = 2, N_SERVE = 4 };

#define BURST_SLICES 64
#define REPORT_MS 2000 /* TCP bytes of open tunnels, endpoints that are back or gone */
#define IDLE_REPORT_MS 60000

/* What a client asks for: of agents, and of servers outside of the mesh. */
static const struct client_alpn {
    const char *const *mesh, *const *mux, *const *web;
} client_alpn[UPSTREAM_PROTOCOLS] = {
    [UPSTREAM_TCP]   = {alpn_client_tcp, alpn_client_tcp_mux, NULL},
    [UPSTREAM_HTTP1] = {alpn_client_http1, alpn_client_http1_mux, (const char *const[]){"http/1.1", NULL}},
    [UPSTREAM_HTTP2] = {alpn_client_http2, NULL, (const char *const[]){"h2", NULL}},
    [UPSTREAM_EITHER] = {alpn_client_either, alpn_client_either_mux,
                         (const char *const[]){"h2", ALPN_FOR_APPLICATION, NULL}}, /* ALPN_HTTP2_BEHIND_AGENT */
};

static void dispatch(struct worker *w, enum worker_event event)
{
    for (size_t i = 0; i < w->proxy->module_count; i++) {
        if (w->proxy->modules[i].on[event])
            w->proxy->modules[i].on[event](w);
    }
}

/* ---- snapshots ---- */

static struct snap *snap_new(struct snapshot *root)
{
    struct snap *s = MEM_NEW(struct snap);

    *s = (struct snap){.root = root, .refs = 1};
    if (root->caller_count > 0)
        s->callers = mem_array(root->caller_count, sizeof(*s->callers));
    for (size_t i = 0; i < root->caller_count; i++)
        s->callers[i] = (struct snap){.root = root->callers[i].rules, .whole = s};
    return s;
}

struct snap *snap_ref(struct snap *s)
{
    (s->whole ? s->whole : s)->refs++;
    return s;
}

void snap_unref(struct snap *s)
{
    bool was_wiping;

    if (s && s->whole)
        s = s->whole;
    if (!s || --s->refs > 0)
        return;
    was_wiping = mem_set_wiping(true); /* a snapshot holds the private keys of Credentials */
    snapshot_unref(s->root);
    mem_set_wiping(was_wiping);
    mem_free(s->callers);
    mem_free(s);
}

struct snap *snap_adopt(struct worker *w, struct snapshot *root, const struct snapshot *part)
{
    bool is_current = w->snap->root == root;
    struct snap *whole = is_current ? snap_ref(w->snap) : snap_new(root);

    if (is_current)
        snapshot_unref(root);
    for (size_t i = 0; i < whole->root->caller_count; i++) {
        if (whole->callers[i].root == part)
            return &whole->callers[i];
    }
    return whole;
}

bool worker_has_snap(const struct worker *w, const struct snap *s)
{
    return s && w->snap == (s->whole ? s->whole : s);
}

void worker_wake_parked(struct worker *w)
{
    map_done(&w->asked);
    map_init(&w->asked);
    while (!list_is_empty(&w->parked)) {
        struct park *p = CONTAINER(w->parked.next, struct park, link);

        list_remove(&p->link);
        task_wake(p->task, p->note);
    }
}

struct str worker_labels(const struct worker *w, struct str identity)
{
    const struct snapshot *s = w->snap ? w->snap->root : NULL;

    for (size_t i = 0; s && i < s->own_label_count; i++) {
        if (str_eq(s->own_labels[i].identity, identity))
            return s->own_labels[i].message;
    }
    return STR_NONE;
}

static bool has_same_labels(const struct snapshot *a, const struct snapshot *b)
{
    bool same = a->own_label_count == b->own_label_count;

    for (size_t i = 0; same && i < a->own_label_count; i++)
        same = str_eq(a->own_labels[i].identity, b->own_labels[i].identity) && str_eq(a->own_labels[i].message, b->own_labels[i].message);
    return same;
}

static void drop_contexts(struct worker_identity *id);

/* New sessions follow the new rules; those that are open go on. */
static void drop_all_contexts(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&w->identities, &i));)
        drop_contexts(e->value);
}

void worker_apply(struct worker *w, struct snapshot *s)
{
    struct snap *old = w->snap;

    if (!tls_rules_same(old ? old->root->tls : NULL, s->tls))
        drop_all_contexts(w);
    if (old && !has_same_labels(old->root, s))
        w->labels_changes++;
    if (!old || old->root->trials != s->trials)
        policy_counts_set_trials(&w->proxy->policies, s->trials, loop_wall_ms(w->loop));

    w->snap = snap_new(s);
    w->trust_changes++;
    snap_unref(old);
    metrics_follow(&w->metrics, s);
    metrics_sweep(&w->metrics, loop_now_ms(w->loop));
    limiters_trim(&w->limiters, s);
    dispatch(w, WORKER_APPLY);
    worker_wake_parked(w);
    worker_serve(w); /* limits may be wider now */
}

void worker_park(struct worker *w, struct park *p, struct task *task, unsigned note,
                 struct str service)
{
    p->task = task;
    p->note = note;
    list_push(&w->parked, &p->link);
    if (service.n > 0 && !map_put(&w->asked, service, w))
        w->proxy->subscribe(w->proxy, service);
}

void worker_unpark(struct park *p)
{
    if (p->link.next)
        list_remove(&p->link);
}

/* ---- identities ---- */

static void drop_contexts(struct worker_identity *id)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&id->gates, &i));)
        tls_context_unref(e->value);
    map_done(&id->gates);
    map_init(&id->gates);
    tls_context_unref(id->server);
    id->server = NULL;
    for (size_t i = 0; i < UPSTREAM_PROTOCOLS; i++) {
        tls_context_unref(id->web[i]);
        id->web[i] = NULL;
        for (size_t k = 0; k < CLIENT_OFFERS; k++) {
            tls_context_unref(id->client[i][k][false]);
            tls_context_unref(id->client[i][k][true]);
            id->client[i][k][false] = id->client[i][k][true] = NULL;
        }
    }
}

static void identity_free(struct worker_identity *id)
{
    drop_contexts(id);
    creds_unref(id->creds);
    tls_tickets_unref(id->tickets);
    str_free(id->uri);
    mem_free(id);
}

void worker_set_creds(struct worker *w, struct str uri, struct creds *c, struct tls_tickets *t)
{
    struct worker_identity *id = map_get(&w->identities, uri);

    if (!id) {
        id = MEM_NEW(struct worker_identity);
        id->uri = str_copy(uri);
        map_init(&id->gates);
        map_put(&w->identities, uri, id);
    }
    drop_contexts(id);
    creds_unref(id->creds);
    tls_tickets_unref(id->tickets);
    id->creds = c;
    id->tickets = t;
    w->trust_changes++;
    dispatch(w, WORKER_CREDS);
}

void worker_drop_creds(struct worker *w, struct str uri)
{
    struct worker_identity *id = map_del(&w->identities, uri);

    if (!id)
        return;
    identity_free(id);
    w->trust_changes++;
    dispatch(w, WORKER_CREDS);
}

void worker_revoke(struct worker *w)
{
    dispatch(w, WORKER_REVOKE);
}

struct worker_identity *worker_identity(struct worker *w, struct str uri)
{
    return map_get(&w->identities, uri);
}

static unsigned mesh_version(const struct worker *w)
{
    return w->proxy->mesh_tls13 ? 13 : tls_lowest_version();
}

/* What MeshConfig says; NULL: nothing, or there is no configuration yet. */
static const struct tls_rules *tls_rules(const struct worker *w)
{
    return w->snap ? w->snap->root->tls : NULL;
}

static const char *const *gateway_alpn(const struct listener *chain)
{
    static const char *const http[] = {"h2", "http/1.1", "http/1.0", NULL};
    static const char *const acme[] = {ACME_ALPN, NULL};

    if (chain->is_for_acme)
        return acme;
    return chain->http ? http : NULL;
}

/* `key` tells apart the contexts of `id`. */
static struct tls_context *gateway_tls_context(struct worker *w, struct worker_identity *id,
                                               const struct listener *chain, uint64_t hidden,
                                               struct str key)
{
    static const enum tls_peer peers[] = {[TLS_CLIENT_NONE] = TLS_PEER_NONE,
                                          [TLS_CLIENT_OPTIONAL] = TLS_PEER_CLIENT_OPTIONAL,
                                          [TLS_CLIENT_REQUIRED] = TLS_PEER_CLIENT};
    const struct tls_termination *end = chain->tls;
    const struct tls_options options = {.peer = peers[end->client],
                                        .alpn = gateway_alpn(chain),
                                        .min_version = end->min_version,
                                        .max_version = end->max_version,
                                        .curves = end->curves,
                                        .ciphers = end->ciphers,
                                        .hidden = hidden,
                                        .revoked = w->proxy->revoked};
    struct tls_context *context = map_get(&id->gates, key);
    struct err err;

    if (context)
        return context;
    context = tls_server_context(id->creds, id->tickets, &options, &err);
    if (!context) {
        log_error("worker %u: no TLS at %.*s: %s", w->index, STR_ARG(chain->name), err.text);
        problem_raise_on(chain->name, PROBLEM_TLS_UNUSABLE,
                         "%.*s refuses TLS: %s; correct the certificate, or the TLS settings of the Gateway",
                         STR_ARG(chain->name), err.text);
        return NULL;
    }
    problem_clear_on(chain->name, PROBLEM_TLS_UNUSABLE);
    map_put(&id->gates, key, context);
    return context;
}

static struct tls_context *choose_gateway_context(struct worker *w, struct worker_identity *id,
                                                  const struct listener *chain,
                                                  struct str server_name)
{
    const uint64_t hidden = creds_hidden(id->creds, server_name, loop_wall_ms(w->loop));
    struct tls_context *context;
    struct buf key;

    if (hidden == 0)
        return gateway_tls_context(w, id, chain, 0, chain->tls->key);
    buf_init(&key, SIZE_MAX / 2);
    buf_printf(&key, "%.*s #%llx", STR_ARG(chain->tls->key), (unsigned long long)hidden);
    context = gateway_tls_context(w, id, chain, hidden, buf_str(&key));
    buf_done(&key);
    return context;
}

static void report_mesh_context(const struct worker *w, const struct worker_identity *id,
                                const struct tls_context *made, const char *side,
                                const struct err *err)
{
    if (made) {
        problem_clear_on(str_from(side), PROBLEM_TLS_UNUSABLE);
        return;
    }
    log_error("worker %u: no %s TLS for %.*s: %s", w->index, side, STR_ARG(id->uri), err->text);
    problem_raise_on(str_from(side), PROBLEM_TLS_UNUSABLE,
                     "mutual TLS as a %s fails: %s; correct that, or mesh_tls in agent.ini, or "
                     "meshMTLS of the MeshConfig",
                     side, err->text);
}

struct tls_context *worker_server_context(struct worker *w, struct worker_identity *id,
                                          const struct listener *chain, struct str server_name)
{
    struct tls_authority authorities[TLS_RULE_AUTHORITIES_MAX];
    struct tls_options options = {.peer = TLS_PEER_REQUIRED,
                                  .alpn = w->proxy->multiplexes ? alpn_server_mux : alpn_server,
                                  .min_version = mesh_version(w),
                                  .max_version = 13,
                                  .revoked = w->proxy->revoked};
    struct err err;

    if (chain)
        return choose_gateway_context(w, id, chain, server_name);
    if (!id->server) {
        tls_choice_mesh(tls_rules(w), &options, authorities);
        id->server = tls_server_context(id->creds, id->tickets, &options, &err);
        report_mesh_context(w, id, id->server, "server", &err);
    }
    return id->server;
}

static struct tls_context *client_context(struct worker *w, struct worker_identity *id,
                                          struct tls_context **slot,
                                          const struct tls_options *options)
{
    struct err err;

    if (!*slot) {
        *slot = tls_client_context(id->creds, options, &err);
        report_mesh_context(w, id, *slot, "client", &err);
    }
    return *slot;
}

/* A library that cannot resume TLS 1.3 offers it only where connections are kept. A list of cipher
 * suites applies to TLS 1.2 alone. */
struct tls_context *worker_client_context(struct worker *w, struct worker_identity *id,
                                          unsigned protocol, enum client_offer offer, bool asks_refusal)
{
    bool offers_mux = offer == OFFER_MUX, is_kept = offers_mux || protocol == UPSTREAM_HTTP2;
    bool wants_13 = is_kept || offer == OFFER_TLS13;
    const struct client_alpn *alpn = &client_alpn[protocol];
    struct tls_authority authorities[TLS_RULE_AUTHORITIES_MAX];
    struct tls_options options = {.peer = TLS_PEER_REQUIRED,
                                  .alpn = offers_mux ? alpn->mux : alpn->mesh,
                                  .min_version = mesh_version(w),
                                  .max_version = mesh_version(w),
                                  .revoked = w->proxy->revoked};

    tls_choice_mesh(tls_rules(w), &options, authorities);
    if (offer == OFFER_TLS13 ||
        (w->proxy->prefers_tls13 && !options.ciphers.n && (wants_13 || tls_resumes_mutual_13())))
        options.max_version = 13;
    options.is_short_lived = !wants_13;
    if (offer == OFFER_READY)
        options.alpn = alpn_client_tcp_ready;
    if (offer == OFFER_PROBE)
        options.alpn = alpn_client_probe;
    if (!asks_refusal)
        options.alpn++;
    return client_context(w, id, &id->client[protocol][offer][asks_refusal], &options);
}

struct tls_context *worker_web_context(struct worker *w, struct worker_identity *id, unsigned protocol,
                                       bool skip_verify)
{
    struct tls_options options = {.peer = skip_verify ? TLS_PEER_ANY : TLS_PEER_WEB,
                                  .alpn = client_alpn[protocol].web,
                                  .min_version = 12,
                                  .max_version = 13};
    struct err err;

    if (id->web[protocol])
        return id->web[protocol];
    tls_choice_web(tls_rules(w), &options);
    id->web[protocol] = tls_client_context(id->creds, &options, &err);
    if (id->web[protocol])
        problem_clear_on(id->uri, PROBLEM_TLS_UNUSABLE);
    else
        problem_raise_on(id->uri, PROBLEM_TLS_UNUSABLE,
                         "TLS to servers outside the mesh fails: %s; correct the DestinationRule, or tlsDefaults of the MeshConfig",
                         err.text);
    return id->web[protocol];
}

void worker_count_handshake(struct worker *w, const struct tls *t)
{
    const bool is_mesh = tls_mesh_identity(t).n > 0, is_13 = strcmp(tls_version(t), "TLSv1.3") == 0;

    stat_add(tls_is_resumed(t) ? &w->live.handshakes_resumed : &w->live.handshakes_full, 1);
    stat_add(&w->live.handshakes[is_mesh][is_13][tls_group(t)], 1);
}

static void identities_done(struct map *m)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(m, &i));)
        identity_free(e->value);
    map_done(m);
}

/* ---- life ---- */

uint64_t worker_random(struct worker *w)
{
    return random_next(&w->rng);
}

/* Returns the connections that the worker would have if the proxy became busy and its guests left.
 * Where descriptors may run out, guests count where they are. */
static int load_of(const struct worker *w)
{
    unsigned load = atomic_load_explicit(&w->load, memory_order_relaxed);

    if (load >= w->proxy->admission.per_worker / 2)
        return (int)load;
    return (int)load - atomic_load_explicit(&w->packing.guests, memory_order_relaxed);
}

struct worker *worker_choose(struct worker *w)
{
    const struct proxy_shared *p = w->proxy;
    struct worker *best = w;
    int least = load_of(w);

    for (struct worker *other = p->workers; other < p->workers + p->worker_count; other++) {
        int load = load_of(other);

        if (load < least) {
            best = other;
            least = load;
        }
    }
    return best;
}

void worker_serve(struct worker *w)
{
    task_wake(&w->task, N_SERVE);
}

/* glibc would keep the memory of a burst for as long as one block behind it is in use. */
static void release_memory(struct worker *w)
{
    size_t peak = bytes_pool_take_peak();

    mem_trim_cache();
    w->slices_peak = MAX(w->slices_peak, peak);
    if (w->slices_peak < BURST_SLICES || peak > w->slices_peak / 4)
        return;
    w->slices_peak = peak;
    bytes_pool_trim();
    malloc_trim(0);
}

static bool is_idle(const struct worker *w)
{
    return !w->needs_report && list_is_empty(&w->conns) && list_is_empty(&w->tunnels) &&
           list_is_empty(&w->upstreams) && w->slices_peak < BURST_SLICES;
}

static void report(struct worker *w)
{
    w->needs_report = false;
    dispatch(w, WORKER_REPORT);
    release_memory(w);
    if (is_idle(w))
        timer_in_unless_idle(&w->report, REPORT_MS, IDLE_REPORT_MS);
    else
        timer_in(&w->report, REPORT_MS);
}

static void run(struct task *t, unsigned notes)
{
    struct worker *w = CONTAINER(t, struct worker, task);

    if (notes & N_REPORT)
        report(w);
    if (notes & N_SERVE)
        dispatch(w, WORKER_SERVE);
    if (!w->stopping)
        return;
    if (!list_is_empty(&w->conns)) {
        task_wake(t, N_STOP); /* they close in their own tasks */
        return;
    }
    dispatch(w, WORKER_CLOSE);
    loop_stop(w->loop);
}

static void drain(struct worker *w, bool in_haste)
{
    w->draining = true;
    w->retiring = !in_haste;
    dispatch(w, WORKER_DRAIN);
}

void worker_drain(struct worker *w)
{
    drain(w, true);
}

void worker_retire(struct worker *w)
{
    drain(w, false);
}

void worker_stop(struct worker *w)
{
    w->stopping = true;
    worker_drain(w);
    timer_stop(&w->report);
    dispatch(w, WORKER_STOP);
    task_wake(&w->task, N_STOP);
}

int worker_init(struct worker *w, struct proxy_shared *p, unsigned index, struct err *err)
{
    w->proxy = p;
    w->index = index;
    if (getrandom(&w->rng, sizeof(w->rng), 0) != (ssize_t)sizeof(w->rng))
        return err_errno(err, ERR_IO, "getrandom");
    w->loop = loop_new(err);
    if (!w->loop)
        return -1;
    list_init(&w->listeners);
    list_init(&w->conns);
    list_init(&w->tunnels);
    list_init(&w->upstreams);
    list_init(&w->parked);
    list_init(&w->unanswered);
    map_init(&w->identities);
    map_init(&w->limiters);
    map_init(&w->asked);
    map_init(&w->names);
    metrics_init(&w->metrics);
    recorder_init(&w->recorder);
    task_init(&w->task, w->loop, run);
    timer_init(&w->report, &w->task, N_REPORT);
    timer_in(&w->report, REPORT_MS);
    dispatch(w, WORKER_INIT);
    return 0;
}

static void *thread(void *arg)
{
    struct worker *w = arg;

    mem_set_wiping(false);
    bytes_pool_skip_wiping();
    mem_set_caching(true);
    packing_start(w);
    loop_run(w->loop);
    bytes_pool_trim();
    mem_set_caching(false);
    return NULL;
}

int worker_start(struct worker *w, struct err *err)
{
    char name[16];

    if (pthread_create(&w->thread, NULL, thread, w) != 0)
        return err_set(err, ERR_IO, "worker %u: the thread cannot be started", w->index);
    (void)snprintf(name, sizeof(name), "weft-worker-%u", w->index);
    (void)pthread_setname_np(w->thread, name); /* for ps -T */
    w->started = true;
    return 0;
}

void worker_join(struct worker *w)
{
    if (w->started)
        pthread_join(w->thread, NULL);
    w->started = false;
}

void worker_done(struct worker *w)
{
    sockdiag_close(&w->sockets);
    splice_close(&w->pipe);
    if (!w->loop)
        return;
    w->stopping = true; /* what still arrives by post is turned away */
    dispatch(w, WORKER_CLOSE);
    timer_stop(&w->report);
    loop_free(w->loop);
    snap_unref(w->snap);
    identities_done(&w->identities);
    dispatch(w, WORKER_DONE);
    limiters_done(&w->limiters);
    map_done(&w->asked);
    owners_free(w->owners);
    metrics_done(&w->metrics);
    recorder_done(&w->recorder);
}
