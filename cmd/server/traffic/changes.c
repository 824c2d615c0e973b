#include "cmd/server/traffic/changes.h"

#include "mesh/base/text.h"
#include "store/records/revision.h"

static bool names_host(struct str json, struct str name)
{
    size_t at;

    while (str_find(json, name, &at)) {
        struct str after = str_sub(json, at + name.n, 1);

        if (at > 0 && json.p[at - 1] == '"' &&
            (str_eq(after, STR("\"")) || str_eq(after, STR("."))))
            return true;
        json = str_sub(json, at + 1, json.n);
    }
    return false;
}

/* Only rules for hosts say whom they concern. A selector may also select the callers. */
bool changes_may_concern(const struct revision_object *document, const struct party *service)
{
    size_t at;

    return !str_has_word(STR("VirtualService DestinationRule"), document->kind) ||
           service->kind == PARTY_UNKNOWN || document->object.n == 0 ||
           str_find(document->object, STR("\"*"), &at) ||
           names_host(document->object, service->name);
}

/* The first document of a revision that may concern the service, which may be NULL for any. */
static const struct node *find_document(const struct server_state *s,
                                        const struct revision_entry *e, const struct party *service)
{
    for (const struct node *n = e->documents ? e->documents->first : NULL; n; n = n->next) {
        const struct revision_object deleted = {.kind = node_text(n, "kind")},
                                     *now = revision_get(s->revisions, deleted.kind,
                                                         node_text(n, "namespace"),
                                                         node_text(n, "name"));

        if (!service || changes_may_concern(now ? now : &deleted, service))
            return n;
    }
    return NULL;
}

static struct str summary_of(const struct revision_entry *e, const struct node *first,
                             struct arena *a)
{
    size_t count = e->created + e->changed + e->deleted;
    struct str more = count > 1 ? arena_printf(a, " and %zu more", count - 1) : STR("");

    if (!first)
        return arena_printf(a, "%zu documents", count);
    return arena_printf(a, "%.*s %.*s/%.*s%.*s", STR_ARG(node_text(first, "kind")),
                        STR_ARG(node_text(first, "namespace")), STR_ARG(node_text(first, "name")),
                        STR_ARG(more));
}

static struct node *describe(const struct revision_entry *e, const struct node *first,
                             struct arena *a)
{
    struct node *n = node_new(a, NODE_MAP);
    struct buf time;

    buf_init(&time, 64);
    time_format(&time, e->at_ms, false);
    node_set(n, STR("revision"), node_number(a, e->revision));
    node_set(n, STR("time"), node_string(a, arena_str(a, buf_str(&time))));
    node_set(n, STR("summary"), node_string(a, summary_of(e, first, a)));
    buf_done(&time);
    return n;
}

/* The newest first. They only illustrate, so a store that cannot be read gives none. */
static struct node *list_between(const struct server_state *s, const struct party *service,
                                 int64_t from_ms, int64_t to_ms, struct arena *a)
{
    struct node *list = node_new(a, NODE_LIST);
    struct revision_entry *all;
    size_t count;
    struct err err;

    if (revision_history(s->revisions, 0, CHANGES_MAX, a, &all, &count, &err))
        return list;
    for (size_t i = 0; i < count; i++) {
        const struct revision_entry *e = &all[i];
        const struct node *first;

        if (e->at_ms < from_ms || e->at_ms > to_ms)
            continue;
        first = find_document(s, e, service);
        if (first || !e->documents || e->documents->count >= REVISION_NAMES_MAX)
            node_append(list, describe(e, first, a));
    }
    return list;
}

void changes_write(const struct server_state *s, int64_t from_ms, int64_t to_ms,
                   struct json_writer *w)
{
    struct arena a;

    arena_init(&a);
    json_node(w, "revisions", list_between(s, NULL, from_ms, to_ms, &a));
    arena_done(&a);
}

const struct node *changes_find_last(void *server, const struct party *service, int64_t from_ms,
                                     int64_t to_ms, struct arena *a)
{
    return list_between(server, service, from_ms, to_ms, a)->first;
}
