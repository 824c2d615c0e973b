#include "cmd/modules/traffic/server/bypass_warning.h"

#include "cmd/modules/traffic/server/bypass.h"
#include "cmd/modules/traffic/server/history/history.h"
#include "cmd/modules/traffic/server/traffic.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/change/change.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/bounded.h"
#include "mesh/catalog/route_needs.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/by_address.h"
#include "store/records/registry.h"

/* Limit (Documents): Services for which one change names the callers that bypass its routes.
 * If exceeded: Those of further services are not named. */
#define BYPASS_WARNINGS_MAX 50u

static void add_service(const struct catalog *all, struct str host, struct str ns, struct arena *a,
                        struct map *routed)
{
    struct service *s = map_get(&all->services_by_fqdn, model_fqdn(a, host, ns, all->domain));

    if (s)
        map_put(routed, arena_printf(a, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name)), s);
}

static bool is_routing_service(const struct object *o)
{
    return o->meta.kind->id == KIND_SERVICE &&
           str_eq(labels_get(&o->meta.annotations, STR(BY_ADDRESS_ANNOTATION)),
                  STR(BY_ADDRESS_ROUTED));
}

/* Add the services whose calls the document routes, by "NAMESPACE/NAME". */
static void add_services(const struct catalog *all, const struct object *o, struct arena *a,
                         struct map *routed)
{
    const struct virtual_service *vs = o->spec;
    const struct route_hooks *route = o->meta.kind->route;

    if (is_routing_service(o))
        add_service(all, o->meta.name, o->meta.ns, a, routed);
    if (o->meta.kind->id == KIND_VIRTUAL_SERVICE && virtual_service_is_for_mesh(vs)) {
        for (size_t i = 0; i < vs->hosts_count; i++)
            add_service(all, vs->hosts[i], o->meta.ns, a, routed);
    }
    for (const struct route_reference *r = route ? route->references(o, a) : NULL; r; r = r->next) {
        if (r->role == ROUTE_PARENT && !str_eq(r->kind, STR("Gateway")))
            add_service(all, r->name, r->ns, a, routed);
    }
}

/* Return the Service with which the change has the calls of `s` routed, or NULL. */
static const struct object *find_routing(const struct change *x, const struct service *s)
{
    for (size_t i = 0; i < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];

        if (is_routing_service(o) && str_eq(o->meta.name, s->name) && str_eq(o->meta.ns, s->ns) &&
            !change_deletes(x, i))
            return o;
    }
    return NULL;
}

/* Does the change bring a route that denies calls to `s`? A rollback may restore one. */
static bool brings_denial(const struct api_call *c, const struct change *x, const struct service *s)
{
    struct map denied = {0};
    bool does;

    for (size_t i = 0; x->restore < 0 && i < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];

        if (!change_deletes(x, i) && x->result->results[i] != REVISION_UNCHANGED &&
            o->meta.kind->id == KIND_VIRTUAL_SERVICE && protection_routes_deny(o->spec))
            add_services(publish_catalog(c->server->publish), o, x->arena, &denied);
    }
    does = map_get(&denied, model_service_key(x->arena, s->ns, s->name));
    map_done(&denied);
    return does;
}

/* Returns false if nobody calls the service by address. */
static bool warn(const struct api_call *c, struct change *x, struct bypass *calls,
                 const struct service *s)
{
    const struct object *routing;
    struct service after = *s;
    struct bypass_list list;
    struct str text, peer = STR_NONE;
    size_t count = 0;

    if (bypass_find(calls, s, STR_NONE).count == 0)
        return false;
    routing = find_routing(x, s);
    if (routing)
        after.monitors = labels_get(&routing->meta.annotations, STR(MONITORS_ANNOTATION));
    list = bypass_find(calls, &after, STR_NONE);
    after.routes_by_address |= routing != NULL;
    for (size_t i = 0; i < list.count; i++) {
        const struct bypass_caller *one = &list.callers[i];

        if (routing && one->is_peer && !one->is_monitor)
            peer = party_label(&one->party, x->arena);
        else if (!routing || one->is_unroutable)
            NEXT_SLOT(list.callers, count, list.count) = *one;
    }
    if (peer.n)
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                     "the instances of %.*s call each other by address, and will reach any "
                     "instance; if they are replicas, list %.*s in " MONITORS_ANNOTATION,
                     STR_ARG(s->name), STR_ARG(peer));
    list.count = count;
    text = bypass_describe(&after, list, x->arena);
    if (text.n && brings_denial(c, x, s))
        findings_add(&x->findings, FIND_NO_EFFECT, SEVERITY_ERROR, "%.*s", STR_ARG(text))->hint =
            STR("a route that answers 401 or 403 does not stop them; use an AuthorizationPolicy");
    else if (text.n)
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING, "%.*s", STR_ARG(text));
    return true;
}

