#include "proxy/upstream/health/found_holders.h"

#include "mesh/base/mem.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/balance.h"

/* ---- under the table's lock ---- */

static struct found_holder *find(const struct found_holders *all, struct str cluster)
{
    for (size_t i = 0; i < all->count; i++) {
        if (str_eq(all->items[i].cluster, cluster))
            return &all->items[i];
    }
    return NULL;
}

static void put(struct found_holders *all, const struct found_holder *h)
{
    struct found_holder *at = find(all, h->cluster);

    if (!at && all->count == FOUND_HOLDERS_MAX)
        return;
    if (!at) {
        all->items = mem_realloc(all->items, (all->count + 1) * sizeof(*all->items));
        at = &all->items[all->count++];
        *at = (struct found_holder){.cluster = str_copy(h->cluster)};
    }
    at->found = h->found;
    at->listed = h->listed;
    all->changes++;
}

static void drop(struct found_holders *all, struct str cluster)
{
    struct found_holder *at = find(all, cluster);

    if (!at)
        return;
    str_free(at->cluster);
    *at = all->items[--all->count];
    all->changes++;
}

/* ---- interface ---- */

void found_holders_done(struct found_holders *all)
{
    for (size_t i = 0; i < all->count; i++)
        str_free(all->items[i].cluster);
    mem_free(all->items);
}

static struct addr listed_holder(const struct endpoint_set *set)
{
    return set->count > 0 ? set->endpoints[0].addr : (struct addr){0};
}

void found_holders_note(struct cluster_table *t, struct str cluster, const struct shown_set *listed)
{
    const struct endpoint_set *set = listed->set;
    const size_t i = withdrawn_find_holder(listed);

    if (!set->has_one_holder)
        return;
    (void)pthread_mutex_lock(&t->lock);
    if (i == BALANCE_NONE || i < set->count)
        drop(&t->holders, cluster);
    else
        put(&t->holders,
            &(struct found_holder){cluster, set->endpoints[i].addr, listed_holder(set)});
    (void)pthread_mutex_unlock(&t->lock);
}

void found_holders_recall(struct cluster_table *t, struct str cluster,
                          const struct shown_set *listed)
{
    const struct endpoint_set *set = listed->set;
    const struct addr named = listed_holder(set);
    const struct found_holder *h;

    if (!set->has_one_holder || withdrawn_find_holder(listed) != BALANCE_NONE)
        return;
    (void)pthread_mutex_lock(&t->lock);
    h = find(&t->holders, cluster);
    for (size_t i = 0; h && addr_eq(&h->listed, &named) && i < set->withdrawn_count; i++) {
        if (addr_eq(&set->withdrawn[i].addr, &h->found))
            RELAXED_SET(listed->blocks[set->count + i]->withdrawn.found_ms, 1);
    }
    (void)pthread_mutex_unlock(&t->lock);
}

void found_holders_import(struct cluster_table *t, const struct found_holder *h)
{
    (void)pthread_mutex_lock(&t->lock);
    put(&t->holders, h);
    (void)pthread_mutex_unlock(&t->lock);
}

unsigned found_holders_export(struct cluster_table *t, found_holder_fn *fn, void *arg)
{
    unsigned changes;

    (void)pthread_mutex_lock(&t->lock);
    for (size_t i = 0; i < t->holders.count; i++)
        fn(arg, &t->holders.items[i]);
    changes = t->holders.changes;
    (void)pthread_mutex_unlock(&t->lock);
    return changes;
}
