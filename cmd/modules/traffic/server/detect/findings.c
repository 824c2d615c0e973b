#include "cmd/modules/traffic/server/detect/findings.h"

#include <stdlib.h>

#include "cmd/modules/traffic/server/detect/conditions.h"
#include "mesh/base/text.h"
#include "mesh/schema/by_address.h"
#include "mesh/schema/expected_traffic.h"

#define CRAWLED_MIN 20u /* this many unknown destinations indicate a crawler */
#define CLOCK_MS    30000

/* ---- the rows ---- */

enum trait {
    FACT = 1,        /* the finding is critical. Others are inferred from volume or latency. */
    ERROR = 2,       /* calls get no proper answer */
    SLIGHT = 4,      /* reported only if it explains another finding */
    LAST_MINUTE = 8, /* it is never judged by the longer window */
};

/* Consecutive rows with the same condition are alternatives, and the first that applies is
 * reported. See say() for the placeholders in the messages. */
struct row {
    const char *kind;
    condition_fn *condition;
    bool (*applies)(const struct match *m); /* NULL: always */
    unsigned traits;
    unsigned expected; /* the bit of enum expected that turns it off */
    const char *summary, *text, *remedy;
};

static bool is_at_limit(const struct match *m)
{
    return m->evidence.worst->name.is_limit;
}

static bool is_given_up(const struct match *m)
{
    return is_departure(m->evidence.worst);
}

static bool is_by_address(const struct match *m)
{
    return str_eq(m->evidence.worst->name.route, STR(HISTORY_BY_ADDRESS));
}

static bool is_at_gateway(const struct match *m)
{
    return m->evidence.finding.caller.kind == PARTY_GATEWAY;
}

static bool is_of_some_routes(const struct match *m)
{
    return m->figures[FIGURE_SOME] > 0;
}

static bool is_blocked(const struct match *m)
{
    return m->figures[FIGURE_SOME] >= VERY_FEW;
}

#define FAILED       "{bad} of {calls} calls{scope} failed: {cause}"
#define FAILED_TRIES "{bad} of {tries} tries failed, against {other bad} of {other tries} "
#define UNREACHABLE  "{service} is hard to reach from {host}: the network to {instance} "
#define ON_PATH      "on the path from {host} to {instance}, "
#define SEE_FAILURES "weft failures --all{filter}"
#define SEE_LOG      "read the application's own log: it may "
#define SEE_NETWORK  "check the network and the firewalls between these hosts, and their load"
#define SEE_SETTINGS                                                                               \
    "raise the limit in the connectionPool of the DestinationRule or in the RateLimit, or find "   \
    "out why the load has grown"

/* clang-format off */
static const struct row service_rows[] = {
    {"limit", calls_fail, is_at_limit, FACT | ERROR, 0,
     "{service} is at a limit: {cause}", FAILED, SEE_SETTINGS},
    {"failing", calls_fail, is_given_up, FACT | ERROR, 0,
     "{service} does not answer{for calls} before its callers give up", FAILED, SEE_FAILURES},
    {"failing", calls_fail, NULL, FACT | ERROR, 0,
     "{service} fails{for calls}: {cause}", FAILED, SEE_FAILURES},
    {"waiting", calls_hang, NULL, ERROR | LAST_MINUTE, BIT(EXPECTED_WAITING),
     "{service} hangs: calls wait for an answer{of instance}",
     "{bad} {call waits|calls wait} for an answer{of instance}, {some} for more than {time} s",
     "weft tap --waiting{filter}"},
    {"waiting", connections_wait, NULL, ERROR | SLIGHT | LAST_MINUTE, BIT(EXPECTED_WAITING),
     "{service} does not answer: the connections{from caller} wait for it",
     "{bad} {connection|connections}{from caller} {waits|wait} for an answer",
     "check that it runs and can be reached, and look there for a lock or a long query"},
    {"limit", calls_are_rejected, is_at_limit, FACT, BIT(EXPECTED_REJECTED),
     "{service} is at a limit: {cause}",
     "{bad} of {calls} calls{scope} were refused: {cause}", SEE_SETTINGS},
    {"rejected", calls_are_rejected, NULL, FACT, BIT(EXPECTED_REJECTED),
     "{service} rejects the calls{scope}: {cause}",
     "{bad} of {calls} calls{scope} were rejected: {cause}", "weft {rejections}{filter}"},
    {"retries", calls_are_retried, NULL, 0, 0,
     "{service} needs many retries: {cause}",
     "retries multiply the load, with {tries} tries for {calls} calls: {cause}",
     "correct the cause, or lower retries.attempts in the VirtualService"},
    {"slow", calls_are_slow, NULL, 0, BIT(EXPECTED_SLOW),
     "{service} is slow: a call takes about {time} ms instead of {usual time} ms",
     "the median call takes about {time} ms; before it was {usual time} ms", "weft top{filter}"},
    {"connections", connections_are_small, NULL, ERROR, BIT(EXPECTED_REJECTED),
     "{service} seems to turn its clients away: connections end with far less data than usual",
     "{some} connections carried {bytes} bytes and lasted {time} ms on average; before, nearly "
     "all carried {usual bytes} bytes and lasted {usual time} ms, or more",
     SEE_LOG "have no room for more connections, or refuse the passwords"},
    {"connections", connections_end, NULL, SLIGHT, BIT(EXPECTED_REJECTED),
     "{service} seems to be at fault: its callers fail, and keep opening new connections to it",
     "{some} connections have ended, after {bytes} bytes and {time} ms on average; before its "
     "callers failed, far fewer did",
     SEE_LOG "refuse connections or passwords, or be blocked by a lock"},
    {0},
};

