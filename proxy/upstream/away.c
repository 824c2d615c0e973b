#include "proxy/upstream/away.h"

#include <stdlib.h>

#include "mesh/base/mem.h"
#include "proxy/upstream/cluster.h"

struct away {
    size_t count;
    struct addr hosts[]; /* sorted, without ports */
};

bool away_has(const struct away *a, const struct addr *endpoint)
{
    struct addr host = *endpoint;

    host.port = 0;
    return a && bsearch(&host, a->hosts, a->count, sizeof(host), addr_compare);
}

void away_free(struct away *a)
{
    mem_free(a);
}

static struct away *away_new(const struct addr *hosts, size_t count)
{
    struct away *a = mem_alloc(sizeof(*a) + count * sizeof(*hosts));

    *a = (struct away){.count = count};
    for (size_t i = 0; i < count; i++) {
        a->hosts[i] = hosts[i];
        a->hosts[i].port = 0;
    }
    qsort(a->hosts, count, sizeof(*hosts), addr_compare);
    return a;
}

void away_set(struct cluster_table *t, const struct addr *hosts, size_t count)
{
    struct away *a = count ? away_new(hosts, count) : NULL;
    const struct map_entry *e;

    (void)pthread_mutex_lock(&t->lock);
    away_free(t->away);
    t->away = a;
    for (size_t i = 0; (e = map_each(&t->blocks, &i));) {
        struct endpoint_block *b = e->value;

        atomic_store_explicit(&b->is_away, away_has(a, &b->addr), memory_order_release);
    }
    cluster_table_refresh_views(t);
    (void)pthread_mutex_unlock(&t->lock);
}
