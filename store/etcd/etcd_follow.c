/* Bringing the copy up to date: by a watch, and by a listing when the watch cannot.
 *
 * A watch begins at the last revision seen, not the one after: from exactly the compacted revision,
 * etcd 3.4 leaves out deletes without a word. Every revision is checked against its @last. A watch
 * can be silent for ever, so the summary decides whether the copy is behind.
 */
#include "mesh/base/array.h"
#include "store/etcd/etcd_parts.h"

#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

#define SILENT_MS    2000 /* a watch that brings nothing for so long, while the copy is behind */
#define PAGE_KEYS    10000
#define COPY_ROWS    1000u /* of the copy that are compared at a time */
#define LIST_REST_MS 10000 /* after a listing that was not the mesh's */

/* All rows of etcd at the revision of a summary. */
struct listing {
    struct arena arena;
    int64_t revision;
    struct layout_last last;
    struct str sealed_last;
    struct aead_key sum_key;
    struct store_event *rows; /* in order of key */
    size_t count, cap;
    uint64_t sum;
};

/* ---- applying ---- */

static int read_format(struct str row, int *out, struct err *err)
{
    struct node *object;
    uint64_t format = 0;
    struct arena a;
    bool is_read;

    arena_init(&a);
    is_read = json_read(row, &a, &object, err) == 0 &&
              str_uint(node_text(object, "format"), 1, INT32_MAX, &format);
    arena_done(&a);
    *out = (int)format;
    return is_read ? 0 : err_set(err, ERR_IO, "the row " ETCD_FORMAT_KEY " is damaged");
}

int etcd_store_format(struct store *s, int *out, struct err *err)
{
    struct store_kv kv;
    struct arena a;
    int rc;

    *out = 1;
    arena_init(&a);
    rc = store_get(s, STR(ETCD_FORMAT_KEY), &a, &kv, err);
    if (rc == 0 && kv.mod_seq)
        rc = read_format(kv.value, out, err);
    arena_done(&a);
    return rc;
}

int etcd_store_raise_format(struct store *s, int format, struct store_txn *t, struct err *err)
{
    const struct store_server *servers;
    size_t count = store_servers(s, &servers);
    struct store_result result;
    struct buf row;
    struct json_writer w = json_writer(&row);

    for (size_t i = 0; i < count; i++) {
        if (servers[i].format < format)
            return err_set(err, ERR_CONFLICT,
                           "the server %s still has version %s: upgrade it first", servers[i].name,
                           servers[i].version);
    }
    buf_init(&row, STORE_KEY_BYTES);
    json_object(&w, NULL);
    json_int(&w, "format", format);
    json_end(&w);
    store_txn_put(t, STR(ETCD_FORMAT_KEY), buf_str(&row));
    buf_done(&row);
    if (store_commit(s, t, &result, err))
        return -1;
    return result.succeeded ? 0
                            : err_set(err, ERR_CONFLICT, "another change came first: try again");
}

static void check_format(struct etcd_store *e, int format)
{
    if (format > e->options.format)
        etcd_fault(&e->final_fault, ETCD_TROUBLE_TOO_OLD,
                   "the mesh's rows have format %d, and this weft reads up to %d: install the "
                   "version that the other servers have",
                   format, e->options.format);
}

static bool can_read(struct etcd_store *e, const struct replica_change *change, struct err *err)
{
    for (size_t i = 0; i < change->count; i++) {
        const struct store_event *row = &change->events[i];
        int format;

        if (str_eq(row->key, STR(ETCD_FORMAT_KEY)) && read_format(row->value, &format, err) == 0)
            check_format(e, format);
    }
    *err = e->final_fault.why;
    return !e->final_fault.trouble;
}

int etcd_apply(struct etcd_store *e, const struct replica_change *change,
               const struct layout_last *last, struct str sealed_last, int64_t revision,
               struct err *err)
{
    struct buf position;
    struct err why;
    int rc = -1;

