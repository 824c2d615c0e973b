#include "cmd/server/api/routes/taken_ports.h"

#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/envoy/envoys.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/problems.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/registry.h"

/* Returns the state of a host as session_json writes it. NULL: it is known to have no taken port,
 * or is not connected. */
static const struct node *state_of(struct api_call *c, const struct registry_host *h)
{
    const struct peer_query_host *there = peer_query_host(c->peer_query, h->id);
    const struct session *x = session_of(c->server, h->id);
    const struct envoy *envoy = envoy_of(c->api->envoys, h->id);
    struct node *state = NULL;
    struct err ignored; /* a state over the limit has no answer */
    struct buf text;
    struct json_writer w = json_writer(&text);
    size_t at;

    if (there)
        return there->state;
    if (x ? !str_find(session_problem_codes(x), problem_code_name(PROBLEM_PORT_TAKEN), &at)
          : !envoy)
        return NULL;
    buf_init(&text, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    if (x)
        session_json(x, &w);
    else
        envoy_json(envoy, &w);
    json_end(&w);
    if (json_read(arena_str(&c->arena, buf_str(&text)), &c->arena, &state, &ignored))
        state = NULL;
    buf_done(&text);
    return state;
}

struct str taken_ports_in_state(const struct node *state, uint16_t port)
{
    uint64_t number;

    for (const struct node *taken = node_first(state, "takenPorts"); taken; taken = taken->next) {
        if (str_uint(node_text(taken, "port"), port, port, &number))
            return node_text(taken, "problem");
    }
    return STR_NONE;
}

struct str taken_ports_find(struct api_call *c, const struct registry_host *h, uint16_t port)
{
    return taken_ports_in_state(state_of(c, h), port);
}

static struct str find_for_gateway(struct api_call *c, const struct registry_host *h,
                                   const struct node *state, const struct object *o)
{
    const struct gateway *g = o->spec;
    struct str problem = STR_NONE;

    if (o->meta.kind->id != KIND_GATEWAY ||
        !namespace_list_allows(c->caller.namespaces, o->meta.ns) ||
        !registered_host_serves(c->server, h->id, o))
        return STR_NONE;
    for (size_t i = 0; !problem.n && i < g->servers_count; i++)
        problem = taken_ports_in_state(state, (uint16_t)g->servers[i].port.number);
    return problem;
}

void taken_ports_write(struct api_call *c, const struct registry_host *h, struct json_writer *w)
{
    const struct node *state = state_of(c, h);
    size_t count, written = 0;
    struct object *const *all = publish_rules(c->server->publish, &count);

    if (!node_first(state, "takenPorts"))
        return;
    for (size_t i = 0; i < count; i++) {
        const struct str problem = find_for_gateway(c, h, state, all[i]);

        if (!problem.n)
            continue;
        if (written++ == 0)
            json_array(w, "blockedGateways");
        json_object(w, NULL);
        json_str(w, "document", object_label(&c->arena, &all[i]->meta));
        json_str(w, "problem", problem);
        json_end(w);
    }
    if (written > 0)
        json_end(w);
}
