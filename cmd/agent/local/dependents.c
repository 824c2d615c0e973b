#include "cmd/agent/local/dependents.h"

#include "cmd/agent/state/state.h"
#include "mesh/catalog/site_routes.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/service_name.h"
#include "proxy/proxy.h"

void dependents_write_sites(const struct agent_state *a, const struct local_service *s,
                            struct json_writer *w)
{
    struct site_routes routes;
    struct arena arena;

    if (s->is_gateway)
        return;
    json_uint(w, "servicePort", s->service_port);
    arena_init(&arena);
    site_routes_read(&a->held, s, &arena, &routes);
    json_array(w, "sites");
    for (size_t i = 0; i < routes.count; i++) {
        json_object(w, NULL);
        json_str(w, "name", routes.items[i].site);
        json_flag(w, "namesPort", routes.items[i].port != 0);
        json_end(w);
    }
    json_end(w);
    arena_done(&arena);
}

struct caller_search {
    struct str service; /* NAMESPACE/NAME */
    struct map found;
};

static void add_caller(void *arg, struct str pair, int64_t last_ms)
{
    struct caller_search *x = arg;
    struct str service;

    (void)last_ms; /* a job may call only once a month */
    if (str_cut(&pair, ' ', &service) && str_eq(service, x->service))
        map_put(&x->found, pair, x);
}

static void write_callers(const struct agent_state *a, struct str service, struct json_writer *w)
{
    struct caller_search x = {.service = service};
    const struct map_entry *e;

    proxy_member_callers(a->proxy, add_caller, &x);
    json_array(w, "callers");
    for (size_t i = 0; (e = map_each(&x.found, &i));)
        json_str(w, NULL, e->key);
    json_end(w);
    map_done(&x.found);
}

static bool is_offered_elsewhere(const struct agent_state *a, struct str key)
{
    for (size_t i = 0; i < a->catalog.workload_count; i++) {
        const struct workload *x = a->catalog.workloads[i];

        if (str_eq(x->service, key) && !str_eq(x->host_id, a->self.host_id) && !x->withdrawn.n)
            return true;
    }
    return false;
}

void dependents_write(struct agent_state *a, struct str service, struct json_writer *w)
{
    const struct service_name name = service_name_read(service);
    struct local_service s = {.ns = name.ns, .name = name.service, .account = name.service};
    const struct service *known = NULL;
    struct arena arena;

    arena_init(&arena);
    agent_name_service(a, &s, &arena);
    if (a->uplink && service_name_ok(&name) && agent_find_service(a, s.key, &arena)) {
        agent_subscribe(a, s.key);
        agent_refresh_catalog(a);
        known = agent_find_service(a, s.key, &arena);
    }
    json_object(w, NULL);
    write_callers(a, arena_printf(&arena, "%.*s/%.*s", STR_ARG(s.ns), STR_ARG(s.name)), w);
    json_flag(w, "pending", known && !map_get(&a->catalog.subscribed, s.key));
    if (known && is_offered_elsewhere(a, s.key)) {
        json_array(w, "portsElsewhere");
        for (size_t i = 0; i < known->port_count; i++)
            json_uint(w, NULL, known->ports[i].number);
        json_end(w);
    }
    json_end(w);
    arena_done(&arena);
}
