#include "proxy/downstream/conn.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/limits.h"
#include "mesh/base/log.h"
#include "mesh/base/mem.h"
#include "mesh/snapshot/directory.h"
#include "pki/creds.h"
#include "proxy/http/authorize.h"
#include "proxy/http/exchange.h"
#include "proxy/http/grpc_web.h"
#include "proxy/http/route.h"
#include "proxy/downstream/origdst.h"
#include "proxy/downstream/tunnel.h"
#include "proxy/downstream/wasm_relay.h"
#include "proxy/wire/proxy_header.h"
#include "proxy/wire/sniff.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/draining.h"
#include "proxy/worker/alpn.h"

enum {
    N_TIMER = 1 << IO_NOTE_BITS,
    N_WAKE = 2 << IO_NOTE_BITS,
    N_CHILD = 4 << IO_NOTE_BITS, /* the codec or the tunnel is over */
    N_GO = 8 << IO_NOTE_BITS,
};

typedef enum conn_state step_fn(struct conn *c);

static step_fn on_accept, on_header, on_park, on_sniff, on_handshake, on_labels, on_alert, on_extend, on_http, on_tunnel, on_flush, on_closed;

#define TO(state) BIT(CONN_##state)

#define ALERT_MS          1000  /* for a client to read why it is refused, and close */
#define EXTEND_MS         30000 /* for modules to let a connection go on */
#define EXTEND_SILENCE_MS 1000  /* at least, for first bytes: behind a module a wrong guess cannot be taken back */

/* clang-format off */
static const struct {
    const char *name;
    step_fn *step;
    unsigned to;
    int64_t limit_ms; /* 0: what is inside has its own deadlines */
} steps[CONN_STATES] = {
    [CONN_ACCEPT]    = {"accept",    on_accept,    TO(HEADER) | TO(PARK) | TO(HANDSHAKE) | TO(SNIFF) | TO(HTTP) | TO(TUNNEL) | TO(CLOSED), 0},
    [CONN_HEADER]    = {"header",    on_header,    TO(ACCEPT) | TO(CLOSED),                          LIMIT_SNIFF_MS},
    [CONN_PARK]      = {"park",      on_park,      TO(ACCEPT) | TO(CLOSED),                          LIMIT_PENDING_MS},
    [CONN_SNIFF]     = {"sniff",     on_sniff,     TO(PARK) | TO(ALERT) | TO(HANDSHAKE) | TO(HTTP) | TO(TUNNEL) | TO(CLOSED), LIMIT_SNIFF_MS},
    [CONN_ALERT]     = {"alert",     on_alert,     TO(CLOSED),                                       ALERT_MS},
    [CONN_HANDSHAKE] = {"handshake", on_handshake, TO(LABELS) | TO(SNIFF) | TO(HTTP) | TO(TUNNEL) | TO(CLOSED), LIMIT_HANDSHAKE_MS},
    [CONN_LABELS]    = {"labels",    on_labels,    TO(SNIFF) | TO(HTTP) | TO(TUNNEL) | TO(CLOSED),   LIMIT_HANDSHAKE_MS},
    [CONN_EXTEND]    = {"extend",    on_extend,    TO(HTTP) | TO(TUNNEL) | TO(CLOSED),               EXTEND_MS},
    [CONN_HTTP]      = {"http",      on_http,      TO(FLUSH) | TO(CLOSED),                           0},
    [CONN_TUNNEL]    = {"tunnel",    on_tunnel,    TO(SNIFF) | TO(FLUSH) | TO(CLOSED),               0},
    [CONN_FLUSH]     = {"flush",     on_flush,     TO(CLOSED),                                       LIMIT_WRITE_STALL_MS},
    [CONN_CLOSED]    = {"closed",    on_closed,    0,                                                0},
};
/* clang-format on */

static enum conn_state end(struct conn *c, enum outcome why)
{
    if (c->outcome == OUTCOME_NONE)
        c->outcome = why;
    return CONN_CLOSED;
}

/* ---- where to ---- */

/* A direct call of a capture port must not be relayed: it would come back to us for ever. */
static bool find_original(struct conn *c)
{
    bool taken = origdst_get(c->io->watch.fd, &c->client.socket_at, &c->client.info.original);

    return taken || (c->client.info.original.family != 0 && (c->client.socket == SOCKET_BOUND || c->client.worker->proxy->trust_local_addr));
}

static enum conn_state refuse(struct conn *c, enum outcome why)
{
    if (why == OUTCOME_STRICT_PLAINTEXT)
        stat_add(&c->client.worker->live.strict_refused, 1);
    io_reset(c->io);
    return end(c, why);
}

static bool knows_http(const struct conn *c)
{
    return c->client.info.kind == LISTENER_INBOUND || c->client.info.listener->http;
}

/* What to do with a stream of bytes whose protocol is not a question of TLS (any more). */
static enum conn_state by_protocol(const struct conn *c, enum conn_state undecided)
{
    if (c->client.info.listener->protocol == APP_HTTP && knows_http(c))
        return CONN_HTTP;
    if (c->client.info.listener->protocol == APP_TCP || !knows_http(c))
        return CONN_TUNNEL;
    return undecided;
}

static enum conn_state park(struct conn *c, struct str service)
{
    c->woken = false;
    snap_unref(c->snap);
    c->snap = NULL;
    c->client.info.listener = NULL;
    worker_park(c->client.worker, &c->park, &c->task, N_WAKE, service);
    return CONN_PARK;
}

