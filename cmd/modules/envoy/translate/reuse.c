/* What a translation depends on. If only endpoints have changed, the rules are not even compiled.
 *
 * The inputs of the rules are the host's view without its endpoints, the rest of struct
 * envoy_input, and the traits of the endpoints: what is read of them outside a
 * ClusterLoadAssignment. When the compiler or the translator starts to read something new, add it
 * here and to reuse_test.c. */
#include "cmd/modules/envoy/translate/piece.h"

#include "mesh/catalog/selectors.h"
#include "mesh/catalog/site_routes.h"
#include "mesh/compile/endpoints.h"

#define ENDPOINTS "endpoints/"
#define SERVICE   "service/"
#define MEMBERS   "members/" /* only for captured calls */
#define MESH      "mesh"     /* needed to read any other resource */

/* ---- inputs ---- */

static void add_sum(struct inputs *in, const struct resource_sum *sum)
{
    for (size_t i = 0; i < COUNT(sum->words); i++)
        inputs_number(in, sum->words[i]);
}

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
    add_sum(in, &sum);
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

/* ---- the inputs that all pieces have ---- */

/* Does the translator see such a resource only through the listeners and clusters? */
static bool is_in_parts(struct str key)
{
    static const struct str prefixes[] = {
        STR_INIT(ENDPOINTS),
        STR_INIT(MEMBERS),
        STR_INIT(SELECTORS_KEY),
        STR_INIT(SITE_ROUTES_KEY),
        STR_INIT("object/AuthorizationPolicy/"),
        STR_INIT("object/Credential/"),
        STR_INIT("object/DestinationRule/"),
        STR_INIT("object/Gateway/"),
        STR_INIT("object/PeerAuthentication/"),
        STR_INIT("object/RateLimit/"),
        STR_INIT("object/RequestAuthentication/"),
        STR_INIT("object/VirtualService/"),
    };
    bool is = false;

    for (size_t i = 0; i < COUNT(prefixes) && !is; i++)
        is = str_starts(key, prefixes[i]);
    return is;
}

/* What the snapshot has besides its parts. */
static void add_root(struct inputs *in, const struct snapshot *rules)
{
    struct snapshot root;

    memcpy(&root, rules, sizeof(root));
    root.revision = root.listener_count = root.cluster_count = 0;
    root.directory = NULL;
    snapshot_dump(&root, &in->text);
}

/* These are rare, and not in the parts of the clusters that they change. */
static void add_exceptions(struct inputs *in, const struct translator *t)
{
    const struct map_entry *e;

    inputs_number(in, t->open_clusters.count);
    for (size_t i = 0; (e = map_each(&t->open_clusters, &i));)
        inputs_text(in, e->key);
    for (size_t i = 0; (e = map_each(&t->host_names, &i));) {
        if (((const struct workload *)e->value)->uses_first_address)
            inputs_text(in, e->key);
    }
}

void envoy_find_common_inputs(struct translator *t)
{
    struct resource_sum services = {0}, others = {0};
    struct inputs *in = &t->inputs;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->resources.by_key, &i));) {
        if (!is_in_parts(e->key))
            resource_sum_add(str_starts(e->key, STR(SERVICE)) ? &services : &others, e->value);
    }
    add_sum(in, &others);
    add_root(in, t->rules);
    add_exceptions(in, t);
    add_self(in, t->in->self);
    add_trust(in, t->in);
    in->common = inputs_end(in) | 1;
    inputs_begin(in, "services", STR_NONE);
    add_sum(in, &services);
    t->services = inputs_end(in) | 1;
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
 * clusters replace those in `moved`. */
static uint64_t read_traits(struct translator *t, struct resource *endpoints,
                            struct multimap_list clusters, struct map *moved)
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
        part_unref(map_put(moved, c->name, set));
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

static bool has_same_traits(struct translator *t, const struct envoy_config *previous,
                            struct map *moved)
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
        traits = read_traits(t, former, multimap_get(&by_service, service), moved);
        is_same = traits != 0 && !is_own_service(t->in->self, service) &&
                  traits == read_traits(t, e->value, multimap_get(&by_service, service), moved);
    }
    multimap_done(&by_service);
    return is_same;
}

/* ---- copies ---- */

static void copy_rules(struct envoy_config *to, const struct envoy_config *from)
{
    envoy_merge_rules(to, from);
    envoy_pieces_share(&to->pieces, &from->pieces);
    to->rules = snapshot_ref(from->rules);
    to->record = str_copy(from->record);
}

static void move_endpoints(struct translator *t, const struct map *moved)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->out->assignments, &i));) {
        const struct cluster *c = e->value;
        const struct endpoint_set *set = map_get(moved, c->name);
        struct msg m;

        if (set && envoy_resource(t, XDS_ENDPOINTS, e->key, &m))
            envoy_assignment(t, m, c, set);
    }
    envoy_encode_made(t);
    envoy_resources_share(&t->out->resources[XDS_ENDPOINTS],
                          &t->in->previous->resources[XDS_ENDPOINTS]);
}

bool envoy_reuse_rules(struct translator *t)
{
    const struct envoy_config *previous = t->in->previous;
    struct map moved = {0}; /* name of a cluster -> its new struct endpoint_set * */
    const struct map_entry *e;
    bool is_same;

    t->out->inputs = digest_inputs(t);
    t->has_previous_record = previous && str_eq(previous->record, t->in->record);
    is_same = t->has_previous_record && previous->inputs == t->out->inputs &&
              !previous->has_due_drain && has_same_traits(t, previous, &moved);
    if (is_same) {
        copy_rules(t->out, previous);
        move_endpoints(t, &moved);
    }
    for (size_t i = 0; (e = map_each(&moved, &i));)
        part_unref(e->value);
    map_done(&moved);
    return is_same;
}
