#include "proxy/telemetry/calls/record.h"

#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include "mesh/base/text.h"
#include "mesh/base/uninitialized.h"
#include "mesh/schema/by_address.h"
#include "proxy/telemetry/attributes.h"
#include "proxy/wire/grpc_status.h"

static const uint16_t text_max[RECORD_TEXTS] = {
    [RECORD_ID] = 64,       [RECORD_TRACE] = 32,    [RECORD_METHOD] = 16,
    [RECORD_CALLER] = 100,  [RECORD_SERVICE] = 150, [RECORD_PATH] = 200,
    [RECORD_ROUTE] = 64,    [RECORD_RULE] = 64,     [RECORD_ALLOWED_BY] = 100,
    [RECORD_DETAILS] = 160, [RECORD_FAILURE] = 130, [RECORD_TRIES] = 208,
    [RECORD_VERSION] = 64,
};

/* Those of gRPC that are a 5xx in HTTP: UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL,
 * UNAVAILABLE, DATA_LOSS. */
#define GRPC_FAILURES (BIT(2) | BIT(4) | BIT(12) | BIT(13) | BIT(14) | BIT(15))

#define STALL_MS 500 /* a client that leaves sooner has not waited for the endpoint */

static bool ended_in_stall(const struct stream_info *s)
{
    return s->stalled_ms > 0 && s->ended_ms - s->stalled_ms >= STALL_MS &&
           (s->outcome == OUTCOME_CLIENT_GONE || s->outcome == OUTCOME_IDLE_TIMEOUT ||
            s->outcome == OUTCOME_TUNNEL_DONE);
}

/* The endpoint could not answer yet. But if bytes wait here, or the client waits for 100 Continue,
 * the endpoint has held it up. A gRPC stream is answered before it ends. */
static bool is_abandoned(const struct stream_info *s)
{
    const struct stream *d = s->stream;

    if (!d || d->in_ended || d->in.n > 0 || s->status != 0 ||
        (s->outcome != OUTCOME_CLIENT_GONE && s->outcome != OUTCOME_IDLE_TIMEOUT) ||
        d->in_head.framing == HTTP_BODY_NONE || d->in_head.framing == HTTP_BODY_TUNNEL)
        return false;
    if (d->in_body_bytes > 0)
        return !s->is_grpc;
    return !d->in_head.expect_continue || d->out_continued;
}

/* A failure is an error outcome, a 5xx status or its gRPC equivalent, or a client that left before
 * any response or during a stall. So is a request that got none until the idle timeout. */
static bool has_failed(const struct stream_info *s)
{
    if (outcome_is_error(s->outcome) || s->status >= 500 || ended_in_stall(s))
        return true;
    if (s->is_grpc && s->grpc_status > 0 && s->grpc_status < 32 &&
        (GRPC_FAILURES & BIT((unsigned)s->grpc_status)))
        return true;
    return s->stream && s->status == 0 &&
           (s->outcome == OUTCOME_CLIENT_GONE || s->outcome == OUTCOME_IDLE_TIMEOUT);
}

/* ---- making one ---- */

/* This runs for every request, so absent fields must cost almost nothing. */
struct writer {
    const struct stream_info *info;
    struct record *r;
    size_t used, room; /* of its text */
    char *scratch;
};

static inline void put(struct writer *w, enum record_text which, struct str value)
{
    size_t n = value.n;

    if (n > 0) {
        n = MIN(MIN(n, text_max[which]), w->room - w->used);
        memcpy(w->r->text + w->used, value.p, n);
        w->used += n;
    }
    w->r->ends[which] = (uint16_t)w->used;
}

/* Of an attribute that is a text. */
static inline struct str find(const struct writer *w, enum attribute id)
{
    const struct attribute_ref a = {.id = id};

    return attribute_get(w->info, &a, w->scratch).text;
}

/* Return the service's name, or else the name that the client asked for, or else the original
 * destination. Istio's metrics call every destination without a ServiceEntry "unknown". */
static struct str find_service(const struct writer *w)
{
    static const enum attribute names[] = {ATTRIBUTE_DESTINATION_HOST, ATTRIBUTE_REQUEST_HOST,
                                           ATTRIBUTE_REQUESTED_SERVER_NAME};
    struct str value = STR_NONE;

