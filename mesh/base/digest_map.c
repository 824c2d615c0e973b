#include "mesh/base/digest_map.h"

#include "mesh/base/mem.h"

#define FIRST_SLOTS 16u

struct digest_slot {
    uint64_t digest;
    void *value; /* NULL: the slot is free */
};

void digest_map_done(struct digest_map *m)
{
    mem_free(m->slots);
    *m = (struct digest_map){0};
}

/* Callers may use the lowest bits as flags. */
static struct digest_slot *slot_of(const struct digest_map *m, uint64_t digest)
{
    const size_t mask = m->slot_count - 1;
    size_t at = (size_t)(digest >> 8) & mask;

    while (m->slots[at].value && m->slots[at].digest != digest)
        at = (at + 1) & mask;
    return &m->slots[at];
}

void digest_map_reserve(struct digest_map *m, size_t count)
{
    struct digest_map larger = {.count = m->count, .slot_count = FIRST_SLOTS};

    if (3 * (m->count + count) <= 2 * m->slot_count)
        return;
    while (3 * (m->count + count) > 2 * larger.slot_count)
        larger.slot_count *= 2;
    larger.slots = mem_array(larger.slot_count, sizeof(*larger.slots));
    for (size_t i = 0; i < m->slot_count; i++) {
        if (m->slots[i].value)
            *slot_of(&larger, m->slots[i].digest) = m->slots[i];
    }
    mem_free(m->slots);
    *m = larger;
}

void *digest_map_get(const struct digest_map *m, uint64_t digest)
{
    return m->count > 0 ? slot_of(m, digest)->value : NULL;
}

void *digest_map_put(struct digest_map *m, uint64_t digest, void *value)
{
    struct digest_slot *slot;
    void *old;

    digest_map_reserve(m, 1);
    slot = slot_of(m, digest);
    old = slot->value;
    *slot = (struct digest_slot){digest, value};
    m->count += !old;
    return old;
}
