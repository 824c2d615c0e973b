#include "cmd/agent/certs/revoked_hosts.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/ejection.h"
#include "mesh/catalog/message.h"
#include "mesh/catalog/sketch.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/proxy.h"

#define FILE_END         STR("]}")
#define FILE_SLACK_BYTES (16u << 10) /* of obsolete records, besides the size of the others */
#define LOGGED_MAX       16u         /* revocations of one message that are logged one by one */

struct item {
    int64_t at_ms, until_ms;
    bool is_in_hello;         /* of this session */
    bool is_listed;           /* by the server, in this session */
    bool is_new;              /* or changed, and not yet enforced */
    struct str json;          /* owned; as the server wrote it */
    uint8_t hash[HASH_BYTES]; /* of `json` */
    size_t key_count;
    uint8_t keys[][HASH_BYTES];
};

struct revoked_hosts {
    struct agent_state *agent;
    struct map items; /* host id -> struct item * */
    size_t items_max;
    size_t file_bytes;           /* 0: the next save writes the whole file */
    int64_t incomplete_until_ms; /* when the last revocation that was displaced ends */
};

/* Items of a lower rank are displaced first. */
enum rank { RANK_NO_KEYS, RANK_REVOCATION, RANK_EJECTION, RANK_NEWEST };

struct ranked {
    enum rank rank;
    struct str id;
    const struct item *item;
};

static void item_free(struct item *i)
{
    if (!i)
        return;
    str_free(i->json);
    mem_free(i);
}

static bool is_revocation(struct str id)
{
    return str_has(id, '.');
}

static bool has_ended(const struct item *one, int64_t now_ms)
{
    return one->until_ms + EJECTION_KEEP_MS < now_ms;
}

/* Store an ejection, also beyond the limit. Returns true if it replaces a different record. */
static bool store_item(struct revoked_hosts *e, const struct node *n, struct arena *a)
{
    struct item *i, *old;
    struct ejection one;
    struct buf json;
    struct err err;
    bool differs;

    if (ejection_read(n, a, &one, &err)) {
        log_warn("an ejected host is not refused here: %s", err.text);
        problem_raise_for(
            PROBLEM_HOLD_MS, PROBLEM_EJECTION_IGNORED,
            "an ejected host is not refused here (%s): upgrade this agent, or end the "
            "validity of its certificates by weft ca rotate --root on the server",
            err.text);
        return false;
    }
    i = mem_zalloc(sizeof(*i) + one.key_count * HASH_BYTES);
    i->at_ms = one.at_ms;
    i->until_ms = one.until_ms;
    i->is_listed = true;
    for (size_t k = 0; k < one.key_count; k++)
        i->key_count += hex_decode(one.keys[k], i->keys[i->key_count], HASH_BYTES);
    buf_init(&json, LIMIT_API_BODY_BYTES);
    ejection_write(&one, &json);
    i->json = str_copy(buf_str(&json));
    hash_sha256(i->json, i->hash);
    buf_done(&json);
    old = map_put(&e->items, one.host, i);
    differs = old && !str_eq(old->json, i->json);
    i->is_new = !old || old->is_new || differs;
    item_free(old);
    return differs;
}

/* ---- the limit ---- */

static enum rank rank_of(struct str id, const struct item *one, int64_t newest_ms)
{
    if (is_revocation(id) && one->key_count == 0)
        return RANK_NO_KEYS;
    if (one->at_ms == newest_ms)
        return RANK_NEWEST;
    return is_revocation(id) ? RANK_REVOCATION : RANK_EJECTION;
}

static int by_rank_and_end(const void *a, const void *b)
{
    const struct ranked *x = a, *y = b;

    if (x->rank != y->rank)
        return x->rank < y->rank ? -1 : 1;
    if (x->item->until_ms != y->item->until_ms)
        return x->item->until_ms < y->item->until_ms ? -1 : 1;
    return str_cmp(x->id, y->id);
}

/* All items, in the order in which they are displaced. It does not depend on the order of their
 * arrival, because the server sends the whole list to an agent that holds only a part of it. The
 * caller frees the result. */
