/* POST /v1/agent/deploy/result: the audit row of a deploy. The server can vouch only for the host,
 * so the actor begins with that. */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/activity.h"
#include "mesh/base/text.h"
#include "mesh/schema/service_name.h"
#include "store/records/registry.h"

/* Limit (Servers): Audit rows for the deploys of one host in an hour.
 * If exceeded: Further deploys are counted in one row. */
#define ROWS_OF_HOST 200u
#define TEXT_BYTES   600u
#define LATE_MS      60000 /* after which a row also says when the deploy ended */

struct deploy_result {
    struct str id, service, user, result, detail;
    int64_t ended_ms;
};

const struct request_member api_deploy_result_body[] = {
    {"id", REQUEST_TEXT, offsetof(struct deploy_result, id), .is_required = true},
    {"service", REQUEST_TEXT, offsetof(struct deploy_result, service), .is_required = true},
    {"user", REQUEST_TEXT, offsetof(struct deploy_result, user), .is_required = true},
    {"result", REQUEST_TEXT, offsetof(struct deploy_result, result), .is_required = true},
    {"detail", REQUEST_TEXT, .offset = offsetof(struct deploy_result, detail)},
    {"endedAtMs", REQUEST_COUNT, offsetof(struct deploy_result, ended_ms), .max = INT64_MAX},
    {.name = NULL},
};

static struct str printable(struct str text, struct arena *a)
{
    const size_t n = MIN(text.n, TEXT_BYTES);
    char *out = arena_alloc(a, n + 1);

    for (size_t i = 0; i < n; i++)
        out[i] = text.p[i] < ' ' || text.p[i] > '~' ? '?' : text.p[i];
    return (struct str){out, n};
}

static struct str message_of(const struct deploy_result *q, int64_t now_ms, struct arena *a)
{
    struct str message = printable(q->detail, a);
    struct buf when;

    if (q->ended_ms == 0 || now_ms - q->ended_ms < LATE_MS)
        return message;
    buf_init(&when, TEXT_BYTES);
    time_format(&when, q->ended_ms, false);
    message = arena_printf(a, "it ended at %s%s%.*s", buf_cstr(&when), message.n ? "; " : "",
                           STR_ARG(message));
    buf_done(&when);
    return message;
}

void api_deploy_result(struct api_call *c)
{
    const struct registry_host *h = registry_host(c->server->registry, c->caller.host_id);
    struct arena *a = &c->arena;
    struct deploy_result q = {0};
    struct activity_event event = {0};
    struct service_name name;

    api_read_body(c, &q);
    name = service_name_read(q.service);
    if (!h || h->state != REGISTRY_ACTIVE) {
        reply_problem(c->r, 403, "Forbidden", "this host is no member");
        return;
    }
    if (!service_name_ok(&name) ||
        !(str_has_word(STR("ok failed interrupted replaced"), q.result) ||
          str_eq(q.result, STR("not run")))) {
        reply_problem(c->r, 400, "Bad Request", "the service or the result is not valid");
        return;
    }
    role_audit(c->server, c->r, "deploy", a, &event.row);
    event.row.actor =
        arena_printf(a, "host %.*s: %.*s", STR_ARG(h->name), STR_ARG(printable(q.user, a)));
    event.row.object = arena_printf(a, "%.*s/%.*s%s%.*s", STR_ARG(name.ns), STR_ARG(name.service),
                                    name.instance.n ? "@" : "", STR_ARG(name.instance));
    event.row.verdict = str_eq(q.result, STR("ok")) ? STR_NONE : q.result;
    event.row.message = message_of(&q, event.row.now_ms, a);
    event.kind = arena_printf(a, "deploy %.*s %.*s", STR_ARG(h->id), STR_ARG(printable(q.id, a)));
    event.quotas[0] =
        (struct activity_quota){arena_printf(a, "deploy %.*s", STR_ARG(h->id)), ROWS_OF_HOST};
    activity_add(c->server->activity, &event);
    (void)api_begin(c);
    api_end(c, 200);
}
