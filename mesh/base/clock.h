/* The clocks of the process. Code that runs on a loop takes the time of its turn from
 * mesh/os/loop.h instead.
 *
 * Threads: any.
 */
#pragma once

#include <stdbool.h>
#include <stdint.h>

int64_t clock_wall_ms(void); /* milliseconds since 1970 */
int64_t clock_wall_us(void); /* microseconds */
int64_t clock_monotonic_ms(void);
int64_t clock_running_ms(void); /* the monotonic clock, even while it is frozen */

/* For tests (test/test.h). A frozen clock keeps the time of the call of clock_freeze. */
void clock_freeze(void);
void clock_thaw(void);
bool clock_is_frozen(void);
