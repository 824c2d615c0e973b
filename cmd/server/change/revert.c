#include "cmd/server/change/revert.h"

#include "cmd/server/change/reopening.h"
#include "cmd/server/change/restored.h"
#include "cmd/server/change/unconfirmed.h"
#include "mesh/analysis/access_change.h"
#include "mesh/analysis/access_reach.h"
#include "mesh/base/bounded.h"
#include "mesh/schema/namespace_list.h"

#define LISTED_MAX      20u
#define COMPARISONS_MAX 100000u /* of two changes; further ones are taken to overlap */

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

/* ---- later revisions that took access away ---- */

/* A change of one document. */
struct step {
    struct access_reach from, to;
};

struct opening {
    struct step step;
    const struct revision_pair *pair;
    bool crosses; /* a later revision took access away from the same workloads */
};

struct crossings {
    struct change *x;
    bool is_quiet;                /* the documents are left alone, and nothing is listed */
    struct access_others lasting; /* the policies that no later revision has changed */
    struct opening *openings;
    size_t count, comparisons, listed;
};

static struct step read_step(struct str kind, struct str from, struct str to, struct arena *a)
{
    return (struct step){access_reach_read(kind, from, a), access_reach_read(kind, to, a)};
}

static bool steps_overlap(const struct step *a, const struct step *b, struct str root)
{
    return access_reach_overlaps(&a->from, &b->from, root) ||
           access_reach_overlaps(&a->from, &b->to, root) ||
           access_reach_overlaps(&a->to, &b->from, root) ||
           access_reach_overlaps(&a->to, &b->to, root);
}

static bool ends_guard(const struct step *s)
{
    return s->from.guards && !s->to.guards;
}

/* `revision` is 0 if it is not known. An editor hears only of those in their namespaces. */
static void list(struct crossings *c, int64_t revision, const struct revision_object *later,
                 const struct revision_object *o)
{
    struct change *x = c->x;
    const bool stops = !x->dry_run && !x->opens_access,
               is_named =
                   revision &&
                   namespace_list_allows(
                       x->namespaces, namespace_of_document(later->kind, later->ns, later->name));
    const struct str who = is_named ? change_name_revision(x, revision) : STR("a later revision");

    findings_add(stops ? &x->result->conflicts : &x->findings, stops ? FIND_CONFLICT : FIND_WARNING,
                 stops ? SEVERITY_ERROR : SEVERITY_WARNING,
                 "the revert can give access that %.*s took away, through %.*s %.*s%s%.*s",
                 STR_ARG(who), STR_ARG(o->kind), STR_ARG(o->ns), o->ns.n ? "/" : "",
                 STR_ARG(o->name));
    x->result->opens_access = true;
    if (stops && x->result->refusal.n == 0)
        x->result->refusal = STR("this revert could undo what a later revision took away; nothing "
                                 "was changed\n  to let those callers in, add --open-access");
}

/* Without another ALLOW policy, the one that the revert removes may have become the last. */
static void examine_later(struct crossings *c, int64_t revision, const struct revision_pair *p,
                          struct arena *a)
{
    const struct step later = read_step(p->after.kind, p->before.object, p->after.object, a);
    const bool restricts =
        access_change_can_open(&c->lasting, p->after.kind, p->after.object, p->before.object);
    bool is_listed = c->is_quiet || c->listed >= LISTED_MAX;

    if (!restricts && !ends_guard(&later))
        return;
    for (struct opening *o = c->openings; o < c->openings + c->count; o++) {
        if ((o->crosses && is_listed) || (!restricts && !ends_guard(&o->step)) ||
            (c->comparisons++ < COMPARISONS_MAX &&
             !steps_overlap(&o->step, &later, c->lasting.root_namespace)))
            continue;
        o->crosses = true;
        if (!is_listed) {
            list(c, revision, &p->after, &o->pair->after);
            c->listed++;
        }
        is_listed = true;
    }
}

static int examine_revisions(struct crossings *c, int64_t from, int64_t to, struct err *err)
{
    struct revisions *r = c->x->to->server->revisions;
    struct revision_comparison changes;
    bool is_done = false;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = revision_compare_begin(r, from, to, &a, &changes, err);
    while (rc == 0 && !is_done)
        rc = revision_compare_step(r, &changes, &is_done, err);
    for (size_t i = 0; rc == 0 && i < changes.count; i++)
        examine_later(c, to == from + 1 ? to : 0, &changes.pairs[i], &a);
    arena_done(&a);
    return rc;
}

