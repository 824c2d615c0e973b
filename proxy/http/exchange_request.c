/* The request on its way to the endpoint: its head, as policies see it and as it is forwarded, and
 * its body, which is kept for retries.
 */
#include <inttypes.h>
#include <string.h>

#include "mesh/base/text.h"
#include "proxy/auth/authenticate.h"
#include "proxy/http/edge_headers.h"
#include "proxy/http/edit.h"
#include "proxy/http/envoy_headers.h"
#include "proxy/http/exchange_parts.h"
#include "proxy/http/login_headers.h"
#include "proxy/http/mirror.h"
#include "proxy/http/received_path.h"
#include "proxy/http/route.h"
#include "proxy/http/route_headers.h"
#include "proxy/http/trace.h"
#include "proxy/wire/budget.h"

/* ---- sanitizing ---- */

static void new_request_id(struct exchange *x, struct http_head *h)
{
    char text[TEXT_UUID_BYTES];
    const uint64_t random[2] = {worker_random(x->worker), worker_random(x->worker)};

    text_uuid(random, text);
    http_set(h, STR("x-request-id"), (struct str){text, sizeof(text)});
}

/* The ID decides about sampling and names a request in logs, so gateways believe only members. */
static bool needs_request_id(const struct exchange *x, const struct http_head *h)
{
    const struct connection_info *c = &x->client->info;
    struct str value;

    if (x->snap->root->headers.no_request_id)
        return false;
    if (c->kind == LISTENER_GATEWAY && !c->is_mutual)
        return true;
    return !http_get(h, STR("x-request-id"), &value) || value.n == 0;
}

#define CLIENT_CERT      "x-forwarded-client-cert"
#define EXTERNAL_ADDRESS "x-envoy-external-address"

static enum client_cert_rule rule_of_client_cert(const struct exchange *x)
{
    switch (x->client->info.kind) {
    case LISTENER_GATEWAY:
        return x->info.listener->client_cert;
    case LISTENER_INBOUND:
        return x->snap->root->headers.client_cert;
    case LISTENER_OUTBOUND:
        break;
    }
    return CLIENT_CERT_DROP; /* what an application writes about its callers proves nothing */
}

/* Is the client's own header trusted? An inbound listener trusts mesh peers whose proxy has
 * sanitized it. A gateway trusts clients with a certificate. */
static bool keeps_client_cert(const struct exchange *x, enum client_cert_rule rule)
{
    const struct connection_info *c = &x->client->info;

    switch (rule) {
    case CLIENT_CERT_KEEP:
        return true;
    case CLIENT_CERT_FORWARD:
    case CLIENT_CERT_APPEND:
        return c->kind == LISTENER_GATEWAY ? c->xfcc.n > 0 : c->is_mutual && !x->client->is_relayed;
    case CLIENT_CERT_SET:
    case CLIENT_CERT_DROP:
        break;
    }
    return false;
}

/* Rebuild the header. The element for the TLS peer comes last. */
static void set_client_cert(struct exchange *x, struct http_head *h)
{
    enum client_cert_rule rule = rule_of_client_cert(x);
    struct str value = x->client->info.xfcc, before = STR_NONE;

    if (keeps_client_cert(x, rule))
        before = http_list(h, STR(CLIENT_CERT), false, &x->arena);
    if (rule != CLIENT_CERT_SET && rule != CLIENT_CERT_APPEND)
        value = STR_NONE;
    http_remove_alike(h, STR(CLIENT_CERT));
    if (before.n > 0)
        value = value.n > 0 ? arena_printf(&x->arena, "%.*s,%.*s", STR_ARG(before), STR_ARG(value))
                            : before;
    if (value.n > 0)
        http_add(h, STR(CLIENT_CERT), value);
}

/* The scheme in x-forwarded-proto, if it is valid. */
static bool get_scheme(const struct http_head *h, struct str *scheme)
{
    return http_get(h, STR("x-forwarded-proto"), scheme) &&
           (str_eq(*scheme, STR("http")) || str_eq(*scheme, STR("https")));
}

/* Take the client's address from x-forwarded-for, which a trusted proxy has written. `is_first`:
 * the request enters the mesh here. */
