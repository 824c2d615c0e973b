#include "cmd/agent/capture/marks.h"

#include "test/test.h"

TEST(a_mask_has_exactly_two_bits)
{
    static const char *const bad[] = {"",    "3000",        "0x",     "0x0",     "0x1000",
                                      "0x7", "0x300000000", "0x30 0", "-0x3000", "0x3000/0x3000"};
    struct capture_marks m;
    struct err err;

    for (size_t i = 0; i < COUNT(bad); i++)
        CHECK_INT(capture_marks_parse(str_from(bad[i]), &m, &err), -1);
    CHECK_INT(capture_marks_parse(STR("0x80000001"), &m, &err), 0);
    CHECK_INT(m.here, 1);
    CHECK_INT(m.own, 0x80000000u);
    CHECK_INT(m.caller, 0x80000001u);
}
