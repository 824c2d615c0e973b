#include "store/etcd/layout.h"

#include "mesh/base/hash.h"
#include "mesh/format/protobuf.h"

#define VALUE_MAX (4u << 20)

/* Field numbers of the sealed values. They are a stored format: add, never change. */
enum { ROW_VALUE = 1, ROW_SEQ, ROW_CREATE_SEQ, ROW_VERSION };
enum {
    LAST_EPOCH = 1,
    LAST_SEQ,
    LAST_ID,
    LAST_PREVIOUS,
    LAST_TERM,
    LAST_CHANGED,
    LAST_SUM,
    LAST_SUCCESSOR
};
enum { TERM_ID = 1, TERM_FIRST_SEQ };
enum {
    SERVER_ID = 1,
    SERVER_NAME,
    SERVER_ADDRESS,
    SERVER_VERSION,
    SERVER_FORMAT,
    SERVER_RESTING,
    SERVER_ALONE
};

/* ---- names ---- */

struct str layout_key(const struct layout *l, const char *name, struct str rest, struct arena *a)
{
    struct str head = arena_printf(a, "%.*s/%s", STR_ARG(l->prefix), name);
    char *key = arena_alloc(a, head.n + rest.n);

    memcpy(key, head.p, head.n);
    if (rest.n > 0)
        memcpy(key + head.n, rest.p, rest.n);
    return (struct str){key, head.n + rest.n};
}

struct etcd_span layout_span(const struct layout *l, const char *name, struct str rest,
                             struct arena *a)
{
    struct str key = layout_key(l, name, rest, a);
    char *end = memcpy(arena_alloc(a, key.n), key.p, key.n);
    size_t n = key.n;

    while ((uint8_t)end[n - 1] == 0xff) /* stops at the slash behind the prefix */
        n--;
    end[n - 1] = (char)((uint8_t)end[n - 1] + 1);
    return (struct etcd_span){key, {end, n}};
}

struct etcd_span layout_summary_span(const struct layout *l, struct arena *a)
{
    return (struct etcd_span){layout_key(l, LAYOUT_LAST, STR_NONE, a),
                              layout_span(l, LAYOUT_WRITER, STR_NONE, a).end};
}

static struct str name_of(const struct layout *l, struct str key)
{
    return str_sub(key, l->prefix.n + 1, key.n);
}

bool layout_is_below(const struct layout *l, struct str key, const char *name, struct str *rest)
{
    if (!str_starts(name_of(l, key), str_from(name)))
        return false;
    *rest = str_sub(name_of(l, key), strlen(name), key.n);
    return true;
}

bool layout_is(const struct layout *l, struct str key, const char *name)
{
    return str_eq(name_of(l, key), str_from(name));
}

/* ---- seals ---- */

/* Frees `plain`, and returns the sealed value in the arena. */
static struct str put_sealed(const struct layout *l, struct str key, struct buf *plain,
                             int64_t lease, struct arena *a, struct buf *txn)
{
    struct buf sealed;
    struct str value;

    buf_init(&sealed, plain->n + AEAD_OVERHEAD);
    aead_seal(&l->key.seal, name_of(l, key), buf_str(plain), &sealed);
    value = arena_str(a, buf_str(&sealed));
    etcd_then_put(txn, key, value, lease);
    buf_done(&sealed);
    buf_done(plain);
    return value;
}

/* Returns the key that opens it, or NULL. The caller frees `plain` in either case. */
static const struct aead_key *unseal(const struct layout *l, const struct etcd_kv *kv,
                                     struct buf *plain)
{
    buf_init(plain, VALUE_MAX);
    for (size_t i = 0; i <= l->key.count; i++) {
        const struct aead_key *key = i == 0 ? &l->key.seal : &l->key.accepted[i - 1];

        if (aead_open(key, name_of(l, kv->key), kv->value, plain))
            return plain->failed ? NULL : key;
    }
    return NULL;
}

const struct aead_key *layout_key_of(const struct layout *l, const struct etcd_kv *kv)
{
    struct buf plain;
    const struct aead_key *key = unseal(l, kv, &plain);

    buf_done(&plain);
    return key;
}

