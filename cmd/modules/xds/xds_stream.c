#include "cmd/modules/xds/xds_stream.h"

#include "mesh/base/arena.h"
#include "mesh/base/bounded.h"
#include "mesh/base/hash.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/protobuf.h"

#define VERSION_BYTES   8u /* of a resource's SHA-256 */
#define REJECTION_BYTES 1000u
#define TYPE(message)   STR_INIT("type.googleapis.com/envoy." message)

/* `is_full_state`: a resource that a response leaves out does not exist (state of the world).
 * `goes_alone`: Envoy drops the rest of a response at the first resource that it rejects. */
static const struct {
    struct str name, url;
    bool is_full_state, goes_alone;
} types[XDS_TYPES] = {
    [XDS_LISTENER] = {STR_INIT("listeners"), TYPE("config.listener.v3.Listener"), true, false},
    [XDS_ROUTE] = {STR_INIT("routes"), TYPE("config.route.v3.RouteConfiguration"), false, true},
    [XDS_CLUSTER] = {STR_INIT("clusters"), TYPE("config.cluster.v3.Cluster"), true, false},
    [XDS_ENDPOINTS] = {STR_INIT("endpoints"), TYPE("config.endpoint.v3.ClusterLoadAssignment"),
                       false, false},
    [XDS_SECRET] = {STR_INIT("secrets"), TYPE("extensions.transport_sockets.tls.v3.Secret"), false,
                    true},
    [XDS_FILTER] = {STR_INIT("extension_configs"), TYPE("config.core.v3.TypedExtensionConfig"),
                    false, true},
};

/* Numbers of the fields in both variants. */
static const struct fields {
    uint32_t node, type, names, unsubscribed, versions, nonce, error;
} fields[] = {
    {.versions = 1, .node = 2, .names = 3, .type = 4, .nonce = 5, .error = 6},
    {.node = 1, .type = 2, .names = 3, .unsubscribed = 4, .versions = 5, .nonce = 6, .error = 7},
};

enum sent { SENT_NOTHING, SENT_RESOURCE, SENT_REMOVAL };

/* A resource to which the client is subscribed, by name or by the wildcard. */
struct resource {
    enum sent sent;
    bool is_named; /* not only by the wildcard */
    uint8_t version[VERSION_BYTES];
    /* The text that was found last: its str_hash(), which is quick to make, and its version. */
    uint64_t found_hash;
    uint8_t found_version[VERSION_BYTES];
    bool is_looked_up; /* since the last invalidation, if it goes alone */
    /* If a response may leave it out: */
    uint64_t nonce;       /* of its response, until that is answered */
    struct str rejection; /* on the heap */
};

struct subscription {
    struct map names;     /* -> struct wanted * */
    uint64_t nonce;       /* of the last response; 0: there was none */
    struct str rejection; /* on the heap */
    bool is_due, awaits_ack;
    bool is_wildcard;
    bool has_named; /* from then on, a request without names is no wildcard */
};

struct xds_stream {
    const struct fields *fields;
    bool is_delta;
    xds_find_fn *find;
    xds_each_fn *each;
    void *arg;
    size_t scale;  /* of the limits */
    unsigned held; /* bits by type */
    struct str node, metadata, zone;
    xds_stamp_fn *on_stamp;
    struct str stamp;
    bool is_stamp_due; /* no cluster was sent with it */
    struct subscription of[XDS_TYPES];
};

struct str xds_type_url(enum xds_type type)
{
    return types[type].url;
}

struct str xds_type_name(enum xds_type type)
{
    return types[type].name;
}

bool xds_type_has_wildcard(enum xds_type type)
{
    return types[type].is_full_state;
}

static bool goes_alone(const struct xds_stream *s, enum xds_type type)
{
    return s->each && types[type].goes_alone;
}

/* Then an ACK says nothing about the resources of earlier responses. */
static bool is_partial(const struct xds_stream *s, enum xds_type type)
{
    return goes_alone(s, type) || (s->each && s->is_delta);
}

static void free_resource(struct resource *w)
{
    str_free(w->rejection);
    mem_free(w);
}

