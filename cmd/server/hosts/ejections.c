#include "cmd/server/hosts/ejections.h"

#include <stdlib.h>

#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/registration.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/module.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/ejection.h"
#include "mesh/catalog/sketch.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/records/ledger.h"
#include "store/store.h"

#define MESSAGE_BYTES (1u << 20) /* a message is sent when it is longer */
#define RETRY_MS      5000
#define SWEEP_MS      3600000
#define JUMP_MS       2000                 /* of the wall clock against the loop's */
#define DELETE_MS     50                   /* between two transactions that delete */
#define DELETE_ROWS   100u                 /* in one of them */
#define MARGIN_MS     (24ll * 3600 * 1000) /* for wrong clocks, after a revoked certificate expires */

/* Agents keep a record for EJECTION_KEEP_MS after its "until". Revocations are frequent where
 * hosts are short-lived and would fill their table, so their "until" is sent this much earlier. */
#define EARLIER_MS (EJECTION_KEEP_MS - MARGIN_MS)

enum { NOTE_NEWS = 1, NOTE_SWEEP = 2 };

/* The values of the map of news point to these. */
enum { NEWS_EJECTED, NEWS_REVOKED, NEWS_DELETED, NEWS_KINDS };
static char news_kinds[NEWS_KINDS];

struct item {
    int64_t until_ms;  /* as sent */
    int64_t delete_ms; /* of the row of a revocation */
    int64_t valid_ms;  /* the end of its last certificate */
    size_t key_count;
    bool is_revocation;
    struct str name, pin, offered; /* owned */
    struct str json;               /* owned */
    uint8_t hash[HASH_BYTES];      /* of `json` */
};

struct returned {
    struct str from, json; /* owned */
    bool is_sent;          /* in the open call */
};

struct ejections {
    struct server_state *server;
    struct session_handler handler;
    struct job job;
    struct peer_route route;
    struct peer_call *call; /* hands `returned` to the writer */
    uint8_t secret[HASH_BYTES];
    bool is_loaded;
    bool is_reviewed;        /* once since this server became the writer */
    bool has_warned;         /* about an invalid seal */
    bool has_forgotten;      /* an item since the last sweep */
    struct map items;        /* id of the host -> struct item * */
    struct map news;         /* ids of the rows that were written and not yet sent */
    struct map returned;     /* id -> struct returned *: what agents have and the store lacks */
    struct map ended;        /* ids of the revocations that the writer is about to delete */
    int64_t swept_ms;        /* on the wall clock */
    int64_t continuous_ms;   /* on the wall clock: since then the server has run without a break */
    int64_t clock_offset_ms; /* of the wall clock against the loop's */
    struct problem *problem;
    struct store_watch *row_watch, *registry_watch;
    struct task task;
    struct timer timer, sweep_timer;
};

static void item_free(struct item *i)
{
    if (!i)
        return;
    str_free(i->name);
    str_free(i->pin);
    str_free(i->offered);
    str_free(i->json);
    mem_free(i);
}

static void returned_free(struct returned *r)
{
    if (!r)
        return;
    str_free(r->from);
    str_free(r->json);
    mem_free(r);
}

static bool is_expired(const struct ejections *e, const struct item *i)
{
    return i->until_ms + EJECTION_KEEP_MS < loop_wall_ms(e->server->loop);
}

/* ---- the seal ---- */

static void seal(const struct ejections *e, const struct ejection *one, struct buf *hex)
{
    struct ejection bare = *one;
    uint8_t mac[HASH_BYTES];
    struct buf text;

    bare.seal = STR_NONE;
    buf_init(&text, LIMIT_API_BODY_BYTES);
    ejection_write(&bare, &text);
    hash_hmac((struct str){(const char *)e->secret, sizeof(e->secret)}, buf_str(&text), mac);
    hex_encode(hex, mac, sizeof(mac));
    buf_done(&text);
}

