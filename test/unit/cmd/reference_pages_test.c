/* docs/reference is what the tables say. */
#include "cmd/reference_pages.h"

#include "cmd/ctl/reference.h"
#include "mesh/base/arena.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/file.h"
#include "test/test.h"

TEST_WITH_MODULES(the_reference_is_what_the_tables_say)
{
    struct buf have, want;
    struct arena arena;
    const char *path;
    struct err err;
    size_t i = 0;

    arena_init(&arena);
    buf_init(&have, 1u << 20);
    buf_init(&want, 1u << 20);
    for (; (path = reference_pages_at("docs/reference", i, &arena, &want)); i++) {
        if (file_read(path, &have, &err))
            fail_msg("%s", err.text);
        if (!str_eq(buf_str(&have), buf_str(&want)))
            fail_msg("%s is not what the tables say: run make reference", path);
        buf_clear(&have);
        buf_clear(&want);
    }
    CHECK(i > 20);
    buf_done(&have);
    buf_done(&want);
    arena_done(&arena);
}

TEST(a_page_keeps_only_the_part_that_is_written_by_hand)
{
    struct str former = STR("# Stale\n\n<!-- NOTES: -->\n\nA note.\n\n## spec\n\nStale\n");
    struct buf page;

    buf_init(&page, 1u << 20);
    reference_page(kind_find(STR("Sidecar")), STR(""), former, &page);
    CHECK(str_contains(buf_str(&page), "\n\n<!-- NOTES: -->\n\nA note.\n\n## spec\n"));
    CHECK(!str_contains(buf_str(&page), "Stale"));
    buf_done(&page);
}
