#include "cmd/modules/traffic/server/detect/causes.h"

#include <stdlib.h>

#define LATER_MS  45000 /* a cause may appear to begin this long after its effect */
#define SOONER_MS 20000 /* an effect may appear to begin this long before a surge */
/* a cause must account for at least 1 in this many of a victim's bad calls */
#define SHARE     4u
#define ENDING_MS 15000 /* a victim may keep failing this long after its cause has ended */
#define STEADY_MS 15000 /* the period of good calls that a comparison needs */
/* requests fail within this time once their pool cannot get connections */
#define POOL_MS 90000
/* if connections waited longer than this in total, waiting is normal for them */
#define HABIT_MS 60000
/* the minimum number of reconnects, and the minimum multiple of the usual number */
#define RECONNECTS  5u
#define HOSTS_NAMED 4u
/* Limit (Telemetry): Findings among which a server looks for causes across services.
 * If exceeded: Only findings of one service are linked. */
#define FINDINGS_MAX 2000u

struct linker {
    const struct roster *roster;
    const struct call_window *window;
    struct arena *arena;
    struct linked_finding **all; /* sorted by compare() */
    size_t count;
    struct linked_finding *
        *heads; /* of those that are not over: the first of each service, and the slight ones */
    size_t head_count;
    struct linked_finding *places;
    struct map middles; /* party_key() of a result of find_middle() -> the cause */
};

static bool has_kind(const struct traffic_finding *f, const char *kind)
{
    return str_eq(f->kind, str_from(kind));
}

static struct linked_finding *root_of(struct linked_finding *one)
{
    while (one->cause)
        one = one->cause;
    return one;
}

/* Group a finding under a cause, unless that would create a cycle. */
static void fold(struct linked_finding *victim, struct linked_finding *cause)
{
    if (!victim->cause && root_of(cause) != victim)
        victim->cause = cause;
}

/* ---- one service ---- */

/* Rank a finding by its kind. A lower rank says more about the cause. */
static size_t rank_of(const struct traffic_finding *f)
{
    static const char *const kinds[] = {"path",        "instance", "limit",    "failing",
                                        "connections", "waiting",  "rejected", "slow-instance",
                                        "slow",        "retries",  "avoided"};
    size_t i = 0;

    while (i < COUNT(kinds) && !has_kind(f, kinds[i]))
        i++;
    return i;
}

static int compare(const void *a, const void *b)
{
    const struct traffic_finding *x = &(*(struct linked_finding *const *)a)->finding,
                                 *y = &(*(struct linked_finding *const *)b)->finding;

    if (x->is_critical != y->is_critical)
        return y->is_critical - x->is_critical;
    if (x->is_noticed != y->is_noticed)
        return y->is_noticed - x->is_noticed;
    if (x->is_error != y->is_error)
        return y->is_error - x->is_error;
    if (rank_of(x) != rank_of(y))
        return rank_of(x) < rank_of(y) ? -1 : 1;
    if (x->since_ms != y->since_ms)
        return x->since_ms < y->since_ms ? -1 : 1;
    return str_cmp(x->text, y->text);
}

static void link_services(struct linker *l)
{
    struct map heads;

    map_init(&heads);
    for (size_t i = 0; i < l->count; i++) {
        struct linked_finding *one = l->all[i], *head;
        const struct traffic_finding *f = &one->finding;
        struct str key;

        if (f->is_over || f->service.name.n == 0)
            continue;
        key = arena_printf(l->arena, "%d%.*s", finding_is_about_volume(f),
                           STR_ARG(party_key(&f->service, l->arena)));
        head = f->is_slight ? NULL : map_get(&heads, key);
        if (head)
            fold(one, head);
        else
            l->heads[l->head_count++] = one;
        if (!head && !f->is_slight)
            map_put(&heads, key, one);
    }
    map_done(&heads);
}

/* ---- callers and callees ---- */

/* Return how many of the bad calls of a finding have come from a service. */
static uint64_t harm_to(const struct linker *l, const struct traffic_finding *f,
                        const struct party *service)
{
    uint64_t count = 0;

    for (const struct harm *x = f->harms; x; x = x->next)
        count += roster_calls_as(l->roster, &x->key->name.edge.from, service) ? x->count : 0;
    return count;
}

/* True if the fault may lie in a service that this one calls. That is ruled out if the calls never
 * reached its application. */
