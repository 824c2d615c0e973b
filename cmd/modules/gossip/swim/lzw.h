/* An LZW decoder for codes of 9 to 12 bits, least significant bit first, as in GIF and Go's
 * compress/lzw. memberlist compresses its messages with it; weft never compresses.
 *
 * Threads:   any; the function is pure.
 */
#pragma once

#include "mesh/base/buf.h"

/* Append the decoded bytes. Returns false if the input is corrupt or truncated, or if `out`
 * overflows. */
bool lzw_decode(struct str in, struct buf *out) MUST_USE;