void layout_put_resealed(const struct layout *l, struct buf *txn)
{
    struct buf plain;
    struct arena a;

    arena_init(&a);
    buf_init(&plain, VALUE_MAX);
    buf_adds(&plain, LAYOUT_RESEALED);
    (void)put_sealed(l, layout_key(l, LAYOUT_RESEALED, STR_NONE, &a), &plain, 0, &a, txn);
    arena_done(&a);
}

static int64_t number_of(const struct protobuf *p)
{
    return (int64_t)(p->number & INT64_MAX);
}

/* ---- rows ---- */

void layout_put_row(const struct layout *l, const struct store_event *row, struct buf *txn)
{
    struct buf plain;
    struct arena a;

    arena_init(&a);
    buf_init(&plain, VALUE_MAX);
    protobuf_bytes(&plain, ROW_VALUE, row->value);
    protobuf_uint(&plain, ROW_SEQ, (uint64_t)row->seq);
    protobuf_uint(&plain, ROW_CREATE_SEQ, (uint64_t)row->create_seq);
    protobuf_uint(&plain, ROW_VERSION, (uint64_t)row->version);
    (void)put_sealed(l, layout_key(l, LAYOUT_DATA, row->key, &a), &plain, 0, &a, txn);
    arena_done(&a);
}

bool layout_open_row(const struct layout *l, const struct etcd_kv *kv, struct arena *a,
                     struct store_event *out)
{
    struct protobuf p;
    struct buf plain;
    struct str key;
    bool is_open;

    if (!layout_is_below(l, kv->key, LAYOUT_DATA, &key))
        return false;
    *out = (struct store_event){.deleted = kv->is_deleted, .key = arena_str(a, key)};
    if (kv->is_deleted)
        return true;
    is_open = unseal(l, kv, &plain) != NULL;
    for (p = protobuf_read(buf_str(&plain)); protobuf_next(&p);) {
        if (p.field == ROW_VALUE)
            out->value = arena_str(a, p.text);
        else if (p.field == ROW_SEQ)
            out->seq = number_of(&p);
        else if (p.field == ROW_CREATE_SEQ)
            out->create_seq = number_of(&p);
        else if (p.field == ROW_VERSION)
            out->version = number_of(&p);
    }
    buf_done(&plain);
    return is_open && !p.failed && out->seq > 0;
}

uint64_t layout_row_sum(const struct layout *l, struct str key, int64_t mod_seq)
{
    char digits[STR_UINT_MAX];
    const struct str parts[] = {{(const char *)l->key.seal.bytes, l->key.seal.size},
                                str_of_uint((uint64_t)mod_seq, digits),
                                STR(" "),
                                key};
    uint8_t hash[HASH_BYTES];
    uint64_t sum = 0;

    hash_sha256_list(parts, COUNT(parts), hash);
    for (size_t i = 0; i < sizeof(sum); i++)
        sum = sum << 8 | hash[i];
    return sum;
}

/* ---- the last transaction ---- */

void layout_write_last(const struct layout_last *last, struct buf *out)
{
    protobuf_text(out, LAST_EPOCH, str_from(last->epoch));
    protobuf_uint(out, LAST_SEQ, (uint64_t)last->seq);
    protobuf_uint(out, LAST_ID, last->id);
    protobuf_uint(out, LAST_PREVIOUS, last->previous_id);
    protobuf_uint(out, LAST_TERM, last->term);
    protobuf_uint(out, LAST_CHANGED, last->changed);
    protobuf_uint(out, LAST_SUM, last->sum);
    protobuf_text(out, LAST_SUCCESSOR, str_from(last->successor));
}

bool layout_read_last(struct str plain, struct layout_last *out)
{
    struct protobuf p = protobuf_read(plain);

    *out = (struct layout_last){0};
    while (protobuf_next(&p)) {
        if (p.field == LAST_EPOCH)
            str_fit(out->epoch, sizeof(out->epoch), p.text);
        else if (p.field == LAST_SEQ)
            out->seq = number_of(&p);
        else if (p.field == LAST_ID)
            out->id = p.number;
        else if (p.field == LAST_PREVIOUS)
            out->previous_id = p.number;
        else if (p.field == LAST_TERM)
            out->term = p.number;
        else if (p.field == LAST_CHANGED)
            out->changed = p.number;
        else if (p.field == LAST_SUM)
            out->sum = p.number;
        else if (p.field == LAST_SUCCESSOR)
            str_fit(out->successor, sizeof(out->successor), p.text);
    }
    return !p.failed;
}

