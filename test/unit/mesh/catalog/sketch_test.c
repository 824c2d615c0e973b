#include "mesh/base/xxh64.h"
#include "mesh/catalog/sketch.h"
#include "mesh/format/json_writer.h"
#include "test/test.h"

#define SET_SIZE 2000u

static uint64_t id_of(unsigned member, unsigned seed)
{
    return xxh64((struct str){(const char *)&member, sizeof(member)}, seed);
}

static struct str unquoted(const struct buf *text)
{
    return str_sub(buf_str(text), 1, text->n - 2);
}

/* The agent has the members from 0 on, and the server those from `shift` on. */
static bool reconcile(unsigned shift, unsigned seed)
{
    struct sketch agent, server, received;
    struct sketch_difference found, dropped;
    struct buf text;
    struct json_writer w = json_writer(&text);

    sketch_init(&agent, SET_SIZE);
    sketch_init(&server, SIZE_MAX);
    for (unsigned i = 0; i < SET_SIZE; i++) {
        sketch_add(&agent, id_of(i, seed));
        sketch_add(&server, id_of(shift + i, seed));
    }
    buf_init(&text, SIZE_MAX);
    sketch_write(&agent, &w, NULL);
    CHECK(sketch_read(unquoted(&text), &received));
    CHECK(!sketch_read(str_sub(unquoted(&text), 4, text.n), &agent));
    buf_done(&text);
    sketch_add_all(&received, &server);
    if (!sketch_solve(&received, &found))
        return false;
    for (unsigned i = shift; i < shift + SET_SIZE; i++)
        CHECK_INT(sketch_difference_take(&found, id_of(i, seed)), i >= SET_SIZE);
    buf_init(&text, SIZE_MAX);
    w = json_writer(&text);
    sketch_difference_write(&found, &w, NULL);
    CHECK(sketch_difference_read(unquoted(&text), &dropped));
    buf_done(&text);
    CHECK_INT(dropped.count, shift);
    for (unsigned i = 0; i < SET_SIZE; i++)
        CHECK_INT(sketch_difference_take(&dropped, id_of(i, seed)), i < shift);
    return true;
}

TEST(a_small_difference_is_found_exactly_and_a_large_one_not_at_all)
{
    unsigned solved = 0;

    for (unsigned shift = 0; shift < 100; shift++)
        solved += reconcile(shift, shift);
    CHECK(solved >= 97);
    CHECK(!reconcile(SET_SIZE / 2, 0));
}
