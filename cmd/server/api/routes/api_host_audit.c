/* The audit rows of deploys and drains that a host reports. The server can vouch only for the host,
 * so the actor begins with that. */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/activity.h"
#include "mesh/base/printable.h"
#include "mesh/base/text.h"
#include "store/records/registry.h"

/* Limit (Servers): Audit rows for the deploys of one host in an hour, and again for its drains.
 * If exceeded: Further ones wait on the host. */
#define ROWS_OF_HOST 200u
#define TEXT_BYTES   600u
#define LATE_MS      60000 /* after which a row also says when it happened */

const struct request_member api_drain_record_body[] = {
    {"id", REQUEST_TEXT, offsetof(struct host_record, id), .is_required = true},
    {"service", REQUEST_TEXT, .offset = offsetof(struct host_record, service)},
    {"user", REQUEST_TEXT, offsetof(struct host_record, user), .is_required = true},
    {"action", REQUEST_TEXT, offsetof(struct host_record, action), .is_required = true},
    {"reason", REQUEST_TEXT, .offset = offsetof(struct host_record, detail)},
    {"endedAtMs", REQUEST_COUNT, offsetof(struct host_record, ended_ms), .max = INT64_MAX},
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

static struct str message_of(const struct host_record *q, const char *verb, int64_t now_ms,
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

void api_add_host_record(struct api_call *c, const struct registry_host *h,
                         const struct host_record *q, const char *kind, const char *verb,
                         struct activity_event *event)
{
    struct arena *a = &c->arena;

    event->row.message =
        api_join_message(event->row.message, message_of(q, verb, event->row.now_ms, a), a);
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

/* The row is like that of a drain by the server's API. */
void api_drain_record(struct api_call *c)
{
    const struct registry_host *h = api_calling_member(c);
    struct arena *a = &c->arena;
    struct activity_event event = {0};
    struct host_record q = {0};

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
    event.row.message = printable(q.service, a);
    api_add_host_record(c, h, &q, "drain", "was made", &event);
}
