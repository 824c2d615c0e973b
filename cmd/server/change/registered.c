#include "cmd/server/change/registered.h"

#include "cmd/common/credential.h"
#include "cmd/server/publish/label_grants.h"
#include "mesh/kinds/gateway.h"
#include "store/records/registry.h"

/* Registered names are NAME.NAMESPACE.svc.DOMAIN, in lower case. */
static const struct registry_service *find_service(const struct server_state *s, struct str fqdn)
{
    const struct registry_service *svc = NULL;
    struct str rest, name, home;
    struct arena a;

    arena_init(&a);
    rest = arena_lower(&a, fqdn);
    if (str_cut(&rest, '.', &name) && str_cut(&rest, '.', &home))
        svc = registry_service(s->registry, home, name);
    arena_done(&a);
    return svc && str_eq_nocase(svc->fqdn, fqdn) ? svc : NULL;
}

static bool knows_host(void *arg, struct str fqdn, struct str ns)
{
    (void)ns; /* any namespace's service may be a destination */
    return find_service(arg, fqdn) != NULL;
}

static bool has_member(void *arg, struct str id)
{
    const struct server_state *s = arg;
    const struct registry_host *h = registry_host(s->registry, id);

    return h && h->state != REGISTRY_EJECTED;
}

/* The catalog gives a port without a name the same default. */
static struct service_port *ports_of(const struct registry_port *from, size_t count,
                                     struct arena *a)
{
    struct service_port *to = ARENA_ARRAY(a, count + 1, struct service_port);

    for (size_t i = 0; i < count; i++)
        to[i] = (struct service_port){.number = from[i].service_port ? from[i].service_port
                                                                     : from[i].port,
                                      .target_port = from[i].port,
                                      .name = from[i].name.n ? from[i].name : STR("default"),
                                      .protocol = from[i].protocol};
    return to;
}

static size_t service_ports(void *arg, struct str fqdn, struct arena *a, struct service_port **out)
{
    const struct registry_service *svc = find_service(arg, fqdn);

    if (!svc)
        return 0;
    *out = ports_of(svc->ports, svc->port_count, a);
    return svc->port_count;
}

/* Workloads of hosts that are away or drained count too: documents are written for them as well. */
static size_t workloads(void *arg, struct arena *a, struct known_workload **out)
{
    const struct server_state *s = arg;
    const struct registry_workload *w;
    size_t count = 0;

    for (size_t i = 0; registry_workload_each(s->registry, &i);)
        count++;
    *out = ARENA_ARRAY(a, count + 1, struct known_workload);
    count = 0;
    for (size_t i = 0; (w = registry_workload_each(s->registry, &i));) {
        const struct registry_host *host = registry_host(s->registry, w->host);
        struct label *labels = ARENA_ARRAY(a, w->label_count + 1, struct label);

        for (size_t k = 0; k < w->label_count; k++)
            labels[k] = (struct label){w->labels[k].name, w->labels[k].value};
        (*out)[count++] = (struct known_workload){
            .role = w->port_count || w->consul.n ? ROLE_OF_SERVICE : ROLE_OF_GATEWAY,
            .ns = w->ns,
            .name = w->service,
            .account = w->account,
            .labels = {labels, w->label_count},
            .ports = ports_of(w->ports, w->port_count, a),
            .port_count = w->port_count,
            .host = host ? host->name : STR_NONE,
            .is_on_loopback = w->is_on_loopback};
    }
    return count;
}

/* A gateway has no port of its own. */
static bool is_selected(const struct server_state *s, const struct registry_workload *w,
                        const struct object *gateway)
{
    return w->port_count == 0 && w->consul.n == 0 &&
           registry_workload_has(w, &((const struct gateway *)gateway->spec)->selector) &&
           (str_eq(w->ns, gateway->meta.ns) || label_grants_select_gateway(s, w, gateway));
}

static bool gateway_ns(void *arg, const struct object *gateway, size_t *i, struct str *ns)
{
    const struct server_state *s = arg;
    const struct registry_workload *w;

    while ((w = registry_workload_each(s->registry, i))) {
        if (!is_selected(s, w, gateway))
            continue;
        *ns = w->ns;
        return true;
    }
    return false;
}

bool registered_host_serves(const struct server_state *s, struct str host_id,
                            const struct object *gateway)
{
    size_t count;
    const struct registry_workload *list = registry_workloads_of(s->registry, host_id, &count);

    for (size_t i = 0; i < count; i++) {
        if (is_selected(s, &list[i], gateway) && gateway_reaches(gateway, list[i].ns))
            return true;
    }
    return false;
}

struct validate_scope registered_scope(struct server_state *s)
{
    return (struct validate_scope){.trust_domain = s->settings.trust_domain,
                                   .root_namespace = s->settings.root_namespace,
                                   .knows_host = knows_host,
                                   .has_member = has_member,
                                   .service_ports = service_ports,
                                   .workloads = workloads,
                                   .gateway_ns = gateway_ns,
                                   .check_credential = credential_check,
                                   .arg = s};
}
