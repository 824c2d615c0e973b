/* DestinationRules become clusters: what their blocks come to for each port and subset (policy.c finds them), and
 * the workloads behind a service as endpoints. */
#include "mesh/compile/compile.h"
#include "mesh/compile/backend_tls.h"
#include "mesh/compile/endpoints.h"
#include "mesh/compile/parts.h"
#include "mesh/compile/passthrough.h"
#include "mesh/compile/refused_callers.h"

#include "mesh/base/concat.h"
#include "mesh/base/limits.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/mesh_config.h"

#define PASSTHROUGH_IDLE_MS 15000 /* nobody else can use the connection of a client that has gone */
#define NAMES_BYTES         65536

struct str compile_cluster_name(struct arena *a, uint16_t port, struct str subset, struct str fqdn)
{
    char text[STR_UINT_MAX];

    return CONCAT(a, STR("outbound|"), str_of_uint(port, text), STR("|"), subset, STR("|"), fqdn);
}

/* ---- clusters ---- */

#define SHARE_PER_CENT 10000

/* outlierDetection's defaults. */
#define OUTLIER_RUN         5
#define OUTLIER_INTERVAL_MS 10000
#define OUTLIER_BASE_MS     30000
#define OUTLIER_MAX_PERCENT 10

static uint32_t limit_of(int32_t n)
{
    return n > 0 ? (uint32_t)n : 0;
}

/* Linux takes no more. */
#define PROBE_SECONDS_MAX 32767 /* TCP_KEEPIDLE, TCP_KEEPINTVL */
#define PROBE_COUNT_MAX   127u  /* TCP_KEEPCNT */

void compile_probes(const struct tcp_keepalive *k, struct tcp_probes *out)
{
    if (!k)
        return;
    out->is_on = true;
    out->count = MIN(k->probes, PROBE_COUNT_MAX);
    out->after_s = MIN(compile_ms_or(k->time_ns, 0) / 1000, PROBE_SECONDS_MAX);
    out->every_s = MIN(compile_ms_or(k->interval_ns, 0) / 1000, PROBE_SECONDS_MAX);
}

/* Where no DestinationRule says otherwise. */
static int64_t connect_timeout_ms(const struct compiler *b)
{
    return b->mesh ? compile_ms_or(b->mesh->connect_timeout_ns, LIMIT_CONNECT_MS) : LIMIT_CONNECT_MS;
}

static void apply_tcp_pool(struct cluster *c, const struct tcp_pool *p)
{
    c->connect_timeout_ms = compile_ms_or(p->connect_timeout_ns, c->connect_timeout_ms);
    c->tcp_idle_ms = compile_ms_or(p->idle_timeout_ns, HOUR_MS);
    c->age_ms_max = compile_ms_or(p->max_connection_duration_ns, 0);
    c->limits.connections = limit_of(p->max_connections);
    compile_probes(p->tcp_keepalive, &c->probes);
}

static void apply_http_pool(struct cluster *c, const struct http_pool *p)
{
    c->http_idle_ms = compile_ms_or(p->idle_timeout_ns, HOUR_MS);
    c->requests_per_connection = limit_of(p->max_requests_per_connection);
    c->streams_per_connection = limit_of(p->max_concurrent_streams);
    if (p->use_client_protocol)
        c->http = CLUSTER_HTTP_SAME;
    if (p->http2_keepalive) {
        c->http2_probe_every_ms = compile_ms_or(p->http2_keepalive->interval_ns, 0);
        c->http2_probe_within_ms = compile_ms_or(p->http2_keepalive->timeout_ns, 0);
    }
    c->limits.pending = limit_of(p->max_pending_requests);
    c->limits.requests = limit_of(p->max_requests);
    c->limits.retries = limit_of(p->max_retries);
}

static void apply_pool(struct cluster *c, const struct connection_pool *p)
{
    if (p && p->tcp)
        apply_tcp_pool(c, p->tcp);
    if (p && p->http)
        apply_http_pool(c, p->http);
}

/* It takes the place of maxRetries. */
static void apply_budget(struct cluster *c, const struct retry_budget *b)
{
    if (!b)
        return;
    c->limits.has_retry_budget = true;
    c->limits.retry_share = (uint32_t)(b->percent * SHARE_PER_CENT);
    c->limits.retries = b->min_retry_concurrency;
    c->limits.retry_window_ms = compile_ms_or(b->budget_interval_ns, 0);
}

