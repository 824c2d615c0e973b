/* Stored documents that leave access wider than they say, and changes that make them so. */
#include "mesh/analysis/parts.h"

#include "mesh/analysis/ports.h"
#include "mesh/analysis/sites.h"
#include "mesh/document/decode.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/site.h"

#define KIND_BIT(kind) (UINT64_C(1) << (kind))

_Static_assert(KIND_COUNT <= 64, "a kind is a bit");

#define OUTBOUND (KIND_BIT(KIND_MESH_CONFIG) | KIND_BIT(KIND_SIDECAR))
#define ENTRIES  (KIND_BIT(KIND_SERVICE_ENTRY) | OUTBOUND)
/* These decide which workloads a destination has, and whether they accept plaintext. */
#define WORKLOADS                                                                                  \
    (KIND_BIT(KIND_PEER_AUTHENTICATION) | KIND_BIT(KIND_SERVICE) | KIND_BIT(KIND_SERVICE_ENTRY))
#define BACKENDS                                                                                   \
    (WORKLOADS | KIND_BIT(KIND_GATEWAY) | KIND_BIT(KIND_VIRTUAL_SERVICE) |                         \
     KIND_BIT(KIND_HTTP_ROUTE) | KIND_BIT(KIND_GRPC_ROUTE))
#define SITES (WORKLOADS | KIND_BIT(KIND_GATEWAY) | KIND_BIT(KIND_AUTHORIZATION_POLICY))

enum input {
    ANY_DOCUMENT, /* it has no nodes */
    PROTECTING,   /* only one that protects something */
    WITH_NODES,   /* the same, but it is decoded again */
};

/* The checks whose unsafe findings can last. */
static const struct {
    enum kind_id kind;
    void (*check)(struct world *w, const struct check *c, const struct object *o);
    uint64_t reads; /* a change of these kinds can make an untouched document unsafe */
    enum input input;
} checks[] = {
    {KIND_AUTHORIZATION_POLICY, policies_check, KIND_BIT(KIND_REQUEST_AUTHENTICATION), PROTECTING},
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
    {KIND_WASM_PLUGIN, selectors_check, 0, PROTECTING},
    {KIND_WASM_PLUGIN, extensions_check, 0, PROTECTING},
    {KIND_TRAFFIC_EXTENSION, selectors_check, 0, PROTECTING},
    {KIND_TRAFFIC_EXTENSION, extensions_check, 0, PROTECTING},
    {KIND_VIRTUAL_SERVICE, uncaptured_check, ENTRIES, PROTECTING},
    {KIND_VIRTUAL_SERVICE, routes_check_twins, 0, PROTECTING},
    {KIND_VIRTUAL_SERVICE, merged_routes_check, 0, PROTECTING},
    {KIND_VIRTUAL_SERVICE, gateway_protections_check_routes, 0, PROTECTING},
    {KIND_VIRTUAL_SERVICE, gateway_protections_check_sites, SITES, ANY_DOCUMENT},
    {KIND_VIRTUAL_SERVICE, route_effects_check, 0, WITH_NODES},
    {KIND_DESTINATION_RULE, uncaptured_check, ENTRIES, ANY_DOCUMENT},
    {KIND_DESTINATION_RULE, destination_rules_check_wider, KIND_BIT(KIND_DESTINATION_RULE),
     ANY_DOCUMENT},
    {KIND_DESTINATION_RULE, selectors_check, 0, PROTECTING},
    {KIND_DESTINATION_RULE, policy_effects_check, 0, WITH_NODES},
    {KIND_SERVICE_ENTRY, uncaptured_check_entry, OUTBOUND, ANY_DOCUMENT},
    {KIND_GATEWAY, gateways_check_rivals, 0, ANY_DOCUMENT},
    {KIND_GATEWAY, sites_check_open, WORKLOADS, ANY_DOCUMENT},
    {KIND_GATEWAY, sites_check_policies, KIND_BIT(KIND_AUTHORIZATION_POLICY), ANY_DOCUMENT},
};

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

    for (size_t i = 0; i < w->touched->count; i++)
        kinds |= KIND_BIT(w->touched->items[i]->meta.kind->id);
    return kinds;
}

static bool is_wanted(size_t row, uint64_t changed)
{
    return changed == 0 || (checks[row].reads & changed);
}

/* Of the documents beyond its own and the root namespace, only those can hold up an editor that
 * restrict the way to its services. These checks tell them from the documents of other teams. */
static bool is_about_backends(size_t row)
{
    return checks[row].check == sites_check_open ||
           checks[row].check == gateway_protections_check_password ||
           checks[row].check == gateway_protections_check_sites;
}

void unsafe_check(struct world *w, const struct object *o, struct findings *f)
{
    const bool protects = protection_is_in(o), is_binding = world_is_binding(w, o->meta.ns);
    struct findings own;

    findings_init(&own, f->arena);
    for (size_t i = 0; i < COUNT(checks); i++) {
        if (checks[i].kind == o->meta.kind->id && is_wanted(i, w->changed_kinds) &&
            (protects || checks[i].input == ANY_DOCUMENT) && (is_binding || is_about_backends(i)))
            checks[i].check(w, &(struct check){&o->meta, &own},
                            checks[i].input == WITH_NODES ? with_nodes(o, f->arena) : o);
    }
    for (const struct finding *x = own.first; x; x = x->next) {
        if (x->is_unsafe)
            findings_take(f, x);
    }
}

static void visit_unsafe(struct world *w, validate_unsafe_fn *found, void *arg)
{
    uint64_t kinds = 0;

    for (size_t i = 0; i < COUNT(checks); i++)
        kinds |= is_wanted(i, w->changed_kinds) ? KIND_BIT(checks[i].kind) : 0;
    for (enum kind_id kind = 0; kind < KIND_COUNT; kind++) {
        struct multimap_list list = world_of_kind(w, kind);

        for (size_t i = 0; (kinds & KIND_BIT(kind)) && i < list.count; i++) {
            struct findings f;
            struct arena a;

            arena_init(&a);
            findings_init(&f, &a);
            if (!world_is_derived(w, list.items[i]))
                unsafe_check(w, list.items[i], &f);
            if (f.first)
                found(arg, list.items[i], f.first);
            arena_done(&a);
        }
    }
}

void validate_find_unsafe(const struct validate_index *index, const struct validate_scope *scope,
                          validate_unsafe_fn *found, void *arg)
{
    struct world w;

    world_init(&w, index, scope);
    visit_unsafe(&w, found, arg);
    world_done(&w);
}

/* The documents of the change are refused for any unsafe finding, except that a site may be sent
 * again with a gap that it has had. */
static void note_exposed(void *arg, const struct object *o, const struct finding *x)
{
    struct world *w = arg;

    (void)x;
    if (site_is_gateway(o) || !world_touched(w, o->meta.kind->id, o->meta.ns, o->meta.name))
        object_list_add(&w->exposed, &w->scratch, validate_index_find(w->index, &o->meta));
}

void unsafe_find_exposed(struct world *w)
{
    w->changed_kinds = touched_kinds(w);
    if (w->changed_kinds)
        visit_unsafe(w, note_exposed, w);
}
