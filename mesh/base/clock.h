/* The wall clock. Timers use the monotonic time of mesh/os/loop.h instead. */
#pragma once

#include <stdint.h>

int64_t clock_wall_ms(void); /* milliseconds since 1970 */
int64_t clock_wall_us(void); /* microseconds */
