#include "store/records/ledger.h"

#include "store/records/check.h"
#include "test/unit/fixtures/store_world.h"

#define HASH  "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
#define WRONG "1123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
#define NOW   1767225600000

static const struct ledger_audit by_alice = {
    .now_ms = NOW, .actor = STR_INIT("uid 0 (alice)"), .action = STR_INIT("token.create")};

static struct ledger_token token_of(const char *id, int64_t uses)
{
    return (struct ledger_token){.id = str_from(id),
                                 .secret = STR(HASH),
                                 .uses_max = uses,
                                 .created_ms = NOW,
                                 .expires_ms = NOW + 3600000,
                                 .creator = STR("alice"),
                                 .unrestricted = true};
}

static void add_token(struct world *w, const struct ledger_token *t)
{
    test_ok(ledger_token_add(w->store, t, &by_alice, &w->err), &w->err, __FILE__, __LINE__);
}

/* Host number n with key number n. */
static struct ledger_join join_of(struct world *w, const char *token, unsigned n)
{
    struct ledger_join j = {.token = str_from(token),
                            .secret_hash = STR(HASH),
                            .host_name = arena_printf(&w->arena, "host-%u", n),
                            .pin = arena_printf(&w->arena, "%064x", n),
                            .now_ms = NOW + 1000};

    CHECK(addr_parse(STR("10.1.2.3:50000"), &j.source));
    return j;
}

static int spend(struct world *w, const struct ledger_join *j, struct registry_host *out,
                 bool *replayed)
{
    return ledger_spend_token(w->store, j, NULL, &w->arena, out, replayed, &w->err);
}

TEST(a_token_binds_a_host_to_its_key)
{
    static struct registry_grant grants[] = {
        {STR_INIT("shop"), STR_INIT("web"), STR_INIT("web")}
    };
    static struct registry_label labels[] = {
        {STR_INIT("zone"), STR_INIT("a")}
    };
    struct world w = world_open();
    struct ledger_token t = token_of("1a2b3c4d", 2);
    struct ledger_join j = join_of(&w, "1a2b3c4d", 1);
    struct registry_host h;
    struct ledger_row *rows;
    bool replayed;
    size_t n;

    t.unrestricted = false;
    t.grants = grants;
    t.grant_count = 1;
    t.labels = labels;
    t.label_count = 1;
    add_token(&w, &t);
    j.address = STR("10.1.2.3");
    OK(spend(&w, &j, &h, &replayed));
    CHECK(!replayed);
    CHECK_INT(h.id.n, 26);
    CHECK_STR(h.name, "host-1");
    CHECK_INT(h.state, REGISTRY_ACTIVE);
    CHECK(!h.unrestricted);
    CHECK_STR(h.grants[0].service, "web");
    CHECK_STR(h.labels[0].value, "a");
    CHECK_INT(h.joins, 1);
    OK(ledger_token_find(w.store, STR("1a2b3c4d"), &w.arena, &t, &w.err));
    CHECK_INT(t.uses_left, 1);
    OK(ledger_audit_list(w.store, 0, 1, &w.arena, &rows, &n, &w.err));
    CHECK_STR(rows[0].audit.action, "host.join");
    CHECK_STR(rows[0].audit.actor, "token 1a2b3c4d");
    CHECK_STR(rows[0].audit.source, "10.1.2.3:50000");
    world_close(&w);
}

TEST(a_token_of_one_use_lets_one_of_64_in)
{
    struct world w = world_open();
    struct ledger_token t = token_of("t", 1);
    unsigned in = 0;

    add_token(&w, &t);
    for (unsigned i = 0; i < 64; i++) {
        struct ledger_join j = join_of(&w, "t", i);
        struct registry_host h;

        if (spend(&w, &j, &h, NULL) == 0) {
            in++;
            continue;
        }
        CHECK_INT(w.err.code, ERR_DENIED);
        CHECK(strstr(w.err.text, "used already (1 of 1)"));
    }
    CHECK_INT(in, 1);
    CHECK_INT(world_count(&w, "/reg/host/"), 1);
    world_close(&w);
}

TEST(each_refusal_has_its_own_words_and_changes_nothing)
{
    static struct str ranges[] = {STR_INIT("192.0.2.0/24"), STR_INIT("2001:db8::/32")};
    struct world w = world_open();
    struct ledger_token t = token_of("t", 5), far = token_of("far", 1), gone = token_of("gone", 1);
    struct ledger_join j = join_of(&w, "t", 1), bad;
    struct registry_host h;
    int64_t seq;

    far.sources = ranges;
    far.source_count = 2;
    add_token(&w, &t);
    add_token(&w, &far);
    add_token(&w, &gone);
    OK(ledger_token_revoke(w.store, STR("gone"), &by_alice, &w.err));
    OK(spend(&w, &j, &h, NULL));
    seq = store_seq(w.store);
    bad = join_of(&w, "unknown", 2);
    FAILS(spend(&w, &bad, &h, NULL), ERR_DENIED, "there is no token unknown");
    bad = join_of(&w, "t", 2);
    bad.secret_hash = STR(WRONG);
    FAILS(spend(&w, &bad, &h, NULL), ERR_DENIED, "secret of token t is wrong");
    bad = join_of(&w, "gone", 2);
    FAILS(spend(&w, &bad, &h, NULL), ERR_DENIED, "was revoked");
    bad = join_of(&w, "far", 2);
    FAILS(spend(&w, &bad, &h, NULL), ERR_DENIED, "may not be used from 10.1.2.3");
    bad = join_of(&w, "t", 2);
    bad.now_ms = NOW + 3600000 + 120000;
    FAILS(spend(&w, &bad, &h, NULL), ERR_DENIED, "expired 2 minutes ago");
    bad = join_of(&w, "t", 2);
    bad.host_name = STR("host-1");
    FAILS(spend(&w, &bad, &h, NULL), ERR_CONFLICT, "taken by a host with another key");
    bad.host_name = STR("Bad_Name");
    FAILS(spend(&w, &bad, &h, NULL), ERR_INVALID, "not a host name");
    bad = join_of(&w, "t", 2);
    bad.pin = STR("1234");
    FAILS(spend(&w, &bad, &h, NULL), ERR_INVALID, "64 hex digits");
    CHECK_INT(store_seq(w.store), seq);
    bad = join_of(&w, "far", 3);
    CHECK(addr_parse(STR("[2001:db8::7]:1"), &bad.source));
    OK(spend(&w, &bad, &h, NULL));
    world_close(&w);
}

