#include "cmd/modules/rollout/server/deadlines.h"

#include "cmd/modules/rollout/common/weights.h"
#include "cmd/server/change/change_queue.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/hold.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/sync.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/store.h"

#define SOON_MS     1000
#define RETRY_MS    5000
#define SECONDS_MAX (2 * 86400)

struct deadlines {
    struct api *api;
    struct job job;
    struct store_watch *head;
    struct task task;
    struct timer timer;
    struct change_job undo;
    struct arena arena; /* of the undo */
    struct str route;   /* its label; empty while there is no undo */
    size_t turn;        /* so that a route that cannot be written holds up no other */
    struct problem *problem;
};

struct running {
    struct running *next;
    const struct revision_object *route;
    const struct node *annotation;
    int64_t deadline_ms; /* by the wall clock */
    struct str why_kept;
};

/* Return them as the description of the service has them, or NULL. */
static const struct node *find_endpoints(const struct catalog *c, struct str label, struct arena *a)
{
    struct node *endpoints = NULL;
    struct err ignored; /* the server wrote it */
    struct str ns;
    struct buf text;

    if (!str_cut(&label, '/', &ns))
        return NULL;
    buf_init(&text, SIZE_MAX);
    for (size_t i = 0; i < c->service_count && text.n == 0; i++) {
        const struct service *s = c->services[i];

        if (str_eq(s->ns, ns) && str_eq(s->name, label))
            catalog_write_workloads(s->workloads, s->workload_count, &text);
    }
    if (json_read(arena_str(a, buf_str(&text)), a, &endpoints, &ignored))
        endpoints = NULL;
    buf_done(&text);
    return endpoints;
}

/* A revision that is no longer kept is long past. Nobody watches a step that a rollback or a revert
 * has brought back. */
static void add_running(const struct server_state *s, const struct object_meta *m, struct str text,
                        struct arena *a, struct running **first)
{
    const struct str kind = str_from(m->kind->name);
    struct running r = {.next = *first};
    struct revision_entry e;
    struct err ignored;

    if (!route_form_of(kind))
        return;
    r.annotation = weights_parse(arena_str(a, text), a);
    r.route = revision_get(s->revisions, kind, m->ns, m->name);
    if (!r.annotation || !r.route)
        return;
    if (revision_find(s->revisions, r.route->revision, a, &e, &ignored) == 0 &&
        !str_eq(e.action, STR("rollback")))
        r.deadline_ms =
            e.at_ms + (int64_t)MIN(node_uint(r.annotation, "seconds"), SECONDS_MAX) * 1000;
    r.why_kept = weights_why_kept(
        r.annotation,
        find_endpoints(publish_catalog(s->publish), node_text(r.annotation, "service"), a), a);
    *first = arena_copy(a, &r, sizeof(r));
}

static struct running *find_running(const struct server_state *s, struct arena *a)
{
    size_t count;
    struct object *const *all = publish_objects(s->publish, &count);
    struct running *first = NULL;

    for (size_t i = 0; i < count; i++) {
        const struct str text = labels_get(&all[i]->meta.annotations, STR(ROLLOUT_ANNOTATION));

        if (text.n > 0)
            add_running(s, &all[i]->meta, text, a, &first);
    }
    return first;
}

void deadlines_note(const struct api *api, const struct map *elsewhere, struct problems *p)
{
    struct arena a;
    struct buf time;

    (void)elsewhere;
    arena_init(&a);
    buf_init(&time, 64);
    for (const struct running *r = find_running(api->server, &a); r; r = r->next) {
        const struct str service = node_text(r->annotation, "service");

        if (r->why_kept.n && r->deadline_ms <= loop_wall_ms(api->server->loop)) {
            problems_add(p, PROBLEM_UNDO_FAILED, "%.*s", STR_ARG(r->why_kept));
            continue;
        }
        buf_clear(&time);
        time_format(&time, r->deadline_ms, false);
        problems_note(p,
                      "a rollout of %.*s sends %u%% of the calls of %.*s to %.*s; unless it goes "
                      "on, it is taken back at %s, or now by weft rollout %.*s --abort",
                      STR_ARG(service), (unsigned)node_uint(r->annotation, "percent"),
                      STR_ARG(node_text(r->annotation, "from")),
                      STR_ARG(node_text(r->annotation, "to")), buf_cstr(&time), STR_ARG(service));
    }
    buf_done(&time);
    arena_done(&a);
}

