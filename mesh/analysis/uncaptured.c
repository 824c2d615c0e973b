/* Rules for calls that no agent sees, because their host has no service or entry. */
#include "mesh/analysis/parts.h"

#include "mesh/base/concat.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/snapshot/app_protocol.h"

/* How the host of a rule relates to those of Services and ServiceEntries. */
struct named {
    bool has_service;                 /* the rule's host covers one of them */
    bool has_same;                    /* one of them is the rule's host */
    struct str wider;                 /* a wildcard that covers the rule's host */
    bool has_port_80, has_other_port; /* of the entries with such a wildcard, that may carry HTTP */
};

static void add_wider(struct named *n, const struct service_entry *e, struct str host)
{
    n->wider = host;
    for (size_t i = 0; i < e->ports_count; i++) {
        if (app_protocol_of(e->ports[i].protocol) != APP_TCP)
            *(e->ports[i].number == 80 ? &n->has_port_80 : &n->has_other_port) = true;
    }
}

static void compare_entries(struct world *w, struct multimap_list list, struct str fqdn,
                            struct named *n)
{
    for (const struct object *o; (o = pop_last(&list));) {
        const struct service_entry *e = o->spec;

        /* Each comparison makes a name. What is not examined gets no warning. */
        if (o->meta.kind->id == KIND_SERVICE_ENTRY &&
            !world_may_search(w, (8 + e->ports_count) * e->hosts_count)) {
            n->has_service = n->has_same = true;
            return;
        }
        for (size_t i = 0; o->meta.kind->id == KIND_SERVICE_ENTRY && i < e->hosts_count; i++) {
            const struct str host = world_fqdn(w, e->hosts[i], o->meta.ns);

            n->has_same |= str_eq_nocase(host, fqdn);
            if (match_host_covers(fqdn, host))
                n->has_service = true;
            else if (match_host_covers(e->hosts[i], fqdn))
                add_wider(n, e, e->hosts[i]);
        }
    }
}

static struct named find_named(struct world *w, struct str fqdn, struct str ns)
{
    const struct multimap_list exact = multimap_get(&w->index->documented, fqdn);
    const struct str own = CONCAT(&w->scratch, STR("*.svc."), w->index->domain);
    struct named n = {0};

    if (str_has(fqdn, '*')) {
        n.has_service = match_host_covers(fqdn, own) || match_host_covers(own, fqdn);
        n.has_service |=
            multimap_get(&w->index->entries, model_service_key(&w->scratch, ns, fqdn)).count > 0;
        n.has_same = n.has_service;
        if (!n.has_service)
            compare_entries(w, world_of_kind(w, KIND_SERVICE_ENTRY), fqdn, &n);
        return n;
    }
    compare_entries(w, exact, fqdn, &n);
    if (exact.count == 0)
        compare_entries(w, multimap_get(&w->index->documented, STR("*")), fqdn, &n);
    n.has_service = exact.count > 0 || services_is_registered(w, fqdn, ns) ||
                    (n.wider.n == 0 && !services_lack(w, fqdn, ns));
    return n;
}

static bool has_sidecar_with(struct world *w, struct multimap_list list, enum outbound_mode mode)
{
    for (const struct object *o; world_may_search(w, 1) && (o = pop_last(&list));) {
        const struct sidecar *s = o->spec;

        if (s->outbound_policy && s->outbound_policy->mode == mode)
            return true;
    }
    return false;
}

/* Do calls to a host without a service go out as they are? A service of the mesh may join later,
 * and the server may have an entry that a part of the documents lacks. */
static bool is_open(struct world *w, struct str fqdn, const struct named *n)
{
    if (world_is_partial(w) ||
        str_ends(fqdn, arena_printf(&w->scratch, ".svc.%.*s", STR_ARG(w->index->domain))))
        return false;
    return n->wider.n > 0 || !world_is_registry_only(w) ||
           has_sidecar_with(w, world_of_kind(w, KIND_SIDECAR), OUTBOUND_ALLOW_ANY);
}

/* Calls by a short name of a service, such as web.shop or web.mesh, have mutual TLS anyway. */
static bool is_short_name(struct world *w, struct str host, struct str ns)
{
    struct str name;

    host.n -= str_ends(host, STR(".mesh")) ? STR(".mesh").n : 0;
    if (str_cut(&host, '.', &name))
        ns = host;
    else
        name = host;
    return !str_has(ns, '.') && services_is_registered(w, world_fqdn(w, name, ns), ns);
}