/* Two of one key, one of another, one that is over. */
static void add_certificates(struct world *w, struct str host)
{
    struct ledger_certificate certs[] = {
        {STR("01"), STR("spiffe://x/a"), host, STR(HASH),  NOW, NOW + 5000},
        {STR("02"), STR("spiffe://x/a"), host, STR(HASH),  NOW, NOW + 9000},
        {STR("03"), STR("spiffe://x/b"), host, STR(WRONG), NOW, NOW + 7000},
        {STR("04"), STR("spiffe://x/c"), host, STR("00"),  NOW, NOW},
    };

    test_ok(ledger_certificate_add(w->store, certs, COUNT(certs), NULL, &w->err), &w->err, __FILE__, __LINE__);
}

TEST(a_lost_answer_may_be_asked_for_again_for_ten_minutes_and_as_long_as_there_was_none)
{
    struct world w = world_open();
    struct ledger_token t = token_of("t", 1);
    struct ledger_join j = join_of(&w, "t", 1), other = join_of(&w, "t", 2);
    struct registry_host first, again;
    bool replayed;
    int64_t seq;

    add_token(&w, &t);
    OK(spend(&w, &j, &first, NULL));
    seq = store_seq(w.store);
    j.now_ms += LEDGER_REPLAY_MS;
    OK(spend(&w, &j, &again, &replayed));
    CHECK(replayed);
    CHECK(str_eq(first.id, again.id));
    CHECK_INT(store_seq(w.store), seq); /* spends nothing, writes nothing */
    other.now_ms = j.now_ms;
    FAILS(spend(&w, &other, &again, NULL), ERR_DENIED, "used already"); /* another key */
    j.now_ms++;
    OK(spend(&w, &j, &again, &replayed)); /* the host has had no certificate: an operator may let it wait */
    CHECK(replayed);
    add_certificates(&w, first.id);
    FAILS(spend(&w, &j, &again, NULL), ERR_DENIED, "used already");
    world_close(&w);
}

TEST(a_replay_needs_the_secret_and_a_token_not_revoked)
{
    struct world w = world_open();
    struct ledger_token t = token_of("t", 1);
    struct ledger_join j = join_of(&w, "t", 1);
    struct registry_host h;

    add_token(&w, &t);
    OK(spend(&w, &j, &h, NULL));
    j.secret_hash = STR(WRONG);
    FAILS(spend(&w, &j, &h, NULL), ERR_DENIED, "is wrong");
    j.secret_hash = STR(HASH);
    OK(ledger_token_revoke(w.store, STR("t"), NULL, &w.err));
    FAILS(spend(&w, &j, &h, NULL), ERR_DENIED, "was revoked");
    world_close(&w);
}

TEST(a_known_key_with_a_new_token_stays_the_same_host_and_keeps_what_it_has)
{
    static struct registry_grant web[] = {
        {STR_INIT("shop"), STR_INIT("web"), STR_INIT("web")}
    }, api[] = {
        {STR_INIT("shop"), STR_INIT("web"), STR_INIT("")}, /* the same as above */
        {STR_INIT("shop"), STR_INIT("api"), STR_INIT("")}
    };
    struct world w = world_open();
    struct ledger_token one = token_of("one", 1), two = token_of("two", 1);
    struct ledger_join j = join_of(&w, "one", 1);
    struct registry_host first, second;

    one.grants = web;
    one.grant_count = 1;
    two.grants = api;
    two.grant_count = 2;
    two.unrestricted = false;
    two.pending = true;
    add_token(&w, &one);
    add_token(&w, &two);
    OK(spend(&w, &j, &first, NULL));
    j.token = STR("two");
    j.host_name = STR("another-name");
    OK(spend(&w, &j, &second, NULL));
    CHECK(str_eq(first.id, second.id));
    CHECK_STR(second.name, "host-1");
    CHECK_INT(second.joins, 2);
    CHECK_INT(second.state, REGISTRY_ACTIVE);
    CHECK(second.unrestricted);
    CHECK_INT(second.grant_count, 2);
    CHECK_STR(second.grants[0].service, "web");
    CHECK_STR(second.grants[1].service, "api");
    CHECK_INT(world_count(&w, "/reg/host/"), 1);
    world_close(&w);
}

TEST(who_only_asks_to_be_let_in_keeps_no_name_from_others)
{
    struct world w = world_open();
    struct ledger_token asking = token_of("asking", 5), t = token_of("t", 5);
    struct ledger_join squatter = join_of(&w, "asking", 1), other = join_of(&w, "asking", 2), host = join_of(&w, "t", 3);
    struct check_counts counts = {0};
    struct registry_host h;

    asking.pending = true;
    other.host_name = host.host_name = squatter.host_name;
    add_token(&w, &asking);
    add_token(&w, &t);
    OK(spend(&w, &squatter, &h, NULL));
    CHECK_INT(h.state, REGISTRY_PENDING);
    FAILS(spend(&w, &other, &h, NULL), ERR_CONFLICT, "is taken");
    OK(spend(&w, &host, &h, NULL));
    CHECK_INT(h.state, REGISTRY_ACTIVE);
    CHECK_INT(world_count(&w, "/reg/host/"), 1);
    OK(check_hosts(w.store, &counts, &w.err));
    world_close(&w);
}

