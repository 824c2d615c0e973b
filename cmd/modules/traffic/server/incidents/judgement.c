#include "cmd/modules/traffic/server/incidents/judgement.h"

#include "cmd/modules/traffic/server/detect/causes.h"
#include "cmd/modules/traffic/server/detect/evidence.h"
#include "mesh/schema/expected_traffic.h"

/* How long attempts at a restarting instance may fail, provided that no call fails. */
#define CLOSED_MS   RESTART_MS /* while its port is closed */
#define STARTING_MS 30000      /* while it answers with errors */
#define CAUGHT_MAX  2u         /* calls in progress that a restart may break */

struct run {
    const struct judgement *judgement;
    struct arena arena;
    struct call_window recent, longer;
    struct map seen; /* the subjects of the findings */
    struct linked_finding *findings;
};

/* True if a brief restart explains the failed attempts, and retries hid them. */
static bool may_be_restart(const struct run *r, const struct traffic_finding *f)
{
    uint64_t failed = 0, answered = 0, unanswered = 0;
    int64_t last_ms = f->since_ms;

    if (!f->counts_tries || f->since_ms < r->longer.to_ms - FINDINGS_LONGER_MS)
        return false;
    for (const struct window_entry *e = window_entries(&r->longer, &f->service); e; e = e->next) {
        const struct call_name *name = &e->key->name;
        uint64_t tries = e->counts.n[COUNTER_FAILED] + e->counts.n[COUNTER_RETRIED];

        if (tries == 0 || (f->instance.n > 0 && !str_eq(name->instance, f->instance)))
            continue;
        *(name->cause.n > 0 ? &unanswered : &answered) += tries;
        if (e->is_repeat && !name->is_tcp)
            continue;
        failed += e->counts.n[COUNTER_FAILED];
        last_ms = MAX(last_ms, e->last_ms);
    }
    /* An agent whose application is down answers in its place, and reports that. */
    return failed <= CAUGHT_MAX &&
           last_ms - f->since_ms < (2 * unanswered >= answered ? CLOSED_MS : STARTING_MS);
}

/* If the calls of a key are TCP connections between two instances of one service, as for
 * replication, or are a monitor's, return the instance that was called. Otherwise NULL. A caller on
 * the instance's own host is another program, which only shares its identity. */
static const struct roster_instance *find_peer(const struct run *r, const struct call_name *name)
{
    const struct roster *roster = r->judgement->roster;
    const bool is_monitor = str_eq(name->route, STR(HISTORY_SCRAPE));
    const struct roster_host *h =
        name->is_tcp || is_monitor ? roster_host_of(roster, name->instance) : NULL;

    if (!h || (!is_monitor && str_eq(h->name, name->host)))
        return NULL;
    for (const struct roster_instance *one = h->instances; one; one = one->next) {
        if ((is_monitor || is_same_party(&one->service, &name->edge.from)) &&
            (name->edge.to.kind == PARTY_UNKNOWN || is_same_party(&one->service, &name->edge.to)))
            return one;
    }
    return NULL;
}

/* If a finding concerns only a service's connections to its own instances, or its monitors,
 * reduce it to a warning that cannot be a cause. Returns false if it should be dropped, because
 * those instances are out of service. */
static bool weigh_peers(const struct run *r, struct traffic_finding *f)
{
    bool is_in_service = false;

    for (const struct harm *x = f->harms; x; x = x->next) {
        const struct roster_instance *peer = find_peer(r, &x->key->name);

        if (!peer)
            return true;
        is_in_service = is_in_service || !peer->is_withdrawn || peer->is_standby;
    }
    if (!f->harms)
        return true;
    f->harms = NULL;
    f->is_error = f->is_noticed = f->is_critical = false;
    return is_in_service;
}

/* Callers by name avoid a withdrawn instance, so their earlier calls say nothing of the network
 * of one that still dials it. */
static bool is_path_to_withdrawn(const struct run *r, const struct traffic_finding *f)
{
    const struct roster_host *h =
        str_eq(f->kind, STR("path")) ? roster_host_of(r->judgement->roster, f->instance) : NULL;
    bool is_withdrawn = false;

    for (const struct roster_instance *one = h ? h->instances : NULL; one; one = one->next) {
        if (!is_same_party(&one->service, &f->service))
            continue;
        if (!one->is_withdrawn)
            return false;
        is_withdrawn = true;
    }
    return is_withdrawn;
}

static bool is_direct(const struct history_key *k)
{
    return history_is_by_address(k) || k->name.edge.from.kind == PARTY_ADDRESS;
}

