/* What an agent refuses and saves as revocations come and end, and when they are too many. */
#include "test/unit/fixtures/proxy_world.h"

#include <sys/stat.h>

#include "cmd/agent/certs/revoked_hosts.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/ejection.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/holder.h"
#include "proxy/wire/revoked.h"
#include "proxy/worker/worker.h"

#define LIMIT   1000u
#define EJECTED 0u    /* it ends before all revocations of fill() */
#define NEXT    LIMIT /* the first number that fill() does not use */

struct world {
    char folder[64];
    struct proxy_node node;
    struct agent_state agent;
    struct revoked_hosts *hosts;
    struct buf items; /* of the next message */
    int64_t base_ms;
    int64_t server_ms; /* the "now" of messages */
};

static unsigned saves;

static void count_save(struct agent *a, enum agent_event event)
{
    (void)a;
    saves += event == AGENT_STATE_SAVED;
}

/* The number of a record is also its key and its time. */
static void add(struct world *w, unsigned number, int64_t ends_ms, bool has_key)
{
    buf_printf(&w->items,
               "%s{\"host\":\"h%u%s\",\"name\":\"web\",\"pin\":\"%064x\",\"seal\":\"%064x\","
               "\"at\":%u,\"until\":%lld,\"keys\":[",
               w->items.n ? "," : "", number, number == EJECTED ? "" : ".r", 0u, 0u, number,
               (long long)w->base_ms + ends_ms);
    if (has_key)
        buf_printf(&w->items, "\"%064x\"", number);
    buf_adds(&w->items, "]}");
}

static void deliver(struct world *w)
{
    struct node *msg;
    struct buf answer;
    struct arena a;
    struct err err;

    arena_init(&a);
    buf_init(&answer, LIMIT_SYNC_FRAME_BYTES);
    CHECK_INT(json_read(arena_printf(&a, "{\"now\":%lld,\"items\":[%.*s]}", (long long)w->server_ms,
                                     STR_ARG(buf_str(&w->items))),
                        &a, &msg, &err),
              0);
    CHECK(!revoked_hosts_handle(w->hosts, msg, &answer));
    buf_clear(&w->items);
    buf_done(&answer);
    arena_done(&a);
}

static void fill(struct world *w)
{
    for (unsigned i = 0; i < LIMIT; i++)
        add(w, i, i, true);
    deliver(w);
}

static void world_open(struct world *w)
{
    static const struct agent_hooks hooks = {.notify = count_save};

    *w = (struct world){.folder = "/tmp/weft-revoked-XXXXXX"};
    CHECK(mkdtemp(w->folder) != NULL);
    log_level = LOG_ERROR;
    node_start(&w->node, 1, 0, NULL, NULL);
    w->agent.hooks = &hooks;
    w->agent.loop = w->node.control;
    w->agent.proxy = w->node.proxy;
    w->agent.files = state_dir_new(w->folder);
    w->hosts = revoked_hosts_new(&w->agent, LIMIT);
    w->base_ms = loop_wall_ms(w->agent.loop);
    buf_init(&w->items, LIMIT_APPLY_BYTES);
    fill(w);
}

static void world_close(struct world *w)
{
    char path[PATH_MAX];

    unlink(state_file_path(w->agent.files, "ejected.json", path));
    rmdir(w->folder);
    problem_clear_on(STR(""), PROBLEM_EJECTION_IGNORED);
    buf_done(&w->items);
    revoked_hosts_free(w->hosts);
    state_dir_free(w->agent.files);
    node_stop(&w->node);
}

static bool is_refused(struct world *w, unsigned number)
{
    struct proxy_shared *shared = CONTAINER(proxy_gate(w->node.proxy), struct proxy_shared, gate);
    uint8_t key[HASH_BYTES] = {0};

    key[HASH_BYTES - 2] = (uint8_t)(number >> 8);
    key[HASH_BYTES - 1] = (uint8_t)number;
    return revoked_covers(shared->revoked, key, &(struct holder_pins){{255}, {255}}, STR_NONE);
}

static bool is_reported(void)
{
    struct problems p = {0};
    bool is = false;

    problems_add_raised(&p);
    for (size_t i = 0; i < p.problems.count; i++)
        is |= str_eq(p.problems.codes[i], STR("ejection-ignored"));
    problems_done(&p);
    return is;
}

TEST(a_new_revocation_displaces_the_one_that_ends_first)
{
    struct world w;

    world_open(&w);
    CHECK(is_refused(&w, 1) && !is_reported());
    add(&w, NEXT, -1, true); /* although it ends before all others */
    deliver(&w);
    CHECK(is_refused(&w, NEXT) && is_reported());
    CHECK(is_refused(&w, EJECTED) && !is_refused(&w, 1) && is_refused(&w, 2));
    world_close(&w);
}

TEST(the_whole_list_changes_nothing_when_it_comes_again)
{
    struct world w;

    world_open(&w);
    add(&w, NEXT, -1, true);
    deliver(&w);
    revoked_hosts_free(w.hosts);
    w.hosts = revoked_hosts_new(&w.agent, LIMIT);
    saves = 0;
    fill(&w);
    CHECK(is_refused(&w, NEXT) && !is_refused(&w, 1));
    CHECK_INT(saves, 0);
    world_close(&w);
}