/* Add each name by which a list of monitors can mean a caller. */
static void add_caller_names(const struct registry *r, struct arena *a, struct map *names)
{
    const struct registry_host *h;

    for (size_t i = 0; (h = registry_host_each(r, &i));) {
        size_t count;
        const struct registry_workload *w = registry_workloads_of(r, h->id, &count);

        (void)map_put(names, h->name, names);
        for (size_t k = 0; k < count; k++) {
            (void)map_put(names, w[k].service, names);
            (void)map_put(names,
                          arena_printf(a, "%.*s.%.*s", STR_ARG(w[k].service), STR_ARG(w[k].ns)),
                          names);
        }
    }
}

static void warn_of_monitors(const struct api_call *c, struct change *x,
                             const struct change_result *r)
{
    struct map names = {0};

    for (size_t i = 0, count = 0; i < r->count; i++) {
        const struct object *o = x->objects.items[i];
        struct str rest = labels_get(&o->meta.annotations, STR(MONITORS_ANNOTATION)), item;

        if (rest.n == 0 || r->results[i] == REVISION_UNCHANGED || change_deletes(x, i))
            continue;
        if (names.count == 0)
            add_caller_names(c->server->registry, x->arena, &names);
        while (str_next(&rest, ',', &item)) {
            item = str_trim(item);
            if (!map_get(&names, item) && count++ < BYPASS_WARNINGS_MAX)
                findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                             "the monitor %.*s of Service %.*s is no host or service of the mesh",
                             STR_ARG(item), STR_ARG(o->meta.name));
        }
    }
    map_done(&names);
}

static void warn_of_routes(const struct api_call *c, struct change *x,
                           const struct change_result *r)
{
    const struct history *h = traffic_history(traffic_of(c->server));
    const struct map_entry *e;
    struct map routed = {0};
    struct bypass *calls;
    size_t count = 0;

    if (!c->caller.reads_own) /* it would tell which names other namespaces have */
        warn_of_monitors(c, x, r);
    for (size_t i = 0; h && i < r->count; i++) {
        if (r->results[i] != REVISION_UNCHANGED && !change_deletes(x, i))
            add_services(publish_catalog(c->server->publish), x->objects.items[i], x->arena,
                         &routed);
    }
    if (routed.count == 0)
        return;
    calls = bypass_begin(c->server, h, x->arena);
    for (size_t i = 0; count < BYPASS_WARNINGS_MAX && (e = map_each(&routed, &i));) {
        const struct service *s = e->value;

        count += read_access_allows(&c->caller, s->ns) && warn(c, x, calls, s);
    }
    bypass_end(calls);
    map_done(&routed);
}

int bypass_warning_of_change(const struct server_apply *q)
{
    if (q->step == SERVER_APPLY_EXAMINED)
        warn_of_routes(q->call, q->change, q->result);
    return 0;
}

/* A service that only selects an instance does not count. */
static const struct workload *find_chosen(const struct service *s,
                                          const struct instance_choice *choice)
{
    for (size_t i = 0; i < s->workload_count; i++) {
        if (instance_choice_has(choice, s->workloads[i]) && str_eq(s->workloads[i]->name, s->name))
            return s->workloads[i];
    }
    return NULL;
}

void bypass_warning_of_drain(struct api_call *c, const struct instance_choice *choice,
                             struct node *list)
{
    struct arena *a = &c->arena;
    const struct catalog *all = publish_catalog(c->server->publish);
    struct bypass *calls = bypass_begin(c->server, traffic_history(traffic_of(c->server)), a);

    for (size_t i = 0; i < all->service_count; i++) {
        const struct service *s = all->services[i];
        const struct workload *w = find_chosen(s, choice);
        const struct str text =
            w ? bypass_describe(s, bypass_find(calls, s, w->host), a) : STR_NONE;

        if (text.n > 0)
            node_append(list, node_string(a, text));
    }
    bypass_end(calls);
}
