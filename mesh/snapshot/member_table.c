#include "mesh/snapshot/member_table.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/mem.h"

#define TEXT_MAX 0x3fffu /* of a text in a row; no identity or key is so long */

struct row {
    struct addr at;
    uint32_t identity; /* its place in `identities`, where the service's key follows it */
    uint32_t identity_bytes : 14, service_bytes : 14, is_strict : 1, is_floating : 1,
        is_selected : 1;
};

struct member_table {
    struct part part;
    struct row *rows;
    size_t count, cap;
    struct buf identities;
};

static void free_table(struct part *p)
{
    struct member_table *t = CONTAINER(p, struct member_table, part);

    mem_free(t->rows);
    buf_done(&t->identities);
}

struct member_table *member_table_new(void)
{
    struct member_table *t = part_new(sizeof(*t));

    t->part.unref_children = free_table;
    buf_init(&t->identities, INT32_MAX);
    return t;
}

static struct str identity_of(const struct member_table *t, const struct row *r)
{
    return str_sub(buf_str(&t->identities), r->identity, r->identity_bytes);
}

static struct str service_of(const struct member_table *t, const struct row *r)
{
    return str_sub(buf_str(&t->identities), r->identity + r->identity_bytes, r->service_bytes);
}

void member_table_add(struct member_table *t, const struct member_address *m)
{
    const struct row *last = t->count > 0 ? &t->rows[t->count - 1] : NULL;
    struct row r = {.at = m->at,
                    .identity = (uint32_t)t->identities.n,
                    .identity_bytes = m->identity.n & TEXT_MAX,
                    .service_bytes = m->service.n & TEXT_MAX,
                    .is_strict = m->is_strict,
                    .is_selected = m->is_selected};

    /* The addresses of one service are added together. */
    if (last && str_eq(identity_of(t, last), m->identity) &&
        str_eq(service_of(t, last), m->service)) {
        r.identity = last->identity;
    } else {
        buf_add(&t->identities, m->identity);
        buf_add(&t->identities, m->service);
    }
    ARRAY_PUSH(t->rows, t->count, t->cap, r);
}

/* Strict rows come first within an address, so the order of adding does not matter. */
static int compare_rows(const void *x, const void *y, void *table)
{
    const struct row *a = x, *b = y;
    int order = addr_order(&a->at, &b->at);

    if (order == 0)
        order = (int)b->is_strict - (int)a->is_strict;
    if (order == 0)
        order = str_cmp(identity_of(table, a), identity_of(table, b));
    if (order == 0)
        order = (int)a->is_selected - (int)b->is_selected;
    return order ? order : str_cmp(service_of(table, a), service_of(table, b));
}

static void fold_floating(struct member_table *t)
{
    size_t kept = 0;

    for (size_t i = 0; i < t->count; i++) {
        struct row r = t->rows[i];

        if (!str_eq(identity_of(t, &r), STR(MEMBER_FLOATING))) {
            t->rows[kept++] = r;
            continue;
        }
        for (size_t k = kept; k > 0 && addr_eq(&t->rows[k - 1].at, &r.at); k--)
            t->rows[k - 1].is_floating = true;
    }
    t->count = kept;
}

void member_table_seal(struct member_table *t)
{
    if (t->count == 0)
        return;
    t->rows = mem_realloc(t->rows, (t->cap = t->count) * sizeof(*t->rows));
    qsort_r(t->rows, t->count, sizeof(*t->rows), compare_rows, t);
    fold_floating(t);
}

size_t member_table_count(const struct member_table *t)
{
    return t ? t->count : 0;
}

struct member_address member_table_at(const struct member_table *t, size_t row)
{
    const struct row *r = &t->rows[row];

    return (struct member_address){.at = r->at,
                                   .identity = identity_of(t, r),
                                   .service = service_of(t, r),
                                   .is_selected = r->is_selected,
                                   .is_strict = r->is_strict,
                                   .is_floating = r->is_floating};
}

size_t member_table_seek(const struct member_table *t, const struct addr *at)
{
    size_t low = 0, high = member_table_count(t);

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (addr_order(&t->rows[middle].at, at) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

bool member_table_find(const struct member_table *t, const struct addr *at,
                       struct member_address *out)
{
    size_t row = member_table_seek(t, at);

    if (row == member_table_count(t) || !addr_eq(&t->rows[row].at, at))
        return false;
    *out = member_table_at(t, row);
    return true;
}

bool member_table_serves(const struct member_table *t, struct str identity, uint16_t port)
{
    for (size_t i = 0; i < member_table_count(t); i++) {
        if (t->rows[i].at.port == port && str_eq(identity_of(t, &t->rows[i]), identity))
            return true;
    }
    return false;
}

bool member_table_equal(const struct member_table *a, const struct member_table *b)
{
    bool is = member_table_count(a) == member_table_count(b);

    for (size_t i = 0; is && a != b && i < member_table_count(a); i++) {
        struct member_address x = member_table_at(a, i), y = member_table_at(b, i);

        is = addr_eq(&x.at, &y.at) && x.is_strict == y.is_strict &&
             x.is_floating == y.is_floating && str_eq(x.identity, y.identity) &&
             x.is_selected == y.is_selected && str_eq(x.service, y.service);
    }
    return is;
}

/* ---- as endpoints ---- */

struct endpoint member_endpoint(const struct member_address *m)
{
    struct endpoint e = endpoint_unlabelled(m->at);
    struct str rest = m->service;

    e.is_mesh = true;
    e.takes_plaintext = !m->is_strict;
    e.is_floating = m->is_floating;
    e.identity = m->identity;
    e.service = m->service;
    if (!m->is_selected && str_cut(&rest, '/', &e.workload_ns))
        (void)str_cut(&rest, '.', &e.workload); /* a registered name has a domain */
    return e;
}

static void unref_members(struct part *p)
{
    part_unref(CONTAINER(p, struct endpoint_set, part)->members);
}

struct endpoint_set *endpoint_set_of_members(struct member_table *t)
{
    struct endpoint_set *set = part_new(sizeof(*set));

    set->part.unref_children = unref_members;
    set->members = t ? part_ref(t) : NULL;
    return set;
}

bool endpoint_set_is_own(const struct endpoint_set *set, const struct addr *at)
{
    for (size_t i = 0; i < set->own_address_count; i++) {
        if (addr_same_ip(&set->own_addresses[i], at))
            return true;
    }
    return false;
}

bool endpoint_set_find(const struct endpoint_set *set, const struct addr *at, struct endpoint *out)
{
    struct member_address m;

    for (size_t i = 0; i < set->count; i++) {
        if (!addr_eq(&set->endpoints[i].addr, at))
            continue;
        *out = set->endpoints[i];
        return true;
    }
    if (endpoint_set_is_own(set, at) || !member_table_find(set->members, at, &m))
        return false;
    *out = member_endpoint(&m);
    return true;
}

bool endpoint_set_has(const struct endpoint_set *set, const struct addr *at)
{
    struct endpoint ignored;

    return endpoint_set_find(set, at, &ignored);
}
