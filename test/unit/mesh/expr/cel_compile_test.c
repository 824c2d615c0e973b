#include "mesh/expr/cel.h"

#include "proxy/telemetry/evaluate.h"
#include "test/test.h"

static struct http_field fields[] = {{STR_INIT("x-user"), STR_INIT("ann")},
                                     {STR_INIT("x-count"), STR_INIT("12")}};
static struct connection_info connection = {.kind = LISTENER_OUTBOUND, .is_mutual = true};
static struct endpoint endpoint = {.workload = STR_INIT("web-v1"), .app = STR_INIT("web")};

/* GET /shop/cart?x=1 to web, answered 503 after 1500 ms. */
static struct str work_out(const char *text)
{
    static char scratch[ATTRIBUTE_TEXT_MAX], out[ATTRIBUTE_TEXT_MAX];
    struct stream request = {.in_head = {.method = STR("GET"),
                                         .path = STR("/shop/cart?x=1"),
                                         .authority = STR("web"),
                                         .version = 11,
                                         .fields = fields,
                                         .count = COUNT(fields)}};
    struct stream_info s = {.client = &connection,
                            .stream = &request,
                            .endpoint = &endpoint,
                            .flags = RF_UF | RF_URX,
                            .status = 503,
                            .started_ms = 1,
                            .ended_ms = 1501,
                            .grpc_status = -1};
    struct arena a;
    struct err err = {0};
    struct expression *e;
    struct str value;

    arena_init(&a);
    e = cel_compile(&a, str_from(text), &err);
    if (!e)
        print_error("%s: %s\n", text, err.text);
    CHECK(e != NULL);
    value = expression_text(e, &s, scratch);
    CHECK_INT(expression_is_true(e, &s), str_eq(value, STR("true")));
    if (value.n)
        memcpy(out, value.p, value.n);
    cel_free(e);
    arena_done(&a);
    return (struct str){out, value.n};
}

TEST(expressions_are_worked_out)
{
    static const struct {
        const char *text, *want;
    } rows[] = {
        {"response.code >= 400", "true"},
        {"response.code >= 400 && request.method == 'GET'", "true"},
        {"!request.url_path.startsWith(\"/shop\") || response.code < 200", "false"},
        {"request.path.endsWith('x=1')", "true"},
        {"request.host + ':' + string(response.code)", "web:503"},
        {"request.headers['X-User']", "ann"},
        {"request.headers['x-user'] in ['bob', 'ann']", "true"},
        {"'x-user' in request.headers", "true"},
        {"'x-none' in request.headers", "false"},
        {"has(request.headers.none)", "false"},
        {"int(request.headers['x-count']) * 2 + 1", "25"},
        {"1 + 2 * 3 == 7 ? 'yes' : 'no'", "yes"},
        {"10 - 4 - 3", "3"},
        {"-7 / 2", "-3"},
        {"7 % 0", ""},
        {"1.5 + 2.0", "3.5"},
        {"response.code > 502.5", "true"},
        {"request.duration > duration('1s')", "true"},
        {"request.duration", "1.5s"},
        {"connection.mtls", "true"},
        {"size(request.method)", "3"},
        {"request.path.matches('^/shop/[a-z]+')", "true"},
        {"request.path.contains('nothing')", "false"},
        {"r'\\d' + '\\x41\\u00e9\\''", "\\dA\xc3\xa9'"},
        /* the spellings of Istio's releases */
        {"filter_state.upstream_peer.app", "web"},
        {"filter_state['wasm.upstream_peer'].workload_name", "web-v1"},
        {"upstream_peer.labels['app'].value", "web"},
        {"filter_state.upstream_peer.labels['app']", "web"},
        {"'upstream_peer' in filter_state && !has(filter_state.downstream_peer)", "true"},
        {"has(request.auth.claims.sub)", "false"},
        {"metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['sub']", ""},
        {"response.flags", "32800"},
        {"has(response.code)", "true"},
        /* what has no value leaves the decision to the other side */
        {"request.headers['none'] == 'a'", ""},
        {"request.headers['none'] == 'a' || true", "true"},
        {"false && request.headers['none'] == 'a'", "false"},
        {"request.headers['none'] == 'a' && true", ""},
        {"request.method == 1", ""},
        {"(true)", "true"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str got = work_out(rows[i].text);

        if (!str_eq(got, str_from(rows[i].want)))
            print_error("%s\n", rows[i].text);
        CHECK_STR(got, rows[i].want);
    }
}

TEST(unsupported_expressions_are_reported)
{
    static const struct {
        const char *text;
        enum err_code code;
        const char *part;
    } rows[] = {
        {"request.method ==", ERR_INVALID, "goes wrong at character"},
        {"request.colour == 'red'", ERR_UNSUPPORTED, "request.colour in an expression"},
        {"request.headers.exists(h, h == 'a')", ERR_UNSUPPORTED, "request.headers"},
        {"request.path.reverse()", ERR_UNSUPPORTED, "reverse()"},
        {"{'a': 1}", ERR_UNSUPPORTED, "{"},
        {"request.path.matches('(')", ERR_INVALID, ""},
        {"request.path.matches(request.host)", ERR_UNSUPPORTED, "not fixed"},
        {"'''a'''", ERR_UNSUPPORTED, "triple"},
        {"duration('soon')", ERR_UNSUPPORTED, "duration()"},
    };
    struct arena a;
    struct err err;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct expression *e = cel_compile(&a, str_from(rows[i].text), &err);

        CHECK(e == NULL);
        if (err.code != rows[i].code || !strstr(err.text, rows[i].part))
            print_error("%s: %s\n", rows[i].text, err.text);
        CHECK_INT(err.code, rows[i].code);
        CHECK(strstr(err.text, rows[i].part) != NULL);
    }
    arena_done(&a);
}

TEST(a_long_expression_is_refused)
{
    char text[3000];
    struct arena a;
    struct err err;

    arena_init(&a);
    memset(text, '!', sizeof(text));
    memcpy(text + sizeof(text) - 4, "true", 4);
    CHECK(cel_compile(&a, (struct str){text, sizeof(text)}, &err) == NULL);
    CHECK_INT(err.code, ERR_UNSUPPORTED);
    arena_done(&a);
}
