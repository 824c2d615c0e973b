/* The test's thread is the control thread, which stands still unless it turns its loop. */
#include "cmd/agent/dns/dns_thread.h"

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/dns/dns_search.h"
#include "mesh/base/arena.h"
#include "mesh/base/clock.h"
#include "mesh/format/dns.h"
#include "mesh/os/loop.h"
#include "test/test.h"

#define PATIENCE_MS 60000

struct world {
    struct loop *loop;
    struct dns_thread *thread;
    int client;
    unsigned lookups, searches, instances;
    bool is_pending; /* the callbacks have no result */
    struct search_wait *waits;
};

static void on_lookup(void *arg, struct str name, struct str key)
{
    struct world *w = arg;

    (void)name;
    w->lookups += str_eq(key, STR("default/web"));
}

static enum dns_readiness prepare(void *arg, struct str key, struct search_wait *wait)
{
    struct world *w = arg;

    (void)key;
    if (!w->is_pending)
        return DNS_READY;
    dns_search_enqueue(&w->waits, wait);
    return DNS_NOT_READY;
}

static enum dns_finding find_targets(void *arg, struct str key, struct str port,
                                     struct search_wait *wait, struct dns_targets *out)
{
    struct world *w = arg;

    w->searches++;
    if (prepare(w, key, wait) == DNS_NOT_READY)
        return DNS_AWAITED;
    out->items = ARENA_ARRAY(out->arena, w->instances, struct dns_target);
    for (; out->count < w->instances; out->count++)
        out->items[out->count].name = arena_printf(out->arena, "h%zu.web", out->count);
    return str_eq(port, STR("none")) ? DNS_MISSING : DNS_FOUND;
}

static void set_table(struct dns_server *d, void *arg)
{
    const struct addr a = {.family = 4, .ip = {240, 240, 0, 1}};
    struct dns_table *t = dns_table_new();

    *(bool *)arg = dns_table_add(t, STR("web"), STR("default/web"), &a, 1) &&
                   dns_table_add_shared(t, STR("pay.test"), STR("default/pay.test"), &a, 1);
    dns_server_apply(d, t);
}

static void world_open(struct world *w)
{
    struct addr nobody = {0}, at = {.family = 4, .ip = {127, 0, 0, 1}};
    struct sockaddr_storage raw;
    struct err err;

    *w = (struct world){.loop = loop_new(&err), .instances = 1};
    for (unsigned i = 0; i < 50 && !w->thread; i++) { /* a port may be in use */
        at.port = (uint16_t)(20000 + ((unsigned)getpid() * 16 + i * 640) % 10000);
        w->thread =
            dns_thread_open(&(struct dns_thread_options){.server = {.loop = w->loop,
                                                                    .nameservers = &nobody,
                                                                    .nameserver_count = 1,
                                                                    .port = at.port,
                                                                    .on_lookup = on_lookup,
                                                                    .prepare = prepare,
                                                                    .find_targets = find_targets,
                                                                    .arg = w}},
                            &err);
    }
    CHECK(w->thread != NULL);
    w->client = socket(AF_INET, SOCK_DGRAM, 0);
    CHECK_INT(connect(w->client, (struct sockaddr *)&raw, addr_to_sockaddr(&at, &raw)), 0);
}

static void world_begin(struct world *w)
{
    bool has_table = false;

    dns_thread_call(w->thread, set_table, &has_table);
    CHECK(has_table);
    loop_turn(w->loop, 0);
}

static void world_init(struct world *w)
{
    world_open(w);
    world_begin(w);
}

static void world_done(struct world *w)
{
    dns_thread_close(w->thread);
    CHECK(w->waits == NULL);
    loop_free(w->loop);
    close(w->client);
}

static void ask(const struct world *w, const char *name, uint8_t type)
{
    uint8_t query[256] = {0, 1, 1, 0, 0, 1};
    struct str rest = str_from(name), label;
    size_t n = DNS_HEADER;

    while (str_next(&rest, '.', &label)) {
        query[n++] = (uint8_t)label.n;
        memcpy(query + n, label.p, label.n);
        n += label.n;
    }
    query[n + 2] = type;
    query[n + 4] = DNS_IN;
    CHECK_INT(send(w->client, query, n + 5, 0), n + 5);
}

/* Returns the number of records in the next answer, or its error code negated. */
static int receive(const struct world *w)
{
    struct pollfd p = {.fd = w->client, .events = POLLIN};
    uint8_t answer[512];

    CHECK_INT(poll(&p, 1, PATIENCE_MS), 1);
    CHECK(recv(w->client, answer, sizeof(answer), 0) >= (ssize_t)DNS_HEADER);
    return answer[3] & 15 ? -(answer[3] & 15) : answer[7];
}

