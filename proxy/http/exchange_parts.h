/* What the files of the exchange share; everybody else wants proxy/http/exchange.h.
 *
 * Flow:      exchange.c steps; exchange_request.c makes and sends the request, exchange_response.c the response or our
 *            own answer, exchange_report.c tells of it at the end.
 */
#pragma once

#include "proxy/http/exchange.h"

static inline int64_t exchange_now(const struct exchange *x)
{
    return loop_now_ms(x->worker->loop);
}

/* ---- exchange_request.c ---- */

/* The head as rules judge it, in place: what a client may not say is taken out, what we say of it is there. Once. */
void exchange_sanitize_head(struct exchange *x);
/* The head as it will be sent on: the route's edits and rewrites are made. OUTCOME_NONE, or why it cannot be. */
enum outcome exchange_prepare(struct exchange *x);
static inline bool exchange_is_tunnel(const struct exchange *x)
{
    return x->down->in_head.framing == HTTP_BODY_TUNNEL;
}
bool exchange_request_complete(const struct exchange *x); /* all of its body was moved on */
/* Has the client announced or sent a longer body than the route allows? */
static inline bool exchange_body_is_over_limit(const struct exchange *x)
{
    return x->route->body_bytes_max > 0 && !exchange_is_tunnel(x) &&
           MAX(x->down->in_head.content_length, x->down->in_body_bytes) > x->route->body_bytes_max;
}
/* Keep the body for a filter, as it would be kept for another try. True: `max` bytes are there, or all of it. */
bool exchange_hold_request(struct exchange *x, size_t max);
void exchange_send_request(struct exchange *x);
void exchange_pump_request(struct exchange *x);

/* ---- exchange_response.c ---- */

void exchange_start_response(struct exchange *x);
void exchange_pass_informational(struct exchange *x);
void exchange_pump_response(struct exchange *x);
/* End the exchange of a response that the endpoint has not completed: EXCHANGE_OVER, or EXCHANGE_FINISH. */
enum exchange_state exchange_cut_response(struct exchange *x, enum outcome why);

/* Answers of our own. Both end the exchange: EXCHANGE_OVER, or EXCHANGE_FINISH while extensions have the answer. */
enum exchange_state exchange_fail(struct exchange *x, enum outcome why); /* as the outcome says */
enum exchange_state exchange_local_reply(struct exchange *x, enum outcome why, struct http_head *h,
                                    struct str body);

/* ---- exchange_report.c ---- */

void exchange_watch_messages(struct exchange *x); /* some may have passed: they are to be counted in a while */
/* Messages of a gRPC call that nobody counted yet; the end of the call counts the last. */
void exchange_count_messages(struct exchange *x);
/* The try is repeated: what became of it is told with the request. `head`: what the endpoint answered; NULL: nothing. */
void exchange_note_try(struct exchange *x, enum outcome why, const struct http_head *head);
/* The same, and count it against its endpoint. */
void exchange_count_try(struct exchange *x, enum outcome why, const struct http_head *head);
void exchange_report(struct exchange *x); /* that it has ended: count it, and write its line */