static struct ranked *rank_items(const struct revoked_hosts *e)
{
    struct ranked *list = mem_array(e->items.count, sizeof(*list));
    const struct map_entry *entry;
    int64_t newest_ms = 0;
    size_t n = 0;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (one->key_count > 0)
            newest_ms = MAX(newest_ms, one->at_ms);
    }
    for (size_t i = 0; (entry = map_each(&e->items, &i));)
        list[n++] =
            (struct ranked){rank_of(entry->key, entry->value, newest_ms), entry->key, entry->value};
    qsort(list, n, sizeof(*list), by_rank_and_end);
    return list;
}

static void delete_item(struct revoked_hosts *e, struct str id, bool *changed)
{
    struct item *one = map_del(&e->items, id);

    *changed |= !one->is_new;
    item_free(one);
}

static void displace(struct revoked_hosts *e, size_t count, bool *changed)
{
    const int64_t now_ms = loop_wall_ms(e->agent->loop);
    struct ranked *list = rank_items(e);

    for (size_t i = 0; i < count; i++) {
        if (list[i].rank == RANK_REVOCATION)
            e->incomplete_until_ms =
                MAX(e->incomplete_until_ms, list[i].item->until_ms + EJECTION_KEEP_MS);
        delete_item(e, list[i].id, changed);
    }
    mem_free(list);
    e->file_bytes = 0;
    log_warn("there are too many revocations and ejections, so those that end first are not "
             "enforced here count=%zu",
             count);
    problem_raise_for(MAX(e->incomplete_until_ms - now_ms, PROBLEM_HOLD_MS),
                      PROBLEM_EJECTION_IGNORED,
                      "there are more than %zu revocations and ejections, so those whose "
                      "certificates expire first are not enforced here: end the validity of "
                      "these certificates by weft ca rotate --root on the server",
                      e->items_max);
}

static void delete_ended(struct revoked_hosts *e, int64_t now_ms, bool *changed)
{
    struct map_entry *entry;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        if (has_ended(entry->value, now_ms))
            delete_item(e, entry->key, changed);
    }
}

/* Return to the limit. Sets *changed if an item goes that was enforced. */
static void trim(struct revoked_hosts *e, bool *changed)
{
    if (e->items.count > e->items_max)
        delete_ended(e, loop_wall_ms(e->agent->loop), changed);
    if (e->items.count > e->items_max)
        displace(e, e->items.count - e->items_max, changed);
}

/* ---- enforcement ---- */

static void apply(struct revoked_hosts *e)
{
    const struct map_entry *entry;
    uint8_t(*all)[HASH_BYTES];
    size_t n = 0;

    for (size_t i = 0; (entry = map_each(&e->items, &i));)
        n += ((const struct item *)entry->value)->key_count;
    all = mem_array(n + 1, HASH_BYTES);
    n = 0;
    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        struct item *one = entry->value;

        one->is_new = false;
        memcpy(all + n, one->keys, one->key_count * HASH_BYTES);
        n += one->key_count;
    }
    proxy_revoke(e->agent->proxy, (const uint8_t(*)[HASH_BYTES])all, n);
    mem_free(all);
}

/* ---- on disk ---- */

static const struct state_file file = {
    .name = "ejected.json",
    .max_bytes = (size_t)8 * LIMIT_APPLY_BYTES,
    .if_unusable = "the list of ejected hosts is incomplete until a server answers",
    .if_unsaved = "ejected hosts are refused, but after a restart only when the server has listed "
                  "them again",
    .is_critical = true,
    .guards = true,
};

static void write_items(const struct revoked_hosts *e, bool is_unlisted_only, size_t bytes_max,
                        struct json_writer *w)
{
    const struct map_entry *entry;

    json_array(w, "items");
    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if ((is_unlisted_only && one->is_listed) || w->out->n + one->json.n + 8 > bytes_max)
            continue;
        json_newline(w);
        json_raw(w, NULL, one->json);
    }
    json_end(w);
}

