/* A request target at a gateway. The application gets the client's spelling or the normalized one.
 * If it gets the client's, no usual reading of that leads to a path that the rules protect. */
#include "test/fuzz/fuzz.h"

#include "mesh/base/text.h"
#include "proxy/auth/authorize.h"
#include "proxy/auth/path.h"
#include "proxy/http/received_path.h"
#include "proxy/http/route.h"
#include "proxy/wire/http1.h"
#include "test/unit/fixtures/gateway_world.h"

#define RULE(path) "rules: [{to: [{operation: {paths: ['" path "']}}]}]"

static const char *const documents[] = {
    DOCUMENT("networking.istio.io", "Gateway", "site",
             "{selector: {gw: edge}, servers: [{port: {number: 80, name: a, protocol: HTTP}, bind: "
             "0.0.0.0, hosts: ['*']}]}"),
    ROUTES("{match: [{uri: {prefix: /old/}}], rewrite: {uri: /}, " TO_WEB "}, "
           "{match: [{uri: {prefix: /a/b}}], " TO_WEB "}, {" TO_WEB "}"),
    POLICY("{action: DENY, " RULE("/no*") "}"),
    MESH_CONFIG("{extensionProviders: [{name: login, envoyExtAuthzHttp: {service: "
                "web.default.svc.cluster.local, port: 80}}]}"),
    DOCUMENT("security.istio.io", "AuthorizationPolicy", "staff",
             "{action: CUSTOM, provider: {name: login}, " RULE("/in*") "}"),
    DOCUMENT("weft", "RateLimit", "login",
             "{limits: [{name: a, pathPrefix: /login, requests: 9, interval: 1s}]}"),
};

static const struct snapshot *gateway_rules(void)
{
    static struct world w;

    if (w.s)
        return w.s;
    world_init(&w);
    world_local(&w, "default", "edge", 0, "", "gw=edge");
    world_service(&w, "default", "web", "10.1.0.1", "http:HTTP:80");
    for (size_t i = 0; i < COUNT(documents); i++)
        world_apply(&w, documents[i]);
    world_compile(&w);
    CHECK(w.s->keeps_received_paths);
    return w.s;
}

/* Read a path as an application that decodes it, and skips empty segments and ".". */
static void check_reading(struct str path)
{
    bool is_first = true;
    struct buf decoded;

    buf_init(&decoded, SIZE_MAX);
    percent_decode(path, &decoded);
    for (struct str rest = buf_str(&decoded); rest.n > 0;) {
        const struct str segment = fuzz_until(&rest, '/');

        CHECK(!str_eq(segment, STR("..")));
        CHECK(!is_first || !(str_starts(segment, STR("no")) || str_starts(segment, STR("in"))));
        is_first &= segment.n == 0 || str_eq(segment, STR("."));
    }
    buf_done(&decoded);
}

static void check_choice(const struct stream_info *s, struct str received)
{
    const struct http_head *h = &s->stream->in_head;
    const struct vhost *v = snapshot_vhost(s->rules, s->listener, h->authority, &(struct str){0});
    struct str chosen, path = http_path_only(received);
    const struct route *route = NULL;

    CHECK(v && route_find(v, h, s, &route) == MATCH_YES);
    chosen = received_path_choose(s, route, received);
    fuzz_trace(received, chosen);
    if (str_eq(chosen, h->path))
        return;
    CHECK(str_eq(chosen, received) && route->rewrite.kind == PATH_KEEP);
    check_reading(path);
    if (str_eq(fuzz_bytes(&path, 2), STR("//")) && !str_has(fuzz_until(&path, '/'), '\\'))
        check_reading(path); /* a parser of URLs has taken the first segment for a host */
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str received = {(const char *)data, size};
    const struct connection_info client = {.original.port = 80};
    const struct snapshot *rules = gateway_rules();
    const struct listener *l = snapshot_bound(rules, &(struct addr){.family = 4, .port = 80});
    struct stream stream = {0};
    struct http_head *h = &stream.in_head;
    struct arena a;
    struct stream_info s = {
        .client = &client, .rules = rules, .listener = l, .stream = &stream, .arena = &a};
    struct str request;
    unsigned status;

    arena_init(&a);
    request = arena_printf(&a, "GET %.*s HTTP/1.1\r\nHost: a\r\n\r\n", STR_ARG(received));
    if (!http1_parse_head(request.p, request.n, true, &a, h, &status) &&
        str_eq(h->path, received) &&
        path_normalise(snapshot_path_mode(rules, l->kind), received, &a, &h->path) &&
        !str_eq(h->path, received) && authorize(l->policies, l->policy_count, &s, NULL, NULL))
        check_choice(&s, received);
    arena_done(&a);
    return 0;
}
