/* Which host gets which JWT, and what becomes of the keys. */
#include "cmd/modules/workload/common/service_jwt.h"
#include "cmd/modules/workload/server/jwt_signer.h"
#include "pki/jwk.h"
#include "pki/key_lock.h"
#include "test/unit/fixtures/jwt_world.h"
#include "test/unit/fixtures/server_world.h"

#define ISSUER "https://id.example.com/prod"
#define ITEM(ns, service, account, audience)                                                       \
    "{\"namespace\":\"" ns "\",\"service\":\"" service "\",\"account\":\"" account                 \
    "\",\"audience\":\"" audience "\"}"
#define ORDERS ITEM("default", "orders", "orders", "vault")

static const struct jwt_keys *keys_of(struct server_world *m)
{
    return jwt_signer_keys(jwt_signer_of(&m->state));
}

static void restart_signer(struct server_world *m)
{
    server_reopen_module(m, jwt_signer_of(&m->state));
}

/* Start a server with an issuer, and return a host that may offer orders. */
static struct sender open_signing(struct server_world *m)
{
    server_open(m);
    m->state.settings.service_jwt_issuer = ISSUER;
    WORLD_OK(&m->w, key_row_write(&jwt_keys_row, m->w.store, STR_NONE, jwt_world()->record, NULL,
                                  &m->w.err));
    restart_signer(m);
    return sender_host(m, server_add_host(m, "shop", "orders"));
}

static struct response ask(struct server_world *m, struct sender who, const char *items)
{
    return server_call(m, who, "POST", "/v1/agent/jwts",
                       arena_printf(&m->w.arena, "{\"requests\":[%s]}", items).p);
}

static const struct node *item_of(struct response r, size_t index)
{
    CHECK_INT(r.status, 200);
    return node_at(node_get(r.body, STR("jwts")), index);
}

static struct str token_of(struct server_world *m, struct sender who)
{
    return node_text(item_of(ask(m, who, ORDERS), 0), "token");
}

/* Verify it with the keys that a stranger gets. */
static bool verifies(struct server_world *m, struct str token, struct service_jwt *claims)
{
    const struct service_jwt_verifier v = {
        .keys = jwk_set_new(server_get(m, SENDER_STRANGER, "/v1/jwks").text, &m->w.err),
        .trust_domain = STR("cluster.local"),
        .audience = STR("vault")};
    struct jwt parts;
    int rc = service_jwt_verify(&v, token, &m->w.arena, &parts, claims, &m->w.err);

    jwk_set_free(v.keys);
    return rc == 0;
}

static int64_t change(struct server_world *m, const char *step)
{
    const char *path = arena_printf(&m->w.arena, "/v1/authority/jwks/%s", step).p;

    return server_call(m, SENDER_ROOT, "POST", path, NULL).status;
}

TEST(a_token_names_the_service_and_its_host_and_commits_nothing)
{
    struct server_world m;
    const struct sender shop = open_signing(&m);
    const int64_t seq = store_seq(m.w.store);
    struct service_jwt c = {0};

    CHECK(verifies(&m, token_of(&m, shop), &c));
    CHECK_INT(store_seq(m.w.store), seq);
    CHECK_TEXT(str_cstr(arena_printf(&m.w.arena, "%.*s %.*s %.*s %.*s %.*s", STR_ARG(c.issuer),
                                     STR_ARG(c.subject), STR_ARG(c.ns), STR_ARG(c.account),
                                     STR_ARG(c.host))),
               ISSUER " spiffe://cluster.local/ns/default/sa/orders default orders shop");
    CHECK_INT(c.expires_ms - c.issued_ms, SERVICE_JWT_LIFETIME_MS);
    m.state.settings.leaf_ns = SERVER_HOUR_NS / 60;
    CHECK(verifies(&m, token_of(&m, shop), &c));
    CHECK_INT(c.expires_ms - c.issued_ms, 60000);
    CHECK(!text_has(server_get(&m, SENDER_ROOT, "/v1/authority/jwks").text, "PRIVATE"));
    server_close(&m);
}

