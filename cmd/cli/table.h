/* Tables for people, from JSON lists: a column is a heading and a path in each item. */
#pragma once

#include "mesh/format/node.h"

struct table_column {
    const char *heading; /* NULL ends the list */
    const char *path;    /* "metadata.name"; a list or map is printed joined by commas, and
                          * "list[].name" is that member of each element */
};

/* `items` NULL: `root` is the only row. Columns that a terminal has no room for are printed
 * below their row; in a pipe every row is one line. */
void table_print(const struct node *root, const struct node *items,
                 const struct table_column *columns);
/* From now on, print tables as in a pipe. */
void table_stop_folding(void);
bool table_is_folded(void);

#define TABLE_WIDE_MAX 8 /* with the end of the list */
/* With those of the columns `more`, which may be NULL, that have a value. No row is folded. */
void table_print_wide(const struct node *root, const struct node *items,
                      const struct table_column *columns, const struct table_column *more);

extern const struct table_column table_objects[], table_hosts[], table_services[],
    table_endpoints[], table_certificates[], table_tokens[], table_revisions[], table_audit[], table_failures[], table_mesh_failures[];
