#include "proxy/http/attempt.h"

#include "proxy/http/connection_login.h"
#include "proxy/http/exchange_parts.h"
#include "proxy/http/pinned.h"
#include "proxy/http/route.h"
#include "proxy/upstream/balance/session.h"
#include "proxy/upstream/balance_hash.h"
#include "proxy/wire/path.h"
#include "proxy/wire/silence.h"
#include "proxy/worker/names.h"

/* The hash is computed once, so that all attempts of a request use the same key. */
static const uint64_t *key_hash(struct exchange *x)
{
    if (!x->hash_asked) {
        x->hash_asked = true;
        x->has_hash = balance_hash_request(
            x->info.cluster, &x->request,
            x->info.remote.family ? &x->info.remote : connection_source(&x->client->info),
            &x->client->info.original, &x->hash, &x->new_key);
    }
    return x->has_hash ? &x->hash : NULL;
}

static bool avoids_previous(const struct exchange *x)
{
    bool unless_hashed =
        x->retry->avoid_previous == AVOID_UNLESS_HASHED && x->info.cluster->balance != BALANCE_HASH;

    return unless_hashed || x->retry->avoid_previous == AVOID_ALWAYS;
}

/* The address for clusters without endpoints, or NULL. */
static const struct addr *destination(const struct exchange *x, struct addr *named)
{
    const struct cluster *c = x->info.cluster;
    char room[NAMES_HOST_MAX];

    if (!c->named_port)
        return client_destination(x->client);
    return names_pick(x->worker, names_host(http_host_name(x->down->in_head.authority), room),
                      c->named_port, named)
               ? named
               : NULL;
}

/* Pick the endpoint that the request names. A retry stays there, unless it cannot be reached or
 * the rule asks for another. */
static bool pick_session(struct exchange *x, struct picked *out)
{
    uint64_t id;

    if (x->leaves_session || (x->retries > 0 && x->retry->avoid_previous == AVOID_ALWAYS))
        return false;
    return session_of_request(x->info.cluster, &x->down->in_head, &id) &&
           client_pick_session(x->client, x->info.cluster, id, out);
}

/* Pick the endpoint at which the client has logged in. A key that the request has brought decides
 * by itself, since the connection of a proxy carries the requests of many users. */
static bool pick_login(struct exchange *x, struct picked *out)
{
    const struct cluster *c = x->info.cluster;
    const struct connection_login *l = connection_login_find(x->client, c->name);

    if (!l || c->kind != CLUSTER_ENDPOINTS || x->tried.count > 0)
        return false;
    if (connection_login_continues(l, x))
        return client_pick_again(x->client, c, &l->endpoint, out);
    return connection_login_binds(l, x) && (!key_hash(x) || x->new_key.n > 0) &&
           client_pick_session(x->client, c, session_id(&l->endpoint), out);
}

static enum outcome pick(struct exchange *x, struct picked *out)
{
    struct addr named;

    if (x->info.cluster->session.is_on && pick_session(x, out))
        return OUTCOME_NONE;
    if (x->client->logins && pick_login(x, out))
        return OUTCOME_NONE;
    x->tried.was_refused = x->leaves_session;
    x->tried.may_repeat = !x->tried.was_refused && !avoids_previous(x);
    x->tried.goes_remote = x->retry->goes_remote;
    return client_pick(x->client, x->info.cluster, destination(x, &named), &x->tried, key_hash(x),
                       out);
}

static dial_move_fn move;

/* Applications believe x-forwarded-for only from the address of a proxy, often only 127.0.0.1. */
static bool calls_as_its_host(const struct exchange *x)
{
    return x->client->info.is_from_gateway || x->info.listener->kind == LISTENER_GATEWAY;
}

static bool is_for_proxy(const struct exchange *x)
{
    return x->request.target != HTTP_TARGET_PATH && x->route->document.n == 0 &&
           route_may_be_for_proxy(x->info.listener, &x->request);
}

/* Envoy and an agent of release 0.8.0 would share the connection of a login, and Envoy would cut a
 * URL down to its path. They get TCP instead, unless a document has asked for HTTP. */
static bool falls_back_to_tcp(const struct exchange *x)
{
    return x->info.listener->kind == LISTENER_OUTBOUND && x->info.listener->protocol == APP_SNIFF &&
           x->info.cluster->protocol == APP_SNIFF && x->route->document.n == 0;
}

/* Does no document name the host that the server gets? The client has then chosen it, and it must
 * not decide which certificate is accepted. */
