#include "cmd/server/peers/settings_follower.h"

#include "cmd/server/peers/peers.h"
#include "cmd/server/state/mesh_settings.h"
#include "mesh/base/mem.h"
#include "mesh/base/version.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/level.h"
#include "store/records/ledger.h"
#include "store/store.h"

#define ROUTE    "settings.store"
#define RETRY_MS 2000

enum { NOTE_PROPOSE = 1, NOTE_LEVEL = 2 };

struct settings_follower {
    struct server_state *server;
    struct store_watch *watch;
    struct peer_route route;
    struct task task;
    struct timer timer, level_timer;
    char *proposal; /* NULL: there is none, or the writer has answered it */
    struct peer_call *call;
    struct problem *problem;
};

static void follow(struct settings_follower *f)
{
    struct server_state *s = f->server;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (mesh_settings_write_token(s->store, &s->settings, &a, &err) ||
        mesh_settings_compare(s->store, &s->settings, &a, &err))
        problem_raise(&f->problem, PROBLEM_SETTINGS_DIFFER, "on the server %s, %s; then restart it",
                      s->name, err.text);
    else
        problem_clear(&f->problem);
    arena_done(&a);
}

static void on_events(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct settings_follower *f = arg;

    (void)events;
    (void)count;
    (void)seq;
    if (!f->proposal)
        follow(f);
}

static void store_proposal(struct peer_request *r)
{
    struct server_state *s = ((struct settings_follower *)r->owner)->server;
    const struct peer_server *from = peers_find(s->peers, r->from);
    const struct ledger_audit audit = {.now_ms = loop_wall_ms(s->loop),
                                       .actor = STR("server"),
                                       .source = from ? from->name : r->from,
                                       .action = STR("settings.change"),
                                       .object = STR("server.ini")};
    struct err err;

    if (mesh_settings_store(s->store, r->body, &audit, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
}

static void on_proposed(void *arg, const struct peer_answer *answer)
{
    struct settings_follower *f = arg;

    f->call = NULL;
    if (answer->err) {
        problem_raise(&f->problem, PROBLEM_SETTINGS_DIFFER,
                      "the changed settings of the server %s are not stored yet: %s; see weft "
                      "server list",
                      f->server->name, answer->err->text);
        timer_in(&f->timer, RETRY_MS);
        return;
    }
    mem_free(f->proposal);
    f->proposal = NULL;
    follow(f);
    if (!f->problem)
        log_info("the settings of the mesh are those of this server serial=%u",
                 f->server->settings.serial);
}

static void propose(struct settings_follower *f)
{
    const struct peer_question q = {.route = ROUTE, .body = str_from(f->proposal), .follows = true};

    f->call = peers_call_writer(f->server->peers, &q, on_proposed, f);
}

/* Such a server compares the stored level with its server.ini. */
static bool has_server_with_levels(const struct peers *p)
{
    for (size_t i = 0; i < peers_count(p); i++) {
        if (version_compare(peers_at(p, i)->version, STR("0.9.0")) < 0)
            return true;
    }
    return false;
}

/* Record that the behaviour of a mesh with a lower level has changed. */
static void raise_level(struct settings_follower *f)
{
    struct server_state *s = f->server;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (mesh_settings_has_other_level(s->store, &a)) {
        if (!store_is_writer(s->store) || has_server_with_levels(s->peers) ||
            mesh_settings_raise_level(s->store, loop_wall_ms(s->loop), &a, &err))
            timer_in(&f->level_timer, RETRY_MS);
        else
            log_warn("this mesh had a lower compatibility level, and now behaves as level "
                     "%s did, so traffic may change",
                     LEVEL_NAME);
    }
    arena_done(&a);
}

static void run(struct task *t, unsigned notes)
{
    struct settings_follower *f = CONTAINER(t, struct settings_follower, task);

    if (notes & NOTE_PROPOSE)
        propose(f);
    if (notes & NOTE_LEVEL)
        raise_level(f);
}

struct settings_follower *settings_follower_new(struct server_state *s, struct str proposal,
                                                struct err *err)
{
    struct settings_follower *f = MEM_NEW(struct settings_follower);

    f->server = s;
    f->route =
        (struct peer_route){.name = ROUTE, .run = store_proposal, .owner = f, .needs_writer = true};
    peers_add_route(s->peers, &f->route);
    task_init(&f->task, s->loop, run);
    timer_init(&f->timer, &f->task, NOTE_PROPOSE);
    timer_init(&f->level_timer, &f->task, NOTE_LEVEL);
    timer_in(&f->level_timer, 0);
    if (proposal.n) {
        f->proposal = str_dup(proposal);
        timer_in(&f->timer, 0);
    }
    f->watch = store_watch_open(s->store, STR(MESH_SETTINGS_ROW), 0, on_events, f, err);
    if (f->watch)
        return f;
    settings_follower_free(f);
    return NULL;
}

void settings_follower_free(struct settings_follower *f)
{
    if (!f)
        return;
    store_watch_close(f->watch);
    peers_cancel(f->call);
    peers_remove_route(&f->route);
    timer_stop(&f->timer);
    timer_stop(&f->level_timer);
    task_forget(&f->task);
    problem_clear(&f->problem);
    mem_free(f->proposal);
    mem_free(f);
}