static bool has_valid_seal(const struct ejections *e, const struct ejection *one)
{
    uint8_t theirs[HASH_BYTES], ours[HASH_BYTES];
    struct buf hex;
    bool same;

    buf_init(&hex, 2 * HASH_BYTES + 1);
    seal(e, one, &hex);
    same = hex_decode(one->seal, theirs, sizeof(theirs)) &&
           hex_decode(buf_str(&hex), ours, sizeof(ours)) && hash_eq(theirs, ours);
    buf_done(&hex);
    return same;
}

/* ---- the list ---- */

int64_t ejections_end_of(const struct server_state *s, const struct ledger_ejection *row)
{
    return MAX(row->until_ms, row->at_ms + s->settings.leaf_ns / 1000000);
}

static const struct item *add_item(struct ejections *e, const struct ledger_ejection *row)
{
    struct ejection one = {.host = row->host,
                           .name = row->name,
                           .pin = row->pin,
                           .at_ms = row->at_ms,
                           .until_ms = MAX(row->until_ms, row->at_ms),
                           .keys = row->keys,
                           .key_count = row->key_count};
    struct item *i = MEM_NEW(struct item);
    struct buf hex, json;

    buf_init(&hex, 2 * HASH_BYTES + 1);
    buf_init(&json, LIMIT_API_BODY_BYTES);
    i->is_revocation = ledger_is_revocation(row);
    if (i->is_revocation)
        one.until_ms = MAX(ejections_end_of(e->server, row) - EARLIER_MS, 0);
    i->key_count = row->key_count;
    i->name = str_copy(row->name);
    i->pin = str_copy(row->pin);
    i->offered = str_copy(row->offered);
    seal(e, &one, &hex);
    one.seal = buf_str(&hex);
    ejection_write(&one, &json);
    i->until_ms = one.until_ms;
    i->valid_ms = row->until_ms;
    i->delete_ms = one.until_ms + EJECTION_KEEP_MS +
                   (str_eq(row->reason, STR(LEDGER_MACHINE_REMOVED)) ? 0 : EARLIER_MS);
    i->json = str_copy(buf_str(&json));
    hash_sha256(i->json, i->hash);
    item_free(map_put(&e->items, row->host, i));
    buf_done(&hex);
    buf_done(&json);
    return i;
}

void ejections_free(struct ejections *e)
{
    struct map_entry *entry;

    if (!e)
        return;
    for (size_t i = 0; (entry = map_each(&e->items, &i));)
        item_free(entry->value);
    for (size_t i = 0; (entry = map_each(&e->returned, &i));)
        returned_free(entry->value);
    jobs_remove(&e->server->jobs, &e->job);
    peers_remove_route(&e->route);
    peers_cancel(e->call);
    map_done(&e->returned);
    map_done(&e->items);
    map_done(&e->news);
    map_done(&e->ended);
    problem_clear(&e->problem);
    store_watch_close(e->row_watch);
    store_watch_close(e->registry_watch);
    timer_stop(&e->timer);
    timer_stop(&e->sweep_timer);
    task_forget(&e->task);
    list_remove(&e->handler.link);
    mem_free(e);
}

/* Read the store, unless that was done. False if it cannot be read now. */
static bool load(struct ejections *e)
{
    struct ledger_ejection *list;
    struct arena a;
    struct err err;
    size_t count = 0;

    if (e->is_loaded)
        return true;
    arena_init(&a);
    e->is_loaded = (!e->job.is_running || ledger_secret_make(e->server->store, &err) == 0) &&
                   ledger_secret(e->server->store, e->secret, &err) == 0 &&
                   ledger_ejection_list(e->server->store, &a, &list, &count, &err) == 0;
    if (!e->is_loaded)
        log_error("agents are not told which hosts were ejected, will try again: %s", err.text);
    for (size_t i = 0; e->is_loaded && i < count; i++)
        (void)add_item(e, &list[i]);
    arena_done(&a);
    return e->is_loaded;
}

/* ---- to agents ---- */

static struct json_writer begin_message(const struct ejections *e, struct buf *b)
{
    struct json_writer w;

