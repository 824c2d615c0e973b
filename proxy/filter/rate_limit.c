/* The filter for RateLimit, with the replies of Envoy's local rate limit. A request is charged to
 * all matching limits or to none. The filter runs after CORS, so a preflight costs nothing and a
 * browser can read a refusal.
 */
#include "proxy/worker/rate_limit.h"

#include "proxy/auth/limit_match.h"
#include "proxy/filter/table.h"
#include "proxy/telemetry/attributes.h"
#include "proxy/wire/grpc_status.h"
#include "proxy/worker/worker.h"

#define NETWORK6_BYTES 8 /* of a client's address: a host has all of a /64 to choose from */

/* The limit that response headers describe; NULL: none. */
struct limit_note {
    const struct limit *limit;
    uint32_t remaining;
    int64_t reset_ms;
};

static struct limit_note *note_of(struct filter_run *r)
{
    return (void *)r->state;
}

/* Of a list, the first element counts. */
static struct str claim_of(const struct stream_info *s, struct str path)
{
    const struct node *n = s->token ? node_get(s->token->claims, path) : NULL;

    if (!n && s->token) /* a name may have dots, as a URL does */
        n = claim_find(s->token->claims, path, STR("."));
    if (n && n->kind == NODE_LIST)
        n = n->first;
    if (n && str_eq(path, STR("sub"))) /* it is unique only within its issuer */
        return arena_printf(s->arena, "%zu:%.*s%.*s", s->token->issuer.n, STR_ARG(s->token->issuer),
                            STR_ARG(n->text));
    return n ? n->text : STR_NONE;
}

static struct str key_of(const struct filter_run *r, const struct limit *l)
{
    static const enum attribute keys[] = {
        [LIMIT_KEY_ADDRESS] = ATTRIBUTE_DOWNSTREAM_REMOTE_IP,
        [LIMIT_KEY_PRINCIPAL] = ATTRIBUTE_DOWNSTREAM_PEER_URI_SAN,
        [LIMIT_KEY_HEADER] = ATTRIBUTE_REQ,
        [LIMIT_KEY_CLAIM] = ATTRIBUTE_NONE,
    };
    struct attribute_ref a = {.id = keys[l->key], .name = l->header};
    struct attribute_value v;

    if (l->key == LIMIT_KEY_CLAIM)
        return claim_of(r->chain->info, l->header);
    if (a.id == ATTRIBUTE_NONE)
        return STR_NONE;
    v = attribute_get(r->chain->info, &a, NULL); /* these attributes need no scratch buffer */
    if (!v.is_there)
        return STR_NONE; /* requests without the key share a bucket */
    if (attribute_kind(a.id) == VALUE_IP)
        return (struct str){(const char *)v.address->ip,
                            v.address->family == 6 ? NETWORK6_BYTES : 4};
    return v.text;
}

static struct limiter *limiter_of(struct filter_run *r, const struct limit *l)
{
    struct worker *w = r->chain->worker;

    return limiter_get(&w->limiters, &w->proxy->limiters, l, loop_now_ms(w->loop));
}

/* Response headers describe the limit with the least left. */
static void remember(struct filter_run *r, const struct limit *l, const struct gcra_verdict *v)
{
    struct limit_note *n = note_of(r);

    if (!l->has_headers || (v->allowed && n->limit && n->remaining <= v->remaining))
        return;
    *n = (struct limit_note){l, v->remaining, v->reset_ms};
}

static struct str seconds(struct filter_run *r, int64_t ms)
{
    return arena_printf(r->chain->info->arena, "%lld", (long long)(ms + 999) / 1000);
}

/* Refuse by `l`, and refund the limits before it. */
static enum filter_verdict refuse(struct filter_run *r, const struct limit *l,
                                  const struct gcra_verdict *v, struct filter_answer *answer)
{
    for (const struct limit *at = r->instance->config; at < l; at++) {
        if (limit_matches(r->chain->info, at))
            limiter_give_back(limiter_of(r, at), at, key_of(r, at));
    }
    limiter_count(limiter_of(r, l), false);
    *note_of(r) = (struct limit_note){0};
    remember(r, l, v);
    filter_refusal(r, OUTCOME_RATE_LIMITED, l->status, GRPC_UNAVAILABLE, answer);
    /* callers do not try again by default */
    http_add(&answer->head, STR("x-envoy-ratelimited"), STR("true"));
    if (l->has_headers)
        http_add(&answer->head, STR("retry-after"), seconds(r, MAX(v->retry_ms, 1)));
    return FILTER_REPLY;
}

static enum filter_verdict begin(struct filter_run *r, struct filter_answer *answer)
{
    const struct limit *limits = r->instance->config, *end = limits + r->instance->count;

    for (const struct limit *l = limits; l < end; l++) {
        struct gcra_verdict v;

        if (!limit_matches(r->chain->info, l))
            continue;
        v = limiter_take(limiter_of(r, l), l, key_of(r, l), loop_now_ms(r->chain->worker->loop));
        if (!v.allowed)
            return refuse(r, l, &v, answer);
        remember(r, l, &v);
    }
    for (const struct limit *l = limits; l < end; l++) {
        if (limit_matches(r->chain->info, l))
            limiter_count(limiter_of(r, l), true);
    }
    return FILTER_CONTINUE;
}

static void on_response(struct filter_run *r, struct http_head *h)
{
    const struct limit_note *n = note_of(r);

    if (!n->limit)
        return;
    http_set(h, STR("ratelimit-limit"), arena_printf(r->chain->info->arena, "%u", n->limit->burst));
    http_set(h, STR("ratelimit-remaining"),
             arena_printf(r->chain->info->arena, "%u", n->remaining));
    http_set(h, STR("ratelimit-reset"), seconds(r, n->reset_ms));
}

const struct filter rate_limit_filter = {.name = "rate_limit",
                                         .state_bytes = sizeof(struct limit_note),
                                         .begin = begin,
                                         .response = on_response};
