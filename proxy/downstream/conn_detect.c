/* The states of a new connection until its caller, listener and protocol are known. */
#include "proxy/downstream/conn_parts.h"

#include <stdio.h>

#include "mesh/base/limits.h"
#include "mesh/base/uninitialized.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/refusals.h"
#include "proxy/downstream/origdst.h"
#include "proxy/downstream/relay.h"
#include "proxy/downstream/shares.h"
#include "proxy/http/admit.h"
#include "proxy/http/edge_headers.h"
#include "proxy/http/route.h"
#include "proxy/wire/proxy_header.h"
#include "proxy/wire/sniff.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/alpn.h"
#include "proxy/worker/draining.h"

#define EXTEND_SILENCE_MS   1000 /* minimum: modules prevent undoing a wrong guess */
#define CERTIFICATE_WAIT_MS 2000

/* ---- where to ---- */

/* A direct connection to a capture port is not relayed, because it would loop. */
static bool find_original(struct conn *c)
{
    bool taken;

    /* Such a socket accepts connections only at its own address. */
    if (c->client.socket == SOCKET_BOUND && !addr_is_any(&c->client.socket_at)) {
        c->client.info.original = c->client.socket_at;
        return true;
    }
    taken = origdst_get(c->io->watch.fd, &c->client.socket_at, c->client.socket == SOCKET_INBOUND,
                        &c->client.info.original);
    return taken ||
           (c->client.info.original.family != 0 &&
            (c->client.socket == SOCKET_BOUND || c->client.worker->proxy->trust_local_addr));
}

static bool knows_http(const struct conn *c)
{
    return c->client.info.kind == LISTENER_INBOUND || c->client.info.listener->http;
}

/* The next state for a stream that is plaintext, or whose TLS has been terminated. */
static enum conn_state by_protocol(const struct conn *c, enum conn_state undecided)
{
    if (c->client.info.listener->protocol == APP_HTTP && knows_http(c))
        return CONN_HTTP;
    if (c->client.info.listener->protocol == APP_TCP || !knows_http(c))
        return CONN_TUNNEL;
    return undecided;
}

/* conn_on_accept takes the current rules again. */
static void drop_rules(struct conn *c)
{
    snap_unref(c->snap);
    c->snap = NULL;
    c->client.info.listener = NULL;
}

static enum conn_state park(struct conn *c, struct str service)
{
    c->woken = false;
    drop_rules(c);
    worker_park(c->client.worker, &c->park, &c->task, N_WAKE, service);
    return CONN_PARK;
}

static enum conn_state queue(struct conn *c)
{
    drop_rules(c);
    return CONN_QUEUE;
}

static enum conn_state accept_again(struct conn *c)
{
    drop_rules(c);
    return CONN_ACCEPT;
}

/* A short wait lets a burst pass, and slows a client that reconnects at once. */
static enum conn_state wait_for_share(struct conn *c)
{
    if (c->has_queued || !shares_allow_waiting(c->client.worker)) {
        shares_report_refusal(c);
        return conn_refuse(c, OUTCOME_OVERLOAD);
    }
    c->has_queued = true;
    return queue(c);
}

enum conn_state conn_on_queue(struct conn *c)
{
    return c->timed_out ? CONN_ACCEPT : CONN_QUEUE;
}

/* A caller's agent relays unusual requests as TCP. They are read here if the rules need that. */
static enum conn_state by_callers_choice(struct conn *c)
{
    const struct listener *l = c->client.info.listener;

    c->was_waited_for = l->protocol == APP_SNIFF && conn_must_read_requests(c, l);
    return c->was_waited_for ? CONN_SNIFF : CONN_TUNNEL;
}

static enum conn_state start_tls(struct conn *c);
static enum conn_state by_alpn(struct conn *c);

