/* A rollback, a revert and the undo of an unconfirmed change take back only what is meant. */
#include "cmd/server/change/reopening.h"

#include "test/unit/fixtures/team_world.h"

#define POLICY_IN(ns, action, callers)                                                             \
    SECURITY("AuthorizationPolicy", IN(ns, "pay"),                                                 \
             "{action: " action ", rules: [{from: [{source: {namespaces: [" callers "]}}]}]}")
#define ALLOW(callers) POLICY_IN("shop", "ALLOW", callers)
#define DENY(callers)  POLICY_IN("shop", "DENY", callers)
#define ROUTE(timeout)                                                                             \
    NETWORKING("VirtualService", IN("shop", "api"),                                                \
               "{hosts: [api], http: [{timeout: " timeout                                          \
               ", route: [{destination: {host: api}}]}]}")
#define USER(name)                                                                                 \
    "{name: " name ", passwordHash: "                                                              \
    "'$2y$05$abcdefghijklmnopqrstuuabcdefghijklmnopqrstuvwxyzabcde'}"
#define STAFF(users) DOCUMENT("weft/v1", "Credential", IN("shop", "staff"), "{users: [" users "]}")

static struct response post(struct server_world *m, const char *path, int64_t status)
{
    return team_call(m, SENDER_ROOT, "POST", arena_printf(&m->w.arena, "/v1/revisions/%s", path).p,
                     NULL, status);
}

static bool has(struct server_world *m, const char *kind, const char *name, const char *text)
{
    const struct revision_object *o =
        revision_get(m->state.revisions, str_from(kind), STR("shop"), str_from(name));

    return o && text_has(o->object, text);
}

static bool names_caller(struct server_world *m, const char *caller)
{
    return has(m, "AuthorizationPolicy", "pay", caller);
}

static bool has_timeout(struct server_world *m, const char *timeout)
{
    return has(m, "VirtualService", "api", timeout);
}

/* Revision 2 is a canary, and 3 removes a caller. */
static void open_with_canary(struct server_world *m)
{
    server_open(m);
    server_apply(m, ROUTE("1s") ALLOW("api, former"));
    server_apply(m, ROUTE("2s"));
    server_apply(m, ALLOW("api"));
}

TEST(a_rollback_stops_at_a_revocation_and_names_the_commands_that_work)
{
    struct server_world m;
    struct response r;

    open_with_canary(&m);
    r = post(&m, "1/rollback", 409);
    CHECK(text_has(r.text, "undoing revision 3 (alice") && !text_has(r.text, "undoing revision 2"));
    CHECK(text_has(r.text, "AuthorizationPolicy shop/pay") && text_has(r.text, "weft revert 2\\n"));
    CHECK(text_has(r.text, "weft rollback 1 --open-access --expect-revision 3"));
    r = post(&m, "1/rollback?dryRun", 200);
    CHECK(node_is_true(r.body, "opensAccess") && text_has(r.text, "undoing revision 3"));
    CHECK_INT(revision_current(m.state.revisions), 3);

    post(&m, "2/revert", 200);
    post(&m, "2/revert", 200);
    CHECK(has_timeout(&m, "1s") && !names_caller(&m, "former"));
    CHECK_INT(revision_current(m.state.revisions), 4);
    post(&m, "1/rollback", 409); /* although nothing else differs now */
    CHECK(text_has(post(&m, "1/rollback?openAccess=true", 200).text, "undoing revision 3"));
    CHECK(names_caller(&m, "former"));
    server_close(&m);
}

TEST(a_rollback_goes_through_if_the_revocation_is_what_it_takes_back)
{
    static const struct {
        const char *later, *path;
        int64_t status;
    } rows[] = {
        {NULL, "2/rollback", 200},
        {NULL, "3/revert", 200},
        {NULL, "1/rollback?kind=ap&name=pay&namespace=shop", 200},
        {NULL, "1/rollback?namespace=shop", 409},
        {ROUTE("3s"), "2/rollback", 409},
        {ROUTE("3s"), "3/revert", 200},
        {ROUTE("3s"), "2/rollback?namespace=shop", 409},
        {POLICY_IN("bank", "DENY", "a"), "2/rollback?namespace=shop", 200},
        {ALLOW("api, other"), "1/rollback?kind=ap&name=pay&namespace=shop", 409},
        {ALLOW("api, other"), "3/revert", 409},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct server_world m;

        open_with_canary(&m);
        if (rows[i].later)
            server_apply(&m, rows[i].later);
        post(&m, rows[i].path, rows[i].status);
        CHECK_INT(names_caller(&m, "former"), rows[i].status == 200);
        server_close(&m);
    }
}

