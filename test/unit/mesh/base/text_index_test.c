#include "mesh/base/text_index.h"

#include "test/test.h"

#define ITEMS 5000u

struct asked {
    size_t count, last;
};

static bool refuse(void *arg, size_t item)
{
    struct asked *a = arg;

    *a = (struct asked){a->count + 1, item};
    return false;
}

/* '+' is a segment, '$' the end, and what follows '*' a suffix. */
static struct text_key key_of(struct str form)
{
    struct text_key key = {0};

    for (size_t i = 0; i < form.n; i++) {
        if (form.p[i] == '*') {
            text_key_add_suffix(&key, str_sub(form, i + 1, form.n));
            break;
        }
        if (form.p[i] == '+')
            text_key_add_segment(&key);
        else if (form.p[i] == '$')
            text_key_add_end(&key);
        else
            text_key_add(&key, str_sub(form, i, 1));
    }
    return key;
}

/* That no candidate is missed is tested with routes and policies. */
TEST(of_many_keys_only_the_one_that_fits_is_a_candidate)
{
    static const struct {
        const char *before, *after, *hit, *miss;
    } rows[] = {
        {"/Old/", "$", "/old/77", "/old/77x"},
        {"/a/", "/", "/A/77/x", "/a/77"},
        {"/t/+/thing-", "/+$", "/t/acme/thing-77/1", "/t/acme/thing-77"},
        {"/t/*/thing-", "", "/t/a/b/thing-77", "/u/a/b/thing-77"},
        {"*.h", ".test", "a.H77.test", "h77.test"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct text_index_builder b = {0};
        const struct text_index *x;
        struct asked asked = {0};
        struct arena a;

        arena_init(&a);
        for (size_t item = 0; item < ITEMS; item++) {
            const struct text_key key =
                key_of(arena_printf(&a, "%s%zu%s", rows[i].before, item, rows[i].after));

            text_index_add(&b, &key, item);
        }
        x = text_index_build(&b, &a);
        CHECK_INT(text_index_find(x, str_from(rows[i].miss), ITEMS, refuse, &asked), ITEMS);
        CHECK_INT(text_index_find(x, str_from(rows[i].hit), 77, refuse, &asked), 77);
        CHECK_INT(asked.count, 0);
        CHECK_INT(text_index_find(x, str_from(rows[i].hit), ITEMS, refuse, &asked), ITEMS);
        CHECK_INT(asked.count, 1);
        CHECK_INT(asked.last, 77);
        arena_done(&a);
    }
}
