#include "proxy/upstream/health/withdrawn.h"

#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/snapshot/member_table.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/balance.h"
#include "proxy/worker/draining.h"
#include "proxy/worker/worker.h"

/* In place of WITHDRAWN_REST_MS. */
#define REFUSED_AS_LISTED_MS 500
#define FAILED_MS            5000

#define INFORMED_MS 15000 /* longer than an agent pauses between its attempts to reach a server */
#define REPORT_MS   1000  /* in which a server that works reports the loss of a role */

static size_t count_all(const struct endpoint_set *set)
{
    return set->count + set->withdrawn_count;
}

/* ---- the server's word ---- */

static void forget_answers(struct withdrawn_state *s)
{
    RELAXED_SET(s->is_refusing, false);
    RELAXED_SET(s->has_failed, false);
    RELAXED_SET(s->found_ms, 0);
    RELAXED_SET(s->disclaimed_ms, 0);
}

static size_t find_by_block(const struct shown_set *s, const struct endpoint_block *b)
{
    for (size_t i = 0; i < count_all(s->set); i++) {
        if (s->blocks[i] == b)
            return i;
    }
    return BALANCE_NONE;
}

static size_t find_by_address(const struct shown_set *s, const struct endpoint *e)
{
    for (size_t i = 0; i < count_all(s->set); i++) {
        if (addr_eq(&s->set->endpoints[i].addr, &e->addr))
            return i;
    }
    return BALANCE_NONE;
}

bool withdrawn_is_server_informed(const struct cluster_table *t, int64_t now_ms)
{
    return RELAXED_GET(t->has_server) && now_ms - RELAXED_GET(t->server_since_ms) >= INFORMED_MS;
}

/* Return the latest that the probes have reported. */
static int64_t last_promotion_ms(const struct shown_set *s)
{
    int64_t last_ms = 0;

    for (size_t i = 0; i < count_all(s->set); i++)
        last_ms = MAX(last_ms, (int64_t)RELAXED_GET(s->blocks[i]->withdrawn.promoted_ms));
    return last_ms;
}

bool withdrawn_is_server_late(const struct cluster_view *v)
{
    const int64_t usual_ms = withdrawn_is_server_informed(v->table, v->now_ms) ? REPORT_MS : 0;
    const struct withdrawn_state *s;
    int64_t since_ms;

    if (!v->set->has_one_holder || v->listed->set->count == 0)
        return false;
    s = &v->listed->blocks[0]->withdrawn;
    since_ms = RELAXED_GET(s->disclaimed_ms);
    if (since_ms && v->now_ms - since_ms >= usual_ms)
        return true;
    return (RELAXED_GET(s->is_refusing) || RELAXED_GET(s->has_failed)) &&
           last_promotion_ms(v->listed) > (int64_t)v->set->role_term;
}

/* A server may not have heard of the holder's promotion yet, as after its own start. Until it has,
 * or gives up on that host, its choice may be a former primary. */
static bool is_unknown_holder(const struct endpoint_set *set, const struct endpoint *e,
                              const struct withdrawn_state *s, bool has_old_choice)
{
    return (has_old_choice || e->is_standby ||
            RELAXED_GET(s->promoted_ms) > (int64_t)set->role_term) &&
           !e->is_last_resort && RELAXED_GET(s->found_ms) && !RELAXED_GET(s->is_refusing);
}

/* Has the server named a holder that this agent has seen give up the role? */
static bool names_former_holder(const struct shown_set *before, const struct endpoint_set *set)
{
    const size_t i = set->count > 0 ? find_by_address(before, &set->endpoints[0]) : BALANCE_NONE;

    return i != BALANCE_NONE && RELAXED_GET(before->blocks[i]->withdrawn.disclaimed_ms);
}

