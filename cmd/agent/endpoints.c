#include "cmd/agent/endpoints.h"

#include "cmd/agent/state/state.h"
#include "mesh/catalog/listing.h"
#include "mesh/catalog/service_table.h"
#include "mesh/compile/endpoints.h"
#include "mesh/schema/role.h"
#include "proxy/proxy.h"

#define ENDPOINTS "endpoints/"
#define MEMBERS   "members/"
#define MESH      "mesh" /* needed to read any other resource */

/* The first member creates the cluster. */
static bool has_packed_members(const struct resources *r)
{
    return r->known && r->known->members;
}

/* Listings may come and go, because they are not compiled. */
static size_t count_compiled(const struct resources *r)
{
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(&r->by_key, &i));)
        count += !listing_is_key(e->key);
    return count;
}

bool endpoints_alone(const struct resources *held, const struct resources *next,
                     struct resources *changed)
{
    const struct map_entry *e;
    bool members_changed = !service_table_same(held->known, next->known, SERVICE_TABLE_MEMBERS);

    if (count_compiled(held) != count_compiled(next) ||
        !service_table_same(held->known, next->known, SERVICE_TABLE_SERVICES) ||
        has_packed_members(held) != has_packed_members(next))
        return false;
    for (size_t i = 0; (e = map_each(&next->by_key, &i));) {
        struct resource *new = e->value, *old = map_get(&held->by_key, e->key);
        bool is_mesh = str_eq(e->key, STR(MESH)), is_members = str_starts(e->key, STR(MEMBERS));

        if ((old && resource_same(old, new) && !is_mesh) || listing_is_key(e->key))
            continue;
        if (!old || !(is_members || str_starts(e->key, STR(ENDPOINTS)) ||
                      (is_mesh && resource_same(old, new))))
            return false;
        members_changed |= is_members;
        resources_add(changed, e->key, new);
    }
    /* All members form one endpoint set. */
    for (size_t i = 0; members_changed && (e = map_each(&next->by_key, &i));) {
        if (str_starts(e->key, STR(MEMBERS)))
            resources_add(changed, e->key, e->value);
    }
    if (members_changed)
        changed->known = service_table_ref(next->known);
    return true;
}

/* Update the clusters of a service: one for each port and subset. */
static void apply_service(const struct agent_state *a, struct str service, const struct catalog *c)
{
    const struct snapshot *s = a->snapshot;

    for (size_t i = 0; i < s->cluster_count; i++) {
        struct endpoint_set *set;

        if (!s->clusters[i]->rule || !str_eq(s->clusters[i]->rule->service, service))
            continue;
        set = compile_endpoints(s->clusters[i], c->workloads, c->workload_count,
                                a->self.name_addresses);
        proxy_set_endpoints(a->proxy, set);
        EACH_MODULE (m, a, set_endpoints)
            m->hooks->set_endpoints(m->self, set);
        part_unref(set);
    }
}

static void apply_members(struct proxy *p, const struct catalog *c, const struct self *self)
{
    struct endpoint_set *set = compile_member_endpoints(c, self);

    proxy_set_endpoints(p, set);
    part_unref(set);
}

/* A new name must be resolved, which only a compile starts. */
static bool has_new_names(const struct catalog *c, const struct self *self)
{
    bool has = false;

    for (size_t i = 0; i < c->workload_count && !has; i++)
        has = c->workloads[i]->dns_name.n &&
              !map_get(self->name_addresses, c->workloads[i]->dns_name);
    return has;
}

/* The share of a rate limit is compiled into the listener. */
static bool moves_a_share(const struct snapshot *s, const struct resources *changed)
{
    const struct map_entry *e;

    for (size_t i = 0; i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        for (size_t k = 0; k < l->limit_count; k++) {
            for (size_t n = 0; l->limits[k].shared_by.n && (e = map_each(&changed->by_key, &n));) {
                if (str_eq(str_sub(e->key, sizeof(ENDPOINTS) - 1, e->key.n),
                           l->limits[k].shared_by))
                    return true;
            }
        }
    }
    return false;
}

int endpoints_apply(const struct agent_state *a, const struct resources *changed, bool *has_roles,
                    struct findings *f)
{
    const struct map_entry *e;
    struct catalog c;
    int rc;

    catalog_init(&c);
    rc = catalog_read(changed, &c, f);
    if (rc == 0 && (has_new_names(&c, &a->self) || moves_a_share(a->snapshot, changed)))
        rc = -1;
    for (size_t i = 0; rc == 0 && (e = map_each(&changed->by_key, &i));) {
        if (str_starts(e->key, STR(ENDPOINTS)))
            apply_service(a, str_sub(e->key, sizeof(ENDPOINTS) - 1, e->key.n), &c);
    }
    for (size_t i = 0; i < c.workload_count; i++)
        *has_roles |= role_is_set(&c.workloads[i]->labels);
    if (rc == 0 && c.members && snapshot_members(a->snapshot))
        apply_members(a->proxy, &c, &a->self);
    agent_tell_modules(a, MODULE_ENDPOINTS);
    catalog_done(&c);
    return rc;
}

void endpoints_apply_name(const struct agent_state *a, struct str dns_name)
{
    const struct catalog *c = &a->catalog;
    struct str last = STR_NONE;

    for (size_t i = 0; i < c->workload_count; i++) {
        const struct workload *w = c->workloads[i];

        if (!str_eq(w->dns_name, dns_name) || str_eq(w->service, last))
            continue;
        last = w->service;
        apply_service(a, w->service, c);
    }
    agent_tell_modules(a, MODULE_ENDPOINTS);
}

bool endpoints_move_members(const struct resources *changed)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&changed->by_key, &i));) {
        if (str_starts(e->key, STR(MEMBERS)))
            return true;
    }
    return changed->known != NULL;
}
