/* The response on its way to the client: the endpoint's, or an answer of our own. */
#include "proxy/http/edit.h"
#include "proxy/http/exchange_parts.h"
#include "proxy/http/unsent.h"
#include "proxy/http/filter.h"
#include "proxy/http/route_headers.h"
#include "proxy/upstream/balance_hash.h"
#include "proxy/upstream/hold.h"
#include "proxy/upstream/balance/session.h"
#include "proxy/wire/http2.h"

/* ---- answers of our own ---- */

/* Is the header left to the proxy? A route that names it has the last word. */
static bool is_own(const struct exchange *x, struct str name)
{
    return !x->route || x->info.outcome == OUTCOME_CORS_PREFLIGHT || !route_edits_response(x->route, x->target, name);
}

/* RFC 9110 6.6.1: also to what is passed on, if nobody has said when it was made. */
static void add_date(const struct exchange *x, struct http_head *h)
{
    char text[HTTP_DATE_MAX];

    if (is_own(x, STR("date")))
        http_set(h, STR("date"), http_date(loop_wall_ms(x->worker->loop), text));
}

static void note_status(struct exchange *x, const struct http_field *fields, size_t count)
{
    int status = x->info.is_grpc ? grpc_status(fields, count) : -1;

    if (status >= 0)
        x->info.grpc_status = status;
}

static const struct own_headers *own_headers(const struct exchange *x)
{
    return &x->worker->snap->root->headers;
}

static void set_server(const struct exchange *x, struct http_head *h)
{
    struct str name = client_server_name(x->client);

    if (name.n > 0 && is_own(x, STR("server")))
        http_set(h, STR("server"), name);
}

/* Return the operator's page for this response and make the head describe it, or return nothing.
 * `is_foreign`: an application, a rule, an authorizer or an extension has written the body. */
static struct str take_error_page(struct exchange *x, struct http_head *h, bool is_foreign)
{
    static const struct str of_body[] = {
        STR_INIT("content-encoding"), STR_INIT("content-language"), STR_INIT("content-disposition"),
        STR_INIT("content-digest"),   STR_INIT("repr-digest"),      STR_INIT("digest"),
        STR_INIT("content-md5"),      STR_INIT("last-modified"),    STR_INIT("etag")};
    const struct error_page *page;
    const struct site *site;

    if (h->status < 400 || x->info.is_grpc)
        return STR_NONE;
    site = client_site(x->client, x->down->in_head.authority);
    page = site && (!is_foreign || site->intercepts_errors) ? site_page(site, h->status) : NULL;
    if (!page)
        return STR_NONE;
    for (size_t i = 0; i < COUNT(of_body); i++)
        http_remove(h, of_body[i]);
    http_set(h, STR("content-type"), site->page_type);
    h->framing = HTTP_BODY_LENGTH;
    h->content_length = page->body.n;
    return page->body;
}

static bool is_foreign_body(enum outcome why, struct str body)
{
    return body.n > 0 && (why == OUTCOME_DIRECT_ANSWER || why == OUTCOME_AUTHORIZER_DENIED ||
                          why == OUTCOME_EXTENSION_REPLIED);
}

static void send_whole_body(struct exchange *x, struct str body)
{
    struct bytes b;

    bytes_init(&b);
    bytes_append(&b, body);
    stream_send_data(x->down, &b, true);
    bytes_done(&b);
}

#define RESET_PREFIX "upstream connect error or disconnect/reset before headers. "

/* Envoy's texts, with what we know about the reason. */
static void body_format(const struct exchange *x, enum outcome why, struct buf *b)
{
    struct str text = str_from(outcome_body(why));

    if (x->info.tries > 1 && str_starts(text, STR(RESET_PREFIX))) {
        buf_adds(b, RESET_PREFIX "retried and the latest ");
        text = str_sub(text, sizeof(RESET_PREFIX) - 1, text.n);
    }
    buf_add(b, text);
    if (x->info.failure[0] && why == OUTCOME_CONNECT_FAILED)
        buf_printf(b, ", transport failure reason: %s", x->info.failure);
}

enum exchange_state exchange_local_reply(struct exchange *x, enum outcome why, struct http_head *h,
                                    struct str body)
{
    struct str type, page;