static void set_remote(struct exchange *x, const struct http_head *h, bool is_first)
{
    const struct listener *l = x->info.listener;
    struct str list;

    if (http_count(h, STR("x-forwarded-for")) == 0)
        return;
    list = http_list(h, STR("x-forwarded-for"), false, &x->arena);
    x->info.remote = is_first ? edge_forwarded_client(l, list, l->trusted_hops)
                              : edge_client_of_service(l, list);
}

static bool names_client(const struct http_head *h)
{
    for (size_t i = 0; i < h->count; i++) {
        const struct str name = h->fields[i].name;

        if (str_eq(name, STR("x-forwarded-for")) ||
            (name.n == strlen(EXTERNAL_ADDRESS) &&
             http_names_are_alike(name, STR(EXTERNAL_ADDRESS))))
            return true;
    }
    return false;
}

/* May the caller of a service name another client? A gateway may, if it has read the request, and
 * so may a member that is listed as a proxy. */
static bool may_name_client(const struct exchange *x)
{
    const struct connection_info *c = &x->client->info;
    const struct snapshot *s = x->snap->root;

    if (c->is_from_gateway)
        return true;
    if (!c->is_mutual)
        return false;
    return str_eq(s->gateway_identities, STR(EVERY_MEMBER)) ||
           edge_lists_proxy(x->info.listener, &c->remote) ||
           (!x->client->is_relayed && !c->is_from_host && edge_is_gateway(s, c->peer_uri));
}

static void append_forwarded_for(struct exchange *x, struct http_head *h, const char *ip)
{
    const struct str before = http_list(h, STR("x-forwarded-for"), false, &x->arena);

    http_set(h, STR("x-forwarded-for"),
             before.n > 0 ? arena_printf(&x->arena, "%.*s,%s", STR_ARG(before), ip) : str_from(ip));
}

/* Decide whether the caller is believed about its client. The programs on a gateway's host can call
 * with its identity, so their own address is added. */
static void judge_named_client(struct exchange *x, struct http_head *h)
{
    const struct connection_info *c = &x->client->info;
    const struct snapshot *s = x->snap->root;
    char ip[ADDR_TEXT_MAX];

    if (c->kind == LISTENER_INBOUND && may_name_client(x)) {
        set_remote(x, h, false);
    } else if (c->kind == LISTENER_INBOUND) {
        if (edge_lists_proxy(x->info.listener, &c->remote)) /* as at a gateway */
            set_remote(x, h, true);
        http_remove_alike(h, STR(EXTERNAL_ADDRESS));
    } else if (edge_is_gateway(s, snapshot_caller_identity(s, x->info.listener))) {
        http_remove_alike(h, STR(EXTERNAL_ADDRESS));
        append_forwarded_for(x, h, addr_format_ip(connection_source(c), ip));
    }
}

/* A gateway replaces the client's x-forwarded-proto unless trusted proxies are in front of it, and
 * appends the peer's address to x-forwarded-for. x-envoy-external-address is the client's address
 * as policies see it. */
static void set_forwarded(struct exchange *x, struct http_head *h)
{
    const struct connection_info *c = &x->client->info;
    bool at_edge = c->kind == LISTENER_GATEWAY;
    bool is_believed = !at_edge || edge_trusts_peer(x->info.listener, &c->remote);
    bool is_https = c->is_tls && (at_edge || x->info.listener->tls);
    char ip[ADDR_TEXT_MAX], port[STR_UINT_MAX];
    struct str value;

    if (at_edge && is_believed)
        set_remote(x, h, true);
    else if (!at_edge && names_client(h))
        judge_named_client(x, h);
    if (!is_believed || !get_scheme(h, &value)) {
        if (c->has_tls_to_balancer && !x->info.listener->takes_any_balancer) {
            is_https = true;
            h->scheme = STR("https");
        }
        http_set(h, STR("x-forwarded-proto"), is_https ? STR("https") : STR("http"));
    } else if (at_edge || h->version < 20) { /* HTTP/1 has no other field for the original scheme */
        is_https = str_eq(value, STR("https"));
        h->scheme = value;
    }
    if (x->snap->root->headers.forwarded_port && c->original.port &&
        (!is_believed || !http_get(h, STR("x-forwarded-port"), &value)))
        http_set(h, STR("x-forwarded-port"), str_of_uint(c->original.port, port));
    if (!at_edge)
        return;
    append_forwarded_for(x, h, addr_format_ip(&c->remote, ip));
    if (x->info.remote.family)
        addr_format_ip(&x->info.remote, ip);
    if (is_believed)
        edge_correct_addresses(h, str_from(ip));
    edge_add_forwarded(h, str_from(ip), is_https);
    http_remove_alike(h, STR(EXTERNAL_ADDRESS));
    http_add(h, STR(EXTERNAL_ADDRESS), str_from(ip));
}

