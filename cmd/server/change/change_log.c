#include "cmd/server/change/change_log.h"

#include "cmd/server/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/document/redact.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "store/records/revision.h"

struct change_log {
    struct server_state *server;
    struct change_log_event events[CHANGE_LOG_EVENTS]; /* a ring; it owns the texts */
    uint64_t first, end; /* positions count all events that were ever added */
    size_t bytes;
    int64_t base;
    int64_t last_change[KIND_COUNT];
    uint64_t notified, new_kinds; /* `end` at the last notification, and the kinds since then */
    change_log_fn *listener;
    void *arg;
};

static void drop_oldest(struct change_log *log)
{
    struct change_log_event *e = &log->events[log->first++ % CHANGE_LOG_EVENTS];

    log->base = e->revision;
    log->bytes -= e->json.n + e->view_json.n;
    str_free(e->view_json);
    str_free(e->json);
}

void change_log_listen(struct change_log *log, change_log_fn *fn, void *arg)
{
    log->listener = fn;
    log->arg = arg;
}

/* Sets the texts of the event to what each role may see of the stored document. */
static void add_object(struct change_log_event *e, struct buf *b, struct str object)
{
    struct arena a;
    struct node *root;
    struct err err;

    arena_init(&a);
    if (json_read(object, &a, &root, &err) == 0) { /* else: cannot be, we wrote it */
        if (redact_document(root, REDACT_FOR_ADMIN))
            json_write(root, 0, b);
        else
            buf_add(b, object);
        e->json = str_copy(buf_str(b));
        if (redact_document(root, REDACT_FOR_VIEW)) {
            buf_clear(b);
            json_write(root, 0, b);
            e->view_json = str_copy(buf_str(b));
        }
    }
    arena_done(&a);
}

static void add_deletion(struct buf *b, const struct revision_change *c)
{
    struct json_writer w = json_writer(b);

    json_object(&w, NULL);
    json_str(&w, "kind", c->kind);
    json_object(&w, "metadata");
    json_str(&w, "namespace", c->ns);
    json_str(&w, "name", c->name);
    json_end(&w);
    json_end(&w);
}

static void add_event(struct change_log *log, int64_t revision, enum kind_id kind,
                      const struct revision_change *c)
{
    struct change_log_event e = {.revision = revision, .kind = kind, .is_deletion = c->deleted};
    struct buf b;

    if (log->end - log->first == CHANGE_LOG_EVENTS)
        drop_oldest(log);
    buf_init(&b, LIMIT_APPLY_BYTES);
    if (c->deleted) {
        add_deletion(&b, c);
        e.json = str_copy(buf_str(&b));
    } else {
        add_object(&e, &b, c->object);
    }
    log->events[log->end++ % CHANGE_LOG_EVENTS] = e;
    log->bytes += e.json.n + e.view_json.n;
    buf_done(&b);
    log->last_change[kind] = revision;
    log->new_kinds |= 1ull << kind;
    while (log->bytes > CHANGE_LOG_BYTES)
        drop_oldest(log);
}

static void on_object(void *arg, int64_t revision, const struct revision_change *c,
                      enum revision_result result)
{
    static const enum change_event events[] = {[REVISION_CREATED] = EVENT_ADD,
                                               [REVISION_CHANGED] = EVENT_UPDATE,
                                               [REVISION_DELETED] = EVENT_DELETE};
    struct change_log *log = arg;
    const struct kind *k = kind_find(c->kind);

    if (!k)
        return;
    log->server->stats.documents[k->id][events[result]]++;
    add_event(log, revision, k->id, c);
}

/* Drop all events, and begin at the head. */
static void reset(struct change_log *log)
{
    while (log->first < log->end)
        drop_oldest(log);
    log->base = revision_current(log->server->revisions);
    for (size_t i = 0; i < KIND_COUNT; i++)
        log->last_change[i] = log->base;
}

static void on_head(void *arg, bool has_skipped)
{
    struct change_log *log = arg;
    uint64_t first = log->notified, kinds = log->new_kinds;

    if (has_skipped)
        reset(log);
    if (has_skipped || first < log->first)
        kinds = UINT64_MAX;
    log->notified = log->end;
    log->new_kinds = 0;
    if (kinds && log->listener)
        log->listener(log->arg, first, kinds);
}

struct change_log *change_log_new(struct server_state *s)
{
    struct change_log *log = MEM_NEW(struct change_log);

    log->server = s;
    reset(log);
    revision_listen(s->revisions, &(struct revision_listener){on_object, on_head, log});
    return log;
}

void change_log_free(struct change_log *log)
{
    if (!log)
        return;
    revision_listen(log->server->revisions, NULL);
    reset(log);
    mem_free(log);
}

const struct change_log_event *change_log_each(const struct change_log *log, uint64_t *at)
{
    *at = MAX(*at, log->first);
    return *at < log->end ? &log->events[(*at)++ % CHANGE_LOG_EVENTS] : NULL;
}

int64_t change_log_base(const struct change_log *log)
{
    return log->base;
}

int64_t change_log_last_change(const struct change_log *log, enum kind_id kind)
{
    return log->last_change[kind];
}
