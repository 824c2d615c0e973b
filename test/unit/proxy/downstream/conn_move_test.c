/* Connections that move between two workers. The frozen clock keeps the workers from judging their
 * CPU time, and puts all calls into one millisecond. */
#include "test/unit/fixtures/mesh_world.h"

#include "proxy/proxy_parts.h"

struct rig {
    struct proxy_node n;
    struct origin o;
    int fds[2]; /* one of each worker */
};

static struct snapshot *snapshot_of(const struct rig *r, uint16_t port, enum app_protocol protocol)
{
    struct snapshot *s = snapshot_new();
    struct cluster *c = cluster_part(CLUSTER, CLUSTER_ENDPOINTS);
    struct listener *l = listener_part(LISTENER_OUTBOUND, r->n.outbound, protocol);

    cluster_endpoints(c, &port, 1, NULL);
    (void)listener_route(l, CLUSTER);
    listener_tcp(l, CLUSTER);
    snapshot_add_cluster(s, c);
    snapshot_add_listener(s, l);
    return s;
}

static unsigned conns_of(const struct rig *r, size_t worker)
{
    return (unsigned)atomic_load(&r->n.proxy->shared.workers[worker].live.conns);
}

/* Waits until the workers have so many connections. */
static bool workers_have(const struct rig *r, unsigned first, unsigned second)
{
    const struct worker *w = r->n.proxy->shared.workers;

    for (int i = 0; i < PATIENCE_MS; i++) {
        if (conns_of(r, 0) == first && conns_of(r, 1) == second &&
            atomic_load(&w[0].load) == first && atomic_load(&w[1].load) == second)
            return true;
        nap_ms(1);
    }
    return false;
}

/* Connects, and returns the index of the worker that has got the connection. */
static size_t connect_to(const struct rig *r, int *fd)
{
    unsigned first = conns_of(r, 0), second = conns_of(r, 1);

    *fd = dial(r->n.outbound);
    for (int i = 0; i < PATIENCE_MS && conns_of(r, 0) + conns_of(r, 1) == first + second; i++)
        nap_ms(1);
    return conns_of(r, 0) == first;
}

static void rig_start(struct rig *r, bool is_quiet)
{
    size_t worker;
    int fd;

    origin_start(&r->o, "one", ORIGIN_HTTP);
    node_start(&r->n, 2, 0, NULL, NULL);
    node_apply(&r->n, snapshot_of(r, r->o.port, APP_HTTP));
    worker = connect_to(r, &fd);
    r->fds[worker] = fd;
    CHECK_INT(connect_to(r, &r->fds[!worker]), !worker);
    atomic_store(&r->n.proxy->shared.packing.is_quiet, is_quiet);
}

static void rig_stop(struct rig *r)
{
    close(r->fds[0]);
    close(r->fds[1]);
    CHECK(node_is_quiet(&r->n));
    for (size_t i = 0; i < 2; i++)
        CHECK_INT(atomic_load(&r->n.proxy->shared.workers[i].packing.guests), 0);
    node_stop(&r->n);
    origin_stop(&r->o);
}

static int64_t reported_calls(const struct rig *r)
{
    const struct worker *w = r->n.proxy->shared.workers;

    return atomic_load(&w[0].packing.calls) + atomic_load(&w[1].packing.calls);
}

static void make_call(const struct rig *r, int fd)
{
    int64_t before = reported_calls(r);
    struct message m;

    CHECK_INT(get(fd, "/", &m), 200);
    message_free(&m);
    for (int i = 0; i < PATIENCE_MS && reported_calls(r) == before; i++)
        nap_ms(1);
}

/* Makes calls on connections of their own, one after the other, which the first worker gets. */
static void call_briefly(const struct rig *r, unsigned times)
{
    struct message m;

    for (unsigned i = 0; i < times; i++) {
        CHECK_INT(get_once(r->n.outbound, "/", &m), 200);
        message_free(&m);
        CHECK(workers_have(r, 1, 1));
    }
}

