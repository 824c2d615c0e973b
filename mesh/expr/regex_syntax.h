/* Checks that a regular expression has RE2's syntax, and translates it for PCRE2.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/limits.h"

#define REGEX_TRANSLATED_BYTES (LIMIT_REGEX_BYTES * 16) /* "\s" grows most, eightfold */

/* Is called in order for each byte of literal text, escape, class, quotation, repetition, bar,
 * parenthesis and list of flags. `depth` is the number of groups that are open after it. */
typedef void regex_token_fn(void *arg, struct str token, size_t depth);

/* `fn` may be NULL. */
int regex_translate(struct str pattern, struct buf *out, regex_token_fn *fn, void *arg,
                    struct err *err) MUST_USE;
