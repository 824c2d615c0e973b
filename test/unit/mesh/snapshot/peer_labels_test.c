/* What agents tell each other of their workloads. */
#include "mesh/snapshot/peer_labels.h"

#include "proxy/worker/alpn.h"
#include "test/test.h"

TEST(labels_survive_encoding_and_decoding)
{
    const struct peer_labels told = {.workload = STR("web"),
                                     .app = STR("shop"),
                                     .version = STR("v\xc3\xbc"),
                                     .canonical_service = STR("s"),
                                     .canonical_revision = STR("r"),
                                     .network = STR("south"),
                                     .host_service = STR("spiffe://a/ns/b/sa/c")};
    struct peer_labels heard;
    struct str message;
    struct arena a;

    arena_init(&a);
    message = peer_labels_format(&told, &a);
    CHECK_INT(peer_labels_size(message.p, 1), 0);
    CHECK_INT(peer_labels_size(message.p, 2), message.n);
    CHECK(peer_labels_parse(message, &heard));
    CHECK_STR(heard.workload, "web");
    CHECK_STR(heard.app, "shop");
    CHECK_STR(heard.version, "v\xc3\xbc");
    CHECK_STR(heard.canonical_service, "s");
    CHECK_STR(heard.canonical_revision, "r");
    CHECK_STR(heard.network, "south");
    CHECK_STR(heard.host_service, "spiffe://a/ns/b/sa/c");
    CHECK(peer_labels_parse(STR("\0\0"), &heard));
    CHECK_INT(heard.workload.n, 0);
    arena_done(&a);
}

TEST(unknown_fields_are_skipped)
{
    struct peer_labels l;

    /* 1: "x", 9: a line end, 8: 1 */
    CHECK(peer_labels_parse(STR("\0\x08\x0a\x01x\x4a\x01\n\x40\x01"), &l));
    CHECK_STR(l.workload, "x");
}

TEST(what_logs_and_metrics_cannot_show_is_refused)
{
    static const struct str rows[] = {
        STR_INIT("\0\x03\x0a\x01\n"),   /* a line end */
        STR_INIT("\0\x03\x0a\x01\xff"), /* no UTF-8 */
        STR_INIT("\0\x03\x0a\x02x"),    /* cut */
        STR_INIT("\0\x04\x0a\x01x"),    /* not whole */
        STR_INIT("\0"),
    };
    struct peer_labels l;

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK(!peer_labels_parse(rows[i], &l));
}

TEST(oversized_labels_are_not_sent)
{
    char text[PEER_LABELS_MAX];
    struct peer_labels l = {.workload = {text, sizeof(text)}};
    struct arena a;

    memset(text, 'x', sizeof(text));
    arena_init(&a);
    CHECK_INT(peer_labels_format(&l, &a).n, 0);
    arena_done(&a);
}

/* Agents of release 0.1.0 ask for the protocols of Istio, and offer no others. */
TEST(a_peer_without_label_support_gets_none)
{
    static const struct {
        const char *name;
        enum alpn_protocol protocol;
        bool has_labels;
    } rows[] = {
        {"weft-h2", ALPN_HTTP2, true},
        {"weft-http/1.1", ALPN_HTTP1, true},
        {"weft-tcp", ALPN_TCP, true},
        {"istio-h2", ALPN_HTTP2, false},
        {"istio-http/1.1", ALPN_HTTP1, false},
        {"istio-peer-exchange", ALPN_ANY, false},
        {"h2", ALPN_HTTP2, false},
        {"http/1.1", ALPN_HTTP1, false},
        {"istio", ALPN_ANY, false},
        {"", ALPN_ANY, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct alpn a = alpn_find(str_from(rows[i].name));

        CHECK_INT(a.protocol, rows[i].protocol);
        CHECK_INT(a.has_labels, rows[i].has_labels);
    }
    for (size_t i = 0; alpn_client_http2[i]; i++)
        /* then what the other side may know */
        CHECK_INT(alpn_find(str_from(alpn_client_http2[i])).has_labels, i == 1);
}
