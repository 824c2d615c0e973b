/* The text of a file that holds a token.
 *
 * Threads:   any.
 */
#pragma once

#include "mesh/base/buf.h"

/* Convert the text to UTF-8, and replace its comments by blanks. A comment begins with # or ; at
 * the start of a line or after a blank. */
void token_file_clean(struct buf *text);
