#include "cmd/modules/extensions/proxy/wasm_attributes.h"

#include <pthread.h>
#include <string.h>

#include "cmd/modules/extensions/wasm/wasm_message.h"
#include "mesh/base/uninitialized.h"
#include "mesh/snapshot/extension.h"
#include "proxy/http/grpc.h"
#include "proxy/telemetry/attributes.h"
#include "proxy/telemetry/facts.h"

/* Limit (Wasm): Size of the path of a property of a request.
 * If exceeded: The property is left out. */
#define PATH_MAX_BYTES 1024u
/* Limit (Wasm): Size of the value of a property of a request.
 * If exceeded: The property is left out. */
#define VALUE_MAX_BYTES (64u << 10)
#define FACTS_BYTES     (1u << 20) /* no further facts are added to a list of this size */

struct list {
    struct buf *bytes;
    uint32_t *count;
};

static void put(struct list to, struct str path, struct str value)
{
    wasm_put_field(to.bytes, to.count, path, value);
}

static void put_text(struct list to, struct str path, struct str text)
{
    if (text.n > 0)
        put(to, path, text);
}

/* Numbers are little-endian, like the module's memory. */
static struct str encode(uint64_t v, char out[8])
{
    for (size_t i = 0; i < 8; i++)
        out[i] = (char)(v >> 8 * i);
    return (struct str){out, 8};
}

static void put_number(struct list to, struct str path, int64_t v)
{
    char bytes[8];

    put(to, path, encode((uint64_t)MAX(v, 0), bytes));
}

/* ---- attributes ---- */

/* Durations and times are in nanoseconds, as in Envoy. */
static void put_attribute(struct list to, struct str path, const struct stream_info *s,
                          enum attribute id)
{
    const struct attribute_ref a = {.id = id};
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct attribute_value v = attribute_get(s, &a, scratch);

    if (!v.is_there || (id == ATTRIBUTE_RESPONSE_CODE && v.number == 0))
        return;
    switch (attribute_kind(id)) {
    case VALUE_TEXT:
        put(to, path, v.text);
        break;
    case VALUE_NUMBER:
        put_number(to, path, v.number);
        break;
    case VALUE_MS:
    case VALUE_TIME:
        put_number(to, path, v.number * 1000000);
        break;
    case VALUE_BOOL:
        put(to, path, v.number ? STR("\1") : STR("\0"));
        break;
    case VALUE_PORT:
        put_number(to, path, v.address->port);
        break;
    default:
        put(to, path, attribute_text(s, &a, scratch));
        break;
    }
}

/* The part of Istio's node metadata that depends on the workload. */
static void put_workload(struct list to, const struct listener *l)
{
    size_t at;

    put_text(to, STR("node.metadata.WORKLOAD_NAME"), l->workload);
    put_text(to, STR("node.metadata.NAMESPACE"), l->workload_ns);
    put_text(to, STR("node.metadata.LABELS.app"), l->app);
    put_text(to, STR("node.metadata.LABELS.version"), l->version);
    if (str_find(l->identity, STR("/sa/"), &at))
        put_text(to, STR("node.metadata.SERVICE_ACCOUNT"),
                 str_sub(l->identity, at + strlen("/sa/"), l->identity.n));
}

static bool runs(const struct listener *l, const struct extension *e)
{
    for (size_t i = 0; i < l->extension_count; i++) {
        if (str_eq(l->extensions[i]->digest, e->digest))
            return true;
    }
    return false;
}

/* A listener with this extension, or NULL unless all of them belong to one workload. */
static const struct listener *find_only_workload(const struct snapshot *s,
                                                 const struct extension *e)
{
    const struct listener *found = NULL;

    for (size_t i = 0; i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        if (!runs(l, e))
            continue;
        if (found &&
            !(str_eq(found->workload, l->workload) && str_eq(found->workload_ns, l->workload_ns)))
            return NULL;
        found = l;
    }
    return found;
}

void wasm_put_node(const struct snapshot *s, const struct extension *e, struct buf *bytes,
                   uint32_t *count)
{
    const struct listener *l = find_only_workload(s, e);
    const struct list to = {bytes, count};

    put(to, STR("node.id"), s->node);
    put_text(to, STR("node.metadata.NAME"), s->node);
    put_text(to, STR("node.metadata.MESH_ID"), s->trust_domain);
    if (l)
        put_workload(to, l);
}

/* Properties that Envoy provides only to modules. */
static void put_surroundings(struct list to, const struct stream_info *s)
{
    const struct listener *l = s->listener;

    put_text(to, STR("route_name"), s->route);
    put_text(to, STR("cluster_name"), s->cluster ? s->cluster->name : STR_NONE);
    if (!l)
        return;
    put_number(to, STR("listener_direction"), l->kind == LISTENER_OUTBOUND ? 2 : 1);
}

/* Envoy has these even where weft's attributes are absent. They count only then, as later paths. */
static void put_defaults(struct list to, const struct stream_info *s, bool is_first)
{
    if (is_first)
        put(to, STR("connection.requested_server_name"), STR(""));
    if (s->stream)
        put(to, STR("request.query"), STR(""));
    if (s->tries > 0)
        put(to, STR("upstream.transport_failure_reason"), STR(""));
    if (s->status > 0)
        put_number(to, STR("response.grpc_status"), grpc_status_of_http(s->status));
}