/* CGI and similar interfaces read "x_user" as "x-user", which rules and proxies may have set. gRPC
 * metadata may contain underscores, but any client can label its request gRPC, so exchange_prepare
 * keeps them only towards HTTP/2 endpoints. */
static bool refuses_underscores(const struct exchange *x)
{
    return x->client->info.kind == LISTENER_GATEWAY && !x->info.listener->takes_underscores;
}

/* Remove the fields that only proxies may send to this listener, from a head or from trailers. */
static void drop_fields_of_proxies(struct exchange *x, struct http_head *h)
{
    x->is_sent_once |= envoy_headers_drop(x->client->info.kind, h);
    if (x->client->info.kind == LISTENER_GATEWAY)
        edge_drop_headers(x->info.listener, &x->client->info.remote, x->info.is_grpc, h);
}

/* Likewise for those in which a token's claims or an authorizer name the client. Returns the login
 * headers that the request has lost so far. */
static const struct http_head *drop_fields_of_rules(const struct exchange *x, struct http_head *h)
{
    const struct listener *l = x->info.listener;

    authentication_drop_outputs(l->tokens, l->token_count, h);
    return login_take_headers(l, h, x->info.withheld);
}

void exchange_sanitize_head(struct exchange *x)
{
    struct http_head *h = &x->down->in_head;

    if (!x->received)
        drop_fields_of_proxies(x, h);
    /* A request that has waited comes here again, possibly with other rules. */
    x->info.withheld = drop_fields_of_rules(x, h);
    if (x->received)
        return;
    x->received = true;
    if (needs_request_id(x, h))
        new_request_id(x, h);
    set_forwarded(x, h);
    set_client_cert(x, h);
    trace_begin(x);
}

/* ---- as it is sent on ---- */

/* The timeout of the next attempt, given that of the whole request (0: none). */
static int64_t try_timeout(const struct exchange *x, int64_t timeout_ms)
{
    int64_t most = x->retry->per_try_timeout_ms;

    return most > 0 && (timeout_ms == 0 || most < timeout_ms) ? most : timeout_ms;
}

/* Send the remaining deadline of a gRPC call, within the route's timeout, with each attempt. */
static void forward_deadline(struct exchange *x)
{
    int64_t left = x->timeout_ms;

    if (left > 0)
        left = MAX(left - (exchange_now(x) - x->info.started_ms), 1);
    left = try_timeout(x, left);
    if (left > 0)
        grpc_set_deadline(&x->request, left);
}

static void set_timeout(struct exchange *x)
{
    const struct route *r = x->route;
    int64_t timeout;

    x->timeout_ms = x->info.is_grpc ? grpc_deadline_ms(&x->request, r->timeout_ms) : r->timeout_ms;
    envoy_headers_take_timeouts(x);
    timeout = try_timeout(x, x->timeout_ms);
    if (x->info.is_grpc)
        forward_deadline(x);
    http_remove(&x->request, STR("x-envoy-expected-rq-timeout-ms"));
    if (timeout > 0 && !x->snap->root->headers.no_envoy)
        http_add(&x->request, STR("x-envoy-expected-rq-timeout-ms"),
                 arena_printf(&x->arena, "%" PRId64, timeout));
}

static const char *deadline_text(const struct exchange *x)
{
    struct str value = STR_NONE;

    return http_get(&x->request, STR("grpc-timeout"), &value) ? value.p : NULL;
}

enum outcome exchange_prepare(struct exchange *x)
{
    const char *ours;
    enum outcome why;

