#include "cmd/server/hosts/deploy_turns.h"

#include "mesh/base/mem.h"

struct turn {
    struct turn *next; /* the later one */
    struct arena arena;
    struct turn_report report;
    struct str stopped_by; /* the host that has failed while this one waited */
    int64_t began_ms, heard_ms;
    bool is_blocked; /* by instances that are down, so later ones may pass it */
};

struct deploy_turns {
    struct turn *first;
    int64_t opens_ms;
};

bool turn_report_covers(const struct turn_report *r, const struct turn_instance *x)
{
    return str_eq(r->host_id, x->host_id) && (!r->instance.n || str_eq(r->instance, x->instance));
}

/* Are both about an instance in common? A host has one deploy of it at a time. */
static bool overlaps(const struct turn_report *a, const struct turn_report *b)
{
    return str_eq(a->service, b->service) && str_eq(a->host_id, b->host_id) &&
           (!a->instance.n || !b->instance.n || str_eq(a->instance, b->instance));
}

static void drop(struct turn **at)
{
    struct turn *x = *at;

    *at = x->next;
    arena_done(&x->arena);
    mem_free(x);
}

static struct turn *turn_new(const struct turn_report *r, int64_t now_ms)
{
    struct turn *x = MEM_NEW(struct turn);

    arena_init(&x->arena);
    x->report = (struct turn_report){.service = arena_str(&x->arena, r->service),
                                     .host_id = arena_str(&x->arena, r->host_id),
                                     .host = arena_str(&x->arena, r->host),
                                     .instance = arena_str(&x->arena, r->instance),
                                     .id = arena_str(&x->arena, r->id),
                                     .state = TURN_WAITING,
                                     .max_unavailable = r->max_unavailable};
    x->began_ms = now_ms;
    return x;
}

/* Drop the turns that have lapsed or that the report replaces, and return its own. That is NULL if
 * it has ended. */
static struct turn *renew(struct deploy_turns *t, const struct turn_report *r, int64_t now_ms)
{
    const bool has_ended = r->state == TURN_ENDED;
    struct turn **at = &t->first, *own = NULL;

    while (*at) {
        const bool is_related = overlaps(&(*at)->report, r);
        const bool is_same = str_eq((*at)->report.id, r->id);
        const bool is_over = is_related && (has_ended ? is_same : !is_same);

        if (is_over || now_ms - (*at)->heard_ms > DEPLOY_LEASE_MS) {
            drop(at);
            continue;
        }
        if (is_related && is_same)
            own = *at;
        at = &(*at)->next;
    }
    if (!own && !has_ended)
        own = *at = turn_new(r, now_ms);
    if (own)
        own->heard_ms = now_ms;
    return own;
}

static void stop_waiting(const struct deploy_turns *t, const struct turn_report *failed)
{
    for (struct turn *x = t->first; x; x = x->next) {
        if (str_eq(x->report.service, failed->service) && x->report.state == TURN_WAITING &&
            !x->stopped_by.n)
            x->stopped_by = arena_str(&x->arena, failed->host);
    }
}

bool deploy_turns_cover(const struct deploy_turns *t, struct str service,
                        const struct turn_instance *x)
{
    for (const struct turn *at = t->first; at; at = at->next) {
        if (at->report.state != TURN_WAITING && str_eq(at->report.service, service) &&
            turn_report_covers(&at->report, x))
            return true;
    }
    return false;
}

/* What stands between a waiting deploy and its turn. */
struct obstacles {
    size_t active, ahead, down;
    struct str active_host, failed_host;
    struct turn_instance one_down;
};

static void count_turns(const struct deploy_turns *t, const struct turn *own, struct obstacles *o)
{
    bool is_earlier = true;

    for (const struct turn *x = t->first; x; x = x->next) {
        is_earlier &= x != own;
        if (!str_eq(x->report.service, own->report.service))
            continue;
        if (x->report.state == TURN_FAILED)
            o->failed_host = x->report.host;
        if (x->report.state == TURN_ACTIVE && o->active++ == 0)
            o->active_host = x->report.host;
        o->ahead +=
            is_earlier && x->report.state == TURN_WAITING && !x->is_blocked && !x->stopped_by.n;
    }
}

/* The deploy of an instance that is down takes nothing out of use, so others that are down do not
 * count for it. */
static void count_down(const struct deploy_turns *t, const struct turn *own,
                       const struct turn_instance *instances, size_t count, struct obstacles *o)
{
    bool serves = false;

    for (const struct turn_instance *x = instances; x < instances + count; x++) {
        if (turn_report_covers(&own->report, x))
            serves |= x->down.n == 0;
        else if (x->down.n && !x->is_spare && !deploy_turns_cover(t, own->report.service, x) &&
                 o->down++ == 0)
            o->one_down = *x;
    }
    if (!serves)
        o->down = 0;
}

static struct turn_answer decide(const struct turn *own, const struct obstacles *o, bool is_open,
                                 int64_t now_ms)
{
    const size_t max = own->report.max_unavailable;

    if (own->stopped_by.n)
        return (struct turn_answer){TURN_STOPPED, .host = own->stopped_by};
    if (o->failed_host.n && now_ms - own->began_ms >= DEPLOY_REPAIR_MS)
        return (struct turn_answer){TURN_STOPPED, .host = o->failed_host};
    if (o->failed_host.n || !is_open)
        return (struct turn_answer){.verdict = TURN_QUEUED};
    if (o->down >= max && o->active == 0)
        return (struct turn_answer){TURN_BLOCKED, .host = o->one_down.host,
                                    .why = o->one_down.down};
    if (o->down + o->active + o->ahead >= max)
        return (struct turn_answer){TURN_QUEUED, .host = o->active_host, .ahead = o->ahead};
    return (struct turn_answer){.verdict = TURN_GRANTED};
}

struct turn_answer deploy_turns_report(struct deploy_turns *t, const struct turn_report *r,
                                       const struct turn_instance *instances, size_t count,
                                       int64_t now_ms)
{
    struct turn *own = renew(t, r, now_ms);
    struct turn_answer answer = {.verdict = TURN_GRANTED};
    struct obstacles o = {0};

    if (!own)
        return answer;
    if (r->state == TURN_FAILED && own->report.state == TURN_ACTIVE)
        stop_waiting(t, r);
    own->report.state = MAX(own->report.state, r->state); /* a grant may have been lost */
    if (own->report.state != TURN_WAITING)
        return answer;
    count_turns(t, own, &o);
    count_down(t, own, instances, count, &o);
    own->is_blocked = o.down >= own->report.max_unavailable;
    answer = decide(own, &o, now_ms >= t->opens_ms || count <= 1, now_ms);
    if (answer.verdict == TURN_GRANTED)
        own->report.state = TURN_ACTIVE;
    return answer;
}

void deploy_turns_restart(struct deploy_turns *t, int64_t now_ms)
{
    while (t->first)
        drop(&t->first);
    t->opens_ms = now_ms + DEPLOY_GRACE_MS;
}

struct deploy_turns *deploy_turns_new(int64_t now_ms)
{
    struct deploy_turns *t = MEM_NEW(struct deploy_turns);

    deploy_turns_restart(t, now_ms);
    return t;
}

void deploy_turns_free(struct deploy_turns *t)
{
    while (t && t->first)
        drop(&t->first);
    mem_free(t);
}
