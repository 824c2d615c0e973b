#include "cmd/server/api/routes/drain_effects.h"

#include "cmd/server/publish/publish.h"
#include "cmd/server/traffic/bypass.h"
#include "cmd/server/traffic/traffic.h"
#include "mesh/derive/derive.h"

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

/* A service that only selects an instance does not count. */
static const struct workload *find_chosen(const struct service *s,
                                          const struct instance_choice *choice)
{
    for (size_t i = 0; i < s->workload_count; i++) {
        if (instance_choice_has(choice, s->workloads[i]) && str_eq(s->workloads[i]->name, s->name))
            return s->workloads[i];
    }
    return NULL;
}

struct node *drain_effects_bypassed(struct api_call *c, const struct instance_choice *choice)
{
    const struct catalog *all = publish_catalog(c->server->publish);
    struct arena *a = &c->arena;
    struct bypass *calls = bypass_begin(c->server, traffic_history(c->api->traffic), a);
    struct node *list = node_new(a, NODE_LIST);

    for (size_t i = 0; i < all->service_count; i++) {
        const struct service *s = all->services[i];
        const struct workload *w = find_chosen(s, choice);
        const struct str text =
            w ? bypass_describe(s, bypass_find(calls, s, w->host), a) : STR_NONE;

        if (text.n > 0)
            node_append(list, node_string(a, text));
    }
    bypass_end(calls);
    return list;
}
