#include "cmd/agent/health/last_instance.h"

#include "cmd/agent/health/drains.h"
#include "cmd/agent/state/state.h"
#include "mesh/format/json_writer.h"

void last_instance_ask(struct agent_state *a, const struct drains *d)
{
    for (size_t i = 0; a->uplink && i < a->self.service_count; i++) {
        const struct local_service *s = &a->self.services[i];

        if (!s->is_gateway && drains_has(d, s))
            agent_subscribe(a, s->key);
    }
}

static bool is_served(const struct agent_state *a, const struct drains *d, struct str key)
{
    for (size_t i = 0; i < a->self.service_count; i++) {
        if (str_eq(a->self.services[i].key, key) && !drains_has(d, &a->self.services[i]))
            return true;
    }
    for (size_t i = 0; i < a->catalog.workload_count; i++) {
        const struct workload *x = a->catalog.workloads[i];

        if (str_eq(x->service, key) && !str_eq(x->host_id, a->self.host_id) && !x->withdrawn.n &&
            !x->is_last_resort)
            return true;
    }
    return false;
}

/* The services of services.d have no key yet. Empty for one that is refused. */
static struct str find_key(const struct agent_state *a, const struct local_service *s)
{
    for (size_t i = 0; i < a->self.service_count; i++) {
        if (str_eq(a->self.services[i].ns, s->ns) && str_eq(a->self.services[i].name, s->name))
            return a->self.services[i].key;
    }
    return STR_NONE;
}

void last_instance_write(struct agent_state *a, const struct drains *d,
                         const struct local_service *s, struct json_writer *w)
{
    struct str key = find_key(a, s);

    if (s->is_gateway || key.n == 0 || !map_get(&a->catalog.subscribed, key))
        return;
    agent_refresh_catalog(a);
    json_bool(w, "servedElsewhere", is_served(a, d, key));
}
