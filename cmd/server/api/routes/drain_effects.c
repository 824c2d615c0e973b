#include "cmd/server/api/routes/drain_effects.h"

#include "cmd/server/publish/publish.h"
#include "mesh/document/derivation.h"

struct route_needs drain_effects_needs(struct api_call *c, const struct instance_choice *choice)
{
    struct publish *p = c->server->publish;
    const struct derivation *derived = publish_derivation(p);
    const struct route_needs needs = route_needs_find(publish_catalog(p), choice, &c->arena);

    for (size_t i = 0; i < needs.count; i++)
        needs.items[i].route = derivation_reword(derived, needs.items[i].route, &c->arena);
    return needs;
}

struct node *drain_effects_on_routes(struct api_call *c, const struct instance_choice *choice)
{
    struct arena *a = &c->arena;
    const struct route_needs needs = drain_effects_needs(c, choice);
    struct node *list = node_new(a, NODE_LIST);

    for (const struct route_need *n = needs.items; n < needs.items + needs.count; n++) {
        if (n->chosen_used > 0 && n->serving == 0)
            node_append(list, node_string(a, arena_printf(a,
                                                          "no other instance serves %.*s, so the "
                                                          "calls that %.*s sends there fail",
                                                          STR_ARG(n->name), STR_ARG(n->route))));
    }
    return list;
}
