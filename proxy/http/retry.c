#include "proxy/http/retry.h"

#include "proxy/http/exchange_parts.h"

#define MARK  STR("x-weft-retried")
#define NEVER STR("never")

void retry_count_request(struct exchange *x)
{
    const struct cluster *c = x->info.cluster;

    if (x->retry->attempts > 0 && retry_window_applies(c))
        retry_window_count(&worker_view(x->worker, c)->breaker->window, c, exchange_now(x));
}

static void release(struct retry_hold *h)
{
    if (h->is_counted)
        breaker_leave(h->breaker, BREAKER_RETRIES);
    breaker_unref(h->breaker);
    *h = (struct retry_hold){0};
}

/* A request that no application has seen has added no load. */
static bool was_delivered(const struct exchange *x, enum outcome why)
{
    return x->attempt->head_sent && why != OUTCOME_CONNECT_FAILED &&
           why != OUTCOME_UPSTREAM_REFUSED;
}

static bool is_marked(const struct exchange *x, const struct http_head *head)
{
    struct str value;

    return head && x->info.endpoint && x->info.endpoint->is_mesh && http_get(head, MARK, &value);
}

/* The retry would give up its place in one queue for the end of another. */
static bool adds_to_overload(const struct exchange *x, enum outcome why)
{
    const struct picked *to = &x->attempt->to;

    return why == OUTCOME_TRY_TIMEOUT && to->adaptive_view && retry_has_default_budget(x) &&
           adaptive_is_overloaded(&to->block->adaptive, x->retry->per_try_timeout_ms);
}

static bool take(struct exchange *x, enum outcome why, const struct http_head *head)
{
    const struct cluster *c = x->info.cluster;
    struct retry_hold *h = &x->retry_hold;

    h->breaker = breaker_ref(worker_view(x->worker, c)->breaker);
    if (breaker_counts(&c->limits, BREAKER_RETRIES)) {
        h->is_counted = breaker_take(h->breaker, BREAKER_RETRIES, &c->limits);
        if (!h->is_counted)
            return false;
    }
    if (!retry_window_applies(c) || !was_delivered(x, why) ||
        (!adds_to_overload(x, why) && retry_window_take(&h->breaker->window, c, !is_marked(x, head),
                                                        exchange_now(x), &h->ticket)))
        return true;
    atomic_fetch_add_explicit(&h->breaker->overflows[BREAKER_RETRIES], 1, memory_order_relaxed);
    return false;
}

bool retry_begin(struct exchange *x, enum outcome why, const struct http_head *head)
{
    /* A retry that reached no application passes its ticket on to the next one. */
    struct retry_ticket kept =
        was_delivered(x, why) ? (struct retry_ticket){0} : x->retry_hold.ticket;

    release(&x->retry_hold);
    x->retry_hold.ticket = kept;
    if (take(x, why, head))
        return true;
    release(&x->retry_hold);
    x->info.flags |= RF_UO;
    return false;
}

bool retry_awaits_endpoint(const struct exchange *x)
{
    return x->retry->awaits_endpoint && x->retries < x->retry->attempts && !x->replay_off;
}

bool retry_has_default_budget(const struct exchange *x)
{
    const struct cluster *c = x->info.cluster;

    return retry_window_applies(c) && !c->limits.has_retry_budget &&
           !breaker_counts(&c->limits, BREAKER_RETRIES);
}

static bool has_succeeded(const struct exchange *x)
{
    const struct stream_info *s = &x->info;

    return s->outcome == OUTCOME_ANSWERED && !(s->flags & RF_URX) && s->status < 500 &&
           (s->grpc_status < 0 || grpc_http_status(s->grpc_status) < 500);
}

void retry_end(struct exchange *x)
{
    struct retry_hold *h = &x->retry_hold;

    if (!h->breaker)
        return;
    if (has_succeeded(x))
        retry_window_return(&h->breaker->window, &h->ticket);
    release(h);
}

void retry_give_up(const struct exchange *x)
{
    atomic_llong *latest = &x->worker->proxy->given_up_call_ms;

    if (x->client->info.kind == LISTENER_OUTBOUND &&
        x->info.started_ms > atomic_load_explicit(latest, memory_order_relaxed))
        atomic_store_explicit(latest, x->info.started_ms, memory_order_relaxed);
}

void retry_forbid(const struct connection_info *client, struct http_head *error)
{
    if (client->is_mutual)
        http_set(error, MARK, NEVER);
}

bool retry_is_forbidden(const struct exchange *x, const struct http_head *response)
{
    struct str value;

    return is_marked(x, response) && http_get(response, MARK, &value) && str_eq(value, NEVER);
}

void retry_mark(const struct exchange *x, struct http_head *response)
{
    const struct connection_info *client = &x->client->info;

    if (response->status < 500 &&
        (!x->info.is_grpc || grpc_status(response->fields, response->count) <= 0))
        return;
    http_remove(response, MARK);
    if (retry_is_forbidden(x, &x->attempt->stream->in_head))
        retry_forbid(client, response);
    else if (client->kind == LISTENER_INBOUND && client->is_mutual &&
             atomic_load_explicit(&x->worker->proxy->given_up_call_ms, memory_order_relaxed) >=
                 x->info.started_ms)
        http_add(response, MARK, STR("1"));
}
