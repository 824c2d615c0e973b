#include "mesh/view/withheld.h"

#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/parts.h"
#include "mesh/document/encode.h"
#include "mesh/document/redact.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/view/view_parts.h"
#include "mesh/view/without_secrets.h"

struct withheld_search {
    const struct catalog *all;
    const struct view_cache *cache;
    const struct local_service *s;
    bool only_own;
    struct arena *arena;
    struct withheld found;
};

/* Record what the workload lacks for a selector that matches it. */
static void require(struct withheld_search *x, const struct object *o,
                    const struct labels *selector)
{
    struct labels *to = &x->found.labels;

    if (x->only_own && !str_eq(o->meta.ns, x->s->ns))
        return;
    for (size_t i = 0; i < selector->count; i++) {
        const struct label *l = &selector->items[i];

        if (!entitlement_lacks(x->s, o->meta.ns, selector, l->key) || labels_have_key(to, l->key))
            continue;
        to->items[to->count++] = *l;
        if (!x->found.document)
            x->found.document = o;
    }
}

static struct multimap_list documents(const struct withheld_search *x, enum document_list list)
{
    return view_cache_documents(x->cache, list, STR_NONE, STR_NONE, STR_NONE);
}

static void require_role(struct withheld_search *x, const struct object *o)
{
    if (model_is_gateway(x->s))
        require(x, o, entitlement_gateway_selector(NULL));
}

static void search_gateways(struct withheld_search *x)
{
    struct multimap_list list = documents(x, LIST_GATEWAYS);

    for (size_t i = 0; model_is_gateway(x->s) && i < list.count; i++) {
        const struct object *o = list.items[i];
        const struct gateway *g = o->spec;

        if (o->meta.kind->id != KIND_GATEWAY || !gateway_reaches(o, x->s->ns))
            continue;
        if (g->selector.count == 0)
            require_role(x, o);
        else if (labels_match(&x->s->labels, &g->selector))
            require(x, o, &g->selector);
    }
}

static void search_rules(struct withheld_search *x)
{
    struct multimap_list list = documents(x, LIST_CLIENT_CREDENTIALS);

    for (size_t i = 0; i < list.count; i++) {
        const struct object *o = list.items[i];
        const struct destination_rule *r = o->spec;

        if (o->meta.kind->id != KIND_DESTINATION_RULE)
            continue;
        if (!r->workload_selector)
            require_role(x, o);
        else if (str_eq(o->meta.ns, x->s->ns) &&
                 labels_match(&x->s->labels, &r->workload_selector->labels))
            require(x, o, &r->workload_selector->labels);
    }
}

static bool gives_secrets(const struct withheld_search *x, const struct object *policy)
{
    const struct object *mesh =
        catalog_object(x->all, KIND_MESH_CONFIG, x->all->root_namespace, STR(MESH_CONFIG_NAME));
    bool gives = view_policy_credential(policy).n > 0 || without_secrets(policy, x->arena);
    struct node *providers = NULL;
    struct map used;

    map_init(&used);
    view_add_providers(&used, policy);
    if (mesh && used.count > 0)
        providers = node_path(encode_object(mesh, x->arena), "spec.extensionProviders");
    for (struct node *p = providers ? providers->first : NULL; p && !gives; p = p->next)
        gives = map_get(&used, node_text(p, "name")) &&
                redact_clear_message(&extension_provider_schema, p);
    map_done(&used);
    return gives;
}

static void search_label(struct withheld_search *x, struct str ns, const struct label *l)
{
    struct multimap_list list = view_cache_documents(x->cache, LIST_LABEL, ns, l->key, l->value);
    const struct local_service *s = x->s;

    for (size_t i = 0; i < list.count; i++) {
        const struct object *o = list.items[i];
        const struct labels *selector = catalog_service_selector(o);
        const struct policy_target *t = catalog_policy_target(o);
        bool is_named = o->meta.kind->id == KIND_SERVICE && str_eq(o->meta.name, s->name);

        if (selector && str_eq(o->meta.ns, s->ns) && labels_match(&s->labels, selector) &&
            (s->is_gateway || !is_named))
            require(x, o, selector);
        if (t && catalog_is_for(x->all, o->meta.ns, t, s) &&
            !entitlement_has_policy(x->all, o->meta.ns, t, s) && gives_secrets(x, o))
            require(x, o, &t->selector.labels);
    }
}

struct withheld withheld_from(const struct catalog *all, const struct view_cache *cache,
                              const struct local_service *s, bool only_own, struct arena *a)
{
    struct withheld_search x = {
        .all = all, .cache = cache, .s = s, .only_own = only_own, .arena = a};

    if (s->ungranted.count == 0)
        return x.found;
    x.found.labels.items = ARENA_ARRAY(a, s->ungranted.count, struct label);
    search_gateways(&x);
    search_rules(&x);
    for (size_t i = 0; i < s->labels.count; i++) {
        search_label(&x, s->ns, &s->labels.items[i]);
        search_label(&x, all->root_namespace, &s->labels.items[i]);
    }
    return x.found;
}

/* ---- one label ---- */

static bool is_for_gateways(const struct object *o)
{
    const struct destination_rule *r = o->spec;

    return o->meta.kind->id == KIND_GATEWAY ||
           (o->meta.kind->id == KIND_DESTINATION_RULE && !r->workload_selector);
}

static bool is_mesh_wide(const struct catalog *all, const struct object *o)
{
    if (o->meta.kind->id == KIND_GATEWAY)
        return gateway_reaches(o, STR_NONE);
    return is_for_gateways(o) ||
           (catalog_policy_target(o) && str_eq(o->meta.ns, all->root_namespace));
}

struct label_use withheld_label_use(const struct catalog *all, const struct view_cache *cache,
                                    const struct local_service *s, const struct label *l,
                                    struct arena *a)
{
    const struct multimap_list list =
        view_cache_documents(cache, LIST_GIVING_LABEL, STR_NONE, l->key, l->value);
    const struct withheld_search x = {.all = all, .arena = a};
    struct label one = *l;
    const struct local_service lacking = {.ns = s->ns, .ungranted = {&one, 1}};
    struct label_use use = {0};

    for (size_t i = 0; i < list.count; i++) {
        const struct object *o = list.items[i];
        const struct labels *selector = view_giving_selector(o);

        if (!selector || !labels_match(selector, &lacking.ungranted) ||
            !entitlement_lacks(&lacking, o->meta.ns, selector, l->key) ||
            (is_for_gateways(o) && !s->is_gateway) ||
            (!is_mesh_wide(all, o) && !str_eq(o->meta.ns, s->ns)) ||
            (catalog_policy_target(o) && !gives_secrets(&x, o)))
            continue;
        if (!use.document)
            use.document = o;
        use.is_for_services |= !is_for_gateways(o);
        use.is_mesh_wide |= is_mesh_wide(all, o);
    }
    return use;
}
