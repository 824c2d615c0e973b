#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/base/xxh64.h"
#include "mesh/compile/compile.h"
#include "mesh/format/json.h"

#define FILE_NAME_BYTES 100u /* of the resource's name; a hash keeps files apart */
#define MANY_POLLS      100u /* by REST, each cluster has a connection and a poll of its own */
/* Limit (Servers): Size of the resources of one type for an Envoy.
 * If exceeded: Envoy keeps its configuration, and `weft status` reports it. */
#define TYPE_BYTES (XDS_MESSAGE_MAX * XDS_PROXY_SCALE / 2) /* a response adds to them */

static const enum msg_type message_types[XDS_TYPES] = {
    [XDS_LISTENER] = MSG_LISTENER, [XDS_ROUTE] = MSG_ROUTE_CONFIGURATION,
    [XDS_CLUSTER] = MSG_CLUSTER,   [XDS_ENDPOINTS] = MSG_CLUSTER_LOAD_ASSIGNMENT,
    [XDS_SECRET] = MSG_SECRET,     [XDS_FILTER] = MSG_TYPED_EXTENSION_CONFIG,
};

bool envoy_resource(struct translator *t, enum xds_type type, struct str name, struct msg *out)
{
    if (map_get(&t->made[type], name))
        return false;
    *out = msg_any(msg_new(&t->arena), message_types[type]);
    msg_text(*out, type == XDS_ENDPOINTS ? "cluster_name" : "name", name);
    map_put(&t->made[type], name, out->node);
    return true;
}

void envoy_note(struct translator *t, struct str text)
{
    if (t->out->notes.count < 2 * ENVOY_PROBLEMS_MAX) /* the compiler's come first */
        map_put(&t->out->notes, text, t->in->subscriptions);
}

void envoy_problem(struct translator *t, const char *fmt, ...)
{
    struct buf text;
    va_list ap;

    if (t->out->problems.count == ENVOY_PROBLEMS_MAX)
        return;
    buf_init(&text, ERR_TEXT_MAX);
    va_start(ap, fmt);
    buf_vprintf(&text, fmt, ap);
    va_end(ap);
    map_put(&t->out->problems, buf_str(&text), t->in->subscriptions);
    buf_done(&text);
}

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

    catalog_share_view(t->in->catalog, &viewer, t->in->views, &t->out->view);
    view_list(&t->out->view, &t->resources);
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
        rules = compile(catalog, &self, NULL, &f);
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

/* Each version of a cluster gets its endpoints under a name of its own. Envoy then asks for them by
 * itself, and the version in use never gets endpoints whose identities it does not accept. */
static void name_endpoints(struct translator *t, struct str cluster_name, struct node *cluster)
{
    struct cluster *assigned = map_get(&t->assigned, cluster_name);
    const struct msg m = {&t->arena, node_get(cluster, STR("eds_cluster_config"))};
    struct buf text;
    struct str name;

    if (!assigned)
        return;
    buf_init(&text, TYPE_BYTES);
    json_write(cluster, 0, &text);
    name = arena_printf(&t->arena, "%.*s#%016llx", STR_ARG(cluster_name),
                        (unsigned long long)xxh64(buf_str(&text), 0));
    buf_done(&text);
    map_put(&t->out->assignments, name, part_ref(assigned));
    msg_text(m, "service_name", name);
    envoy_config_source(msg_at(m, "eds_config"), &t->in->source, XDS_ENDPOINTS, name);
}

/* Give each file of a rule another name for the same file. Returns whether there is any. */
static bool respell_files(struct arena *a, struct node *n)
{
    bool has_any = str_eq(n->key, STR("filename")) && str_starts(n->text, STR("/")) &&
                   !str_eq(n->text, STR(ENVOY_SYSTEM_AUTHORITIES));

    if (has_any)
        n->text = arena_printf(a, "/.%.*s", STR_ARG(n->text));
    for (struct node *child = n->first; child; child = child->next)
        has_any |= respell_files(a, child);
    return has_any;
}

/* Returns false if the cluster does not wait for names to be resolved. */
static bool skip_warming(struct node *cluster)
{
    struct node *waits = node_get(cluster, STR(ENVOY_WAITS_FOR_DNS));

    if (waits)
        waits->text = STR("false");
    return waits != NULL;
}

static int take_room(struct translator *t, enum xds_type type, const struct buf *text, size_t *room)
{
    if (text->failed || text->n > *room)
        return err_set(&t->err, ERR_LIMIT, "its %s are too large: limit what it sees by a Sidecar",
                       str_cstr(xds_type_name(type)));
    *room -= text->n;
    return 0;
}

static int encode_one(struct translator *t, enum xds_type type, const struct map_entry *e,
                      struct map *out, size_t *room)
{
    struct buf *text = envoy_encoded_new(*room);

