/* Years pass on one server: what ends renews itself, or is announced before. */
#include "cmd/server/upkeep/expiries.h"
#include "cmd/server/upkeep/key_holders.h"
#include "mesh/os/file.h"
#include "store/records/backup_rows.h"
#include "test/unit/fixtures/server_world.h"

#define DAY_MS CA_DAY_MS

static struct response call(struct server_world *m, const char *path, const char *body)
{
    struct response r = server_call(m, SENDER_ROOT, "POST", path, body);

    if (r.status >= 300)
        print_error("%s: %.*s\n", path, STR_ARG(r.text));
    CHECK(r.status < 300);
    return r;
}

static struct ca_view view(const struct server_world *m)
{
    struct ca_view v;

    ca_view(m->state.ca, &v);
    return v;
}

/* Let the days pass, and the seconds that a rotation takes. */
static void pass_days(struct server_world *m, int days)
{
    server_pass(m, days * DAY_MS);
    server_pass(m, 1000);
    for (int i = 0; i < 20 && view(m).stage != CA_STEADY; i++)
        server_pass(m, 500);
    WORLD_OK(&m->w, server_certify(m, &m->w.err));
}

/* The sentences of status in the list "problems" or "notes", each on a line. */
static struct str said(struct server_world *m, const char *list)
{
    const struct node *all =
        node_get(server_get(m, SENDER_ROOT, "/v1/status").body, str_from(list));
    struct str text = STR("");

    for (const struct node *n = all->first; n; n = n->next)
        text = arena_printf(&m->w.arena, "%.*s%.*s\n", STR_ARG(text), STR_ARG(n->text));
    return text;
}

#define CHECK_WELL(m)             CHECK_STR(said(m, "problems"), "")
#define CHECK_SAYS(m, list, part) CHECK(text_has(said(m, list), part))

static void open_shared(struct server_world *m)
{
    server_open(m);
    call(m, "/v1/authority/online", NULL);
}

static const char *key_body(struct server_world *m, const char *name, struct str key,
                            bool renews_root)
{
    struct buf b;
    struct json_writer w = server_body(&b);
    const char *text;

    json_str(&w, name, key);
    json_flag(&w, "root", renews_root);
    json_flag(&w, "keepKey", renews_root);
    json_end(&w);
    text = arena_str(&m->w.arena, buf_str(&b)).p;
    buf_done(&b);
    return text;
}

static struct str go_offline(struct server_world *m)
{
    struct str key = node_text(call(m, "/v1/authority/export", NULL).body, "key");

    call(m, "/v1/authority/offline", key_body(m, "key", key, false));
    return key;
}

/* ---- the authority ---- */

TEST(twenty_five_years_need_no_command)
{
    uint8_t pin[HASH_BYTES];
    struct server_world m;

    open_shared(&m);
    memcpy(pin, ca_pin(m.state.ca), sizeof(pin));
    for (int step = 0; step < 100; step++) {
        int64_t now_ms;

        pass_days(&m, 91);
        now_ms = loop_wall_ms(m.state.loop);
        CHECK_WELL(&m);
        CHECK(view(&m).current->not_after_ms - now_ms >= CA_RENEW_ISSUER_MS - DAY_MS);
        CHECK(view(&m).current->root.not_after_ms - now_ms >= CA_RENEW_ROOT_MS - DAY_MS);
        CHECK_INT(text_has(said(&m, "notes"), "the former certificate of the root ends"),
                  view(&m).renewed_end_ms > now_ms &&
                      view(&m).renewed_end_ms - now_ms < CA_WARN_ROOT_MS);
    }
    CHECK(hash_eq(pin, ca_pin(m.state.ca)));
    CHECK(view(&m).change < 30);
    server_close(&m);
}

