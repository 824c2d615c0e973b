#include "cmd/server/publish/registrar.h"

#include "test/unit/fixtures/server_world.h"

#define HOSTS 6

struct crowd {
    struct server_world m;
    struct str hosts[HOSTS];
    size_t open, failed;
};

static void crowd_open(struct crowd *c, const char *grants)
{
    *c = (struct crowd){0};
    server_open(&c->m);
    for (size_t i = 0; i < HOSTS; i++)
        c->hosts[i] = server_add_host(&c->m, arena_printf(&c->m.w.arena, "h%zu", i).p, grants);
}

static void on_done(void *arg, const struct peer_answer *answer)
{
    struct crowd *c = arg;

    c->open--;
    c->failed += answer->err != NULL;
}

static void ask(struct crowd *c, size_t host, const char *name, unsigned port,
                const char *withdrawn)
{
    const struct registrar_request request = {
        .host_id = c->hosts[host],
        .services = arena_printf(&c->m.w.arena,
                                 "[{\"namespace\":\"default\",\"name\":\"%s\",\"account\":\"%s\","
                                 "\"port\":%u,\"servicePort\":%u,\"protocol\":\"http\","
                                 "\"withdrawn\":\"%s\"}]",
                                 name, name, port, port, withdrawn)};

    c->open++;
    CHECK(registrar_call(&c->m.state, &request, on_done, c));
}

/* Returns the number of commits. */
static int64_t finish(struct crowd *c)
{
    int64_t before = store_seq(c->m.w.store);

    RUN_UNTIL(&c->m, c->open == 0);
    return store_seq(c->m.w.store) - before;
}

static const struct registry_workload *workload(struct crowd *c, size_t host)
{
    return registry_workload(c->m.state.registry, c->hosts[host], STR("default"), STR("web"));
}

/* On etcd, the commits of a round travel as one (etcd_store_test.c). */
TEST(new_instances_and_changes_of_health_share_a_round)
{
    struct crowd c;

    crowd_open(&c, "web");
    ask(&c, 0, "web", 80, "");
    finish(&c);
    for (size_t i = 0; i < HOSTS; i++)
        ask(&c, i, "web", 80, "unhealthy");
    RUN_UNTIL(&c.m, workload(&c, 0)->withdrawn.n > 0);
    for (size_t i = 0; i < HOSTS; i++)
        CHECK_STR(workload(&c, i)->withdrawn, "unhealthy");
    finish(&c);
    ask(&c, 0, "web", 80, "unhealthy");
    CHECK_INT(finish(&c), 0);
    CHECK_INT(c.failed, 0);
    server_close(&c.m);
}

TEST(the_later_registration_of_a_host_wins)
{
    struct crowd c;

    crowd_open(&c, "web");
    ask(&c, 0, "web", 80, "");
    finish(&c);
    ask(&c, 0, "web", 80, "unhealthy");
    ask(&c, 0, "web", 80, "");
    finish(&c);
    CHECK_INT(workload(&c, 0)->withdrawn.n, 0);
    CHECK_INT(c.failed, 0);
    server_close(&c.m);
}

TEST(a_port_that_all_hosts_drop_at_once_leaves_the_row_of_the_service)
{
    struct store_kv row;
    struct crowd c;

    crowd_open(&c, "web");
    for (size_t i = 0; i < HOSTS; i++)
        ask(&c, i, "web", i == 0 ? 80 : 7777, "");
    finish(&c);
    for (size_t i = 1; i < HOSTS; i++)
        ask(&c, i, "web", 80, "");
    finish(&c);
    WORLD_OK(&c.m.w, store_get(c.m.w.store, STR("/reg/service/default/web"), &c.m.w.arena, &row,
                               &c.m.w.err));
    CHECK(row.mod_seq && !text_has(row.value, "port\":7777"));
    server_close(&c.m);
}

TEST(a_free_name_goes_to_one_of_the_hosts_that_ask_at_once)
{
    struct crowd c;
    size_t count;

    crowd_open(&c, "");
    for (size_t i = 0; i < HOSTS; i++)
        ask(&c, i, "web", 80, "");
    finish(&c);
    CHECK(registry_offers(c.m.state.registry, STR("default"), STR("web"), &count));
    CHECK_INT(count, 1);
    server_close(&c.m);
}
