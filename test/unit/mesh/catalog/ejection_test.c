/* What agents and servers tell each other of ejected hosts (mesh/catalog/ejection.h). */
#include "mesh/catalog/ejection.h"

#include "mesh/format/json.h"
#include "test/test.h"

#define A "\"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\""
#define B "\"bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb\""

static int read_one(const char *json, struct arena *a, struct ejection *out)
{
    struct node *n;
    struct err err;

    return json_read(str_from(json), a, &n, &err) || ejection_read(n, a, out, &err) ? -1 : 0;
}

TEST(what_is_written_is_read_again)
{
    static const char text[] = "{\"host\":\"01J\",\"name\":\"web \\\"1\\\"\",\"pin\":" A
                               ",\"at\":5,\"until\":7,\"keys\":[" A "," B "],\"seal\":" B "}";
    struct ejection e;
    struct arena a;
    struct buf b;

    arena_init(&a);
    buf_init(&b, 4096);
    CHECK_INT(read_one(text, &a, &e), 0);
    CHECK_STR(e.name, "web \"1\"");
    CHECK_INT(e.at_ms, 5);
    CHECK_INT(e.until_ms, 7);
    CHECK_INT(e.key_count, 2);
    ejection_write(&e, &b);
    CHECK_STR(buf_str(&b), text);
    buf_done(&b);
    arena_done(&a);
}

TEST(half_an_ejection_is_none)
{
    static const char *const rows[] = {
        "[]", "{}", "{\"pin\":" A ",\"at\":5,\"until\":7,\"keys\":[],\"seal\":" B "}", /* no host */
        /* no hash */
        "{\"host\":\"x\",\"pin\":\"a\",\"at\":5,\"until\":7,\"keys\":[],\"seal\":" B "}",
        /* a time before 1970 */
        "{\"host\":\"x\",\"pin\":" A ",\"at\":-5,\"until\":7,\"keys\":[],\"seal\":" B "}",
        /* no list */
        "{\"host\":\"x\",\"pin\":" A ",\"at\":5,\"until\":7,\"keys\":{},\"seal\":" B "}",
        /* of hashes */
        "{\"host\":\"x\",\"pin\":" A ",\"at\":5,\"until\":7,\"keys\":[[]],\"seal\":" B "}",
        "{\"host\":\"x\",\"pin\":" A ",\"at\":5,\"until\":7,\"keys\":[]}", /* no seal */
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct ejection e;
        struct arena a;

        arena_init(&a);
        if (read_one(rows[i], &a, &e) == 0)
            print_error("%s\n", rows[i]);
        CHECK(read_one(rows[i], &a, &e) != 0);
        arena_done(&a);
    }
}

TEST(the_same_ejections_have_the_same_sum_in_any_order)
{
    uint8_t one[HASH_BYTES] = {0}, other[HASH_BYTES] = {0}, less[HASH_BYTES] = {0};
    const uint8_t a[HASH_BYTES] = {1, 2}, b[HASH_BYTES] = {3, 4};

    ejection_add_sum(a, one);
    ejection_add_sum(b, one);
    ejection_add_sum(b, other);
    ejection_add_sum(a, other);
    ejection_add_sum(a, less);
    CHECK(hash_eq(one, other));
    CHECK(!hash_eq(one, less));
}
