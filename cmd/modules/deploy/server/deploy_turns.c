#include "cmd/modules/deploy/server/deploy_turns.h"

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

struct turn {
    struct turn *next; /* the later one */
    struct arena arena;
    struct turn_report report;
    struct str stopped_by; /* the host that has failed while this one waited */
    int64_t began_ms, heard_ms;
    int64_t ends_ms; /* once its lease has been found expired; else 0 */
    bool is_blocked; /* by instances that are down, so later ones may pass it */
};

struct deploy_turns {
    struct turn *first;
    int64_t opens_ms;
    bool is_restored;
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

/* The silence may be that of this server, so a host with a turn gets time to report again. */
static bool has_lapsed(struct turn *x, int64_t now_ms)
{
    if (now_ms - x->heard_ms <= DEPLOY_LEASE_MS)
        return false;
    if (x->report.state != TURN_WAITING && x->ends_ms == 0) {
        x->report.state = TURN_ACTIVE;
        x->ends_ms = now_ms + DEPLOY_RENEWAL_MS;
    }
    return now_ms >= x->ends_ms;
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

        if (is_over || (!(is_related && is_same) && has_lapsed(*at, now_ms))) {
            drop(at);
            continue;
        }
        if (is_related && is_same)
            own = *at;
        at = &(*at)->next;
    }
    if (!own && !has_ended)
        own = *at = turn_new(r, now_ms);
    if (own) {
        own->heard_ms = now_ms;
        own->ends_ms = 0;
    }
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

struct str deploy_turns_format(const struct deploy_turns *t, struct arena *a)
{
    struct str text = STR_NONE;
    bool has_one = false;
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    json_array(&w, "turns");
    for (const struct turn *x = t->first; x; x = x->next) {
        if (x->report.state == TURN_WAITING)
            continue;
        json_object(&w, NULL);
        json_str(&w, "service", x->report.service);
        json_str(&w, "host_id", x->report.host_id);
        json_str(&w, "host", x->report.host);
        json_str_if(&w, "instance", x->report.instance);
        json_str(&w, "id", x->report.id);
        json_end(&w);
        has_one = true;
    }
    json_end(&w);
    json_end(&w);
    if (has_one)
        text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

void deploy_turns_restore(struct deploy_turns *t, struct str text, struct arena *a)
{
    const bool is_due = !t->is_restored;
    struct turn **at = &t->first;
    struct err ignored; /* the row is replaced */
    struct node *root;

    t->is_restored = true;
    if (!is_due || t->first || json_read(text, a, &root, &ignored))
        return;
    for (const struct node *n = node_first(root, "turns"); n; n = n->next) {
        const struct turn_report r = {node_text(n, "service"), node_text(n, "host_id"),
                                      node_text(n, "host"), node_text(n, "instance"),
                                      .id = node_text(n, "id")};
        struct turn *x = *at = turn_new(&r, t->opens_ms);

        x->report.state = TURN_ACTIVE;
        x->heard_ms = t->opens_ms;
        at = &x->next;
    }
}

void deploy_turns_restart(struct deploy_turns *t, int64_t now_ms)
{
    while (t->first)
        drop(&t->first);
    t->opens_ms = now_ms + DEPLOY_GRACE_MS;
    t->is_restored = false;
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
