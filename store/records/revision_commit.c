/* A commit: records and pages, in as many transactions as they need. The last one makes it so; most commits have no other. */
#include "store/records/revision_parts.h"

#include <stdio.h>
#include <string.h>

#include "mesh/base/clock.h"
#include "mesh/base/text.h"

#define BATCH_BYTES (1u << 20)
#define STEP_OBJECTS 200u /* records that one step writes */
#define RECORD_BYTES (900u << 10) /* a larger record is cut into parts */
/* At most doubled by escaping: a record has no raw control bytes. */
#define PART_BYTES (400u << 10)

/* Immutable records on their way to the store, in batches. */
struct writer {
    struct store *store;
    struct store_txn *txn;
    struct str *first_key; /* of the first batch; owned */
};

/* What precedes the last transaction changes nothing, even if etcd has it. */
static int fail_early(struct err *err)
{
    if (err->cause != CAUSE_NOT_COPIED)
        return -1;
    return err_set(err, ERR_IO, "nothing was changed: %s",
                   err->text + strnlen(err->text, strlen(STORE_NOT_COPIED)));
}

static int flush(struct writer *w, struct err *err)
{
    int rc = 0;

    if (w->txn->op_count && !w->first_key->n)
        *w->first_key = str_copy(w->txn->ops[0].key);
    if (w->txn->op_count)
        rc = row_commit(w->store, w->txn, "another server changed the configuration", err);
    store_txn_clear(w->txn);
    return rc ? fail_early(err) : 0;
}

static int write_key(struct writer *w, struct str key, struct str value, struct err *err)
{
    if ((w->txn->op_count >= BATCH_OPS || w->txn->bytes + key.n + value.n > BATCH_BYTES) &&
        flush(w, err))
        return -1;
    store_txn_put(w->txn, key, value);
    return 0;
}

static int write_parts(struct writer *w, struct str ref, struct str text, int64_t *parts,
                       struct err *err)
{
    int64_t n = 0;

    while (text.n) {
        size_t cut = MIN(text.n, PART_BYTES);
        struct arena a;
        struct buf b;
        struct json_writer json = json_writer(&b);
        int rc;

        while (cut < text.n && ((unsigned char)text.p[cut] & 0xc0) == 0x80)
            cut--; /* not within a character */
        arena_init(&a);
        buf_init(&b, 2 * PART_BYTES + 64);
        json_str(&json, NULL, str_sub(text, 0, cut));
        rc = write_key(w, arena_printf(&a, "/obj/%.*s/%06lld", STR_ARG(ref), (long long)n),
                       buf_str(&b), err);
        buf_done(&b);
        arena_done(&a);
        if (rc)
            return -1;
        text = str_sub(text, cut, text.n - cut);
        n++;
    }
    *parts = n;
    return 0;
}

/* One object's record. Fills in where its canonical JSON is. */
static int write_record(struct writer *w, const struct revision_change *c, struct object *o,
                        struct err *err)
{
    struct arena a;
    struct buf b;
    struct json_writer json = json_writer(&b);
    int rc = 0;

    arena_init(&a);
    buf_init(&b, RECORD_MAX);
    json_object(&json, NULL);
    json_str(&json, "kind", c->kind);
    json_str(&json, "ns", c->ns);
    json_str(&json, "name", c->name);
    json_str(&json, "source", c->source);
    json_key(&json, STR("object"));
    o->at = (int64_t)b.n;
    json_raw(&json, NULL, c->object);
    json_end(&json);
    if (b.failed)
        rc = err_set(err, ERR_LIMIT, "%.*s is too large", STR_ARG(c->name));
    else if (b.n > RECORD_BYTES)
        rc = write_parts(w, o->seen.ref, buf_str(&b), &o->parts, err);
    else
        rc = write_key(w, revision_obj_key(&a, o->seen.ref), buf_str(&b), err);
    buf_done(&b);
    arena_done(&a);
    return rc;
}

