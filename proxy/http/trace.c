#include "proxy/http/trace.h"

#include <string.h>
#include <time.h>

#include "mesh/base/bounded.h"
#include "mesh/base/text.h"
#include "mesh/base/uninitialized.h"
#include "mesh/snapshot/trace_rule.h"
#include "proxy/http/exchange.h"
#include "proxy/http/export.h"
#include "proxy/telemetry/evaluate.h"
#include "proxy/telemetry/traces/resource.h"
#include "proxy/telemetry/traces/span.h"

#define UUID_BYTES 36u
#define UUID_MARK  14u /* the digit that says which kind of UUID it is: '4' is a random one */

enum { MARK_NONE = '4', MARK_SAMPLED = '9', MARK_FORCED = 'a', MARK_CLIENT = 'b' };

static int64_t clock_ns(clockid_t clock)
{
    struct timespec now;

    clock_gettime(clock, &now);
    return now.tv_sec * 1000000000 + now.tv_nsec;
}

static const struct trace_rule *rule_for(const struct stream_info *s)
{
    return s->rules && s->rules->traces && s->listener ? snapshot_trace_rule(s->rules, s->listener)
                                                       : NULL;
}

/* ---- the beginning ---- */

/* The version digit of a UUID; 0 if `id` is not a UUID. */
static char mark_of(struct str id)
{
    char mark = id.n == UUID_BYTES ? id.p[UUID_MARK] : 0;

    return mark == MARK_NONE || mark == MARK_SAMPLED || mark == MARK_FORCED || mark == MARK_CLIENT
               ? mark
               : 0;
}

static bool is_in_share(struct worker *w, const struct trace_rule *r, struct str id)
{
    uint64_t number;

    if (!r->by_request_id || id.n < 8 || !str_hex(str_sub(id, 0, 8), UINT32_MAX, &number))
        number = worker_random(w);
    return number % TRACE_SHARE_ALL < r->share;
}

static void set_mark(struct http_head *h, struct str id, char mark)
{
    char text[UUID_BYTES];

    memcpy(text, id.p, UUID_BYTES);
    text[UUID_MARK] = mark;
    http_set(h, STR("x-request-id"), (struct str){text, sizeof(text)});
}

static void decide(struct worker *w, const struct trace_rule *r, struct http_head *h,
                   struct trace_context *c)
{
    struct str id = STR_NONE, ignored;
    bool is_asked = http_get(h, STR("x-client-trace-id"), &ignored), is_sampled;
    char mark, wanted;

    (void)http_get(h, STR("x-request-id"), &id); /* there may be none */
    mark = r->by_request_id ? mark_of(id) : 0;
    is_sampled = (mark && mark != MARK_NONE) || is_asked || is_in_share(w, r, id);
    if (c->decision != TRACE_UNDECIDED)
        is_sampled = c->decision == TRACE_SAMPLED;
    c->decision = is_sampled ? TRACE_SAMPLED : TRACE_DROPPED;
    wanted = !is_sampled         ? MARK_NONE
             : mark != MARK_NONE ? mark
             : is_asked          ? MARK_CLIENT
                                 : MARK_SAMPLED;
    if (mark && mark != wanted)
        set_mark(h, id, wanted);
}

static void new_id(struct worker *w, uint8_t *id, size_t bytes)
{
    for (size_t i = 0; i < bytes; i += sizeof(uint64_t)) {
        uint64_t r = worker_random(w) | 1; /* zero is invalid */

        memcpy(id + i, &r, sizeof(r));
    }
}

/* For a request that is not sampled, B3 propagates only the decision, which saves headers. */
static bool propagates_decision_only(const struct trace_rule *r, const struct trace_context *c,
                                     struct http_head *h)
{
    bool wants_w3c =
        r->target.protocol != EXPORT_ZIPKIN || r->has_w3c || (c->forms & BIT(TRACE_W3C));

    if (c->decision != TRACE_DROPPED || r->is_hidden || wants_w3c ||
        trace_id_is_set(c->trace_id, TRACE_ID_BYTES))
        return false;
    if (c->forms == 0)
        http_add(h, STR("x-b3-sampled"), STR("0"));
    return true;
}

