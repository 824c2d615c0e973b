#include "mesh/catalog/comparable.h"

#include "mesh/catalog/parts.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"

/* Return the next DestinationRule that counts, or NULL at the end. */
static const struct destination_rule *next_rule(struct concerned *rules, const struct service *s,
                                                const struct map *callers)
{
    const struct object *o;

    while ((o = catalog_next_rule(rules))) {
        struct str ns = o->meta.ns;

        if (o->meta.kind->id == KIND_DESTINATION_RULE &&
            (str_eq(ns, s->ns) || str_eq(ns, rules->all->root_namespace) || map_get(callers, ns)))
            return o->spec;
    }
    return NULL;
}

static bool is_named(const struct load_balancer *lb)
{
    return lb && (lb->consistent_hash || lb->simple != LOAD_BALANCER_UNSPECIFIED);
}

static bool names_balancer(const struct traffic_policy *p)
{
    for (size_t i = 0; p && i < p->port_level_count; i++) {
        if (is_named(p->port_level[i].load_balancer))
            return true;
    }
    return p && is_named(p->load_balancer);
}

bool catalog_names_balancer(const struct catalog *c, const struct service *s,
                            const struct map *callers)
{
    struct concerned rules = catalog_rules_of(c, s->fqdn);
    const struct destination_rule *rule;

    while ((rule = next_rule(&rules, s, callers))) {
        if (names_balancer(rule->traffic_policy))
            return true;
        for (size_t i = 0; i < rule->subsets_count; i++) {
            if (names_balancer(rule->subsets[i].traffic_policy))
                return true;
        }
    }
    return false;
}

uint64_t catalog_subsets_of(const struct catalog *c, const struct service *s,
                            const struct map *callers, const struct workload *w)
{
    struct concerned rules = catalog_rules_of(c, s->fqdn);
    const struct destination_rule *rule;
    uint64_t hash = 0;

    while ((rule = next_rule(&rules, s, callers))) {
        for (size_t i = 0; i < rule->subsets_count; i++)
            hash =
                (hash + labels_match(&w->labels, &rule->subsets[i].labels)) * 0x9e3779b97f4a7c15u;
    }
    return hash;
}