static void on_undone(struct change_job *job, enum change_outcome outcome)
{
    struct deadlines *d = CONTAINER(job, struct deadlines, undo);

    if (outcome == CHANGE_INVALID || outcome == CHANGE_OUTDATED)
        (void)findings_err(outcome == CHANGE_INVALID ? &job->change.findings
                                                     : &job->result.conflicts,
                           &job->result.err);
    if (outcome == CHANGE_DONE)
        log_warn("a rollout has not gone on, and is taken back in %.*s revision=%lld",
                 STR_ARG(d->route), (long long)job->result.revision);
    else if (d->job.is_running)
        problem_raise(&d->problem, PROBLEM_UNDO_FAILED,
                      "a rollout has not gone on, and cannot be taken back in %.*s: %s; remove the "
                      "cause, or apply the route without the annotation " ROLLOUT_ANNOTATION,
                      STR_ARG(d->route), job->result.err.text);
    d->route = STR_NONE;
    timer_in(&d->timer, outcome == CHANGE_DONE ? 0 : RETRY_MS);
}

static void begin_undo(struct deadlines *d, const struct running *r)
{
    struct change *x = &d->undo.change;
    struct arena *a = &d->arena;
    struct node *document;
    struct err ignored; /* the store wrote it */
    struct buf text;

    if (json_read(arena_str(a, r->route->object), a, &document, &ignored))
        return;
    weights_restore(document, a);
    d->route = revision_key(a, r->route->kind, r->route->ns, r->route->name);
    d->undo = (struct change_job){.who = {.now_ms = loop_wall_ms(d->api->server->loop),
                                          .actor = STR("server"),
                                          .source = STR("local")},
                                  .done = on_undone};
    change_init(x, a);
    x->expect_document = r->route->revision;
    x->message = arena_printf(a, "rollout of %.*s: taken back, because it has not gone on",
                              STR_ARG(str_sub(node_text(r->annotation, "service"), 0, 255)));
    buf_init(&text, SIZE_MAX);
    json_write(document, 0, &text);
    change_read(x, arena_str(a, buf_str(&text)), STR("rollout command"), SYNTAX_JSON);
    buf_done(&text);
    change_queue_add(d->api->changes, &d->undo);
}

static void run(struct task *t, unsigned notes)
{
    struct deadlines *d = CONTAINER(t, struct deadlines, task);
    const struct server_state *s = d->api->server;
    const int64_t now_ms = loop_wall_ms(s->loop);
    const struct running *chosen = NULL;
    int64_t next_ms = INT64_MAX;
    size_t due = 0;

    (void)notes;
    if (!d->job.is_running || d->route.n)
        return;
    arena_done(&d->arena);
    arena_init(&d->arena);
    for (const struct running *r = find_running(s, &d->arena); r; r = r->next) {
        next_ms = MIN(next_ms, r->deadline_ms);
        if (r->deadline_ms <= now_ms && r->why_kept.n == 0 && (due++ == d->turn || !chosen))
            chosen = r;
    }
    d->turn = d->turn + 1 < due ? d->turn + 1 : 0;
    if (!chosen)
        problem_clear(&d->problem);
    if (chosen && !hold_is_possible(s)) /* else the hosts may have a later step */
        begin_undo(d, chosen);
    else if (next_ms < INT64_MAX)
        timer_in(&d->timer, MAX(next_ms - now_ms, SOON_MS));
}

static void start_writing(void *arg)
{
    struct deadlines *d = arg;

    if (d->job.is_running &&
        (!d->timer.at_ms || d->timer.at_ms > loop_now_ms(d->api->server->loop) + SOON_MS))
        timer_in(&d->timer, SOON_MS);
}

static void stop_writing(void *arg)
{
    struct deadlines *d = arg;

    problem_clear(&d->problem);
}

static void on_head(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)count;
    (void)seq;
    start_writing(arg);
}

void *deadlines_open(struct api *api, struct err *err)
{
    struct deadlines *d = MEM_NEW(struct deadlines);

    *d = (struct deadlines){.api = api,
                            .job = {.start = start_writing, .stop = stop_writing, .arg = d}};
    arena_init(&d->arena);
    task_init(&d->task, api->server->loop, run);
    timer_init(&d->timer, &d->task, 1);
    d->head = store_watch_open(api->server->store, STR(REVISION_HEAD_KEY), 0, on_head, d, err);
    if (!d->head) {
        deadlines_close(d);
        return NULL;
    }
    jobs_add(&api->server->jobs, &d->job);
    return d;
}

void deadlines_close(void *state)
{
    struct deadlines *d = state;

    jobs_remove(&d->api->server->jobs, &d->job);
    store_watch_close(d->head);
    if (d->route.n)
        change_queue_cancel(d->api->changes, &d->undo);
    timer_stop(&d->timer);
    task_forget(&d->task);
    arena_done(&d->arena);
    mem_free(d);
}
