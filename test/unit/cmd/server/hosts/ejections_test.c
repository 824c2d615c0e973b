/* Revocations, from the change of a host to the rows that agents are sent. */
#include "cmd/server/hosts/ejections.h"

#include "cmd/modules/envoy/server/envoy_rows.h"
#include "mesh/base/text.h"
#include "mesh/catalog/ejection.h"
#include "mesh/schema/identity.h"
#include "pki/holder.h"
#include "proxy/wire/revoked.h"
#include "test/unit/fixtures/server_world.h"

#define DAY_MS (24ll * 3600 * 1000)

static const struct registry_grant web = {STR_INIT("default"), STR_INIT("web"), STR_INIT("")};
static const struct registry_grant any = {STR_INIT("*"), STR_INIT("*"), STR_INIT("")};

/* Record certificates of one account, each for another key. */
static void issue(struct server_world *m, struct str host, const char *account, size_t count)
{
    static unsigned serial;
    struct arena *a = &m->w.arena;
    struct ledger_certificate *rows = ARENA_ARRAY(a, count, struct ledger_certificate);

    for (size_t i = 0; i < count; i++) {
        struct str hex = arena_printf(a, "%064x", ++serial);

        rows[i] = (struct ledger_certificate){
            .serial = hex,
            .identity = arena_printf(a, "spiffe://cluster.local/ns/default/sa/%s", account),
            .host = host,
            .pin = hex,
            .not_after_ms = loop_wall_ms(m->state.loop) + 3 * DAY_MS};
    }
    WORLD_OK(&m->w, ledger_certificate_add(m->w.store, rows, count, NULL, &m->w.err));
}

static bool has_holding_pin(struct server_world *m, const struct ledger_ejection *e)
{
    const struct ledger_revoked what = ledger_revoked_of(e);
    struct arena *a = &m->w.arena;
    uint8_t pin[HASH_BYTES];

    identity_holding_pin(
        e->pin, arena_printf(a, "%.*s/%.*s", STR_ARG(what.ns), STR_ARG(what.account)), pin);
    return str_is_listed(e->keys, e->key_count, arena_hex(a, pin, sizeof(pin)));
}

/* Those of certificates, without allow lists and the pin that each revoked identity has. */
static size_t refused_keys(struct server_world *m)
{
    struct ledger_ejection *list;
    size_t n, keys = 0;

    server_pass(m, 0);
    WORLD_OK(&m->w, ledger_ejection_list(m->w.store, &m->w.arena, &list, &n, &m->w.err));
    for (size_t i = 0; i < n; i++) {
        if (!ledger_revoked_of(&list[i]).is_allow_list)
            keys += list[i].key_count - has_holding_pin(m, &list[i]);
    }
    return keys;
}

TEST(only_the_keys_of_the_revoked_grant_are_refused_until_it_is_granted_again)
{
    struct server_world m;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "one", "web,db");
    issue(&m, host, "web", LEDGER_EJECTED_KEYS + 1);
    issue(&m, host, "db", 2);
    issue(&m, host, "host-one", 1);
    WORLD_OK(&m.w, registry_host_revoke(m.state.registry, host, &web, 1, &m.alice, &m.w.err));
    CHECK_INT(refused_keys(&m), LEDGER_EJECTED_KEYS + 1);
    WORLD_OK(&m.w, registry_host_grant(m.state.registry, host, &web, 1, &m.alice, &m.w.err));
    CHECK_INT(refused_keys(&m), 0);
    server_close(&m);
}

TEST(a_grant_of_which_the_ledger_has_no_certificate_is_refused_until_it_is_granted_again)
{
    struct ledger_ejection *list;
    struct server_world m;
    struct str host;
    size_t n;

    server_open(&m);
    host = server_add_host(&m, "one", "web,db");
    for (int is_granted = 0; is_granted < 2; is_granted++) {
        WORLD_OK(&m.w, (is_granted ? registry_host_grant : registry_host_revoke)(
                           m.state.registry, host, &web, 1, &m.alice, &m.w.err));
        CHECK_INT(refused_keys(&m), 0);
        WORLD_OK(&m.w, ledger_ejection_list(m.w.store, &m.w.arena, &list, &n, &m.w.err));
        CHECK_INT(n, 1);
        CHECK_STR(ledger_revoked_of(list).account, "web");
        CHECK_INT(has_holding_pin(&m, list), !is_granted);
    }
    server_close(&m);
}

/* The keys of all rows, as an agent has them. */
static struct revoked *agents_set(struct server_world *m)
{
    struct revoked *set = revoked_new();
    uint8_t pins[1000][HASH_BYTES];
    struct ledger_ejection *list;
    size_t n, count = 0;

