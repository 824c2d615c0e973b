/* Settings of a DestinationRule's traffic policies that have no effect.
 *
 * A block applies to some ports of some subsets, together with other blocks. Each such combination
 * is a use. A setting is reported if a row of the table holds for it in every use of its block, or
 * if its block has no use. */
#include "mesh/analysis/parts.h"

#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/protection.h"
#include "mesh/snapshot/app_protocol.h"

/* Limit (Documents): Pairs of port and subset of a DestinationRule that are checked for settings
 * without effect.
 * If exceeded: WEFT1002 if the rule has `tls` for a host outside the mesh. Otherwise it gets no
 * such warnings. */
#define USES_MAX           2000u
#define DEFAULT_EJECTION   10u
#define DEFAULT_5XX_IN_ROW 5u

struct use {
    struct blocks blocks;
    struct str protocol;  /* of the port; empty: not declared, or not known */
    size_t endpoints;     /* 0: not known */
    bool is_unresolved;   /* the caller chooses the address */
    bool is_behind_agent; /* all endpoints are registered workloads */
    bool mesh_upgrades;   /* h2UpgradePolicy of the MeshConfig */
};

/* ---- conditions; each may rely on the block of its row ---- */

static bool originates_tls(const struct use *u)
{
    return protection_originates_tls(u->blocks.tls);
}

/* With TLS origination, HTTP requests are routed to a port that is declared as TLS. */
static bool is_tcp(const struct use *u)
{
    return app_protocol_of(u->protocol) == APP_TCP && !originates_tls(u);
}

static bool is_http(const struct use *u)
{
    return app_protocol_of(u->protocol) == APP_HTTP;
}

static bool is_http2(const struct use *u)
{
    return app_is_http2(u->protocol);
}

static bool stays_http1(const struct use *u)
{
    const struct http_pool *p = u->blocks.pool->http;

    return p && is_http(u) && !is_http2(u) && !p->use_client_protocol &&
           (p->h2_upgrade == H2_UPGRADE_NEVER ||
            (p->h2_upgrade == H2_UPGRADE_DEFAULT && !u->mesh_upgrades));
}

static bool is_passthrough(const struct use *u)
{
    return u->blocks.balance && u->blocks.balance->simple == LOAD_BALANCER_PASSTHROUGH;
}

static bool has_no_endpoints(const struct use *u)
{
    return u->is_unresolved || is_passthrough(u);
}

static bool has_no_choice(const struct use *u)
{
    return u->is_unresolved && !is_passthrough(u);
}

static bool has_no_key(const struct use *u)
{
    const struct consistent_hash *h = u->blocks.balance->consistent_hash;

    return h && !h->header_name.n && !h->cookie && !h->use_source_ip && !h->query_parameter_name.n;
}

static bool makes_no_cookie(const struct use *u)
{
    const struct consistent_hash *h = u->blocks.balance->consistent_hash;

    return h && h->cookie && h->cookie->ttl_ns == DURATION_UNSET;
}

static bool has_warmup(const struct use *u)
{
    return u->blocks.balance->warmup != NULL;
}

static bool is_locality_off(const struct use *u)
{
    const struct locality_lb *l = u->blocks.balance->locality;

    return l && l->has_enabled && !l->enabled;
}

static bool distributes(const struct use *u)
{
    return u->blocks.balance->locality && u->blocks.balance->locality->distribute_count > 0;
}

/* The document's own check reports `failover` and `failoverPriority`. */
static bool cannot_fail_over(const struct use *u)
{
    const struct locality_lb *l = u->blocks.balance->locality;

    return l && !u->blocks.outlier && !is_locality_off(u) && !distributes(u) &&
           l->failover_count + l->failover_priority_count == 0;
}

static bool has_budget(const struct use *u)
{
    return u->blocks.budget != NULL;
}

static bool has_zero_retries(const struct use *u)
{
    return u->blocks.pool->http && u->blocks.pool->http->max_retries == 0;
}

static uint32_t errors_in_row(const struct outlier_detection *o)
{
    return o->has_consecutive_5xx_errors ? o->consecutive_5xx_errors : DEFAULT_5XX_IN_ROW;
}

static bool counts_nothing(const struct use *u)
{
    const struct outlier_detection *o = u->blocks.outlier;

    return errors_in_row(o) == 0 && o->consecutive_gateway_errors == 0 &&
           !o->split_external_local_origin_errors && o->min_health_percent == 0;
}

/* A single endpoint is judged as two, since the rule may be written for a second one. */
static bool may_eject_none(const struct use *u)
{
    int32_t percent = u->blocks.outlier->max_ejection_percent;

    return u->endpoints > 0 &&
           MAX(u->endpoints, (size_t)2) * (percent > 0 ? (size_t)percent : DEFAULT_EJECTION) < 100;
}

