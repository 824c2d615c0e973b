#include "mesh/catalog/resource_sum.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "mesh/catalog/service_table.h"

static uint64_t word_of(const struct resource *one, size_t i)
{
    uint64_t word = 0;

    for (size_t k = 0; k < sizeof(word); k++)
        word = word << 8 | one->hash[i * sizeof(word) + k];
    return word;
}

void resource_sum_add(struct resource_sum *s, const struct resource *one)
{
    for (size_t i = 0; i < RESOURCE_SUM_WORDS; i++)
        s->words[i] += word_of(one, i);
}

void resource_sum_remove(struct resource_sum *s, const struct resource *one)
{
    for (size_t i = 0; i < RESOURCE_SUM_WORDS; i++)
        s->words[i] -= word_of(one, i);
}

void resource_sum_join(struct resource_sum *s, const struct resource_sum *more)
{
    for (size_t i = 0; i < RESOURCE_SUM_WORDS; i++)
        s->words[i] += more->words[i];
}

bool resource_sum_equal(const struct resource_sum *a, const struct resource_sum *b)
{
    return memcmp(a->words, b->words, sizeof(a->words)) == 0;
}

void resource_sum_add_all(struct resource_sum *s, const struct resources *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        resource_sum_add(s, e->value);
    for (size_t t = 0; all->known && t < SERVICE_TABLE_PARTS; t++)
        resource_sum_join(s, &all->known->sums[t]);
}

void resource_sum_print(const struct resource_sum *s, char out[RESOURCE_SUM_HEX])
{
    for (size_t i = 0; i < RESOURCE_SUM_WORDS; i++)
        (void)snprintf(out + 16 * i, 17, "%016" PRIx64, s->words[i]);
}

uint64_t resource_id(const struct resource *one)
{
    return word_of(one, 0);
}

struct id_reader {
    resource_id_fn *fn;
    void *arg;
};

static void read_row(void *arg, struct str key, struct str json)
{
    const struct id_reader *reader = arg;
    struct resource *one = resource_new(key, json);

    reader->fn(reader->arg, key, resource_id(one));
    resource_unref(one);
}

void resources_each_id(const struct resources *all, resource_id_fn *fn, void *arg)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        fn(arg, e->key, resource_id(e->value));
    service_table_each_resource(all->known, read_row, &(struct id_reader){fn, arg});
}
