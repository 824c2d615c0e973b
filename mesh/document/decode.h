/* Documents into the model, by the schema tables.
 *
 * Flow:      text -> yaml/json/INI reader -> node -> object (envelope, then the spec by its
 *            table) -> validate_object.
 * Ownership: objects live in the arena given and point into the nodes there; `text` must live as
 *            long as the arena.
 * Errors:    every problem is a finding with file, line, column, document and JSON pointer. Nothing
 *            is ignored: a field without a row is WEFT1203, one not built yet WEFT1601, one without
 *            meaning outside a cluster WEFT1501.
 * Limits:    new input is read with a budget. It is then held to the bounds of its lists
 *            (field_bound) too, and nothing is read after the first that is exceeded. Stored
 *            documents are read without one, because an earlier release may have had no such bound.
 */
#pragma once

#include "mesh/format/findings.h"
#include "mesh/format/read_budget.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/kinds.h"

/* AUTO: INI if the file's name ends in .ini, or if it says nothing and the text begins with
 * "[Kind"; JSON if the first character is '{' or '['; else YAML. */
enum syntax { SYNTAX_AUTO, SYNTAX_YAML, SYNTAX_JSON, SYNTAX_INI };

/* The file name endings of documents; NULL-terminated, for file_list(). */
extern const char *const document_endings[];

/* Reader, decode and validate_object for each document and each item of a List. Objects with errors
 * are not appended. -1 if there was any error. It has no budget. */
int documents_parse(struct str text, struct str file, enum syntax syntax, struct arena *a,
                    struct object_list *out, struct findings *f) MUST_USE;

/* A document of a foreign kind that was skipped. It lives in the arena of the objects. */
struct skipped_document {
    struct skipped_document *next;
    struct object_meta meta; /* without a kind */
    const struct node *root;
    bool is_named; /* its kind was, and not "all" */
};

/* Options for documents_read(). */
struct documents_how {
    enum syntax syntax;
    struct read_budget *budget; /* for all files of the input; NULL: the text was stored */
    /* Only the names count, so a document with a list over its bound is appended, without a node or
     * a spec. It may have been stored before there was such a bound. */
    bool is_for_deletion;
    /* Documents whose only errors are that something is not supported yet (WEFT1601) are appended,
     * too; -1 if there was any other error. */
    bool takes_not_yet;
    /* Kinds to skip, by comma, or "all": those that we do not know or cannot mean anything by.
     * Of our kinds, only those of the Kubernetes Gateway API are skipped, as they were before they
     * were supported. Each skipped document is a warning. */
    struct str skip_kinds;
    struct skipped_document **skipped; /* they are put in front of this list; may be NULL */
    /* The namespace of documents that name none, instead of "default". A document that names
     * another is then an error. */
    struct str ns;
    /* May replace a document of another kind by a list of ours, or report why it cannot; it returns
     * NULL to leave the document alone. */
    const struct node *(*translate)(void *arg, const struct node *root,
                                    const struct node_document *doc, struct arena *a,
                                    struct findings *f);
    void *translate_arg;
};
int documents_read(struct str text, struct str file, const struct documents_how *how,
                   struct arena *a, struct object_list *out, struct findings *f) MUST_USE;
/* The two halves of documents_read(), for a caller that decodes the same text twice. After an
 * error, `out` has the documents that could be read. */
int documents_load(struct str text, struct str file, const struct documents_how *how,
                   struct arena *a, struct node_document **out, struct findings *f) MUST_USE;
void documents_decode(const struct node_document *docs, const struct documents_how *how,
                      struct arena *a, struct object_list *out, struct findings *f);

/* Whether `skip_kinds` names this kind of ours, and it is one that can be skipped. */
bool documents_skips_kind(struct str skip_kinds, const struct kind *k);

/* A section of a settings file, as a message of the schema: `out` is cleared and gets its defaults.
 * -1 with findings at file and line. */
int decode_settings(const struct schema *s, const struct node *n, struct str file, struct arena *a,
                    void *out, struct findings *f) MUST_USE;
