/* The state of an instance of a service.
 *
 * Messages, rows and files carry it as the text `withdrawn`, which is empty for an instance that
 * callers use, one of WITHDRAWN_*, or else the failure of a check. Only instance_state_of() reads
 * these texts.
 *
 * The health check moves an instance between the first five states, by instance_state_after().
 * Each of the others is imposed from outside, and hides the check's state while it lasts.
 */
#pragma once

#include "mesh/base/str.h"

enum instance_state {
    INSTANCE_UNCHECKED, /* its check has no result yet */
    INSTANCE_PRESUMED,  /* likewise, but callers had it before; it is registered as serving */
    INSTANCE_SERVING,
    INSTANCE_UNHEALTHY,
    INSTANCE_STANDBY, /* it answers its check, but lacks the role (role.h) */

    INSTANCE_DRAINED,
    INSTANCE_STARTING, /* says the runtime of its container */
    INSTANCE_STOPPING,
    INSTANCE_SUPERSEDED,   /* the servers have given its role to another */
    INSTANCE_DEREGISTERED, /* it is about to go */
};

enum instance_event {
    /* As many results in a row as the check specifies. */
    INSTANCE_PASSES,
    INSTANCE_FAILS,
    INSTANCE_LACKS_ROLE,

    INSTANCE_RESTARTS,
    INSTANCE_MOVES,    /* the check goes to another port, and so to another program */
    INSTANCE_REPLACES, /* it takes the place of one that callers use */
    INSTANCE_EVENTS
};

enum instance_state instance_state_of(struct str withdrawn);
/* `state` must be one of the check's. */
enum instance_state instance_state_after(enum instance_state state, enum instance_event event);