    buf_init(&position, ETCD_REQUEST_MAX);
    etcd_write_position(last, revision, &position);
    if (can_read(e, change, &why))
        rc = replica_apply(e->store, change, last->epoch, buf_str(&position), &why);
    buf_done(&position);
    if (rc) {
        etcd_fault(
            &e->copy_fault, ETCD_TROUBLE_COPY, "the copy of server %s cannot follow etcd: %s",
            e->options.name[0] ? e->options.name : "on this machine",
            why.code == ERR_FULL ? "there is no room on its disk; free some space" : why.text);
        e->following.retry_ms = etcd_now_ms() + ETCD_RETRY_MS;
        etcd_update_role(e);
        *err = why;
        return -1;
    }
    e->copy_fault.trouble = ETCD_TROUBLE_NONE;
    e->copy = *last;
    e->revision = revision;
    str_free(e->sealed_last);
    e->sealed_last = str_copy(sealed_last);
    if (e->proposal.is_open && e->proposal.last.seq <= last->seq)
        etcd_drop_proposal(e); /* it is in the copy, or never will be */
    etcd_queue_follow(e);
    etcd_update_role(e);
    replica_deliver(e->store);
    return 0;
}

/* ---- the watch ---- */

static void forget_events(struct following *f)
{
    mem_free(f->events);
    f->events = NULL;
    f->event_count = f->event_cap = 0;
    arena_done(&f->watch_arena);
    arena_init(&f->watch_arena);
}

static void end_watch(struct following *f)
{
    etcd_call_end(&f->watch);
    forget_events(f);
}

static void start_watch(struct etcd_store *e)
{
    struct following *f = &e->following;
    struct buf request;

    buf_init(&request, ETCD_REQUEST_MAX);
    etcd_write_watch(&request, layout_span(&e->layout, LAYOUT_ALL, STR_NONE, &f->watch_arena),
                     e->revision + etcd_omits(OMIT_COUNT));
    f->watch = etcd_call_start(e->client, ETCD_WATCH, buf_str(&request));
    f->heard_ms = etcd_now_ms();
    buf_done(&request);
}

/* The copy stays right, and so does every server that follows; but none can list. */
static void note_stray(struct etcd_store *e, const struct etcd_kv *kv)
{
    etcd_fault(&e->stray_fault, ETCD_TROUBLE_FOREIGN,
               "another program has changed rows of this mesh below %s/ in etcd, at revision %lld, "
               "so no server can join or catch up: take its access away, and move the mesh to an "
               "empty prefix (weft server move --to sqlite, then --to etcd)",
               e->settings.prefix, (long long)kv->mod_revision);
}

static bool follows_copy(const struct etcd_store *e, const struct layout_last *last, size_t rows)
{
    return etcd_omits(OMIT_COUNT) || (last->seq == e->copy.seq + 1 &&
                                      last->previous_id == e->copy.id && last->changed == rows);
}

/* Take the events of one revision. Returns false if the watch cannot go on. */
static bool take_revision(struct etcd_store *e, const struct etcd_kv *events, size_t count,
                          struct arena *a)
{
    struct replica_change change = {.events = ARENA_ARRAY(a, count, struct store_event)};
    const struct etcd_kv *sealed = NULL;
    struct layout_last last;
    bool is_whole = true, is_resealing = false;
    struct err ignored;
    size_t rows = 0;
    struct str key;

    for (size_t i = 0; i < count; i++) {
        if (layout_is_below(&e->layout, events[i].key, LAYOUT_DATA, &key))
            rows++;
        else if (layout_is(&e->layout, events[i].key, LAYOUT_LAST))
            sealed = &events[i];
        else if (layout_is(&e->layout, events[i].key, LAYOUT_RESEALED))
            is_resealing = layout_key_of(&e->layout, &events[i]) != NULL;
        else
            e->wants_read = true; /* a server has come or gone */
    }
    if (!sealed && !is_resealing && rows > 0 && events->mod_revision > e->revision)
        note_stray(e, events);
    if (!sealed)
        return true;
    if (sealed->is_deleted || !layout_open_last(&e->layout, sealed, &last))
        return false;
    if (last.seq <= e->copy.seq)
        return true;
    for (size_t i = 0; is_whole && i < count; i++) {
        if (layout_is_below(&e->layout, events[i].key, LAYOUT_DATA, &key)) {
            struct store_event *row = &change.events[change.count++];

            is_whole = layout_open_row(&e->layout, &events[i], a, row) &&
                       (row->deleted || row->seq == last.seq);
        }
    }
    change.seq = last.seq;
    e->following.must_list = !is_whole || !follows_copy(e, &last, rows);
    return !e->following.must_list &&
           etcd_apply(e, &change, &last, sealed->value, sealed->mod_revision, &ignored) == 0;
}

