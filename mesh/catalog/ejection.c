#include "mesh/catalog/ejection.h"

#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"

#define ID_MAX   64u
#define NAME_MAX 253u

void ejection_write(const struct ejection *e, struct buf *json)
{
    struct json_writer w = json_writer(json);

    json_object(&w, NULL);
    json_str(&w, "host", e->host);
    json_str(&w, "name", e->name);
    json_str(&w, "pin", e->pin);
    json_int(&w, "at", e->at_ms);
    json_int(&w, "until", e->until_ms);
    json_strs(&w, "keys", e->keys, e->key_count);
    json_str_if(&w, "seal", e->seal);
    json_end(&w);
}

void ejection_add_sum(const uint8_t hash[HASH_BYTES], uint8_t sum[HASH_BYTES])
{
    for (size_t i = 0; i < HASH_BYTES; i++)
        sum[i] ^= hash[i];
}

uint64_t ejection_sketch_id(const uint8_t hash[HASH_BYTES])
{
    uint64_t id = 0;

    for (size_t i = 0; i < sizeof(id); i++)
        id = id << 8 | hash[i];
    return id;
}

static bool is_hash(struct str s)
{
    uint8_t hash[HASH_BYTES];

    return hex_decode(s, hash, sizeof(hash));
}

int ejection_read(const struct node *n, struct arena *a, struct ejection *out, struct err *err)
{
    const struct node *keys = node_get(n, STR("keys"));
    struct ejection e = {.host = node_text(n, "host"),
                         .name = node_text(n, "name"),
                         .pin = node_text(n, "pin"),
                         .seal = node_text(n, "seal")};

    if (e.host.n == 0 || e.host.n > ID_MAX || e.name.n > NAME_MAX || !is_hash(e.pin) ||
        !is_hash(e.seal) || !str_int(node_text(n, "at"), 0, INT64_MAX / 2, &e.at_ms) ||
        !str_int(node_text(n, "until"), 0, INT64_MAX / 2, &e.until_ms) || !keys ||
        keys->kind != NODE_LIST || keys->count > EJECTION_KEYS_MAX)
        return err_set(err, ERR_INVALID, "this is not an ejection");
    e.keys = ARENA_ARRAY(a, keys->count, struct str);
    for (const struct node *k = keys->first; k; k = k->next) {
        if (!is_hash(k->text))
            return err_set(err, ERR_INVALID, "a key of an ejection is not 64 hex digits");
        e.keys[e.key_count++] = k->text;
    }
    *out = e;
    return 0;
}
