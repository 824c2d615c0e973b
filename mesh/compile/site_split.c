/* A site follows the split between the versions of its service, which is in the service's default
 * rule. It takes the destinations and weights of that rule, and nothing else of it.
 */
#include "mesh/compile/parts.h"

#include "mesh/base/bounded.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

static const struct labels *selector_of(const struct compiler *b, const struct service *s)
{
    const struct object *o = compile_find_object(b, KIND_SERVICE, s->ns, s->name);

    return o ? catalog_service_selector(o) : NULL;
}

/* Can `part` have only workloads of `whole`? Visitors must not reach any others. */
static bool is_version_of(const struct compiler *b, const struct service *part,
                          const struct service *whole)
{
    struct label app = {STR("app"), whole->name};
    const struct labels *narrow, *wide;

    if (part == whole)
        return true;
    if (!part || part->since_s || !str_eq(part->ns, whole->ns))
        return false;
    narrow = selector_of(b, part);
    wide = selector_of(b, whole);
    return narrow && labels_match(narrow, wide && wide->count ? wide : &(struct labels){&app, 1});
}

static const struct sourced_rule *find_default_rule(struct compiler *b, const struct service *s,
                                                    uint16_t port)
{
    const struct route_scope place = compile_mesh_place(b, port);
    const struct rules *rules =
        compile_http_rules_at(b, compile_rules_for(b, arena_lower(&b->tmp, s->fqdn)), &place);

    for (size_t i = 0; rules && i < rules->http_count; i++) {
        if (site_is_default_rule(rules->http[i].rule, port))
            return &rules->http[i];
    }
    return NULL;
}

struct destinations compile_site_split(struct compiler *b, const struct object *o,
                                       const struct http_rule *rule)
{
    const struct destinations written = {rule->route, rule->route_count};
    const struct destination *d = written.count == 1 ? &written.items->destination : NULL;
    const struct sourced_rule *split;
    struct rule_destination *list;
    const struct service *s;
    size_t count = 0;
    uint16_t port;

    if (!d || d->subset.n || !site_virtual_service(o))
        return written;
    s = compile_service_at(b, model_fqdn(&b->tmp, d->host, o->meta.ns, b->c->domain));
    if (!s)
        return written;
    port = d->port.number ? (uint16_t)d->port.number
                          : site_implied_port(&o->meta, s->fqdn, s->ports, s->port_count);
    split = find_default_rule(b, s, port);
    if (!split)
        return written;
    list = ARENA_ARRAY(&b->tmp, split->rule->route_count + 1, struct rule_destination);
    for (size_t i = 0; i < split->rule->route_count; i++) {
        const struct rule_destination *one = &split->rule->route[i];
        const struct str fqdn =
            model_fqdn(&b->tmp, one->destination.host, split->from->meta.ns, b->c->domain);
        const struct service *version = compile_service_at(b, fqdn);
        struct port_selector to = one->destination.port;

        if (!is_version_of(b, version, s))
            continue;
        if (version == s || (!to.number && version->port_count != 1))
            to.number = port;
        NEXT_SLOT(list, count, split->rule->route_count) = (struct rule_destination){
            .destination = {.host = fqdn, .subset = one->destination.subset, .port = to},
            .weight = one->weight};
    }
    return count > 0 ? (struct destinations){list, count} : written;
}
