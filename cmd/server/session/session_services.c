/* The services of a session's host: registrations, which are checked on arrival and when other
 * hosts change, and the withdrawal of a stopping host. */
#include <stdio.h>

#include "cmd/server/auth/throttle.h"
#include "cmd/server/publish/label_grants.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/records/registry.h"

#define REGISTERS_MINUTE 60    /* registrations of one host; then the session is closed */
#define LEAVE_MS         30000 /* a stop takes less */

static void send_refusal(struct session *x, const struct refusal *one)
{
    struct json_writer w;
    struct buf b;

    log_warn("registration refused, the rest goes on host=%s service=%.*s/%.*s: %.*s", x->host_name,
             STR_ARG(one->ns), STR_ARG(one->service), STR_ARG(one->detail));
    buf_init(&b, 32u << 10);
    w = message_begin(&b, MESSAGE_REFUSED);
    json_str(&w, "namespace", one->ns);
    json_str(&w, "service", one->service);
    json_str(&w, "detail", one->detail);
    json_end(&w);
    session_send(x, &b);
}

static bool lacks_grants(const struct registration *g)
{
    for (size_t i = 0; i < g->service_count; i++) {
        if (g->services[i].ungranted.count > 0)
            return true;
    }
    return false;
}

void session_send_withheld(struct session *x)
{
    const struct registry_host *h = registry_host(x->server->registry, str_from(x->host_id));
    struct label_list list;
    struct json_writer w;
    struct arena a;
    struct buf b;
    uint64_t sum;

    if (!h || !(x->features & FEATURE_WITHHELD) || x->hello.epoch ||
        (x->withheld_sum == 0 && !lacks_grants(&x->registration)))
        return;
    arena_init(&a);
    list = label_grants_refusals(x->server, h, &a);
    buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
    w = message_begin(&b, MESSAGE_WITHHELD);
    json_strs(&w, "items", list.items, MIN(list.count, PROBLEMS_MAX));
    json_end(&w);
    arena_done(&a);
    sum = list.count ? str_hash(buf_str(&b)) | 1 : 0;
    if (sum == x->withheld_sum) {
        buf_done(&b);
        return;
    }
    x->withheld_sum = sum;
    session_send(x, &b);
}

void session_register_services(struct session *x, const struct node *list, bool is_again)
{
    struct registration new;
    struct err err;
    bool changed = false;

    registration_init(&new);
    if (registration_apply(x->server, str_from(x->host_id), list, &new, &changed, &err)) {
        registration_done(&new);
        session_close(x, err.text); /* the agent reconnects and registers again */
        return;
    }
    if (changed)
        session_await_publish(x);
    if (is_again && registration_same_refusals(&new, &x->registration)) {
        registration_done(&new);
        return;
    }
    registration_done(&x->registration);
    x->registration = new;
    list_remove(&x->refused);
    if (new.refusal_count && !x->closed)
        list_push(&x->server->sessions->refused, &x->refused);
    x->is_checked = false; /* its view may have changed */
    for (size_t i = 0; i < x->registration.refusal_count; i++)
        send_refusal(x, &x->registration.refusals[i]);
    session_send_empty(x, MESSAGE_REGISTERED);
}

void session_recheck_services(struct session *x)
{
    struct arena a;
    struct node *list;
    struct err err;

    arena_init(&a);
    if (json_read(arena_str(&a, x->registration.text), &a, &list, &err) == 0)
        session_register_services(x, list, true);
    arena_done(&a);
    if (!x->closed)
        session_push(x);
}

void session_leaving(struct session *x)
{
    x->is_leaving = true;
    presence_left(x->server->presences, str_from(x->host_id));
}

/* An agent without FEATURE_LEAVING registers an empty list both when it stops and when its last
 * service is removed. It is assumed to be stopping until LEAVE_MS have passed. */
static bool may_be_stopping(struct session *x, const struct node *list)
{
    if ((x->features & FEATURE_LEAVING) || (list && list->count) ||
        x->registration.service_count == 0)
        return false;
    x->emptied_ms = loop_now_ms(x->server->loop);
    session_leaving(x);
    return true;
}

static void end_leave(struct session *x)
{
    x->is_leaving = false;
    x->emptied_ms = 0;
    presence_gained(x->server->presences, str_from(x->host_id));
}

void session_handle_register(struct session *x, const struct node *msg)
{
    const struct node *list = node_get(msg, STR("services"));
    struct server_state *s = x->server;
    char who[64];

    (void)snprintf(who, sizeof(who), "register %s", x->host_id); /* a bucket of its own */
    if (!throttle_take(s->throttle, str_from(who), 1, REGISTERS_MINUTE, loop_now_ms(s->loop))) {
        session_close(x, "it registers too often");
        return;
    }
    if (x->emptied_ms && list && list->count)
        end_leave(x);
    /* A stopping agent also registers an empty list, for servers of release 8ef624f. */
    if (x->is_leaving || may_be_stopping(x, list)) {
        session_send_empty(x, MESSAGE_REGISTERED);
        return;
    }
    session_register_services(x, list, false);
    if (!x->closed)
        session_push(x);
}

void session_handle_ping(struct session *x)
{
    session_pong(x);
    session_send_withheld(x); /* a document may select a service without changing its view */
    if (!x->emptied_ms || loop_now_ms(x->server->loop) - x->emptied_ms < LEAVE_MS)
        return;
    end_leave(x); /* the agent still runs, so its last service was removed */
    session_register_services(x, NULL, false);
}
