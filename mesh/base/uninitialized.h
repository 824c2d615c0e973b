/* UNINITIALIZED exempts a stack variable from being zeroed (systemd/hardening.sh).
 *
 * It is for buffers of 512 bytes or more on the path of each request or connection, of which only
 * the part that was written is read.
 */
#pragma once

#if __has_attribute(uninitialized)
#define UNINITIALIZED __attribute__((uninitialized))
#else
#define UNINITIALIZED
#endif
