/* Which sources this program was built from. The release is the macro WEFT_VERSION. */
#pragma once

#include "mesh/base/str.h"

/* Twelve digits of the commit, or "unknown". main() sets it, so that a new commit compiles one file
 * and links one program. */
extern const char *version_commit;

/* The oldest release whose programs work with this one. Stored data has no such limit. */
#define VERSION_OLDEST_PEER "0.8.0"

/* Orders versions such as 0.4.0 and 3.5.16 by their numbers, like strcmp. */
int version_compare(struct str a, struct str b);
