#include "cmd/modules/gossip/swim/swim_message.h"

#include <stddef.h>

enum field_kind {
    TEXT,
    NAME, /* a text of at most SWIM_NAME_MAX bytes */
    META,
    NUMBER,
    BOOLEAN,
    IP,   /* of a struct addr */
    PORT, /* likewise */
    VERSIONS,
};

struct field {
    const char *key;
    enum field_kind kind;
    size_t at;
};

#define FIELD(key, kind, member) {key, kind, offsetof(struct swim_message, member)}

/* The fields are in the order of Go's encoder. */
static const struct field ping[] = {
    FIELD("Node", NAME, node),         FIELD("SeqNo", NUMBER, sequence),
    FIELD("SourceAddr", IP, source),   FIELD("SourceNode", NAME, source_node),
    FIELD("SourcePort", PORT, source),
};
static const struct field indirect_ping[] = {
    FIELD("Nack", BOOLEAN, wants_nack), FIELD("Node", NAME, node),
    FIELD("Port", PORT, address),       FIELD("SeqNo", NUMBER, sequence),
    FIELD("SourceAddr", IP, source),    FIELD("SourceNode", NAME, source_node),
    FIELD("SourcePort", PORT, source),  FIELD("Target", IP, address),
};
static const struct field ack[] = {
    FIELD("Payload", TEXT, bytes),
    FIELD("SeqNo", NUMBER, sequence),
};
static const struct field nack[] = {
    FIELD("SeqNo", NUMBER, sequence),
};
static const struct field accusation[] = {
    FIELD("From", NAME, from),
    FIELD("Incarnation", NUMBER, incarnation),
    FIELD("Node", NAME, node),
};
static const struct field alive[] = {
    FIELD("Addr", IP, address),   FIELD("Incarnation", NUMBER, incarnation),
    FIELD("Meta", META, meta),    FIELD("Node", NAME, node),
    FIELD("Port", PORT, address), FIELD("Vsn", VERSIONS, versions),
};
static const struct field sync_head[] = {
    FIELD("Join", BOOLEAN, is_join),
    FIELD("Nodes", NUMBER, node_count),
    FIELD("UserStateLen", NUMBER, user_bytes),
};
static const struct field state[] = {
    FIELD("Addr", IP, address),       FIELD("Incarnation", NUMBER, incarnation),
    FIELD("Meta", META, meta),        FIELD("Name", NAME, node),
    FIELD("Port", PORT, address),     FIELD("State", NUMBER, state),
    FIELD("Vsn", VERSIONS, versions),
};
static const struct field user[] = {
    FIELD("UserMsgLen", NUMBER, user_bytes),
};
static const struct field compressed[] = {
    FIELD("Algo", NUMBER, algorithm),
    FIELD("Buf", TEXT, bytes),
};
static const struct field failure[] = {
    FIELD("Error", TEXT, bytes),
};

struct form {
    const struct field *fields;
    uint32_t count;
};

#define FORM(fields) {fields, COUNT(fields)}

/* Types without fields are not maps; swim_packet.c decodes them. */
static const struct form forms[SWIM_TYPES] = {
    [SWIM_PING] = FORM(ping),
    [SWIM_INDIRECT_PING] = FORM(indirect_ping),
    [SWIM_ACK] = FORM(ack),
    [SWIM_SUSPECT] = FORM(accusation),
    [SWIM_ALIVE] = FORM(alive),
    [SWIM_DEAD] = FORM(accusation),
    [SWIM_SYNC] = FORM(sync_head),
    [SWIM_USER] = FORM(user),
    [SWIM_COMPRESSED] = FORM(compressed),
    [SWIM_NACK] = FORM(nack),
    [SWIM_ERROR] = FORM(failure),
    [SWIM_STATE] = FORM(state),
};

/* ---- writing ---- */

static void write_field(struct buf *b, const struct field *f, const struct swim_message *m)
{
    const void *at = (const char *)m + f->at;
    const struct addr *a = at;

    msgpack_bytes(b, str_from(f->key));
    switch (f->kind) {
    case TEXT:
    case NAME:
    case META:
        msgpack_bytes(b, *(const struct str *)at);
        return;
    case NUMBER:
        msgpack_uint(b, *(const uint32_t *)at);
        return;
    case BOOLEAN:
        msgpack_bool(b, *(const bool *)at);
        return;
    case IP:
        msgpack_bytes(b, (struct str){(const char *)a->ip, a->family == 4   ? 4
                                                           : a->family == 6 ? 16
                                                                            : 0});
        return;
    case PORT:
        msgpack_uint(b, a->port);
        return;
    case VERSIONS:
        msgpack_bytes(b, (struct str){at, SWIM_VERSIONS});
        return;
    }
}

void swim_write(struct buf *b, const struct swim_message *m)
{
    const struct form *form = &forms[m->type];

    if (m->type != SWIM_STATE)
        buf_addc(b, (char)m->type);
    msgpack_map(b, form->count);
    for (uint32_t i = 0; i < form->count; i++)
        write_field(b, &form->fields[i], m);
}

