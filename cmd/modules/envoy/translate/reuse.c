/* Listeners, routes, clusters and secrets are translated only if their inputs have changed.
 *
 * Those are the host's view without its endpoints, the rest of struct envoy_input, and the traits
 * of the endpoints: what is read of them outside a ClusterLoadAssignment. When the compiler or the
 * translator starts to read something new, add it here and to reuse_test.c. */
#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/compile/endpoints.h"
#include "mesh/compile/inputs.h"

#define ENDPOINTS "endpoints/"
#define MEMBERS   "members/" /* only for captured calls */
#define MESH      "mesh"     /* needed to read any other resource */

/* ---- inputs ---- */

static void add_view(struct inputs *in, const struct translator *t)
{
    struct resource_sum sum = {0};
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->resources.by_key, &i));) {
        if (str_starts(e->key, STR(ENDPOINTS))) {
            resources_add(&t->out->endpoints, e->key, e->value);
            inputs_text(in, e->key);
        } else if (!str_starts(e->key, STR(MEMBERS))) {
            resource_sum_add(&sum, e->value);
        }
    }
    for (size_t i = 0; i < COUNT(sum.words); i++)
        inputs_number(in, sum.words[i]);
}

/* What the server knows of the host. The rest is in Envoy's node. */
static void add_self(struct inputs *in, const struct self *self)
{
    char address[ADDR_TEXT_MAX];
    const struct str texts[] = {self->host, self->ns, self->identity, self->network,
                                str_from(addr_format_ip(&self->address, address))};

    for (size_t i = 0; i < COUNT(texts); i++)
        inputs_text(in, texts[i]);
    inputs_number(in, self->service_count);
    for (size_t i = 0; i < self->service_count; i++) {
        inputs_text(in, self->services[i].key);
        inputs_text(in, self->services[i].instance);
        inputs_labels(in, &self->services[i].ungranted);
        inputs_labels(in, &self->services[i].namespace_only);
    }
}

static void add_trust(struct inputs *in, const struct envoy_input *from)
{
    inputs_text(in, from->roots);
    inputs_text(in, from->ticket_key);
    inputs_text(in, from->revoked_serials);
    inputs_number(in, from->revoked_holder_count);
    for (size_t i = 0; i < from->revoked_holder_count; i++)
        inputs_text(in, from->revoked_holders[i]);
    for (size_t i = 0; i < from->revocation_count; i++)
        inputs_text(in, from->revocations[i].id);
}

static uint64_t digest_inputs(const struct translator *t)
{
    struct inputs in;
    uint64_t digest;

    inputs_init(&in);
    add_view(&in, t);
    add_self(&in, t->in->self);
    add_trust(&in, t->in);
    digest = inputs_end(&in);
    inputs_done(&in);
    return digest;
}

/* ---- traits of endpoints ---- */

/* A cluster lists the identities and server names of its endpoints, each once. */
static void add_traits(struct inputs *in, const struct cluster *c, const struct endpoint_set *set,
                       struct arena *a)
{
    struct map seen = {0};

    inputs_text(in, c->name);
    inputs_number(in, envoy_awaits_application(c, set));
    for (const struct endpoint *e = set->endpoints; e < set->endpoints + set->count; e++) {
        const struct str peer = arena_printf(a, "%d %d %.*s %.*s", e->is_mesh, e->is_gateway,
                                             STR_ARG(e->identity), STR_ARG(e->sni));

        if (!map_put(&seen, peer, in))
            inputs_text(in, peer);
    }
    map_done(&seen);
}

/* A cluster itself has the names that Envoy resolves. */
static void add_workloads(struct inputs *in, const struct catalog *c)
{
    for (size_t i = 0; i < c->workload_count; i++) {
        if (c->workloads[i]->dns_name.n > 0)
            inputs_unknown(in);
    }
}

/* Returns the digest of the traits, or 0 if they are unknown. The endpoint sets of the service's
 * clusters replace those in t->moved. */