static bool can_be_passed_on(const struct traffic_finding *f)
{
    static const enum outcome own[] = {OUTCOME_CONNECT_FAILED, OUTCOME_CONNECT_TIMEOUT,
                                       OUTCOME_UPSTREAM_TLS,   OUTCOME_FAULT_ABORT,
                                       OUTCOME_ACCESS_DENIED,  OUTCOME_BAD_TOKEN};
    uint64_t all = 0, stopped = 0;

    for (const struct harm *x = f->harms; x; x = x->next) {
        all += x->count;
        for (size_t i = 0; i < COUNT(own); i++)
            stopped += history_has_outcome(x->key, own[i]) ? x->count : 0;
    }
    return !has_kind(f, "path") && !finding_is_about_volume(f) && 2 * stopped <= all;
}

static uint64_t hash_of(const struct party *p)
{
    return (str_hash(p->ns) * 31 + str_hash(p->name)) | 1;
}

/* Add up the short-lived connections of an entry: in sums[0] before `at_ms`, and in sums[1] from
 * then on. */
static void add_ended(const struct window_entry *e, int64_t at_ms, double sums[2])
{
    for (const struct window_sample *s = e->samples; s; s = s->earlier) {
        const struct call_counts c = window_sample_counts(s);
        uint64_t ended = c.n[COUNTER_CONNECTIONS];

        if (c.n[COUNTER_CONNECTION_MS] <= ended * CALL_STUCK_MS)
            sums[s->step->start_ms >= at_ms] += (double)ended;
    }
}

/* Like add_ended(), for the peak number of waiting connections. Waits before `at_ms` count only if
 * they are normal for the service: they have continued ever since, or were not brief. */
static void add_waiting(const struct window_entry *e, int64_t at_ms, double sums[2])
{
    int64_t later_ms = 0, pace_ms = 0, waited_ms = 0; /* a large mesh reports in few of the steps */
    uint64_t most[2] = {0, 0}, unbroken = 0;
    bool has_break = false;

    for (const struct window_sample *s = e->samples; s; s = s->earlier) {
        uint64_t count = window_sample_counts(s).n[COUNTER_WAITING];
        int64_t start_ms = s->step->start_ms;

        if (count == 0)
            continue;
        pace_ms = pace_ms == 0 && later_ms > 0 ? later_ms - start_ms : pace_ms;
        has_break = has_break || later_ms - start_ms > 2 * pace_ms;
        later_ms = start_ms;
        most[start_ms >= at_ms] = MAX(most[start_ms >= at_ms], count);
        if (start_ms < at_ms) {
            waited_ms += s->step->length_ms;
            unbroken = has_break ? unbroken : MAX(unbroken, count);
        }
    }
    sums[0] += (double)(waited_ms > HABIT_MS ? most[0] : unbroken);
    sums[1] += (double)most[1];
}

/* Check whether, since a victim began to fail, far more connections of `caller` to a TCP service
 * wait or are short-lived. A pool is affected before its users are. Return 1 if so, -1 if not, and
 * 0 if the window covers too little of the time before. */
static int compare_connections(const struct linker *l, const struct traffic_finding *cause,
                               const struct traffic_finding *victim, const struct party *caller)
{
    bool wants_waiting = has_kind(cause, "waiting");
    int64_t from_ms = MAX(l->window->from_ms, victim->called_ms),
            at_ms = MAX(victim->since_ms - LATER_MS, from_ms + HISTORY_STEP_MS / 2);
    double sums[2] = {0, 0}; /* before that time, and from then on */

    at_ms += HISTORY_STEP_MS - at_ms % HISTORY_STEP_MS;
    if (victim->called_ms == 0 || victim->since_ms - from_ms < STEADY_MS)
        return 0;
    for (const struct window_entry *e = window_entries(l->window, &cause->service); e;
         e = e->next) {
        if (!e->is_repeat && roster_calls_as(l->roster, &e->key->name.edge.from, caller))
            (wants_waiting ? add_waiting : add_ended)(e, at_ms, sums);
    }
    if (wants_waiting)
        return sums[1] > 2 * sums[0] ? 1 : -1;
    sums[0] *= (double)(l->window->to_ms - at_ms) / (double)(at_ms - from_ms);
    return sums[1] >= RECONNECTS * MAX(sums[0], 1) ? 1 : -1;
}