static bool has_zero_ejections(const struct use *u)
{
    return u->blocks.outlier->max_ejection_percent == 0;
}

static bool counts_5xx_first(const struct use *u)
{
    const struct outlier_detection *o = u->blocks.outlier;

    return errors_in_row(o) > 0 && o->consecutive_gateway_errors >= errors_in_row(o);
}

static bool uses_no_own_certificates(const struct use *u)
{
    return !originates_tls(u);
}

static bool shows_no_certificate(const struct use *u)
{
    return u->blocks.tls->mode == CLIENT_TLS_SIMPLE;
}

static bool is_plaintext(const struct use *u)
{
    return u->blocks.tls->mode == CLIENT_TLS_DISABLE;
}

static bool reaches_agents(const struct use *u)
{
    return u->is_behind_agent && !(is_tcp(u) && u->blocks.tls && is_plaintext(u));
}

/* ---- the table ---- */

enum block { BALANCE, POOL, OUTLIER, TLS, BUDGET, TUNNEL, PROXY, BLOCKS };

#define NOT_HTTP "the port is not HTTP", "declare the port's protocol as HTTP, HTTP2 or GRPC"
#define NO_ENDPOINTS                                                                               \
    "the caller chooses the address, so there are no endpoints to choose from",                    \
        "that is so with PASSTHROUGH, and with resolution NONE or DYNAMIC_DNS"

/* `paths` are separated by blanks; "." is the block itself. */
/* clang-format off */
static const struct row {
    enum block block;
    const char *paths;
    bool (*holds)(const struct use *u);
    const char *reason, *hint;
} rows[] = {
    {BALANCE, ".", has_no_choice, NO_ENDPOINTS},
    {BALANCE, "localityLbSetting", is_passthrough, NO_ENDPOINTS},
    {BALANCE, "localityLbSetting", cannot_fail_over,
     "near endpoints are preferred only together with outlierDetection", "add outlierDetection, or use distribute"},
    {BALANCE, "localityLbSetting.distribute localityLbSetting.failover localityLbSetting.failoverPriority", is_locality_off,
     "enabled is false", "remove one of the two"},
    {BALANCE, "localityLbSetting.failoverPriority", distributes, "distribute takes precedence", "remove one of the two"},
    {BALANCE, "consistentHash", has_no_key,
     "it names nothing to hash", "set httpHeaderName, httpCookie, httpQueryParameterName or useSourceIp"},
    {BALANCE, "consistentHash.httpHeaderName consistentHash.httpCookie consistentHash.httpQueryParameterName", is_tcp, NOT_HTTP},
    {BALANCE, "consistentHash.httpCookie.path consistentHash.httpCookie.attributes", makes_no_cookie,
     "no cookie is made without ttl", "set ttl; 0s makes a session cookie"},
    {BALANCE, "warmupDurationSecs", has_warmup, "warmup takes precedence", "remove one of the two"},
    {POOL, "http", is_tcp, NOT_HTTP},
    {POOL, "http.maxRetries", has_budget, "retryBudget takes precedence", "remove one of the two"},
    {POOL, "http.maxRetries", has_zero_retries, "0 means no limit", "to turn retries off, set retries.attempts to 0 in a VirtualService"},
    {POOL, "http.maxConcurrentStreams http.http2KeepAlive", stays_http1,
     "requests to this port are sent as HTTP/1.1", "declare the port as HTTP2, or set h2UpgradePolicy to UPGRADE"},
    {POOL, "http.h2UpgradePolicy", is_http2, "the port is declared as HTTP/2", "change the port's protocol instead"},
    {OUTLIER, ".", has_no_endpoints, NO_ENDPOINTS},
    {OUTLIER, ".", counts_nothing, "all thresholds are 0", "set consecutive5xxErrors or consecutiveGatewayErrors"},
    {OUTLIER, ".", may_eject_none,
     "maxEjectionPercent (10 if it is not set) is less than one of the service's endpoints, so none is ejected", "set maxEjectionPercent to 50"},
    {OUTLIER, "maxEjectionPercent", has_zero_ejections, "0 means the default of 10", "to eject nothing, remove outlierDetection"},
    {OUTLIER, "consecutiveGatewayErrors", counts_5xx_first,
     "consecutive5xxErrors (5 if it is not set) counts these errors too, and is reached no later", "lower it, or set consecutive5xxErrors to 0"},
    {OUTLIER, "outlierDetectionHttpErrorCodes", is_tcp, NOT_HTTP},
    {TLS, "clientCertificate privateKey caCertificates caCrl credentialName insecureSkipVerify", uses_no_own_certificates,
     "the mode is neither SIMPLE nor MUTUAL", "set mode, which is DISABLE by default, or remove this"},
    {TLS, "clientCertificate privateKey", shows_no_certificate, "mode SIMPLE shows no certificate", "set mode to MUTUAL"},
    {TLS, "sni subjectAltNames", is_plaintext, "the mode is DISABLE", "set mode, which is DISABLE by default, or remove this"},
    {BUDGET, ".", is_tcp, NOT_HTTP},
    {TUNNEL, ".", is_http, "HTTP requests are not tunnelled", "declare the port's protocol as TCP"},
    {PROXY, ".", reaches_agents, "the header is not sent to agents", "use it for servers outside the mesh"},
};
/* clang-format on */

