/* Writes one line to standard error when a daemon crashes: the signal, the thread, the build ID and
 * the stack as offsets for addr2line. It has no contents of memory or registers.
 *
 * Flow:      the handler also marks the crash in the record (crash_record.h). The process then dies
 *            of its signal. A signal that has a handler already, such as ASan's, keeps it.
 * Errors:    the handler allocates nothing. If unwinding faults or hangs, the line has the frames
 *            up to there. Unwinding and writing each end after CRASH_STEP_S.
 * Threads:   if several crash at once, the first one reports.
 */
#pragma once

#define CRASH_STEP_S 1u

/* Call this before other threads start. `program` must last. */
void crash_install(const char *program);
/* Unblock the signals of a crash in this thread, and give their handler its own stack, which it
 * needs after a stack overflow. loop_run() calls this. Without crash_install() it does nothing. */
void crash_prepare_thread(void);
