/* The stored marks of failing instances, as every server knows them.
 *
 * Flow:      the writer stores them (traffic/server/detect/failing.h). Every server follows the
 *            rows, and publishes for each instance until when it is marked.
 * Ownership: publish.c owns it. Rows are valid until the next commit or the end of the turn.
 * Errors:    while the rows cannot be read, there are no marks.
 * Threads:   the server's loop.
 */
#pragma once

#include "store/records/mark_rows.h"

struct marks;
struct registered;

typedef void marks_changed_fn(void *arg, struct str host_id);

struct marks *marks_new(struct store *s, marks_changed_fn *on_changed, void *arg,
                        struct err *err) MUST_USE;
void marks_free(struct marks *all); /* NULL is fine */

/* Return the rows, which include marks that have ended a short time ago. */
const struct mark_row *marks_rows(const struct marks *all, size_t *count);
/* Return the wall time at which the mark of an instance lapses, or 0 if it has none. */
int64_t marks_until_ms(const struct marks *all, const struct registered *instance);
