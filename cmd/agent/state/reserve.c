#include "cmd/agent/state/reserve.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/subscriptions.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/catalog/message.h"
#include "mesh/catalog/sketch.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"

#define SAVE_MS       200  /* after its arrival, so that the configuration is saved first */
#define SAVE_EVERY_MS 5000 /* at most */
/* Limit (Hosts): Bytes that an agent writes in a second, on average, to keep its reserve on disk.
 * If exceeded: The reserve in memory is used. It is saved within an hour, or at a stop. */
#define SAVE_BYTES_PER_S 200
#define SAVE_BURST_MS    5000000 /* of that rate can be saved up */
#define SAVE_LATEST_MS   3600000
#define SKETCH_LINES     1024u /* bounds the sketch, which the server keeps while the request waits */

enum { NOTE_SAVE = 1, NOTE_BORROW = 2 };

static const struct state_file file = {
    .name = "reserve.txt",
    .max_bytes = LIMIT_RESERVE_BYTES,
    .if_unsaved = "the rules of services that were not called yet were not saved, so a first call "
                  "may need a server",
};

struct reserve {
    struct agent_state *agent;
    struct task task;
    struct timer save_timer, borrow_timer;
    struct buf arriving; /* the lines so far */
    struct buf unsaved;  /* a whole reserve that is newer than the file, or empty */
    int64_t saved_ms;
    int64_t paid_ms; /* when the rate has made up for all saves so far */
    uint64_t saved_hash;
    struct map needed; /* key -> when it was first needed, an int64_t; owned */
    struct map lent;   /* the set of services whose resources are borrowed */
    struct resources borrowed;
};

static void reset(struct buf *text)
{
    buf_done(text);
    buf_init(text, file.max_bytes);
}

/* The newest reserve, or empty if there is none. The caller releases `text`. */
static struct str read_newest(const struct reserve *r, struct buf *text)
{
    char path[PATH_MAX];
    struct err ignored; /* it is as good as none */

    buf_init(text, file.max_bytes);
    if (r->unsaved.n > 0)
        return buf_str(&r->unsaved);
    return unsaved_read(state_dir_unsaved(r->agent->files),
                        state_file_path(r->agent->files, file.name, path), text, &ignored)
               ? STR_NONE
               : buf_str(text);
}

/* The same without the epoch. */
static struct str read_lines(const struct reserve *r, struct buf *text)
{
    struct str lines = read_newest(r, text), epoch;

    return str_cut(&lines, '\n', &epoch) ? lines : STR_NONE;
}

/* ---- from the server ---- */

static void write_sketch(const struct reserve *r, struct json_writer *w)
{
    struct buf text;
    struct str lines = read_lines(r, &text), line;
    struct sketch sketch;
    size_t count = 0;

    for (struct str rest = lines; str_cut(&rest, '\n', &line);)
        count++;
    sketch_init(&sketch, MIN(count, SKETCH_LINES));
    while (str_cut(&lines, '\n', &line))
        sketch_add(&sketch, xxh64(line, 0));
    if (count >= SKETCH_SET_MIN)
        sketch_write(&sketch, w, "sketch");
    buf_done(&text);
}

/* The server has sent only what differs. */
static void keep_lines(struct reserve *r, struct str drop)
{
    struct sketch_difference dropped;
    struct buf text;
    struct str lines = read_lines(r, &text), line;
    bool is_read = sketch_difference_read(drop, &dropped);

    while (is_read && str_cut(&lines, '\n', &line)) {
        if (sketch_difference_take(&dropped, xxh64(line, 0)))
            continue;
        buf_add(&r->arriving, line);
        buf_addc(&r->arriving, '\n');
    }
    buf_done(&text);
}

static void send_request(struct reserve *r)
{
    struct uplink *u = r->agent->uplink;
    struct json_writer w;
    struct buf body;

    reset(&r->arriving);
    if (!u || u->is_diverged)
        return;
    buf_init(&body, LIMIT_SYNC_FRAME_BYTES);
    w = message_begin(&body, MESSAGE_RESERVE);
    write_sketch(r, &w);
    json_end(&w);
    u->send(u, &body);
}

void reserve_request(struct reserve *r)
{
    if (r)
        send_request(r);
}

