/* Decide which services exist for a caller.
 *
 * A host name is one service. If several namespaces define it, the caller's wins, then the oldest
 * visible one; the others get neither listener nor name. The caller's Sidecar limits what it sees
 * (scope.h). A service that only rules send to is a cluster without listener or name.
 *
 * An agent keeps most services packed (service_table.h), and unpacks only those that it must
 * compile. Names can collide only between host names with the same first label, so services are
 * unpacked in such groups, and the result is the same as if all were unpacked.
 */
#include <stdlib.h>

#include "mesh/catalog/service_table.h"
#include "mesh/compile/parts.h"
#include "mesh/kinds/common.h"
#include "mesh/snapshot/directory.h"

/* ---- precedence ---- */

/* Order by age. A registered service counts as older than every ServiceEntry. */
static int compare_services(const void *x, const void *y)
{
    const struct service *const *a = x, *const *b = y;

    if ((*a)->since_s != (*b)->since_s)
        return (*a)->since_s < (*b)->since_s ? -1 : 1;
    return str_cmp((*a)->key, (*b)->key);
}

/* Is it exported to the caller, or to a gateway of this host? The server sends what any service of
 * the host may see, which can be more. */
static bool is_visible(const struct compiler *b, const struct service *s)
{
    if (service_is_exported(s, b->ns))
        return true;
    for (size_t i = 0; i < b->self->service_count; i++) {
        const struct local_service *own = &b->self->services[i];

        if (own->is_gateway && service_is_exported(s, own->ns))
            return true;
    }
    return false;
}

/* Only an administrator can export such a host to the root namespace. */
static bool replaces_trusted_host(struct compiler *b, const struct service *s)
{
    return !service_is_exported(s, b->c->root_namespace) &&
           compile_is_trusted_host(b, arena_lower(&b->tmp, s->fqdn), s->ns);
}

static void add_service(struct compiler *b, struct service *s)
{
    struct str fqdn = arena_lower(&b->tmp, s->fqdn);

    if (map_get(&b->by_fqdn, fqdn))
        return;
    map_put(&b->by_fqdn, fqdn, s);
    b->services[b->service_count++] = s;
}

static int claim_of(const struct compiler *b, const struct service *s)
{
    return str_eq(s->ns, b->ns) ? 2 : !s->yields_name;
}

/* NAME.mesh means the service with the strongest claim among those that the caller sees. If several
 * have that claim, the name means none of them. A service that yields the name has no claim. */
static void give_mesh_names(struct compiler *b)
{
    struct map strongest;

    map_init(&strongest);
    for (size_t i = 0; i < b->seen_count; i++) {
        struct service *s = b->services[i];
        const struct service *rival = map_get(&strongest, s->name);

        if (str_eq(s->name, s->fqdn) /* the host of a ServiceEntry */ || claim_of(b, s) == 0)
            continue;
        if (!rival || claim_of(b, s) > claim_of(b, rival)) {
            map_put(&strongest, s->name, s);
            map_put(&b->mesh_names, s->name, s);
        } else if (claim_of(b, s) == claim_of(b, rival)) {
            map_del(&b->mesh_names, s->name);
        }
    }
    map_done(&strongest);
}

static void add_services(struct compiler *b, struct service *const *list, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(list[i]->ns, b->ns))
            add_service(b, list[i]);
    }
    for (size_t i = 0; i < count; i++)
        add_service(b, list[i]);
}

/* The catalog is sorted by key and most services have the same age, so the list is usually in
 * order. */
static void sort_services(struct service **list, size_t count)
{
    size_t i = 1;

    while (i < count && compare_services(&list[i - 1], &list[i]) < 0)
        i++;
    if (i < count)
        qsort(list, count, sizeof(struct service *), compare_services);
}

static bool is_for_other_caller(const struct compiler *b, const struct service *s)
{
    const struct self *self = b->self;
    bool is = b->as && service_is_exported(
                           s, model_caller(self->services, self->service_count, self->ns).ns);

    for (size_t i = 0; i < self->service_count && !is; i++)
        is = self->services[i].calls.is_set && service_is_exported(s, self->services[i].ns);
    return is;
}

/* DNS gives every caller of a host the virtual address of an entry that only one of them sees. The
 * others get a service at that address which dials the real name. */