static const struct row unrouted_rows[] = {
    {"failing", calls_lack_routes, is_of_some_routes, FACT | ERROR | LAST_MINUTE, 0,
     "gateway {caller} fails some calls: {cause}", "{bad} calls{scope} failed: {cause}",
     SEE_FAILURES},
    {"failing", calls_lack_routes, is_at_gateway, FACT | ERROR | LAST_MINUTE, 0,
     "gateway {caller} serves hardly any call: {cause}", FAILED, SEE_FAILURES},
    {"failing", calls_lack_routes, NULL, FACT | ERROR | LAST_MINUTE, 0,
     "{service} fails{for calls}: {cause}", FAILED, SEE_FAILURES},
    {0},
};

static const struct row path_rows[] = {
    {"path", path_fails, is_blocked, FACT | ERROR, 0, UNREACHABLE "fails calls",
     ON_PATH "the last {some} tries failed, while other hosts are served: {cause}", SEE_NETWORK},
    {"path", path_fails, NULL, FACT | ERROR, 0, UNREACHABLE "fails calls",
     ON_PATH FAILED_TRIES "from other hosts: {cause}", SEE_NETWORK},
    {"path", path_is_late, NULL, LAST_MINUTE, 0, UNREACHABLE "loses or delays packets",
     ON_PATH "{some} of {calls} calls took more than {time} ms although the instance answered at "
     "once: packets are lost or delayed", SEE_NETWORK},
    {0},
};

static const struct row instance_rows[] = {
    {"slow-instance", instance_is_slow, NULL, 0, BIT(EXPECTED_SLOW),
     "{service} is slow at instance {instance}: a call takes about {time} ms instead of "
     "{usual time} ms",
     "instance {instance} is slow: its median call takes about {time} ms, against {usual time} ms "
     "at another instance", "weft top{filter}"},
    {"rejected", instance_rejects, NULL, FACT, BIT(EXPECTED_REJECTED),
     "{service} rejects calls at instance {instance}: {cause}",
     "at instance {instance} alone, {bad} of {calls} calls were rejected: {cause}",
     "weft {rejections}{filter}"},
    {"instance", instance_fails, is_given_up, FACT | ERROR, 0,
     "{service} does not answer at instance {instance} before its callers give up",
     "at instance {instance}, " FAILED_TRIES "at other instances: {cause}", SEE_FAILURES},
    {"instance", instance_fails, is_by_address, FACT | ERROR, 0,
     "{service} fails at instance {instance}: {cause}",
     "at instance {instance}, " FAILED_TRIES "at other instances: {cause}",
     "repair that instance, which is called by address; list callers that only check it in the "
     "Service's annotation " MONITORS_ANNOTATION "; if any instance may serve the others, set "
     BY_ADDRESS_ANNOTATION ": " BY_ADDRESS_ROUTED},
    {"instance", instance_fails, NULL, FACT | ERROR, 0,
     "{service} fails at instance {instance}: {cause}",
     "at instance {instance}, " FAILED_TRIES "at other instances: {cause}", SEE_FAILURES},
    {0},
};
/* clang-format on */

/* ---- sentences ---- */

static struct str clock_time(struct arena *a, int64_t wall_ms)
{
    struct str time;
    struct buf text;