    buf_init(b, LIMIT_SYNC_FRAME_BYTES);
    w = message_begin(b, MESSAGE_EJECTIONS);
    json_int(&w, "now", loop_wall_ms(e->server->loop));
    json_array(&w, "items");
    return w;
}

static void end_message(struct session *x, struct json_writer *w)
{
    json_end(w);
    json_end(w);
    session_send(x, w->out);
}

/* Send records, which are separated by commas, to all agents. Without any, they learn the time. */
static void send_to_all(const struct ejections *e, struct str records)
{
    for (struct session *x = session_each(e->server, NULL); x; x = session_each(e->server, x)) {
        struct buf b;
        struct json_writer w = begin_message(e, &b);

        if (records.n > 0)
            json_raw(&w, NULL, records);
        end_message(x, &w);
    }
}

static bool matches_sum(const struct ejections *e, struct str theirs)
{
    uint8_t ours[HASH_BYTES] = {0}, sum[HASH_BYTES];
    const struct map_entry *entry;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (!is_expired(e, one))
            ejection_add_sum(one->hash, ours);
    }
    return hex_decode(theirs, sum, sizeof(sum)) && hash_eq(sum, ours);
}

/* Find the records that either the agent or this server lacks. False if they are too many. */
static bool find_difference(const struct ejections *e, struct str sketch,
                            struct sketch_difference *out)
{
    const struct map_entry *entry;
    struct sketch both;

    if (!sketch_read(sketch, &both))
        return false;
    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (!is_expired(e, one))
            sketch_add(&both, ejection_sketch_id(one->hash));
    }
    return sketch_solve(&both, out);
}

/* Send the records that the agent lacks, or all of them if its hello does not show which. */
static void on_hello(void *arg, struct session *x, const struct node *hello)
{
    struct ejections *e = arg;
    struct sketch_difference difference;
    const struct map_entry *entry;
    struct json_writer w;
    struct buf b;
    bool is_partial;

    if (!load(e) || matches_sum(e, node_text(hello, "ejections")))
        return;
    is_partial = find_difference(e, node_text(hello, "ejectionSketch"), &difference);
    w = begin_message(e, &b);
    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (is_expired(e, one) ||
            (is_partial && !sketch_difference_take(&difference, ejection_sketch_id(one->hash))))
            continue;
        if (b.n > MESSAGE_BYTES) {
            end_message(x, &w);
            w = begin_message(e, &b);
        }
        json_raw(&w, NULL, one->json);
    }
    json_end(&w);
    json_bool(&w, "complete", true);
    if (is_partial)
        sketch_difference_write(&difference, &w, "drop");
    json_end(&w);
    session_send(x, &b);
}

/* Read one row and append it to `records`. False if it cannot be read now. */
static bool read_news(struct ejections *e, struct str id, struct buf *records)
{
    struct ledger_ejection row;
    struct arena a;
    struct err err;
    bool is_read;

    arena_init(&a);
    is_read = ledger_ejection_find(e->server->store, id, &a, &row, &err) == 0;
    if (is_read) {
        buf_adds(records, records->n > 0 ? "," : "");
        buf_add(records, add_item(e, &row)->json);
    }
    arena_done(&a);
    return is_read;
}

/* ---- revocations ---- */

/* Keep an allow list equal to what its host may be. */
static int review_allow_list(struct ejections *e, struct str id, const struct item *one,
                             const struct registry_host *h, struct err *err)
{
    struct ledger_ejection row;
    struct str *keys = NULL;
    size_t count, at, same = 0;
    struct arena a;
    int rc = 0;

    arena_init(&a);
    count = registry_allow_list(e->server->registry, h, one->offered, &a, &keys);
    while (same < count && str_find(one->json, keys[same], &at))
        same++;
    if (same < count || count != one->key_count) {
        rc = ledger_ejection_find(e->server->store, id, &a, &row, err);
        row.keys = keys;
        row.key_count = count;
        if (rc == 0)
            rc = ledger_revocation_put(e->server->store, &row, err);
    }
    arena_done(&a);
    return rc;
}