static void add_neighbours_entry(struct compiler *b, const struct service *s)
{
    struct service *own = ARENA_NEW(&b->tmp, struct service);

    *own = (struct service){.key = s->key,
                            .ns = b->ns,
                            .name = s->name,
                            .fqdn = s->fqdn,
                            .vip4 = s->vip4,
                            .vip6 = s->vip6,
                            .ports = ARENA_ARRAY(&b->tmp, s->port_count + 1, struct service_port),
                            .port_count = s->port_count,
                            .is_external = true,
                            .is_named = true,
                            .since_s = s->since_s,
                            .digest = s->digest};
    for (size_t i = 0; i < s->port_count; i++) {
        own->ports[i] = s->ports[i];
        own->ports[i].target_port = s->ports[i].number;
    }
    add_service(b, own);
}

/* The services in `unseen` keep their host names. */
static void add_neighbours_entries(struct compiler *b, struct service *const *all, size_t count,
                                   struct service *const *unseen, size_t unseen_count)
{
    for (size_t i = 0; i < count; i++) {
        const struct service *s = all[i];
        bool is_wanted = s->since_s && s->vip4.family && !is_visible(b, s) &&
                         is_for_other_caller(b, s) && !str_ends(s->fqdn, b->c->domain) &&
                         compile_passes_unknown(b);

        for (size_t k = 0; k < unseen_count && is_wanted; k++)
            is_wanted = !str_eq_nocase(unseen[k]->fqdn, s->fqdn);
        if (is_wanted)
            add_neighbours_entry(b, s);
    }
}

static void choose_services(struct compiler *b, struct service *const *all, size_t n)
{
    size_t seen = 0, others = 0;
    struct service **sorted = ARENA_ARRAY(&b->tmp, n + 1, struct service *);
    struct service **rest = ARENA_ARRAY(&b->tmp, n + 1, struct service *);

    map_done(&b->by_fqdn);
    map_done(&b->mesh_names);
    map_done(&b->contested);
    map_reserve(&b->by_fqdn, n);
    b->service_count = 0;
    b->services = ARENA_ARRAY(&b->tmp, n + 1, struct service *);
    for (size_t i = 0; i < n; i++) {
        if (!is_visible(b, all[i]) || replaces_trusted_host(b, all[i]))
            continue;
        if (service_is_exported(all[i], b->ns) && scope_sees(&b->scope, all[i]))
            sorted[seen++] = all[i];
        else
            rest[others++] = all[i];
    }
    sort_services(sorted, seen);
    sort_services(rest, others);
    add_services(b, sorted, seen);
    add_neighbours_entries(b, all, n, rest, others);
    b->seen_count = b->service_count;
    give_mesh_names(b);
    add_services(b, rest, others);
    compile_find_contested(b);
}

/* ---- packed services ---- */

struct service_list {
    struct service **items;
    size_t count, cap;
};

static void list_add(struct compiler *b, struct service_list *l, struct service *s)
{
    l->items = compile_room(&b->tmp, l->items, l->count, &l->cap, sizeof(struct service *));
    l->items[l->count++] = s;
}

static void list_rows(struct compiler *b, struct service_list *l, struct service_table_rows rows)
{
    for (size_t i = rows.first; i < rows.end; i++)
        list_add(b, l, service_table_service(b->c->known, i, &b->tmp));
}

static void unpack_group(struct compiler *b, struct service_list *l, struct str host)
{
    struct str label = arena_lower(&b->tmp, directory_label(host));
    struct service_table_rows rows = service_table_group(b->packed, label);

    if (rows.first < rows.end && !map_put(&b->unpacked, label, b))
        list_rows(b, l, rows);
}

static bool is_unpacked(const struct compiler *b, size_t row)
{
    return map_get(&b->unpacked, service_table_label(b->packed, row));
}

/* The order of add_services. */
static bool comes_before(const struct compiler *b, const struct service *x, const struct service *y)
{
    bool is_own = str_eq(x->ns, b->ns);

    return is_own != str_eq(y->ns, b->ns) ? is_own : compare_services(&x, &y) < 0;
}

/* If all destinations are captured, the first service with a port makes that port's listener
 * (compile_unused_by_name). */
static void unpack_port_owners(struct compiler *b, struct service_list *l)
{
    const struct map_entry *e;
    struct map owners;
    struct arena a;

    map_init(&owners);
    arena_init(&a);
    for (size_t i = 0; i < service_table_count(b->packed); i++) {
        const struct service *s =
            is_unpacked(b, i) ? NULL : service_table_service(b->packed, i, &a);

        for (size_t k = 0; s && k < s->port_count; k++) {
            struct str protocol = common_protocol_at(s->ports[k].protocol, s->ports[k].number);
            struct str number = {(const char *)&s->ports[k].number, sizeof(uint16_t)};
            const struct service *owner = map_get(&owners, number);

            if ((app_protocol_of(protocol) != APP_TCP || app_is_tls(protocol)) &&
                (!owner || comes_before(b, s, owner)))
                map_put(&owners, number, service_table_service(b->packed, i, &b->tmp));
        }
        arena_done(&a);
    }
    for (size_t i = 0; (e = map_each(&owners, &i));)
        unpack_group(b, l, ((const struct service *)e->value)->fqdn);
    map_done(&owners);
}