/* Without a name that is expected, the server must have that of the request; but one who asks for
 * another name by `sni` has the chain checked only. */
static void fill_material(struct compiler *b, struct cluster *c, const struct client_tls *t, const struct object *backend_rule)
{
    struct arena *a = &c->part.arena;
    struct tls_material *m = &c->origination->material;

    if (!t->credential_name.n)
        compile_client_files(a, t, m);
    else if (compile_client_credential(b, a, backend_rule ? backend_rule->meta.ns : b->ns, t, backend_rule != NULL, m))
        return;
    else if (backend_rule)
        findings_add(b->f, FIND_REFERENCE, SEVERITY_WARNING,
                     "a Credential is missing for the BackendTLSPolicy of %.*s, so calls fail; weft status names it",
                     STR_ARG(c->name));
    else
        findings_add(b->f, FIND_REFERENCE, SEVERITY_WARNING,
                     "%.*s cannot be called: credentialName %.*s is no Credential of namespace %.*s with what the mode "
                     "needs, or not given to this host, which is neither a gateway nor selected by the rule",
                     STR_ARG(c->name), STR_ARG(t->credential_name), STR_ARG(b->ns));
}

static void originate(struct compiler *b, struct cluster *c, const struct client_tls *t, const struct object *backend_rule)
{
    struct arena *a = &c->part.arena;
    struct origination *o = ARENA_NEW(a, struct origination);

    c->tls = CLUSTER_TLS_ORIGINATE;
    c->origination = o;
    o->skip_verify = t->insecure_skip_verify;
    o->sni = arena_str(a, t->sni);
    o->names = compile_words(a, t->subject_alt_names, t->subject_alt_names_count);
    if (o->names.n == 0)
        o->names = c->sans.n ? c->sans : o->sni;
    fill_material(b, c, t, backend_rule);
}

static void apply_tls(struct compiler *b, struct cluster *c, const struct client_tls *t, const struct object *backend_rule)
{
    if (!t)
        return;
    switch (t->mode) {
    case CLIENT_TLS_DISABLE:
        c->tls = CLUSTER_TLS_OFF;
        break;
    case CLIENT_TLS_SIMPLE:
    case CLIENT_TLS_MUTUAL:
        originate(b, c, t, backend_rule);
        break;
    case CLIENT_TLS_ISTIO_MUTUAL:
        c->tls = CLUSTER_TLS_MUTUAL;
        if (t->sni.n)
            c->sni = arena_str(&c->part.arena, t->sni);
        if (t->subject_alt_names_count)
            c->sans = compile_words(&c->part.arena, t->subject_alt_names, t->subject_alt_names_count);
        break;
    }
}

static void apply_outlier(struct cluster *c, const struct outlier_detection *o)
{
    struct outlier_policy *p = &c->outlier;

    if (!o)
        return;
    p->is_on = true;
    p->splits_local = o->split_external_local_origin_errors;
    p->errors = o->has_consecutive_5xx_errors ? o->consecutive_5xx_errors : OUTLIER_RUN;
    p->gateway_errors = o->has_consecutive_gateway_errors ? o->consecutive_gateway_errors : 0;
    p->local_failures = o->consecutive_local_origin_failures > 0 ? o->consecutive_local_origin_failures
                                                                 : OUTLIER_RUN; /* 0 is Istio's "not given" */
    p->interval_ms = compile_ms_or(o->interval_ns, OUTLIER_INTERVAL_MS);
    p->base_ms = compile_ms_or(o->base_ejection_time_ns, OUTLIER_BASE_MS);
    p->max_percent = o->max_ejection_percent > 0 ? (uint32_t)o->max_ejection_percent : OUTLIER_MAX_PERCENT;
    p->min_health_percent = o->min_health_percent > 0 ? (uint32_t)o->min_health_percent : 0;
    p->statuses = ARENA_ARRAY(&c->part.arena, o->http_error_codes_count + 1, uint32_t);
    for (size_t i = 0; i < o->http_error_codes_count; i++)
        p->statuses[p->status_count++] = o->http_error_codes[i];
}

