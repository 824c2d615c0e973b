#include "proxy/telemetry/metrics/metrics.h"

#include "mesh/base/mem.h"
#include "mesh/os/problems.h"
#include "proxy/telemetry/metrics/metric_labels.h"
#include "proxy/telemetry/metrics/metrics_growth.h"
#include "proxy/telemetry/stream_info.h"
#include "test/test.h"

static struct listener self = {.workload = STR_INIT("caller"), .workload_ns = STR_INIT("default"), .app = STR_INIT("caller")};
static struct connection_info connection = {.kind = LISTENER_OUTBOUND, .listener = &self};
static struct endpoint endpoint = {.workload = STR_INIT("web-v1"), .version = STR_INIT("v1")};
static struct stream request;

/* What a request is that `cluster` is filled for. */
static struct stream_info some_request(struct cluster *cluster)
{
    *cluster = (struct cluster){
        .service_fqdn = STR("web.default.svc.cluster.local"), .service_name = STR("web"), .service_ns = STR("default")};
    return (struct stream_info){.client = &connection, .listener = &self, .cluster = cluster, .endpoint = &endpoint,
                                .stream = &request, .status = 200, .grpc_status = -1};
}

static struct metrics *table_new(void)
{
    struct metrics *m = MEM_NEW(struct metrics);

    metrics_init(m);
    return m;
}

static void table_free(struct metrics *m)
{
    metrics_done(m);
    mem_free(m);
}

static struct series *series_of(struct metrics *m, enum series_kind kind, const struct stream_info *info)
{
    return metrics_series(m, kind, info, false).at[0];
}

static void count(struct metrics *m, const struct stream_info *info, uint64_t duration_ms, uint64_t request_bytes, uint64_t response_bytes)
{
    struct series_set set = metrics_series(m, SERIES_HTTP, info, false);

    metrics_request(&set, duration_ms, request_bytes, response_bytes);
}

static bool prints(struct metrics *const *tables, size_t count, const char *part)
{
    struct buf text;
    bool found;

    buf_init(&text, 1 << 20);
    metrics_print(tables, count, &text);
    found = strstr(buf_cstr(&text), part) != NULL;
    if (!found)
        print_error("no %s in:\n%s\n", part, text.p);
    buf_done(&text);
    return found;
}

TEST(labels_come_in_the_order_of_istios_goldens)
{
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);

    count(m, &l, 3, 10, 20);
    CHECK(prints(
        &m, 1,
        "istio_requests_total{reporter=\"source\",source_workload=\"caller\",source_canonical_"
        "service=\"unknown\","
        "source_canonical_revision=\"latest\",source_workload_namespace=\"default\",source_"
        "principal=\"unknown\","
        "source_app=\"caller\",source_version=\"unknown\",source_cluster=\"unknown\","
        "destination_workload=\"web-v1\",destination_workload_namespace=\"unknown\","
        "destination_principal=\"unknown\",destination_app=\"unknown\",destination_version=\"v1\","
        "destination_service=\"web.default.svc.cluster.local\",destination_canonical_service="
        "\"unknown\","
        "destination_canonical_revision=\"latest\",destination_service_name=\"web\","
        "destination_service_namespace=\"default\",destination_cluster=\"unknown\",request_"
        "protocol=\"http\","
        "response_code=\"200\",grpc_response_status=\"\",response_flags=\"-\","
        "connection_security_policy=\"unknown\"} 1\n"));
    table_free(m);
}

TEST(tables_of_workers_are_summed_by_label_set)
{
    struct metrics *tables[2] = {table_new(), table_new()};
    struct cluster c;
    struct stream_info l = some_request(&c);

    count(tables[0], &l, 0, 0, 0);
    count(tables[1], &l, 7, 100, 2000);
    l.status = 503;
    l.flags = RF_UF | RF_URX;
    count(tables[1], &l, 1, 1, 1);
    CHECK(prints(tables, 2,
                 "response_code=\"200\",grpc_response_status=\"\",response_flags=\"-\","
                 "connection_security_policy=\"unknown\"} 2\n"));
    CHECK(
        prints(tables, 2, "response_flags=\"UF,URX\",connection_security_policy=\"unknown\"} 1\n"));
    CHECK(prints(tables, 2, "# TYPE istio_request_duration_milliseconds histogram\n"));
    CHECK(prints(tables, 2, "connection_security_policy=\"unknown\",le=\"0.5\"} 1\n"));
    CHECK(prints(tables, 2, "connection_security_policy=\"unknown\",le=\"10\"} 2\n"));
    CHECK(prints(tables, 2, "connection_security_policy=\"unknown\",le=\"+Inf\"} 2\n"));
    table_free(tables[0]);
    table_free(tables[1]);
}

