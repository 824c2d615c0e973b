#include "mesh/kinds/site.h"

#include "mesh/base/concat.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/model.h"

const char *const site_restriction_names[SITE_RESTRICTIONS] = {"allow", "login", "password"};

bool site_is_gateway(const struct object *o)
{
    return o->meta.kind->id == KIND_GATEWAY && labels_get(&o->meta.labels, STR(SITE_LABEL)).n > 0;
}

const struct virtual_service *site_virtual_service(const struct object *o)
{
    const bool is_of_site = o->meta.kind->id == KIND_VIRTUAL_SERVICE &&
                            labels_get(&o->meta.labels, STR(SITE_LABEL)).n > 0;

    return is_of_site ? o->spec : NULL;
}

bool site_is_redirected(const struct virtual_service *vs, struct str host)
{
    for (const struct http_rule *r = vs->http; r < vs->http + vs->http_count; r++) {
        if (r->redirect && r->match_count && r->match[0].authority.kind == MATCH_EXACT &&
            str_eq(r->match[0].authority.text, host))
            return true;
    }
    return false;
}

struct str site_forwarded_host(const struct virtual_service *vs, const struct http_rule *rule)
{
    const struct labels *set = rule->headers ? &rule->headers->request.set : &(struct labels){0};

    if (rule->rewrite && rule->rewrite->authority.n)
        return rule->rewrite->authority;
    for (size_t i = 0; i < set->count; i++) {
        if (common_is_authority_header(set->items[i].key))
            return str_has(set->items[i].value, '%') ? STR_NONE : set->items[i].value;
    }
    for (size_t i = 0; i < vs->hosts_count; i++) {
        if (!str_has(vs->hosts[i], '*') && !site_is_redirected(vs, vs->hosts[i]))
            return vs->hosts[i];
    }
    return STR_NONE;
}

static bool names_mesh(const struct http_rule_match *m)
{
    size_t i = 0;

    while (i < m->gateways_count && !str_eq(m->gateways[i], STR("mesh")))
        i++;
    return m->gateways_count == 0 || i < m->gateways_count;
}

static bool matches_all(const struct http_rule_match *m, uint16_t port)
{
    const bool has_any_path =
        m->uri.kind == MATCH_ANY ||
        (m->uri.kind == MATCH_PREFIX && (m->uri.text.n == 0 || str_eq(m->uri.text, STR("/")))) ||
        (m->uri.kind == MATCH_REGEX && str_eq(m->uri.text, STR(".*")));

    return has_any_path && m->scheme.kind == MATCH_ANY && m->method.kind == MATCH_ANY &&
           m->authority.kind == MATCH_ANY && (!m->port || !port || m->port == port) &&
           m->headers_count + m->without_headers_count + m->query_params_count == 0 &&
           m->source_labels.count + m->source_namespace.n == 0 && names_mesh(m);
}

bool site_is_default_rule(const struct http_rule *rule, uint16_t port)
{
    bool is_default = rule->match_count == 0;

    for (size_t i = 0; i < rule->match_count && !is_default; i++)
        is_default = matches_all(&rule->match[i], port);
    return is_default;
}

struct str site_policy_name(struct arena *a, struct str site, enum site_restriction which)
{
    return CONCAT(a, site, STR("-"), str_from(site_restriction_names[which]));
}

uint16_t site_noted_port(struct str annotation, struct str fqdn)
{
    struct str word, host;
    uint64_t port;

    while (str_next(&annotation, ' ', &word)) {
        if (str_cut(&word, ':', &host) && str_eq_nocase(host, fqdn) &&
            str_uint(word, 1, UINT16_MAX, &port))
            return (uint16_t)port;
    }
    return 0;
}

uint16_t site_implied_port(const struct object_meta *routes, struct str fqdn,
                           const struct service_port *ports, size_t count)
{
    const uint16_t noted =
        site_noted_port(labels_get(&routes->annotations, STR(SITE_PORTS_ANNOTATION)), fqdn);

    for (size_t i = 0; i < count; i++) {
        if (count == 1 || ports[i].number == noted)
            return ports[i].number;
    }
    return 0;
}

struct str site_bare_host(struct str host)
{
    struct str ns;

    (void)str_cut(&host, '/', &ns); /* most have none */
    return host;
}

bool site_server_has_tls(const struct gateway_server *s)
{
    return str_eq(s->port.protocol, STR("HTTPS"));
}

bool site_server_routes(const struct gateway_server *s, bool trusts_proxies)
{
    if (site_server_has_tls(s))
        return s->tls && s->tls->mode != SERVER_TLS_PASSTHROUGH &&
               s->tls->mode != SERVER_TLS_AUTO_PASSTHROUGH;
    return (str_starts(s->port.protocol, STR("HTTP")) ||
            str_starts(s->port.protocol, STR("GRPC"))) &&
           (trusts_proxies || !s->tls || !s->tls->https_redirect);
}

const struct authz_condition *site_server_names(const struct authz_rule *r)
{
    for (size_t i = 0; i < r->when_count; i++) {
        if (str_eq(r->when[i].key, STR("connection.sni")) && r->when[i].values_count > 0)
            return &r->when[i];
    }
    return NULL;
}

/* Does a value of a policy match the text? It may begin with '*'. */
static bool lists(const struct str *values, size_t count, struct str text)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(values[i], text) ||
            (str_starts(values[i], STR("*")) && str_ends(text, str_sub(values[i], 1, values[i].n))))
            return true;
    }
    return false;
}

static bool rule_has_host(const struct authz_rule *r, const struct gateway_server *s,
                          struct str host)
{
    const struct authz_condition *names = site_server_names(r);
    char text[STR_UINT_MAX];
    const struct str port = str_of_uint(s->port.number, text);

    /* A client chooses its server name, so even that of an exempt host must be listed. */
    if (names && !(site_server_has_tls(s) && lists(names->values, names->values_count, host)))
        return false;
    for (size_t i = 0; i < r->to_count; i++) {
        const struct authz_operation *o = &r->to[i].operation;

        if ((o->hosts_count == 0 || lists(o->hosts, o->hosts_count, host) ||
             lists(o->not_hosts, o->not_hosts_count, host)) &&
            (o->ports_count == 0 || lists(o->ports, o->ports_count, port)))
            return true;
    }
    return r->to_count == 0;
}

/* A further rule for some paths does not stand in for the first. */
static bool is_narrower(const struct authz_rule *r, const struct authz_rule *first)
{
    const struct authz_operation *o = r->to_count ? &r->to[0].operation : NULL;

    return r != first && o && o->paths_count + o->methods_count > 0;
}

struct str site_missed_host(const struct authorization_policy *p, const struct gateway_server *s)
{
    for (size_t i = 0; i < s->hosts_count; i++) {
        const struct str host = site_bare_host(s->hosts[i]);
        size_t k = 0;

        while (k < p->rules_count &&
               (is_narrower(&p->rules[k], p->rules) || !rule_has_host(&p->rules[k], s, host)))
            k++;
        if (k == p->rules_count)
            return host;
    }
    return STR_NONE;
}