/* Can a slight finding explain another one? */
static bool is_enough_for(const struct linker *l, const struct traffic_finding *cause,
                          const struct traffic_finding *victim)
{
    bool is_known = victim->callee == hash_of(&cause->service);
    int rise;

    if (has_kind(cause, "slow"))
        return has_kind(victim, "slow");
    if (has_kind(cause, "rejected") || !victim->is_error)
        return victim->is_error && victim->since_ms <= cause->since_ms + POOL_MS;
    /* The connections now carry unusually little data, or are still waiting. */
    if (has_kind(cause, "connections") ? cause->is_error : is_known)
        return true;
    /* A pool reconnects before its requests fail, and the window has lost the time before that. */
    if (is_known && l->window->from_ms + STEADY_MS > victim->since_ms - LATER_MS)
        return true;
    rise = compare_connections(l, cause, victim, &victim->service);
    return rise > 0 || (rise == 0 && (cause->goes_on || is_known));
}

/* True if a callee that is only slow can explain the victim's failures. That is so if the failed
 * calls are slow too, or an agent ends them, or they began with the delay. */
static bool can_delay_explain(const struct traffic_finding *cause,
                              const struct traffic_finding *victim)
{
    uint64_t all = 0, answered = 0;

    for (const struct harm *x = victim->harms; x; x = x->next) {
        all += x->count;
        answered += x->key->name.cause.n == 0 ? x->count : 0;
    }
    return has_kind(victim, "waiting") || 2 * answered < all ||
           victim->bad_ms >= cause->bad_ms / 2 || victim->since_ms <= cause->since_ms + LATER_MS;
}

static bool only_delays(const struct traffic_finding *f)
{
    return has_kind(f, "slow") || has_kind(f, "slow-instance") ||
           (has_kind(f, "path") && !f->counts_tries);
}

/* Return the number of bad calls by which a finding explains that of another service, or 0. */
static uint64_t explains(const struct linker *l, const struct traffic_finding *cause,
                         const struct traffic_finding *victim)
{
    bool is_tcp = str_eq(cause->protocol, STR("tcp")),
         is_known = is_tcp && victim->callee == hash_of(&cause->service);
    uint64_t count;

    if (is_same_party(&cause->service, &victim->service) ||
        (cause->since_ms > victim->since_ms + LATER_MS && !is_known) ||
        (cause->counts_tries && !cause->is_noticed))
        return 0;
    count = harm_to(l, cause, &victim->service);
    if (count > 0 && only_delays(cause) && !only_delays(victim) &&
        !can_delay_explain(cause, victim))
        return 0;
    if (count > 0 && cause->is_slight && !is_enough_for(l, cause, victim))
        return 0;
    if (cause->is_slight && is_tcp) /* any other cause is likelier */
        return MIN(count, 1);
    /* Services that share their host's identity appear to call each other. To tell the direction,
     * use that a call takes longer than the calls that it makes. */
    if (count > 0 && harm_to(l, victim, &cause->service) > 0 && cause->mean_ms > victim->mean_ms)
        return 0;
    /* The calls that wait at one moment cannot be compared with those that end in a minute. */
    if (has_kind(cause, "waiting") || has_kind(victim, "waiting"))
        return count;
    /* A pool tries to connect now and then, however many requests fail for lack of a connection. */
    if (is_tcp && (is_known || victim->since_ms <= cause->since_ms + POOL_MS))
        return count;
    return count * SHARE >= victim->weight ? count : 0;
}

/* Return a service at which the victim's calls wait, and whose connections have begun to wait for
 * the cause; or NULL. It may have no finding itself, because a lock lets its other calls pass. */
static const struct party *find_middle(const struct linker *l, const struct traffic_finding *cause,
                                       const struct traffic_finding *victim)
{
    const bool is_known = victim->callee == hash_of(&cause->service);

    if (!cause->is_slight || !has_kind(cause, "waiting") || !victim->is_error)
        return NULL;
    for (const struct harm *x = cause->harms; x; x = x->next) {
        const struct party *middle = &x->key->name.edge.from;
        const struct window_entry *e = window_entries(l->window, middle);

        while (e && !(e->counts.n[COUNTER_WAITING] > 0 &&
                      roster_calls_as(l->roster, &e->key->name.edge.from, &victim->service)))
            e = e->next;
        if (e && (is_known || compare_connections(l, cause, victim, middle) > 0))
            return middle;
    }
    return NULL;
}

