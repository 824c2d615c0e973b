/* Istio reads its mesh settings as protobuf's JSON, which has two spellings of names and numbers.
 */
#include <ctype.h>

#include "mesh/document/encode.h"
#include "test/unit/fixtures/doc_world.h"

#define MESH(kind, spec)                                                                           \
    "apiVersion: mesh.istio.io/v1alpha1\nkind: " kind                                              \
    "\nmetadata: {name: default, namespace: istio-system}\nspec: " spec "\n"

static void check_same(const char *theirs, const char *ours)
{
    struct docs a, b;

    docs_parse(&a, str_from(theirs), SYNTAX_YAML);
    docs_parse(&b, str_from(ours), SYNTAX_YAML);
    if (a.result != 0 || b.result != 0) {
        docs_print(&a);
        docs_print(&b);
        fail_msg("%s", theirs);
    } else {
        CHECK(node_eq(encode_object(a.objects.items[0], &a.arena),
                      encode_object(b.objects.items[0], &b.arena)));
    }
    docs_done(&a);
    docs_done(&b);
}

TEST(both_spellings_give_the_same_document)
{
    check_same(MESH("MeshConfig", "{extension_providers: [{name: a, zipkin: {service: z.a, "
                                  "port: '9411', enable_64bit_trace_id: true}}]}"),
               MESH("MeshConfig", "{extensionProviders: [{name: a, zipkin: {service: z.a, "
                                  "port: 9411, enable64bitTraceId: true}}]}"));
    check_same(MESH("MeshConfig", "{default_config: {tracing: {sampling: '2.5'}}, "
                                  "mesh_mTLS: {min_protocol_version: TLSV1_3}}"),
               MESH("MeshConfig", "{defaultConfig: {tracing: {sampling: 2.5}}, "
                                  "meshMTLS: {minProtocolVersion: TLSV1_3}}"));
    check_same(MESH("MeshNetworks", "{networks: {a: {endpoints: [{from_cidr: 10.0.0.0/8}], "
                                    "gateways: [{address: 192.0.2.1, port: '15443'}]}}}"),
               MESH("MeshNetworks", "{networks: {a: {endpoints: [{fromCidr: 10.0.0.0/8}], "
                                    "gateways: [{address: 192.0.2.1, port: 15443}]}}}"));
}

TEST(mistakes_are_still_refused)
{
    CHECK_REFUSED(MESH("MeshConfig", "{enableTracing: true, enable_tracing: false}"),
                  FIND_DUPLICATE_KEY, 4, "enableTracing is given twice");
    CHECK_REFUSED(MESH("MeshConfig", "{enable_tracing_: true}"), FIND_UNKNOWN_FIELD, 4, "tracing_");
    CHECK_REFUSED(MESH("MeshConfig", "{defaultConfig: {tracing: {max_path_tag_length: 'many'}}}"),
                  FIND_TYPE, 4, "a whole number");
    CHECK_REFUSED(MESH("MeshConfig", "{defaultConfig: {tracing: {sampling: '101'}}}"), FIND_VALUE,
                  4, "from 0 to 100");
}

/* Kubernetes refuses both, so Istio does. */
TEST(other_kinds_have_one_spelling)
{
    CHECK_REFUSED(VS(HTTP_TO_A "  export_to: [a]\n"), FIND_UNKNOWN_FIELD, 11, "export_to");
    CHECK_REFUSED(VS(HTTP_TO_A "      weight: '100'\n"), FIND_TYPE, 11, "not a string");
}

static struct str with_underscores(const char *name, struct arena *a)
{
    struct str out = STR("");

    for (; *name; name++)
        out = arena_printf(a, "%.*s%s%c", STR_ARG(out), isupper((unsigned char)*name) ? "_" : "",
                           tolower((unsigned char)*name));
    return out;
}

/* `before` and `after` enclose a member of a message of the schema `s`. */
static void check_names(const char *kind, const struct schema *s, struct str before,
                        struct str after, struct arena *a)
{
    for (size_t i = 0; i < s->count; i++) {
        const struct field *f = &s->fields[i];
        const char *open = f->type == FIELD_MESSAGES ? "[{" : "{";
        const char *close = f->type == FIELD_MESSAGES ? "}]" : "}";
        struct str key =
            arena_printf(a, "%.*s%s: ", STR_ARG(before), str_cstr(with_underscores(f->name, a)));
        struct docs d;

        docs_parse(&d, arena_printf(a, MESH("%s", "%s1%s"), kind, str_cstr(key), str_cstr(after)),
                   SYNTAX_YAML);
        if (docs_find(&d, FIND_UNKNOWN_FIELD)->code == FIND_UNKNOWN_FIELD)
            fail_msg("%s is unknown", str_cstr(key));
        docs_done(&d);
        if (f->type == FIELD_NAMED_MESSAGES) {
            open = "{a: {";
            close = "}}";
        }
        if (f->message)
            check_names(kind, f->message, arena_printf(a, "%.*s%s", STR_ARG(key), open),
                        arena_printf(a, "%s%.*s", close, STR_ARG(after)), a);
    }
}

TEST(every_field_of_the_mesh_settings_is_known_with_underscores)
{
    struct arena a;

    arena_init(&a);
    check_names("MeshConfig", kind_get(KIND_MESH_CONFIG)->spec, STR("{"), STR("}"), &a);
    check_names("MeshNetworks", kind_get(KIND_MESH_NETWORKS)->spec, STR("{"), STR("}"), &a);
    arena_done(&a);
}
