#include "cmd/server/change/partial.h"

#include "cmd/server/publish/publish.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/document/encode.h"

static bool has_children(const struct node *n)
{
    return n->kind == NODE_MAP || n->kind == NODE_LIST;
}

/* Find the child of `parent` that stands for the same thing as `child` of another node. */
static const struct node *find_same(const struct node *parent, const struct node *child)
{
    const struct str name = node_text(child, "name");

    if (parent->kind == NODE_MAP)
        return node_get(parent, child->key);
    for (const struct node *n = parent->first; n; n = n->next) {
        if (name.n ? str_eq(node_text(n, "name"), name) : node_eq(n, child))
            return n;
    }
    return NULL;
}

static void put(struct node *parent, struct str key, struct node *child)
{
    if (parent->kind == NODE_MAP)
        node_set(parent, key, child);
    else
        node_append(parent, child);
}

/* A list of plain values, such as addresses, is one setting. */
static bool is_combined(const struct node *part)
{
    return part->kind == NODE_MAP ||
           (part->kind == NODE_LIST && part->first && has_children(part->first));
}

static struct node *add(const struct node *stored, const struct node *part, struct arena *a)
{
    struct node *whole;

    if (part->kind == NODE_NULL || (part->kind == NODE_LIST && !part->first &&
                                    stored->kind == NODE_LIST && is_combined(stored)))
        return node_copy(a, stored);
    if (!is_combined(part) || part->kind != stored->kind)
        return node_copy(a, part);
    whole = node_new(a, part->kind);
    whole->line = part->line;
    whole->column = part->column;
    for (const struct node *n = stored->first; n; n = n->next) {
        const struct node *given = find_same(part, n);

        if (given && part->kind == NODE_MAP)
            put(whole, n->key, add(n, given, a));
        else
            put(whole, n->key, node_copy(a, given ? given : n));
    }
    for (const struct node *n = part->first; n; n = n->next) {
        if (!find_same(stored, n))
            put(whole, n->key, node_copy(a, n));
    }
    return whole;
}

/* Both are canonical. Returns NULL if nothing is left. */
static struct node *subtract(const struct node *stored, const struct node *part, struct arena *a)
{
    struct node *rest = node_new(a, stored->kind);

    for (const struct node *n = stored->first; n; n = n->next) {
        const struct node *given = find_same(part, n);
        struct node *kept = given ? NULL : node_copy(a, n);

        if (given && stored->kind == NODE_MAP)
            kept = subtract(n, given, a);
        if (kept)
            put(rest, n->key, kept);
    }
    return rest->count > 0 ? rest : NULL;
}

/* Returns NULL if the stored document is to be deleted. */
static struct node *combine(const struct change *x, const struct object *stored,
                            const struct object *part)
{
    struct arena *a = x->arena;
    const struct node *before = encode_object(stored, a);
    struct node *spec, *whole;

    if (!x->deleting)
        return add(before, part->node, a);
    spec = subtract(encode_spec(stored, a), encode_spec(part, a), a);
    if (!spec)
        return NULL;
    whole = node_new(a, NODE_MAP);
    for (const struct node *n = before->first; n; n = n->next)
        node_set(whole, n->key, str_eq(n->key, STR("spec")) ? spec : node_copy(a, n));
    return whole;
}

static void complete_one(struct change *x, size_t i)
{
    struct object **items = x->objects.items;
    const struct object_meta *m = &items[i]->meta;
    const struct object *stored = validate_index_find(publish_index(x->to->server->publish), m);
    struct node_document whole = {.file = m->file, .number = m->document};
    struct object_list decoded = {0};
    /* A part may be taken out of a document that is over a bound. */
    const struct documents_how how = {.budget = x->deleting ? NULL : &x->budget};

    whole.root = stored ? combine(x, stored, items[i]) : NULL;
    if (whole.root)
        documents_decode(&whole, &how, x->arena, &decoded, &x->findings);
    if (decoded.count == 0)
        return;
    if (x->deleting) {
        const size_t first_deletion = x->objects.count - x->deletion_count--;

        items[i] = items[first_deletion];
        i = first_deletion;
    }
    items[i] = decoded.items[0];
}

void partial_complete(struct change *x)
{
    bool has_part = false;

    for (size_t i = 0; i < x->objects.count; i++) {
        const enum kind_id kind = x->objects.items[i]->meta.kind->id;

        if (kind != KIND_MESH_CONFIG && kind != KIND_MESH_NETWORKS)
            continue;
        has_part = true;
        complete_one(x, i);
    }
    if (!has_part)
        findings_add(&x->findings, FIND_ENVELOPE, SEVERITY_ERROR,
                     "only a MeshConfig or a MeshNetworks can be partial, and none was sent");
}