/* Lets the control thread deal with all queries so far. None of them may have an answer yet. */
static void run_control(struct world *w)
{
    ask(w, "unknown", DNS_A);
    CHECK_INT(receive(w), -DNS_NXDOMAIN);
    loop_turn(w->loop, 0);
}

TEST(no_query_is_taken_before_the_control_thread_has_made_the_table)
{
    struct world w;

    world_open(&w);
    ask(&w, "web", DNS_A);
    CHECK_INT(poll(&(struct pollfd){.fd = w.client, .events = POLLIN}, 1, 200), 0);
    world_begin(&w);
    CHECK_INT(receive(&w), 1);
    world_done(&w);
    world_open(&w);
    world_done(&w);
}

TEST(the_table_answers_at_once_and_the_look_ups_are_reported_later)
{
    struct world w;

    world_init(&w);
    for (unsigned i = 0; i < 3; i++) {
        ask(&w, "web", DNS_A);
        CHECK_INT(receive(&w), 1);
    }
    CHECK_INT(w.lookups, 0);
    run_control(&w);
    CHECK_INT(w.lookups, 1);
    world_done(&w);
}

static unsigned look_up(struct world *w)
{
    ask(w, "web", DNS_A);
    CHECK_INT(receive(w), 1);
    run_control(w);
    return w->lookups;
}

/* A commit may have ended the subscription. */
TEST(a_key_is_reported_again_only_after_a_second_or_a_new_table)
{
    struct world w;

    world_init(&w);
    CHECK_INT(look_up(&w), 1);
    CHECK_INT(look_up(&w), 1);
    world_begin(&w);
    CHECK_INT(look_up(&w), 2);
    CHECK_INT(look_up(&w), 2);
    CHECK_INT(poll(NULL, 0, 1000), 0);
    clock_freeze(); /* at the present time */
    CHECK_INT(look_up(&w), 3);
    world_done(&w);
}

TEST(only_the_first_query_waits_for_the_control_thread)
{
    static const struct {
        const char *name;
        uint8_t type;
        int records;
    } rows[] = {
        {"web", DNS_SRV, 1}, {"_none._tcp.web", DNS_SRV, -DNS_NXDOMAIN}, {"pay.test", DNS_A, 1}};
    struct world w;

    world_init(&w);
    for (size_t i = 0; i < COUNT(rows); i++) {
        ask(&w, rows[i].name, rows[i].type);
        run_control(&w);
        CHECK_INT(receive(&w), rows[i].records);
        ask(&w, rows[i].name, rows[i].type);
        CHECK_INT(receive(&w), rows[i].records);
    }
    world_done(&w);
}

TEST(a_renewal_replaces_the_kept_instances)
{
    struct world w;

    world_init(&w);
    ask(&w, "web", DNS_SRV);
    run_control(&w);
    CHECK_INT(receive(&w), 1);
    w.instances = 3;
    dns_thread_renew(w.thread);
    loop_turn(w.loop, 0);
    ask(&w, "web", DNS_SRV);
    CHECK_INT(receive(&w), 3);
    CHECK_INT(w.searches, 2);
    world_done(&w);
}

TEST(queries_wait_for_as_long_as_a_callback_does)
{
    struct world w;

    world_init(&w);
    w.is_pending = true;
    ask(&w, "web", DNS_SRV);
    ask(&w, "pay.test", DNS_A);
    run_control(&w);
    dns_thread_renew(w.thread);
    ask(&w, "web", DNS_SRV);
    run_control(&w);
    run_control(&w);
    w.is_pending = false;
    dns_search_resume(&w.waits);
    for (unsigned i = 0; i < 3; i++)
        CHECK_INT(receive(&w), 1);
    world_done(&w);
}

TEST(closing_ends_the_waits_of_both_threads)
{
    struct world w;

    world_init(&w);
    w.is_pending = true;
    ask(&w, "web", DNS_SRV);
    run_control(&w);
    CHECK(w.waits != NULL);
    world_done(&w);
}

TEST(questions_beyond_the_limit_fail)
{
    struct world w;
    char name[32];

    world_init(&w);
    for (unsigned i = 0; i <= DNS_QUESTIONS_MAX; i++) {
        (void)snprintf(name, sizeof(name), "_%u._tcp.web", i);
        ask(&w, name, DNS_SRV);
        if (i < DNS_QUESTIONS_MAX)
            run_control(&w);
        CHECK_INT(receive(&w), i < DNS_QUESTIONS_MAX ? 1 : -DNS_SERVFAIL);
    }
    world_done(&w);
}
