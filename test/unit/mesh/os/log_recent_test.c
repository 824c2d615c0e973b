/* The last lines of the log. */
#include "mesh/os/log_recent.h"

#include <stdio.h>

#include "test/test.h"

TEST(the_newest_lines_stay_whole_and_in_order)
{
    unsigned last = 0, kept = 0;
    struct str rest, line;
    char text[32];
    struct buf b;

    for (; last < 20000; last++) {
        (void)snprintf(text, sizeof(text), "line %05u\n", last);
        log_recent_add(str_from(text));
    }
    buf_init(&b, LOG_RECENT_BYTES);
    log_recent_write(&b);
    CHECK_INT(b.n, LOG_RECENT_BYTES / 11 * 11);
    for (rest = buf_str(&b); kept < b.n / 11 && str_next(&rest, '\n', &line); kept++) {
        (void)snprintf(text, sizeof(text), "line %05u", last - LOG_RECENT_BYTES / 11 + kept);
        CHECK_STR(line, text);
    }
    CHECK_INT(kept, b.n / 11);
    buf_done(&b);
}
