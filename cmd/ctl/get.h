/* weft get, and what other commands share with it: how documents are named and listed.
 *
 * Errors:    printed to standard error.
 */
#pragma once

#include "cmd/cli/get_pages.h"
#include "cmd/cli/table.h"
#include "mesh/kinds/kinds.h"

#define GET_NAMESPACE_FLAG {"namespace", 'n', FLAG_TEXT, "NAME", "Namespace (default \"default\")."}
#define GET_SELECTOR_FLAGS                                                                         \
    {"all-namespaces", 'A', FLAG_SWITCH, NULL, "Include all namespaces."},                         \
        {"selector", 'l', FLAG_TEXT, "SELECTOR", "Only documents with these labels: app=web."}
#define GET_PAGE_FLAGS                                                                             \
    {"limit", 0, FLAG_TEXT, "N", "Show at most N items; 0 stands for all."},                       \
        {"continue", 0, FLAG_TEXT, "TOKEN", "Continue a list where --limit has cut it."}

int get_run(const struct args *a);
/* Fetch a list and print it as -o says. Returns an exit code. */
int get_list(const struct args *a, struct str path, const struct table_column *columns);

/* The name by which commands know the document's kind. It differs from `kind` where two groups of
 * kinds use one word. */
struct str get_kind_name(const struct node *document);
/* Read KIND, KIND NAME or KIND/NAME from the arguments; NULL if it is no kind. */
const struct kind *get_target(const struct args *a, struct str *name);
void get_document_path(const struct args *a, const struct kind *k, struct str name,
                       struct buf *out);
/* The path of the document or the documents that the arguments and flags select. */
int get_path(const struct args *a, struct buf *out) MUST_USE;

void get_print_more(const struct call *c); /* say how to continue, if the list was cut */

/* What `get` shows besides documents; NULL past the end. */
const char *ctl_list_name(size_t i);
/* The command line that shows what `noun` stands for, such as "weft get hosts" for "node", or with
 * a name "weft describe host NAME". Returns NULL if the word means nothing here. */
const char *get_command_for(struct str noun, struct str name, struct arena *a);