static void save(struct reserve *r)
{
    const uint64_t hash = xxh64(buf_str(&r->unsaved), 0);

    if (r->unsaved.n > 0 && !r->agent->is_replaced &&
        state_file_update(r->agent->files, &file, &r->unsaved, NULL) && !r->unsaved.failed) {
        timer_in(&r->save_timer, SAVE_EVERY_MS);
        return;
    }
    r->saved_ms = loop_now_ms(r->agent->loop);
    if (r->unsaved.n > 0 && hash != r->saved_hash)
        r->paid_ms = MIN(MAX(r->paid_ms, r->saved_ms - SAVE_BURST_MS) +
                             (int64_t)r->unsaved.n * 1000 / SAVE_BYTES_PER_S,
                         r->saved_ms + SAVE_LATEST_MS);
    r->saved_hash = hash;
    reset(&r->unsaved);
}

void reserve_handle(struct reserve *r, const struct node *msg)
{
    const struct node *services = node_get(msg, STR("services"));

    if (!r || r->agent->uplink->is_diverged)
        return;
    if (node_get(msg, STR("epoch"))) {
        buf_clear(&r->arriving);
        buf_printf(&r->arriving, "%.*s\n", STR_ARG(node_text(msg, "epoch")));
    }
    for (const struct node *n = services ? services->first : NULL; n; n = n->next) {
        buf_printf(&r->arriving, "%.*s ", STR_ARG(n->key));
        json_write(n, 0, &r->arriving);
        buf_addc(&r->arriving, '\n');
    }
    if (!node_is_true(msg, "complete"))
        return;
    if (node_get(msg, STR("drop")))
        keep_lines(r, node_text(msg, "drop"));
    buf_done(&r->unsaved);
    r->unsaved = r->arriving;
    buf_init(&r->arriving, file.max_bytes);
    if (r->save_timer.at_ms == 0)
        timer_set(&r->save_timer,
                  MAX(loop_now_ms(r->agent->loop) + SAVE_MS,
                      r->saved_ms ? MAX(r->saved_ms + SAVE_EVERY_MS, r->paid_ms) : 0));
    send_request(r);
}

/* ---- borrowing ---- */

/* Resources that `to` has stay as they are. */
static bool read_line(struct str json, struct resources *to)
{
    struct node *resources;
    struct arena arena;
    struct buf text;
    struct err err;
    bool is_good;

    arena_init(&arena);
    buf_init(&text, LIMIT_RESOURCE_BYTES);
    is_good = json_read(json, &arena, &resources, &err) == 0 && resources->kind == NODE_MAP;
    for (const struct node *n = is_good ? resources->first : NULL; n; n = n->next) {
        if (map_get(&to->by_key, n->key))
            continue;
        buf_clear(&text);
        json_write(n, 0, &text);
        resources_put(to, n->key, buf_str(&text));
    }
    buf_done(&text);
    arena_done(&arena);
    return is_good;
}

/* Add the resources of the services in `keys`, and put the keys of those that were found into
 * `found`. */
static void read_services(const struct reserve *r, const struct map *keys, struct resources *to,
                          struct map *found)
{
    struct buf text;
    struct str lines = read_newest(r, &text), line, key;
    /* The configuration of another epoch may have been taken back by a restore. */
    const bool is_current =
        str_next(&lines, '\n', &line) && str_eq(line, str_from(r->agent->epoch));

    while (is_current && str_next(&lines, '\n', &line)) {
        if (str_cut(&line, ' ', &key) && map_get(keys, key) && read_line(line, to))
            map_put(found, key, found);
    }
    buf_done(&text);
}

void reserve_add(const struct reserve *r, const struct map *keys, struct resources *to)
{
    struct map found = {0};

    if (r)
        read_services(r, keys, to, &found);
    map_done(&found);
}

/* Returns true if any service was found. */
static bool borrow(struct reserve *r, const struct map *keys)
{
    const struct map_entry *e;
    struct map found = {0};
    bool has_found;

    read_services(r, keys, &r->borrowed, &found);
    for (size_t i = 0; (e = map_each(&found, &i));) {
        map_put(&r->lent, e->key, r);
        log_info("no server answers, using the rules in the reserve service=%.*s", STR_ARG(e->key));
    }
    has_found = found.count > 0;
    map_done(&found);
    return has_found;
}

/* Return until when a server is waited for, if a service was needed at `since_ms`. There is no wait
 * after a failed attempt to connect, or while the server owes the rules of a borrowed service. The
 * time without a session counts as waited. */
static int64_t expected_until_ms(const struct reserve *r, int64_t since_ms)
{
    const struct uplink *u = r->agent->uplink;

    if (r->lent.count > 0 || (u ? !u->is_up && u->problem[0] : r->agent->is_replaced))
        return since_ms;
    return (u && !u->is_up ? MIN(u->down_ms, since_ms) : since_ms) + RESERVE_WAIT_MS;
}

