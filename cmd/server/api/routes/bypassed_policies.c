#include "cmd/server/api/routes/bypassed_policies.h"

#include "cmd/server/api/call/api_call.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/publish/publish.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/selectors.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/protection.h"
#include "mesh/os/problems.h"
#include "store/records/registry.h"

/* Return the first problem that leaves a port open, or an empty text. */
static struct str find_problem(const struct node *state)
{
    const struct node *text = node_first(state, "problems"),
                      *code = node_first(state, "problemCodes");

    for (; text && code; text = text->next, code = code->next) {
        if (problem_leaves_port_open(code->text))
            return text->text;
    }
    return STR_NONE;
}

static bool guards(const struct catalog *all, const struct object *o, const struct local_service *s)
{
    const struct peer_authentication *p = o->spec;

    if (o->meta.kind->id != KIND_PEER_AUTHENTICATION)
        return selectors_may_guard(all, o, s);
    return catalog_is_for(all, o->meta.ns, &(struct policy_target){.selector = p->selector}, s);
}

static bool guards_any(const struct catalog *all, const struct object *o,
                       const struct registered *offered, size_t count)
{
    bool does = false;

    for (size_t i = 0; i < count && !does; i++)
        does = guards(all, o, &offered[i].service);
    return does;
}

void bypassed_policies_write(struct api_call *c, const struct registry_host *h,
                             const struct node *state, struct json_writer *w)
{
    const struct str problem = find_problem(state);
    const struct catalog *all = publish_catalog(c->server->publish);
    struct registered *offered;
    size_t count;

    if (problem.n == 0)
        return;
    count = publish_offered(c->server->publish, h->id, &c->arena, &offered);
    json_object(w, "exposure");
    json_str(w, "problem", problem);
    json_array(w, "policies");
    for (size_t i = 0; i < all->object_count; i++) {
        const struct object *o = all->objects[i];

        if (selectors_is_access_policy(o) && read_access_allows(&c->caller, o->meta.ns) &&
            guards_any(all, o, offered, count) && protection_is_in(o))
            json_str(w, NULL, object_label(&c->arena, &o->meta));
    }
    json_end(w);
    json_end(w);
}