TEST(tokens_are_listed_checked_and_swept)
{
    static struct str wrong[] = {STR_INIT("10.0.0.0/99")};
    struct world w = world_open();
    struct ledger_token t = token_of("a", 1), bad, *list;
    struct ledger_join j = join_of(&w, "a", 1);
    struct registry_host h;
    size_t n;

    add_token(&w, &t);
    FAILS(ledger_token_add(w.store, &t, NULL, &w.err), ERR_CONFLICT, "exists already");
    bad = token_of("b", 0);
    FAILS(ledger_token_add(w.store, &bad, NULL, &w.err), ERR_INVALID, "uses");
    bad = token_of("b", 1);
    bad.expires_ms = NOW;
    FAILS(ledger_token_add(w.store, &bad, NULL, &w.err), ERR_INVALID, "live for some time");
    bad = token_of("b", 1);
    bad.secret = STR("plain secret");
    FAILS(ledger_token_add(w.store, &bad, NULL, &w.err), ERR_INVALID, "SHA-256");
    bad = token_of("b", 1);
    bad.sources = wrong;
    bad.source_count = 1;
    FAILS(ledger_token_add(w.store, &bad, NULL, &w.err), ERR_INVALID, "10.0.0.0/99");
    FAILS(ledger_token_revoke(w.store, STR("b"), NULL, &w.err), ERR_MISSING, "no token b");
    t = token_of("c", 1);
    t.expires_ms = NOW + 100 * 3600000LL;
    add_token(&w, &t);
    OK(spend(&w, &j, &h, NULL));
    OK(ledger_token_list(w.store, &w.arena, &list, &n, &w.err));
    CHECK_INT(n, 2);
    CHECK_STR(list[1].id, "c");
    OK(ledger_token_sweep(w.store, NOW + 2 * 3600000, 0, &n, &w.err));
    CHECK_INT(n, 1);
    CHECK_INT(world_count(&w, "/token/"), 1);
    CHECK_INT(world_count(&w, "/spent/"), 0);
    world_close(&w);
}

TEST(certificates_are_listed_by_host_and_in_pages)
{
    enum { N = 150 }; /* more than one row holds */
    struct world w = world_open();
    struct ledger_certificate *certs = calloc(N, sizeof(*certs)), *list;
    struct str after = STR_NONE;
    size_t n, seen = 0;

    for (size_t i = 0; i < N; i++)
        certs[i] = (struct ledger_certificate){.serial = arena_printf(&w.arena, "%04zx", N - i),
                                               .identity = STR("spiffe://mesh/ns/shop/sa/web"),
                                               .host = i % 3 ? STR("A") : STR("B"),
                                               .issued_ms = NOW,
                                               .not_after_ms = NOW + (int64_t)i};
    OK(ledger_certificate_add(w.store, certs, N, &by_alice, &w.err));
    CHECK_INT(world_count(&w, "/audit/"), 1);
    CHECK_INT(world_count(&w, "/certs/"), 3);
    OK(ledger_certificate_list(w.store, STR("B"), STR(""), 0, &w.arena, &list, &n, &w.err));
    CHECK_INT(n, 50);
    OK(ledger_certificate_list(w.store, STR("B"), list[47].serial, 0, &w.arena, &list, &n, &w.err));
    CHECK_INT(n, 2);
    CHECK(str_eq(list[1].host, STR("B")) && list[1].not_after_ms == NOW);
    do {
        OK(ledger_certificate_list(w.store, STR(""), after, 7, &w.arena, &list, &n, &w.err));
        for (size_t i = 0; i < n; i++, seen++) {
            struct str key = arena_printf(&w.arena, "%.*s/%.*s", STR_ARG(list[i].host), STR_ARG(list[i].serial));

            CHECK(str_cmp(key, after) > 0);
            after = key;
        }
    } while (n == 7);
    CHECK_INT(seen, N);
    OK(ledger_certificate_sweep(w.store, NOW + 1100, 1000, &n, &w.err));
    CHECK_INT(n, 64);
    CHECK_INT(world_count(&w, "/certs/"), 2);
    free(certs);
    world_close(&w);
}

TEST(a_host_that_renews_keeps_one_row_and_many_hosts_share_transactions)
{
    enum { HOSTS = 200, HOUR = 3600000 };
    struct world w = world_open();
    struct ledger_certificate *certs = calloc(HOSTS, sizeof(*certs)), *list;
    int64_t seq;
    size_t n;

    for (int64_t i = 0; i < 100; i++) {
        certs[0] = (struct ledger_certificate){.serial = arena_printf(&w.arena, "%04llx", (long long)i),
                                               .host = STR("A"),
                                               .issued_ms = NOW + i * 12 * HOUR,
                                               .not_after_ms = NOW + (i * 12 + 72) * HOUR};
        OK(ledger_certificate_add(w.store, certs, 1, NULL, &w.err));
    }
    CHECK_INT(world_count(&w, "/certs/"), 1);
    OK(ledger_certificate_list(w.store, STR("A"), STR(""), 0, &w.arena, &list, &n, &w.err));
    CHECK_INT(n, 7);
    for (size_t i = 0; i < HOSTS; i++)
        certs[i] = (struct ledger_certificate){.serial = STR("01"), .host = arena_printf(&w.arena, "H%03zu", i)};
    seq = store_seq(w.store);
    OK(ledger_certificate_add(w.store, certs, HOSTS, &by_alice, &w.err));
    CHECK_INT(store_seq(w.store), seq + 2);
    OK(ledger_certificate_list(w.store, STR(""), STR("H049/01"), 120, &w.arena, &list, &n, &w.err));
    CHECK(n == 120 && str_eq(list[119].host, STR("H169")));
    free(certs);
    world_close(&w);
}

