/* Forgetting services that no host offers, and virtual addresses that no service has.
 *
 * A sweep marks the row of an unused name with the time, and a later sweep removes the row or the
 * mark. The time is that for which servers have run, which is stored as well, so neither a pause
 * nor a wrong clock makes the registry forget anything. */
#include "store/records/registry_parts.h"

#include <stdlib.h>

#include "mesh/base/mem.h"
#include "mesh/catalog/vip.h"

#define CLOCK_KEY     "/running"
#define CLOCK_SAVE_MS 600000 /* what a restart can add to the time of a mark */
#define OPS_PER_NAME  3u
#define COMMITS_MAX   4u /* in one sweep */

struct sweep {
    struct registry *r;
    const struct registry_sweep *options;
    struct store_txn *txn;
    unsigned commits;
    bool has_marks;
    struct map namespaces; /* in which a host has a grant; filled on first use */
};

int registry_load_clock(struct registry *r, struct err *err)
{
    struct store_kv kv;
    struct node *row;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = store_get(r->store, STR(CLOCK_KEY), &a, &kv, err);
    if (rc == 0 && kv.mod_seq) {
        rc = row_parse(kv.value, "the running time", &a, &row, err);
        r->saved_running_ms = rc == 0 ? row_number(row, "ms") : 0;
    }
    r->running_ms = MAX(r->saved_running_ms, 1); /* a mark is never 0 */
    arena_done(&a);
    return rc;
}

static bool is_full(const struct sweep *s)
{
    return s->txn->op_count + OPS_PER_NAME + 1 > STORE_TXN_OPS;
}

static bool is_due(const struct sweep *s, int64_t unused_ms)
{
    return s->r->running_ms - unused_ms >= s->options->keep_ms;
}

/* ---- services ---- */

static void put_service(struct sweep *s, struct registry_service row, int64_t unused_ms)
{
    struct arena *a = &s->txn->arena;

    row.unused_ms = unused_ms;
    store_txn_put(s->txn, registry_service_path(a, row.ns, row.name),
                  registry_encode_service(a, &row));
}

/* A failure to find out counts as a reservation. */
static bool is_reserved(const struct registry *r, const struct registry_service *row,
                        struct str name)
{
    const struct registry_claim claim = {row->owner, row->ns, name, true};
    struct str reason = STR_NONE;
    struct err ignored;
    struct arena a;
    bool is;

    arena_init(&a);
    is = r->find_reservation &&
         (r->find_reservation(r->reservation_arg, &claim, &a, &reason, &ignored) || reason.n > 0);
    arena_done(&a);
    return is;
}

static bool is_kept(const struct registry *r, const struct registry_service *row)
{
    return row->owner.n == 0 || is_reserved(r, row, row->name) || is_reserved(r, row, row->account);
}

/* If it were no longer listed, NAME.mesh would lead its namespace to the service of another. */
static bool hides_namesake(struct sweep *s, const struct registry_service *row)
{
    const struct registry_host *h;

    if (!row->yields_name || row->port_count == 0)
        return false;
    if (s->namespaces.count == 0) {
        map_put(&s->namespaces, STR("*"), s); /* so that it is filled only once */
        for (size_t i = 0; (h = registry_host_each(s->r, &i));) {
            for (size_t k = 0; h->state == REGISTRY_ACTIVE && k < h->grant_count; k++)
                map_put(&s->namespaces, h->grants[k].ns, s);
        }
    }
    return map_get(&s->namespaces, row->ns);
}

/* A name that was granted or is reserved keeps a row without ports, which is not published. Without
 * the row, another host could become that service, or its owner could not return to it. */
static void sweep_service(struct sweep *s, const struct service *service)
{
    struct registry_service row = service->seen;

    if (registry_find_offers(s->r, row.ns, row.name)->count > 0) {
        if (row.unused_ms)
            put_service(s, row, 0);
        return;
    }
    if ((row.port_count == 0 && is_kept(s->r, &row)) || hides_namesake(s, &row))
        return;
    s->has_marks = true;
    if (!row.unused_ms || service->was_offered) {
        put_service(s, row, s->r->running_ms);
    } else if (is_due(s, row.unused_ms) && !is_kept(s->r, &row)) {
        registry_delete_service_rows(s->txn, row.ns, row.name);
    } else if (is_due(s, row.unused_ms)) {
        row.port_count = 0;
        put_service(s, row, 0);
    }
}