static bool save_whole(struct revoked_hosts *e)
{
    struct json_writer w;
    struct buf text;
    bool is_saved;

    buf_init(&text, file.max_bytes);
    w = json_writer(&text);
    json_object(&w, NULL);
    write_items(e, false, file.max_bytes, &w);
    json_end(&w);
    is_saved = state_file_save(e->agent->files, &file, &text, NULL) == 0;
    e->file_bytes = is_saved && e->items.count > 0 ? text.n : 0;
    buf_done(&text);
    return is_saved;
}

/* Append the new items to `lines`, as they follow another in the file. Returns the size of all. */
static size_t collect_new(const struct revoked_hosts *e, struct buf *lines)
{
    const struct map_entry *entry;
    size_t bytes = 0;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        bytes += one->json.n;
        if (one->is_new)
            buf_printf(lines, ",\n%.*s", STR_ARG(one->json));
    }
    return bytes;
}

/* Add `lines` to the file, or write it anew if most of it is obsolete. */
static void save(struct revoked_hosts *e, struct buf *lines, size_t needed_bytes)
{
    const size_t size = e->file_bytes + lines->n;
    bool is_saved = false;

    if (e->file_bytes > 0 && size <= 2 * needed_bytes + FILE_SLACK_BYTES) {
        if (lines->n == 0)
            return;
        buf_add(lines, FILE_END);
        is_saved =
            state_file_extend(e->agent->files, &file, e->file_bytes, FILE_END, buf_str(lines));
        e->file_bytes = size;
    }
    if (!is_saved)
        (void)save_whole(e); /* a failure is reported, and the text is kept in memory */
    agent_notify(e->agent, AGENT_STATE_SAVED);
}

/* Take the intact lines of a damaged file. */
static void salvage(struct revoked_hosts *e, struct str text, struct arena *a)
{
    for (struct str line; str_next(&text, '\n', &line);) {
        struct ejection one;
        struct err ignored; /* the server lists the record again */
        struct node *n;
        size_t end;

        if (str_find(line, STR("\"}"), &end) &&
            json_read(str_sub(line, 0, end + 2), a, &n, &ignored) == 0 &&
            ejection_read(n, a, &one, &ignored) == 0)
            (void)store_item(e, n, a);
    }
}

static bool has_file(struct state_dir *files)
{
    char path[PATH_MAX];

    return !unsaved_is_absent(state_dir_unsaved(files), state_file_path(files, file.name, path));
}

/* A damaged file may have lost a record. The folder becomes outdated before the file is mended. */
static void load(struct revoked_hosts *e)
{
    struct state_json saved;
    const struct node *root = state_file_load(e->agent->files, &file, &saved);
    const bool is_damaged = !root && has_file(e->agent->files);
    const struct node *items = root ? node_get(root, STR("items")) : NULL;

    for (const struct node *n = items ? items->first : NULL; n; n = n->next)
        (void)store_item(e, n, &saved.arena);
    if (is_damaged) {
        state_dir_set_outdated(e->agent->files);
        salvage(e, buf_str(&saved.text), &saved.arena);
        (void)save_whole(e); /* a failure is reported */
    } else if (e->items.count > 0) {
        e->file_bytes = saved.text.n;
    }
    state_json_done(&saved);
}

/* ---- messages ---- */

/* The server has sent only a difference. It has all records of the hello but those in `drop`. */
static void list_undropped(struct revoked_hosts *e, struct str drop)
{
    struct sketch_difference dropped;
    struct map_entry *entry;

    if (!sketch_difference_read(drop, &dropped))
        return;
    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        struct item *one = entry->value;

        if (one->is_in_hello && !sketch_difference_take(&dropped, ejection_sketch_id(one->hash)))
            one->is_listed = true;
    }
}

/* The server has listed all its ejections. Delete the unlisted ones that have expired, and return
 * true if others remain, which the server has lost. */
static bool prune_unlisted(struct revoked_hosts *e, bool *changed)
{
    struct map_entry *entry;
    bool any = false;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (one->is_listed)
            continue;
        if (has_ended(one, loop_wall_ms(e->agent->loop)))
            delete_item(e, entry->key, changed);
        else
            any = true;
    }
    return any;
}

