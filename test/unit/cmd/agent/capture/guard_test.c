/* Which networks and ports of containers guard.json keeps for the next boot. */
#include "test/test.h"

#include <unistd.h>

#include "cmd/agent/capture/guard.h"
#include "cmd/agent/disk/state_file.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"

#define DAY_MS    (24ll * 3600 * 1000)
#define PAIRS_MAX 512u

struct world {
    char folder[64], path[96];
    struct guard_time now;
    struct problem *problem;
};

static void world_open(struct world *w)
{
    *w = (struct world){.folder = "/tmp/weft-guard-XXXXXX"};
    w->now = (struct guard_time){.wall_ms = 20000 * DAY_MS, .running_ms = DAY_MS};
    CHECK(mkdtemp(w->folder) != NULL);
    (void)snprintf(w->path, sizeof(w->path), "%s/guard.json", w->folder);
}

static void world_close(struct world *w)
{
    problem_clear(&w->problem);
    unlink(w->path);
    rmdir(w->folder);
}

/* Guarded containers run at `count` ports from `first`. */
static void store(struct world *w, unsigned first, size_t count)
{
    static struct capture_container guarded[PAIRS_MAX + 1];
    struct state_dir *files = state_dir_new(w->folder);
    struct capture_plan p;
    struct cidr network;

    CHECK(cidr_parse(STR("172.17.0.0/16"), &network));
    for (size_t i = 0; i < count; i++) {
        CHECK(addr_parse(STR("172.17.0.2:1"), &guarded[i].at));
        guarded[i].at.port = (uint16_t)(first + i);
    }
    capture_plan_init(&p);
    p.local = &network;
    p.local_count = 1;
    p.guarded = guarded;
    p.guarded_count = count;
    p.expects_containers = true;
    guard_store(files, &p, w->now, &w->problem);
    state_dir_free(files);
}

static bool has_port(const struct world *w, const char *port)
{
    struct node *root;
    struct arena a;
    struct buf text;
    struct err err;
    bool has = false;

    arena_init(&a);
    buf_init(&text, 1u << 20);
    CHECK_INT(file_read(w->path, &text, &err), 0);
    CHECK_INT(json_read(buf_str(&text), &a, &root, &err), 0);
    for (const struct node *n = node_get(root, STR("containers"))->first; n; n = n->next)
        has |= str_eq(node_text(n, "port"), str_from(port));
    buf_done(&text);
    arena_done(&a);
    return has;
}

static bool is_exposed(void)
{
    struct problems p = {0};
    bool is;

    problems_add_raised(&p);
    is = p.problems.count == 1 && str_eq(p.problems.codes[0], STR("application-exposed"));
    problems_done(&p);
    return is;
}

TEST(running_containers_beyond_the_limit_are_a_problem)
{
    struct world w;

    world_open(&w);
    store(&w, 1000, PAIRS_MAX + 1);
    CHECK(is_exposed());
    store(&w, 1001, PAIRS_MAX);
    CHECK(!is_exposed() && has_port(&w, "1512"));
    world_close(&w);
}

TEST(a_running_container_displaces_the_one_that_stopped_first)
{
    struct world w;

    world_open(&w);
    store(&w, 80, 1);
    store(&w, 81, 1);
    store(&w, 1000, PAIRS_MAX - 1);
    CHECK(!has_port(&w, "80") && has_port(&w, "81") && has_port(&w, "1510") && !is_exposed());
    world_close(&w);
}

TEST(a_pair_is_forgotten_a_week_after_its_last_use)
{
    struct world w;

    world_open(&w);
    store(&w, 80, 3);
    w.now.wall_ms += 30 * DAY_MS;
    store(&w, 82, 1);
    w.now.wall_ms += 6 * DAY_MS;
    store(&w, 81, 2);
    CHECK(has_port(&w, "80"));
    w.now.wall_ms += 2 * DAY_MS;
    store(&w, 82, 1);
    CHECK(!has_port(&w, "80") && has_port(&w, "81") && has_port(&w, "82"));
    world_close(&w);
}

TEST(a_pair_outlasts_a_long_time_without_power)
{
    struct world w;

    world_open(&w);
    store(&w, 80, 1);
    store(&w, 0, 0); /* the runtime stops before the agent */
    w.now = (struct guard_time){.wall_ms = w.now.wall_ms + 100 * DAY_MS};
    store(&w, 0, 0); /* and starts after it */
    CHECK(has_port(&w, "80"));
    world_close(&w);
}

TEST(the_file_of_release_0_3_0_is_read_and_replaced)
{
    struct world w;
    struct err err;

    world_open(&w);
    CHECK_INT(file_write(w.path, STR("{\"strict\":[8080]}\n"), 0600, &err), 0);
    CHECK_INT(guard_default_mask(w.folder), CAPTURE_MARK_MASK_OLD);
    store(&w, 80, 1);
    CHECK(has_port(&w, "80"));
    world_close(&w);
}