    for (size_t i = 0; i < COUNT(names) && value.n == 0; i++) {
        value = find(w, names[i]);
        if (names[i] == ATTRIBUTE_DESTINATION_HOST && str_eq(value, STR("unknown")))
            value = STR_NONE;
    }
    if (value.n == 0 && w->info->client->original.family)
        value = str_from(addr_format(&w->info->client->original, w->scratch));
    return value;
}

static struct str find_version(const struct writer *w)
{
    struct str value = find(w, ATTRIBUTE_DESTINATION_VERSION);

    return str_eq(value, STR("unknown")) ? STR_NONE : value;
}

/* Return the response code details if they differ from the outcome's. */
static struct str find_details(const struct writer *w)
{
    const struct attribute_ref a = {.id = ATTRIBUTE_RESPONSE_CODE_DETAILS};
    struct str value = attribute_text(w->info, &a, w->scratch);

    return str_eq(value, str_from(outcome_details(w->info->outcome))) ? STR_NONE : value;
}

/* Such a caller is shown by the name of its host, which may also be that of a service. */
static bool is_refused_host(const struct stream_info *s)
{
    return s->outcome == OUTCOME_ACCESS_DENIED && s->client->is_mutual && s->client->peer &&
           str_starts(s->client->peer->account, STR("host-"));
}

static bool is_refused_by_closure(const struct stream_info *s)
{
    const struct listener *l = s->outcome == OUTCOME_ACCESS_DENIED ? s->listener : NULL;

    return l && l->policy_count > 0 && l->policies[0].is_closure;
}

static struct str find_failure(const struct stream_info *s)
{
    if (ended_in_stall(s))
        return s->stream ? STR("the endpoint stalled in the middle of its answer")
                         : STR("the endpoint accepted the connection and sent nothing");
    if (!s->stream && s->outcome == OUTCOME_UPSTREAM_CLOSED && s->upstream_uri.n > 0)
        return STR("a policy may have refused it; see weft explain CALLER SERVICE on the server");
    if (s->outcome == OUTCOME_OVERFLOW && !s->failure[0]) /* the other limits name themselves */
        return STR("too many requests at a time (http2MaxRequests)");
    if (is_refused_by_closure(s))
        return STR("it is the agent's own, which has closed the service; see weft status");
    if (is_refused_host(s))
        return STR("the caller used the identity of its host; to call as a service, it needs "
                   "run_as, unit or default_caller in services.d");
    return s->failure[0] ? str_from(s->failure) : STR_NONE;
}

static uint32_t between(int64_t from_ms, int64_t to_ms)
{
    return from_ms && to_ms ? (uint32_t)MIN(MAX(to_ms - from_ms, 0), RECORD_NEVER - 1)
                            : RECORD_NEVER;
}

/* The fields are set singly, to avoid clearing the text area. */
static void put_numbers(struct record *r, const struct stream_info *s)
{
    const struct connection_info *c = s->client;
    bool is_inbound = c->kind == LISTENER_INBOUND;
    uint32_t duration_ms = between(s->started_ms, s->ended_ms);

    r->number = 0;
    r->started_wall_ms = s->started_wall_ms;
    r->bytes_received = s->stream ? s->stream->in_body_bytes : s->bytes_received;
    r->bytes_sent = s->stream ? s->stream->out_body_bytes : s->bytes_sent;
    r->caller = s->remote.family ? s->remote : c->remote;
    r->endpoint = s->upstream_host;
    r->duration_ms = duration_ms == RECORD_NEVER ? 0 : duration_ms;
    r->upload_ms = s->stream && s->stream->in_ended_ms && s->stream->in_body_bytes > 0
                       ? MIN(between(s->started_ms, s->stream->in_ended_ms), r->duration_ms)
                       : 0;
    r->sent_ms = between(s->started_ms, s->sent_ms);
    r->answered_ms = between(s->started_ms, s->answered_ms);
    r->flags = outcome_flag(s->outcome) | s->flags;
    r->status = s->status;
    r->tries = s->tries;
    r->grpc_status = (int16_t)(s->is_grpc ? s->grpc_status : -1);
    r->outcome = (uint8_t)s->outcome;
    r->is_request = s->stream != NULL;
    r->is_timed = r->is_request && !s->is_stream;
    r->is_inbound = is_inbound;
    r->is_mutual = is_inbound ? c->is_mutual : s->upstream_uri.n > 0;
    r->is_abandoned = is_abandoned(s);
    r->has_failed = !r->is_abandoned && has_failed(s);
    r->was_mtls_disabled = is_inbound && c->listener && c->listener->mtls == MTLS_DISABLE;
    r->is_direct = c->is_direct;
    r->has_own_tls = s->has_own_tls;
    r->is_gateway = c->kind == LISTENER_GATEWAY;
    r->is_by_address = stream_info_is_by_address(s);
    r->is_scrape = is_inbound && s->stream && (c->is_by_address || !c->is_mutual) &&
                   http_count(&s->stream->in_head, STR(SCRAPE_HEADER)) > 0;
}