struct xds_stream *xds_stream_new(bool is_delta, xds_find_fn *find, xds_each_fn *each, void *arg)
{
    struct xds_stream *s = MEM_NEW(struct xds_stream);

    s->fields = &fields[is_delta];
    s->is_delta = is_delta;
    s->find = find;
    s->each = each;
    s->arg = arg;
    s->scale = each ? XDS_PROXY_SCALE : 1;
    for (size_t i = 0; i < XDS_TYPES; i++)
        map_init(&s->of[i].names);
    return s;
}

void xds_stream_free(struct xds_stream *s)
{
    const struct map_entry *e;

    if (!s)
        return;
    for (size_t t = 0; t < XDS_TYPES; t++) {
        for (size_t i = 0; (e = map_each(&s->of[t].names, &i));)
            free_resource(e->value);
        map_done(&s->of[t].names);
        str_free(s->of[t].rejection);
    }
    str_free(s->node);
    str_free(s->metadata);
    str_free(s->zone);
    str_free(s->stamp);
    mem_free(s);
}

struct str xds_stream_node(const struct xds_stream *s)
{
    return s->node;
}

struct str xds_stream_metadata(const struct xds_stream *s)
{
    return s->metadata;
}

struct str xds_stream_zone(const struct xds_stream *s)
{
    return s->zone;
}

bool xds_stream_is_pending(const struct xds_stream *s, enum xds_type type)
{
    return s->of[type].is_due || s->of[type].awaits_ack;
}

struct str xds_stream_rejection(const struct xds_stream *s, enum xds_type type, struct str name)
{
    const struct subscription *u = &s->of[type];
    const struct resource *w = name.n ? map_get(&u->names, name) : NULL;
    const struct map_entry *e;

    if (!is_partial(s, type))
        return u->rejection;
    for (size_t i = 0; !name.n && !(w && w->rejection.n) && (e = map_each(&u->names, &i));)
        w = e->value;
    return w ? w->rejection : STR_NONE;
}

struct str xds_stream_each(const struct xds_stream *s, enum xds_type type, size_t *i)
{
    const struct map_entry *e = map_each(&s->of[type].names, i);

    return e ? e->key : STR_NONE;
}

bool xds_stream_has_wildcard(const struct xds_stream *s, enum xds_type type)
{
    return s->of[type].is_wildcard;
}

size_t xds_stream_names(const struct xds_stream *s)
{
    size_t sum = 0;

    for (size_t i = 0; i < XDS_TYPES; i++)
        sum += s->of[i].names.count;
    return sum;
}

void xds_stream_invalidate(struct xds_stream *s, unsigned changed)
{
    const struct map_entry *e;

    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        struct subscription *u = &s->of[type];

        if (!(changed & BIT(type)))
            continue;
        u->is_due = u->names.count > 0 || u->is_wildcard;
        for (size_t i = 0; goes_alone(s, type) && (e = map_each(&u->names, &i));)
            ((struct resource *)e->value)->is_looked_up = false;
    }
}

void xds_stream_take_stamps(struct xds_stream *s, xds_stamp_fn *on_stamp)
{
    s->on_stamp = on_stamp;
}

void xds_stream_set_stamp(struct xds_stream *s, struct str stamp)
{
    if (str_eq(s->stamp, stamp))
        return;
    str_free(s->stamp);
    s->stamp = stamp.n ? str_copy(stamp) : STR_NONE;
    s->is_stamp_due = stamp.n > 0;
}

struct str xds_cut_stamp(struct str *version)
{
    struct str stamp = *version;

    return str_cut(&stamp, '/', version) ? stamp : STR_NONE;
}

/* ---- requests ---- */

/* Return the first length-delimited field with this number. */
static struct str member(struct str message, uint32_t field)
{
    struct protobuf p = protobuf_read(message);

    while (protobuf_next(&p)) {
        if (p.field == field)
            return p.text;
    }
    return STR_NONE;
}

