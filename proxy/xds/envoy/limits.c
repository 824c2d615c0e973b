/* RateLimits as Envoy's local rate limits. Limits that respond alike share a filter.
 *
 * For each limit, it describes a request by a list of entries. The limit applies if that equals
 * one of its descriptors, in which an entry without a value gives each value its own bucket. */
#include "proxy/xds/envoy/parts.h"

#define FILL_NS_MIN   50000000 /* of a token bucket, in Envoy */
#define ALWAYS_PPM    1000000u
#define NETWORK6_BITS 64u /* of a client's address: a host has all of a /64 to choose from */
#define ABSENT        "-" /* requests without the key share a bucket */

/* Envoy fills a bucket continuously, so a longer interval with more tokens means the same. */
static void fill_bucket(struct msg m, const struct limit *limit, uint64_t burst, uint64_t requests)
{
    const int64_t scale = (FILL_NS_MIN + limit->interval_ns - 1) / limit->interval_ns;

    msg_uint(m, "max_tokens", burst);
    msg_uint(m, "tokens_per_fill", MIN(requests * (uint64_t)scale, UINT32_MAX));
    msg_duration(m, "fill_interval", limit->interval_ns * scale / 1000000);
}

static void add_entry(struct msg descriptor, const char *key, struct str value)
{
    struct msg m = msg_at(descriptor, "entries[]");

    msg_word(m, "key", key);
    msg_opt_text(m, "value", value);
}

/* The caller appends the path of the value. */
static struct msg add_metadata(struct msg actions, const char *key, const char *filter)
{
    struct msg m = msg_at(actions, "actions[].metadata");

    msg_word(m, "descriptor_key", key);
    msg_word(m, "metadata_key.key", filter);
    msg_word(m, "default_value", ABSENT);
    return m;
}

static void add_claim(struct msg actions, struct str claim)
{
    struct msg m = add_metadata(actions, "key", ENVOY_JWT_FILTER);
    const bool is_url = str_has(claim, '/');

    msg_word(m, "metadata_key.path[].key", ENVOY_JWT_PAYLOAD);
    for (struct str step; !is_url && str_cut(&claim, '.', &step);)
        msg_text(m, "metadata_key.path[].key", step.n ? step : STR(ABSENT));
    msg_text(m, "metadata_key.path[].key", claim.n ? claim : STR(ABSENT));
}

static void add_key(struct translator *t, struct msg actions, struct msg descriptor,
                    const struct limit *limit)
{
    struct msg m;

    switch (limit->key) {
    case LIMIT_KEY_NONE:
        return;
    case LIMIT_KEY_ADDRESS:
        if (t->listener->kind == LISTENER_INBOUND) {
            msg_text(add_metadata(actions, "key", ENVOY_METADATA), "metadata_key.path[].key",
                     envoy_reading(t, STR(ENVOY_NETWORK)));
            break;
        }
        msg_uint(actions, "actions[].masked_remote_address.v6_prefix_mask_len", NETWORK6_BITS);
        add_entry(descriptor, "masked_remote_address", STR_NONE);
        return;
    case LIMIT_KEY_PRINCIPAL:
        msg_text(add_metadata(actions, "key", ENVOY_METADATA), "metadata_key.path[].key",
                 envoy_reading(t, STR(ENVOY_PEER)));
        break;
    case LIMIT_KEY_HEADER:
        m = msg_at(actions, "actions[].request_headers");
        msg_text(m, "header_name", limit->header);
        msg_word(m, "descriptor_key", "key");
        msg_bool(m, "skip_if_absent", true);
        break;
    case LIMIT_KEY_CLAIM:
        add_claim(actions, limit->header);
        break;
    }
    add_entry(descriptor, "key", STR_NONE);
}

static void add_descriptors(struct translator *t, struct msg filter, const struct limit *limit)
{
    const struct str name =
        arena_printf(filter.arena, "%.*s/%.*s", STR_ARG(limit->object), STR_ARG(limit->name));
    struct msg actions = msg_at(filter, "rate_limits[]"), one = msg_at(filter, "descriptors[]"), m;

    fill_bucket(msg_at(one, "token_bucket"), limit, limit->burst, limit->requests);
    msg_text(actions, "actions[].generic_key.descriptor_value", name);
    add_entry(one, "generic_key", name);
    if (limit->rule.n) {
        m = add_metadata(actions, "rule", ENVOY_METADATA);
        msg_word(m, "metadata_key.path[].key", ENVOY_RULE);
        msg_word(m, "source", "ROUTE_ENTRY");
        add_entry(one, "rule", limit->rule);
    }
    if (limit->path_prefix.n) {
        msg_text(add_metadata(actions, "path", ENVOY_METADATA), "metadata_key.path[].key",
                 envoy_reading(t, limit->path_prefix));
        add_entry(one, "path", STR("yes"));
    }
    if (limit->key == LIMIT_KEY_HEADER) /* for requests without it */
        msg_put(filter, "descriptors[]", node_copy(filter.arena, one.node));
    add_key(t, actions, one, limit);
}

