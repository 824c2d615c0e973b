/* What each role reads of documents, by every route that shows them. */
#include "cmd/server/api/api_model.h"

#include "test/unit/fixtures/server_world.h"

static const char *credential(struct server_world *m, const char *team, const char *password)
{
    return arena_printf(&m->w.arena,
                        "---\napiVersion: weft/v1\nkind: Credential\n"
                        "metadata: {name: registry, namespace: shop, labels: {team: %s}}\n"
                        "spec: {registry: {username: ann, password: %s}}\n",
                        team, password)
        .p;
}

static const char *plugin(struct server_world *m, const char *team, const char *key)
{
    return arena_printf(&m->w.arena,
                        "---\napiVersion: extensions.istio.io/v1alpha1\nkind: WasmPlugin\n"
                        "metadata: {name: check, namespace: shop, labels: {team: %s}}\n"
                        "spec: {url: 'https://example.test/a.wasm', pluginConfig: {key: %s}}\n",
                        team, key)
        .p;
}

/* The response, or the events so far of a watch. */
static struct str read_path(struct server_world *m, struct sender who, const char *path)
{
    struct client c;
    struct str text;

    client_open(m, &c, server_request(m, who, "GET", path, STR("")));
    RUN_UNTIL(m, client_has_ended(&c) || text_has(buf_str(&c.in), "event: modified"));
    server_pass(m, 0);
    text = arena_str(&m->w.arena, client_read(&c));
    client_close(&c);
    CHECK_STR(str_sub(text, 9, 3), "200");
    return text;
}

TEST_WITH_MODULES(nobody_reads_a_secret_and_only_an_administrator_a_sensitive_field)
{
    static const char *const paths[] = {
        "/v1/namespaces/shop/wasmplugins/check",
        "/v1/namespaces/shop/credentials/registry",
        "/v1/wasmplugins",
        "/v1/credentials",
        "/v1/all",
        "/v1/revisions/2?from=0",
        "/v1/watch?from=0",
    };
    struct sender admin, viewer, editor;
    struct server_world m;

    server_open(&m);
    server_apply(&m, credential(&m, "a", "the-password"));
    server_apply(&m, plugin(&m, "a", "the-key"));
    admin = server_operator(&m, "a", "admin", NULL);
    viewer = server_operator(&m, "v", "view", NULL);
    editor = server_operator(&m, "e", "edit", "shop");
    for (size_t i = 0; i < COUNT(paths); i++) {
        struct str text = read_path(&m, admin, paths[i]);

        CHECK(!text_has(text, "the-password"));
        CHECK_INT(text_has(text, "the-key"), !strstr(paths[i], "credentials"));
        for (size_t k = 0; k < 2; k++) {
            text = read_path(&m, k ? editor : viewer, paths[i]);
            CHECK(text_has(text, "redacted"));
            CHECK(!text_has(text, "the-password") && !text_has(text, "the-key"));
        }
    }
    server_close(&m);
}

TEST(an_editor_changes_only_its_namespaces)
{
    struct server_world m;
    const char *yaml;

    server_open(&m);
    yaml = credential(&m, "a", "x");
    CHECK_INT(
        server_call(&m, server_operator(&m, "e", "edit", "bank"), "POST", "/v1/apply", yaml).status,
        403);
    CHECK_INT(revision_current(m.state.revisions), 0);
    CHECK_INT(
        server_call(&m, server_operator(&m, "f", "edit", "shop"), "POST", "/v1/apply", yaml).status,
        200);
    server_close(&m);
}