TEST(a_lifted_revocation_is_displaced_first)
{
    struct world w;

    world_open(&w);
    add(&w, 500, 500, false);
    add(&w, NEXT, NEXT, true);
    deliver(&w);
    CHECK(is_refused(&w, NEXT) && is_refused(&w, 1) && !is_refused(&w, 500));
    world_close(&w);
}

TEST(an_expired_record_makes_room_without_a_problem)
{
    struct world w;

    world_open(&w);
    add(&w, 500, -w.base_ms, true);
    add(&w, NEXT, NEXT, true);
    deliver(&w);
    CHECK(is_refused(&w, NEXT) && is_refused(&w, 1) && !is_reported());
    world_close(&w);
}

static void restart(struct world *w)
{
    revoked_hosts_free(w->hosts);
    proxy_revoke(w->agent.proxy, NULL, 0);
    w->hosts = revoked_hosts_new(&w->agent, (size_t)2 * LIMIT);
}

static struct stat file_status(const struct world *w)
{
    char path[PATH_MAX];
    struct stat st;

    CHECK_INT(stat(state_file_path(w->agent.files, "ejected.json", path), &st), 0);
    return st;
}

/* Earlier releases read the file as one document, in which the last record of an id counts. */
TEST(new_records_are_added_to_the_file_which_stays_one_document)
{
    const struct state_file file = {.name = "ejected.json", .max_bytes = LIMIT_APPLY_BYTES};
    struct state_json saved;
    struct stat before;
    struct world w;

    world_open(&w);
    restart(&w);
    before = file_status(&w);
    add(&w, NEXT, NEXT, true);
    deliver(&w);
    add(&w, 500, 500, false);
    deliver(&w);
    CHECK(file_status(&w).st_ino == before.st_ino);
    CHECK(file_status(&w).st_size < before.st_size + 1000);
    CHECK_INT(node_get(state_file_load(w.agent.files, &file, &saved), STR("items"))->count,
              LIMIT + 2);
    state_json_done(&saved);
    restart(&w);
    CHECK(is_refused(&w, NEXT) && is_refused(&w, 499) && !is_refused(&w, 500));
    world_close(&w);
}

TEST(a_crash_at_any_byte_of_an_addition_loses_no_earlier_record)
{
    char path[PATH_MAX];
    struct world w;
    struct buf text;
    struct err err;
    size_t size;

    world_open(&w);
    CHECK_INT(unlink(state_file_path(w.agent.files, "ejected.json", path)), 0);
    restart(&w);
    add(&w, 1, 1, true);
    add(&w, 2, 2, true);
    deliver(&w);
    size = (size_t)file_status(&w).st_size;
    add(&w, 3, 3, true);
    deliver(&w);
    buf_init(&text, LIMIT_APPLY_BYTES);
    CHECK_INT(file_read(path, &text, &err), 0);
    for (size_t n = size - 2; n<text.n; n += n> size && n + 8 < text.n ? 7 : 1) {
        CHECK_INT(file_write(path, str_sub(buf_str(&text), 0, n), 0600, &err), 0);
        restart(&w);
        add(&w, 4, 4, true);
        deliver(&w);
        restart(&w);
        CHECK(is_refused(&w, 1) && is_refused(&w, 2) && is_refused(&w, 4));
    }
    buf_done(&text);
    world_close(&w);
}

TEST(a_damaged_file_makes_the_folder_outdated_once)
{
    static const char *const texts[] = {"", "[]", "{\"items\":[\n{\"host\":"};
    char path[PATH_MAX];
    struct world w;
    struct err err;

    world_open(&w);
    state_file_path(w.agent.files, "ejected.json", path);
    for (size_t i = 0; i < COUNT(texts); i++) {
        CHECK_INT(file_write(path, str_from(texts[i]), 0600, &err), 0);
        restart(&w);
        CHECK(state_dir_is_outdated(w.agent.files));
        state_dir_flush(w.agent.files);
        restart(&w);
        CHECK(!state_dir_is_outdated(w.agent.files));
    }
    CHECK_INT(unlink(path), 0); /* as in a mesh without ejections */
    restart(&w);
    CHECK(!state_dir_is_outdated(w.agent.files));
    world_close(&w);
}

TEST(a_file_that_another_agent_has_replaced_is_written_anew)
{
    char path[PATH_MAX];
    struct world w;
    struct err err;

    world_open(&w);
    restart(&w);
    state_file_path(w.agent.files, "ejected.json", path);
    CHECK_INT(file_write(path, STR("{\"items\":[]}"), 0600, &err), 0);
    add(&w, NEXT, NEXT, true);
    deliver(&w);
    restart(&w);
    CHECK(is_refused(&w, 1) && is_refused(&w, NEXT));
    world_close(&w);
}

TEST(a_record_goes_only_when_it_has_ended_by_both_clocks)
{
    struct world w;

    world_open(&w);
    w.server_ms = w.base_ms + EJECTION_KEEP_MS + LIMIT;
    deliver(&w);
    CHECK(is_refused(&w, 1));
    loop_advance(w.agent.loop, EJECTION_KEEP_MS + LIMIT);
    loop_turn(w.agent.loop, 0);
    w.server_ms = w.base_ms;
    deliver(&w);
    CHECK(is_refused(&w, 1));
    w.server_ms = w.base_ms + EJECTION_KEEP_MS + LIMIT - 10;
    deliver(&w);
    CHECK(!is_refused(&w, 1) && !is_refused(&w, LIMIT - 11) && is_refused(&w, LIMIT - 10));
    CHECK(file_status(&w).st_size < 5000);
    world_close(&w);
}
