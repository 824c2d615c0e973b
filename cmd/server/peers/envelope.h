/* An envelope is a JSON object on one line, followed by any bytes. The messages between servers and
 * the requests that they forward have this form.
 *
 * Ownership: what is read points into the text and the arena.
 * Limits:    ENVELOPE_HEAD_BYTES.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

#define ENVELOPE_HEAD_BYTES (1u << 20)

struct envelope {
    const struct node *head;
    struct str body;
};

/* Initialize `out` and open the head in it. */
struct json_writer envelope_begin(struct buf *out, size_t max_bytes);
/* Close the head and append the body. */
void envelope_end(struct json_writer *w, struct str body);
int envelope_read(struct str text, struct arena *a, struct envelope *out, struct err *err) MUST_USE;
/* A whole number of the head, or `absent`. */
int64_t envelope_number(const struct envelope *e, const char *name, int64_t absent);

/* The members "error" and "detail". Codes travel as words, which stay the same in all releases. */
void envelope_write_error(struct json_writer *w, const struct err *err);
/* Returns false if the head has no error. */
bool envelope_read_error(const struct envelope *e, struct err *out);
