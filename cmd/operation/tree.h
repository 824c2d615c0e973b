/* Edits of a document's tree. Paths are names of members with dots between them.
 *
 * Ownership: new nodes live in the arena given, and borrow their keys and texts.
 */
#pragma once

#include "mesh/format/node.h"

/* Return the node at the path. It is added, with this kind, if it is absent. */
struct node *tree_make(struct arena *a, struct node *map, const char *path, enum node_kind kind);
/* Replace or add a member; with NULL, remove it. */
void tree_put(struct node *map, struct str key, struct node *value);
/* Set the string at the path. An empty one changes nothing. */
void tree_set(struct arena *a, struct node *map, const char *path, struct str text);
void tree_set_number(struct arena *a, struct node *map, const char *path, uint64_t value);
/* Append an empty map to the list at the path, and return it. */
struct node *tree_add(struct arena *a, struct node *map, const char *path);
/* Append a string to the list at the path, unless that has it. */
void tree_add_text(struct arena *a, struct node *map, const char *path, struct str text);
/* Return the item of a list, which may be NULL, that is this text in any case; or NULL. */
struct node *tree_find_text(const struct node *list, struct str text);
/* Is the member this text, or a list that has it? */
bool tree_has(const struct node *map, const char *path, struct str text);
void tree_insert(struct node *list, struct node *before, struct node *item); /* NULL: at the end */
/* Take a node, which may be NULL, out of its parent. Its `next` stays valid. */
void tree_remove(struct node *n);
/* The same, and then for each parent below `top` that has become empty. */
void tree_prune(struct node *n, const struct node *top);
