/* Rules for calls that no agent sees, because their host has no service or entry. */
#include "mesh/analysis/parts.h"

#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/virtual_service.h"

/* How the host of a rule relates to those of Services and ServiceEntries. */
struct named {
    bool has_service; /* the rule's host covers one of them */
    struct str wider; /* a wildcard that covers the rule's host */
};

static void compare_entries(struct world *w, struct multimap_list list, struct str fqdn,
                            struct named *n)
{
    for (const struct object *o; (o = pop_last(&list));) {
        const struct service_entry *e = o->spec;

        /* Each comparison makes a name. What is not examined gets no warning. */
        if (o->meta.kind->id == KIND_SERVICE_ENTRY && !world_may_search(w, 8 * e->hosts_count)) {
            n->has_service = true;
            return;
        }
        for (size_t i = 0; o->meta.kind->id == KIND_SERVICE_ENTRY && i < e->hosts_count; i++) {
            if (match_host_covers(fqdn, world_fqdn(w, e->hosts[i], o->meta.ns)))
                n->has_service = true;
            else if (match_host_covers(e->hosts[i], fqdn))
                n->wider = e->hosts[i];
        }
    }
}

static struct named find_named(struct world *w, struct str fqdn, struct str ns)
{
    const struct multimap_list exact = multimap_get(&w->index->documented, fqdn);
    const struct str own = arena_printf(&w->scratch, "*.svc.%.*s", STR_ARG(w->index->domain));
    struct named n = {0};

    if (str_has(fqdn, '*')) {
        n.has_service = match_host_covers(fqdn, own) || match_host_covers(own, fqdn);
        n.has_service |=
            multimap_get(&w->index->entries, model_service_key(&w->scratch, ns, fqdn)).count > 0;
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

/* routes.c reports a name without a dot. TLS and TCP rules apply below a wildcard entry. */
static void check_routes(struct world *w, const struct check *c, const struct virtual_service *vs)
{
    for (size_t i = 0; virtual_service_is_for_mesh(vs) && i < vs->hosts_count; i++) {
        const struct node *at = check_element(vs->node, "hosts", i);
        const struct str fqdn = world_fqdn(w, vs->hosts[i], c->m->ns);
        const struct named n = find_named(w, fqdn, c->m->ns);
        struct str hint;

        if (n.has_service || !str_has(vs->hosts[i], '.') || (n.wider.n > 0 && vs->http_count == 0))
            continue;
        hint = services_hint(w, c->f, vs->hosts[i], c->m->ns);
        WARN_AS(c, FIND_UNKNOWN_HOST, at,
                "no service has the host %.*s: HTTP rules apply only at port 80, to calls "
                "that are captured for another reason",
                STR_ARG(fqdn))
            ->hint = hint.n ? hint : STR("add a ServiceEntry with this host");
    }
}

/* destination_rules.c reports an exact host that no entry covers. */
static void check_rule(struct world *w, const struct check *c, const struct destination_rule *r)
{
    const struct node *at = check_member(r->node, "host");
    const struct str fqdn = world_fqdn(w, r->host, c->m->ns);
    const struct named n = find_named(w, fqdn, c->m->ns);

    if (n.has_service || (n.wider.n == 0 && !str_has(fqdn, '*')))
        return;
    WARN_AS(c, FIND_UNKNOWN_HOST, at,
            "no service has the host %.*s: the rule has no effect until there is one",
            STR_ARG(fqdn))
        ->hint = n.wider.n ? arena_printf(c->f->arena,
                                          "add a ServiceEntry with this host, or write the rule "
                                          "for %.*s",
                                          STR_ARG(n.wider))
                           : STR("add a ServiceEntry with this host");
}

void uncaptured_check(struct world *w, const struct check *c, const struct object *o)
{
    if (!w->scope)
        return;
    if (o->meta.kind->id == KIND_VIRTUAL_SERVICE)
        check_routes(w, c, o->spec);
    else
        check_rule(w, c, o->spec);
}
