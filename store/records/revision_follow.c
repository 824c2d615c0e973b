/* Following commits that were not made through this struct revisions: those of another server, and
 * one of our own whose outcome was unknown. Only the pages that differ are read. */
#include <stdio.h>
#include <string.h>

#include "store/records/revision_parts.h"

/* The way from the head in memory to one revision. It is read whole before anything changes. */
struct advance {
    struct revisions *r;
    struct arena arena;
    int64_t revision;
    char pages[PAGES][REF_MAX];
    bool differs[PAGES];
    struct map listed;  /* the keys that the differing pages have now */
    struct map written; /* key -> struct object */
};

void revision_listen(struct revisions *r, const struct revision_listener *l)
{
    r->listener = l ? *l : (struct revision_listener){0};
}

void revision_tell(const struct revisions *r, int64_t revision, const struct revision_change *c,
                   enum revision_result result)
{
    if (r->listener.on_object)
        r->listener.on_object(r->listener.arg, revision, c, result);
}

void revision_tell_done(const struct revisions *r, bool has_skipped)
{
    if (r->listener.on_head)
        r->listener.on_head(r->listener.arg, has_skipped);
}

static int read_references(struct advance *x, const struct node *manifest, struct err *err)
{
    const struct node *pages = node_get(manifest, STR("pages"));

    for (const struct node *p = pages ? pages->first : NULL; p; p = p->next) {
        uint64_t page;

        if (!str_hex(p->key, PAGES - 1, &page) || p->text.n >= REF_MAX)
            return err_set(err, ERR_IO, "the database is damaged: revision %lld; restore a backup",
                           (long long)x->revision);
        snprintf(x->pages[page], REF_MAX, "%.*s", STR_ARG(p->text));
    }
    return 0;
}

static int read_entry(struct advance *x, const struct node *entry, struct err *err)
{
    struct str key = revision_key(&x->arena, node_text(entry, "kind"), node_text(entry, "ns"),
                                  node_text(entry, "name"));
    const struct object *old = map_get(&x->r->head.objects, key);
    struct object *o;

    map_put(&x->listed, key, x);
    if (old && str_eq(old->seen.ref, node_text(entry, "ref")))
        return 0;
    o = ARENA_NEW(&x->arena, struct object);
    map_put(&x->written, key, o);
    return revision_read_object(x->r->store, entry, &x->arena, o, err);
}

static int read_pages(struct advance *x, struct err *err)
{
    int rc = 0;

    for (unsigned p = 0; rc == 0 && p < PAGES; p++) {
        const struct node *entry = NULL;
        struct arena a;

        x->differs[p] = strcmp(x->pages[p], x->r->pages[p]) != 0;
        if (!x->differs[p])
            continue;
        arena_init(&a);
        rc = revision_read_page(x->r->store, str_from(x->pages[p]), &a, &entry, err);
        for (; rc == 0 && entry; entry = entry->next)
            rc = read_entry(x, entry, err);
        arena_done(&a);
    }
    return rc;
}

static void tell(const struct advance *x, const struct object *o, enum revision_result result)
{
    const struct revision_change c = {.kind = o->seen.kind,
                                      .ns = o->seen.ns,
                                      .name = o->seen.name,
                                      .object = o->seen.object,
                                      .deleted = result == REVISION_DELETED};

    revision_tell(x->r, x->revision, &c, result);
}

static void apply(struct advance *x)
{
    struct revision_head *head = &x->r->head;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&x->written, &i));) {
        tell(x, e->value, map_get(&head->objects, e->key) ? REVISION_CHANGED : REVISION_CREATED);
        revision_put_object(head, e->value);
    }
    for (size_t i = 0; (e = map_each(&head->objects, &i));) {
        const struct object *o = e->value;

        if (!x->differs[o->page] || map_get(&x->listed, e->key))
            continue;
        tell(x, o, REVISION_DELETED);
        mem_free(map_del(&head->objects, e->key));
    }
    head->revision = x->revision;
    memcpy(x->r->pages, x->pages, sizeof(x->pages));
}

static int advance_to(struct revisions *r, int64_t revision, struct err *err)
{
    struct advance *x = MEM_NEW(struct advance);
    struct node *manifest;
    int rc = -1;

    x->r = r;
    x->revision = revision;
    arena_init(&x->arena);
    map_init(&x->listed);
    map_init(&x->written);
    if (revision_read_manifest(r->store, revision, &x->arena, &manifest, err) == 0 &&
        read_references(x, manifest, err) == 0 && read_pages(x, err) == 0) {
        apply(x);
        rc = 0;
    }
    map_done(&x->listed);
    map_done(&x->written);
    arena_done(&x->arena);
    mem_free(x);
    return rc;
}

/* A listener hears each revision by itself, unless one of them is no longer kept. */
static int advance_all(struct revisions *r, int64_t target, struct err *err)
{
    bool has_skipped;
    int rc = 0;

    while (r->listener.on_object && r->head.revision < target &&
           advance_to(r, r->head.revision + 1, err) == 0)
        continue;
    has_skipped = r->head.revision != target;
    if (has_skipped)
        rc = advance_to(r, target, err);
    revision_tell_done(r, has_skipped && rc == 0);
    return rc;
}

/* The row holds only for the head with which it was written, since a release that does not keep it
 * up may have committed since. Without "head", that is the revision itself. */
static int read_undo(struct revisions *r, struct arena *a, struct err *err)
{
    struct store_kv kv;
    struct node *row = NULL;
    bool holds;

    if (store_get(r->store, STR(REVISION_UNDO_KEY), a, &kv, err) ||
        (kv.mod_seq && row_parse(kv.value, REVISION_UNDO_KEY, a, &row, err)))
        return -1;
    holds = row &&
            row_number(row, node_get(row, STR("head")) ? "head" : "revision") == r->head.revision;
    r->unconfirmed = holds ? row_number(row, "revision") : 0;
    r->undo_ms = holds ? row_number(row, "undo_ms") : 0;
    return 0;
}

static int load_head(struct revisions *r, struct arena *a, struct err *err)
{
    struct store_kv kv;
    struct node *head;

    if (store_get(r->store, STR(REVISION_HEAD_KEY), a, &kv, err))
        return -1;
    if (kv.mod_seq && kv.mod_seq != r->head_seq &&
        (row_parse(kv.value, REVISION_HEAD_KEY, a, &head, err) ||
         advance_all(r, row_number(head, "revision"), err)))
        return -1;
    r->head_seq = kv.mod_seq;
    return read_undo(r, a, err);
}

int revision_load_head(struct revisions *r, struct err *err)
{
    struct arena a;

    arena_init(&a);
    r->stale = load_head(r, &a, err) != 0;
    arena_done(&a);
    return r->stale ? -1 : 0;
}

int revision_catch_up(struct revisions *r, struct err *err)
{
    return r->stale ? revision_load_head(r, err) : 0;
}

void revision_on_undo(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct err ignored; /* told by revision_catch_up */

    (void)events;
    (void)count;
    (void)seq;
    (void)revision_load_head(arg, &ignored);
}