    http_head_share(&x->request, &x->down->in_head, &x->arena); /* `down` is released last */
    x->info.request = &x->request;
    x->request.keeps_form =
        x->info.listener->protocol == APP_SNIFF && x->client->info.kind != LISTENER_GATEWAY;
    if (!x->info.is_grpc)                        /* where it is metadata */
        http_remove(&x->request, STR("expect")); /* answered here */
    if (!exchange_is_tunnel(x))
        x->request.upgrade = STR_NONE;
    if (x->info.is_grpc && refuses_underscores(x) &&
        exchange_protocol(x, x->info.cluster) != UPSTREAM_HTTP2)
        edge_drop_underscores(&x->request);
    if (x->filters.extensions)
        edge_drop_other_spellings(&x->request); /* of headers that an extension may have set */
    if (x->received_path.n > 0)
        x->request.path = received_path_choose(&x->info, x->route, x->received_path);
    set_timeout(x);
    ours = deadline_text(x);
    why = edit_request(&x->info, x->route, x->target, &x->request);
    x->tells_deadline = x->info.is_grpc && ours == deadline_text(x); /* unless a rule set it */
    envoy_headers_take_retries(x);
    x->is_sent_once |= x->retry->is_off && x->retry->attempts == 0;
    return why;
}

enum upstream_protocol exchange_protocol(const struct exchange *x, const struct cluster *c)
{
    switch (c->http) {
    case CLUSTER_HTTP2:
        return UPSTREAM_HTTP2;
    case CLUSTER_HTTP_SAME:
        /* A browser's version says what the gateway offers, and nothing about the application. */
        if (c->is_http1_at_gateways && x->client->info.kind == LISTENER_GATEWAY && !x->info.is_grpc)
            return UPSTREAM_HTTP1;
        return x->down->in_head.version == 20 ? UPSTREAM_HTTP2 : UPSTREAM_HTTP1;
    case CLUSTER_HTTP1:
        break;
    }
    /* A TCP port does not declare a version, and gRPC needs HTTP/2. */
    return c->protocol == APP_TCP && x->info.is_grpc && x->down->in_head.version == 20
               ? UPSTREAM_HTTP2
               : UPSTREAM_HTTP1;
}

/* ---- sending ---- */

bool exchange_request_complete(const struct exchange *x)
{
    return x->down->in_ended && x->down->in.n == 0;
}

/* The called agent repeats only requests of which nothing was sent. */
static size_t replay_bytes_max(const struct exchange *x)
{
    return x->client->info.kind != LISTENER_INBOUND && budget_is_ample() ? LIMIT_REPLAY_BYTES
                                                                         : LIMIT_REPLAY_LEAST_BYTES;
}

static void keep_for_replay(struct exchange *x, size_t n)
{
    if (x->replay_off)
        return;
    if (x->replay.n + n > replay_bytes_max(x)) {
        x->replay_off = true;
        bytes_done(&x->replay);
        return;
    }
    bytes_share(&x->replay, &x->down->in, 0, n);
}

bool exchange_hold_request(struct exchange *x, size_t max)
{
    struct bytes some;

    if (exchange_is_tunnel(x)) /* a tunnel has no body before the response */
        return true;
    if (x->filters.extensions)
        return x->worker->proxy->extensions->hold(&x->filters, max);
    if (x->replay.n < max && x->down->in.n > 0) {
        bytes_init(&some);
        bytes_move(&some, &x->down->in, max - x->replay.n);
        if (x->info.is_grpc)
            grpc_frames_feed(&x->up_messages, &some);
        bytes_move(&x->replay, &some, some.n);
        stream_consumed(x->down);
    }
    return x->replay.n >= max || exchange_request_complete(x);
}

/* Some servers merge trailers into the header fields. */
static void drop_forged_trailers(struct exchange *x)
{
    const struct listener *l = x->info.listener;
    struct stream *s = x->down;
    struct http_head kept;
    const bool is_at_edge = l->kind == LISTENER_GATEWAY;

    if (s->in_trailer_count == 0)
        return;
    http_head_init(&kept, &x->arena, false);
    for (size_t i = 0; i < s->in_trailer_count; i++) {
        if (!is_at_edge || !edge_is_forwarding_header(s->in_trailers[i].name))
            http_add(&kept, s->in_trailers[i].name, s->in_trailers[i].value);
    }
    drop_fields_of_proxies(x, &kept);
    (void)drop_fields_of_rules(x, &kept); /* no authorizer sees trailers */
    http_remove_alike(&kept, STR(CLIENT_CERT));
    http_remove_alike(&kept, STR(EXTERNAL_ADDRESS));
    s->in_trailers = kept.fields;
    s->in_trailer_count = kept.count;
}