static bool is_host_arbitrary(const struct exchange *x)
{
    const struct route_table *table = x->info.listener->http;
    const struct origination *o = x->info.cluster->origination;
    const struct str host = x->request.authority;

    return table && o->names.n == 0 && !o->skip_verify &&
           str_eq(host, x->down->in_head.authority) &&
           route_table_find(table, host) == route_table_find(table, STR("*")) &&
           !match_host(x->info.cluster->service_fqdn, http_host_name(host));
}

/* Ask for a connection to a->to. The state CONNECT checks the result. */
static void dial(struct attempt *a, bool fresh)
{
    struct exchange *x = a->exchange;
    const struct listener *l = x->info.listener;
    struct upstream_target target = {.cluster = x->info.cluster,
                                     .endpoint = a->to.endpoint,
                                     .addr = a->to.addr,
                                     .identity = snapshot_caller_identity(x->snap->root, l),
                                     .source = x->client->info.remote,
                                     .destination = x->client->info.original,
                                     .container = x->client->info.container,
                                     .has_bound_source = x->client->info.has_bound_source,
                                     .is_from_host = x->client->info.is_from_host,
                                     .is_from_gateway = calls_as_its_host(x),
                                     .authority = x->request.authority,
                                     .protocol = exchange_protocol(x, x->info.cluster),
                                     .cannot_repeat = !attempt_is_safe(a),
                                     .fresh = fresh};

    if (connection_login_note_request(x, &target.addr)) {
        target.client_id = x->client->info.id;
        target.continues_login =
            connection_login_continues(connection_login_find(x->client, target.cluster->name), x);
    }
    if (is_for_proxy(x))
        target.authority = upstream_service_host(target.cluster, target.authority);
    else if (target.cluster->origination && is_host_arbitrary(x))
        target.authority = target.cluster->service_fqdn;
    if (target.client_id || is_for_proxy(x))
        target.may_be_tcp = target.protocol == UPSTREAM_HTTP1 && falls_back_to_tcp(x);
    pick_observe(&a->to, &a->observed);
    x->info.endpoint = a->to.endpoint;
    x->info.upstream_host = a->to.addr;
    x->info.tries++;
    balance_tried_add(&x->tried, &a->to.addr);
    (void)upstream_ask(a->worker, &a->wait, &x->task, EXCHANGE_NOTE_UPSTREAM, &target);
    dial_watch_start(&a->watch, &a->to, &a->wait, move);
}

/* If nothing has been sent, this is no retry: the attempt goes on at another endpoint. Otherwise
 * the exchange decides whether the request may be repeated. */
static void move(struct dial_watch *d)
{
    struct attempt *a = CONTAINER(d, struct attempt, watch);
    struct picked next;

    task_wake(&a->exchange->task, EXCHANGE_NOTE_UPSTREAM);
    a->is_silent = a->stream != NULL;
    a->exchange->leaves_session |= !a->is_silent;
    if (a->is_silent || pick(a->exchange, &next) != OUTCOME_NONE)
        return;
    exchange_count_try(a->exchange, OUTCOME_CONNECT_TIMEOUT, NULL);
    atomic_fetch_add_explicit(&a->to.block->connect_failures, 1, memory_order_relaxed);
    upstream_cancel(&a->wait);
    adaptive_end(&a->observed, ADAPTIVE_UNKNOWN, loop_now_ms(a->worker->loop));
    pick_end(&a->to);
    a->to = next;
    dial(a, false);
}

enum outcome attempt_open(struct exchange *x, bool fresh)
{
    struct attempt *a = &x->own_attempt;
    enum outcome why;

    *a = (struct attempt){
        .exchange = x, .worker = x->worker, .started_ms = loop_now_ms(x->worker->loop)};
    why = pick(x, &a->to);
    if (why != OUTCOME_NONE)
        return x->info.cluster->kind == CLUSTER_NOWHERE ? OUTCOME_UNKNOWN_HOST : why;
    x->info.upstream_local = (struct addr){0};
    x->info.upstream_uri = STR_NONE;
    x->info.upstream_tls_version = x->info.upstream_tls_cipher = NULL;
    x->info.upstream_cert = STR_NONE;
    x->info.upstream_labels_text = STR_NONE;
    x->info.upstream_labels = (struct peer_labels){0};
    x->info.failure[0] = 0;
    x->attempt = a;
    stat_add(&a->worker->live.attempts, 1);
    timer_init(&a->timer, &x->task, EXCHANGE_NOTE_TRY_TIMER);
    dial(a, fresh);
    return OUTCOME_NONE;
}

