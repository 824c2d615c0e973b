/* Host names: what defines them, and ServiceEntries that contradict each other. */
#include "mesh/analysis/parts.h"

#include "mesh/catalog/catalog.h"
#include "mesh/kinds/mesh_networks.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/schema/identity.h"

bool services_is_registered(const struct world *w, struct str fqdn, struct str ns)
{
    return w->scope && w->scope->knows_host && w->scope->knows_host(w->scope->arg, fqdn, ns);
}

static bool covers(struct world *w, const struct object *o, struct str fqdn)
{
    const struct service_entry *e = o->spec;

    for (size_t i = 0; o->meta.kind->id == KIND_SERVICE_ENTRY && i < e->hosts_count; i++) {
        struct str host = world_fqdn(w, e->hosts[i], o->meta.ns);

        if (str_eq(host, fqdn) || (str_starts(host, STR("*")) && match_host(host, fqdn)))
            return true;
    }
    return false;
}

/* Wildcard entries count only for a name that no document has exactly. */
static struct object_list documents_of(struct world *w, struct str fqdn)
{
    struct multimap_list list = multimap_get(&w->index->documented, fqdn);
    bool is_exact = list.count > 0 && !str_has(fqdn, '*');
    struct object_list found = {0};

    if (!is_exact)
        list = multimap_get(&w->index->documented, STR("*"));
    for (size_t i = 0; i < list.count; i++) {
        if (is_exact || covers(w, list.items[i], fqdn))
            object_list_add(&found, &w->scratch, list.items[i]);
    }
    return found;
}

bool services_know(struct world *w, struct str fqdn, struct str ns)
{
    return (!str_has(fqdn, '*') && multimap_get(&w->index->documented, fqdn).count > 0) ||
           services_is_registered(w, fqdn, ns) || documents_of(w, fqdn).count > 0;
}

bool services_lack(struct world *w, struct str fqdn, struct str ns)
{
    size_t at;

    if (!w->scope || (world_is_partial(w) && str_find(fqdn, STR(".svc."), &at)))
        return false;
    return !services_know(w, fqdn, ns);
}

static void add_port(struct known_service *s, struct map *seen, const struct service_port *p)
{
    if (!map_put(seen, (struct str){(const char *)&p->number, sizeof(p->number)}, s))
        s->ports[s->port_count++] = *p;
}

static struct known_service collect(struct world *w, struct str fqdn, struct str ns)
{
    struct known_service s = {.fqdn = fqdn, .is_registered = services_is_registered(w, fqdn, ns)};
    struct service_port *own = NULL, p;
    size_t own_count = 0, room = 1;
    struct map seen = {0};

    s.documents = documents_of(w, fqdn);
    if (s.is_registered && !w->scope->service_ports)
        return s;
    if (s.is_registered)
        own_count = w->scope->service_ports(w->scope->arg, fqdn, &w->scratch, &own);
    for (size_t i = 0; i < s.documents.count; i++) {
        for (size_t k = 0; catalog_offered_port(s.documents.items[i], k, &p); k++)
            room++;
    }
    s.ports = ARENA_ARRAY(&w->scratch, room + own_count, struct service_port);
    for (size_t i = 0; i < own_count; i++)
        add_port(&s, &seen, &own[i]);
    for (size_t i = 0; i < s.documents.count; i++) {
        for (size_t k = 0; catalog_offered_port(s.documents.items[i], k, &p); k++)
            add_port(&s, &seen, &p);
    }
    map_done(&seen);
    return s;
}

struct known_service services_find(struct world *w, struct str fqdn, struct str ns)
{
    const struct str key = model_service_key(&w->scratch, ns, fqdn);
    struct known_service *s = map_get(&w->services, key);

    if (!s) {
        s = ARENA_NEW(&w->scratch, struct known_service);
        *s = collect(w, fqdn, ns);
        map_put(&w->services, key, s);
    }
    return *s;
}

static const struct service_entry *entry_of(const struct object *o)
{
    return o->meta.kind->id == KIND_SERVICE_ENTRY ? o->spec : NULL;
}

bool services_is_unresolved(const struct known_service *s)
{
    for (size_t i = 0; i < s->documents.count; i++) {
        const struct service_entry *e = entry_of(s->documents.items[i]);

        if (!e || (e->resolution != RESOLUTION_NONE && e->resolution != RESOLUTION_DYNAMIC_DNS))
            return false;
    }
    return !s->is_registered && s->documents.count > 0;
}