TEST(an_ejected_host_and_its_key_stay_out)
{
    static struct str address[] = {STR_INIT("10.0.0.1")};
    static struct registry_port ports[] = {
        {STR_INIT(""), STR_INIT("http"), 8080, 80}
    };
    struct world w = world_open();
    struct registry *r = registry_open(w.store, STR("cluster.local"), &w.err);
    struct ledger_token t = token_of("t", 5);
    struct ledger_join j = join_of(&w, "t", 1);
    struct registry_workload web = {.ns = STR("shop"),
                                    .service = STR("web"),
                                    .addresses = address,
                                    .address_count = 1,
                                    .ports = ports,
                                    .port_count = 1};
    struct ledger_ejection *list;
    struct registry_host h;
    size_t n;

    CHECK(r);
    add_token(&w, &t);
    OK(spend(&w, &j, &h, NULL));
    OK(registry_register(r, h.id, &web, 1, NOW, NULL, NULL, &w.err));
    CHECK(!ledger_ejected(w.store, h.id));
    OK(ledger_eject(w.store, h.id, STR("stolen"), &by_alice, &w.err));
    CHECK(ledger_ejected(w.store, h.id));
    CHECK(ledger_ejected(w.store, j.pin));
    CHECK(!registry_workload(r, h.id, STR("shop"), STR("web")));
    CHECK_INT(registry_host(r, h.id)->state, REGISTRY_EJECTED);
    FAILS(registry_register(r, h.id, &web, 1, NOW, NULL, NULL, &w.err), ERR_DENIED, "was ejected");
    FAILS(spend(&w, &j, &h, NULL), ERR_DENIED, "was ejected"); /* within the replay window too */
    FAILS(ledger_eject(w.store, registry_host_named(r, STR("host-1"))->id, STR(""), NULL, &w.err),
          ERR_CONFLICT, "already");
    OK(registry_host_delete(r, registry_host_named(r, STR("host-1"))->id, NULL, &w.err));
    FAILS(spend(&w, &j, &h, NULL), ERR_DENIED, "key of this host was ejected");
    OK(ledger_ejection_list(w.store, &w.arena, &list, &n, &w.err));
    CHECK_INT(n, 1);
    CHECK_STR(list[0].reason, "stolen");
    CHECK_STR(list[0].name, "host-1");
    registry_close(r);
    world_close(&w);
}

TEST(an_ejection_names_each_key_once)
{
    struct world w = world_open();
    struct ledger_token t = token_of("t", 5);
    struct ledger_join j = join_of(&w, "t", 1);
    struct ledger_ejection e;
    struct registry_host h;

    add_token(&w, &t);
    OK(spend(&w, &j, &h, NULL));
    add_certificates(&w, h.id);
    FAILS(ledger_ejection_find(w.store, h.id, &w.arena, &e, &w.err), ERR_MISSING, "not ejected");
    OK(ledger_eject(w.store, h.id, STR("stolen"), &by_alice, &w.err));
    OK(ledger_ejection_find(w.store, h.id, &w.arena, &e, &w.err));
    CHECK_INT(e.key_count, 4);
    CHECK(str_eq(e.keys[0], h.pin)); /* although no certificate of it is recorded */
    CHECK_STR(e.keys[1], HASH);
    CHECK_STR(e.keys[2], WRONG);
    CHECK_STR(e.keys[3], "00"); /* its certificate has expired */
    CHECK_INT(e.until_ms, NOW + 9000);
    world_close(&w);
}

TEST(an_ejection_that_a_backup_does_not_have_is_taken_from_others)
{
    static struct str keys[] = {STR_INIT(HASH)};
    struct world w = world_open();
    struct ledger_token t = token_of("t", 5);
    struct ledger_join j = join_of(&w, "t", 1);
    struct ledger_ejection e = {.name = STR("host-1"), .pin = j.pin, .at_ms = NOW, .until_ms = NOW + 1, .keys = keys, .key_count = 1},
                           unknown = e, found;
    struct registry_host h;

    add_token(&w, &t);
    OK(spend(&w, &j, &h, NULL));
    e.host = h.id;
    OK(ledger_eject_again(w.store, &e, &by_alice, &w.err));
    OK(ledger_eject_again(w.store, &e, &by_alice, &w.err));
    FAILS(spend(&w, &j, &h, NULL), ERR_DENIED, "was ejected");
    unknown.host = STR("01JOINEDLATER"); /* the backup does not know that one at all */
    unknown.pin = STR(WRONG);
    OK(ledger_eject_again(w.store, &unknown, &by_alice, &w.err));
    CHECK(ledger_ejected(w.store, unknown.host) && ledger_ejected(w.store, unknown.pin));
    OK(ledger_ejection_find(w.store, unknown.host, &w.arena, &found, &w.err));
    CHECK_STR(found.keys[0], HASH);
    unknown.host = STR("../x");
    FAILS(ledger_eject_again(w.store, &unknown, &by_alice, &w.err), ERR_INVALID, "id of a host");
    world_close(&w);
}

TEST(a_machine_installed_anew_gets_its_name_once_its_old_self_is_ejected)
{
    struct world w = world_open();
    struct ledger_token t = token_of("t", 5);
    struct ledger_join old = join_of(&w, "t", 1), new = join_of(&w, "t", 2);
    struct registry_host before, after;
    struct check_counts counts = {0};

    new.host_name = old.host_name;
    add_token(&w, &t);
    OK(spend(&w, &old, &before, NULL));
    FAILS(spend(&w, &new, &after, NULL), ERR_CONFLICT, "weft host eject host-1");
    OK(ledger_eject(w.store, before.id, STR("disk lost"), &by_alice, &w.err));
    OK(spend(&w, &new, &after, NULL));
    CHECK_STR(after.name, "host-1");
    CHECK(!str_eq(before.id, after.id)); /* old certificates say the old one */
    CHECK_INT(world_count(&w, "/reg/host/"), 1);
    OK(check_hosts(w.store, &counts, &w.err));
    FAILS(spend(&w, &old, &before, NULL), ERR_DENIED, "key of this host was ejected");
    world_close(&w);
}

/* ------------------------------------------------------------------ restore */

static struct ledger_token found(struct world *w, const char *id)
{
    struct ledger_token t = {0};

    test_ok(ledger_token_find(w->store, str_from(id), &w->arena, &t, &w->err), &w->err, __FILE__, __LINE__);
    return t;
}