/* True if a victim serves calls again, and has had no bad call since its cause was last seen. This
 * check is needed because connections that stop waiting leave no ended finding behind. */
static bool has_outlived_cause(const struct linker *l, const struct traffic_finding *f)
{
    if (f->step_count == 0 || f->steps[f->step_count - 1].start_ms > f->callee_ms + ENDING_MS)
        return false;
    for (const struct window_entry *e = window_entries(l->window, &f->service); e; e = e->next) {
        if (e->key->served_ms > f->callee_ms - HISTORY_STEP_MS)
            return true;
    }
    return false;
}

/* Link a victim to the callee that best explains it. A victim that has had no bad call since its
 * cause ended is marked as over too. */
static void link_to_callee(struct linker *l, struct linked_finding *victim)
{
    struct traffic_finding *f = &victim->finding;
    struct linked_finding *best = NULL;
    bool has_ended_cause = false;
    uint64_t most = 0;

    for (size_t i = 0; i < l->count; i++) {
        struct linked_finding *one = l->all[i];
        uint64_t count = root_of(one) == victim ? 0 : explains(l, &one->finding, f);
        const struct party *middle;

        if (one->finding.is_over && one->finding.is_slight)
            continue;
        middle = count == 0 && root_of(one) != victim ? find_middle(l, &one->finding, f) : NULL;
        if (middle) {
            map_put(&l->middles, party_key(middle, l->arena), one);
            count = 1;
        }
        if (count > 0 && one->finding.is_over) {
            has_ended_cause = has_ended_cause || f->until_ms <= one->finding.until_ms + ENDING_MS;
        } else if (count > most) {
            most = count;
            best = one;
        }
    }
    f->callee = best ? hash_of(&best->finding.service) : 0;
    if (best)
        fold(victim, best);
    else if (has_ended_cause || has_outlived_cause(l, f))
        f->is_over = true;
}

/* ---- surges and silences ---- */

/* Does a party call the service, directly or through others? */
static bool leads_to(const struct linker *l, const struct party *from, const struct party *service)
{
    const struct party **queue =
        ARENA_ARRAY(l->arena, l->window->services.count + 1, const struct party *);
    bool is_found = is_same_party(from, service);
    size_t count = 0;
    struct map seen;

    map_init(&seen);
    queue[count++] = service;
    for (size_t i = 0; i < count && !is_found; i++) {
        for (const struct window_entry *e = window_entries(l->window, queue[i]); e; e = e->next) {
            const struct party *caller = &e->key->name.edge.from;

            is_found = is_found || roster_calls_as(l->roster, caller, from);
            if (!map_put(&seen, e->key->texts[BY_CALLER], &seen) &&
                count <= l->window->services.count && window_entries(l->window, caller))
                queue[count++] = caller;
        }
    }
    map_done(&seen);
    return is_found;
}

static bool has_gateway_caller(const struct linker *l, const struct party *service,
                               const struct party *gateway)
{
    return gateway->kind == PARTY_GATEWAY && service->kind != PARTY_GATEWAY &&
           (leads_to(l, gateway, service) || !window_entries(l->window, service));
}

/* Link a surge or a loss of traffic with a finding behind it. Clients whose calls fail either retry
 * or stop calling, so the earlier of the two findings is the cause. */
static void link_volume(struct linker *l, struct linked_finding *volume, struct linked_finding *one)
{
    const struct traffic_finding *v = &volume->finding, *f = &one->finding;

    if (finding_is_about_volume(f)) {
        if (str_eq(f->kind, v->kind) && llabs(f->since_ms - v->since_ms) <= 4 * LATER_MS &&
            has_gateway_caller(l, &f->service, &v->service))
            fold(one, volume);
        return;
    }
    if (!f->is_noticed || !leads_to(l, &v->service, &f->service))
        return;
    if (has_kind(v, "surge") && f->since_ms >= v->since_ms - SOONER_MS / 2)
        fold(root_of(one)->finding.since_ms >= v->since_ms - SOONER_MS ? root_of(one) : one,
             volume);
    else if (llabs(f->since_ms - v->since_ms) <= 4 * LATER_MS)
        fold(volume, one);
}