    buf_init(&text, 64);
    time_format(&text, wall_ms, false);
    time = arena_str(a, str_sub(buf_str(&text), 11, 8));
    buf_done(&text);
    return time;
}

/* Describe why the calls of a key ended. Calls that the application answered have a cause only if a
 * limit prevented a retry. */
static struct str cause_of(struct arena *a, const struct history_key *k)
{
    struct str status = k->name.status;
    bool is_grpc = str_starts(status, STR("grpc-")),
         lacked_retry = history_has_outcome(k, OUTCOME_ANSWERED);

    if (history_has_outcome(k, OUTCOME_CONNECT_TIMEOUT)) /* its detail says the same again */
        return str_from(outcome_text(OUTCOME_CONNECT_TIMEOUT));
    if (k->name.cause.n > 0 && !lacked_retry)
        return k->name.cause;
    if (status.n == 0 || k->name.is_tcp)
        return STR("the cause is not recorded");
    return arena_printf(a, "the application answered with %sstatus %.*s%s", is_grpc ? "gRPC " : "",
                        STR_ARG(str_sub(status, is_grpc ? 5 : 0, status.n)),
                        lacked_retry ? NO_RETRY_TEXT : "");
}

/* Return `words` followed by `text`, or an empty string if `text` is empty. */
static struct str after(struct arena *a, const char *words, struct str text)
{
    return text.n > 0 ? arena_printf(a, "%s%.*s", words, STR_ARG(text)) : STR("");
}

/* " from shop", " by route checkout", or nothing. */
static struct str scope_of(struct arena *a, const struct match *m)
{
    const struct traffic_finding *f = &m->evidence.finding;

    if (m->part->by == BY_ROUTE)
        return after(a, " by route ", m->part->key->name.route);
    if (m->part->by == BY_CALLER || f->service.kind == PARTY_UNKNOWN)
        return after(a, " from ", party_label(&f->caller, a));
    return STR("");
}

/* Return the command that shows rejected calls like these. Those of gRPC have the status 200. */
static const char *command_for(const struct history_key *rejected)
{
    if (rejected->name.cause.n > 0)
        return "failures --all";
    return str_starts(rejected->name.status, STR("grpc-")) ? "tap" : "tap --status 4xx";
}

static struct str number(struct arena *a, uint64_t n)
{
    return arena_printf(a, "%llu", (unsigned long long)n);
}

/* Return what a name in braces stands for. */
static struct str value_of(struct arena *a, const struct match *m, struct str name)
{
    static const char *const figures[FIGURES] = {"other bad",  "other tries", "some",       "time",
                                                 "usual time", "bytes",       "usual bytes"};
    const struct traffic_finding *f = &m->evidence.finding;
    const struct str service = party_label(&f->service, a), caller = party_label(&f->caller, a);
    const struct {
        const char *name;
        struct str value;
    } texts[] = {
        {"service", service},
        {"caller", caller},
        {"from caller", after(a, " from ", caller)},
        {"host", f->host},
        {"instance", f->instance},
        {"of instance", after(a, " of ", m->instance)},
        {"scope", scope_of(a, m)},
        {"for calls", after(a, " for calls", m->part->by == BY_SERVICE ? STR("") : scope_of(a, m))},
        {"cause", cause_of(a, m->evidence.worst)},
        {"rejections", str_from(command_for(m->evidence.worst))},
        /* A command must be safe to paste, and clients choose the names of unknown destinations. */
        {"filter", after(a, " --service ", f->service.kind == PARTY_UNKNOWN ? STR("") : service)},
        {"bad", number(a, f->weight)},
        {"calls", number(a, m->part->counts.n[COUNTER_CALLS])},
        {"tries", number(a, count_tries(&m->part->counts))},
    };
    struct str singular;

    for (size_t i = 0; i < COUNT(texts); i++) {
        if (str_eq(name, str_from(texts[i].name)))
            return texts[i].value;
    }
    for (size_t i = 0; i < FIGURES; i++) {
        if (str_eq(name, str_from(figures[i])))
            return number(a, m->figures[i]);
    }
    return str_cut(&name, '|', &singular) && f->weight == 1 ? singular : name;
}

/* Fill in a sentence. "{NAME}" is a value, and "{ONE|MANY}" depends on the number of bad calls. */
static struct str say(struct arena *a, const struct match *m, const char *sentence)
{
    struct str rest = str_from(sentence), words, name, text;
    struct arena values;
    struct buf out;

