#include "mesh/view/view_cache.h"

#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/refusals.h"
#include "mesh/catalog/selectors.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

#define NAME_SLOTS (16u << 10)

static uint64_t list_key(enum document_list list, struct str ns, struct str a, struct str b)
{
    return xxh64(b, xxh64(a, xxh64(ns, (uint64_t)list)));
}

struct multimap_list view_cache_documents(const struct view_cache *x, enum document_list list,
                                          struct str ns, struct str a, struct str b)
{
    uint64_t key = list_key(list, ns, a, b);

    return multimap_get(&x->documents, (struct str){(const char *)&key, sizeof(key)});
}

static void set_listed(struct view_cache *x, uint64_t key, struct object *o, bool is_added)
{
    multimap_set(&x->documents, (struct str){(const char *)&key, sizeof(key)}, o, is_added);
}

const struct labels *view_selector_of(const struct object *o)
{
    const struct policy_target *target = catalog_policy_target(o);

    if (o->meta.kind->id == KIND_PEER_AUTHENTICATION)
        return &((const struct peer_authentication *)o->spec)->selector.labels;
    return target ? &target->selector.labels : catalog_service_selector(o);
}

static bool policy_has_credential(const struct traffic_policy *p)
{
    bool has = p && p->tls && p->tls->credential_name.n > 0;

    for (size_t i = 0; p && i < p->port_level_count; i++)
        has |= p->port_level[i].tls && p->port_level[i].tls->credential_name.n > 0;
    return has;
}

static bool rule_has_credential(const struct destination_rule *r)
{
    bool has = policy_has_credential(r->traffic_policy);

    for (size_t i = 0; i < r->subsets_count; i++)
        has |= policy_has_credential(r->subsets[i].traffic_policy);
    return has;
}

const struct labels *view_giving_selector(const struct object *o)
{
    const struct destination_rule *rule = o->spec;
    const struct gateway *gateway = o->spec;
    const enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_GATEWAY)
        return entitlement_gateway_selector(&gateway->selector);
    if (kind == KIND_DESTINATION_RULE && rule_has_credential(rule))
        return rule->workload_selector ? &rule->workload_selector->labels
                                       : entitlement_gateway_selector(NULL);
    return kind == KIND_PEER_AUTHENTICATION ? NULL : view_selector_of(o);
}

static void index_giving_labels(struct view_cache *x, struct object *o, bool is_added)
{
    const struct labels *selector = view_giving_selector(o);

    for (size_t i = 0; selector && i < selector->count; i++) {
        const struct label *l = &selector->items[i];

        set_listed(x, list_key(LIST_GIVING_LABEL, STR_NONE, l->key, l->value), o, is_added);
    }
}

static void index_sidecar(struct view_cache *x, struct object *o, bool is_added)
{
    size_t i = 0;

    if (is_added) {
        x->sidecars = mem_realloc(x->sidecars, (x->sidecar_count + 1) * sizeof(struct object *));
        x->sidecars[x->sidecar_count++] = o;
        return;
    }
    while (x->sidecars[i] != o)
        i++;
    x->sidecars[i] = x->sidecars[--x->sidecar_count];
}

static void index_site(struct view_cache *x, struct object *o, bool is_added)
{
    const struct virtual_service *vs = site_virtual_service(o);

    for (size_t i = 0; vs && i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++) {
            struct str host = vs->http[i].route[k].destination.host, name = host;

            (void)str_cut(&host, '.', &name); /* a short name has one label */
            set_listed(x, list_key(LIST_SITE_ROUTES, STR_NONE, name, STR_NONE), o, is_added);
        }
    }
}

static void add_gateways(const struct object *o, const struct str *names, size_t count,
                         struct map *out)
{
    struct arena a = {0};

    for (size_t i = 0; i < count; i++) {
        if (!str_eq(names[i], STR("mesh")))
            map_put(out, model_gateway_ref(&a, names[i], o->meta.ns), out);
    }
    arena_done(&a);
}

static void add_l4_gateways(const struct object *o, const struct l4_rule *rules, size_t count,
                            struct map *out)
{
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < rules[i].match_count; k++)
            add_gateways(o, rules[i].match[k].gateways, rules[i].match[k].gateways_count, out);
    }
}

void view_gateways_of(const struct object *o, struct map *out)
{
    const struct virtual_service *vs = o->spec;

    add_gateways(o, vs->gateways, vs->gateways_count, out);
    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].match_count; k++)
            add_gateways(o, vs->http[i].match[k].gateways, vs->http[i].match[k].gateways_count,
                         out);
    }
    add_l4_gateways(o, vs->tcp, vs->tcp_count, out);
    add_l4_gateways(o, vs->tls, vs->tls_count, out);
}

static void index_routes(struct view_cache *x, struct object *o, bool is_added)
{
    struct map gateways = {0};
    const struct map_entry *e;

    set_listed(x, list_key(LIST_VIRTUAL_SERVICES, STR_NONE, STR_NONE, STR_NONE), o, is_added);
    view_gateways_of(o, &gateways);
    for (size_t i = 0; (e = map_each(&gateways, &i));)
        multimap_set(&x->bound, e->key, o, is_added);
    map_done(&gateways);
}

