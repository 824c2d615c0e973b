/* Some fields here are deprecated in Envoy's API. They are the ones that older gRPC clients read.
 */
#include "cmd/modules/grpc/agent/xds_grpc.h"

#include "cmd/modules/grpc/agent/xds_rules.h"
#include "mesh/os/log.h"
#include "mesh/snapshot/retry_word.h"

#define BY_AGENT "agent|" /* prefix of the clusters whose endpoint is a virtual address */
/* The limit for all localities of a priority together: clients add the weights in 32 bits. */
#define WEIGHT_MAX (1u << 30)

static void fill_ads_source(struct msg m)
{
    msg_at(m, "ads");
    msg_word(m, "resource_api_version", "V3");
}

/* ---- Listener ---- */

static enum xds_found build_listener(const struct xds_view *v, struct str name, struct msg m)
{
    struct xds_place p;
    struct msg manager;

    if (xds_find_place(v, name, &p) == XDS_MISSING)
        return XDS_MISSING;
    msg_text(m, "name", name);
    manager = msg_any(msg_at(m, "api_listener.api_listener"), MSG_HTTP_CONNECTION_MANAGER);
    fill_ads_source(msg_at(manager, "rds.config_source"));
    msg_text(manager, "rds.route_config_name", name);
    msg_extension(manager, "http_filters[]", "router", MSG_ROUTER);
    return XDS_FOUND;
}

/* ---- RouteConfiguration ---- */

static void fill_regex(struct msg m, struct str regex)
{
    msg_at(m, "google_re2");
    msg_opt_text(m, "regex", regex);
}

static void fill_header_match(struct msg m, const struct header_match *h)
{
    msg_text(m, "name", h->name);
    switch (h->value.kind) {
    case MATCH_ANY: /* xds_refuse_routes excludes this */
    case MATCH_PRESENT:
        msg_bool(m, "present_match", true);
        break;
    case MATCH_EXACT:
        msg_text(m, "exact_match", h->value.text);
        break;
    case MATCH_PREFIX:
        msg_text(m, "prefix_match", h->value.text);
        break;
    case MATCH_REGEX:
        fill_regex(msg_at(m, "safe_regex_match"), h->value.text);
        break;
    }
}

static void fill_match(struct msg m, const struct route_match *from)
{
    switch (from->path.kind) {
    case MATCH_ANY:
    case MATCH_PRESENT:
        msg_word(m, "prefix", "");
        break;
    case MATCH_PREFIX:
        msg_text(m, "prefix", from->path.text);
        break;
    case MATCH_EXACT:
        msg_text(m, "path", from->path.text);
        break;
    case MATCH_REGEX:
        fill_regex(msg_at(m, "safe_regex"), from->path.text);
        break;
    }
    if (from->path_nocase)
        msg_bool(m, "case_sensitive", false);
    for (size_t i = 0; i < from->header_count; i++)
        fill_header_match(msg_at(m, "headers[]"), &from->headers[i]);
}

/* Only statuses are listed: gRPC always retries failed connections and refused streams. */
static void add_retries(struct msg action, const struct retry_policy *r)
{
    const unsigned statuses = RETRY_GRPC_CANCELLED | RETRY_GRPC_DEADLINE | RETRY_GRPC_INTERNAL |
                              RETRY_GRPC_RESOURCE | RETRY_GRPC_UNAVAILABLE;
    struct buf list;

    buf_init(&list, 256);
    retry_words_print(r->on & statuses, &list);
    if (r->attempts && list.n) {
        struct msg m = msg_at(action, "retry_policy");

        msg_text(m, "retry_on", arena_str(m.arena, buf_str(&list)));
        msg_uint(m, "num_retries", r->attempts);
        msg_opt_duration(m, "retry_back_off.base_interval", r->backoff_base_ms);
    }
    buf_done(&list);
}

static void add_destinations(struct msg action, const struct route *r)
{
    uint64_t total = 0;

    if (r->cluster_count == 1) {
        msg_text(action, "cluster", r->clusters[0].cluster);
        return;
    }
    for (size_t i = 0; i < r->cluster_count; i++) {
        struct msg one = msg_at(action, "weighted_clusters.clusters[]");

        msg_text(one, "name", r->clusters[i].cluster);
        msg_uint(one, "weight", r->clusters[i].weight);
        total += r->clusters[i].weight;
    }
    msg_uint(action, "weighted_clusters.total_weight", total);
}

static void fill_route(struct msg m, const struct route *r)
{
    struct msg action;

    fill_match(msg_at(m, "match"), &r->match);
    action = msg_at(m, "route");
    add_destinations(action, r);
    add_retries(action, &r->retry);
    msg_opt_duration(action, "max_stream_duration.max_stream_duration", r->timeout_ms);
    msg_opt_text(m, "name", r->name);
}

