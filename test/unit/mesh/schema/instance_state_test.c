#include "mesh/schema/instance_state.h"

#include "test/test.h"

TEST(the_texts_of_earlier_releases_keep_their_meaning)
{
    static const struct {
        const char *withdrawn;
        enum instance_state state;
    } rows[] = {
        {"", INSTANCE_SERVING},
        {"not checked yet", INSTANCE_UNCHECKED},
        {"unhealthy", INSTANCE_UNHEALTHY},
        {"standby", INSTANCE_STANDBY},
        {"standby is behind", INSTANCE_UNHEALTHY}, /* the words of a check */
        {"in maintenance", INSTANCE_DRAINED},
        {"the container is starting", INSTANCE_STARTING},
        {"the container is stopping", INSTANCE_STOPPING},
        {"another instance has the role", INSTANCE_SUPERSEDED},
        {"deregistered", INSTANCE_DEREGISTERED},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(instance_state_of(str_from(rows[i].withdrawn)), rows[i].state);
}

TEST(results_and_restarts_decide_whatever_was_before)
{
    for (enum instance_state s = INSTANCE_UNCHECKED; s <= INSTANCE_STANDBY; s++) {
        CHECK_INT(instance_state_after(s, INSTANCE_PASSES), INSTANCE_SERVING);
        CHECK_INT(instance_state_after(s, INSTANCE_FAILS), INSTANCE_UNHEALTHY);
        CHECK_INT(instance_state_after(s, INSTANCE_LACKS_ROLE), INSTANCE_STANDBY);
        CHECK_INT(instance_state_after(s, INSTANCE_RESTARTS), INSTANCE_UNCHECKED);
    }
}

TEST(an_edit_withdraws_no_instance_and_brings_back_none_that_has_failed)
{
    for (enum instance_state s = INSTANCE_UNCHECKED; s <= INSTANCE_STANDBY; s++) {
        CHECK_INT(instance_state_after(s, INSTANCE_MOVES),
                  s == INSTANCE_SERVING ? INSTANCE_PRESUMED : s);
        CHECK_INT(instance_state_after(s, INSTANCE_REPLACES),
                  s == INSTANCE_UNCHECKED ? INSTANCE_PRESUMED : s);
    }
}