/* ---- the examination ---- */

/* A setting that a row names, in a block that has a use. */
struct setting {
    const struct node *node;
    const struct row *row;       /* the first that held */
    size_t last_use, last_inert; /* numbers of uses, from 1 */
    size_t uses, inert_uses;
    bool is_unsafe; /* it is meant for TLS, and calls go in plaintext */
};

struct survey {
    struct world *world;
    struct map settings; /* by the address of the node */
    size_t use_count;
    bool has_plaintext; /* some calls leave the mesh without settings of TLS */
};

static struct str key_of(const struct node *const *n)
{
    return (struct str){(const char *)n, sizeof(const struct node *)};
}

static void count_use(struct survey *s, const struct node *n, const struct row *holding,
                      bool is_unsafe)
{
    struct setting *x = map_get(&s->settings, key_of(&n));

    if (!x) {
        x = ARENA_NEW(&s->world->scratch, struct setting);
        x->node = n;
        map_put(&s->settings, key_of(&n), x);
    }
    x->uses += x->last_use != s->use_count;
    x->last_use = s->use_count;
    if (!holding || x->last_inert == s->use_count)
        return;
    x->inert_uses++;
    x->is_unsafe = is_unsafe && !str_eq(n->key, STR("insecureSkipVerify"));
    x->last_inert = s->use_count;
    x->row = x->row ? x->row : holding;
}

#define NODE_OF(block) ((block) ? (block)->node : NULL)

static void examine_use(struct survey *s, const struct use *u)
{
    const struct blocks *b = &u->blocks;
    const struct node *const nodes[BLOCKS] = {
        NODE_OF(b->balance), NODE_OF(b->pool),   NODE_OF(b->outlier), NODE_OF(b->tls),
        NODE_OF(b->budget),  NODE_OF(b->tunnel), NODE_OF(b->proxy)};

    s->use_count++;
    for (size_t i = 0; i < BLOCKS; i++) {
        if (nodes[i])
            count_use(s, nodes[i], NULL, false);
    }
    for (const struct row *r = rows; r < rows + COUNT(rows); r++) {
        struct str paths = str_from(r->paths);
        const struct node *n;

        while (nodes[r->block] && (n = effects_next_setting(nodes[r->block], &paths)))
            count_use(s, n, r->holds(u) ? r : NULL, r->block == TLS && is_plaintext(u));
    }
}

static bool is_inert(const struct survey *s, const struct node *n)
{
    const struct setting *x = map_get(&s->settings, key_of(&n));

    return x && x->inert_uses == x->uses;
}

/* The members of a setting that is reported are not reported again. */
static void report_inert(const struct survey *s, const struct check *c)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&s->settings, &i));) {
        const struct setting *x = e->value;
        const struct node *outer = x->node->parent;

        while (outer && !is_inert(s, outer))
            outer = outer->parent;
        if (!outer && is_inert(s, x->node))
            effects_warn(c, x->node, x->row->reason, x->row->hint, x->is_unsafe);
    }
}

static void report_unused_blocks(const struct survey *s, const struct check *c,
                                 const struct node *holder, const char *reason, const char *hint)
{
    struct str paths = STR("loadBalancer connectionPool outlierDetection tls");
    const struct node *n;

    while ((n = effects_next_setting(holder, &paths))) {
        if (!map_get(&s->settings, key_of(&n)))
            effects_warn(c, n, reason, hint,
                         s->has_plaintext &&
                             str_has_word(STR("SIMPLE MUTUAL"), node_text(n, "mode")));
    }
}

static void report_unused(const struct survey *s, const struct check *c,
                          const struct traffic_policy *p)
{
    if (!p)
        return;
    report_unused_blocks(s, c, p->node, "portLevelSettings replace it for every port",
                         "repeat it in the entries of the ports");
    for (size_t i = 0; i < p->port_level_count; i++)
        report_unused_blocks(s, c, p->port_level[i].node,
                             "the service has no such port, or an earlier entry has it",
                             "use the port that callers address, once");
}

/* ---- the uses ---- */

static size_t count_port_entries(const struct destination_rule *r)
{
    size_t n = r->traffic_policy ? r->traffic_policy->port_level_count : 0;

    for (size_t i = 0; i < r->subsets_count; i++)
        n += r->subsets[i].traffic_policy ? r->subsets[i].traffic_policy->port_level_count : 0;
    return n;
}

