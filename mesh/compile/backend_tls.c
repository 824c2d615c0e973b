#include "mesh/compile/backend_tls.h"

#include "mesh/catalog/catalog.h"
#include "mesh/kinds/destination_rule.h"

static bool selects_gateway(const struct compiler *b, const struct object *o)
{
    const struct destination_rule *r = o->spec;

    for (size_t i = 0; i < b->self->service_count; i++) {
        const struct local_service *s = &b->self->services[i];

        if (s->is_gateway && str_eq(s->ns, o->meta.ns) &&
            labels_match(&s->labels, &r->workload_selector->labels))
            return true;
    }
    return false;
}

void backend_tls_find_rules(struct compiler *b, struct multimap *rules)
{
    for (size_t i = 0; !b->as && i < b->c->object_count; i++) {
        struct object *o = b->c->objects[i];
        const struct destination_rule *r = o->spec;

        if (destination_rule_backend_port(o).n > 0 && selects_gateway(b, o))
            multimap_add(rules, model_fqdn(&b->tmp, r->host, o->meta.ns, b->c->domain), o);
    }
}

enum fit { FIT_NONE, FIT_NO_SUCH_PORT, FIT_ALL_PORTS, FIT_THIS_PORT };

/* A misspelt name of a port must not leave the service without TLS. */
static enum fit fit_of(struct str name, const struct service *s, const struct service_port *port)
{
    if (str_eq(name, port->name))
        return FIT_THIS_PORT;
    if (str_eq(name, STR("*")))
        return FIT_ALL_PORTS;
    for (size_t i = 0; i < s->port_count; i++) {
        if (str_eq(name, s->ports[i].name))
            return FIT_NONE;
    }
    return FIT_NO_SUCH_PORT;
}

const struct object *backend_tls_choose(struct multimap_list rules, const struct service *s,
                                        const struct service_port *port)
{
    const struct object *best = NULL;
    enum fit best_fit = FIT_NONE;

    for (size_t i = 0; i < rules.count; i++) {
        const struct object *o = rules.items[i];
        const enum fit fit = fit_of(destination_rule_backend_port(o), s, port);

        if (fit > best_fit || (best && fit == best_fit && object_older_first(o, best) < 0)) {
            best = o;
            best_fit = fit;
        }
    }
    return best;
}