TEST(connections_that_are_likely_to_be_brief_stay_with_a_quiet_first_worker)
{
    static const struct {
        unsigned brief;
        bool is_quiet, is_packed;
    } rows[] = {
        {PACKING_BRIEF_COUNT, true, true},
        {PACKING_BRIEF_COUNT - 1, true, false},
        {PACKING_BRIEF_COUNT, false, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct rig r;
        int fds[2];

        rig_start(&r, false);
        call_briefly(&r, rows[i].brief);
        atomic_store(&r.n.proxy->shared.packing.is_quiet, rows[i].is_quiet);
        CHECK_INT(connect_to(&r, &fds[0]), 0);
        CHECK_INT(connect_to(&r, &fds[1]), !rows[i].is_packed);
        atomic_store(&r.n.proxy->shared.packing.is_quiet, false);
        make_call(&r, fds[1]); /* it stays open after all */
        CHECK(workers_have(&r, 2, 2));
        close(fds[0]);
        close(fds[1]);
        rig_stop(&r);
    }
}

/* Those of a pool could never leave the first worker. */
TEST(connections_that_cannot_move_are_spread_even_after_brief_ones)
{
    struct rig r;
    int fds[2];

    rig_start(&r, false);
    for (size_t i = 0; i < COUNT(r.fds); i++)
        make_call(&r, r.fds[i]); /* so that they may stay idle */
    clock_thaw();                /* the end of a tunnel takes a timer */
    node_apply(&r.n, snapshot_of(&r, r.o.port, APP_TCP));
    call_briefly(&r, PACKING_BRIEF_COUNT);
    atomic_store(&r.n.proxy->shared.packing.is_quiet, true);
    CHECK_INT(connect_to(&r, &fds[0]), 0);
    CHECK_INT(connect_to(&r, &fds[1]), 1);
    close(fds[0]);
    close(fds[1]);
    rig_stop(&r);
}

TEST(a_burst_of_calls_ends_the_quiet)
{
    struct rig r;

    rig_start(&r, true);
    for (unsigned i = 0; i < PACKING_BURST_CALLS; i++) {
        CHECK(packing_is_quiet(&r.n.proxy->shared.packing));
        make_call(&r, r.fds[0]);
    }
    CHECK(!packing_is_quiet(&r.n.proxy->shared.packing));
    rig_stop(&r);
}

TEST(a_guest_stays_while_it_is_quiet_and_then_moves_to_the_current_snapshot)
{
    struct origin other;
    struct message m;
    struct rig r;
    int fds[2];

    rig_start(&r, false);
    call_briefly(&r, PACKING_BRIEF_COUNT);
    atomic_store(&r.n.proxy->shared.packing.is_quiet, true);
    CHECK_INT(connect_to(&r, &fds[0]), 0);
    CHECK_INT(connect_to(&r, &fds[1]), 0);
    origin_start(&other, "two", ORIGIN_HTTP);
    node_apply(&r.n, snapshot_of(&r, other.port, APP_HTTP));
    make_call(&r, fds[1]);
    CHECK(workers_have(&r, 3, 1));
    atomic_store(&r.n.proxy->shared.packing.is_quiet, false);
    make_call(&r, fds[1]);
    CHECK(workers_have(&r, 2, 2));
    CHECK_INT(get(fds[1], "/", &m), 200);
    CHECK_TEXT(m.body, "hello from two");
    message_free(&m);
    close(fds[0]);
    close(fds[1]);
    rig_stop(&r);
    origin_stop(&other);
}

TEST(the_proxy_is_quiet_while_calls_would_not_wait_for_one_worker)
{
    static const struct {
        struct packing_use use;
        bool is_quiet;
    } steps[] = {
        {{20, 3000, 20}, true},     {{20, 13000, 400}, true},
        {{20, 14000, 400}, false},  {{20, 3000, 20}, false}, /* not at once */
        {{979, 3000, 20}, false},   {{1, 0, 0}, true},
        {{20, 4000, 2}, false},     /* a script takes 2 ms */
        {{60000, 30000, 1}, true},  /* housekeeping between rare calls */
        {{100, 30000, 1}, false},   /* a bulk transfer beside them */
        {{1000, 2500000, 0}, false} /* several cores */
    };
    struct packing p = {0};
    int64_t now_ms = 5000;

    for (size_t i = 0; i < COUNT(steps); i++) {
        now_ms += steps[i].use.ms;
        packing_judge(&p, now_ms, steps[i].use);
        if (packing_is_quiet(&p) != steps[i].is_quiet)
            fail_msg("step %zu", i);
    }
}