/* Apply the limit per source address, which is that of the PROXY header if there is one. */
static bool enter_source(struct conn *c)
{
    c->is_admitted = c->is_admitted ||
                     admission_enter(&c->client.worker->proxy->admission, &c->client.info.remote);
    return c->is_admitted;
}

/* The caller's identity is ignored where mutual TLS is disabled. */
static void forget_peer(struct conn *c)
{
    c->client.info.is_mutual = false;
    str_free(c->client.info.sni);
    str_free(c->client.info.xfcc);
    str_free(c->client.info.cert);
    c->client.info.xfcc = c->client.info.cert = STR_NONE;
}

/* A program has bound its address if the kernel would have chosen another one. For virtual
 * addresses the kernel chooses loopback, so the usual call needs no lookup. */
static bool has_bound_source(const struct connection_info *i)
{
    struct addr usual;

    return i->kind == LISTENER_OUTBOUND && !i->listener->is_bound &&
           !addr_is_loopback(&i->remote) &&
           !(local_address_towards(connection_dialled(i), &usual) &&
             addr_same_ip(&usual, &i->remote)) &&
           local_address_exists(&i->remote);
}

/* A peer that has sent a PROXY header is probably a balancer; others are visitors or scanners. None
 * is waited for. host_problems.c reports an empty list. */
static enum conn_state refuse_unlisted(struct conn *c)
{
    uint8_t text[PROXY_HEADER_MAX];
    char peer[ADDR_TEXT_MAX];
    struct addr from, to;
    size_t n, used;

    if (!edge_lacks_balancers(c->client.info.listener) && c->first.n < sizeof(text) &&
        io_read(c->io, &c->first, sizeof(text) - c->first.n, &n) == IO_OK &&
        proxy_header_parse(text, bytes_copy_out(&c->first, 0, text, sizeof(text)), &used, &from,
                           &to) == PROXY_HEADER_WHOLE)
        problem_raise_on(STR("gateway"), PROBLEM_BALANCER_UNLISTED,
                         "the gateway refuses the PROXY protocol from %s; if that is your load "
                         "balancer, add it to defaultConfig.gatewayTopology.trustedProxies of the "
                         "MeshConfig",
                         addr_format_ip(&c->peer, peer));
    return conn_refuse(c, OUTCOME_NO_HEADER);
}

enum conn_state conn_on_accept(struct conn *c)
{
    const struct address_route *routed;
    struct snap *rules;