static void unpack_needed(struct compiler *b, struct service_list *l)
{
    const struct map_entry *e;

    for (size_t i = 0; i < b->c->service_count; i++)
        unpack_group(b, l, b->c->services[i]->fqdn);
    for (size_t i = 0; !b->needs_only_unpacked && (e = map_each(&b->c->subscribed, &i));) {
        struct str fqdn = e->key, ns;

        if (str_cut(&fqdn, '/', &ns))
            unpack_group(b, l, fqdn);
    }
    for (size_t i = 0; (e = map_each(&b->packed->contested, &i));)
        unpack_group(b, l, e->key);
    for (size_t i = 0; i < b->self->listener_count; i++)
        unpack_group(b, l, b->self->listeners[i].service);
    if (!b->needs_only_unpacked && compile_takes_unknown(b))
        unpack_port_owners(b, l);
}

/* A Sidecar, or a listener for all hosts, needs every service unpacked. */
static bool needs_all(const struct compiler *b)
{
    bool needs = b->scope.entry_count > 0 || !str_eq(b->c->known->domain, b->c->domain);

    for (size_t i = 0; i < b->self->listener_count; i++)
        needs |= b->self->listeners[i].service.n == 0;
    return needs;
}

static void find_services(struct compiler *b)
{
    /* The list is at capacity, so it is copied before it grows. */
    struct service_list l = {b->c->services, b->c->service_count, b->c->service_count};

    if (b->packed)
        unpack_needed(b, &l);
    else
        list_rows(b, &l, (struct service_table_rows){0, service_table_count(b->c->known)});
    choose_services(b, l.items, l.count);
}

void compile_find_services(struct compiler *b)
{
    b->packed = service_table_count(b->c->known) > 0 && !needs_all(b) ? b->c->known : NULL;
    find_services(b);
}

void compile_unpack_services(struct compiler *b)
{
    if (!b->packed)
        return;
    b->packed = NULL;
    find_services(b);
}

/* ---- looking up ---- */

const struct service *compile_service_at(struct compiler *b, struct str fqdn)
{
    const struct service *s = map_get(&b->by_fqdn, fqdn);

    reuse_read(b->reuse, FACT_SERVICE, fqdn);
    if (!s)
        reuse_read(b->reuse, FACT_PACKED, STR_NONE);
    return s || !b->packed || map_get(&b->unpacked, directory_label(fqdn))
               ? s
               : service_table_find(b->packed, STR_NONE, fqdn, &b->tmp);
}

const struct service *compile_service_in(struct compiler *b, struct str ns, struct str fqdn)
{
    const struct service *s = map_get(&b->c->by_service, model_service_key(&b->tmp, ns, fqdn));

    reuse_read(b->reuse, FACT_SERVICE, arena_lower(&b->tmp, fqdn));
    if (!s)
        reuse_read(b->reuse, FACT_PACKED, STR_NONE);
    return s ? s : service_table_find(b->c->known, ns, fqdn, &b->tmp);
}

static void index_seen_hosts(struct compiler *b)
{
    for (size_t i = 0; i < b->seen_count; i++)
        host_index_add(&b->seen_hosts, arena_lower(&b->tmp, b->services[i]->fqdn), b->services[i]);
    for (size_t i = 0; i < service_table_count(b->packed); i++) {
        struct service *s = is_unpacked(b, i) ? NULL : service_table_service(b->packed, i, &b->tmp);

        if (s)
            host_index_add(&b->seen_hosts, arena_lower(&b->tmp, s->fqdn), s);
    }
    b->has_seen_hosts = true;
}

struct search_below {
    struct str wildcard;
    bool is_found;
};

static void compare_seen(void *arg, void *service)
{
    struct search_below *x = arg;

    x->is_found = x->is_found || match_host(x->wildcard, ((const struct service *)service)->fqdn);
}

bool compile_sees_below(struct compiler *b, struct str wildcard)
{
    struct search_below x = {wildcard, false};

    if (!b->has_seen_hosts)
        index_seen_hosts(b);
    host_index_each(&b->seen_hosts, wildcard, compare_seen, &x);
    return x.is_found;
}