enum outcome attempt_connect(struct attempt *a)
{
    struct exchange *x = a->exchange;
    struct upstream *u = a->wait.up;
    const struct pinned_times times = {u->began_ms, u->ready_ms};
    enum outcome why;

    a->reused = a->wait.reused;
    x->info.upstream_local = u->local;
    x->info.upstream_uri = arena_str(&x->arena, u->peer_uri);
    x->info.upstream_tls_version = u->tls_version;
    x->info.upstream_tls_cipher = u->tls_cipher;
    if (u->peer_cert.n > 0)
        x->info.upstream_cert = arena_str(&x->arena, u->peer_cert);
    if (u->peer_labels.n > 0) {
        x->info.upstream_labels_text = arena_str(&x->arena, u->peer_labels);
        if (!peer_labels_parse(x->info.upstream_labels_text, &x->info.upstream_labels))
            x->info.upstream_labels = (struct peer_labels){0}; /* ignore invalid labels */
    }
    why = upstream_open(&a->wait, &x->task, EXCHANGE_UP_SHIFT, &a->stream, &a->counted);
    dial_watch_connected(&a->watch, a->stream);
    x->info.upstream = a->stream;
    if (why == OUTCOME_NONE && a->reused)
        lost_flow_watch(a);
    if (why == OUTCOME_NONE && attempt_is_pinned(a) && !a->wait.target.client_id)
        pinned_note_request(a, times);
    return why;
}

bool attempt_is_pinned(const struct attempt *a)
{
    return a->to.endpoint && a->to.endpoint->is_gateway;
}

bool attempt_retire_connection(struct attempt *a)
{
    const struct stream_info *s = &a->exchange->info;

    return upstream_retire(a->worker, s->cluster, a->stream, &s->upstream_local);
}

static void count_end(const struct attempt *a, enum outcome why)
{
    bool connecting = why == OUTCOME_CONNECT_FAILED || why == OUTCOME_CONNECT_TIMEOUT ||
                      why == OUTCOME_UPSTREAM_TLS;
    bool bad_answer = why == OUTCOME_ANSWERED && a->exchange->info.status >= 500;

    a->exchange->leaves_session |= connecting;
    if (connecting)
        atomic_fetch_add_explicit(&a->to.block->connect_failures, 1, memory_order_relaxed);
    if (bad_answer || (outcome_is_error(why) && why != OUTCOME_NONE))
        atomic_fetch_add_explicit(&a->to.block->errors, 1, memory_order_relaxed);
}

/* ---- the verdict on the endpoint ---- */

/* The status in HTTP's terms. gRPC has its own in the trailers, or in the head if that is all. */
static unsigned answered_status(const struct attempt *a)
{
    const struct stream *s = a->stream;
    int grpc = -1;

    if (a->exchange->info.is_grpc)
        grpc = s->in_trailer_count > 0 ? grpc_status(s->in_trailers, s->in_trailer_count)
                                       : grpc_status(s->in_head.fields, s->in_head.count);
    return grpc < 0 ? s->in_head.status : grpc_http_status(grpc);
}

/* A call that a deploy holds says nothing about the endpoint, however late it is. */
static bool may_be_held(const struct attempt *a)
{
    return a->to.endpoint && a->to.endpoint->is_deploying;
}

/* Each attempt has at most one verdict: OUTLIER_LOCAL, or OUTLIER_ANSWER with a status. */
static void judge(struct attempt *a, enum outlier_result result, unsigned status)
{
    const struct cluster *c = a->exchange->info.cluster;
    int64_t now_ms = loop_now_ms(a->worker->loop);
    struct cluster_view *v;

    a->is_judged = true;
    if (may_be_held(a))
        return;
    adaptive_end(&a->observed,
                 result == OUTLIER_ANSWER ? adaptive_result_of(status) : ADAPTIVE_FAILED, now_ms);
    if (!c->outlier.is_on || !a->exchange->info.endpoint)
        return;
    v = worker_view(a->worker, c);
    if (result == OUTLIER_ANSWER)
        outlier_report(v, c, a->to.block, OUTLIER_CONNECTED, 0, now_ms);
    outlier_report(v, c, a->to.block, result, status, now_ms);
}

/* Forget the endpoint's failed connects. An application that has returned is reached on the kept
 * connection to its agent, so no new connect shows that. A 5xx may be that agent's own. */
static void note_reached(const struct attempt *a)
{
    const struct endpoint_block *b = a->to.block;

    if (b && RELAXED_GET(b->health.failed_connects) > 0 && a->stream->in_head.status < 500 &&
        !endpoint_reported(b, CAUSE_REFUSING, a->started_ms))
        endpoint_connect_worked(worker_view(a->worker, a->exchange->info.cluster), &a->to.addr);
}

