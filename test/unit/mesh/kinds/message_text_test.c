/* Texts that go into HTTP messages: refused at apply if they have a line break, and still read if
 * stored. */
#include "mesh/kinds/message_text.h"

#include "test/unit/fixtures/doc_world.h"

#define MESH(kind, members)                                                                        \
    "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: default}\n"            \
    "spec: {extensionProviders: [{name: p, " kind ": {service: a.test, port: 80, " members "}}]}"
#define PROBE(members)                                                                             \
    "apiVersion: networking.istio.io/v1\nkind: WorkloadGroup\nmetadata: {name: g}\n"               \
    "spec: {template: {}, probe: {httpGet: {port: 80, " members "}}}"
#define TOKENS(members)                                                                            \
    "apiVersion: security.istio.io/v1\nkind: RequestAuthentication\nmetadata: {name: r}\n"         \
    "spec: {jwtRules: [{issuer: a, jwksUri: 'https://a.test', " members "}]}"

static size_t errors_at_apply(const char *form, const char *text)
{
    struct str before = STR_NONE, after = str_from(form), whole;
    struct arena a;
    struct docs d;
    size_t errors;

    arena_init(&a);
    CHECK(str_cut(&after, '@', &before));
    whole = arena_printf(&a, "%.*s\"%s\"%.*s", STR_ARG(before), text, STR_ARG(after));
    docs_parse(&d, whole, SYNTAX_YAML);
    if (d.result)
        docs_print(&d);
    CHECK_INT(d.result, 0); /* as the store is read */
    message_text_check(&d.objects, d.objects.count, &d.findings);
    errors = d.findings.errors;
    CHECK_INT(docs_count(&d, FIND_VALUE), errors);
    docs_done(&d);
    arena_done(&a);
    return errors;
}

TEST(a_line_break_is_refused_at_apply_only)
{
    static const char *const forms[] = {
        MESH("envoyExtAuthzHttp", "includeAdditionalHeadersInCheck: {x-a: @}"),
        MESH("envoyExtAuthzHttp", "includeAdditionalHeadersInCheck: {@: a}"),
        MESH("zipkin", "path: @"),
        MESH("opentelemetry", "http: {path: @}"),
        MESH("envoyOtelAls", "http: {path: @}"),
        PROBE("path: @"),
        PROBE("host: @"),
        PROBE("httpHeaders: [{name: x-a, value: @}]"),
        TOKENS("outputPayloadToHeader: @"),
    };

    for (size_t i = 0; i < COUNT(forms); i++) {
        CHECK_INT(errors_at_apply(forms[i], "a"), 0);
        CHECK_INT(errors_at_apply(forms[i], "a\\r\\nx-b: c"), 1);
        CHECK_INT(errors_at_apply(forms[i], "a\\n"), 1);
    }
}