/* Only the first request carries the node. */
static void read_node(struct xds_stream *s, struct str node)
{
    struct protobuf entries = protobuf_read(member(node, 3));
    struct str cluster = member(node, 2), zone = member(member(node, 4), 2);

    if (s->node.n == 0 && cluster.n > 0 && cluster.n <= XDS_NAME_MAX)
        s->node = str_copy(cluster);
    if (s->zone.n == 0 && zone.n > 0 && zone.n <= XDS_NAME_MAX)
        s->zone = str_copy(zone);
    while (s->each && s->metadata.n == 0 && protobuf_next(&entries)) {
        struct str text = member(member(entries.text, 2), 3); /* Value.string_value */

        if (text.n > 0 && str_eq(member(entries.text, 1), STR(XDS_METADATA)))
            s->metadata = str_copy(text);
    }
}

static struct resource *add_name(struct subscription *u, struct str name)
{
    struct resource *w = map_get(&u->names, name);

    if (!w) {
        w = MEM_NEW(struct resource);
        map_put(&u->names, name, w);
    }
    return w;
}

static int check_name(const struct xds_stream *s, const struct subscription *u, struct str name,
                      struct err *err)
{
    if (name.n == 0 || name.n > XDS_NAME_MAX)
        return err_set(err, ERR_INVALID, "a resource has a name of 1 to %u bytes", XDS_NAME_MAX);
    if (u->names.count >= XDS_NAMES_MAX * s->scale && !map_get(&u->names, name))
        return err_set(err, ERR_LIMIT, "more than %zu resources of one type",
                       XDS_NAMES_MAX * s->scale);
    return 0;
}

static int subscribe(const struct xds_stream *s, struct subscription *u, struct str name,
                     struct err *err)
{
    struct resource *w;

    u->has_named = true;
    if (str_eq(name, STR("*"))) {
        u->is_wildcard = true;
        return 0;
    }
    if (check_name(s, u, name, err))
        return -1;
    u->is_due |= s->is_delta || !map_get(&u->names, name);
    w = add_name(u, name);
    w->is_named = true;
    if (s->is_delta) /* the client may have dropped the resource silently */
        w->sent = SENT_NOTHING;
    w->is_looked_up &= !s->is_delta;
    return 0;
}

static void unsubscribe(struct subscription *u, struct str name)
{
    struct resource *w = map_get(&u->names, name);

    u->has_named = true;
    if (w)
        w->is_named = false;
    else if (str_eq(name, STR("*")))
        u->is_wildcard = false;
}

static void drop_unsubscribed(struct subscription *u)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&u->names, &i));) {
        const struct resource *w = e->value;

        if (!w->is_named && (!u->is_wildcard || w->sent == SENT_REMOVAL))
            free_resource(map_del(&u->names, e->key));
    }
}

/* Cut the stamp off a version, and pass it on. Returns false if the version must be replaced. */
static bool take_stamp(const struct xds_stream *s, enum xds_type type, struct str *version)
{
    const struct str stamp = xds_cut_stamp(version);

    return !s->on_stamp || stamp.n == 0 || s->on_stamp(s->arg, type, stamp);
}

/* Record a version that the client has from an earlier stream. */
static int record_initial_version(struct xds_stream *s, enum xds_type type, struct str entry,
                                  struct err *err)
{
    struct str name = member(entry, 1), version = member(entry, 2);
    struct subscription *u = &s->of[type];
    const bool is_kept = take_stamp(s, type, &version);
    struct resource *w;

    if (u->is_wildcard && check_name(s, u, name, err))
        return -1;
    w = u->is_wildcard ? add_name(u, name) : map_get(&u->names, name);
    if (w && is_kept && w->sent == SENT_NOTHING &&
        hex_decode(version, w->version, sizeof(w->version)))
        w->sent = SENT_RESOURCE;
    return 0;
}

static int update_subscription(struct xds_stream *s, enum xds_type type, struct str message,
                               struct err *err)
{
    struct subscription *u = &s->of[type];
    struct protobuf p = protobuf_read(message);
    bool was_wildcard = u->is_wildcard;
    const struct map_entry *e;
    int rc = 0;

