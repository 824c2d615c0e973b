/* What `weft drain` and `undrain` share with `weft host drain` and `host undrain`. */
#pragma once

#include "cmd/cli/command.h"
#include "cmd/common/drain_warning.h"

/* clang-format off */
#define DRAIN_FLAGS \
    {"reason", 0, FLAG_TEXT, "TEXT", "Why, for the audit log."}, \
    {"keep-last", 0, FLAG_SWITCH, NULL, "Fail instead of draining the last instance of a service, or the last that a route needs."}, \
    {"force", 0, FLAG_SWITCH, NULL, "Do not wait to learn of other drains that begin now."}
#define UNDRAIN_FLAGS \
    {"timeout", 't', FLAG_TEXT, "DURATION", "How long to wait for health (default 2m)."}, \
    {"no-wait", 0, FLAG_SWITCH, NULL, "Return at once."}
/* clang-format on */

/* Returns false after printing an error if DRAIN_FLAGS are not valid. */
bool drain_check_flags(const struct args *a);
/* Print a list of sentences as warnings, from its first. Returns true if there are any. */
bool drain_print_warnings(const struct node *first);
/* The drain would take the last instance of a service or route. Returns EXIT_DONE if it may. */
int drain_check_last(const struct args *a);

/* Read a duration of up to a day. These two return false after printing an error. */
bool drain_read_duration(const struct args *a, const char *flag, const char *otherwise,
                         int64_t *ms);
bool drain_read_timeout(const struct args *a, int64_t *ms); /* of UNDRAIN_FLAGS */

/* Find the drain of a service, or of the whole host for NULL, in an agent's list. */
const struct node *drain_find(const struct node *drains, const char *service);
void drain_print_closed(const struct node *drain); /* NULL is fine */
/* Has this drain of an agent's list ended, so that it only waits for health? */
bool drain_is_returning(const struct node *drain);
/* Name the services for which such a drain does not wait. Returns true if there are any. */
bool drain_report_down(const struct node *drain);
/* Say what such a drain waits for. Returns -1, or from `end_ms` on an exit code. */
int drain_report_return(const struct node *drain, int64_t end_ms);
