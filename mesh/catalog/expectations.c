#include "mesh/catalog/expectations.h"

#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/expected_traffic.h"

static bool may_speak_for(const struct catalog *c, struct str ns, struct str fqdn, struct arena *a)
{
    const struct service *s = map_get(&c->services_by_fqdn, fqdn);

    if (s)
        return str_eq(s->ns, ns);
    return !str_ends(fqdn, arena_printf(a, ".svc.%.*s", STR_ARG(c->domain))) ||
           str_ends(fqdn, arena_printf(a, ".%.*s.svc.%.*s", STR_ARG(ns), STR_ARG(c->domain)));
}

void expectations_index(const struct catalog *c, struct arena *a, struct map *out)
{
    for (size_t i = 0; i < c->object_count; i++) {
        const struct object *o = c->objects[i];
        const struct destination_rule *rule = o->spec;
        struct str list = labels_get(&o->meta.annotations, STR(EXPECTED_ANNOTATION)), fqdn, unknown;
        unsigned *bits;

        if (list.n == 0 || o->meta.kind->id != KIND_DESTINATION_RULE)
            continue;
        fqdn = model_fqdn(a, rule->host, o->meta.ns, c->domain);
        if (!may_speak_for(c, o->meta.ns, fqdn, a))
            continue;
        bits = map_get(out, fqdn);
        bits = bits ? bits : ARENA_NEW(a, unsigned);
        *bits |= expected_parse(list, &unknown);
        map_put(out, fqdn, bits);
    }
}
