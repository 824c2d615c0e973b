#include "proxy/proxy.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "mesh/base/clock.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/os/inherit.h"
#include "mesh/os/port_holder.h"
#include "pki/creds.h"
#include "proxy/auth/tokens.h"
#include "proxy/downstream/conn.h"
#include "proxy/downstream/failed_dial.h"
#include "proxy/downstream/guard_log.h"
#include "proxy/downstream/listener.h"
#include "proxy/downstream/pressure.h"
#include "proxy/downstream/shares.h"
#include "proxy/downstream/tunnel.h"
#include "proxy/downstream/unix_listener.h"
#include "proxy/filter/table.h"
#include "proxy/http/exchange.h"
#include "proxy/http/export.h"
#include "proxy/http/mirror.h"
#include "proxy/module.h"
#include "proxy/proxy_parts.h"
#include "proxy/telemetry/calls/call_journal.h"
#include "proxy/upstream/hold.h"
#include "proxy/upstream/predial.h"
#include "proxy/upstream/upstream.h"
#include "proxy/wire/crypto.h"
#include "proxy/wire/revoked.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/activity.h"
#include "proxy/worker/draining.h"
#include "proxy/worker/names.h"
#include "proxy/worker/worker.h"

/* Limit (Proxy): Queued TLS handshakes of an agent. If exceeded: The connection fails. */
#define CRYPTO_QUEUE 1024u

static void report_waiting(struct worker *w)
{
    recorder_begin_scan(&w->recorder);
    exchanges_report(w);
    tunnels_report_waiting(w);
    recorder_end_scan(&w->recorder);
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if (c->state == CONN_HTTP)
            exchanges_record_open(&c->client);
    }
}

static void sweep_metrics(struct worker *w)
{
    metrics_sweep(&w->metrics, loop_now_ms(w->loop));
}

/* clang-format off */
static const struct worker_module core_modules[] = {
    {{[WORKER_INIT] = upstream_init,     [WORKER_APPLY] = upstream_apply,
      [WORKER_CREDS] = upstream_trim,    [WORKER_REVOKE] = upstream_revoke,
      [WORKER_SERVE] = upstream_serve,   [WORKER_REPORT] = upstream_report,
      [WORKER_DRAIN] = upstream_drain,   [WORKER_DONE] = upstream_done}},
    {{[WORKER_INIT] = failed_dial_init,  [WORKER_DRAIN] = predial_stop,
      [WORKER_CLOSE] = predial_stop,     [WORKER_DONE] = predial_done,
      [WORKER_APPLY] = predial_apply}},
    {{[WORKER_INIT] = guard_log_init,    [WORKER_DRAIN] = guard_log_stop,
      [WORKER_CLOSE] = guard_log_stop,   [WORKER_DONE] = guard_log_done}},
    {{[WORKER_APPLY] = listeners_trim,   [WORKER_DRAIN] = listeners_drain,
      [WORKER_CLOSE] = listeners_close_all}},
    {{[WORKER_APPLY] = conns_apply,      [WORKER_REVOKE] = conns_revoke,
      [WORKER_DRAIN] = conns_drain,      [WORKER_STOP] = conns_abort_all,
      [WORKER_CREDS] = conns_review,     [WORKER_REPORT] = conns_check_silence}},
    {{[WORKER_APPLY] = tunnels_apply,    [WORKER_REPORT] = tunnels_report}},
    {{[WORKER_CREDS] = conns_review_trust,     [WORKER_REPORT] = conns_review_trust,
      [WORKER_SERVE] = conns_resume_review}},
    {{[WORKER_APPLY] = upstream_review_trust,  [WORKER_CREDS] = upstream_review_trust,
      [WORKER_REPORT] = upstream_review_trust}},
    {{[WORKER_REPORT] = report_waiting}},
    {{[WORKER_REPORT] = exchanges_check_silence}},
    {{[WORKER_INIT] = tokens_init,       [WORKER_APPLY] = tokens_trim,
      [WORKER_DONE] = tokens_done}},
    {{[WORKER_REPORT] = sweep_metrics}},
    {{[WORKER_DONE] = names_done}},
    {{[WORKER_CLOSE] = overload_stop}},
    {{[WORKER_INIT] = pressure_init,     [WORKER_CLOSE] = pressure_close,
      [WORKER_DONE] = pressure_done}},
    {{[WORKER_INIT] = shares_init,       [WORKER_DONE] = shares_done}},
    {{[WORKER_INIT] = mirrors_init,      [WORKER_CLOSE] = mirrors_close_all,
      [WORKER_DONE] = mirrors_done}},
    {{[WORKER_INIT] = export_init,       [WORKER_REPORT] = export_report,
      [WORKER_DRAIN] = export_report,    [WORKER_CLOSE] = export_close,
      [WORKER_DONE] = export_done}},
};
/* clang-format on */

