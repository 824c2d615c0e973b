#include "cmd/xds/xds_stream.h"

#include "mesh/base/arena.h"
#include "mesh/base/hash.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/protobuf.h"
#include "mesh/base/text.h"

#define VERSION_BYTES 8u /* of a resource's SHA-256 */

/* `tells_all`: a resource that a response leaves out does not exist (state of the world). */
static const struct {
    struct str url;
    bool tells_all;
} types[XDS_TYPES] = {
    [XDS_LISTENER] = {STR_INIT("type.googleapis.com/envoy.config.listener.v3.Listener"), true},
    [XDS_ROUTE] = {STR_INIT("type.googleapis.com/envoy.config.route.v3.RouteConfiguration"), false},
    [XDS_CLUSTER] = {STR_INIT("type.googleapis.com/envoy.config.cluster.v3.Cluster"), true},
    [XDS_ENDPOINTS] = {STR_INIT("type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"), false},
};

/* Numbers of the fields in both variants. */
static const struct fields {
    uint32_t node, type, names, unsubscribed, versions, nonce, error;
} fields[] = {
    {.node = 2, .names = 3, .type = 4, .nonce = 5, .error = 6},
    {.node = 1, .type = 2, .names = 3, .unsubscribed = 4, .versions = 5, .nonce = 6, .error = 7},
};

enum told { TOLD_NOTHING, TOLD_HERE, TOLD_MISSING };

/* A name that the client wants. */
struct wanted {
    enum told told;
    bool is_named; /* by the request that is being read */
    uint8_t version[VERSION_BYTES];
};

struct subscription {
    struct map names; /* -> struct wanted * */
    uint64_t nonce;   /* of the last response; 0: there was none */
    bool is_due;
};

struct xds_stream {
    const struct fields *fields;
    bool is_delta;
    xds_find_fn *find;
    void *arg;
    struct str node;
    struct subscription of[XDS_TYPES];
};

struct str xds_type_url(enum xds_type type)
{
    return types[type].url;
}

struct xds_stream *xds_stream_new(bool is_delta, xds_find_fn *find, void *arg)
{
    struct xds_stream *s = MEM_NEW(struct xds_stream);

    s->fields = &fields[is_delta];
    s->is_delta = is_delta;
    s->find = find;
    s->arg = arg;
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
            mem_free(e->value);
        map_done(&s->of[t].names);
    }
    str_free(s->node);
    mem_free(s);
}

struct str xds_stream_node(const struct xds_stream *s)
{
    return s->node;
}

struct str xds_stream_each(const struct xds_stream *s, enum xds_type type, size_t *i)
{
    const struct map_entry *e = map_each(&s->of[type].names, i);

    return e ? e->key : STR_NONE;
}

size_t xds_stream_names(const struct xds_stream *s)
{
    size_t sum = 0;

    for (size_t i = 0; i < XDS_TYPES; i++)
        sum += s->of[i].names.count;
    return sum;
}

void xds_stream_look(struct xds_stream *s)
{
    for (size_t i = 0; i < XDS_TYPES; i++)
        s->of[i].is_due = s->of[i].names.count > 0;
}

/* ---- requests ---- */

/* Text or a message in a message; the first of that number. */
static struct str member(struct str message, uint32_t field)
{
    struct protobuf p = protobuf_read(message);

    while (protobuf_next(&p)) {
        if (p.field == field)
            return p.text;
    }
    return STR_NONE;
}

static struct subscription *find_type(struct xds_stream *s, struct str url)
{
    for (size_t i = 0; i < XDS_TYPES; i++) {
        if (str_eq(types[i].url, url))
            return &s->of[i];
    }
    return NULL;
}

static int want(struct subscription *u, struct str name, struct err *err)
{
    struct wanted *w = map_get(&u->names, name);

    if (w) {
        w->is_named = true;
        return 0;
    }
    if (name.n == 0 || name.n > XDS_NAME_MAX)
        return err_set(err, ERR_INVALID, "a resource has a name of 1 to %u bytes", XDS_NAME_MAX);
    if (u->names.count == XDS_NAMES_MAX)
        return err_set(err, ERR_LIMIT, "more than %u resources of one type", XDS_NAMES_MAX);
    w = MEM_NEW(struct wanted);
    w->is_named = true;
    map_put(&u->names, name, w);
    u->is_due = true;
    return 0;
}

/* The names of a request are all that the client wants. */
static void forget_unnamed(struct subscription *u)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&u->names, &i));) {
        struct wanted *w = e->value;

        if (w->is_named) {
            w->is_named = false;
        } else {
            mem_free(w);
            map_del(&u->names, e->key);
        }
    }
}

/* The client has it from a stream before this one. */
static void remember(const struct subscription *u, struct str entry)
{
    struct wanted *w = map_get(&u->names, member(entry, 1));

    if (w && w->told == TOLD_NOTHING && hex_decode(member(entry, 2), w->version, sizeof(w->version)))
        w->told = TOLD_HERE;
}

static int take_names(const struct xds_stream *s, struct subscription *u, struct str message, struct err *err)
{
    struct protobuf p = protobuf_read(message);
    int rc = 0;

    while (rc == 0 && protobuf_next(&p)) {
        if (p.field == s->fields->names)
            rc = want(u, p.text, err);
        else if (s->is_delta && p.field == s->fields->unsubscribed)
            mem_free(map_del(&u->names, p.text));
    }
    if (!s->is_delta) {
        forget_unnamed(u);
        return rc;
    }
    for (p = protobuf_read(message); rc == 0 && protobuf_next(&p);) {
        if (p.field == s->fields->versions)
            remember(u, p.text);
    }
    return rc;
}

