#include "cmd/server/change/reopening.h"

#include "cmd/server/change/restored.h"
#include "cmd/server/publish/publish.h"
#include "mesh/analysis/access_change.h"
#include "mesh/base/bounded.h"
#include "mesh/kinds/kinds.h"

#define STEP_DOCUMENTS 200u
#define LISTED_MAX     20u
#define REVERTS_MAX    3u

struct reopening {
    struct access_others others;
    size_t judged;                          /* the pairs of x->comparison before this one */
    struct map opening;                     /* key -> the pair of a document that can give access */
    struct map unexplained;                 /* the same, until a revision is listed for it */
    const struct revision_object *harmless; /* a document that cannot; NULL: none */
    struct findings listed;
    /* The history is read from the oldest revision that is undone. */
    int64_t revision;
    struct revision_comparison comparison; /* of `revision` with the one before it */
    bool is_comparing;
    struct arena scratch;
    size_t undone;        /* revisions that have changed a document which the rollback includes */
    int64_t first_undone; /* 0: none */
    int64_t revertible[REVERTS_MAX]; /* the first that take no access away, and can be reverted */
    size_t revertible_count;
};

static struct str key_of(struct arena *a, const struct revision_object *o)
{
    return revision_key(a, o->kind, o->ns, o->name);
}

static bool can_open(const struct reopening *r, const struct revision_pair *p)
{
    return access_change_can_open(&r->others, p->after.kind, p->before.object, p->after.object);
}

static bool is_route(const struct revision_object *o)
{
    const struct kind *k = kind_find(o->kind);

    return k && (k->id == KIND_VIRTUAL_SERVICE || kind_is_route(k->id));
}

static void judge_documents(struct change *x, struct reopening *r)
{
    const size_t end = MIN(r->judged + STEP_DOCUMENTS, x->comparison.count);

    for (; r->judged < end; r->judged++) {
        struct revision_pair *p = &x->comparison.pairs[r->judged];

        if (can_open(r, p)) {
            map_put(&r->opening, key_of(x->arena, &p->after), p);
            map_put(&r->unexplained, key_of(x->arena, &p->after), p);
        } else if (!r->harmless || is_route(&p->after)) { /* nothing refers to a route */
            r->harmless = &p->after;
        }
    }
}

/* ---- the history ---- */

static void list(struct change *x, struct reopening *r, struct str who,
                 const struct revision_object *o)
{
    const bool stops = !x->dry_run && !x->opens_access;

    findings_add(&r->listed, stops ? FIND_CONFLICT : FIND_WARNING,
                 stops ? SEVERITY_ERROR : SEVERITY_WARNING,
                 "undoing %.*s can give access again, through %.*s %.*s%s%.*s", STR_ARG(who),
                 STR_ARG(o->kind), STR_ARG(o->ns), o->ns.n ? "/" : "", STR_ARG(o->name));
}

static size_t count_listed(const struct reopening *r)
{
    return r->listed.errors + r->listed.warnings;
}

static void examine_revision(struct change *x, struct reopening *r)
{
    const struct server_state *s = x->to->server;
    bool is_undone = false, is_revertible = true;

    for (size_t i = 0; i < r->comparison.count; i++) {
        const struct revision_pair *p = &r->comparison.pairs[i];
        const struct revision_object *o = &p->before,
                                     *stored = revision_get(s->revisions, o->kind, o->ns, o->name);
        const struct str key = key_of(&r->scratch, o);
        const bool opens = map_get(&r->opening, key) != NULL;

        if (!restored_includes(x, o))
            continue;
        is_undone = true;
        is_revertible = is_revertible && !opens && !str_eq(o->kind, STR("Credential")) &&
                        str_eq(stored ? stored->object : STR_NONE, o->object);
        if (opens && count_listed(r) < LISTED_MAX && can_open(r, p)) {
            list(x, r, change_name_revision(x, r->revision), o);
            (void)map_del(&r->unexplained, key);
        }
    }
    if (is_undone && r->undone++ == 0)
        r->first_undone = r->revision;
    if (is_undone && is_revertible && r->revertible_count < REVERTS_MAX)
        NEXT_IN(r->revertible, r->revertible_count) = r->revision;
}

static int read_history(struct change *x, struct reopening *r)
{
    struct revisions *revisions = x->to->server->revisions;
    struct err *err = &x->result->err;
    bool is_done;

    if ((!r->is_comparing && revision_compare_begin(revisions, r->revision, r->revision - 1,
                                                    &r->scratch, &r->comparison, err)) ||
        revision_compare_step(revisions, &r->comparison, &is_done, err))
        return -1;
    r->is_comparing = !is_done;
    if (!is_done)
        return 0;
    examine_revision(x, r);
    arena_done(&r->scratch);
    arena_init(&r->scratch);
    r->revision++;
    return 0;
}

/* ---- the verdict ---- */

static bool is_meant(const struct change *x, const struct reopening *r)
{
    return r->revision > x->result->revision && r->undone == 1 &&
           (x->restored_kind || r->first_undone == x->restore + 1);
}

