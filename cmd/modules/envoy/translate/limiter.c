/* The buckets of one rate limit. Envoy keeps buckets in a filter chain and cannot share them, so
 * each limit has a listener of its own, which all chains ask (limits.c). It responds 204 or 429.
 *
 * Its socket is beside Envoy's admin socket, where no other account can take its place. An Envoy
 * without that folder, which weft status reports, gets an abstract one. So a request counts only if
 * its key comes in a header with a secret name. The record (drain.c) keeps that for as long as the
 * limit stays the same:
 *
 *     "limits": {DIGEST OF A LIMIT: SECRET} */
#include "cmd/modules/envoy/translate/parts.h"

#include "cmd/modules/envoy/translate/node.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"

#define FILL_NS_MIN 50000000 /* of a token bucket, in Envoy */
#define ALWAYS_PPM  1000000u
#define NAME_BYTES  16u

/* Envoy fills a bucket continuously, so a longer interval with more tokens means the same. */
static void fill_bucket(struct msg m, const struct limit *limit, uint64_t burst, uint64_t requests)
{
    const int64_t scale = (FILL_NS_MIN + limit->interval_ns - 1) / limit->interval_ns;

    msg_uint(m, "max_tokens", burst);
    msg_uint(m, "tokens_per_fill", MIN(requests * (uint64_t)scale, UINT32_MAX));
    msg_duration(m, "fill_interval", limit->interval_ns * scale / 1000000);
}

/* An entry without a value gives each value its own bucket. */
static void fill_filter(struct msg m, const struct limit *limit, struct str header)
{
    struct msg key = msg_at(m, "rate_limits[].actions[].request_headers"),
               descriptor = msg_at(m, "descriptors[]");

    msg_text(m, "stat_prefix", limit->object);
    msg_text(key, "header_name", header);
    msg_word(key, "descriptor_key", "key");
    msg_word(descriptor, "entries[].key", "key");
    fill_bucket(msg_at(descriptor, "token_bucket"), limit, limit->burst, limit->requests);
    msg_uint(m, "max_dynamic_descriptors", limit->keys_max);
    /* Envoy requires a bucket for the requests without a key. */
    fill_bucket(msg_at(m, "token_bucket"), limit, UINT32_MAX, UINT32_MAX);
    msg_bool(m, "always_consume_default_token_bucket", false);
    envoy_fraction(msg_at(m, "filter_enabled.default_value"), ALWAYS_PPM);
    envoy_fraction(msg_at(m, "filter_enforced.default_value"), ALWAYS_PPM);
    msg_word(m, "enable_x_ratelimit_headers", "DRAFT_VERSION_03");
}

static void fill_chain(struct msg chain, const struct limit *limit, struct str header)
{
    struct msg m =
        msg_extension(chain, "filters[]", ENVOY_MANAGER_FILTER, MSG_HTTP_CONNECTION_MANAGER);
    struct msg vhost = msg_at(m, "route_config.virtual_hosts[]"), route = msg_at(vhost, "routes[]");

    msg_word(m, "stat_prefix", "weft-limits");
    msg_bool(m, "generate_request_id", false);
    msg_word(vhost, "name", "*");
    msg_word(vhost, "domains[]", "*");
    msg_word(route, "match.prefix", "/");
    msg_uint(route, "direct_response.status", 204);
    fill_filter(msg_extension(m, "http_filters[]", "envoy.filters.http.local_ratelimit",
                              MSG_LOCAL_RATE_LIMIT),
                limit, header);
    (void)msg_extension(m, "http_filters[]", "envoy.filters.http.router", MSG_ROUTER);
}

static void fill_cluster(struct msg m, struct str name, struct str socket)
{
    struct msg bounds = msg_at(m, "circuit_breakers.thresholds[]");

    msg_duration(m, "connect_timeout", LIMIT_CONNECT_MS);
    msg_text(m, "load_assignment.cluster_name", name);
    envoy_address(msg_at(m, "load_assignment.endpoints[].lb_endpoints[].endpoint.address"), NULL,
                  socket);
    (void)msg_at(envoy_http_options(m), "explicit_http_config.http2_protocol_options");
    msg_uint(bounds, "max_pending_requests", UINT32_MAX);
    msg_uint(bounds, "max_requests", UINT32_MAX);
    msg_uint(bounds, "max_retries", UINT32_MAX);
}

static struct str hash_of(struct arena *a, struct str text)
{
    uint8_t hash[HASH_BYTES];
    struct buf hex;

    hash_sha256(text, hash);
    buf_init(&hex, 2 * NAME_BYTES + 1);
    hex_encode(&hex, hash, NAME_BYTES);
    text = arena_str(a, buf_str(&hex));
    buf_done(&hex);
    return text;
}

/* A limit that was deleted and comes back gets another secret, and so full buckets. */
static struct str secret_of(struct translator *t, const struct limit *limit)
{
    struct arena *a = &t->arena;
    struct drains *d = &t->drains;
    const struct str id =
        envoy_digest(a, arena_printf(a, "%.*s %u %u %lld", STR_ARG(limit->bucket), limit->requests,
                                     limit->burst, (long long)limit->interval_ns));
    struct node *secret = map_get(&d->present[RECORD_LIMITS], id);

    if (!secret) {
        const struct node *former = map_get(&d->former[RECORD_LIMITS], id);
        const struct str seed =
            arena_printf(a, "%.*s %.*s %lld", STR_ARG(id), STR_ARG(hash_of(a, t->in->ticket_key)),
                         (long long)t->in->now_ms);

        secret = node_string(a, former ? former->text : hash_of(a, seed));
    }
    return envoy_record(t, RECORD_LIMITS, id, secret)->text;
}

struct envoy_limiter envoy_limiter(struct translator *t, const struct limit *limit)
{
    const struct str secret = secret_of(t, limit);
    const struct str folder = t->in->socket_folder;
    /* With a folder it is another listener, which stands before the abstract one goes. */
    const struct str hash =
        hash_of(&t->arena, arena_printf(&t->arena, "%.*s %d", STR_ARG(secret), folder.n > 0));
    const struct str name = arena_printf(&t->arena, ENVOY_LIMITER_PREFIX "%.*s", STR_ARG(hash));
    const struct str socket = folder.n > 0
                                  ? arena_printf(&t->arena, "%.*s/%.*s", STR_ARG(folder),
                                                 STR_ARG(str_sub(hash, 0, ENVOY_SOCKET_NAME_BYTES)))
                                  : arena_printf(&t->arena, "@%.*s", STR_ARG(name));
    struct msg m;

    if (envoy_resource(t, XDS_LISTENER, name, &m)) {
        envoy_address(msg_at(m, "address"), NULL, socket);
        fill_chain(msg_at(m, "filter_chains[]"), limit, secret);
    }
    if (envoy_resource(t, XDS_CLUSTER, name, &m))
        fill_cluster(m, name, socket);
    return (struct envoy_limiter){.cluster = name, .header = secret};
}
