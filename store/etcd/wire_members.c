#include "store/etcd/wire_members.h"

#include "mesh/format/protobuf.h"

#define URLS_MAX 8u /* of each kind that a member has; further ones are left out */

/* Field numbers, by message. */
enum { ADD_PEER_URL = 1, ADD_LEARNER = 2 };
enum { COMPACT_REVISION = 1, COMPACT_PHYSICAL = 2 };
enum { ALARM_ACTION = 1, ALARM_MEMBER = 2, ALARM_TYPE = 3 };
enum { LIST_REPLY_MEMBERS = 2, ADD_REPLY_MEMBERS = 3 };
enum { MEMBER_ID = 1, MEMBER_NAME, MEMBER_PEER_URL, MEMBER_CLIENT_URL, MEMBER_LEARNER };
enum {
    STATUS_HEADER = 1,
    STATUS_VERSION,
    STATUS_SIZE,
    STATUS_LEADER,
    STATUS_ERROR = 8,
    STATUS_USED,
    STATUS_QUOTA = 12
};
enum { HEADER_MEMBER = 2, HEADER_REVISION };

/* Values of enumerations. */
enum { ACTION_DEACTIVATE = 2, TYPE_NOSPACE = 1 };

void etcd_write_learner(struct buf *b, struct str peer_url)
{
    protobuf_bytes(b, ADD_PEER_URL, peer_url);
    protobuf_uint(b, ADD_LEARNER, true);
}

void etcd_write_member(struct buf *b, uint64_t id)
{
    protobuf_uint(b, MEMBER_ID, id);
}

void etcd_write_compact(struct buf *b, int64_t revision)
{
    protobuf_uint(b, COMPACT_REVISION, (uint64_t)revision);
    protobuf_uint(b, COMPACT_PHYSICAL, true);
}

void etcd_write_disarm(struct buf *b, uint64_t member)
{
    protobuf_uint(b, ALARM_ACTION, ACTION_DEACTIVATE);
    protobuf_uint(b, ALARM_MEMBER, member);
    protobuf_uint(b, ALARM_TYPE, TYPE_NOSPACE);
}

static struct str with_url(struct str list, struct str url, struct arena *a)
{
    return arena_printf(a, "%.*s%s%.*s", STR_ARG(list), list.n ? "," : "", STR_ARG(url));
}

static bool read_member(struct str message, struct arena *a, struct etcd_member *out)
{
    struct protobuf p = protobuf_read(message);
    size_t peer_urls = 0, client_urls = 0;

    *out = (struct etcd_member){.name = STR(""), .peer_urls = STR(""), .client_urls = STR("")};
    while (protobuf_next(&p)) {
        if (p.field == MEMBER_ID)
            out->id = p.number;
        else if (p.field == MEMBER_NAME)
            out->name = arena_str(a, p.text);
        else if (p.field == MEMBER_PEER_URL && p.text.n > 0 && peer_urls++ < URLS_MAX)
            out->peer_urls = with_url(out->peer_urls, p.text, a);
        else if (p.field == MEMBER_CLIENT_URL && p.text.n > 0 && client_urls++ < URLS_MAX)
            out->client_urls = with_url(out->client_urls, p.text, a);
        else if (p.field == MEMBER_LEARNER)
            out->is_learner = p.number != 0;
    }
    return !p.failed;
}

static bool read_list(struct str reply, uint32_t field, struct arena *a, struct etcd_members *out)
{
    struct protobuf p = protobuf_read(reply);
    struct etcd_members list = {0};

    while (protobuf_next(&p)) {
        if (p.field == field &&
            (list.count == ETCD_MEMBERS_MAX || !read_member(p.text, a, &list.all[list.count++])))
            return false;
    }
    if (!p.failed)
        *out = list;
    return !p.failed;
}

bool etcd_read_members(struct str reply, struct arena *a, struct etcd_members *out)
{
    return read_list(reply, LIST_REPLY_MEMBERS, a, out);
}

bool etcd_read_added(struct str reply, struct arena *a, struct etcd_members *out)
{
    return read_list(reply, ADD_REPLY_MEMBERS, a, out);
}

/* An alarm is a text such as "memberID:17 alarm:NOSPACE ". */
static void read_alarm(struct str text, struct etcd_member_status *out)
{
    uint64_t member = UINT64_MAX;

    for (struct str word, name; str_next(&text, ' ', &word);) {
        if (!str_cut(&word, ':', &name))
            continue;
        if (str_eq(name, STR("memberID")) && !str_uint(word, 1, UINT64_MAX, &member))
            member = UINT64_MAX;
        else if (str_eq(word, STR("NOSPACE")))
            out->full_member = member;
        else if (str_eq(word, STR("CORRUPT")))
            out->corrupt_member = member;
    }
}

static uint64_t header_field(struct str header, uint32_t field)
{
    for (struct protobuf p = protobuf_read(header); protobuf_next(&p);) {
        if (p.field == field)
            return p.number;
    }
    return 0;
}

bool etcd_read_status(struct str reply, struct etcd_member_status *out)
{
    struct protobuf p = protobuf_read(reply);
    struct etcd_member_status s = {0};
    struct str header = STR_NONE;
    uint64_t leader = 0;

    while (protobuf_next(&p)) {
        int64_t number = (int64_t)(p.number & INT64_MAX);

        if (p.field == STATUS_HEADER)
            header = p.text;
        else if (p.field == STATUS_LEADER)
            leader = p.number;
        else if (p.field == STATUS_VERSION)
            str_fit(s.version, sizeof(s.version), p.text);
        else if (p.field == STATUS_SIZE)
            s.bytes = number;
        else if (p.field == STATUS_USED)
            s.used_bytes = number;
        else if (p.field == STATUS_QUOTA)
            s.quota_bytes = number;
        else if (p.field == STATUS_ERROR)
            read_alarm(p.text, &s);
    }
    s.revision = (int64_t)(header_field(header, HEADER_REVISION) & INT64_MAX);
    s.is_leader = leader && leader == header_field(header, HEADER_MEMBER);
    if (!p.failed)
        *out = s;
    return !p.failed;
}