    if (c->client.info.original.family == 0 && !find_original(c))
        return conn_refuse(c, OUTCOME_LOOP);
    if (!c->client.worker->snap)
        return park(c, STR_NONE);
    /* It was accepted as inbound, so it takes no part in the placing of outbound ones. */
    if (!c->is_pair && !c->is_stream && client_take_container_call(&c->client))
        c->has_moved = true;
    client_find_owner(&c->client, c->io->watch.fd);
    client_resolve_alias(&c->client);
    rules = client_snap(&c->client);
    if (!rules && client_awaits_rules(&c->client))
        return park(c, STR(PEOPLE_KEY));
    if (!rules)
        return conn_refuse(c, OUTCOME_NO_OWNER);
    c->snap = snap_ref(rules);
    c->client.info.listener = client_listener(&c->client, c->snap->root);
    routed = conn_address_route(c);
    if (routed && routed->protocol == APP_TCP && conn_take_address_route(c, STR_NONE)) {
        routed = NULL;
        c->client.info.listener = client_listener(&c->client, c->snap->root);
    }
    if (!c->client.info.listener) {
        if (c->client.socket == SOCKET_INBOUND) /* or it would count as a call from this host */
            c->client.info.kind = LISTENER_INBOUND;
        return conn_refuse(c, OUTCOME_NO_LISTENER);
    }
    c->client.info.kind = c->client.info.listener->kind;
    c->client.info.has_bound_source = has_bound_source(&c->client.info);
    client_find_source(&c->client, c->snap->root);
    if (c->client.info.listener->takes_proxy_header && !c->has_header)
        return edge_takes_header_from(c->client.info.listener, &c->peer) ? CONN_HEADER
                                                                         : refuse_unlisted(c);
    if (c->client.info.kind == LISTENER_GATEWAY && !enter_source(c))
        return conn_refuse(c, OUTCOME_SOURCE_FULL);
    if (c->client.info.kind != LISTENER_GATEWAY && !shares_enter(c))
        return wait_for_share(c);
    if (c->client.info.listener->is_pending)
        return park(
            c, snapshot_awaited(c->snap->root, c->client.info.listener, &c->client.info.original));
    if (c->is_stream)
        return by_alpn(c);
    if (c->client.by_name) /* back from waiting for rules */
        return c->client.info.listener->tls ? start_tls(c) : CONN_TUNNEL;
    if (c->is_pair) {
        if (c->client.info.listener->mtls == MTLS_DISABLE)
            forget_peer(c);
        if (admit_lacks_tls(&c->client, c->client.info.listener))
            return conn_refuse(c, OUTCOME_STRICT_PLAINTEXT);
        if (c->pair_protocol == APP_HTTP)
            return CONN_HTTP;
        if (c->pair_protocol == APP_SNIFF || listener_reads_requests(c->client.info.listener))
            return by_protocol(c, CONN_SNIFF);
        return by_protocol(c, by_callers_choice(c));
    }
    if (c->client.info.kind == LISTENER_INBOUND && c->client.info.listener->tls)
        return start_tls(c);
    if (c->client.info.kind == LISTENER_INBOUND && c->client.info.listener->mtls != MTLS_DISABLE)
        return CONN_SNIFF;
    c->may_name_service = !routed && conn_may_name_service(c);
    if (c->client.info.listener->reads_sni || c->may_name_service || routed)
        return CONN_SNIFF;
    return by_protocol(c, CONN_SNIFF);
}

/* Read the client's address from the load balancer's PROXY header. */
enum conn_state conn_on_header(struct conn *c)
{
    uint8_t text[PROXY_HEADER_MAX];
    struct addr to;
    enum proxy_header_verdict v = PROXY_HEADER_MORE;
    size_t n, used = 0;

    drop_rules(c);
    while (v == PROXY_HEADER_MORE && c->first.n < sizeof(text)) {
        enum io_step step = io_read(c->io, &c->first, sizeof(text) - c->first.n, &n);

        if (step == IO_AGAIN)
            return c->timed_out ? conn_refuse(c, OUTCOME_NO_HEADER) : CONN_HEADER;
        if (step != IO_OK)
            return conn_end(c, OUTCOME_SNIFF_EOF);
        v = proxy_header_parse(text, bytes_copy_out(&c->first, 0, text, sizeof(text)), &used,
                               &c->client.info.remote, &to);
    }
    if (v != PROXY_HEADER_WHOLE)
        return conn_refuse(c, OUTCOME_NO_HEADER);
    bytes_drop(&c->first, used);
    c->has_header = true;
    c->client.info.balancer = c->peer;
    c->client.info.has_tls_to_balancer = proxy_header_has_tls(text, used);
    return CONN_ACCEPT;
}

enum conn_state conn_on_park(struct conn *c)
{
    if (c->woken)
        return CONN_ACCEPT;
    if (!c->timed_out)
        return CONN_PARK;
    worker_unpark(&c->park);
    return conn_refuse(c, c->client.worker->snap ? OUTCOME_PENDING_TIMEOUT : OUTCOME_NO_LISTENER);
}

/* ---- first bytes ---- */

/* False for a gateway server or Sidecar ingress that has its own certificate. */
static bool is_mesh_tls(const struct conn *c)
{
    return !c->client.info.listener->tls || c->client.info.listener->tls->client == TLS_CLIENT_MESH;
}