void attempt_answered(struct attempt *a)
{
    const struct stream *s = a->stream;

    note_reached(a);
    if (a->wait.target.client_id)
        connection_login_note_response(a->exchange, s->in_head.status);
    if (attempt_is_pinned(a))
        pinned_note_response(a, answered_status(a));
    a->is_answered = a->observed.has_head = true;
    if (s->in_ended || s->in_head.status >= 300 || s->in_head.framing == HTTP_BODY_TUNNEL)
        judge(a, OUTLIER_ANSWER, answered_status(a));
}

/* Is the endpoint to blame for a timeout? Not if the client is slow to read or to send. */
static bool is_awaited(const struct attempt *a)
{
    const struct stream *s = a->stream;

    return !a->is_answered || (!s->in_ended && s->in.n == 0 && s->out_ended);
}

/* A client that left and a local limit do not count against the endpoint. */
static void judge_end(struct attempt *a, enum outcome why)
{
    static const bool broke[OUTCOMES] = {
        [OUTCOME_CONNECT_FAILED] = true,     [OUTCOME_CONNECT_TIMEOUT] = true,
        [OUTCOME_UPSTREAM_TLS] = true,       [OUTCOME_UPSTREAM_CLOSED] = true,
        [OUTCOME_UPSTREAM_REFUSED] = true,   [OUTCOME_UPSTREAM_RESET] = true,
        [OUTCOME_UPSTREAM_PROTOCOL] = true,  [OUTCOME_UPSTREAM_CUT] = true,
        [OUTCOME_UPSTREAM_CUT_RESET] = true, [OUTCOME_UPSTREAM_CUT_WRONG] = true,
    };
    bool late = why == OUTCOME_REQUEST_TIMEOUT || why == OUTCOME_TRY_TIMEOUT;

    if (a->is_judged)
        return;
    if (broke[why] || (late && is_awaited(a)))
        judge(a, OUTLIER_LOCAL, 0);
    else if (a->is_answered)
        judge(a, OUTLIER_ANSWER, answered_status(a));
}

/* The ends that the balancer judges differently from outlier detection. A failed connect costs
 * the caller nothing, and is left to endpoint_health.c. */
static void observe_end(struct attempt *a, enum outcome why)
{
    bool is_given_up =
        why == OUTCOME_CLIENT_GONE || why == OUTCOME_REQUEST_TIMEOUT || why == OUTCOME_TRY_TIMEOUT;
    int64_t now_ms = loop_now_ms(a->worker->loop);

    if (is_given_up && is_awaited(a) && !may_be_held(a))
        adaptive_end(&a->observed, ADAPTIVE_ABANDONED, now_ms);
    else if (!a->stream || why == OUTCOME_CONNECT_FAILED)
        adaptive_end(&a->observed, ADAPTIVE_UNKNOWN, now_ms);
}

bool attempt_is_safe(const struct attempt *a)
{
    struct str method = a->exchange->request.method;

    return http_is_idempotent(method) && !str_eq(method, STR("PUT")) &&
           !str_eq(method, STR("DELETE"));
}

bool attempt_has_own_connection(const struct attempt *a)
{
    return a->stream && a->stream->codec != &codec_dead &&
           a->wait.target.protocol == UPSTREAM_HTTP1 &&
           io_carrier(&a->stream->codec->io) == &a->stream->codec->io;
}

void attempt_withdraw(struct attempt *a)
{
    if (attempt_has_own_connection(a) && !a->stream->in_has_head &&
        path_read(&a->stream->codec->io).timeouts > 0)
        io_give_up(&a->stream->codec->io);
}

void attempt_close(struct attempt *a, enum outcome why)
{
    lost_flow_stop(a);
    dial_watch_stop(&a->watch);
    count_end(a, why);
    observe_end(a, why);
    judge_end(a, why);
    adaptive_end(&a->observed, ADAPTIVE_UNKNOWN, loop_now_ms(a->worker->loop));
    a->exchange->attempt = NULL;
    a->exchange->info.upstream = NULL;
    if (a->stream)
        stream_release(a->stream);
    else
        upstream_cancel(&a->wait);
    upstream_request_end(&a->counted);
    timer_stop(&a->timer);
    pick_keep(&a->exchange->served_by, &a->to); /* the access log still needs the endpoint */
    pick_end(&a->to);
    stat_sub(&a->worker->live.attempts, 1);
}