/* The revisions beyond the limit are examined as one. */
static int examine_history(struct crossings *c, struct err *err)
{
    struct change *x = c->x;
    const struct revisions *r = x->to->server->revisions;
    const int64_t reverted = x->restore + 1, head = revision_current(r);
    const struct revision_object **policies;
    const size_t count =
        revision_list(r, STR("AuthorizationPolicy"), STR_NONE, x->arena, &policies);

    for (size_t i = 0; i < count; i++) {
        if (policies[i]->revision <= reverted)
            access_others_add(&c->lasting, access_others_decode(policies[i]->kind,
                                                                policies[i]->object, x->arena));
    }
    for (int64_t from = reverted, to; from < head; from = to) {
        to = from < reverted + REOPENING_REVISIONS ? from + 1 : head;
        if (examine_revisions(c, from, to, err))
            return -1;
    }
    return 0;
}

/* ---- the documents ---- */

static struct str present_of(const struct change *x, const struct revision_object *o)
{
    const struct revision_object *stored =
        revision_get(x->to->server->revisions, o->kind, o->ns, o->name);

    return stored ? stored->object : STR_NONE;
}

/* A document may be left alone. So a restored policy does not count as a guard, and a Gateway that
 * was changed again counts in both versions. */
static void find_others(const struct change *x, struct access_others *out)
{
    reopening_find_others(x, out);
    for (size_t i = 0; i < x->comparison.count; i++) {
        const struct revision_pair *p = &x->comparison.pairs[i];
        const struct str kind = p->after.kind, present = present_of(x, &p->after);

        if (str_eq(kind, STR("AuthorizationPolicy")))
            continue;
        access_others_add(out, access_others_decode(kind, p->after.object, x->arena));
        if (!str_eq(present, p->before.object))
            access_others_add(out, access_others_decode(kind, present, x->arena));
    }
}

static void rebase_document(struct crossings *c, const struct access_others *others,
                            struct revision_pair *p, bool is_unconfirmed)
{
    struct change *x = c->x;
    const struct revision_object *o = &p->after;
    const struct str present = present_of(x, o);

    if (str_eq(present, o->object))
        return;
    if (str_eq(present, p->before.object)) {
        if (access_change_can_open(others, o->kind, present, o->object))
            NEXT_SLOT(c->openings, c->count, x->comparison.count) = (struct opening){
                .step = read_step(o->kind, present, o->object, x->arena), .pair = p};
    } else if (is_unconfirmed) {
        take_back_part(x, others, p, present);
    } else {
        report_changed_again(x, o, revision_get(x->to->server->revisions, o->kind, o->ns, o->name));
    }
}

/* Would the undo delete a Credential or IdentityProvider of a document that it leaves alone? */
static bool is_needed(struct crossings *c, const struct revision_pair *p)
{
    struct access_reach deleted;

    if (p->after.object.n || !str_has_word(STR("Credential IdentityProvider"), p->after.kind))
        return false;
    deleted = access_reach_read(p->after.kind, p->before.object, c->x->arena);
    for (const struct opening *o = c->openings; o < c->openings + c->count; o++) {
        if (o->crosses &&
            (c->comparisons++ >= COMPARISONS_MAX ||
             access_reach_overlaps(&deleted, &o->step.from, c->lasting.root_namespace)))
            return true;
    }
    return false;
}

static void keep_changes(struct crossings *c)
{
    struct revision_comparison *all = &c->x->comparison;
    const struct opening *o = c->openings;
    size_t count = 0;

    for (size_t i = 0; i < all->count; i++) {
        const struct revision_pair *p = &all->pairs[i];
        bool stays = false;

        if (o < c->openings + c->count && o->pair == p)
            stays = o++->crosses;
        if (c->is_quiet && (stays || is_needed(c, p)))
            warn_of_remainder(c->x, &p->after);
        else if (!str_eq(present_of(c->x, &p->after), p->after.object))
            NEXT_SLOT(all->pairs, count, all->count) = *p;
    }
    all->count = count;
}

int revert_rebase(struct change *x, bool is_unconfirmed, struct err *err)
{
    struct crossings c = {
        .x = x,
        .is_quiet = is_unconfirmed && !x->opens_access,
        .lasting.root_namespace = str_from(x->to->server->settings.root_namespace),
        .openings = ARENA_ARRAY(x->arena, x->comparison.count + 1, struct opening)};
    struct access_others others;
    int rc = 0;

    find_others(x, &others);
    for (size_t i = 0; i < x->comparison.count; i++)
        rebase_document(&c, &others, &x->comparison.pairs[i], is_unconfirmed);
    if (c.count > 0 && x->result->conflicts.errors == 0)
        rc = examine_history(&c, err);
    keep_changes(&c);
    access_others_done(&others);
    access_others_done(&c.lasting);
    return rc;
}