/* Did the calls of a key end while their instance was drained, and was that out of service? One
 * that answers with other errors still harms the clients of a balancer. */
static bool has_met_drain(struct run *r, const struct history_key *k)
{
    const struct judgement *j = r->judgement;
    const struct roster_host *h = roster_host_of(j->roster, k->name.instance);
    struct str port = k->name.instance, host;
    const bool has_port = str_cut(&port, ':', &host);
    char text[STR_UINT_MAX];

    if (!h || is_departure(k) || (k->name.cause.n == 0 && !str_eq(k->name.status, STR("503"))))
        return false;
    for (const struct roster_instance *one = h->instances; one; one = one->next) {
        if (is_same_party(&one->service, &k->name.edge.to) &&
            (!has_port || str_eq(port, str_of_uint(one->port, text))) &&
            MAX(k->last_ms, 1) <= instance_changes_drained_ms(j->changes, &one->service, h->name,
                                                              one->name, &r->arena))
            return true;
    }
    return false;
}

static struct str caller_of(struct run *r, const struct history_key *k)
{
    return arena_printf(&r->arena, "%.*s %.*s", STR_ARG(party_key(&k->name.edge.from, &r->arena)),
                        STR_ARG(k->name.host));
}

/* Add the callers that reach an instance of the service by address, other than `instance`. */
static void add_callers_of_others(struct run *r, const struct party *service, struct str instance,
                                  struct map *callers)
{
    for (const struct window_entry *e = window_entries(&r->longer, service); e; e = e->next) {
        const struct history_key *k = e->key;

        if (is_direct(k) && !str_eq(k->name.instance, instance) &&
            (e->counts.n[COUNTER_CALLS] > e->counts.n[COUNTER_FAILED] || is_departure(k)))
            (void)map_put(callers, caller_of(r, k), r);
    }
}

/* True if a finding is about the checks that balancers and monitors make of a drained instance.
 * Unlike a caller that depends on its address, they also call the other instances. */
static bool is_maintenance(struct run *r, const struct traffic_finding *f)
{
    struct map callers = {0};
    uint64_t checks = 0, others = 0;
    bool has_callers = false;

    for (const struct harm *x = f->harms; x; x = x->next) {
        const struct history_key *k = x->key;
        const bool may_be_check = is_direct(k) && has_met_drain(r, k);

        if (may_be_check && !has_callers)
            add_callers_of_others(r, &f->service, k->name.instance, &callers);
        has_callers |= may_be_check;
        *(may_be_check && map_get(&callers, caller_of(r, k)) ? &checks : &others) += x->count;
    }
    map_done(&callers);
    return others < checks && others <= CAUGHT_MAX;
}

static void copy_texts(struct traffic_finding *f, struct arena *a)
{
    struct str *const texts[] = {&f->service.ns, &f->service.name, &f->instance, &f->host,
                                 &f->summary,    &f->text,         &f->remedy};

    for (size_t i = 0; i < COUNT(texts); i++)
        *texts[i] = arena_str(a, *texts[i]);
}

/* Keep a finding, unless the shorter window has reported it already. */
static void collect(void *arg, const struct traffic_finding *f)
{
    struct run *r = arg;
    struct str subject = arena_printf(&r->arena, "%.*s %.*s %.*s %.*s", STR_ARG(f->kind),
                                      STR_ARG(party_key(&f->service, &r->arena)),
                                      STR_ARG(f->instance), STR_ARG(f->host));
    struct linked_finding *one = ARENA_NEW(&r->arena, struct linked_finding);
    int64_t recovered_ms = incidents_recovered_ms(r->judgement->incidents, f);

    one->finding = *f;
    /* Calls that wait are judged as they are now. */
    if (f->steps && recovered_ms >= r->longer.from_ms && !str_eq(f->kind, STR("waiting")))
        evidence_discount(&one->finding, recovered_ms);
    incidents_recall(r->judgement->incidents, &one->finding);
    if (may_be_restart(r, &one->finding) || is_path_to_withdrawn(r, f) || is_maintenance(r, f) ||
        !weigh_peers(r, &one->finding) || map_put(&r->seen, subject, r))
        return;
    copy_texts(&one->finding, &r->arena);
    one->next = r->findings;
    r->findings = one;
}

/* ---- the calls that enter the mesh ---- */

static bool is_expected(struct run *r, const struct party *p, enum expected what)
{
    const unsigned *bits = map_get(&r->judgement->roster->expected, party_key(p, &r->arena));

    return bits && (*bits & BIT(what));
}