static void fill_route_to_agent(struct msg m, struct str name)
{
    msg_word(m, "match.prefix", "");
    msg_text(m, "route.cluster", arena_printf(m.arena, BY_AGENT "%.*s", STR_ARG(name)));
}

static enum xds_found build_routes(const struct xds_view *v, struct str name, struct msg m)
{
    const struct vhost *host = NULL;
    struct xds_place p;
    enum xds_found found = xds_find_place(v, name, &p);

    if (found != XDS_FOUND)
        return found;
    if (p.listener->http)
        host = listener_vhost(p.listener, name);
    msg_text(m, "name", name);
    m = msg_at(m, "virtual_hosts[]");
    msg_text(m, "name", name);
    msg_word(m, "domains[]", "*");
    if (host && !xds_refuse_routes(v, host)) {
        for (size_t i = 0; i < host->route_count; i++)
            fill_route(msg_at(m, "routes[]"), &host->routes[i]);
    } else {
        fill_route_to_agent(msg_at(m, "routes[]"), name);
    }
    return XDS_FOUND;
}

/* ---- Cluster ---- */

static bool is_first_with_identity(const struct endpoint_set *set, size_t i)
{
    for (size_t k = 0; k < i; k++) {
        if (str_eq(set->endpoints[k].identity, set->endpoints[i].identity))
            return false;
    }
    return true;
}

/* The client accepts the names that the rules give, or else the identities of the endpoints. */
static void fill_validation(struct msg m, const struct cluster *c, const struct endpoint_set *set)
{
    for (struct str list = c->sans, name; str_next(&list, ' ', &name);)
        msg_text(m, "match_subject_alt_names[].exact", name);
    for (size_t i = 0; !c->sans.n && i < set->count; i++) {
        if (is_first_with_identity(set, i))
            msg_text(m, "match_subject_alt_names[].exact", set->endpoints[i].identity);
    }
    msg_word(m, "ca_certificate_provider_instance.instance_name", XDS_CERTIFICATES);
}

static void add_tls(struct msg m, const struct cluster *c, const struct endpoint_set *set)
{
    m = msg_extension(m, "transport_socket", "envoy.transport_sockets.tls",
                      MSG_UPSTREAM_TLS_CONTEXT);
    m = msg_at(m, "common_tls_context");
    fill_validation(msg_at(m, "validation_context"), c, set);
    msg_word(m, "tls_certificate_provider_instance.instance_name", XDS_CERTIFICATES);
}

static void fill_cluster(struct msg m, struct str name, uint32_t requests)
{
    msg_text(m, "name", name);
    msg_word(m, "type", "EDS");
    fill_ads_source(msg_at(m, "eds_cluster_config.eds_config"));
    /* Without this field gRPC applies a default limit. */
    msg_uint(m, "circuit_breakers.thresholds[].max_requests", requests ? requests : UINT32_MAX);
}

/* A client that got the cluster from the previous agent keeps it until the rules have arrived. */
static enum xds_found missing_cluster(const struct xds_view *v, struct str name)
{
    return xds_find_cluster(v, name) == XDS_PENDING ? XDS_PENDING : XDS_MISSING;
}

static enum xds_found build_cluster(const struct xds_view *v, struct str name, struct msg m)
{
    const struct endpoint_set *set;
    const struct cluster *c;
    struct xds_place p;

    if (str_starts(name, STR(BY_AGENT))) {
        if (xds_find_place(v, str_sub(name, sizeof(BY_AGENT) - 1, name.n), &p) == XDS_MISSING)
            return XDS_MISSING;
        fill_cluster(m, name, 0);
        return XDS_FOUND;
    }
    c = v->connects ? snapshot_cluster(v->rules, name) : NULL;
    set = c && !xds_refuse_cluster(c) ? v->endpoints(v->arg, c) : NULL;
    if (!set || set->count == 0) /* there is no identity to verify */
        return missing_cluster(v, name);
    fill_cluster(m, name, c->limits.requests);
    if (xds_tls_of(c, set) != XDS_TLS_NEVER)
        add_tls(m, c, set);
    return XDS_FOUND;
}

/* ---- ClusterLoadAssignment ---- */

static void add_endpoint(struct msg locality, const struct addr *at)
{
    struct msg m = msg_at(locality, "lb_endpoints[].endpoint.address.socket_address");
    char text[ADDR_TEXT_MAX];

    msg_text(m, "address", arena_str(m.arena, str_from(addr_format_ip(at, text))));
    msg_uint(m, "port_value", at->port);
}

static struct msg add_locality(struct msg assignment, uint32_t weight)
{
    struct msg m = msg_at(assignment, "endpoints[]");

    msg_word(m, "locality.region", "weight");
    msg_text(m, "locality.zone", arena_printf(m.arena, "%u", weight));
    return m;
}