static void apply_blocks(struct compiler *b, struct cluster *c, const struct blocks *p)
{
    compile_balance(c, p->balance);
    apply_pool(c, p->pool);
    apply_budget(c, p->budget);
    apply_tls(b, c, p->tls, p->backend_rule);
    apply_outlier(c, p->outlier);
    if (p->proxy)
        c->proxy_header = p->proxy->version == PROXY_PROTOCOL_V2 ? CLUSTER_HEADER_BINARY : CLUSTER_HEADER_TEXT;
    if (p->tunnel) {
        c->forward_to = arena_printf(&c->part.arena, "%.*s:%u", STR_ARG(p->tunnel->target_host), p->tunnel->target_port);
        c->forwards_by_post = str_eq(p->tunnel->protocol, STR("POST"));
    }
}

static void use_subset(struct arena *a, const struct labels *subset, struct endpoint_rule *r)
{
    r->subset = ARENA_ARRAY(a, subset->count + 1, struct label);
    for (size_t i = 0; i < subset->count; i++)
        r->subset[r->subset_count++] =
            (struct label){arena_str(a, subset->items[i].key), arena_str(a, subset->items[i].value)};
}

static void make_rule(const struct compiler *b, struct cluster *c, const struct service *s, const struct service_port *port,
                      const struct labels *subset, const struct blocks *blocks)
{
    struct arena *a = &c->part.arena;
    struct endpoint_rule *r = ARENA_NEW(a, struct endpoint_rule);

    c->rule = r;
    r->service = arena_str(a, s->key);
    r->port = arena_str(a, port->name);
    r->target_port = port->target_port;
    r->host_id = arena_str(a, b->self->host_id);
    if (subset)
        use_subset(a, subset, r);
    compile_locality(b, a, blocks->balance, blocks->outlier != NULL, &r->locality);
    r->min_health_percent = c->outlier.min_health_percent;
    compile_ring(r, blocks->balance);
    compile_warmup(r, blocks->balance);
}

static void unref_cluster(struct part *p)
{
    part_unref(CONTAINER(p, struct cluster, part)->endpoints);
}

/* A port whose protocol nobody declared follows its client, unless a rule for it says otherwise. An application is asked as its port
 * was declared, whatever came here. */
static bool is_upgraded(const struct compiler *b, const struct cluster *c, const struct connection_pool *p)
{
    enum h2_upgrade policy = p && p->http ? p->http->h2_upgrade : H2_UPGRADE_DEFAULT;

    if (policy == H2_UPGRADE_DEFAULT && b->mesh && c->protocol == APP_HTTP && !(p && p->http && p->http->use_client_protocol))
        policy = b->mesh->h2_upgrade;
    return policy == H2_UPGRADE_ALWAYS;
}

struct cluster *compile_new_cluster(struct compiler *b, struct str name, enum cluster_kind kind)
{
    struct cluster *c = part_new(sizeof(struct cluster));

    c->part.unref_children = unref_cluster;
    c->name = arena_str(&c->part.arena, name);
    c->kind = kind;
    c->connect_timeout_ms = connect_timeout_ms(b);
    if (b->mesh)
        compile_probes(b->mesh->tcp_keepalive, &c->probes);
    c->tcp_idle_ms = HOUR_MS;
    c->http_idle_ms = HOUR_MS;
    return c;
}

void compile_name_service(struct cluster *c, struct str fqdn, struct str name, struct str ns)
{
    c->service_fqdn = arena_str(&c->part.arena, fqdn);
    c->service_name = arena_str(&c->part.arena, name);
    c->service_ns = arena_str(&c->part.arena, ns);
}

/* A service with its workloads, while its clusters are made. */
struct member {
    const struct service *service;
    struct workload **workloads;
    size_t workload_count, cap;
    struct policy policy;
    const struct backend_rules *backend_rules;
    const struct refused_callers *refused;
};

/* An agent would take the PROXY protocol's header, which stands before everything else, for broken TLS or a broken request;
 * behind plain TCP it reaches the application. So it is not sent there (way_has_header). */