/* ---- facts ---- */

static void add_value(struct buf *b, const struct node *n);

static void set_word(struct buf *b, size_t at, size_t v)
{
    char bytes[8];

    if (!b->failed)
        memcpy(b->p + at, encode(v, bytes).p, 4);
}

/* A map has the form of a list of headers. So has a list, whose items are the names. */
static void add_pairs(struct buf *b, const struct node *n)
{
    size_t at = b->n;

    for (size_t i = 0; i <= 2 * n->count; i++)
        buf_add(b, STR("\0\0\0\0"));
    set_word(b, at, n->count);
    for (const struct node *child = n->first; child && !b->failed; child = child->next) {
        for (int is_value = 0; is_value < 2; is_value++) {
            size_t from = b->n;

            if (is_value == (n->kind == NODE_MAP))
                add_value(b, child);
            else if (!is_value)
                buf_add(b, child->key);
            at += 4;
            set_word(b, at, b->n - from);
            buf_addc(b, '\0');
        }
    }
}

/* As Envoy serializes the values of metadata. The JSON reader or Lua has bounded the depth. */
static void add_value(struct buf *b, const struct node *n)
{
    double number = 0;
    uint64_t bits;
    char bytes[8];

    if (n->kind == NODE_MAP || n->kind == NODE_LIST) {
        add_pairs(b, n);
    } else if (n->kind == NODE_BOOL) {
        buf_addc(b, str_eq(n->text, STR("true")) ? '\1' : '\0');
    } else if (n->kind == NODE_NUMBER && str_double(n->text, &number)) {
        memcpy(&bits, &number, sizeof(bits));
        buf_add(b, encode(bits, bytes));
    } else if (n->kind == NODE_STRING) {
        buf_add(b, n->text);
    }
}

/* Put a value, and the members of a map, at `parent` followed by `key`. */
static void put_node(struct list to, struct str parent, struct str key, const struct node *n)
{
    struct buf path, value;

    if (to.bytes->n >= FACTS_BYTES || parent.n + 1 + key.n > PATH_MAX_BYTES)
        return;
    buf_init(&path, PATH_MAX_BYTES + 1);
    buf_init(&value, VALUE_MAX_BYTES);
    buf_add(&path, parent);
    if (parent.n > 0)
        buf_addc(&path, '.');
    buf_add(&path, key);
    add_value(&value, n);
    if (!value.failed)
        put(to, buf_str(&path), buf_str(&value));
    buf_done(&value);
    for (const struct node *m = n->kind == NODE_MAP ? n->first : NULL; m; m = m->next)
        put_node(to, buf_str(&path), m->key, m);
    buf_done(&path);
}

/* The first of two equal paths counts, so the token comes first, and the names that modules have
 * chosen come last. */
static void put_facts(struct list to, const struct stream_info *s)
{
    static const struct str own = STR_INIT("wasm.");
    struct buf filter;

    buf_init(&filter, PATH_MAX_BYTES);
    if (s->token)
        put_node(to, STR("metadata.filter_metadata." FACTS_TOKEN_FILTER), STR(FACTS_TOKEN_KEY),
                 s->token->claims);
    for (const struct fact *f = facts_first(s); f; f = f->next) {
        buf_clear(&filter);
        buf_adds(&filter, f->filter.n > 0 ? "metadata.filter_metadata." : "filter_state");
        buf_add(&filter, f->filter);
        if (!filter.failed)
            put_node(to, buf_str(&filter), f->key, f->value);
    }
    for (const struct fact *f = facts_first(s); f; f = f->next) {
        if (f->filter.n == 0 && str_starts(f->key, own))
            put_node(to, STR_NONE, str_sub(f->key, own.n, f->key.n), f->value);
    }
    buf_done(&filter);
}

/* ---- all ---- */

/* The attributes that have a path, each without an argument. */
static struct row {
    enum attribute id;
    struct str path;
    bool is_constant; /* during a request */
} rows[ATTRIBUTES];
static size_t row_count;

static void collect_rows(void)
{
    static const struct str constant[] = {STR_INIT("source."), STR_INIT("destination.address"),
                                          STR_INIT("connection."), STR_INIT("downstream_peer.")};

    for (enum attribute id = ATTRIBUTE_NONE + 1; id < ATTRIBUTES; id++) {
        struct row r = {.id = id, .path = attribute_name(BY_PATH, id)};

        for (size_t i = 0; i < COUNT(constant); i++)
            r.is_constant |= str_starts(r.path, constant[i]);
        r.is_constant &= !str_ends(r.path, STR("_details")) && !str_ends(r.path, STR("_reason"));
        if (r.path.n > 0 && !str_ends(r.path, STR("[")))
            rows[row_count++] = r;
    }
}

void wasm_put_attributes(const struct stream_info *s, bool is_first, struct buf *bytes,
                         uint32_t *count)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    const struct list to = {bytes, count};

    pthread_once(&once, collect_rows);
    for (size_t i = 0; i < row_count; i++) {
        if (is_first || !rows[i].is_constant)
            put_attribute(to, rows[i].path, s, rows[i].id);
    }
    if (is_first && s->listener)
        put_workload(to, s->listener);
    put_surroundings(to, s);
    put_defaults(to, s, is_first);
    put_facts(to, s);
}