/* Start a child of the current span. */
static void start_child_span(struct worker *w, struct trace_context *c)
{
    memcpy(c->parent_id, c->span_id, SPAN_ID_BYTES);
    new_id(w, c->span_id, SPAN_ID_BYTES);
}

static bool is_gateway(const struct exchange *x)
{
    return x->client->info.kind == LISTENER_GATEWAY;
}

void trace_begin(struct exchange *x)
{
    const struct trace_rule *r = rule_for(&x->info);
    struct http_head *h = &x->down->in_head;
    struct trace_context came;
    struct trace *t;

    if (!r)
        return;
    trace_context_read(h, r->target.protocol == EXPORT_ZIPKIN ? TRACE_B3 : TRACE_W3C, &came);
    decide(x->worker, r, h, &came);
    if (propagates_decision_only(r, &came, h))
        return;
    t = ARENA_NEW(&x->arena, struct trace);
    t->context = came;
    if (came.is_w3c && came.decision == TRACE_SAMPLED)
        t->state = http_list(h, STR("tracestate"), false, &x->arena);
    if (!trace_id_is_set(t->context.trace_id, TRACE_ID_BYTES)) {
        size_t zeros = r->has_short_ids ? SPAN_ID_BYTES : 0;

        new_id(x->worker, t->context.trace_id + zeros, TRACE_ID_BYTES - zeros);
    }
    start_child_span(x->worker, &t->context);
    if (is_gateway(x)) {
        t->entry = t->context;
        start_child_span(x->worker, &t->context);
    }
    t->context.forms |= r->target.protocol == EXPORT_ZIPKIN ? BIT(TRACE_B3) : BIT(TRACE_W3C);
    t->context.forms |= r->has_w3c ? BIT(TRACE_W3C) : 0;
    if (r->is_hidden)
        trace_context_remove(h);
    else
        trace_context_write(&t->context, h);
    if (t->context.decision != TRACE_SAMPLED)
        return;
    t->start_ns = clock_ns(CLOCK_REALTIME);
    t->start_mono_ns = clock_ns(CLOCK_MONOTONIC);
    x->info.trace_id = arena_hex(&x->arena, t->context.trace_id, TRACE_ID_BYTES);
    x->info.span_id =
        arena_hex(&x->arena, is_gateway(x) ? t->entry.span_id : t->context.span_id, SPAN_ID_BYTES);
    x->trace = t;
}

void trace_pass_on(const struct stream_info *s, const struct http_head *request,
                   enum trace_decision decision, struct http_head *call)
{
    const struct trace_rule *r = rule_for(s);
    struct trace_context c;

    if (!r)
        return;
    trace_context_read(call, TRACE_W3C, &c);
    if (c.forms != 0)
        return;
    trace_context_read(request, r->target.protocol == EXPORT_ZIPKIN ? TRACE_B3 : TRACE_W3C, &c);
    if (!trace_id_is_set(c.trace_id, TRACE_ID_BYTES)) {
        if (c.decision == TRACE_DROPPED)
            http_add(call, STR("x-b3-sampled"), STR("0"));
        return;
    }
    if (decision != TRACE_UNDECIDED)
        c.decision = decision;
    trace_context_write(&c, call);
    if (c.is_w3c && http_count(request, STR("tracestate")) > 0)
        http_set(call, STR("tracestate"), http_list(request, STR("tracestate"), false, s->arena));
}

/* ---- the end ---- */

struct tags {
    struct span_tag *items;
    size_t count, cap;
};

/* Empty values are skipped. */
static void add_tag(struct tags *t, struct str name, struct str value)
{
    if (value.n > 0)
        NEXT_SLOT(t->items, t->count, t->cap) = (struct span_tag){name, value};
}

enum { ALWAYS, OF_ISTIO };