    x->response = *h;
    h = &x->response;
    x->info.response = h;
    x->info.status = h->status;
    if (x->info.outcome == OUTCOME_NONE)
        x->info.outcome = why;
    if (x->route && x->info.outcome != OUTCOME_CORS_PREFLIGHT)
        edit_response(x, h);
    if (x->info.is_grpc && h->status) {
        grpc_answer(h, body);
        body = STR_NONE;
    }
    x->info.status = h->status;
    if (x->down->reset != STREAM_RESET_NONE || x->info.status == 0 || x->responded)
        return EXCHANGE_OVER;
    if (h->status == 204 || h->status == 304) /* have none, whatever the rule says */
        body = STR_NONE;
    page = take_error_page(x, h, is_foreign_body(why, body));
    body = page.n > 0 ? page : body;
    h->framing = body.n ? HTTP_BODY_LENGTH : HTTP_BODY_NONE;
    h->content_length = body.n;
    if (body.n && !http_get(h, STR("content-type"), &type))
        http_add(h, STR("content-type"), STR("text/plain"));
    note_status(x, h->fields, h->count);
    filters_response(&x->filters, h);
    add_date(x, h);
    set_server(x, h);
    h->keep_alive = x->down->in_ended; /* nobody reads the rest of the request */
    x->responded = true;
    list_remove(&x->unanswered);
    x->info.response_head_bytes = http_head_bytes(h);
    x->info.replied_ms = exchange_now(x);
    if (x->client->pinned.ready_ms)
        pinned_review_client(x);
    stream_send_head(x->down, h, body.n == 0);
    if (body.n > 0)
        send_whole_body(x, body);
    return !x->filters.extensions || x->down->out_ended ? EXCHANGE_OVER : EXCHANGE_FINISH;
}

/* At its deadline, the client, the server and each agent all end a call. Whoever is first, the status is DEADLINE_EXCEEDED. */
static bool is_past_deadline(const struct exchange *x)
{
    const int64_t ms = x->info.is_grpc ? grpc_deadline_ms(&x->down->in_head, 0) : 0;

    return ms > 0 && exchange_now(x) + 1 >= x->info.started_ms + ms; /* the endpoint's is rounded */
}

/* The status that the client's library would derive from the same failure; -1: that of the HTTP status. */
static int grpc_status_of_failure(const struct exchange *x, enum outcome why)
{
    if (why == OUTCOME_DEADLINE || is_past_deadline(x))
        return GRPC_DEADLINE_EXCEEDED;
    if (why == OUTCOME_UPSTREAM_RESET)
        return grpc_status_of_reset(x->reset_code);
    return why == OUTCOME_UPSTREAM_PROTOCOL ? GRPC_INTERNAL : -1;
}

enum exchange_state exchange_fail(struct exchange *x, enum outcome why)
{
    const int grpc = x->info.is_grpc ? grpc_status_of_failure(x, why) : -1;
    enum exchange_state next;
    struct http_head h;
    struct buf text;

    if (unsent_resets(x, why)) {
        x->info.outcome = why;
        stream_reset(x->down);
        return EXCHANGE_OVER;
    }
    if (unsent_refuses_stream(x, why)) {
        x->info.outcome = why;
        http2_refuse_stream(x->down);
        return EXCHANGE_OVER;
    }
    buf_init(&text, 1024);
    body_format(x, why, &text);
    http_head_init(&h, &x->arena, false);
    h.status = outcome_status(why);
    if (grpc >= 0)
        http_add(&h, STR("grpc-status"), grpc_status_text(grpc));
    if (why == OUTCOME_UPSTREAM_PROTOCOL)
        retry_forbid(&x->client->info, &h);
    if (why == OUTCOME_OVERLOAD)
        http_add(&h, STR("retry-after"), STR(OVERLOAD_RETRY_S));
    if (why == OUTCOME_OVERFLOW && !own_headers(x)->no_envoy)
        http_add(&h, STR("x-envoy-overloaded"), STR("true"));
    unsent_tell(x, why, &h);
    next = exchange_local_reply(x, why, &h, buf_str(&text));
    buf_done(&text);
    return next;
}

/* ---- the endpoint's ---- */

void exchange_pass_informational(struct exchange *x)
{
    const struct http_head *h;

    while ((h = stream_informational(x->attempt->stream))) {
        if (h->status != 100) /* that one was ours to send */
            stream_send_head(x->down, h, false);
    }
}

/* Does the endpoint accept the rest of a request that it has answered? In HTTP/2 it usually resets
 * the stream. */
static bool takes_rest(const struct stream *up)
{
    return up->in_head.version < 20 && up->in_head.keep_alive && up->reset == STREAM_RESET_NONE;
}