static void link_calls(struct linker *l)
{
    for (size_t i = 0; i < l->head_count; i++) {
        if (can_be_passed_on(&l->heads[i]->finding))
            link_to_callee(l, l->heads[i]);
    }
    for (size_t i = 0; l->middles.count > 0 && i < l->head_count; i++) {
        struct traffic_finding *f = &l->heads[i]->finding;
        struct linked_finding *cause = map_get(&l->middles, party_key(&f->service, l->arena));

        if (!cause || l->heads[i]->cause || !f->is_error || !can_be_passed_on(f))
            continue;
        f->callee = hash_of(&cause->finding.service);
        fold(l->heads[i], cause);
    }
    map_done(&l->middles);
    for (size_t i = 0; i < l->head_count; i++) {
        for (size_t k = 0; finding_is_about_volume(&l->heads[i]->finding) && k < l->head_count;
             k++) {
            if (k != i && !l->heads[k]->finding.is_over)
                link_volume(l, l->heads[i], l->heads[k]);
        }
    }
}

/* Promote each slight finding that explains another finding to a cause. Its start time is taken
 * from the victim, because some connections ended or waited before the fault too. A finding of
 * failed calls to the same service is more informative, and takes precedence. */
static void promote(struct linker *l)
{
    for (size_t i = 0; i < l->count; i++) {
        const struct traffic_finding *victim = &l->all[i]->finding;
        struct linked_finding *root = root_of(l->all[i]);
        struct traffic_finding *f = &root->finding;

        if (!f->is_slight || victim->is_slight)
            continue;
        for (size_t k = 0; k < l->head_count; k++) {
            const struct traffic_finding *other = &l->heads[k]->finding;

            if (other->is_error && !other->is_slight && !finding_is_about_volume(other) &&
                is_same_party(&other->service, &f->service))
                fold(root, l->heads[k]);
        }
        f->is_slight = false;
        f->is_error = f->is_error || victim->is_error;
        if (str_eq(f->protocol, STR("tcp")) && !f->goes_on) {
            f->since_ms = victim->since_ms;
            f->began_by_ms = victim->began_by_ms;
        }
    }
}

/* ---- zones and hosts ---- */

struct zone {
    struct str name;
    size_t host_count, troubled, lost;
    int64_t since_ms;
    struct buf hosts; /* the troubled ones */
    struct linked_finding *finding;
};

/* If all hosts of a service are away, return the one that went last. Otherwise NULL. */
static const struct roster_host *find_last_host(const struct linker *l, const struct party *service)
{
    const struct roster_host *last = NULL;

    for (const struct roster_places *p = roster_places_of(l->roster, service); p; p = p->next) {
        if (!roster_is_away(p->host))
            return NULL;
        if (!last || p->host->away_since_ms > last->away_since_ms)
            last = p->host;
    }
    return last;
}

/* Return the host responsible for a finding, or NULL: the host of its instance, or one that most of
 * its bad calls did not reach. */
static const struct roster_host *locate(const struct linker *l, const struct traffic_finding *f)
{
    const struct roster_host *found = NULL;
    uint64_t all = 0, unreached = 0;

    if (f->instance.n > 0)
        return roster_host_of(l->roster, f->instance);
    for (const struct harm *x = f->harms; x; x = x->next) {
        const struct roster_host *h = roster_host_of(l->roster, x->key->name.instance);

        all += x->count;
        if (!roster_is_away(h) && !(h && history_has_outcome(x->key, OUTCOME_CONNECT_TIMEOUT)))
            continue;
        unreached += x->count;
        found = roster_is_away(found) ? found : h;
    }
    return 2 * unreached > all ? found : find_last_host(l, &f->service);
}

static struct linked_finding *add_place(struct linker *l, struct traffic_finding f)
{
    struct linked_finding *one = ARENA_NEW(l->arena, struct linked_finding);

    f.until_ms = l->window->to_ms;
    f.text = f.text.n ? f.text : f.summary;
    *one = (struct linked_finding){.finding = f, .next = l->places};
    l->places = one;
    return one;
}

/* Return "a, b, c, d and 3 more". */
static struct str name_some(struct str hosts, size_t count, struct arena *a)
{
    struct str some = STR(""), name;

    for (size_t i = 0; i < HOSTS_NAMED && str_next(&hosts, ' ', &name); i++)
        some = arena_printf(a, "%.*s%s%.*s", STR_ARG(some), i ? ", " : "", STR_ARG(name));
    if (count <= HOSTS_NAMED)
        return some;
    return arena_printf(a, "%.*s and %zu more", STR_ARG(some), count - HOSTS_NAMED);
}