static void open_modules(struct proxy *p)
{
    struct worker_module *rows = p->worker_modules = mem_array(COUNT(core_modules) + PROXY_MODULES_MAX + 1, sizeof(*rows));
    size_t count = COUNT(core_modules);

    memcpy(rows, core_modules, sizeof(core_modules));
    memcpy(p->filters, filter_table, sizeof(filter_table));
    for (const struct proxy_module *m; (m = proxy_modules[p->module_count]); p->module_count++) {
        p->module_states[p->module_count] = m->open ? m->open(&p->options) : NULL;
        rows[count++] = m->worker;
        for (size_t k = 0; k < FILTER_KINDS; k++)
            p->filters[k] = m->filters[k] ? m->filters[k] : p->filters[k];
        if (m->extensions) {
            p->shared.extensions = m->extensions;
            p->shared.relay = m->relay;
        }
    }
    rows[count++] = (struct worker_module){{[WORKER_CLOSE] = upstream_close_all}}; /* after those who use them */
    p->shared.modules = rows;
    p->shared.module_count = count;
    p->shared.filters = p->filters;
}

static void close_modules(struct proxy *p)
{
    for (size_t i = p->module_count; i-- > 0;) {
        if (proxy_modules[i]->close)
            proxy_modules[i]->close(p->module_states[i]);
    }
    mem_free(p->worker_modules);
}

/* ---- orders to workers ---- */

struct order {
    struct post post;
    struct worker *worker;
    struct snapshot *snapshot;
    struct endpoint_set *endpoints;
    struct creds *creds;
    struct tls_tickets *tickets;
    char *identity;
    uint64_t key; /* of proxy/worker/refusals.h, or an enum hold_order */
    bool ends_http;
    int fd;
    struct addr at;
};

static struct order *order_new(struct worker *w, void (*fn)(struct post *))
{
    struct order *o = MEM_NEW(struct order);

    o->worker = w;
    o->post.fn = fn;
    return o;
}

static void give(struct order *o)
{
    loop_post(o->worker->loop, &o->post);
}

static void do_apply(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (o->worker->stopping)
        snapshot_unref(o->snapshot);
    else
        worker_apply(o->worker, o->snapshot);
    mem_free(o);
}

static void do_endpoints(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (!o->worker->stopping)
        upstream_set_endpoints(o->worker, o->endpoints);
    if (!o->worker->stopping && o->endpoints->has_roles)
        tunnels_review_roles(o->worker);
    part_unref(o->endpoints);
    mem_free(o);
}

struct name_order {
    struct post post;
    struct worker *worker;
    char *host;
    bool is_known;
    size_t count;
    struct addr addrs[];
};

static void do_name(struct post *p)
{
    struct name_order *o = CONTAINER(p, struct name_order, post);

    if (!o->worker->stopping)
        names_set(o->worker, str_from(o->host), o->is_known ? o->addrs : NULL, o->count);
    mem_free(o->host);
    mem_free(o);
}

static void do_creds(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    worker_set_creds(o->worker, str_from(o->identity), o->creds, o->tickets);
    free(o->identity);
    mem_free(o);
}

static void do_drop_creds(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    worker_drop_creds(o->worker, str_from(o->identity));
    free(o->identity);
    mem_free(o);
}

static void do_revoke(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (!o->worker->stopping)
        worker_revoke(o->worker);
    mem_free(o);
}

static void do_listen(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (o->worker->stopping || o->worker->draining)
        close(o->fd);
    else
        listener_open(o->worker, o->fd, SOCKET_BOUND, &o->at);
    mem_free(o);
}

static void do_drain(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    worker_drain(o->worker);
    mem_free(o);
}

static void do_drain_port(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);
    struct draining *d = o->worker->proxy->draining;

    if (!o->worker->stopping)
        conns_drain_port(o->worker, o->at.port, false);
    atomic_fetch_sub_explicit(&d->pending, 1, memory_order_release);
    mem_free(o);
}

static void do_end_port(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (!o->worker->stopping)
        conns_drain_port(o->worker, o->at.port, true);
    mem_free(o);
}

static void do_end_named(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (!o->worker->stopping)
        conns_end_named(o->worker, o->key, o->ends_http);
    mem_free(o);
}

static void do_review_refusals(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (!o->worker->stopping)
        conns_review_refusals(o->worker);
    mem_free(o);
}

enum hold_order { BEGIN_HOLD, REVIEW_HOLD, REVIEW_FIRM_HOLD, RELEASE_HOLD };