/* A reply that is not a fragment ends with a whole revision. */
static bool take_events(struct etcd_store *e)
{
    struct following *f = &e->following;
    bool goes_on = true;

    for (size_t from = 0, to = 0; goes_on && from < f->event_count; from = to) {
        while (to < f->event_count && f->events[to].mod_revision == f->events[from].mod_revision)
            to++;
        goes_on = take_revision(e, f->events + from, to - from, &f->watch_arena);
    }
    forget_events(f);
    return goes_on;
}

static bool take_reply(struct etcd_store *e, struct str text)
{
    struct following *f = &e->following;
    struct etcd_reply reply;

    if (!etcd_read_watch(arena_str(&f->watch_arena, text), &f->watch_arena, &reply))
        return false;
    if (reply.is_cancelled) {
        f->must_list = true;
        return false;
    }
    if (f->event_count + reply.count > f->event_cap) {
        f->event_cap = 2 * (f->event_count + reply.count);
        f->events = mem_realloc(f->events, f->event_cap * sizeof(*f->events));
    }
    for (size_t i = 0; i < reply.count; i++)
        f->events[f->event_count++] = reply.kvs[i];
    return reply.has_more || take_events(e);
}

static void watch_step(struct etcd_store *e)
{
    struct following *f = &e->following;
    bool goes_on = true;
    struct str text;

    while (goes_on && etcd_call_next(f->watch, &text)) {
        goes_on = take_reply(e, text);
        str_free(text);
        f->heard_ms = etcd_now_ms();
    }
    if (e->summary.last.seq <= e->copy.seq)
        f->heard_ms = etcd_now_ms();
    if (goes_on && !etcd_call_answer(f->watch)) {
        if (etcd_now_ms() - f->heard_ms < SILENT_MS)
            return;
        f->must_list = f->was_silent; /* the second time, the events are not there */
        f->was_silent = true;
    }
    end_watch(f);
    /* The next watch begins with a summary. One that fails at once waits for the regular one. */
    e->wants_read |= etcd_now_ms() - f->ended_ms > ETCD_RETRY_MS;
    f->ended_ms = etcd_now_ms();
}

/* ---- the listing ---- */

static void end_listing(struct following *f)
{
    etcd_call_end(&f->page);
    if (!f->listing)
        return;
    mem_free(f->listing->rows);
    arena_done(&f->listing->arena);
    mem_free(f->listing);
    f->listing = NULL;
}

static void ask_for_page(struct etcd_store *e)
{
    struct following *f = &e->following;
    struct listing *l = f->listing;
    struct etcd_span span = layout_span(&e->layout, LAYOUT_DATA, STR_NONE, &l->arena);
    struct buf request;

    if (l->count > 0) {
        struct str after = l->rows[l->count - 1].key;

        after.n++; /* with its NUL: the next key there can be */
        span.key = layout_key(&e->layout, LAYOUT_DATA, after, &l->arena);
    }
    buf_init(&request, ETCD_REQUEST_MAX);
    etcd_write_range(&request, span, l->revision, f->page_keys);
    etcd_call_end(&f->page);
    f->page = etcd_call_start(e->client, ETCD_LIST, buf_str(&request));
    buf_done(&request);
}

static void start_listing(struct etcd_store *e)
{
    struct listing *l = MEM_NEW(struct listing);

    arena_init(&l->arena);
    l->revision = e->summary.revision;
    l->last = e->summary.last;
    l->sum_key = e->summary.last_key;
    l->sealed_last = arena_str(&l->arena, e->summary.sealed_last);
    e->following.listing = l;
    e->counts.listings++;
    ask_for_page(e);
}

static void add_event(struct listing *l, struct store_event row)
{
    ARRAY_PUSH(l->rows, l->count, l->cap, row);
}

/* Add to `diff` what makes the copy equal to the listing. Both are in order of key. */
static int compare(struct store *s, const struct listing *l, struct listing *diff, struct err *err)
{
    struct store_range range = {.limit = COPY_ROWS, .keys_only = true};
    bool more = true;
    size_t at = 0;

    while (more) {
        struct store_kv *own;
        size_t count;

        if (store_list(s, &range, &diff->arena, &own, &count, &more, err))
            return -1;
        for (size_t i = 0; i < count; i++) {
            while (at < l->count && str_cmp(l->rows[at].key, own[i].key) < 0)
                add_event(diff, l->rows[at++]);
            if (at == l->count || !str_eq(l->rows[at].key, own[i].key))
                add_event(diff, (struct store_event){.deleted = true, .key = own[i].key});
            else if (l->rows[at++].seq != own[i].mod_seq)
                add_event(diff, l->rows[at - 1]);
            range.after = own[i].key;
        }
    }
    while (at < l->count)
        add_event(diff, l->rows[at++]);
    return 0;
}

