/* What a server makes of etcd's members and of its key, without an etcd. */
#include "test/test.h"

#include "mesh/format/protobuf.h"
#include "store/etcd/etcd_key.h"
#include "store/etcd/etcd_settings.h"
#include "store/etcd/wire_members.h"

TEST(the_endpoints_follow_the_members)
{
    static const struct {
        const char *endpoints, *before, *members, *expected;
    } rows[] = {
        {"a", "", "a,b", "a,b"},
        {"a,b", "a,b", "b,c", "b,c"},
        {"a", "a", "b", "b"},
        {"a,typo", "", "a,b", "a,typo,b"}, /* status goes on naming it */
        {"proxy", "a", "a,b", "proxy"},
        {"a", "a", "", "a"},
        {"1", "", "1,2,3,4,5,6,7,8,9,10", "1,2,3,4,5,6,7,8,9"},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct etcd_settings s = {.endpoints = rows[i].endpoints, .members = rows[i].before};

        CHECK_TEXT(etcd_settings_follow(&s, rows[i].members, &a), rows[i].expected);
    }
    arena_done(&a);
}

TEST(a_status_names_the_members_with_alarms)
{
    struct etcd_member_status status;
    struct buf reply;

    buf_init(&reply, 256);
    protobuf_text(&reply, 8, STR("etcdserver: no leader"));
    protobuf_text(&reply, 8, STR("memberID:18446744073709551000 alarm:NOSPACE "));
    protobuf_text(&reply, 8, STR("memberID:7  alarm:CORRUPT"));
    CHECK(etcd_read_status(buf_str(&reply), &status));
    CHECK(status.full_member == 18446744073709551000u && status.corrupt_member == 7);
    buf_done(&reply);
}

TEST(a_later_rotation_stops_an_earlier_one_and_loses_no_key)
{
    const struct aead_key first = {{1}, AEAD_KEY_MAX}, second = {{2}, AEAD_KEY_MAX};
    struct etcd_key k = {.seal = {{0}, AEAD_KEY_MAX}}, read;
    struct buf text;
    struct err err;

    CHECK_INT(etcd_key_advance(&k, ETCD_KEY_SEAL, &first, &err), -1);
    CHECK_INT(etcd_key_advance(&k, ETCD_KEY_ACCEPT, &first, &err), 0);
    CHECK_INT(etcd_key_advance(&k, ETCD_KEY_FORGET, &first, &err), -1);
    CHECK_INT(etcd_key_advance(&k, ETCD_KEY_SEAL, &first, &err), 0);
    CHECK_INT(etcd_key_advance(&k, ETCD_KEY_ACCEPT, &second, &err), 0);
    CHECK_INT(etcd_key_advance(&k, ETCD_KEY_FORGET, &first, &err), -1);
    buf_init(&text, ETCD_KEY_TEXT_MAX);
    etcd_key_format(&k, &text);
    CHECK_INT(etcd_key_parse(buf_str(&text), &read, &err), 0);
    CHECK(read.count == 3 && etcd_key_eq(&read.seal, &first));
    buf_done(&text);
    for (enum etcd_key_stage stage = ETCD_KEY_ACCEPT; stage <= ETCD_KEY_FORGET; stage++) {
        CHECK_INT(etcd_key_advance(&read, stage, &second, &err), 0);
        CHECK_INT(etcd_key_advance(&read, stage, &second, &err), 0);
    }
    CHECK(read.count == 0 && etcd_key_eq(&read.seal, &second));
}

static bool leads(uint64_t member, uint64_t leader)
{
    struct etcd_member_status status;
    struct buf reply;
    size_t at;

    buf_init(&reply, 256);
    at = protobuf_begin(&reply, 1);
    protobuf_uint(&reply, 2, member);
    protobuf_end(&reply, at);
    protobuf_uint(&reply, 4, leader);
    CHECK(etcd_read_status(buf_str(&reply), &status));
    buf_done(&reply);
    return status.is_leader;
}

TEST(a_member_leads_only_if_it_names_itself)
{
    CHECK(leads(7, 7) && !leads(7, 8) && !leads(0, 0));
}
