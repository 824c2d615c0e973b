#include "mesh/base/multimap.h"

#include <string.h>

#include "mesh/base/mem.h"

/* Never empty. */
struct values {
    uint32_t count, cap;
    void *items[];
};

void multimap_init(struct multimap *m)
{
    map_init(&m->lists);
}

void multimap_done(struct multimap *m)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&m->lists, &i));)
        mem_free(e->value);
    map_done(&m->lists);
}

void multimap_add(struct multimap *m, struct str key, void *value)
{
    struct values *v = map_get(&m->lists, key);

    if (!v || v->count == v->cap) {
        uint32_t count = v ? v->count : 0, cap = MAX(2 * count, 2u);

        v = mem_realloc(v, sizeof(*v) + cap * sizeof(void *));
        v->count = count;
        v->cap = cap;
        map_put(&m->lists, key, v);
    }
    v->items[v->count++] = value;
}

void multimap_remove(struct multimap *m, struct str key, const void *value)
{
    struct values *v = map_get(&m->lists, key);
    size_t i = 0;

    while (v && i < v->count && v->items[i] != value)
        i++;
    if (!v || i == v->count)
        return;
    v->count--;
    memmove(&v->items[i], &v->items[i + 1], (v->count - i) * sizeof(void *));
    if (v->count == 0)
        mem_free(map_del(&m->lists, key));
}

struct multimap_list multimap_get(const struct multimap *m, struct str key)
{
    const struct values *v = map_get(&m->lists, key);

    return v ? (struct multimap_list){v->items, v->count} : (struct multimap_list){0};
}

void multimap_set(struct multimap *m, struct str key, void *value, bool is_added)
{
    if (is_added)
        multimap_add(m, key, value);
    else
        multimap_remove(m, key, value);
}