/* A party's call count is unknown while one of its hosts has yet to report, or while no host
 * reports to the server. */
static enum volume_knowledge knows(void *arg, const struct party *p)
{
    struct run *r = arg;
    const struct roster *roster = r->judgement->roster;
    const struct roster_places *places = roster_places_of(roster, p);
    const struct map_entry *e;

    if (!places || places->kind != p->kind || is_expected(r, p, EXPECTED_BURSTS))
        return VOLUME_UNWANTED;
    for (; places; places = places->next) {
        if (places->host->state == ROSTER_UNHEARD)
            return VOLUME_UNKNOWN;
    }
    for (size_t i = 0; (e = map_each(&roster->hosts, &i));) {
        if (((const struct roster_host *)e->value)->state == ROSTER_PRESENT)
            return VOLUME_COUNTED;
    }
    return VOLUME_UNKNOWN;
}

static bool is_from_member(const struct history_key *k, const void *service)
{
    return !is_entrance(&k->name.edge.from) && is_same_party(&k->name.edge.to, service);
}

static double rate_inside(void *arg, const struct party *p, int64_t from_ms, int64_t to_ms)
{
    const struct history *h = ((const struct run *)arg)->judgement->history;
    const struct history_step *first = history_step_at(h, from_ms),
                              *last = history_step_at(h, to_ms - 1);
    uint64_t calls = history_sum(h, from_ms, to_ms, is_from_member, p).n[COUNTER_CALLS];

    return (double)calls * 1000 /
           (double)((last ? last->start_ms + last->length_ms : to_ms) -
                    (first ? first->start_ms : from_ms));
}

static void on_change(void *arg, const struct volume_change *c)
{
    struct run *r = arg;

    findings_report_volume(c, r->longer.to_ms, &r->arena, collect, r);
}

/* ---- the result ---- */

/* Look for the revision behind a cause, once each time incidents_need_blame() asks for it. */
static void blame(struct run *r, struct linked_finding *one)
{
    const struct judgement *j = r->judgement;
    struct traffic_finding turn = one->finding;

    if (one->cause || !j->blame || !incidents_need_blame(j->incidents, &turn, &one->blame))
        return;
    one->change = j->blame(j->arg, &turn, &r->longer, &r->arena);
    if (one->change)
        one->blame = incident_blame_of(one->change);
    else
        one->change = node_new(&r->arena, NODE_NULL);
}

static void record(struct run *r, struct linked_finding *one)
{
    const struct judgement *j = r->judgement;
    const struct traffic_finding *f = &one->finding;
    struct incident *kept = incidents_add(j->incidents, f, one->cause ? one->cause->id : 0);

    one->id = incident_id(kept);
    if (one->change)
        incident_set_revision(kept, one->change, r->longer.to_ms);
    if (one->cause || f->began_by_ms == 0)
        return;
    /* A restart may be noticed only when it is complete. */
    if (r->longer.to_ms - f->since_ms <= FINDINGS_LONGER_MS)
        incident_set_instance_change(kept, instance_changes_find(j->changes, f, &r->arena));
}

void judgement_run(const struct judgement *j, int64_t at_ms)
{
    struct run r = {.judgement = j};
    struct map standing;

    arena_init(&r.arena);
    map_init(&r.seen);
    map_init(&standing);
    call_window_init(&r.recent, j->history, FINDINGS_RECENT_MS, at_ms, &r.arena);
    call_window_init(&r.longer, j->history, FINDINGS_LONGER_MS, at_ms, &r.arena);
    incidents_standing(j->incidents, at_ms, &r.arena, &standing);
    findings_judge(&(struct findings_input){j->history, &r.recent, &r.longer, &j->roster->expected,
                                            &standing, &r.arena},
                   collect, &r);
    if (at_ms == j->history->now_ms) {
        volumes_review(&j->history->volumes, at_ms,
                       &(struct volume_reviewer){knows, rate_inside, on_change, &r});
        if (j->more)
            j->more(j->arg, collect, &r);
    }
    causes_link(&r.findings, j->roster, &r.longer, &r.arena);
    for (struct linked_finding *one = r.findings; one; one = one->next)
        blame(&r, one);
    causes_link_revisions(r.findings, &r.arena);
    incidents_begin(j->incidents, j->history->now_ms);
    for (struct linked_finding *one = r.findings; one; one = one->next)
        record(&r, one);
    incidents_end(j->incidents);
    call_window_done(&r.recent);
    call_window_done(&r.longer);
    map_done(&standing);
    map_done(&r.seen);
    arena_done(&r.arena);
}
