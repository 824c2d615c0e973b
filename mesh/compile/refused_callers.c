#include "mesh/compile/refused_callers.h"

#include "mesh/catalog/refusals.h"
#include "mesh/catalog/sync.h"
#include "mesh/format/json.h"

static bool lists(struct compiler *b, struct str ns, enum attribute a, const struct node *first,
                  struct str identity)
{
    while (first && !compile_names_caller(b, ns, a, first->text, identity))
        first = first->next;
    return first != NULL;
}

static bool refuses(struct compiler *b, const struct node *item, struct str identity)
{
    const struct str ns = node_text(item, "namespace");
    bool holds = true;

    for (const struct node *c = node_first(item, "conditions"); c && holds; c = c->next) {
        const struct node *values = node_first(c, "values");
        struct attribute_ref a;

        if (!attribute_find(BY_KEY, node_text(c, "key"), &a)) /* the server is newer */
            return true;
        holds = (!values || lists(b, ns, a.id, values, identity)) &&
                !lists(b, ns, a.id, node_first(c, "notValues"), identity);
    }
    return holds != node_is_true(item, "allows");
}

/* Return a refused identity among those that use the clusters being compiled, or nothing. */
static struct str find_identity(struct compiler *b, const struct node *item)
{
    const struct self *self = b->self;
    const struct caller usual = model_caller(self->services, self->service_count, self->ns);
    const bool has_only_gateways = usual.is_gateway && self->is_uncaptured && !self->listener_count;

    if (!has_only_gateways && refuses(b, item, b->identity))
        return b->identity;
    /* What refuses a host's service refuses its people too. */
    if (b->as && b->as->key.n == 0 && usual.service && refuses(b, item, usual.service->identity))
        return usual.service->identity;
    for (size_t i = 0; !b->as && i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];

        if (model_is_gateway(s) && refuses(b, item, s->identity))
            return s->identity;
    }
    return STR_NONE;
}

static void read_service(struct refused_callers *all, struct compiler *b, struct str key,
                         struct str json)
{
    struct node *root;
    struct err err;

    if (json_read(json, &b->tmp, &root, &err)) {
        findings_add(b->f, FIND_PARSE, SEVERITY_ERROR, "the refusals of %.*s: %s", STR_ARG(key),
                     err.text);
        return;
    }
    for (const struct node *item = node_first(root, "items"); item; item = item->next) {
        struct refused_caller one = {.identity = find_identity(b, item), .item = item};

        if (one.identity.n == 0)
            continue;
        one.policy = compile_join(&b->tmp, node_text(item, "namespace"), node_text(item, "name"));
        multimap_add(&all->by_service, key, arena_copy(&b->tmp, &one, sizeof(one)));
    }
}

void refused_callers_init(struct refused_callers *all, struct compiler *b)
{
    *all = (struct refused_callers){0};
    for (size_t i = 0; i < b->c->source_count; i++) {
        const struct resource *r = b->c->sources[i];
        const struct str key = resource_key(r), prefix = STR(REFUSALS_PREFIX);

        if (str_starts(key, prefix))
            read_service(all, b, str_sub(key, prefix.n, key.n), (struct str){r->json, r->n});
    }
}

void refused_callers_done(struct refused_callers *all)
{
    multimap_done(&all->by_service);
}

/* Can no workload of the subset have the labels that the policy selects? */
static bool excludes(const struct labels *subset, const struct node *item)
{
    for (const struct node *l = node_first(item, "selector"); subset && l; l = l->next) {
        if (labels_have_key(subset, l->key) && !str_eq(labels_get(subset, l->key), l->text))
            return true;
    }
    return false;
}

const struct refused_caller *refused_callers_find(const struct refused_callers *all,
                                                  const struct service *s,
                                                  const struct service_port *port,
                                                  const struct labels *subset)
{
    const struct multimap_list list = multimap_get(&all->by_service, s->key);

    for (size_t i = 0; i < list.count; i++) {
        const struct refused_caller *one = list.items[i];

        if (node_list_has(node_path(one->item, "ports"), port->name) &&
            !excludes(subset, one->item))
            return one;
    }
    return NULL;
}
