#include "proxy/http/unsent.h"

#include "mesh/base/limits.h"
#include "proxy/http/connection_login.h"
#include "proxy/http/exchange.h"
#include "proxy/http/pinned.h"
#include "proxy/upstream/hold.h"

#define HEADER    STR(UNSENT_HEADER)
#define OWN_ERROR STR("x-weft-error")
#define WITHDRAWN STR("withdrawn")
#define RECONNECT STR(UNSENT_RECONNECT)

/* Only a 503, or the response to a gRPC call, can carry the header. */
static bool may_carry(const struct exchange *x, const struct http_head *h)
{
    return h->status == 503 || x->info.is_grpc;
}

void unsent_tell(const struct exchange *x, enum outcome why, struct http_head *answer)
{
    const struct connection_info *client = &x->client->info;

    if (client->kind == LISTENER_INBOUND && client->is_mutual &&
        (why == OUTCOME_CONNECT_FAILED || why == OUTCOME_CONNECT_TIMEOUT ||
         why == OUTCOME_SERVICE_GONE)) {
        http_add(answer, HEADER, STR("1"));
        pinned_ask_repeat(x, answer);
    } else if (x->is_refused) {
        http_add(answer, HEADER, client_is_refused(x->client) ? WITHDRAWN : RECONNECT);
    } else if (client->kind == LISTENER_INBOUND && client->is_mutual && answer->status >= 500 &&
               !x->info.is_grpc) {
        http_add(answer, OWN_ERROR, STR("1"));
    }
}

/* Only an agent that calls by name sends a server name. Callers on this host have no port. */
static bool is_call_by_address(const struct exchange *x)
{
    const struct connection_info *client = &x->client->info;
    const struct cluster *c = x->info.cluster;

    return c && c->keeps_destination && client->sni.n == 0 && client->remote.port != 0 &&
           (!client->is_tls || client->is_mutual);
}

bool unsent_resets(const struct exchange *x, enum outcome why)
{
    if (x->client->is_http2 || !is_call_by_address(x))
        return false;
    return why == OUTCOME_CONNECT_FAILED || why == OUTCOME_UPSTREAM_CLOSED;
}

/* Agents that call by name get the header instead. */
bool unsent_refuses_stream(const struct exchange *x, enum outcome why)
{
    const struct client *c = x->client;

    if (why != OUTCOME_CONNECT_FAILED || !x->info.is_grpc || x->info.sent_ms != 0 ||
        c->info.kind != LISTENER_INBOUND || !c->is_http2 || x->down->codec != c->codec)
        return false;
    return is_call_by_address(x) || (!c->info.is_mutual && c->codec->draining);
}

/* A gateway may have another instance for a new connection. If it has none, the request returns on
 * one that is not drained, and is held. */
static bool leaves_deploy(const struct exchange *x)
{
    const struct client *c = x->client;

    return c->pinned.ready_ms && c->codec && c->codec->draining &&
           hold_covers(x->worker, c->info.original.port);
}

/* Only a request that the caller has certainly kept is refused. A caller by HTTP/2 has got a
 * GOAWAY, so its requests were on their way. */
bool unsent_refuses(const struct exchange *x)
{
    const struct http_head *h = &x->down->in_head;

    return x->client->asks_refusal && !x->client->is_http2 &&
           (client_is_refused(x->client) || leaves_deploy(x)) && !x->info.is_grpc &&
           !connection_login_continues(connection_login_find(x->client, x->info.listener->cluster),
                                       x) &&
           (h->framing == HTTP_BODY_NONE || h->framing == HTTP_BODY_TUNNEL ||
            (h->framing == HTTP_BODY_LENGTH && h->content_length <= LIMIT_REPLAY_LEAST_BYTES));
}

bool unsent_is_refusal(const struct endpoint *from, const struct http_head *answer)
{
    struct str value;

    return answer->status == 503 && from && from->is_mesh && http_get(answer, HEADER, &value) &&
           (str_eq(value, WITHDRAWN) || str_eq(value, RECONNECT));
}

/* Only a connection from before minHealthPercent asks an endpoint that ignores health to refuse. */
bool unsent_needs_new_connection(const struct endpoint *from, const struct http_head *refusal)
{
    struct str value;

    return from->is_gateway || from->ignores_health ||
           (http_get(refusal, HEADER, &value) && str_eq(value, RECONNECT));
}

bool unsent_is_reported(struct exchange *x)
{
    const struct http_head *h = &x->attempt->stream->in_head;
    struct cluster_view *v;
    struct str value;

    if (!may_carry(x, h) || !x->info.endpoint || !x->info.endpoint->is_mesh ||
        !http_get(h, HEADER, &value) ||
        !(x->info.endpoint->is_gateway ||
          pick_has_others(x->worker, x->info.cluster, &x->info.upstream_host) ||
          retry_awaits_endpoint(x)))
        return false;
    v = worker_view(x->worker, x->info.cluster);
    if (x->info.endpoint->is_gateway)
        pinned_note_unsent(x->attempt);
    else if (!v->shows_outliers) /* else outlierDetection decides */
        endpoint_connect_failed(v, &x->info.upstream_host, loop_now_ms(x->worker->loop));
    str_fit(x->info.failure, sizeof(x->info.failure),
            STR("the application there cannot be reached"));
    return true;
}

bool unsent_strip(const struct exchange *x, struct http_head *answer)
{
    const size_t count = answer->count;

    if (may_carry(x, answer))
        http_remove(answer, HEADER);
    if (answer->status >= 500)
        http_remove(answer, OWN_ERROR);
    return answer->count < count && x->info.endpoint && x->info.endpoint->is_mesh;
}
