/* VirtualServices against the Gateways, services and subsets that they name, and each other. */
#include "mesh/analysis/parts.h"

#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/service.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

#define PORTS_LISTED_MAX 8u
#define SUBSETS_LISTED   16u

static enum severity missing_severity(const struct world *w)
{
    return world_is_partial(w) ? SEVERITY_WARNING : SEVERITY_ERROR;
}

/* ---- Gateways ---- */

static struct str gateway_label(struct world *w, struct str ref, struct str ns)
{
    struct str full = model_gateway_ref(&w->scratch, ref, ns);

    return arena_printf(&w->scratch, "%s %.*s", kind_get(KIND_GATEWAY)->name, STR_ARG(full));
}

static const struct object *touched_gateway(struct world *w, struct str ref, struct str ns)
{
    struct str name = model_gateway_ref(&w->scratch, ref, ns), of = STR_NONE;

    return str_cut(&name, '/', &of) ? world_touched(w, KIND_GATEWAY, of, name) : NULL;
}

static void check_gateways(struct world *w, const struct check *c, const struct node *message,
                           const struct str *gateways, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct object *deleted;
        struct finding *x;

        if (str_eq(gateways[i], STR("mesh")) ||
            index_labelled(w->index, gateway_label(w, gateways[i], c->m->ns)))
            continue;
        deleted = world_is_bystander(w, c) ? touched_gateway(w, gateways[i], c->m->ns) : NULL;
        if (deleted) {
            world_fail_in_use(w, c, deleted, STR_NONE);
            continue;
        }
        x = object_report(c->f, c->m, check_element(message, "gateways", i), FIND_REFERENCE,
                          missing_severity(w), "there is no %.*s",
                          STR_ARG(gateway_label(w, gateways[i], c->m->ns)));
        x->hint =
            STR("apply the Gateway first or together with this, or name it as \"namespace/name\"");
    }
}

static void check_bindings(struct world *w, const struct check *c, const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->gateways_count; i++) {
        const struct object *g =
            index_labelled(w->index, gateway_label(w, vs->gateways[i], c->m->ns));

        if (g)
            gateways_check_binding(w, c, vs, g, check_element(vs->node, "gateways", i));
    }
}

/* ---- destinations ---- */

/* "v1, v2"; empty: there are none. */
static struct str subsets_of(const struct world *w, struct str fqdn, struct arena *a)
{
    struct multimap_list list = multimap_get(&w->index->policies, fqdn);
    struct str out = STR_NONE;
    const struct object *o;
    size_t count = 0;

    while (count <= SUBSETS_LISTED && (o = pop_last(&list))) {
        const struct destination_rule *r = o->spec;

        for (size_t i = 0; i < r->subsets_count && count <= SUBSETS_LISTED; i++, count++)
            out = arena_printf(a, "%.*s%s%.*s", STR_ARG(out), out.n ? ", " : "",
                               STR_ARG(count < SUBSETS_LISTED ? r->subsets[i].name : STR("...")));
    }
    return out;
}

static bool is_policy_of(struct world *w, const struct object *o, struct str fqdn)
{
    const struct destination_rule *r = o ? o->spec : NULL;

    return r && o->meta.kind->id == KIND_DESTINATION_RULE &&
           match_host(model_fqdn(&w->scratch, r->host, o->meta.ns, w->index->domain), fqdn);
}

/* A DestinationRule of the host that the change replaces or deletes. */
static const struct object *touched_policy(struct world *w, struct str fqdn)
{
    for (size_t i = 0; i < w->touched->count; i++) {
        if (is_policy_of(w, w->replaced[i], fqdn))
            return w->touched->items[i];
    }
    return NULL;
}

static void fail_subset(struct world *w, const struct check *c, const struct destination *d,
                        struct str fqdn)
{
    const struct object *policy = world_is_bystander(w, c) ? touched_policy(w, fqdn) : NULL;
    struct str others = subsets_of(w, fqdn, c->f->arena);

