/* Calls to mesh hosts by their own addresses, as configuration from before the mesh makes them.
 * They are forwarded to the original destination over mutual TLS, without the service's routes and
 * subsets. The bytes pass as TCP, and the called host's agent detects the protocol.
 *
 * One listener and one cluster serve all addresses, so hosts can come and go without a new
 * snapshot. The listener also has the addresses whose calls a Service wants routed.
 */
#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/catalog/routed.h"
#include "mesh/compile/endpoints.h"
#include "mesh/compile/parts.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/schema/by_address.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/member_table.h"

static void add_own_address(struct endpoint_set *set, struct addr at)
{
    at.port = 0;
    for (size_t i = 0; i < set->own_address_count; i++) {
        if (addr_same_ip(&set->own_addresses[i], &at))
            return;
    }
    if (at.family)
        set->own_addresses[set->own_address_count++] = at;
}

static bool is_own_identity(const struct self *self, struct str identity)
{
    bool is = false;

    for (size_t i = 0; i < self->service_count && !is; i++)
        is = str_eq(self->services[i].identity, identity);
    return is;
}

/* Hosts on separate networks may share an address, and several services may share a port. */
static void add_own_endpoints(struct endpoint_set *set, const struct self *self,
                              const struct addr *ip, size_t *cap)
{
    for (size_t i = member_table_seek(set->members, ip); i < member_table_count(set->members);
         i++) {
        struct member_address m = member_table_at(set->members, i);

        if (!addr_same_ip(&m.at, ip))
            return;
        if (!is_own_identity(self, m.identity) ||
            (set->count > 0 && addr_eq(&set->endpoints[set->count - 1].addr, &m.at)))
            continue;
        set->endpoints = compile_room(&set->part.arena, set->endpoints, set->count, cap,
                                      sizeof(struct endpoint));
        set->endpoints[set->count] = member_endpoint(&m);
        set->endpoints[set->count++].is_local = true;
    }
}

static bool is_container(const struct local_service *s)
{
    return s->listen.family && container_port_is_chosen(&s->labels, s->port);
}

/* The neighbours of a container call it also while the servers do not list it. */
static void add_containers(struct endpoint_set *set, const struct self *self, size_t *cap)
{
    for (size_t i = 0; i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];
        struct member_address m = {.at = s->listen, .is_strict = true};

        if (!is_container(s) || endpoint_set_has(set, &s->listen))
            continue;
        m.identity = arena_str(&set->part.arena, s->identity);
        m.service = arena_str(&set->part.arena, s->key);
        set->endpoints = compile_room(&set->part.arena, set->endpoints, set->count, cap,
                                      sizeof(struct endpoint));
        set->endpoints[set->count] = member_endpoint(&m);
        set->endpoints[set->count++].is_local = true;
    }
}

struct endpoint_set *compile_member_endpoints(const struct catalog *c, const struct self *self)
{
    struct endpoint_set *set = endpoint_set_of_members(c->members);
    size_t cap = 0;

    set->cluster = STR(MEMBERS_CLUSTER);
    set->own_addresses =
        ARENA_ARRAY(&set->part.arena, 1 + self->address_count + self->service_count, struct addr);
    add_own_address(set, self->address);
    for (size_t i = 0; i < self->address_count; i++)
        add_own_address(set, self->addresses[i]);
    for (size_t i = 0; i < self->service_count; i++)
        add_own_address(set, self->services[i].listen);
    for (size_t i = 0; i < set->own_address_count; i++)
        add_own_endpoints(set, self, &set->own_addresses[i], &cap);
    add_containers(set, self, &cap);
    return set;
}

/* ---- calls that are routed ---- */

/* Several hosts may have one further address, such as that of a bridge. It then means this host. */
static bool means_this_host(const struct self *self, const struct addr *at)
{
    bool is_own = false;

    for (size_t i = 0; i < self->address_count; i++)
        is_own |= addr_same_ip(&self->addresses[i], at);
    for (size_t i = 0; i < self->service_count; i++)
        is_own &= self->services[i].port != at->port;
    return is_own;
}