TEST(a_request_that_is_wrong_in_one_respect_gets_no_token)
{
    static const struct {
        const char *item;
        bool is_refused;
    } rows[] = {
        {ITEM("shop", "orders", "orders", "vault"), true},
        {ITEM("default", "payments", "payments", "vault"), true},
        {ITEM("default", "orders", "payments", "vault"), true},
        {ITEM("default", "orders", "", "vault"), false},
        {ITEM("default", "orders", "orders", ""), false},
        {ITEM("default", "orders", "orders", "a\\nb"), false},
        {"7", false},
    };
    struct server_world m;
    const struct sender shop = open_signing(&m);

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct response r = ask(&m, shop, arena_printf(&m.w.arena, "%s," ORDERS, rows[i].item).p);

        CHECK(node_text(item_of(r, 0), "problem").n && !node_get(item_of(r, 0), STR("token")));
        CHECK_INT(node_is_true(item_of(r, 0), "refused"), rows[i].is_refused);
        CHECK(node_text(item_of(r, 1), "token").n);
    }
    server_close(&m);
}

TEST(a_host_that_may_take_free_names_cannot_write_its_own_subject)
{
    static const char *const items[] = {
        ITEM("default/sa/orders", "free", "free", "vault"),
        ITEM("default", "a/b", "free", "vault"),
        ITEM("default", "free", "../orders", "vault"),
        ITEM("default", "free", "host-1", "vault"),
    };
    struct server_world m;
    struct sender open;

    (void)open_signing(&m);
    open = sender_host(&m, server_add_host(&m, "open", ""));
    CHECK(node_text(item_of(ask(&m, open, ITEM("default", "free", "free", "a")), 0), "token").n);
    for (size_t i = 0; i < COUNT(items); i++)
        CHECK(!node_get(item_of(ask(&m, open, items[i]), 0), STR("token")));
    server_close(&m);
}

TEST(a_name_that_another_host_was_granted_is_not_free_unless_it_was_taken_before)
{
    struct str address = STR("192.0.2.1");
    const struct registry_workload first = {
        .ns = STR("default"), .service = STR("first"), .addresses = &address, .address_count = 1};
    bool is_changed;
    struct server_world m;
    struct sender open;
    struct str id;

    (void)open_signing(&m);
    id = server_add_host(&m, "open", "");
    open = sender_host(&m, id);
    CHECK(node_is_true(item_of(ask(&m, open, ORDERS), 0), "refused"));
    CHECK(node_is_true(item_of(ask(&m, open, ITEM("default", "a", "orders", "a")), 0), "refused"));
    WORLD_OK(&m.w, registry_register(m.state.registry, id, &first, 1, loop_wall_ms(m.state.loop),
                                     &m.alice, &is_changed, &m.w.err));
    (void)server_add_host(&m, "second", "first");
    CHECK(node_text(item_of(ask(&m, open, ITEM("default", "first", "first", "a")), 0), "token").n);
    server_close(&m);
}

static bool gets_token(struct server_world *m, struct sender who, const char *item)
{
    return node_text(item_of(ask(m, who, item), 0), "token").n > 0;
}

TEST(a_rule_of_a_provider_reserves_its_names)
{
    const char *batch = ITEM("default", "batch", "batch", "a"), *team = ITEM("shop", "x", "x", "a");
    struct server_world m;
    struct sender open;

    (void)open_signing(&m);
    open = sender_host(&m, server_add_host(&m, "open", ""));
    CHECK(gets_token(&m, open, batch) && gets_token(&m, open, team));
    server_apply(&m, "{apiVersion: weft/v1, kind: IdentityProvider, metadata: {name: cloud, "
                     "namespace: istio-system}, spec: {issuer: 'http://127.0.0.1:1', audience: a, "
                     "hosts: [{when: [{claim: [role], values: [a]}], machineClaim: [sub], "
                     "services: [batch]}, "
                     "{when: [{claim: [role], values: [b]}], machineClaim: [sub], "
                     "services: ['shop/*']}]}}");
    CHECK(!gets_token(&m, open, batch) && !gets_token(&m, open, team));
    CHECK(str_ends(node_text(item_of(ask(&m, open, batch), 0), "problem"),
                   STR("cloud; on the server: weft host grant open default/batch")));
    CHECK(gets_token(&m, open, ITEM("default", "other", "other", "a")));
    server_close(&m);
}

