#include "cmd/agent/host/main_address.h"

#include <string.h>

#include "test/test.h"

#define LOOK_MS 5000

static struct addr address_of(char letter)
{
    return letter ? (struct addr){.family = 4, .ip = {10, 0, 0, (uint8_t)letter}}
                  : (struct addr){0};
}

/* The host has joined as A. Each word of `looks` has its addresses at one look, and first the
 * source towards the server, or '-' if there is no route. */
static void check_history(const char *looks, const char *expected)
{
    struct address_facts f = {.current = address_of('A'), .joined = address_of('A')};
    struct main_address m = {0};
    struct str rest = str_from(looks), has, had = STR("");
    char taken[32] = "";

    for (size_t i = 0; str_next(&rest, ' ', &has); i++, had = has) {
        f.now_ms += LOOK_MS;
        f.has_current = memchr(has.p, f.current.ip[3], has.n);
        f.has_joined = memchr(has.p, 'A', has.n);
        f.source = address_of(has.p[0] == '-' ? 0 : has.p[0]);
        f.is_source_new = !memchr(had.p, has.p[0], had.n);
        f.current = main_address_next(&m, &f);
        taken[i] = (char)f.current.ip[3];
    }
    assert_string_equal(taken, expected);
}

TEST(a_new_lease_is_taken_at_once)
{
    check_history("A B C A", "ABCA");
    check_history("A - - B", "AAAB");
    check_history("AV V V BV", "AAAB");
    check_history("- - B", "AAB"); /* at a boot */
}

TEST(an_address_is_kept_while_the_host_has_it)
{
    check_history("A VA VA VA VA VA VA A", "AAAAAAAA");
    check_history("A B VB VB VB VB VB VB", "ABBBBBBB");
}

TEST(a_short_loss_changes_nothing)
{
    check_history("AV V V V V AV V V V AV", "AAAAAAAAAA");
    check_history("A - - - - - - A", "AAAAAAAA");
}

TEST(a_second_address_stands_in_after_a_long_loss)
{
    check_history("AV V V V V V AV", "AAAAAVA");
    check_history("AV V V V V V BV", "AAAAAVB");
    check_history("AV BV V V V V V BV VB", "ABBBBBVBB");
    check_history("A B V BV VB", "ABVBB"); /* a backup link that comes up only then */
}

TEST(an_address_that_was_chosen_at_the_join_is_kept)
{
    check_history("SA S S S S S S T SA", "AAAAAAAAA");
    check_history("S SA", "SA"); /* its link is late at a boot */
}
