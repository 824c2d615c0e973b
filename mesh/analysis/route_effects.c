/* Settings of a VirtualService that have no effect. Each table is for one level of the document. */
#include "mesh/analysis/parts.h"

#include "mesh/kinds/protection.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/snapshot/app_protocol.h"
#include "mesh/snapshot/retry_word.h"
#include "mesh/snapshot/snapshot.h"

#define RETRY_ON_GRPC                                                                              \
    (RETRY_GRPC_CANCELLED | RETRY_GRPC_DEADLINE | RETRY_GRPC_INTERNAL | RETRY_GRPC_RESOURCE |      \
     RETRY_GRPC_UNAVAILABLE)

/* The part of the document that is being examined. */
struct place {
    /* Those of all hosts. None if they are not known, or if the rules are also for gateways. */
    struct service_port *ports;
    size_t port_count;
    const struct http_rule *rule;
    const struct http_rule_match *match;
    uint32_t match_port;
    size_t destination_count;
    int32_t weight;
    bool refuses; /* the document, or the rule */
};

struct effect_row {
    const char *paths; /* separated by blanks */
    bool (*holds)(const struct place *p);
    const char *reason, *hint;
};

/* ---- ports ---- */

static bool are_all_ports(const struct place *p, bool (*is)(struct str protocol))
{
    for (size_t i = 0; i < p->port_count; i++) {
        if (!is(p->ports[i].protocol))
            return false;
    }
    return p->port_count > 0;
}

static bool is_tcp(struct str protocol)
{
    return app_protocol_of(protocol) == APP_TCP;
}

static bool is_http_or_tls(struct str protocol)
{
    return app_protocol_of(protocol) == APP_HTTP || app_is_tls(protocol);
}

static bool is_not_tls(struct str protocol)
{
    return !app_is_tls(protocol);
}

static bool is_grpc(struct str protocol)
{
    return str_eq_nocase(protocol, STR("GRPC"));
}

static bool lacks_http(const struct place *p)
{
    return are_all_ports(p, is_tcp);
}

static bool lacks_tcp(const struct place *p)
{
    return are_all_ports(p, is_http_or_tls);
}

static bool lacks_tls(const struct place *p)
{
    return are_all_ports(p, is_not_tls);
}

static bool lacks_port(const struct place *p)
{
    for (size_t i = 0; i < p->port_count; i++) {
        if (p->ports[i].number == p->match_port)
            return false;
    }
    return p->port_count > 0 && p->match_port != 0;
}

/* ---- rules ---- */

static bool answers_itself(const struct place *p)
{
    return !p->rule->delegate && (p->rule->redirect || p->rule->direct_response);
}

static bool aborts_all(const struct place *p)
{
    const struct fault_abort *a = p->rule->fault ? p->rule->fault->abort : NULL;

    return !p->rule->delegate && a && a->percentage && a->percentage->value >= 100;
}

static bool times_out_first(const struct place *p)
{
    return p->rule->retries && p->rule->timeout_ns > 0 &&
           p->rule->retries->per_try_timeout_ns > p->rule->timeout_ns;
}

static bool has_no_retry(const struct place *p)
{
    return p->rule->retries && p->rule->retries->attempts == 0;
}

static bool has_one_retry(const struct place *p)
{
    return p->rule->retries && p->rule->retries->attempts == 1;
}

/* The conditions of retryOn, where a status counts as RETRY_5XX. */
static unsigned conditions_of(const struct http_rule *r)
{
    struct str list = r->retries ? r->retries->retry_on : STR_NONE, word;
    unsigned on = 0;
    uint64_t status;

    while (str_next(&list, ',', &word))
        on |= str_uint(str_trim(word), 0, 999, &status) ? RETRY_5XX : retry_word(str_trim(word));
    return on;
}

static bool lists_no_status(const struct place *p)
{
    return conditions_of(p->rule) == RETRY_STATUS_CODES;
}

