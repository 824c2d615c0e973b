/* Stored documents that leave access wider than they say, and changes that make them so. */
#include "mesh/analysis/parts.h"

#include "mesh/schema/namespace_list.h"

#define KIND_BIT(kind) (UINT64_C(1) << (kind))

_Static_assert(KIND_COUNT <= 64, "a kind is a bit");

/* The checks whose unsafe findings can last. They must work on documents without nodes. */
static const struct {
    enum kind_id kind;
    void (*check)(struct world *w, const struct check *c, const struct object *o);
    uint64_t reads; /* a change of these kinds can make an untouched document unsafe */
} checks[] = {
    {KIND_AUTHORIZATION_POLICY, policies_check, KIND_BIT(KIND_REQUEST_AUTHENTICATION)},
};

void unsafe_check(struct world *w, const struct object *o, struct findings *f)
{
    struct findings own;

    findings_init(&own, f->arena);
    for (size_t i = 0; i < COUNT(checks); i++) {
        if (checks[i].kind == o->meta.kind->id)
            checks[i].check(w, &(struct check){&o->meta, &own}, o);
    }
    for (const struct finding *x = own.first; x; x = x->next) {
        if (x->is_unsafe)
            findings_take(f, x);
    }
}

static void visit_kinds(struct world *w, uint64_t kinds, validate_unsafe_fn *found, void *arg)
{
    for (enum kind_id kind = 0; kind < KIND_COUNT; kind++) {
        struct multimap_list list = world_of_kind(w, kind);

        for (size_t i = 0; (kinds & KIND_BIT(kind)) && i < list.count; i++) {
            struct findings f;
            struct arena a;

            arena_init(&a);
            findings_init(&f, &a);
            if (!world_is_derived(w, list.items[i]))
                unsafe_check(w, list.items[i], &f);
            if (f.first)
                found(arg, list.items[i], f.first);
            arena_done(&a);
        }
    }
}

void validate_find_unsafe(const struct validate_index *index, const struct validate_scope *scope,
                          validate_unsafe_fn *found, void *arg)
{
    uint64_t kinds = 0;
    struct world w;

    for (size_t i = 0; i < COUNT(checks); i++)
        kinds |= KIND_BIT(checks[i].kind);
    world_init(&w, index, scope);
    visit_kinds(&w, kinds, found, arg);
    world_done(&w);
}

/* The documents of other namespaces cannot hold up an editor. */
static void note_exposed(void *arg, const struct object *o, const struct finding *x)
{
    struct world *w = arg;

    (void)x;
    if (!world_touched(w, o->meta.kind->id, o->meta.ns, o->meta.name) &&
        (!w->scope || namespace_list_allows(w->scope->own_namespaces, o->meta.ns)))
        object_list_add(&w->exposed, &w->scratch, validate_index_find(w->index, &o->meta));
}

void unsafe_find_exposed(struct world *w)
{
    uint64_t changed = 0, kinds = 0;

    for (size_t i = 0; i < w->touched->count; i++)
        changed |= KIND_BIT(w->touched->items[i]->meta.kind->id);
    for (size_t i = 0; i < COUNT(checks); i++)
        kinds |= checks[i].reads & changed ? KIND_BIT(checks[i].kind) : 0;
    visit_kinds(w, kinds, note_exposed, w);
}