/* At most once a second in each worker, because any client can cause it. */
static void warn_of_no_certificate(const struct conn *c, struct str creds)
{
    static _Thread_local int64_t next_ms;
    int64_t now_ms = loop_now_ms(c->client.worker->loop);

    if (now_ms < next_ms)
        return;
    next_ms = now_ms + 1000;
    log_warn("refusing TLS at %.*s: there is no certificate %.*s yet",
             STR_ARG(c->client.info.listener->name), STR_ARG(creds));
}

/* A service is registered before it can get its certificate, so its first callers may be early. */
static bool awaits_certificate(const struct conn *c)
{
    return is_mesh_tls(c) &&
           loop_now_ms(c->client.worker->loop) - c->started_ms < CERTIFICATE_WAIT_MS;
}

static enum conn_state start_tls(struct conn *c)
{
    const struct tls_termination *end = c->client.info.listener->tls;
    struct str creds = is_mesh_tls(c) ? c->client.info.listener->identity : end->material.creds;
    struct worker_identity *id = worker_identity(c->client.worker, creds);
    struct tls_context *context =
        id ? worker_server_context(c->client.worker, id,
                                   is_mesh_tls(c) ? NULL : c->client.info.listener,
                                   c->client.info.sni)
           : NULL;
    struct err err;
    struct tls *tls;

    if (!overload_admits_connection(c->client.worker, true) || (!id && awaits_certificate(c)))
        return queue(c);
    tls = context ? tls_new(context, STR_NONE, STR_NONE, &err) : NULL;
    if (!tls) {
        if (!id)
            warn_of_no_certificate(c, creds);
        return conn_refuse(c, OUTCOME_HANDSHAKE_FAILED);
    }
    if (end) {
        tls_expect(tls, end->client_names);
        tls_expect_pins(tls, end->client_pins);
    }
    tls_tell(tls, c->client.info.kind == LISTENER_GATEWAY
                      ? c->snap->root->headers.gateway_cert_parts
                      : c->snap->root->headers.cert_parts);
    if (c->snap->root->telemetry.wants_client_cert)
        tls_show(tls);
    c->client.info.is_tls = true;
    io_start_tls(c->io, tls, &c->first);
    return CONN_HANDSHAKE;
}

/* An ACME challenge that is not ours may be that of a server behind a passthrough. */
static const struct listener *find_chain(const struct conn *c, const struct sniff_result *hello)
{
    const struct listener *l = NULL;

    if (sniff_has_alpn(hello, STR(ACME_ALPN)))
        l = snapshot_acme_chain(c->snap->root, &c->client.socket_at, c->client.info.sni);
    return l ? l : snapshot_chain(c->snap->root, &c->client.socket_at, c->client.info.sni);
}

/* After a reset the client could not tell a name that is not served from a broken network. */
static enum conn_state refuse_name(struct conn *c, enum outcome why)
{
    c->outcome = why;
    bytes_done(&c->first);
    if (io_write_str(c->io, STR(TLS_UNRECOGNIZED_NAME)) != IO_OK)
        return CONN_CLOSED;
    io_shutdown(c->io);
    return CONN_ALERT;
}

/* What the client still sends is read, up to a limit: closing with unread bytes would reset the
 * connection, and lose the alert. */
enum conn_state conn_on_alert(struct conn *c)
{
    enum io_step step = IO_OK;
    size_t n;

    while (step == IO_OK && c->first.n < LIMIT_SNIFF_BYTES) {
        size_t room = LIMIT_SNIFF_BYTES - c->first.n;

        step =
            c->io->tls ? io_read_raw(c->io, &c->first, room) : io_read(c->io, &c->first, room, &n);
    }
    if (c->timed_out || (c->io->tls && step == IO_EOF))
        return CONN_CLOSED;
    return step == IO_AGAIN || (step == IO_EOF && !io_is_shut(c->io)) ? CONN_ALERT : CONN_CLOSED;
}

/* Select a server of the port by SNI. NULL stands for a client without TLS, which no server
 * matches. */