static void collect_members(struct world *w, struct workload_query q, const struct labels *subset,
                            struct map *found)
{
    struct selection s = workloads_select(w, q);

    for (const struct known_workload *x; (x = selection_next(&s));) {
        uintptr_t key = (uintptr_t)x;

        if (labels_match(&x->labels, subset))
            map_put(found, (struct str){(const char *)&key, sizeof(key)}, w);
    }
}

size_t services_count_endpoints(struct world *w, const struct known_service *s,
                                const struct labels *subset)
{
    struct workload_query named = {.roles = ROLES_OF_AGENTS};
    struct str rest = s->fqdn;
    struct map found = {0};
    size_t count = 0;
    bool is_known = true;

    if (s->is_registered && str_cut(&rest, '.', &named.name) && str_cut(&rest, '.', &named.ns))
        collect_members(w, named, subset, &found);
    for (size_t i = 0; i < s->documents.count; i++) {
        const struct object *o = s->documents.items[i];
        const struct service_entry *e = entry_of(o);
        const struct workload_query selected = {
            .roles = ROLES_ALL, .ns = o->meta.ns, .labels = catalog_service_selector(o)};

        if (selected.labels)
            collect_members(w, selected, subset, &found);
        is_known = is_known && (!e || e->resolution == RESOLUTION_STATIC);
        for (size_t k = 0; e && k < e->endpoints_count; k++)
            count += labels_match(&e->endpoints[k].labels, subset);
    }
    count += found.count;
    map_done(&found);
    return is_known ? count : 0;
}

/* Return a hint for an unknown host. A short name is completed with the rule's namespace, not the
 * caller's (Istio, "Virtual Service", Destination.host). */
struct str services_hint(struct world *w, struct findings *f, struct str host, struct str ns)
{
    if (!str_has(host, '.'))
        return arena_printf(
            f->arena,
            "a short name is a service of the namespace %.*s; one of another is named "
            "%.*s.NAMESPACE.svc.%.*s",
            STR_ARG(ns), STR_ARG(host), STR_ARG(w->index->domain));
    if (!str_ends(host, w->index->domain) &&
        services_know(
            w, arena_printf(&w->scratch, "%.*s.svc.%.*s", STR_ARG(host), STR_ARG(w->index->domain)),
            ns))
        return arena_printf(f->arena, "only a short name is completed: write %.*s.svc.%.*s",
                            STR_ARG(host), STR_ARG(w->index->domain));
    return STR_NONE;
}

/* ---- ServiceEntries of one host ---- */

static void warn_of_no_part(const struct check *c, const struct service_entry *e, size_t host,
                            struct str with)
{
    WARN_AS(c, FIND_ENTRY_CONFLICT, check_element(e->node, "hosts", host),
            "%.*s defines %.*s too, and says otherwise: only the older of the two counts",
            STR_ARG(with), STR_ARG(e->hosts[host]));
}

/* Another entry of the namespace that the host cannot be shared with, or NULL. */
static const struct object *find_conflicting_entry(struct world *w, const struct object *o,
                                                   struct str host)
{
    struct multimap_list list =
        multimap_get(&w->index->entries, model_service_key(&w->scratch, o->meta.ns, host));
    const struct object *other = pop_last(&list);

    while (other && (str_eq(other->meta.name, o->meta.name) || service_entries_agree(o, other)))
        other = pop_last(&list);
    return other;
}

/* Does the mesh run a service of that name in the namespace of the entry? */
static bool is_run_here(struct world *w, const struct object *o, struct str host)
{
    struct str fqdn = world_fqdn(w, host, o->meta.ns);
    struct str own =
        arena_printf(&w->scratch, ".%.*s.svc.%.*s", STR_ARG(o->meta.ns), STR_ARG(w->index->domain));

    return str_ends(fqdn, own) && services_is_registered(w, fqdn, o->meta.ns);
}

static bool has_other_protocol(const struct service_entry *e, const struct service_entry_port *p)
{
    for (size_t i = 0; i < e->ports_count; i++) {
        if (e->ports[i].number == p->number)
            return !str_eq(e->ports[i].protocol, p->protocol);
    }
    return false;
}

