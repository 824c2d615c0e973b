#include "cmd/modules/notify/server/receiver.h"

#include "mesh/expr/url.h"
#include "mesh/format/json.h"
#include "proxy/rpc/destination.h"
#include "proxy/rpc/web_client.h"
#include "proxy/wire/tls.h"
#include "store/store.h"

#define DEFAULT_WAIT_MS 300000
/* Limit (Telemetry): Size of a URL for notifications. If exceeded: 422. */
#define RECEIVER_URL_BYTES 4096u
/* Limit (Telemetry): Time for a receiver to answer a notification.
 * If exceeded: It is sent again. */
#define RECEIVER_TIMEOUT_MS 15000

int receiver_read(struct store *s, struct arena *a, struct receiver *out, struct err *err)
{
    struct store_kv kv;
    struct node *row;

    *out = (struct receiver){.format = STR("alertmanager"), .wait_ms = DEFAULT_WAIT_MS};
    if (store_get(s, STR(RECEIVER_ROW), a, &kv, err))
        return -1;
    if (kv.mod_seq == 0)
        return 0;
    if (json_read(kv.value, a, &row, err)) /* its error may quote the row */
        return err_set(err, ERR_IO, "the settings of notifications are unreadable");
    *out = (struct receiver){node_text(row, "url"), node_text(row, "heartbeat"),
                             node_text(row, "format"), (int64_t)node_uint(row, "wait_ms")};
    return 0;
}

bool receiver_takes_text(const struct receiver *r)
{
    return str_eq(r->format, STR("text"));
}

int receiver_check_url(struct str url, struct str *name, struct err *err)
{
    struct url u;

    if (url.n > RECEIVER_URL_BYTES)
        return err_set(err, ERR_INVALID, "the URL has more than %u bytes", RECEIVER_URL_BYTES);
    if (!str_is_printable_ascii(url) || str_has(url, ' ') || url_parse(url, &u, err) ||
        (!str_eq_nocase(u.scheme, STR("https")) && !str_eq_nocase(u.scheme, STR("http"))) ||
        u.host.n == 0 || str_has(str_span(u.scheme, u.host), '@') ||
        (u.port.n > 0 && str_uint_or_zero(u.port, UINT16_MAX) == 0))
        return err_set(err, ERR_INVALID,
                       "the URL must have the form https://HOST[:PORT]/PATH, or the same with "
                       "http, without a user and without blanks");
    *name = u.port.n > 0 ? str_span(u.host, u.port) : u.host;
    return 0;
}

/* ---- requests ---- */

static void ignore_body(void *arg, struct str part)
{
    (void)arg;
    (void)part;
}

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct delivery *d = arg;
    struct err refusal;

    d->fetch = NULL;
    if (!err && answer->status / 100 != 2) {
        (void)err_set(&refusal, ERR_IO, "the receiver answers with status %u", answer->status);
        err = &refusal;
    }
    d->done(d, err);
}

/* The body of an answer, the target of a redirect and the errors of fetch_url may repeat the URL,
 * so none of them is kept. */
void delivery_start(struct delivery *d, struct loop *l, struct str url, struct str json,
                    struct arena *a)
{
    struct fetch_request r = {.server.may_ask = destination_is_allowed_or_loopback,
                              .method = STR("POST"),
                              .body = json,
                              .content_type = STR("application/json"),
                              .timeout_ms = RECEIVER_TIMEOUT_MS,
                              .on_data = ignore_body,
                              .takes_redirects = true};
    struct err err;

    if (str_starts_nocase(url, STR("https:")) && !(r.tls = web_client_context(STR_NONE, &err))) {
        d->done(d, &err);
    } else if (fetch_url(&r, url, a, &err)) {
        (void)err_set(&err, ERR_INVALID, "the URL, or that of the server's proxy, is invalid");
        d->done(d, &err);
    } else {
        r.server.agent_socket = fetch_agent_socket();
        d->fetch = fetch_start(l, &r, on_answer, d);
    }
    tls_context_unref(r.tls);
}
