/* Tells a webhook when a problem or an incident begins and ends. */
#include "cmd/server/state/module.h"
#include "cmd/modules/notify/server/message.h"
#include "cmd/modules/notify/server/notifier.h"
#include "cmd/modules/notify/server/receiver.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/upkeep/expiries.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "store/records/ledger_parts.h"

#define NOTIFY_WAIT_MIN_MS 1000
/* Limit (Telemetry): `--wait` of notifications. If exceeded: 422. */
#define NOTIFY_WAIT_MAX_MS 3600000

extern const struct server_module notify_server;

/* ---- the settings ---- */

/* Return the part of a URL that is no secret, or nothing. */
static struct str name_of(struct str url)
{
    struct str name;
    struct err err;

    return receiver_check_url(url, &name, &err) ? STR("") : name;
}

static void describe(const struct receiver *r, struct json_writer *w)
{
    struct buf wait;

    buf_init(&wait, 64);
    buf_duration(&wait, r->wait_ms * 1000000);
    json_str(w, "receiver", name_of(r->url));
    json_str(w, "format", r->format);
    json_str(w, "wait", buf_str(&wait));
    json_str_if(w, "heartbeat", name_of(r->heartbeat));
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
        describe(&r, w);
        json_end(w);
    }
    arena_done(&a);
}

static const struct request_member set_body[] = {
    {"url", REQUEST_TEXT, .offset = offsetof(struct receiver, url),
     .about = "Required at first. It is never shown again."},
    {"format", REQUEST_TEXT, .offset = offsetof(struct receiver, format),
     .about = "`alertmanager` or `text`."},
    {"heartbeat", REQUEST_TEXT, .offset = offsetof(struct receiver, heartbeat),
     .about = "A URL, or `off`."},
    {"wait", REQUEST_DURATION, .offset = offsetof(struct receiver, wait_ms),
     .about = "How long a problem must last, and then be gone, before a message says so."},
    {0}};

static int check(const struct receiver *r, struct err *err)
{
    struct str name;

    if (r->url.n == 0)
        return err_set(err, ERR_INVALID, "there is no receiver yet, so give its URL");
    if (!receiver_takes_text(r) && !str_eq(r->format, STR("alertmanager")))
        return err_set(err, ERR_INVALID, "the format must be alertmanager or text");
    if (r->wait_ms < NOTIFY_WAIT_MIN_MS || r->wait_ms > NOTIFY_WAIT_MAX_MS)
        return err_set(err, ERR_INVALID, "the wait must be between 1s and 1h");
    if (r->heartbeat.n > 0 && receiver_check_url(r->heartbeat, &name, err))
        return err_wrap(err, "heartbeat");
    return receiver_check_url(r->url, &name, err);
}

/* Without a URL, the row is removed. */
static int commit(struct api_call *c, const struct receiver *r, struct str former_url,
                  struct err *err)
{
    struct ledger_audit audit;
    struct json_writer w;
    struct store_txn t;
    struct secret row;
    int rc;

    role_audit(c->server, c->r, r->url.n > 0 ? "notify.set" : "notify.off", &c->arena, &audit);
    audit.object = name_of(r->url.n > 0 ? r->url : former_url);
    secret_init(&row, STORE_TXN_BYTES);
    w = json_writer(&row.buf);
    json_object(&w, NULL);
    json_str(&w, "url", r->url);
    json_str_if(&w, "heartbeat", r->heartbeat);
    json_str(&w, "format", r->format);
    json_int(&w, "wait_ms", r->wait_ms);
    json_end(&w);
    store_txn_init(&t);
    if (r->url.n > 0)
        store_txn_put(&t, STR(RECEIVER_ROW), secret_str(&row));
    else
        store_txn_delete(&t, STR(RECEIVER_ROW));
    if (!str_eq(r->url, former_url))
        store_txn_delete(&t, STR(ALERTS_ROW));
    rc = ledger_write_txn(c->server->store, &t, &audit, err);
    store_txn_done(&t);
    secret_done(&row);
    return rc;
}

/* This and api_off also replace a row that cannot be read. */
static void api_set(struct api_call *c)
{
    struct receiver before, r;
    struct err err;

    (void)receiver_read(c->server->store, &c->arena, &before, &err);
    r = before;
    api_read_body(c, &r);
    if (str_eq(r.heartbeat, STR("off")))
        r.heartbeat = STR_NONE;
    if (check(&r, &err) || commit(c, &r, before.url, &err)) {
        reply_err(c->r, &err);
        return;
    }
    describe(&r, api_begin(c));
    api_end(c, 200);
}

static void api_off(struct api_call *c)
{
    struct receiver r;
    struct err err;
    const bool exists = receiver_read(c->server->store, &c->arena, &r, &err) || r.url.n > 0;

    if (exists && commit(c, &(struct receiver){0}, r.url, &err)) {
        reply_err(c->r, &err);
        return;
    }
    json_bool(api_begin(c), "removed", exists);
    api_end(c, 200);
}

/* ---- the test message ---- */

static void on_test_done(struct delivery *d, const struct err *err)
{
    struct serve_request *r = d->owner;
    const struct server_state *s = ((const struct api *)r->owner)->server;
    struct err failure;

    r->on_gone = NULL;
    mem_free(d);
    if (err) {
        (void)err_set(&failure, ERR_IO, "server %s cannot send the test message: %s", s->name,
                      err->text);
        reply_problem(r, 424, "Failed Dependency", failure.text);
        return;
    }
    notifier_retry(server_module_state(s, &notify_server));
    serve_answer(r, 200, "application/json", STR("{}\n"));
}

static void on_test_gone(struct serve_request *r)
{
    struct delivery *d = r->user;

    fetch_cancel(d->fetch);
    mem_free(d);
}

static void api_test(struct api_call *c)
{
    const struct server_state *s = c->server;
    struct delivery *d;
    struct receiver r;
    struct err err;

    if (receiver_read(s->store, &c->arena, &r, &err) ||
        (r.url.n == 0 &&
         err_set(&err, ERR_CONFLICT, "there is no receiver; run weft notify set URL first"))) {
        reply_err(c->r, &err);
        return;
    }
    c->r->on_gone = on_test_gone;
    c->r->user = d = MEM_NEW(struct delivery);
    *d = (struct delivery){.done = on_test_done, .owner = c->r};
    delivery_start(d, s->loop, r.url,
                   message_of_info(STR("WeftTest"), STR("this is a test of weft's notifications"),
                                   s->settings.trust_domain,
                                   expiry_time(&c->arena, loop_wall_ms(s->loop)),
                                   receiver_takes_text(&r), &c->arena),
                   &c->arena);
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
    .open = notifier_new,
    .close = notifier_free,
    .status = write_status,
    .routes = routes,
};