/* Source: Envoy, "Tracing"; Istio, telemetry.v1 Tracing.enableIstioTags. */
static const struct {
    struct str name;
    enum attribute value;
    int when;
} rows[] = {
    {STR_INIT("node_id"), ATTRIBUTE_HOSTNAME, ALWAYS},
    {STR_INIT("guid:x-request-id"), ATTRIBUTE_REQUEST_ID, ALWAYS},
    {STR_INIT("http.method"), ATTRIBUTE_REQUEST_METHOD, ALWAYS},
    {STR_INIT("http.protocol"), ATTRIBUTE_PROTOCOL, ALWAYS},
    {STR_INIT("http.status_code"), ATTRIBUTE_RESPONSE_CODE, ALWAYS},
    {STR_INIT("grpc.status_code"), ATTRIBUTE_GRPC_STATUS_NUMBER, ALWAYS},
    {STR_INIT("user_agent"), ATTRIBUTE_REQUEST_USERAGENT, ALWAYS},
    {STR_INIT("request_size"), ATTRIBUTE_BYTES_RECEIVED, ALWAYS},
    {STR_INIT("response_size"), ATTRIBUTE_BYTES_SENT, ALWAYS},
    {STR_INIT("response_flags"), ATTRIBUTE_RESPONSE_FLAGS, ALWAYS},
    {STR_INIT("upstream_cluster"), ATTRIBUTE_UPSTREAM_CLUSTER, ALWAYS},
    {STR_INIT("upstream_cluster.name"), ATTRIBUTE_UPSTREAM_CLUSTER, ALWAYS},
    {STR_INIT("upstream_address"), ATTRIBUTE_UPSTREAM_HOST, ALWAYS},
    {STR_INIT("peer.address"), ATTRIBUTE_DOWNSTREAM_DIRECT_REMOTE_IP, ALWAYS},
    {STR_INIT("istio.source_workload"), ATTRIBUTE_SOURCE_WORKLOAD, OF_ISTIO},
    {STR_INIT("istio.source_namespace"), ATTRIBUTE_SOURCE_NAMESPACE, OF_ISTIO},
    {STR_INIT("istio.source_canonical_service"), ATTRIBUTE_SOURCE_SERVICE, OF_ISTIO},
    {STR_INIT("istio.source_canonical_revision"), ATTRIBUTE_SOURCE_REVISION, OF_ISTIO},
    {STR_INIT("istio.source_app"), ATTRIBUTE_SOURCE_APP, OF_ISTIO},
    {STR_INIT("istio.source_app_version"), ATTRIBUTE_SOURCE_VERSION, OF_ISTIO},
    {STR_INIT("istio.destination_workload"), ATTRIBUTE_DESTINATION_WORKLOAD, OF_ISTIO},
    {STR_INIT("istio.destination_namespace"), ATTRIBUTE_DESTINATION_NAMESPACE, OF_ISTIO},
    {STR_INIT("istio.destination_canonical_service"), ATTRIBUTE_DESTINATION_SERVICE, OF_ISTIO},
    {STR_INIT("istio.destination_canonical_revision"), ATTRIBUTE_DESTINATION_REVISION, OF_ISTIO},
    {STR_INIT("istio.destination_app"), ATTRIBUTE_DESTINATION_APP, OF_ISTIO},
    {STR_INIT("istio.destination_app_version"), ATTRIBUTE_DESTINATION_VERSION, OF_ISTIO},
};

#define OTHER_TAGS 8u /* those that no row has */

/* The URL that the client requested. The scheme comes from x-forwarded-proto, because the mesh
 * always uses TLS. */
static struct str url_of(const struct stream_info *s, size_t path_max)
{
    const struct http_head *h = &s->stream->in_head;
    struct str path = h->path, scheme = h->scheme, original;

    /* set by exchange_sanitize_head */
    (void)http_get(h, STR("x-forwarded-proto"), &scheme);
    if (s->request && http_get(s->request, STR("x-envoy-original-path"), &original))
        path = original;
    path = str_sub(path, 0, path_max);
    return arena_printf(s->arena, "%.*s://%.*s%.*s", STR_ARG(scheme.n ? scheme : STR("http")),
                        STR_ARG(h->authority), STR_ARG(path));
}

static struct str custom_value(const struct stream_info *s, const struct trace_tag *t)
{
    struct str value =
        t->variable.n ? telemetry_environment(s, t->variable) : header_value(s, &t->value);

    return value.n ? value : t->otherwise;
}

