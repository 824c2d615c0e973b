#include "cmd/server/api/problems/unsafe_documents.h"

#include <stdlib.h>

#include "cmd/server/change/registered.h"
#include "cmd/server/publish/documents.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/clock.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/site.h"
#include "mesh/os/problems.h"
#include "store/records/revision.h"

#define DOCUMENTS_SHOWN 10u
#define REST_FACTOR     50 /* after a search, changes of workloads wait this many times as long */

struct unsafe_documents {
    struct server_state *server;
    struct publish_listener listener;
    struct problems found;
    int64_t revision; /* of the last search; -1: there was none */
    int64_t rest_until_ms;
    bool has_changes;
};

struct search {
    struct map by_label; /* -> the text of its problem */
    struct arena arena;
};

static void note_unsafe(void *arg, const struct object *o, const struct finding *x)
{
    struct search *s = arg;
    struct str *problem = ARENA_NEW(&s->arena, struct str);
    struct buf text;

    buf_init(&text, PROBLEM_TEXT_MAX);
    finding_print_unsafe(x, arena_printf(&s->arena, "weft analyze -n %.*s", STR_ARG(o->meta.ns)),
                         &text);
    *problem = arena_str(&s->arena, buf_str(&text));
    buf_done(&text);
    map_put(&s->by_label, x->object, problem);
}

/* An open site is the problem site-open. Deleting a password does not close its backend. */
static void note_analysed(void *arg, const struct object *o, const struct finding *x)
{
    struct search *s = arg;
    struct str *problem;

    if (site_is_gateway(o) && x->code != FIND_GATEWAY_CONFLICT)
        return;
    if (o->meta.kind->id != KIND_AUTHORIZATION_POLICY || x->code != FIND_WARNING) {
        note_unsafe(s, o, x);
        return;
    }
    problem = ARENA_NEW(&s->arena, struct str);
    *problem = arena_printf(&s->arena, "%.*s leaves access wider than it says: %.*s",
                            STR_ARG(x->object), STR_ARG(x->detail));
    map_put(&s->by_label, x->object, problem);
}

static int compare_texts(const void *a, const void *b)
{
    return str_cmp(*(const struct str *)a, *(const struct str *)b);
}

/* They are sorted, so that all servers name the same ones. */
static void list_problems(struct search *s, struct problems *p)
{
    struct str *texts = ARENA_ARRAY(&s->arena, s->by_label.count + 1, struct str);
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(&s->by_label, &i)); count++)
        texts[count] = *(const struct str *)e->value;
    qsort(texts, count, sizeof(*texts), compare_texts);
    for (size_t i = 0; i < MIN(count, DOCUMENTS_SHOWN); i++)
        problems_add(p, PROBLEM_UNSAFE_DOCUMENT, "%.*s", STR_ARG(texts[i]));
    if (count > DOCUMENTS_SHOWN)
        problems_add(p, PROBLEM_UNSAFE_DOCUMENT,
                     "%zu more documents leave access wider than they say: weft analyze lists them",
                     count - DOCUMENTS_SHOWN);
}

static void search(struct unsafe_documents *u)
{
    const struct validate_scope scope = registered_scope(u->server);
    const struct documents *stored = publish_documents(u->server->publish);
    const int64_t start_ms = clock_running_ms();
    struct search s = {0};

    arena_init(&s.arena);
    validate_find_unsafe(documents_index(stored), &scope, note_analysed, &s);
    documents_find_unsafe(stored, note_unsafe, &s);
    problems_done(&u->found);
    list_problems(&s, &u->found);
    map_done(&s.by_label);
    arena_done(&s.arena);
    u->revision = revision_current(u->server->revisions);
    u->rest_until_ms = start_ms + (clock_running_ms() - start_ms) * REST_FACTOR;
    u->has_changes = false;
}

void unsafe_documents_problems(struct unsafe_documents *u, struct problems *p)
{
    const bool may_differ = u->has_changes || !publish_is_settled(u->server->publish);

    if (u->revision != revision_current(u->server->revisions) ||
        (may_differ && clock_running_ms() >= u->rest_until_ms))
        search(u);
    problems_add_all(p, &u->found);
}

static void on_published(void *arg, const struct change_set *touched, bool is_check)
{
    (void)touched, (void)is_check;
    ((struct unsafe_documents *)arg)->has_changes = true;
}

struct unsafe_documents *unsafe_documents_new(struct server_state *s)
{
    struct unsafe_documents *u = MEM_NEW(struct unsafe_documents);

    *u = (struct unsafe_documents){
        .server = s, .listener = {.on_published = on_published, .arg = u}, .revision = -1};
    publish_listen(s->publish, &u->listener);
    return u;
}

void unsafe_documents_free(struct unsafe_documents *u)
{
    if (!u)
        return;
    list_remove(&u->listener.link);
    problems_done(&u->found);
    mem_free(u);
}