static void do_hold(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (!o->worker->stopping && o->key == BEGIN_HOLD)
        conns_begin_hold(o->worker, o->at.port);
    else if (!o->worker->stopping && o->key == RELEASE_HOLD)
        hold_release(o->worker, o->at.port);
    else if (!o->worker->stopping)
        conns_review_hold(o->worker, o->at.port, o->key == REVIEW_FIRM_HOLD);
    mem_free(o);
}

static void do_retire(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    worker_retire(o->worker);
    mem_free(o);
}

static void do_move_streams(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);
    struct worker *w = o->worker;

    w->moves_streams = true;
    atomic_store(&w->has_moved_streams, w->stopping || !conns_move_streams(w));
    mem_free(o);
}

static void do_share_again(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    o->worker->moves_streams = false;
    atomic_store(&o->worker->has_moved_streams, false);
    mem_free(o);
}

static void do_begin(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    if (!o->worker->stopping && !o->worker->draining)
        listeners_begin(o->worker);
    mem_free(o);
}

static void do_stop(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    worker_stop(o->worker);
    mem_free(o);
}

/* ---- asking for rules ---- */

/* Outlives the proxy as long as a question is under way to the control thread. */
struct need_box {
    atomic_uint refs;
    bool gone; /* the control thread's */
    void (*need)(void *arg, struct str service_key);
    void (*need_name)(void *arg, struct str name);
    void (*need_keys)(void *arg, struct str source);
    void *arg;
};

struct need_post {
    struct post post;
    struct need_box *box;
    struct str service; /* owned */
};

static void box_unref(struct need_box *b)
{
    if (atomic_fetch_sub_explicit(&b->refs, 1, memory_order_acq_rel) == 1)
        mem_free(b);
}

static void do_need(struct post *p)
{
    struct need_post *n = CONTAINER(p, struct need_post, post);
    bool is_name = str_starts(n->service, STR(NAMES_KEY));
    bool is_keys = str_starts(n->service, STR(TOKENS_KEY));

    if (!n->box->gone && !is_name && !is_keys)
        n->box->need(n->box->arg, n->service);
    else if (!n->box->gone && is_keys && n->box->need_keys)
        n->box->need_keys(n->box->arg, str_sub(n->service, strlen(TOKENS_KEY), n->service.n));
    else if (!n->box->gone && is_name && n->box->need_name)
        n->box->need_name(n->box->arg, str_sub(n->service, strlen(NAMES_KEY), n->service.n));
    box_unref(n->box);
    str_free(n->service);
    mem_free(n);
}

static void subscribe(struct proxy_shared *shared, struct str service)
{
    struct proxy *p = CONTAINER(shared, struct proxy, shared);
    struct need_post *n;

    if (!p->needs)
        return;
    n = MEM_NEW(struct need_post);
    n->post.fn = do_need;
    n->box = p->needs;
    atomic_fetch_add_explicit(&n->box->refs, 1, memory_order_relaxed);
    n->service = (struct str){str_dup(service), service.n};
    loop_post(p->options.control, &n->post);
}

/* ---- start and end ---- */

/* One socket per worker. All or nothing. */
/* One for each worker; or as many as there are already, which workers share: what comes in between belongs to one of them. How
 * many; 0: it failed. */
static size_t bind_all(struct proxy *p, const struct addr *at, bool is_public, int *fds, struct err *err)
{
    char text[ADDR_TEXT_MAX];
    size_t n = 0;

    while (n < LIMIT_WORKERS && (fds[n] = inherit_take(p->options.inherited, SOCK_STREAM, at)) >= 0)
        n++;
    if (n > 0)
        return n;
    if (is_public && port_is_shared(at)) { /* a web server that the gateway is to replace */
        (void)err_set(err, ERR_CONFLICT, "listen on %s: another program does", addr_format(at, text));
        return 0;
    }
    for (; n < p->shared.worker_count; n++) {
        fds[n] = listener_bind(at, is_public, err);
        if (fds[n] >= 0)
            continue;
        while (n > 0)
            close(fds[--n]);
        return 0;
    }
    return n;
}

static int open_capture(struct proxy *p, const struct addr *at, enum socket_kind kind,
                        struct err *err)
{
    int fds[LIMIT_WORKERS];
    size_t n;

    if (at->family == 0)
        return 0;
    n = bind_all(p, at, false, fds, err);
    for (size_t i = 0; i < n; i++) {
        size_t worker = kind == SOCKET_OUTBOUND ? 0 : i % p->shared.worker_count;

        listener_set_transparent(fds[i]);
        listener_open(&p->shared.workers[worker], fds[i], kind, at);
    }
    return n ? 0 : -1;
}