void exchange_start_response(struct exchange *x)
{
    struct stream *up = x->attempt->stream;
    struct http_head *h = &x->response;
    int64_t service_time_ms = MAX(x->info.answered_ms - x->info.sent_ms, 0);
    bool end_now = up->in_ended && up->in.n == 0 && up->in_trailer_count == 0;
    bool is_of_agent;
    struct str date, page;
    char ms[STR_UINT_MAX];

    http_head_share(h, &up->in_head, &x->arena); /* `up` is released when all has been told */
    x->info.response = h;
    x->info.status = h->status;
    h->keep_alive = x->down->in_ended || takes_rest(up);
    if (!own_headers(x)->no_envoy)
        http_set(h, STR("x-envoy-upstream-service-time"), str_of_uint((uint64_t)service_time_ms, ms));
    if (x->new_key.n && !x->info.cluster->session.is_in_hash_cookie)
        balance_hash_set_cookie(x->info.cluster, x->new_key, h);
    if (x->info.cluster->session.is_on && x->info.endpoint)
        session_tell(x->info.cluster, &x->down->in_head, x->info.endpoint, x->new_key, h);
    is_of_agent = unsent_strip(x, h);
    retry_mark(x, h);
    page = take_error_page(x, h, !is_of_agent);
    x->is_body_replaced = page.n > 0;
    edit_response(x, h);
    filters_response(&x->filters, h);
    set_server(x, h);
    if (!http_get(h, STR("date"), &date))
        add_date(x, h);
    note_status(x, h->fields, h->count);
    x->responded = true;
    x->is_websocket = up->in_head.framing == HTTP_BODY_TUNNEL && hold_port_of(&x->attempt->wait.target) &&
                      str_eq_nocase(x->down->in_head.upgrade, STR("websocket"));
    if (up->in_head.framing != HTTP_BODY_LENGTH)
        list_remove(&x->unanswered);
    x->info.response_head_bytes = http_head_bytes(h);
    x->info.replied_ms = x->relayed_ms = exchange_now(x);
    timer_stop(&x->attempt->timer);
    bytes_done(&x->replay);
    x->replay_off = true;
    if (x->client->pinned.ready_ms)
        pinned_review_client(x);
    stream_send_head(x->down, h, end_now && !x->is_body_replaced);
    if (x->is_body_replaced)
        send_whole_body(x, page);
}

bool exchange_is_endless(const struct exchange *x)
{
    struct str type;

    return x->responded && (x->response.framing == HTTP_BODY_TUNNEL ||
                            (x->response.framing != HTTP_BODY_LENGTH && attempt_is_safe(x->attempt) &&
                             http_get(&x->response, STR("content-type"), &type) && str_starts_nocase(type, STR("text/event-stream"))));
}

/* A client discards an incomplete event, but a WebSocket can be closed only between two frames. */
static bool closes_here(const struct exchange *x)
{
    return x->closing_ms && x->frames.left == 0 && x->frames.seen == 0;
}

void exchange_pump_response(struct exchange *x)
{
    struct stream *up = x->attempt->stream, *down = x->down;
    struct bytes some;

    if (x->is_body_replaced)
        return;
    bytes_init(&some);
    while (up->in.n > 0 && down->reset == STREAM_RESET_NONE && !closes_here(x)) {
        size_t n = MIN(x->closing_ms ? MIN(up->in.n, MAX(x->frames.left, 1)) : up->in.n, stream_room(down));

        if (n == 0)
            return;
        bytes_move(&some, &up->in, n);
        if (x->info.is_grpc)
            grpc_frames_feed(&x->down_messages, &some);
        if (x->is_websocket)
            websocket_frames_feed(&x->frames, &some);
        stream_send_data(down, &some, false);
        bytes_done(&some);
        stream_consumed(up);
        x->relayed_ms = exchange_now(x);
    }
    exchange_watch_messages(x);
    if (closes_here(x) && !down->out_ended)
        send_whole_body(x, x->is_websocket ? WEBSOCKET_RESTART : STR_NONE);
    if (!up->in_ended || up->in.n > 0 || down->out_ended)
        return;
    note_status(x, up->in_trailers, up->in_trailer_count);
    if (up->in_trailer_count > 0)
        stream_send_trailers(down, up->in_trailers, up->in_trailer_count);
    else
        stream_send_data(down, &some, true);
}

/* The status that a gRPC client would derive if its own stream ended as the endpoint's has. */
static int grpc_status_of_cut(const struct stream *up)
{
    if (up->reset == STREAM_RESET_PEER)
        return grpc_status_of_reset(up->reset_code);
    return up->reset == STREAM_RESET_PROTOCOL || up->reset == STREAM_RESET_NONE ? GRPC_INTERNAL : GRPC_UNAVAILABLE;
}

/* Releasing the client's stream resets it, which gRPC reads as INTERNAL. Any other status is sent
 * in trailers, because the client's connection carries other calls and must stay open. */
enum exchange_state exchange_cut_response(struct exchange *x, enum outcome why)
{
    const struct stream *up = x->attempt->stream;
    int status = is_past_deadline(x) ? GRPC_DEADLINE_EXCEEDED : grpc_status_of_cut(up);
    const struct http_field trailers[] = {{STR("grpc-status"), grpc_status_text(status)},
                                          {STR("grpc-message"), str_from(outcome_text(why))}};

    if (x->info.outcome == OUTCOME_NONE)
        x->info.outcome = why;
    if (!x->info.is_grpc || !grpc_is(&up->in_head) || up->in_head.framing == HTTP_BODY_LENGTH)
        return EXCHANGE_OVER;
    x->info.grpc_status = status;
    if (status == GRPC_INTERNAL)
        return EXCHANGE_OVER;
    stream_send_trailers(x->down, trailers, COUNT(trailers));
    return !x->filters.extensions || x->down->out_ended ? EXCHANGE_OVER : EXCHANGE_FINISH;
}
