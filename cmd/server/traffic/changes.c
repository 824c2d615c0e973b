#include "cmd/server/traffic/changes.h"

#include "mesh/base/text.h"
#include "store/records/revision.h"

static struct str summary_of(const struct revision_entry *e, struct arena *a)
{
    const struct node *first = e->documents ? e->documents->first : NULL;
    size_t count = e->created + e->changed + e->deleted;
    struct str more = count > 1 ? arena_printf(a, " and %zu more", count - 1) : STR("");

    if (!first)
        return arena_printf(a, "%zu documents", count);
    return arena_printf(a, "%.*s %.*s/%.*s%.*s", STR_ARG(node_text(first, "kind")),
                        STR_ARG(node_text(first, "namespace")), STR_ARG(node_text(first, "name")),
                        STR_ARG(more));
}

static struct node *describe(const struct revision_entry *e, struct arena *a)
{
    struct node *n = node_new(a, NODE_MAP);
    struct buf time;

    buf_init(&time, 64);
    time_format(&time, e->at_ms, false);
    node_set(n, STR("revision"), node_number(a, e->revision));
    node_set(n, STR("time"), node_string(a, arena_str(a, buf_str(&time))));
    node_set(n, STR("summary"), node_string(a, summary_of(e, a)));
    buf_done(&time);
    return n;
}

/* The newest first. They only illustrate, so a store that cannot be read gives none. */
static struct node *list_between(const struct server_state *s, int64_t from_ms, int64_t to_ms,
                                 struct arena *a)
{
    struct node *list = node_new(a, NODE_LIST);
    struct revision_entry *all;
    size_t count;
    struct err err;

    if (revision_history(s->revisions, 0, CHANGES_MAX, a, &all, &count, &err))
        return list;
    for (size_t i = 0; i < count; i++) {
        if (all[i].at_ms >= from_ms && all[i].at_ms <= to_ms)
            node_append(list, describe(&all[i], a));
    }
    return list;
}

void changes_write(const struct server_state *s, int64_t from_ms, int64_t to_ms,
                   struct json_writer *w)
{
    struct arena a;

    arena_init(&a);
    json_node(w, "revisions", list_between(s, from_ms, to_ms, &a));
    arena_done(&a);
}

const struct node *changes_find_last(void *server, int64_t from_ms, int64_t to_ms, struct arena *a)
{
    return list_between(server, from_ms, to_ms, a)->first;
}
