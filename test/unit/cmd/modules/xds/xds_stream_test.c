/* The discovery protocol between a client and the agent, message by message. */
#include "cmd/modules/xds/xds_stream.h"

#include "mesh/format/protobuf.h"
#include "test/test.h"

/* The existing resources: a text for each type and name. */
static struct {
    struct str name, text;
    enum xds_found found;
} world[4];

static enum xds_found find(void *arg, enum xds_type type, struct str name, struct buf *out)
{
    (void)arg;
    (void)type; /* of each the same */
    for (size_t i = 0; i < COUNT(world); i++) {
        if (!str_eq(world[i].name, name))
            continue;
        if (world[i].found == XDS_FOUND)
            buf_add(out, world[i].text);
        return world[i].found;
    }
    return XDS_MISSING;
}

static struct str each(void *arg, enum xds_type type, size_t *i)
{
    (void)arg;
    (void)type; /* of each the same */
    while (*i < COUNT(world) && world[*i].found != XDS_FOUND)
        (*i)++;
    return *i < COUNT(world) ? world[(*i)++].name : STR_NONE;
}

static void put(size_t i, const char *name, enum xds_found found, const char *text)
{
    world[i].name = str_from(name);
    world[i].text = str_from(text);
    world[i].found = found;
}

static struct xds_stream *open_stream(bool is_delta)
{
    memset(world, 0, sizeof(world));
    return xds_stream_new(is_delta, find, NULL, NULL);
}

/* A request: numbers of fields and their texts. */
struct part {
    uint32_t field;
    const char *text;
};

static void send_request(struct xds_stream *s, const struct part *parts, size_t count,
                         const char *rejected)
{
    struct str why;
    struct buf b;
    struct err err;

    buf_init(&b, 4096);
    for (size_t i = 0; i < count; i++)
        protobuf_text(&b, parts[i].field, str_from(parts[i].text));
    CHECK_INT(xds_stream_on_request(s, buf_str(&b), &why, &err), 0);
    CHECK_STR(why, rejected);
    buf_done(&b);
}

#define ASK(s, ...)                                                                                \
    send_request((s), (const struct part[]){__VA_ARGS__},                                          \
                 COUNT(((const struct part[]){__VA_ARGS__})), "")

#define LISTENER  "type.googleapis.com/envoy.config.listener.v3.Listener"
#define CLUSTER   "type.googleapis.com/envoy.config.cluster.v3.Cluster"
#define SECRET    "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret"
#define ENDPOINTS "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"

/* The response as a line: "nonce: text text -removed"; empty: there is none. */
static void check_next(struct xds_stream *s, bool is_delta, const char *want)
{
    struct buf out, line;
    struct protobuf p, any;
    struct str nonce = STR_NONE;

    buf_init(&out, XDS_MESSAGE_MAX);
    buf_init(&line, 4096);
    if (xds_stream_next(s, &out)) {
        for (p = protobuf_read(buf_str(&out)); protobuf_next(&p);) {
            if (p.field == 5)
                nonce = p.text;
        }
        buf_printf(&line, "%.*s:", STR_ARG(nonce));
        for (p = protobuf_read(buf_str(&out)); protobuf_next(&p);) {
            if (p.field == 6)
                buf_printf(&line, " -%.*s", STR_ARG(p.text));
            if (p.field != 2)
                continue;
            for (any = protobuf_read(p.text); is_delta && protobuf_next(&any);) {
                if (any.field == 2)
                    p.text = any.text;
            }
            for (any = protobuf_read(p.text); protobuf_next(&any);) {
                if (any.field == 2)
                    buf_printf(&line, " %.*s", STR_ARG(any.text));
            }
        }
        CHECK(!p.failed);
    }
    CHECK_STR(buf_str(&line), want);
    buf_done(&out);
    buf_done(&line);
}

TEST(a_response_has_all_subscribed_resources)
{
    struct xds_stream *s = open_stream(false);

    put(0, "a", XDS_FOUND, "one");
    put(1, "b", XDS_FOUND, "two");
    check_next(s, false, "");
    ASK(s, {4, LISTENER}, {3, "a"}, {3, "b"});
    check_next(s, false, "1: one two");
    check_next(s, false, "");
    ASK(s, {4, LISTENER}, {3, "a"}, {3, "b"}, {5, "1"}); /* an ACK */
    check_next(s, false, "");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "");
    put(1, "b", XDS_FOUND, "three");
    xds_stream_invalidate(s, XDS_ALL_TYPES & ~BIT(XDS_LISTENER));
    check_next(s, false, "");
    xds_stream_invalidate(s, BIT(XDS_LISTENER));
    check_next(s, false, "2: one three");
    xds_stream_free(s);
}