    if (!s->is_delta) { /* the request lists all subscriptions */
        u->is_wildcard = false;
        for (size_t i = 0; (e = map_each(&u->names, &i));)
            ((struct resource *)e->value)->is_named = false;
    }
    while (rc == 0 && protobuf_next(&p)) {
        if (p.field == s->fields->names)
            rc = subscribe(s, u, p.text, err);
        else if (p.field == s->fields->unsubscribed)
            unsubscribe(u, p.text);
    }
    u->is_wildcard = (u->is_wildcard || !u->has_named) && s->each && types[type].is_full_state;
    u->is_due |= u->is_wildcard && !was_wildcard;
    drop_unsubscribed(u);
    for (p = protobuf_read(message); rc == 0 && protobuf_next(&p);) {
        if (p.field == s->fields->versions && s->is_delta)
            rc = record_initial_version(s, type, p.text, err);
        else if (p.field == s->fields->versions && u->nonce == 0)
            (void)take_stamp(s, type, &p.text); /* all resources are sent anyway */
    }
    return rc;
}

static void set_rejection(struct str *rejection, struct str reason)
{
    str_free(*rejection);
    *rejection = reason.n ? str_copy(str_sub(reason, 0, REJECTION_BYTES)) : STR_NONE;
}

static void handle_answer(struct xds_stream *s, enum xds_type type, uint64_t nonce,
                          struct str *rejected)
{
    struct subscription *u = &s->of[type];
    const bool is_repeated = s->each && str_eq(u->rejection, *rejected);
    const struct map_entry *e;

    for (size_t i = 0; is_partial(s, type) && (e = map_each(&u->names, &i));) {
        struct resource *w = e->value;
        const bool was_rejected = w->rejection.n > 0;

        if (w->nonce != nonce)
            continue;
        w->nonce = 0;
        set_rejection(&w->rejection, *rejected);
        if (was_rejected && goes_alone(s, type))
            *rejected = STR_NONE;
    }
    if (nonce != u->nonce || !u->awaits_ack) /* a change of names repeats the nonce */
        return;
    u->awaits_ack = false;
    set_rejection(&u->rejection, *rejected);
    if (is_repeated)
        *rejected = STR_NONE;
}

int xds_stream_on_request(struct xds_stream *s, struct str message, struct str *rejected,
                          struct err *err)
{
    struct protobuf p = protobuf_read(message);
    struct str url = STR_NONE, nonce = STR_NONE, node = STR_NONE;
    enum xds_type type = 0;
    uint64_t answered = 0;

    *rejected = STR_NONE;
    while (protobuf_next(&p)) {
        if (p.field == s->fields->type)
            url = p.text;
        else if (p.field == s->fields->nonce)
            nonce = p.text;
        else if (p.field == s->fields->node)
            node = p.text;
        else if (p.field == s->fields->error)
            *rejected = member(p.text, 2);
    }
    if (p.failed)
        return err_set(err, ERR_INVALID, "the request is not a valid Protocol Buffers message");
    read_node(s, node);
    while (type < XDS_TYPES && !str_eq(types[type].url, url))
        type++;
    if (type == XDS_TYPES)
        return 0; /* there are no resources of other types */
    if (str_uint(nonce, 1, UINT64_MAX, &answered))
        handle_answer(s, type, answered, rejected);
    /* After a stale nonce another request will follow, with the current names. But what goes alone
     * is sent only once, so each end of a subscription has to be noticed. */
    if (!s->is_delta && !goes_alone(s, type) && s->of[type].nonce && nonce.n &&
        answered != s->of[type].nonce)
        return 0;
    return update_subscription(s, type, message, err);
}

/* ---- responses ---- */

/* The results of `find` for all subscribed names, in the order of the map; or for the next one
 * that has changed and goes alone. */
struct lookup {
    struct arena arena;
    struct buf text; /* all messages in a row */
    struct result {
        struct str name;
        struct resource *resource;
        enum xds_found found;
        size_t at, bytes;
        uint8_t version[VERSION_BYTES];
        bool is_changed;
    } *items;
    size_t count;
    bool has_changes, has_pending;
};

static struct str text_of(const struct lookup *l, const struct result *x)
{
    return str_sub(buf_str(&l->text), x->at, x->bytes);
}