TEST(a_rollback_passes_a_harmless_change)
{
    struct server_world m;

    open_with_canary(&m);
    server_apply(&m, ROUTE("3s"));
    server_apply(&m, ALLOW("api, other") SECURITY("AuthorizationPolicy", IN("shop", "more"), "{}"));
    post(&m, "3/rollback", 200);
    CHECK(has_timeout(&m, "2s"));
    server_close(&m);
}

TEST(a_revert_names_the_revision_that_is_in_its_way)
{
    struct server_world m;

    open_with_canary(&m);
    server_apply(&m, ROUTE("3s"));
    CHECK(text_has(post(&m, "2/revert", 409).text, "shop/api was changed again by revision 4"));
    CHECK(text_has(post(&m, "1/rollback", 409).text, "weft revert 4"));
    post(&m, "0/revert", 404);
    post(&m, "5/revert", 404);
    post(&m, "4/revert?kind=ap&name=pay&namespace=shop", 404);
    post(&m, "4/revert", 200);
    post(&m, "2/revert", 200);
    CHECK(has_timeout(&m, "1s"));
    server_close(&m);
}

#define FOR_APP(name, app, callers)                                                                \
    SECURITY("AuthorizationPolicy", IN("shop", name),                                              \
             "{selector: {matchLabels: {app: " app "}}, "                                          \
             "rules: [{from: [{source: {namespaces: [" callers "]}}]}]}")

static void delete_policy(struct server_world *m, const char *name, int64_t status)
{
    team_call(m, SENDER_ROOT, "DELETE",
              arena_printf(&m->w.arena, "/v1/namespaces/shop/ap/%s", name).p, NULL, status);
}

TEST(a_rollback_brings_back_the_only_allow_policy)
{
    for (int has_other = 0; has_other < 2; has_other++) {
        struct server_world m;

        server_open(&m);
        server_apply(&m, FOR_APP("pay", "pay", "api") FOR_APP("web", "web", "api"));
        if (has_other)
            server_apply(&m, FOR_APP("more", "pay", "other"));
        delete_policy(&m, "pay", 200);
        server_apply(&m, ROUTE("1s"));
        post(&m, has_other ? "2/rollback" : "1/rollback", has_other ? 409 : 200);
        CHECK_INT(names_caller(&m, "api"), !has_other);
        server_close(&m);
    }
}