TEST(a_restored_database_knows_of_later_ejections_and_uses)
{
    struct world w = world_open(), before = world_open(); /* w: of the backup */
    struct world *const both[] = {&w, &before};
    struct ledger_token t = token_of("t", 3), later = token_of("later", 1), swept = token_of("swept", 1);
    struct ledger_join j = join_of(&before, "t", 1);
    struct ledger_carried carried;
    struct registry_host h;

    for (size_t i = 0; i < COUNT(both); i++)
        add_token(both[i], &t);
    add_token(&w, &swept);
    add_token(&before, &later);
    test_ok(spend(&before, &j, &h, NULL), &before.err, __FILE__, __LINE__);
    test_ok(ledger_eject(before.store, h.id, STR("stolen"), &by_alice, &before.err), &before.err, __FILE__, __LINE__);
    OK(ledger_carry_over(w.store, before.store, &by_alice, &carried, &w.err));
    CHECK_INT(carried.ejections, 1);
    CHECK_INT(carried.revoked_tokens, 1);
    CHECK(found(&w, "swept").revoked && !found(&w, "later").revoked);
    CHECK_INT(found(&w, "t").uses_left, 2);
    CHECK(ledger_ejected(w.store, h.id) && ledger_ejected(w.store, j.pin));
    /* The other way round, as when a restore is undone. */
    test_ok(ledger_carry_over(before.store, w.store, &by_alice, &carried, &before.err), &before.err, __FILE__, __LINE__);
    CHECK_INT(carried.ejections, 0);
    CHECK_INT(found(&before, "t").uses_left, 2);
    world_close(&w);
    world_close(&before);
}

TEST(a_restored_database_has_the_hosts_that_joined_since_and_none_that_was_removed)
{
    struct world w = world_open(), before = world_open(); /* w: of the backup */
    struct ledger_token t = token_of("t", 3);
    struct ledger_join j = join_of(&before, "t", 1);
    struct ledger_certificate *certs;
    struct check_counts counts = {0};
    struct ledger_audit by_bob = by_alice;
    struct ledger_carried carried;
    struct registry_host h;
    size_t n;

    add_token(&w, &t);
    add_token(&before, &t);
    test_ok(spend(&before, &j, &h, NULL), &before.err, __FILE__, __LINE__);
    add_certificates(&before, h.id);
    OK(ledger_carry_over(w.store, before.store, &by_alice, &carried, &w.err));
    CHECK_INT(carried.hosts, 1);
    OK(check_hosts(w.store, &counts, &w.err));
    CHECK_INT(counts.hosts, 1);
    OK(ledger_certificate_list(w.store, h.id, STR_NONE, 0, &w.arena, &certs, &n, &w.err));
    CHECK_INT(n, 4);
    /* The one that is replaced is older: what it has besides was removed. */
    world_close(&w);
    w = world_open();
    by_bob.now_ms = NOW + 5000;
    add_token(&w, &t);
    OK(ledger_audit_write(w.store, &by_bob, &w.err));
    OK(ledger_carry_over(w.store, before.store, &by_alice, &carried, &w.err));
    CHECK_INT(carried.hosts, 0);
    CHECK_INT(world_count(&w, "/reg/host/"), 0);
    /* Its audit log does not show whether its certificates are older too. */
    OK(ledger_certificate_list(w.store, h.id, STR_NONE, 0, &w.arena, &certs, &n, &w.err));
    CHECK_INT(n, 4);
    world_close(&w);
    world_close(&before);
}

/* Give `w` the rows of `from`, as a backup would. */
static void copy_rows(struct world *w, struct world *from)
{
    struct store_range all = {.prefix = STR("/")};
    struct store_kv *rows;
    size_t n;

    test_ok(store_list(from->store, &all, &w->arena, &rows, &n, NULL, &w->err), &w->err, __FILE__,
            __LINE__);
    for (size_t i = 0; i < n; i++)
        world_put(w, arena_str(&w->arena, rows[i].key).p, arena_str(&w->arena, rows[i].value).p);
}

TEST(a_restore_repeats_a_removal_whose_revocations_have_been_deleted)
{
    enum { REMOVED, REMOVED_AND_LOG_TRIMMED, NEVER_THERE, WAYS };

    for (int way = 0; way < WAYS; way++) {
        struct world w = world_open(), restored = world_open();
        struct world *joined = way == NEVER_THERE ? &restored : &w;
        struct ledger_token t = token_of("t", 1);
        struct ledger_join j = join_of(joined, "t", 1);
        struct ledger_audit at = by_alice;
        struct ledger_carried carried;
        struct ledger_ejection e;
        struct registry_host h;
        struct registry *r;
        bool has_more;

        add_token(joined, &t);
        test_ok(spend(joined, &j, &h, NULL), &joined->err, __FILE__, __LINE__);
        at.now_ms = NOW + 2000;
        if (way != NEVER_THERE) {
            copy_rows(&restored, &w);
            at.action = STR("host.remove");
            at.object = arena_printf(&w.arena, "host web (%.*s)", STR_ARG(h.id));
            r = registry_open(w.store, STR("cluster.local"), &w.err);
            OK(registry_host_delete(r, h.id, &at, &w.err));
            registry_close(r);
            CHECK_INT(world_count(&w, "/spent/"), 0);
            OK(ledger_removal_find(w.store, h.id, &w.arena, &e, &w.err));
            OK(ledger_revocation_delete(w.store, &e.host, 1, &w.err));
        }
        at.action = STR("apply");
        OK(ledger_audit_write(w.store, &at, &w.err));
        if (way == REMOVED_AND_LOG_TRIMMED)
            OK(ledger_audit_trim(w.store, 1, &has_more, &w.err));
        OK(ledger_carry_over(restored.store, w.store, &at, &carried, &w.err));
        CHECK_INT(world_count(&restored, "/reg/host/"), way == NEVER_THERE);
        world_close(&w);
        world_close(&restored);
    }
}

