/* Sets of resources: an agent's part of the catalog, in the form in which it is sent and stored. */
#include "mesh/catalog/parts.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/service_table.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

void resources_init(struct resources *r)
{
    *r = (struct resources){0};
    map_init(&r->by_key);
    map_init(&r->deleted);
}

struct resource *resource_new(struct str key, struct str json)
{
    struct resource *r = mem_alloc(sizeof(*r) + json.n + 1 + key.n);

    *r = (struct resource){.refs = 1, .n = json.n, .key_n = key.n};
    if (json.n)
        memcpy(r->json, json.p, json.n);
    r->json[json.n] = 0;
    if (key.n)
        memcpy(r->json + json.n + 1, key.p, key.n);
    hash_sha256_list((const struct str[]){key, STR("\n"), json, STR("\n")}, 4, r->hash);
    return r;
}

struct resource *resource_ref(struct resource *r)
{
    r->refs++;
    return r;
}

void resource_unref(struct resource *r)
{
    if (!r || --r->refs > 0)
        return;
    if (r->read)
        arena_done(&r->read->arena);
    mem_free(r->read);
    mem_free(r);
}

struct str resource_key(const struct resource *r)
{
    return (struct str){r->json + r->n + 1, r->key_n};
}

bool resource_same(const struct resource *a, const struct resource *b)
{
    return a == b || (a && b && memcmp(a->hash, b->hash, HASH_BYTES) == 0);
}

void resource_digest(const struct resource *r, uint8_t digest[HASH_BYTES])
{
    hash_sha256_2((struct str){(const char *)digest, HASH_BYTES},
                  (struct str){(const char *)r->hash, HASH_BYTES}, digest);
}

bool resource_is(const struct resource *r, struct str json)
{
    return r->n == json.n && memcmp(r->json, json.p, json.n) == 0;
}

void resources_done(struct resources *r)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&r->by_key, &i));)
        resource_unref(e->value);
    map_done(&r->by_key);
    service_table_unref(r->known);
    map_done(&r->deleted);
    resources_init(r);
}

void resources_add(struct resources *r, struct str key, struct resource *one)
{
    resource_unref(map_put(&r->by_key, key, resource_ref(one)));
}

void resources_put(struct resources *r, struct str key, struct str json)
{
    resource_unref(map_put(&r->by_key, key, resource_new(key, json)));
}

void resources_del(struct resources *r, struct str key)
{
    resource_unref(map_del(&r->by_key, key));
    if (r->known)
        map_put(&r->deleted, key, r);
}

void resources_copy(struct resources *to, const struct resources *from)
{
    const struct map_entry *e;

    map_reserve(&to->by_key, from->by_key.count);
    for (size_t i = 0; (e = map_each(&from->by_key, &i));)
        resources_add(to, e->key, e->value);
    to->known = service_table_ref(from->known);
}

static int by_key(const void *a, const void *b)
{
    const struct map_entry *const *x = a, *const *y = b;

    return str_cmp((*x)->key, (*y)->key);
}

struct resource **resources_sorted(const struct resources *r)
{
    const size_t count = r->by_key.count;
    const struct map_entry **entries = mem_array(count, sizeof(const struct map_entry *));
    struct resource **list = mem_array(count, sizeof(struct resource *));

    for (size_t i = 0, at = 0; i < count; i++)
        entries[i] = map_each(&r->by_key, &at);
    qsort(entries, count, sizeof(const struct map_entry *), by_key);
    for (size_t i = 0; i < count; i++)
        list[i] = entries[i]->value;
    mem_free(entries);
    return list;
}

static void put_resource(void *to, struct str key, struct str json)
{
    resources_put(to, key, json);
}

void resources_digest(const struct resources *r, struct buf *hex)
{
    uint8_t hash[HASH_BYTES] = {0};
    struct resource **list;
    struct resources all;

    resources_init(&all);
    resources_copy(&all, r);
    service_table_each_resource(r->known, put_resource, &all);
    list = resources_sorted(&all);
    for (size_t i = 0; i < all.by_key.count; i++)
        resource_digest(list[i], hash);
    hex_encode(hex, hash, sizeof(hash));
    mem_free(list);
    resources_done(&all);
}

static void write_item(void *arg, struct str key, struct str json)
{
    struct json_writer *w = arg;

    json_newline(w);
    json_key(w, key);
    json_raw(w, NULL, json);
}

void resources_write(const struct resources *r, struct str epoch, uint64_t revision,
                     struct buf *out)
{
    struct resource **list = resources_sorted(r);
    struct json_writer w = json_writer(out);
    size_t bytes = 0;

    for (size_t i = 0; i < r->by_key.count; i++)
        bytes += list[i]->key_n + list[i]->n + sizeof("\"\": ,");
    buf_reserve(out, bytes + bytes / 8); /* the rest is mostly much smaller */
    json_object(&w, NULL);
    json_str(&w, "epoch", epoch);
    json_uint(&w, "revision", revision);
    json_object(&w, "items");
    for (size_t i = 0; i < r->by_key.count; i++)
        write_item(&w, resource_key(list[i]), (struct str){list[i]->json, list[i]->n});
    service_table_each_resource(r->known, write_item, &w);
    json_end(&w);
    json_end(&w);
    buf_addc(out, '\n');
    mem_free(list);
}

int resources_read(struct str json, struct resources *out, struct str *epoch, uint64_t *revision,
                   struct arena *a, struct err *err)
{
    struct node *root;
    const struct node *items;
    struct buf text;

    if (json_read(json, a, &root, err))
        return -1;
    items = node_get(root, STR("items"));
    if (!items || items->kind != NODE_MAP ||
        !str_uint(node_text(root, "revision"), 0, UINT64_MAX, revision))
        return err_set(err, ERR_INVALID, "not a set of resources (items and revision are missing)");
    *epoch = arena_str(a, node_text(root, "epoch"));
    buf_init(&text, LIMIT_SYNC_FRAME_BYTES);
    for (const struct node *n = items->first; n; n = n->next) {
        buf_clear(&text);
        json_write(n, 0, &text);
        resources_put(out, n->key, buf_str(&text));
    }
    buf_done(&text);
    return 0;
}
