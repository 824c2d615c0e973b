/* The OpenAPI 3.0 description of a daemon's API, from its table of routes and its shapes.yaml.
 * cmd/common/shapes.yaml explains the notation, and has the shapes that server and agent share.
 *
 * Flow:   openapi_begin; then the caller writes an object for each path, with its operations;
 *         openapi_begin_components; openapi_end.
 * Errors: none, because the source is part of the binary. test/lint/test_shapes.py checks it.
 */
#pragma once

#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

/* Define `name` as the text of a shapes.yaml, after the shared one. */
#define OPENAPI_SOURCE(name, file)                                                                 \
    __asm__(".section .rodata\n"                                                                   \
            ".global " #name "\n" #name ":\n"                                                      \
            ".incbin \"cmd/common/shapes.yaml\"\n"                                                 \
            ".incbin \"" file "\"\n"                                                               \
            ".byte 0\n"                                                                            \
            ".previous\n");                                                                        \
    extern const char name[]

struct openapi {
    struct json_writer writer;
    struct arena arena;
    const struct node *source;
    struct node *used; /* the names of the shapes that are referred to */
};

/* Start the description at the end of `out`, and open "paths". */
void openapi_begin(struct openapi *o, const char *source, struct buf *out);
/* The entry of an operation in the source, or NULL. The functions below accept NULL. */
const struct node *openapi_find(struct openapi *o, const char *method, const char *path);
/* `description` may be NULL. */
void openapi_begin_operation(struct openapi *o, const char *method, const char *path,
                             struct str summary, const char *description);
/* Add the entry's `query` and `header` to the open array of parameters. */
void openapi_write_parameters(struct openapi *o, const struct node *entry);
/* Write the entry's `body`, if it has one. */
void openapi_write_body(struct openapi *o, const struct node *entry);
/* Write the entry's responses, and close the operation. */
void openapi_end_operation(struct openapi *o, const struct node *entry);
/* Write the members of a shape's schema into an open object. */
void openapi_write_shape(struct openapi *o, const struct node *shape);
/* Close "paths", and write the shapes that were used. The caller may add further schemas. */
void openapi_begin_components(struct openapi *o);
void openapi_end(struct openapi *o);