TEST(a_restore_keeps_a_later_host_that_has_the_name_of_an_earlier_one)
{
    enum { EJECTED, EJECTED_AND_DATABASE_LOST, PENDING, RENAMED, WAYS };

    for (int way = 0; way < WAYS; way++) {
        struct world w = world_open(), restored = world_open();
        struct ledger_token first = token_of("first", 1), second = token_of("second", 1);
        struct ledger_join old = join_of(&w, "first", 1), new = join_of(&w, "second", 2);
        struct registry *r = registry_open(w.store, STR("cluster.local"), &w.err);
        struct ledger_audit at = by_alice;
        struct check_counts counts = {0};
        struct registry_host earlier, later;
        struct ledger_carried carried;
        struct ledger_ejection e;

        first.pending = way == PENDING;
        add_token(&w, &first);
        add_token(&w, &second);
        OK(spend(&w, &old, &earlier, NULL));
        copy_rows(&restored, &w);
        at.now_ms = new.now_ms = NOW + 2000;
        if (way == RENAMED)
            OK(registry_host_rename(r, earlier.id, STR("former"), &at, &w.err));
        else if (way != PENDING)
            OK(ledger_eject(w.store, earlier.id, STR("reinstalled"), &at, &w.err));
        registry_close(r);
        new.host_name = old.host_name;
        OK(spend(&w, &new, &later, NULL));
        if (way == EJECTED_AND_DATABASE_LOST) {
            struct str row = registry_encode_host(&w.arena, &later);

            OK(ledger_carry_over(restored.store, NULL, &at, &carried, &w.err));
            FAILS(ledger_readmit_host(restored.store, row, &at, &w.arena, &w.err), ERR_CONFLICT,
                  "has the name");
            OK(ledger_ejection_find(w.store, earlier.id, &w.arena, &e, &w.err));
            OK(ledger_eject_again(restored.store, &e, &at, &w.err));
            OK(ledger_readmit_host(restored.store, row, &at, &w.arena, &w.err));
        } else {
            OK(ledger_carry_over(restored.store, w.store, &at, &carried, &w.err));
            CHECK_INT(carried.hosts, 1);
        }
        OK(check_hosts(restored.store, &counts, &w.err));
        CHECK_INT(counts.hosts, way == RENAMED ? 2 : 1);
        CHECK(ledger_ejected(restored.store, old.pin) == ledger_ejected(w.store, old.pin));
        r = registry_open(restored.store, STR("cluster.local"), &w.err);
        CHECK(str_eq(registry_host_named(r, old.host_name)->id, later.id));
        CHECK((registry_host_named(r, STR("former")) != NULL) == (way == RENAMED));
        registry_close(r);
        world_close(&w);
        world_close(&restored);
    }
}

/* Releases up to 0.7.0 wrote none for a grant without a certificate. */
static void forget_revocations(struct world *w)
{
    struct ledger_ejection *list;
    size_t n;

    CHECK(ledger_ejection_list(w->store, &w->arena, &list, &n, &w->err) == 0);
    for (size_t i = 0; i < n; i++)
        CHECK(ledger_revocation_delete(w->store, &list[i].host, 1, &w->err) == 0);
}

TEST(a_restore_does_not_bring_back_a_grant_that_had_no_certificate)
{
    enum { BY_NAME, ANY_NAME, AUDIT_TRIMMED, NOT_REVOKED, WAYS };
    static struct registry_grant web = {STR_INIT("shop"), STR_INIT("web"), STR_INIT("web")},
                                 api = {STR_INIT("shop"), STR_INIT("api"), STR_INIT("api")},
                                 any = {STR_INIT("*"), STR_INIT("*"), STR_INIT("")};

    for (int way = 0; way < WAYS; way++) {
        struct world w = world_open(), restored = world_open();
        struct ledger_token t = token_of("t", 1);
        struct ledger_join j = join_of(&w, "t", 1);
        struct registry *r = registry_open(w.store, STR("cluster.local"), &w.err);
        const struct registry_grant *lost = way == ANY_NAME ? &any : &web;
        struct ledger_audit at = {.now_ms = NOW + 2000, .action = STR("host.revoke")};
        struct ledger_carried carried;
        struct registry_host h;
        bool more;

        t.unrestricted = false;
        add_token(&w, &t);
        OK(spend(&w, &j, &h, NULL));
        OK(registry_host_grant(r, h.id, lost, 1, NULL, &w.err));
        copy_rows(&restored, &w);
        at.object = arena_printf(&w.arena, "host host-1 (%.*s)", STR_ARG(h.id));
        /* Without the audit row, it is a database that never had the grant. */
        OK(registry_host_revoke(r, h.id, lost, 1, way == NOT_REVOKED ? NULL : &at, &w.err));
        forget_revocations(&w);
        at.action = STR("host.grant");
        OK(registry_host_grant(r, h.id, &api, 1, &at, &w.err));
        registry_close(r);
        if (way == AUDIT_TRIMMED)
            OK(ledger_audit_trim(w.store, 1, &more, &w.err));
        OK(ledger_carry_over(restored.store, w.store, &at, &carried, &w.err));
        r = registry_open(restored.store, STR("cluster.local"), &w.err);
        h = *registry_host(r, h.id);
        CHECK(!h.unrestricted);
        CHECK_INT(h.grant_count, 1);
        CHECK_STR(h.grants[0].service, way == NOT_REVOKED ? "web" : "api");
        CHECK_INT(carried.lost_grants, way == NOT_REVOKED);
        CHECK(way != NOT_REVOKED || str_ends(str_from(carried.regrants[0]), STR(" shop/api")));
        registry_close(r);
        world_close(&w);
        world_close(&restored);
    }
}

TEST(a_restore_names_a_later_host_whose_name_is_taken)
{
    struct world w = world_open(), restored = world_open();
    struct ledger_token first = token_of("first", 1), second = token_of("second", 1);
    struct ledger_join old = join_of(&w, "first", 1), new = join_of(&w, "second", 2);
    struct registry_host earlier, later;
    struct ledger_carried carried;

    add_token(&w, &first);
    add_token(&w, &second);
    copy_rows(&restored, &w);
    OK(spend(&restored, &old, &earlier, NULL));
    new.now_ms = NOW + 2000;
    new.host_name = old.host_name;
    OK(spend(&w, &new, &later, NULL));
    OK(ledger_carry_over(restored.store, w.store, &by_alice, &carried, &w.err));
    CHECK(carried.hosts == 0 && carried.lost_hosts == 1);
    CHECK(str_eq(str_from(carried.lost_names[0]), old.host_name));
    world_close(&w);
    world_close(&restored);
}

