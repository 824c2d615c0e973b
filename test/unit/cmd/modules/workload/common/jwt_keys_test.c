/* The record of the keys for JWTs, through its changes. */
#include "cmd/modules/workload/common/jwt_keys.h"

#include "mesh/format/json.h"
#include "test/unit/fixtures/jwt_world.h"

static int change(struct jwt_keys *k, jwt_keys_change_fn *fn, struct str passphrase, int64_t now_ms,
                  struct arena *a)
{
    struct buf record;
    struct err err;
    int rc;

    buf_init(&record, JWT_KEYS_RECORD_MAX);
    rc = fn(k, passphrase, now_ms, &record, &err);
    if (rc == 0)
        CHECK_INT(jwt_keys_decode(buf_str(&record), a, k, &err), 0);
    buf_done(&record);
    return rc;
}

static size_t count_listed(const struct jwt_keys *k, int64_t now_ms, struct arena *a)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    const struct node *list;
    struct node *root;
    struct err err;
    size_t at;

    buf_init(&text, JWT_KEYS_RECORD_MAX);
    json_object(&w, NULL);
    jwt_keys_write_public(k, now_ms, &w);
    json_end(&w);
    CHECK(!str_find(buf_str(&text), STR("PRIVATE"), &at));
    CHECK_INT(json_read(arena_str(a, buf_str(&text)), a, &root, &err), 0);
    buf_done(&text);
    list = node_get(root, STR("keys"));
    return list ? list->count : SIZE_MAX;
}

TEST(a_key_is_listed_before_it_signs_and_for_a_day_afterwards)
{
    struct jwt_keys k = jwt_world()->keys;
    const struct str first = k.items[0].id;
    struct arena a;

    arena_init(&a);
    CHECK_INT(change(&k, jwt_keys_use_next, STR_NONE, 2000, &a), -1);
    CHECK_INT(change(&k, jwt_keys_add, STR_NONE, 2000, &a), 0);
    CHECK_INT(change(&k, jwt_keys_add, STR_NONE, 2000, &a), -1);
    CHECK(k.items[0].state == JWT_KEY_SIGNING && str_eq(k.items[0].id, first));
    CHECK_INT(count_listed(&k, 2000, &a), 2);
    CHECK_INT(change(&k, jwt_keys_use_next, STR_NONE, 3000, &a), 0);
    CHECK(k.items[0].state == JWT_KEY_SIGNING && !str_eq(k.items[0].id, first));
    CHECK(str_eq(k.items[1].id, first) && k.items[1].pem.n == 0);
    CHECK_INT(count_listed(&k, 2999 + JWT_KEYS_FORMER_MS, &a), 2);
    CHECK_INT(count_listed(&k, 3000 + JWT_KEYS_FORMER_MS, &a), 1);
    CHECK_INT(change(&k, jwt_keys_drop_others, STR_NONE, 4000, &a), 0);
    CHECK(k.count == 1 && !str_eq(k.items[0].id, first));
    arena_done(&a);
}

TEST(a_full_list_takes_a_key_only_when_a_former_one_has_left)
{
    struct jwt_keys k = jwt_world()->keys;
    struct arena a;

    arena_init(&a);
    while (k.count < JWT_KEYS_MAX)
        k.items[k.count++] = (struct jwt_key){
            .state = JWT_KEY_FORMER, .since_ms = 1000, .id = STR("a"), .modulus = STR("a")};
    CHECK_INT(change(&k, jwt_keys_add, STR_NONE, 2000, &a), -1);
    CHECK_INT(change(&k, jwt_keys_add, STR_NONE, 1000 + JWT_KEYS_FORMER_MS, &a), 0);
    CHECK_INT(k.count, 2);
    arena_done(&a);
}

TEST(a_new_key_is_encrypted_and_is_not_used_without_its_passphrase)
{
    struct jwt_keys k = jwt_world()->keys;
    struct arena a;

    arena_init(&a);
    CHECK_INT(change(&k, jwt_keys_add, STR("secret"), 2000, &a), 0);
    CHECK(key_is_locked(k.items[1].pem));
    CHECK_INT(change(&k, jwt_keys_use_next, STR_NONE, 3000, &a), -1);
    arena_done(&a);
}

#define KEY(state, more) "{\"state\":\"" state "\",\"since\":1,\"kid\":\"a\",\"n\":\"a\"" more "}"
#define PRIVATE          ",\"key\":\"a\""
#define SIGNING          KEY("signing", PRIVATE)

TEST(a_record_has_exactly_one_key_that_signs)
{
    static const char *const lists[] = {
        SIGNING, /* only this one is good */
        "",
        SIGNING "," SIGNING,
        KEY("signing", ""),
        KEY("next", PRIVATE),
        SIGNING "," KEY("former", PRIVATE),
        SIGNING "," KEY("later", PRIVATE),
        SIGNING "," KEY("next", PRIVATE) "," KEY("next", PRIVATE),
    };
    struct jwt_keys k;
    struct arena a;
    struct err err;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(lists); i++) {
        struct str record = arena_printf(&a, "{\"changed\":1,\"keys\":[%s]}", lists[i]);

        CHECK_INT(jwt_keys_decode(record, &a, &k, &err), i ? -1 : 0);
    }
    arena_done(&a);
}
