#include "cmd/agent/certs/revoked_hosts.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cmd/agent/state/state.h"
#include "cmd/agent/state/state_file.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/ejection.h"
#include "mesh/catalog/message.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/proxy.h"

/* After the last certificate expires, as on the server. */
#define KEEP_MS (90ll * 24 * 3600 * 1000)
/* Limit (Hosts): Ejected hosts and revoked identities that an agent refuses. An ejection counts
 * until KEEP_MS after the host's last certificate expires, and a revocation until one day after.
 * If exceeded: The newest is enforced. It displaces the revocation whose certificates expire first,
 * or an ejection if there is no revocation. `weft status` reports it. */
#define ITEMS_MAX LIMIT_HOSTS

struct item {
    int64_t at_ms, until_ms;
    bool is_listed;  /* by the server, in this session */
    bool is_new;     /* or changed, and not yet enforced */
    struct str json; /* owned; as the server wrote it */
    size_t key_count;
    uint8_t keys[][HASH_BYTES];
};

struct revoked_hosts {
    struct agent_state *agent;
    struct map items;            /* host id -> struct item * */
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
            "validity of its certificates by weft ca rotate --root",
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
            e->incomplete_until_ms = MAX(e->incomplete_until_ms, list[i].item->until_ms + KEEP_MS);
        delete_item(e, list[i].id, changed);
    }
    mem_free(list);
    log_warn("there are too many revocations and ejections, so those that end first are not "
             "enforced here count=%zu",
             count);
    problem_raise_for(MAX(e->incomplete_until_ms - now_ms, PROBLEM_HOLD_MS),
                      PROBLEM_EJECTION_IGNORED,
                      "there are more than %u revocations and ejections, so those whose "
                      "certificates expire first are not enforced here: end the validity of "
                      "these certificates by weft ca rotate --root",
                      ITEMS_MAX);
}

/* Return to the limit. Sets *changed if an item goes that was enforced. */
static void trim(struct revoked_hosts *e, bool *changed)
{
    struct map_entry *entry;

    for (size_t i = 0; e->items.count > ITEMS_MAX && (entry = map_each(&e->items, &i));) {
        const struct item *one = entry->value;

        if (one->until_ms + KEEP_MS < loop_wall_ms(e->agent->loop))
            delete_item(e, entry->key, changed);
    }
    if (e->items.count > ITEMS_MAX)
        displace(e, e->items.count - ITEMS_MAX, changed);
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
    .max_bytes = LIMIT_APPLY_BYTES,
    .if_unusable = "hosts that were ejected are not refused until the server lists them",
    .if_unsaved = "ejected hosts are refused, but after a restart only when the server has listed "
                  "them again",
    .is_critical = true,
};

static void load(struct revoked_hosts *e)
{
    struct state_json saved;
    const struct node *root = state_file_load(e->agent->files, &file, &saved);
    const struct node *items = root ? node_get(root, STR("items")) : NULL;

    for (const struct node *n = items ? items->first : NULL; n; n = n->next)
        (void)store_item(e, n, &saved.arena);
    state_json_done(&saved);
}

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

static void save(const struct revoked_hosts *e)
{
    struct json_writer w;
    struct buf text;

    buf_init(&text, file.max_bytes);
    w = json_writer(&text);
    json_object(&w, NULL);
    write_items(e, false, file.max_bytes, &w);
    json_end(&w);
    if (state_file_save(e->agent->files, &file, &text, NULL) == 0)
        agent_notify(e->agent, AGENT_STATE_SAVED);
    buf_done(&text);
}

/* ---- messages ---- */

/* The server has listed all its ejections. Delete the unlisted ones that have expired, and return
 * true if others remain, which the server has lost. */
static bool prune_unlisted(struct revoked_hosts *e, bool *changed)
{
    struct map_entry *entry;
    bool any = false;

    for (size_t i = 0; (entry = map_each(&e->items, &i));) {
        struct item *one = entry->value;

        if (one->is_listed)
            continue;
        if (one->until_ms + KEEP_MS < loop_wall_ms(e->agent->loop)) {
            (void)map_del(&e->items, entry->key);
            item_free(one);
            *changed = true;
        } else {
            any = true;
        }
    }
    return any;
}

void revoked_hosts_begin(struct revoked_hosts *e)
{
    struct map_entry *entry;

    for (size_t i = 0; (entry = map_each(&e->items, &i));)
        ((struct item *)entry->value)->is_listed = false;
}

void revoked_hosts_sum(const struct revoked_hosts *e, struct buf *hex)
{
    const struct map_entry *entry;
    uint8_t sum[HASH_BYTES] = {0};

    for (size_t i = 0; (entry = map_each(&e->items, &i));)
        ejection_add_sum(((const struct item *)entry->value)->json, sum);
    hex_encode(hex, sum, sizeof(sum));
}

bool revoked_hosts_handle(struct revoked_hosts *e, const struct node *msg, struct buf *answer)
{
    const struct node *items = node_get(msg, STR("items"));
    bool changed = false, has_answer = false;
    struct arena a;

    arena_init(&a);
    for (const struct node *n = items ? items->first : NULL; n; n = n->next)
        changed |= store_item(e, n, &a);
    arena_done(&a);
    trim(e, &changed);
    for (const struct node *n = items ? items->first : NULL; n; n = n->next) {
        const struct item *one = map_get(&e->items, node_text(n, "host"));

        if (!one || !one->is_new)
            continue;
        changed = true;
        if (is_revocation(node_text(n, "host")))
            log_info("revoked certificates changed revoked=%.*s keys=%zu",
                     STR_ARG(node_text(n, "name")), one->key_count);
        else
            log_info("a host was ejected from the mesh, its keys are refused host=%.*s",
                     STR_ARG(node_text(n, "name")));
    }
    if (node_is_true(msg, "complete")) {
        has_answer = prune_unlisted(e, &changed);
        if (has_answer) {
            struct json_writer w = message_begin(answer, MESSAGE_EJECTIONS);

            write_items(e, true, LIMIT_SYNC_FRAME_BYTES / 2, &w);
            json_end(&w);
        }
    }
    if (changed) {
        apply(e);
        save(e);
    }
    return has_answer;
}

/* ---- interface ---- */

struct revoked_hosts *revoked_hosts_new(struct agent_state *a)
{
    struct revoked_hosts *e = MEM_NEW(struct revoked_hosts);

    e->agent = a;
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
    revoked_hosts_free(revoked_hosts_new(a));
}