static enum conn_state start_tls(struct conn *c);

/* Once its address is known, the PROXY protocol's where there is one. */
static bool is_let_in(struct conn *c)
{
    c->is_admitted = c->is_admitted || admission_enter(&c->client.worker->proxy->admission, &c->client.info.remote);
    return c->is_admitted;
}

/* Who calls does not count where the workload wants no mutual TLS. */
static void forget_peer(struct conn *c)
{
    c->client.info.is_mutual = false;
    str_free(c->client.info.sni);
    str_free(c->client.info.xfcc);
    str_free(c->client.info.cert);
    c->client.info.xfcc = c->client.info.cert = STR_NONE;
}

static enum conn_state on_accept(struct conn *c)
{
    struct snap *rules;

    if (c->client.info.original.family == 0 && !find_original(c))
        return refuse(c, OUTCOME_LOOP);
    if (!c->client.worker->snap)
        return park(c, STR_NONE);
    rules = client_snap(&c->client);
    if (!rules && c->client.owner.state == OWNER_GONE && owner_read_syn(c->io->watch.fd, &c->client.owner))
        rules = client_snap(&c->client);
    if (!rules)
        return refuse(c, OUTCOME_NO_OWNER);
    c->snap = snap_ref(rules);
    c->client.info.listener = client_listener(&c->client, c->snap->root);
    if (!c->client.info.listener)
        return refuse(c, OUTCOME_NO_LISTENER);
    c->client.info.kind = c->client.info.listener->kind;
    if (c->client.info.listener->takes_proxy_header && !c->has_header)
        return CONN_HEADER;
    if (c->client.info.kind == LISTENER_GATEWAY && !is_let_in(c))
        return refuse(c, OUTCOME_SOURCE_FULL);
    if (c->client.info.listener->is_pending)
        return park(c, snapshot_awaited(c->snap->root, c->client.info.listener, &c->client.info.original));
    if (c->client.by_name) /* back from waiting for rules */
        return c->client.info.listener->tls ? start_tls(c) : CONN_TUNNEL;
    if (c->is_pair) {
        if (c->client.info.listener->mtls == MTLS_DISABLE)
            forget_peer(c);
        if (c->client.info.listener->tls || (c->client.info.listener->mtls == MTLS_STRICT && !c->client.info.is_mutual))
            return refuse(c, OUTCOME_STRICT_PLAINTEXT); /* there is no TLS but the mesh's in a pair */
        return c->pair_http ? CONN_HTTP : by_protocol(c, CONN_TUNNEL); /* who dialled an address does not know what is spoken there */
    }
    if (c->client.info.kind == LISTENER_INBOUND && c->client.info.listener->tls)
        return start_tls(c);
    if (c->client.info.kind == LISTENER_INBOUND && c->client.info.listener->mtls != MTLS_DISABLE)
        return CONN_SNIFF;
    if (c->client.info.listener->reads_sni)
        return CONN_SNIFF;
    return by_protocol(c, CONN_SNIFF);
}

/* Who really calls, as the balancer before us says it. */
static enum conn_state on_header(struct conn *c)
{
    uint8_t text[PROXY_HEADER_MAX];
    struct addr to;
    enum proxy_header_verdict v = PROXY_HEADER_MORE;
    size_t n, used = 0;

    snap_unref(c->snap); /* on_accept takes the current one again */
    c->snap = NULL;
    c->client.info.listener = NULL;
    while (v == PROXY_HEADER_MORE && c->first.n < sizeof(text)) {
        enum io_step step = io_read(c->io, &c->first, sizeof(text) - c->first.n, &n);

        if (step == IO_AGAIN)
            return c->timed_out ? refuse(c, OUTCOME_NO_HEADER) : CONN_HEADER;
        if (step != IO_OK)
            return end(c, OUTCOME_SNIFF_EOF);
        v = proxy_header_parse(text, bytes_copy_out(&c->first, 0, text, sizeof(text)), &used, &c->client.info.remote, &to);
    }
    if (v != PROXY_HEADER_WHOLE)
        return refuse(c, OUTCOME_NO_HEADER);
    bytes_drop(&c->first, used);
    c->has_header = true;
    return CONN_ACCEPT;
}

static enum conn_state on_park(struct conn *c)
{
    if (c->woken)
        return CONN_ACCEPT;
    if (!c->timed_out)
        return CONN_PARK;
    worker_unpark(&c->park);
    return refuse(c, c->client.worker->snap ? OUTCOME_PENDING_TIMEOUT : OUTCOME_NO_LISTENER);
}

/* ---- first bytes ---- */

/* The mesh's certificate, but for a gateway's server, or a Sidecar's ingress, that has another. */
static bool is_mesh_tls(const struct conn *c)
{
    return !c->client.info.listener->tls || c->client.info.listener->tls->client == TLS_CLIENT_MESH;
}

static enum conn_state start_tls(struct conn *c)
{
    const struct tls_termination *end = c->client.info.listener->tls;
    struct str creds = is_mesh_tls(c) ? c->client.info.listener->identity : end->material.creds;
    struct worker_identity *id = worker_identity(c->client.worker, creds);
    struct tls_context *context = id ? worker_server_context(c->client.worker, id, is_mesh_tls(c) ? NULL : c->client.info.listener) : NULL;
    struct err err;
    struct tls *tls = context ? tls_new(context, STR_NONE, STR_NONE, &err) : NULL;

