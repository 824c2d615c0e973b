/* The messages about clock skew. */
#include "test/test.h"

#include "cmd/agent/state/clock.h"

TEST(significant_skew_is_reported_in_suitable_units)
{
    static const struct {
        int64_t ahead_s;
        const char *want; /* a part of the message; NULL: no message */
    } rows[] = {
        {0, NULL},
        {29, NULL},
        {-29, NULL},
        {31, "31 seconds ahead of the server's"},
        {-119, "119 seconds behind the server's"},
        {3600, "60 minutes ahead of"},
        {7 * 3600, "7 hours ahead of"},
        {-400 * 86400, "400 days behind"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct buf text;

        buf_init(&text, 512);
        clock_format(rows[i].ahead_s * 1000, &text);
        CHECK(rows[i].want ? strstr(buf_cstr(&text), rows[i].want) != NULL : text.n == 0);
        buf_done(&text);
    }
}