TEST(a_value_on_a_bound_belongs_below_it)
{
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);
    struct series *s = series_of(m, SERIES_HTTP, &l);

    count(m, &l, 1, 5, 3600001);
    CHECK_INT(s->http.duration_ms.buckets[1], 1);
    CHECK_INT(s->http.request_bytes.buckets[2], 1);
    CHECK_INT(s->http.response_bytes.buckets[METRICS_BUCKETS - 1], 1);
    table_free(m);
}

TEST(the_cache_gives_the_same_series_and_forgets)
{
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);
    struct series *s = metrics_series(m, SERIES_HTTP, &l, true).at[0];
    struct series *tcp = metrics_series(m, SERIES_TCP, &l, true).at[0];

    CHECK(tcp != s);
    c.service_fqdn = STR("elsewhere"); /* the cache knows a cluster by its address */
    CHECK(metrics_series(m, SERIES_HTTP, &l, true).at[0] == s);
    CHECK(metrics_series(m, SERIES_TCP, &l, true).at[0] == tcp);
    CHECK(series_of(m, SERIES_TCP, &l) != tcp);
    metrics_forget(m);
    CHECK(metrics_series(m, SERIES_HTTP, &l, true).at[0] != s);
    l = some_request(&c);
    CHECK(series_of(m, SERIES_HTTP, &l) == s);
    table_free(m);
}

static bool is_reported_full(void)
{
    struct problems p = {0};
    bool is;

    problems_add_raised(&p);
    is = p.problems.count == 1 && str_eq(p.problems.codes[0], STR("metrics-full"));
    problems_done(&p);
    return is;
}

TEST(too_many_series_end_in_other_and_nothing_is_lost)
{
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);
    char name[32];

    for (unsigned i = 0; i < METRICS_SERIES_MAX + 2 * METRICS_SPARE + 500; i++) {
        snprintf(name, sizeof(name), "svc-%u", i);
        c.service_fqdn = str_from(name);
        count(m, &l, 1, 1, 1);
    }
    CHECK(m->count <= METRICS_SERIES_MAX + 2 * METRICS_SPARE + 1);
    l = some_request(&c);
    c.service_fqdn = STR("one-more");
    CHECK_INT(series_of(m, SERIES_HTTP, &l)->http.requests, 500);
    l.status = 503;
    count(m, &l, 1, 1, 1);
    CHECK(str_ends(series_of(m, SERIES_HTTP, &l)->labels, STR("response_code=\"503\",grpc_response_status=\"\",response_flags=\"-\",connection_security_policy=\"unknown\"")));
    CHECK(is_reported_full());
    metrics_sweep(m, 1000);
    CHECK(is_reported_full());
    metrics_sweep(m, METRICS_IDLE_MS + METRICS_SWEEP_MS);
    CHECK(!is_reported_full());
    table_free(m);
}

TEST(tcp_series_have_no_response_code)
{
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);
    struct connection_info inbound = {.kind = LISTENER_INBOUND, .is_mutual = true};
    struct series_set s;

    l.client = &inbound;
    l.stream = NULL;
    s = metrics_series(m, SERIES_TCP, &l, false);
    metrics_tcp(&s, 1, 0, 0, 0);
    metrics_tcp(&s, 0, 1, 70, 30);
    CHECK(prints(&m, 1, "istio_tcp_connections_opened_total{reporter=\"destination\""));
    CHECK(prints(&m, 1,
                 "request_protocol=\"tcp\",response_flags=\"-\",connection_security_policy="
                 "\"mutual_tls\"} 70\n"));
    table_free(m);
}

TEST(messages_have_the_labels_of_a_request_without_those_of_its_answer)
{
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);
    struct series_set messages;

    l.is_grpc = true;
    l.grpc_status = 5;
    count(m, &l, 1, 1, 1);
    messages = metrics_series(m, SERIES_MESSAGES, &l, false);
    metrics_messages(&messages, 3, 4);
    CHECK(prints(&m, 1, "request_protocol=\"grpc\",response_code=\"200\",grpc_response_status=\"5\",response_flags=\"-\","));
    CHECK(prints(&m, 1, "request_protocol=\"grpc\",connection_security_policy=\"unknown\"} 3\n"));
    CHECK(prints(&m, 1, "istio_response_messages_total{reporter=\"source\""));
    CHECK(prints(&m, 1, "request_protocol=\"grpc\",connection_security_policy=\"unknown\"} 4\n"));
    table_free(m);
}