/* ---- virtual addresses ---- */

static int compare_times(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

/* The newest mark that goes before its time, because addresses run short; 0: none does. */
static int64_t find_crowded_mark(const struct registry *r)
{
    size_t count = 0, excess;
    const struct map_entry *e;
    int64_t *marks, newest;

    if (r->vips.count <= VIP_CROWDED)
        return 0;
    excess = r->vips.count - VIP_CROWDED;
    marks = mem_array(r->vips.count, sizeof(*marks));
    for (size_t i = 0; (e = map_each(&r->vips, &i));) {
        const struct vip *v = e->value;

        if (v->unused_ms && r->running_ms - v->unused_ms >= VIP_QUARANTINE_MIN_MS)
            marks[count++] = v->unused_ms;
    }
    qsort(marks, count, sizeof(*marks), compare_times);
    newest = count > 0 ? marks[MIN(count, excess) - 1] : 0;
    mem_free(marks);
    return newest;
}

static bool is_in_use(const struct sweep *s, struct str key)
{
    const struct service *service;

    if (s->options->is_published(s->options->arg, key))
        return true;
    service = registry_service_at(s->r, key);
    return service && registry_find_offers(s->r, service->seen.ns, service->seen.name)->count > 0;
}

static void put_vip(struct sweep *s, struct str key, struct vip v, int64_t unused_ms)
{
    v.unused_ms = unused_ms;
    registry_put_vip(s->txn, key, &v);
}

static void sweep_vip(struct sweep *s, struct str key, const struct vip *v, int64_t crowded_mark)
{
    if (is_in_use(s, key)) {
        if (v->unused_ms)
            put_vip(s, key, *v, 0);
        return;
    }
    s->has_marks = true;
    if (!v->unused_ms || v->was_asked)
        put_vip(s, key, *v, s->r->running_ms);
    else if (is_due(s, v->unused_ms) || v->unused_ms <= crowded_mark)
        registry_delete_vip(s->txn, key, v);
}

/* ---- the sweep ---- */

/* A commit changes the maps, so each transaction is collected from the start. */
static void collect(struct sweep *s)
{
    int64_t crowded_mark = find_crowded_mark(s->r);
    const struct map_entry *e;

    for (size_t i = 0; !is_full(s) && (e = map_each(&s->r->services, &i));)
        sweep_service(s, e->value);
    map_done(&s->namespaces);
    s->namespaces = (struct map){0};
    for (size_t i = 0; !is_full(s) && (e = map_each(&s->r->vips, &i));)
        sweep_vip(s, e->key, e->value, crowded_mark);
}

static int commit(struct sweep *s, struct err *err)
{
    struct registry *r = s->r;

    if (s->txn->op_count == 0 &&
        (!s->has_marks || r->running_ms - r->saved_running_ms < CLOCK_SAVE_MS))
        return 0;
    store_txn_put(s->txn, STR(CLOCK_KEY), row_of_int(&s->txn->arena, "ms", r->running_ms));
    if (registry_write_txn(r, s->txn, NULL, err))
        return -1;
    r->saved_running_ms = r->running_ms;
    return 0;
}

int registry_sweep(struct registry *r, const struct registry_sweep *options, bool *has_more,
                   struct err *err)
{
    struct sweep s = {.r = r, .options = options, .txn = MEM_NEW(struct store_txn)};
    int rc;

    r->running_ms += options->elapsed_ms;
    store_txn_init(s.txn);
    do {
        store_txn_clear(s.txn);
        collect(&s);
        *has_more = is_full(&s);
        rc = commit(&s, err);
    } while (rc == 0 && *has_more && ++s.commits < COMMITS_MAX);
    store_txn_done(s.txn);
    mem_free(s.txn);
    return rc;
}
