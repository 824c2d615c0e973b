#include "mesh/base/text_index.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/ascii.h"
#include "mesh/base/bounded.h"

/* The text of a key is in lower case, so capital letters are free to be its operators. */
enum {
    SYMBOL_END = 'A',
    SYMBOL_SEGMENT = 'B',
    SYMBOL_REVERSE = 'C', /* the rest of the text is read from its end */
    SYMBOL_ANY = 'D',     /* ends each key, so that none is the beginning of another */
};

struct text_index_entry {
    struct str key;
    uint32_t item;
};

/* A node. Its label is a leaf's if it ends with SYMBOL_ANY. */
struct text_index {
    const char *label;
    union {
        struct text_index *children; /* those that begin with an operator come last */
        uint32_t *items;             /* ascending */
    };
    uint32_t count;
    uint16_t label_bytes;
    uint8_t operator_count; /* of the children */
    char first;             /* of the label */
};

/* ---- keys ---- */

static void add_symbol(struct text_key *k, char symbol)
{
    if (k->count < TEXT_KEY_MAX)
        NEXT_IN(k->symbols, k->count) = symbol;
}

void text_key_add(struct text_key *k, struct str text)
{
    for (size_t i = 0; i < text.n; i++)
        add_symbol(k, ascii_lower(text.p[i]));
}

void text_key_add_segment(struct text_key *k)
{
    add_symbol(k, SYMBOL_SEGMENT);
}

void text_key_add_end(struct text_key *k)
{
    add_symbol(k, SYMBOL_END);
}

void text_key_add_suffix(struct text_key *k, struct str suffix)
{
    if (suffix.n > 0)
        add_symbol(k, SYMBOL_REVERSE);
    for (size_t i = suffix.n; i > 0; i--)
        add_symbol(k, ascii_lower(suffix.p[i - 1]));
}

/* ---- building ---- */

void text_index_add(struct text_index_builder *b, const struct text_key *k, size_t item)
{
    char *key = arena_alloc(&b->keys, k->count + 1);

    *str_put(key, (struct str){k->symbols, k->count}) = SYMBOL_ANY;
    ARRAY_PUSH(b->entries, b->count, b->cap,
               (struct text_index_entry){.key = {key, k->count + 1}, .item = (uint32_t)item});
}

static bool is_operator(char symbol)
{
    return symbol >= SYMBOL_END && symbol <= SYMBOL_ANY;
}

static int rank(char symbol)
{
    return (unsigned char)symbol + (is_operator(symbol) ? 256 : 0);
}

static size_t common_bytes(struct str a, struct str b, size_t from)
{
    while (from < a.n && from < b.n && a.p[from] == b.p[from])
        from++;
    return from;
}

static int compare_entries(const void *a, const void *b)
{
    const struct text_index_entry *x = a, *y = b;
    const size_t at = common_bytes(x->key, y->key, 0);

    if (at < x->key.n)
        return rank(x->key.p[at]) - rank(y->key.p[at]);
    return x->item < y->item ? -1 : x->item > y->item;
}

/* The entries are sorted, and their keys are equal before `from`. */
static void build_node(struct text_index *node, const struct text_index_entry *e, size_t count,
                       size_t from, struct arena *a)
{
    const size_t to = common_bytes(e->key, e[count - 1].key, from);
    const struct str label = arena_str(a, str_sub(e->key, from, to - from));
    size_t start = 0;

    *node = (struct text_index){
        .label = label.p, .label_bytes = (uint16_t)label.n, .first = e->key.p[from]};
    if (to == e->key.n) {
        node->items = ARENA_ARRAY(a, count, uint32_t);
        for (; node->count < count; node->count++)
            node->items[node->count] = e[node->count].item;
        return;
    }
    for (size_t i = 0; i < count; i++)
        node->count += i == 0 || e[i].key.p[to] != e[i - 1].key.p[to];
    node->children = ARENA_ARRAY(a, node->count, struct text_index);
    for (size_t k = 0; k < node->count; k++) {
        size_t end = start + 1;

        while (end < count && e[end].key.p[to] == e[start].key.p[to])
            end++;
        build_node(&node->children[k], e + start, end - start, to, a);
        if (is_operator(node->children[k].first))
            node->operator_count++;
        start = end;
    }
}

const struct text_index *text_index_build(struct text_index_builder *b, struct arena *a)
{
    struct text_index *root = NULL;

    if (b->count > 0) {
        qsort(b->entries, b->count, sizeof(*b->entries), compare_entries);
        root = ARENA_NEW(a, struct text_index);
        build_node(root, b->entries, b->count, 0, a);
    }
    mem_free(b->entries);
    arena_done(&b->keys);
    *b = (struct text_index_builder){0};
    return root;
}

/* ---- searching ---- */

struct search {
    size_t lowest;
    text_index_accept_fn *accept;
    void *arg;
};

/* What is left of the text. */
struct rest {
    const char *p;
    size_t n;
    bool is_reversed;
};

static inline char next_symbol(const struct rest *r)
{
    return ascii_lower(r->p[r->is_reversed ? r->n - 1 : 0]);
}

static inline void skip_symbol(struct rest *r)
{
    r->p += !r->is_reversed;
    r->n--;
}

static inline bool take(struct rest *r, char symbol)
{
    if (r->n > 0 && next_symbol(r) == symbol) {
        skip_symbol(r);
        return true;
    }
    while (symbol == SYMBOL_SEGMENT && r->n > 0 && next_symbol(r) != '/')
        skip_symbol(r);
    r->is_reversed |= symbol == SYMBOL_REVERSE;
    return symbol == SYMBOL_END ? r->n == 0 : is_operator(symbol);
}

static void try_items(const struct text_index *leaf, struct search *s)
{
    for (size_t i = 0; i < leaf->count && leaf->items[i] < s->lowest; i++) {
        if (s->accept(s->arg, leaf->items[i]))
            s->lowest = leaf->items[i];
    }
}

/* The most specific keys come first, because their items are usually the lowest. */
static void search_node(const struct text_index *node, const struct rest *from, struct search *s)
{
    const size_t literal_count = node->count - node->operator_count;
    struct rest r = *from;

    for (size_t i = 0; i < node->label_bytes; i++) {
        if (node->label[i] == SYMBOL_ANY) {
            try_items(node, s);
            return;
        }
        if (!take(&r, node->label[i]))
            return;
    }
    for (size_t i = 0; r.n > 0 && i < literal_count; i++) {
        if (node->children[i].first == next_symbol(&r)) {
            search_node(&node->children[i], &r, s);
            break;
        }
    }
    for (size_t i = literal_count; i < node->count; i++)
        search_node(&node->children[i], &r, s);
}

size_t text_index_find(const struct text_index *x, struct str text, size_t limit,
                       text_index_accept_fn *accept, void *arg)
{
    struct search s = {limit, accept, arg};

    if (x && limit > 0)
        search_node(x, &(struct rest){.p = text.p, .n = text.n}, &s);
    return s.lowest;
}
