/* A streaming writer of JSON. It owns commas, quotes and escaping.
 *
 *     struct json_writer w = json_writer(&out);
 *
 *     json_object(&w, NULL);
 *     json_str(&w, "id", token->id);
 *     json_array(&w, "services");
 *     json_str(&w, NULL, name);
 *     json_end(&w);
 *     json_end(&w);
 *
 * Every function that writes a value takes the name of its member. The name is NULL for the
 * outermost value, for an element of an array, and after json_key().
 *
 * Ownership: the writer appends to the caller's buffer and holds no memory.
 * Errors:    an overflow, nesting beyond JSON_WRITER_DEPTH_MAX, and a misplaced name or end all set
 *            `failed` in the buffer, which the caller checks once at the end.
 */
#pragma once

#include "mesh/base/buf.h"

#define JSON_WRITER_DEPTH_MAX 63

struct node;

struct json_writer {
    struct buf *out;
    uint64_t arrays; /* bit N: the container at depth N is an array */
    unsigned depth;
    bool needs_comma;
    bool has_key;   /* a name is written and awaits its value */
    uint8_t indent; /* spaces for each level, to be set before the first value; 0: compact */
};

/* Start a writer at the end of `out`. It may write several outermost values; nothing is put
 * between them. */
struct json_writer json_writer(struct buf *out);

void json_object(struct json_writer *w, const char *name);
void json_array(struct json_writer *w, const char *name);
/* Close the innermost object or array. */
void json_end(struct json_writer *w);

/* Write a member name that is known only at run time. */
void json_key(struct json_writer *w, struct str name);

/* Start a new line. A member or an element must follow. */
void json_newline(struct json_writer *w);

/* Strings. Invalid UTF-8 becomes U+FFFD. */
void json_str(struct json_writer *w, const char *name, struct str value);
void json_cstr(struct json_writer *w, const char *name, const char *value);
/* Like json_str(), but an empty value is left out with its name. */
void json_str_if(struct json_writer *w, const char *name, struct str value);
void json_strf(struct json_writer *w, const char *name, const char *fmt, ...) PRINTF_LIKE(3, 4);
void json_hex(struct json_writer *w, const char *name, const void *bytes, size_t n);
/* RFC 3339 in UTC, to the second or to the millisecond. */
void json_time(struct json_writer *w, const char *name, int64_t wall_ms);
void json_time_ms(struct json_writer *w, const char *name, int64_t wall_ms);
/* An array of strings. */
void json_strs(struct json_writer *w, const char *name, const struct str *values, size_t count);

void json_int(struct json_writer *w, const char *name, int64_t value);
void json_uint(struct json_writer *w, const char *name, uint64_t value);
/* A number with that many decimals, or as by %g if `decimals` is negative. JSON has no infinity and
 * no NaN; they become null. */
void json_real(struct json_writer *w, const char *name, double value, int decimals);
/* A number with enough digits to read back as the same double. */
void json_real_exact(struct json_writer *w, const char *name, double value);
void json_bool(struct json_writer *w, const char *name, bool value);
/* Write true, or leave the member out. */
void json_flag(struct json_writer *w, const char *name, bool value);
void json_null(struct json_writer *w, const char *name);

void json_node(struct json_writer *w, const char *name, const struct node *value);
/* Insert a complete value that a writer has made earlier, such as a stored row. It is not checked.
 * An empty text becomes null. */
void json_raw(struct json_writer *w, const char *name, struct str json);

/* A line of the access log is filled into a template that is compiled ahead of time, and needs no
 * writer. These two escape the strings of a template: a whole one, or a part between its quotes. */
static inline void json_template_str(struct buf *out, struct str value)
{
    buf_json(out, value);
}

static inline void json_template_text(struct buf *out, struct str text)
{
    buf_json_text(out, text);
}
/* Begin a value that a function with its own writer appends to the returned buffer. */
struct buf *json_slot(struct json_writer *w, const char *name);