static struct linked_finding *add_zone(struct linker *l, const struct zone *z)
{
    struct str hosts = arena_str(l->arena, str_trim(buf_str(&z->hosts)));
    bool is_away = 2 * z->lost > z->host_count;
    struct traffic_finding f = {.kind = STR("zone"),
                                .zone = z->name,
                                .hosts = hosts,
                                .since_ms = z->since_ms,
                                .weight = z->troubled,
                                .is_error = is_away,
                                .is_noticed = z->lost > 0,
                                .is_critical = z->lost > 0};

    f.summary = arena_printf(l->arena, "zone %.*s %s: %zu of its %zu hosts %s", STR_ARG(z->name),
                             is_away ? "is cut off or down" : "is in trouble",
                             is_away ? z->lost : z->troubled, z->host_count,
                             is_away ? "are away" : "fail calls or are slow");
    f.text = arena_printf(l->arena, "%.*s (%.*s)", STR_ARG(f.summary),
                          STR_ARG(name_some(hosts, z->troubled, l->arena)));
    f.remedy =
        arena_printf(l->arena, "check the network, the power and what else the hosts of %.*s share",
                     STR_ARG(z->name));
    return add_place(l, f);
}

static struct linked_finding *add_host(struct linker *l, const struct roster_host *h,
                                       const struct party *service)
{
    return add_place(
        l,
        (struct traffic_finding){
            .kind = STR("host"),
            .is_noticed = true,
            .is_critical = true,
            .host = h->name,
            .since_ms = h->away_since_ms,
            .summary = arena_printf(l->arena, "host %.*s %s, and %.*s runs there", STR_ARG(h->name),
                                    h->state == ROSTER_LOST ? "is away" : "was stopped",
                                    STR_ARG(party_label(service, l->arena))),
            .remedy = arena_printf(l->arena,
                                   "check that %.*s is up, and systemctl status weft-agent there",
                                   STR_ARG(h->name))});
}

/* Add to `troubled` the hosts responsible for causes, each with its earliest finding. */
static void find_troubled(struct linker *l, struct map *troubled)
{
    for (size_t i = 0; i < l->count; i++) {
        struct linked_finding *one = l->all[i], *root = root_of(one);
        const struct linked_finding *known;
        const struct roster_host *h;

        if (one->finding.is_over || root->finding.is_over || one->finding.is_slight ||
            !is_same_party(&root->finding.service, &one->finding.service))
            continue;
        h = locate(l, &one->finding);
        known = h ? map_get(troubled, h->name) : NULL;
        if (h && (!known || one->finding.since_ms < known->finding.since_ms))
            map_put(troubled, h->name, one);
    }
}

static void count_host(struct linker *l, struct map *zones, const struct roster_host *h,
                       const struct linked_finding *trouble)
{
    struct zone *z = map_get(zones, h->zone);
    int64_t since_ms = trouble ? trouble->finding.since_ms : h->away_since_ms;

    if (!z) {
        z = ARENA_NEW(l->arena, struct zone);
        z->name = h->zone;
        buf_init(&z->hosts, SIZE_MAX);
        map_put(zones, h->zone, z);
    }
    z->host_count++;
    if (h->state != ROSTER_LOST && !trouble)
        return;
    z->since_ms = z->troubled == 0 ? since_ms : MIN(z->since_ms, since_ms);
    z->troubled++;
    z->lost += h->state == ROSTER_LOST;
    buf_printf(&z->hosts, "%.*s ", STR_ARG(h->name));
}

/* Group the hosts by zone, and add a finding for each zone in which most hosts have faults. If no
 * host elsewhere is healthy, the zone explains nothing. */
static void find_zones(struct linker *l, const struct map *troubled, struct map *zones)
{
    const struct map_entry *e;
    size_t well = 0;

    for (size_t i = 0; (e = map_each(&l->roster->hosts, &i));) {
        const struct roster_host *h = e->value;
        const struct linked_finding *trouble = map_get(troubled, h->name);

        if (h->state >= ROSTER_STOPPED && !trouble)
            continue;
        well += h->state == ROSTER_PRESENT && !trouble;
        count_host(l, zones, h, trouble);
    }
    for (size_t i = 0; (e = map_each(zones, &i));) {
        struct zone *z = e->value;

        if (z->name.n > 0 && z->troubled >= 2 && 2 * z->troubled > z->host_count &&
            well > z->host_count - z->troubled)
            z->finding = add_zone(l, z);
        buf_done(&z->hosts);
    }
}

