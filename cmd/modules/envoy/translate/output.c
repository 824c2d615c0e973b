/* What the translator puts out: resources from their trees to their texts, and messages. */
#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/base/xxh64.h"
#include "mesh/format/json.h"

#define NOTES_KEPT (2 * ENVOY_PROBLEMS_MAX) /* the compiler's come first */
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
    if (t->out->notes.count < NOTES_KEPT)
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

/* ---- encoding ---- */

/* Each version of a cluster gets its endpoints under a name of its own. Envoy then asks for them by
 * itself, and the version in use never gets endpoints whose identities it does not accept. */
static void name_endpoints(struct translator *t, struct str cluster_name, struct node *cluster)
{
    struct cluster *assigned = map_get(&t->assigned, cluster_name);
    const struct msg m = {&t->arena, node_get(cluster, STR("eds_cluster_config"))};
    struct msg assignment;
    struct buf text;
    struct str name;

    if (!assigned)
        return;
    buf_init(&text, TYPE_BYTES);
    json_write(cluster, 0, &text);
    name = arena_printf(&t->arena, "%.*s#%016llx", STR_ARG(cluster_name),
                        (unsigned long long)xxh64(buf_str(&text), 0));
    buf_done(&text);
    part_unref(map_put(&t->out->assignments, name, part_ref(assigned)));
    msg_text(m, "service_name", name);
    envoy_config_source(msg_at(m, "eds_config"), &t->in->source, XDS_ENDPOINTS, name);
    if (envoy_resource(t, XDS_ENDPOINTS, name, &assignment))
        envoy_assignment(t, assignment, assigned, assigned->endpoints);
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

static void refuse_size(struct translator *t, const char *what)
{
    if (!t->err.code)
        (void)err_set(&t->err, ERR_LIMIT, "its %s are too large: limit what it sees by a Sidecar",
                      what);
}

struct buf *envoy_encode(struct translator *t, const struct node *message, enum msg_type type)
{
    struct buf *text = envoy_encoded_new(TYPE_BYTES);

    if (t->is_incomplete || t->err.code)
        return text;
    if (t->in->source.api >= ENVOY_REST)
        json_write(message, 0, text);
    else
        (void)!msg_encode(message, type, text, &t->err); /* t->err has it */
    if (text->failed)
        refuse_size(t, "rules");
    return text;
}

static void encode_into(struct translator *t, enum xds_type type, const struct map_entry *e,
                        struct map *out)
{
    envoy_encoded_unref(map_put(out, e->key, envoy_encode(t, e->value, message_types[type])));
}

void envoy_encode_made(struct translator *t)
{
    const struct map_entry *e;

    static_assert(XDS_CLUSTER < XDS_ENDPOINTS, "clusters make their endpoints");
    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        for (size_t i = 0; (e = map_each(&t->made[type], &i));) {
            envoy_check_texts(t, e->key, e->value);
            if (type == XDS_CLUSTER)
                name_endpoints(t, e->key, e->value);
            encode_into(t, type, e, &t->out->resources[type]);
            if (type == XDS_SECRET && respell_files(&t->arena, e->value))
                encode_into(t, type, e, &t->out->respelled);
            if (type == XDS_CLUSTER && skip_warming(e->value))
                encode_into(t, type, e, &t->out->unwarmed);
        }
        map_done(&t->made[type]);
    }
}

static size_t count_bytes(const struct map *resources)
{
    const struct map_entry *e;
    size_t bytes = 0;

    for (size_t i = 0; (e = map_each(resources, &i));)
        bytes += ((const struct buf *)e->value)->n;
    return bytes;
}

void envoy_check_sizes(struct translator *t)
{
    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        size_t bytes = count_bytes(&t->out->resources[type]);

        if (type == XDS_SECRET)
            bytes += count_bytes(&t->out->respelled);
        if (type == XDS_CLUSTER)
            bytes += count_bytes(&t->out->unwarmed);
        if (bytes > TYPE_BYTES)
            refuse_size(t, str_cstr(xds_type_name(type)));
    }
}

/* ---- merging ---- */

static void merge_set(struct map *to, const struct map *from, size_t count_max)
{
    const struct map_entry *e;

    for (size_t i = 0; to->count < count_max && (e = map_each(from, &i));)
        map_put(to, e->key, e->value);
}

static void merge_filters(struct envoy_config *to, const struct envoy_config *from)
{
    struct map *filters = &to->resources[XDS_FILTER];
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&from->resources[XDS_FILTER], &i));) {
        void *idle = map_get(&from->idle_filters, e->key);

        if (map_get(filters, e->key) && (idle || !map_del(&to->idle_filters, e->key)))
            continue;
        envoy_encoded_unref(map_put(filters, e->key, envoy_encoded_ref(e->value)));
        if (idle)
            map_put(&to->idle_filters, e->key, idle);
    }
}

void envoy_merge_rules(struct envoy_config *to, const struct envoy_config *from)
{
    const struct map_entry *e;

    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        if (type != XDS_FILTER && type != XDS_ENDPOINTS)
            envoy_resources_share(&to->resources[type], &from->resources[type]);
    }
    merge_filters(to, from);
    envoy_resources_share(&to->respelled, &from->respelled);
    envoy_resources_share(&to->unwarmed, &from->unwarmed);
    merge_set(&to->log_files, &from->log_files, SIZE_MAX);
    merge_set(&to->problems, &from->problems, ENVOY_PROBLEMS_MAX);
    merge_set(&to->notes, &from->notes, NOTES_KEPT);
    for (size_t i = 0; (e = map_each(&from->assignments, &i));)
        part_unref(map_put(&to->assignments, e->key, part_ref(e->value)));
    if (from->expiry_ms && (!to->expiry_ms || from->expiry_ms < to->expiry_ms))
        to->expiry_ms = from->expiry_ms;
    to->lists_people |= from->lists_people;
}