TEST(hostile_label_values_are_escaped)
{
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);

    c.service_fqdn = STR("a\"b\\c\nd\377\303\251\303");
    count(m, &l, 1, 1, 1);
    CHECK(prints(&m, 1, "destination_service=\"a\\\"b\\\\c\\nd!\303\251!\""));
    table_free(m);
}

TEST(series_of_peers_that_have_gone_are_dropped)
{
    struct metrics *m = table_new();
    struct cluster gone, here;
    struct stream_info a = some_request(&gone), b = some_request(&here), tcp = some_request(&gone);
    struct series_set open;

    gone.service_fqdn = STR("gone");
    tcp.stream = NULL;
    open = metrics_series(m, SERIES_TCP, &tcp, false);
    metrics_tcp(&open, 1, 0, 0, 0);
    count(m, &a, 1, 1, 1);
    count(m, &b, 1, 1, 1);
    metrics_sweep(m, 1000);
    count(m, &b, 1, 1, 1);
    metrics_sweep(m, METRICS_IDLE_MS);
    CHECK_INT(m->count, 3);
    metrics_sweep(m, METRICS_IDLE_MS + METRICS_SWEEP_MS);
    CHECK_INT(m->count, 2); /* a connection that is open keeps its series */
    CHECK_INT(series_of(m, SERIES_HTTP, &b)->http.requests, 2);
    CHECK_INT(series_of(m, SERIES_HTTP, &a)->http.requests, 0);
    table_free(m);
}

TEST(a_traced_request_is_the_exemplar_of_its_bucket)
{
    struct metrics *tables[2] = {table_new(), table_new()};
    struct cluster c;
    struct stream_info l = some_request(&c);
    struct series_set s;
    struct metrics_sum *sum;
    struct buf text;

    for (size_t i = 0; i < 2; i++) {
        s = metrics_series(tables[i], SERIES_HTTP, &l, false);
        metrics_request(&s, 7, 1, 1);
        metrics_exemplar(&s, 7, i ? STR("4bf92f3577b34da6a3ce929d0e0e4736") : STR("00000000000000000000000000000001"), 1767607872345 + (int64_t)i);
    }
    sum = metrics_sum_new(tables, 2, STR_NONE, 0);
    buf_init(&text, 1 << 20);
    while (metrics_sum_print(sum, true, text.n + 100, &text)) /* in small parts */
        continue;
    CHECK(strstr(buf_cstr(&text), "# TYPE istio_requests counter\n") != NULL);
    CHECK(strstr(text.p, ",le=\"10\"} 2 # {trace_id=\"4bf92f3577b34da6a3ce929d0e0e4736\"} 7 1767607872.346\n") != NULL);
    CHECK(strstr(text.p, ",le=\"5\"} 0\n") != NULL);
    CHECK(prints(tables, 2, ",le=\"10\"} 2\n")); /* Prometheus' own format has no exemplars */
    buf_done(&text);
    metrics_sum_free(sum);
    table_free(tables[0]);
    table_free(tables[1]);
}

static void note_caller(void *arg, struct str caller, int64_t last_ms)
{
    CHECK(last_ms >= 0);
    str_fit(arg, 128, caller);
}

TEST(a_caller_is_remembered_when_its_series_has_gone)
{
    struct connection_info inbound = {.kind = LISTENER_INBOUND, .is_mutual = true, .peer_uri = STR_INIT("spiffe://m/ns/default/sa/web")};
    struct listener own = {.service_ns = STR_INIT("default"), .service_name = STR_INIT("bank")};
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);
    char caller[128] = "";

    l.client = &inbound;
    l.listener = &own;
    l.status = 403;
    count(m, &l, 1, 1, 1);
    metrics_callers(&m, 1, note_caller, caller);
    CHECK_STR(str_from(caller), ""); /* it was refused */
    l.status = 200;
    count(m, &l, 1, 1, 1);
    metrics_sweep(m, 1);
    metrics_sweep(m, 2 * METRICS_IDLE_MS);
    CHECK_INT(m->count, 0);
    metrics_callers(&m, 1, note_caller, caller);
    CHECK_STR(str_from(caller), "default/bank spiffe://m/ns/default/sa/web");
    CHECK_INT(metrics_made(&m, 1), 2);
    table_free(m);
}

/* Rules for all that this host calls. */
static void set_rules(struct snapshot *s, struct telemetry_rules *r, struct stream_info *l)
{
    s->telemetry.caller = r;
    l->rules = s;
}