TEST(with_the_root_offline_each_warning_comes_before_its_end)
{
    struct server_world m;
    struct str key;

    open_shared(&m);
    key = go_offline(&m);
    CHECK_SAYS(&m, "notes", "the root's key is offline");
    pass_days(&m, 1826 - 181);
    CHECK_WELL(&m);
    pass_days(&m, 2);
    CHECK_SAYS(&m, "problems", "the issuer ends");
    CHECK_SAYS(&m, "problems", "weft ca rotate --root-key FILE");
    call(&m, "/v1/authority/rotate", key_body(&m, "rootKey", key, false));
    pass_days(&m, 3652 - 1647 - 366);
    CHECK_WELL(&m);
    pass_days(&m, 2);
    CHECK_SAYS(&m, "problems", "the root ends");
    CHECK_SAYS(&m, "problems", "weft ca rotate --root --keep-key --root-key FILE");
    call(&m, "/v1/authority/rotate", key_body(&m, "rootKey", key, true));
    pass_days(&m, 0);
    CHECK_WELL(&m);
    CHECK_SAYS(&m, "notes", "the former certificate of the root ends");
    CHECK(!view(&m).has_root_key);
    server_close(&m);
}

static void trust_partner(struct server_world *m)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, 1 << 16);
    json_str(&w, NULL, ca_roots_pem(m->state.ca));
    server_apply(m,
                 arena_printf(&m->w.arena,
                              "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\n"
                              "metadata: {name: default, namespace: istio-system}\n"
                              "spec: {caCertificates: [{trustDomains: [k8s.test], pem: %.*s}]}\n",
                              STR_ARG(buf_str(&b)))
                     .p);
    buf_done(&b);
    server_pass(m, 1000);
}

TEST(a_root_that_outsiders_trust_is_left_to_the_operator)
{
    struct server_world m;
    int64_t end_ms;

    open_shared(&m);
    trust_partner(&m);
    end_ms = view(&m).current->root.not_after_ms;
    for (int year = 0; year < 8; year++) {
        pass_days(&m, 400);
        CHECK_WELL(&m);
    }
    pass_days(&m, 100);
    CHECK_INT(view(&m).current->root.not_after_ms, end_ms);
    CHECK_SAYS(&m, "problems", "have the operators of k8s.test install");
    pass_days(&m, 300);
    CHECK_SAYS(&m, "problems", "in caCertificates[0] of the MeshConfig ends");
    server_close(&m);
}

TEST(an_issuer_that_expired_while_the_server_was_off_is_replaced)
{
    struct server_world m;

    open_shared(&m);
    pass_days(&m, 1900);
    CHECK_WELL(&m);
    CHECK(view(&m).current->not_after_ms > loop_wall_ms(m.state.loop));
    server_close(&m);
}

TEST(a_forgotten_rotation_hides_no_warning)
{
    struct server_world m;

    open_shared(&m);
    call(&m, "/v1/authority/rotate", "{\"byHand\":true}");
    pass_days(&m, 1700);
    CHECK_SAYS(&m, "problems", "finish the rotation");
    server_close(&m);
}

TEST(the_roots_key_is_given_only_on_the_socket_and_with_an_audit_row)
{
    struct server_world m;
    struct response r;

    open_shared(&m);
    r = server_call(&m, server_operator(&m, "ann", "admin", NULL), "POST", "/v1/authority/export",
                    NULL);
    CHECK(r.status == 409 && !text_has(r.text, "PRIVATE KEY"));
    CHECK(!text_has(server_get(&m, SENDER_ROOT, "/v1/audit").text, "authority.export"));
    CHECK(text_has(call(&m, "/v1/authority/export", NULL).text, "PRIVATE KEY"));
    CHECK(text_has(server_get(&m, SENDER_ROOT, "/v1/audit").text, "authority.export"));
    CHECK(!text_has(server_get(&m, SENDER_ROOT, "/v1/authority").text, "PRIVATE KEY"));
    server_close(&m);
}

static bool file_has_text(struct server_world *m, const char *name, struct str text)
{
    struct buf all;
    size_t at;
    bool has;

    buf_init(&all, 64u << 20);
    WORLD_OK(&m->w, file_read(server_path(&m->w.arena, m->w.dir, name), &all, &m->w.err));
    has = str_find(buf_str(&all), text, &at);
    buf_done(&all);
    return has;
}

TEST(an_offline_key_stays_in_no_file_of_the_database)
{
    struct server_world m;
    struct str line;

    open_shared(&m);
    line = str_sub(go_offline(&m), 48, 32); /* of the secret itself */
    server_pass(&m, 1);
    CHECK(!str_has(line, '\n'));
    CHECK(!file_has_text(&m, "weft.db", line) && !file_has_text(&m, "weft.db-wal", line));
    server_close(&m);
}