static enum conn_state by_name(struct conn *c, const struct sniff_result *hello)
{
    const struct listener *l = hello ? find_chain(c, hello) : NULL;

    if (!hello)
        return conn_refuse(c, OUTCOME_NO_LISTENER);
    if (!l || (l->is_for_mesh && !sniff_is_mesh(hello)))
        return refuse_name(c, OUTCOME_NO_LISTENER);
    c->client.info.listener = l;
    c->client.by_name = true;
    if (l->is_pending)
        return park(c, l->service);
    return l->tls ? start_tls(c) : CONN_TUNNEL;
}

/* Does it go to an address without an entry, unchanged? */
static bool passes_unknown(const struct conn *c)
{
    const struct listener *l = c->client.info.listener;
    const struct tcp_route *r = NULL;
    const struct cluster *to;

    if (l->kind == LISTENER_OUTBOUND && l->protocol == APP_SNIFF &&
        (l->takes_unknown || addr_is_any(&l->at)))
        r = route_tcp(l, &c->client.info.original, STR_NONE);
    to = r ? snapshot_cluster(c->snap->root, r->clusters[0].cluster) : NULL;
    return to && to->kind == CLUSTER_ORIGINAL_DST && !to->origination;
}

static enum conn_state sniffed_plain(struct conn *c, enum sniff_verdict v)
{
    const struct connection_info *i = &c->client.info;
    struct str pending =
        v == SNIFF_TLS ? admit_awaited_service(c->snap->root, i->listener, i) : STR_NONE;

    if (pending.n)
        return park(c, pending);
    if (admit_lacks_tls(&c->client, i->listener))
        return conn_refuse(c, admit_plaintext_outcome(&c->client));
    if (v == SNIFF_TLS && c->client.info.kind == LISTENER_INBOUND && !c->client.info.is_tls)
        return CONN_TUNNEL; /* PERMISSIVE: TLS of others is the application's */
    if (v != SNIFF_HTTP1 && v != SNIFF_HTTP2_PREFACE)
        return by_protocol(c, CONN_TUNNEL);
    if (c->client.info.listener->protocol == APP_SNIFF) {
        struct addr service = conn_service(c);

        protocol_hints_note(&c->client.worker->proxy->protocol_hints, &service,
                            FIRST_SENDER_CLIENT);
    }
    return by_protocol(c, CONN_HTTP);
}

/* The wait for the rest of a first message that is no ClientHello; 0: the whole detection timeout.
 * That keeps a slow request from passing as bytes where rules for requests apply. The caller's
 * agent does not know whether any do. */
static int64_t brief_wait_ms(const struct conn *c)
{
    const struct listener *l = c->client.info.listener;

    if (l->kind != LISTENER_INBOUND && !c->may_name_service)
        return 0;
    if (l->protocol == APP_TCP)
        return LIMIT_SILENT_MS;
    if (l->policy_count || l->token_count || l->authorizer_count || l->extension_count ||
        l->limit_count)
        return 0;
    return LIMIT_SILENT_UNKNOWN_MS;
}

/* Once a client has sent something, wait until its protocol can be determined. */
static enum conn_state await_rest(struct conn *c, bool is_hello)
{
    int64_t limit_ms = c->snap->root->detection_ms, brief_ms = is_hello ? 0 : brief_wait_ms(c);

    c->is_wait_brief = brief_ms > 0 && (limit_ms == 0 || brief_ms < limit_ms);
    if (c->is_wait_brief)
        limit_ms = brief_ms;
    c->may_be_silent = false;
    timer_stop(&c->timer);
    if (limit_ms > 0)
        timer_in(&c->timer, limit_ms);
    return CONN_SNIFF;
}

static void note_sni(struct conn *c, struct str sni)
{
    str_free(c->client.info.sni);
    c->client.info.sni = sni.n > 0 ? str_copy(sni) : STR_NONE;
}

