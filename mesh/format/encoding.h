/* Convert text files to UTF-8.
 *
 * Flow:      call encoding_read() before parsing a file. The parsers accept only UTF-8, and verify
 *            that with encoding_check().
 * Accepted:  UTF-8, and UTF-16 with a byte-order mark, as Windows saves it. Nothing is guessed.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/format/findings.h"

/* Drop a byte-order mark, and convert UTF-16 into `a`. Fails on half a character of UTF-16. */
int encoding_read(struct str bytes, struct str file, struct arena *a, struct str *out,
                  struct findings *f);
/* For files that are mostly ASCII, such as tokens and PEM: drop a byte-order mark, and convert
 * UTF-16 in place. Anything else, such as DER, stays as it is. */
void encoding_convert(struct buf *b);
/* Report the position of invalid UTF-8 or of a NUL. */
int encoding_check(struct str text, struct str file, struct findings *f);
