#include "proxy/wire/revoked.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/base/mem.h"
#include "pki/holder.h"

struct revoked {
    atomic_uint refs;
    atomic_size_t count; /* usually 0, and then the lock is not taken */
    pthread_mutex_t lock;
    uint8_t (*pins)[HASH_BYTES]; /* sorted */
};

static int compare(const void *a, const void *b)
{
    return memcmp(a, b, HASH_BYTES);
}

struct revoked *revoked_new(void)
{
    struct revoked *r = MEM_NEW(struct revoked);

    atomic_init(&r->refs, 1);
    (void)pthread_mutex_init(&r->lock, NULL);
    return r;
}

struct revoked *revoked_ref(struct revoked *r)
{
    if (r)
        atomic_fetch_add_explicit(&r->refs, 1, memory_order_relaxed);
    return r;
}

void revoked_unref(struct revoked *r)
{
    if (!r || atomic_fetch_sub_explicit(&r->refs, 1, memory_order_acq_rel) != 1)
        return;
    (void)pthread_mutex_destroy(&r->lock);
    mem_free(r->pins);
    mem_free(r);
}

void revoked_set(struct revoked *r, const uint8_t (*pins)[HASH_BYTES], size_t count)
{
    uint8_t(*fresh)[HASH_BYTES] = count ? mem_array(count, HASH_BYTES) : NULL, (*old)[HASH_BYTES];

    if (count) {
        memcpy(fresh, pins, count * HASH_BYTES);
        qsort(fresh, count, HASH_BYTES, compare);
    }
    pthread_mutex_lock(&r->lock);
    old = r->pins;
    r->pins = fresh;
    atomic_store_explicit(&r->count, count, memory_order_release);
    pthread_mutex_unlock(&r->lock);
    mem_free(old);
}

bool revoked_has(struct revoked *r, const uint8_t pin[HASH_BYTES])
{
    bool found;

    if (!r || atomic_load_explicit(&r->count, memory_order_acquire) == 0)
        return false;
    pthread_mutex_lock(&r->lock);
    found = r->pins && bsearch(pin, r->pins, atomic_load_explicit(&r->count, memory_order_relaxed),
                               HASH_BYTES, compare);
    pthread_mutex_unlock(&r->lock);
    return found;
}

bool revoked_covers(struct revoked *r, const uint8_t pin[HASH_BYTES],
                    const struct holder_pins *holder)
{
    return revoked_has(r, pin) || revoked_has(r, holder->host) || revoked_has(r, holder->holding);
}