TEST(a_response_waits_for_pending_resources)
{
    struct xds_stream *s = open_stream(false);

    put(0, "a", XDS_FOUND, "one");
    put(1, "b", XDS_PENDING, "");
    /* leaving one out would say that it does not exist */
    ASK(s, {4, LISTENER}, {3, "a"}, {3, "b"});
    check_next(s, false, "");
    ASK(s, {4, ENDPOINTS}, {3, "a"}, {3, "b"});
    check_next(s, false, "1: one");
    put(1, "b", XDS_FOUND, "two");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "1: one two");
    check_next(s, false, "2: one two");
    xds_stream_free(s);
}

TEST(deleted_resources_are_omitted)
{
    struct xds_stream *s = open_stream(false);

    put(0, "a", XDS_FOUND, "one");
    ASK(s, {4, LISTENER}, {3, "a"}, {3, "nobody"});
    check_next(s, false, "1: one");
    put(0, "a", XDS_MISSING, "");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "2:");
    ASK(s, {4, LISTENER}, {5, "2"}); /* no subscription is left */
    put(0, "a", XDS_FOUND, "one");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "");
    xds_stream_free(s);
}

TEST(a_request_with_a_stale_nonce_is_ignored)
{
    struct xds_stream *s = open_stream(false);

    put(0, "a", XDS_FOUND, "one");
    ASK(s, {4, LISTENER}, {3, "a"});
    check_next(s, false, "1: one");
    put(0, "a", XDS_FOUND, "two");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "2: two");
    ASK(s, {4, LISTENER}, {3, "b"}, {5, "1"});
    put(0, "a", XDS_FOUND, "three");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "3: three");
    xds_stream_free(s);
}

TEST(a_nack_is_reported_and_nothing_is_resent)
{
    static const struct part parts[] = {{4, LISTENER},
                                        {3, "a"},
                                        {5, "1"},
                                        {6, "\x12\x03"
                                            "bad"}};
    struct xds_stream *s = open_stream(false);

    put(0, "a", XDS_FOUND, "one");
    ASK(s, {4, LISTENER}, {3, "a"});
    check_next(s, false, "1: one");
    send_request(s, parts, COUNT(parts), "bad");
    check_next(s, false, "");
    xds_stream_free(s);
}

TEST(delta_sends_only_changes)
{
    struct xds_stream *s = open_stream(true);

    put(0, "a", XDS_FOUND, "one");
    put(1, "b", XDS_FOUND, "two");
    ASK(s, {2, LISTENER}, {3, "a"}, {3, "b"}, {3, "nobody"});
    check_next(s, true, "1: one two -nobody");
    ASK(s, {2, LISTENER}, {6, "1"});
    put(0, "a", XDS_FOUND, "three");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, true, "2: three");
    put(0, "a", XDS_MISSING, "");
    put(2, "nobody", XDS_FOUND, "somebody");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, true, "3: -a somebody");
    ASK(s, {2, LISTENER}, {4, "b"});
    put(1, "b", XDS_FOUND, "four");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, true, "");
    xds_stream_free(s);
}

TEST(delta_honours_initial_versions)
{
    struct xds_stream *s = open_stream(true);

    put(0, "a", XDS_FOUND, "one");
    put(1, "b", XDS_FOUND, "two");
    /* The first 8 bytes of the SHA-256 of "one". */
    ASK(s, {2, LISTENER}, {3, "a"}, {3, "b"},
        {5, "\n\x01"
            "a\x12\x10"
            "7692c3ad3540bb80"});
    check_next(s, true, "1: two");
    xds_stream_free(s);
}

TEST(limits_end_the_stream)
{
    struct xds_stream *s = open_stream(false);
    struct str why;
    struct buf b;
    struct err err;

    buf_init(&b, XDS_REQUEST_MAX);
    protobuf_text(&b, 4, STR(LISTENER));
    for (unsigned i = 0; i <= XDS_NAMES_MAX; i++) {
        char name[STR_UINT_MAX];

        protobuf_text(&b, 3, str_of_uint(i, name));
    }
    CHECK_INT(xds_stream_on_request(s, buf_str(&b), &why, &err), -1);
    CHECK_INT(err.code, ERR_LIMIT);
    CHECK_INT(xds_stream_on_request(s, STR("\x22\x7f"), &why, &err), -1);
    CHECK_INT(err.code, ERR_INVALID);
    buf_done(&b);
    xds_stream_free(s);
}

static struct xds_stream *open_for_proxy(bool is_delta)
{
    memset(world, 0, sizeof(world));
    return xds_stream_new(is_delta, find, each, NULL);
}