    server_pass(m, 0);
    WORLD_OK(&m->w, ledger_ejection_list(m->w.store, &m->w.arena, &list, &n, &m->w.err));
    for (size_t i = 0; i < n; i++) {
        for (size_t k = 0; k < list[i].key_count; k++)
            CHECK(count < COUNT(pins) && hex_decode(list[i].keys[k], pins[count++], HASH_BYTES));
    }
    revoked_set(set, (const uint8_t(*)[HASH_BYTES])pins, count);
    return set;
}

/* For a certificate of which the ledger has no record. */
static bool refuses(struct revoked *set, const struct registry_host *h, struct str ns,
                    struct str account, struct arena *a)
{
    const uint8_t key[HASH_BYTES] = {1};
    struct holder_pins holder;

    CHECK(hex_decode(h->pin, holder.host, HASH_BYTES));
    identity_holding_pin(h->pin, arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(account)),
                         holder.holding);
    return revoked_covers(
        set, key, &holder,
        arena_printf(a, "spiffe://cluster.local/ns/%.*s/sa/%.*s", STR_ARG(ns), STR_ARG(account)));
}

/* Agents refuse what the host was once allowed and is not now, and nothing that it is allowed.
 * `had` has a bit for each identity that it was allowed. */
static void check_identities(struct server_world *m, struct str host, unsigned *had)
{
    static const char *const namespaces[] = {"default", "shop", "bank"};
    struct revoked *set = agents_set(m);
    const struct registry_host *h = registry_host(m->state.registry, host);
    struct arena *a = &m->w.arena;
    const struct str accounts[] = {STR("web"), STR("db"), STR("metrics"), STR("other"),
                                   arena_lower(a, arena_printf(a, "host-%.*s", STR_ARG(host)))};

    for (size_t i = 0; i < COUNT(namespaces) * COUNT(accounts); i++) {
        const struct str ns = str_from(namespaces[i / COUNT(accounts)]),
                         account = accounts[i % COUNT(accounts)];
        const bool may_be = registry_may_be(m->state.registry, h, ns, account);

        *had |= (unsigned)may_be << i;
        if (*had & 1u << i)
            CHECK_INT(refuses(set, h, ns, account, a), !may_be);
    }
    revoked_unref(set);
}

/* A name that another host has is not free. */
static void offer_other(struct server_world *m, struct str host)
{
    struct registry_port port = {
        .name = STR("http"), .protocol = STR("http"), .port = 80, .service_port = 80};
    struct str address = STR("10.0.0.2");
    const struct registry_workload other = {.ns = STR("shop"),
                                            .service = STR("other"),
                                            .addresses = &address,
                                            .address_count = 1,
                                            .ports = &port,
                                            .port_count = 1};

    WORLD_OK(&m->w, registry_register(m->state.registry, host, &other, 1, m->alice.now_ms, NULL,
                                      NULL, &m->w.err));
}

TEST(agents_refuse_every_lost_identity_without_a_record_of_its_certificate)
{
    static const struct registry_grant grants[] = {
        {STR_INIT("*"), STR_INIT("*"), STR_INIT("")},
        {STR_INIT("shop"), STR_INIT("*"), STR_INIT("")},
        {STR_INIT("*"), STR_INIT("web"), STR_INIT("")},
        {STR_INIT("shop"), STR_INIT("db"), STR_INIT("")},
    };
    const unsigned steps = 4, orders = 256; /* every sequence of so many grants and revocations */
    struct server_world m;

    for (unsigned order = 0; order < orders; order++) {
        unsigned granted = 0, had = 0;
        struct str host;

        server_open(&m);
        registry_set_common(m.state.registry, STR("bank/metrics"));
        offer_other(&m, server_add_host(&m, "two", "shop/other"));
        host = server_add_host(&m, "one", "db");
        for (unsigned step = 0, rest = order; step < steps; step++, rest /= COUNT(grants)) {
            const unsigned which = rest % COUNT(grants);

            granted ^= 1u << which;
            WORLD_OK(&m.w, (granted & 1u << which ? registry_host_grant : registry_host_revoke)(
                               m.state.registry, host, &grants[which], 1, &m.alice, &m.w.err));
            check_identities(&m, host, &had);
        }
        server_close(&m);
    }
}

/* The server starts again, after a restore or a snapshot for all that it knows. */
static void restart(struct server_world *m)
{
    struct api *api = &m->parts.api;

    server_pass(m, 1000);
    ejections_free(api->ejections);
    WORLD_OK(&m->w, !(api->ejections = ejections_new(&m->state, &m->w.err)));
}

