/* What the audit log says of requests, and how many rows they can cause. */
#include "cmd/server/auth/audit.h"

#include "cmd/server/auth/activity.h"
#include "cmd/server/state/audit_spool.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"
#include "test/unit/fixtures/audit_rows.h"

#define HOUR_MS 3600000ll
#define PLUGIN(name)                                                                               \
    "---\napiVersion: extensions.istio.io/v1alpha1\nkind: WasmPlugin\n"                            \
    "metadata: {name: " name ", namespace: shop}\n"                                                \
    "spec: {url: 'https://example.test/a.wasm', pluginConfig: {key: the-key}}\n"
#define CREDENTIAL                                                                                 \
    "---\napiVersion: weft/v1\nkind: Credential\nmetadata: {name: registry, namespace: shop}\n"    \
    "spec: {registry: {username: ann, password: the-password}}\n"

static struct str text_of(struct server_world *m, const struct token *token)
{
    struct str text;
    struct buf b;

    buf_init(&b, TOKEN_MAX);
    WORLD_OK(&m->w, token_format(token, &b, &m->w.err));
    text = arena_str(&m->w.arena, buf_str(&b));
    buf_done(&b);
    return text;
}

/* A stranger at one of 65,536 addresses with a token that the server has never made. */
static struct sender guesser(struct server_world *m, unsigned address)
{
    struct token token;

    WORLD_OK(&m->w, token_mint(ca_pin(m->state.ca), &STR("a.test:1"), 1, &token, &m->w.err));
    token.is_of_operator = true;
    return (struct sender){
        .peer = arena_printf(&m->w.arena, "198.18.%u.%u", address >> 8 & 255, address & 255).p,
        .token = text_of(m, &token)};
}

static bool has_problem(const char *code)
{
    struct problems p = {0};
    bool has = false;

    problems_add_raised(&p);
    for (size_t i = 0; i < p.problems.count; i++)
        has |= str_eq(p.problems.codes[i], str_from(code));
    problems_done(&p);
    return has;
}

/* ---- what is recorded ---- */

TEST(a_join_leads_to_its_token_and_to_the_person_who_made_it)
{
    struct ledger_audit made, joined;
    struct server_world m;
    struct sender ann;
    struct response r;
    struct token token;
    int64_t head;

    server_open(&m);
    ann = server_operator(&m, "ann", "admin", NULL);
    head = audit_head(&m);
    r = server_call(&m, ann, "POST", "/v1/tokens",
                    "{\"services\":\"bank/ledger,web\",\"uses\":9,\"from\":\"192.0.2.0/24\"}");
    made = audit_next(&m, &head);
    CHECK(str_ends(made.object, node_text(r.body, "id")));
    CHECK(str_starts(made.message, STR("for bank/ledger, default/web; 9 uses until 20")));
    CHECK(str_ends(made.message, STR("; from 192.0.2.0/24")));
    WORLD_OK(&m.w, token_parse(node_text(r.body, "token"), &token, &m.w.err));
    CHECK_INT(server_join(&m, &token, "one", server_csr(&m), 0).status, 200);
    joined = audit_next(&m, &head);
    CHECK(str_eq(joined.actor, made.object));
    CHECK(str_starts(made.actor, STR("ann ")) && str_ends(joined.message, made.actor));
    server_close(&m);
}

