#include "store/etcd/wire.h"

#include "mesh/format/protobuf.h"

/* Field numbers, by message. */
enum { SPAN_KEY = 1, SPAN_END = 2 }; /* RangeRequest, DeleteRangeRequest and WatchCreateRequest */
enum { RANGE_LIMIT = 3, RANGE_REVISION = 4 };
enum { PUT_KEY = 1, PUT_VALUE = 2, PUT_LEASE = 3 };
enum { TXN_COMPARE = 1, TXN_SUCCESS = 2, TXN_FAILURE = 3 };
enum { OP_RANGE = 1, OP_PUT = 2, OP_DELETE = 3 };
enum {
    COMPARE_RESULT = 1,
    COMPARE_TARGET = 2,
    COMPARE_KEY = 3,
    COMPARE_CREATE_REVISION = 5,
    COMPARE_MOD_REVISION = 6,
    COMPARE_VALUE = 7,
    COMPARE_END = 64,
};
enum { WATCH_CREATE = 1, WATCH_START_REVISION = 3, WATCH_FRAGMENT = 8 };
enum { GRANT_TTL = 1, LEASE_ID = 1 };
enum { REPLY_HEADER = 1, HEADER_CLUSTER = 1, HEADER_REVISION = 3 };
enum { RANGE_REPLY_KVS = 2, RANGE_REPLY_MORE = 3 };
enum { TXN_REPLY_SUCCEEDED = 2, TXN_REPLY_OPS = 3 };
enum {
    WATCH_REPLY_CANCELED = 4,
    WATCH_REPLY_COMPACT_REVISION = 5,
    WATCH_REPLY_FRAGMENT = 7,
    WATCH_REPLY_EVENTS = 11,
};
enum { EVENT_TYPE = 1, EVENT_KV = 2 };
enum { KV_KEY = 1, KV_CREATE_REVISION = 2, KV_MOD_REVISION = 3, KV_VALUE = 5, KV_LEASE = 6 };
enum { GRANT_REPLY_ID = 2 };

/* Values of enumerations. */
enum { RESULT_EQUAL = 0, RESULT_GREATER = 1 };
enum { TARGET_CREATE = 1, TARGET_MOD = 2, TARGET_VALUE = 3 };
enum { TYPE_DELETE = 1 };

/* ---- requests ---- */

static void write_span(struct buf *b, struct etcd_span span)
{
    protobuf_bytes(b, SPAN_KEY, span.key);
    if (span.end.n > 0)
        protobuf_bytes(b, SPAN_END, span.end);
}

void etcd_write_range(struct buf *b, struct etcd_span span, int64_t revision, int64_t limit)
{
    write_span(b, span);
    protobuf_uint(b, RANGE_LIMIT, (uint64_t)limit);
    protobuf_uint(b, RANGE_REVISION, (uint64_t)revision);
}

void etcd_write_watch(struct buf *b, struct etcd_span span, int64_t revision)
{
    size_t create = protobuf_begin(b, WATCH_CREATE);

    write_span(b, span);
    protobuf_uint(b, WATCH_START_REVISION, (uint64_t)revision);
    protobuf_uint(b, WATCH_FRAGMENT, true);
    protobuf_end(b, create);
}

void etcd_write_grant(struct buf *b, int64_t seconds)
{
    protobuf_uint(b, GRANT_TTL, (uint64_t)seconds);
}

void etcd_write_lease(struct buf *b, int64_t lease)
{
    protobuf_uint(b, LEASE_ID, (uint64_t)lease);
}

void etcd_if_value(struct buf *b, struct str key, struct str value)
{
    size_t compare = protobuf_begin(b, TXN_COMPARE);

    protobuf_uint(b, COMPARE_TARGET, TARGET_VALUE);
    protobuf_bytes(b, COMPARE_KEY, key);
    protobuf_bytes(b, COMPARE_VALUE, value);
    protobuf_end(b, compare);
}

void etcd_if_unmodified(struct buf *b, const struct etcd_kv *kv)
{
    size_t compare = protobuf_begin(b, TXN_COMPARE);

    protobuf_uint(b, COMPARE_TARGET, TARGET_MOD);
    protobuf_bytes(b, COMPARE_KEY, kv->key);
    protobuf_varint(b, COMPARE_MOD_REVISION, (uint64_t)kv->mod_revision);
    protobuf_end(b, compare);
}

/* An absent key was created at revision 0. */
static void compare_creation(struct buf *b, struct etcd_span span, unsigned result)
{
    size_t compare = protobuf_begin(b, TXN_COMPARE);

    protobuf_uint(b, COMPARE_RESULT, result);
    protobuf_uint(b, COMPARE_TARGET, TARGET_CREATE);
    protobuf_bytes(b, COMPARE_KEY, span.key);
    protobuf_varint(b, COMPARE_CREATE_REVISION, 0);
    if (span.end.n > 0)
        protobuf_bytes(b, COMPARE_END, span.end);
    protobuf_end(b, compare);
}

void etcd_if_absent(struct buf *b, struct etcd_span span)
{
    compare_creation(b, span, RESULT_EQUAL);
}

void etcd_if_present(struct buf *b, struct str key)
{
    compare_creation(b, (struct etcd_span){.key = key}, RESULT_GREATER);
}

void etcd_then_put(struct buf *b, struct str key, struct str value, int64_t lease)
{
    size_t op = protobuf_begin(b, TXN_SUCCESS), put = protobuf_begin(b, OP_PUT);

    protobuf_bytes(b, PUT_KEY, key);
    protobuf_bytes(b, PUT_VALUE, value);
    protobuf_uint(b, PUT_LEASE, (uint64_t)lease);
    protobuf_end(b, put);
    protobuf_end(b, op);
}