    if (!tls) {
        log_warn("refusing TLS at %.*s: there is no certificate %.*s yet", STR_ARG(c->client.info.listener->name),
                 STR_ARG(creds));
        return refuse(c, OUTCOME_HANDSHAKE_FAILED);
    }
    if (end) {
        tls_expect(tls, end->client_names);
        tls_expect_pins(tls, end->client_pins);
    }
    tls_tell(tls, c->client.info.kind == LISTENER_GATEWAY ? c->snap->root->headers.gateway_cert_parts : c->snap->root->headers.cert_parts);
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

/* A fatal unrecognized_name (RFC 6066, section 3). After a reset the client could not tell a wrong name from a broken network. */
static enum conn_state refuse_name(struct conn *c)
{
    c->outcome = OUTCOME_NO_LISTENER;
    bytes_done(&c->first);
    if (io_write_str(c->io, STR("\x15\x03\x03\x00\x02\x02\x70")) != IO_OK)
        return CONN_CLOSED;
    io_shutdown(c->io);
    return CONN_ALERT;
}

/* What the client still sends is read, up to a limit: closing with unread bytes would reset the connection, and lose the alert. */
static enum conn_state on_alert(struct conn *c)
{
    enum io_step step = IO_OK;
    size_t n;

    while (step == IO_OK && c->first.n < LIMIT_SNIFF_BYTES)
        step = io_read(c->io, &c->first, LIMIT_SNIFF_BYTES - c->first.n, &n);
    if (c->timed_out)
        return CONN_CLOSED;
    return step == IO_AGAIN || (step == IO_EOF && !io_is_shut(c->io)) ? CONN_ALERT : CONN_CLOSED;
}

/* The ClientHello names a server of the port. NULL: the bytes are no TLS, and belong to none. */
static enum conn_state by_name(struct conn *c, const struct sniff_result *hello)
{
    const struct listener *l = hello ? find_chain(c, hello) : NULL;

    if (!hello)
        return refuse(c, OUTCOME_NO_LISTENER);
    if (!l || (l->is_for_mesh && !sniff_is_mesh(hello)))
        return refuse_name(c);
    c->client.info.listener = l;
    c->client.by_name = true;
    if (l->is_pending)
        return park(c, l->service);
    return l->tls ? start_tls(c) : CONN_TUNNEL;
}

/* The service that has this server name must be subscribed to first; else empty. */
static struct str pending_by_name(const struct conn *c)
{
    const struct connection_info *i = &c->client.info;
    const struct listener *l = i->listener;
    const struct tcp_route *r;
    struct str awaited = STR_NONE;

    if (l->kind != LISTENER_OUTBOUND || i->sni.n == 0)
        return STR_NONE;
    if (l->http && addr_is_any(&l->at)) /* at a known address the name does not count */
        awaited = directory_awaited_host(c->snap->root->directory, i->sni, l->http->port);
    r = awaited.n == 0 && l->reads_sni ? route_tcp(l, &i->original, i->sni) : NULL;
    return r ? r->pending : awaited;
}

/* Does it go to an address without an entry, unchanged? */
static bool passes_unknown(const struct conn *c)
{
    const struct listener *l = c->client.info.listener;
    const struct tcp_route *r = NULL;
    const struct cluster *to;

    if (l->kind == LISTENER_OUTBOUND && l->protocol == APP_SNIFF && (l->takes_unknown || addr_is_any(&l->at)))
        r = route_tcp(l, &c->client.info.original, STR_NONE);
    to = r ? snapshot_cluster(c->snap->root, r->clusters[0].cluster) : NULL;
    return to && to->kind == CLUSTER_ORIGINAL_DST;
}

static enum conn_state sniffed_plain(struct conn *c, enum sniff_verdict v)
{
    struct str pending = v == SNIFF_TLS ? pending_by_name(c) : STR_NONE;

    if (pending.n)
        return park(c, pending);
    if (c->client.info.kind == LISTENER_INBOUND && c->client.info.listener->mtls == MTLS_STRICT && !c->client.info.is_mutual)
        return refuse(c, OUTCOME_STRICT_PLAINTEXT);
    if (v == SNIFF_TLS && c->client.info.kind == LISTENER_INBOUND && !c->client.info.is_tls)
        return CONN_TUNNEL; /* PERMISSIVE: TLS of others is the application's */
    if (v != SNIFF_HTTP1 && v != SNIFF_HTTP2_PREFACE)
        return by_protocol(c, CONN_TUNNEL);
    if (c->client.info.listener->protocol == APP_SNIFF) {
        struct addr service = conn_service(c);

        speakers_note(&c->client.worker->proxy->speakers, &service, SPEAKER_CLIENT);
    }
    return by_protocol(c, CONN_HTTP);
}

/* Of a client that speaks all is waited for that tells its protocol. */
static enum conn_state await_rest(struct conn *c)
{
    int64_t limit_ms = c->snap->root->detection_ms;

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

/* Mutual TLS of the mesh, or what only the application understands? gRPC programs that have no proxy know none of the mesh's
 * protocols. Where the mesh has such, an application whose port is declared to speak HTTP/2 takes no TLS itself. */
static bool is_mesh_hello(const struct conn *c, const struct sniff_result *r)
{
    const struct listener *l = c->client.info.listener;

    return l->mtls == MTLS_STRICT || sniff_is_mesh(r) || (l->is_http2 && c->snap->root->has_direct_grpc && sniff_has_alpn(r, STR("h2")));
}

static enum conn_state on_sniff(struct conn *c)
{
    struct sniff_result r;
    enum sniff_verdict v;
    uint8_t text[LIMIT_SNIFF_BYTES];
    size_t n, have;

