#include "cmd/server/auth/lapses.h"

#include "cmd/server/auth/role.h"
#include "mesh/base/mem.h"
#include "store/records/operator_rows.h"
#include "store/store.h"

/* The timer does not follow steps of the wall clock, so it never waits longer than this. */
#define WAIT_MS_MAX 60000

struct lapses {
    struct server_state *server;
    struct serve *faces[2];
    struct store_watch *watch;
    struct task task;
    struct timer timer;
};

/* Has the credential of an open request ended? A change that the writer has is left alone: it may
 * be what has revoked the credential, and its response is on the way. */
static bool has_lapsed(void *arg, const struct serve_request *r)
{
    const struct server_state *s = arg;

    if (!str_eq(r->method, STR("GET")) && !store_is_writer(s->store))
        return false;
    return role_has_token(r) && caller_of(s, r).role == ROLE_NONE;
}

static void wait_for_expiry(struct lapses *l)
{
    int64_t now_ms = loop_wall_ms(l->server->loop), wait_ms = WAIT_MS_MAX;
    struct operator_row *rows;
    struct err ignored;
    struct arena a;
    size_t count = 0;
    bool is_needed;

    arena_init(&a);
    is_needed = operator_row_list(l->server->store, &a, &rows, &count, &ignored) != 0;
    for (size_t i = 0; i < count; i++) {
        if (operator_row_is_valid(&rows[i], now_ms)) {
            wait_ms = MIN(wait_ms, rows[i].expires_ms - now_ms);
            is_needed = true;
        }
    }
    if (is_needed)
        timer_in(&l->timer, wait_ms);
    arena_done(&a);
}

static void run(struct task *t, unsigned notes)
{
    struct lapses *l = CONTAINER(t, struct lapses, task);

    (void)notes; /* a change and an expiry need the same */
    for (size_t i = 0; i < COUNT(l->faces); i++)
        serve_close_requests(l->faces[i], has_lapsed, l->server);
    wait_for_expiry(l);
}

static void on_change(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events; /* all open requests are checked */
    (void)count;
    (void)seq;
    task_wake(&((struct lapses *)arg)->task, 1);
}

struct lapses *lapses_new(struct server_state *s, struct serve *unix_face, struct serve *tls_face,
                          struct err *err)
{
    struct lapses *l = MEM_NEW(struct lapses);

    *l = (struct lapses){.server = s, .faces = {unix_face, tls_face}};
    task_init(&l->task, s->loop, run);
    timer_init(&l->timer, &l->task, 1);
    l->watch = store_watch_open(s->store, STR(OPERATOR_ROWS_PREFIX), 0, on_change, l, err);
    if (!l->watch) {
        lapses_free(l);
        return NULL;
    }
    wait_for_expiry(l);
    return l;
}

void lapses_free(struct lapses *l)
{
    if (!l)
        return;
    store_watch_close(l->watch);
    timer_stop(&l->timer);
    task_forget(&l->task);
    mem_free(l);
}
