/* The audit rows of deploys and drains that a host reports. The server can vouch only for the host,
 * so the actor begins with that. */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/activity.h"
#include "mesh/base/printable.h"
#include "mesh/base/text.h"
#include "mesh/schema/service_name.h"
#include "store/records/registry.h"

/* Limit (Servers): Audit rows for the deploys of one host in an hour, and again for its drains.
 * If exceeded: Further ones wait on the host. */
#define ROWS_OF_HOST 200u
#define TEXT_BYTES   600u
#define LATE_MS      60000 /* after which a row also says when it happened */

struct record {
    struct str id, service, user, result, detail, action;
    int64_t ended_ms;
};

const struct request_member api_deploy_result_body[] = {
    {"id", REQUEST_TEXT, offsetof(struct record, id), .is_required = true},
    {"service", REQUEST_TEXT, offsetof(struct record, service), .is_required = true},
    {"user", REQUEST_TEXT, offsetof(struct record, user), .is_required = true},
    {"result", REQUEST_TEXT, offsetof(struct record, result), .is_required = true},
    {"detail", REQUEST_TEXT, .offset = offsetof(struct record, detail)},
    {"endedAtMs", REQUEST_COUNT, offsetof(struct record, ended_ms), .max = INT64_MAX},
    {.name = NULL},
};

const struct request_member api_drain_record_body[] = {
    {"id", REQUEST_TEXT, offsetof(struct record, id), .is_required = true},
    {"service", REQUEST_TEXT, .offset = offsetof(struct record, service)},
    {"user", REQUEST_TEXT, offsetof(struct record, user), .is_required = true},
    {"action", REQUEST_TEXT, offsetof(struct record, action), .is_required = true},
    {"reason", REQUEST_TEXT, .offset = offsetof(struct record, detail)},
    {"endedAtMs", REQUEST_COUNT, offsetof(struct record, ended_ms), .max = INT64_MAX},
    {.name = NULL},
};

static struct str printable(struct str text, struct arena *a)
{
    const size_t n = MIN(text.n, TEXT_BYTES);
    char *out = arena_alloc(a, n + 1);

    for (size_t i = 0, size; i < n; i += MAX(size, 1)) {
        size = printable_size(str_sub(text, i, n - i));
        out[i] = '?';
        memcpy(out + i, text.p + i, size);
    }
    return (struct str){out, n};
}

struct str api_join_message(struct str first, struct str second, struct arena *a)
{
    return arena_printf(a, "%.*s%s%.*s", STR_ARG(first), first.n && second.n ? ": " : "",
                        STR_ARG(second));
}

/* `verb` introduces the time of a row that has waited on its host. */
static struct str message_of(const struct record *q, const char *verb, int64_t now_ms,
                             struct arena *a)
{
    struct str message = printable(q->detail, a);
    struct buf when;

    if (q->ended_ms == 0 || now_ms - q->ended_ms < LATE_MS)
        return message;
    buf_init(&when, TEXT_BYTES);
    time_format(&when, q->ended_ms, false);
    message = arena_printf(a, "it %s at %s%s%.*s", verb, buf_cstr(&when), message.n ? "; " : "",
                           STR_ARG(message));
    buf_done(&when);
    return message;
}

const struct registry_host *api_calling_member(struct api_call *c)
{
    const struct registry_host *h = registry_host(c->server->registry, c->caller.host_id);

    if (h && h->state == REGISTRY_ACTIVE)
        return h;
    reply_problem(c->r, 403, "Forbidden", "this host is no member");
    return NULL;
}

static void add_row(struct api_call *c, const struct registry_host *h, const struct record *q,
                    struct activity_event *event)
{
    const char *kind = q->action.n ? "drain" : "deploy";
    struct arena *a = &c->arena;

    event->row.actor =
        arena_printf(a, "host %.*s: %.*s", STR_ARG(h->name), STR_ARG(printable(q->user, a)));
    event->kind =
        arena_printf(a, "%s %.*s %.*s", kind, STR_ARG(h->id), STR_ARG(printable(q->id, a)));
    event->quotas[0] =
        (struct activity_quota){arena_printf(a, "%s %.*s", kind, STR_ARG(h->id)), ROWS_OF_HOST};
    if (!activity_has_room(c->server->activity, event)) {
        reply_problem(c->r, 429, "Too Many Requests", "the audit log takes this row later");
        return;
    }
    activity_add(c->server->activity, event);
    (void)api_begin(c);
    api_end(c, 200);
}

void api_deploy_result(struct api_call *c)
{
    const struct registry_host *h = api_calling_member(c);
    struct arena *a = &c->arena;
    struct activity_event event = {0};
    struct service_name name;
    struct record q = {0};

    if (!h)
        return;
    api_read_body(c, &q);
    name = service_name_read(q.service);
    if (!service_name_ok(&name) ||
        !(str_has_word(STR("ok failed interrupted replaced"), q.result) ||
          str_eq(q.result, STR("not run")))) {
        reply_problem(c->r, 400, "Bad Request", "the service or the result is not valid");
        return;
    }
    role_audit(c->server, c->r, "deploy", a, &event.row);
    event.row.object = arena_printf(a, "%.*s/%.*s%s%.*s", STR_ARG(name.ns), STR_ARG(name.service),
                                    name.instance.n ? "@" : "", STR_ARG(name.instance));
    event.row.verdict = str_eq(q.result, STR("ok")) ? STR_NONE : q.result;
    event.row.message = message_of(&q, "ended", event.row.now_ms, a);
    add_row(c, h, &q, &event);
}

/* The row is like that of a drain by the server's API. */
void api_drain_record(struct api_call *c)
{
    const struct registry_host *h = api_calling_member(c);
    struct arena *a = &c->arena;
    struct activity_event event = {0};
    struct record q = {0};

    if (!h)
        return;
    api_read_body(c, &q);
    if (!str_has_word(STR("drain undrain shutdown"), q.action)) {
        reply_problem(c->r, 400, "Bad Request", "the action is not valid");
        return;
    }
    if (str_eq(q.action, STR("shutdown")))
        q.detail = api_join_message(STR("for a shutdown"), q.detail, a);
    role_audit(c->server, c->r, str_eq(q.action, STR("undrain")) ? "host.undrain" : "host.drain", a,
               &event.row);
    event.row.object = arena_printf(a, "host %.*s (%.*s)", STR_ARG(h->name), STR_ARG(h->id));
    event.row.message = api_join_message(printable(q.service, a),
                                         message_of(&q, "was made", event.row.now_ms, a), a);
    add_row(c, h, &q, &event);
}
