/* A connection outlasts its certificate, so the ledger remembers every key of a member. */
#include "store/records/ledger.h"

#include "mesh/base/map.h"
#include "mesh/base/text.h"
#include "mesh/schema/identity.h"
#include "test/unit/fixtures/store_world.h"

#define SECRET "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
#define NOW    1767225600000
#define DAY_MS (24ll * 3600 * 1000)

static struct str join(struct world *w)
{
    const struct ledger_token t = {.id = STR("t"),
                                   .secret = STR(SECRET),
                                   .uses_max = 1,
                                   .created_ms = NOW,
                                   .expires_ms = NOW + DAY_MS};
    const struct ledger_join j = {.token = t.id,
                                  .secret_hash = t.secret,
                                  .host_name = STR("web"),
                                  .pin = STR(SECRET),
                                  .now_ms = NOW};
    struct registry_host h;
    bool replayed;

    CHECK(ledger_token_add(w->store, &t, NULL, &w->err) == 0);
    CHECK(ledger_spend_token(w->store, &j, NULL, &w->arena, &h, &replayed, &w->err) == 0);
    return h.id;
}

/* Renew `count` certificates, which have the keys from `first_key` on and last for two days. */
static void renew(struct world *w, struct str host, int64_t day, size_t first_key, size_t count)
{
    struct ledger_certificate *certs = ARENA_ARRAY(&w->arena, count, struct ledger_certificate);
    const int64_t now_ms = NOW + day * DAY_MS;

    for (size_t i = 0; i < count; i++)
        certs[i] = (struct ledger_certificate){
            .serial = arena_printf(&w->arena, "%04llx%04zx", (long long)day, i),
            .identity = STR("spiffe://cluster.local/ns/shop/sa/web"),
            .host = host,
            .pin = arena_printf(&w->arena, "%064zx", first_key + i),
            .issued_ms = now_ms,
            .not_after_ms = now_ms + 2 * DAY_MS};
    CHECK(ledger_certificate_add(w->store, certs, count, NULL, &w->err) == 0);
    CHECK(ledger_certificate_sweep(w->store, now_ms, DAY_MS, NULL, &w->err) == 0);
}

/* The distinct keys in all ejections and revocations, besides the pins of the identity and of the
 * host, which must be among them. */
static size_t count_refused(struct world *w)
{
    struct ledger_ejection *list;
    uint8_t holding[HASH_BYTES];
    struct map keys;
    size_t n, count;

    map_init(&keys);
    CHECK(ledger_ejection_list(w->store, &w->arena, &list, &n, &w->err) == 0);
    for (size_t i = 0; i < n; i++) {
        CHECK(list[i].key_count <= LEDGER_EJECTED_KEYS);
        for (size_t k = 0; k < list[i].key_count; k++)
            map_put(&keys, list[i].keys[k], w);
    }
    identity_holding_pin(STR(SECRET), STR("shop/web"), holding);
    map_del(&keys, arena_hex(&w->arena, holding, sizeof(holding)));
    CHECK(map_del(&keys, STR(SECRET)));
    count = keys.count;
    map_done(&keys);
    return count;
}

/* The host gets new keys every ten days, for 30 days. */
static void check_former_keys(size_t services, bool is_ejected)
{
    const struct ledger_audit audit = {.now_ms = NOW + 30 * DAY_MS, .action = STR("host.eject")};
    struct world w = world_open();
    struct registry *r = registry_open(w.store, STR("cluster.local"), &w.err);
    const struct str host = join(&w);
    struct ledger_certificate *list;
    size_t n;

    for (int64_t day = 0; day < 30; day++)
        renew(&w, host, day, (size_t)(day / 10) * services, services);
    OK(ledger_certificate_list(w.store, host, STR_NONE, 0, &w.arena, &list, &n, &w.err));
    CHECK(n <= 9 * services);
    if (is_ejected)
        OK(ledger_eject(w.store, host, STR("stolen"), &audit, &w.err));
    else
        OK(registry_host_delete(r, host, &audit, &w.err));
    CHECK_INT(count_refused(&w), 3 * services);
    OK(ledger_certificate_sweep(w.store, NOW + 40 * DAY_MS, DAY_MS, NULL, &w.err));
    CHECK_INT(world_count(&w, "/certs/"), 0);
    registry_close(r);
    world_close(&w);
}

TEST(an_ejection_and_a_removal_cover_every_key_of_the_host)
{
    for (int is_ejected = 0; is_ejected < 2; is_ejected++) {
        check_former_keys(1, is_ejected);
        check_former_keys(100, is_ejected); /* in several rows */
    }
}

TEST(an_ejection_covers_more_keys_than_one_record_holds)
{
    struct world w = world_open();
    const struct str host = join(&w);

    renew(&w, host, 0, 0, 2 * LEDGER_EJECTED_KEYS + 1);
    OK(ledger_eject(w.store, host, STR("stolen"), NULL, &w.err));
    CHECK_INT(count_refused(&w), 2 * LEDGER_EJECTED_KEYS + 1);
    CHECK(ledger_ejected(w.store, host));
    world_close(&w);
}