static bool responds_alike(const struct limit *a, const struct limit *b)
{
    return a->status == b->status && a->has_headers == b->has_headers;
}

/* For `first` and those of the later limits that respond alike. */
static struct msg make_filter(struct translator *t, const struct listener *l,
                              const struct limit *first)
{
    struct msg m = msg_any(msg_new(&t->arena), MSG_LOCAL_RATE_LIMIT),
               header = msg_at(m, "response_headers_to_add[].header");
    uint32_t keys = 0;

    msg_text(m, "stat_prefix", first->object);
    envoy_status(t, msg_at(m, "status"), first->status, 429,
                 arena_printf(m.arena, "RateLimit %.*s", STR_ARG(first->object)));
    msg_word(header, "key", "x-envoy-ratelimited");
    msg_word(header, "value", "true");
    /* Envoy requires a bucket for the requests to which no limit applies. */
    fill_bucket(msg_at(m, "token_bucket"), first, UINT32_MAX, UINT32_MAX);
    msg_bool(m, "always_consume_default_token_bucket", false);
    for (const struct limit *limit = first; limit < l->limits + l->limit_count; limit++) {
        if (!responds_alike(first, limit))
            continue;
        add_descriptors(t, m, limit);
        keys = MAX(keys, limit->keys_max);
    }
    msg_uint(m, "max_dynamic_descriptors", keys); /* for each descriptor */
    envoy_fraction(msg_at(m, "filter_enabled.default_value"), ALWAYS_PPM);
    envoy_fraction(msg_at(m, "filter_enforced.default_value"), ALWAYS_PPM);
    if (first->has_headers)
        msg_word(m, "enable_x_ratelimit_headers", "DRAFT_VERSION_03");
    return m;
}

/* In the route table, every change of a route or policy would fill the buckets. */
static void add_filter(struct translator *t, struct msg manager, const struct listener *l,
                       size_t number, struct msg config)
{
    envoy_discovered_filter(
        t, manager,
        &(struct discovered_filter){
            .name = arena_printf(&t->arena, "%.*s.limits.%zu", STR_ARG(l->name), number),
            .type = MSG_LOCAL_RATE_LIMIT,
            .config = config});
}

static bool is_counted_at(const struct listener *l, const struct limit *limit)
{
    for (size_t i = 0; l->http && i < l->http->vhost_count; i++) {
        const struct vhost *v = l->http->vhosts[i];

        for (size_t k = 0; k < v->route_count; k++) {
            if (!v->routes[k].is_early_redirect && str_eq(v->routes[k].rule, limit->rule))
                return true;
        }
    }
    return limit->rule.n == 0;
}

/* Each filter chain has buckets of its own, and Envoy has no way to share them. */
static void report_buckets(struct translator *t, const struct listener *l,
                           const struct limit *limit)
{
    if (is_counted_at(l, limit) && map_put(&t->buckets, limit->bucket, t))
        envoy_note(t, arena_printf(&t->arena, "RateLimit %.*s: Envoy counts requests separately %s",
                                   STR_ARG(limit->object),
                                   l->kind == LISTENER_GATEWAY
                                       ? "for each port and HTTPS server of a gateway"
                                       : "for each port, and for mutual TLS and plaintext"));
}

void envoy_limits(struct translator *t, struct msg manager, const struct listener *l)
{
    size_t count = 0;

    for (size_t i = 0; i < l->limit_count; i++) {
        size_t first = 0;

        report_buckets(t, l, &l->limits[i]);
        while (!responds_alike(&l->limits[first], &l->limits[i]))
            first++;
        if (first == i)
            add_filter(t, manager, l, count++, make_filter(t, l, &l->limits[i]));
    }
    if (count == 0 && l->kind != LISTENER_OUTBOUND)
        add_filter(t, manager, l, 0, (struct msg){0});
}