    if (policy) {
        world_fail_in_use(
            w, c, policy,
            arena_printf(&w->scratch, ", which sends to its subset \"%.*s\"", STR_ARG(d->subset)));
        return;
    }
    object_report(c->f, c->m, check_member(d->node, "subset"), FIND_REFERENCE, missing_severity(w),
                  "no DestinationRule for %.*s declares the subset \"%.*s\"", STR_ARG(fqdn),
                  STR_ARG(d->subset))
        ->hint = others.n ? arena_printf(c->f->arena, "there is %.*s", STR_ARG(others))
                          : STR("apply the DestinationRule first or together with this");
}

static bool exports_to(const struct str *to, size_t count, struct str own, struct str ns)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(to[i], STR("*")) || str_eq(str_eq(to[i], STR(".")) ? own : to[i], ns))
            return true;
    }
    return count == 0;
}

static bool is_seen_from(const struct virtual_service *vs, struct str own, struct str ns)
{
    return exports_to(vs->export_to, vs->export_to_count, own, ns);
}

static bool is_exported(const struct object *o, struct str ns)
{
    struct str rest = labels_get(&o->meta.annotations, STR(EXPORT_TO_ANNOTATION)), item;
    const struct service_entry *e = o->spec;

    if (o->meta.kind->id == KIND_SERVICE_ENTRY)
        return exports_to(e->export_to, e->export_to_count, o->meta.ns, ns);
    if (rest.n == 0)
        return true;
    while (str_next(&rest, ',', &item)) {
        item = str_trim(item);
        if (exports_to(&item, 1, o->meta.ns, ns))
            return true;
    }
    return false;
}

/* A registered service is public unless a Service document says otherwise. */
static bool is_hidden(const struct known_service *s, struct str ns)
{
    bool is_restricted = !s->is_registered && s->documents.count > 0;

    for (size_t i = 0; i < s->documents.count; i++) {
        if (is_exported(s->documents.items[i], ns))
            return false;
        is_restricted = is_restricted || s->documents.items[i]->meta.kind->id == KIND_SERVICE;
    }
    return is_restricted;
}

/* Public rules are meant for their own namespace at least; others for each that they name. */
static void check_exported(struct world *w, const struct check *c, const struct virtual_service *vs,
                           const struct destination *d, const struct known_service *s)
{
    size_t exports = 1;

    for (size_t i = 0; i < s->documents.count; i++) {
        const struct object *o = s->documents.items[i];

        exports += o->meta.kind->id == KIND_SERVICE_ENTRY
                       ? ((const struct service_entry *)o->spec)->export_to_count
                       : labels_get(&o->meta.annotations, STR(EXPORT_TO_ANNOTATION)).n / 2;
    }
    if (!virtual_service_is_for_mesh(vs) || !world_may_search(w, exports * vs->export_to_count))
        return;
    for (size_t i = 0; i < MAX(vs->export_to_count, 1); i++) {
        struct str ns = vs->export_to_count ? vs->export_to[i] : STR(".");

        if (str_eq(ns, STR(".")) || str_eq(ns, STR("*")))
            ns = c->m->ns;
        if (is_hidden(s, ns))
            WARN_AS(c, FIND_UNKNOWN_HOST, check_member(d->node, "host"),
                    "%.*s is not exported to the namespace %.*s: requests from there are refused",
                    STR_ARG(s->fqdn), STR_ARG(ns));
    }
}

static struct str list_ports(const struct known_service *s, struct arena *a)
{
    struct str out = STR("it has");

    for (size_t i = 0; i < MIN(s->port_count, PORTS_LISTED_MAX); i++)
        out = arena_printf(a, "%.*s%s %u", STR_ARG(out), i ? "," : "", s->ports[i].number);
    return s->port_count > PORTS_LISTED_MAX ? arena_printf(a, "%.*s, ...", STR_ARG(out)) : out;
}