TEST(telemetry_changes_labels_and_leaves_metrics_out)
{
    struct arena a;
    struct err err;
    struct metrics *m = table_new();
    struct cluster c;
    struct stream_info l = some_request(&c);
    struct snapshot rules = {0};

    arena_init(&a);
    {
        const struct metric_tag tags[] = {
            {.name = STR("status_class"), .value = cel_compile(&a, STR("response.code >= 500 ? 'bad' : 'good'"), &err)},
            {.name = STR("source_principal")},
            {.name = STR("source_app"), .value = cel_compile(&a, STR("request.headers['none']"), &err)}};
        const struct metric_group groups[] = {{BIT(STANDARD_REQUESTS), tags, 3}, {BIT(STANDARD_DURATION), NULL, 0}};
        struct telemetry_rules r = {.groups = groups, .group_count = 2, .has_values = true};

        set_rules(&rules, &r, &l);
        count(m, &l, 1, 1, 1);
        CHECK_INT(m->count, 2);
        CHECK(prints(&m, 1, "source_workload_namespace=\"default\",source_app=\"unknown\","));
        CHECK(prints(&m, 1, "connection_security_policy=\"unknown\",status_class=\"good\"} 1\n"));
        CHECK(prints(&m, 1, "istio_request_duration_milliseconds_count{reporter=\"source\",source_workload=\"caller\""));
        CHECK(!prints(&m, 1, "istio_request_bytes"));
    }
    table_free(m);
    arena_done(&a);
}

/* The values of istio_requests_total that a scraper gets, separated by blanks. */
static struct str scrape(struct metrics *const *tables, size_t count, const char *scraper, int64_t now_ms)
{
    static char values[64];
    struct metrics_sum *sum = metrics_sum_new(tables, count, str_from(scraper), now_ms);
    struct buf text;
    size_t n = 0, at;

    buf_init(&text, 1 << 20);
    CHECK(!metrics_sum_print(sum, false, SIZE_MAX, &text));
    metrics_sum_delivered(sum);
    for (struct str rest = buf_str(&text), line; str_next(&rest, '\n', &line);) {
        if (str_starts(line, STR("istio_requests_total{")) && str_find(line, STR("} "), &at))
            n += (size_t)snprintf(values + n, sizeof(values) - n, "%s%.*s", n ? " " : "", STR_ARG(str_sub(line, at + 2, line.n)));
    }
    buf_done(&text);
    metrics_sum_free(sum);
    return (struct str){values, n};
}

TEST(a_counter_does_not_fall_when_one_worker_drops_its_part)
{
    struct metrics *tables[2] = {table_new(), table_new()};
    struct retired_series *retired = tables[0]->retired = tables[1]->retired = retired_series_new();
    struct cluster c;
    struct stream_info l = some_request(&c);

    count(tables[0], &l, 1, 1, 1);
    count(tables[1], &l, 1, 1, 1);
    metrics_sweep(tables[0], 1);
    metrics_sweep(tables[0], 2 * METRICS_IDLE_MS);
    CHECK_INT(tables[0]->count, 0);
    for (int i = 0; i < 3; i++)
        CHECK_STR(scrape(tables, 2, "a", (3 + i) * METRICS_IDLE_MS), "2");
    table_free(tables[0]);
    table_free(tables[1]);
    retired_series_free(retired);
}

static void follow(struct metrics *m, struct snapshot *s, struct telemetry_rules *r, struct stream_info *l)
{
    set_rules(s, r, l);
    metrics_follow(m, s);
    metrics_sweep(m, 1);
}

TEST(outdated_series_leave_when_each_scraper_has_them_and_go_on_when_they_return)
{
    const struct metric_tag empty = {.name = STR("grpc_response_status")}, app = {.name = STR("source_app")};
    struct telemetry_rules without_empty = {.groups = &(struct metric_group){BIT(STANDARD_REQUESTS), &empty, 1}, .group_count = 1};
    struct telemetry_rules without_app = {.groups = &(struct metric_group){BIT(STANDARD_REQUESTS), &app, 1}, .group_count = 1};
    struct metrics *m = table_new();
    struct retired_series *retired = m->retired = retired_series_new();
    struct snapshot rules = {0};
    struct cluster c;
    struct stream_info l = some_request(&c);

    count(m, &l, 1, 1, 1);
    follow(m, &rules, &without_empty, &l);
    count(m, &l, 1, 1, 1);
    CHECK_STR(scrape(&m, 1, "a", 1), "2"); /* to Prometheus the labels are the same */
    CHECK_STR(scrape(&m, 1, "b", 1), "2");
    follow(m, &rules, &without_app, &l);
    count(m, &l, 1, 1, 1);
    CHECK_INT(m->count, 1);
    CHECK_STR(scrape(&m, 1, "a", 2), "1 2");
    CHECK_STR(scrape(&m, 1, "a", 2), "1 2");
    CHECK_STR(scrape(&m, 1, "b", 2), "1 2");
    CHECK_STR(scrape(&m, 1, "b", 2), "1");
    follow(m, &rules, NULL, &l);
    count(m, &l, 1, 1, 1);
    CHECK_STR(scrape(&m, 1, "a", 3), "3 1");
    CHECK_STR(scrape(&m, 1, "a", 3 + METRICS_SCRAPER_MS), "3"); /* b has gone */
    table_free(m);
    retired_series_free(retired);
}