    while (c->first.n < LIMIT_SNIFF_BYTES) {
        enum io_step step = io_read(c->io, &c->first, LIMIT_SNIFF_BYTES - c->first.n, &n);

        if (step == IO_FAILED)
            return end(c, OUTCOME_SNIFF_EOF);
        if (step == IO_EOF)
            c->first_eof = true;
        if (step != IO_OK)
            break;
    }
    if (c->first_eof && c->first.n == 0)
        return end(c, OUTCOME_SNIFF_EOF);
    have = bytes_copy_out(&c->first, 0, text, sizeof(text));
    c->timed_out &= have == 0 || !c->may_be_silent;
    v = sniff(text, have, !c->first_eof && !c->timed_out && have < LIMIT_SNIFF_BYTES, &r);
    if (v == SNIFF_MORE)
        return have > 0 && c->may_be_silent ? await_rest(c) : CONN_SNIFF;
    c->is_guess = have == 0;
    if (v == SNIFF_TLS && !c->client.info.is_tls) {
        note_sni(c, sniff_sni(&r));
        if (c->client.info.kind == LISTENER_INBOUND && c->client.info.listener->mtls != MTLS_DISABLE && is_mesh_hello(c, &r)) {
            speakers_note_caller(&c->client.worker->proxy->speakers, &c->peer, CALLER_MESH);
            return start_tls(c);
        }
    }
    if (c->client.info.kind == LISTENER_GATEWAY && c->client.info.listener->reads_sni && !c->client.info.is_tls)
        return by_name(c, v == SNIFF_TLS ? &r : NULL);
    if (r.is_to_proxy && passes_unknown(c)) /* a forward proxy wants the whole URL, which is not sent on */
        return CONN_TUNNEL;
    return sniffed_plain(c, v);
}

static void keep_peer(struct conn *c)
{
    struct str uri = tls_peer_uri(c->io->tls), sni = tls_sni(c->io->tls);

    if (is_mesh_tls(c)) { /* what other authorities sign is no identity of the mesh */
        client_prove(&c->client, uri);
    }
    c->client.info.tls_version = tls_version(c->io->tls);
    c->client.info.tls_cipher = tls_cipher(c->io->tls);
    c->client.info.xfcc = tls_take_peer(c->io->tls);
    c->client.info.cert = tls_take_shown(c->io->tls);
    if (!c->client.by_name)
        note_sni(c, sni);
    stat_add(tls_is_resumed(c->io->tls) ? &c->client.worker->live.handshakes_resumed
                                       : &c->client.worker->live.handshakes_full,
             1);
}

/* The client's protocol decides between HTTP and TCP, except where it names none. */
static enum conn_state by_alpn(struct conn *c)
{
    if (c->client.info.listener->is_for_acme) /* the handshake is the whole response */
        return end(c, OUTCOME_TUNNEL_DONE);
    if (c->client.by_name)
        return c->client.info.listener->http ? CONN_HTTP : CONN_TUNNEL;
    switch (alpn_find(tls_alpn(c->io->tls)).protocol) {
    case ALPN_HTTP1:
    case ALPN_HTTP2:
        return CONN_HTTP;
    case ALPN_TCP:
        if (c->client.info.sni.n > 0)
            return CONN_TUNNEL;
        break; /* a caller that names no service dialled an address, and does not know what is spoken there */
    case ALPN_ANY:
        break;
    }
    return by_protocol(c, CONN_SNIFF);
}

static void send_labels(struct conn *c)
{
    struct str own = worker_labels(c->client.worker, c->client.info.listener->identity);

    (void)io_write_str(c->io, own.n ? own : STR("\0\0")); /* a dead io shows in what follows */
}

static enum conn_state on_labels(struct conn *c)
{
    char text[PEER_LABELS_MAX];
    size_t n, size;

    for (;;) {
        enum io_step step;

        n = bytes_copy_out(&c->first, 0, text, sizeof(text));
        size = peer_labels_size(text, n);
        if (size > sizeof(text))
            return end(c, OUTCOME_HANDSHAKE_FAILED);
        if (size > 0 && size <= n)
            break;
        step = io_read(c->io, &c->first, sizeof(text) - n, &n);
        if (step == IO_AGAIN)
            return c->timed_out ? end(c, OUTCOME_HANDSHAKE_TIMEOUT) : CONN_LABELS;
        if (step != IO_OK)
            return end(c, OUTCOME_SNIFF_EOF);
    }
    if (!client_take_labels(&c->client, (struct str){text, size}))
        return end(c, OUTCOME_HANDSHAKE_FAILED);
    if (text[0] & PEER_LABELS_ASK)
        send_labels(c);
    bytes_drop(&c->first, size);
    return by_alpn(c);
}

static enum conn_state on_handshake(struct conn *c)
{
    switch (io_handshake(c->io)) {
    case IO_AGAIN:
        if (!c->timed_out)
            return CONN_HANDSHAKE;
        return end(c, OUTCOME_HANDSHAKE_TIMEOUT);
    case IO_OK:
        break;
    case IO_EOF:
    case IO_FAILED:
        stat_add(&c->client.worker->live.handshakes_failed, 1);
        log_debug("TLS with a client failed: %.*s", STR_ARG(io_failure(c->io)));
        return end(c, OUTCOME_HANDSHAKE_FAILED);
    }
    keep_peer(c);
    return alpn_find(tls_alpn(c->io->tls)).has_labels ? CONN_LABELS : by_alpn(c);
}

/* ---- modules that see its bytes ---- */

static struct stream_info info_of(struct conn *c)
{
    return (struct stream_info){.client = &c->client.info,
                                .rules = c->snap->root,
                                .listener = c->client.info.listener,
                                .started_ms = c->started_ms,
                                .started_wall_ms = c->started_wall_ms,
                                .grpc_status = -1};
}

/* CONN_EXTEND comes between, on every way to a codec or a tunnel; not to one that the policies are about to refuse. */
static enum conn_state by_modules(struct conn *c, enum conn_state next)
{
    const struct listener *l = c->client.info.listener;
    struct stream_info info;