size_t record_fill(struct record *r, size_t room, const struct stream_info *s)
{
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct writer w = {.info = s, .r = r, .room = MIN(room, sizeof(r->text)), .scratch = scratch};

    put_numbers(r, s);
    put(&w, RECORD_ID, s->stream ? find(&w, ATTRIBUTE_REQUEST_ID) : STR_NONE);
    put(&w, RECORD_TRACE, s->trace_id);
    put(&w, RECORD_METHOD, s->stream ? s->stream->in_head.method : STR_NONE);
    put(&w, RECORD_CALLER, find(&w, ATTRIBUTE_SOURCE_WORKLOAD));
    put(&w, RECORD_SERVICE, find_service(&w));
    put(&w, RECORD_VERSION, find_version(&w));
    put(&w, RECORD_PATH, s->stream ? http_path_only(s->stream->in_head.path) : STR_NONE);
    put(&w, RECORD_ROUTE, s->route);
    put(&w, RECORD_RULE, s->rule);
    put(&w, RECORD_TRIES, s->failed_tries);
    put(&w, RECORD_ALLOWED_BY, s->allowed_by);
    put(&w, RECORD_DETAILS, s->outcome == OUTCOME_ANSWERED ? STR_NONE : find_details(&w));
    put(&w, RECORD_FAILURE, find_failure(s));
    return record_bytes(r);
}

/* The address of a bound listener does not tell which service is called. Return it as FQDN:PORT,
 * which may lie in `text`, or an empty text. */
static struct str find_bound_service(const struct stream_info *s, char text[ATTRIBUTE_TEXT_MAX])
{
    const struct listener *l = s->listener;
    const struct vhost *v;
    struct str name, part;

    if (!l || !l->is_bound || l->kind != LISTENER_OUTBOUND)
        return STR_NONE;
    name = l->service;
    if (l->service_port && str_cut(&name, '/', &part)) {
        (void)snprintf(text, ATTRIBUTE_TEXT_MAX, "%.*s:%u", STR_ARG(name), l->service_port);
        return str_from(text);
    }
    v = s->stream && l->http ? listener_vhost(l, s->stream->in_head.authority) : NULL;
    name = v ? v->name : STR_NONE;
    return str_has(name, ':') && str_next(&name, ' ', &part) ? part : STR_NONE;
}

size_t record_fill_kind(struct record *r, size_t room, const struct stream_info *s)
{
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct writer w = {.info = s, .r = r, .room = MIN(room, sizeof(r->text)), .scratch = scratch};
    const struct http_head *head = s->stream ? &s->stream->in_head : NULL;
    struct str texts[RECORD_TEXTS] = {0};
    UNINITIALIZED char service[ATTRIBUTE_TEXT_MAX];

    put_numbers(r, s);
    r->endpoint = s->client->is_routed ? s->client->dialled : s->client->original;
    texts[RECORD_METHOD] = head ? head->method : STR_NONE;
    texts[RECORD_CALLER] = find(&w, ATTRIBUTE_SOURCE_WORKLOAD);
    if (r->is_inbound && r->is_mutual) /* a part of an identity would be judged wrongly */
        texts[RECORD_CALLER] =
            s->client->peer_uri.n <= text_max[RECORD_CALLER] ? s->client->peer_uri : STR_NONE;
    texts[RECORD_SERVICE] = head ? head->authority : s->client->sni;
    texts[RECORD_ROUTE] = find_bound_service(s, service);
    texts[RECORD_PATH] = head ? http_path_only(head->path) : STR_NONE;
    for (enum record_text which = 0; which < RECORD_TEXTS; which++)
        put(&w, which, texts[which]);
    return record_bytes(r);
}

