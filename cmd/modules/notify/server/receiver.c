#include "cmd/modules/notify/server/receiver.h"

#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/expr/url.h"
#include "mesh/format/json.h"
#include "proxy/rpc/destination.h"
#include "proxy/rpc/web_client.h"
#include "proxy/wire/tls.h"
#include "store/records/ledger.h"
#include "store/store.h"

/* Limit (Telemetry): Size of a URL for notifications. If exceeded: 422. */
#define RECEIVER_URL_BYTES 4096u

/* ---- the row ---- */

bool receiver_parse_format(struct str name, enum message_format *out)
{
    for (enum message_format f = 0; f < MESSAGE_FORMATS; f++) {
        if (str_eq(name, str_from(message_format_names[f]))) {
            *out = f;
            return true;
        }
    }
    return false;
}

int receiver_read(struct store *s, struct arena *a, struct receiver *out, struct err *err)
{
    struct receiver r = {.wait_ms = RECEIVER_WAIT_MS};
    struct store_kv kv;
    struct node *row;

    if (store_get(s, STR(RECEIVER_ROW), a, &kv, err))
        return -1;
    if (kv.mod_seq > 0) {
        if (json_read(kv.value, a, &row, err) ||
            !receiver_parse_format(node_text(row, "format"), &r.format))
            return err_set(err, ERR_IO, "their settings are unreadable");
        r.url = node_text(row, "url");
        r.heartbeat_url = node_text(row, "heartbeat_url");
        r.wait_ms = (int64_t)node_uint(row, "wait_ms");
    }
    *out = r;
    return 0;
}

int receiver_write(struct store *s, const struct receiver *r, bool is_new,
                   const struct ledger_audit *audit, struct err *err)
{
    struct store_result result = {0};
    struct secret row;
    struct json_writer w;
    struct store_txn t;
    int rc;

    secret_init(&row, STORE_TXN_BYTES);
    w = json_writer(&row.buf);
    json_object(&w, NULL);
    json_str(&w, "url", r->url);
    json_str_if(&w, "heartbeat_url", r->heartbeat_url);
    json_cstr(&w, "format", message_format_names[r->format]);
    json_int(&w, "wait_ms", r->wait_ms);
    json_end(&w);
    store_txn_init(&t);
    if (r->url.n > 0)
        store_txn_put(&t, STR(RECEIVER_ROW), secret_str(&row));
    else
        store_txn_delete(&t, STR(RECEIVER_ROW));
    if (is_new)
        store_txn_delete(&t, STR(ALERTS_ROW));
    rc = ledger_audit_add(s, &t, audit, err) || store_commit(s, &t, &result, err) ? -1 : 0;
    if (rc == 0 && !result.succeeded)
        rc = err_set(err, ERR_CONFLICT, "another change came first; try again");
    store_txn_done(&t);
    secret_done(&row);
    return rc;
}

/* ---- requests ---- */

/* Take USER:PASSWORD@ out of a URL, and return the part before the @. */
static struct str take_user(struct str *url, struct arena *a)
{
    struct str rest;
    size_t start, at = 0;

    if (!str_find(*url, STR("://"), &start))
        return STR_NONE;
    rest = str_sub(*url, start + 3, url->n);
    for (size_t i = 0; i < rest.n && !str_has(STR("/?#"), rest.p[i]); i++)
        at = rest.p[i] == '@' ? i : at;
    if (at > 0)
        *url = arena_printf(a, "%.*s%.*s", STR_ARG(str_sub(*url, 0, start + 3)),
                            STR_ARG(str_sub(rest, at + 1, rest.n)));
    return str_sub(rest, 0, at);
}

static struct str basic_authorization(struct str user, struct arena *a)
{
    struct secret plain, field;
    struct str value;

    secret_init(&plain, RECEIVER_URL_BYTES + 1);
    secret_init(&field, 2 * RECEIVER_URL_BYTES);
    percent_decode(user, &plain.buf);
    buf_adds(&plain.buf, str_has(user, ':') ? "" : ":");
    buf_adds(&field.buf, "Basic ");
    base64_encode(&field.buf, secret_str(&plain));
    value = arena_str(a, secret_str(&field));
    secret_done(&field);
    secret_done(&plain);
    return value;
}

int receiver_check_url(struct str url, struct arena *a, struct str *name, struct err *err)
{
    const bool is_tls = str_starts_nocase(url, STR("https://"));
    uint64_t port = is_tls ? 443 : 80;
    struct url u;

    if (url.n > RECEIVER_URL_BYTES)
        return err_set(err, ERR_INVALID, "the URL has more than %u bytes", RECEIVER_URL_BYTES);
    (void)take_user(&url, a);
    if ((!is_tls && !str_starts_nocase(url, STR("http://"))) || !str_is_printable_ascii(url) ||
        str_has(url, ' ') || url_parse(url, &u, err) || u.host.n == 0 ||
        (u.port.n > 0 && !str_uint(u.port, 1, UINT16_MAX, &port)))
        return err_set(err, ERR_INVALID,
                       "the URL must have the form https://HOST[:PORT]/PATH, "
                       "or the same with http, and no blanks");
    *name = arena_printf(a, "%.*s:%u", STR_ARG(u.host), (unsigned)port);
    return 0;
}

static void ignore_body(void *arg, struct str part)
{
    (void)arg;
    (void)part;
}

/* The body of an answer and the target of a redirect may repeat the URL, so neither is kept. */
struct fetch *receiver_post(struct loop *l, struct str url, enum message_format format,
                            struct str body, bool *is_sent, fetch_fn *done, void *arg,
                            struct err *err)
{
    struct http_field authorization = {.name = STR("authorization")};
    struct fetch_request r = {.server.may_ask = destination_is_allowed_or_loopback,
                              .method = STR("POST"),
                              .fields = &authorization,
                              .body = body,
                              .content_type = format == MESSAGE_TEXT
                                                  ? STR("text/plain; charset=utf-8")
                                                  : STR("application/json"),
                              .timeout_ms = RECEIVER_TIMEOUT_MS,
                              .on_data = ignore_body,
                              .is_sent = is_sent,
                              .takes_redirects = true};
    struct fetch *f = NULL;
    struct str user;
    struct arena a;

    if (str_starts_nocase(url, STR("https:")) && !(r.tls = web_client_context(STR_NONE, err)))
        return NULL;
    arena_init(&a);
    user = take_user(&url, &a);
    r.field_count = user.n > 0;
    authorization.value = basic_authorization(user, &a);
    if (fetch_url(&r, url, &a, err) == 0) {
        r.server.agent_socket = fetch_agent_socket();
        f = fetch_start(l, &r, done, arg);
    } else {
        (void)err_set(err, ERR_INVALID, "the URL, or that of the server's proxy, is invalid");
    }
    arena_done(&a);
    tls_context_unref(r.tls);
    return f;
}

int receiver_check_answer(const struct fetch_answer *answer, const struct err *failure,
                          struct err *err)
{
    if (failure)
        return err_set(err, ERR_IO, "%s", failure->text);
    if (answer->status / 100 != 2)
        return err_set(err, ERR_IO, "the receiver answers with status %u", answer->status);
    return 0;
}