    arena_init(&values);
    buf_init(&out, SIZE_MAX);
    while (str_cut(&rest, '{', &words) && str_cut(&rest, '}', &name)) {
        buf_add(&out, words);
        buf_add(&out, value_of(&values, m, name));
    }
    buf_add(&out, rest);
    text = arena_str(a, buf_str(&out));
    buf_done(&out);
    arena_done(&values);
    return text;
}

/* ---- judging ---- */

struct run {
    struct judge judge;
    struct map pasts;     /* texts[BY_SERVICE] -> struct past, if the service may stand out */
    size_t unknown_count; /* of destinations */
    unsigned expected;    /* of the service that is being judged */
    traffic_finding_fn *fn;
    void *arg;
};

/* Say for which time the window has calls of the service. */
static struct str period_of(const struct judge *j)
{
    int64_t first_ms = j->at_ms, last_ms = 0;

    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        first_ms = MIN(first_ms, e->first_ms);
        last_ms = MAX(last_ms, e->last_ms);
    }
    return arena_printf(j->arena, "counted from %.*s to %.*s UTC",
                        STR_ARG(clock_time(j->arena, first_ms)),
                        STR_ARG(clock_time(j->arena, MAX(first_ms, last_ms))));
}

static void report(const struct run *r, const struct row *row, struct match *m)
{
    const struct judge *j = &r->judge;
    const struct call_counts *c = &j->whole->counts;
    struct traffic_finding *f = &m->evidence.finding;
    /* A program may try to connect to any address. If the failure harms the program, the finding
     * about that program is critical. */
    bool is_stray = f->service.kind == PARTY_UNKNOWN && j->past.usual.per_hour == 0 &&
                    f->caller.kind != PARTY_GATEWAY;

    f->kind = str_from(row->kind);
    f->is_slight = f->is_slight || (row->traits & SLIGHT);
    f->is_error = (row->traits & ERROR) && !m->is_hidden;
    f->is_noticed = !f->is_slight && !m->is_hidden && !is_stray;
    f->is_critical = (row->traits & FACT) && f->is_noticed && !m->is_harmless;
    if (m->part->by == BY_INSTANCE || m->part->by == BY_HOST_PAIR)
        f->instance = m->part->key->name.instance;
    if (m->part->by == BY_HOST_PAIR)
        f->host = m->part->key->name.host;
    f->usual = j->past.usual;
    f->called_ms = j->past.first_ms;
    f->mean_ms = (uint32_t)MIN(c->n[COUNTER_SUM_MS] / MAX(call_counts_timed(c), 1), UINT32_MAX);
    f->summary = say(j->arena, m, row->summary);
    f->text =
        arena_printf(j->arena, "%.*s: %.*s (%.*s)", STR_ARG(party_label(&f->service, j->arena)),
                     STR_ARG(say(j->arena, m, row->text)), STR_ARG(period_of(j)));
    f->remedy = say(j->arena, m, row->remedy);
    r->fn(r->arg, f);
}

/* Has the last minute had enough calls to judge this part? */
static bool is_judged(const struct judge *j, const struct window_part *p)
{
    const struct window_entry *e = map_get(&j->input->recent->services, p->key->texts[BY_SERVICE]);
    uint64_t count = 0;

    for (; e && j->window != j->input->recent; e = e->next)
        count += !e->is_repeat && window_part_has(p, e->key) ? count_tries(&e->counts) : 0;
    return count >= (p->by == BY_SERVICE ? BUSY_SERVICE : BUSY_PART);
}

static void judge_part(struct run *r, const struct row *rows, const struct window_part *p)
{
    struct judge *j = &r->judge;
    bool is_open = false; /* the condition holds, and no case has applied yet */
    struct match m = {0};

    for (const struct row *row = rows; row->kind; row++) {
        if (row == rows || row->condition != row[-1].condition)
            is_open = !(r->expected & row->expected) &&
                      (j->window == j->input->recent || !(row->traits & LAST_MINUTE)) &&
                      row->condition(j, p, &m) && !is_judged(j, p);
        if (is_open && (!row->applies || row->applies(&m))) {
            report(r, row, &m);
            is_open = false;
        }
    }
}

