#include "proxy/http/pinned.h"

#include "proxy/http/exchange_parts.h"

#define BUSY_REQUESTS     50u
#define AGE_PER_HANDSHAKE 100
#define SECOND_MS         1000

bool pinned_is_old(struct pinned_times t, uint64_t requests, int64_t now_ms)
{
    const int64_t age_ms = now_ms - t.ready_ms;

    return age_ms >= PINNED_QUIET_MS || (requests >= BUSY_REQUESTS && age_ms >= PINNED_BUSY_MS &&
                                         age_ms >= AGE_PER_HANDSHAKE * (t.ready_ms - t.began_ms));
}

/* May a connection be ended for this status, within PINNED_ENDS_PER_S? */
static bool may_end(const struct exchange *x, unsigned status)
{
    return status >= 500 && x->worker->pinned_ends_due_ms < exchange_now(x) + SECOND_MS;
}

static void count_end(const struct exchange *x)
{
    int64_t *due_ms = &x->worker->pinned_ends_due_ms;

    *due_ms = MAX(*due_ms, exchange_now(x)) + SECOND_MS / PINNED_ENDS_PER_S;
}

/* ---- at the caller ---- */

void pinned_note_request(struct attempt *a, struct pinned_times t)
{
    const struct exchange *x = a->exchange;

    if (pinned_is_old(t, a->stream->codec->requests, exchange_now(x)))
        attempt_retire_connection(a);
}

void pinned_note_response(struct attempt *a, unsigned status)
{
    if (may_end(a->exchange, status) && attempt_retire_connection(a))
        count_end(a->exchange);
}

/* Other pooled connections may lead to the same instance. The requests of an HTTP/2 connection
 * first share one, because they fail together. */
void pinned_note_unsent(struct attempt *a)
{
    struct exchange *x = a->exchange;

    attempt_retire_connection(a);
    a->is_judged = true;
    x->want_fresh = a->wait.target.protocol == UPSTREAM_HTTP1 || x->info.tries > 1;
}

/* ---- at the instance ---- */

bool pinned_is_client(const struct client *c)
{
    const struct connection_info *i = &c->info;
    struct peer_labels own;

    if (i->kind != LISTENER_INBOUND || !i->is_mutual || !str_starts(i->sni, STR("outbound_.")))
        return false;
    return !i->labels ||
           (peer_labels_parse(worker_labels(c->worker, i->listener->identity), &own) &&
            !str_eq(own.network, i->labels->parsed.network));
}

/* Istio's default policy does not retry a 503, but it does retry gRPC's UNAVAILABLE. Envoy reads
 * that status from any response. */
void pinned_ask_repeat(const struct exchange *x, struct http_head *answer)
{
    if (x->client->pinned.ready_ms && !x->client->info.labels && !x->info.is_grpc)
        http_add(answer, STR("grpc-status"), grpc_status_text(GRPC_UNAVAILABLE));
}

static bool must_end(const struct exchange *x)
{
    const struct client *c = x->client;
    const struct stream_info *s = &x->info;

    if (s->outcome == OUTCOME_CONNECT_FAILED || s->outcome == OUTCOME_CONNECT_TIMEOUT ||
        s->outcome == OUTCOME_SERVICE_GONE)
        return true;
    if (c->info.labels || c->logins || exchange_is_tunnel(x))
        return false;
    if (pinned_is_old(c->pinned, c->codec->requests, exchange_now(x)))
        return true;
    if (!may_end(x, s->grpc_status < 0 ? s->status : grpc_http_status(s->grpc_status)))
        return false;
    count_end(x);
    return true;
}

void pinned_review_client(struct exchange *x)
{
    struct codec *codec = x->client->codec;

    if (codec && !codec->draining && must_end(x))
        codec_drain(codec);
}
