/* The services of a session's host: registrations, which are checked on arrival and when other
 * hosts change, and the withdrawal of a stopping host. */
#include <stdio.h>

#include "cmd/server/auth/throttle.h"
#include "cmd/server/publish/label_grants.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/publish/registrar.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/records/registry.h"

/* Limit (Hosts): Registrations by one host in a minute. If exceeded: Its session is closed. */
#define REGISTERS_MINUTE 60
#define RETRY_MIN_MS     100
#define RETRY_MAX_MS     2000
#define QUIET_MS         15000 /* of failures, until they are a problem; an election takes less */

static void send_refusal(struct session *x, const struct refusal *one)
{
    const struct registry_host *h = registry_host(x->server->registry, str_from(x->host_id));
    struct json_writer w;
    struct buf b;

    log_warn("registration refused, the rest goes on host=%s service=%.*s/%.*s: %.*s", x->host_name,
             STR_ARG(one->ns), STR_ARG(one->service), STR_ARG(one->detail));
    buf_init(&b, 32u << 10);
    w = message_begin(&b, MESSAGE_REFUSED);
    json_str(&w, "namespace", one->ns);
    json_str(&w, "service", one->service);
    json_str(&w, "detail", one->detail);
    /* An agent keeps one value for all its refusals. */
    json_flag(&w, "neverRevoked", h && !h->had_revocation && !x->registration.refuses_guarded);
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

    if (!h || x->hello.epoch || (x->withheld_sum == 0 && !lacks_grants(&x->registration)))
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

/* Takes `new`. */
static void send_results(struct session *x, struct registration new, bool is_again)
{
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

/* ---- through the writer ---- */

void session_drop_unstored(struct session *x)
{
    struct unstored *u = &x->unstored;

    peers_cancel(u->call);
    timer_stop(&u->timer);
    str_free(u->services);
    *u = (struct unstored){.timer = u->timer};
}

/* Also long after the hello: a clone may have stored its own while this server was cut off. */
static struct str new_address(const struct session *x)
{
    const struct registry_host *h = registry_host(x->server->registry, str_from(x->host_id));

    return h && !str_eq(h->address, x->address) ? x->address : STR_NONE;
}

static int judge_unstored(struct session *x, struct registration *out, enum registry_need *need,
                          struct err *err)
{
    struct node *list;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = json_read(arena_str(&a, x->unstored.services), &a, &list, err);
    if (rc == 0)
        rc = registration_judge(x->server, str_from(x->host_id), list, out, need, err);
    if (new_address(x).n > 0)
        *need = REGISTRY_NEEDS_MORE;
    arena_done(&a);
    return rc;
}

/* While nothing can be written, an agent is not kept out for a change of health. */
static bool may_come_in(const struct session *x, enum registry_need need)
{
    return x->held_hello.n > 0 && need == REGISTRY_NEEDS_ROW && !x->unstored.is_contested &&
           (x->unstored.failures > 0 || store_is_stale(x->server->store));
}

static void on_stored(void *arg, const struct peer_answer *answer);

/* With `is_stored`, the writer has seen this very registration, and its word counts. */
static void advance(struct session *x, bool is_stored)
{
    struct unstored *u = &x->unstored;
    bool is_again = !u->owes_result, has_written = u->has_written;
    enum registry_need need = REGISTRY_NEEDS_MORE;
    struct registration new;
    struct err err;

    registration_init(&new);
    if (judge_unstored(x, &new, &need, &err)) {
        registration_done(&new);
        session_close(x, err.text);
        return;
    }
    if (need == REGISTRY_NEEDS_NOTHING || is_stored) {
        session_drop_unstored(x);
        propagation_resume(&x->server->sessions->propagation);
    } else {
        u->is_outdated = false;
        timer_stop(&u->timer);
        u->call = registrar_call(
            x->server,
            &(struct registrar_request){str_from(x->host_id), new_address(x), u->services},
            on_stored, x);
        if (!may_come_in(x, need)) {
            registration_done(&new);
            return;
        }
    }
    if (has_written) {
        publish_host_soon(x->server->publish, str_from(x->host_id));
        session_await_publish(x);
    }
    send_results(x, new, is_again);
    if (x->said_hello)
        task_wake(&x->task, SESSION_PUSH);
    session_resume_hello(x);
}

static void on_stored(void *arg, const struct peer_answer *answer)
{
    struct session *x = arg;
    struct unstored *u = &x->unstored;

    u->call = NULL;
    if (!answer->err && store_seq(x->server->store) >= answer->seq) {
        u->has_written = true;
        advance(x, !u->is_outdated);
        return;
    }
    u->is_contested = answer->err && answer->err->code == ERR_CONFLICT;
    timer_in(&u->timer, MIN(RETRY_MIN_MS << MIN(u->failures, 8u), RETRY_MAX_MS));
    u->failures++;
    if (answer->err && !u->is_contested && loop_now_ms(x->server->loop) - u->since_ms > QUIET_MS)
        problem_raise_for(2 * PEERS_WRITER_MS, PROBLEM_REGISTRATION_NOT_STORED,
                          "the services and the health of host %s are not stored, and callers see "
                          "the former state: %s; see weft server list",
                          x->host_name, answer->err->text);
}

void session_retry_registration(struct session *x)
{
    if (x->unstored.services.n > 0 && !x->unstored.call)
        advance(x, false);
}

/* One call is open at a time; a newer registration replaces the one that waits. */
static void register_later(struct session *x, const struct node *list, bool is_again)
{
    struct unstored *u = &x->unstored;
    struct buf text;

    buf_init(&text, SIZE_MAX);
    if (list)
        json_write(list, 0, &text);
    if (u->services.n == 0)
        u->since_ms = loop_now_ms(x->server->loop);
    str_free(u->services);
    u->services = str_copy(list ? buf_str(&text) : STR("[]"));
    buf_done(&text);
    u->owes_result |= !is_again;
    u->is_outdated = true;
    session_retry_registration(x);
}

/* ---- registrations ---- */

void session_register_services(struct session *x, const struct node *list, bool is_again)
{
    struct registration new;
    struct err err;
    bool changed = false;

    if (registrar_is_needed(x->server) || x->unstored.services.n > 0 || x->held_hello.n > 0) {
        register_later(x, list, is_again);
        return;
    }
    registration_init(&new);
    if (registration_apply(x->server, str_from(x->host_id), list, &new, &changed, &err)) {
        registration_done(&new);
        if (err.code == ERR_FULL || err.code == ERR_IO)
            register_later(x, list, is_again);
        else
            session_close(x, err.text); /* the agent reconnects and registers again */
        return;
    }
    if (changed)
        session_await_publish(x);
    send_results(x, new, is_again);
}

void session_recheck_services(struct session *x)
{
    struct arena a;
    struct node *list;
    struct err err;

    if (x->unstored.services.n > 0) {
        x->unstored.is_outdated = true;
        return;
    }
    if (!x->said_hello)
        return;
    arena_init(&a);
    if (json_read(arena_str(&a, x->registration.text), &a, &list, &err) == 0)
        session_register_services(x, list, true);
    arena_done(&a);
    if (!x->closed)
        session_push(x);
}

void session_leaving(struct session *x, bool is_shutdown)
{
    x->is_leaving = true;
    presence_left(x->server->presences, str_from(x->host_id),
                  is_shutdown ? DEPARTURE_SHUTDOWN : DEPARTURE_STOP);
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
    if (x->is_leaving) { /* an agent of release 0.8.0 registers an empty list when it stops */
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
}
