#include "cmd/modules/envoy/server/envoy_changes.h"

#include "cmd/server/change/change.h"
#include "cmd/server/publish/publish.h"
#include "mesh/format/json.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/rate_limit.h"
#include "store/records/revision.h"

/* The members of an HTTP rule, or of one of its destinations, that only a route table has. */
#define ROUTE_MEMBERS                                                                              \
    "corsPolicy fault headers mirrorPercent mirrorPercentage retries rewrite timeout weight"

/* A listener passes this header on if one of its routes edits it. */
static bool names_server(const struct node *n)
{
    bool names = str_eq_nocase(n->key, STR("server")) || str_eq_nocase(n->text, STR("server"));

    for (const struct node *child = n->first; child && !names; child = child->next)
        names = names_server(child);
    return names;
}

static void drop_members(struct node *map, struct str words)
{
    struct node *n = map->first, *next;

    map->first = map->last = NULL;
    map->count = 0;
    for (; n; n = next) {
        next = n->next;
        if (!str_has_word(words, n->key))
            node_set(map, n->key, n);
    }
}

/* Return what a listener may depend on, or NULL if there is no document. */
static const struct node *read_for_listeners(struct str kind, struct str json, struct arena *a)
{
    struct node *document, *rule;
    struct err ignored;

    if (json_read(json, a, &document, &ignored) || !node_path(document, "spec"))
        return NULL;
    if (str_eq(kind, STR("ServiceEntry")))
        drop_members(node_path(document, "spec"), STR("endpoints"));
    rule = node_first(document, "spec.http");
    /* The members of a delegate replace those of another document. */
    if (!rule || !node_first(document, "spec.hosts") || names_server(rule->parent))
        return document;
    for (; rule; rule = rule->next) {
        drop_members(rule, STR(ROUTE_MEMBERS));
        for (struct node *to = node_first(rule, "route"); to; to = to->next)
            drop_members(to, STR(ROUTE_MEMBERS));
    }
    return document;
}

bool envoy_change_keeps_listeners(struct str kind, struct str before, struct str after)
{
    const struct node *former, *next;
    struct arena a;
    bool keeps;

    if (!str_eq(kind, STR("ServiceEntry")) && !str_eq(kind, STR("VirtualService")))
        return str_eq(kind, STR("WorkloadEntry"));
    arena_init(&a);
    former = read_for_listeners(kind, before, &a);
    next = read_for_listeners(kind, after, &a);
    keeps = former && next && node_eq(former, next);
    arena_done(&a);
    return keeps;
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
            !envoy_change_keeps_listeners(c->kind, old ? old->object : STR_NONE,
                                          c->deleted ? STR_NONE : c->object))
            return true;
    }
    return has_shared_limit(s);
}