TEST(each_refused_credential_leaves_a_row_without_its_secret)
{
    struct sender ann, bob, wrong;
    struct ledger_audit row;
    struct server_world m;
    struct token token;
    int64_t head;

    server_open(&m);
    wrong = ann = server_operator(&m, "ann", "view", NULL);
    bob = server_operator(&m, "bob", "view", NULL);
    server_call(&m, SENDER_ROOT, "DELETE", "/v1/operators/bob", NULL);
    WORLD_OK(&m.w, token_parse_of_operator(ann.token, &token, &m.w.err));
    token.secret[0] ^= 1;
    wrong.token = text_of(&m, &token);
    token = server_token(&m, (struct enrol_token){0});
    head = audit_head(&m);
    {
        const struct {
            struct sender who;
            const char *actor, *verdict, *message;
        } rows[] = {
            {guesser(&m, 1), "anonymous", "unknown token", "there is no credential "},
            {wrong, "anonymous", "unknown token", "wrong secret for ann (credential "},
            {{.peer = "192.0.2.1", .token = text_of(&m, &token)},
             "anonymous",
             "unknown token",
             "not an"},
            {ann, "ann (", "role too low", ""},
            {bob, "bob (", "expired or revoked", ""},
            {{.peer = "uid 54321"}, "uid 54321 ", "role too low", ""},
            {sender_host(&m, STR("01HZZZZZZZZZZZZZZZZZZZZZZ1")), "spiffe://", "role too low", ""},
        };

        for (size_t i = 0; i < COUNT(rows); i++) {
            CHECK(server_get(&m, rows[i].who, "/v1/operators").status >= 401);
            row = audit_next(&m, &head);
            CHECK_STR(row.action, "refused");
            CHECK_STR(row.object, "GET /v1/operators");
            CHECK_STR(row.verdict, rows[i].verdict);
            CHECK(str_starts(row.actor, str_from(rows[i].actor)));
            CHECK(str_starts(row.message, str_from(rows[i].message)));
            CHECK(!text_has(row.message, "weftop1.") && !text_has(row.message, "weft1."));
        }
    }
    token.secret[0] ^= 1;
    CHECK_INT(server_join(&m, &token, "one", server_csr(&m), 0).status, 403);
    CHECK(text_has(audit_next(&m, &head).message, token.id));
    CHECK_INT(server_get(&m, SENDER_STRANGER, "/v1/operators").status, 401);
    CHECK_INT(audit_head(&m), head); /* no credential was shown */
    server_close(&m);
}

TEST_WITH_MODULES(a_refused_change_names_its_documents)
{
    struct server_world m;
    struct sender editor;
    int64_t head;

    server_open(&m);
    editor = server_operator(&m, "ed", "edit", "bank");
    head = audit_head(&m);
    CHECK_INT(server_call(&m, editor, "POST", "/v1/apply", PLUGIN("a") CREDENTIAL).status, 403);
    CHECK_STR(audit_next(&m, &head).message, "WasmPlugin shop/a, Credential shop/registry");
    server_close(&m);
}

TEST_WITH_MODULES(every_sign_in_to_the_console_is_recorded)
{
    const struct sender browser = {.peer = "192.0.2.9", .fields = "Origin: https://weft\r\n"};
    struct ledger_audit row;
    struct server_world m;
    struct sender ann;
    int64_t head;

    server_open(&m);
    ann = server_operator(&m, "ann", "view", NULL);
    head = audit_head(&m);
    for (int i = 0; i < 2; i++) {
        server_sign_in(&m, ann);
        row = audit_next(&m, &head);
        CHECK_STR(row.action, "console.login");
        CHECK_STR(row.source, "192.0.2.9");
        CHECK(str_starts(row.actor, STR("ann (")));
    }
    CHECK_INT(server_call(&m, ann, "POST", "/v1/console/logins", NULL).status, 200);
    CHECK_STR(audit_next(&m, &head).action, "console.login");
    CHECK_INT(server_call(&m, browser, "POST", "/console/session", "guess").status, 401);
    CHECK_STR(audit_next(&m, &head).verdict, "unknown link");
    server_close(&m);
}

