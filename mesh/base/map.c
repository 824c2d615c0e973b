#include "mesh/base/map.h"

#include <string.h>

#include "mesh/base/arena.h"
#include "mesh/base/mem.h"

/* Entries stand in insertion order; slots hold index + 1 into them, found by linear probing.
 * A deleted entry keeps its slot (its value is NULL), and both go when the map next grows. */

#define FIRST_CAP 8
#define LARGE_CAP 32          /* from which the keys share an arena */
#define IN_ARENA  (1ull << 63) /* a flag in the hash of an entry */

static uint64_t hash_of(struct str key)
{
    return str_hash(key) & ~IN_ARENA;
}

void map_init(struct map *m)
{
    *m = (struct map){0};
}

static void free_key(struct map_entry *e)
{
    union {
        const char *given;
        char *owned;
    } key = {.given = e->key.p};

    if (!(e->hash & IN_ARENA))
        mem_free(key.owned);
    e->key = STR_NONE;
}

void map_done(struct map *m)
{
    for (size_t i = 0; i < m->used; i++)
        free_key(&m->entries[i]);
    if (m->keys)
        arena_done(m->keys);
    mem_free(m->keys);
    mem_free(m->entries);
    mem_free(m->slots);
    *m = (struct map){0};
}

static void put_slot(struct map *m, uint64_t hash, size_t index)
{
    size_t mask = m->slot_count - 1;
    size_t i = (size_t)hash & mask;

    while (m->slots[i])
        i = (i + 1) & mask;
    m->slots[i] = (uint32_t)(index + 1);
}

/* Squeeze deleted entries out, and grow if the live ones and `more` need it. */
static void rebuild(struct map *m, size_t more)
{
    size_t kept = 0;

    for (size_t i = 0; i < m->used; i++) {
        if (m->entries[i].value)
            m->entries[kept++] = m->entries[i];
        else
            free_key(&m->entries[i]);
    }
    m->used = kept;
    if (m->cap == 0)
        m->cap = FIRST_CAP;
    else if (kept >= m->cap / 2)
        m->cap *= 2;
    while (m->cap < kept + more)
        m->cap *= 2;
    m->entries = mem_realloc(m->entries, m->cap * sizeof(*m->entries));
    m->slot_count = m->cap * 2;
    mem_free(m->slots);
    m->slots = mem_array(m->slot_count, sizeof(*m->slots));
    for (size_t i = 0; i < kept; i++)
        put_slot(m, m->entries[i].hash, i);
}

void map_reserve(struct map *m, size_t count)
{
    if (m->used + count > m->cap)
        rebuild(m, count);
}

/* An arena cannot free one key, so a map in which keys come and go allocates each by itself. */
static struct map_entry new_entry(struct map *m, struct str key, uint64_t hash, void *value)
{
    if (m->has_deleted || m->cap < LARGE_CAP)
        return (struct map_entry){{str_dup(key), key.n}, hash, value};
    if (!m->keys)
        m->keys = MEM_NEW(struct arena);
    return (struct map_entry){arena_str(m->keys, key), hash | IN_ARENA, value};
}

static struct map_entry *lookup(const struct map *m, struct str key, uint64_t hash)
{
    size_t mask = m->slot_count - 1;

    if (m->count == 0)
        return NULL;
    for (size_t i = (size_t)hash & mask; m->slots[i]; i = (i + 1) & mask) {
        struct map_entry *e = &m->entries[m->slots[i] - 1];

        if (e->value && (e->hash & ~IN_ARENA) == hash && str_eq(e->key, key))
            return e;
    }
    return NULL;
}

void *map_get(const struct map *m, struct str key)
{
    struct map_entry *e = lookup(m, key, hash_of(key));

    return e ? e->value : NULL;
}

void *map_put(struct map *m, struct str key, void *value)
{
    uint64_t hash = hash_of(key);
    struct map_entry *e = lookup(m, key, hash);
    void *old;

    assert(value);
    if (e) {
        old = e->value;
        e->value = value;
        return old;
    }
    map_reserve(m, 1);
    m->entries[m->used] = new_entry(m, key, hash, value);
    put_slot(m, hash, m->used);
    m->used++;
    m->count++;
    return NULL;
}

void *map_del(struct map *m, struct str key)
{
    struct map_entry *e = lookup(m, key, hash_of(key));
    void *old;

    if (!e)
        return NULL;
    old = e->value;
    e->value = NULL; /* the key stays until rebuild: the caller may be holding it */
    m->count--;
    m->has_deleted = true;
    return old;
}

struct map_entry *map_each(const struct map *m, size_t *i)
{
    while (*i < m->used) {
        struct map_entry *e = &m->entries[(*i)++];

        if (e->value)
            return e;
    }
    return NULL;
}