static void warn_header(struct compiler *b, const struct cluster *c)
{
    if (c->proxy_header == CLUSTER_HEADER_NONE || (c->tls == CLUSTER_TLS_OFF && c->protocol == APP_TCP))
        return;
    for (size_t i = 0; c->endpoints && i < c->endpoints->count; i++) {
        if (!c->endpoints->endpoints[i].is_mesh)
            continue;
        findings_add(b->f, FIND_VALUE, SEVERITY_WARNING,
                     "%.*s: proxyProtocol is for servers outside of the mesh; the agents before these workloads take no "
                     "such header, so it is not sent to them",
                     STR_ARG(c->name));
        return;
    }
}

/* Answers of nameservers are left out. So are the clusters of other callers, which snapshot_add_caller renames. */
static void cluster_inputs(struct compiler *b, const struct member *m, const struct service_port *port, struct str name,
                               const struct blocks *blocks)
{
    const struct service *s = m->service;
    const struct str texts[] = {s->key, s->name, s->sans, s->session_cookie, s->session_header, port->name, port->protocol};
    struct inputs *in = &b->inputs;

    inputs_begin(in, "cluster", name);
    for (size_t i = 0; i < COUNT(texts); i++)
        inputs_text(in, texts[i]);
    inputs_digest(in, b->labels_digest);
    inputs_number(in, port->target_port);
    inputs_number(in, s->is_named);
    inputs_number(in, s->is_original_dst);
    inputs_number(in, m->policy.document_count);
    for (size_t i = 0; i < m->policy.document_count; i++)
        inputs_digest(in, m->policy.documents[i]->digest);
    for (size_t i = 0; i < m->workload_count; i++)
        inputs_digest(in, m->workloads[i]->dns_name.n ? 0 : m->workloads[i]->digest);
    if (blocks->backend_rule)
        inputs_digest(in, blocks->backend_rule->digest);
    if (b->as)
        inputs_unknown(in);
}

static void fill_cluster(struct compiler *b, struct cluster *c, const struct member *m, const struct service_port *port,
                         const struct subset *subset, const struct blocks *blocks)
{
    const struct service *s = m->service;
    struct str fqdn = arena_lower(&b->tmp, s->fqdn);

    c->protocol = app_protocol_of(port->protocol);
    c->http = compile_http_of(port->protocol);
    if (b->mesh && !b->mesh->auto_mtls)
        c->tls = CLUSTER_TLS_OFF; /* but where a rule asks for it */
    c->sni = passthrough_name(&c->part.arena, port->number, subset ? subset->name : STR_NONE, fqdn);
    c->sans = arena_str(&c->part.arena, s->sans);
    apply_blocks(b, c, blocks);
    if (is_upgraded(b, c, blocks->pool))
        c->http = CLUSTER_HTTP2;
    c->is_http1_at_gateways = c->http == CLUSTER_HTTP_SAME &&
                              !(blocks->pool && blocks->pool->http && blocks->pool->http->use_client_protocol);
    compile_name_service(c, fqdn, s->name, s->ns);
    if (s->is_named)
        c->named_port = port->target_port ? port->target_port : port->number;
    else if (s->is_original_dst && port->target_port != port->number)
        c->target_port = port->target_port;
    if (c->kind == CLUSTER_ENDPOINTS) {
        make_rule(b, c, s, port, subset ? &subset->labels : NULL, blocks);
        compile_sessions(c, s);
        c->endpoints = compile_endpoints(c, m->workloads, m->workload_count, b->self->name_addresses);
        warn_header(b, c);
    }
}

/* The cluster gets TLS without authorities, which accepts no server (mesh/snapshot/closed_cluster.h). The code of the finding makes it a
 * problem of the host. */
static void close_cluster(struct compiler *b, struct cluster *c, uint16_t port, struct str why)
{
    c->tls = CLUSTER_TLS_ORIGINATE;
    c->origination = ARENA_NEW(&c->part.arena, struct origination);
    findings_add(b->f, FIND_NOT_PERMITTED, SEVERITY_WARNING, "calls of this host to port %u of %.*s are refused: %.*s", port,
                 STR_ARG(c->service_fqdn), STR_ARG(why));
}