/* Is this the mesh's mutual TLS, or TLS for the application? Proxyless gRPC clients offer none of
 * the mesh's ALPN protocols. If the mesh has such clients, a port declared as HTTP/2 is assumed to
 * have no TLS of its own, unless the calling agent says so. */
static bool is_mesh_hello(const struct conn *c, const struct sniff_result *r)
{
    const struct listener *l = c->client.info.listener;

    return l->mtls == MTLS_STRICT || sniff_is_mesh(r) ||
           (l->is_http2 && c->snap->root->takes_direct_grpc && sniff_has_alpn(r, STR("h2")) &&
            !sniff_has_alpn(r, STR(ALPN_FOR_APPLICATION)));
}

static enum conn_state answer_mesh_hello(struct conn *c, const struct sniff_result *r)
{
    protocol_hints_note_caller(&c->client.worker->proxy->protocol_hints, &c->peer, CALLER_MESH);
    c->client.asks_refusal = sniff_has_alpn(r, STR(ALPN_REFUSE_WITHDRAWN));
    return client_is_refused(&c->client) ? refuse_name(c, OUTCOME_DRAINED) : start_tls(c);
}

/* A client may close its direction at once and still wait for what the application has to say. */
static bool relays_empty(const struct conn *c)
{
    const struct listener *l = c->client.info.listener;

    return c->may_name_service || (l->kind == LISTENER_INBOUND && l->protocol != APP_HTTP &&
                                   !c->was_refused_silent && !admit_lacks_tls(&c->client, l));
}

enum conn_state conn_on_sniff(struct conn *c)
{
    struct sniff_result r;
    enum sniff_verdict v;
    UNINITIALIZED uint8_t text[LIMIT_SNIFF_BYTES];
    size_t n, have;
    bool is_hello, waits_anew;

    while (c->first.n < LIMIT_SNIFF_BYTES) {
        enum io_step step = io_read(c->io, &c->first, LIMIT_SNIFF_BYTES - c->first.n, &n);

        if (step == IO_FAILED)
            return conn_end(c, OUTCOME_SNIFF_EOF);
        if (step == IO_EOF)
            c->first_eof = true;
        if (step != IO_OK || !c->io->more)
            break;
    }
    if (c->first_eof && c->first.n == 0 && !relays_empty(c))
        return conn_end(c, OUTCOME_SNIFF_EOF);
    have = bytes_copy_out(&c->first, 0, text, sizeof(text));
    is_hello = sniff_begins_tls(text, have);
    waits_anew = have > 0 && (c->may_be_silent || (c->is_wait_brief && is_hello));
    c->timed_out &= !waits_anew;
    v = sniff(text, have, !c->first_eof && !c->timed_out && have < LIMIT_SNIFF_BYTES, &r);
    if (v == SNIFF_MORE) {
        io_want_read(c->io, true);
        return waits_anew ? await_rest(c, is_hello) : CONN_SNIFF;
    }
    if (conn_take_address_route(c, (struct str){(const char *)text, v == SNIFF_HTTP1 ? have : 0}))
        return accept_again(c);
    c->is_guess = have == 0;
    if (v == SNIFF_HTTP1 && c->may_name_service && !r.is_to_proxy &&
        conn_take_named_service(c, (struct str){(const char *)text, have}))
        return accept_again(c);
    if (v == SNIFF_TLS && !c->client.info.is_tls && !c->is_pair) {
        note_sni(c, sniff_sni(&r));
        c->alpn = sniff_has_alpn(&r, STR(ALPN_ISTIO_TCP)) ? ALPN_TCP : ALPN_ANY;
        if (c->client.info.kind == LISTENER_INBOUND &&
            c->client.info.listener->mtls != MTLS_DISABLE && is_mesh_hello(c, &r))
            return answer_mesh_hello(c, &r);
    }
    if (c->client.info.kind == LISTENER_GATEWAY && c->client.info.listener->reads_sni &&
        !c->client.info.is_tls)
        return by_name(c, v == SNIFF_TLS ? &r : NULL);
    /* a forward proxy that the mesh does not know */
    if (r.is_to_proxy && passes_unknown(c))
        return CONN_TUNNEL;
    if (v == SNIFF_HTTP1 && conn_names_no_entry(c, (struct str){(const char *)text, have}))
        return CONN_TUNNEL;
    return sniffed_plain(c, v);
}

