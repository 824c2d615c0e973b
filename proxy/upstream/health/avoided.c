#include "proxy/upstream/health/avoided.h"

#include "mesh/base/arena.h"
#include "mesh/format/json_writer.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/telemetry/calls/record_query.h"
#include "proxy/upstream/cluster.h"

#define BRIEF_MS 1000 /* an endpoint that was unreachable for less had lost a packet */

struct avoidance {
    const char *cause; /* NULL: there is none */
    struct str reason;
    bool is_ejection, is_adaptive;
    int64_t since_ms, until_ms; /* 0: unknown; it goes on */
    const struct cluster *cluster;
    struct addr addr;
    struct avoidance *next;
};

static struct avoidance describe_fault(const struct adaptive_record *r, int64_t until_ms,
                                       struct arena *a)
{
    struct avoidance out = {
        .is_adaptive = true, .since_ms = RELAXED_GET(r->since_ms), .until_ms = until_ms};
    unsigned bad = RELAXED_GET(r->shown_bad), of = RELAXED_GET(r->shown_of);

    if (RELAXED_GET(r->shown_fault) == FAULT_FAILING) {
        out.cause = "failing";
        out.reason =
            arena_printf(a, "%u of %u recent calls failed, far more than at the others", bad, of);
    } else {
        out.cause = "slow";
        out.reason = arena_printf(a,
                                  "%u of %u recent calls took more than %.0f ms or were given up, "
                                  "far more than at the others",
                                  bad, of, (double)RELAXED_GET(r->shown_limit_ms));
    }
    return out;
}

static struct avoidance describe_reach(const struct reach_state *r, unsigned causes)
{
    return (struct avoidance){.cause = "unreachable",
                              .reason = causes & CAUSE_SUSPECT
                                            ? STR("its host did not respond to another call")
                                            : STR("its host did not respond"),
                              .since_ms = RELAXED_GET(r->since_ms),
                              .until_ms = RELAXED_GET(r->until_ms)};
}

/* The cause with the strongest effect now, or else the last one that has ended. */
static struct avoidance describe(const struct endpoint_block *b, int64_t now_ms, struct arena *a)
{
    int64_t fault_end_ms = RELAXED_GET(b->adaptive.until_ms);
    int64_t reach_end_ms = RELAXED_GET(b->reach.until_ms);
    unsigned causes = endpoint_causes(b, CAUSES_ALL, now_ms);

    if (causes & CAUSE_EJECTED)
        return (struct avoidance){
            .cause = "ejected",
            .is_ejection = true,
            .reason =
                STR("outlierDetection has ejected it; it is used only if the others cannot serve"),
            .since_ms = RELAXED_GET(b->out_since_ms)};
    if (causes & CAUSES_UNREACHABLE)
        return describe_reach(&b->reach, causes);
    if (causes & CAUSE_AWAY)
        return (struct avoidance){.cause = "away",
                                  .reason = STR("its neighbours report that its host is down")};
    if (causes & CAUSE_REFUSING)
        return (struct avoidance){.cause = "refusing",
                                  .reason = STR("the last connection to it failed")};
    if ((causes & (CAUSE_MARKED | CAUSE_FAILING)) == CAUSE_MARKED)
        return (struct avoidance){
            .cause = "marked",
            .is_adaptive = true,
            .reason = STR("the servers have marked it as failing; weft status has the counts")};
    if (causes & CAUSES_ADAPTIVE)
        return describe_fault(&b->adaptive, 0, a);
    if (causes & CAUSE_HANGING)
        return (struct avoidance){.cause = "slow",
                                  .is_adaptive = true,
                                  .reason = STR("its last calls were given up without an answer")};
    if (reach_end_ms - RELAXED_GET(b->reach.since_ms) < BRIEF_MS)
        reach_end_ms = 0;
    if (MAX(fault_end_ms, reach_end_ms) <= MAX(now_ms - AVOIDED_KEPT_MS, 0))
        return (struct avoidance){0};
    return fault_end_ms > reach_end_ms ? describe_fault(&b->adaptive, fault_end_ms, a)
                                       : describe_reach(&b->reach, causes);
}

/* Only existing blocks are visited: a host may know thousands of services and call a few. */
static struct avoidance *collect(struct cluster_table *t, const struct snapshot *s,
                                 const struct record_query *q, int64_t now_ms, struct arena *a)
{
    struct avoidance *first = NULL;
    const struct map_entry *e;

    (void)pthread_mutex_lock(&t->lock);
    for (size_t i = 0; (e = map_each(&t->blocks, &i));) {
        const struct endpoint_block *b = e->value;
        struct avoidance found = describe(b, now_ms, a);
        struct str key = e->key, name;

        if (found.cause && !b->withdrawn.is_by_server && str_cut(&key, '\n', &name))
            found.cluster = snapshot_cluster(s, name);
        if (!found.cluster || !record_query_wants_service(q, found.cluster->service_fqdn))
            continue;
        found.addr = b->addr;
        found.next = first;
        first = ARENA_NEW(a, struct avoidance);
        *first = found;
    }
    (void)pthread_mutex_unlock(&t->lock);
    return first;
}

/* False: the cluster no longer has the endpoint, or has no choice. */
static bool print_one(struct cluster_table *t, const struct avoidance *x, int64_t to_wall_ms,
                      struct json_writer *w)
{
    struct endpoint_set *set = cluster_endpoints_now(t, x->cluster);
    char at[ADDR_TEXT_MAX];
    struct endpoint e;
    bool is_listed = set && !set->members && (set->count > 1 || x->is_ejection) &&
                     (x->cluster->is_adaptive || !x->is_adaptive) &&
                     endpoint_set_find(set, &x->addr, &e);

    if (is_listed) {
        json_object(w, NULL);
        json_str(w, "service", x->cluster->service_fqdn);
        json_str(w, "cluster", x->cluster->name);
        json_cstr(w, "endpoint", addr_format(&x->addr, at));
        json_str(w, "endpointHost", e.host);
        json_cstr(w, "cause", x->cause);
        json_str(w, "reason", x->reason);
        if (x->since_ms)
            json_time_ms(w, "time", x->since_ms + to_wall_ms);
        if (x->until_ms)
            json_time_ms(w, "until", x->until_ms + to_wall_ms);
        json_end(w);
    }
    part_unref(set);
    return is_listed;
}

void avoided_print(struct cluster_table *t, const struct snapshot *s, const struct record_query *q,
                   int64_t now_ms, int64_t wall_ms, struct buf *json)
{
    struct json_writer w = json_writer(json);
    size_t printed = 0;
    struct arena a;

    arena_init(&a);
    json_object(&w, NULL);
    json_array(&w, "items");
    for (const struct avoidance *x = s ? collect(t, s, q, now_ms, &a) : NULL;
         x && printed < q->limit; x = x->next)
        printed += print_one(t, x, wall_ms - now_ms, &w);
    json_end(&w);
    json_end(&w);
    arena_done(&a);
}
