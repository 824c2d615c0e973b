/* Build a document that is derived from others. A new node has the position of its parent, so that
 * findings point into the input. */
#pragma once

#include "mesh/format/node.h"

/* Add a member, or with a key of NULL an element. Returns `child`. */
static inline struct node *derived_add(struct node *to, const char *key, struct node *child)
{
    if (child->line == 0) {
        child->line = to->line;
        child->column = to->column;
    }
    child->key_line = child->line;
    child->key_column = child->column;
    if (key)
        node_set(to, str_from(key), child);
    else
        node_append(to, child);
    return child;
}

static inline void derived_text(struct arena *a, struct node *to, const char *key, struct str text)
{
    derived_add(to, key, node_string(a, text));
}

static inline struct node *derived_map(struct arena *a, struct node *to, const char *key)
{
    return derived_add(to, key, node_new(a, NODE_MAP));
}

static inline struct node *derived_list(struct arena *a, struct node *to, const char *key)
{
    return derived_add(to, key, node_new(a, NODE_LIST));
}

static inline void derived_number(struct arena *a, struct node *to, const char *key, int64_t value)
{
    derived_add(to, key, node_number(a, value));
}

/* A document of networking.istio.io, with metadata and an empty spec. It has the position of
 * `origin`, which may be NULL. */
static inline struct node *derived_document(struct arena *a, const struct node *origin,
                                            const char *kind, struct str ns, struct str name)
{
    struct node *root = node_new(a, NODE_MAP), *meta;

    root->line = origin ? origin->line : 0;
    root->column = origin ? origin->column : 0;
    derived_text(a, root, "apiVersion", STR("networking.istio.io/v1"));
    derived_text(a, root, "kind", str_from(kind));
    meta = derived_map(a, root, "metadata");
    derived_text(a, meta, "name", name);
    derived_text(a, meta, "namespace", ns);
    derived_map(a, root, "spec");
    return root;
}
