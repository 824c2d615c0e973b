/* Virtual addresses: given by hash, and kept until registry_sweep.c releases them. */
#include "store/records/registry_parts.h"

#include "mesh/base/hash.h"
#include "mesh/catalog/vip.h"

static bool is_used(const struct registry *r, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    return map_get(&r->used, str_from(addr_format_ip(a, text)));
}

static struct str vip_path(struct arena *a, struct str key)
{
    return arena_printf(a, REGISTRY_VIPS "%.*s", STR_ARG(key));
}

static struct str address_path(struct arena *a, const struct addr *ip)
{
    char text[ADDR_TEXT_MAX];

    return arena_printf(a, "/reg/vip%u/%s", ip->family, addr_format_ip(ip, text));
}

/* The row of the owner if `v` is NULL, else with the addresses. */
static struct str encode_vip(struct str key, const struct vip *v, struct arena *a)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, 4096);
    struct str fqdn = key, ns = STR_NONE;
    char text[ADDR_TEXT_MAX];

    (void)str_cut(&fqdn, '/', &ns); /* every key has one */
    json_str(w, "ns", ns);
    json_str(w, "name", fqdn);
    if (v) {
        json_cstr(w, "v4", addr_format_ip(&v->v4, text));
        json_cstr(w, "v6", addr_format_ip(&v->v6, text));
    }
    if (v && v->unused_ms)
        json_int(w, "unused_ms", v->unused_ms);
    return row_end(&row, a);
}

void registry_put_vip(struct store_txn *t, struct str key, const struct vip *v)
{
    store_txn_put(t, vip_path(&t->arena, key), encode_vip(key, v, &t->arena));
}

void registry_delete_vip(struct store_txn *t, struct str key, const struct vip *v)
{
    store_txn_delete(t, vip_path(&t->arena, key));
    store_txn_delete(t, address_path(&t->arena, &v->v4));
    store_txn_delete(t, address_path(&t->arena, &v->v6));
}

#define CLAIM_OPS 3u

static void add_claim(struct store_txn *t, struct str key, const struct vip *v)
{
    const struct addr *addresses[] = {&v->v4, &v->v6};

    store_txn_if(t, STORE_ABSENT, vip_path(&t->arena, key));
    registry_put_vip(t, key, v);
    for (size_t i = 0; i < COUNT(addresses); i++) {
        struct str path = address_path(&t->arena, addresses[i]);

        store_txn_if(t, STORE_ABSENT, path);
        store_txn_put(t, path, encode_vip(key, NULL, &t->arena));
    }
}

/* One try. *done false: another server took an address meanwhile. */
static int claim_vip(struct registry *r, struct str key, const struct vip *v, bool *done,
                     struct err *err)
{
    struct store_result result;
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    add_claim(&t, key, v);
    rc = store_commit(r->store, &t, &result, err);
    if (rc == 0)
        *done = result.succeeded;
    store_txn_done(&t);
    return rc;
}

/* What the store knows and memory does not know yet. */
static int stored_vip(struct registry *r, struct str key, struct arena *a, struct vip *v,
                      bool *found, struct err *err)
{
    struct store_kv kv;
    struct node *m;

    if (store_get(r->store, vip_path(a, key), a, &kv, err))
        return -1;
    *found = false;
    if (!kv.mod_seq)
        return 0;
    if (row_parse(kv.value, "a virtual address", a, &m, err))
        return -1;
    *found = addr_parse_ip(node_text(m, "v4"), &v->v4) && addr_parse_ip(node_text(m, "v6"), &v->v6);
    return 0;
}

static int allocate_vip(struct registry *r, struct str key, struct arena *a, struct vip *v,
                        struct err *err)
{
    bool done = false;

    if (stored_vip(r, key, a, v, &done, err))
        return -1;
    for (uint64_t i = 0; !done && i < VIP_COUNT && r->vips.count < VIP_COUNT; i++) {
        vip_candidate(key, i, &v->v4, &v->v6);
        if (is_used(r, &v->v4) || is_used(r, &v->v6))
            continue;
        if (claim_vip(r, key, v, &done, err))
            return -1;
    }
    if (!done)
        return err_set(err, ERR_LIMIT, "all %u virtual addresses are taken", VIP_COUNT);
    return 0;
}

bool registry_find_vip(struct registry *r, struct str key, struct addr *vip4, struct addr *vip6)
{
    struct vip *known = map_get(&r->vips, key);

    if (!known)
        return false;
    known->was_asked = true;
    *vip4 = known->v4;
    *vip6 = known->v6;
    return true;
}

int registry_vip(struct registry *r, struct str ns, struct str fqdn, struct addr *vip4,
                 struct addr *vip6, struct err *err)
{
    struct vip v = {0};
    struct arena a;
    struct str key;
    int rc = 0;

    if (ns.n + fqdn.n + 16 > STORE_KEY_BYTES)
        return err_set(err, ERR_INVALID, "the name %.*s is too long", STR_ARG(fqdn));
    arena_init(&a);
    key = registry_pair(&a, ns, fqdn);
    if (!registry_find_vip(r, key, &v.v4, &v.v6))
        rc = allocate_vip(r, key, &a, &v, err);
    arena_done(&a);
    if (rc)
        return -1;
    *vip4 = v.v4;
    *vip6 = v.v6;
    return 0;
}

/* `taken` has the keys and the addresses of the transaction. */
static void add_first_free(struct registry *r, struct store_txn *t, struct str key, struct map *taken)
{
    struct vip v = {0};

    if (key.n + 16 > STORE_KEY_BYTES || map_get(&r->vips, key) || map_put(taken, key, t))
        return;
    for (uint64_t i = 0; i < VIP_COUNT && r->vips.count + STORE_TXN_OPS < VIP_COUNT; i++) {
        vip_candidate(key, i, &v.v4, &v.v6);
        if (is_used(r, &v.v4) || is_used(r, &v.v6) ||
            map_put(taken, address_path(&t->arena, &v.v4), t) ||
            map_put(taken, address_path(&t->arena, &v.v6), t))
            continue;
        add_claim(t, key, &v);
        return;
    }
}

int registry_reserve_vips(struct registry *r, const struct map *names, struct err *err)
{
    const struct map_entry *e = NULL;
    size_t at = 0;
    int rc = 0;

    do {
        struct store_result result;
        struct store_txn t;
        struct map taken;

        store_txn_init(&t);
        map_init(&taken);
        while (t.op_count + CLAIM_OPS <= STORE_TXN_OPS && (e = map_each(names, &at)))
            add_first_free(r, &t, e->key, &taken);
        if (t.op_count > 0)
            rc = store_commit(r->store, &t, &result, err);
        map_done(&taken);
        store_txn_done(&t);
    } while (rc == 0 && e);
    return rc;
}

size_t registry_vip_count(const struct registry *r)
{
    return r->vips.count;
}