    if ((next != CONN_HTTP && next != CONN_TUNNEL) || c->relay || !wasm_relay_is_needed(l))
        return next;
    info = info_of(c);
    if (next == CONN_TUNNEL && !authorize(l->policies, l->policy_count, &info, NULL, NULL))
        return next;
    c->relay = wasm_relay_open(c->client.worker, &info, c->io, &c->first, N_GO);
    c->relays_http = next == CONN_HTTP;
    c->first_eof = c->is_guess = false;
    return CONN_EXTEND;
}

static enum outcome relay_outcome(const struct conn *c)
{
    return c->relay ? wasm_relay_outcome(c->relay) : OUTCOME_NONE;
}

static enum conn_state on_extend(struct conn *c)
{
    if (relay_outcome(c) != OUTCOME_NONE)
        return end(c, relay_outcome(c));
    switch (wasm_relay_state(c->relay)) {
    case WASM_RELAY_OPENING:
        break;
    case WASM_RELAY_OPEN:
        return c->relays_http ? CONN_HTTP : CONN_TUNNEL;
    case WASM_RELAY_OVER:
        return end(c, OUTCOME_CLIENT_GONE);
    }
    return c->timed_out ? end(c, OUTCOME_EXTENSION_FAILED) : CONN_EXTEND;
}

/* The codec or the tunnel is over. */
static enum conn_state finish(struct conn *c, enum outcome why)
{
    enum conn_state next = end(c, why);

    return c->relay ? CONN_FLUSH : next;
}

static enum conn_state on_flush(struct conn *c)
{
    return c->timed_out || wasm_relay_state(c->relay) == WASM_RELAY_OVER ? CONN_CLOSED : CONN_FLUSH;
}

/* ---- at work ---- */

static void on_stream(void *owner, struct stream *s)
{
    struct conn *c = owner;

    exchange_open(&c->client, c->client.info.listener->is_grpc_web ? grpc_web_wrap(s) : s);
}

/* Whoever calls by the mesh has left already when a port drains; others are given time. */
static void drain(struct conn *c)
{
    c->client.codec->drain_idle_ms = c->client.worker->retiring || !c->client.worker->draining ? LIMIT_RETIRE_IDLE_MS : 0;
    codec_drain(c->client.codec);
}

static bool is_draining(const struct conn *c)
{
    return c->client.worker->draining || c->drained_port;
}

static void on_idle(void *owner)
{
    struct conn *c = owner;

    if (is_draining(c))
        drain(c);
}

static void on_http2(void *owner)
{
    struct conn *c = owner;

    c->speaks_http2 = true;
    task_wake(&c->task, N_GO);
}

static void on_end(void *owner)
{
    task_wake(&((struct conn *)owner)->task, N_CHILD);
}

static const struct codec_owner_ops codec_ops = {
    .on_stream = on_stream, .on_idle = on_idle, .on_end = on_end, .on_http2 = on_http2};
static const struct codec_owner_ops http1_only_ops = {.on_stream = on_stream, .on_idle = on_idle, .on_end = on_end};

static void codec_begin(struct conn *c, struct codec *codec)
{
    c->client.codec = codec;
    c->client.is_http2 = c->http2 != NULL;
    codec->tunnels = codec->connects = true;
    codec->refuses_slow = c->client.info.kind == LISTENER_GATEWAY;
    codec->server_name = client_server_name(&c->client);
    if (is_draining(c))
        drain(c);
}

/* As the mesh has it now. */
static void set_http1(struct conn *c)
{
    const struct own_headers *h = &c->client.worker->snap->root->headers;

    c->http1.keeps_spelling = h->keeps_case;
    c->http1.refuses_http10 = h->refuses_http10;
}

/* What was agreed on by ALPN is spoken (RFC 7301). Where nothing was, the preface tells an HTTP/2 client. */
static void start_http(struct conn *c)
{
    enum alpn_protocol agreed = c->io->tls ? alpn_find(tls_alpn(c->io->tls)).protocol : ALPN_ANY;
    bool is_http1 = agreed == ALPN_HTTP1;

    if (agreed == ALPN_HTTP2) {
        c->http2 = http2_server_new(c->client.worker->loop, c->io, &c->first, NULL, &codec_ops, c);
        codec_begin(c, http2_codec(c->http2));
        return;
    }
    http1_server_init(&c->http1, c->client.worker->loop, c->io, &c->first, is_http1 ? &http1_only_ops : &codec_ops, c);
    c->http1.dialled = c->client.info.original;
    c->http1.takes_h2c = c->client.info.listener->is_http2;
    set_http1(c);
    codec_begin(c, &c->http1.codec);
}

static void change_to_http2(struct conn *c)
{
    struct stream *asked = c->http1.h2c_request;
    struct io io;

    c->speaks_http2 = false;
    if (asked && !http1_upgrade(&c->http1, asked, STR("h2c")))
        asked = NULL; /* the io has failed, which the next owner finds */
    http1_take_io(&c->http1, &io, &c->task, 0, &c->first);
    c->http2 = http2_server_new(c->client.worker->loop, &io, &c->first, asked ? &asked->in_head : NULL, &codec_ops, c);
    http1_close(&c->http1);
    codec_begin(c, http2_codec(c->http2));
}

static enum conn_state on_http(struct conn *c)
{
    if (relay_outcome(c) != OUTCOME_NONE)
        return finish(c, relay_outcome(c));
    if (c->speaks_http2)
        change_to_http2(c);
    if (!c->child_done)
        return CONN_HTTP;
    return finish(c, c->client.codec->failure ? client_broken_protocol(&c->client) : OUTCOME_TUNNEL_DONE);
}

static enum conn_state on_tunnel(struct conn *c)
{
    if (relay_outcome(c) != OUTCOME_NONE) {
        c->tunnel->info.outcome = relay_outcome(c); /* it has only seen its client go */
        return finish(c, relay_outcome(c));
    }
    if (!c->child_done)
        return CONN_TUNNEL;
    if (!c->tunnel->is_returned)
        return finish(c, OUTCOME_TUNNEL_DONE);
    c->child_done = false;
    c->io = MEM_NEW(struct io);
    tunnel_give_back(c->tunnel, c->io, &c->task, 0, &c->first);
    c->was_refused_silent = c->first.n == 0;
    return CONN_SNIFF;
}

static enum conn_state on_closed(struct conn *c)
{
    (void)c; /* enter() did everything */
    return CONN_CLOSED;
}

/* ---- the one close path ---- */

static void free_conn(struct reap *r)
{
    struct conn *c = CONTAINER(r, struct conn, reap);

    mem_free(c->io);
    mem_free(c);
}

/* A connection that never came to an exchange or a tunnel leaves its one line here. */
static void log_refusal(struct conn *c)
{
    struct worker *w = c->client.worker;
    struct stream_info s = {
        .client = &c->client.info,
        .outcome = c->outcome,
        .status = c->client.codec ? c->client.codec->failure_status : 0,
        .started_ms = c->started_ms,
        .started_wall_ms = c->started_wall_ms,
        .ended_ms = loop_now_ms(w->loop),
    };

    worker_record_end(w, &s);
}

static void log_end(const struct conn *c)
{
    const struct connection_info *i = &c->client.info;
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];