static void export_line(void *arg, size_t ring, const struct export_target *to, struct str resource, struct str record)
{
    struct proxy_shared *shared = arg;

    export_add(&shared->workers[ring], to, resource, record);
}

static void start_journal(struct proxy *p)
{
    struct recorder *recorders[LIMIT_WORKERS];
    size_t count = proxy_recorders(p, recorders);

    p->journal = call_journal_new(recorders, count, loop_now_ms(p->options.control));
    call_journal_start(p->journal, p->options.control);
}

static int start(struct proxy *p, struct err *err)
{
    const struct proxy_options *o = &p->options;

    if (access_start(&p->shared.access, o->workers, o->access_log_fd, err) < 0)
        return -1;
    p->shared.access.export = export_line;
    p->shared.access.export_arg = &p->shared;
    p->retired = retired_series_new();
    for (size_t i = 0; i < o->workers; i++) {
        p->shared.worker_count = i + 1; /* what proxy_free must undo */
        if (worker_init(&p->shared.workers[i], &p->shared, (unsigned)i, err) < 0)
            return -1;
        for (size_t k = 0; k < p->module_count; k++) {
            if (proxy_modules[k]->add_worker)
                proxy_modules[k]->add_worker(p->module_states[k], &p->shared.workers[i]);
        }
        p->shared.workers[i].holding = o->is_held;
        p->shared.workers[i].metrics.retired = p->retired;
    }
    start_journal(p);
    if (open_capture(p, &o->outbound4, SOCKET_OUTBOUND, err) < 0 ||
        open_capture(p, &o->outbound6, SOCKET_OUTBOUND, err) < 0 ||
        open_capture(p, &o->inbound4, SOCKET_INBOUND, err) < 0 ||
        open_capture(p, &o->inbound6, SOCKET_INBOUND, err) < 0)
        return -1;
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        if (worker_start(&p->shared.workers[i], err) < 0)
            return -1;
    }
    return 0;
}

static void bind_again(struct blocked *b);

struct proxy *proxy_new(const struct proxy_options *o, struct err *err)
{
    struct proxy *p;

    if (o->workers < 1 || o->workers > LIMIT_WORKERS) {
        err_set(err, ERR_INVALID, "workers must be 1 to %u, not %u", LIMIT_WORKERS, o->workers);
        return NULL;
    }
    if (crypto_start(o->crypto_threads, CRYPTO_QUEUE, err) < 0)
        return NULL;
    p = MEM_NEW(struct proxy);
    p->options = *o;
    open_modules(p);
    p->shared.open_pair = conn_open_pair;
    p->shared.open_inside = conn_open_inside;
    p->shared.subscribe = subscribe;
    p->shared.mark = o->mark;
    p->shared.syn_queue = o->mark ? o->outbound4.port : 0;
    p->shared.mesh_tls13 = o->mesh_tls13;
    p->shared.prefers_tls13 = o->prefers_tls13;
    p->shared.multiplexes = o->multiplexes;
    p->shared.trust_local_addr = o->trust_local_addr;
    p->shared.clusters = &p->clusters;
    p->started_wall_s = (int64_t)time(NULL);
    list_init(&p->bound);
    blocked_init(&p->blocked, o->control, bind_again, o->blocked, o->blocked_arg);
    map_init(&p->identities);
    p->shared.revoked = revoked_new();
    p->shared.draining = MEM_NEW(struct draining);
    callers_init(&p->shared.callers);
    plaintext_init(&p->shared.plaintext);
    aliases_init(&p->shared.aliases);
    people_init(&p->shared.people);
    overload_init(&p->shared.overload, o->sheds_load);
    admission_init(&p->shared.admission, o->workers, o->connections_per_source);
    cluster_table_init(&p->clusters);
    limiter_table_init(&p->shared.limiters);
    policy_counts_init(&p->shared.policies);
    routed_dials_init(&p->shared.routed_dials);
    p->shared.workers = mem_array(o->workers, sizeof(*p->shared.workers));
    if (o->need) {
        p->needs = MEM_NEW(struct need_box);
        *p->needs = (struct need_box){
            .refs = 1, .need = o->need, .need_name = o->need_name, .need_keys = o->need_keys,
            .arg = o->need_arg};
    }
    if (start(p, err) < 0) {
        proxy_free(p);
        return NULL;
    }
    return p;
}

struct bound_socket {
    struct list_node link;
    struct addr at;
    struct str path; /* of a unix socket, owned; else empty */
    int fds[LIMIT_WORKERS]; /* until the workers have them */
    size_t count;
};

static void free_bound(struct bound_socket *g)
{
    str_free(g->path);
    mem_free(g);
}

