#include "cmd/agent/link/kept_rules.h"

#include "mesh/catalog/listing.h"
#include "mesh/format/json.h"

#define ENDPOINTS  "endpoints/"
#define DOCUMENT   "object/"
#define CREDENTIAL DOCUMENT "Credential/"

/* NULL if there is no resource, or it cannot be read. */
static const struct node *read_resource(const struct resource *r, struct arena *a)
{
    struct err ignored;
    struct node *root;

    return r && json_read((struct str){r->json, r->n}, a, &root, &ignored) == 0 ? root : NULL;
}

/* ---- endpoints ---- */

struct instances {
    struct map hosts, labels; /* sets of ids, and of the texts of labels */
    bool has_others;          /* endpoints that no host has registered */
    bool has_plain;
};

static void add_instance(struct instances *to, const struct node *n)
{
    const struct node *labels = node_get(n, STR("labels"));
    struct buf text;

    to->has_others |= node_text(n, "hostId").n == 0;
    map_put(&to->hosts, node_text(n, "hostId"), to);
    for (const struct node *port = node_first(n, "ports"); port; port = port->next)
        to->has_plain |= node_is_true(port, "plain");
    buf_init(&text, SIZE_MAX);
    if (labels)
        json_write(labels, 0, &text);
    map_put(&to->labels, buf_str(&text), to);
    buf_done(&text);
}

static void read_instances(const struct resource *r, struct instances *out)
{
    const struct node *root;
    struct arena a;

    arena_init(&a);
    *out = (struct instances){0};
    root = read_resource(r, &a);
    for (const struct node *list = root ? root->first : NULL; list; list = list->next) {
        for (const struct node *n = list->first; n; n = n->next)
            add_instance(out, n);
    }
    arena_done(&a);
}

static void instances_done(struct instances *x)
{
    map_done(&x->hosts);
    map_done(&x->labels);
}

static size_t count_common(const struct map *a, const struct map *b)
{
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(a, &i));)
        count += map_get(b, e->key) != NULL;
    return count;
}

/* An older Service may select other instances, and an older PeerAuthentication turn off TLS. */
static bool may_replace(const struct instances *own, const struct instances *new)
{
    if (new->hosts.count == 0 || own->has_others || new->has_others)
        return false;
    if (own->hosts.count == 0)
        return !new->has_plain;
    return own->has_plain == new->has_plain && (count_common(&own->hosts, &new->hosts) > 0 ||
                                                count_common(&own->labels, &new->labels) > 0);
}

/* Returns true if the endpoints have to wait. */
static bool take_endpoints(struct str key, struct resource *offered, bool is_early,
                           struct resources *out)
{
    const struct resource *kept = map_get(&out->by_key, key);
    struct instances own, new;
    bool waits;

    if (!kept || resource_same(kept, offered))
        return false;
    read_instances(kept, &own);
    read_instances(offered, &new);
    waits = is_early && count_common(&own.hosts, &new.hosts) < own.hosts.count;
    if (!waits && may_replace(&own, &new))
        resources_add(out, key, offered);
    instances_done(&own);
    instances_done(&new);
    return waits;
}

bool kept_rules_take_instances(const struct resources *offered, bool is_early,
                               struct resources *out)
{
    const struct map_entry *e;
    bool waits = false;

    for (size_t i = 0; (e = map_each(&offered->by_key, &i));) {
        if (str_starts(e->key, STR(ENDPOINTS)))
            waits |= take_endpoints(e->key, e->value, is_early, out);
        else if (listing_is_key(e->key))
            resources_add(out, e->key, e->value);
    }
    return waits;
}

/* ---- differences ---- */

static bool has_same(const struct node *a, const struct node *b, const char *path)
{
    a = node_path(a, path);
    b = node_path(b, path);
    return a && b ? node_eq(a, b) : a == b;
}

/* A document that is applied again has another time of creation. */
static bool is_same_document(const struct node *a, const struct node *b)
{
    return a && b && has_same(a, b, "spec") && has_same(a, b, "metadata.labels") &&
           has_same(a, b, "metadata.annotations");
}

static bool has_other_users(const struct node *a, const struct node *b)
{
    return !has_same(a, b, "spec.users") || !has_same(a, b, "spec.caCertificates") ||
           !has_same(a, b, "spec.crl");
}

/* Either resource may be NULL. */
static uint64_t write_difference(struct str key, const struct resource *kept,
                                 const struct resource *offered, struct json_writer *w)
{
    const struct node *own, *theirs;
    uint64_t digest = 0;
    struct arena a;

    if (!str_starts(key, STR(DOCUMENT)) || resource_same(kept, offered))
        return 0;
    arena_init(&a);
    own = read_resource(kept, &a);
    theirs = read_resource(offered, &a);
    if (!is_same_document(own, theirs)) {
        json_object(w, NULL);
        json_str(w, "key", key);
        if (!own)
            json_bool(w, "absent", true);
        else if (str_starts(key, STR(CREDENTIAL)))
            json_flag(w, "otherUsers", theirs && has_other_users(own, theirs));
        else
            json_node(w, "value", own);
        json_end(w);
        digest = (kept ? hash_short(kept->hash) : 0) - (offered ? hash_short(offered->hash) : 0);
    }
    arena_done(&a);
    return digest;
}

uint64_t kept_rules_write(const struct resources *kept, const struct resources *offered,
                          struct json_writer *w)
{
    const struct map_entry *e;
    uint64_t digest = 0;

    json_array(w, "items");
    for (size_t i = 0; (e = map_each(&kept->by_key, &i));)
        digest += write_difference(e->key, e->value, map_get(&offered->by_key, e->key), w);
    for (size_t i = 0; (e = map_each(&offered->by_key, &i));) {
        if (!map_get(&kept->by_key, e->key))
            digest += write_difference(e->key, NULL, e->value, w);
    }
    json_end(w);
    return digest;
}
