#include "mesh/snapshot/filters.h"

#include "mesh/snapshot/extension.h"

/* In the order of their kinds; without `config` there is none. */
static void add(struct filter_list *list, enum filter_kind kind, const void *config, size_t count)
{
    if (!config || count == 0)
        return;
    list->items[list->count++] = (struct filter_instance){kind, config, count};
}

static void add_extensions(struct filter_list *list, const struct listener *l,
                           enum extension_phase from, enum extension_phase to,
                           enum filter_kind kind)
{
    for (size_t i = 0; i < l->extension_count; i++) {
        if (l->extensions[i]->phase >= from && l->extensions[i]->phase <= to &&
            !l->extensions[i]->module.is_network)
            add(list, kind, l->extensions[i], 1);
    }
}

void listener_list_filters(struct listener *l)
{
    size_t most = FILTER_KINDS + l->authorizer_count + l->extension_count;

    l->filters = (struct filter_list){0};
    if (l->authorizer_count || l->token_count || l->policy_count || l->limit_count ||
        l->extension_count)
        l->filters.items = ARENA_ARRAY(&l->part.arena, most, struct filter_instance);
    for (size_t i = 0; i < l->policy_count; i++)
        policy_set_index(&l->policies[i], &l->part.arena);
    add_extensions(&l->filters, l, EXTENSION_FIRST, EXTENSION_FIRST, FILTER_EXTENSION_FIRST);
    for (size_t i = 0; i < l->authorizer_count; i++) {
        for (size_t k = 0; k < l->authorizers[i].rule_count; k++)
            policy_set_index(&l->authorizers[i].rules[k], &l->part.arena);
        add(&l->filters, FILTER_AUTHORIZER, &l->authorizers[i], 1);
    }
    add_extensions(&l->filters, l, EXTENSION_AUTHN, EXTENSION_AUTHN, FILTER_EXTENSION_AUTHN);
    add(&l->filters, FILTER_TOKEN, l->tokens, l->token_count);
    add_extensions(&l->filters, l, EXTENSION_AUTHZ, EXTENSION_AUTHZ, FILTER_EXTENSION_AUTHZ);
    add(&l->filters, FILTER_AUTHORIZATION, l->policies, l->policy_count);
    add_extensions(&l->filters, l, EXTENSION_STATS, EXTENSION_LAST, FILTER_EXTENSION);
    add(&l->filters, FILTER_RATE_LIMIT, l->limits, l->limit_count);
}

void vhost_list_filters(struct vhost *v)
{
    for (size_t i = 0; i < v->route_count; i++) {
        struct route *r = &v->routes[i];

        r->filters = (struct filter_list){0};
        if (r->fault || r->cors)
            r->filters.items = ARENA_ARRAY(&v->part.arena, FILTER_KINDS, struct filter_instance);
        add(&r->filters, FILTER_FAULT, r->fault, 1);
        add(&r->filters, FILTER_CORS, r->cors, 1);
    }
}
