/* The sentences that releases up to 0.4.0 sent or stored without a code.
 *
 * No decision depends on the wording of a message. Where an old peer or an old file gives nothing
 * else, its reader translates the sentence into today's code here, and decides by the code. The
 * table is frozen: its sentences stay as they were released when today's are reworded, and a new
 * message gets a code instead of a row.
 *
 * Threads:   any; a constant table.
 */
#pragma once

#include "mesh/base/str.h"

enum old_message {
    OLD_CALL_CAUSE, /* gives outcome_code() */
    OLD_REFUSAL,    /* gives err_cause_name() */
    OLD_NOTE,       /* gives problem_code_name() */
};

/* Return the code of a sentence of this kind, or the empty string if nothing depends on it. */
struct str old_message_code(enum old_message kind, struct str sentence);