static const uint8_t *version_of(struct resource *r, struct str text)
{
    const uint64_t hash = str_hash(text);
    uint8_t digest[HASH_BYTES];

    if (hash != r->found_hash) {
        hash_sha256(text, digest);
        memcpy(r->found_version, digest, sizeof(r->found_version));
        r->found_hash = hash;
    }
    return r->found_version;
}

static struct result lookup_one(struct xds_stream *s, enum xds_type type, const struct map_entry *e,
                                struct lookup *l)
{
    struct result x = {.name = e->key, .resource = e->value, .at = l->text.n};

    x.found = s->find(s->arg, type, x.name, &l->text);
    x.bytes = l->text.n - x.at;
    memcpy(x.version, version_of(x.resource, text_of(l, &x)), sizeof(x.version));
    if (x.found == XDS_FOUND)
        x.is_changed = x.resource->sent != SENT_RESOURCE ||
                       memcmp(x.version, x.resource->version, sizeof(x.version)) != 0;
    /* state of the world can report a deletion only for listeners and clusters */
    else if (x.found == XDS_MISSING)
        x.is_changed =
            x.resource->sent != SENT_REMOVAL && (s->is_delta || types[type].is_full_state);
    else
        l->has_pending = true;
    l->has_changes |= x.is_changed;
    return x;
}

static void lookup_all(struct xds_stream *s, enum xds_type type, struct lookup *l)
{
    struct subscription *u = &s->of[type];
    const struct map_entry *e;
    struct str name;
    size_t cap;

    for (size_t i = 0; s->each && u->is_wildcard && (name = s->each(s->arg, type, &i)).n;)
        add_name(u, name);
    /* the client waits for the first response, even an empty one */
    l->has_changes = u->is_wildcard && u->nonce == 0;
    cap = u->names.count + 1;
    l->items = ARENA_ARRAY(&l->arena, cap, struct result);
    for (size_t i = 0; (e = map_each(&u->names, &i));)
        NEXT_SLOT(l->items, l->count, cap) = lookup_one(s, type, e, l);
}

static void lookup_next(struct xds_stream *s, enum xds_type type, struct lookup *l)
{
    struct subscription *u = &s->of[type];
    const struct map_entry *e;

    l->items = ARENA_NEW(&l->arena, struct result);
    for (size_t i = 0; !l->has_changes && (e = map_each(&u->names, &i));) {
        struct resource *w = e->value;

        buf_clear(&l->text);
        if (!w->is_looked_up)
            *l->items = lookup_one(s, type, e, l);
        w->is_looked_up = true;
    }
    l->count = l->has_changes;
    u->is_due = l->has_changes;
}

static void lookup_done(struct lookup *l)
{
    buf_done(&l->text);
    arena_done(&l->arena);
}

static void write_any(struct buf *out, uint32_t field, struct str url, struct str value)
{
    size_t at = protobuf_begin(out, field);

    protobuf_text(out, 1, url);
    protobuf_bytes(out, 2, value);
    protobuf_end(out, at);
}

static void write_version(const struct xds_stream *s, struct buf *out, struct str version)
{
    const size_t at = protobuf_begin(out, 1);

    buf_add(out, version);
    if (s->stamp.n)
        buf_printf(out, "/%.*s", STR_ARG(s->stamp));
    protobuf_end(out, at);
}

static void write_versioned(const struct xds_stream *s, struct buf *out, const struct lookup *l,
                            const struct result *x, struct str url)
{
    size_t at = protobuf_begin(out, 2);
    struct buf version;

    buf_init(&version, 2 * VERSION_BYTES + 1);
    hex_encode(&version, x->version, sizeof(x->version));
    write_version(s, out, buf_str(&version));
    buf_done(&version);
    write_any(out, 2, url, text_of(l, x));
    protobuf_text(out, 3, x->name);
    protobuf_end(out, at);
}

static void write_response(struct xds_stream *s, enum xds_type type, const struct lookup *l,
                           struct buf *out)
{
    struct subscription *u = &s->of[type];
    struct str url = types[type].url, nonce;
    char number[STR_UINT_MAX];

