#include "cmd/server/publish/presence.h"

#include "test/test.h"

#define MINUTE 60000
#define HOUR   (60 * MINUTE)
#define DAY    (24ll * HOUR)

TEST(a_host_that_is_away_is_used_last_then_withdrawn_then_removed)
{
    static const struct {
        int64_t away_ms;
        bool has_left;
        enum presence want;
    } rows[] = {
        {0, false, PRESENCE_IN_USE},
        {9999, false, PRESENCE_IN_USE}, /* an agent that restarts */
        {10000, false, PRESENCE_LAST_RESORT},
        {0, true, PRESENCE_LAST_RESORT}, /* it says that it stops */
        {HOUR - 1, false, PRESENCE_LAST_RESORT},
        {HOUR, false, PRESENCE_WITHDRAWN},
        {HOUR, true, PRESENCE_WITHDRAWN},
        {90 * DAY - 1, false, PRESENCE_WITHDRAWN},
        {90 * DAY, false, PRESENCE_GONE},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct absence a = {.away_ms = rows[i].away_ms, .has_left = rows[i].has_left};

        CHECK_INT(presence_classify(&a, HOUR, 90 * DAY), rows[i].want);
    }
}
