/* A host that joined after the backup was made comes back with its sealed row. */
#include "cmd/server/hosts/membership.h"

#include "test/unit/fixtures/server_world.h"

#define HOST    "01HZZZZZZZZZZZZZZZZZZZZZZ1"
#define ANOTHER "01HZZZZZZZZZZZZZZZZZZZZZZ2"
#define PIN     "1111111111111111111111111111111111111111111111111111111111111111"

static struct str row_of(struct server_world *m, bool is_unrestricted)
{
    const struct registry_host h = {.id = STR(HOST),
                                    .name = STR("late"),
                                    .pin = STR(PIN),
                                    .address = STR("192.0.2.1"),
                                    .state = REGISTRY_ACTIVE,
                                    .unrestricted = is_unrestricted,
                                    .created_ms = 1500};

    return registry_encode_host(&m->w.arena, &h);
}

/* The host `id` shows a row, with the seal that the lost database gave to `sealed`. */
static int64_t come_back(struct server_world *m, const char *id, struct str shown,
                         struct str sealed)
{
    uint8_t secret[HASH_BYTES], seal[HASH_BYTES];
    struct buf body;
    struct json_writer w = server_body(&body);

    WORLD_OK(&m->w, ledger_secret(m->w.store, secret, &m->w.err));
    hash_hmac((struct str){(const char *)secret, sizeof(secret)},
              arena_printf(&m->w.arena, "membership\nlost\n%.*s", STR_ARG(sealed)), seal);
    json_cstr(&w, "epoch", "lost");
    json_str(&w, "row", shown);
    json_hex(&w, "seal", seal, sizeof(seal));
    return server_post(m, sender_host(m, str_from(id)), "/v1/agent/membership", &w).status;
}

TEST(only_the_sealed_row_of_the_caller_itself_is_taken)
{
    struct server_world m;
    struct str row;

    server_open(&m);
    WORLD_OK(&m.w, ledger_secret_make(m.w.store, &m.w.err));
    world_put(&m.w, "/restored", "{\"backup_ms\":1000,\"at_ms\":2000}");
    row = row_of(&m, false);
    CHECK_INT(come_back(&m, HOST, row_of(&m, true), row), 403);
    CHECK_INT(come_back(&m, ANOTHER, row, row), 403);
    CHECK_INT(registry_host_count(m.state.registry), 0);
    CHECK_INT(come_back(&m, HOST, row, row), 200);
    CHECK(registry_host(m.state.registry, STR(HOST)));
    WORLD_OK(&m.w, ledger_eject(m.w.store, STR(HOST), STR("stolen"), &m.alice, &m.w.err));
    CHECK_INT(come_back(&m, HOST, row, row), 403);
    server_close(&m);
}
