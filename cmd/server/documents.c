#include "cmd/server/documents.h"

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/document/copy.h"
#include "mesh/document/decode.h"
#include "store/revision.h"

struct document {
    struct document *next; /* of those that were replaced */
    struct arena arena;
    struct object *object; /* NULL: there is nothing in it */
    int64_t revision, seen;
};

struct documents {
    struct map by_key; /* revision_key -> struct document * */
    struct document *replaced;
    struct object **all;
    size_t count;
    int64_t revision; /* -1: none yet */
};

static void free_document(struct document *d)
{
    arena_done(&d->arena);
    mem_free(d);
}

static struct document *decode(const struct revision_object *row, struct err *err)
{
    struct document *d = NULL;
    struct object_list list = {0};
    struct findings f;
    struct arena a;

    arena_init(&a);
    findings_init(&f, &a);
    if (documents_parse(row->object, row->file, SYNTAX_JSON, &a, &list, &f)) {
        (void)findings_err(&f, err);
        (void)err_wrap(err, "stored %.*s %.*s/%.*s", STR_ARG(row->kind), STR_ARG(row->ns), STR_ARG(row->name));
        arena_done(&a);
        return NULL;
    }
    d = MEM_NEW(struct document);
    arena_init(&d->arena);
    d->revision = row->revision;
    if (list.count == 1) { /* without the text, for the row goes with a commit */
        d->object = object_copy(list.items[0], &d->arena);
        d->object->meta.created_ms = row->created_ms;
        d->object->meta.revision = (uint64_t)row->revision;
    }
    arena_done(&a);
    return d;
}

static void replace(struct documents *all, struct document *old)
{
    if (!old)
        return;
    old->next = all->replaced;
    all->replaced = old;
}

/* The document of each row: the one that is there, or a new one. All or none. */
static int find_or_decode(const struct documents *d, const struct revision_object **rows, const struct str *keys, size_t count,
                          struct document **out, struct err *err)
{
    for (size_t i = 0; i < count; i++) {
        out[i] = map_get(&d->by_key, keys[i]);
        if (!out[i] || out[i]->revision != rows[i]->revision)
            out[i] = decode(rows[i], err);
        if (out[i])
            continue;
        while (i-- > 0) {
            if (out[i] != map_get(&d->by_key, keys[i]))
                free_document(out[i]);
        }
        return -1;
    }
    return 0;
}

static void take(struct documents *d, const struct str *keys, struct document **now, size_t count, int64_t revision)
{
    const struct map_entry *e;

    d->all = mem_realloc(d->all, (count + 1) * sizeof(struct object *));
    d->count = 0;
    d->revision = revision;
    for (size_t i = 0; i < count; i++) {
        struct document *old = map_put(&d->by_key, keys[i], now[i]);

        if (old != now[i])
            replace(d, old);
        now[i]->seen = revision;
        if (now[i]->object)
            d->all[d->count++] = now[i]->object;
    }
    for (size_t i = 0; (e = map_each(&d->by_key, &i));) {
        if (((const struct document *)e->value)->seen != revision)
            replace(d, map_del(&d->by_key, e->key));
    }
}

int documents_follow(struct documents *d, const struct revisions *r, struct err *err)
{
    int64_t revision = revision_current(r);
    const struct revision_object **rows;
    struct document **now;
    struct str *keys;
    struct arena a;
    size_t count;
    int rc;

    if (revision == d->revision)
        return 0;
    arena_init(&a);
    count = revision_list(r, STR_NONE, STR_NONE, &a, &rows);
    now = ARENA_ARRAY(&a, count + 1, struct document *);
    keys = ARENA_ARRAY(&a, count + 1, struct str);
    for (size_t i = 0; i < count; i++)
        keys[i] = revision_key(&a, rows[i]->kind, rows[i]->ns, rows[i]->name);
    rc = find_or_decode(d, rows, keys, count, now, err);
    if (rc == 0)
        take(d, keys, now, count, revision);
    arena_done(&a);
    return rc;
}

void documents_sweep(struct documents *d)
{
    while (d->replaced) {
        struct document *next = d->replaced->next;

        free_document(d->replaced);
        d->replaced = next;
    }
}

struct object *const *documents_all(const struct documents *d, size_t *count)
{
    *count = d->count;
    return d->all;
}

struct documents *documents_new(void)
{
    struct documents *d = MEM_NEW(struct documents);

    map_init(&d->by_key);
    d->revision = -1;
    return d;
}

void documents_free(struct documents *d)
{
    const struct map_entry *e;

    documents_sweep(d);
    for (size_t i = 0; (e = map_each(&d->by_key, &i));)
        free_document(e->value);
    map_done(&d->by_key);
    mem_free(d->all);
    mem_free(d);
}