static void end_request(struct exchange *x, struct stream *up)
{
    struct bytes none;

    bytes_init(&none);
    drop_forged_trailers(x);
    mirrors_finish(x);
    if (x->down->in_trailer_count > 0)
        stream_send_trailers(up, x->down->in_trailers, x->down->in_trailer_count);
    else
        stream_send_data(up, &none, true);
}

void exchange_pump_request(struct exchange *x)
{
    struct stream *up = x->attempt->stream;
    /* The client may close now, which ends the exchange. */
    bool is_last_turn = x->down->in_ended && x->down->out_ended && !exchange_is_tunnel(x);

    while (x->down->in.n > 0 && up->reset == STREAM_RESET_NONE) {
        size_t n = is_last_turn ? x->down->in.n : MIN(x->down->in.n, stream_room(up));
        struct bytes some;

        if (exchange_body_is_over_limit(x)) {
            x->filters.revoked = OUTCOME_BODY_OVER_LIMIT;
            task_wake(&x->task, EXCHANGE_NOTE_GO);
            return;
        }
        if (n == 0)
            return;
        bytes_init(&some);
        keep_for_replay(x, n);
        mirrors_feed(x, n);
        bytes_move(&some, &x->down->in, n);
        if (x->info.is_grpc)
            grpc_frames_feed(&x->up_messages, &some);
        stream_send_data(up, &some, false);
        bytes_done(&some);
        stream_consumed(x->down);
    }
    exchange_watch_messages(x);
    if (exchange_request_complete(x) && !up->out_ended && up->reset == STREAM_RESET_NONE)
        end_request(x, up);
}

/* An application could read a host into an authority that names none. So it gets that only in gRPC
 * over HTTP/2, and only if no rule has judged or replaced the address that stood for it. */
static bool passes_opaque_authority(const struct exchange *x)
{
    return x->request.opaque_authority.n > 0 && x->client->info.kind != LISTENER_GATEWAY &&
           x->info.listener->filters.count == 0 &&
           x->request.authority.p == x->down->in_head.authority.p &&
           x->attempt->wait.target.protocol == UPSTREAM_HTTP2 &&
           !route_depends_on_opaque_authority(x->snap->root, x->info.listener, &x->down->in_head);
}

static void send_head(const struct exchange *x, bool end)
{
    struct http_head h;

    if (!passes_opaque_authority(x)) {
        stream_send_head(x->attempt->stream, &x->request, end);
        return;
    }
    h = x->request;
    h.authority = h.opaque_authority;
    stream_send_head(x->attempt->stream, &h, end);
}

void exchange_send_request(struct exchange *x)
{
    struct attempt *a = x->attempt;
    char tries[STR_UINT_MAX];
    bool body = x->replay.n > 0 || !exchange_request_complete(x) || x->down->in_trailer_count > 0;

    /* the application gets the attempt count of the caller's proxy, as in Istio */
    if (x->client->info.kind != LISTENER_INBOUND && !x->snap->root->headers.no_attempt_count &&
        !route_edits_request(x->route, x->target, STR("x-envoy-attempt-count")))
        http_set(&x->request, STR("x-envoy-attempt-count"), str_of_uint(x->info.tries, tries));
    if (x->is_sent_once && x->client->info.kind != LISTENER_INBOUND && x->info.upstream_uri.n > 0)
        envoy_headers_forbid_retries(&x->request);
    if (x->tells_deadline && x->info.tries > 1)
        forward_deadline(x);
    send_head(x, !body);
    a->head_sent = true;
    x->info.sent_ms = exchange_now(x);
    x->info.answered_ms = 0;
    if (x->replay.n > 0) {
        struct bytes again;

        bytes_init(&again);
        bytes_share(&again, &x->replay, 0, x->replay.n);
        stream_send_data(a->stream, &again, false);
        bytes_done(&again);
    }
    if (body)
        exchange_pump_request(x);
    else
        mirrors_finish(x);
}