TEST(no_names_mean_the_wildcard_until_one_is_given)
{
    struct xds_stream *s = open_for_proxy(false);

    ASK(s, {4, LISTENER});
    check_next(s, false, "1:");
    put(0, "a", XDS_FOUND, "one");
    put(1, "b", XDS_FOUND, "two");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "2: one two");
    put(0, "a", XDS_MISSING, "");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "3: two");
    CHECK(xds_stream_is_pending(s, XDS_LISTENER));
    ASK(s, {4, LISTENER}, {3, "b"}, {5, "3"});
    CHECK(!xds_stream_is_pending(s, XDS_LISTENER));
    ASK(s, {4, LISTENER}, {5, "3"});
    CHECK_INT(xds_stream_names(s), 0);
    ASK(s, {4, LISTENER}, {3, "*"}, {5, "3"});
    check_next(s, false, "4: two");
    xds_stream_free(s);
}

TEST(a_reconnecting_proxy_learns_of_deletions)
{
    struct xds_stream *s = open_for_proxy(true);

    put(0, "a", XDS_FOUND, "one");
    ASK(s, {2, CLUSTER}, {5, "\n\003old\022\0200123456789abcdef"});
    check_next(s, true, "1: -old one");
    CHECK_INT(xds_stream_names(s), 1);
    xds_stream_free(s);
}

TEST(endpoints_are_resent_if_a_cluster_changes_while_it_warms)
{
    struct xds_stream *s = open_for_proxy(true);

    put(0, "a", XDS_FOUND, "one");
    ASK(s, {2, ENDPOINTS}, {3, "a"});
    check_next(s, true, "1: one");
    ASK(s, {2, CLUSTER});
    check_next(s, true, "1: one");
    check_next(s, true, "");
    put(1, "b", XDS_FOUND, "two");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, true, "2: two");
    check_next(s, true, "2: one");
    xds_stream_free(s);
}

TEST(delta_repeats_what_a_proxy_has_rejected_with_the_next_change)
{
    static const struct part nack[] = {{2, LISTENER}, {6, "1"}, {7, "\x12\002no"}};
    struct xds_stream *s = open_for_proxy(true);

    put(0, "a", XDS_FOUND, "one");
    ASK(s, {2, LISTENER});
    check_next(s, true, "1: one");
    put(1, "b", XDS_FOUND, "two");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, true, "2: two");
    send_request(s, nack, COUNT(nack), "no");
    ASK(s, {2, LISTENER}, {6, "2"});
    CHECK_STR(xds_stream_rejection(s, XDS_LISTENER, STR_NONE), "no");
    put(1, "b", XDS_MISSING, "");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, true, "3: one -b");
    ASK(s, {2, LISTENER}, {6, "3"});
    CHECK_STR(xds_stream_rejection(s, XDS_LISTENER, STR_NONE), "");
    xds_stream_free(s);
}

TEST(a_proxy_gets_each_secret_alone_and_may_reject_one)
{
    static const struct part nack[] = {
        {4, SECRET}, {3, "a"}, {3, "b"}, {5, "1"}, {6, "\x12\002no"}};
    struct xds_stream *s = open_for_proxy(false);

    put(0, "a", XDS_FOUND, "one");
    put(1, "b", XDS_FOUND, "two");
    ASK(s, {4, SECRET}, {3, "a"}, {3, "b"});
    check_next(s, false, "1: one");
    check_next(s, false, "2: two");
    check_next(s, false, "");
    send_request(s, nack, COUNT(nack), "no");
    CHECK(xds_stream_is_pending(s, XDS_SECRET));
    ASK(s, {4, SECRET}, {3, "a"}, {3, "b"}, {5, "2"});
    CHECK(!xds_stream_is_pending(s, XDS_SECRET));
    CHECK_STR(xds_stream_rejection(s, XDS_SECRET, STR("a")), "no");
    CHECK_STR(xds_stream_rejection(s, XDS_SECRET, STR("b")), "");
    CHECK_STR(xds_stream_rejection(s, XDS_SECRET, STR_NONE), "no");
    put(0, "a", XDS_FOUND, "three");
    xds_stream_invalidate(s, XDS_ALL_TYPES);
    check_next(s, false, "3: three");
    ASK(s, {4, SECRET}, {3, "a"}, {5, "2"}); /* stale, but b is dropped */
    ASK(s, {4, SECRET}, {3, "a"}, {3, "b"}, {5, "3"});
    check_next(s, false, "4: two");
    CHECK_STR(xds_stream_rejection(s, XDS_SECRET, STR_NONE), "");
    xds_stream_free(s);
}
