/* The unsafe findings (mesh/format/findings.h) of the documents that a standalone agent has loaded.
 * It starts with them, and they do not hold up other changes, such as a renewed certificate. A
 * reload that adds one is refused.
 *
 * Ownership: the struct starts zeroed, and copies what it keeps.
 */
#pragma once

#include "mesh/base/map.h"
#include "mesh/format/findings.h"

#define UNSAFE_FILES_SHOWN 10u

struct unsafe_files {
    struct map known; /* the findings that were listed, by their texts */
    size_t count;     /* also of the others */
    struct problem *problems[UNSAFE_FILES_SHOWN];
};

/* Make the unsafe findings errors, if one of them is new. */
void unsafe_files_refuse_new(const struct unsafe_files *u, struct findings *f);
/* Keep the findings of a load that is now in force, and raise their problems. */
void unsafe_files_set(struct unsafe_files *u, const struct findings *f);
void unsafe_files_done(struct unsafe_files *u);