/* The first word of a server that has been away can be older than what the probes have shown. */
static void keep_unknown_holder(const struct shown_set *before, const struct shown_set *listed,
                                bool has_old_choice)
{
    const struct endpoint_set *set = listed->set;
    const size_t i = withdrawn_find_holder(before);
    const size_t at =
        i == BALANCE_NONE ? BALANCE_NONE : find_by_address(listed, &before->set->endpoints[i]);
    const struct withdrawn_state *s;

    if (at == BALANCE_NONE || at < set->count)
        return;
    s = &before->blocks[i]->withdrawn;
    if (!is_unknown_holder(set, &set->endpoints[at], s, has_old_choice))
        return;
    RELAXED_SET(listed->blocks[at]->withdrawn.promoted_ms, RELAXED_GET(s->promoted_ms));
    RELAXED_SET(listed->blocks[at]->withdrawn.found_ms, RELAXED_GET(s->found_ms));
}

/* A withdrawal or its end gives an endpoint another block. The former one may be used again. A
 * change of minHealthPercent changes what the endpoint's agent is asked. */
void withdrawn_follow_server(const struct shown_set *before, const struct shown_set *listed,
                             bool is_informed)
{
    const struct endpoint_set *set = listed->set;
    const bool has_new_holder = set->has_one_holder && set->count > 0 &&
                                find_by_block(before, listed->blocks[0]) == BALANCE_NONE;
    const bool may_be_behind =
        set->has_one_holder && !is_informed &&
        (int64_t)set->role_term <= MAX((int64_t)before->set->role_term, last_promotion_ms(before));
    const bool has_old_choice = may_be_behind && names_former_holder(before, set);

    if (may_be_behind)
        keep_unknown_holder(before, listed, has_old_choice);
    for (size_t i = 0; i < count_all(before->set); i++) {
        struct withdrawn_state *s = &before->blocks[i]->withdrawn;
        size_t at;

        if (!RELAXED_GET(s->found_ms) && !RELAXED_GET(s->is_refusing))
            continue;
        at = find_by_block(listed, before->blocks[i]);
        if (at == BALANCE_NONE ||
            set->endpoints[at].ignores_health != before->set->endpoints[i].ignores_health ||
            (has_new_holder && !is_unknown_holder(set, &set->endpoints[at], s, has_old_choice)))
            forget_answers(s);
    }
}

/* ---- the corrected set ---- */

struct corrected_set {
    struct endpoint_set set;
    struct endpoint_set *listed; /* referenced, for the texts of the endpoints */
};

static void release_listed(struct part *p)
{
    part_unref(CONTAINER(p, struct corrected_set, set.part)->listed);
}

size_t withdrawn_find_holder(const struct shown_set *listed)
{
    size_t holder = BALANCE_NONE;
    int64_t latest_ms = 0;

    for (size_t i = 0; listed->set->has_one_holder && i < count_all(listed->set); i++) {
        const int64_t found_ms = RELAXED_GET(listed->blocks[i]->withdrawn.found_ms);

        if (found_ms > latest_ms) {
            latest_ms = found_ms;
            holder = i;
        }
    }
    return holder;
}

static bool serves(const struct shown_set *listed, size_t i, size_t holder)
{
    const struct withdrawn_state *s = &listed->blocks[i]->withdrawn;

    if (RELAXED_GET(s->is_refusing))
        return false;
    if (holder != BALANCE_NONE)
        return i == holder;
    return i < listed->set->count || RELAXED_GET(s->found_ms) > 0;
}

/* Are exactly those that serve shown as serving? The order is kept in every corrected set. */
static bool is_shown(const struct shown_set *listed, const bool *is_serving,
                     const struct shown_set *shown)
{
    size_t next = 0;

    for (size_t i = 0; i < count_all(listed->set); i++) {
        if (is_serving[i] &&
            (next == shown->set->count || shown->blocks[next++] != listed->blocks[i]))
            return false;
    }
    return next == shown->set->count;
}

