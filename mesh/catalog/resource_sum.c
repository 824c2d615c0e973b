#include "mesh/catalog/resource_sum.h"

#include <inttypes.h>
#include <stdio.h>

void resource_sum_add(struct resource_sum *s, const struct resource *one)
{
    for (size_t i = 0; i < RESOURCE_SUM_WORDS; i++) {
        uint64_t word = 0;

        for (size_t k = 0; k < sizeof(word); k++)
            word = word << 8 | one->hash[i * sizeof(word) + k];
        s->words[i] += word;
    }
}

void resource_sum_add_all(struct resource_sum *s, const struct resources *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        resource_sum_add(s, e->value);
}

void resource_sum_print(const struct resource_sum *s, char out[RESOURCE_SUM_HEX])
{
    for (size_t i = 0; i < RESOURCE_SUM_WORDS; i++)
        (void)snprintf(out + 16 * i, 17, "%016" PRIx64, s->words[i]);
}
