/* The flags of weft get that apply only to the audit log.
 *
 * Errors: printed to standard error.
 */
#pragma once

#include "cmd/cli/call.h"

#define AUDIT_FLAGS                                                                                \
    {"actor", 0, FLAG_TEXT, "NAME", "Only audit rows whose actor or job contains this."},          \
        {"action", 0, FLAG_TEXT, "ACTION",                                                         \
         "Only audit rows of this action: apply, host, host.eject."},                              \
        {"object", 0, FLAG_TEXT, "NAME",                                                           \
         "Only audit rows whose object or documents contain this."},                               \
        {"since", 0, FLAG_TEXT, "TIME",                                                            \
         "Only later audit rows: 2h, 2026-01-31 or 2026-01-31T12:00:00Z."},                        \
        {"until", 0, FLAG_TEXT, "TIME", "Only earlier audit rows."},                               \
        {"verify", 0, FLAG_SWITCH, NULL,                                                           \
         "Check the chain of the audit log; exit with 1 if it is broken."}

#define AUDIT_FILTERS "actor action object since until"

/* Add the filters to the path as a query. */
int audit_add_filters(const struct args *a, struct buf *path) MUST_USE;
/* Say so if --action has matched no row, since it may be misspelt. */
void audit_note_no_match(const struct call *c);
/* weft get audit --verify. Returns an exit code. */
int audit_verify(const struct args *a);
