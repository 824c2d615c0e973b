/* Calls to mesh hosts by their own addresses, as configuration from before the mesh makes them.
 * They are forwarded to the original destination over mutual TLS, without the service's routes and
 * subsets. The bytes pass as TCP, and the called host's agent detects the protocol.
 *
 * One listener and one cluster serve all addresses, so hosts can come and go without a new
 * snapshot.
 */
#include "mesh/compile/endpoints.h"
#include "mesh/compile/parts.h"
#include "mesh/kinds/mesh_config.h"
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

void compile_members(struct compiler *b)
{
    const struct addr nowhere = {0};
    struct tcp_filling t = {.b = b};
    bool has_members = b->c->members != NULL;
    struct cluster *c;

    for (size_t i = 0; i < b->self->service_count; i++)
        has_members |= is_container(&b->self->services[i]);
    if (!has_members || (b->mesh && !b->mesh->auto_mtls))
        return;
    t.listener = compile_new_listener(STR("members"), LISTENER_OUTBOUND, APP_TCP, &nowhere);
    t.listener->identity = arena_str(&t.listener->part.arena, b->identity);
    compile_listener_who(t.listener, &b->who);
    compile_add_plain_tcp_route(&t, STR("default"), STR(MEMBERS_CLUSTER));
    compile_tcp_end(&t);
    snapshot_add_listener(b->out, t.listener);
    c = compile_new_cluster(b, STR(MEMBERS_CLUSTER), CLUSTER_ENDPOINTS);
    c->protocol = APP_TCP;
    c->balance = BALANCE_DIALLED;
    c->tcp_idle_ms = 0; /* the called agent applies the idleTimeout of its service */
    compile_name_service(c, STR("unknown"), STR(MEMBERS_CLUSTER), STR("unknown"));
    c->endpoints = compile_member_endpoints(b->c, b->self);
    snapshot_add_cluster(b->out, c);
}
