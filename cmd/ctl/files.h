/* The files that -f and the arguments after it name: a file, the documents of a folder (in the order
 * of their names, with -R also those of its subfolders), or "-" for standard input. */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define FILES_FLAGS                                                                                \
    {"file", 'f', FLAG_REPEATED, "FILE", "A file, a folder, or - for standard input; several may follow."}, \
    {"recursive", 'R', FLAG_SWITCH, NULL, "Include the subfolders of a folder."}
#define FILES_NAMESPACE_FLAG                                                                       \
    {"namespace", 'n', FLAG_TEXT, "NAME",                                                          \
     "Namespace of the documents that name none; a document that names another is an error."}
#define FILES_SKIP_FLAG                                                                            \
    {"skip-kinds", 0, FLAG_TEXT, "KIND[,...]|all",                                                 \
     "Skip documents of these kinds, with a warning for each. Of the kinds that weft supports, " \
     "only those of the Kubernetes Gateway API are skipped."}

struct args;

/* Told one file: its name ("(stdin)" for -) and its text, which live for the call. -1 with err ends
 * the walk. */
typedef int files_visit(void *arg, struct str name, struct str text, struct err *err);

int files_each(const struct args *a, files_visit *visit, void *arg, struct err *err) MUST_USE;
/* The same with another limit for a file than LIMIT_APPLY_BYTES. */
int files_each_within(const struct args *a, size_t file_bytes_max, files_visit *visit, void *arg,
                      struct err *err) MUST_USE;
/* All of them as a body of the type FILES_TYPE. */
int files_body(const struct args *a, struct buf *out, struct err *err) MUST_USE;