TEST(a_restored_database_keeps_the_audit_rows_that_continue_its_own)
{
    struct world w = world_open(), before = world_open();
    struct ledger_audit other = by_alice;
    struct ledger_carried carried;
    int64_t rows;

    OK(ledger_audit_write(w.store, &by_alice, &w.err));
    for (size_t i = 0; i < 120; i++)
        OK(ledger_audit_write(before.store, &by_alice, &w.err));
    OK(ledger_carry_over(w.store, before.store, &by_alice, &carried, &w.err));
    OK(ledger_audit_verify(w.store, &rows, &w.err));
    CHECK_INT(rows, 120);
    other.actor = STR("bob"); /* from here on the histories differ */
    OK(ledger_audit_write(w.store, &other, &w.err));
    for (size_t i = 0; i < 2; i++)
        OK(ledger_audit_write(before.store, &by_alice, &w.err));
    OK(ledger_carry_over(w.store, before.store, &by_alice, &carried, &w.err));
    OK(ledger_audit_verify(w.store, &rows, &w.err));
    CHECK_INT(rows, 121);
    world_close(&w);
    world_close(&before);
}

TEST(a_host_that_the_backup_does_not_know_comes_back_by_its_row)
{
    struct world w = world_open(), before = world_open();
    struct ledger_token t = token_of("t", 3);
    struct ledger_join j = join_of(&before, "t", 1);
    struct ledger_audit at = by_alice;
    struct ledger_carried carried;
    struct registry_host h;
    struct str row;

    add_token(&w, &t);
    add_token(&before, &t);
    test_ok(spend(&before, &j, &h, NULL), &before.err, __FILE__, __LINE__); /* a second after the backup */
    row = registry_encode_host(&before.arena, &h);
    FAILS(ledger_readmit_host(w.store, row, &by_alice, &w.arena, &w.err), ERR_DENIED, "no member"); /* it was not restored */
    at.now_ms = NOW + 500;
    OK(ledger_carry_over(w.store, NULL, &at, &carried, &w.err));
    FAILS(ledger_readmit_host(w.store, row, &by_alice, &w.arena, &w.err), ERR_DENIED, "no member"); /* it joined later */
    at.now_ms = NOW + 5000;
    OK(ledger_carry_over(w.store, NULL, &at, &carried, &w.err));
    OK(ledger_readmit_host(w.store, row, &by_alice, &w.arena, &w.err));
    CHECK_INT(world_count(&w, "/reg/host/"), 1);
    FAILS(ledger_readmit_host(w.store, row, &by_alice, &w.arena, &w.err), ERR_CONFLICT, "has the name");
    OK(ledger_eject(w.store, h.id, STR("stolen"), &by_alice, &w.err));
    FAILS(ledger_readmit_host(w.store, row, &by_alice, &w.arena, &w.err), ERR_DENIED, "no member");
    world_close(&w);
    world_close(&before);
}

TEST(a_snapshot_takes_back_only_a_host_that_its_audit_log_does_not_know)
{
    enum { LOST, REMOVED, LOG_TOO_SHORT, CASES };

    for (int i = 0; i < CASES; i++) {
        struct world w = world_open(), before = world_open();
        struct ledger_token t = token_of("t", 3);
        struct ledger_join j = join_of(&before, "t", 1);
        struct ledger_audit at = by_alice;
        struct registry_host h;
        struct str row;

        add_token(&before, &t);
        test_ok(spend(&before, &j, &h, NULL), &before.err, __FILE__, __LINE__);
        row = registry_encode_host(&before.arena, &h);
        if (i != LOG_TOO_SHORT)
            OK(ledger_audit_write(w.store, &at, &w.err));
        at.now_ms = NOW + 5000;
        at.object = arena_printf(&w.arena, "host a (%.*s)", STR_ARG(i == REMOVED ? h.id : STR("b")));
        OK(ledger_audit_write(w.store, &at, &w.err));
        CHECK_INT(ledger_readmit_forgotten_host(w.store, row, &at, &w.arena, &w.err) == 0,
                  i == LOST);
        CHECK_INT(world_count(&w, "/reg/host/"), i == LOST);
        world_close(&w);
        world_close(&before);
    }
}

TEST(a_host_that_a_snapshot_takes_back_uses_its_token_again)
{
    struct world w = world_open(), before = world_open();
    struct ledger_token t = token_of("t", 1);
    struct ledger_join first = join_of(&before, "t", 1), second = join_of(&w, "t", 2);
    struct registry_host h;

    add_token(&before, &t);
    add_token(&w, &t);
    first.now_ms += 1000;
    test_ok(spend(&before, &first, &h, NULL), &before.err, __FILE__, __LINE__);
    OK(ledger_readmit_forgotten_host(w.store, registry_encode_host(&before.arena, &h), &by_alice,
                                     &w.arena, &w.err));
    CHECK_INT(spend(&w, &second, &h, NULL), -1);
    CHECK_TEXT(w.err.text, "token t was used already (1 of 1): make a new one");
    world_close(&w);
    world_close(&before);
}

TEST(a_host_that_came_back_after_a_restore_stays_out_when_it_is_removed)
{
    struct world w = world_open(), before = world_open();
    struct ledger_token t = token_of("t", 3);
    struct ledger_join j = join_of(&before, "t", 1);
    struct ledger_audit at = by_alice;
    struct ledger_carried carried;
    struct registry_host h;
    struct registry *r;
    struct str row;

    add_token(&w, &t);
    add_token(&before, &t);
    test_ok(spend(&before, &j, &h, NULL), &before.err, __FILE__, __LINE__);
    row = registry_encode_host(&before.arena, &h);
    at.now_ms = NOW + 5000;
    OK(ledger_carry_over(w.store, NULL, &at, &carried, &w.err));
    OK(ledger_readmit_host(w.store, row, &by_alice, &w.arena, &w.err));
    r = registry_open(w.store, STR("cluster.local"), &w.err);
    CHECK(r != NULL);
    OK(registry_host_delete(r, h.id, &by_alice, &w.err));
    registry_close(r);
    FAILS(ledger_readmit_host(w.store, row, &by_alice, &w.arena, &w.err), ERR_DENIED, "no member");
    CHECK_INT(world_count(&w, "/reg/host/"), 0);
    world_close(&w);
    world_close(&before);
}

