/* Stored documents that leave access wider than they say, and changes that make them so. */
#include "mesh/analysis/parts.h"

#include "mesh/analysis/ports.h"
#include "mesh/analysis/sites.h"
#include "mesh/document/decode.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/site.h"

#define DELEGATES KIND_BIT(KIND_COUNT) /* VirtualServices without hosts */

_Static_assert(KIND_COUNT < 64, "a kind is a bit");

#define OUTBOUND (KIND_BIT(KIND_MESH_CONFIG) | KIND_BIT(KIND_SIDECAR))
#define ENTRIES  (KIND_BIT(KIND_SERVICE_ENTRY) | OUTBOUND)
/* These decide which workloads a destination has, and whether they accept plaintext. */
#define WORKLOADS                                                                                  \
    (KIND_BIT(KIND_PEER_AUTHENTICATION) | KIND_BIT(KIND_SERVICE) | KIND_BIT(KIND_SERVICE_ENTRY))
#define BACKENDS                                                                                   \
    (WORKLOADS | KIND_BIT(KIND_GATEWAY) | KIND_BIT(KIND_VIRTUAL_SERVICE) |                         \
     KIND_BIT(KIND_HTTP_ROUTE) | KIND_BIT(KIND_GRPC_ROUTE))
#define SITES (WORKLOADS | KIND_BIT(KIND_GATEWAY) | KIND_BIT(KIND_AUTHORIZATION_POLICY))

static const struct lasting_check checks[] = {
    {KIND_AUTHORIZATION_POLICY, policies_check, KIND_BIT(KIND_REQUEST_AUTHENTICATION), PROTECTING},
    {KIND_AUTHORIZATION_POLICY, connections_check, 0, PROTECTING},
    {KIND_AUTHORIZATION_POLICY, connections_check_addresses, BACKENDS, PROTECTING},
    {KIND_AUTHORIZATION_POLICY, selectors_check, 0, PROTECTING},
    {KIND_AUTHORIZATION_POLICY, gateway_protections_check_password, BACKENDS, PROTECTING},
    {KIND_PEER_AUTHENTICATION, policies_check, 0, PROTECTING},
    {KIND_PEER_AUTHENTICATION, selectors_check, KIND_BIT(KIND_PEER_AUTHENTICATION), PROTECTING},
    {KIND_REQUEST_AUTHENTICATION, selectors_check, 0, PROTECTING},
    {KIND_REQUEST_AUTHENTICATION, ports_check_http, 0, PROTECTING},
    {KIND_SIDECAR, selectors_check, OUTBOUND, PROTECTING},
    {KIND_RATE_LIMIT, selectors_check, 0, PROTECTING},
    {KIND_RATE_LIMIT, rate_limits_check, 0, PROTECTING},
    {KIND_RATE_LIMIT, ports_check_http, 0, PROTECTING},
    {KIND_VIRTUAL_SERVICE, uncaptured_check, ENTRIES, PROTECTING},
    {KIND_VIRTUAL_SERVICE, routes_check_twins, 0, PROTECTING},
    {KIND_VIRTUAL_SERVICE, merged_routes_check, 0, PROTECTING},
    {KIND_VIRTUAL_SERVICE, gateway_protections_check_routes, 0, PROTECTING},
    {KIND_VIRTUAL_SERVICE, gateway_protections_check_sites, SITES | DELEGATES, ANY_DOCUMENT},
    {KIND_VIRTUAL_SERVICE, route_effects_check, 0, WITH_NODES},
    {KIND_DESTINATION_RULE, uncaptured_check, ENTRIES, ANY_DOCUMENT},
    {KIND_DESTINATION_RULE, destination_rules_check_wider, KIND_BIT(KIND_DESTINATION_RULE),
     ANY_DOCUMENT},
    {KIND_DESTINATION_RULE, destination_rules_check_subsets,
     KIND_BIT(KIND_VIRTUAL_SERVICE) | KIND_BIT(KIND_SERVICE_ENTRY), PROTECTING},
    {KIND_DESTINATION_RULE, selectors_check, 0, PROTECTING},
    {KIND_DESTINATION_RULE, policy_effects_check, 0, WITH_NODES},
    {KIND_SERVICE_ENTRY, uncaptured_check_entry, OUTBOUND, ANY_DOCUMENT},
    {KIND_GATEWAY, gateways_check_rivals, 0, ANY_DOCUMENT},
    {KIND_GATEWAY, sites_check_open, WORKLOADS, ANY_DOCUMENT},
    {KIND_GATEWAY, sites_check_policies, KIND_BIT(KIND_AUTHORIZATION_POLICY), ANY_DOCUMENT},
};

/* Return a check of the core, or after those one of a module. NULL past the end. */
static const struct lasting_check *check_at(size_t i)
{
    if (i < COUNT(checks))
        return &checks[i];
    i -= COUNT(checks);
    for (const struct document_module *const *m = document_modules; *m; m++) {
        if (i < (*m)->lasting_check_count)
            return &(*m)->lasting_checks[i];
        i -= (*m)->lasting_check_count;
    }
    return NULL;
}

static const struct object *with_nodes(const struct object *o, struct arena *a)
{
    struct object_list list = {0};
    struct findings ignored;

    if (o->node)
        return o;
    findings_init(&ignored, a);
    documents_decode(&(struct node_document){.root = encode_object(o, a)},
                     &(struct documents_how){0}, a, &list, &ignored);
    return list.count == 1 ? list.items[0] : o;
}

