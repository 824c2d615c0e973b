#include "cmd/server/change/owner.h"

#include "cmd/server/publish/publish.h"

static struct str owner_of(const struct object *o)
{
    return o ? labels_get(&o->meta.annotations, STR(OWNER_ANNOTATION)) : STR_NONE;
}

static void mark(struct object *o, struct str owner, struct arena *a)
{
    const struct labels *old = &o->meta.annotations;
    struct labels new = {.items = ARENA_ARRAY(a, old->count + 1, struct label)};

    for (size_t i = 0; i < old->count; i++) {
        if (!str_eq(old->items[i].key, STR(OWNER_ANNOTATION)))
            new.items[new.count++] = old->items[i];
    }
    new.items[new.count++] = (struct label){STR(OWNER_ANNOTATION), arena_str(a, owner)};
    o->meta.annotations = new;
}

static void prune(struct change *x, struct publish *p)
{
    struct related related = {.arena = x->arena};
    struct object_list owned;
    struct map listed;

    related_add(&related, publish_index(p), RELATED_OWNER, x->owner);
    owned = related_sorted(&related);
    map_init(&listed);
    for (size_t i = 0; i < x->objects.count; i++)
        map_put(&listed, object_label(x->arena, &x->objects.items[i]->meta), x);
    for (size_t i = 0; i < owned.count; i++) {
        const struct object *o = owned.items[i];

        if (str_eq(owner_of(o), x->owner) && (x->ns.n == 0 || str_eq(o->meta.ns, x->ns)) &&
            !documents_skips_kind(x->skip_kinds, o->meta.kind) && !change_passes_over(x, o) &&
            !map_get(&listed, object_label(x->arena, &o->meta)))
            change_add_deletion(x, &o->meta);
    }
    map_done(&listed);
}

/* A site shares its backends with others, so their PeerAuthentications outlast it. */
static struct str new_owner_of(const struct change *x, const struct object *o)
{
    const bool is_shared =
        o->meta.kind->id == KIND_PEER_AUTHENTICATION && str_starts(x->owner, STR(SITE_OWNER));

    return is_shared ? STR_NONE : x->owner;
}

void owner_settle(struct change *x, struct publish *p, struct findings *conflicts)
{
    for (size_t i = 0; i < x->objects.count - x->deletion_count; i++) {
        struct object *o = x->objects.items[i];
        struct str held = owner_of(validate_index_find(publish_index(p), &o->meta));
        struct str owner = new_owner_of(x, o), wanted = owner.n ? owner : owner_of(o);

        if (wanted.n && held.n && !str_eq(held, wanted) && !x->takes_over)
            object_report(conflicts, &o->meta, NULL, FIND_CONFLICT, SEVERITY_ERROR,
                          "it belongs to the owner \"%.*s\"", STR_ARG(held))
                ->hint =
                arena_printf(x->arena, "leave it out, or move it with --owner %.*s --take-over",
                             STR_ARG(wanted));
        if (owner.n)
            mark(o, owner, x->arena);
        else if (held.n && owner_of(o).n == 0)
            mark(o, held, x->arena);
    }
    if (x->prunes && x->owner.n)
        prune(x, p);
}
