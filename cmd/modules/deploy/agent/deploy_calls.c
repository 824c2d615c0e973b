#include "cmd/agent/state/coverage.h"
#include "cmd/modules/deploy/agent/deploy_parts.h"
#include "mesh/base/xxh64.h"
#include "mesh/format/protobuf.h"
#include "mesh/schema/health_check.h"
#include "proxy/proxy.h"
#include "proxy/telemetry/calls/call_journal.h"

#define PERIODS 31u /* of the baseline: the last five minutes */

enum target { TO_NONE, TO_INSTANCE, TO_OTHER };

/* A site at localhost calls the program directly, so only its gateway counts those calls. TCP
 * connections from outside the mesh are left out: many are probes of balancers and monitors. So
 * are scrapes of metrics. */
static enum target find_target(const struct deploy *d, struct str service, unsigned flags,
                               struct addr endpoint)
{
    const struct local_service *s;
    struct str name, ns;
    const bool is_by_name = str_cut(&service, '.', &name) && str_cut(&service, '.', &ns) &&
                            str_eq(name, d->name.service) && str_eq(ns, d->name.ns);
    bool has_port = false, is_renamed = false;

    for (size_t i = 0; (s = deploy_each_service(d, &i));) {
        if (s->app.port != endpoint.port)
            continue;
        has_port = true;
        is_renamed |= coverage_status(d->all->agent->coverage, s) != COVERAGE_KNOWN;
    }
    if ((flags & (CALL_TCP | CALL_MUTUAL)) == CALL_TCP || (flags & CALL_SCRAPE))
        return TO_NONE;
    if (!(flags & CALL_INBOUND))
        return has_port && !is_by_name && !(flags & CALL_MUTUAL) && addr_is_loopback(&endpoint)
                   ? TO_INSTANCE
                   : TO_NONE;
    if (!is_by_name) /* the former name serves until a server has seen the new one */
        return is_renamed ? TO_INSTANCE : TO_NONE;
    return has_port || !d->name.instance.n ? TO_INSTANCE : TO_OTHER;
}

static enum target read_key(const struct deploy *d, struct str text, struct call_key *k)
{
    call_key_read(text, k);
    return find_target(d, call_key_text(k, CALL_SERVICE), k->flags, call_key_peer(k));
}

/* The calls are also added to `durations`. */
static struct deploy_tally tally_of(const struct call_key *k, struct str packed,
                                    struct call_counts *durations)
{
    const bool has_given_up = k->outcome == OUTCOME_CLIENT_GONE || k->outcome == OUTCOME_DEADLINE;
    struct call_counts c = {0};

    call_counts_add_packed(&c, packed);
    call_counts_add(durations, &c);
    return (struct deploy_tally){c.n[COUNTER_CALLS] - c.n[COUNTER_REFUSED],
                                 {c.n[COUNTER_FAILED], c.n[COUNTER_CLIENT_ERRORS]},
                                 has_given_up ? c.n[COUNTER_FAILED] : 0};
}

static struct deploy_tally count_own(const struct call_key *k, struct str packed,
                                     struct deploy_calls *sum)
{
    const struct deploy_tally t = tally_of(k, packed, &sum->durations.own);

    if ((k->flags & CALL_BY_ADDRESS) || (k->flags & (CALL_INBOUND | CALL_MUTUAL)) == CALL_INBOUND)
        deploy_tally_add(&sum->addressed, t);
    return t;
}

struct deploy_calls deploy_calls_take(struct deploy *d)
{
    struct call_journal *j = proxy_journal(d->all->agent->proxy);
    const struct map_entry *waiting;
    struct deploy_tally periods[PERIODS] = {0};
    struct deploy_calls sum = {0};
    enum target target;
    struct call_key k;