/* Of one identity or material. */
struct shown {
    struct tls_tickets *tickets;
    uint8_t trust[HASH_BYTES]; /* creds_trust when they were made */
};

static void shown_free(struct shown *s)
{
    tls_tickets_unref(s->tickets);
    mem_free(s);
}

static void free_tickets(struct proxy *p)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&p->identities, &i));)
        shown_free(e->value);
    map_done(&p->identities);
}

void proxy_free(struct proxy *p)
{
    if (!p)
        return;
    blocked_done(&p->blocked);
    call_journal_free(p->journal);
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        if (p->shared.workers[i].started)
            give(order_new(&p->shared.workers[i], do_stop));
    }
    for (size_t i = 0; i < p->shared.worker_count; i++)
        worker_join(&p->shared.workers[i]);
    crypto_stop(); /* before the loops go: its jobs come back by post */
    for (size_t i = 0; i < p->shared.worker_count; i++)
        worker_done(&p->shared.workers[i]);
    retired_series_free(p->retired);
    access_stop(&p->shared.access);
    while (!list_is_empty(&p->bound)) {
        struct bound_socket *g = CONTAINER(p->bound.next, struct bound_socket, link);

        list_remove(&g->link);
        free_bound(g);
    }
    if (p->needs) {
        p->needs->gone = true;
        box_unref(p->needs);
    }
    free_tickets(p);
    snapshot_unref(p->snapshot);
    revoked_unref(p->shared.revoked);
    mem_free(p->shared.draining);
    callers_done(&p->shared.callers);
    plaintext_done(&p->shared.plaintext);
    aliases_done(&p->shared.aliases);
    people_done(&p->shared.people);
    admission_done(&p->shared.admission);
    cluster_table_done(&p->clusters);
    limiter_table_done(&p->shared.limiters);
    policy_counts_done(&p->shared.policies);
    routed_dials_done(&p->shared.routed_dials);
    close_modules(p);
    mem_free(p->shared.workers);
    mem_free(p);
}

/* ---- snapshots and credentials ---- */

static struct bound_socket *find_bound(struct list_node *list, const struct addr *at)
{
    for (struct list_node *l = list->next; l != list; l = l->next) {
        struct bound_socket *g = CONTAINER(l, struct bound_socket, link);

        if (addr_eq(&g->at, at))
            return g;
    }
    return NULL;
}

/* One for all workers. */
static size_t bind_socket(struct proxy *p, struct str path, int *fds, struct err *err)
{
    fds[0] = inherit_take_path(p->options.inherited, str_cstr(path));
    if (fds[0] < 0)
        fds[0] = unix_listener_bind(path, err);
    return fds[0] >= 0;
}

/* Bind one address of a listener, unless it is open. Returns false if it is blocked. A host may lack the IPv6 of takes_ipv6. */
static bool bind_address(struct proxy *p, const struct listener *l, const struct addr *at, struct list_node *fresh)
{
    struct bound_socket *g;
    struct err err = {0};

    if (find_bound(&p->bound, at) || find_bound(fresh, at))
        return true;
    g = MEM_NEW(struct bound_socket);
    g->at = *at;
    g->path = l->socket.n ? str_copy(l->socket) : STR_NONE;
    g->count = l->socket.n ? bind_socket(p, g->path, g->fds, &err) : bind_all(p, at, l->kind == LISTENER_GATEWAY, g->fds, &err);
    if (g->count == 0) {
        if (err.code != ERR_UNSUPPORTED || addr_eq(at, &l->at))
            blocked_add(&p->blocked, at, &err);
        free_bound(g);
        return false;
    }
    blocked_remove(&p->blocked, at);
    list_push(fresh, &g->link);
    return true;
}

/* Bind what `s` names and is not open yet. */
static void bind_new(struct proxy *p, const struct snapshot *s, struct list_node *fresh)
{
    for (size_t i = 0; i < s->listener_count && !p->is_retired; i++) {
        const struct listener *l = s->listeners[i];

        if (l->is_bound && bind_address(p, l, &l->at, fresh) && l->takes_ipv6)
            (void)bind_address(p, l, &(struct addr){.family = 6, .port = l->at.port}, fresh);
    }
}

/* Each worker has the snapshot before it accepts anything, and before another hands it a connection. */
static void hand_out_new(struct proxy *p, struct list_node *fresh)
{
    while (!list_is_empty(fresh)) {
        struct bound_socket *g = CONTAINER(fresh->next, struct bound_socket, link);

        list_remove(&g->link);
        list_push(&p->bound, &g->link);
        for (size_t i = 0; i < g->count; i++) {
            size_t worker = i % p->shared.worker_count; // NOLINT(clang-analyzer-core.DivideZero): there is at least one
            struct order *o = order_new(&p->shared.workers[worker], do_listen);

            o->fd = g->fds[i];
            o->at = g->at;
            give(o);
        }
    }
}