/* Whatever route shows the secret. The expectation comes from the response. */
TEST_WITH_MODULES(a_read_is_recorded_exactly_if_it_shows_a_secret)
{
    static const char *const paths[] = {
        "/v1/namespaces/shop/wasmplugins/a",
        "/v1/namespaces/shop/credentials/registry",
        "/v1/wasmplugins",
        "/v1/credentials",
        "/v1/all",
        "/v1/revisions/1",
        "/v1/revisions/2",
        "/v1/watch?from=0",
        "/v1/watch?from=1",
        "/v1/analysis",
    };
    struct sender readers[2];
    struct server_world m;
    size_t shown = 0;
    int64_t head;

    server_open(&m);
    server_apply(&m, PLUGIN("a"));
    server_apply(&m, CREDENTIAL);
    server_pass(&m, 2000);
    readers[0] = server_operator(&m, "ann", "admin", NULL);
    readers[1] = server_operator(&m, "bob", "view", NULL);
    head = audit_head(&m);
    for (size_t i = 0; i < 2 * COUNT(paths); i++) {
        struct response r = server_get(&m, readers[i % 2], paths[i / 2]);

        CHECK_INT(r.status, 200);
        if (text_has(r.text, "the-key")) {
            const struct ledger_audit row = audit_next(&m, &head);

            CHECK_STR(row.action, "secret.read");
            CHECK_STR(row.object, "WasmPlugin shop/a");
            shown++;
        }
        CHECK_INT(audit_head(&m), head);
    }
    CHECK_INT(shown, 5);
    server_close(&m);
}

/* ---- how much is written ---- */

TEST_WITH_MODULES(repeated_reads_are_counted_and_not_written_one_by_one)
{
    struct server_world m;
    struct sender ann;
    int64_t head, seq;

    server_open(&m);
    server_apply(&m, PLUGIN("a"));
    ann = server_operator(&m, "ann", "admin", NULL);
    server_pass(&m, 2000);
    head = audit_head(&m);
    seq = store_seq(m.w.store);
    for (int i = 0; i < 360; i++) { /* for an hour */
        CHECK_INT(server_get(&m, ann, "/v1/wasmplugins").status, 200);
        server_pass(&m, 10000);
    }
    server_pass(&m, HOUR_MS);
    CHECK_INT(audit_events(&m, head), 360);
    CHECK_INT(audit_head(&m) - head, 6);
    CHECK(store_seq(m.w.store) - seq <= 20); /* as many for the last use, and housekeeping */
    server_close(&m);
}

TEST(strangers_cause_few_rows_a_day_and_none_of_their_attempts_is_uncounted)
{
    struct server_world m;
    int64_t head, tries = 0;

    server_open(&m);
    head = audit_head(&m);
    for (; tries < 300; tries++)
        server_get(&m, guesser(&m, (unsigned)tries), "/v1/whoami");
    CHECK_INT(audit_head(&m) - head, 17);
    for (int64_t ms = 0; ms < 24 * HOUR_MS; ms += 60000, tries += 2) {
        server_get(&m, guesser(&m, (unsigned)tries), "/v1/whoami");
        server_get(&m, guesser(&m, (unsigned)tries + 1), "/v1/hosts");
        server_pass(&m, 60000);
    }
    server_pass(&m, HOUR_MS);
    CHECK(audit_head(&m) - head <= 17 * 25);
    CHECK_INT(audit_events(&m, head), tries);
    server_close(&m);
}

TEST(a_flood_from_one_address_hides_nobody_else)
{
    struct server_world m;
    struct sender ann;
    int64_t head;

    server_open(&m);
    ann = server_operator(&m, "ann", "view", NULL);
    for (int i = 0; i < 50; i++)
        server_get(&m, guesser(&m, 1), "/v1/whoami");
    head = audit_head(&m);
    server_get(&m, guesser(&m, 2), "/v1/whoami");
    CHECK_STR(audit_next(&m, &head).source, "198.18.0.2");
    for (unsigned i = 0; i < 50; i++)
        server_get(&m, guesser(&m, 10 + i), "/v1/whoami");
    head = audit_head(&m);
    server_get(&m, ann, "/v1/operators");
    CHECK(str_starts(audit_next(&m, &head).actor, STR("ann (")));
    server_close(&m);
}

