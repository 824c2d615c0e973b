#include "cmd/server/session/placement.h"

/* The other servers. */
struct others {
    size_t live, reachable, well;
    size_t sessions; /* of those that are well */
    const struct peer_server *best;
};

static struct others count_others(const struct placement_facts *f)
{
    struct others o = {0};

    for (size_t i = 1; i < f->count; i++) {
        const struct peer_server *x = f->servers[i];

        o.live += x->is_live;
        o.reachable += x->is_reachable;
        if (!x->is_reachable || !x->status.is_well)
            continue;
        o.well++;
        o.sessions += x->status.sessions;
        if (!o.best || x->status.sessions < o.best->status.sessions)
            o.best = x;
    }
    return o;
}

/* For how long a condition has held, or -1. */
static int64_t held_for(int64_t *since_ms, bool holds, int64_t now_ms)
{
    if (!holds) {
        *since_ms = 0;
        return -1;
    }
    if (!*since_ms)
        *since_ms = now_ms;
    return now_ms - *since_ms;
}

/* The counts of the others lag, so the surplus is judged once, not while sessions are moving. */
static size_t find_surplus(struct placement *s, const struct placement_facts *f,
                           const struct others *o, bool may_balance)
{
    size_t own = f->servers[0]->status.sessions;
    size_t share = (own + o->sessions + o->well) / (o->well + 1);
    size_t surplus = may_balance && own > share ? own - share : 0;
    bool is_uneven = surplus >= PLACEMENT_MOVE_MIN && surplus > share / 5;

    if (held_for(&s->uneven_ms, is_uneven, f->now_ms) < PLACEMENT_UNEVEN_MS)
        return 0;
    s->uneven_ms = 0;
    return surplus;
}

static bool is_better_linked(const struct peer_status *a, const struct peer_status *b)
{
    return a->links != b->links ? a->links > b->links : a->callers > b->callers;
}

/* A writer without links may not hear of the better server either. With one other server, that says
 * nothing about which of the two is at fault, and a server without links would do no better. */
static bool has_better_writer(const struct placement_facts *f, const struct others *o)
{
    const struct peer_status *own = &f->servers[0]->status;
    bool is_at_fault = o->live >= 2 && own->links == 0;

    for (size_t i = 1; i < f->count; i++) {
        const struct peer_server *x = f->servers[i];
        bool is_known = x->is_reachable && !x->is_silent && !x->status.is_stale;

        if (x->is_live && !x->is_resting &&
            ((is_at_fault && !x->is_alone) || (is_known && is_better_linked(&x->status, own))))
            return true;
    }
    return false;
}

struct placement_verdict placement_decide(struct placement *s, const struct placement_facts *f)
{
    const struct peer_server *self = f->servers[0];
    const struct others o = count_others(f);
    int64_t no_writer_ms = held_for(&s->no_writer_ms, !f->reaches_writer, f->now_ms);
    int64_t alone_ms = held_for(&s->alone_ms, f->count > 1 && o.reachable == 0, f->now_ms);
    struct placement_verdict v = {
        .is_cut_off = self->status.is_stale || no_writer_ms >= PLACEMENT_WRITER_MS,
        .best = o.best,
    };
    int64_t trial_ms =
        held_for(&s->trial_ms, v.is_cut_off && alone_ms >= PLACEMENT_ALONE_MS, f->now_ms);

    v.closes =
        held_for(&s->better_ms, v.is_cut_off && o.well > 0, f->now_ms) >= PLACEMENT_BETTER_MS ||
        (trial_ms >= 0 && trial_ms % PLACEMENT_ROUND_MS < PLACEMENT_TRIAL_MS);
    v.resigns = held_for(&s->unfit_ms, self->is_writer && has_better_writer(f, &o), f->now_ms) >=
                PLACEMENT_UNFIT_MS;
    v.is_fit = !self->is_writer && o.live > 0 && self->status.links == o.live;
    v.surplus = find_surplus(s, f, &o, !v.is_cut_off && f->reaches_writer);
    return v;
}
