#include "cmd/modules/traffic/server/history/rows.h"

#include "cmd/modules/traffic/server/history/parties.h"
#include "proxy/telemetry/calls/call_json.h"
#include "proxy/telemetry/calls/call_summary.h"

static int64_t number_in(struct str text, int64_t max)
{
    int64_t value;

    return str_int(text, 0, max, &value) ? value : 0;
}

static int64_t age_of(const struct node *row, const char *name)
{
    return MIN(number_in(node_text(row, name), INT64_MAX), HISTORY_MS);
}

static struct str status_of(struct parties *p, const struct node *row)
{
    struct str grpc = node_text(row, "grpcStatus");

    if (node_is_true(row, "tcp"))
        return STR("tcp");
    return grpc.n ? arena_printf(&p->arena, "grpc-%.*s", STR_ARG(grpc)) : node_text(row, "status");
}

/* A member's call in plaintext is by address if the member's agent has not seen it. */
static bool is_by_address(struct parties *p, const struct node *row, const struct call_name *n)
{
    if (!n->is_destination)
        return parties_is_by_address(p, row);
    return node_is_true(row, "byAddress") ||
           (node_is_true(row, "isPlain") && n->edge.from.kind != PARTY_ADDRESS &&
            !(history_seen(p->history, &n->edge.from, &n->edge.to) &
              (n->is_tcp ? SEEN_SOURCE : SEEN_SOURCE_REQUESTS)));
}

/* The connections of a caller that has sent nothing but scrapes are for scrapes too. */
static bool is_monitoring(struct parties *p, const struct node *row, const struct call_name *n)
{
    return node_is_true(row, "scrape") || parties_is_monitor(p, &n->edge, n->host) ||
           (n->is_tcp && (history_seen(p->history, &n->edge.from, &n->edge.to) &
                          (SEEN_SCRAPES | SEEN_ADDRESS_REQUESTS)) == SEEN_SCRAPES);
}

static struct call_name name_of(struct parties *p, const struct node *row, struct edge_name edge)
{
    struct call_name name = {.edge = edge,
                             .route = node_text(row, "route"),
                             .status = status_of(p, row),
                             .cause = node_text(row, "cause"),
                             .outcome = node_text(row, "outcome"),
                             .is_destination = !str_eq(node_text(row, "reporter"), STR("source")),
                             .is_tcp = node_is_true(row, "tcp"),
                             .is_limit = node_is_true(row, "limit")};

    parties_hosts_of_row(p, row, &edge.to, &name.host, &name.instance);
    if (is_by_address(p, row, &name))
        name.route = is_monitoring(p, row, &name) ? STR(HISTORY_SCRAPE) : STR(HISTORY_BY_ADDRESS);
    else if (node_is_true(row, "scrape") && edge.from.kind == PARTY_ADDRESS)
        name.route = STR(HISTORY_SCRAPE);
    return name;
}

static void add_gap(struct round *r, const struct node *row, int64_t from_age_ms, int64_t to_age_ms)
{
    int64_t now_ms = r->history->now_ms;

    history_add_gap(r->history, (struct history_gap){now_ms - from_age_ms, now_ms - to_age_ms,
                                                     node_text(row, "host")});
}

static void add_to_history(struct round *r, struct parties *p, const struct node *row,
                           struct edge_name edge)
{
    const struct call_name name = name_of(p, row, edge);
    int64_t now_ms = r->history->now_ms, span_ms = age_of(row, "span") * 1000;
    int64_t last_ms = now_ms - age_of(row, "age") * 1000, first_ms = last_ms;
    struct history_key *k = history_key(r->history, &name);
    struct call_counts c = {0};

    if (!k) {
        r->is_incomplete = true;
        add_gap(r, row, now_ms - first_ms + HISTORY_STEP_MS, 0);
        return;
    }
    if (node_get(row, STR("open"))) {
        k->open += (uint64_t)number_in(node_text(row, "open"), UINT32_MAX);
        k->key.used = MAX(k->key.used, now_ms);
        if (!node_get(row, STR("requests")))
            return;
    }
    call_json_add(&c, row);
    if (node_is_true(row, "current")) {
        k->waiting += c.n[COUNTER_WAITING];
        k->stuck[call_stuck_age(age_of(row, "waitedMs"))] += c.n[COUNTER_STUCK];
        return;
    }
    if (node_get(row, STR("ageMs"))) {
        first_ms = now_ms - age_of(row, "ageMs") - age_of(row, "lengthMs");
        last_ms = now_ms - age_of(row, "lastAgeMs");
    }
    if (node_is_true(row, "estimated"))
        add_gap(r, row, now_ms - first_ms + HISTORY_STEP_MS, 0);
    if (span_ms > 0 && span_ms < EDGE_SPAN_S * 1000)
        add_gap(r, row, EDGE_SPAN_S * 1000, span_ms);
    history_add(r->history, k, &c, MIN(first_ms, last_ms), last_ms);
    if (node_is_true(row, "isPlain"))
        k->plain_ms = MAX(k->plain_ms, last_ms);
    r->has_calls = true;
    r->oldest_ms = MIN(r->oldest_ms, last_ms);
}

/* Rows are added in this order. Those of sources distinguish callers with the same name, and those
 * of destinations show what the connections by address have carried. */
enum pass { PASS_SOURCES, PASS_DESTINATIONS, PASS_RELAYED, PASSES };

static enum pass pass_of(struct parties *p, const struct node *row)
{
    const struct str reporter = node_text(row, "reporter");

    if (str_eq(reporter, STR("source")))
        return parties_is_by_address(p, row) ? PASS_RELAYED : PASS_SOURCES;
    return str_eq(reporter, STR("destination")) ? PASS_DESTINATIONS : PASSES;
}

/* Has the destination counted the requests that these connections have carried? */
static bool is_counted_as_requests(const struct history *h, const struct node *row,
                                   const struct edge_name *edge)
{
    static const enum outcome unarrived[] = {OUTCOME_CONNECT_FAILED, OUTCOME_CONNECT_TIMEOUT,
                                             OUTCOME_UPSTREAM_TLS};

    for (size_t i = 0; i < COUNT(unarrived); i++) {
        if (str_eq(node_text(row, "outcome"), str_from(outcome_code(unarrived[i]))))
            return false;
    }
    return !node_get(row, STR("open")) &&
           (history_seen(h, &edge->from, &edge->to) & (SEEN_ADDRESS_REQUESTS | SEEN_SCRAPES));
}

static void add_rows(struct round *r, struct parties *p, const struct node *rows, enum pass pass)
{
    for (const struct node *row = rows->first; row; row = row->next) {
        struct edge_name name = {0};

        if (pass_of(p, row) != pass || !parties_of_row(p, row, &name) ||
            (pass == PASS_RELAYED && is_counted_as_requests(r->history, row, &name)))
            continue;
        r->is_estimated = r->is_estimated || node_is_true(row, "estimated");
        add_to_history(r, p, row, name);
    }
}

void rows_add(struct round *r, const struct node *rows)
{
    struct parties parties = {0};

    r->oldest_ms = r->history->now_ms;
    if (!rows || !rows->first)
        return;
    parties_init(&parties, r->server, r->history);
    for (enum pass pass = 0; pass < PASSES; pass++)
        add_rows(r, &parties, rows, pass);
    parties_done(&parties);
    for (const struct node *row = rows->first; row; row = row->next) {
        if (node_get(row, STR("gapFromMs")))
            add_gap(r, row, age_of(row, "gapFromMs"), age_of(row, "gapToMs"));
    }
}
