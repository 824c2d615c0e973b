#include "cmd/agent/local/drain_preview.h"

#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/last_instance.h"
#include "cmd/agent/local/parts.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "proxy/rpc/serve.h"

#define ANSWER_MS 1500 /* less than an announcement lasts */

struct question {
    struct agent_parts *agent;
    struct serve_request *r;
    struct str service; /* owned */
    bool announces, is_telling;
    struct fetch *fetch;
    struct task task;
    struct timer timer;
    struct reap reap;
};

static void free_question(struct reap *r)
{
    struct question *q = CONTAINER(r, struct question, reap);

    str_free(q->service);
    mem_free(q);
}

static void on_gone(struct serve_request *r)
{
    struct question *q = r->user;

    r->on_gone = NULL;
    if (q->fetch)
        fetch_cancel(q->fetch);
    timer_stop(&q->timer);
    task_forget(&q->task);
    loop_reap(q->agent->state->loop, &q->reap, free_question);
}

/* `said` is the server's answer, or NULL. */
static void respond(struct question *q, const struct node *said)
{
    struct serve_request *r = q->r;
    struct agent_parts *a = q->agent;
    struct buf b;
    struct json_writer w = json_writer(&b);

    if (q->announces) /* it must last until the drain begins */
        drains_announce(a->drains, q->service);
    buf_init(&b, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    last_instance_preview(a->state, a->health, q->service, &w);
    json_bool(&w, "telling", q->is_telling);
    if (node_path(said, "lastOfRoute") && node_path(said, "bypassed")) {
        json_node(&w, "lastOfRoute", node_path(said, "lastOfRoute"));
        json_node(&w, "bypassed", node_path(said, "bypassed"));
    }
    json_end(&w);
    buf_addc(&b, '\n');
    on_gone(r);
    serve_answer(r, 200, "application/json", buf_str(&b));
    buf_done(&b);
}

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct question *q = arg;
    struct node *said = NULL;
    struct err ignored;
    struct arena a;

    q->fetch = NULL;
    arena_init(&a);
    if (err || answer->status != 200 || json_read(arena_str(&a, answer->body), &a, &said, &ignored))
        said = NULL;
    respond(q, said);
    arena_done(&a);
}

static void on_timeout(struct task *t, unsigned notes)
{
    (void)notes; /* there is only the timer */
    respond(CONTAINER(t, struct question, task), NULL);
}

static void ask(struct question *q, struct uplink *u)
{
    struct buf body;
    struct json_writer w = json_writer(&body);

    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_str_if(&w, "service", q->service);
    json_end(&w);
    q->fetch = u->call(u, true, "POST", "/v1/agent/drain/preview", buf_str(&body), on_answer, q);
    buf_done(&body);
}

/* "telling" is as of the question: an answer without it takes account of the announcement. */
void drain_preview_reply(struct agent_parts *a, struct serve_request *r, struct str service,
                         bool announces)
{
    struct question *q = MEM_NEW(struct question);
    struct uplink *u = a->state->uplink;

    *q = (struct question){a, r, str_copy(service), .announces = announces};
    task_init(&q->task, a->state->loop, on_timeout);
    timer_init(&q->timer, &q->task, 1);
    r->user = q;
    r->on_gone = on_gone;
    if (announces)
        drains_announce(a->drains, service);
    q->is_telling = uplink_is_up(u) && !uplink_callers_know(u);
    if (uplink_is_up(u))
        ask(q, u);
    if (q->fetch)
        timer_in(&q->timer, ANSWER_MS);
    else
        respond(q, NULL);
}