TEST(an_operator_who_varies_its_requests_is_limited_too)
{
    struct server_world m;
    struct sender ann;
    int64_t head;

    server_open(&m);
    ann = server_operator(&m, "ann", "view", NULL);
    head = audit_head(&m);
    for (int i = 0; i < 150; i++)
        server_call(&m, ann, "DELETE", arena_printf(&m.w.arena, "/v1/hosts/h%d", i).p, NULL);
    CHECK(audit_head(&m) - head <= 102);
    server_pass(&m, HOUR_MS);
    CHECK_INT(audit_events(&m, head), 150);
    server_close(&m);
}

/* ---- when rows cannot be written ---- */

TEST(a_row_waits_for_a_writer_and_status_says_so)
{
    struct server_world m;
    int64_t head;

    server_open(&m);
    head = audit_head(&m);
    store_set_role(m.w.store, false, false);
    server_pass(&m, 0);
    CHECK_INT(server_get(&m, guesser(&m, 1), "/v1/whoami").status, 401);
    for (int i = 0; i < 30; i++)
        server_pass(&m, 5000);
    CHECK_INT(audit_head(&m), head);
    CHECK(has_problem("audit-not-written"));
    store_set_role(m.w.store, true, false);
    for (int i = 0; i < 5; i++)
        server_pass(&m, 5000);
    CHECK_STR(audit_next(&m, &head).verdict, "unknown token");
    CHECK(!has_problem("audit-not-written"));
    server_close(&m);
}

static size_t count_spooled(struct server_world *m)
{
    static const char *const suffixes[] = {".audit", NULL};
    size_t count;
    char **names;

    WORLD_OK(&m->w, file_list(m->w.dir, suffixes, &names, &count, &m->w.err));
    file_list_free(names, count);
    return count;
}

TEST(counted_events_outlast_a_restart)
{
    struct ledger_audit row;
    struct server_world m;
    struct sender eve;
    int64_t head;

    server_open(&m);
    eve = guesser(&m, 1);
    for (int i = 0; i < 4; i++) {
        server_get(&m, eve, "/v1/whoami");
        server_pass(&m, 10);
    }
    head = audit_head(&m);
    activity_free(m.state.activity);
    CHECK_INT(count_spooled(&m), 1);
    m.state.activity = activity_new(&m.state);
    row = audit_next(&m, &head);
    CHECK_INT(row.count, 3);
    CHECK(str_starts(row.message, STR("3 times: there is no credential ")));
    CHECK(row.first_ms > 0 && row.first_ms < row.now_ms);
    CHECK_INT(count_spooled(&m), 0);
    server_close(&m);
}

TEST(the_row_of_a_command_is_collected_once_and_a_damaged_file_is_a_problem)
{
    const struct ledger_audit backup = {.now_ms = 1000, .action = STR("backup")};
    struct server_world m;
    int64_t head;

    server_open(&m);
    head = audit_head(&m);
    WORLD_OK(&m.w, audit_spool_write(m.w.dir, &backup, 1, &m.w.err));
    WORLD_OK(&m.w, activity_collect(m.state.activity, &m.w.err));
    CHECK_INT(server_call(&m, SENDER_ROOT, "POST", "/v1/audit/collect", NULL).status, 200);
    CHECK_INT(audit_next(&m, &head).now_ms, 1000);
    WORLD_OK(&m.w, file_write(server_path(&m.w.arena, m.w.dir, "0.audit"), STR("{\"at_ms\":\n"),
                              0600, &m.w.err));
    WORLD_OK(&m.w, audit_spool_write(m.w.dir, &backup, 1, &m.w.err));
    CHECK_INT(server_call(&m, SENDER_ROOT, "POST", "/v1/audit/collect", NULL).status, 422);
    CHECK_STR(audit_next(&m, &head).action, "backup");
    CHECK(has_problem("audit-not-written"));
    CHECK_INT(count_spooled(&m), 1);
    server_close(&m);
}