TEST(a_join_token_reserves_its_names_while_it_can_be_used)
{
    const char *batch = ITEM("default", "batch", "batch", "a");
    struct server_world m;
    struct sender open;
    struct token token;

    (void)open_signing(&m);
    open = sender_host(&m, server_add_host(&m, "open", ""));
    (void)server_token(&m, (struct enrol_token){0});
    CHECK(gets_token(&m, open, batch));
    token = server_token(&m, (struct enrol_token){.services = STR("batch")});
    CHECK(!gets_token(&m, open, batch));
    CHECK(gets_token(&m, open, ITEM("default", "other", "other", "a")));
    WORLD_OK(&m.w, ledger_token_revoke(m.w.store, str_from(token.id), &m.alice, &m.w.err));
    CHECK(gets_token(&m, open, batch));
    server_close(&m);
}

TEST(a_revoked_grant_and_an_ejection_end_the_tokens)
{
    struct server_world m;
    const struct sender shop = open_signing(&m);
    const struct sender stranger = sender_host(&m, STR("01ARZ3NDEKTSV4RRFFQ69G5FAV"));

    CHECK_INT(ask(&m, stranger, ORDERS).status, 403);
    CHECK_INT(
        server_call(&m, SENDER_ROOT, "POST", "/v1/hosts/shop/revoke", "{\"services\":\"orders\"}")
            .status,
        200);
    CHECK(node_is_true(item_of(ask(&m, shop, ORDERS), 0), "refused"));
    CHECK_INT(server_call(&m, SENDER_ROOT, "POST", "/v1/hosts/shop/eject", NULL).status, 200);
    CHECK_INT(ask(&m, shop, ORDERS).status, 403);
    server_close(&m);
}

TEST(a_server_without_etcd_signs_nothing)
{
    struct server_world m;
    const struct sender shop = open_signing(&m);

    store_set_role(m.w.store, false, false);
    CHECK(token_of(&m, shop).n);
    store_set_role(m.w.store, false, true);
    CHECK_INT(ask(&m, shop, ORDERS).status, 503);
    server_close(&m);
}

TEST(there_is_no_key_and_no_token_until_there_is_an_issuer)
{
    struct server_world m;
    struct response r;
    struct sender shop;

    server_open(&m);
    shop = sender_host(&m, server_add_host(&m, "shop", "orders"));
    r = ask(&m, shop, ORDERS);
    CHECK(r.status == 409 && text_has(r.text, "service_jwt_issuer"));
    CHECK_INT(change(&m, "new-key"), 409);
    CHECK_INT(keys_of(&m)->count, 0);
    m.state.settings.service_jwt_issuer = ISSUER;
    restart_signer(&m);
    RUN_UNTIL(&m, keys_of(&m)->count == 1);
    CHECK(token_of(&m, shop).n);
    server_close(&m);
}

TEST(a_first_key_that_another_server_has_stored_can_be_replaced_at_once)
{
    const struct str theirs = jwt_world()->record;
    struct server_world m;

    server_open(&m);
    m.state.settings.service_jwt_issuer = ISSUER;
    restart_signer(&m);
    loop_turn(m.state.loop, 0); /* this server begins to make its own */
    WORLD_OK(&m.w, key_row_write(&jwt_keys_row, m.w.store, STR_NONE, theirs, NULL, &m.w.err));
    CHECK_INT(change(&m, "new-key"), 200);
    CHECK_INT(keys_of(&m)->count, 2);
    server_close(&m);
}

TEST(tokens_count_against_the_limit_for_certificates)
{
    struct server_world m;
    const struct sender shop = open_signing(&m);
    const struct str id = str_from(strrchr(shop.peer, '/') + 1);
    const char *items = ORDERS;

    for (size_t i = 0; i < SERVICE_JWT_REQUESTS_MAX; i++)
        items = arena_printf(&m.w.arena, "%s," ORDERS, items).p;
    CHECK_INT(ask(&m, shop, items).status, 422);
    CHECK_INT(ask(&m, shop, "").status, 422);
    CHECK(throttle_take(m.state.throttle, id, 998, 1000, loop_now_ms(m.state.loop)));
    CHECK_INT(ask(&m, shop, ORDERS "," ORDERS).status, 200);
    CHECK_INT(ask(&m, shop, ORDERS "," ORDERS).status, 429);
    server_pass(&m, 61000);
    CHECK_INT(ask(&m, shop, ORDERS "," ORDERS).status, 200);
    server_close(&m);
}

