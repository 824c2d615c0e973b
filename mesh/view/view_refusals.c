/* Tells a host whom the services refuse that it calls without mutual TLS. */
#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/refusals.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/schema/role.h"
#include "mesh/view/view_parts.h"

/* ---- the calls ---- */

static bool avoids_mesh_tls(const struct client_tls *t)
{
    return t && t->mode != CLIENT_TLS_ISTIO_MUTUAL;
}

static bool policy_avoids_mesh_tls(const struct traffic_policy *p)
{
    bool does = p && avoids_mesh_tls(p->tls);

    for (size_t i = 0; p && i < p->port_level_count && !does; i++)
        does = avoids_mesh_tls(p->port_level[i].tls);
    return does;
}

bool view_avoids_mesh_tls(const struct destination_rule *r)
{
    bool does = policy_avoids_mesh_tls(r->traffic_policy);

    for (size_t i = 0; i < r->subsets_count && !does; i++)
        does = policy_avoids_mesh_tls(r->subsets[i].traffic_policy);
    return does;
}

/* ---- the workloads of a policy ---- */

/* One service while its refusals are written. */
struct refusing_service {
    struct view_builder *x;
    const struct service *service;
    struct multimap by_host; /* host id -> the workloads of the namespace's other services */
    struct json_writer json;
};

static bool is_for(struct view_builder *x, const struct object *o, const struct workload *w)
{
    const struct policy_target *target = catalog_policy_target(o);
    struct local_service as = {
        .ns = w->ns, .name = w->name, .labels = w->labels, .port = w->registered_port};
    const struct service *own;
    bool is = catalog_is_for(x->all, o->meta.ns, target, &as);

    if (is || !policy_target_at(target, 0))
        return is;
    /* A Service may select it by the port that the callers of its own name address. */
    own = map_get(
        &x->all->by_service,
        model_service_key(&x->arena, w->ns, model_fqdn(&x->arena, w->name, w->ns, x->all->domain)));
    for (size_t i = 0; own && i < own->port_count && !is; i++) {
        as.service_port = own->ports[i].number;
        is = catalog_is_for(x->all, o->meta.ns, target, &as);
    }
    return is;
}

/* The policies of all names of a port apply there (mesh/schema/role.h). */
static bool is_for_port(const struct refusing_service *r, const struct object *o,
                        const struct workload *w)
{
    const struct multimap_list neighbours = multimap_get(&r->by_host, w->host_id);
    bool is = (w->is_mesh || w->host_id.n > 0) && is_for(r->x, o, w);

    for (size_t i = 0; i < neighbours.count && !is; i++) {
        const struct workload *other = neighbours.items[i];

        is = other->registered_port == w->registered_port &&
             (role_is_set(&w->labels) || role_is_set(&other->labels)) && is_for(r->x, o, other);
    }
    return is;
}

static void find_neighbours(struct refusing_service *r)
{
    const struct catalog *all = r->x->all;

    view_record_name(r->x, VIEW_SERVICES, STR_NONE, STR_NONE);
    for (size_t i = 0; i < all->service_count; i++) {
        const struct service *s = all->services[i];

        if (s == r->service || !str_eq(s->ns, r->service->ns))
            continue;
        for (size_t k = 0; k < s->workload_count; k++) {
            if (s->workloads[k]->host_id.n > 0)
                multimap_add(&r->by_host, s->workloads[k]->host_id, s->workloads[k]);
        }
    }
}

/* ---- the resource ---- */

static bool may_match(const struct authz_rule *rule, const struct workload *w,
                      const struct service_port *port)
{
    uint16_t target = port->target_port;

    for (size_t i = 0; i < w->port_count; i++) {
        if (!str_eq(w->ports[i].name, port->name))
            continue;
        if (w->ports[i].is_anothers)
            return false;
        target = w->ports[i].target_port ? w->ports[i].target_port : target;
    }
    return refusals_rule_has_port(rule, &w->labels, target);
}