/* Lift a revocation if its host has regained what it lost. Otherwise withdraw the services that a
 * restored database may still list for it. */
static int review(struct ejections *e, struct str id, const struct item *one, struct err *err)
{
    struct server_state *s = e->server;
    struct ledger_ejection row = {.host = id, .name = one->name};
    const struct ledger_revoked what = ledger_revoked_of(&row);
    const struct registry_host *h = registry_host_by_pin(s->registry, one->pin);
    struct arena a;
    int rc;

    if (!h || h->state != REGISTRY_ACTIVE)
        return 0;
    if (what.is_allow_list)
        return review_allow_list(e, id, one, h, err);
    if (!what.is_removal && !registry_may_be(s->registry, h, what.ns, what.account)) {
        if (!e->is_reviewed)
            registration_recheck(s, h->id);
        return 0;
    }
    arena_init(&a);
    rc = ledger_ejection_find(s->store, id, &a, &row, err);
    if (rc == 0)
        rc = ledger_revocation_lift(s->store, &row, h->id, err);
    arena_done(&a);
    return rc;
}

static int review_all(struct ejections *e, struct err *err)
{
    const struct map_entry *entry;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (one->is_revocation && one->key_count > 0 && review(e, entry->key, one, err))
            return -1;
    }
    e->is_reviewed = true;
    return 0;
}

/* ---- what the store may have lost ---- */

static void note_clock(struct ejections *e)
{
    const int64_t wall_ms = loop_wall_ms(e->server->loop);
    const int64_t offset_ms = wall_ms - loop_now_ms(e->server->loop);

    if (!e->continuous_ms || llabs(offset_ms - e->clock_offset_ms) > JUMP_MS)
        e->continuous_ms = wall_ms;
    e->clock_offset_ms = offset_ms;
}

bool ejections_may_lack_certificates(struct ejections *e, const struct registry_host *h)
{
    const struct server_state *s = e->server;

    note_clock(e);
    return e->continuous_ms > h->created_ms &&
           e->continuous_ms + s->settings.leaf_ns / 1000000 > loop_wall_ms(s->loop);
}

/* ---- records that have ended ---- */

struct kept {
    struct str id;
    int64_t delete_ms;
};

static int by_latest_deletion(const void *a, const void *b)
{
    const struct kept *x = a, *y = b;

    return (x->delete_ms < y->delete_ms) - (x->delete_ms > y->delete_ms);
}

/* Note the revocations whose rows are not needed any more. */
static void find_ended(struct ejections *e, int64_t now_ms)
{
    struct kept *kept = mem_array(e->items.count + 1, sizeof(*kept));
    const struct map_entry *entry;
    size_t count = 0;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (!one->is_revocation)
            continue;
        if (one->delete_ms < now_ms)
            map_put(&e->ended, entry->key, e);
        else if (is_expired(e, one))
            kept[count++] = (struct kept){entry->key, one->delete_ms};
    }
    qsort(kept, count, sizeof(*kept), by_latest_deletion);
    for (size_t i = EJECTIONS_ENDED_MAX; i < count; i++)
        map_put(&e->ended, kept[i].id, e);
    mem_free(kept);
}

/* Delete one transaction of them. */
static int delete_ended(struct ejections *e, struct err *err)
{
    const struct map_entry *entry;
    struct str ids[DELETE_ROWS];
    size_t count = 0;
    struct arena a;
    int rc;

    if (e->ended.count == 0)
        return 0;
    arena_init(&a);
    for (size_t i = 0; count < COUNT(ids) && (entry = map_each(&e->ended, &i));)
        ids[count++] = arena_str(&a, entry->key);
    rc = ledger_revocation_delete(e->server->store, ids, count, err);
    for (size_t i = 0; rc == 0 && i < count; i++)
        map_del(&e->ended, ids[i]);
    arena_done(&a);
    if (e->ended.count > 0)
        timer_in(&e->timer, DELETE_MS);
    return rc;
}