static void add_named_ports(struct known_service *s, const struct traffic_policy *p)
{
    for (size_t i = 0; p && i < p->port_level_count; i++)
        s->ports[s->port_count++].number = (uint16_t)p->port_level[i].port.number;
}

/* Where the ports are not known, assume those that the rule names, and port 0 for all others. */
static void assume_ports(struct world *w, const struct destination_rule *r, struct known_service *s)
{
    s->ports = ARENA_ARRAY(&w->scratch, count_port_entries(r) + 1, struct service_port);
    s->port_count = 1;
    add_named_ports(s, r->traffic_policy);
    for (size_t i = 0; i < r->subsets_count; i++)
        add_named_ports(s, r->subsets[i].traffic_policy);
}

static bool mesh_upgrades(struct world *w)
{
    const struct object *o =
        world_find(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));

    return o ? ((const struct mesh_config *)o->spec)->h2_upgrade == H2_UPGRADE_ALWAYS
             : world_is_partial(w);
}

static void examine_subset(struct survey *s, const struct destination_rule *r,
                           const struct subset *subset, const struct known_service *service)
{
    struct use u = {.is_unresolved = services_is_unresolved(service),
                    .is_behind_agent = service->is_registered && service->documents.count == 0,
                    .mesh_upgrades = mesh_upgrades(s->world)};

    for (size_t i = 0; i < service->port_count; i++) {
        u.blocks = (struct blocks){0};
        u.protocol = service->ports[i].protocol;
        merge_traffic_policy(r->traffic_policy, service->ports[i].number, &u.blocks);
        merge_traffic_policy(subset->traffic_policy, service->ports[i].number, &u.blocks);
        if (u.blocks.outlier && u.endpoints == 0)
            u.endpoints = services_count_endpoints(s->world, service, &subset->labels);
        s->has_plaintext |= !u.blocks.tls && !service->is_registered && !app_is_tls(u.protocol);
        examine_use(s, &u);
    }
}

static bool is_for_all_callers(const struct destination_rule *r)
{
    return !r->workload_selector && r->export_to_count == 0;
}

/* Return another rule of the namespace whose trafficPolicy competes for the host, or NULL. */
static const struct object *find_other_policy(const struct world *w, const struct check *c,
                                              struct str fqdn)
{
    struct multimap_list list = multimap_get(&w->index->policies, fqdn);

    for (const struct object *o; !str_has(fqdn, '*') && (o = pop_last(&list));) {
        const struct destination_rule *r = o->spec;

        if (!world_is_same(c, o) && str_eq(o->meta.ns, c->m->ns) && r->traffic_policy &&
            is_for_all_callers(r))
            return o;
    }
    return NULL;
}

static bool loses_tls(struct world *w, const struct object *o, const struct object *other)
{
    const struct destination_rule *own = o->spec, *rival = other->spec;

    return protection_policy_encrypts(own->traffic_policy) &&
           !protection_policy_encrypts(rival->traffic_policy) && world_is_older(w, other, o);
}

void policy_effects_check(struct world *w, const struct check *c, const struct object *o)
{
    const struct destination_rule *r = o->spec;
    struct str fqdn = world_fqdn(w, r->host, c->m->ns);
    const struct object *other = find_other_policy(w, c, fqdn);
    struct known_service service = {.fqdn = fqdn};
    struct survey s = {.world = w};

    if (other && r->traffic_policy && is_for_all_callers(r))
        UNSAFE_IF(loses_tls(w, o, other), c, FIND_NO_EFFECT, r->traffic_policy->node,
                  "%.*s has a trafficPolicy for %.*s too, and only the older one has an effect",
                  STR_ARG(object_label(&w->scratch, &other->meta)), STR_ARG(fqdn))
            ->hint = STR("merge the two");
    if (other && !r->traffic_policy) /* the subsets inherit blocks that are not examined here */
        return;
    if (!str_has(fqdn, '*') && !world_is_partial(w))
        service = services_find(w, fqdn, c->m->ns);
    if (service.port_count == 0)
        assume_ports(w, r, &service);
    if (service.port_count * (r->subsets_count + 1) > USES_MAX) {
        w->omitted_searches++;
        return;
    }
    examine_subset(&s, r, &(struct subset){0}, &service);
    for (size_t i = 0; i < r->subsets_count; i++)
        examine_subset(&s, r, &r->subsets[i], &service);
    report_inert(&s, c);
    report_unused(&s, c, r->traffic_policy);
    for (size_t i = 0; i < r->subsets_count; i++)
        report_unused(&s, c, r->subsets[i].traffic_policy);
    map_done(&s.settings);
}