/* Do callers address the destination itself, and so one of its ports? */
static bool is_addressed(struct world *w, const struct check *c, const struct virtual_service *vs,
                         struct str fqdn)
{
    for (size_t i = 0; i < vs->hosts_count; i++) {
        if (!str_eq(world_fqdn(w, vs->hosts[i], c->m->ns), fqdn))
            return false;
    }
    return vs->hosts_count > 0 && vs->gateways_count <= 1 && virtual_service_is_for_mesh(vs);
}

static void check_port(struct world *w, const struct check *c, const struct virtual_service *vs,
                       const struct destination *d, const struct known_service *s)
{
    bool is_there = s->port_count == 0;

    for (size_t i = 0; i < s->port_count; i++)
        is_there = is_there || s->ports[i].number == d->port.number;
    if (d->port.number && !is_there)
        WARN_AS(c, FIND_DESTINATION_PORT, check_member(d->node, "port"),
                "%.*s has no port %u: requests for it are refused", STR_ARG(s->fqdn),
                d->port.number)
            ->hint = list_ports(s, c->f->arena);
    else if (!d->port.number && s->port_count > 1 && !is_addressed(w, c, vs, s->fqdn) &&
             !site_implied_port(c->m, s->fqdn, s->ports, s->port_count))
        WARN_AS(c, FIND_DESTINATION_PORT, d->node,
                "%.*s has several ports, and without port.number the one that the caller "
                "addressed is used",
                STR_ARG(s->fqdn))
            ->hint = list_ports(s, c->f->arena);
}

static bool sends_to_subset(struct world *w, const struct object *o, struct str fqdn)
{
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; i < vs->http_count && world_may_search(w, 1 + vs->http[i].route_count);
         i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++) {
            const struct destination *d = &vs->http[i].route[k].destination;

            if (d->subset.n && str_eq(world_fqdn(w, d->host, o->meta.ns), fqdn))
                return true;
        }
    }
    return false;
}

/* Does the checked document belong to a site that follows a split between subsets in `o`? */
static bool follows_split(const struct check *c, const struct destination *d,
                          const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    bool is_seen = vs->export_to_count == 0;

    for (size_t i = 0; i < vs->export_to_count; i++) {
        const struct str ns = str_eq(vs->export_to[i], STR(".")) ? o->meta.ns : vs->export_to[i];

        is_seen |= str_eq(ns, STR("*")) || str_eq(ns, c->m->ns);
    }
    if (!is_seen || labels_get(&c->m->labels, STR(SITE_LABEL)).n == 0)
        return false;
    for (size_t i = 0; i < vs->http_count; i++) {
        if (site_is_default_rule(&vs->http[i], (uint16_t)d->port.number))
            return vs->http[i].route_count > 0 && vs->http[i].route[0].destination.subset.n > 0;
    }
    return false;
}

/* A request is routed once, so the destination's own rules do not apply at a gateway. A change
 * is told of that if it has either document. */
static void check_bypass(struct world *w, const struct check *c, const struct destination *d,
                         struct str fqdn)
{
    struct multimap_list list = multimap_get(&w->index->mesh_hosts, fqdn);
    const struct object *o = pop_last(&list);

    while (o && (world_is_same(c, o) || !sends_to_subset(w, o, fqdn)))
        o = pop_last(&list);
    if (o && !follows_split(c, d, o) && (!w->wants_breaks_only || o->node))
        WARN_AS(c, FIND_SUBSETS_BYPASSED, d->node,
                "requests from the gateway go to all workloads of %.*s: the subsets that %.*s "
                "chooses do not apply to them",
                STR_ARG(fqdn), STR_ARG(object_label(&w->scratch, &o->meta)))
            ->hint = STR("name the subsets here too");
}

static void warn_of_unknown(struct world *w, const struct check *c, const struct destination *d,
                            struct str fqdn)
{
    struct finding *x =
        WARN_AS(c, FIND_UNKNOWN_HOST, check_member(d->node, "host"),
                "no service is known as %.*s: requests for it are refused until there is one",
                STR_ARG(fqdn));
    size_t at;

    x->hint = services_hint(w, c->f, d->host, c->m->ns);
    if (x->hint.n == 0 && str_find(fqdn, STR("egressgateway."), &at))
        x->hint = STR("an egress gateway needs a Service that selects it; see weft help WEFT2106");
}

