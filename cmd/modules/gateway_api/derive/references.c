#include "cmd/modules/gateway_api/derive/references.h"

#include "cmd/modules/gateway_api/derive/parts.h"
#include "mesh/kinds/service_entry.h"

struct reference {
    struct object_meta named;
    const struct object *object; /* NULL: there is none */
};

static struct object_meta name_of(enum kind_id kind, const struct object *from, struct str ns,
                                  struct str name)
{
    return (struct object_meta){
        .kind = kind_get(kind), .ns = verdict_namespace(from, ns), .name = name};
}

static struct reference *find(const struct derivation *d, const struct object_meta *m)
{
    char room[NAME_KEY_BYTES];

    return map_get(&d->state->references, name_key(m->kind->id, m->ns, m->name, room));
}

static void add(struct derivation *d, struct object_meta m)
{
    char room[NAME_KEY_BYTES];

    if (!find(d, &m))
        map_put(&d->state->references, name_key(m.kind->id, m.ns, m.name, room),
                arena_copy(&d->arena, &(struct reference){m, NULL}, sizeof(struct reference)));
}

static void add_entries(struct derivation *d, const struct object *from,
                        const struct gwapi_parent *list, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (gwapi_parent_is_entry(&list[i]))
            add(d, name_of(KIND_SERVICE_ENTRY, from, list[i].ns, list[i].name));
    }
}

static void add_credentials(struct derivation *d, const struct object *from,
                            const struct gwapi_ref *list, size_t count)
{
    for (size_t i = 0; list && i < count; i++)
        add(d, name_of(KIND_CREDENTIAL, from, list[i].ns, list[i].name));
}

struct route_backends {
    struct derivation *d;
    const struct object *route;
};

static void add_service(void *arg, const struct gwapi_backend *b)
{
    const struct route_backends *x = arg;

    if (!gwapi_backend_is_hostname(b))
        add(x->d, name_of(KIND_SERVICE, x->route, b->ns, b->name));
}

static void add_services(struct derivation *d)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&d->state->by_name, &i));) {
        const struct object *o = ((const struct source *)e->value)->object;

        if (kind_is_route(o->meta.kind->id))
            verdict_each_backend(o, add_service, &(struct route_backends){d, o});
    }
}

void references_collect(struct derivation *d, derive_find_fn *find_stored, const void *arg)
{
    const struct map_entry *e;
    bool has_tls_policy = false;

    for (size_t i = 0; (e = map_each(&d->state->by_name, &i));) {
        const struct object *o = ((const struct source *)e->value)->object;
        const struct gwapi_route *route = o->spec;
        const struct gwapi_tls_policy *policy = o->spec;
        const struct gwapi_gateway *gateway = o->spec;

        if (kind_is_route(o->meta.kind->id)) {
            add_entries(d, o, route->parents, route->parents_count);
        } else if (o->meta.kind->id == KIND_BACKEND_TLS_POLICY) {
            has_tls_policy = true;
            add_entries(d, o, policy->targets, policy->targets_count);
            add_credentials(d, o, policy->validation->authorities,
                            policy->validation->authorities_count);
        } else if (o->meta.kind->id == KIND_KUBERNETES_GATEWAY) {
            add_credentials(d, o, gateway->tls.backend.certificate, 1);
        }
    }
    if (has_tls_policy)
        add_services(d);
    for (size_t i = 0; find_stored && (e = map_each(&d->state->references, &i));) {
        struct reference *r = e->value;

        r->object = find_stored(arg, &r->named);
    }
}

void references_offer(struct derivation *d, struct object *const *objects, size_t count,
                      size_t deletion_count)
{
    for (size_t i = 0; d->state->references.count > 0 && i < count; i++) {
        struct reference *r = find(d, &objects[i]->meta);

        if (r)
            r->object = i < count - deletion_count ? objects[i] : NULL;
    }
}

bool references_reads(const struct derivation *d, const struct object_meta *m)
{
    return derive_reads(m->kind) || (d && find(d, m));
}

static const struct object *object_of(const struct derivation *d, struct object_meta m)
{
    const struct reference *r = find(d, &m);

    return r ? r->object : NULL;
}

const struct object *references_entry(const struct derivation *d, const struct object *from,
                                      const struct gwapi_parent *p)
{
    if (!gwapi_parent_is_entry(p))
        return NULL;
    return object_of(d, name_of(KIND_SERVICE_ENTRY, from, p->ns, p->name));
}

const struct object *references_credential(const struct derivation *d, const struct object *from,
                                           const struct gwapi_ref *r)
{
    return object_of(d, name_of(KIND_CREDENTIAL, from, r->ns, r->name));
}

const struct object *references_service(const struct derivation *d, const struct object *from,
                                        const struct gwapi_backend *b)
{
    if (gwapi_backend_is_hostname(b))
        return NULL;
    return object_of(d, name_of(KIND_SERVICE, from, b->ns, b->name));
}

bool references_is_exported(const struct object *entry, struct str ns)
{
    const struct service_entry *e = entry->spec;

    return e->export_to_count == 0 || str_is_listed(e->export_to, e->export_to_count, STR("*")) ||
           str_is_listed(e->export_to, e->export_to_count, ns) ||
           (str_eq(entry->meta.ns, ns) &&
            str_is_listed(e->export_to, e->export_to_count, STR(".")));
}

/* A document of another namespace reaches only an entry that is exported to it. */
size_t references_hosts(const struct derivation *d, const struct object *from,
                        const struct gwapi_parent *p, struct arena *a, const struct str **out)
{
    const struct object *entry = references_entry(d, from, p);
    const struct service_entry *e = entry ? entry->spec : NULL;

    if (!gwapi_parent_is_entry(p)) {
        const struct str host = model_fqdn(a, p->name, verdict_namespace(from, p->ns), d->domain);

        *out = arena_copy(a, &host, sizeof(host));
        return 1;
    }
    if (!e || str_is_listed(e->export_to, e->export_to_count, STR("~")) ||
        (!str_eq(entry->meta.ns, from->meta.ns) && !references_is_exported(entry, from->meta.ns)))
        return 0;
    *out = e->hosts;
    return e->hosts_count;
}