TEST(a_revert_stops_at_a_later_revocation_for_the_same_workloads)
{
    static const struct {
        const char *later;
        bool stops;
    } rows[] = {
        {FOR_APP("pay", "pay", "api"), true},
        {POLICY_IN("istio-system", "DENY", "other"), true},
        {FOR_APP("pay", "pay", "api, other, more"), false},
        {FOR_APP("web", "web", "api"), false},
        {POLICY_IN("bank", "DENY", "other"), false},
        {STAFF(USER("ann")), false},
        {ROUTE("1s"), false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct server_world m;
        struct response r;

        server_open(&m);
        server_apply(&m,
                     FOR_APP("pay", "pay", "api, other") FOR_APP("twin", "pay", "other")
                         FOR_APP("web", "web", "api, other") STAFF(USER("ann") "," USER("bob")));
        delete_policy(&m, "twin", 200);
        server_apply(&m, rows[i].later);
        r = post(&m, "2/revert?dryRun", 200);
        CHECK_INT(node_is_true(r.body, "opensAccess"), rows[i].stops);
        r = post(&m, "2/revert", rows[i].stops ? 409 : 200);
        CHECK_INT(text_has(r.text, "access that revision 3 (alice"), rows[i].stops);
        CHECK_INT(has(&m, "AuthorizationPolicy", "twin", "other"), !rows[i].stops);
        post(&m, "2/revert?openAccess=true", 200);
        CHECK(has(&m, "AuthorizationPolicy", "twin", "other"));
        server_close(&m);
    }
}

TEST(an_editor_takes_back_and_hears_of_only_its_own_documents)
{
    struct server_world m;
    struct sender shop;
    struct response r;

    open_with_canary(&m);
    shop = server_operator(&m, "shop", "edit", "shop");
    server_apply(&m, POLICY_IN("bank", "DENY", "a"));
    server_apply(&m, POLICY_IN("bank", "DENY", "a, b") ROUTE("3s"));
    r = team_call(&m, shop, "POST", "/v1/revisions/1/rollback", NULL, 409);
    CHECK(text_has(r.text, "shop/pay") && !text_has(r.text, "bank"));
    team_call(&m, shop, "POST", "/v1/revisions/4/revert", NULL, 404);
    r = team_call(&m, shop, "POST", "/v1/revisions/5/revert", NULL, 200);
    CHECK(has_timeout(&m, "2s") && !text_has(r.text, "bank"));
    server_close(&m);
}

TEST(users_stay_unless_their_credential_is_meant)
{
    struct server_world m;

    server_open(&m);
    server_apply(&m, ROUTE("1s") STAFF(USER("ann") "," USER("bob") "," USER("cyd")));
    server_apply(&m, ROUTE("2s"));
    server_apply(&m, STAFF(USER("ann") "," USER("cyd")));
    server_apply(&m, STAFF(USER("ann")));
    CHECK(text_has(post(&m, "3/rollback?dryRun", 200).text, "\"changed\""));
    CHECK(text_has(post(&m, "1/rollback?openAccess=true", 200).text, "weft rollback 1 cred/staff"));
    CHECK(has_timeout(&m, "1s") && !has(&m, "Credential", "staff", "bob"));
    post(&m, "1/rollback?kind=cred&name=staff&namespace=shop", 200);
    CHECK(has(&m, "Credential", "staff", "bob"));
    server_close(&m);
}

/* ---- confirmation ---- */

static void apply_unconfirmed(struct server_world *m, const char *yaml)
{
    team_call(m, SENDER_ROOT, "POST", "/v1/apply?confirm=1m", yaml, 200);
}

static void await_undo(struct server_world *m)
{
    server_pass(m, 61000);
    RUN_UNTIL(m, revision_unconfirmed(m->state.revisions) == 0);
}

TEST(only_a_revocation_passes_an_unconfirmed_change_and_it_outlasts_the_undo)
{
    struct server_world m;

    server_open(&m);
    server_apply(&m, ROUTE("1s") ALLOW("api, former") STAFF(USER("ann") "," USER("bob")));
    apply_unconfirmed(&m, ROUTE("2s"));
    team_apply(&m, SENDER_ROOT, ALLOW("api, former, other"), 409);
    team_apply(&m, SENDER_ROOT, ROUTE("3s"), 409);
    team_call(&m, SENDER_ROOT, "POST", "/v1/apply?confirm=1m", ALLOW("api"), 409);
    CHECK(!text_has(team_apply(&m, SENDER_ROOT, ALLOW("api"), 200).text, "confirmBy"));
    team_apply(&m, SENDER_ROOT, ALLOW("api"), 200);
    post(&m, "3/rollback", 200);
    post(&m, "2/rollback", 200);
    team_apply(&m, server_operator(&m, "shop", "edit", "shop"), ALLOW("api"), 200);
    team_apply(&m, SENDER_ROOT, STAFF(USER("ann")), 200);
    CHECK_INT(revision_unconfirmed(m.state.revisions), 2);
    post(&m, "6/confirm", 409);
    post(&m, "1/rollback", 409);
    await_undo(&m);
    CHECK(has_timeout(&m, "1s") && !names_caller(&m, "former"));
    CHECK(!has(&m, "Credential", "staff", "bob"));
    server_close(&m);
}

TEST(a_revision_is_confirmed_or_reverted_behind_a_revocation)
{
    for (int keeps = 0; keeps < 2; keeps++) {
        struct server_world m;

        server_open(&m);
        server_apply(&m, ROUTE("1s"));
        apply_unconfirmed(&m, ROUTE("2s"));
        team_apply(&m, SENDER_ROOT, DENY("former"), 200);
        post(&m, keeps ? "2/confirm" : "2/revert", 200);
        CHECK_INT(revision_unconfirmed(m.state.revisions), 0);
        server_pass(&m, 61000);
        CHECK(has_timeout(&m, keeps ? "2s" : "1s") && names_caller(&m, "former"));
        server_close(&m);
    }
}

TEST(a_shared_document_is_undone_only_if_that_gives_no_access)
{
    static const struct {
        const char *first, *unconfirmed, *revocation, *result;
    } rows[] = {
        {ALLOW("a, b"), ALLOW("a, b, c"), ALLOW("a, c"), ALLOW("a")},
        {ALLOW("a, b, x"), ALLOW("a, b, c"), ALLOW("a, c"), ALLOW("a, c")},
        {ALLOW("'*'"), ALLOW("a, b"), ALLOW("a"), ALLOW("a")},
        /* An empty list would admit everybody. */
        {ALLOW("b"), ALLOW("b, c"), ALLOW("c"),
         SECURITY("AuthorizationPolicy", IN("shop", "pay"), "{}")},
        {ROUTE("1s"), ALLOW("a, b"), ALLOW("a"), ALLOW("a")},
        {DENY("a, b"), DENY("a"), DENY("a, c"), DENY("a, c, b")},
        {DENY("a"), DENY("a, b"), DENY("a, b, c"), DENY("a, b, c")},
        {STAFF(USER("a") "," USER("b")), STAFF(USER("a") "," USER("b") "," USER("c")),
         STAFF(USER("a") "," USER("c")), STAFF(USER("a"))},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct server_world m;

        server_open(&m);
        server_apply(&m, rows[i].first);
        apply_unconfirmed(&m, rows[i].unconfirmed);
        CHECK(text_has(team_apply(&m, SENDER_ROOT, rows[i].revocation, 200).text,
                       "revision 2 has changed"));
        await_undo(&m);
        if (!text_has(team_apply(&m, SENDER_ROOT, rows[i].result, 200).text, "\"unchanged\""))
            fail_msg("row %zu", i);
        server_close(&m);
    }
}

TEST(a_policy_stays_if_a_revocation_has_made_it_the_last)
{
    static const char more[] = SECURITY("AuthorizationPolicy", IN("shop", "more"),
                                        "{rules: [{from: [{source: {namespaces: [other]}}]}]}");
    struct server_world m;

    server_open(&m);
    server_apply(&m, ALLOW("former"));
    apply_unconfirmed(&m, more);
    team_call(&m, SENDER_ROOT, "DELETE", "/v1/namespaces/shop/ap/pay", NULL, 200);
    await_undo(&m);
    CHECK(text_has(post(&m, "2/revert", 409).text, "access that revision 3 "));
    CHECK(has(&m, "AuthorizationPolicy", "more", "other"));
    server_close(&m);
}

TEST(an_undo_leaves_a_document_that_would_undo_a_revocation_in_another)
{
    struct server_world m;

    server_open(&m);
    server_apply(&m, ROUTE("1s") FOR_APP("pay", "pay", "api, other")
                         FOR_APP("twin", "pay", "api, other") FOR_APP("web", "web", "api"));
    apply_unconfirmed(&m, ROUTE("2s") FOR_APP("twin", "pay", "api"));
    delete_policy(&m, "web", 409); /* the only one of its workloads, so this gives access */
    team_apply(&m, SENDER_ROOT, FOR_APP("pay", "pay", "api"), 200);
    await_undo(&m);
    CHECK(has_timeout(&m, "1s") && !has(&m, "AuthorizationPolicy", "twin", "other"));
    server_close(&m);
}

TEST(an_undo_keeps_the_credential_of_a_policy_that_it_leaves_alone)
{
    struct server_world m;

    server_open(&m);
    server_apply(&m, ROUTE("1s") FOR_APP("pay", "pay", "api, other"));
    apply_unconfirmed(&m, ROUTE("2s") STAFF(USER("ann"))
                              SECURITY("AuthorizationPolicy", IN("shop", "login"),
                                       "{selector: {matchLabels: {app: pay}}, action: CUSTOM, "
                                       "provider: {credentialName: staff}, rules: [{}]}"));
    team_apply(&m, SENDER_ROOT, FOR_APP("pay", "pay", "api"), 200);
    await_undo(&m);
    CHECK(has_timeout(&m, "1s") && has(&m, "AuthorizationPolicy", "login", "staff"));
    CHECK(has(&m, "Credential", "staff", "ann"));
    server_close(&m);
}

TEST(the_wait_is_read_from_the_store_also_as_an_earlier_release_wrote_it)
{
    static const struct {
        const char *row;
        int64_t unconfirmed;
    } rows[] = {
        {"{\"revision\":3,\"undo_ms\":5}", 3},
        {"{\"revision\":2,\"undo_ms\":5}", 0},
        {"{\"revision\":2,\"undo_ms\":5,\"head\":3}", 2},
        {"{\"revision\":1,\"undo_ms\":5,\"head\":2}", 0},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct server_world m;
        struct store_result result;
        struct store_txn t;

        open_with_canary(&m);
        store_txn_init(&t);
        store_txn_put(&t, STR(REVISION_UNDO_KEY), str_from(rows[i].row));
        WORLD_OK(&m.w, store_commit(m.state.store, &t, &result, &m.w.err));
        store_txn_done(&t);
        CHECK_INT(revision_unconfirmed(m.state.revisions), rows[i].unconfirmed);
        await_undo(&m);
        CHECK_INT(names_caller(&m, "former"), rows[i].unconfirmed == 3);
        CHECK_INT(has_timeout(&m, "1s"), rows[i].unconfirmed == 2);
        server_close(&m);
    }
}

TEST(the_revision_before_an_unconfirmed_one_is_kept)
{
    struct server_world m;

    server_open(&m);
    revision_keep(m.state.revisions, 2);
    server_apply(&m, ROUTE("1s"));
    apply_unconfirmed(&m, ROUTE("2s"));
    for (int i = 0; i < 40; i++)
        server_apply(&m, i % 2 ? DENY("a") : DENY("b"));
    await_undo(&m);
    CHECK(has_timeout(&m, "1s"));
    post(&m, "0/rollback", 409);
    server_close(&m);
}