    map_put(out, e->key, text);
    if (t->in->source.api >= ENVOY_REST)
        json_write(e->value, 0, text);
    else if (msg_encode(e->value, message_types[type], text, &t->err))
        return -1;
    return take_room(t, type, text, room);
}

static int encode(struct translator *t, enum xds_type type)
{
    size_t room = TYPE_BYTES;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->made[type], &i));) {
        if (encode_one(t, type, e, &t->out->resources[type], &room) ||
            (type == XDS_SECRET && respell_files(&t->arena, e->value) &&
             encode_one(t, type, e, &t->out->respelled, &room)) ||
            (type == XDS_CLUSTER && skip_warming(e->value) &&
             encode_one(t, type, e, &t->out->unwarmed, &room)))
            return -1;
    }
    return 0;
}

static int keep_assignment(struct translator *t, struct str name, size_t *room)
{
    struct buf *text = map_get(&t->in->previous->resources[XDS_ENDPOINTS], name);

    assert(text);
    map_put(&t->out->resources[XDS_ENDPOINTS], name, envoy_encoded_ref(text));
    return take_room(t, XDS_ENDPOINTS, text, room);
}

static void translate_endpoints(struct translator *t, bool has_former_rules)
{
    struct map *out = &t->out->resources[XDS_ENDPOINTS];
    size_t room = TYPE_BYTES;
    const struct map_entry *e;

    for (size_t i = 0; !t->err.code && (e = map_each(&t->out->assignments, &i));) {
        const struct cluster *c = e->value;
        const struct endpoint_set *set =
            has_former_rules ? map_get(&t->moved, c->name) : c->endpoints;
        struct msg m;

        if (!set) {
            (void)keep_assignment(t, e->key, &room); /* t->err has it */
        } else if (envoy_resource(t, XDS_ENDPOINTS, e->key, &m)) {
            envoy_assignment(t, m, c, set);
            (void)encode_one(t, XDS_ENDPOINTS, &(struct map_entry){.key = e->key, .value = m.node},
                             out, &room); /* likewise */
        }
    }
    map_done(&t->made[XDS_ENDPOINTS]);
}

static void translate_rules(struct translator *t)
{
    const struct map_entry *e;
    struct catalog catalog;
    struct snapshot *rules;

    catalog_init(&catalog);
    t->catalog = &catalog;
    t->rules = rules = compile_view(t, &catalog);
    if (rules) {
        envoy_drains_begin(t);
        envoy_listeners(t);
        envoy_drains_end(t);
        envoy_clusters(t);
        envoy_check_texts(t);
        for (size_t i = 0; (e = map_each(&t->made[XDS_CLUSTER], &i));)
            name_endpoints(t, e->key, e->value);
        if (rules->telemetry.concurrency)
            envoy_note(t, STR("Envoy does not get the concurrency of a ProxyConfig; start it with "
                              "--concurrency"));
        if (t->in->source.api == ENVOY_REST && t->assigned.count > MANY_POLLS)
            envoy_note(t, STR("Envoy polls for each of many clusters, and may lose calls during a "
                              "change; use weft envoy-bootstrap --api grpc, or a Sidecar"));
    }
    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        if (!t->is_incomplete && !t->err.code)
            (void)encode(t, type); /* t->err has it */
        map_done(&t->made[type]);
    }
    map_done(&t->host_names);
    map_done(&t->open_clusters);
    map_done(&t->assigned);
    snapshot_unref(rules);
    catalog_done(&catalog);
    t->catalog = NULL;
}

static void translate(struct translator *t)
{
    const struct map_entry *e;
    bool has_former_rules;

    arena_init(&t->arena);
    resources_init(&t->resources);
    make_view(t);
    has_former_rules = envoy_reuse_rules(t);
    if (!has_former_rules)
        translate_rules(t);
    if (!t->is_incomplete)
        translate_endpoints(t, has_former_rules);
    for (size_t i = 0; (e = map_each(&t->moved, &i));)
        part_unref(e->value);
    map_done(&t->moved);
    resources_done(&t->resources);
    arena_done(&t->arena);
}

/* An agent subscribes to a service at its first call. Envoy cannot wait for that, so the
 * translation finds out what is needed. */
int envoy_config_make(const struct envoy_input *in, struct envoy_config *out, struct err *err)
{
    for (;;) { /* each round adds a subscription, or is the last */
        struct envoy_config config = {0};
        struct translator t = {.in = in, .out = &config};

        view_init(&config.view);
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
    for (enum xds_type type = 0; type < XDS_TYPES; type++)
        envoy_resources_done(&c->resources[type]);
    envoy_resources_done(&c->respelled);
    map_done(&c->idle_filters);
    envoy_resources_done(&c->unwarmed);
    map_done(&c->log_files);
    map_done(&c->problems);
    map_done(&c->notes);
    view_done(&c->view);
    str_free(c->record);
    *c = (struct envoy_config){0};
}
