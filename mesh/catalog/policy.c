/* Which workloads a policy selects, and the mutual TLS mode of a port. */
#include "mesh/catalog/parts.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/proxy_config.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/request_authentication.h"
#include "mesh/kinds/service.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/telemetry.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/snapshot.h"

const struct policy_target *catalog_policy_target(const struct object *o)
{
    if (o->meta.kind->id == KIND_RATE_LIMIT)
        return &((const struct rate_limit *)o->spec)->target;
    if (o->meta.kind->id == KIND_REQUEST_AUTHENTICATION)
        return &((const struct request_authentication *)o->spec)->target;
    if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY)
        return &((const struct authorization_policy *)o->spec)->target;
    if (o->meta.kind->id == KIND_TELEMETRY)
        return &((const struct telemetry *)o->spec)->target;
    if (o->meta.kind->id == KIND_PROXY_CONFIG)
        return &((const struct proxy_config *)o->spec)->target;
    return o->meta.kind->filter ? o->meta.kind->filter->target(o) : NULL;
}

static bool is_entry(const struct target_ref *t)
{
    return str_eq(t->kind, STR("ServiceEntry"));
}

const struct object *catalog_target(const struct catalog *c, struct str ns,
                                    const struct target_ref *t)
{
    if (target_ref_is_gateway(t))
        return NULL;
    return catalog_object(c, is_entry(t) ? KIND_SERVICE_ENTRY : KIND_SERVICE, ns, t->name);
}

bool catalog_offered_port(const struct object *o, size_t i, struct service_port *out)
{
    const struct service_document *d = o->spec;
    const struct service_entry *e = o->spec;

    if (o->meta.kind->id == KIND_SERVICE && i < d->ports_count)
        *out = (struct service_port){.number = (uint16_t)d->ports[i].port,
                                     .target_port = (uint16_t)d->ports[i].target_port,
                                     .name = d->ports[i].name,
                                     .protocol = d->ports[i].protocol};
    else if (o->meta.kind->id == KIND_SERVICE_ENTRY && i < e->ports_count)
        *out = (struct service_port){.number = (uint16_t)e->ports[i].number,
                                     .target_port = (uint16_t)e->ports[i].target_port,
                                     .name = e->ports[i].name,
                                     .protocol = e->ports[i].protocol};
    else
        return false;
    return true;
}

const struct labels *catalog_service_selector(const struct object *o)
{
    const struct service_document *d = o->spec;
    const struct service_entry *e = o->spec;

    if (o->meta.kind->id == KIND_SERVICE)
        return d->selector.count ? &d->selector : NULL;
    return o->meta.kind->id == KIND_SERVICE_ENTRY && e->workload_selector
               ? &e->workload_selector->labels
               : NULL;
}

static bool selects(const struct object *o, const struct local_service *s)
{
    const struct labels *wanted = catalog_service_selector(o);

    return wanted && labels_match(&s->labels, wanted);
}

/* Return the service port that leads to the workload's port, or 0. */
static uint16_t port_of(const struct object *o, const struct local_service *s)
{
    struct service_port p;

    for (size_t i = 0; catalog_offered_port(o, i, &p); i++) {
        if (model_target(s, p.number, p.target_port) == s->port)
            return p.number;
    }
    return 0;
}

static bool offers_workload(const struct object *o, const struct local_service *s)
{
    return o && selects(o, s) && port_of(o, s) > 0;
}

static bool is_attached(const struct catalog *c, struct str ns, const struct target_ref *t,
                        const struct local_service *s)
{
    const struct object *o = catalog_target(c, ns, t);

    if (s->is_gateway != target_ref_is_gateway(t) || !str_eq(ns, s->ns))
        return false;
    if (s->is_gateway)
        return str_eq(labels_get(&s->labels, STR(GATEWAY_NAME_LABEL)), t->name);
    return (!is_entry(t) && str_eq(t->name, s->name)) || offers_workload(o, s);
}

bool catalog_offers(const struct catalog *c, const struct object *o, const struct local_service *s,
                    struct arena *a, struct offer *out)
{
    const struct service_entry *e = o->spec;
    bool is_service = o->meta.kind->id == KIND_SERVICE;

    if (s->is_gateway || !str_eq(o->meta.ns, s->ns) ||
        !(selects(o, s) || (is_service && str_eq(o->meta.name, s->name))))
        return false;
    *out = (struct offer){.port = port_of(o, s)};
    if (is_service) {
        out->hosts = ARENA_NEW(a, struct str);
        out->hosts[out->host_count++] = model_fqdn(a, o->meta.name, o->meta.ns, c->domain);
    } else {
        out->hosts = e->hosts;
        out->host_count = e->hosts_count;
    }
    return true;
}