/* The workers close the sockets when they see the snapshot. */
static void forget_bound(struct proxy *p, const struct snapshot *s)
{
    struct list_node *next;

    for (struct list_node *l = p->bound.next; l != &p->bound; l = next) {
        struct bound_socket *g = CONTAINER(l, struct bound_socket, link);

        next = l->next;
        if (snapshot_bound(s, &g->at))
            continue;
        list_remove(&g->link);
        unix_listener_remove(g->path);
        free_bound(g);
    }
}

/* Those that were blocked may be free now. */
static void bind_again(struct blocked *b)
{
    struct proxy *p = CONTAINER(b, struct proxy, blocked);
    struct list_node fresh = {0};

    list_init(&fresh);
    bind_new(p, p->snapshot, &fresh);
    hand_out_new(p, &fresh);
}

void proxy_apply(struct proxy *p, struct snapshot *s)
{
    struct list_node fresh = {0};

    list_init(&fresh);
    access_follow(&p->shared.access, s);
    blocked_trim(&p->blocked, s);
    bind_new(p, s, &fresh);
    forget_bound(p, s);
    cluster_table_trim(&p->clusters);
    cluster_forget_endpoints(&p->clusters);
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        struct order *o = order_new(&p->shared.workers[i], do_apply);

        o->snapshot = snapshot_ref(s);
        give(o);
    }
    hand_out_new(p, &fresh);
    snapshot_unref(p->snapshot);
    p->snapshot = snapshot_ref(s);
    limiter_table_trim(&p->shared.limiters);
}

void proxy_set_endpoints(struct proxy *p, struct endpoint_set *set)
{
    p->endpoint_updates++;
    endpoint_set_index(set);
    cluster_table_trim(&p->clusters); /* first, or an endpoint could return with its former failures */
    cluster_set_endpoints(&p->clusters, set);
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        struct order *o = order_new(&p->shared.workers[i], do_endpoints);

        o->endpoints = part_ref(set);
        give(o);
    }
}

void proxy_set_away(struct proxy *p, const struct addr *hosts, size_t count)
{
    unreachable_set_away(&p->clusters, hosts, count);
}

void proxy_set_name(struct proxy *p, struct str host, const struct addr *addrs, size_t count)
{
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        struct name_order *o = mem_alloc(sizeof(*o) + count * sizeof(*addrs));

        *o = (struct name_order){
            .post.fn = do_name, .worker = &p->shared.workers[i], .host = str_dup(host), .is_known = addrs != NULL, .count = count};
        if (addrs && count)
            memcpy(o->addrs, addrs, count * sizeof(*addrs));
        loop_post(o->worker->loop, &o->post);
    }
}

/* Tickets outlive a renewed certificate, but not a change of those who are trusted: what is resumed was verified before. */
static struct tls_tickets *tickets_of(struct proxy *p, struct str identity, const struct creds *c)
{
    struct shown *s = map_get(&p->identities, identity);

    if (!s) {
        s = MEM_NEW(struct shown);
        map_put(&p->identities, identity, s);
    }
    if (s->tickets && memcmp(s->trust, creds_trust(c), sizeof(s->trust)) != 0)
        s->tickets = tls_tickets_unref(s->tickets);
    if (!s->tickets)
        s->tickets = tls_tickets_new();
    memcpy(s->trust, creds_trust(c), sizeof(s->trust));
    return s->tickets;
}

/* Words are parted by blanks, which names of a gateway's certificates have, too. */
static void put_identity(struct buf *out, struct str identity, char from, char to)
{
    for (size_t i = 0; i < identity.n; i++)
        buf_addc(out, identity.p[i] == from ? to : identity.p[i]);
}

void proxy_save_tickets(struct proxy *p, struct buf *out)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&p->identities, &i));) {
        const struct shown *s = e->value;

        put_identity(out, e->key, ' ', '\t');
        buf_addc(out, ' ');
        hex_encode(out, s->trust, sizeof(s->trust));
        buf_addc(out, ' ');
        tls_tickets_save(s->tickets, out);
        buf_addc(out, '\n');
    }
}

