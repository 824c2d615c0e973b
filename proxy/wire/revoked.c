#include "proxy/wire/revoked.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/schema/identity.h"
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

static bool is_empty(struct revoked *r)
{
    return !r || atomic_load_explicit(&r->count, memory_order_acquire) == 0;
}

/* The caller has the lock. */
static bool has(struct revoked *r, const uint8_t pin[HASH_BYTES])
{
    return r->pins && bsearch(pin, r->pins, atomic_load_explicit(&r->count, memory_order_relaxed),
                              HASH_BYTES, compare);
}

static bool is_allowed(struct revoked *r, struct str host_pin, struct str ns, struct str account)
{
    uint8_t pin[HASH_BYTES];

    identity_allowed_pin(host_pin, ns, account, pin);
    return has(r, pin);
}

static bool is_outside_allow_list(struct revoked *r, struct str host_pin, struct str uri)
{
    struct identity id;
    struct err ignored; /* the handshake refuses such a name */

    if (identity_parse(uri, &id, &ignored) || id.kind != IDENTITY_SERVICE)
        return false;
    return !is_allowed(r, host_pin, id.ns, id.account) &&
           !is_allowed(r, host_pin, id.ns, STR("*")) &&
           !is_allowed(r, host_pin, STR("*"), id.account);
}

bool revoked_covers(struct revoked *r, const uint8_t pin[HASH_BYTES],
                    const struct holder_pins *holder, struct str uri)
{
    uint8_t allow_list[HASH_BYTES];
    struct buf host_pin;
    bool is_refused;

    if (is_empty(r))
        return false;
    buf_init(&host_pin, 2 * HASH_BYTES + 1);
    hex_encode(&host_pin, holder->host, HASH_BYTES);
    identity_holding_pin(buf_str(&host_pin), STR(IDENTITY_ALLOW_LIST), allow_list);
    pthread_mutex_lock(&r->lock); /* once, so that a list and its entries are of the same set */
    is_refused = has(r, pin) || has(r, holder->host) || has(r, holder->holding) ||
                 (has(r, allow_list) && is_outside_allow_list(r, buf_str(&host_pin), uri));
    pthread_mutex_unlock(&r->lock);
    buf_done(&host_pin);
    return is_refused;
}