/* An endpoint whose host may be down is used only if there are no others. */
static bool is_used(const struct endpoint_set *set, const struct endpoint *e)
{
    bool has_better = false;

    for (size_t i = 0; e->is_last_resort && i < set->count && !has_better; i++)
        has_better = !set->endpoints[i].is_last_resort;
    return !has_better;
}

struct group {
    uint32_t priority, weight;
};

/* Find the group after `last`, ordered by priority and weight. Returns false at the end. */
static bool next_group(const struct endpoint_set *set, const struct group *last, struct group *out)
{
    bool has = false;

    for (size_t i = 0; i < set->count; i++) {
        const struct endpoint *e = &set->endpoints[i];
        struct group g = {e->priority, e->weight};

        if (last && (g.priority < last->priority ||
                     (g.priority == last->priority && g.weight <= last->weight)))
            continue;
        if (has && (g.priority > out->priority ||
                    (g.priority == out->priority && g.weight >= out->weight)))
            continue;
        if (!is_used(set, e))
            continue;
        *out = g;
        has = true;
    }
    return has;
}

static uint64_t weight_of(const struct endpoint_set *set, uint32_t priority)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < set->count; i++)
        sum += set->endpoints[i].priority == priority ? set->endpoints[i].weight : 0;
    return sum;
}

/* gRPC spreads calls evenly over the endpoints of a locality, and by weight over localities. So
 * the endpoints of one weight form one locality. */
static void add_localities(struct msg assignment, const struct endpoint_set *set)
{
    struct group g = {0}, last = {0};
    uint32_t priority = 0; /* without gaps */

    for (bool has = next_group(set, NULL, &g); has; has = next_group(set, &last, &g)) {
        uint64_t scale = weight_of(set, g.priority) / WEIGHT_MAX + 1, weight = 0;
        struct msg m = add_locality(assignment, g.weight);

        for (size_t i = 0; i < set->count; i++) {
            const struct endpoint *e = &set->endpoints[i];

            if (e->priority != g.priority || e->weight != g.weight || !is_used(set, e))
                continue;
            add_endpoint(m, &e->addr);
            weight += e->weight;
        }
        msg_uint(m, "load_balancing_weight", MAX(weight / scale, 1));
        msg_opt_uint(m, "priority", priority);
        last = g;
        if (next_group(set, &last, &g) && g.priority != last.priority)
            priority++;
    }
}

static enum xds_found build_endpoints(const struct xds_view *v, struct str name, struct msg m)
{
    const struct cluster *c;
    const struct endpoint_set *set;
    struct xds_place p;

    if (str_starts(name, STR(BY_AGENT))) {
        enum xds_found found = xds_find_place(v, str_sub(name, sizeof(BY_AGENT) - 1, name.n), &p);

        if (found != XDS_FOUND)
            return found;
        msg_text(m, "cluster_name", name);
        m = add_locality(m, 1);
        add_endpoint(m, &p.at);
        msg_uint(m, "load_balancing_weight", 1);
        return XDS_FOUND;
    }
    c = v->connects ? snapshot_cluster(v->rules, name) : NULL;
    set = c ? v->endpoints(v->arg, c) : NULL;
    if (!set)
        return missing_cluster(v, name);
    msg_text(m, "cluster_name", name);
    add_localities(m, set);
    return XDS_FOUND;
}

/* ---- all types ---- */

/* There are no secrets: gRPC reads certificates from files. */
static const struct {
    enum xds_found (*build)(const struct xds_view *v, struct str name, struct msg m);
    enum msg_type message;
} resources[XDS_TYPES] = {
    [XDS_LISTENER] = {build_listener, MSG_LISTENER},
    [XDS_ROUTE] = {build_routes, MSG_ROUTE_CONFIGURATION},
    [XDS_CLUSTER] = {build_cluster, MSG_CLUSTER},
    [XDS_ENDPOINTS] = {build_endpoints, MSG_CLUSTER_LOAD_ASSIGNMENT},
};

enum xds_found xds_grpc_build(const struct xds_view *v, enum xds_type type, struct str name,
                              struct msg out)
{
    return resources[type].build ? resources[type].build(v, name, out) : XDS_MISSING;
}

enum xds_found xds_grpc_find(const struct xds_view *v, enum xds_type type, struct str name,
                             struct buf *out)
{
    enum xds_found found;
    struct arena arena;
    struct err err;
    struct msg m;

    arena_init(&arena);
    m = msg_new(&arena);
    found = xds_grpc_build(v, type, name, m);
    if (found == XDS_FOUND && msg_encode(m.node, resources[type].message, out, &err)) {
        log_error("cannot encode the xDS resource %.*s: %s", STR_ARG(name), err.text);
        found = XDS_PENDING; /* the client keeps what it has */
    }
    arena_done(&arena);
    return found;
}
