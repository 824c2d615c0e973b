#include "cmd/agent/ports/port_policies.h"

#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/problems.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/snapshot.h"

static bool lists_port(const struct str *ports, size_t count, uint16_t port)
{
    for (size_t i = 0; i < count; i++) {
        if (str_uint_or_zero(ports[i], UINT16_MAX) == port)
            return true;
    }
    return false;
}

static bool names_port(const struct authorization_policy *policy, uint16_t port)
{
    for (size_t i = 0; i < policy->rules_count; i++) {
        const struct authz_rule *r = &policy->rules[i];

        for (size_t k = 0; k < r->to_count; k++) {
            if (lists_port(r->to[k].operation.ports, r->to[k].operation.ports_count, port))
                return true;
        }
        for (size_t k = 0; k < r->when_count; k++) {
            if (str_eq(r->when[k].key, STR("destination.port")) &&
                lists_port(r->when[k].values, r->when[k].values_count, port))
                return true;
        }
    }
    return false;
}

/* Returns a document that restricts the port `other` but not the instance's own, or NULL. */
static const struct object *find_policy(const struct catalog *c, const struct local_service *s,
                                        uint16_t other)
{
    const struct mtls_choice there =
        catalog_service_mtls(c->objects, c->object_count, c->root_namespace, s, other);
    const struct mtls_choice here =
        catalog_service_mtls(c->objects, c->object_count, c->root_namespace, s, s->port);

    if (there.mode == MTLS_STRICT && here.mode != MTLS_STRICT)
        return there.by;
    for (size_t i = 0; i < c->object_count; i++) {
        const struct object *o = c->objects[i];
        const struct authorization_policy *policy = o->spec;

        if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY &&
            (policy->action == AUTHZ_DENY || policy->action == AUTHZ_CUSTOM) &&
            catalog_is_for(c, o->meta.ns, &policy->target, s) && names_port(policy, other) &&
            !names_port(policy, s->port) &&
            !names_port(policy, container_port_named(&s->labels, s->port)))
            return o;
    }
    return NULL;
}

static bool note_policy(const struct catalog *c, const struct local_service *s, uint16_t other,
                        struct problems *p)
{
    const struct object *o = other && other != s->port ? find_policy(c, s, other) : NULL;

    if (!o)
        return false;
    problems_add(p, PROBLEM_NOTE_SETTINGS,
                 "%s %.*s/%.*s restricts port %u of service %.*s/%.*s, but not its program at port "
                 "%u: add that port to the policy",
                 o->meta.kind->name, STR_ARG(o->meta.ns), STR_ARG(o->meta.name), other,
                 STR_ARG(s->ns), STR_ARG(s->name), s->port);
    return true;
}

void port_policies_check(const struct catalog *c, const struct local_service *services,
                         size_t count, struct problems *p)
{
    for (const struct local_service *s = services; count && s < services + count; s++) {
        if (s->is_gateway || s->successor || note_policy(c, s, s->service_port, p))
            continue;
        for (const struct local_service *other = services; other < services + count; other++) {
            if (other->service_port == s->service_port && str_eq(other->fqdn, s->fqdn) &&
                note_policy(c, s, other->port, p))
                break;
        }
    }
}