/* One commit under way. Its objects live in its arena until they become the head. */
struct commit {
    struct revisions *r;
    const struct revision_change *changes;
    enum revision_result *results;
    size_t count, next; /* the records before `next` are written */
    const struct ledger_audit *audit;
    int64_t unconfirmed, undo_ms;
    bool keeps_wait;
    struct store_txn txn;
    struct str first_key;
    bool is_needed, is_done;
    void (*resume)(void *arg);
    void *arg;
    struct store_receipt receipt;
    enum { HEAD_UNWRITTEN, HEAD_QUEUED, HEAD_ANSWERED } head;
    struct err failure; /* of the queued transaction */
    struct arena arena;
    struct object *objects; /* one per change; unused ones are empty */
    char txid[TEXT_ULID_MAX];
    int64_t revision;
    size_t created, changed, deleted;
    bool touched[PAGES];
    char pages[PAGES][REF_MAX];
};

static bool writes(enum revision_result result)
{
    return result == REVISION_CREATED || result == REVISION_CHANGED;
}

const char *revision_result_name(enum revision_result r)
{
    static const char *const names[] = {
        [REVISION_UNCHANGED] = "unchanged", [REVISION_CREATED] = "created",
        [REVISION_CHANGED] = "changed",     [REVISION_DELETED] = "deleted",
        [REVISION_ABSENT] = "absent",
    };

    return names[r];
}

static enum revision_result judge(const struct revisions *r, const struct revision_change *c)
{
    const struct object *o = revision_find_object(r, c->kind, c->ns, c->name);

    if (c->deleted)
        return o ? REVISION_DELETED : REVISION_ABSENT;
    if (!o)
        return REVISION_CREATED;
    if (c->created_ms && c->created_ms != o->seen.created_ms) /* age decides between rules */
        return REVISION_CHANGED;
    return str_eq(o->seen.object, c->object) ? REVISION_UNCHANGED : REVISION_CHANGED;
}

bool revision_preview(const struct revisions *r, const struct revision_change *changes,
                      size_t count, enum revision_result *results)
{
    bool any = false;

    for (size_t i = 0; i < count; i++) {
        results[i] = judge(r, &changes[i]);
        any = any || (results[i] != REVISION_UNCHANGED && results[i] != REVISION_ABSENT);
    }
    return any;
}

static int write_objects(struct commit *k, struct writer *w, struct err *err)
{
    for (size_t end = MIN(k->next + STEP_OBJECTS, k->count); k->next < end; k->next++) {
        size_t i = k->next;
        const struct revision_change *c = &k->changes[i];
        const struct object *old = revision_find_object(k->r, c->kind, c->ns, c->name);
        struct object *o = &k->objects[i];

        if (k->results[i] == REVISION_DELETED)
            k->deleted++;
        if (!writes(k->results[i]))
            continue;
        *(k->results[i] == REVISION_CREATED ? &k->created : &k->changed) += 1;
        o->seen = (struct revision_object){.kind = c->kind,
                                           .ns = c->ns,
                                           .name = c->name,
                                           .object = c->object,
                                           .file = c->file,
                                           .line = c->line,
                                           .created_ms = old ? old->seen.created_ms : k->audit->now_ms,
                                           .revision = k->revision,
                                           .ref = arena_printf(&k->arena, "%s/%zu", k->txid, i)};
        if (c->created_ms)
            o->seen.created_ms = c->created_ms;
        if (write_record(w, c, o, err))
            return -1;
    }
    return 0;
}

static void page_entry(struct json_writer *w, const struct object *o)
{
    json_object(w, NULL);
    json_str(w, "kind", o->seen.kind);
    json_str(w, "ns", o->seen.ns);
    json_str(w, "name", o->seen.name);
    json_str(w, "ref", o->seen.ref);
    json_int(w, "at", o->at);
    json_int(w, "n", (int64_t)o->seen.object.n);
    if (o->parts)
        json_int(w, "parts", o->parts);
    json_str_if(w, "file", o->seen.file);
    json_int(w, "line", o->seen.line);
    json_int(w, "created_ms", o->seen.created_ms);
    json_int(w, "revision", o->seen.revision);
    json_end(w);
}

static int write_page(struct commit *k, struct writer *w, unsigned page, struct row_writer *row,
                      struct err *err)
{
    const struct buf *b = &row->text;
    struct str ref;