/* ---- reading ---- */

static bool read_ip(struct str bytes, struct addr *a)
{
    if (bytes.n != 0 && bytes.n != 4 && bytes.n != 16)
        return false;
    a->family = bytes.n == 4 ? 4 : bytes.n == 16 ? 6 : 0;
    if (bytes.n)
        memcpy(a->ip, bytes.p, bytes.n);
    addr_fold(a);
    return true;
}

static bool read_versions(struct str bytes, struct swim_message *m)
{
    if (bytes.n != 0 && bytes.n != SWIM_VERSIONS)
        return false;
    if (bytes.n)
        memcpy(m->versions, bytes.p, bytes.n);
    m->has_versions = bytes.n > 0;
    return true;
}

static bool read_value(const struct field *f, const struct msgpack_value *v, struct swim_message *m)
{
    static const uint32_t longest[] = {
        [TEXT] = UINT32_MAX, [NAME] = SWIM_NAME_MAX, [META] = SWIM_META_MAX};
    void *at = (char *)m + f->at;

    if (v->kind == MSGPACK_NIL)
        return true;
    switch (f->kind) {
    case TEXT:
    case NAME:
    case META:
        *(struct str *)at = v->bytes;
        return v->kind == MSGPACK_BYTES && v->bytes.n <= longest[f->kind];
    case NUMBER:
        *(uint32_t *)at = (uint32_t)v->number;
        return v->kind == MSGPACK_NUMBER && v->number <= UINT32_MAX;
    case BOOLEAN:
        *(bool *)at = v->number;
        return v->kind == MSGPACK_BOOL;
    case IP:
        return v->kind == MSGPACK_BYTES && read_ip(v->bytes, at);
    case PORT:
        ((struct addr *)at)->port = (uint16_t)v->number;
        return v->kind == MSGPACK_NUMBER && v->number <= UINT16_MAX;
    case VERSIONS:
        return v->kind == MSGPACK_BYTES && read_versions(v->bytes, m);
    }
    return false;
}

static const struct field *field_of(const struct form *form, const struct msgpack_value *key)
{
    for (uint32_t i = 0; key->kind == MSGPACK_BYTES && i < form->count; i++) {
        if (str_eq(key->bytes, str_from(form->fields[i].key)))
            return &form->fields[i];
    }
    return NULL;
}

/* Unknown keys are skipped, as in memberlist, because newer versions add fields. */
static enum msgpack_result read_map(struct str *in, struct swim_message *m)
{
    const struct form *form = &forms[m->type];
    struct msgpack_value v;
    enum msgpack_result rc = msgpack_next(in, &v);
    uint64_t pairs = v.number;

    if (rc == MSGPACK_OK && v.kind != MSGPACK_MAP)
        return MSGPACK_BAD;
    for (uint64_t i = 0; rc == MSGPACK_OK && i < pairs; i++) {
        const struct field *f;

        rc = msgpack_next(in, &v);
        if (rc != MSGPACK_OK)
            return rc;
        f = field_of(form, &v);
        rc = f ? msgpack_next(in, &v) : msgpack_skip(in);
        if (rc == MSGPACK_OK && f && !read_value(f, &v, m))
            return MSGPACK_BAD;
    }
    return rc;
}

static enum msgpack_result read_form(struct str *in, struct str rest, enum swim_type type,
                                     struct swim_message *out)
{
    struct swim_message m = {.type = type};
    enum msgpack_result rc = read_map(&rest, &m);

    if (rc != MSGPACK_OK)
        return rc;
    *in = rest;
    *out = m;
    return MSGPACK_OK;
}

enum msgpack_result swim_read(struct str *in, struct swim_message *out)
{
    uint8_t type;

    if (in->n == 0)
        return MSGPACK_SHORT;
    type = (uint8_t)in->p[0];
    if (type >= SWIM_STATE || !forms[type].fields)
        return MSGPACK_BAD;
    return read_form(in, str_sub(*in, 1, in->n), type, out);
}

enum msgpack_result swim_read_state(struct str *in, struct swim_message *out)
{
    enum msgpack_result rc = read_form(in, *in, SWIM_STATE, out);

    return rc == MSGPACK_OK && out->state >= SWIM_STATES ? MSGPACK_BAD : rc;
}

enum msgpack_result swim_measure(struct str stream, size_t *bytes)
{
    struct str rest = stream;
    struct swim_message m;
    enum msgpack_result rc = swim_read(&rest, &m);

    for (uint32_t i = 0; rc == MSGPACK_OK && i < m.node_count; i++)
        rc = msgpack_skip(&rest);
    if (rc != MSGPACK_OK)
        return rc;
    if (m.user_bytes > rest.n)
        return MSGPACK_SHORT;
    *bytes = stream.n - rest.n + m.user_bytes;
    return MSGPACK_OK;
}
