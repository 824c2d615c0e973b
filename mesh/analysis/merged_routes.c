/* Rules that are never reached, because another VirtualService has the host at the same Gateway.
 *
 * A gateway tries the rules of the older document first, and those for all requests last. */
#include "mesh/analysis/parts.h"

#include "mesh/kinds/http_match_cover.h"
#include "mesh/kinds/protection.h"

static const struct http_rule_match *match_at(const struct http_rule *r, size_t i)
{
    static const struct http_rule_match any;

    return r->match_count ? &r->match[i] : &any;
}

static bool is_catch_all(const struct http_rule_match *m)
{
    return http_match_covers(m, &(struct http_rule_match){.port = m->port});
}

/* A restricted site may have its rule only for port 443, since port 80 redirects. */
static bool hides_match(struct world *w, const struct virtual_service *older,
                        struct http_rule_match m, bool by_passing)
{
    m.port = m.port ? m.port : 443;
    for (size_t i = 0; i < older->http_count; i++) {
        const struct http_rule *r = &older->http[i];

        if (!world_may_search(w, 4 * MAX(r->match_count, 1) * (1 + m.headers_count)))
            return false;
        for (size_t k = 0; !r->delegate && k < MAX(r->match_count, 1); k++) {
            if (http_match_covers(match_at(r, k), &m) &&
                (is_catch_all(&m) || !is_catch_all(match_at(r, k))))
                return !by_passing || (!protection_rule_refuses(r) && !r->redirect);
        }
    }
    return false;
}

static bool hides_rule(struct world *w, const struct virtual_service *older,
                       const struct http_rule *r, bool by_passing)
{
    for (size_t i = 0; i < MAX(r->match_count, 1); i++) {
        if (!hides_match(w, older, *match_at(r, i), by_passing))
            return false;
    }
    return !r->delegate;
}

static bool share_gateway(struct world *w, const struct object *x, const struct object *y)
{
    const struct virtual_service *a = x->spec, *b = y->spec;

    if (!world_may_search(w, 16 * a->gateways_count * b->gateways_count)) /* each makes a name */
        return false;
    for (size_t i = 0; i < a->gateways_count; i++) {
        const struct str ref = model_gateway_ref(&w->scratch, a->gateways[i], x->meta.ns);

        for (size_t k = 0; !str_eq(a->gateways[i], STR("mesh")) && k < b->gateways_count; k++) {
            if (str_eq(ref, model_gateway_ref(&w->scratch, b->gateways[k], y->meta.ns)))
                return true;
        }
    }
    return false;
}

/* A refusal without a match, behind other rules, is only for what no rule takes. */
static bool loses_refusal(struct world *w, const struct virtual_service *vs, size_t i,
                          const struct object *other)
{
    return protection_rule_refuses(&vs->http[i]) && (i == 0 || vs->http[i].match_count > 0) &&
           hides_rule(w, other->spec, &vs->http[i], true);
}

/* Report the first refusal that `other` hides, or else the first rule. False: there is none. */
static bool check_pair(struct world *w, const struct check *c, const struct object *o,
                       const struct object *other, struct str host)
{
    const struct virtual_service *vs = o->spec;
    size_t i = 0;
    bool is_unsafe;

    while (i < vs->http_count && !loses_refusal(w, vs, i, other))
        i++;
    is_unsafe = i < vs->http_count;
    i = is_unsafe ? i : 0;
    while (i < vs->http_count && !hides_rule(w, other->spec, &vs->http[i], false))
        i++;
    if (i == vs->http_count || !share_gateway(w, o, other) || !world_is_older(w, other, o))
        return false;
    UNSAFE_IF(
        is_unsafe, c, FIND_UNREACHABLE, vs->http[i].node,
        "rule %zu is never reached for %.*s: the older %.*s takes its requests at the gateway",
        i + 1, STR_ARG(host), STR_ARG(object_label(&w->scratch, &other->meta)))
        ->hint = STR("put the rule into that document; a rule for all paths comes first if it "
                     "matches the authority");
    return true;
}

void merged_routes_check(struct world *w, const struct check *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; vs->gateways_count > 0 && i < vs->hosts_count; i++) {
        struct multimap_list list =
            multimap_get(&w->index->gateway_hosts, world_fqdn(w, vs->hosts[i], o->meta.ns));

        for (const struct object *other; (other = pop_last(&list));) {
            if (!world_may_search(w, vs->http_count))
                return;
            if (!world_is_same(c, other) && check_pair(w, c, o, other, vs->hosts[i]))
                return;
        }
    }
}