/* Returns false if the caller keeps reaching the instance at this address. */
static bool find_route(struct compiler *b, const struct service *s,
                       const struct routed_address *from, struct address_route *out)
{
    struct addr *addresses;

    if (compile_service_addresses(b, s, &addresses) == 0 ||
        !scope_sees_port(&b->scope, s, from->port) ||
        (from->network.n && b->who.network.n && !str_eq(from->network, b->who.network)))
        return false;
    *out = (struct address_route){.at = from->at, .to = addr_with_port(addresses[0], from->port)};
    for (size_t i = 0; i < s->port_count; i++) {
        if (s->ports[i].number == from->port)
            out->protocol = app_protocol_of(common_protocol_at(s->ports[i].protocol, from->port));
    }
    return true;
}

static int compare_routes(const void *x, const void *y)
{
    const struct address_route *a = x, *b = y;
    const int order = addr_order(&a->at, &b->at);

    return order ? order : str_cmp(a->service, b->service);
}

/* Of several services with one address, the first key in alphabetical order has it. */
static void keep_routes(struct listener *l, struct address_route *all, size_t count)
{
    qsort(all, count, sizeof(*all), compare_routes);
    l->address_routes = ARENA_ARRAY(&l->part.arena, count, struct address_route);
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || !addr_eq(&all[i].at, &all[i - 1].at))
            NEXT_SLOT(l->address_routes, l->address_route_count, count) = all[i];
    }
}

struct route_list {
    struct address_route *items;
    size_t count, cap;
};

static void add_route(struct compiler *b, const struct service *s, struct str key,
                      const struct routed_address *from, struct route_list *all)
{
    struct address_route one;

    if (!find_route(b, s, from, &one))
        return;
    one.service = key;
    all->items = compile_room(&b->tmp, all->items, all->count, &all->cap, sizeof(one));
    NEXT_SLOT(all->items, all->count, all->cap) = one;
}

static void add_routes(struct compiler *b, struct listener *l)
{
    struct route_list all = {0};

    for (size_t i = 0; i < b->seen_count; i++) {
        const struct service *s = b->services[i];
        struct str key;

        if (s->routed_count == 0 ||
            by_address_is_monitor(s->monitors, b->who.workload, b->who.ns, b->self->host))
            continue;
        key = arena_str(&l->part.arena, s->key);
        for (size_t k = 0; k < s->routed_count; k++) {
            if (!means_this_host(b->self, &s->routed[k].at))
                add_route(b, s, key, &s->routed[k], &all);
        }
        for (const struct former_address *x = routed_find_former(b->self, s); x; x = x->next)
            add_route(b, s, key, &x->from, &all);
    }
    if (all.count > 0)
        keep_routes(l, all.items, all.count);
}

/* It is the same for all callers of the host. */
static struct cluster *cluster_of_members(struct compiler *b)
{
    struct cluster *c;

    if (b->root)
        return part_ref(map_get(&b->root->by_cluster, STR(MEMBERS_CLUSTER)));
    c = compile_new_cluster(b, STR(MEMBERS_CLUSTER), CLUSTER_ENDPOINTS);
    c->protocol = APP_TCP;
    c->balance = BALANCE_DIALLED;
    c->tcp_idle_ms = 0; /* the called agent applies the idleTimeout of its service */
    compile_name_service(c, STR("unknown"), STR(MEMBERS_CLUSTER), STR("unknown"));
    c->endpoints = compile_member_endpoints(b->c, b->self);
    return c;
}

void compile_members(struct compiler *b)
{
    const struct addr nowhere = {0};
    struct tcp_filling t = {.b = b};
    bool has_members = b->c->members != NULL;

    for (size_t i = 0; i < b->self->service_count; i++)
        has_members |= is_container(&b->self->services[i]);
    if (!has_members || (b->mesh && !b->mesh->auto_mtls))
        return;
    t.listener = compile_new_listener(STR("members"), LISTENER_OUTBOUND, APP_TCP, &nowhere);
    t.listener->identity = arena_str(&t.listener->part.arena, b->identity);
    compile_listener_who(t.listener, &b->who);
    compile_add_plain_tcp_route(&t, STR("default"), STR(MEMBERS_CLUSTER));
    compile_tcp_end(&t);
    add_routes(b, t.listener);
    snapshot_add_listener(b->out, t.listener);
    snapshot_add_cluster(b->out, cluster_of_members(b));
}
