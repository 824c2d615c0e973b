/* Tells a webhook when a problem or an incident begins and ends. */
#include "cmd/server/state/module.h"
#include "cmd/modules/notify/server/notifier.h"
#include "cmd/modules/notify/server/receiver.h"
#include "cmd/server/api/call/api_call.h"
#include "store/records/ledger.h"

#define NOTIFY_WAIT_MIN_MS 1000
/* Limit (Telemetry): `--wait` of notifications. If exceeded: 422. */
#define NOTIFY_WAIT_MAX_MS 3600000

extern const struct server_module notify_server;

static void *open_module(struct api *api, struct err *err)
{
    return notifier_new(api, err);
}

static void close_module(void *state)
{
    notifier_free(state);
}

/* ---- the settings ---- */

/* Return the part of a URL that is no secret, or nothing. */
static struct str name_of(struct str url, struct arena *a)
{
    struct str name;
    struct err err;

    return receiver_check_url(url, a, &name, &err) ? STR("") : name;
}

static void write_receiver(const struct receiver *r, struct arena *a, struct json_writer *w)
{
    struct buf wait;

    buf_init(&wait, 64);
    buf_duration(&wait, r->wait_ms * 1000000);
    json_str(w, "receiver", name_of(r->url, a));
    json_cstr(w, "format", message_format_names[r->format]);
    json_str(w, "wait", buf_str(&wait));
    json_str_if(w, "heartbeat", name_of(r->heartbeat_url, a));
    buf_done(&wait);
}

static void write_status(const struct server_state *s, struct json_writer *w)
{
    struct receiver r;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (receiver_read(s->store, &a, &r, &err) == 0 && r.url.n > 0) {
        json_object(w, "notifications");
        write_receiver(&r, &a, w);
        json_end(w);
    }
    arena_done(&a);
}

struct setting {
    struct str url, format, heartbeat;
    int64_t wait_ms;
};

static const struct request_member set_body[] = {
    {"url", REQUEST_TEXT, .offset = offsetof(struct setting, url),
     .about = "Required at first. It is never shown again."},
    {"format", REQUEST_TEXT, .offset = offsetof(struct setting, format),
     .about = "`alertmanager`, `slack` or `text`."},
    {"heartbeat", REQUEST_TEXT, .offset = offsetof(struct setting, heartbeat),
     .about = "A URL, or `off`."},
    {"wait", REQUEST_DURATION, .offset = offsetof(struct setting, wait_ms),
     .about = "How long a problem must last, and then be gone, before a message says so."},
    {0}};

static int change(struct api_call *c, struct receiver *r, struct err *err)
{
    struct setting s = {.url = r->url, .heartbeat = r->heartbeat_url, .wait_ms = r->wait_ms};
    struct str name;

    api_read_body(c, &s);
    r->url = s.url;
    r->heartbeat_url = str_eq(s.heartbeat, STR("off")) ? STR_NONE : s.heartbeat;
    r->wait_ms = s.wait_ms;
    if (s.url.n == 0)
        return err_set(err, ERR_INVALID, "there is no receiver yet, so give its URL");
    if (s.format.n > 0 && !receiver_parse_format(s.format, &r->format))
        return err_set(err, ERR_INVALID, "the format must be alertmanager, slack or text");
    if (s.wait_ms < NOTIFY_WAIT_MIN_MS || s.wait_ms > NOTIFY_WAIT_MAX_MS)
        return err_set(err, ERR_INVALID, "the wait must be between 1s and 1h");
    if (r->heartbeat_url.n > 0 && receiver_check_url(r->heartbeat_url, &c->arena, &name, err))
        return err_wrap(err, "heartbeat");
    return receiver_check_url(r->url, &c->arena, &name, err);
}

static void api_set(struct api_call *c)
{
    struct receiver before, r;
    struct ledger_audit audit;
    struct err err;
    int rc = receiver_read(c->server->store, &c->arena, &before, &err);

    if (rc == 0) {
        r = before;
        rc = change(c, &r, &err);
    }
    if (rc == 0) {
        role_audit(c->server, c->r, "notify.set", &c->arena, &audit);
        audit.object = name_of(r.url, &c->arena);
        rc = receiver_write(c->server->store, &r, !str_eq(r.url, before.url), &audit, &err);
    }
    if (rc) {
        reply_err(c->r, &err);
        return;
    }
    write_receiver(&r, &c->arena, api_begin(c));
    api_end(c, 200);
}

/* It also removes a row that cannot be read. */
static void api_off(struct api_call *c)
{
    struct receiver r = {0};
    struct ledger_audit audit;
    struct err err;
    const bool exists = receiver_read(c->server->store, &c->arena, &r, &err) || r.url.n > 0;

    role_audit(c->server, c->r, "notify.off", &c->arena, &audit);
    audit.object = name_of(r.url, &c->arena);
    if (exists && receiver_write(c->server->store, &(struct receiver){0}, true, &audit, &err)) {
        reply_err(c->r, &err);
        return;
    }
    json_bool(api_begin(c), "removed", exists);
    api_end(c, 200);
}

/* ---- the test message ---- */

static void end_test(struct serve_request *r, struct err *err)
{
    const struct server_state *s = ((const struct api *)r->owner)->server;
    struct json_writer w;
    struct buf body;

    r->on_gone = NULL;
    if (err) {
        (void)err_wrap(err, "server %s cannot send the test message", s->name);
        reply_problem(r, 424, "Failed Dependency", err->text);
        return;
    }
    notifier_retry(server_module_state(s, &notify_server));
    buf_init(&body, 64);
    w = json_writer(&body);
    json_object(&w, NULL);
    json_bool(&w, "sent", true);
    json_end(&w);
    reply_json(r, 200, &body);
    buf_done(&body);
}

static void on_test_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct err why;

    end_test(arg, receiver_check_answer(answer, err, &why) ? &why : NULL);
}

static void on_test_gone(struct serve_request *r)
{
    fetch_cancel(r->user);
}

static void api_test(struct api_call *c)
{
    const struct server_state *s = c->server;
    struct receiver r;
    struct buf body;
    struct err err;

    if (receiver_read(s->store, &c->arena, &r, &err) ||
        (r.url.n == 0 &&
         err_set(&err, ERR_CONFLICT, "there is no receiver; run weft notify set URL first"))) {
        reply_err(c->r, &err);
        return;
    }
    buf_init(&body, SIZE_MAX);
    message_write_info(&(struct message){r.format, str_from(s->settings.trust_domain)},
                       STR("WeftTest"), STR("this is a test of weft's notifications"),
                       loop_wall_ms(s->loop), &body);
    c->r->on_gone = on_test_gone;
    c->r->user =
        receiver_post(s->loop, r.url, r.format, buf_str(&body), NULL, on_test_answer, c->r, &err);
    if (!c->r->user)
        end_test(c->r, &err);
    buf_done(&body);
}

/* clang-format off */
static const struct api_route routes[] = {
    {"POST", "/v1/notifications", ACCESS_ADMIN, api_set,
     .summary = "Set the receiver of notifications", .body = set_body,
     .details = "A member that is left out keeps its value."},
    {"DELETE", "/v1/notifications", ACCESS_ADMIN, api_off,
     .summary = "Stop notifications and the heartbeat"},
    {"POST", "/v1/notifications/test", ACCESS_ADMIN, api_test,
     .summary = "Send a test message to the receiver", .place = API_PREFERS_WRITER,
     .details = "The status is 424 if the receiver does not take it."},
    {0},
};
/* clang-format on */

const struct server_module notify_server = {
    .open = open_module,
    .close = close_module,
    .status = write_status,
    .routes = routes,
};