static void judge_parts(struct run *r, const struct row *rows, enum dimension by)
{
    r->judge.parts = judge_split(&r->judge, by);
    for (const struct window_part *p = r->judge.parts; p; p = p->next) {
        const struct call_name *name = &p->key->name;

        if (by == BY_CALLER || (name->instance.n > 0 && (by == BY_INSTANCE || name->host.n > 0)))
            judge_part(r, rows, p);
    }
}

static bool is_unrouted(const struct party *service)
{
    return service->kind == PARTY_UNKNOWN && str_eq(service->name, STR(PARTY_NO_SERVICE));
}

static void judge_window(struct run *r, const struct call_window *w,
                         const struct window_entry *entries)
{
    struct judge *j = &r->judge;

    j->window = w;
    j->calls.entries = entries;
    j->whole = judge_split(j, BY_SERVICE);
    if (is_unrouted(&entries->key->name.edge.to)) {
        judge_parts(r, unrouted_rows, BY_CALLER);
        return;
    }
    if (!is_judged(j, j->whole))
        judge_part(r, service_rows, j->whole);
    map_init(&j->explained);
    judge_parts(r, path_rows, BY_HOST_PAIR);
    judge_parts(r, instance_rows, BY_INSTANCE);
    map_done(&j->explained);
}

/* Take the calls that are no fault of the service out of its failures. */
static void excuse(const struct run *r, struct window_entry *entries)
{
    for (struct window_entry *e = entries; e; e = e->next) {
        if (is_departure(e->key) && (r->expected & BIT(EXPECTED_CANCELLED)))
            e->counts.n[COUNTER_FAILED] = 0;
        else
            e->counts.n[COUNTER_FAILED] -= hang_detection_excused(&r->judge.hang_detection, e);
    }
}

/* Look up the expected behaviour and the baseline of a service. */
static void recall(struct run *r, const struct history_key *k)
{
    struct judge *j = &r->judge;
    struct str key = party_key(&k->name.edge.to, j->arena);
    const unsigned *expected = map_get(j->input->expected, key);
    const struct standing *standing = map_get(j->input->standing, key);
    const struct past *past = map_get(&r->pasts, k->texts[BY_SERVICE]);

    r->expected = expected ? *expected : 0;
    j->past = past ? *past : (struct past){0};
    j->standing = (struct standing){0};
    if (!standing || (!standing->goes_on && j->past.usual.per_hour > 0 && !j->past.is_young))
        return;
    j->standing = *standing;
    if (standing->usual.per_hour > 0)
        j->past.usual = standing->usual;
}

static void judge_service(struct run *r, struct window_entry *longer)
{
    struct judge *j = &r->judge;
    const struct party *service = &longer->key->name.edge.to;
    struct window_entry *recent =
        map_get(&j->input->recent->services, longer->key->texts[BY_SERVICE]);

    recall(r, longer->key);
    /* Some of the hosts that a crawler tries are always down. */
    if (service->kind == PARTY_UNKNOWN && !is_unrouted(service) && j->past.usual.per_hour == 0 &&
        r->unknown_count >= CRAWLED_MIN)
        return;
    j->calls = (struct service_calls){
        .longer_entries = longer, .longer = j->input->longer, .arena = j->arena};
    hang_detection_init(&j->hang_detection, j->input->longer, longer, &j->past, j->arena);
    if (!is_unrouted(service)) {
        excuse(r, recent);
        excuse(r, longer);
    }
    if (recent)
        judge_window(r, j->input->recent, recent);
    judge_window(r, j->input->longer, longer);
    hang_detection_done(&j->hang_detection);
}

/* True if a service has enough suspicious calls to justify computing its baseline. */
static bool may_stand_out(const struct window_entry *entries)
{
    uint64_t count = 0;

    for (const struct window_entry *e = entries; e; e = e->next) {
        const struct call_counts *c = &e->counts;

        if (c->n[COUNTER_STUCK] > 0)
            return true;
        count += c->n[COUNTER_FAILED] + c->n[COUNTER_RETRIED] + call_counts_rejected(c) +
                 call_counts_slower(c, SLOW_MS) + c->n[COUNTER_CONNECTIONS];
    }
    return count >= VERY_FEW;
}