TEST(the_only_copy_of_the_key_keeps_its_server)
{
    struct server_world m;
    struct err err;

    server_open(&m);
    CHECK_SAYS(&m, "notes", "the root's key is only on control");
    CHECK_INT(key_holders_check_removal(&m.state, peers_at(m.state.peers, 0), &err), -1);
    call(&m, "/v1/authority/rotate", "{\"root\":true}");
    pass_days(&m, 0);
    call(&m, "/v1/authority/online", NULL);
    CHECK_INT(key_holders_check_removal(&m.state, peers_at(m.state.peers, 0), &err), 0);
    CHECK(!text_has(said(&m, "notes"), "root's key"));
    server_close(&m);
}

/* ---- tokens ---- */

static struct token make_token(struct server_world *m, int uses, int days)
{
    struct response r =
        call(m, "/v1/tokens",
             arena_printf(&m->w.arena, "{\"uses\":%d,\"ttl\":\"%dh\"}", uses, 24 * days).p);
    struct token token;

    WORLD_OK(&m->w, token_parse(node_text(r.body, "token"), &token, &m->w.err));
    return token;
}

static int64_t join(struct server_world *m, const struct token *token)
{
    static unsigned serial;

    return server_join(m, token, arena_printf(&m->w.arena, "vm%u", serial++).p, server_csr(m), 0)
        .status;
}

static void revoke_token(struct server_world *m, const struct token *token)
{
    const char *path = arena_printf(&m->w.arena, "/v1/tokens/%s", token->id).p;

    CHECK_INT(server_call(m, SENDER_ROOT, "DELETE", path, NULL).status, 200);
}

TEST(a_token_is_a_problem_before_its_end_only_if_it_is_in_use)
{
    static const struct {
        int uses, days, used_on, asked_on;
        const char *list; /* NULL: neither */
    } rows[] = {
        {1000, 365, 300, 330, NULL},
        {1000, 365, 300, 340, "problems"},
        {1000, 365, 0, 340, "problems"},
        {1000, 365, -1, 340, "notes"},
        {1000, 365, 300, 367, "problems"},
        {1000, 365, -1, 367, NULL},
        {100, 30, 0, 29, "notes"},
        {100, 30, 20, 29, "problems"},
        {20, 2, 1, 1, NULL},
        {1, 365, -1, 360, NULL},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct server_world m;
        struct token token;

        open_shared(&m);
        token = make_token(&m, rows[i].uses, rows[i].days);
        pass_days(&m, MAX(rows[i].used_on, 0));
        if (rows[i].used_on >= 0)
            CHECK_INT(join(&m, &token), 200);
        pass_days(&m, rows[i].asked_on - MAX(rows[i].used_on, 0));
        for (int k = 0; k < 2; k++) {
            const char *list = k ? "notes" : "problems";

            CHECK_INT(text_has(said(&m, list), token.id),
                      rows[i].list && strcmp(rows[i].list, list) == 0);
        }
        revoke_token(&m, &token);
        CHECK_WELL(&m);
        server_close(&m);
    }
}

TEST(a_token_whose_uses_run_out_is_announced_before)
{
    struct server_world m;
    struct token token;

    open_shared(&m);
    token = make_token(&m, 12, 365);
    for (int use = 1; use <= 11; use++) {
        pass_days(&m, 10);
        CHECK_INT(join(&m, &token), 200);
        CHECK_INT(text_has(said(&m, "problems"), "uses left"), use >= 10);
    }
    CHECK(text_has(server_get(&m, SENDER_ROOT, "/metrics").text, "{kind=\"join-token\",name=\""));
    server_close(&m);
}

TEST(a_refused_machine_is_a_problem_only_if_it_has_the_secret)
{
    struct server_world m;
    struct token token;

    open_shared(&m);
    token = make_token(&m, 5, 1);
    pass_days(&m, 2);
    token.secret[0] ^= 1;
    CHECK_INT(join(&m, &token), 403);
    CHECK_WELL(&m);
    token.secret[0] ^= 1;
    CHECK_INT(join(&m, &token), 403);
    CHECK_SAYS(&m, "problems", token.id);
    revoke_token(&m, &token);
    CHECK_WELL(&m);
    server_close(&m);
}