void proxy_load_tickets(struct proxy *p, struct str text)
{
    struct str line, word, trust;
    struct buf identity;

    buf_init(&identity, text.n + 1);
    while (str_next(&text, '\n', &line)) {
        uint8_t digest[HASH_BYTES];
        struct shown *s;

        if (!str_next(&line, ' ', &word) || !str_next(&line, ' ', &trust) || !hex_decode(trust, digest, sizeof(digest)))
            continue;
        buf_clear(&identity);
        put_identity(&identity, word, '\t', ' ');
        if (map_get(&p->identities, buf_str(&identity)))
            continue;
        s = MEM_NEW(struct shown);
        memcpy(s->trust, digest, sizeof(digest));
        s->tickets = tls_tickets_load(line);
        map_put(&p->identities, buf_str(&identity), s);
    }
    buf_done(&identity);
}

void proxy_set_creds(struct proxy *p, struct str identity, struct creds *c)
{
    struct tls_tickets *tickets = tickets_of(p, identity, c);

    for (size_t i = 0; i < p->shared.worker_count; i++) {
        struct order *o = order_new(&p->shared.workers[i], do_creds);

        o->identity = str_dup(identity);
        o->creds = creds_ref(c);
        o->tickets = tls_tickets_ref(tickets);
        give(o);
    }
}

void proxy_keep_former_roots(struct proxy *p, bool keeps)
{
    atomic_store(&p->shared.keeps_former_roots, keeps);
}

void proxy_drop_creds(struct proxy *p, struct str identity)
{
    struct shown *s = map_del(&p->identities, identity);

    if (!s)
        return;
    shown_free(s);
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        struct order *o = order_new(&p->shared.workers[i], do_drop_creds);

        o->identity = str_dup(identity);
        give(o);
    }
}

void proxy_revoke(struct proxy *p, const uint8_t (*pins)[HASH_BYTES], size_t count)
{
    revoked_set(p->shared.revoked, pins, count);
    for (size_t i = 0; i < p->shared.worker_count; i++)
        give(order_new(&p->shared.workers[i], do_revoke));
}

/* ---- logs and draining ---- */

void proxy_log_access(struct proxy *p, int fd, bool asked_only)
{
    access_use(&p->shared.access, fd, asked_only);
}

bool proxy_retry_logs(struct proxy *p)
{
    if (p->shared.access.retries_reopen)
        access_reopen(&p->shared.access);
    return p->shared.access.retries_open;
}

void proxy_reopen_logs(struct proxy *p)
{
    access_reopen(&p->shared.access);
}

void proxy_show_callers(struct proxy *p, uint32_t mark)
{
    atomic_store_explicit(&p->shared.callers.mark, mark, memory_order_relaxed);
}

struct gate *proxy_gate(struct proxy *p)
{
    return &p->shared.gate;
}

void proxy_hide_callers(struct proxy *p, const struct addr *apps, size_t count)
{
    callers_hide(&p->shared.callers, apps, count);
}

struct people *proxy_people(struct proxy *p)
{
    return &p->shared.people;
}

struct aliases *proxy_aliases(struct proxy *p)
{
    return &p->shared.aliases;
}

struct routed_dials *proxy_routed_dials(struct proxy *p)
{
    return &p->shared.routed_dials;
}

struct policy_counts *proxy_policy_counts(struct proxy *p)
{
    return &p->shared.policies;
}

struct plaintext *proxy_plaintext(struct proxy *p)
{
    return &p->shared.plaintext;
}

void proxy_drain(struct proxy *p)
{
    for (size_t i = 0; i < p->shared.worker_count; i++)
        give(order_new(&p->shared.workers[i], do_drain));
}

static void give_port(struct proxy *p, uint16_t port, void (*fn)(struct post *), uint64_t key)
{
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        struct order *o = order_new(&p->shared.workers[i], fn);

        o->at.port = port;
        o->key = key;
        give(o);
    }
}

void proxy_drain_port(struct proxy *p, uint16_t port)
{
    draining_set(p->shared.draining, port, true);
    atomic_fetch_add_explicit(&p->shared.draining->pending, (unsigned)p->shared.worker_count, memory_order_relaxed);
    give_port(p, port, do_drain_port, 0);
}

void proxy_end_port(struct proxy *p, uint16_t port)
{
    give_port(p, port, do_end_port, 0);
}

void proxy_set_listening(struct proxy *p, const struct addr *listeners, size_t count)
{
    listening_set(&p->shared.listening, listeners, count);
}

void proxy_set_has_server(struct proxy *p, bool has_server)
{
    if (!atomic_load(&p->clusters.has_server))
        atomic_store(&p->clusters.server_since_ms, clock_monotonic_ms());
    atomic_store(&p->clusters.has_server, has_server);
}

void proxy_set_refusals(struct proxy *p, const uint64_t *entries, size_t count)
{
    refusals_set(&p->shared.draining->refusals, entries, count);
}

void proxy_set_promotion(struct proxy *p, size_t index, uint64_t key, int64_t at_ms)
{
    refusals_set_promotion(&p->shared.draining->refusals, index, key, at_ms);
}

