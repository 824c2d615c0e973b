#include "cmd/modules/envoy/server/envoy_changes.h"

#include "cmd/server/change/change.h"
#include "cmd/server/publish/publish.h"
#include "mesh/format/json.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/rate_limit.h"
#include "store/records/revision.h"

/* Returns NULL if there is no document. */
static const struct node *without_endpoints(struct str json, struct arena *a)
{
    struct node *document, *spec, *endpoints;
    struct err ignored;

    if (json_read(json, a, &document, &ignored))
        return NULL;
    spec = node_get(document, STR("spec"));
    endpoints = node_get(spec, STR("endpoints"));
    if (endpoints) {
        endpoints->first = endpoints->last = NULL;
        endpoints->count = 0;
    } else if (spec) {
        node_set(spec, STR("endpoints"), node_new(a, NODE_LIST));
    }
    return document;
}

bool envoy_change_is_of_endpoints(struct str kind, struct str before, struct str after)
{
    const struct node *former, *next;
    struct arena a;
    bool is;

    if (!str_eq(kind, STR("ServiceEntry")))
        return str_eq(kind, STR("WorkloadEntry"));
    arena_init(&a);
    former = without_endpoints(before, &a);
    next = without_endpoints(after, &a);
    is = former && next && node_eq(former, next);
    arena_done(&a);
    return is;
}

static bool has_shared_limit(struct server_state *s)
{
    size_t count;
    struct object *const *all = publish_objects(s->publish, &count);

    for (size_t i = 0; i < count; i++) {
        if (all[i]->meta.kind->id == KIND_RATE_LIMIT && rate_limit_is_shared(all[i]->spec))
            return true;
    }
    return false;
}

/* Listeners depend on endpoints only by their share of a rate limit. */
bool envoy_change_may_drain(struct server_state *s, const struct change_result *r)
{
    for (size_t i = 0; i < r->count; i++) {
        const struct revision_change *c = &r->changes[i];
        const struct revision_object *old = revision_get(s->revisions, c->kind, c->ns, c->name);

        if (r->results[i] != REVISION_UNCHANGED &&
            !envoy_change_is_of_endpoints(c->kind, old ? old->object : STR_NONE,
                                          c->deleted ? STR_NONE : c->object))
            return true;
    }
    return has_shared_limit(s);
}
