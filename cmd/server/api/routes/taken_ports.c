#include "cmd/server/api/routes/taken_ports.h"

#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/api/problems/listening.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/problems.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/registry.h"

/* Returns the state of a host as session_json writes it. NULL: it is known to have no taken port,
 * or is not connected. */
static const struct node *state_of(struct api_call *c, const struct registry_host *h)
{
    const struct session *x = session_of(c->server, h->id);
    size_t at;

    if (x && !peer_query_host(c->peer_query, h->id) &&
        !str_find(session_problem_codes(x), problem_code_name(PROBLEM_PORT_TAKEN), &at))
        return NULL;
    return listening_host_state(c->api, peer_query_hosts(c->peer_query), h->id, &c->arena);
}

struct str taken_ports_find(struct api_call *c, const struct registry_host *h, uint16_t port)
{
    return listening_taken_port(state_of(c, h), port, NULL);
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
        problem = listening_taken_port(state, g->servers[i].port.number, &g->servers[i].bind);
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
