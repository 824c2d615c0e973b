/* Finds rootless containers by their processes. Their runtimes belong to their users, so their
 * labels cannot be read.
 *
 * Threads:   any; it reads a file for each process that is not root's.
 */
#pragma once

#include "mesh/base/buf.h"

/* Appends a description of the first few, such as "orders of user 1500"; nothing without any.
 * `proc` is where procfs is mounted. */
void container_rootless_describe(const char *proc, struct buf *out);
