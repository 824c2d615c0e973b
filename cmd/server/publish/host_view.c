#include "cmd/server/publish/host_view.h"

#include "cmd/server/publish/publish.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/declared_networks.h"
#include "mesh/compile/compile.h"
#include "mesh/schema/identity.h"
#include "store/records/registry.h"

static struct str print_identity(struct arena *a, struct str trust_domain, struct str ns,
                                 struct str account)
{
    struct str out;
    struct buf b;

    buf_init(&b, 4096);
    identity_service(&b, trust_domain, ns, account);
    out = arena_str(a, buf_str(&b));
    buf_done(&b);
    return out;
}

struct local_service host_view_service(const struct server_state *s,
                                       const struct local_service *registered, struct arena *a)
{
    struct local_service out = *registered;

    out.fqdn = model_fqdn(a, out.name, out.ns, str_from(s->settings.domain));
    out.key = model_service_key(a, out.ns, out.fqdn);
    out.identity = print_identity(a, str_from(s->settings.trust_domain), out.ns,
                                  out.account.n ? out.account : out.name);
    return out;
}

void host_view_self(const struct server_state *s, const struct registry_host *h, struct str network,
                    struct arena *a, struct self *out)
{
    *out = (struct self){.host_id = arena_str(a, h->id),
                         .host = arena_str(a, h->name),
                         .ns = arena_str(a, registry_host_namespace(h))};
    out->identity = print_identity(a, str_from(s->settings.trust_domain), out->ns,
                                   arena_lower(a, arena_printf(a, "host-%.*s", STR_ARG(h->id))));
    if (!addr_parse_ip(h->address, &out->address))
        out->address = (struct addr){0};
    out->network = arena_str(
        a, network.n ? network : declared_network_at(publish_catalog(s->publish), &out->address));
}

/* Copy the texts that a service borrows from the registry, which can change while a view lives. */
static void copy_texts(struct local_service *s, struct arena *a)
{
    struct str *const texts[] = {&s->ns,        &s->name,   &s->account,  &s->instance,
                                 &s->withdrawn, &s->consul, &s->protocol, &s->locality};
    struct labels *const sets[] = {&s->labels, &s->ungranted, &s->namespace_only};

    for (size_t i = 0; i < COUNT(texts); i++)
        *texts[i] = arena_str(a, *texts[i]);
    for (size_t i = 0; i < COUNT(sets); i++) {
        const struct label *from = sets[i]->items;
        struct label *to = ARENA_ARRAY(a, sets[i]->count + 1, struct label);

        for (size_t k = 0; k < sets[i]->count; k++)
            to[k] = (struct label){arena_str(a, from[k].key), arena_str(a, from[k].value)};
        sets[i]->items = to;
    }
}

/* The service as its agent has it. Unless the application is on loopback, the host's address
 * stands in for its own. */
static struct local_service complete(struct host_view *v, const struct server_state *s,
                                     const struct registered *r)
{
    struct local_service out = host_view_service(s, &r->service, &v->arena);

    out.locality = r->locality;
    copy_texts(&out, &v->arena);
    out.calls.is_set = model_has_callers(&out);
    if (out.app.family == 0)
        out.app = v->self.address;
    out.app.port = out.port;
    return out;
}

static void fill_self(const struct server_state *s, const struct registry_host *h,
                      struct str network, const struct registered *rows, size_t count,
                      struct host_view *v)
{
    host_view_self(s, h, network, &v->arena, &v->self);
    v->self.services = ARENA_ARRAY(&v->arena, count, struct local_service);
    for (size_t i = 0; i < count; i++)
        v->self.services[v->self.service_count++] = complete(v, s, &rows[i]);
}

struct str host_view_default_caller(const struct server_state *s, const struct registry_host *h,
                                    const struct registered *rows, size_t count, struct arena *a)
{
    struct local_service *services = mem_array(count, sizeof(*services));
    const struct local_service *chosen;
    struct self self;

    host_view_self(s, h, STR_NONE, a, &self);
    for (size_t i = 0; i < count; i++)
        services[i] = rows[i].service;
    chosen = model_caller(services, count, self.ns).service;
    if (chosen && !model_is_gateway(chosen))
        self.identity = host_view_service(s, chosen, a).identity;
    mem_free(services);
    return self.identity;
}

struct str host_view_calls_as(struct server_state *s, const struct registry_host *h,
                              struct arena *a)
{
    struct registered *rows;
    struct arena scratch;
    struct str identity;
    size_t count;

    arena_init(&scratch);
    count = publish_offered(s->publish, h->id, &scratch, &rows);
    identity = host_view_default_caller(s, h, rows, count, a);
    arena_done(&scratch);
    return identity;
}

int host_view_make_calling(struct server_state *s, const struct catalog *all,
                           const struct registry_host *h, struct str network,
                           const struct map *services, struct host_view *out, struct err *err)
{
    struct viewer viewer = {.ns = registry_host_namespace(h), .subscriptions = services};
    struct registered *rows;
    struct findings f;
    size_t count;

    *out = (struct host_view){0};
    arena_init(&out->arena);
    resources_init(&out->resources);
    catalog_init(&out->catalog);
    findings_init(&f, &out->arena);
    count = publish_offered(s->publish, h->id, &out->arena, &rows);
    fill_self(s, h, network, rows, count, out);
    viewer.network = out->self.network;
    viewer.address = out->self.address;
    viewer.services = out->self.services;
    viewer.service_count = out->self.service_count;
    catalog_view(all, &viewer, &out->resources);
    if (catalog_read(&out->resources, &out->catalog, &f) == 0)
        out->rules = compile(&out->catalog, &out->self, NULL, &f);
    if (out->rules)
        return 0;
    (void)findings_err(&f, err);
    host_view_done(out);
    return -1;
}

int host_view_make(struct server_state *s, const struct catalog *all, const struct registry_host *h,
                   struct str network, struct str service, struct host_view *out, struct err *err)
{
    struct map services = {0};
    int result;

    if (service.n > 0)
        map_put(&services, service, out);
    result = host_view_make_calling(s, all, h, network, &services, out, err);
    map_done(&services);
    return result;
}

void host_view_done(struct host_view *v)
{
    snapshot_unref(v->rules);
    catalog_done(&v->catalog);
    resources_done(&v->resources);
    arena_done(&v->arena);
}
