/* Messages from an agent (docs/development/protocol.md). */
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/registrar.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"

#define TEXT_BYTES_MAX     1000 /* of a text that an agent reports */
#define PROBLEMS_BYTES_MAX 20000u

char *session_clean_text(struct str s)
{
    char *text = str_dup(str_sub(s, 0, TEXT_BYTES_MAX));

    for (char *p = text; *p; p++)
        *p = (unsigned char)*p < ' ' || *p == 0x7f ? ' ' : *p;
    return text;
}

/* The address of a host can change, for example with a new DHCP lease. An address that the agent
 * detected is used only if it connects from there, because behind a NAT it does not know its own.
 */
static struct str read_address(const struct session *x, const struct node *msg)
{
    struct str text = node_text(msg, "address");
    struct addr ip;

    if (!addr_parse_ip(text, &ip) || addr_is_any(&ip) || addr_is_loopback(&ip) ||
        (!node_is_true(msg, "addressIsSet") && !addr_same_ip(&ip, &x->peer)))
        return STR_NONE;
    return text;
}

/* The host may have been renamed, also while it was disconnected. */
void session_send_name(struct session *x)
{
    struct json_writer w;
    struct buf b;

    buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
    w = message_begin(&b, MESSAGE_NAME);
    json_cstr(&w, "name", x->host_name);
    json_cstr(&w, "namespace", x->ns);
    json_str(&w, "commonServices", str_from(x->server->settings.common_services));
    json_end(&w);
    session_send(x, &b);
}

void session_set_present(struct session *x)
{
    struct presences *all = x->server->presences;

    if (x->is_present)
        return;
    x->report.was_in_use = presence_of(all, str_from(x->host_id)) == PRESENCE_IN_USE;
    presence_connected(all, str_from(x->host_id), &x->peer, str_from(x->network), x->was_stopped);
    x->is_present = true;
}

static void greet(struct session *x, const struct node *msg)
{
    const struct server_state *s = x->server;

    for (const struct session_handler *h = NULL; (h = session_next_handler(s, h));) {
        if (h->on_hello)
            h->on_hello(h->arg, x, msg);
    }
    session_welcome(x, msg);
    for (const struct session_handler *h = NULL; !x->closed && (h = session_next_handler(s, h));) {
        if (h->on_welcome)
            h->on_welcome(h->arg, x);
    }
}

/* Returns NULL after closing the session. */
static const struct node *read_held_hello(struct session *x, struct arena *a)
{
    struct node *msg;
    struct err err;

    if (json_read(arena_str(a, x->held_hello), a, &msg, &err) == 0)
        return msg;
    session_close(x, err.text);
    return NULL;
}

void session_resume_hello(struct session *x)
{
    const struct node *msg;
    struct arena a;

    if (x->held_hello.n == 0)
        return;
    arena_init(&a);
    msg = read_held_hello(x, &a);
    str_free(x->held_hello);
    x->held_hello = STR_NONE;
    if (msg) {
        task_wake(&x->task, IO_NOTE_READ);
        if (publish_is_pending(x->server->publish)) /* the agent may have seen that change */
            session_await_publish(x);
        greet(x, msg);
    }
    arena_done(&a);
}

/* A barrier that is given up is tried again, until the server knows that it is stale. */
static void on_barrier(struct store_wait *w, bool is_current)
{
    struct session *x = CONTAINER(w, struct session, barrier);
    const struct node *msg;
    struct arena a;

    if (!is_current && !store_barrier(x->server->store, w, on_barrier))
        return;
    arena_init(&a);
    msg = read_held_hello(x, &a);
    if (msg)
        session_register_services(x, node_get(msg, STR("services")), false);
    arena_done(&a);
}

/* With several servers, the welcome waits until this one has all that the agent can have seen at
 * another, and then until the writer has stored the registration. A single server comes here after
 * a failed write. */
static void hold_hello(struct session *x, const struct node *msg)
{
    struct buf text;

    buf_init(&text, SIZE_MAX);
    json_write(msg, 0, &text);
    x->held_hello = str_copy(buf_str(&text));
    buf_done(&text);
    session_set_present(x);
    on_barrier(&x->barrier, false);
}

static void handle_hello(struct session *x, const struct node *msg)
{
    struct server_state *s = x->server;
    uint64_t metrics_port;
    struct err err;

    mem_free(x->version);
    x->version = session_clean_text(node_text(msg, "version"));
    mem_free(x->tls_library);
    x->tls_library = session_clean_text(node_text(msg, "tlsLibrary"));
    mem_free(x->network);
    x->network = str_dup(str_sub(node_text(msg, "network"), 0, TEXT_BYTES_MAX));
    if (str_uint(node_text(msg, "metricsPort"), 0, UINT16_MAX, &metrics_port))
        stats_set_target(&s->stats, str_from(x->host_id), (uint16_t)metrics_port);
    x->was_stopped = node_is_true(msg, "stopped");
    x->wants_listings = node_is_true(msg, "listings");
    x->has_hybrid_group = node_is_true(msg, "hybridGroup");
    session_subscribe(x, node_get(msg, STR("subscriptions")));
    x->address = str_copy(read_address(x, msg));
    if (registrar_is_needed(s)) {
        hold_hello(x, msg);
        return;
    }
    if (registration_set_address(s, str_from(x->host_id), x->address, &err))
        log_error("the address stays as it was: %s", err.text);
    session_register_services(x, node_get(msg, STR("services")), false);
    if (x->unstored.services.n > 0)
        hold_hello(x, msg);
    else if (!x->closed)
        greet(x, msg);
}