static uint64_t touched_kinds(const struct world *w)
{
    uint64_t kinds = 0;

    for (size_t i = 0; i < w->touched->count; i++) {
        const struct object *o = w->touched->items[i];
        const struct virtual_service *vs = o->spec;

        kinds |= KIND_BIT(o->meta.kind->id);
        if (o->meta.kind->id == KIND_VIRTUAL_SERVICE && vs && vs->hosts_count == 0)
            kinds |= DELEGATES;
    }
    return kinds;
}

static bool is_wanted(const struct lasting_check *row, uint64_t changed)
{
    return changed == 0 || (row->reads & changed);
}

/* Of the documents beyond its own and the root namespace, only those can hold up an editor that
 * restrict the way to its services. These checks tell them from the documents of other teams. */
static bool is_about_backends(const struct lasting_check *row)
{
    return row->check == sites_check_open || row->check == gateway_protections_check_password ||
           row->check == gateway_protections_check_sites;
}

void unsafe_check(struct world *w, const struct object *o, struct findings *f)
{
    const bool protects = protection_is_in(o), is_binding = world_is_binding(w, o->meta.ns);
    const struct lasting_check *row;
    struct findings own;

    findings_init(&own, f->arena);
    for (size_t i = 0; (row = check_at(i)); i++) {
        if (row->kind == o->meta.kind->id && is_wanted(row, w->changed_kinds) &&
            (protects || row->input == ANY_DOCUMENT) && (is_binding || is_about_backends(row)))
            row->check(w, &(struct check){&o->meta, &own},
                       row->input == WITH_NODES ? with_nodes(o, f->arena) : o);
    }
    for (const struct finding *x = own.first; x; x = x->next) {
        if (x->is_unsafe)
            findings_take(f, x);
    }
}

/* Any route may lead past the restrictions of a site. */
static bool concerns_access(const struct world *w, const struct object *o)
{
    return protection_is_in(o) ||
           ((site_is_gateway(o) || o->meta.kind->id == KIND_VIRTUAL_SERVICE) &&
            world_of_kind(w, KIND_AUTHORIZATION_POLICY).count > 0);
}

struct budget {
    size_t steps;
};

/* Each namespace has its own limit of comparisons, so that no team uses up that of another. A
 * document that is not checked in full counts as unsafe. */
static void check_within_budget(struct world *w, struct map *budgets, const struct object *o,
                                struct findings *f)
{
    const size_t steps = w->steps, omitted = w->omitted_searches;
    struct budget *b = map_get(budgets, o->meta.ns);

    if (!b) {
        b = ARENA_NEW(&w->scratch, struct budget);
        map_put(budgets, o->meta.ns, b);
    }
    w->steps = b->steps;
    unsafe_check(w, o, f);
    b->steps = w->steps;
    w->steps = steps;
    if (w->omitted_searches == omitted || !concerns_access(w, o))
        return;
    findings_init(f, f->arena);
    if (world_is_binding(w, o->meta.ns))
        w->unchecked = o;
    UNSAFE((&(struct check){&o->meta, f}), FIND_LIMIT, NULL,
           "too many comparisons are needed to check the protections of its namespace")
        ->hint = STR("delete some of them, or give them fewer hosts and ports");
}

static void visit_unsafe(struct world *w, validate_unsafe_fn *found, void *arg)
{
    const struct lasting_check *row;
    struct map budgets = {0};
    uint64_t kinds = 0;

    for (size_t i = 0; (row = check_at(i)); i++)
        kinds |= is_wanted(row, w->changed_kinds) ? KIND_BIT(row->kind) : 0;
    for (enum kind_id kind = 0; kind < KIND_COUNT; kind++) {
        struct multimap_list list = world_of_kind(w, kind);

        for (size_t i = 0; (kinds & KIND_BIT(kind)) && i < list.count; i++) {
            struct findings f;
            struct arena a;

            arena_init(&a);
            findings_init(&f, &a);
            if (!world_is_derived(w, list.items[i]))
                check_within_budget(w, &budgets, list.items[i], &f);
            if (f.first)
                found(arg, list.items[i], f.first);
            arena_done(&a);
        }
    }
    map_done(&budgets);
}

void validate_find_unsafe(const struct validate_index *index, const struct validate_scope *scope,
                          validate_unsafe_fn *found, void *arg)
{
    struct world w;

    world_init(&w, index, scope);
    visit_unsafe(&w, found, arg);
    world_done(&w);
}

/* The documents of the change have been checked, except that a site may be edited with a gap that
 * it has had. */
static void note_exposed(void *arg, const struct object *o, const struct finding *x)
{
    struct world *w = arg;

    if (x->code != FIND_LIMIT &&
        (site_is_gateway(o) || !world_touched(w, o->meta.kind->id, o->meta.ns, o->meta.name)))
        object_list_add(&w->exposed, &w->scratch, validate_index_find(w->index, &o->meta));
}

/* Routes and policies can always be deleted, so that the check gets within its limit again. */
static bool only_reduces(const struct world *w)
{
    bool does =
        !(w->changed_kinds & (WORKLOADS | OUTBOUND | KIND_BIT(KIND_REQUEST_AUTHENTICATION)));

    for (size_t i = 0; i < w->touched->count && does; i++)
        does = !validate_index_find(w->index, &w->touched->items[i]->meta);
    return does;
}

void unsafe_find_exposed(struct world *w, struct findings *f)
{
    w->changed_kinds = touched_kinds(w);
    if (w->changed_kinds)
        visit_unsafe(w, note_exposed, w);
    if (w->unchecked && !only_reduces(w) && !(w->scope && w->scope->restores == RESTORES_ALL))
        findings_add(f, FIND_LIMIT, SEVERITY_ERROR,
                     "too many comparisons are needed to check that the protections of the "
                     "namespace %.*s still hold",
                     STR_ARG(w->unchecked->meta.ns))
            ->hint = STR("delete some of its routes or policies; weft status names them");
}
