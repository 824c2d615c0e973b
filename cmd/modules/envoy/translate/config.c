#include "cmd/modules/envoy/translate/piece.h"

#include "mesh/base/xxh64.h"
#include "mesh/compile/compile.h"

#define FILE_NAME_BYTES 100u /* of the resource's name; a hash keeps files apart */
#define MANY_POLLS      100u /* by REST, each cluster has a connection and a poll of its own */
void envoy_need(struct translator *t, struct str service_key)
{
    if (service_key.n && !map_put(t->in->subscriptions, service_key, t->in->subscriptions))
        t->is_incomplete = true;
}

struct str envoy_file_name(struct arena *a, enum xds_type type, struct str name)
{
    char plain[FILE_NAME_BYTES];

    if (xds_type_has_wildcard(type))
        return arena_printf(a, "%s.json", str_cstr(xds_type_name(type)));
    str_fit(plain, sizeof(plain), name);
    for (char *p = plain; *p; p++) {
        if (!strchr("abcdefghijklmnopqrstuvwxyz0123456789.-", *p))
            *p = '_';
    }
    return arena_printf(a, "%s-%s-%016llx.json", str_cstr(xds_type_name(type)), plain,
                        (unsigned long long)xxh64(name, 0));
}

bool envoy_is_resource_file(struct str name)
{
    const size_t digits = 16, tail = digits + sizeof(".json") - 1;
    struct str kind;
    uint64_t hash;

    if (!str_cut(&name, '-', &kind) || name.n <= tail ||
        !str_hex(str_sub(name, name.n - tail, digits), UINT64_MAX, &hash))
        return false;
    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        if (str_eq(kind, xds_type_name(type)))
            return true;
    }
    return false;
}

/* Envoy resolves host names itself. Each gets a placeholder address, so that the compiler makes an
 * endpoint of it. */
static void stand_in_for_names(struct translator *t, struct map *addresses)
{
    for (size_t i = 0; i < t->catalog->workload_count; i++) {
        struct workload *w = t->catalog->workloads[i];
        struct name_addresses *found;

        if (w->dns_name.n == 0)
            continue;
        found = ARENA_NEW(&t->arena, struct name_addresses);
        *found = (struct name_addresses){
            .addrs = &found->first, .count = 1, .first = addr_of_socket(w->dns_name)};
        map_put(addresses, w->dns_name, found);
        map_put(&t->host_names,
                (struct str){(const char *)found->first.ip, sizeof(found->first.ip)}, w);
    }
}

static void make_view(struct translator *t)
{
    const struct self *self = t->in->self;
    const struct viewer viewer = {.ns = self->ns,
                                  .network = self->network,
                                  .address = self->address,
                                  .services = self->services,
                                  .service_count = self->service_count,
                                  .subscriptions = t->in->subscriptions};
    struct view temporary = {0}, *view = t->in->view ? t->in->view : &temporary;

    catalog_share_view(t->in->catalog, &viewer, t->in->views, view, NULL);
    view_list(view, &t->resources);
    view_done(&temporary);
}

static struct snapshot *compile_view(struct translator *t, struct catalog *catalog)
{
    struct self self = *t->in->self;
    struct snapshot *rules = NULL;
    struct map addresses;
    struct findings f;

    map_init(&addresses);
    findings_init(&f, &t->arena);
    if (catalog_read(&t->resources, catalog, &f) == 0) {
        stand_in_for_names(t, &addresses);
        self.name_addresses = &addresses;
        self.is_uncaptured = true;
        rules = compile(catalog, &self, t->in->previous ? t->in->previous->rules : NULL, &f);
    }
    if (!rules)
        (void)findings_err(&f, &t->err);
    for (const struct finding *x = f.first; x; x = x->next) {
        if (x->code == FIND_NOT_PERMITTED)
            envoy_problem(t, "%.*s", STR_ARG(x->detail));
        else if (t->out->notes.count < ENVOY_PROBLEMS_MAX)
            envoy_note(t, x->object.n ? arena_printf(&t->arena, "%.*s: %.*s", STR_ARG(x->object),
                                                     STR_ARG(x->detail))
                                      : x->detail);
    }
    map_done(&addresses);
    return rules;
}

static void translate_snapshot(struct translator *t)
{
    envoy_find_open_clusters(t);
    envoy_find_common_inputs(t);
    envoy_drains_begin(t);
    envoy_listeners(t);
    envoy_drains_end(t);
    envoy_clusters(t);
    if (t->rules->telemetry.concurrency)
        envoy_note(t, STR("Envoy does not get the concurrency of a ProxyConfig; start it with "
                          "--concurrency"));
    if (t->in->source.api == ENVOY_REST && t->out->assignments.count > MANY_POLLS)
        envoy_note(t, STR("Envoy polls for each of many clusters, and may lose calls during a "
                          "change; use weft envoy-bootstrap --api grpc, or a Sidecar"));
}

static void translate_rules(struct translator *t)
{
    struct catalog catalog;

    catalog_init(&catalog);
    t->catalog = &catalog;
    t->rules = t->out->rules = compile_view(t, &catalog);
    if (t->rules)
        translate_snapshot(t);
    map_done(&t->host_names);
    map_done(&t->open_clusters);
    map_done(&t->assigned);
    catalog_done(&catalog);
    t->catalog = NULL;
}

static void translate(struct translator *t)
{
    arena_init(&t->arena);
    resources_init(&t->resources);
    inputs_init(&t->inputs);
    make_view(t);
    if (!envoy_reuse_rules(t))
        translate_rules(t);
    envoy_check_sizes(t);
    inputs_done(&t->inputs);
    resources_done(&t->resources);
    arena_done(&t->arena);
}

/* An agent subscribes to a service at its first call. Envoy cannot wait for that, so the
 * translation finds out what is needed. */
int envoy_config_make(const struct envoy_input *in, struct envoy_config *out, struct err *err)
{
    for (;;) { /* each round adds a subscription, or is the last */
        struct envoy_config config = {0};
        struct translator t = {.in = in, .whole = &config, .out = &config};

        resources_init(&config.endpoints);
        translate(&t);
        if (!t.is_incomplete && !t.err.code) {
            *out = config;
            return 0;
        }
        envoy_config_done(&config);
        if (t.err.code) {
            *err = t.err;
            return -1;
        }
    }
}

bool envoy_config_same(const struct envoy_config *a, const struct envoy_config *b)
{
    const struct map_entry *e;

    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        if (a->resources[type].count != b->resources[type].count)
            return false;
        for (size_t i = 0; (e = map_each(&a->resources[type], &i));) {
            const struct buf *other = map_get(&b->resources[type], e->key);

            if (!other || !envoy_encoded_same(other, e->value))
                return false;
        }
    }
    return true;
}

void envoy_config_done(struct envoy_config *c)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&c->assignments, &i));)
        part_unref(e->value);
    map_done(&c->assignments);
    resources_done(&c->endpoints);
    envoy_pieces_done(&c->pieces);
    snapshot_unref(c->rules);
    for (enum xds_type type = 0; type < XDS_TYPES; type++)
        envoy_resources_done(&c->resources[type]);
    envoy_resources_done(&c->respelled);
    map_done(&c->idle_filters);
    envoy_resources_done(&c->unwarmed);
    map_done(&c->log_files);
    map_done(&c->problems);
    map_done(&c->notes);
    str_free(c->record);
    *c = (struct envoy_config){0};
}
