#include "proxy/worker/aliases.h"

#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"

void aliases_init(struct aliases *a)
{
    *a = (struct aliases){0};
    pthread_mutex_init(&a->lock, NULL);
    map_init(&a->callers);
}

void aliases_done(struct aliases *a)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&a->callers, &i));)
        mem_free(e->value);
    map_done(&a->callers);
    mem_free(a->items);
    mem_free(a->networks);
    pthread_mutex_destroy(&a->lock);
}

/* Returns the alias that is written as `at`, or NULL. The caller holds the lock. */
static struct alias *find_exact(const struct aliases *a, const struct addr *at)
{
    for (size_t i = 0, count = a->count; i < count; i++) {
        if (addr_eq(&a->items[i].at, at))
            return &a->items[i];
    }
    return NULL;
}

void aliases_set(struct aliases *a, const struct alias *items, size_t count,
                 const struct cidr *networks, size_t network_count)
{
    struct alias *copy = mem_array(count + 1, sizeof(*copy));

    pthread_mutex_lock(&a->lock);
    for (size_t i = 0; i < count; i++) {
        const struct alias *former = find_exact(a, &items[i].at);

        copy[i] = items[i];
        copy[i].has_accepted = former && former->has_accepted;
    }
    mem_free(a->items);
    a->items = copy;
    a->count = count;
    a->networks = mem_realloc(a->networks, (network_count + 1) * sizeof(*networks));
    for (size_t i = 0; i < network_count; i++)
        a->networks[i] = networks[i];
    a->network_count = network_count;
    pthread_mutex_unlock(&a->lock);
}

bool aliases_find(struct aliases *a, const struct addr *at, struct alias *out)
{
    struct alias found = {0};
    const struct alias *x;

    if (atomic_load_explicit(&a->count, memory_order_relaxed) == 0)
        return false;
    pthread_mutex_lock(&a->lock);
    x = find_exact(a, at);
    if (!x)
        x = find_exact(a, &(struct addr){.port = at->port});
    if (x)
        found = *x;
    pthread_mutex_unlock(&a->lock);
    if (!x || (!found.at.family && !addr_is_loopback(at) && !local_address_exists(at)))
        return false;
    *out = found;
    return true;
}

void aliases_note_accepted(struct aliases *a, const struct addr *at)
{
    struct alias *x;

    pthread_mutex_lock(&a->lock);
    x = find_exact(a, at);
    if (x)
        x->has_accepted = true;
    pthread_mutex_unlock(&a->lock);
}

bool aliases_is_container(struct aliases *a, const struct addr *caller)
{
    bool is = false;

    pthread_mutex_lock(&a->lock);
    for (size_t i = 0; i < a->network_count && !is; i++)
        is = cidr_has(&a->networks[i], caller);
    pthread_mutex_unlock(&a->lock);
    return is;
}

void aliases_note_caller(struct aliases *a, struct str pair, int64_t now_ms)
{
    int64_t *last_ms;

    pthread_mutex_lock(&a->lock);
    last_ms = map_get(&a->callers, pair);
    if (!last_ms && a->callers.count < ALIAS_CALLERS_MAX) {
        last_ms = MEM_NEW(int64_t);
        map_put(&a->callers, pair, last_ms);
    }
    if (last_ms)
        *last_ms = now_ms;
    pthread_mutex_unlock(&a->lock);
}

void aliases_each_caller(struct aliases *a, void (*fn)(void *arg, struct str pair, int64_t last_ms),
                         void *arg)
{
    const struct map_entry *e;

    pthread_mutex_lock(&a->lock);
    for (size_t i = 0; (e = map_each(&a->callers, &i));)
        fn(arg, e->key, *(const int64_t *)e->value);
    pthread_mutex_unlock(&a->lock);
}