/* One that answers an earlier response than the last: the client will send another, with the same names or newer ones. */
static bool is_late(const struct xds_stream *s, const struct subscription *u, struct str nonce)
{
    uint64_t number = 0;

    return !s->is_delta && u->nonce && nonce.n && !(str_uint(nonce, 1, UINT64_MAX, &number) && number == u->nonce);
}

int xds_stream_take(struct xds_stream *s, struct str message, struct str *rejected, struct err *err)
{
    struct protobuf p = protobuf_read(message);
    struct str url = STR_NONE, nonce = STR_NONE, node = STR_NONE;
    struct subscription *u;

    *rejected = STR_NONE;
    while (protobuf_next(&p)) {
        if (p.field == s->fields->type)
            url = p.text;
        else if (p.field == s->fields->nonce)
            nonce = p.text;
        else if (p.field == s->fields->node)
            node = member(p.text, 2);
        else if (p.field == s->fields->error)
            *rejected = member(p.text, 2);
    }
    if (p.failed)
        return err_set(err, ERR_INVALID, "the request is no message of Protocol Buffers");
    if (s->node.n == 0 && node.n > 0 && node.n <= XDS_NAME_MAX)
        s->node = str_copy(node); /* the first request has it */
    u = find_type(s, url);
    if (!u || is_late(s, u, nonce))
        return 0; /* of other types there is nothing */
    return take_names(s, u, message, err);
}

/* ---- responses ---- */

/* What `find` says of each name now, in the order of the map. */
struct look {
    struct arena arena;
    struct buf text; /* all messages in a row */
    struct seen {
        struct str name;
        struct wanted *wanted;
        enum xds_found found;
        size_t at, bytes;
        uint8_t version[VERSION_BYTES];
        bool is_news;
    } *items;
    size_t count;
    bool has_news, has_later;
};

static struct str text_of(const struct look *l, const struct seen *x)
{
    return str_sub(buf_str(&l->text), x->at, x->bytes);
}

static void look_at(const struct xds_stream *s, enum xds_type type, struct look *l)
{
    const struct subscription *u = &s->of[type];
    const struct map_entry *e;

    arena_init(&l->arena);
    buf_init(&l->text, XDS_MESSAGE_MAX);
    l->items = ARENA_ARRAY(&l->arena, u->names.count + 1, struct seen);
    for (size_t i = 0; (e = map_each(&u->names, &i));) {
        struct seen *x = &l->items[l->count++];
        uint8_t digest[HASH_BYTES];

        x->name = e->key;
        x->wanted = e->value;
        x->at = l->text.n;
        x->found = s->find(s->arg, type, x->name, &l->text);
        x->bytes = l->text.n - x->at;
        hash_sha256(text_of(l, x), digest);
        memcpy(x->version, digest, sizeof(x->version));
        if (x->found == XDS_HERE)
            x->is_news = x->wanted->told != TOLD_HERE || memcmp(x->version, x->wanted->version, sizeof(x->version)) != 0;
        else if (x->found == XDS_MISSING) /* for the others the state of the world has no word for it */
            x->is_news = x->wanted->told != TOLD_MISSING && (s->is_delta || types[type].tells_all);
        else
            l->has_later = true;
        l->has_news |= x->is_news;
    }
}

static void look_done(struct look *l)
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

static void write_versioned(struct buf *out, const struct look *l, const struct seen *x, struct str url)
{
    size_t at = protobuf_begin(out, 2);
    struct buf version;

    buf_init(&version, 2 * VERSION_BYTES + 1);
    hex_encode(&version, x->version, sizeof(x->version));
    protobuf_text(out, 1, buf_str(&version));
    buf_done(&version);
    write_any(out, 2, url, text_of(l, x));
    protobuf_text(out, 3, x->name);
    protobuf_end(out, at);
}

static void write_response(struct xds_stream *s, enum xds_type type, const struct look *l, struct buf *out)
{
    struct subscription *u = &s->of[type];
    struct str url = types[type].url, nonce;
    char number[STR_UINT_MAX];

    nonce = str_of_uint(++u->nonce, number);
    protobuf_text(out, 1, nonce);
    for (size_t i = 0; i < l->count; i++) {
        const struct seen *x = &l->items[i];

        if (x->found == XDS_HERE && s->is_delta && x->is_news)
            write_versioned(out, l, x, url);
        else if (x->found == XDS_HERE && !s->is_delta)
            write_any(out, 2, url, text_of(l, x));
        else if (x->found == XDS_MISSING && s->is_delta && x->is_news)
            protobuf_text(out, 6, x->name);
        if (x->found == XDS_LATER)
            continue;
        x->wanted->told = x->found == XDS_HERE ? TOLD_HERE : TOLD_MISSING;
        memcpy(x->wanted->version, x->version, sizeof(x->version));
    }
    protobuf_text(out, 4, url);
    protobuf_text(out, 5, nonce);
}

bool xds_stream_next(struct xds_stream *s, struct buf *out)
{
    for (size_t i = 0; i < XDS_TYPES; i++) {
        enum xds_type type = (enum xds_type)i;
        struct look l = {0};
        bool has;

        if (!s->of[type].is_due)
            continue;
        s->of[type].is_due = false;
        look_at(s, type, &l);
        /* Where a response tells all, it waits for what is not known yet. */
        has = l.has_news && !l.text.failed && (s->is_delta || !types[type].tells_all || !l.has_later);
        if (has)
            write_response(s, type, &l, out);
        look_done(&l);
        if (has)
            return true;
    }
    return false;
}