static struct str many_names(struct server_world *m, unsigned first, unsigned count)
{
    struct str list = arena_printf(&m->w.arena, "s%u", first);

    for (unsigned i = 1; i < count; i++)
        list = arena_printf(&m->w.arena, "%s,s%u", list.p, first + i);
    return list;
}

static struct response change_grants(struct server_world *m, const char *verb, struct str list)
{
    struct arena *a = &m->w.arena;

    return server_call(m, SENDER_ROOT, "POST", arena_printf(a, "/v1/hosts/one/%s", verb).p,
                       arena_printf(a, "{\"services\":\"%.*s\"}", STR_ARG(list)).p);
}

TEST(a_revocation_fails_only_where_a_forgotten_name_may_still_be_accepted)
{
    static const char *const grants[] = {"*", "shop/*", "shop/web"};
    enum { HAS_ENVOY = 1, IS_TOO_LONG = 2, HAS_RESTARTED = 4, IS_LONG_AGO = 8, CASES = 16 };

    for (unsigned i = 0; i < CASES * COUNT(grants); i++) {
        const struct str grant = str_from(grants[i / CASES]);
        const bool fails = str_has(grant, '*') && (i & (HAS_ENVOY | IS_TOO_LONG)) &&
                           (i & HAS_RESTARTED) && !(i & IS_LONG_AGO);
        struct server_world m;
        struct response r;
        struct str host;

        server_open(&m);
        host = server_add_host(&m, "one", "db");
        if (i & HAS_ENVOY)
            WORLD_OK(&m.w, envoy_row_write(m.w.store, server_add_host(&m, "edge", "edge"),
                                           STR("{}"), &m.w.err));
        if (i & IS_TOO_LONG)
            registry_set_common(m.state.registry, many_names(&m, 0, LEDGER_EJECTED_KEYS));
        CHECK_INT(change_grants(&m, "grant", grant).status, 200);
        if (i & HAS_RESTARTED)
            restart(&m);
        if (i & IS_LONG_AGO)
            server_pass(&m, 3 * DAY_MS + 1);
        r = change_grants(&m, "revoke", grant);
        CHECK_INT(r.status, fails ? 409 : 200);
        CHECK_INT(text_has(node_text(r.body, "detail"), "weft host eject one"), fails);
        CHECK(!registry_may_be(m.state.registry, registry_host(m.state.registry, host), STR("shop"),
                               STR("web")));
        CHECK_INT(change_grants(&m, "revoke", grant).status, 404);
        server_close(&m);
    }
}

TEST(a_host_gets_no_more_grants_than_an_allow_list_holds)
{
    struct server_world m;
    struct token token;
    struct str csr;

    server_open(&m);
    csr = server_csr(&m);
    token = server_token(&m, (struct enrol_token){0});
    CHECK_INT(server_join(&m, &token, "one", csr, 0).status, 200);
    for (unsigned first = 0; first < REGISTRY_GRANTS_MAX; first += 50)
        CHECK_INT(change_grants(&m, "grant", many_names(&m, first, 50)).status, 200);
    CHECK_INT(change_grants(&m, "grant", STR("s0")).status, 200);
    CHECK_INT(change_grants(&m, "grant", STR("more")).status, 413);
    token = server_token(&m, (struct enrol_token){.services = STR("more")});
    CHECK_INT(server_join(&m, &token, "one", csr, 0).status, 413);
    restart(&m);
    CHECK_INT(change_grants(&m, "revoke", STR("*")).status, 200);
    server_close(&m);
}

/* In an older state of the store, a host may still wait for approval. */
TEST(a_host_of_which_the_ledger_has_no_certificate_is_refused_when_it_goes)
{
    static const char *const requests[][2] = {{"DELETE", "/v1/hosts/one"},
                                              {"POST", "/v1/hosts/one/refuse"},
                                              {"POST", "/v1/hosts/one/eject"}};

    for (size_t i = 0; i < COUNT(requests); i++) {
        struct server_world m;
        struct registry_host h;
        struct revoked *set;
        struct token token;

        server_open(&m);
        token = server_token(&m, (struct enrol_token){.needs_approval = true});
        (void)server_join(&m, &token, "one", server_csr(&m), 0);
        h = *registry_host_named(m.state.registry, STR("one"));
        h.pin = arena_str(&m.w.arena, h.pin);
        CHECK_INT(h.state, REGISTRY_PENDING);
        CHECK_INT(server_call(&m, SENDER_ROOT, requests[i][0], requests[i][1], NULL).status, 200);
        set = agents_set(&m);
        CHECK(refuses(set, &h, STR("default"), STR("web"), &m.w.arena));
        revoked_unref(set);
        server_close(&m);
    }
}