TEST(tokens_of_a_backup_are_void_where_nobody_knows_what_became_of_them)
{
    struct world w = world_open();
    struct ledger_token t = token_of("t", 3), old = token_of("old", 1);
    struct ledger_join j = join_of(&w, "t", 1);
    struct ledger_carried carried;
    struct registry_host h;

    old.expires_ms = NOW;
    old.created_ms = NOW - 1;
    add_token(&w, &t);
    add_token(&w, &old);
    OK(ledger_carry_over(w.store, NULL, &by_alice, &carried, &w.err));
    CHECK_INT(carried.revoked_tokens, 1);
    FAILS(spend(&w, &j, &h, NULL), ERR_DENIED, "was revoked");
    world_close(&w);
}

/* -------------------------------------------------------------------- audit */

static void write_rows(struct world *w, unsigned n)
{
    struct ledger_audit a = by_alice;

    for (unsigned i = 0; i < n; i++) {
        a.message = arena_printf(&w->arena, "row %u \"quoted\"\n", i + 1);
        test_ok(ledger_audit_write(w->store, &a, &w->err), &w->err, __FILE__, __LINE__);
    }
}

TEST(audit_rows_are_chained_and_listed_newest_first)
{
    struct world w = world_open();
    struct ledger_row *rows;
    int64_t verified;
    size_t n;

    OK(ledger_audit_verify(w.store, &verified, &w.err));
    CHECK_INT(verified, 0);
    write_rows(&w, 5);
    OK(ledger_audit_verify(w.store, &verified, &w.err));
    CHECK_INT(verified, 5);
    OK(ledger_audit_list(w.store, 4, 2, &w.arena, &rows, &n, &w.err));
    CHECK_INT(n, 2);
    CHECK_INT(rows[0].number, 3);
    CHECK_STR(rows[0].audit.message, "row 3 \"quoted\"\n");
    CHECK_STR(rows[0].audit.verdict, "ok");
    CHECK_INT(rows[0].audit.now_ms, NOW);
    world_close(&w);
}

TEST(the_audit_log_is_trimmed_and_its_chain_goes_on)
{
    struct world w = world_open();
    struct ledger_row *rows;
    int64_t verified;
    bool more;
    size_t n;

    write_rows(&w, 130);
    OK(ledger_audit_trim(w.store, 0, &more, &w.err));
    CHECK_INT(world_count(&w, "/audit/"), 130);
    OK(ledger_audit_trim(w.store, 5, &more, &w.err));
    CHECK(more);
    OK(ledger_audit_trim(w.store, 5, &more, &w.err));
    CHECK(!more);
    write_rows(&w, 1);
    OK(ledger_audit_verify(w.store, &verified, &w.err));
    CHECK_INT(verified, 6);
    OK(ledger_audit_list(w.store, 0, 0, &w.arena, &rows, &n, &w.err));
    CHECK(n == 6 && rows[0].number == 131 && rows[5].number == 126);
    /* The oldest row that is kept is bound to the one before, and trimming hides no change. */
    world_put(&w, "/audit/00000000000000000126", "{\"n\":126,\"previous\":\"\"}");
    FAILS(ledger_audit_verify(w.store, &verified, &w.err), ERR_CONFLICT, "row 125 was changed");
    FAILS(ledger_audit_trim(w.store, 1, &more, &w.err), ERR_CONFLICT, "row 125 was changed");
    CHECK_INT(world_count(&w, "/audit/"), 6);
    world_close(&w);
}

TEST(tampering_with_the_audit_log_shows)
{
    static const struct {
        const char *key, *value, *words; /* value NULL: delete */
    } rows[] = {
        {"/audit/00000000000000000003", "{\"n\":3,\"previous\":\"\"}", "row 2 was changed"},
        {"/audit/00000000000000000003", NULL,                          "row 3 is missing" },
        {"/audit/00000000000000000001", NULL,                          "row 1 is missing" },
        {"/audit/00000000000000000005", NULL,                          "row 5 is missing" },
        {"/audit-head",                 "{\"n\":5,\"hash\":\"00\"}",   "row 5 was changed"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct world w = world_open();
        int64_t verified;

        write_rows(&w, 5);
        if (rows[i].value) {
            world_put(&w, rows[i].key, rows[i].value);
        } else {
            struct store_result result;
            struct store_txn t;

            store_txn_init(&t);
            store_txn_delete(&t, str_from(rows[i].key));
            OK(store_commit(w.store, &t, &result, &w.err));
            store_txn_done(&t);
        }
        FAILS(ledger_audit_verify(w.store, &verified, &w.err), ERR_CONFLICT, rows[i].words);
        world_close(&w);
    }
}

TEST(changing_the_text_of_a_row_shows_at_the_next)
{
    struct world w = world_open();
    struct ledger_row *rows;
    int64_t verified;
    struct str forged;
    size_t n, at;

    write_rows(&w, 5);
    OK(ledger_audit_list(w.store, 3, 1, &w.arena, &rows, &n, &w.err));
    CHECK(str_find(rows[0].json, STR("alice"), &at));
    forged = arena_printf(&w.arena, "%.*smallory%.*s", (int)at, rows[0].json.p,
                          (int)(rows[0].json.n - at - 5), rows[0].json.p + at + 5);
    world_put(&w, "/audit/00000000000000000002", forged.p);
    FAILS(ledger_audit_verify(w.store, &verified, &w.err), ERR_CONFLICT, "row 2 was changed");
    world_close(&w);
}
