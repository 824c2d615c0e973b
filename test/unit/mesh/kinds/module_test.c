/* The documents of a program without modules. */
#include "mesh/kinds/module.h"

#include "cmd/server/publish/documents.h"
#include "mesh/document/derivation.h"
#include "mesh/document/json_schema.h"
#include "mesh/format/json_writer.h"
#include "store/records/revision.h"
#include "test/unit/fixtures/doc_world.h"

const struct document_module *const document_modules[] = {NULL};

TEST(only_the_kinds_of_the_core_are_known)
{
    size_t count = 0;

    for (enum kind_id id = 0; id < KIND_COUNT; id++) {
        if (kind_get(id))
            CHECK(kind_at(count++) == kind_get(id));
    }
    CHECK(!kind_at(count));
    CHECK(kind_find(STR("ServiceAccount")));
    CHECK(!kind_get(KIND_WASM_PLUGIN) && !kind_find_any(STR("httproutes")));
    CHECK(!kind_namesake(kind_get(KIND_GATEWAY)));
}

TEST(a_stored_document_of_a_module_cannot_be_read)
{
    static const char *const kinds[][2] = {
        {"gateway.networking.k8s.io/v1", "Gateway"},
        {"gateway.networking.k8s.io/v1", "HTTPRoute"},
        {"extensions.istio.io/v1alpha1", "WasmPlugin"},
        {"weft/v1", "IdentityProvider"},
    };
    struct documents *d = documents_new(STR("cluster.local"));
    struct arena a = {0};

    for (size_t i = 0; i < COUNT(kinds); i++) {
        const struct revision_object row = {
            .kind = str_from(kinds[i][1]),
            .ns = STR("shop"),
            .name = STR("a"),
            .object = arena_printf(&a,
                                   "{\"apiVersion\":\"%s\",\"kind\":\"%s\",\"metadata\":{\"name\":"
                                   "\"a\",\"namespace\":\"shop\"},\"spec\":{}}",
                                   kinds[i][0], kinds[i][1])};
        struct err err;

        CHECK_INT(documents_prepare(d, row.kind, &row, &err), -1);
        CHECK(str_contains(str_from(err.text), i == 0 ? "gateway.networking.k8s.io" : kinds[i][1]));
    }
    arena_done(&a);
    documents_free(d);
}

TEST(the_other_documents_are_analysed_and_nothing_is_derived)
{
    struct derivation *derived;
    struct docs d;

    docs_parse(&d,
               STR("apiVersion: security.istio.io/v1\n"
                   "kind: AuthorizationPolicy\n"
                   "metadata: {name: closed, namespace: shop}\n"
                   "spec:\n"
                   "  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: a}]\n"),
               SYNTAX_YAML);
    CHECK_INT(d.result, 0);
    validate_set(&d.objects, &(struct validate_scope){0}, &d.findings);
    CHECK_INT(docs_count(&d, FIND_NO_TARGET), 1);
    derived = derive(d.objects.items, d.objects.count, STR("cluster.local"), NULL);
    CHECK_INT(derivation_documents(derived).count, 0);
    CHECK_INT(derivation_rules(derived, d.objects.items, d.objects.count, &d.arena).count, 1);
    CHECK(!derivation_origin(derived, &d.objects.items[0]->meta).document);
    derivation_free(derived);
    docs_done(&d);
}

TEST(the_schema_has_one_gateway)
{
    struct buf out;
    struct json_writer w;

    buf_init(&out, 16u << 20);
    w = json_writer(&out);
    json_schema_write(&w, NULL);
    CHECK(str_contains(buf_str(&out), "\"enum\":[\"Gateway\"]"));
    CHECK(!str_contains(buf_str(&out), "gateway.networking.k8s.io/v1"));
    buf_done(&out);
}
