#include "mesh/schema/instance_state.h"

#include "mesh/schema/model.h"
#include "mesh/schema/role.h"

#define ROW(from, a, b, c, d, e, f)                                                                \
    [INSTANCE_##from] = {INSTANCE_##a, INSTANCE_##b, INSTANCE_##c,                                 \
                         INSTANCE_##d, INSTANCE_##e, INSTANCE_##f}

/* clang-format off */
static const enum instance_state transitions[][INSTANCE_EVENTS] = {
    /*  from        passes   fails      lacks role  restarts   moves      replaces */
    ROW(UNCHECKED,  SERVING, UNHEALTHY, STANDBY,    UNCHECKED, UNCHECKED, PRESUMED),
    ROW(PRESUMED,   SERVING, UNHEALTHY, STANDBY,    UNCHECKED, PRESUMED,  PRESUMED),
    ROW(SERVING,    SERVING, UNHEALTHY, STANDBY,    UNCHECKED, PRESUMED,  SERVING),
    ROW(UNHEALTHY,  SERVING, UNHEALTHY, STANDBY,    UNCHECKED, UNHEALTHY, UNHEALTHY),
    ROW(STANDBY,    SERVING, UNHEALTHY, STANDBY,    UNCHECKED, STANDBY,   STANDBY),
};
/* clang-format on */

static const char *const texts[] = {
    [INSTANCE_UNCHECKED] = WITHDRAWN_UNCHECKED,       [INSTANCE_STANDBY] = WITHDRAWN_STANDBY,
    [INSTANCE_DRAINED] = WITHDRAWN_DRAINED,           [INSTANCE_STARTING] = WITHDRAWN_STARTING,
    [INSTANCE_STOPPING] = WITHDRAWN_STOPPING,         [INSTANCE_SUPERSEDED] = WITHDRAWN_SUPERSEDED,
    [INSTANCE_DEREGISTERED] = WITHDRAWN_DEREGISTERED,
};

enum instance_state instance_state_of(struct str withdrawn)
{
    if (withdrawn.n == 0)
        return INSTANCE_SERVING;
    for (enum instance_state s = 0; s < COUNT(texts); s++) {
        if (str_eq(withdrawn, str_from(texts[s])))
            return s;
    }
    return INSTANCE_UNHEALTHY;
}

enum instance_state instance_state_after(enum instance_state state, enum instance_event event)
{
    assert(state < COUNT(transitions) && event < INSTANCE_EVENTS);
    return transitions[state][event];
}
