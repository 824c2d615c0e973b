#include "cmd/server/api/taken_ports.h"

#include "cmd/server/api/peer_query.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/registry.h"

#define CODE "port-taken"

static struct str lines_of(struct arena *a, const struct node *state, const char *member)
{
    const struct node *list = state ? node_path(state, member) : NULL;
    struct str out = STR_NONE;

    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        out = arena_printf(a, "%.*s%.*s\n", STR_ARG(out), STR_ARG(n->text));
    return out;
}

static struct session_problems problems_of(struct api_call *c, const struct registry_host *h)
{
    const struct peer_query_host *there = peer_query_host(c->peer_query, h->id);
    const struct session *x = session_of(c->server, h->id);

    if (there)
        return (struct session_problems){.texts = lines_of(&c->arena, there->state, "problems"),
                                         .codes =
                                             lines_of(&c->arena, there->state, "problemCodes")};
    return x ? session_problems(x) : (struct session_problems){0};
}

/* The first address in the sentence is the one that the agent cannot listen on. */
static bool is_about_port(struct str text, uint16_t port)
{
    struct str word;
    struct addr at;

    while (str_next(&text, ' ', &word)) {
        if (addr_parse(str_ends(word, STR(":")) ? str_sub(word, 0, word.n - 1) : word, &at))
            return at.port == port;
    }
    return false;
}

struct str taken_ports_find(struct api_call *c, const struct registry_host *h, uint16_t port)
{
    struct session_problems p = problems_of(c, h);
    struct str text, code;

    while (str_next(&p.texts, '\n', &text) && str_next(&p.codes, '\n', &code)) {
        if (str_eq(code, STR(CODE)) && is_about_port(text, port))
            return text;
    }
    return STR_NONE;
}

static struct str find_for_gateway(struct api_call *c, const struct registry_host *h,
                                   const struct object *o)
{
    const struct gateway *g = o->spec;
    struct str problem = STR_NONE;

    if (o->meta.kind->id != KIND_GATEWAY ||
        !namespace_list_allows(c->caller.namespaces, o->meta.ns) ||
        !registered_host_serves(c->server, h->id, o))
        return STR_NONE;
    for (size_t i = 0; !problem.n && i < g->servers_count; i++)
        problem = taken_ports_find(c, h, (uint16_t)g->servers[i].port.number);
    return problem;
}

void taken_ports_write(struct api_call *c, const struct registry_host *h, struct json_writer *w)
{
    size_t count, at, written = 0;
    struct object *const *all = publish_objects(c->server->publish, &count);

    if (!str_find(problems_of(c, h).codes, STR(CODE), &at))
        return;
    for (size_t i = 0; i < count; i++) {
        const struct str problem = find_for_gateway(c, h, all[i]);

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