static void check_protocols(struct world *w, const struct check *c, const struct service_entry *e,
                            struct str host)
{
    for (size_t i = 0; i < e->ports_count; i++) {
        struct multimap_list list =
            multimap_get(&w->index->entries, model_service_key(&w->scratch, c->m->ns, host));
        const struct object *other = pop_last(&list);

        if (!world_may_search(w, (list.count + 1) * e->ports_count))
            return;
        while (other && !has_other_protocol(other->spec, &e->ports[i]))
            other = pop_last(&list);
        if (other)
            WARN_AS(c, FIND_ENTRY_CONFLICT, e->ports[i].node,
                    "%.*s gives port %u of %.*s another protocol: only the older of the two counts",
                    STR_ARG(object_label(&w->scratch, &other->meta)), e->ports[i].number,
                    STR_ARG(host));
    }
}

static bool has_gateway(struct world *w, struct str network)
{
    const struct object *o =
        world_find(w, KIND_MESH_NETWORKS, w->root_namespace, STR(MESH_NETWORKS_NAME));
    const struct mesh_networks *all = o ? o->spec : NULL;
    const struct labels wanted = {&(struct label){STR_INIT(NETWORK_LABEL), network}, 1};
    struct selection gateways =
        workloads_select(w, (struct workload_query){.roles = ROLE_OF_GATEWAY, .labels = &wanted});

    for (size_t i = 0; all && i < all->networks_count; i++) {
        if (str_eq(all->networks[i].key, network) && all->networks[i].value.gateways_count > 0)
            return true;
    }
    return selection_next(&gateways) != NULL;
}

static void check_network(struct world *w, const struct check *c, const struct workload_entry *e)
{
    if (e->address.n == 0 && e->network.n > 0 && !has_gateway(w, e->network))
        WARN(c, check_member(e->node, "network"),
             "without an address the workload is reached only through a gateway of the network "
             "%.*s, and none is known",
             STR_ARG(e->network))
            ->hint = STR("name the gateway in the document MeshNetworks");
}

void services_check_workload(struct world *w, const struct check *c, const struct object *o)
{
    check_network(w, c, o->spec);
}

/* The calls for such a name would be divided between two unrelated services. */
static void check_imported(struct world *w, const struct check *c, const struct object *o)
{
    const struct service_entry *e = o->spec;
    struct str cluster = labels_get(&o->meta.annotations, STR(CLUSTER_ANNOTATION));

    for (size_t i = 0; cluster.n > 0 && i < e->hosts_count; i++) {
        if (is_run_here(w, o, e->hosts[i]))
            FAIL(c, check_element(e->node, "hosts", i), FIND_VALUE,
                 "%.*s is a service of the cluster %.*s, and also one that a host of this mesh "
                 "has registered",
                 STR_ARG(e->hosts[i]), STR_ARG(cluster))
                ->hint = STR("rename one of them, or leave that Service out of the conversion; if "
                             "no host offers it any more, free the name with weft delete service");
    }
}

static void check_imported_identities(struct world *w, const struct check *c,
                                      const struct object *o)
{
    const struct service_entry *e = o->spec;
    struct identity id;
    struct err invalid;

    if (w->scope && !world_is_partial(w) && e->subject_alt_names_count > 0 &&
        labels_get(&o->meta.annotations, STR(CLUSTER_ANNOTATION)).n > 0 &&
        identity_parse(e->subject_alt_names[0], &id, &invalid) == 0 &&
        !policies_knows_domain(w, id.trust_domain))
        WARN_AS(c, FIND_UNKNOWN_CALLER, check_element(e->node, "subjectAltNames", 0),
                "the trust domain \"%.*s\" is not trusted, so every call to this service fails",
                STR_ARG(id.trust_domain))
            ->hint = STR("add the cluster's root to caCertificates of the MeshConfig, or correct "
                         "--trust-domain of weft convert");
}

void services_check_entry(struct world *w, const struct check *c, const struct object *o)
{
    const struct service_entry *e = o->spec;

    for (size_t i = 0; i < e->hosts_count; i++) {
        const struct object *rival = find_conflicting_entry(w, o, e->hosts[i]);

        if (rival)
            warn_of_no_part(c, e, i, object_label(&w->scratch, &rival->meta));
        else if (!service_entry_adds(e) && is_run_here(w, o, e->hosts[i]))
            WARN_AS(c, FIND_ENTRY_CONFLICT, check_element(e->node, "hosts", i),
                    "the mesh runs %.*s itself, so this entry adds nothing to it: only one with "
                    "location MESH_INTERNAL and resolution STATIC can",
                    STR_ARG(e->hosts[i]));
        else
            check_protocols(w, c, e, e->hosts[i]);
    }
    check_imported(w, c, o);
    check_imported_identities(w, c, o);
    for (size_t i = 0; i < e->endpoints_count; i++)
        check_network(w, c, &e->endpoints[i]);
}