TEST(a_token_that_a_restore_revokes_is_a_problem_until_it_is_revoked_by_hand)
{
    struct ledger_carried carried = {0};
    struct server_world m;
    struct token token;

    open_shared(&m);
    token = make_token(&m, 100, 365);
    CHECK_INT(join(&m, &token), 200);
    WORLD_OK(&m.w, ledger_carry_over(m.w.store, NULL, &m.alice, &carried, &m.w.err));
    CHECK_SAYS(&m, "problems", "was revoked by the restore");
    CHECK_INT(join(&m, &token), 403);
    CHECK_SAYS(&m, "problems", "a machine was refused");
    revoke_token(&m, &token);
    CHECK_INT(join(&m, &token), 403);
    CHECK_WELL(&m);
    server_close(&m);
}

TEST(a_token_that_names_no_server_is_announced)
{
    struct server_world m;
    struct token token;

    open_shared(&m);
    token = make_token(&m, 100, 365);
    CHECK_INT(join(&m, &token), 200);
    CHECK_INT(expiries_of_removal(&m.state, peers_at(m.state.peers, 0), &m.w.arena).count, 1);
    CHECK_WELL(&m);
    m.state.settings.advertise = "127.0.0.2:15012";
    store_set_role(m.w.store, true, true); /* the list of servers is read again */
    server_pass(&m, 1);
    CHECK_SAYS(&m, "problems", "names no present server");
    server_close(&m);
}

TEST(a_rotation_names_the_tokens_that_it_ends)
{
    struct server_world m;
    struct token token;

    open_shared(&m);
    token = make_token(&m, 100, 365);
    CHECK(!text_has(call(&m, "/v1/authority/rotate", "{\"root\":true}").text, token.id));
    pass_days(&m, 0);
    CHECK(!text_has(said(&m, "notes"), token.id));
    CHECK(text_has(call(&m, "/v1/authority/rotate", "{\"root\":true}").text, token.id));
    pass_days(&m, 0);
    CHECK_SAYS(&m, "notes", "names a root that was replaced");
    token = make_token(&m, 100, 365);
    CHECK(text_has(call(&m, "/v1/authority/rotate", "{\"root\":true,\"withoutRootKey\":true}").text,
                   token.id));
    server_close(&m);
}

TEST(a_credential_in_use_is_announced_until_it_has_a_successor)
{
    struct server_world m;
    struct sender ci;

    open_shared(&m);
    ci = server_operator(&m, "ci", "view", NULL);
    (void)server_operator(&m, "unused", "view", NULL);
    pass_days(&m, 20);
    CHECK_INT(server_get(&m, ci, "/v1/whoami").status, 200);
    pass_days(&m, 3);
    CHECK_WELL(&m);
    pass_days(&m, 2);
    CHECK_SAYS(&m, "problems", " of ci ends");
    pass_days(&m, 4);
    CHECK_INT(server_get(&m, ci, "/v1/whoami").status, 200);
    pass_days(&m, 2);
    CHECK_SAYS(&m, "problems", "its calls are refused");
    (void)server_operator(&m, "ci", "view", NULL);
    CHECK_WELL(&m);
    CHECK(!text_has(said(&m, "notes"), "unused"));
    server_close(&m);
}

/* ---- backups ---- */

TEST(a_server_without_daily_backups_says_how_old_the_last_one_is)
{
    struct server_world m;
    int64_t now_ms;

    open_shared(&m);
    now_ms = loop_wall_ms(m.state.loop);
    CHECK_SAYS(&m, "notes", "no backup is recorded");
    WORLD_OK(&m.w, backup_row_put(m.w.store, STR(BACKUP_MADE), now_ms, now_ms, &m.w.err));
    WORLD_OK(&m.w, backup_row_put(m.w.store, STR(BACKUP_COPIED), now_ms, now_ms, &m.w.err));
    WORLD_OK(&m.w,
             backup_row_put(m.w.store, STR(BACKUP_MADE), now_ms - 9 * DAY_MS, now_ms, &m.w.err));
    CHECK(!text_has(said(&m, "notes"), "backup"));
    pass_days(&m, 20);
    CHECK_SAYS(&m, "notes", "the last backup is 20 days old");
    CHECK_SAYS(&m, "notes", "no backup was copied");
    CHECK_WELL(&m);
    server_close(&m);
}