    if (b->n == 0) {
        k->pages[page][0] = '\0';
        return 0;
    }
    json_end(&row->json);
    json_end(&row->json);
    if (b->failed)
        return err_set(err, ERR_LIMIT, "too many objects in one configuration");
    snprintf(k->pages[page], REF_MAX, "%s/p%02x", k->txid, page);
    ref = str_from(k->pages[page]);
    return write_key(w, revision_obj_key(&k->arena, ref), buf_str(b), err);
}

static void add_to_page(struct row_writer *page, const struct object *o)
{
    if (page->text.n == 0)
        json_array(row_begin(page, BATCH_BYTES), "objects");
    page_entry(&page->json, o);
}

static int write_pages(struct commit *k, struct writer *w, struct err *err)
{
    struct row_writer *pages = mem_array(PAGES, sizeof(*pages));
    struct map_entry *e;
    struct map gone;
    int rc = 0;

    map_init(&gone);
    memcpy(k->pages, k->r->pages, sizeof(k->pages));
    for (size_t i = 0; i < k->count; i++) {
        const struct revision_change *c = &k->changes[i];
        struct str key = revision_key(&k->arena, c->kind, c->ns, c->name);

        if (!writes(k->results[i]) && k->results[i] != REVISION_DELETED)
            continue;
        k->objects[i].page = revision_page_of(key);
        k->touched[k->objects[i].page] = true;
        map_put(&gone, key, k);
        if (writes(k->results[i]))
            add_to_page(&pages[k->objects[i].page], &k->objects[i]);
    }
    for (size_t i = 0; (e = map_each(&k->r->head.objects, &i));) {
        const struct object *o = e->value;

        if (k->touched[o->page] && !map_get(&gone, e->key))
            add_to_page(&pages[o->page], o);
    }
    for (unsigned p = 0; p < PAGES; p++) {
        if (rc == 0 && k->touched[p])
            rc = write_page(k, w, p, &pages[p], err);
        buf_done(&pages[p].text);
    }
    map_done(&gone);
    mem_free(pages);
    return rc;
}

/* Name the first documents of the commit in its audit row: a few in `object`, more in `documents`. */
static void name_documents(struct commit *k, struct ledger_audit *audit)
{
    size_t all = k->created + k->changed + k->deleted, named = 0, shown = MIN(all, 3u);
    struct str text = STR("");
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, BATCH_BYTES);
    json_array(&w, NULL);
    for (size_t i = 0; i < k->count && named < REVISION_NAMES_MAX; i++) {
        const struct revision_change *c = &k->changes[i];

        if (!writes(k->results[i]) && k->results[i] != REVISION_DELETED)
            continue;
        json_object(&w, NULL);
        json_str(&w, "kind", c->kind);
        json_str(&w, "namespace", c->ns);
        json_str(&w, "name", c->name);
        json_cstr(&w, "result", revision_result_name(k->results[i]));
        json_end(&w);
        if (named++ < shown)
            text = arena_printf(&k->arena, "%.*s%s%.*s %.*s/%.*s", STR_ARG(text), text.n ? ", " : "",
                                STR_ARG(c->kind), STR_ARG(c->ns), STR_ARG(c->name));
    }
    json_end(&w);
    audit->object =
        all > shown ? arena_printf(&k->arena, "%.*s and %zu more", STR_ARG(text), all - shown) : text;
    audit->documents = b.failed ? STR_NONE : arena_str(&k->arena, buf_str(&b));
    buf_done(&b);
}

static struct str undo_text(struct commit *k)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, BATCH_BYTES);

    json_int(w, "revision", k->unconfirmed);
    json_int(w, "undo_ms", k->undo_ms);
    json_int(w, "head", k->revision);
    return row_end(&row, &k->arena);
}

static struct str manifest_text(struct commit *k, struct str documents)
{
    size_t live = k->r->head.objects.count + k->created - k->deleted;
    struct row_writer row;
    struct json_writer *w = row_begin(&row, BATCH_BYTES);

