#include "test/test.h"

#include "mesh/base/concat.h"

TEST(texts_are_joined_and_end_with_a_nul)
{
    const struct str cut = {"shop and more", 4};
    struct str joined;
    struct arena a;

    arena_init(&a);
    joined = CONCAT(&a, cut, STR_NONE, STR("/"), STR("web"));
    CHECK(str_eq(joined, STR("shop/web")));
    CHECK_INT(joined.p[joined.n], '\0');
    CHECK_INT(CONCAT(&a, STR_NONE).p[0], '\0');
    arena_done(&a);
}