size_t record_bytes(const struct record *r)
{
    return offsetof(struct record, text) + r->ends[RECORD_TEXTS - 1];
}

/* ---- printing ---- */

/* A NUL in a text would end it for some readers. */
static void print_text(struct json_writer *w, const char *name, struct str value)
{
    char text[RECORD_TEXT_MAX];

    for (size_t i = 0; i < value.n; i++)
        text[i] = value.p[i] ? value.p[i] : '?';
    json_str(w, name, (struct str){text, value.n});
}

static struct str grpc_status_name(const struct record *r)
{
    const struct stream_info s = {.is_grpc = r->grpc_status >= 0, .grpc_status = r->grpc_status};

    return attribute_text(&s, &(struct attribute_ref){.id = ATTRIBUTE_GRPC_STATUS}, NULL);
}

/* What a request without an answer waits for. */
static const char *awaited(const struct record *r)
{
    if (r->status > 0)
        return "the endpoint has stalled in the middle of its answer";
    if (r->sent_ms != RECORD_NEVER || !r->is_request)
        return "the endpoint has not answered yet";
    return r->endpoint.family ? "connecting to the endpoint"
                              : "waiting for rules, a policy, or a delay that a rule wants";
}

/* Write the reason as a sentence, with the system's or the endpoint's error. */
static void print_reason(struct json_writer *w, const struct record *r)
{
    struct str failure = record_text(r, RECORD_FAILURE), grpc = grpc_status_name(r),
               more = failure.n ? failure : grpc;
    char ip[ADDR_TEXT_MAX];
    struct buf text;

    buf_init(&text, RECORD_TEXT_MAX);
    buf_adds(&text,
             r->outcome == OUTCOME_NONE ? awaited(r) : outcome_text((enum outcome)r->outcome));
    if ((r->flags & RF_UO) && r->outcome != OUTCOME_OVERFLOW)
        buf_adds(&text, NO_RETRY_TEXT);
    if (more.n > 0 && (failure.n || r->grpc_status > 0))
        buf_printf(&text, ": %.*s", STR_ARG(more));
    /* The caller of such a record is the gateway itself. */
    if (r->is_gateway && r->caller.family && record_was_refused(r))
        buf_printf(&text, " (client %s)", addr_format_ip(&r->caller, ip));
    print_text(w, "reason", buf_str(&text));
    buf_done(&text);
}

static void print_ms(struct json_writer *w, const char *name, uint32_t ms)
{
    if (ms == RECORD_NEVER)
        json_null(w, name);
    else
        json_uint(w, name, ms);
}

static bool is_refusal(enum outcome why)
{
    static const enum outcome refusals[] = {OUTCOME_ACCESS_DENIED,     OUTCOME_BAD_TOKEN,
                                            OUTCOME_AUTHORIZER_DENIED, OUTCOME_AUTHORIZER_FAILED,
                                            OUTCOME_RATE_LIMITED,      OUTCOME_STRICT_PLAINTEXT,
                                            OUTCOME_FIREWALL_REFUSED,  OUTCOME_GUARD_REFUSED,
                                            OUTCOME_WRONG_PASSWORD,    OUTCOME_BODY_OVER_LIMIT};

    for (size_t i = 0; i < COUNT(refusals); i++) {
        if (refusals[i] == why)
            return true;
    }
    return false;
}

bool record_was_refused(const struct record *r)
{
    return is_refusal((enum outcome)r->outcome);
}

bool record_was_served(const struct record *r)
{
    return !r->has_failed && !r->is_abandoned &&
           (r->outcome == OUTCOME_ANSWERED || !is_refusal((enum outcome)r->outcome));
}

enum call_result record_result(const struct record *r)
{
    if (r->has_failed)
        return record_was_refused(r) ? CALL_REFUSED : CALL_FAILED;
    return r->status >= 400 || r->grpc_status > GRPC_CANCELLED ? CALL_CLIENT_ERROR : CALL_SERVED;
}