/* One that was found has the role, and the holder of an exclusive one takes it from all others. */
static void correct_demoted(struct endpoint_set *set, const struct shown_set *listed, size_t holder)
{
    const struct endpoint_set *from = listed->set;

    set->demoted =
        ARENA_ARRAY(&set->part.arena, from->demoted_count + count_all(from), struct addr);
    for (size_t i = 0; i < from->demoted_count; i++) {
        if (!endpoint_set_has(set, &from->demoted[i]) &&
            (holder == BALANCE_NONE || !addr_eq(&from->demoted[i], &from->endpoints[holder].addr)))
            set->demoted[set->demoted_count++] = from->demoted[i];
    }
    for (size_t i = 0; holder != BALANCE_NONE && i < count_all(from); i++) {
        if (i != holder && !endpoints_are_twins(&from->endpoints[i], &from->endpoints[holder]))
            set->demoted[set->demoted_count++] = from->endpoints[i].addr;
    }
}

static struct endpoint_set *new_set_like(struct endpoint_set *from)
{
    struct corrected_set *c = part_new(sizeof(*c));
    struct endpoint_set *set = &c->set;

    c->listed = part_ref(from);
    set->part.unref_children = release_listed;
    set->cluster = from->cluster;
    set->endpoints = ARENA_ARRAY(&set->part.arena, count_all(from), struct endpoint);
    set->has_one_holder = from->has_one_holder;
    set->has_roles = from->has_roles;
    set->role_term = from->role_term;
    set->shares = from->shares;
    set->share_count = from->share_count;
    set->warmup = from->warmup;
    set->ring_kind = from->ring_kind;
    set->ring_size = from->ring_size;
    return set;
}

static struct shown_set *new_corrected(const struct shown_set *listed, const bool *is_serving,
                                       size_t holder)
{
    const size_t all = count_all(listed->set);
    struct shown_set *s = MEM_NEW(struct shown_set);
    struct endpoint_set *set = new_set_like(listed->set);
    size_t next = 0;

    *s = (struct shown_set){.refs = 1, .set = set, .blocks = mem_array(all, sizeof(*s->blocks))};
    for (size_t i = 0; i < all; i++)
        set->count += is_serving[i];
    set->withdrawn = set->endpoints + set->count;
    for (size_t i = 0; i < all; i++) {
        const size_t at = is_serving[i] ? next++ : set->count + set->withdrawn_count++;

        set->endpoints[at] = listed->set->endpoints[i];
        set->endpoints[at].is_withdrawn = !is_serving[i];
        s->blocks[at] = endpoint_block_ref(listed->blocks[i]);
    }
    endpoint_set_prioritize(set);
    endpoint_set_index(set);
    if (set->has_roles)
        correct_demoted(set, listed, holder);
    return s;
}

struct shown_set *withdrawn_correct(struct shown_set *listed, const struct shown_set *shown)
{
    const size_t holder = withdrawn_find_holder(listed);
    bool *is_serving = mem_array(count_all(listed->set) + 1, sizeof(*is_serving));
    struct shown_set *next = NULL;

    for (size_t i = 0; i < count_all(listed->set); i++)
        is_serving[i] = serves(listed, i, holder);
    if (shown && is_shown(listed, is_serving, shown)) {
        next = NULL;
    } else if (holder == BALANCE_NONE && is_shown(listed, is_serving, listed)) {
        listed->refs++;
        next = listed;
    } else {
        next = new_corrected(listed, is_serving, holder);
    }
    mem_free(is_serving);
    return next;
}

/* ---- calls ---- */

/* One late packet must not cost the holder of an exclusive role its calls. */
static bool is_down(const struct cluster_view *v, size_t i)
{
    const struct endpoint_block *b = v->blocks[i];

    if (!endpoint_reported(b, CAUSE_LOST | CAUSE_AWAY | CAUSE_REFUSING, v->now_ms))
        return false;
    return !v->set->has_one_holder || RELAXED_GET(b->reach.has_failed_probe) ||
           (RELAXED_GET(b->withdrawn.has_failed) &&
            v->now_ms < RELAXED_GET(b->withdrawn.next_call_ms));
}