    log_debug("connection ended client=%s to=%s server_name=%s state=%s: %s", addr_format(&i->remote, from),
              addr_format(&i->original, to), i->sni.n > 0 ? i->sni.p : "-", steps[c->state].name, outcome_text(c->outcome));
}

void conn_note_caller(struct conn *c)
{
    const struct connection_info *i = &c->client.info;
    struct plaintext *p = &c->client.worker->proxy->plaintext;

    if (i->kind != LISTENER_INBOUND || i->listener->tls || c->is_pair || c->is_plaintext)
        return;
    if (i->is_mutual) {
        plaintext_clear(p, &c->peer, i->original.port);
        return;
    }
    c->is_plaintext = true;
    plaintext_enter(p, &c->peer, i->original.port, loop_wall_ms(c->client.worker->loop));
}

/* Is it to a port that drains? */
static void join_drain(struct conn *c)
{
    struct draining *d = c->client.worker->proxy->draining;
    uint16_t port = c->client.info.original.port;

    if (c->drained_port || c->client.info.kind == LISTENER_OUTBOUND || !draining_has(d, port))
        return;
    c->drained_port = port;
    draining_enter(d, port);
}

/* Its codec with the exchanges, or its tunnel. */
static void close_inside(struct conn *c)
{
    if (c->client.codec)
        codec_close(c->client.codec);
    while (!list_is_empty(&c->client.exchanges))
        exchange_abort(CONTAINER(c->client.exchanges.next, struct exchange, link),
                       c->outcome == OUTCOME_STRICT_PLAINTEXT ? c->outcome : OUTCOME_CLIENT_GONE);
    if (c->tunnel)
        tunnel_close(c->tunnel);
    else if (outcome_is_error(c->outcome))
        log_refusal(c);
}

static void close_conn(struct conn *c)
{
    struct worker *w = c->client.worker;

    log_end(c);
    worker_unpark(&c->park);
    if (c->state != CONN_FLUSH)
        close_inside(c);
    wasm_relay_close(c->relay);
    if (outcome_is_error(c->outcome))
        stat_add(&w->live.refused, 1);
    if (c->io)
        io_close(c->io);
    bytes_done(&c->first);
    timer_stop(&c->timer);
    task_forget(&c->task);
    list_remove(&c->link);
    snap_unref(c->snap);
    str_free(c->client.info.peer_uri);
    str_free(c->client.info.sni);
    str_free(c->client.info.xfcc);
    str_free(c->client.info.cert);
    mem_free(c->client.info.peer);
    mem_free(c->client.info.labels);
    if (c->is_admitted)
        admission_leave(&w->proxy->admission, &c->client.info.remote);
    callers_leave(&w->proxy->callers, &c->peer);
    if (c->drained_port)
        draining_leave(w->proxy->draining, c->drained_port);
    if (c->is_plaintext)
        plaintext_leave(&w->proxy->plaintext, &c->peer, c->client.info.original.port, loop_wall_ms(w->loop));
    stat_sub(&w->live.conns, 1);
    atomic_fetch_sub_explicit(&w->load, 1, memory_order_relaxed);
    loop_reap(w->loop, &c->reap, free_conn);
}

struct addr conn_service(const struct conn *c)
{
    struct addr at = c->client.info.original;