static void keep_peer(struct conn *c)
{
    struct str uri = tls_peer_uri(c->io->tls), sni = tls_sni(c->io->tls);
    enum alpn_protocol agreed = alpn_find(tls_alpn(c->io->tls)).protocol;

    if (is_mesh_tls(c))
        client_set_identity(&c->client, uri);
    else if (tls_peer_fingerprint(c->io->tls).n > 0)
        client_set_partner(&c->client, c->snap->root, uri);
    if (agreed != ALPN_ANY) /* else the ClientHello may have told */
        c->alpn = (uint8_t)agreed;
    c->client.info.tls_version = tls_version(c->io->tls);
    c->client.info.tls_cipher = tls_cipher(c->io->tls);
    c->client.info.xfcc = tls_take_peer(c->io->tls);
    c->client.info.cert = tls_take_shown(c->io->tls);
    if (!c->client.by_name)
        note_sni(c, sni);
    c->client.info.is_by_address = c->client.info.kind == LISTENER_INBOUND && is_mesh_tls(c) &&
                                   sni.n == 0 && alpn_find(tls_alpn(c->io->tls)).has_labels;
    worker_count_handshake(c->client.worker, c->io->tls);
}

/* The client's protocol decides between HTTP and TCP, except where it names none. It cannot choose
 * TCP to avoid tokens, extensions or limits. */
static enum conn_state by_alpn(struct conn *c)
{
    if (c->client.info.listener->is_for_acme) /* the handshake is the whole response */
        return conn_end(c, OUTCOME_TUNNEL_DONE);
    if (c->client.by_name)
        return c->client.info.listener->http ? CONN_HTTP : CONN_TUNNEL;
    switch ((enum alpn_protocol)c->alpn) {
    case ALPN_HTTP1:
    case ALPN_HTTP2:
        return CONN_HTTP;
    case ALPN_TCP:
        if (c->client.info.sni.n > 0 && !listener_reads_requests(c->client.info.listener))
            return by_callers_choice(c);
        /* a caller without SNI dialled an address, and does not know the protocol */
        break;
    case ALPN_ANY:
        break;
    }
    return by_protocol(c, CONN_SNIFF);
}

static void send_labels(struct conn *c)
{
    struct str own = worker_labels(c->client.worker, c->client.info.listener->identity);

    (void)io_write_str(c->io, own.n ? own : STR("\0\0")); /* a failure shows at the next read */
}

enum conn_state conn_on_labels(struct conn *c)
{
    UNINITIALIZED char text[PEER_LABELS_MAX];
    size_t n, size;

    for (;;) {
        enum io_step step;

        n = bytes_copy_out(&c->first, 0, text, sizeof(text));
        size = peer_labels_size(text, n);
        if (size > sizeof(text))
            return conn_end(c, OUTCOME_HANDSHAKE_FAILED);
        if (size > 0 && size <= n)
            break;
        step = io_read(c->io, &c->first, sizeof(text) - n, &n);
        if (step == IO_AGAIN)
            return c->timed_out ? conn_end(c, OUTCOME_HANDSHAKE_TIMEOUT) : CONN_LABELS;
        if (step != IO_OK)
            return conn_end(c, OUTCOME_SNIFF_EOF);
    }
    if (!client_set_labels(&c->client, (struct str){text, size}))
        return conn_end(c, OUTCOME_HANDSHAKE_FAILED);
    if (text[0] & PEER_LABELS_ASK)
        send_labels(c);
    bytes_drop(&c->first, size);
    return alpn_find(tls_alpn(c->io->tls)).is_multiplexed ? CONN_MUX : by_alpn(c);
}

