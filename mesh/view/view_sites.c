/* Lists the sites that lead to the services of a host. */
#include <stdlib.h>

#include "mesh/catalog/site_routes.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/view/view_parts.h"

static int compare_age(const void *x, const void *y)
{
    const struct object_meta *a = &(*(const struct object *const *)x)->meta,
                             *b = &(*(const struct object *const *)y)->meta;

    if (a->created_ms != b->created_ms)
        return a->created_ms < b->created_ms ? -1 : 1;
    return str_eq(a->ns, b->ns) ? str_cmp(a->name, b->name) : str_cmp(a->ns, b->ns);
}

static void add_site(struct view_builder *x, const struct object *o, const struct local_service *s,
                     struct site_routes *to)
{
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; vs->hosts_count > 0 && i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++) {
            const struct destination *d = &vs->http[i].route[k].destination;

            if (str_eq(model_fqdn(&x->arena, d->host, o->meta.ns, x->all->domain), s->fqdn))
                site_routes_add(to, &(struct site_route){vs->hosts[0],
                                                         site_forwarded_host(vs, &vs->http[i]),
                                                         (uint16_t)d->port.number});
        }
    }
}

uint64_t view_site_digest(const struct object *o)
{
    const struct virtual_service *vs = site_virtual_service(o);
    struct buf text;
    uint64_t digest;

    if (!vs || vs->hosts_count == 0)
        return 0;
    buf_init(&text, SIZE_MAX / 2);
    buf_printf(&text, "%.*s %.*s %lld %.*s", STR_ARG(o->meta.ns), STR_ARG(o->meta.name),
               (long long)o->meta.created_ms, STR_ARG(vs->hosts[0]));
    for (const struct http_rule *r = vs->http; r && r < vs->http + vs->http_count; r++) {
        for (size_t k = 0; k < r->route_count; k++) {
            const struct destination *d = &r->route[k].destination;

            buf_printf(&text, "\n%.*s %u %.*s", STR_ARG(d->host), d->port.number,
                       STR_ARG(site_forwarded_host(vs, r)));
        }
    }
    digest = str_hash(buf_str(&text));
    buf_done(&text);
    return digest;
}

static void find_sites(struct view_builder *x, const struct local_service *s,
                       struct site_routes *to)
{
    const struct multimap_list list =
        view_cache_documents(x->cache, LIST_SITE_ROUTES, STR_NONE, s->name, STR_NONE);
    const struct object **sorted;

    if (list.count == 0)
        return;
    sorted = ARENA_ARRAY(&x->arena, list.count, const struct object *);
    for (size_t i = 0; i < list.count; i++)
        sorted[i] = list.items[i];
    qsort(sorted, list.count, sizeof(const struct object *), compare_age);
    for (size_t i = 0; i < list.count; i++)
        add_site(x, sorted[i], s, to);
}

void view_put_sites(struct view_builder *x)
{
    struct json_writer w = json_writer(&x->to.text);
    struct map written = {0};

    if (x->to.picked)
        return;
    buf_clear(&x->to.text);
    json_object(&w, NULL);
    for (size_t i = 0; i < x->v->service_count; i++) {
        const struct local_service *s = &x->v->services[i];
        struct site_routes list = {0};

        view_record_name(x, VIEW_SITES, s->fqdn, STR_NONE);
        find_sites(x, s, &list);
        if (list.count > 0 && !map_put(&written, s->fqdn, x))
            site_routes_write(&list, s, &w);
    }
    json_end(&w);
    if (written.count > 0 && !x->to.text.failed)
        view_put_own_text(&x->to, STR(SITE_ROUTES_KEY));
    map_done(&written);
}