static void write_policy(struct refusing_service *r, const struct object *o)
{
    const struct authorization_policy *p = o->spec;
    const struct service *s = r->service;
    struct arena *a = &r->x->arena;
    const struct workload **selected = ARENA_ARRAY(a, s->workload_count, const struct workload *);
    struct refusal_place at = {o, ARENA_ARRAY(a, s->port_count, struct str), 0};
    const struct target_ref *t;
    size_t count = 0;

    for (size_t i = 0; (t = policy_target_at(&p->target, i)); i++)
        view_record_name(r->x, VIEW_OBJECT, o->meta.ns, t->name);
    for (size_t i = 0; i < s->workload_count; i++) {
        if (is_for_port(r, o, s->workloads[i]))
            NEXT_SLOT(selected, count, s->workload_count) = s->workloads[i];
    }
    for (size_t i = 0; i < p->rules_count; i++) {
        at.port_count = 0;
        for (size_t k = 0; k < s->port_count; k++) {
            size_t n = 0;

            while (n < count && !may_match(&p->rules[i], selected[n], &s->ports[k]))
                n++;
            if (n < count)
                NEXT_SLOT(at.ports, at.port_count, s->port_count) = s->ports[k].name;
        }
        if (at.port_count > 0)
            refusals_write_rule(&at, &p->rules[i], &r->json);
    }
}

static void write_everybody(struct view_builder *x, const struct service *s, const struct object *o)
{
    struct refusal_place at = {o, ARENA_ARRAY(&x->arena, s->port_count, struct str), s->port_count};
    struct json_writer w = json_writer(&x->to.text);

    for (size_t i = 0; i < s->port_count; i++)
        at.ports[i] = s->ports[i].name;
    buf_clear(&x->to.text);
    json_object(&w, NULL);
    json_array(&w, "items");
    refusals_write_everybody(&at, &w);
    json_end(&w);
    json_end(&w);
}

/* Returns false if there is nothing to tell. */
static bool write_policies(struct view_builder *x, const struct service *s,
                           const struct object_list *policies)
{
    struct refusing_service r = {.x = x, .service = s, .json = json_writer(&x->to.text)};
    size_t done = 0, empty_bytes;
    bool has_items;

    find_neighbours(&r);
    buf_clear(&x->to.text);
    json_object(&r.json, NULL);
    json_array(&r.json, "items");
    empty_bytes = buf_str(&x->to.text).n;
    while (done < policies->count && !x->to.text.failed)
        write_policy(&r, policies->items[done++]);
    has_items = x->to.text.failed || buf_str(&x->to.text).n > empty_bytes;
    json_end(&r.json);
    json_end(&r.json);
    if (x->to.text.failed)
        write_everybody(x, s, policies->items[done - 1]);
    multimap_done(&r.by_host);
    return has_items;
}

static void add_policies(struct view_builder *x, struct str ns, struct object_list *to)
{
    const struct multimap_list list =
        view_cache_documents(x->cache, LIST_REFUSALS, ns, STR_NONE, STR_NONE);

    view_record_name(x, VIEW_REFUSALS, ns, STR_NONE);
    for (size_t i = 0; i < list.count; i++)
        object_list_add(to, &x->arena, list.items[i]);
}

void view_put_refusals(struct view_builder *x, const struct service *s, bool has_own_tls)
{
    struct object_list policies = {0};

    if (s->workload_count == 0 || (!has_own_tls && (!x->mesh || x->mesh->auto_mtls)))
        return;
    add_policies(x, x->all->root_namespace, &policies);
    if (!str_eq(s->ns, x->all->root_namespace))
        add_policies(x, s->ns, &policies);
    if (policies.count == 0)
        return;
    qsort(policies.items, policies.count, sizeof(struct object *), object_compare_age);
    if (write_policies(x, s, &policies))
        view_put_own_text(&x->to, arena_printf(&x->arena, REFUSALS_PREFIX "%.*s", STR_ARG(s->key)));
}
