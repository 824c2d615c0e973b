/* Regular expressions without PCRE2's JIT, which the units of the packages do not allow. */
#include "test/test.h"

#include "mesh/expr/match.h"

int pcre2_jit_compile_8(void *code, uint32_t options);

__attribute__((weak)) int pcre2_jit_compile_8(void *code, uint32_t options)
{
    (void)code;
    (void)options;
    return -1;
}

TEST(a_part_between_invalid_bytes_is_not_the_whole_value)
{
    static const char *const values[] = {"/x\xff/foo", "/foo\xff/x", "\xff/foo\xff"};
    struct err err;
    struct regex *whole = regex_new(STR("/foo"), &err), *part = regex_new_search(STR("/foo"), &err);

    CHECK_INT(regex_match(whole, STR("/foo")), MATCH_YES);
    for (size_t i = 0; i < COUNT(values); i++) {
        CHECK_INT(regex_match(whole, str_from(values[i])), MATCH_NO);
        CHECK_INT(regex_match(part, str_from(values[i])), MATCH_YES);
    }
    regex_free(whole);
    regex_free(part);
}