void view_cache_index(struct view_cache *x, struct object *o, bool is_added)
{
    const struct policy_target *target = catalog_policy_target(o);
    const struct labels *labels = view_selector_of(o);
    const struct target_ref *t;
    size_t targets = 0;

    index_site(x, o, is_added);
    index_giving_labels(x, o, is_added);
    if (refusals_are_in(o))
        set_listed(x, list_key(LIST_REFUSALS, o->meta.ns, STR_NONE, STR_NONE), o, is_added);
    if (o->meta.kind->id == KIND_SIDECAR)
        index_sidecar(x, o, is_added);
    if (o->meta.kind->id == KIND_GATEWAY)
        set_listed(x, list_key(LIST_GATEWAYS, STR_NONE, STR_NONE, STR_NONE), o, is_added);
    if (o->meta.kind->id == KIND_VIRTUAL_SERVICE)
        index_routes(x, o, is_added);
    if (o->meta.kind->id == KIND_DESTINATION_RULE && rule_has_credential(o->spec))
        set_listed(x, list_key(LIST_CLIENT_CREDENTIALS, STR_NONE, STR_NONE, STR_NONE), o, is_added);
    for (; target && (t = policy_target_at(target, targets)); targets++)
        set_listed(x, list_key(LIST_TARGET, o->meta.ns, t->name, STR_NONE), o, is_added);
    if (selectors_may_restrict(o) && (targets > 0 || selectors_is_listed(labels)))
        set_listed(x,
                   list_key(LIST_SELECTORS, o->meta.ns, labels_get(labels, STR("app")), STR_NONE),
                   o, is_added);
    if (!labels || targets > 0)
        return;
    if (labels->count)
        set_listed(x,
                   list_key(LIST_LABEL, o->meta.ns, labels->items[0].key, labels->items[0].value),
                   o, is_added);
    else
        set_listed(x, list_key(LIST_NAMESPACE, o->meta.ns, STR_NONE, STR_NONE), o, is_added);
}

struct view_cache *view_cache_new(const struct catalog *c, struct view_cache *former)
{
    struct view_cache *x = MEM_NEW(struct view_cache);

    x->former = former;
    if (former) {
        view_cache_free(former->former);
        former->former = NULL;
    }
    map_init(&x->texts);
    map_init(&x->host_classes);
    arena_init(&x->arena);
    multimap_init(&x->documents);
    for (size_t i = 0; i < c->object_count; i++)
        view_cache_index(x, c->objects[i], true);
    x->has_variants = c->gateway_count > 0;
    for (size_t i = 0; i < c->service_count; i++)
        x->has_variants |= c->services[i]->has_networks || c->services[i]->has_private_workloads;
    return x;
}

/* A host class is not among the names of a piece, so those that are announced do not count. */
void view_cache_note_change(struct view_cache *x, const struct change_set *t)
{
    const struct map_entry *e;
    uint32_t name;

    x->changes++;
    if (t->all)
        x->all_changed_at = x->changes;
    if (!x->changed_at)
        x->changed_at = mem_array(NAME_SLOTS, sizeof(*x->changed_at));
    for (size_t i = 0; (e = map_each(&t->names, &i));) {
        memcpy(&name, e->key.p, sizeof(name));
        x->changed_at[name % NAME_SLOTS] = x->changes;
    }
}

bool view_cache_has_changed(const struct view_cache *x, uint32_t name, uint32_t since)
{
    return x->changes > since && x->changed_at[name % NAME_SLOTS] > since;
}

void host_class_done(struct host_class *a)
{
    scope_done(&a->scope);
    shared_view_retire(a->view);
    mem_free(a->orphan_rules);
}

void view_cache_free(struct view_cache *x)
{
    const struct map_entry *e;

    if (!x)
        return;
    view_cache_free(x->former);
    for (size_t i = 0; (e = map_each(&x->texts, &i));)
        resource_unref(((struct view_text *)e->value)->resource);
    for (size_t i = 0; (e = map_each(&x->host_classes, &i));)
        host_class_done(e->value);
    map_done(&x->texts);
    map_done(&x->host_classes);
    arena_done(&x->arena);
    multimap_done(&x->documents);
    multimap_done(&x->bound);
    mem_free(x->sidecars);
    mem_free(x->changed_at);
    mem_free(x);
}

static struct resource *keep(struct view_cache *x, struct str id, uint64_t revision,
                             struct resource *one)
{
    struct view_text *t = ARENA_NEW(&x->arena, struct view_text);

    *t = (struct view_text){one, revision};
    map_put(&x->texts, id, t);
    return one;
}

struct resource *view_cache_get(struct view_cache *x, struct str id, uint64_t revision)
{
    const struct view_text *t = map_get(&x->texts, id);

    if (t || !revision || !x->former)
        return t ? t->resource : NULL;
    t = map_get(&x->former->texts, id);
    return t && t->revision == revision ? keep(x, id, revision, resource_ref(t->resource)) : NULL;
}

struct resource *view_cache_put(struct view_cache *x, struct str id, uint64_t revision,
                                struct str key, struct str json)
{
    const struct view_text *t = x->former ? map_get(&x->former->texts, id) : NULL;

    return keep(x, id, revision,
                t && resource_is(t->resource, json) ? resource_ref(t->resource)
                                                    : resource_new(key, json));
}

struct shared_view *view_cache_share(struct view_cache *x, struct str host_class,
                                     const struct resource_list *all)
{
    const struct host_class *before =
        x->former ? map_get(&x->former->host_classes, host_class) : NULL;

    return shared_view_new(all, before ? before->view : NULL);
}