    return c->client.info.kind == LISTENER_INBOUND ? (struct addr){.port = at.port} : at;
}

/* How long first bytes are waited for; 0: without end. */
static int64_t sniff_limit(struct conn *c)
{
    const struct listener *l = c->client.info.listener;
    bool hello_may_come = l->kind == LISTENER_INBOUND && l->mtls != MTLS_DISABLE && !c->client.info.is_tls;
    int64_t most = c->snap->root->detection_ms, silence = 0;
    struct addr service = conn_service(c);

    if (l->kind == LISTENER_GATEWAY) /* nobody at the edge of the mesh may be silent for as long as he likes */
        return LIMIT_SNIFF_MS;
    if (c->was_refused_silent) {
        c->may_be_silent = false;
        return most > 0 ? MIN(most, (int64_t)LIMIT_SNIFF_MS) : LIMIT_SNIFF_MS;
    }
    if (c->first.n == 0 && l->protocol != APP_HTTP && !l->reads_sni && !(hello_may_come && l->mtls == MTLS_STRICT))
        silence = speakers_silence_ms(&c->client.worker->proxy->speakers, &service, l->protocol == APP_TCP,
                                      hello_may_come ? &c->peer : NULL);
    if (silence > 0 && wasm_relay_is_needed(l))
        silence = MAX(silence, EXTEND_SILENCE_MS);
    c->may_be_silent = silence > 0 && (most == 0 || silence < most);
    return c->may_be_silent ? silence : most;
}

static void enter(struct conn *c, enum conn_state next)
{
    int64_t limit_ms;

    if (!(steps[c->state].to & BIT(next))) {
        log_error("internal: a connection may not go from %s to %s", steps[c->state].name,
                  steps[next].name);
        next = end(c, OUTCOME_INTERNAL);
    }
    if (next == CONN_CLOSED) {
        close_conn(c);
        c->state = next;
        return;
    }
    if (next == CONN_FLUSH) {
        close_inside(c);
        c->client.codec = NULL;
        wasm_relay_finish(c->relay);
    }
    c->state = next = by_modules(c, next);
    c->timed_out = false;
    timer_stop(&c->timer);
    limit_ms = next == CONN_SNIFF ? sniff_limit(c) : steps[next].limit_ms;
    if (limit_ms > 0)
        timer_in(&c->timer, limit_ms);
    if ((next == CONN_HTTP || next == CONN_TUNNEL) && !c->is_guess)
        conn_note_caller(c);
    if (next == CONN_HTTP || next == CONN_TUNNEL)
        join_drain(c);
    if (next == CONN_HTTP)
        start_http(c);
    else if (next == CONN_TUNNEL)
        c->tunnel = tunnel_open(c, c->io, &c->first, c->first_eof, N_CHILD);
    else
        return;
    mem_free(c->io); /* it was moved */
    c->io = NULL;
}

static void run(struct task *t, unsigned notes)
{
    struct conn *c = CONTAINER(t, struct conn, task);
    enum conn_state next;

    c->timed_out |= (notes & N_TIMER) != 0;
    c->woken |= (notes & N_WAKE) != 0;
    c->child_done |= (notes & N_CHILD) != 0;
    next = c->aborted ? CONN_CLOSED : steps[c->state].step(c);
    while (next != c->state) {
        enter(c, next);
        if (c->state == CONN_CLOSED)
            return;
        next = steps[c->state].step(c);
    }
}

static struct conn *conn_new(struct worker *w, enum socket_kind socket)
{
    struct conn *c = MEM_NEW(struct conn);

    c->io = MEM_NEW(struct io);
    c->client.worker = w;
    c->client.info.id = w->conns_begun++ * w->proxy->worker_count + w->index + 1;
    c->client.socket = socket;
    c->started_ms = loop_now_ms(w->loop);
    c->started_wall_ms = loop_wall_ms(w->loop);
    task_init(&c->task, w->loop, run);
    timer_init(&c->timer, &c->task, N_TIMER);
    bytes_init(&c->first);
    list_init(&c->client.exchanges);
    list_init(&c->park.link);
    list_push(&w->conns, &c->link);
    stat_add(&w->live.conns, 1);
    task_wake(&c->task, N_GO);
    return c;
}

void conn_open(struct worker *w, int fd, enum socket_kind socket, const struct addr *socket_at)
{
    struct conn *c;

    if (w->stopping) { /* another worker had accepted it */
        close(fd);
        atomic_fetch_sub_explicit(&w->load, 1, memory_order_relaxed);
        return;
    }
    c = conn_new(w, socket);
    c->client.socket_at = *socket_at;
    io_init(c->io, &c->task, 0, fd);
    io_keepalive(c->io, 300, 60, 5);
    if (socket_at->family == ADDR_SOCKET) { /* a program of this host, that went there */
        c->peer = (struct addr){.family = 4, .ip = {127, 0, 0, 1}};
        c->client.info.original = *socket_at;
    } else if (!io_peer_addr(c->io, &c->peer)) {
        c->aborted = true; /* it has gone already */
    }
    callers_enter(&w->proxy->callers, &c->peer);
    c->client.info.remote = c->peer;
}

void conn_open_pair(struct worker *w, struct io *io, struct task *task, unsigned note_shift,
                    const struct addr *from, const struct addr *to, struct str identity, struct str xfcc,
                    struct str labels, bool is_http)
{
    struct worker_identity *id = identity.n > 0 ? worker_identity(w, identity) : NULL;
    struct conn *c = conn_new(w, SOCKET_INBOUND);

