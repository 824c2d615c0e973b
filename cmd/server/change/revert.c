#include "cmd/server/change/revert.h"

#include "cmd/server/change/restored.h"
#include "cmd/server/change/unconfirmed.h"
#include "mesh/analysis/access_change.h"

static void report_changed_again(struct change *x, const struct revision_object *o,
                                 const struct revision_object *stored)
{
    const struct str how = stored ? arena_printf(x->arena, "changed again by %.*s",
                                                 STR_ARG(change_name_revision(x, stored->revision)))
                                  : STR("deleted since");

    findings_add(&x->result->conflicts, FIND_CONFLICT, SEVERITY_ERROR, "%.*s %.*s/%.*s was %.*s",
                 STR_ARG(o->kind), STR_ARG(o->ns), STR_ARG(o->name), STR_ARG(how))
        ->hint = arena_printf(x->arena, "edit it, or undo its later changes too: %.*s",
                              STR_ARG(restored_command(x, o)));
    x->result->refusal = arena_printf(x->arena,
                                      "revision %lld cannot be taken back alone, because later "
                                      "ones have changed its documents; nothing was changed",
                                      (long long)x->restore + 1);
}

static void warn_of_remainder(struct change *x, const struct revision_object *o)
{
    const struct finding *f = findings_add(
        &x->findings, FIND_WARNING, SEVERITY_WARNING,
        "%.*s %.*s/%.*s keeps what revision %lld changed, or a part of it, because a later one has "
        "taken access away",
        STR_ARG(o->kind), STR_ARG(o->ns), STR_ARG(o->name), (long long)x->restore + 1);

    if (x->is_undo && f == x->findings.first) /* the history names one, and the log all */
        x->message = arena_printf(x->arena, "%.*s; %.*s", STR_ARG(x->message), STR_ARG(f->detail));
}

/* Nobody may be there to resolve a conflict when an unconfirmed revision is undone. */
static void take_back_part(struct change *x, const struct access_others *others,
                           struct revision_pair *p, struct str present)
{
    const struct revision_object *o = &p->after;
    struct str text;

    if (!unconfirmed_take_back(others, p, present, x->arena, &text))
        warn_of_remainder(x, o);
    p->after = (struct revision_object){
        .kind = o->kind, .ns = o->ns, .name = o->name, .object = text, .file = o->file};
}

static bool is_policy(const struct revision_object *o)
{
    return str_eq(o->kind, STR("AuthorizationPolicy"));
}

/* Add the policies that later revisions have changed or deleted, as they were. */
static int add_former_policies(struct change *x, struct access_others *others, struct err *err)
{
    struct revisions *r = x->to->server->revisions;
    struct revision_comparison c;
    bool is_done = false;
    size_t policies = 0;

    for (size_t i = 0; i < x->comparison.count; i++)
        policies += is_policy(&x->comparison.pairs[i].after);
    if (policies == 0)
        return 0;
    if (revision_compare_begin(r, x->restore + 1, revision_current(r), x->arena, &c, err))
        return -1;
    while (!is_done) {
        if (revision_compare_step(r, &c, &is_done, err))
            return -1;
    }
    for (size_t i = 0; i < c.count; i++) {
        const struct revision_object *o = &c.pairs[i].before;
        struct object_list list = {0};
        struct findings ignored;

        findings_init(&ignored, x->arena);
        if (is_policy(o) && o->object.n && o->revision <= x->restore &&
            documents_parse(o->object, o->file, SYNTAX_JSON, x->arena, &list, &ignored) == 0 &&
            list.count == 1)
            access_others_add(others, list.items[0]);
    }
    return 0;
}

/* An ALLOW policy that was one among several may have become the last. Without it, those whom the
 * later revision has shut out would be let in, and everybody else. */
static bool has_become_last(const struct access_others *now, const struct access_others *then,
                            const struct revision_pair *p)
{
    const struct revision_object *o = &p->after;

    return is_policy(o) && access_change_can_open(now, o->kind, p->before.object, o->object) &&
           !access_change_can_open(then, o->kind, p->before.object, o->object);
}

static void report_last_policy(struct change *x, const struct revision_object *o)
{
    findings_add(&x->result->conflicts, FIND_CONFLICT, SEVERITY_ERROR,
                 "%.*s %.*s/%.*s has since become the last ALLOW policy of its workloads, so "
                 "everybody could call them without it",
                 STR_ARG(o->kind), STR_ARG(o->ns), STR_ARG(o->name))
        ->hint = STR("remove its rules with weft edit, or delete it with weft delete");
}

int revert_rebase(struct change *x, bool is_unconfirmed, struct err *err)
{
    struct revision_comparison *c = &x->comparison;
    struct access_others now, then;
    size_t count = 0;
    int rc;

    change_find_others(x, &now);
    change_find_others(x, &then);
    rc = add_former_policies(x, &then, err);
    for (size_t i = 0; rc == 0 && i < c->count; i++) {
        struct revision_pair *p = &c->pairs[i];
        const struct revision_object *stored =
            revision_get(x->to->server->revisions, p->after.kind, p->after.ns, p->after.name);
        const struct str present = stored ? stored->object : STR_NONE;

        if (str_eq(present, p->after.object))
            continue;
        if (str_eq(present, p->before.object) && has_become_last(&now, &then, p)) {
            (is_unconfirmed ? warn_of_remainder : report_last_policy)(x, &p->after);
            continue;
        }
        if (!str_eq(present, p->before.object) && is_unconfirmed)
            take_back_part(x, &now, p, present);
        else if (!str_eq(present, p->before.object))
            report_changed_again(x, &p->after, stored);
        if (!str_eq(present, p->after.object))
            c->pairs[count++] = *p;
    }
    c->count = count;
    access_others_done(&now);
    access_others_done(&then);
    return rc;
}
