/* A daemon's memory has private keys, so it writes no core dump unless the operator asks for one.
 *
 * PR_SET_DUMPABLE is not used, because it also closes /proc/PID/exe, by which an agent finds the
 * release of its successor.
 *
 * Threads: call these before other threads start. Child processes inherit their effect.
 */
#pragma once

/* Allow dumps up to the hard limit if WEFT_CORE_DUMPS is 1, and else forbid them. */
void core_dump_configure(void);
void core_dump_forbid(void);
