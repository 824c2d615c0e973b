#include "mesh/catalog/service_table.h"

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/service_row.h"
#include "mesh/snapshot/directory.h"
#include "mesh/snapshot/member_table.h"

#define ROW_ROOM 1024u /* stack space for unpacking one row */

struct service_table *service_table_ref(struct service_table *k)
{
    if (k)
        k->refs++;
    return k;
}

void service_table_unref(struct service_table *k)
{
    if (!k || --k->refs > 0)
        return;
    for (size_t i = 0; i < SERVICE_TABLE_PARTS; i++)
        packed_unref(k->tables[i]);
    part_unref(k->directory);
    part_unref(k->members);
    map_done(&k->contested);
    str_free(k->domain);
    mem_free(k);
}

bool service_table_same(const struct service_table *a, const struct service_table *b,
                        enum service_table_part table)
{
    static const struct resource_sum nothing;

    return resource_sum_equal(a ? &a->sums[table] : &nothing, b ? &b->sums[table] : &nothing);
}

/* ---- reading ---- */

size_t service_table_count(const struct service_table *k)
{
    return k ? packed_count(k->tables[SERVICE_TABLE_SERVICES]) : 0;
}

struct str service_table_label(const struct service_table *k, size_t row)
{
    struct str key = packed_key(k->tables[SERVICE_TABLE_SERVICES], row);

    return (struct str){key.p, strnlen(key.p, key.n)}; /* it ends at the first NUL of the key */
}

static struct service_table_rows group_at(const struct service_table *k, size_t first,
                                          struct str label)
{
    struct service_table_rows rows = {first, first};

    while (rows.end < service_table_count(k) && str_eq(service_table_label(k, rows.end), label))
        rows.end++;
    return rows;
}

struct service_table_rows service_table_group(const struct service_table *k, struct str label)
{
    return group_at(k, k ? packed_seek(k->tables[SERVICE_TABLE_SERVICES], label) : 0, label);
}

struct service *service_table_service(const struct service_table *k, size_t row, struct arena *a)
{
    const struct packed *t = k->tables[SERVICE_TABLE_SERVICES];

    return service_row_service(packed_key(t, row), packed_value(t, row), k->domain, a);
}

struct service *service_table_find(const struct service_table *k, struct str ns, struct str fqdn,
                                   struct arena *a)
{
    struct service_table_rows rows = service_table_group(k, directory_label(fqdn));

    for (size_t i = rows.first; i < rows.end; i++) {
        struct service *s = service_table_service(k, i, a);

        if (str_eq(s->fqdn, fqdn) && (ns.n == 0 || str_eq(s->ns, ns)))
            return s;
    }
    return NULL;
}

void service_table_add_members(const struct service_table *k, struct member_table *to)
{
    const struct packed *t = k ? k->tables[SERVICE_TABLE_MEMBERS] : NULL;

    for (size_t i = 0; i < packed_count(t); i++)
        service_row_members(packed_key(t, i), packed_value(t, i), k->domain, to);
}

static void emit_row(const struct service_table *k, enum service_table_part table, size_t row,
                     struct buf *json, service_table_resource_fn *fn, void *arg)
{
    _Alignas(max_align_t) char room[ROW_ROOM];
    struct arena a;
    struct str key;

    arena_init_with(&a, room, sizeof(room));
    buf_clear(json);
    key = service_row_resource(table, packed_key(k->tables[table], row),
                               packed_value(k->tables[table], row), k->domain, &a, json);
    fn(arg, key, buf_str(json));
    arena_done(&a);
}

void service_table_each_resource(const struct service_table *k, service_table_resource_fn *fn,
                                 void *arg)
{
    struct buf json;

    buf_init(&json, LIMIT_RESOURCE_BYTES);
    for (enum service_table_part table = 0; k && table < SERVICE_TABLE_PARTS; table++) {
        for (size_t i = 0; i < packed_count(k->tables[table]); i++)
            emit_row(k, table, i, &json, fn, arg);
    }
    buf_done(&json);
}

/* ---- derived tables ---- */

/* Only services of the mesh have short names, and only hosts of ServiceEntries can be defined
 * twice. */
static bool is_contested(const struct service_table *k, struct service_table_rows rows,
                         struct service *const *services)
{
    size_t count = rows.end - rows.first, with_short_names = 0;
    struct map hosts;
    bool is;

    for (size_t i = rows.first; i < rows.end; i++)
        with_short_names +=
            service_row_has_short_names(packed_key(k->tables[SERVICE_TABLE_SERVICES], i));
    if (count == 1 || with_short_names > 0)
        return with_short_names > 0 && with_short_names < count;
    map_init(&hosts);
    for (size_t i = 0; i < count; i++)
        map_put(&hosts, services[i]->fqdn, services[i]);
    is = hosts.count < count;
    map_done(&hosts);
    return is;
}

/* NAME.mesh means the only service of that name, unless the caller's namespace has one. */
static void list_group(struct service_table *k, struct service_table_rows rows)
{
    _Alignas(max_align_t) char room[ROW_ROOM];
    size_t count = rows.end - rows.first;
    struct service **services;
    struct arena a;

    arena_init_with(&a, room, sizeof(room));
    services = ARENA_ARRAY(&a, count, struct service *);
    for (size_t i = 0; i < count; i++) {
        services[i] = service_table_service(k, rows.first + i, &a);
        directory_add(k->directory, services[i], true, count == 1);
    }
    if (is_contested(k, rows, services))
        map_put(&k->contested, service_table_label(k, rows.first), k);
    arena_done(&a);
}