static bool encrypts(struct world *w, const struct destination_rule *r, struct str ns)
{
    const struct client_tls *t = r->traffic_policy ? r->traffic_policy->tls : NULL;

    return protection_policy_encrypts(r->traffic_policy) || destination_rules_subset_encrypts(r) ||
           (t && t->mode == CLIENT_TLS_ISTIO_MUTUAL && !str_has(r->host, '*') &&
            !is_short_name(w, r->host, ns));
}

/* routes.c reports a name without a dot. TLS and TCP rules apply below a wildcard entry. */
static void check_routes(struct world *w, const struct check *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    /* Calls to the host of a gateway meet the rules there. */
    const bool refuses = vs->gateways_count <= 1 && protection_is_in(o);

    for (size_t i = 0; virtual_service_is_for_mesh(vs) && i < vs->hosts_count; i++) {
        const struct node *at = check_element(vs->node, "hosts", i);
        const struct str fqdn = world_fqdn(w, vs->hosts[i], c->m->ns);
        const struct named n = find_named(w, fqdn, c->m->ns);
        /* Entries for some hosts of a wildcard leave the others uncaptured. */
        const bool is_captured = str_has(fqdn, '*') ? n.has_same : n.has_service;
        struct str hint;
        bool is_unsafe;

        if (is_captured || !str_has(vs->hosts[i], '.') || (n.wider.n > 0 && vs->http_count == 0))
            continue;
        is_unsafe = refuses && (!n.has_port_80 || n.has_other_port) && is_open(w, fqdn, &n);
        if (n.has_service && !is_unsafe)
            continue;
        hint = services_hint(w, c->f, vs->hosts[i], c->m->ns);
        UNSAFE_IF(is_unsafe, c, FIND_UNKNOWN_HOST, at,
                  "no service has the host %.*s: HTTP rules apply only at port 80, to calls "
                  "that are captured for another reason",
                  STR_ARG(fqdn))
            ->hint = hint.n ? hint : STR("add a ServiceEntry with this host");
    }
}

static void check_rule(struct world *w, const struct check *c, const struct destination_rule *r)
{
    const struct node *at = check_member(r->node, "host");
    const struct str fqdn = world_fqdn(w, r->host, c->m->ns);
    const struct named n = find_named(w, fqdn, c->m->ns);
    struct str hint;

    if (n.has_service && str_has(fqdn, '*') && !n.has_same && encrypts(w, r, c->m->ns) &&
        is_open(w, fqdn, &n))
        UNSAFE(c, FIND_UNKNOWN_HOST, at,
               "only some hosts of %.*s have a ServiceEntry, so calls to the others get no TLS",
               STR_ARG(fqdn))
            ->hint = STR("write a rule for each host, or add a ServiceEntry with this wildcard");
    if (n.has_service)
        return;
    hint = services_hint(w, c->f, r->host, c->m->ns);
    if (n.wider.n > 0)
        hint = arena_printf(c->f->arena,
                            "add a ServiceEntry with this host, or write the rule for %.*s",
                            STR_ARG(n.wider));
    else if (hint.n == 0 && (encrypts(w, r, c->m->ns) || str_has(fqdn, '*')) &&
             !str_contains(fqdn, ".svc."))
        hint = STR("add a ServiceEntry with this host");
    UNSAFE_IF(encrypts(w, r, c->m->ns) && is_open(w, fqdn, &n), c, FIND_UNKNOWN_HOST, at,
              "no service is known as %.*s: the rule has no effect until there is one",
              STR_ARG(fqdn))
        ->hint = hint;
}

/* The entry's own check has warned of the port, without knowing whether other hosts are refused. */
void uncaptured_check_entry(struct world *w, const struct check *c, const struct object *o)
{
    const struct service_entry_port *port = service_entry_open_port(o->spec);
    const struct str namespaces[] = {c->m->ns, w->root_namespace};
    bool is_closed = port && world_is_registry_only(w);

    for (size_t i = 0; port && i < COUNT(namespaces) && !is_closed; i++)
        is_closed = has_sidecar_with(
            w, index_in_namespace(w->index, KIND_SIDECAR, namespaces[i], &w->scratch),
            OUTBOUND_REGISTRY_ONLY);
    if (is_closed)
        UNSAFE(c, FIND_ANY_ADDRESS, port->node,
               "port %u is open to every address, although REGISTRY_ONLY is in force", port->number)
            ->hint = STR("give addresses, if need be 0.0.0.0/0, or use resolution DNS");
}

void uncaptured_check(struct world *w, const struct check *c, const struct object *o)
{
    if (!w->scope)
        return;
    if (o->meta.kind->id == KIND_VIRTUAL_SERVICE)
        check_routes(w, c, o);
    else
        check_rule(w, c, o->spec);
}