/* With perTryTimeout, 5xx has a use of its own: it retries calls that hang. */
static bool misses_grpc(const struct place *p)
{
    unsigned on = conditions_of(p->rule);

    return (on & (RETRY_5XX | RETRY_GATEWAY_ERROR)) && !(on & RETRY_ON_GRPC) &&
           p->rule->retries->per_try_timeout_ns <= 0 && are_all_ports(p, is_grpc);
}

static bool has_no_mirror(const struct place *p)
{
    return !p->rule->mirror;
}

static bool has_mirror_percentage(const struct place *p)
{
    return p->rule->mirror_percentage != NULL;
}

static bool has_delay_percentage(const struct place *p)
{
    return p->rule->fault && p->rule->fault->delay && p->rule->fault->delay->percentage;
}

static bool allows_no_origin(const struct place *p)
{
    const struct cors_policy *c = p->rule->cors_policy;

    return c && c->allow_origins_count + c->allow_origin_count == 0 &&
           c->unmatched_preflights != CORS_UNMATCHED_IGNORE;
}

static bool has_allow_origins(const struct place *p)
{
    return p->rule->cors_policy && p->rule->cors_policy->allow_origins_count > 0;
}

/* ---- matches and destinations ---- */

/* A delegate's match may bring the uri. */
static bool has_no_uri(const struct place *p)
{
    return p->match->uri.kind == MATCH_ANY && !p->rule->delegate;
}

static bool names_gateways(const struct place *p)
{
    return p->match->gateways_count > 0;
}

static bool is_only_destination(const struct place *p)
{
    return p->destination_count == 1 && p->weight > 0 && p->weight < 100;
}

/* ---- the tables ---- */

#define REMOVE_ONE "remove one of the two"

/* clang-format off */
static const struct effect_row document_rows[] = {
    {"http", lacks_http, "no port of the hosts is HTTP", "declare the port's protocol as HTTP, HTTP2 or GRPC, or use tcp rules"},
    {"tcp", lacks_tcp, "all ports of the hosts are HTTP or TLS", "use http or tls rules"},
    {"tls", lacks_tls, "no port of the hosts is TLS or HTTPS", "declare the port's protocol as TLS, or use tcp rules"},
};

static const struct effect_row rule_rows[] = {
    {"timeout retries mirror mirrors", answers_itself, "a redirect or directResponse forwards no request", "remove it"},
    {"timeout retries", aborts_all, "fault aborts every request before it is forwarded", "inject the fault at the next service instead"},
    {"retries.perTryTimeout", times_out_first, "timeout passes first, so a slow attempt is not retried", "make it shorter than timeout"},
    {"retries.backoff retries.retryIgnorePreviousHosts", has_no_retry, "attempts is 0 or absent, which turns retries off", "set attempts"},
    {"retries.retryRemoteLocalities", has_one_retry, "other localities are tried from the second retry on", "set attempts to 2 or more"},
    {"retries.retryOn", lists_no_status, "it lists no status", "add statuses, as in retryOn: \"503\""},
    {"retries.retryOn", misses_grpc, "gRPC reports errors with HTTP status 200, so only broken connections are retried", "add unavailable"},
    {"mirrorPercent mirrorPercentage", has_no_mirror, "the rule has no mirror", "each of mirrors has its own percentage"},
    {"mirrorPercent", has_mirror_percentage, "mirrorPercentage takes precedence", REMOVE_ONE},
    {"fault.delay.percent", has_delay_percentage, "percentage takes precedence", REMOVE_ONE},
    {"corsPolicy", allows_no_origin, "it allows no origin", "set allowOrigins"},
    {"corsPolicy.allowOrigin", has_allow_origins, "allowOrigins takes precedence", REMOVE_ONE},
};

static const struct effect_row http_match_rows[] = {
    {"ignoreUriCase", has_no_uri, "the match has no uri", "remove it"},
    {"sourceLabels sourceNamespace", names_gateways, "a match that names gateways ignores the caller", "remove gateways from the match"},
};

static const struct effect_row match_rows[] = {
    {"port", lacks_port, "no host has this port, so the match never holds", "use the port that callers address"},
};