TEST(revoking_free_names_covers_more_identities_than_a_transaction_holds)
{
    struct server_world m;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "one", "");
    for (unsigned i = 0; i <= STORE_TXN_OPS; i++)
        issue(&m, host, arena_printf(&m.w.arena, "s%u", i).p, 1);
    issue(&m, host, "web", 1);
    WORLD_OK(&m.w, registry_host_grant(m.state.registry, host, &web, 1, &m.alice, &m.w.err));
    WORLD_OK(&m.w, registry_host_revoke(m.state.registry, host, &any, 1, &m.alice, &m.w.err));
    CHECK_INT(refused_keys(&m), STORE_TXN_OPS + 1);
    server_close(&m);
}

TEST(automatic_removal_revokes_and_the_rows_are_deleted_later)
{
    struct server_world m;
    struct token token;
    struct str host;

    server_open(&m);
    token = server_token(&m, (struct enrol_token){.remove_after_ms = 3600000});
    host = node_text(server_join(&m, &token, "one", server_csr(&m), 0).body, "hostId");
    issue(&m, host, "web", 1);
    for (int i = 0; i < 10 && registry_host(m.state.registry, host); i++)
        server_pass(&m, 3600000);
    CHECK(!registry_host(m.state.registry, host));
    CHECK_INT(refused_keys(&m), 2); /* with the key of the host */
    server_pass(&m, 4 * DAY_MS + 2 * 3600000);
    m.alice.now_ms = loop_wall_ms(m.state.loop);
    server_add_host(&m, "two", "db");
    server_pass(&m, 0);
    CHECK_INT(world_count(&m.w, LEDGER_EJECTIONS), 0);
    server_close(&m);
}

TEST(a_new_join_with_the_same_key_lifts_only_what_its_token_grants)
{
    struct server_world m;
    struct str csr, host;
    struct token token;

    server_open(&m);
    token = server_token(&m, (struct enrol_token){.services = STR("web,db")});
    csr = server_csr(&m);
    host = node_text(server_join(&m, &token, "one", csr, 0).body, "hostId");
    issue(&m, host, "web", 2);
    issue(&m, host, "db", 4);
    WORLD_OK(&m.w, registry_host_delete(m.state.registry, host, &m.alice, &m.w.err));
    CHECK_INT(refused_keys(&m), 7);
    token = server_token(&m, (struct enrol_token){.services = STR("web")});
    host = node_text(server_join(&m, &token, "one", csr, 0).body, "hostId");
    CHECK_INT(refused_keys(&m), 4);
    WORLD_OK(&m.w, registry_host_revoke(m.state.registry, host, &web, 1, &m.alice, &m.w.err));
    CHECK_INT(refused_keys(&m), 4 + 2 + 4); /* those of db are listed twice */
    server_close(&m);
}

TEST(the_latest_removals_of_other_hosts_stay_so_that_these_can_be_ejected)
{
    struct server_world m;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "early", "");
    WORLD_OK(&m.w, registry_host_delete(m.state.registry, host, &m.alice, &m.w.err));
    for (unsigned i = 1; i < EJECTIONS_ENDED_MAX; i++)
        world_put(&m.w, arena_printf(&m.w.arena, LEDGER_EJECTIONS "h%u.r", i).p,
                  arena_printf(&m.w.arena,
                               "{\"host\":\"h%u.r\",\"name\":\"h\",\"keys\":[],\"until_ms\":%lld}",
                               i, (long long)(m.alice.now_ms + 4 * DAY_MS))
                      .p);
    server_pass(&m, 2 * DAY_MS);
    m.alice.now_ms = loop_wall_ms(m.state.loop);
    host = server_add_host(&m, "late", "");
    WORLD_OK(&m.w, registry_host_delete(m.state.registry, host, &m.alice, &m.w.err));
    server_pass(&m, 0);
    CHECK_INT(world_count(&m.w, LEDGER_EJECTIONS), EJECTIONS_ENDED_MAX + 1);
    server_pass(&m, 80 * DAY_MS);
    CHECK_INT(world_count(&m.w, LEDGER_EJECTIONS), EJECTIONS_ENDED_MAX);
    CHECK_INT(server_call(&m, SENDER_ROOT, "POST", "/v1/hosts/early/eject", NULL).status, 404);
    CHECK_INT(server_call(&m, SENDER_ROOT, "POST", "/v1/hosts/late/eject", NULL).status, 200);
    server_pass(&m, 20 * DAY_MS);
    PASS_UNTIL(&m, world_count(&m.w, LEDGER_EJECTIONS) == 1); /* the ejection */
    server_close(&m);
}
