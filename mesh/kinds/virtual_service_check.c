#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/check.h"
#include "mesh/kinds/host_tally.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/virtual_service.h"

#define OVERLAPS_LISTED 100u /* each takes a search */

static bool is_mesh(struct str gateway)
{
    return str_eq(gateway, STR("mesh"));
}

static bool names_mesh(const struct str *gateways, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (is_mesh(gateways[i]))
            return true;
    }
    return count == 0;
}

/* As Istio counts: of two names, one or both with a '*', the end of one is that of the other. */
static bool host_lies_in(struct str inner, struct str outer)
{
    bool is_open = str_starts(inner, STR("*"));

    if (!str_starts(outer, STR("*")))
        return str_eq(inner, outer);
    return (!is_open || inner.n >= outer.n) && str_ends(inner, str_sub(outer, 1, outer.n));
}

static bool hosts_overlap(struct str a, struct str b)
{
    return host_lies_in(a, b) || host_lies_in(b, a);
}

/* Names for SNI routing come in at a gateway, and are told apart by tls rules. */
static bool may_have_sni_names(const struct virtual_service *vs)
{
    return vs->gateways_count && !names_mesh(vs->gateways, vs->gateways_count) && vs->tls_count;
}

/* Mark the later one of each pair of which one covers the other. The direction decides whether the
 * wider hosts are looked for before or behind the narrower ones. */
static void mark_overlaps(const struct virtual_service *vs, bool is_forward, bool *marks)
{
    struct host_tally seen = {0};

    for (size_t step = 0, found = 0; step < vs->hosts_count && found < OVERLAPS_LISTED; step++) {
        const size_t i = is_forward ? step : vs->hosts_count - 1 - step;
        size_t later = i + !is_forward;

        if (host_tally_covering(&seen, vs->hosts[i]) > 0) {
            while (!is_forward && later + 1 < vs->hosts_count && !host_lies_in(vs->hosts[i], vs->hosts[later]))
                later++;
            found++;
            marks[later] = true;
        }
        host_tally_add(&seen, vs->hosts[i], 1);
    }
    host_tally_done(&seen);
}

static void fail_overlap(const struct check *c, const struct virtual_service *vs, size_t i)
{
    size_t k = 0;

    while (k < i && !hosts_overlap(vs->hosts[i], vs->hosts[k]))
        k++;
    FAIL(c, check_element(vs->node, "hosts", i), FIND_VALUE, "host \"%.*s\" overlaps with \"%.*s\"",
         STR_ARG(vs->hosts[i]), STR_ARG(vs->hosts[k]));
}

static void check_hosts(const struct check *c, const struct virtual_service *vs)
{
    bool in_mesh = names_mesh(vs->gateways, vs->gateways_count), sni_names = may_have_sni_names(vs);
    bool *overlaps = ARENA_ARRAY(c->f->arena, vs->hosts_count + 1, bool);

    if (vs->hosts_count > 1) {
        mark_overlaps(vs, true, overlaps);
        mark_overlaps(vs, false, overlaps);
    }
    for (size_t i = 0; i < vs->hosts_count; i++) {
        const struct node *at = check_element(vs->node, "hosts", i);

        if (in_mesh && str_eq(vs->hosts[i], STR("*")))
            FAIL(c, at, FIND_VALUE,
                 "host \"*\" is for gateways only: name them in `gateways`, without \"mesh\"");
        if (common_is_sni_name(vs->hosts[i]) && !sni_names)
            FAIL(c, at, FIND_VALUE, "\"%.*s\" is for tls rules of gateways only", STR_ARG(vs->hosts[i]));
        if (overlaps[i])
            fail_overlap(c, vs, i);
    }
}

/* Tokens are known where requests come in from outside. */
static void check_claims(const struct check *c, const struct http_rule_match *m, const char *field,
                         const struct named_match *list, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (common_claim(list[i].key).n > 0)
            FAIL(c, check_member(m->node, field), FIND_VALUE,
                 "claims of a token can be matched on gateways only: name them in `gateways`, "
                 "without \"mesh\"");
    }
}

static void check_all_claims(const struct check *c, const struct http_rule *r)
{
    for (size_t i = 0; i < r->match_count; i++) {
        const struct http_rule_match *m = &r->match[i];

        check_claims(c, m, "headers", m->headers, m->headers_count);
        check_claims(c, m, "withoutHeaders", m->without_headers, m->without_headers_count);
    }
}