/* Return why the calls must fail, with the remedy, if they would hide an identity from a policy that refuses it. */
static struct str find_hidden_caller(struct compiler *b, const struct member *m, const struct service_port *port,
                                     const struct subset *subset, const struct blocks *blocks)
{
    const bool shows_identity = blocks->tls ? blocks->tls->mode == CLIENT_TLS_ISTIO_MUTUAL : !b->mesh || b->mesh->auto_mtls;
    const struct refused_caller *refused =
        shows_identity ? NULL : refused_callers_find(m->refused, m->service, port, subset ? &subset->labels : NULL);

    if (!refused)
        return STR_NONE;
    return arena_printf(&b->tmp, "without mutual TLS they would hide %.*s from AuthorizationPolicy %.*s; %s",
                        STR_ARG(refused->identity), STR_ARG(refused->policy),
                        blocks->backend_rule ? "delete the BackendTLSPolicy, and give the port the protocol https"
                                             : "set tls.mode to ISTIO_MUTUAL in the service's DestinationRule");
}

static void service_cluster(struct compiler *b, const struct member *m,
                            const struct service_port *port, const struct subset *subset)
{
    const struct service *s = m->service;
    struct str name = compile_cluster_name(&b->tmp, port->number, subset ? subset->name : STR_NONE, arena_lower(&b->tmp, s->fqdn));
    const struct backend_choice backend = backend_tls_choose(b, m->backend_rules, s, port);
    struct blocks blocks = {0};
    struct str obstacle;
    struct reuse_mark mark;
    struct cluster *c;

    merge_traffic_policy(m->policy.top, port->number, &blocks);
    merge_traffic_policy(subset ? subset->traffic_policy : NULL, port->number, &blocks);
    blocks.backend_rule = backend.rule;
    if (blocks.backend_rule)
        blocks.tls = ((const struct destination_rule *)blocks.backend_rule->spec)->traffic_policy->tls;
    obstacle = backend.obstacle.n > 0 ? backend.obstacle : find_hidden_caller(b, m, port, subset, &blocks);
    cluster_inputs(b, m, port, name, &blocks);
    if (obstacle.n > 0)
        inputs_unknown(&b->inputs);
    c = reuse_find(b->reuse, &b->inputs, &mark);
    if (!c) {
        c = compile_new_cluster(b, name, s->is_original_dst || s->is_named ? CLUSTER_ORIGINAL_DST : CLUSTER_ENDPOINTS);
        fill_cluster(b, c, m, port, subset, &blocks);
        if (obstacle.n > 0)
            close_cluster(b, c, port->number, obstacle);
        reuse_end(b->reuse, &mark, &c->part);
    }
    snapshot_add_cluster(b->out, c);
}

/* What a gateway passes on to endpoints of its own network. Requests within are none of its business. */
static void passed_cluster(struct compiler *b, const struct member *m, const struct service_port *port, const struct subset *subset)
{
    const struct service *s = m->service;
    struct str fqdn = arena_lower(&b->tmp, s->fqdn);
    struct cluster *c = compile_new_cluster(b, passthrough_name(&b->tmp, port->number, subset ? subset->name : STR_NONE, fqdn),
                                            CLUSTER_ENDPOINTS);
    struct blocks blocks = {0};

    merge_traffic_policy(m->policy.top, port->number, &blocks);
    merge_traffic_policy(subset ? subset->traffic_policy : NULL, port->number, &blocks);
    c->protocol = APP_TCP;
    c->tls = CLUSTER_TLS_PASSED;
    compile_balance(c, blocks.balance);
    /* Callers leave an instance that fails (proxy/http/pinned.h), so it has the fewest connections. */
    if (c->balance == BALANCE_LEAST_REQUEST &&
        app_protocol_of(port->protocol) != APP_TCP) {
        c->balance = BALANCE_ROUND_ROBIN;
        c->is_adaptive = false;
    }
    apply_pool(c, blocks.pool);
    apply_outlier(c, blocks.outlier);
    compile_name_service(c, fqdn, s->name, s->ns);
    make_rule(b, c, s, port, subset ? &subset->labels : NULL, &blocks);
    c->rule->is_passed = true;
    c->endpoints = compile_endpoints(c, m->workloads, m->workload_count, b->self->name_addresses);
    snapshot_add_cluster(b->out, c);
}

static void clusters_of(struct compiler *b, const struct member *m)
{
    bool is_passed = passthrough_has(b, m->service);

    for (size_t k = 0; k < m->service->port_count; k++) {
        const struct service_port *port = &m->service->ports[k];

        service_cluster(b, m, port, NULL);
        if (is_passed)
            passed_cluster(b, m, port, NULL);
        for (size_t n = 0; n < m->policy.subset_count; n++) {
            service_cluster(b, m, port, m->policy.subsets[n]);
            if (is_passed)
                passed_cluster(b, m, port, m->policy.subsets[n]);
        }
    }
}