bool withdrawn_has_serving(const struct cluster_view *v, const struct balance_tried *tried)
{
    for (size_t i = 0; i < v->set->count; i++) {
        if (!is_down(v, i) && !(tried && tried->was_refused && !balance_may_take(v, i, tried)))
            return true;
    }
    return false;
}

bool withdrawn_may_try(const struct cluster_view *v, size_t i)
{
    return !v->set->endpoints[i].is_superseded || !RELAXED_GET(v->table->has_server) ||
           withdrawn_is_server_late(v);
}

/* A server will probably report the return of an endpoint that it has withdrawn. That is decided
 * now, because the server may have gone since the refusal. */
static int64_t next_call_ms(const struct cluster_view *v, size_t i)
{
    const struct withdrawn_state *s = &v->blocks[i]->withdrawn;
    const bool is_reported = RELAXED_GET(v->table->has_server) && s->is_by_server &&
                             !v->set->endpoints[i].is_last_resort && !RELAXED_GET(s->has_failed);

    return RELAXED_GET(s->next_call_ms) +
           (is_reported ? REFUSED_AS_LISTED_MS - WITHDRAWN_REST_MS : 0);
}

/* An agent that is not asked to refuse would accept the call for an unhealthy instance, although
 * minHealthPercent does not apply. */
size_t withdrawn_choose(const struct cluster_view *v, const struct balance_tried *tried)
{
    size_t best = BALANCE_NONE;
    int64_t best_ms = v->now_ms + 1;

    if ((tried && tried->skips_withdrawn) || withdrawn_has_serving(v, tried))
        return BALANCE_NONE;
    for (size_t i = v->set->count; i < count_all(v->set); i++) {
        const int64_t next_ms = next_call_ms(v, i);

        if (next_ms < best_ms && withdrawn_may_try(v, i) &&
            !(v->set->endpoints[i].ignores_health && v->set->count > 0) &&
            !endpoint_reported(v->blocks[i], CAUSE_LOST | CAUSE_AWAY, v->now_ms)) {
            best_ms = next_ms;
            best = i;
        }
    }
    return best;
}

/* An agent that was replaced no longer knows the state of its services. */
bool withdrawn_is_refused_here(const struct worker *w, const struct cluster *c,
                               const struct endpoint *e)
{
    if (w->draining)
        return e->is_withdrawn;
    return refusals_refuse(&w->proxy->draining->refusals, e->addr.port, c->sni, !e->ignores_health);
}

static void show_change(struct worker *w)
{
    struct cluster_table *t = w->proxy->clusters;

    (void)pthread_mutex_lock(&t->lock);
    cluster_table_refresh_views(t);
    (void)pthread_mutex_unlock(&t->lock);
}

void withdrawn_forget_rejected(struct worker *w, const struct cluster_view *v)
{
    if (v->set->count == 0 || !v->set->endpoints[0].is_superseded)
        return;
    forget_answers(&v->blocks[0]->withdrawn);
    show_change(w);
}

/* A promotion counts only once, so that a holder that has been left does not get the role back. The
 * server's term is no bar to the server's own choice, from whose promotion it comes. */
static bool takes_role(const struct shown_set *s, size_t i, const struct acceptance *a,
                       bool has_server)
{
    const bool is_named = has_server && !s->blocks[i]->withdrawn.is_by_server;
    const int64_t known_ms = MAX(is_named ? 0 : (int64_t)s->set->role_term, last_promotion_ms(s));
    bool is_taken = false;

    for (size_t k = 0; k < count_all(s->set); k++) {
        const struct withdrawn_state *o = &s->blocks[k]->withdrawn;

        is_taken |=
            k != i && RELAXED_GET(o->found_ms) >= a->began_ms && !RELAXED_GET(o->is_refusing);
    }
    return a->promoted_ms > known_ms || (a->is_sought && !is_taken);
}

/* Two answers in one millisecond keep their order. Former holders are forgotten, so that none gets
 * the role back when the server replaces the block of this one. */