void etcd_then_delete(struct buf *b, struct etcd_span span)
{
    size_t op = protobuf_begin(b, TXN_SUCCESS), delete = protobuf_begin(b, OP_DELETE);

    write_span(b, span);
    protobuf_end(b, delete);
    protobuf_end(b, op);
}

struct str etcd_long_key(const char *prefix, struct arena *a)
{
    return arena_printf(a, "%s/@%09000d", prefix, 0);
}

void etcd_else_range(struct buf *b, struct etcd_span span, int64_t limit)
{
    size_t op = protobuf_begin(b, TXN_FAILURE), range = protobuf_begin(b, OP_RANGE);

    etcd_write_range(b, span, 0, limit);
    protobuf_end(b, range);
    protobuf_end(b, op);
}

/* ---- replies ---- */

/* The fields of one message below 12 by their numbers; of a repeated one, the last. */
struct fields {
    int64_t number[12];
    struct str text[12];
    size_t count[12];
};

static bool read_fields(struct str message, struct fields *out)
{
    struct protobuf p = protobuf_read(message);

    *out = (struct fields){0};
    while (protobuf_next(&p)) {
        if (p.field >= COUNT(out->number))
            continue;
        out->number[p.field] = (int64_t)(p.number & INT64_MAX);
        out->text[p.field] = p.text;
        out->count[p.field]++;
    }
    return !p.failed;
}

static bool read_reply(struct str reply, struct fields *f, struct etcd_reply *out)
{
    struct fields header;

    if (!read_fields(reply, f) || !read_fields(f->text[REPLY_HEADER], &header))
        return false;
    *out = (struct etcd_reply){.revision = header.number[HEADER_REVISION]};
    return true;
}

static bool read_kv(struct str message, struct etcd_kv *out)
{
    struct fields f;

    if (!read_fields(message, &f) || f.text[KV_KEY].n == 0)
        return false;
    *out = (struct etcd_kv){.key = f.text[KV_KEY],
                            .value = f.text[KV_VALUE],
                            .create_revision = f.number[KV_CREATE_REVISION],
                            .mod_revision = f.number[KV_MOD_REVISION],
                            .lease = f.number[KV_LEASE]};
    return true;
}

static bool read_event(struct str message, struct etcd_kv *out)
{
    struct fields f;

    if (!read_fields(message, &f) || !read_kv(f.text[EVENT_KV], out))
        return false;
    out->is_deleted = f.number[EVENT_TYPE] == TYPE_DELETE;
    return true;
}

/* The first pass checks, so that only well-formed items get memory. */
static bool read_items(struct str reply, uint32_t field, bool (*read)(struct str, struct etcd_kv *),
                       struct arena *a, struct etcd_reply *out)
{
    struct protobuf p = protobuf_read(reply);
    struct etcd_kv kv;
    size_t count = 0;

    while (protobuf_next(&p)) {
        if (p.field == field && !read(p.text, &kv))
            return false;
        count += p.field == field;
    }
    out->kvs = ARENA_ARRAY(a, count + 1, struct etcd_kv);
    for (p = protobuf_read(reply); protobuf_next(&p);) {
        if (p.field == field && read(p.text, &out->kvs[out->count]))
            out->count++;
    }
    return true;
}

bool etcd_read_range(struct str reply, struct arena *a, struct etcd_reply *out)
{
    struct fields f;

    if (!read_reply(reply, &f, out))
        return false;
    out->has_more = f.number[RANGE_REPLY_MORE] != 0;
    return read_items(reply, RANGE_REPLY_KVS, read_kv, a, out);
}

bool etcd_read_txn(struct str reply, struct arena *a, struct etcd_reply *out)
{
    struct fields f, op;

    if (!read_reply(reply, &f, out) || f.count[REPLY_HEADER] == 0 ||
        !read_fields(f.text[TXN_REPLY_OPS], &op) ||
        !read_fields(op.text[OP_RANGE], &(struct fields){0}))
        return false;
    out->succeeded = f.number[TXN_REPLY_SUCCEEDED] != 0;
    return read_items(op.text[OP_RANGE], RANGE_REPLY_KVS, read_kv, a, out);
}

bool etcd_read_watch(struct str reply, struct arena *a, struct etcd_reply *out)
{
    struct fields f;

    if (!read_reply(reply, &f, out))
        return false;
    out->has_more = f.number[WATCH_REPLY_FRAGMENT] != 0;
    out->is_compacted = f.number[WATCH_REPLY_COMPACT_REVISION] != 0;
    out->is_cancelled = out->is_compacted || f.number[WATCH_REPLY_CANCELED] != 0;
    return read_items(reply, WATCH_REPLY_EVENTS, read_event, a, out);
}

bool etcd_read_grant(struct str reply, struct etcd_reply *out)
{
    struct fields f;

    if (!read_reply(reply, &f, out))
        return false;
    out->lease = f.number[GRANT_REPLY_ID];
    return out->lease != 0;
}

uint64_t etcd_read_cluster(struct str reply)
{
    struct fields f;

    if (!read_fields(reply, &f))
        return 0;
    for (struct protobuf p = protobuf_read(f.text[REPLY_HEADER]); protobuf_next(&p);) {
        if (p.field == HEADER_CLUSTER)
            return p.number;
    }
    return 0;
}