/* The arguments that limit the rollback, for a command that repeats it. */
static struct str scope_arguments(const struct change *x)
{
    const struct str ns = x->restored_namespaces.n && !str_eq(x->restored_namespaces, x->namespaces)
                              ? arena_printf(x->arena, " -n %.*s", STR_ARG(x->restored_namespaces))
                              : STR("");

    if (!x->restored_kind)
        return ns;
    return arena_printf(
        x->arena, " %s/%.*s%s%.*s", x->restored_kind->singular, STR_ARG(x->restored_name),
        x->restored_kind->is_namespaced ? " -n " : "",
        STR_ARG(x->restored_kind->is_namespaced ? x->restored_namespaces : STR("")));
}

static struct str name_ways(const struct change *x, const struct reopening *r)
{
    const struct str scope = scope_arguments(x);
    struct str ways = STR("");

    /* The newest comes first, since it may refer to what an earlier one has made. */
    for (size_t i = 0; i < r->revertible_count; i++)
        ways =
            arena_printf(x->arena, "\n  to take back only revision %lld: weft revert %lld%.*s%.*s",
                         (long long)r->revertible[i], (long long)r->revertible[i], STR_ARG(scope),
                         STR_ARG(ways));
    if (r->harmless)
        ways = arena_printf(x->arena, "%.*s\n  to restore only one document: %.*s", STR_ARG(ways),
                            STR_ARG(restored_command(x, r->harmless)));
    return arena_printf(x->arena,
                        "%.*s\n  to undo all of it, and let those callers in: weft rollback "
                        "%lld%.*s --open-access --expect-revision %lld",
                        STR_ARG(ways), (long long)x->restore, STR_ARG(scope),
                        (long long)x->result->revision);
}

static enum change_outcome conclude(struct change *x, struct reopening *r)
{
    struct change_result *out = x->result;
    size_t unlisted = 0;

    if (is_meant(x, r))
        return CHANGE_DONE;
    for (size_t i = 0; i < x->comparison.count; i++) {
        const struct revision_object *o = &x->comparison.pairs[i].after;

        if (!map_get(&r->unexplained, key_of(&r->scratch, o)))
            continue;
        if (count_listed(r) < LISTED_MAX)
            list(x, r, STR("a later revision"), o);
        else
            unlisted++;
    }
    if (unlisted)
        r->listed.last->hint = arena_printf(x->arena, "so can %zu more: weft diff %lld", unlisted,
                                            (long long)x->restore);
    out->opens_access = true;
    for (const struct finding *f = r->listed.first; f; f = f->next)
        findings_take(r->listed.errors ? &out->conflicts : &x->findings, f);
    if (r->listed.errors) {
        out->refusal = arena_printf(x->arena,
                                    "this rollback would also undo what took access away; nothing "
                                    "was changed%.*s",
                                    STR_ARG(name_ways(x, r)));
        return CHANGE_OUTDATED;
    }
    if (!x->opens_access)
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                     "the rollback stops unless it is told to open access")
            ->hint = STR("add --open-access, or take back one revision with weft revert");
    return CHANGE_DONE;
}

void reopening_find_others(const struct change *x, struct access_others *out)
{
    size_t count;
    struct object *const *all = publish_objects(x->to->server->publish, &count);

    change_find_others(x, out);
    out->arena = x->arena;
    for (size_t i = 0; i < count; i++)
        access_others_add_former(out, all[i]);
}

static bool needs_no_check(const struct change *x)
{
    return x->restore < 0 || x->reverts || x->restore + 1 >= x->result->revision ||
           (x->restored_kind && x->restored_kind->id == KIND_CREDENTIAL);
}

enum change_outcome reopening_step(struct change *x)
{
    struct reopening *r = x->reopening;

    if (needs_no_check(x))
        return CHANGE_DONE;
    if (!r) {
        r = x->reopening = ARENA_NEW(x->arena, struct reopening);
        *r = (struct reopening){.revision = x->restore + 1};
        arena_init(&r->scratch);
        findings_init(&r->listed, x->arena);
        reopening_find_others(x, &r->others);
    }
    judge_documents(x, r);
    if (r->judged < x->comparison.count)
        return CHANGE_GOING;
    if (r->opening.count == 0)
        return CHANGE_DONE;
    if (r->revision > MIN(x->result->revision, x->restore + REOPENING_REVISIONS))
        return conclude(x, r);
    if (read_history(x, r) == 0)
        return CHANGE_GOING;
    /* Revision 0 can be restored when those after it are no longer kept. */
    return x->result->err.code == ERR_MISSING ? conclude(x, r) : CHANGE_FAILED;
}

void reopening_end(struct change *x)
{
    struct reopening *r = x->reopening;

    if (!r)
        return;
    access_others_done(&r->others);
    map_done(&r->opening);
    map_done(&r->unexplained);
    arena_done(&r->scratch);
    x->reopening = NULL;
}
