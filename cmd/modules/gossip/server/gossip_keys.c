#include "cmd/modules/gossip/server/gossip_keys.h"

#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "store/records/ledger.h"
#include "store/records/row.h"

#define PREFIX    GOSSIP_KEYS_PREFIX
#define ROW_BYTES 4096u

static void wipe(struct buf *b)
{
    if (b->p)
        explicit_bzero(b->p, b->cap);
    buf_done(b);
}

static bool read_keys(struct str text, struct arena *a, struct gossip_keys *out)
{
    const struct node *keys;
    struct node *row;
    int64_t step = 0;
    struct buf key;
    struct err err;

    if (json_read(text, a, &row, &err) ||
        !str_int(node_text(row, "step"), GOSSIP_STEP_DONE, GOSSIP_STEP_USED, &step) ||
        !str_int(node_text(row, "rotated"), 0, INT64_MAX, &out->rotated_ms))
        return false;
    out->made_ms = row_number(row, "made");
    keys = node_get(row, STR("keys"));
    buf_init(&key, GOSSIP_KEY_BYTES);
    for (const struct node *k = keys ? keys->first : NULL; k && out->key_count < COUNT(out->keys);
         k = k->next) {
        buf_clear(&key);
        if (base64_decode(k->text, &key) && key.n == GOSSIP_KEY_BYTES)
            memcpy(out->keys[out->key_count++], key.p, GOSSIP_KEY_BYTES);
    }
    wipe(&key);
    out->step = (enum gossip_step)step;
    return out->key_count == (step == GOSSIP_STEP_DONE ? 1 : 2);
}

int gossip_keys_read(struct str key, struct str value, struct arena *a, struct gossip_keys_row *out,
                     struct err *err)
{
    *out = (struct gossip_keys_row){.zone = str_sub(key, sizeof(PREFIX) - 1, key.n)};
    if (!read_keys(value, a, &out->keys))
        return err_set(err, ERR_IO, "%.*s cannot be read: restore a backup", STR_ARG(key));
    return 0;
}

int gossip_keys_list(struct store *s, struct arena *a, struct gossip_keys_row **rows, size_t *count,
                     struct err *err)
{
    const struct store_range range = {.prefix = STR(PREFIX)};
    struct store_kv *list;

    if (store_list(s, &range, a, &list, count, NULL, err))
        return -1;
    *rows = ARENA_ARRAY(a, *count + 1, struct gossip_keys_row);
    for (size_t i = 0; i < *count; i++) {
        if (gossip_keys_read(list[i].key, list[i].value, a, &(*rows)[i], err))
            return -1;
        (*rows)[i].seq = list[i].mod_seq;
    }
    return 0;
}

static void put_keys(struct store_txn *t, struct str key, const struct gossip_keys *keys)
{
    struct json_writer w;
    struct buf row, text;

    buf_init(&row, ROW_BYTES);
    buf_init(&text, ROW_BYTES);
    w = json_writer(&row);
    json_object(&w, NULL);
    json_array(&w, "keys");
    for (size_t i = 0; i < keys->key_count; i++) {
        buf_clear(&text);
        base64_encode(&text, (struct str){(const char *)keys->keys[i], GOSSIP_KEY_BYTES});
        json_str(&w, NULL, buf_str(&text));
    }
    json_end(&w);
    json_int(&w, "step", keys->step);
    json_int(&w, "rotated", keys->rotated_ms);
    json_int(&w, "made", keys->made_ms);
    json_end(&w);
    store_txn_put(t, key, buf_str(&row));
    wipe(&text);
    wipe(&row);
}

int gossip_keys_write(struct store *s, struct str zone, const struct gossip_keys *keys,
                      const struct ledger_audit *audit, struct err *err)
{
    struct store_txn *t = mem_alloc(sizeof(*t));
    struct str key;
    int rc;

    store_txn_init(t);
    key = arena_printf(&t->arena, PREFIX "%.*s", STR_ARG(zone));
    if (keys)
        put_keys(t, key, keys);
    else
        store_txn_delete(t, key);
    rc = audit ? ledger_audit_add(s, t, audit, err) : 0;
    if (rc == 0)
        rc = row_commit(s, t, "somebody else changed something at the same moment; try again", err);
    store_txn_done(t);
    mem_free(t);
    return rc;
}