static bool has_expired_since(const struct ejections *e, int64_t since_ms)
{
    const struct map_entry *entry;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (is_expired(e, one) && one->until_ms + EJECTION_KEEP_MS >= since_ms)
            return true;
    }
    return false;
}

/* Let the agents and the store forget the records that have ended since the last sweep. */
static void sweep(struct ejections *e)
{
    int64_t now_ms = loop_wall_ms(e->server->loop);

    note_clock(e);
    if (e->has_forgotten || has_expired_since(e, e->swept_ms))
        send_to_all(e, STR_NONE);
    e->has_forgotten = false;
    if (e->job.is_running)
        find_ended(e, now_ms);
    e->swept_ms = now_ms;
    timer_in(&e->sweep_timer, SWEEP_MS);
}

/* ---- from agents ---- */

static int revoke_again(struct ejections *e, struct ledger_ejection row,
                        const struct ledger_audit *audit, struct err *err)
{
    const struct ledger_revoked what = ledger_revoked_of(&row);

    row.reason = STR_NONE;
    row.until_ms += EARLIER_MS;
    if (ledger_revoke_again(e->server->store, &row, audit, err)) {
        log_error("a revocation that is newer than the database was not repeated id=%.*s "
                  "revoked=%.*s: %s",
                  STR_ARG(what.host), STR_ARG(row.name), err->text);
        return -1;
    }
    log_warn("a revocation is newer than the database and was repeated id=%.*s revoked=%.*s",
             STR_ARG(what.host), STR_ARG(row.name));
    return 0;
}

static int eject_again(struct ejections *e, const struct ejection *one, struct str from,
                       struct arena *a, struct err *err)
{
    const struct ledger_ejection row = {.host = one->host,
                                        .name = one->name,
                                        .reason = STR("ejected before the database was restored"),
                                        .pin = one->pin,
                                        .at_ms = one->at_ms,
                                        .until_ms = one->until_ms,
                                        .keys = one->keys,
                                        .key_count = one->key_count};
    struct ledger_audit audit = {
        .now_ms = loop_wall_ms(e->server->loop),
        .actor = STR("server"),
        .source = arena_printf(a, "host %.*s", STR_ARG(from)),
        .action = STR("host.eject"),
        .object = one->host,
        .message = STR("agents know that it was ejected, and this database did not")};

    if (ledger_is_revocation(&row))
        return revoke_again(e, row, &audit, err);
    if (ledger_eject_again(e->server->store, &row, &audit, err)) {
        log_error("host %.*s was ejected before the database was restored, and is a member again: "
                  "weft host eject %.*s: %s",
                  STR_ARG(one->name), STR_ARG(one->name), err->text);
        return -1;
    }
    log_warn("host ejected again, for the database is older than its ejection host=%.*s id=%.*s",
             STR_ARG(one->name), STR_ARG(one->host));
    return 0;
}

static bool is_known(const struct ejections *e, struct str id)
{
    return map_get(&e->items, id) || map_get(&e->news, id);
}

/* A failure that will not go away is only logged, so that it does not hold up the others. */
static int repeat_all(struct ejections *e, struct str body, struct arena *a, struct err *err)
{
    struct node *list;

    if (!load(e))
        return err_set(err, ERR_IO, "the writer cannot read the ejections");
    if (json_read(body, a, &list, err))
        return -1;
    for (const struct node *n = list->first; n; n = n->next) {
        const struct node *item = node_get(n, STR("item"));
        struct ejection one;

        if (!item || ejection_read(item, a, &one, err) || !has_valid_seal(e, &one) ||
            is_known(e, one.host) || eject_again(e, &one, node_text(n, "from"), a, err) == 0)
            continue;
        if (err->code == ERR_IO || err->code == ERR_FULL || err->code == ERR_UNKNOWN ||
            err->code == ERR_NOT_WRITER)
            return -1;
    }
    return 0;
}

