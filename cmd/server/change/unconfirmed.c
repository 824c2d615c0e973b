#include "cmd/server/change/unconfirmed.h"

#include "cmd/server/change/merge.h"
#include "cmd/server/publish/publish.h"
#include "mesh/analysis/access_change.h"
#include "mesh/base/limits.h"
#include "mesh/document/encode.h"
#include "mesh/format/json.h"

/* ---- later changes ---- */

bool unconfirmed_is_ended_by(const struct change *x)
{
    const int64_t revision = revision_unconfirmed(x->to->server->revisions);

    return x->restore >= 0 && x->restored_namespaces.n == 0 && !x->restored_kind &&
           (x->reverts ? x->restore == revision - 1 : x->restore < revision);
}

static const struct revision_object *stored_of(const struct change *x, size_t i)
{
    const struct revision_change *c = &x->result->changes[i];

    return revision_get(x->to->server->revisions, c->kind, c->ns, c->name);
}

static bool takes_access_away(const struct change *x)
{
    const struct server_state *s = x->to->server;
    struct access_others others = {.root_namespace = str_from(s->settings.root_namespace)};
    size_t count;
    struct object *const *all = publish_objects(s->publish, &count);
    struct map changed = {0};
    bool does = false;

    /* The question is about the reverse change, which starts from the result of this one. */
    others.arena = x->arena;
    for (size_t i = 0; i < x->objects.count; i++) {
        map_put(&changed, object_label(x->arena, &x->objects.items[i]->meta), &others);
        if (!change_deletes(x, i))
            access_others_add_former(&others, x->objects.items[i]);
    }
    for (size_t i = 0; i < count; i++) {
        access_others_add(&others, all[i]);
        if (!map_get(&changed, object_label(x->arena, &all[i]->meta)))
            access_others_add_former(&others, all[i]);
    }
    map_done(&changed);
    for (size_t i = 0; i < x->result->count && !does; i++) {
        const struct revision_change *c = &x->result->changes[i];
        const struct revision_object *stored = stored_of(x, i);

        does =
            access_change_can_open(&others, c->kind, c->object, stored ? stored->object : STR_NONE);
    }
    access_others_done(&others);
    return does;
}

/* Were all its documents written after that revision? Then it repeats a change that was taken. */
static bool repeats_later_change(const struct change *x, int64_t revision)
{
    size_t i = 0;

    while (i < x->result->count && stored_of(x, i) && stored_of(x, i)->revision > revision)
        i++;
    return i > 0 && i == x->result->count;
}

/* A request that changes nothing is refused too, unless it expects the undo: what it finds in place
 * may be gone in a moment. */
static bool is_taken(const struct change *x, int64_t revision, bool changes)
{
    if (x->confirm_ms)
        return !changes && revision == x->result->revision;
    if (x->restore >= revision || unconfirmed_is_ended_by(x))
        return true;
    return changes ? takes_access_away(x) : repeats_later_change(x, revision);
}

static void warn_of_shared(struct change *x, int64_t revision)
{
    for (size_t i = 0; i < x->result->count; i++) {
        const struct revision_object *o = stored_of(x, i);

        if (o && o->revision == revision && x->result->results[i] == REVISION_CHANGED)
            findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                         "revision %lld has changed %.*s %.*s/%.*s too, and awaits confirmation; "
                         "its undo leaves this document alone if it could give access there",
                         (long long)revision, STR_ARG(o->kind), STR_ARG(o->ns), STR_ARG(o->name));
    }
}

void unconfirmed_check(struct change *x, bool changes)
{
    const int64_t revision = revision_unconfirmed(x->to->server->revisions);

    if (!revision)
        return;
    if (is_taken(x, revision, changes)) {
        if (!unconfirmed_is_ended_by(x))
            warn_of_shared(x, revision);
        return;
    }
    findings_add(x->dry_run ? &x->findings : &x->result->conflicts,
                 x->dry_run ? FIND_WARNING : FIND_CONFLICT,
                 x->dry_run ? SEVERITY_WARNING : SEVERITY_ERROR,
                 "%.*s awaits confirmation, and until then a change is taken only if it takes "
                 "access away%s",
                 STR_ARG(change_name_revision(x, revision)),
                 x->confirm_ms ? " and needs no confirmation" : "")
        ->hint = arena_printf(x->arena, "weft confirm %lld, or weft revert %lld",
                              (long long)revision, (long long)revision);
}

/* ---- the undo of a document that was changed again ---- */

/* The canonical JSON of a document; empty if it is not valid. */
static struct str canonical(const struct node *document, struct arena *a)
{
    struct object_list list = {0};
    struct str json = STR_NONE;
    struct findings f;
    struct buf text;

    findings_init(&f, a);
    buf_init(&text, LIMIT_OBJECT_BYTES);
    json_write(document, 0, &text);
    if (!text.failed &&
        documents_parse(arena_str(a, buf_str(&text)), STR_NONE, SYNTAX_JSON, a, &list, &f) == 0 &&
        list.count == 1) {
        buf_clear(&text);
        json_write(encode_object(list.items[0], a), 0, &text);
        json = text.failed ? STR_NONE : arena_str(a, buf_str(&text));
    }
    buf_done(&text);
    return json;
}

bool unconfirmed_take_back(const struct access_others *others, const struct revision_pair *p,
                           struct str present, struct arena *a, struct str *out)
{
    struct merge_result merged;
    struct str json;
    struct node *from, *to, *onto;
    struct err ignored;

    *out = present;
    if (p->after.object.n == 0) {
        if (!access_change_can_open(others, p->after.kind, present, STR_NONE))
            *out = STR_NONE;
        return out->n == 0;
    }
    if (p->before.object.n == 0 || present.n == 0 ||
        json_read(p->before.object, a, &from, &ignored) ||
        json_read(p->after.object, a, &to, &ignored) || json_read(present, a, &onto, &ignored))
        return false;
    merged = merge_documents(from, to, onto, a);
    json = canonical(merged.document, a);
    if (json.n == 0 || access_change_can_open(others, p->after.kind, present, json))
        return false;
    *out = json;
    return merged.is_complete;
}
