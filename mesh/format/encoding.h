/* Convert text files to UTF-8.
 *
 * Flow:      call encoding_read() before parsing a file. The parsers accept only UTF-8, and verify
 *            that with encoding_check().
 * Source:    YAML 1.2, 5.2 (byte-order marks, and detection without one) and 5.4 (a lone CR ends a
 *            line).
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/format/findings.h"

/* Convert to UTF-8 without a byte-order mark, with LF or CR LF line ends. The result is in `a`
 * unless nothing changes. Fails on an incomplete character. A text of single bytes that are not
 * UTF-8 is read as Windows-1252, with a warning. */
int encoding_read(struct str bytes, struct str file, struct arena *a, struct str *out,
                  struct findings *f);
/* For files that are mostly ASCII, such as tokens and PEM: drop a byte-order mark, and convert
 * UTF-16 or UTF-32 in place. Anything else, such as DER, stays as it is. */
void encoding_convert(struct buf *b);
/* Report the position of invalid UTF-8 or of a NUL. */
int encoding_check(struct str text, struct str file, struct findings *f);