static void borrow_overdue(struct reserve *r)
{
    struct agent_state *a = r->agent;
    int64_t now_ms = loop_now_ms(a->loop), next_ms = INT64_MAX;
    const struct map_entry *e;
    struct map overdue;

    map_init(&overdue);
    for (size_t i = 0; (e = map_each(&r->needed, &i));) {
        int64_t due_ms = expected_until_ms(r, *(const int64_t *)e->value);
        bool is_awaited = subscriptions_is_awaited(a, e->key);

        if (is_awaited && due_ms > now_ms) {
            next_ms = MIN(next_ms, due_ms);
            continue;
        }
        if (is_awaited)
            map_put(&overdue, e->key, r);
        mem_free(map_del(&r->needed, e->key));
    }
    if (next_ms != INT64_MAX)
        timer_set(&r->borrow_timer, next_ms);
    if (overdue.count > 0 && borrow(r, &overdue))
        agent_notify(a, AGENT_FALLBACK_CHANGED);
    map_done(&overdue);
}

void reserve_need(struct reserve *r, struct str key)
{
    int64_t *since_ms, due_ms;

    if (!r || map_get(&r->agent->catalog.subscribed, key) || map_get(&r->needed, key) ||
        map_get(&r->lent, key))
        return;
    since_ms = MEM_NEW(int64_t);
    *since_ms = loop_now_ms(r->agent->loop);
    map_put(&r->needed, key, since_ms);
    due_ms = expected_until_ms(r, *since_ms);
    if (r->borrow_timer.at_ms == 0 || due_ms < r->borrow_timer.at_ms)
        timer_set(&r->borrow_timer, due_ms);
}

void reserve_stop_waiting(struct reserve *r)
{
    if (r && r->needed.count > 0)
        timer_in(&r->borrow_timer, 0);
}

bool reserve_complete(const struct reserve *r, const struct resources *held, struct resources *out)
{
    const struct map_entry *e;

    if (!r || r->borrowed.by_key.count == 0)
        return false;
    resources_init(out);
    resources_copy(out, held);
    for (size_t i = 0; (e = map_each(&r->borrowed.by_key, &i));) {
        if (!map_get(&held->by_key, e->key))
            resources_add(out, e->key, e->value);
    }
    return true;
}

void reserve_end_fallback(struct reserve *r)
{
    const struct map_entry *e;

    if (!r)
        return;
    /* An answered request must not time out against a later service of the same name. */
    for (size_t i = 0; (e = map_each(&r->needed, &i));) {
        if (!subscriptions_is_awaited(r->agent, e->key))
            mem_free(map_del(&r->needed, e->key));
    }
    map_done(&r->lent);
    map_init(&r->lent);
    resources_done(&r->borrowed);
    resources_init(&r->borrowed);
}

void reserve_json(const struct reserve *r, struct json_writer *w, const char *name)
{
    const struct map_entry *e;

    json_array(w, name);
    for (size_t i = 0; r && (e = map_each(&r->lent, &i));)
        json_str(w, NULL, e->key);
    json_end(w);
}

static void run(struct task *t, unsigned notes)
{
    struct reserve *r = CONTAINER(t, struct reserve, task);

    if (notes & NOTE_BORROW)
        borrow_overdue(r);
    if (notes & NOTE_SAVE)
        save(r);
}

struct reserve *reserve_new(struct agent_state *a)
{
    struct reserve *r = MEM_NEW(struct reserve);

    r->agent = a;
    r->paid_ms = loop_now_ms(a->loop) - SAVE_BURST_MS;
    task_init(&r->task, a->loop, run);
    timer_init(&r->save_timer, &r->task, NOTE_SAVE);
    timer_init(&r->borrow_timer, &r->task, NOTE_BORROW);
    buf_init(&r->arriving, file.max_bytes);
    buf_init(&r->unsaved, file.max_bytes);
    map_init(&r->needed);
    map_init(&r->lent);
    resources_init(&r->borrowed);
    return r;
}

void reserve_free(struct reserve *r)
{
    const struct map_entry *e;

    if (!r)
        return;
    save(r);
    timer_stop(&r->save_timer);
    timer_stop(&r->borrow_timer);
    task_forget(&r->task);
    buf_done(&r->arriving);
    buf_done(&r->unsaved);
    for (size_t i = 0; (e = map_each(&r->needed, &i));)
        mem_free(e->value);
    map_done(&r->needed);
    map_done(&r->lent);
    resources_done(&r->borrowed);
    mem_free(r);
}
