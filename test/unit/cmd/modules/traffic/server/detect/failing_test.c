/* From the history to the store, and from there to the catalog. */
#include "cmd/modules/traffic/server/detect/failing.h"

#include "cmd/modules/traffic/server/history/tries.h"
#include "cmd/server/publish/marks.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "test/unit/fixtures/call_history.h"
#include "test/unit/fixtures/server_world.h"

#define ROUND_MS  5000
#define INSTANCES 4u

/* The service a/web on the hosts w0 to w3. */
struct mesh {
    struct server_world m;
    struct str hosts[INSTANCES];
    struct history *history;
    struct failing *failing;
    unsigned findings; /* of the last round */
};

static void offer(struct mesh *x, unsigned i, const char *version, const char *withdrawn)
{
    struct registry_port port = {STR("http"), STR("http"), 8080, 80};
    struct registry_label label = {STR("version"), str_from(version)};
    struct str address = arena_printf(&x->m.w.arena, "192.0.2.%u", i + 1);
    const struct registry_workload w = {.ns = STR("a"),
                                        .service = STR("web"),
                                        .ports = &port,
                                        .port_count = 1,
                                        .labels = &label,
                                        .label_count = 1,
                                        .addresses = &address,
                                        .address_count = 1,
                                        .withdrawn = str_from(withdrawn)};

    WORLD_OK(&x->m.w, registry_register(x->m.state.registry, x->hosts[i], &w, 1, clock_wall_ms(),
                                        NULL, NULL, &x->m.w.err));
}

static void publish(struct mesh *x)
{
    WORLD_OK(&x->m.w, publish_now(x->m.state.publish, &x->m.w.err));
}

static void begin(struct mesh *x)
{
    server_open(&x->m);
    x->m.state.settings.keeps_traffic = true;
    for (unsigned i = 0; i < INSTANCES; i++) {
        x->hosts[i] = server_add_host(&x->m, arena_printf(&x->m.w.arena, "w%u", i).p, "a/web");
        offer(x, i, i == 0 ? "v2" : "v1", NULL);
    }
    publish_rebuild_soon(x->m.state.publish);
    publish(x);
    x->history = history_new(clock_wall_ms());
    x->failing = failing_new(&x->m.state, x->m.parts.api.questions);
}

static void end(struct mesh *x)
{
    failing_free(x->failing);
    history_free(x->history);
    server_close(&x->m);
}

static void count_finding(void *arg, const struct traffic_finding *f)
{
    CHECK_STR(f->instance, "w0");
    ((struct mesh *)arg)->findings++;
}

/* In each round, three hosts call each instance twice. The calls to w0 end as given. */
static void run(struct mesh *x, enum call_end first_end, int64_t ms)
{
    for (; ms > 0; ms -= ROUND_MS) {
        publish(x);
        history_begin(x->history, x->history->now_ms + ROUND_MS);
        for (unsigned i = 0; i < 3 * INSTANCES; i++) {
            const struct calls c = {.host = i / INSTANCES,
                                    .instance = i % INSTANCES,
                                    .end = i % INSTANCES == 0 ? first_end : END_SERVED,
                                    .count = 2};

            history_add_calls(x->history, c, x->history->now_ms);
        }
        history_age(x->history);
        x->findings = 0;
        failing_judge(x->failing, x->history, ROUND_MS, count_finding, x);
    }
}

/* Return for how long the catalog marks w0. No other instance may have a mark. */
static int64_t marked_ms(struct mesh *x)
{
    const struct service *s;
    int64_t ms = 0;

    publish(x);
    s = map_get(&publish_catalog(x->m.state.publish)->by_service, STR("a/web.a.svc.cluster.local"));
    for (size_t i = 0; i < s->workload_count; i++) {
        if (s->workloads[i]->marked_until_ms == 0)
            continue;
        CHECK_STR(s->workloads[i]->host, "w0");
        ms = s->workloads[i]->marked_until_ms - x->history->now_ms;
    }
    return ms;
}