    call_journal_collect(j, deploy_now_ms(d));
    for (const struct call_period *p = j->first; p; p = p->next) {
        const int64_t age = (j->end_ms - p->end_ms + JOURNAL_PERIOD_MS - 1) / JOURNAL_PERIOD_MS;

        if (p->number <= d->period || age >= PERIODS)
            continue;
        for (struct protobuf e = protobuf_read((struct str){p->list, p->bytes});
             protobuf_next(&e);) {
            target = read_key(d, count_keys_at(&j->keys, e.field)->text, &k);
            if (target == TO_INSTANCE)
                deploy_tally_add(&periods[age], count_own(&k, e.text, &sum));
            else if (target == TO_OTHER)
                deploy_tally_add(&sum.others, tally_of(&k, e.text, &sum.durations.others));
        }
    }
    for (size_t i = 0; i < PERIODS; i++)
        deploy_tally_add(&sum.own, periods[i]);
    sum.baseline = deploy_baseline(periods, PERIODS, (size_t)d->watch_ms / JOURNAL_PERIOD_MS + 1);
    d->period = j->number;
    for (size_t i = 0; (waiting = map_each(&j->waiting->rows, &i));) {
        const struct call_row *row = waiting->value;

        if (read_key(d, waiting->key, &k) == TO_INSTANCE) {
            sum.waiting += row->counts.n[COUNTER_WAITING];
            sum.stuck += row->counts.n[COUNTER_STUCK];
        }
    }
    return sum;
}

/* ---- pages ---- */

/* Hash the method and the path of a request to the instance, whatever identifiers the path has.
 * Returns false for any other record. */
static bool hash_page(const struct deploy *d, const struct record *r, uint64_t *hash)
{
    const unsigned flags = (r->is_inbound ? CALL_INBOUND : 0) | (r->is_mutual ? CALL_MUTUAL : 0) |
                           (r->is_scrape ? CALL_SCRAPE : 0);
    struct str rest = record_text(r, RECORD_PATH), segment;

    *hash = xxh64(record_text(r, RECORD_METHOD), 0);
    while (str_next(&rest, '/', &segment))
        *hash = xxh64(segment.n && call_kinds_is_identifier(segment) ? STR("*") : segment, *hash);
    return r->is_request && record_result(r) != CALL_REFUSED &&
           find_target(d, record_text(r, RECORD_SERVICE), flags, r->endpoint) == TO_INSTANCE;
}

static void note_page(void *arg, const struct record *r)
{
    struct deploy *d = arg;
    uint64_t hash;

    if (record_result(r) == CALL_SERVED && hash_page(d, r, &hash))
        (void)map_put(&d->pages, (struct str){(const char *)&hash, sizeof(hash)}, d);
}

static bool is_check(const struct deploy *d, const struct record *r)
{
    const struct local_service *s;
    bool is = false;

    for (size_t i = 0; (s = deploy_each_service(d, &i));)
        is |= s->check && str_eq(s->check->target, record_text(r, RECORD_PATH));
    return is;
}

static void count_page(void *arg, const struct record *r)
{
    struct deploy *d = arg;
    const bool is_watched = d->state.phase == DEPLOY_WATCHING;
    uint64_t hash;

    if (!hash_page(d, r, &hash) ||
        !map_get(&d->pages, (struct str){(const char *)&hash, sizeof(hash)}))
        return;
    deploy_tally_add(is_watched ? &d->watch.known : &d->watch.before.known,
                     (struct deploy_tally){1, {0, record_result(r) == CALL_CLIENT_ERROR}, 0});
    if (record_result(r) != CALL_SERVED)
        return;
    call_table_count(is_watched ? d->pending.durations.known.n : d->watch.before.durations.n, r);
    if (!is_check(d, r))
        call_table_count(is_watched ? d->pending.unchecked.n : d->watch.before.unchecked.n, r);
}

void deploy_calls_read_pages(struct deploy *d)
{
    const struct call_journal *j = proxy_journal(d->all->agent->proxy);

    for (size_t i = 0; d->state.phase != DEPLOY_WATCHING && i < j->recorder_count; i++)
        recorder_each(&j->recorders[i]->all, 0, UINT64_MAX, note_page, d);
    for (size_t i = 0; i < j->recorder_count; i++) {
        const uint64_t count = recorder_count(j->recorders[i]);

        recorder_each(&j->recorders[i]->all, d->records[i], count, count_page, d);
        d->records[i] = count;
    }
}