static uint64_t read_traits(struct translator *t, struct resource *endpoints,
                            struct multimap_list clusters)
{
    struct resource *mesh = map_get(&t->resources.by_key, STR(MESH));
    struct resources both;
    struct catalog catalog;
    struct findings f;
    struct inputs in;
    uint64_t digest;

    assert(mesh);
    resources_init(&both);
    resources_add(&both, STR(MESH), mesh);
    resources_add(&both, resource_key(endpoints), endpoints);
    catalog_init(&catalog);
    findings_init(&f, &t->arena);
    inputs_init(&in);
    if (catalog_read(&both, &catalog, &f))
        inputs_unknown(&in);
    add_workloads(&in, &catalog);
    for (size_t i = 0; i < clusters.count; i++) {
        const struct cluster *c = clusters.items[i];
        struct endpoint_set *set =
            compile_endpoints(c, catalog.workloads, catalog.workload_count, NULL);

        add_traits(&in, c, set, &t->arena);
        part_unref(map_put(&t->moved, c->name, set));
    }
    digest = inputs_end(&in);
    inputs_done(&in);
    catalog_done(&catalog);
    resources_done(&both);
    return digest;
}

/* The share of a rate limit depends on the endpoints of such a service. */
static bool is_own_service(const struct self *self, struct str key)
{
    for (size_t i = 0; i < self->service_count; i++) {
        if (str_eq(self->services[i].key, key))
            return true;
    }
    return false;
}

static bool has_same_traits(struct translator *t, const struct envoy_config *previous)
{
    struct multimap by_service = {0};
    const struct map_entry *e;
    bool is_same = true;

    for (size_t i = 0; (e = map_each(&previous->assignments, &i));)
        multimap_add(&by_service, ((const struct cluster *)e->value)->rule->service, e->value);
    for (size_t i = 0; is_same && (e = map_each(&t->out->endpoints.by_key, &i));) {
        const struct str service = str_sub(e->key, sizeof(ENDPOINTS) - 1, e->key.n);
        struct resource *former = map_get(&previous->endpoints.by_key, e->key);
        uint64_t traits;

        assert(former); /* the keys are among the inputs */
        if (resource_same(former, e->value))
            continue;
        traits = read_traits(t, former, multimap_get(&by_service, service));
        is_same = traits != 0 && !is_own_service(t->in->self, service) &&
                  traits == read_traits(t, e->value, multimap_get(&by_service, service));
    }
    multimap_done(&by_service);
    return is_same;
}

/* ---- copies ---- */

static void copy_set(struct map *to, const struct map *from)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(from, &i));)
        map_put(to, e->key, e->value);
}

static void copy_rules(struct envoy_config *to, const struct envoy_config *from)
{
    const struct map_entry *e;

    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        if (type != XDS_ENDPOINTS)
            envoy_resources_share(&to->resources[type], &from->resources[type]);
    }
    envoy_resources_share(&to->respelled, &from->respelled);
    envoy_resources_share(&to->unwarmed, &from->unwarmed);
    copy_set(&to->idle_filters, &from->idle_filters);
    copy_set(&to->log_files, &from->log_files);
    copy_set(&to->problems, &from->problems);
    copy_set(&to->notes, &from->notes);
    for (size_t i = 0; (e = map_each(&from->assignments, &i));)
        map_put(&to->assignments, e->key, part_ref(e->value));
    to->record = str_copy(from->record);
    to->expiry_ms = from->expiry_ms;
    to->lists_people = from->lists_people;
}

bool envoy_reuse_rules(struct translator *t)
{
    const struct envoy_config *previous = t->in->previous;

    t->out->inputs = digest_inputs(t);
    if (!previous || previous->inputs != t->out->inputs || previous->has_due_drain ||
        !str_eq(previous->record, t->in->record) || !has_same_traits(t, previous))
        return false;
    copy_rules(t->out, previous);
    return true;
}