TEST(a_label_with_too_many_values_costs_only_itself)
{
    struct arena a;
    struct err err;
    struct metric_tag tag = {.name = STR("route"), .text = STR("xds.route_name")};
    struct telemetry_rules r = {.groups = &(struct metric_group){BIT(STANDARD_REQUESTS), &tag, 1}, .group_count = 1, .has_values = true};
    struct metrics *m = table_new();
    struct snapshot rules = {0};
    struct cluster c;
    struct stream_info l = some_request(&c);
    struct str labels;
    size_t at;

    arena_init(&a);
    tag.value = cel_compile(&a, tag.text, &err);
    follow(m, &rules, &r, &l);
    for (unsigned i = 0; i <= METRICS_SERIES_MAX; i++) {
        l.route = arena_printf(&a, "%u", i);
        count(m, &l, 1, 1, 1);
    }
    l.status = 500;
    labels = series_of(m, SERIES_HTTP, &l)->labels;
    CHECK(str_ends(labels, STR(",route=\"other\"")) && str_find(labels, STR("response_code=\"500\""), &at));
    CHECK(str_find(labels, STR("source_workload=\"caller\""), &at) && str_find(labels, STR("destination_service_name=\"web\""), &at));
    CHECK(is_reported_full());
    follow(m, &rules, NULL, &l);
    CHECK_INT(m->count, 0);
    CHECK(!is_reported_full());
    table_free(m);
    arena_done(&a);
}

static void pass_growth(struct metrics *from, struct metrics_sum **sent, const struct metrics *to)
{
    struct buf text;

    buf_init(&text, 1 << 20);
    metrics_growth_write(&from, 1, sent, 0, &text);
    metrics_growth_read(to->retired, buf_str(&text), 0);
    buf_done(&text);
}

TEST(growth_of_another_process_is_added_once_to_the_same_series)
{
    struct metrics *old = table_new(), *next = table_new(), *control = table_new();
    struct cluster cluster;
    const struct stream_info info = some_request(&cluster);
    struct metrics_sum *sent = NULL;
    struct buf got, wanted;

    next->retired = retired_series_new();
    count(old, &info, 9000, 1, 1); /* before the hand-over */
    pass_growth(old, &sent, next);
    for (uint64_t i = 1; i < 100000; i *= 3) {
        count(i % 5 == 1 ? next : old, &info, i, 2 * i, 7 * i);
        count(control, &info, i, 2 * i, 7 * i);
        pass_growth(old, &sent, next);
        pass_growth(old, &sent, next);
    }
    metrics_growth_read(next->retired, STR("2 960 1,2,3 a=\"b\"\n3 1 1 a=\"b\"\n2 960\n"), 0);
    buf_init(&got, 1 << 20);
    buf_init(&wanted, 1 << 20);
    metrics_print(&next, 1, &got);
    metrics_print(&control, 1, &wanted);
    CHECK_STR(buf_str(&got), buf_cstr(&wanted));
    buf_done(&got);
    buf_done(&wanted);
    metrics_sum_free(sent);
    retired_series_free(next->retired);
    table_free(old);
    table_free(next);
    table_free(control);
}

static bool are_one_series(const char *a, const char *b)
{
    return metric_labels_identity(SERIES_TCP, str_from(a)) ==
           metric_labels_identity(SERIES_TCP, str_from(b));
}

TEST(the_identity_of_labels_is_that_of_prometheus)
{
    CHECK(are_one_series("a=\"1\",b=\"2\"", "b=\"2\",c=\"\",a=\"1\""));
    CHECK(are_one_series("a=\"\\\\\",b=\"\\\",\"", "b=\"\\\",\",a=\"\\\\\""));
    CHECK(!are_one_series("a=\"1\",b=\"2\"", "a=\"2\",b=\"1\""));
    CHECK(!are_one_series("a=\"1\\\",b=\\\"2\"", "a=\"1\",b=\"2\""));
}
