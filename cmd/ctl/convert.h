/* `weft convert`: documents from one syntax into another, without a server. */
#pragma once

#include "cmd/ctl/files.h"
#include "mesh/base/buf.h"
#include "mesh/format/node.h"

struct findings;

/* As `translate` of struct documents_how. */
typedef const struct node *convert_fn(void *arg, const struct node *root, const struct node_document *doc, struct arena *a,
                                      struct findings *f);

/* Documents of another system, and how they become weft's. Each member may be NULL. */
struct convert_source {
    convert_fn *survey; /* sees all documents before the first is translated */
    convert_fn *translate;
    void *arg;
    /* Takes the place of files_each(), with limits of its own. */
    int (*read)(const struct args *a, files_visit *visit, void *arg, struct err *err);
    const char *wanted; /* what the input must have, for the error if it has none */
};

int convert_run(const struct args *a); /* exit code: EXIT_REFUSED if there is an error */
int convert_from(const struct args *a, const struct convert_source *source); /* likewise */

/* The documents as INI, a blank line between them: the items of a list, or the one that `root` is.
 * What is no document of a kind is left out and makes it false. */
bool convert_write_ini(const struct node *root, struct buf *out);