static void list_services(struct service_table *k, const struct service_table *before)
{
    const struct map_entry *e;

    if (before && before->tables[SERVICE_TABLE_SERVICES] == k->tables[SERVICE_TABLE_SERVICES]) {
        k->directory = part_ref(before->directory);
        for (size_t i = 0; (e = map_each(&before->contested, &i));)
            map_put(&k->contested, e->key, k);
        return;
    }
    k->directory = directory_new(k->domain, STR_NONE);
    for (struct service_table_rows rows = {0}; rows.end < service_table_count(k);) {
        rows = group_at(k, rows.end, service_table_label(k, rows.end));
        list_group(k, rows);
    }
    directory_seal(k->directory);
}

static void list_members(struct service_table *k, const struct service_table *before)
{
    if (packed_count(k->tables[SERVICE_TABLE_MEMBERS]) == 0)
        return;
    if (before && before->tables[SERVICE_TABLE_MEMBERS] == k->tables[SERVICE_TABLE_MEMBERS]) {
        k->members = part_ref(before->members);
        return;
    }
    k->members = member_table_new();
    service_table_add_members(k, k->members);
    member_table_seal(k->members);
}

/* ---- packing ---- */

struct packing {
    const struct service_table *before; /* or NULL */
    struct str domain;
    struct packed_change *changes[SERVICE_TABLE_PARTS];
    size_t counts[SERVICE_TABLE_PARTS];
    struct resource_sum sums[SERVICE_TABLE_PARTS];
    struct arena arena;
    struct buf json;
};

static void remove_from_sum(void *sum, struct str key, struct str json)
{
    struct resource *r = resource_new(key, json);

    resource_sum_remove(sum, r);
    resource_unref(r);
}

/* Replace or delete the packed row of this key. Returns true if `r` is now packed. */
static bool pack_one(struct packing *p, struct str resource_key, const struct resource *r)
{
    struct str service = resource_key, kind = STR_NONE;
    bool has_kind = str_cut(&service, '/', &kind), had_row;
    enum service_table_part table =
        str_eq(kind, STR("members")) ? SERVICE_TABLE_MEMBERS : SERVICE_TABLE_SERVICES;
    struct packed_change change = {0};
    size_t row;

    if (has_kind && (table == SERVICE_TABLE_MEMBERS || str_eq(kind, STR("service"))))
        change.key = service_row_key(service, p->domain, &p->arena);
    if (change.key.n == 0)
        return false;
    had_row = p->before && packed_find(p->before->tables[table], change.key, &row);
    if (had_row)
        emit_row(p->before, table, row, &p->json, remove_from_sum, &p->sums[table]);
    change.is_gone =
        !r || !service_row_encode(table, change.key, r, p->domain, &p->arena, &change.value);
    if (!change.is_gone)
        resource_sum_add(&p->sums[table], r);
    if (had_row || !change.is_gone)
        p->changes[table][p->counts[table]++] = change;
    return !change.is_gone;
}

static struct service_table *apply(struct packing *p)
{
    struct service_table *k = MEM_NEW(struct service_table);

    k->refs = 1;
    k->domain = str_copy(p->domain);
    map_init(&k->contested);
    for (size_t i = 0; i < SERVICE_TABLE_PARTS; i++) {
        k->tables[i] =
            packed_apply(p->before ? p->before->tables[i] : NULL, p->changes[i], p->counts[i]);
        k->sums[i] = p->sums[i];
    }
    list_services(k, p->before);
    list_members(k, p->before);
    return k;
}

/* A map does not shrink. */
static void drop_packed(struct resources *r)
{
    const struct map_entry *e;
    struct map rest = {0};

    for (size_t i = 0; (e = map_each(&r->by_key, &i));) {
        struct resource *one = e->value;

        if (one->is_unpacked)
            map_put(&rest, e->key, one);
        else
            resource_unref(one);
    }
    map_done(&r->by_key);
    r->by_key = rest;
}

void resources_pack(struct resources *r, struct str domain)
{
    struct packing p = {.before = r->known, .domain = r->known ? r->known->domain : domain};
    const struct map_entry *e;
    size_t room = r->deleted.count;

    for (size_t i = 0; (e = map_each(&r->by_key, &i));)
        room += !((const struct resource *)e->value)->is_unpacked;
    arena_init(&p.arena);
    buf_init(&p.json, LIMIT_RESOURCE_BYTES);
    for (size_t i = 0; i < SERVICE_TABLE_PARTS; i++) {
        p.changes[i] = ARENA_ARRAY(&p.arena, room + 1, struct packed_change);
        p.sums[i] = r->known ? r->known->sums[i] : (struct resource_sum){0};
    }
    for (size_t i = 0; (e = map_each(&r->deleted, &i));) {
        if (!map_get(&r->by_key, e->key))
            (void)pack_one(&p, e->key, NULL);
    }
    for (size_t i = 0; (e = map_each(&r->by_key, &i));) {
        struct resource *one = e->value;

        one->is_unpacked = one->is_unpacked || !pack_one(&p, e->key, one);
    }
    if (p.counts[SERVICE_TABLE_SERVICES] + p.counts[SERVICE_TABLE_MEMBERS] > 0) {
        struct service_table *k = apply(&p);

        service_table_unref(r->known);
        r->known = k;
        drop_packed(r);
    }
    map_done(&r->deleted);
    buf_done(&p.json);
    arena_done(&p.arena);
}