void routes_check_destination(struct world *w, const struct check *c,
                              const struct virtual_service *vs, const struct destination *d)
{
    const struct object *rule;
    struct known_service s;
    struct str fqdn;

    if (w->wants_breaks_only && d->subset.n == 0 && !virtual_service_is_for_mesh(vs))
        check_bypass(w, c, d, world_fqdn(w, d->host, c->m->ns));
    if (w->wants_breaks_only && d->subset.n == 0 && w->lost_hosts.count == 0)
        return;
    fqdn = world_fqdn(w, d->host, c->m->ns);
    rule = d->subset.n ? destination_rules_find(w, fqdn, d->subset) : NULL;
    if (d->subset.n && !rule)
        fail_subset(w, c, d, fqdn);
    if (w->wants_breaks_only && !map_get(&w->lost_hosts, fqdn))
        return;
    s = services_find(w, fqdn, c->m->ns);
    if (gateways_check_destination(w, c, d, &s))
        return;
    if (services_lack(w, fqdn, c->m->ns)) {
        warn_of_unknown(w, c, d, fqdn);
        return;
    }
    check_port(w, c, vs, d, &s);
    check_exported(w, c, vs, d, &s);
    /* A rule of the same change, or of a whole set, has the warning itself. */
    if (rule && w->touched && !rule->node && destination_rules_is_empty(w, rule, d->subset, &s))
        WARN_AS(c, FIND_EMPTY_SUBSET, check_member(d->node, "subset"),
                "no workload of %.*s is in the subset \"%.*s\", so requests for it are refused",
                STR_ARG(fqdn), STR_ARG(d->subset));
    if (!w->wants_breaks_only && d->subset.n == 0 && !virtual_service_is_for_mesh(vs))
        check_bypass(w, c, d, fqdn);
}

static void check_destinations(struct world *w, const struct check *c,
                               const struct virtual_service *vs,
                               const struct rule_destination *route, size_t count)
{
    for (size_t i = 0; i < count; i++)
        routes_check_destination(w, c, vs, &route[i].destination);
}

static void check_l4_references(struct world *w, const struct check *c,
                                const struct virtual_service *vs, const struct l4_rule *rules,
                                size_t count)
{
    for (size_t i = 0; i < count; i++) {
        check_destinations(w, c, vs, rules[i].route, rules[i].route_count);
        for (size_t j = 0; j < rules[i].match_count; j++)
            check_gateways(w, c, rules[i].match[j].node, rules[i].match[j].gateways,
                           rules[i].match[j].gateways_count);
    }
}

void routes_check_references(struct world *w, const struct check *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;

    check_gateways(w, c, vs->node, vs->gateways, vs->gateways_count);
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        check_destinations(w, c, vs, r->route, r->route_count);
        if (r->mirror)
            routes_check_destination(w, c, vs, r->mirror);
        for (size_t j = 0; j < r->mirrors_count; j++)
            routes_check_destination(w, c, vs, &r->mirrors[j].destination);
        for (size_t j = 0; j < r->match_count; j++)
            check_gateways(w, c, r->match[j].node, r->match[j].gateways,
                           r->match[j].gateways_count);
    }
    check_l4_references(w, c, vs, vs->tcp, vs->tcp_count);
    check_l4_references(w, c, vs, vs->tls, vs->tls_count);
}

static void check_delegates(struct world *w, const struct check *c,
                            const struct virtual_service *vs)
{
    for (size_t i = 0; w->scope && i < vs->http_count; i++) {
        const struct http_delegate *d = vs->http[i].delegate;
        struct str ns = d && d->ns.n ? d->ns : c->m->ns;

        if (d && !world_find(w, KIND_VIRTUAL_SERVICE, ns, d->name))
            WARN_AS(
                c, FIND_NO_TARGET, d->node,
                "there is no VirtualService %.*s/%.*s: this rule has no effect until there is one",
                STR_ARG(ns), STR_ARG(d->name));
    }
}