static void link_places(struct linker *l)
{
    struct map troubled, zones, hosts;

    map_init(&troubled);
    map_init(&zones);
    map_init(&hosts);
    find_troubled(l, &troubled);
    find_zones(l, &troubled, &zones);
    for (size_t i = 0; i < l->head_count; i++) {
        struct linked_finding *one = l->heads[i];
        const struct roster_host *h = one->cause || one->finding.is_over || one->finding.is_slight
                                          ? NULL
                                          : locate(l, &one->finding);
        const struct zone *z = h ? map_get(&zones, h->zone) : NULL;

        if (z && z->finding) {
            fold(one, z->finding);
        } else if (h && roster_is_away(h) && (one->finding.is_noticed || h->state == ROSTER_LOST)) {
            if (!map_get(&hosts, h->name))
                map_put(&hosts, h->name, add_host(l, h, &one->finding.service));
            fold(one, map_get(&hosts, h->name));
        }
    }
    map_done(&troubled);
    map_done(&zones);
    map_done(&hosts);
}

/* ---- all ---- */

/* Point each finding at its root cause. A cause takes the highest severity of its victims, and the
 * victims are over when the cause is. */
static void flatten(struct linker *l)
{
    for (size_t i = 0; i < l->count; i++) {
        struct linked_finding *one = l->all[i], *root = root_of(one);

        if (root == one)
            continue;
        one->cause = root;
        one->finding.is_over = one->finding.is_over || root->finding.is_over;
        root->finding.is_critical = root->finding.is_critical || one->finding.is_critical;
        root->finding.is_error = root->finding.is_error || one->finding.is_error;
        root->finding.is_noticed = root->finding.is_noticed || one->finding.is_noticed;
    }
}

void causes_link(struct linked_finding **list, const struct roster *r, const struct call_window *w,
                 struct arena *a)
{
    struct linker l = {.roster = r, .window = w, .arena = a};
    struct linked_finding **end = list;

    for (const struct linked_finding *one = *list; one; one = one->next)
        l.count++;
    l.all = ARENA_ARRAY(a, l.count + 1, struct linked_finding *);
    l.heads = ARENA_ARRAY(a, l.count + 1, struct linked_finding *);
    l.count = 0;
    for (struct linked_finding *one = *list; one; one = one->next)
        l.all[l.count++] = one;
    qsort(l.all, l.count, sizeof(*l.all), compare);
    link_services(&l);
    if (l.count <= FINDINGS_MAX)
        link_calls(&l);
    promote(&l);
    link_places(&l);
    flatten(&l);
    for (*end = l.places; *end;)
        end = &(*end)->next;
    for (int is_folded = 0; is_folded < 2; is_folded++) {
        for (size_t i = 0; i < l.count; i++) {
            if ((l.all[i]->cause != NULL) != is_folded || l.all[i]->finding.is_slight)
                continue;
            *end = l.all[i];
            end = &l.all[i]->next;
        }
    }
    *end = NULL;
}

/* ---- revisions ---- */

static bool blames_revision(const struct linked_finding *one)
{
    return !one->cause && one->blame.revision > 0 && one->finding.is_noticed &&
           !one->finding.is_over;
}

void causes_link_revisions(struct linked_finding *list, struct arena *a)
{
    for (struct linked_finding *first = list; first; first = first->next) {
        struct traffic_finding *f = &first->finding;
        size_t count = 0;

        for (struct linked_finding *one = first->next; one && blames_revision(first);
             one = one->next) {
            if (!blames_revision(one) || one->blame.revision != first->blame.revision ||
                one->blame.document != first->blame.document)
                continue;
            one->cause = first;
            f->is_critical = f->is_critical || one->finding.is_critical;
            count++;
        }
        if (count == 0)
            continue;
        f->summary = arena_printf(a, "%.*s; revision %lld has harmed %zu more %s",
                                  STR_ARG(f->summary), (long long)first->blame.revision, count,
                                  count == 1 ? "service" : "services");
        f->remedy = arena_printf(a, "weft show %lld", (long long)first->blame.revision);
    }
    for (struct linked_finding *one = list; one; one = one->next)
        one->cause = one->cause ? root_of(one) : NULL;
}
