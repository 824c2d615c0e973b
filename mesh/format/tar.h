/* Writes an archive in the ustar format of POSIX. Only regular files, with mode 0600.
 *
 * Errors:    an archive above the buffer's maximum fails the buffer.
 * Limits:    a folder is cut at 155 bytes, and a name at 100.
 */
#pragma once

#include "mesh/base/buf.h"

void tar_add(struct buf *archive, struct str folder, struct str name, struct str contents,
             int64_t wall_ms);
void tar_end(struct buf *archive);