static void apply_listing(struct etcd_store *e)
{
    struct listing *l = e->following.listing, diff = {0};
    struct err err;

    arena_init(&diff.arena);
    if (compare(e->store, l, &diff, &err))
        etcd_fault(&e->copy_fault, ETCD_TROUBLE_COPY, "this server's copy cannot be read: %s",
                   err.text);
    else if (l->last.seq <= e->copy.seq ||
             etcd_apply(e, &(struct replica_change){diff.rows, diff.count, l->last.seq}, &l->last,
                        l->sealed_last, l->revision, &err) == 0)
        e->following.must_list = false;
    e->wants_read |= !e->following.must_list;
    mem_free(diff.rows);
    arena_done(&diff.arena);
}

static bool add_page(struct etcd_store *e, const struct etcd_reply *page)
{
    struct listing *l = e->following.listing;
    const struct layout summing = {.key.seal = l->sum_key};

    for (size_t i = 0; i < page->count; i++) {
        struct store_event row;

        if (!layout_open_row(&e->layout, &page->kvs[i], &l->arena, &row))
            return false;
        l->sum += layout_row_sum(&summing, row.key, row.seq);
        add_event(l, row);
    }
    return page->has_more || l->sum == l->last.sum;
}

/* Returns false if the listing is over. */
static bool take_page(struct etcd_store *e, const struct etcd_answer *answer, struct arena *a)
{
    struct following *f = &e->following;
    struct etcd_reply page;
    size_t at;

    if (answer->status == ETCD_OUT_OF_RANGE) { /* too large, or compacted meanwhile */
        if (!str_find(answer->text, STR("revision"), &at))
            f->page_keys = MAX(f->page_keys / 10, 1);
        return false;
    }
    if (answer->status != ETCD_OK || !etcd_read_range(answer->text, a, &page)) {
        etcd_fault_of_answer(&e->copy_fault, &e->settings, answer);
        return false;
    }
    if (!add_page(e, &page)) {
        etcd_fault(
            &e->copy_fault, ETCD_TROUBLE_FOREIGN,
            "another program has changed rows of this mesh below %s/ in etcd, so this server "
            "keeps its copy: on a server that is current, move the mesh to an empty prefix "
            "(weft server move --to sqlite, then --to etcd), and join this one again",
            e->settings.prefix);
        f->retry_ms = etcd_now_ms() + LIST_REST_MS;
        return false;
    }
    if (!page.has_more)
        apply_listing(e);
    return page.has_more;
}

static void list_step(struct etcd_store *e)
{
    const struct etcd_answer *answer = etcd_call_answer(e->following.page);
    struct arena a;

    if (!answer)
        return;
    arena_init(&a);
    if (take_page(e, answer, &a))
        ask_for_page(e);
    else
        end_listing(&e->following);
    arena_done(&a);
}

/* ---- the step ---- */

void etcd_follow_begin(struct etcd_store *e)
{
    struct err ignored;
    int format;

    arena_init(&e->following.watch_arena);
    e->following.page_keys = PAGE_KEYS;
    if (etcd_store_format(e->store, &format, &ignored) ==
        0) /* else no other row can be read either */
        check_format(e, format);
}

void etcd_follow_stop(struct etcd_store *e)
{
    end_watch(&e->following);
    end_listing(&e->following);
}

void etcd_follow_step(struct etcd_store *e)
{
    const struct layout_summary *s = &e->summary;
    struct following *f = &e->following;
    bool is_equal = s->last.seq == e->copy.seq && e->copy.epoch[0];

    if (e->read_fault.trouble) {
        etcd_follow_stop(e);
        return;
    }
    if (e->has_new_summary && is_equal) {
        e->copy_fault.trouble = ETCD_TROUBLE_NONE;
        f->must_list = f->was_silent = false;
        if (!f->watch)
            e->revision = s->revision;
    }
    if (f->watch)
        watch_step(e);
    else if (f->listing)
        list_step(e);
    else if (!e->has_new_summary || etcd_now_ms() < f->retry_ms)
        return;
    else if (s->last.seq >= e->copy.seq &&
             (f->must_list || !e->revision || e->revision > s->revision))
        start_listing(e);
    else
        start_watch(e);
}
