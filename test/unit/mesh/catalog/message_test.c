#include "mesh/catalog/message.h"

#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "test/test.h"

/* The type of the message, or -1 if it is refused. */
static int decode(struct str body, enum message_sender sender)
{
    struct message m;
    struct arena a;
    struct err err;
    int type;

    arena_init(&a);
    type = message_decode(body, sender, &a, &m, &err) ? -1 : (int)m.type;
    arena_done(&a);
    return type;
}

TEST(each_message_is_decoded_from_its_sender_only)
{
    for (enum message_type type = MESSAGE_HELLO; type < MESSAGE_TYPES; type++) {
        struct json_writer w;
        struct buf b;

        buf_init(&b, 100);
        w = message_begin(&b, type);
        json_bool(&w, "ofALaterRelease", true);
        json_end(&w);
        CHECK_INT(decode(buf_str(&b), MESSAGE_FROM_AGENT),
                  type < MESSAGE_WELCOME || type > MESSAGE_JWT_KEYS ? type : MESSAGE_UNKNOWN);
        CHECK_INT(decode(buf_str(&b), MESSAGE_FROM_SERVER),
                  type >= MESSAGE_WELCOME ? type : MESSAGE_UNKNOWN);
        buf_done(&b);
    }
}

TEST(a_malformed_message_is_refused_and_an_unknown_one_is_not)
{
    CHECK_INT(decode(STR("{"), MESSAGE_FROM_AGENT), -1);
    CHECK_INT(decode(STR("[]"), MESSAGE_FROM_AGENT), -1);
    CHECK_INT(decode(STR("{\"type\":\"register\",\"services\":{}}"), MESSAGE_FROM_AGENT), -1);
    CHECK_INT(decode(STR("{\"type\":\"ack\",\"seq\":1,\"revision\":\"1\"}"), MESSAGE_FROM_AGENT),
              -1);
    CHECK_INT(decode(STR("{\"type\":\"later\",\"seq\":\"1\"}"), MESSAGE_FROM_AGENT),
              MESSAGE_UNKNOWN);
}

static void write_changes(struct buf *b, enum message_type type)
{
    struct json_writer w;

    buf_init(b, SIZE_MAX);
    w = message_begin(b, type);
    json_array(&w, "items");
    for (unsigned i = 0; i < 1000; i++)
        json_strf(&w, NULL, "service/default/web-%u.default.svc.cluster.local", i);
    json_end(&w);
    json_end(&w);
}

TEST(compressed_changes_are_decoded_like_plain_ones)
{
    struct buf plain, compressed, again;
    struct message m;
    struct arena a;
    struct err err;

    arena_init(&a);
    write_changes(&plain, MESSAGE_CHANGES);
    write_changes(&compressed, MESSAGE_CHANGES);
    message_compress_changes(&compressed);
    CHECK(compressed.n < plain.n / 10);
    CHECK_INT(message_decode(buf_str(&compressed), MESSAGE_FROM_SERVER, &a, &m, &err), 0);
    buf_init(&again, SIZE_MAX);
    json_write(m.root, 0, &again);
    CHECK(str_eq(str_trim(buf_str(&again)), buf_str(&plain)));
    buf_done(&again);
    buf_done(&compressed);
    buf_done(&plain);
    arena_done(&a);
}

TEST(compressed_data_that_is_not_changes_is_refused)
{
    struct buf b;

    write_changes(&b, MESSAGE_WITHHELD);
    message_compress_changes(&b);
    CHECK_INT(decode(buf_str(&b), MESSAGE_FROM_SERVER), -1);
    buf_done(&b);
    CHECK_INT(decode(STR("{\"type\":\"changes\",\"zstd\":\"\"}"), MESSAGE_FROM_SERVER), -1);
    CHECK_INT(decode(STR("{\"type\":\"changes\",\"zstd\":\"AAAA\"}"), MESSAGE_FROM_SERVER), -1);
    /* a header that promises 4 GiB */
    CHECK_INT(decode(STR("{\"type\":\"changes\",\"zstd\":\"KLUv/aD/////\"}"), MESSAGE_FROM_SERVER),
              -1);
}

/* That release would weaken the documents for an agent that lacks one. */
TEST(all_features_of_release_0_8_0_are_announced)
{
    struct json_writer w;
    struct buf b;

    buf_init(&b, 1000);
    w = message_begin(&b, MESSAGE_HELLO);
    message_write_features(&w);
    json_end(&w);
    CHECK_STR(buf_str(&b),
              "{\"type\":\"hello\",\"features\":[\"weft-sync/1\",\"requests\",\"revisions\","
              "\"drain\",\"sum\",\"leaving\",\"extensions\",\"receipts\",\"withheld\",\"servers\","
              "\"zstd\",\"request-guards\",\"consul\",\"apr1\",\"propagation\",\"drain-notice\","
              "\"selectors\",\"gateway-targets\"]}");
    buf_done(&b);
}

TEST(the_manual_lists_each_message_with_its_members)
{
    struct buf page, row;
    struct err err;
    size_t at;

    buf_init(&page, 1 << 20);
    buf_init(&row, 1000);
    CHECK_INT(file_read("docs/development/protocol.md", &page, &err), 0);
    for (enum message_type type = MESSAGE_HELLO; type < MESSAGE_TYPES; type++) {
        for (enum message_sender from = 0; from < MESSAGE_SENDERS; from++) {
            struct str members, member, name;

            if (!message_members(type, from))
                continue;
            members = str_from(message_members(type, from));
            buf_clear(&row);
            buf_printf(&row, "\n| `%s` |", message_name(type));
            while (str_next(&members, ' ', &member) && str_cut(&member, ':', &name))
                buf_printf(&row, " `%.*s`%s", STR_ARG(name), members.n ? "," : "");
            buf_adds(&row, " |");
            if (!str_find(buf_str(&page), buf_str(&row), &at))
                fail_msg("docs/development/protocol.md lacks%.*s", STR_ARG(buf_str(&row)));
        }
    }
    buf_done(&page);
    buf_done(&row);
}