    json_int(w, "revision", k->revision);
    json_int(w, "at_ms", k->audit->now_ms);
    json_str_if(w, "who", k->audit->actor);
    json_str_if(w, "source", k->audit->source);
    json_str_if(w, "message", k->audit->message);
    json_str_if(w, "action", k->audit->action);
    if (documents.n)
        json_raw(w, "documents", documents);
    json_str(w, "tx", str_from(k->txid));
    json_int(w, "created", (int64_t)k->created);
    json_int(w, "changed", (int64_t)k->changed);
    json_int(w, "deleted", (int64_t)k->deleted);
    json_int(w, "objects", (int64_t)live);
    json_object(w, "pages");
    for (unsigned p = 0; p < PAGES; p++) {
        char name[8];

        snprintf(name, sizeof(name), "%02x", p);
        if (k->pages[p][0])
            json_str(w, name, str_from(k->pages[p]));
    }
    json_end(w);
    return row_end(&row, &k->arena);
}

/* With what `t` holds already: a batch leaves room. */
static int write_head(struct commit *k, struct store_txn *t, struct err *err)
{
    struct ledger_audit audit = *k->audit;
    struct store *s = k->r->store;

    audit.revision_before = k->r->head.revision;
    audit.revision = k->revision;
    name_documents(k, &audit);
    if (k->keeps_wait) { /* as it is now: a confirmation may have come between the steps */
        k->unconfirmed = k->r->unconfirmed;
        k->undo_ms = k->r->undo_ms;
    }
    if (k->undo_ms)
        store_txn_put(t, STR(REVISION_UNDO_KEY), undo_text(k));
    else if (k->r->undo_ms)
        store_txn_delete(t, STR(REVISION_UNDO_KEY));
    store_txn_if_seq(t, STR(REVISION_HEAD_KEY), k->r->head_seq);
    if (k->first_key.n) /* another writer may have swept the earlier batches */
        store_txn_if(t, STORE_EXISTS, k->first_key);
    store_txn_put(t, STR(REVISION_HEAD_KEY),
                  row_of_int(&k->arena, "revision", k->revision));
    store_txn_put(t, row_number_key(&k->arena, "/rev/", k->revision),
                  manifest_text(k, audit.documents));
    store_txn_put(t, arena_printf(&k->arena, "/tx/%s", k->txid),
                  row_of_int(&k->arena, "revision", k->revision));
    if (ledger_audit_add(s, t, &audit, err))
        return -1;
    return row_commit(s, t,
                      "the configuration was changed meanwhile by somebody else: look at it again, "
                      "then retry",
                      err);
}

/* The store has it: memory follows. */
static void become_head(struct commit *k, int64_t seq)
{
    struct revisions *r = k->r;

    for (size_t i = 0; i < k->count; i++) {
        const struct revision_change *c = &k->changes[i];

        if (writes(k->results[i]))
            revision_put_object(&r->head, &k->objects[i]);
        else if (k->results[i] == REVISION_DELETED)
            mem_free(map_del(&r->head.objects, revision_key(&k->arena, c->kind, c->ns, c->name)));
        else
            continue;
        revision_tell(r, k->revision, c, k->results[i]);
    }
    r->head.revision = k->revision;
    r->head_seq = seq;
    r->unconfirmed = k->unconfirmed;
    r->undo_ms = k->undo_ms;
    memcpy(r->pages, k->pages, sizeof(r->pages));
    revision_tell_done(r, false);
}

/* A commit that loses against another writer's hears of that one before it returns. */
static bool is_head(struct commit *k, const struct store_event *head)
{
    struct store_kv mark;
    struct err ignored;

    return store_get(k->r->store, arena_printf(&k->arena, "/tx/%s", k->txid), &k->arena, &mark,
                     &ignored) == 0 &&
           mark.mod_seq == head->seq;
}

void revision_on_head(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct revisions *r = arg;
    struct err ignored;

    (void)count; /* one key */
    (void)seq;
    if (events->seq <= r->head_seq)
        return;
    if (r->pending && is_head(r->pending, events))
        become_head(r->pending, events->seq);
    else
        (void)revision_load_head(r, &ignored); /* told by revision_catch_up */
    r->pending = NULL;
}

/* The records of a commit that did not happen. If this fails too, the next commit or the next
 * writer sweeps them. */