struct str layout_put_last(const struct layout *l, const struct layout_last *last, struct arena *a,
                           struct buf *txn)
{
    struct buf plain;

    buf_init(&plain, VALUE_MAX);
    layout_write_last(last, &plain);
    return put_sealed(l, layout_key(l, LAYOUT_LAST, STR_NONE, a), &plain, 0, a, txn);
}

bool layout_open_last(const struct layout *l, const struct etcd_kv *kv, struct layout_last *out)
{
    struct buf plain;
    bool is_open = unseal(l, kv, &plain) && layout_read_last(buf_str(&plain), out);

    buf_done(&plain);
    return is_open;
}

/* ---- servers ---- */

static void write_term(struct buf *b, struct layout_term t)
{
    protobuf_varint(b, TERM_ID, t.id);
    protobuf_varint(b, TERM_FIRST_SEQ, (uint64_t)t.first_seq);
}

void layout_put_terms(const struct layout *l, const struct layout_term *old, size_t count,
                      struct layout_term next, struct buf *txn)
{
    struct buf plain;
    struct arena a;

    arena_init(&a);
    buf_init(&plain, VALUE_MAX);
    for (size_t i = count == LAYOUT_TERMS_MAX ? 1 : 0; i < count; i++)
        write_term(&plain, old[i]);
    write_term(&plain, next);
    (void)put_sealed(l, layout_key(l, LAYOUT_TERMS, STR_NONE, &a), &plain, 0, &a, txn);
    arena_done(&a);
}

static void open_terms(const struct layout *l, const struct etcd_kv *kv, struct layout_summary *out)
{
    struct buf plain;
    uint64_t id = 0;

    if (unseal(l, kv, &plain)) {
        for (struct protobuf p = protobuf_read(buf_str(&plain)); protobuf_next(&p);) {
            if (p.field == TERM_ID)
                id = p.number;
            else if (p.field == TERM_FIRST_SEQ && out->term_count < LAYOUT_TERMS_MAX)
                out->terms[out->term_count++] = (struct layout_term){id, number_of(&p)};
        }
    }
    buf_done(&plain);
}

static struct str put_server(const struct layout *l, struct str key, const struct layout_server *s,
                             struct arena *a, struct buf *txn)
{
    struct buf plain;

    buf_init(&plain, VALUE_MAX);
    protobuf_text(&plain, SERVER_ID, str_from(s->server.id));
    protobuf_text(&plain, SERVER_NAME, str_from(s->server.name));
    protobuf_text(&plain, SERVER_ADDRESS, str_from(s->server.address));
    protobuf_text(&plain, SERVER_VERSION, str_from(s->server.version));
    protobuf_uint(&plain, SERVER_FORMAT, (uint64_t)s->server.format);
    protobuf_uint(&plain, SERVER_RESTING, s->is_resting);
    protobuf_uint(&plain, SERVER_ALONE, s->server.is_alone);
    return put_sealed(l, key, &plain, s->lease, a, txn);
}

void layout_put_live(const struct layout *l, const struct layout_server *s, struct buf *txn)
{
    struct arena a;

    arena_init(&a);
    (void)put_server(l, layout_key(l, LAYOUT_LIVE, str_from(s->server.id), &a), s, &a, txn);
    arena_done(&a);
}

struct str layout_put_writer(const struct layout *l, const struct layout_server *s, struct arena *a,
                             struct buf *txn)
{
    return put_server(l, layout_key(l, LAYOUT_WRITER, STR_NONE, a), s, a, txn);
}

/* A key without a lease would never end: somebody has copied it there. */
static bool open_server(const struct layout *l, const struct etcd_kv *kv, struct arena *a,
                        struct layout_server *out)
{
    struct layout_server s = {
        .server = {.id = "", .name = "", .address = "", .version = "", .since = kv->lease},
        .lease = kv->lease};
    struct buf plain;
    bool is_open = unseal(l, kv, &plain) && kv->lease != 0;