TEST(tokens_of_a_former_key_verify_until_it_is_dropped)
{
    struct server_world m;
    const struct sender shop = open_signing(&m);
    const struct str old = token_of(&m, shop);
    struct service_jwt claims;

    CHECK_INT(change(&m, "use-new-key"), 409);
    CHECK_INT(change(&m, "new-key"), 200);
    CHECK(str_eq(token_of(&m, shop), old)); /* the clock stands still */
    CHECK_INT(change(&m, "use-new-key"), 200);
    CHECK(!str_eq(token_of(&m, shop), old) && verifies(&m, old, &claims));
    CHECK_INT(change(&m, "drop-other-keys"), 200);
    CHECK(!verifies(&m, old, &claims) && verifies(&m, token_of(&m, shop), &claims));
    CHECK(text_has(server_get(&m, SENDER_ROOT, "/v1/audit").text, "jwks.use-new-key"));
    server_close(&m);
}

static struct str stored_row(struct server_world *m, struct store *s)
{
    struct store_kv row;

    WORLD_OK(&m->w, store_get(s, STR(JWT_KEYS_ROW), &m->w.arena, &row, &m->w.err));
    return row.value;
}

TEST(the_passphrase_of_the_authority_protects_the_key)
{
    struct server_world m;
    const struct sender shop = open_signing(&m);
    struct ca_protected done = {0};

    WORLD_OK(&m.w,
             authority_row_protect(m.w.store, m.w.dir, STR_NONE, STR("secret"), &done, &m.w.err));
    CHECK(key_is_locked(stored_row(&m, m.w.store)));
    CHECK(token_of(&m, shop).n); /* the key in use stays */
    restart_signer(&m);
    server_pass(&m, 0);
    CHECK_INT(ask(&m, shop, ORDERS).status, 503);
    CHECK(text_has(server_get(&m, SENDER_ROOT, "/v1/status").text, "jwt-key-unusable"));
    CHECK(key_is_locked(stored_row(&m, m.w.store))); /* no new key has replaced it */
    server_close(&m);
}

static struct str record_at(struct arena *a, int changed_ms, const char *key)
{
    return arena_printf(a,
                        "{\"changed\":%d,\"keys\":[{\"state\":\"signing\",\"since\":1,\"kid\":"
                        "\"a\",\"n\":\"a\",\"key\":\"-----BEGIN %s KEY-----\"}]}",
                        changed_ms, key);
}

TEST(a_restore_keeps_newer_keys_that_it_can_decrypt)
{
    static const struct {
        int backup_ms, present_ms; /* of the last change; 0: there are no keys */
        bool is_locked, has_same_passphrase, is_kept;
    } rows[] = {
        {1, 2, false, false, true}, {2, 1, false, true, false}, {1, 2, true, true, true},
        {1, 2, true, false, false}, {0, 2, true, false, true},  {1, 0, false, true, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct server_world m = {.w = world_open()};
        struct world old = world_open();
        const char *kind = rows[i].is_locked ? "ENCRYPTED PRIVATE" : "RSA PRIVATE";
        const struct str backup = record_at(&old.arena, rows[i].backup_ms, kind);
        const struct str present = record_at(&old.arena, rows[i].present_ms, kind);

        if (rows[i].backup_ms)
            WORLD_OK(&m.w,
                     key_row_write(&jwt_keys_row, m.w.store, STR_NONE, backup, NULL, &m.w.err));
        if (rows[i].present_ms)
            WORLD_OK(&old,
                     key_row_write(&jwt_keys_row, old.store, STR_NONE, present, NULL, &old.err));
        WORLD_OK(&m.w,
                 jwt_keys_carry_over(m.w.store, old.store, rows[i].has_same_passphrase, &m.w.err));
        CHECK(str_eq(stored_row(&m, m.w.store), rows[i].is_kept ? present : backup));
        world_close(&old);
        world_close(&m.w);
    }
}
