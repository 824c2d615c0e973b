/* Finds the first of many patterns that a text matches, without trying each of them.
 *
 * The caller files each item, such as a route, under a key that describes the texts which the item
 * may match. The index is a radix tree of these keys. It ignores the case of letters and the end of
 * a long key, so it finds candidates, and the caller's function decides on each.
 *
 * Ownership: an index is in the arena that is passed to text_index_build.
 * Threads:   any may search an index.
 */
#pragma once

#include "mesh/base/arena.h"

#define TEXT_KEY_MAX 256u /* also bounds the depth of the tree */

/* A zeroed key stands for any text. Each function appends to what the text must begin with. */
struct text_key {
    char symbols[TEXT_KEY_MAX];
    size_t count;
};

void text_key_add(struct text_key *k, struct str text);
void text_key_add_segment(struct text_key *k); /* all up to the next slash, if anything */
/* One of these may be the last call. */
void text_key_add_end(struct text_key *k);
void text_key_add_suffix(struct text_key *k, struct str suffix); /* any text, then the suffix */

/* A zeroed builder is empty. */
struct text_index_builder {
    struct text_index_entry *entries;
    size_t count, cap;
    struct arena keys;
};

struct text_index;

void text_index_add(struct text_index_builder *b, const struct text_key *k, size_t item);
/* Frees what the builder holds. Returns NULL, which is an empty index, if nothing was added. */
const struct text_index *text_index_build(struct text_index_builder *b, struct arena *a);

/* Is called for candidates in no particular order, so it must not depend on earlier calls. */
typedef bool text_index_accept_fn(void *arg, size_t item);

/* The lowest item below `limit` that is a candidate for the text and is accepted, or `limit`. Each
 * accepted item is lower than those accepted before it. */
size_t text_index_find(const struct text_index *x, struct str text, size_t limit,
                       text_index_accept_fn *accept, void *arg);