static void discard(struct revisions *r, const char *txid)
{
    struct store_result result;
    struct store_txn *t = MEM_NEW(struct store_txn);
    struct arena a;
    struct err ignored;

    arena_init(&a);
    store_txn_init(t);
    store_txn_if(t, STORE_ABSENT, arena_printf(&a, "/tx/%s", txid));
    store_txn_delete_prefix(t, arena_printf(&a, "/obj/%s/", txid));
    if (store_commit(r->store, t, &result, &ignored)) /* see above */
        r->littered = true;
    store_txn_done(t);
    arena_done(&a);
    mem_free(t);
}

static int check_changes(const struct revision_change *changes, size_t count, struct err *err)
{
    struct arena a;
    struct map seen;
    int rc = 0;

    arena_init(&a);
    map_init(&seen);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        const struct revision_change *c = &changes[i];

        if (c->kind.n == 0 || c->name.n == 0)
            rc = err_set(err, ERR_INVALID, "an object needs a kind and a name");
        else if (map_put(&seen, revision_key(&a, c->kind, c->ns, c->name), &seen))
            rc = err_set(err, ERR_INVALID, "%.*s %.*s/%.*s is given twice: leave one out",
                         STR_ARG(c->kind), STR_ARG(c->ns), STR_ARG(c->name));
    }
    map_done(&seen);
    arena_done(&a);
    return rc;
}

/* Reads the head again first if it is stale. */
static int check_expected(struct revisions *r, int64_t expect_revision, struct err *err)
{
    if (revision_catch_up(r, err))
        return -1;
    if (expect_revision < 0 || expect_revision == r->head.revision)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "the configuration is at revision %lld, not at %lld as expected: look at what "
                   "changed, then retry",
                   (long long)r->head.revision, (long long)expect_revision);
}

static int check_limits(const struct revision_change *changes, size_t count, struct err *err)
{
    size_t sources = 0, objects = 0, documents = 0;

    for (size_t i = 0; i < count; i++) {
        sources += changes[i].source.n;
        objects += changes[i].deleted ? 0 : changes[i].object.n;
        documents += !changes[i].deleted;
    }
    if (documents > LIMIT_APPLY_DOCUMENTS)
        return err_set(err, ERR_LIMIT, "at most %u documents in one commit, not %zu",
                       LIMIT_APPLY_DOCUMENTS, documents);
    if (sources > LIMIT_APPLY_BYTES || objects > LIMIT_APPLY_BYTES)
        return err_set(err, ERR_LIMIT, "at most %u bytes in one commit, not %zu", LIMIT_APPLY_BYTES,
                       MAX(sources, objects));
    return 0;
}

struct commit *revision_begin(struct revisions *r, const struct revision_change *changes,
                              size_t count, const struct revision_terms *terms, struct err *err)
{
    struct commit *k;

    if ((!terms->is_unbounded && check_limits(changes, count, err)) ||
        check_changes(changes, count, err) || check_expected(r, terms->expect_revision, err) ||
        (r->littered && revision_tidy(r, err) && fail_early(err)))
        return NULL;
    k = MEM_NEW(struct commit);
    k->r = r;
    k->changes = changes;
    k->count = count;
    k->audit = terms->audit;
    k->undo_ms = terms->undo_ms;
    k->resume = terms->resume;
    k->arg = terms->arg;
    k->revision = r->head.revision + 1;
    k->unconfirmed = terms->undo_ms ? k->revision : 0;
    k->keeps_wait = terms->keeps_wait && !terms->undo_ms;
    arena_init(&k->arena);
    store_txn_init(&k->txn);
    text_ulid(clock_wall_ms(), k->txid);
    k->objects = ARENA_ARRAY(&k->arena, count + 1, struct object);
    k->results = ARENA_ARRAY(&k->arena, count + 1, enum revision_result);
    k->is_needed = revision_preview(r, changes, count, k->results);
    return k;
}

static void on_receipt(struct store_receipt *receipt, const struct err *err)
{
    struct commit *k = CONTAINER(receipt, struct commit, receipt);

    k->head = HEAD_ANSWERED;
    if (err)
        k->failure = *err;
    k->resume(k->arg);
}