static void note_found(const struct shown_set *s, size_t i, int64_t now_ms)
{
    const size_t last = withdrawn_find_holder(s);
    const int64_t last_ms =
        last == BALANCE_NONE ? 0 : RELAXED_GET(s->blocks[last]->withdrawn.found_ms);

    RELAXED_SET(s->blocks[i]->withdrawn.is_refusing, false);
    RELAXED_SET(s->blocks[i]->withdrawn.found_ms, MAX(now_ms, last_ms + 1));
    for (size_t k = 0; s->set->has_one_holder && k < count_all(s->set); k++) {
        if (k != i)
            RELAXED_SET(s->blocks[k]->withdrawn.found_ms, 0);
    }
}

void withdrawn_note_acceptance(struct worker *w, const struct shown_set *s, size_t i,
                               const struct acceptance *a)
{
    struct cluster_table *t = w->proxy->clusters;
    struct endpoint_block *b = s->blocks[i];
    char at[ADDR_TEXT_MAX];
    bool is_found;

    RELAXED_SET(b->withdrawn.has_failed, false);
    RELAXED_SET(b->withdrawn.next_call_ms, 0);
    RELAXED_SET(b->withdrawn.disclaimed_ms, 0);
    (void)pthread_mutex_lock(&t->lock);
    is_found =
        s->set->has_one_holder ? takes_role(s, i, a, RELAXED_GET(t->has_server)) : a->is_sought;
    if (a->promoted_ms > RELAXED_GET(b->withdrawn.promoted_ms))
        RELAXED_SET(b->withdrawn.promoted_ms, a->promoted_ms);
    if (is_found)
        note_found(s, i, loop_now_ms(w->loop));
    (void)pthread_mutex_unlock(&t->lock);
    if (!is_found)
        return;
    endpoint_report(b, CAUSE_REFUSING, 0);
    show_change(w);
    if (s->set->endpoints[i].is_withdrawn)
        log_info("endpoint accepts calls again endpoint=%s", addr_format(&b->addr, at));
}

void withdrawn_note_call(struct worker *w, const struct cluster_view *v, const struct addr *to,
                         int64_t began_ms)
{
    for (size_t i = 0; v->set && i < count_all(v->set); i++) {
        const struct acceptance a = {.began_ms = began_ms, .is_sought = i >= v->set->count};

        if (addr_eq(&v->set->endpoints[i].addr, to))
            withdrawn_note_acceptance(w, v->shown, i, &a);
    }
}

static void note_refusal(struct worker *w, const struct endpoint *e, struct endpoint_block *b)
{
    const bool is_news = !atomic_exchange(&b->withdrawn.is_refusing, true) && !e->is_withdrawn;
    char at[ADDR_TEXT_MAX];

    if (!e->is_withdrawn)
        show_change(w);
    if (is_news)
        log_info("endpoint refuses calls, others are used endpoint=%s", addr_format(&b->addr, at));
}

/* The refusal of a probe keeps no call away, because the endpoint may be promoted at any moment. */
void withdrawn_note(struct worker *w, const struct endpoint *e, struct endpoint_block *b,
                    enum dial_result result)
{
    const bool had_failed = atomic_exchange(&b->withdrawn.has_failed, result == DIAL_FAILED);
    const int64_t now_ms = loop_now_ms(w->loop);

    if (result == DIAL_FAILED) {
        RELAXED_SET(b->withdrawn.next_call_ms, now_ms + FAILED_MS);
        return;
    }
    if (result == DIAL_REFUSED)
        RELAXED_SET(b->withdrawn.next_call_ms, now_ms + WITHDRAWN_REST_MS);
    else if (had_failed)
        RELAXED_SET(b->withdrawn.next_call_ms, 0);
    note_refusal(w, e, b);
}

void withdrawn_note_dial(struct worker *w, const struct cluster_view *v, const struct addr *to,
                         enum dial_result result)
{
    for (size_t i = 0; v->set && i < count_all(v->set); i++) {
        if (addr_eq(&v->set->endpoints[i].addr, to))
            withdrawn_note(w, &v->set->endpoints[i], v->blocks[i], result);
    }
}