    for (struct protobuf p = protobuf_read(buf_str(&plain)); protobuf_next(&p);) {
        if (p.field == SERVER_ID)
            s.server.id = arena_str(a, p.text).p;
        else if (p.field == SERVER_NAME)
            s.server.name = arena_str(a, p.text).p;
        else if (p.field == SERVER_ADDRESS)
            s.server.address = arena_str(a, p.text).p;
        else if (p.field == SERVER_VERSION)
            s.server.version = arena_str(a, p.text).p;
        else if (p.field == SERVER_FORMAT)
            s.server.format = (int)(p.number & INT32_MAX);
        else if (p.field == SERVER_RESTING)
            s.is_resting = p.number != 0;
        else if (p.field == SERVER_ALONE)
            s.server.is_alone = p.number != 0;
    }
    buf_done(&plain);
    if (is_open)
        *out = s;
    return is_open;
}

void layout_put_set_back(const struct layout *l, const char *newest_name, struct buf *txn)
{
    struct buf plain;
    struct arena a;

    arena_init(&a);
    buf_init(&plain, VALUE_MAX);
    protobuf_text(&plain, SERVER_NAME, str_from(newest_name));
    (void)put_sealed(l, layout_key(l, LAYOUT_SET_BACK, STR_NONE, &a), &plain, 0, &a, txn);
    arena_done(&a);
}

static const char *open_set_back(const struct layout *l, const struct etcd_kv *kv, struct arena *a)
{
    const char *newest_name = NULL;
    struct buf plain;

    if (unseal(l, kv, &plain)) {
        newest_name = "";
        for (struct protobuf p = protobuf_read(buf_str(&plain)); protobuf_next(&p);) {
            if (p.field == SERVER_NAME)
                newest_name = arena_str(a, p.text).p;
        }
    }
    buf_done(&plain);
    return newest_name;
}

/* ---- the summary ---- */

void layout_read_summary(const struct layout *l, const struct etcd_reply *reply, struct arena *a,
                         struct layout_summary *out)
{
    *out = (struct layout_summary){.revision = reply->revision};
    out->live = ARENA_ARRAY(a, reply->count + 1, struct layout_server);
    for (size_t i = 0; i < reply->count; i++) {
        const struct etcd_kv *kv = &reply->kvs[i];
        struct str id;

        if (layout_is(l, kv->key, LAYOUT_LAST)) {
            out->sealed_last = arena_str(a, kv->value);
            out->has_last = layout_open_last(l, kv, &out->last);
            if (out->has_last)
                out->last_key = l->key.count ? *layout_key_of(l, kv) : l->key.seal;
        } else if (layout_is(l, kv->key, LAYOUT_WRITER)) {
            out->sealed_writer = arena_str(a, kv->value);
            (void)open_server(l, kv, a, &out->writer); /* one that is not ours counts as none */
        } else if (layout_is(l, kv->key, LAYOUT_MOVING)) {
            out->moving = arena_str(a, kv->value);
        } else if (layout_is(l, kv->key, LAYOUT_SET_BACK)) {
            out->sealed_set_back = arena_str(a, kv->value);
            out->newest_name = open_set_back(l, kv, a);
        } else if (layout_is(l, kv->key, LAYOUT_TERMS)) {
            open_terms(l, kv, out);
        } else if (layout_is_below(l, kv->key, LAYOUT_LIVE, &id)) {
            out->live_count += open_server(l, kv, a, &out->live[out->live_count]);
        }
    }
}

/* One server makes all transactions of a term, one after the other. So a transaction is part of the
 * history if its term is, and lasted until its seq. */
enum layout_descent layout_descent(const struct layout_summary *s, const struct layout_last *from)
{
    if (!s->has_last || s->last.seq < from->seq || strcmp(s->last.epoch, from->epoch) != 0)
        return LAYOUT_DIVERGES;
    if (s->last.seq == from->seq)
        return s->last.id == from->id ? LAYOUT_DESCENDS : LAYOUT_DIVERGES;
    for (size_t i = s->term_count; i > 0; i--) {
        if (s->terms[i - 1].first_seq <= from->seq)
            return s->terms[i - 1].id == from->term ? LAYOUT_DESCENDS : LAYOUT_DIVERGES;
    }
    return LAYOUT_FORGOTTEN;
}