void record_print_kind(const struct record *r, bool with_path, struct json_writer *w)
{
    char at[ADDR_TEXT_MAX];

    json_object(w, NULL);
    json_time_ms(w, "time", record_end_ms(r));
    json_cstr(w, "side", r->is_gateway ? "gateway" : r->is_inbound ? "inbound" : "outbound");
    print_text(w, "caller", record_text(r, RECORD_CALLER));
    json_cstr(w, "from", r->caller.family ? addr_format_ip(&r->caller, at) : "");
    json_cstr(w, "to", r->endpoint.family ? addr_format(&r->endpoint, at) : "");
    json_flag(w, "mtlsDisabled", r->was_mtls_disabled);
    json_flag(w, "mutual", r->is_inbound && r->is_mutual); /* "caller" is then its identity */
    json_flag(w, "direct", r->is_direct);
    json_flag(w, "ownTls", r->has_own_tls);
    print_text(w, "authority", record_text(r, RECORD_SERVICE));
    if (record_text(r, RECORD_ROUTE).n)
        print_text(w, "service", record_text(r, RECORD_ROUTE));
    print_text(w, "method", record_text(r, RECORD_METHOD));
    if (with_path)
        print_text(w, "path", record_text(r, RECORD_PATH));
    json_end(w);
}

static void print_side(const struct record *r, struct json_writer *w)
{
    struct str caller = record_text(r, RECORD_CALLER);
    char ip[ADDR_TEXT_MAX], at[ADDR_TEXT_MAX];

    json_cstr(w, "reporter", r->is_inbound ? "destination" : "source");
    print_text(w, "caller",
               caller.n ? caller
                        : str_from(r->caller.family ? addr_format_ip(&r->caller, ip) : ""));
    json_cstr(w, "callerAddress", r->caller.family ? addr_format(&r->caller, at) : "");
    print_text(w, "service", record_text(r, RECORD_SERVICE));
}

static void print_end(const struct record *r, struct json_writer *w)
{
    struct str details = record_text(r, RECORD_DETAILS),
               usual = str_from(outcome_details((enum outcome)r->outcome));
    char flags[RESPONSE_FLAGS_TEXT], at[ADDR_TEXT_MAX];

    json_uint(w, "status", r->status);
    print_text(w, "grpcStatus", grpc_status_name(r));
    json_cstr(w, "flags", response_flags_format(r->flags, flags));
    print_text(w, "details", details.n ? details : str_eq(usual, STR("-")) ? STR_NONE : usual);
    json_cstr(w, "endpoint", r->endpoint.family ? addr_format(&r->endpoint, at) : "");
    json_uint(w, "tries", r->tries);
    json_uint(w, "durationMs", r->duration_ms);
    print_reason(w, r);
}

void record_print(const struct record *r, bool with_path, struct json_writer *w)
{
    bool refused = is_refusal((enum outcome)r->outcome);

    json_object(w, NULL);
    json_time_ms(w, "time", r->started_wall_ms);
    print_side(r, w);
    print_text(w, "method", record_text(r, RECORD_METHOD));
    if (with_path)
        print_text(w, "path", record_text(r, RECORD_PATH));
    print_end(r, w);
    print_text(w, "requestId", record_text(r, RECORD_ID));
    print_text(w, "traceId", record_text(r, RECORD_TRACE));
    print_text(w, "route", record_text(r, RECORD_ROUTE));
    print_text(w, "rule", record_text(r, RECORD_RULE));
    json_bool(w, "allowed", !refused);
    print_text(w, "policy", record_text(r, refused ? RECORD_DETAILS : RECORD_ALLOWED_BY));
    print_text(w, "failedTries", record_text(r, RECORD_TRIES));
    print_ms(w, "sentMs", r->sent_ms);
    print_ms(w, "answeredMs", r->answered_ms);
    json_uint(w, "bytesReceived", r->bytes_received);
    json_uint(w, "bytesSent", r->bytes_sent);
    json_bool(w, "mutualTls", r->is_mutual);
    json_bool(w, "failed", r->has_failed);
    json_bool(w, "waiting", r->outcome == OUTCOME_NONE);
    json_end(w);
}
