/* The page /deploy, by which the command line and pipelines begin, follow and end a deploy. */
#include "cmd/agent/local/held_replies.h"
#include "cmd/agent/local/page_input.h"
#include "cmd/agent/local/parts.h"
#include "cmd/modules/deploy/agent/deploys.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "proxy/rpc/serve.h"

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
        held_replies_add(a->held, r, MAX(q->wait_ms, 0), reply_to_deploy);
    arena_done(&arena);
}

const struct page deploy_pages[] = {
    {"/deploy", ON(SOCKET), .change = post_deploy, .input = &input,
     .what = "POST begins, follows or ends a [deploy](http-api.md#deploys)."},
    {0},
};
