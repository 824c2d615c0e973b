/* Envoy's operators under all their names, and why some cannot work. */
#include "mesh/expr/operator.h"

#include "mesh/expr/header_format.h"
#include "test/test.h"

TEST(an_attribute_has_every_name_that_envoy_gives_it)
{
    static const struct {
        const char *format;
        enum attribute is;
        const char *name, *other;
    } rows[] = {
        {"%REQ(X-User?X-Other)%", ATTRIBUTE_REQ, "x-user", "x-other"},
        {"%REQUEST_HEADER(X-User?X-Other):10%", ATTRIBUTE_REQ, "x-user", "x-other"},
        {"%RESPONSE_HEADER(server)%", ATTRIBUTE_RESP, "server", ""},
        {"%PATH%", ATTRIBUTE_REQ, "x-envoy-original-path", ":path"},
        {"%PATH(WQ:PATH)%", ATTRIBUTE_REQ, ":path", ""},
        {"%PATH(NQ)%", ATTRIBUTE_REQ_WITHOUT_QUERY, "x-envoy-original-path", ":path"},
        {"%QUERY_PARAMS(ORIG)%", ATTRIBUTE_REQUEST_QUERY, "", ""},
        {"%GRPC_STATUS(NUMBER)%", ATTRIBUTE_GRPC_STATUS_NUMBER, "", ""},
        {"%GRPC_STATUS(SNAKE_STRING)%", ATTRIBUTE_GRPC_STATUS_CONSTANT, "", ""},
        {"%UPSTREAM_METADATA(istio:workload)%", ATTRIBUTE_UPSTREAM_PEER_METADATA, "", ""},
        {"%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT(16)%", ATTRIBUTE_DOWNSTREAM_REMOTE_IP, "16", ""},
        {"%GRPC_STATUS%", ATTRIBUTE_GRPC_STATUS, "", ""},
        {"%TYPED_CEL(size(request.path))%", ATTRIBUTE_EXPRESSION, "size(request.path)", ""},
        {"%FILTER_STATE(upstream_peer:FIELD:workload)%", ATTRIBUTE_UPSTREAM_PEER_WORKLOAD, "", ""},
        {"%FILTER_STATE(wasm.Tenant:PLAIN)%", ATTRIBUTE_FILTER_STATE, "wasm.Tenant", ""},
        {"%METADATA(DYNAMIC:my.filter:a:B)%", ATTRIBUTE_METADATA, "my.filter:a:B", ""},
        {"%FILTER_STATE(downstream_peer:FIELD:namespace)%", ATTRIBUTE_PEER_NAMESPACE, "", ""},
        {"%DYNAMIC_METADATA(envoy.filters.http.jwt_authn:payload:sub):8%", ATTRIBUTE_TOKEN_CLAIM,
         "sub", ""},
        {"%METADATA(DYNAMIC:envoy.filters.http.jwt_authn:payload:sub)%", ATTRIBUTE_TOKEN_CLAIM,
         "sub", ""},
    };
    struct arena a;
    struct err err;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct header_format f = header_format_compile(&a, str_from(rows[i].format));

        if (log_format_check(str_from(rows[i].format), &err))
            fail_msg("%s: %s", rows[i].format, err.text);
        CHECK_INT(f.count, 1);
        CHECK_INT(f.pieces[0].attribute.id, rows[i].is);
        CHECK_STR(f.pieces[0].attribute.name, rows[i].name);
        CHECK_STR(f.pieces[0].attribute.other, rows[i].other);
    }
    arena_done(&a);
}

TEST(a_refused_operator_names_an_alternative)
{
    static const struct {
        const char *format, *why;
        enum err_code code;
    } rows[] = {
        {"%UPSTREAM_TLS_SESSION_ID%", "resumed by tickets", ERR_DENIED},
        {"%METADATA(ROUTE:istio:config)%", "FILTER_STATE(up", ERR_DENIED},
        {"%FILTER_STATE(upstream_peer:FIELD:colour)%", "FILTER_STATE(up", ERR_DENIED},
        {"%DYNAMIC_METADATA(envoy.filters.http.rbac:result)%", "extensions leave", ERR_DENIED},
        {"%TLS_JA3_FINGERPRINT%", "not kept", ERR_DENIED},
        {"%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT(x)%", "how many bits", ERR_INVALID},
        {"%GRPC_STATUS(COLOUR)%", "no argument", ERR_INVALID},
        {"%NO_SUCH_THING%", "%NO_SUCH_THING%", ERR_UNSUPPORTED},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct err err = {0};

        CHECK_INT(log_format_check(str_from(rows[i].format), &err), -1);
        CHECK_INT(err.code, rows[i].code);
        if (!strstr(err.text, rows[i].why))
            fail_msg("%s: %s", rows[i].format, err.text);
    }
}

TEST(expressions_and_variables_are_for_logs_alone)
{
    struct err err;

    CHECK_INT(header_format_check(STR("%TYPED_CEL(response.code)%"), &err), -1);
    CHECK_INT(header_format_check(STR("%ENVIRONMENT(HOME)%"), &err), -1);
    CHECK_INT(header_format_check(STR("%REQUEST_HEADER(x)%"), &err), 0);
}