static void on_returned(struct peer_request *r)
{
    struct arena a;
    struct err err;

    arena_init(&a);
    if (repeat_all(r->owner, r->body, &a, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
    arena_done(&a);
}

static void on_handed_over(void *arg, const struct peer_answer *answer)
{
    struct ejections *e = arg;
    const struct map_entry *entry;

    e->call = NULL;
    for (size_t i = 0; !answer->err && (entry = map_each(&e->returned, &i));) {
        if (((const struct returned *)entry->value)->is_sent)
            returned_free(map_del(&e->returned, entry->key));
    }
    if (e->returned.count > 0)
        timer_in(&e->timer, answer->err ? RETRY_MS : 0);
}

static void hand_over(struct ejections *e)
{
    const struct map_entry *entry;
    struct buf b;
    struct json_writer w = json_writer(&b);

    if (e->call || e->returned.count == 0)
        return;
    buf_init(&b, PEERS_BODY_BYTES);
    json_array(&w, NULL);
    for (size_t i = 0; (entry = map_each(&e->returned, &i));) {
        struct returned *r = entry->value;

        r->is_sent = b.n < MESSAGE_BYTES;
        if (!r->is_sent)
            continue;
        json_object(&w, NULL);
        json_str(&w, "from", r->from);
        json_raw(&w, "item", r->json);
        json_end(&w);
    }
    json_end(&w);
    e->call = peers_call_writer(
        e->server->peers,
        &(struct peer_question){.route = e->route.name, .body = buf_str(&b), .follows = true},
        on_handed_over, e);
    buf_done(&b);
}

static void keep_returned(struct ejections *e, const struct ejection *one, struct str from)
{
    struct returned *r = MEM_NEW(struct returned);
    struct buf json;

    buf_init(&json, LIMIT_API_BODY_BYTES);
    ejection_write(one, &json);
    *r = (struct returned){.from = str_copy(from), .json = str_copy(buf_str(&json))};
    map_put(&e->returned, one->host, r);
    buf_done(&json);
}

/* Has the store lost this record? An agent with a slow clock also returns revocations that were
 * deleted because they have ended. */
static bool is_missing(const struct ejections *e, const struct ejection *one)
{
    if (ledger_is_revocation(&(struct ledger_ejection){.host = one->host}) &&
        one->until_ms + EJECTION_KEEP_MS < loop_wall_ms(e->server->loop))
        return false;
    return !is_known(e, one->host) && !map_get(&e->returned, one->host);
}

static void on_message(void *arg, struct str from, const struct node *msg)
{
    struct ejections *e = arg;
    const struct node *items = node_get(msg, STR("items"));
    size_t unsealed = 0;
    struct arena a;

    if (!load(e))
        return;
    arena_init(&a);
    for (const struct node *n = items ? items->first : NULL; n; n = n->next) {
        struct ejection one;
        struct err err;

        if (ejection_read(n, &a, &one, &err) || !has_valid_seal(e, &one))
            unsealed++;
        else if (is_missing(e, &one))
            keep_returned(e, &one, from);
    }
    hand_over(e);
    if (unsealed && !e->has_warned)
        log_warn("an agent tells of ejections that this server did not make, they are not believed "
                 "host=%.*s count=%zu",
                 STR_ARG(from), unsealed);
    e->has_warned = e->has_warned || unsealed;
    arena_done(&a);
}

/* ---- following the store ---- */

static void forget(struct ejections *e, struct str id)
{
    item_free(map_del(&e->items, id));
    e->has_forgotten = true;
}

static void flush(const struct ejections *e, struct buf *records)
{
    if (records->n > 0)
        send_to_all(e, buf_str(records));
    buf_clear(records);
}

/* Send the rows that were written to all agents. False if one cannot be read now. */
static bool announce(struct ejections *e)
{
    const struct map_entry *entry;
    struct buf records;
    bool is_done = true;

    buf_init(&records, LIMIT_SYNC_FRAME_BYTES);
    for (size_t i = 0; is_done && (entry = map_each(&e->news, &i));) {
        const bool is_ejection = entry->value == &news_kinds[NEWS_EJECTED];

        if (entry->value == &news_kinds[NEWS_DELETED])
            forget(e, entry->key);
        else
            is_done = read_news(e, entry->key, &records);
        if (is_ejection || records.n > MESSAGE_BYTES)
            flush(e, &records);
        if (is_done && is_ejection)
            server_modules_tell(e->server,
                                &(struct server_event){SERVER_HOST_EJECTED, .host_id = entry->key});
        if (is_done)
            map_del(&e->news, entry->key);
    }
    flush(e, &records);
    buf_done(&records);
    return is_done;
}

static void run(struct task *t, unsigned notes)
{
    struct ejections *e = CONTAINER(t, struct ejections, task);
    bool is_done = load(e) && announce(e);
    struct err err;

    hand_over(e);
    if (notes & NOTE_SWEEP)
        sweep(e);
    if (is_done && e->job.is_running && (review_all(e, &err) || delete_ended(e, &err))) {
        log_error("revoked certificates stay refused, will try again: %s", err.text);
        is_done = false;
    }
    if (is_done) {
        problem_clear(&e->problem);
        return;
    }
    problem_raise(&e->problem, PROBLEM_EJECTIONS_NOT_SENT,
                  "the ejections of hosts cannot be read or updated, so agents may lack some: "
                  "check the disk of the server; journalctl -u weft-server has the reason");
    timer_in(&e->timer, RETRY_MS);
}

static void on_rows(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct ejections *e = arg;

    (void)seq;
    for (size_t i = 0; i < count; i++) {
        const struct ledger_ejection row = {
            .host = str_sub(events[i].key, sizeof(LEDGER_EJECTIONS) - 1, events[i].key.n)};

        map_put(&e->news, row.host,
                &news_kinds[events[i].deleted            ? NEWS_DELETED
                            : ledger_is_revocation(&row) ? NEWS_REVOKED
                                                         : NEWS_EJECTED]);
    }
    task_wake(&e->task, NOTE_NEWS);
}

static void on_registry(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct ejections *e = arg;

    (void)events;
    (void)count;
    (void)seq;
    if (e->job.is_running)
        task_wake(&e->task, NOTE_NEWS);
}

static void start_writing(void *arg)
{
    struct ejections *e = arg;

    e->is_reviewed = false;
    map_done(&e->ended);
    timer_in(&e->sweep_timer, RETRY_MS);
    (void)load(e); /* which makes the secret; the task reports a failure */
    task_wake(&e->task, NOTE_NEWS);
}

struct ejections *ejections_new(struct server_state *s, struct err *err)
{
    struct ejections *e = MEM_NEW(struct ejections);

    e->server = s;
    note_clock(e);
    map_init(&e->items);
    e->handler = (struct session_handler){
        .type = MESSAGE_EJECTIONS, .on_message = on_message, .on_hello = on_hello, .arg = e};
    sessions_add_handler(s, &e->handler);
    map_init(&e->news);
    map_init(&e->ended);
    map_init(&e->returned);
    e->route = (struct peer_route){
        .name = "ejections.returned", .run = on_returned, .owner = e, .needs_writer = true};
    peers_add_route(s->peers, &e->route);
    task_init(&e->task, s->loop, run);
    timer_init(&e->timer, &e->task, NOTE_NEWS);
    timer_init(&e->sweep_timer, &e->task, NOTE_SWEEP);
    timer_in(&e->sweep_timer, SWEEP_MS);
    e->row_watch = store_watch_open(s->store, STR(LEDGER_EJECTIONS), 0, on_rows, e, err);
    if (e->row_watch)
        e->registry_watch =
            store_watch_open(s->store, STR(REGISTRY_PREFIX), 0, on_registry, e, err);
    if (!e->registry_watch) {
        ejections_free(e);
        return NULL;
    }
    e->job = (struct job){.start = start_writing, .arg = e};
    jobs_add(&s->jobs, &e->job);
    task_wake(&e->task, NOTE_NEWS);
    return e;
}
