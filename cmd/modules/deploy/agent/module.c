/* Deploys in the agent: the page /deploy takes an instance out of use, holds its calls while it
 * restarts, and watches the new one. */
#include "cmd/agent/local/admin.h"
#include "cmd/agent/local/page.h"
#include "cmd/agent/local/page_input.h"
#include "cmd/agent/local/parts.h"
#include "cmd/modules/deploy/agent/deploys.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "proxy/rpc/serve.h"

extern const struct agent_module deploy_agent;

/* ---- the page ---- */

#define ROWS(...) ((const struct request_member[]){__VA_ARGS__, {0}})

/* A pipeline that waits reads only the status, so a warning would not stop it. */
static const struct page_input input = {
    .query = ROWS({"wait", REQUEST_DURATION, .offset = offsetof(struct page_query, wait_ms),
                   .about = "How long to wait until the caller may go on."}),
    .body = ROWS(
        {"id", REQUEST_TEXT, .is_required = true,
         .about = "Chosen by the caller, and the same in all requests of a deploy."},
        {"service", REQUEST_TEXT, .selects_instances = true,
         .about = "Required in the first request."},
        {.name = "maxUnavailable", .type = REQUEST_NUMBER},
        {.name = "deadlineMs", .type = REQUEST_NUMBER},
        {.name = "timeoutMs", .type = REQUEST_NUMBER}, {.name = "watchMs", .type = REQUEST_NUMBER},
        {.name = "leaseMs", .type = REQUEST_NUMBER}, {.name = "sudoUser", .type = REQUEST_TEXT},
        {.name = "force", .type = REQUEST_BOOL},
        {"commandEnded", REQUEST_BOOL, .about = "The new version has been started."},
        {"commandFailure", REQUEST_TEXT, .about = "Why it could not be started."}),
    .strict_with = "wait"};

static struct deploys *deploys_of(const struct agent_parts *a)
{
    return agent_module_state(a->state, &deploy_agent);
}

/* With `wait`, the status says whether the pipeline may go on. */
static unsigned status_of_deploy(enum deploy_answer answer)
{
    return answer == DEPLOY_ANSWER_GO ? 200 : answer == DEPLOY_ANSWER_STOP ? 409 : 504;
}

static void refuse_deploy(struct serve_request *r, const struct err *err)
{
    serve_answer(r,
                 err->code == ERR_MISSING    ? 404
                 : err->code == ERR_CONFLICT ? 409
                                             : 400,
                 "text/plain", str_from(err->text));
}

/* A request is repeated while its response waits, which also shows that its client is there. */
static bool reply_to_deploy(struct agent_parts *a, struct serve_request *r, bool is_last)
{
    enum deploy_answer answer = DEPLOY_ANSWER_STOP;
    struct node *request;
    struct arena arena;
    struct err err;
    struct str wait;
    struct buf b;
    bool is_waiting;

    arena_init(&arena);
    buf_init(&b, LIMIT_API_BODY_BYTES);
    is_waiting = request_parameter(r->query, STR("wait"), &arena, &wait) && wait.n > 0;
    if (json_read(arena_str(&arena, r->body), &arena, &request, &err) ||
        deploys_handle(deploys_of(a), request,
                       &(struct audit_user){r->uid, r->pid, node_text(request, "sudoUser")},
                       is_waiting, &b, &answer, &err)) {
        refuse_deploy(r, &err);
    } else if (is_last || answer != DEPLOY_ANSWER_WAIT) {
        buf_addc(&b, '\n');
        serve_answer(r, is_waiting ? status_of_deploy(answer) : 200, "application/json",
                     buf_str(&b));
    }
    buf_done(&b);
    arena_done(&arena);
    return is_last || answer != DEPLOY_ANSWER_WAIT;
}

static void post_deploy(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    struct node *request;
    struct arena arena;
    struct err err;

    arena_init(&arena);
    if (q->wait_ms >= 0 && (json_read(r->body, &arena, &request, &err) ||
                            deploys_check_waiting(deploys_of(a), request, &err)))
        refuse_deploy(r, &err);
    else
        admin_hold_reply(a->admin, r, MAX(q->wait_ms, 0), reply_to_deploy);
    arena_done(&arena);
}

static const struct page pages[] = {
    {"/deploy", ON(SOCKET), .change = post_deploy, .input = &input,
     .what = "POST begins, follows or ends a [deploy](http-api.md#deploys)."},
    {0},
};

/* ---- the hooks ---- */

static void *open_module(struct agent_parts *a, struct err *err)
{
    (void)err; /* it cannot fail */
    return deploys_new(a->state, a->health, a->drains);
}

static void close_module(void *self)
{
    deploys_free(self);
}

static void on_event(void *self, enum module_event event)
{
    if (event == MODULE_TAKE_OVER)
        deploys_reload(self);
}

static enum instance_effect find_effect(const void *self, const struct local_service *s)
{
    return deploys_effect(self, s);
}

static bool undrain(void *self, struct str service)
{
    return deploys_accept(self, service);
}

static void add_problems(const void *self, struct problems *p)
{
    deploys_problems(self, p);
}

const struct agent_module deploy_agent = {
    .stage = MODULE_WITH_HEALTH,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .effect = find_effect,
    .undrain = undrain,
    .pages = pages,
    .problems = add_problems,
};