static const struct effect_row destination_rows[] = {
    {"weight", is_only_destination, "the only destination gets all traffic", "add a destination for the rest"},
};
/* clang-format on */

static bool loses_refusal(const struct effect_row *r, const struct place *p)
{
    return p->refuses && (r->holds == lacks_http || r->holds == lacks_port);
}

static void apply_rows(const struct check *c, const struct node *message, const struct place *p,
                       const struct effect_row *rows, size_t count)
{
    for (const struct effect_row *r = rows; r < rows + count; r++) {
        struct str paths = str_from(r->paths);
        const struct node *n;

        while ((n = effects_next_setting(message, &paths)) && r->holds(p))
            effects_warn(c, n, r->reason, r->hint, loses_refusal(r, p));
    }
}

static void check_route(const struct check *c, struct place *p,
                        const struct rule_destination *route, size_t count)
{
    p->destination_count = count;
    for (size_t i = 0; i < count; i++) {
        p->weight = route[i].weight;
        apply_rows(c, route[i].node, p, destination_rows, COUNT(destination_rows));
    }
}

/* A rule may name further ports beside one that the hosts have. */
static bool lacks_all_ports(struct place p)
{
    bool lacks = true;

    for (size_t i = 0; i < p.rule->match_count && lacks; i++) {
        p.match_port = p.rule->match[i].port;
        lacks = lacks_port(&p);
    }
    return lacks;
}

static void check_http(const struct check *c, struct place *p, const struct http_rule *r,
                       bool is_delegate)
{
    p->rule = r;
    p->refuses = protection_rule_refuses(r) && lacks_all_ports(*p);
    apply_rows(c, r->node, p, rule_rows, COUNT(rule_rows));
    check_route(c, p, r->route, r->route_count);
    for (size_t i = 0; i < r->match_count && !is_delegate; i++) {
        p->match = &r->match[i];
        p->match_port = r->match[i].port;
        apply_rows(c, r->match[i].node, p, http_match_rows, COUNT(http_match_rows));
        apply_rows(c, r->match[i].node, p, match_rows, COUNT(match_rows));
    }
}

static void check_l4(const struct check *c, struct place *p, const struct l4_rule *rules,
                     size_t count)
{
    for (const struct l4_rule *r = rules; count > 0; r++, count--) {
        check_route(c, p, r->route, r->route_count);
        for (size_t i = 0; i < r->match_count; i++) {
            p->match_port = r->match[i].port;
            apply_rows(c, r->match[i].node, p, match_rows, COUNT(match_rows));
        }
    }
}

static void find_ports(struct world *w, const struct check *c, const struct virtual_service *vs,
                       struct place *p)
{
    struct known_service *hosts;
    size_t count = 0;

    if (world_is_partial(w) || vs->gateways_count > 1 || !virtual_service_is_for_mesh(vs))
        return;
    hosts = ARENA_ARRAY(&w->scratch, vs->hosts_count + 1, struct known_service);
    for (size_t i = 0; i < vs->hosts_count; i++) {
        if (str_has(vs->hosts[i], '*'))
            return;
        hosts[i] = services_find(w, world_fqdn(w, vs->hosts[i], c->m->ns), c->m->ns);
        if (hosts[i].port_count == 0)
            return;
        count += hosts[i].port_count;
    }
    p->ports = ARENA_ARRAY(&w->scratch, count + 1, struct service_port);
    for (size_t i = 0; i < vs->hosts_count; i++) {
        for (size_t k = 0; k < hosts[i].port_count; k++)
            p->ports[p->port_count++] = hosts[i].ports[k];
    }
}

void route_effects_check(struct world *w, const struct check *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    struct place p = {.refuses = protection_is_in(o)};

    find_ports(w, c, vs, &p);
    apply_rows(c, vs->node, &p, document_rows, COUNT(document_rows));
    for (size_t i = 0; i < vs->http_count; i++)
        check_http(c, &p, &vs->http[i], vs->hosts_count == 0);
    p.refuses = false;
    check_l4(c, &p, vs->tcp, vs->tcp_count);
    check_l4(c, &p, vs->tls, vs->tls_count);
}