/* Slips that leave a match without any request. */
static void check_literals(const struct check *c, const struct http_rule_match *m, bool refuses)
{
    bool is_literal_uri = m->uri.kind == MATCH_EXACT || m->uri.kind == MATCH_PREFIX;
    bool is_literal_host = m->authority.kind == MATCH_EXACT || m->authority.kind == MATCH_PREFIX;

    if (m->method.kind == MATCH_EXACT)
        authorization_check_value(c, ATTRIBUTE_REQUEST_METHOD, m->method.text, check_member(m->node, "method"), refuses);
    if (is_literal_host && (str_has(m->authority.text, '/') || str_has(m->authority.text, '*')))
        UNSAFE_IF(refuses, c, FIND_NEVER_MATCHES, check_member(m->node, "authority"),
                  "\"%.*s\" never matches (an authority has no scheme, path or wildcard)", STR_ARG(m->authority.text));
    if (refuses && m->uri.kind == MATCH_REGEX && str_starts(m->uri.text, STR("^")) &&
        !str_has(STR("$*+?)]}"), m->uri.text.p[m->uri.text.n - 1]))
        UNSAFE(c, FIND_NEVER_MATCHES, check_member(m->node, "uri"),
               "\"%.*s\" must match the whole path, so longer paths are not refused", STR_ARG(m->uri.text))
            ->hint = STR("end it with .* for those too, or else with $");
    if (is_literal_uri && m->uri.text.n > 1 && str_has(m->uri.text, '*'))
        UNSAFE_IF(refuses, c, FIND_NEVER_MATCHES, check_member(m->node, "uri"),
                  "'*' is no wildcard in \"%.*s\"", STR_ARG(m->uri.text))
            ->hint = STR("use prefix without it, or regex");
    else if (is_literal_uri && m->uri.text.n > 0 && m->uri.text.p[0] != '/' &&
             !str_eq(m->uri.text, STR("*")))
        UNSAFE_IF(refuses, c, FIND_NEVER_MATCHES, check_member(m->node, "uri"),
                  "\"%.*s\" never matches (a path begins with '/')", STR_ARG(m->uri.text));
    else if (is_literal_uri && str_has(m->uri.text, ' '))
        UNSAFE_IF(refuses, c, FIND_NEVER_MATCHES, check_member(m->node, "uri"),
                  "\"%.*s\" never matches (a path has no space)", STR_ARG(m->uri.text));
}

static void check_http(const struct check *c, const struct virtual_service *vs)
{
    const bool in_mesh = names_mesh(vs->gateways, vs->gateways_count);

    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        check_http_rule(c, r);
        if (in_mesh)
            check_all_claims(c, r);
        for (size_t k = 0; k < r->match_count; k++)
            check_literals(c, &r->match[k], protection_rule_refuses(r));
        if (r->delegate && check_absent(vs->node, "hosts"))
            FAIL(c, r->delegate->node, FIND_VALUE, "a delegate cannot have a delegate itself");
    }
    check_reached(c, vs);
}

static void check_sni(const struct check *c, const struct virtual_service *vs,
                      const struct host_tally *hosts, const struct l4_match *m)
{
    for (size_t i = 0; i < m->sni_hosts_count; i++) {
        struct addr ip;
        bool found = addr_parse_ip(m->sni_hosts[i], &ip);

        if (found)
            WARN(c, check_element(m->node, "sniHosts", i), "clients do not send an IP as server name");

        found = found || host_tally_covering(hosts, m->sni_hosts[i]) > 0;
        if (!found && vs->hosts_count) /* without any, that is the mistake */
            FAIL(c, check_element(m->node, "sniHosts", i), FIND_VALUE,
                 "\"%.*s\" is not inside any of the hosts of this VirtualService",
                 STR_ARG(m->sni_hosts[i]));
    }
}

static void check_tls(const struct check *c, const struct virtual_service *vs)
{
    struct host_tally hosts = {0};

    for (size_t i = 0; vs->tls_count > 0 && i < vs->hosts_count; i++)
        host_tally_add(&hosts, vs->hosts[i], 1);
    for (size_t i = 0; i < vs->tls_count; i++) {
        check_weights(c, vs->tls[i].node, vs->tls[i].route, vs->tls[i].route_count);
        for (size_t j = 0; j < vs->tls[i].match_count; j++)
            check_sni(c, vs, &hosts, &vs->tls[i].match[j]);
    }
    host_tally_done(&hosts);
}

static void warn_gateway_names(const struct check *c, const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->gateways_count; i++) {
        if (str_has(vs->gateways[i], '.') && !str_has(vs->gateways[i], '/'))
            WARN(c, check_element(vs->node, "gateways", i),
                 "the gateway \"%.*s\" is written like a host: write namespace/name",
                 STR_ARG(vs->gateways[i]));
    }
}

void virtual_service_validate(const struct check *c, const void *spec)
{
    const struct virtual_service *vs = spec;
    bool no_hosts = vs->hosts_count == 0 && check_absent(vs->node, "hosts");

    warn_gateway_names(c, vs);
    if (no_hosts && (vs->gateways_count || vs->tls_count || vs->tcp_count))
        FAIL(c, check_member(vs->node, "hosts"), FIND_REQUIRED,
             "hosts is required: the names that the rules are for; a delegate, which has none, has "
             "http rules alone, and no gateways");
    if (check_absent(vs->node, "http") && check_absent(vs->node, "tcp") && check_absent(vs->node, "tls"))
        FAIL(c, vs->node, FIND_REQUIRED,
             "http or tcp is required: a VirtualService without rules has no effect");
    check_hosts(c, vs);
    check_http(c, vs);
    for (size_t i = 0; i < vs->tcp_count; i++)
        check_weights(c, vs->tcp[i].node, vs->tcp[i].route, vs->tcp[i].route_count);
    check_tls(c, vs);
    check_export_to(c, vs->node, vs->export_to, vs->export_to_count);
}

bool virtual_service_is_for_mesh(const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->gateways_count; i++) {
        if (str_eq(vs->gateways[i], STR("mesh")))
            return true;
    }
    return vs->gateways_count == 0;
}