void proxy_review_refusals(struct proxy *p)
{
    give_port(p, 0, do_review_refusals, 0);
}

void proxy_end_named(struct proxy *p, uint64_t key, bool ends_http)
{
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        struct order *o = order_new(&p->shared.workers[i], do_end_named);

        o->key = key;
        o->ends_http = ends_http;
        give(o);
    }
}

void proxy_undrain_port(struct proxy *p, uint16_t port)
{
    draining_set(p->shared.draining, port, false);
}

unsigned proxy_port_connections(const struct proxy *p, uint16_t port)
{
    return draining_left(p->shared.draining, port);
}

unsigned proxy_hold_port(struct proxy *p, uint16_t port, bool is_firm)
{
    unsigned finishing;

    if (draining_hold(p->shared.draining, port, (unsigned)p->shared.worker_count))
        give_port(p, port, do_hold, BEGIN_HOLD);
    finishing = atomic_load(&p->shared.draining->holds[port].counts) % DRAINING_LONG;
    if (finishing > 0)
        give_port(p, port, do_hold, is_firm ? REVIEW_FIRM_HOLD : REVIEW_HOLD);
    return finishing;
}

void proxy_forward_held(struct proxy *p, uint16_t port, uint16_t successor)
{
    atomic_store(&p->shared.draining->holds[port].successor, successor);
}

int64_t proxy_release_port(struct proxy *p, uint16_t port)
{
    give_port(p, port, do_hold, RELEASE_HOLD);
    return draining_release(p->shared.draining, port);
}

void proxy_begin(struct proxy *p)
{
    for (size_t i = 0; i < p->shared.worker_count; i++)
        give(order_new(&p->shared.workers[i], do_begin));
}

bool proxy_move_streams(struct proxy *p)
{
    bool is_done = true;

    for (size_t i = 0; i < p->shared.worker_count; i++) {
        if (atomic_load(&p->shared.workers[i].has_moved_streams))
            continue;
        is_done = false;
        give(order_new(&p->shared.workers[i], do_move_streams));
    }
    return is_done;
}

void proxy_share_again(struct proxy *p)
{
    for (size_t i = 0; i < p->shared.worker_count; i++)
        give(order_new(&p->shared.workers[i], do_share_again));
}

void proxy_retire(struct proxy *p)
{
    p->is_retired = true;
    for (size_t i = 0; i < p->shared.worker_count; i++)
        give(order_new(&p->shared.workers[i], do_retire));
}

bool proxy_is_drained(const struct proxy *p)
{
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        if (atomic_load_explicit(&p->shared.workers[i].load, memory_order_relaxed) > 0)
            return false;
    }
    return true;
}

/* In worker.activity, beside the bits of enum activity. */
#define ACTIVITY_ASKED    0x100u
#define ACTIVITY_ANSWERED 0x200u

static void do_find_activity(struct post *p)
{
    struct order *o = CONTAINER(p, struct order, post);

    atomic_store(&o->worker->activity, ACTIVITY_ANSWERED | conns_activity(o->worker));
    mem_free(o);
}

unsigned proxy_activity(struct proxy *p)
{
    unsigned found = 0;

    for (size_t i = 0; i < p->shared.worker_count; i++) {
        struct worker *w = &p->shared.workers[i];
        unsigned last = atomic_exchange(&w->activity, ACTIVITY_ASKED);

        found |= last & ACTIVITY_ANSWERED ? last & ACTIVITY_ANY : ACTIVITY_ANY;
        if (last != ACTIVITY_ASKED)
            give(order_new(w, do_find_activity));
    }
    return found;
}

bool proxy_has_upstreams(const struct proxy *p)
{
    for (size_t i = 0; i < p->shared.worker_count; i++) {
        const struct live *l = &p->shared.workers[i].live;

        if (atomic_load_explicit(&l->upstreams, memory_order_relaxed) > 0 ||
            atomic_load_explicit(&l->carriers, memory_order_relaxed) > 0)
            return true;
    }
    return false;
}

static void do_nothing(struct post *p)
{
    mem_free(CONTAINER(p, struct order, post));
}

/* An idle worker would not turn: each call gives it a reason to do so until the next. */
bool proxy_is_alive(struct proxy *p)
{
    bool alive = crypto_is_alive();

    for (size_t i = 0; i < p->shared.worker_count; i++) {
        uint64_t turns = loop_turns(p->shared.workers[i].loop);

        if (turns == p->shared.workers[i].turns_seen)
            alive = false;
        p->shared.workers[i].turns_seen = turns;
        give(order_new(&p->shared.workers[i], do_nothing));
    }
    return alive;
}

/* As loops count it. */