bool catalog_is_for(const struct catalog *c, struct str ns, const struct policy_target *t,
                    const struct local_service *s)
{
    const struct target_ref *ref;

    if (!policy_target_at(t, 0))
        return (str_eq(ns, c->root_namespace) || str_eq(ns, s->ns)) &&
               labels_match(&s->labels, &t->selector.labels);
    for (size_t i = 0; (ref = policy_target_at(t, i)); i++) {
        if (is_attached(c, ns, ref, s))
            return true;
    }
    return false;
}

/* ---- PeerAuthentication ---- */

static int mode_of(enum peer_mtls_mode mode, int otherwise)
{
    switch (mode) {
    case PEER_MTLS_DISABLE:
        return MTLS_DISABLE;
    case PEER_MTLS_STRICT:
        return MTLS_STRICT;
    case PEER_MTLS_PERMISSIVE:
        return MTLS_PERMISSIVE;
    case PEER_MTLS_UNSET:
        break;
    }
    return otherwise;
}

/* Find the oldest policy of a namespace, with or without a selector. */
static const struct object *policy_at(struct object *const *objects, size_t count, struct str ns,
                                      const struct labels *labels, bool by_labels)
{
    const struct object *best = NULL;

    for (size_t i = 0; i < count; i++) {
        const struct peer_authentication *p = objects[i]->spec;

        if (objects[i]->meta.kind->id != KIND_PEER_AUTHENTICATION ||
            !str_eq(objects[i]->meta.ns, ns))
            continue;
        if ((p->selector.labels.count != 0) != by_labels ||
            (by_labels && !labels_match(labels, &p->selector.labels)))
            continue;
        if (!best || object_older_first(objects[i], best) < 0)
            best = objects[i];
    }
    return best;
}

/* UNSET inherits the mode of the level above. */
static void override_mode(struct mtls_choice *c, enum peer_mtls_mode mode, const struct object *by)
{
    if (mode != PEER_MTLS_UNSET)
        *c = (struct mtls_choice){mode_of(mode, c->mode), by};
}

static void override_with(struct mtls_choice *c, const struct object *o)
{
    if (o)
        override_mode(c, ((const struct peer_authentication *)o->spec)->mtls.mode, o);
}

struct mtls_choice catalog_mtls_choice(struct object *const *objects, size_t count,
                                       struct str root_namespace, struct str ns,
                                       const struct labels *labels, uint16_t port)
{
    struct mtls_choice c = {MTLS_PERMISSIVE, NULL};
    const struct peer_authentication *p;
    const struct object *o;

    for (size_t i = 0; i < count; i++) {
        if (peer_authentication_is_floor_of(objects[i], root_namespace, ns))
            return (struct mtls_choice){MTLS_STRICT, objects[i]};
    }
    override_with(&c, policy_at(objects, count, root_namespace, labels, false));
    if (str_eq(ns, root_namespace))
        return c; /* selector policies of the root namespace do not take part */
    override_with(&c, policy_at(objects, count, ns, labels, false));
    o = policy_at(objects, count, ns, labels, true);
    override_with(&c, o);
    p = o ? o->spec : NULL;
    for (size_t i = 0; p && i < p->port_level_count; i++) {
        if (p->port_level[i].port != container_port_named(labels, port))
            continue;
        override_mode(&c, p->port_level[i].value.mode, o);
        break;
    }
    return c;
}

bool catalog_is_on_loopback(const struct local_service *s)
{
    return addr_is_loopback(&s->app) && !s->listen.family;
}

/* A policy for a whole namespace is not about a program that no other host could reach. */
struct mtls_choice catalog_service_mtls(struct object *const *objects, size_t count,
                                        struct str root_namespace, const struct local_service *s,
                                        uint16_t port)
{
    const struct mtls_choice c =
        catalog_mtls_choice(objects, count, root_namespace, s->ns, &s->labels, port);
    const struct peer_authentication *p = c.by ? c.by->spec : NULL;

    if (!catalog_is_on_loopback(s) || c.mode == MTLS_STRICT || (p && p->selector.labels.count > 0))
        return c;
    return (struct mtls_choice){MTLS_STRICT, NULL};
}

int catalog_mtls_mode(struct object *const *objects, size_t count, struct str root_namespace,
                      struct str ns, const struct labels *labels, uint16_t port)
{
    return catalog_mtls_choice(objects, count, root_namespace, ns, labels, port).mode;
}