static struct member *find_members(struct compiler *b, struct map *by_key)
{
    struct member *members = ARENA_ARRAY(&b->tmp, b->service_count + 1, struct member);

    for (size_t i = 0; i < b->service_count; i++) {
        members[i].service = b->services[i];
        map_put(by_key, b->services[i]->key, &members[i]);
    }
    for (size_t i = 0; i < b->c->workload_count; i++) {
        struct member *m = map_get(by_key, b->c->workloads[i]->service);

        if (!m)
            continue;
        m->workloads = compile_room(&b->tmp, m->workloads, m->workload_count, &m->cap,
                                    sizeof(struct workload *));
        m->workloads[m->workload_count++] = b->c->workloads[i];
    }
    return members;
}

void compile_clusters(struct compiler *b)
{
    struct backend_rules backend_rules = backend_tls_find_rules(b);
    struct refused_callers refused;
    struct map by_key;
    struct member *members;
    struct cluster *passthrough = compile_new_cluster(b, STR("PassthroughCluster"), CLUSTER_ORIGINAL_DST);

    refused_callers_init(&refused, b);
    map_init(&by_key);
    members = find_members(b, &by_key);
    for (size_t i = 0; i < b->service_count; i++) {
        struct member *m = &members[i];

        if (!compile_is_subscribed(b, m->service))
            continue;
        compile_find_policy(b, m->service, b->ns, &m->policy);
        m->backend_rules = &backend_rules;
        m->refused = &refused;
        clusters_of(b, m);
    }
    multimap_done(&backend_rules.by_host);
    refused_callers_done(&refused);
    map_done(&by_key);
    passthrough_networks(b);
    passthrough->protocol = APP_TCP;
    passthrough->http = CLUSTER_HTTP_SAME;
    passthrough->tls = CLUSTER_TLS_OFF;
    passthrough->tcp_idle_ms = 0; /* no document could change it */
    passthrough->http_idle_ms = PASSTHROUGH_IDLE_MS;
    passthrough->keeps_clients_apart = true;
    compile_name_service(passthrough, STR("unknown"), STR("PassthroughCluster"), STR("unknown"));
    snapshot_add_cluster(b->out, passthrough);
}

static struct cluster *make_inbound_cluster(struct compiler *b, const struct inbound *in, struct str name)
{
    const struct local_service *s = in->service;
    struct cluster *c = compile_new_cluster(b, name, CLUSTER_LOCAL);

    /* Only requests use this TLS; connections bring their own. The application is on this host, so it is not verified. */
    if (str_eq_nocase(in->protocol, STR("HTTPS")))
        originate(b, c, &(struct client_tls){.mode = CLIENT_TLS_SIMPLE, .insecure_skip_verify = true}, NULL);
    c->tls = CLUSTER_TLS_OFF;
    c->protocol = app_protocol_of(in->protocol);
    c->http = compile_http_of(in->protocol);
    c->local = in->app;
    /* A registration by Consul's API says where a program is, and opens it at no other address. */
    c->keeps_destination = !in->listen.family && in->app.port == in->port &&
                           !addr_is_loopback(&in->app) &&
                           addr_same_ip(&in->app, s->consul.n ? &s->app : model_local_address(b->self));
    c->local_socket = arena_str(&c->part.arena, in->app_socket);
    apply_pool(c, in->pool ? in->pool : compile_own_pool(b, in));
    if (in->offered)
        compile_name_service(c, arena_lower(&b->tmp, in->offered->fqdn), in->offered->name, s->ns);
    else
        compile_name_service(c, s->fqdn, s->name, s->ns);
    return c;
}

void compile_inbound_cluster(struct compiler *b, const struct inbound *in, struct str name)
{
    struct reuse_mark mark;
    struct cluster *c;

    compile_inbound_inputs(b, "inbound cluster", in);
    c = reuse_find(b->reuse, &b->inputs, &mark);
    if (!c) {
        c = make_inbound_cluster(b, in, name);
        reuse_end(b->reuse, &mark, &c->part);
    }
    snapshot_add_cluster(b->out, c);
}