    atomic_fetch_add_explicit(&w->load, 1, memory_order_relaxed);
    io_pair(io, task, note_shift, c->io, &c->task, 0);
    c->is_pair = true;
    c->pair_http = is_http;
    c->client.info.original = *to;
    c->client.info.remote = from->family ? *from : *to;
    c->client.info.remote.port = 0;
    client_prove(&c->client, identity);
    c->client.info.xfcc = str_copy(xfcc);
    if (id && w->snap->root->telemetry.wants_client_cert)
        c->client.info.cert = creds_tell(id->creds);
    c->aborted = labels.n > 0 && !client_take_labels(&c->client, labels);
}

int conn_open_inside(struct worker *w, const struct addr *from, const struct addr *to, int *error)
{
    struct conn *c;
    int ends[2];

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) < 0) {
        *error = errno;
        return -1;
    }
    *error = 0;
    c = conn_new(w, SOCKET_INBOUND);
    atomic_fetch_add_explicit(&w->load, 1, memory_order_relaxed);
    io_init(c->io, &c->task, 0, ends[0]);
    c->client.info.original = *to;
    c->client.info.remote = c->peer = *from;
    callers_enter(&w->proxy->callers, &c->peer);
    return ends[1];
}

/* At its next turn. */
static void abort_conn(struct conn *c, enum outcome why)
{
    if (c->outcome == OUTCOME_NONE)
        c->outcome = why;
    if (why == OUTCOME_STRICT_PLAINTEXT)
        stat_add(&c->client.worker->live.strict_refused, 1);
    c->aborted = true;
    task_wake(&c->task, N_GO);
}

static bool is_idle(const struct conn *c)
{
    return c->state == CONN_HTTP && !c->aborted && !c->is_pair && c->client.codec->streams == 0;
}

#define EVICTED_AT_ONCE 64u

unsigned conn_evict(struct worker *w)
{
    unsigned count = 0;

    for (struct list_node *at = w->conns.next; at != &w->conns && count < EVICTED_AT_ONCE; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if (!is_idle(c))
            continue;
        abort_conn(c, OUTCOME_EVICTED);
        count++;
    }
    if (count > 0)
        log_debug("no room: closing %u idle connections", count);
    return count;
}

/* ---- for the whole worker ---- */

/* What open connections may no longer do. Requests are judged one by one. */
static enum outcome judge(struct conn *c)
{
    const struct listener *l = client_listener(&c->client, c->client.worker->snap->root);

    if (!l || c->client.info.kind == LISTENER_OUTBOUND)
        return OUTCOME_NONE;
    if (c->client.info.kind == LISTENER_INBOUND && !c->client.info.is_mutual && l->mtls == MTLS_STRICT)
        return OUTCOME_STRICT_PLAINTEXT;
    if (c->state == CONN_TUNNEL && !authorize(l->policies, l->policy_count, &c->tunnel->info, NULL, NULL))
        return OUTCOME_ACCESS_DENIED;
    return OUTCOME_NONE;
}

/* New rules hold for open connections, too. */
void conns_judge(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);
        enum outcome why = c->state == CONN_HTTP || c->state == CONN_TUNNEL ? judge(c) : OUTCOME_NONE;

        c->client.rules = NULL;
        c->client.snap = NULL;
        if (c->client.codec)
            c->client.codec->server_name = client_server_name(&c->client);
        set_http1(c);
        if (why != OUTCOME_NONE)
            abort_conn(c, why);
    }
}

/* Not while a helper has its TLS: the end of the handshake asks by itself. */
static bool is_revoked(const struct io *io)
{
    return io->tls && !io->job && tls_peer_is_revoked(io->tls);
}

void conns_revoke(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if ((c->io && is_revoked(c->io)) || (c->client.codec && is_revoked(&c->client.codec->io)) ||
            (c->relay && is_revoked(wasm_relay_client(c->relay))) ||
            (c->tunnel && (is_revoked(&c->tunnel->down) || is_revoked(&c->tunnel->up))))
            abort_conn(c, OUTCOME_EJECTED);
    }
}

void conns_drain(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if (c->state == CONN_HTTP)
            drain(c);
    }
}

void conns_drain_port(struct worker *w, uint16_t port, bool at_once)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if ((c->state != CONN_HTTP && c->state != CONN_TUNNEL) || c->client.info.original.port != port)
            continue;
        join_drain(c);
        if (c->drained_port && at_once)
            abort_conn(c, OUTCOME_DRAINED);
        else if (c->drained_port && c->state == CONN_HTTP)
            drain(c);
    }
}

void conns_abort_all(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next)
        abort_conn(CONTAINER(at, struct conn, link), OUTCOME_DRAINED);
}