static void add_tags(const struct exchange *x, const struct trace_rule *r, bool is_error,
                     struct tags *t)
{
    const struct stream_info *s = &x->info;
    const struct listener *own = s->listener;
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];

    add_tag(t, STR("component"), STR("proxy"));
    add_tag(t, STR("http.url"), url_of(s, r->path_max));
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct attribute_ref a = {.id = rows[i].value};

        if (rows[i].when == ALWAYS || r->has_istio_tags)
            add_tag(t, rows[i].name, arena_str(s->arena, attribute_text(s, &a, scratch)));
    }
    if (r->has_istio_tags) {
        add_tag(t, STR("istio.canonical_service"), own->canonical_service);
        add_tag(t, STR("istio.canonical_revision"), own->canonical_revision);
        add_tag(t, STR("istio.namespace"), own->workload_ns);
        add_tag(t, STR("istio.cluster_id"), own->network);
        add_tag(t, STR("istio.mesh_id"), r->mesh);
    }
    if (is_error)
        add_tag(t, STR("error"), STR("true"));
    for (size_t i = 0; i < r->tag_count; i++)
        add_tag(t, r->tags[i].name, custom_value(s, &r->tags[i]));
}

// "reviews.default.svc.cluster.local:9080/*": the service, and which paths its route is for.
static struct str name_of(const struct exchange *x)
{
    struct attribute_ref host = {.id = ATTRIBUTE_DESTINATION_HOST};
    struct str rest = x->info.cluster ? x->info.cluster->name : STR_NONE, port = STR_NONE, ignored,
               path = STR("/");
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct str service = attribute_text(&x->info, &host, scratch);
    enum match_kind kind = x->route ? x->route->match.path.kind : MATCH_ANY;

    if (str_cut(&rest, '|', &ignored)) /* outbound|9080|v1|HOST */
        (void)str_cut(&rest, '|', &port);
    if (kind == MATCH_EXACT || kind == MATCH_PREFIX || kind == MATCH_REGEX)
        path = x->route->match.path.text;
    return arena_printf(x->info.arena, "%.*s%s%.*s%.*s%s",
                        STR_ARG(service.n ? service : STR("unknown")), port.n ? ":" : "",
                        STR_ARG(port), STR_ARG(path),
                        kind == MATCH_EXACT || kind == MATCH_REGEX ? "" : "*");
}

static bool is_error(const struct stream_info *s)
{
    return s->status == 0 || s->status >= 500 ||
           (s->is_grpc && s->grpc_status > GRPC_OK && grpc_http_status(s->grpc_status) >= 500);
}

static void report(struct worker *w, const struct trace_rule *r, const struct span *span,
                   const struct stream_info *s)
{
    struct buf resource, record;

    buf_init(&resource, LIMIT_HEAD_BYTES);
    buf_init(&record, EXPORT_BYTES_MAX);
    if (r->target.protocol == EXPORT_ZIPKIN) {
        span_put_zipkin(span, &record);
    } else {
        resource_put(s, &resource);
        span_put_otlp(span, &record);
    }
    export_add(w, &r->target, buf_str(&resource), buf_str(&record));
    buf_done(&resource);
    buf_done(&record);
}

void trace_end(struct exchange *x)
{
    const struct trace_rule *r = x->trace ? rule_for(&x->info) : NULL;
    struct tags tags = {0};
    struct span span;

    if (!r) /* tracing has been turned off */
        return;
    span = (struct span){
        .context = &x->trace->context,
        .state = x->trace->state,
        .name = name_of(x),
        .service = r->service,
        .is_client = x->client->info.kind != LISTENER_INBOUND,
        .is_error = is_error(&x->info),
        .start_ns = x->trace->start_ns,
        .duration_ns = clock_ns(CLOCK_MONOTONIC) - x->trace->start_mono_ns,
    };
    tags.cap = COUNT(rows) + OTHER_TAGS + r->tag_count;
    tags.items = ARENA_ARRAY(&x->arena, tags.cap, struct span_tag);
    add_tags(x, r, span.is_error, &tags);
    span.tags = tags.items;
    span.tag_count = tags.count;
    if (!is_gateway(x) || x->info.tries > 0)
        report(x->worker, r, &span, &x->info);
    if (!is_gateway(x))
        return;
    span.context = &x->trace->entry;
    span.is_client = false;
    report(x->worker, r, &span, &x->info);
}