/* Records that have ended are left out, as they are by the server. */
void revoked_hosts_write_hello(struct revoked_hosts *e, struct json_writer *w)
{
    const struct map_entry *entry;
    uint8_t sum[HASH_BYTES] = {0};
    struct sketch sketch;

    sketch_init(&sketch, e->items.count);
    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        struct item *one = entry->value;

        one->is_listed = false;
        one->is_in_hello = !has_ended(one, loop_wall_ms(e->agent->loop));
        if (!one->is_in_hello)
            continue;
        ejection_add_sum(one->hash, sum);
        sketch_add(&sketch, ejection_sketch_id(one->hash));
    }
    json_hex(w, "ejections", sum, sizeof(sum));
    if (e->items.count >= SKETCH_SET_MIN)
        sketch_write(&sketch, w, "ejectionSketch");
}

/* Log the items of a message that are new here, and return how many there are. */
static size_t log_new(const struct revoked_hosts *e, const struct node *items)
{
    size_t count = 0, revocations = 0;

    for (const struct node *n = items ? items->first : NULL; n; n = n->next) {
        const struct item *one = map_get(&e->items, node_text(n, "host"));

        if (!one || !one->is_new)
            continue;
        count++;
        if (!is_revocation(node_text(n, "host")))
            log_info("a host was ejected from the mesh, its keys are refused host=%.*s",
                     STR_ARG(node_text(n, "name")));
        else if (++revocations <= LOGGED_MAX)
            log_info("revoked certificates changed revoked=%.*s keys=%zu",
                     STR_ARG(node_text(n, "name")), one->key_count);
    }
    if (revocations > LOGGED_MAX)
        log_info("further revoked certificates changed count=%zu", revocations - LOGGED_MAX);
    return count;
}

static void enforce_and_save(struct revoked_hosts *e)
{
    struct buf lines;
    size_t needed_bytes;

    buf_init(&lines, SIZE_MAX);
    needed_bytes = collect_new(e, &lines);
    apply(e);
    save(e, &lines, needed_bytes);
    buf_done(&lines);
}

bool revoked_hosts_handle(struct revoked_hosts *e, const struct node *msg, struct buf *answer)
{
    const struct node *items = node_get(msg, STR("items"));
    bool changed = false, has_answer = false;
    int64_t server_ms;
    struct arena a;

    arena_init(&a);
    for (const struct node *n = items ? items->first : NULL; n; n = n->next)
        changed |= store_item(e, n, &a);
    arena_done(&a);
    if (str_int(node_text(msg, "now"), 0, INT64_MAX, &server_ms))
        delete_ended(e, MIN(server_ms, loop_wall_ms(e->agent->loop)), &changed);
    trim(e, &changed);
    changed |= log_new(e, items) > 0;
    if (node_get(msg, STR("drop")))
        list_undropped(e, node_text(msg, "drop"));
    if (node_is_true(msg, "complete"))
        has_answer = prune_unlisted(e, &changed);
    if (has_answer) {
        struct json_writer w = message_begin(answer, MESSAGE_EJECTIONS);

        write_items(e, true, LIMIT_SYNC_FRAME_BYTES / 2, &w);
        json_end(&w);
    }
    if (changed)
        enforce_and_save(e);
    return has_answer;
}

/* ---- interface ---- */

struct revoked_hosts *revoked_hosts_new(struct agent_state *a, size_t items_max)
{
    struct revoked_hosts *e = MEM_NEW(struct revoked_hosts);

    e->agent = a;
    e->items_max = items_max;
    map_init(&e->items);
    load(e);
    if (e->items.count)
        apply(e);
    return e;
}

void revoked_hosts_free(struct revoked_hosts *e)
{
    struct map_entry *entry;

    if (!e)
        return;
    for (size_t i = 0; (entry = map_each(&e->items, &i));)
        item_free(entry->value);
    map_done(&e->items);
    mem_free(e);
}

void revoked_hosts_restore(struct agent_state *a)
{
    revoked_hosts_free(revoked_hosts_new(a, REVOKED_HOSTS_MAX));
}
