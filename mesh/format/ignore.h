/* The file .weftignore, which lists the files of a folder that are not documents. Its lines are
 * those of gitignore(5): patterns with *, ?, [a-z] and **, comments, ! to include a name again, a
 * leading or inner / to match from the folder, and a trailing / to match only folders.
 *
 * Threads: any.
 */
#pragma once

#include "mesh/base/str.h"

#define IGNORE_FILE ".weftignore"
/* Limit (Documents): Size of a `.weftignore` file. If exceeded: The folder is refused. */
#define IGNORE_BYTES (64u << 10)

enum ignore_verdict { IGNORE_NO_MATCH, IGNORE_EXCLUDED, IGNORE_INCLUDED };

/* `path` is relative to the folder of `text`. The last line that matches decides. */
enum ignore_verdict ignore_match(struct str text, struct str path, bool is_folder);