static enum conn_state answer_probe(struct conn *c)
{
    const struct connection_info *i = &c->client.info;
    char text[24];

    (void)snprintf(text, sizeof(text), "%lld",
                   (long long)refusals_find_promotion(&c->client.worker->proxy->draining->refusals,
                                                      i->original.port, i->sni));
    c->outcome = OUTCOME_TUNNEL_DONE;
    if (io_write_str(c->io, str_from(text)) != IO_OK)
        return CONN_CLOSED;
    io_shutdown(c->io);
    return CONN_ALERT;
}

enum conn_state conn_on_handshake(struct conn *c)
{
    switch (io_handshake(c->io)) {
    case IO_AGAIN:
        if (!c->timed_out)
            return CONN_HANDSHAKE;
        return conn_end(c, OUTCOME_HANDSHAKE_TIMEOUT);
    case IO_OK:
        break;
    case IO_EOF:
    case IO_FAILED:
        stat_add(&c->client.worker->live.handshakes_failed, 1);
        log_debug("TLS with a client failed: %.*s", STR_ARG(io_failure(c->io)));
        if (is_mesh_tls(c) || !io_shutdown_refused(c->io))
            return conn_end(c, OUTCOME_HANDSHAKE_FAILED);
        /* In TLS 1.3 the client sends its request before it learns of the refusal. */
        c->outcome = OUTCOME_HANDSHAKE_FAILED;
        return CONN_ALERT;
    }
    keep_peer(c);
    if (is_mesh_tls(c) && str_eq(tls_alpn(c->io->tls), STR(ALPN_PROMOTION)))
        return answer_probe(c);
    if (alpn_find(tls_alpn(c->io->tls)).is_kept_ready)
        return conn_start_ready(c);
    return alpn_find(tls_alpn(c->io->tls)).has_labels ? CONN_LABELS : by_alpn(c);
}

/* ---- silent clients ---- */

struct addr conn_service(const struct conn *c)
{
    const struct address_route *routed = conn_address_route(c);
    struct addr at = routed ? routed->to : c->client.info.original;

    return c->client.info.kind == LISTENER_INBOUND ? (struct addr){.port = at.port} : at;
}

int64_t conn_sniff_limit(struct conn *c)
{
    const struct listener *l = c->client.info.listener;
    bool hello_may_come = l->kind == LISTENER_INBOUND && l->mtls != MTLS_DISABLE &&
                          !c->client.info.is_tls && !c->is_pair;
    int64_t most = c->snap->root->detection_ms, silence = 0;
    const struct address_route *routed = conn_address_route(c);
    const enum app_protocol protocol = routed ? routed->protocol : l->protocol;
    struct addr service = conn_service(c);

    c->is_wait_brief = false;
    /* gateways always limit the wait */
    if (l->kind == LISTENER_GATEWAY)
        return LIMIT_SNIFF_MS;
    if (c->was_refused_silent) {
        c->may_be_silent = false;
        return most > 0 ? MIN(most, (int64_t)LIMIT_SNIFF_MS) : LIMIT_SNIFF_MS;
    }
    if (c->first.n == 0 && protocol != APP_HTTP && (!l->reads_sni || conn_is_at_entry_port(c)) &&
        !(hello_may_come && l->mtls == MTLS_STRICT))
        silence = protocol_hints_silence_ms(&c->client.worker->proxy->protocol_hints, &service,
                                            protocol == APP_TCP && !l->reads_sni,
                                            hello_may_come ? &c->peer : NULL);
    if (silence > 0 && relay_is_needed(l))
        silence = MAX(silence, EXTEND_SILENCE_MS);
    c->may_be_silent = silence > 0 && (most == 0 || silence < most);
    return c->may_be_silent ? silence : most;
}