TEST(a_mark_is_stored_published_renewed_ended_and_deleted)
{
    struct mesh x;
    int64_t seq;

    begin(&x);
    seq = store_seq(x.m.state.store);
    run(&x, END_SERVED, 60000);
    CHECK_INT(store_seq(x.m.state.store), seq);
    run(&x, END_FAILED, 30000);
    CHECK(marked_ms(&x) > 0);
    CHECK_INT(x.findings, 1);
    CHECK_INT(store_seq(x.m.state.store), seq + 1);
    run(&x, END_FAILED, 2ll * FAILING_LEASE_MS);
    CHECK(marked_ms(&x) >= FAILING_LEASE_MS / 2);
    run(&x, END_SERVED, 30000);
    CHECK_INT(marked_ms(&x), 0);
    CHECK_INT(x.findings, 0);
    run(&x, END_SERVED, TRIES_MS);
    CHECK_INT(world_count(&x.m.w, MARK_PREFIX), 0);
    end(&x);
}

TEST(only_the_writer_changes_marks_and_a_new_one_goes_on)
{
    struct mesh x;
    int64_t seq;

    begin(&x);
    run(&x, END_FAILED, 30000);
    seq = store_seq(x.m.state.store);
    store_set_role(x.m.state.store, false, false);
    run(&x, END_FAILED, FAILING_LEASE_MS / 2 + 2 * ROUND_MS);
    CHECK_INT(store_seq(x.m.state.store), seq);
    CHECK_INT(x.findings, 1);
    failing_free(x.failing);
    x.failing = failing_new(&x.m.state, x.m.parts.api.questions);
    store_set_role(x.m.state.store, true, false);
    run(&x, END_FAILED, ROUND_MS);
    CHECK_INT(marked_ms(&x), FAILING_LEASE_MS);
    end(&x);
}

TEST(a_mark_ends_with_a_drain_and_with_a_new_version)
{
    for (int is_drain = 0; is_drain < 2; is_drain++) {
        struct mesh x;

        begin(&x);
        run(&x, END_FAILED, 30000);
        CHECK(marked_ms(&x) > 0);
        offer(&x, 0, is_drain ? "v2" : "v3", is_drain ? WITHDRAWN_DRAINED : NULL);
        run(&x, END_REJECTED, ROUND_MS);
        CHECK_INT(marked_ms(&x), 0);
        offer(&x, 0, "v3", NULL);
        run(&x, END_REJECTED, 30000);
        CHECK_INT(marked_ms(&x), 0);
        end(&x);
    }
}

TEST(rules_that_give_an_instance_other_calls_prevent_and_end_its_mark)
{
    static const struct {
        const char *ns, *spec;
        bool is_marked;
    } rows[] = {
        {"a", "subsets: [{name: canary, labels: {version: v2}}]", false},
        {"a", "trafficPolicy: {loadBalancer: {consistentHash: {httpHeaderName: user}}}", false},
        {"istio-system", "trafficPolicy: {loadBalancer: {simple: ROUND_ROBIN}}", false},
        {"a", "trafficPolicy: {outlierDetection: {consecutive5xxErrors: 5}}", true},
        /* a team that does not call the service */
        {"b", "trafficPolicy: {loadBalancer: {simple: ROUND_ROBIN}}", true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct mesh x;

        begin(&x);
        run(&x, END_FAILED, 30000);
        server_apply(&x.m,
                     arena_printf(&x.m.w.arena,
                                  "apiVersion: networking.istio.io/v1\nkind: DestinationRule\n"
                                  "metadata: {name: web, namespace: %s}\n"
                                  "spec: {host: web.a.svc.cluster.local, %s}\n",
                                  rows[i].ns, rows[i].spec)
                         .p);
        run(&x, END_FAILED, 60000);
        CHECK_INT(marked_ms(&x) > 0, rows[i].is_marked);
        end(&x);
    }
}

TEST(a_row_that_cannot_be_read_marks_nothing_and_is_deleted)
{
    struct store_txn *t = mem_alloc(sizeof(*t));
    struct store_result result;
    struct mesh x;

    begin(&x);
    store_txn_init(t);
    store_txn_put(t, STR(MARK_PREFIX "odd"), STR("[1]"));
    WORLD_OK(&x.m.w, store_commit(x.m.state.store, t, &result, &x.m.w.err));
    run(&x, END_SERVED, ROUND_MS);
    CHECK_INT(world_count(&x.m.w, MARK_PREFIX), 0);
    store_txn_done(t);
    mem_free(t);
    end(&x);
}