/* A list is written item by item, and looks like a document that is written at once. */
TEST_WITH_MODULES(a_list_is_indented_like_a_document)
{
    static const char *const paths[] = {"/v1/sidecars", "/v1/all", "/v1/all?limit=1"};
    struct server_world m;
    struct buf whole;

    server_open(&m);
    server_apply(&m, credential(&m, "a", "x"));
    server_apply(&m, plugin(&m, "a", "[[], {}]"));
    server_pass(&m, 2000);
    buf_init(&whole, 1 << 16);
    for (size_t i = 0; i < COUNT(paths); i++) {
        struct response r = server_get(&m, SENDER_ROOT, paths[i]);

        CHECK_INT(node_get(r.body, STR("items"))->count, i == 0 ? 0 : 3 - i);
        buf_clear(&whole);
        json_write(r.body, 2, &whole);
        CHECK_STR(r.text, arena_printf(&m.w.arena, "%.*s\n", STR_ARG(buf_str(&whole))).p);
    }
    buf_done(&whole);
    server_close(&m);
}

TEST_WITH_MODULES(a_diff_says_whether_a_hidden_value_changes_whatever_else_does)
{
    struct sender editor;
    struct server_world m;

    server_open(&m);
    server_apply(&m, credential(&m, "a", "first-value"));
    server_apply(&m, plugin(&m, "a", "first-value"));
    editor = server_operator(&m, "e", "edit", "shop");
    for (unsigned i = 0; i < 16; i++) {
        bool has_label = i & 1, has_value = i & 2, is_plugin = i & 4, is_admin = i & 8;
        bool is_shown = is_plugin && is_admin;
        const char *yaml = (is_plugin ? plugin : credential)(
            &m, has_label ? "b" : "a", has_value ? "other-value" : "first-value");
        struct response r = server_call(&m, is_admin ? SENDER_ROOT : editor, "POST",
                                        "/v1/apply?dryRun=true&diff=true", yaml);
        const struct node *result;

        CHECK_INT(r.status, 200);
        result = node_get(r.body, STR("results"))->first;
        CHECK_INT(node_is_true(result, "secretChanged"), has_value && !is_shown);
        CHECK_INT(node_text(result, "diff").n > 0, has_label || (has_value && is_shown));
        CHECK(is_shown || !text_has(r.text, "-value"));
    }
    CHECK(!text_has(server_get(&m, editor, "/v1/revisions/1").text, "secretChanged"));
    server_close(&m);
}

/* The kinds, namespaces and names in a list, over all its pages. */
static struct str list_in_pages(struct server_world *m, const char *query)
{
    struct str found = STR(""), next = STR("");
    struct arena *a = &m->w.arena;

    do {
        const struct response r = server_get(
            m, SENDER_ROOT,
            arena_printf(a, "/v1/all?%s%s%.*s", query, next.n ? "&continue=" : "", STR_ARG(next))
                .p);

        CHECK_INT(r.status, 200);
        for (const struct node *n = node_first(r.body, "items"); n; n = n->next)
            found = arena_printf(a, "%s%.*s %.*s/%.*s,", found.p, STR_ARG(node_text(n, "kind")),
                                 STR_ARG(node_text(n, "metadata.namespace")),
                                 STR_ARG(node_text(n, "metadata.name")));
        next = node_text(r.body, "continue");
    } while (next.n > 0);
    return found;
}

TEST(pages_of_any_size_list_each_document_once_and_in_order)
{
    static const char *const kinds[] = {"RequestAuthentication", "AuthorizationPolicy"};
    static const char *const names[] = {"b", "a-b", "a"};
    struct server_world m;
    struct str whole;

    server_open(&m);
    for (size_t i = 0; i < 18; i++)
        server_apply(&m, arena_printf(&m.w.arena,
                                      "apiVersion: security.istio.io/v1\nkind: %s\n"
                                      "metadata: {namespace: %s, name: %s}\nspec: {}\n",
                                      kinds[i / 9], names[i / 3 % 3], names[i % 3])
                             .p);
    whole = list_in_pages(&m, "");
    CHECK(str_starts(whole, STR("AuthorizationPolicy a/a,AuthorizationPolicy a/a-b,")));
    for (unsigned limit = 1; limit <= 19; limit++)
        CHECK_STR(list_in_pages(&m, arena_printf(&m.w.arena, "limit=%u", limit).p), whole.p);
    server_close(&m);
}