/* Registrations and joins are checked against the head in memory, so they wait for the new one. */
static int queue_head(struct commit *k, struct err *err)
{
    struct store *s = k->r->store;
    int rc;

    store_defer_begin(s);
    rc = write_head(k, &k->txn, err);
    if (rc == 0 && !store_confirm(s, &k->receipt, on_receipt)) {
        k->head = HEAD_QUEUED;
        store_hold_turns(s);
    }
    store_defer_end(s);
    return rc;
}

static int conclude(struct commit *k, int rc)
{
    struct revisions *r = k->r;
    struct err ignored;

    r->pending = NULL;
    k->is_done = rc == 0;
    /* What awaits confirmation needs the revision before it. A failed trim is repeated later. */
    if (rc == 0 && r->keep > 0 && k->revision % TRIM_EVERY == 0)
        (void)revision_trim(r, MAX(r->keep, k->unconfirmed ? k->revision - k->unconfirmed + 2 : 0), &ignored);
    return rc;
}

static int finish(struct commit *k, struct err *err)
{
    struct revisions *r = k->r;
    int rc;

    if (check_expected(r, k->revision - 1, err)) /* another server has committed between steps */
        return -1;
    r->pending = k;
    rc = k->resume ? queue_head(k, err) : write_head(k, &k->txn, err);
    if (k->head == HEAD_QUEUED)
        return 0;
    if (rc == 0 && r->pending) /* called from a watcher: ours is called later */
        become_head(k, store_seq(r->store));
    return conclude(k, rc);
}

static int advance(struct commit *k, struct err *err)
{
    struct writer w = {k->r->store, &k->txn, &k->first_key};

    assert(k->head != HEAD_QUEUED);
    if (k->failure.code)
        *err = k->failure;
    if (k->head == HEAD_ANSWERED)
        return conclude(k, k->failure.code ? -1 : 0);
    if (k->next < k->count)
        return write_objects(k, &w, err);
    if (k->next++ == k->count)
        return write_pages(k, &w, err);
    return finish(k, err);
}

int revision_step(struct commit *k, bool *is_done, struct err *err)
{
    int rc = k->is_needed ? advance(k, err) : 0;

    *is_done = !k->is_needed || k->is_done;
    return rc;
}

bool revision_is_queued(const struct commit *k)
{
    return k && k->head == HEAD_QUEUED;
}

void revision_end(struct commit *k)
{
    if (!k)
        return;
    store_receipt_cancel(&k->receipt);
    if (k->is_needed && !k->is_done)
        discard(k->r, k->txid); /* it waits for the queue, so the next commit sees the head */
    if (k->r->pending == k)
        k->r->pending = NULL;
    store_txn_done(&k->txn);
    str_free(k->first_key);
    arena_done(&k->arena);
    mem_free(k);
}

int revision_commit(struct revisions *r, const struct revision_change *changes, size_t count,
                    int64_t expect_revision, const struct ledger_audit *audit, int64_t *revision,
                    enum revision_result *results, struct err *err)
{
    const struct revision_terms terms = {.expect_revision = expect_revision, .audit = audit};
    struct commit *k = revision_begin(r, changes, count, &terms, err);
    bool is_done = false;
    int rc = k ? 0 : -1;

    while (rc == 0 && !is_done)
        rc = revision_step(k, &is_done, err);
    if (rc == 0) {
        *revision = r->head.revision;
        if (results && count)
            memcpy(results, k->results, count * sizeof(*results));
    }
    revision_end(k);
    return rc;
}

int revision_confirm(struct revisions *r, const struct ledger_audit *audit, struct err *err)
{
    struct store_txn *t = MEM_NEW(struct store_txn);
    int rc;

    store_txn_init(t);
    store_txn_if_seq(t, STR(REVISION_HEAD_KEY), r->head_seq);
    store_txn_delete(t, STR(REVISION_UNDO_KEY));
    rc = ledger_audit_add(r->store, t, audit, err);
    if (rc == 0)
        rc = row_commit(r->store, t, "the configuration was changed meanwhile", err);
    store_txn_done(t);
    mem_free(t);
    return rc;
}