/* ---- VirtualServices of one host ---- */

static bool is_public(const struct virtual_service *vs)
{
    return vs->export_to_count == 0 || str_eq(vs->export_to[0], STR("*"));
}

/* Is there a namespace that sees both? */
static bool are_seen_together(struct world *w, const struct object *x, const struct object *y)
{
    const struct virtual_service *a = x->spec, *b = y->spec;

    if (is_public(a))
        return true;
    for (size_t i = 0; i < a->export_to_count && world_may_search(w, 1 + b->export_to_count); i++) {
        if (is_seen_from(b, y->meta.ns,
                         str_eq(a->export_to[i], STR(".")) ? x->meta.ns : a->export_to[i]))
            return true;
    }
    return false;
}

/* A short name is meant to be a service of this namespace. */
static void check_short_hosts(struct world *w, const struct check *c,
                              const struct virtual_service *vs)
{
    const bool in_mesh = virtual_service_is_for_mesh(vs);

    for (size_t i = 0; in_mesh && i < vs->hosts_count; i++) {
        struct str host = vs->hosts[i],
                   fqdn = model_fqdn(&w->scratch, host, c->m->ns, w->index->domain);

        if (str_has(host, '.') || str_has(host, '*') || !services_lack(w, fqdn, c->m->ns))
            continue;
        WARN_AS(c, FIND_UNKNOWN_HOST, check_element(vs->node, "hosts", i),
                "no service is known as %.*s: the rules have no effect until there is one",
                STR_ARG(fqdn))
            ->hint = services_hint(w, c->f, host, c->m->ns);
    }
}

/* Two derived ones differ on purpose: a namespace's own routes precede those of the service. */
const struct object *routes_find_twin(struct world *w, const struct object *o, struct str fqdn)
{
    struct multimap_list list = multimap_get(&w->index->mesh_hosts, fqdn);
    const struct check self = {.m = &o->meta};
    const struct object *twin = pop_last(&list);

    while (twin && (world_is_same(&self, twin) || !are_seen_together(w, o, twin) ||
                    (world_is_derived(w, o) && world_is_derived(w, twin))))
        twin = pop_last(&list);
    return twin;
}

/* Is there an HTTP rule for every port and caller? */
static bool has_general_rule(const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule_match *m = vs->http[i].match;

        if (vs->http[i].match_count == 0 ||
            (!m->port && !m->source_labels.count && !m->source_namespace.n && !m->gateways_count))
            return true;
    }
    return false;
}

/* A narrower exportTo says for whom a document is meant. */
static bool loses_refusal(struct world *w, const struct object *o, const struct object *twin)
{
    return protection_is_in(o) && is_public(o->spec) && is_public(twin->spec) &&
           has_general_rule(twin->spec) && world_is_older(w, twin, o);
}

void routes_check_twins(struct world *w, const struct check *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    const bool in_mesh = virtual_service_is_for_mesh(vs);

    for (size_t i = 0; in_mesh && i < vs->hosts_count; i++) {
        struct str fqdn = model_fqdn(&w->scratch, vs->hosts[i], o->meta.ns, w->index->domain);
        const struct object *twin = routes_find_twin(w, o, fqdn);

        if (!twin)
            continue;
        UNSAFE_IF(loses_refusal(w, o, twin), c, FIND_ROUTE_CONFLICT,
                  check_element(vs->node, "hosts", i),
                  "%.*s has rules for %.*s too; callers in the mesh obey one of the two",
                  STR_ARG(object_label(&w->scratch, &twin->meta)), STR_ARG(fqdn))
            ->hint =
            STR("the nearer exportTo counts, then the older one; put all rules of a host into one "
                "VirtualService, or use delegates");
    }
}

void routes_check(struct world *w, const struct check *c, const struct object *o)
{
    routes_check_references(w, c, o);
    check_bindings(w, c, o->spec);
    check_delegates(w, c, o->spec);
    check_short_hosts(w, c, o->spec);
    routes_check_twins(w, c, o);
}