void findings_judge(const struct findings_input *in, traffic_finding_fn *fn, void *arg)
{
    struct run r = {.judge = {.input = in,
                              .history = in->history,
                              .at_ms = in->recent->to_ms,
                              .arena = in->arena},
                    .fn = fn,
                    .arg = arg};
    const struct map_entry *m;

    map_init(&r.pasts);
    for (size_t i = 0; (m = map_each(&in->longer->services, &i));) {
        const struct window_entry *entries = m->value;

        r.unknown_count += entries->key->name.edge.to.kind == PARTY_UNKNOWN;
        if (may_stand_out(entries))
            map_put(&r.pasts, m->key, ARENA_NEW(in->arena, struct past));
    }
    baseline_gather(in->history, r.judge.at_ms, &r.pasts, in->arena);
    for (size_t i = 0; (m = map_each(&in->longer->services, &i));)
        judge_service(&r, m->value);
    map_done(&r.pasts);
    if (r.judge.has_baseline)
        call_window_done(&r.judge.baseline);
}

/* ---- the calls that enter the mesh ---- */

bool finding_is_about_volume(const struct traffic_finding *f)
{
    return str_eq(f->kind, STR("silent")) || str_eq(f->kind, STR("surge"));
}

void findings_report_volume(const struct volume_change *c, int64_t now_ms, struct arena *a,
                            traffic_finding_fn *fn, void *arg)
{
    bool is_gateway = c->party.kind == PARTY_GATEWAY;
    struct str name = party_label(&c->party, a);
    const char *role = is_gateway ? "gateway " : "", *source = is_gateway ? "" : " from outside";
    struct traffic_finding f = {.service = c->party,
                                .is_noticed = true,
                                .since_ms = c->since_ms,
                                .began_by_ms = c->since_ms + HISTORY_STEP_MS,
                                .until_ms = now_ms};

    if (c->state == VOLUME_SILENT) {
        f.kind = STR("silent");
        f.is_error = true;
        f.summary = arena_printf(a, "%s%.*s has lost its calls%s: hardly any arrive to be served",
                                 role, STR_ARG(name), source);
        f.remedy = STR("check what lies in front of the mesh: DNS records, load balancers, "
                       "firewalls and the certificate that clients see");
    } else {
        f.kind = STR("surge");
        f.weight = (uint64_t)(c->latest_rate * FINDINGS_RECENT_MS / 1000);
        f.summary = arena_printf(a, "%s%.*s gets %.0f times its usual calls%s", role, STR_ARG(name),
                                 c->latest_rate / MAX(c->usual_rate, 0.001), source);
        f.remedy = STR("weft tap");
    }
    f.text = arena_printf(a, "%.*s: %.1f calls a second arrive%s; before there were %.1f",
                          STR_ARG(name), c->latest_rate, source, c->usual_rate);
    fn(arg, &f);
}

/* ---- clocks ---- */

static int64_t ahead_ms_of(const struct node *clock)
{
    int64_t ms;

    return str_int(clock->text, -INT64_MAX / 2, INT64_MAX / 2, &ms) ? ms : 0;
}

/* If all hosts agree with each other, it is the server that is wrong. */
static bool do_all_agree(const struct node *clocks, size_t host_count)
{
    for (const struct node *n = clocks->first; n; n = n->next) {
        if (llabs(ahead_ms_of(n) - ahead_ms_of(clocks->first)) >= CLOCK_MS)
            return false;
    }
    return host_count > 1 && clocks->count >= host_count;
}

void findings_judge_clocks(const struct node *clocks, size_t host_count, int64_t now_ms,
                           traffic_finding_fn *fn, void *arg)
{
    bool is_server = clocks && do_all_agree(clocks, host_count);
    struct buf text;

    buf_init(&text, SIZE_MAX);
    for (const struct node *n = clocks ? clocks->first : NULL; n; n = is_server ? NULL : n->next) {
        int64_t ahead_ms = is_server ? -ahead_ms_of(n) : ahead_ms_of(n);

        if (llabs(ahead_ms) < CLOCK_MS)
            continue;
        buf_clear(&text);
        buf_printf(&text, "the clock of %.*s is %lld s %s %s",
                   STR_ARG(is_server ? STR("the server") : n->key), (llabs(ahead_ms) + 500) / 1000,
                   ahead_ms > 0 ? "ahead of" : "behind",
                   is_server ? "those of all hosts" : "the server's");
        fn(arg, &(struct traffic_finding){
                    .kind = STR("clock"),
                    .host = is_server ? STR_NONE : n->key,
                    .since_ms = now_ms,
                    .until_ms = now_ms,
                    .summary = buf_str(&text),
                    .text = buf_str(&text),
                    .remedy = STR("run a time service such as chrony there; certificates and "
                                  "tokens fail when clocks differ")});
    }
    buf_done(&text);
}