    nonce = str_of_uint(++u->nonce, number);
    write_version(s, out, nonce);
    for (size_t i = 0; i < l->count; i++) {
        const struct result *x = &l->items[i];
        /* it may have been rejected because of another one */
        const bool is_sent = x->is_changed || x->resource->rejection.n;

        if (x->found == XDS_FOUND && s->is_delta && is_sent)
            write_versioned(s, out, l, x, url);
        else if (x->found == XDS_FOUND && !s->is_delta)
            write_any(out, 2, url, text_of(l, x));
        else if (x->found == XDS_MISSING && s->is_delta && x->is_changed)
            protobuf_text(out, 6, x->name);
        if (x->found == XDS_PENDING)
            continue;
        x->resource->sent = x->found == XDS_FOUND ? SENT_RESOURCE : SENT_REMOVAL;
        if (is_sent)
            x->resource->nonce = u->nonce;
        if (type == XDS_STAMPED && x->found == XDS_FOUND && (is_sent || !s->is_delta))
            s->is_stamp_due = false;
        memcpy(x->resource->version, x->version, sizeof(x->version));
    }
    protobuf_text(out, 4, url);
    protobuf_text(out, 5, nonce);
    u->awaits_ack = true;
    drop_unsubscribed(u);
}

void xds_stream_repeat(struct xds_stream *s, enum xds_type type)
{
    struct subscription *u = &s->of[type];
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&u->names, &i));) {
        ((struct resource *)e->value)->sent = SENT_NOTHING;
        u->is_due = true;
    }
}

void xds_stream_hold(struct xds_stream *s, unsigned held)
{
    s->held = held;
}

/* Repeat a cluster for the sake of a new stamp. Nothing changes, so nobody waits for the ACK. */
static bool repeat_for_stamp(struct xds_stream *s, struct buf *out)
{
    struct subscription *u = &s->of[XDS_STAMPED];
    struct lookup l = {0};
    bool has = false;

    if (!s->is_stamp_due || u->nonce == 0 || u->awaits_ack || (s->held & BIT(XDS_STAMPED)) ||
        xds_stream_rejection(s, XDS_STAMPED, STR_NONE).n)
        return false;
    s->is_stamp_due = false;
    arena_init(&l.arena);
    buf_init(&l.text, XDS_MESSAGE_MAX * s->scale);
    lookup_all(s, XDS_STAMPED, &l);
    for (size_t i = 0; i < l.count && !has && !l.text.failed && !l.has_pending; i++) {
        has = l.items[i].found == XDS_FOUND;
        l.items[i].is_changed |= has;
    }
    if (has)
        write_response(s, XDS_STAMPED, &l, out);
    u->awaits_ack = has && l.has_changes;
    lookup_done(&l);
    return has;
}

bool xds_stream_next(struct xds_stream *s, struct buf *out)
{
    static const enum xds_type of_proxies[XDS_TYPES] = {XDS_CLUSTER, XDS_ENDPOINTS, XDS_SECRET,
                                                        XDS_FILTER,  XDS_LISTENER,  XDS_ROUTE};

    for (size_t i = 0; i < XDS_TYPES; i++) {
        /* gRPC follows references from the top */
        enum xds_type type = s->each ? of_proxies[i] : (enum xds_type)i;
        struct lookup l = {0};
        bool has;

        if (!s->of[type].is_due || (s->held & BIT(type)))
            continue;
        s->of[type].is_due = false;
        arena_init(&l.arena);
        buf_init(&l.text, XDS_MESSAGE_MAX * s->scale);
        if (goes_alone(s, type))
            lookup_next(s, type, &l);
        else
            lookup_all(s, type, &l);
        /* A response that must list all resources waits for those that are not known yet. */
        has = l.has_changes && !l.text.failed &&
              (s->is_delta || !types[type].is_full_state || !l.has_pending);
        /* A cluster that changes while it warms may return to the endpoints of its version in use.
         * Envoy then waits for these without a new subscription. */
        if (has && s->each && type == XDS_CLUSTER && s->of[type].awaits_ack)
            xds_stream_repeat(s, XDS_ENDPOINTS);
        if (has)
            write_response(s, type, &l, out);
        lookup_done(&l);
        if (has)
            return true;
    }
    return repeat_for_stamp(s, out);
}