/* Join the texts, a line each. Returns NULL if there are none. */
static char *join_lines(const struct node *list)
{
    char *all;
    struct buf b;

    buf_init(&b, PROBLEMS_BYTES_MAX);
    for (const struct node *one = list ? list->first : NULL;
         one && b.n + TEXT_BYTES_MAX + 1 < PROBLEMS_BYTES_MAX; one = one->next) {
        char *text = session_clean_text(one->text);

        buf_printf(&b, "%s\n", text);
        mem_free(text);
    }
    all = b.n ? str_dup(buf_str(&b)) : NULL;
    buf_done(&b);
    return all;
}

static void replace_text(char **to, struct str word)
{
    mem_free(*to);
    *to = word.n ? session_clean_text(word) : NULL;
}

static char *encode_drains(const struct node *list)
{
    struct buf text;
    char *copy;

    if (!list || list->kind != NODE_LIST)
        return NULL;
    buf_init(&text, LIMIT_API_BODY_BYTES);
    json_write(list, 0, &text);
    copy = text.failed ? NULL : str_dup(buf_str(&text));
    buf_done(&text);
    return copy;
}

/* Encodes the valid entries, with clean texts. Returns NULL if the list is absent or too long. */
static char *encode_taken_ports(const struct node *list)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    uint64_t port;
    char *copy;

    if (!list || list->kind != NODE_LIST)
        return NULL;
    buf_init(&text, PROBLEMS_BYTES_MAX);
    json_array(&w, NULL);
    for (const struct node *n = list->first; n; n = n->next) {
        struct addr at;
        char *problem;

        if (!str_uint(node_text(n, "port"), 1, UINT16_MAX, &port))
            continue;
        problem = session_clean_text(node_text(n, "problem"));
        json_object(&w, NULL);
        json_uint(&w, "port", port);
        if (addr_parse_ip(node_text(n, "address"), &at))
            json_str(&w, "address", node_text(n, "address"));
        json_cstr(&w, "problem", problem);
        json_end(&w);
        mem_free(problem);
    }
    json_end(&w);
    copy = text.failed ? NULL : str_dup(buf_str(&text));
    buf_done(&text);
    return copy;
}

static void handle_problems(struct session *x, const struct node *msg)
{
    mem_free(x->problems);
    mem_free(x->problem_codes);
    mem_free(x->notes);
    mem_free(x->note_codes);
    mem_free(x->drains);
    mem_free(x->taken_ports);
    x->taken_ports = encode_taken_ports(node_get(msg, STR("takenPorts")));
    x->drains = encode_drains(node_get(msg, STR("drains")));
    x->problems = join_lines(node_get(msg, STR("problems")));
    x->problem_codes = join_lines(node_get(msg, STR("problemCodes")));
    x->notes = join_lines(node_get(msg, STR("notes")));
    x->note_codes = join_lines(node_get(msg, STR("noteCodes")));
    mem_free(x->absent_binds);
    x->absent_binds = session_clean_text(node_text(msg, "absentBinds"));
    mem_free(x->open_backends);
    mem_free(x->closed_backends);
    x->open_backends = str_dup(str_sub(node_text(msg, "openBackends"), 0, LIMIT_OBJECT_BYTES));
    x->closed_backends = str_dup(str_sub(node_text(msg, "closedBackends"), 0, LIMIT_OBJECT_BYTES));
    x->is_unsaved = node_is_true(msg, "unsaved");
    replace_text(&x->capture, node_text(msg, "capture"));
    replace_text(&x->certificates_end, node_text(msg, "certificateNotAfter"));
}

static void pass_to_handler(struct session *x, const struct message *m)
{
    for (const struct session_handler *h = NULL; (h = session_next_handler(x->server, h));) {
        if (h->on_message && h->type == m->type)
            h->on_message(h->arg, str_from(x->host_id), m->root);
    }
}

static void dispatch(struct session *x, const struct message *m)
{
    switch (m->type) {
    case MESSAGE_REGISTER:
        session_handle_register(x, m->root);
        break;
    case MESSAGE_PROPAGATION:
        propagation_request(x, m->root);
        break;
    case MESSAGE_SUBSCRIBE:
        session_subscribe(x, node_get(m->root, STR("services")));
        task_wake(&x->task, SESSION_PUSH); /* one push serves several such messages */
        break;
    case MESSAGE_UNSUBSCRIBE:
        session_unsubscribe(x, node_get(m->root, STR("services")));
        task_wake(&x->task, SESSION_PUSH);
        break;
    case MESSAGE_RESERVE:
        session_request_reserve(x, m->root);
        break;
    case MESSAGE_ACK:
    case MESSAGE_NACK:
        session_handle_ack(x, m->root, m->type == MESSAGE_ACK);
        break;
    case MESSAGE_KEPT:
        hold_take_kept(x, m->root);
        break;
    case MESSAGE_PROBLEMS:
        handle_problems(x, m->root);
        break;
    case MESSAGE_LEAVING:
        session_leaving(x, node_is_true(m->root, "shutdown"));
        break;
    case MESSAGE_PING:
        session_handle_ping(x);
        break;
    default:
        pass_to_handler(x, m);
    }
}

void session_handle_message(struct session *x, struct str body)
{
    struct message m;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (message_decode(body, MESSAGE_FROM_AGENT, &a, &m, &err))
        session_close(x, err.text);
    else if (x->said_hello)
        dispatch(x, &m);
    else if (m.type == MESSAGE_HELLO)
        handle_hello(x, m.root);
    else
        session_close(x, "it did not say hello first");
    arena_done(&a);
}
