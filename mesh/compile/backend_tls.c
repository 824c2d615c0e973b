#include "mesh/compile/backend_tls.h"

#include "mesh/catalog/catalog.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"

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

struct backend_rules backend_tls_find_rules(struct compiler *b)
{
    struct backend_rules all = {0};

    for (size_t i = 0; !b->as && i < b->c->object_count; i++) {
        struct object *o = b->c->objects[i];
        const struct destination_rule *r = o->spec;

        if (destination_rule_backend_port(o).n > 0 && selects_gateway(b, o))
            multimap_add(&all.by_host, model_fqdn(&b->tmp, r->host, o->meta.ns, b->c->domain), o);
    }
    return all;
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

/* Empty if the rule shows none. */
static struct str certificate_of(struct compiler *b, const struct object *o)
{
    const struct client_tls *t = ((const struct destination_rule *)o->spec)->traffic_policy->tls;
    struct tls_material m = {0};

    return t->mode == CLIENT_TLS_MUTUAL &&
                   compile_client_credential(b, &b->tmp, o->meta.ns, t, true, &m)
               ? m.texts[TLS_TEXT_CERT].pem
               : STR_NONE;
}

struct backend_choice backend_tls_choose(struct compiler *b, const struct backend_rules *all,
                                         const struct service *s, const struct service_port *port)
{
    struct backend_choice best = {0};
    enum fit best_fit = FIT_NONE;
    struct multimap_list rules;

    if (all->by_host.lists.count == 0)
        return best;
    rules = multimap_get(&all->by_host, arena_lower(&b->tmp, s->fqdn));
    for (size_t i = 0; i < rules.count; i++) {
        const struct object *o = rules.items[i];
        const enum fit fit = fit_of(destination_rule_backend_port(o), s, port);

        if (fit > best_fit) {
            best = (struct backend_choice){.rule = o};
            best_fit = fit;
        } else if (best.rule && fit == best_fit) {
            if (!str_eq(certificate_of(b, o), certificate_of(b, best.rule)))
                best.obstacle = STR("the Gateways of this host differ in tls.backend; give them "
                                    "the same clientCertificateRef, or separate hosts");
            if (object_older_first(o, best.rule) < 0)
                best.rule = o;
        }
    }
    return best;
}
