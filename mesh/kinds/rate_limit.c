#include "mesh/kinds/rate_limit.h"

#include "mesh/kinds/check.h"

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */


static const struct field key_fields[] = {
    {"sourceIp", FIELD_BOOL, SCHEMA_AT(rate_limit_key, source_ip), .oneof = "key",
     .editor = EDITOR_FREE,
     .meaning = "One bucket for each address of a client; of IPv6, for each /64."},
    {"principal", FIELD_BOOL, SCHEMA_AT(rate_limit_key, principal), .oneof = "key",
     .editor = EDITOR_FREE,
     .meaning = "One bucket for each identity of a peer; those without one share a bucket."},
    {"header", FIELD_STRING, SCHEMA_AT(rate_limit_key, header), .check = common_check_token,
     .oneof = "key", .editor = EDITOR_FREE,
     .meaning = "One bucket for each value of this header; requests without it share a bucket."},
    {"claim", FIELD_STRING, SCHEMA_AT(rate_limit_key, claim), .oneof = "key",
     .editor = EDITOR_FREE, .since = "0.4.0",
     .meaning = "One bucket for each value of this claim of the verified token, with '.' between nested names; "
                "requests without it share a bucket."},
};
static SCHEMA(key_schema, "RateLimitKey", rate_limit_key, key_fields);

static const struct field_value header_values[] = {
    SCHEMA_VALUE("OFF", RATE_LIMIT_HEADERS_OFF),
    SCHEMA_VALUE("ON", RATE_LIMIT_HEADERS_ON),
    {.name = NULL},
};

static const struct field_value scope_values[] = {
    SCHEMA_VALUE("workload", RATE_LIMIT_WORKLOAD),
    SCHEMA_VALUE("service", RATE_LIMIT_SERVICE),
    {.name = NULL},
};

static const struct field rule_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(rate_limit_rule, name), .flags = FIELD_REQUIRED,
     .check = common_check_label, .editor = EDITOR_FREE,
     .meaning = "Name of the limit in metrics, unique."},
    {"route", FIELD_STRING, SCHEMA_AT(rate_limit_rule, route), .editor = EDITOR_FREE,
     .meaning = "Name of the http rule of a VirtualService that it is for, at a gateway; all "
                "requests when not given. A delegate's rule is named ROOT-OWN."},
    {"pathPrefix", FIELD_STRING, SCHEMA_AT(rate_limit_rule, path_prefix),
     .editor = EDITOR_FREE, .since = "0.4.0",
     .meaning = "Beginning of the paths that it is for, in any case and in the spellings that a DENY rule matches; all "
                "requests when not given."},
    {"key", FIELD_MESSAGE, SCHEMA_AT(rate_limit_rule, key), .message = &key_schema,
     .editor = EDITOR_FREE,
     .meaning = "What tells clients apart; one bucket for all when not given."},
    {"scope", FIELD_ENUM, SCHEMA_AT(rate_limit_rule, scope), .values = scope_values,
     .editor = EDITOR_FREE, .since = "0.4.0",
     .meaning = "Whether the numbers are for each instance, or for all serving instances of a service together. "
                "Each instance allows a burst of at least one request."},
    {"requests", FIELD_UINT32, SCHEMA_AT(rate_limit_rule, requests), SCHEMA_BOUNDS(1, 1000000000),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Requests that fit in an interval."},
    {"interval", FIELD_DURATION, SCHEMA_AT(rate_limit_rule, interval_ns), .def = 1000000000,
     .editor = EDITOR_FREE, .meaning = "The interval; the bucket fills up evenly over it."},
    {"burst", FIELD_UINT32, SCHEMA_AT(rate_limit_rule, burst), SCHEMA_BOUNDS(1, 1000000000),
     .default_offset = offsetof(struct rate_limit_rule, requests),
     .flags = FIELD_BOUNDED | FIELD_ZERO_IS_DEFAULT, .editor = EDITOR_FREE,
     .meaning = "Requests that may come at once after a pause; `requests` when not given. A bucket must fill up "
                "within 366 days."},
    {"maxKeys", FIELD_UINT32, SCHEMA_AT(rate_limit_rule, keys_max), SCHEMA_BOUNDS(1, 1000000),
     .def = 10000, .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Buckets kept at once, at 40 to 80 bytes each. The longest unused one is evicted first, and its "
                "client starts again with a full one. A change of this field, the key or the name refills all."},
    {"status", FIELD_UINT32, SCHEMA_AT(rate_limit_rule, status), SCHEMA_BOUNDS(400, 599),
     .def = 429, .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Status of the response to a refused request, which has the body local_rate_limited and the header "
                "x-envoy-ratelimited."},
    {"responseHeaders", FIELD_ENUM, SCHEMA_AT(rate_limit_rule, headers), .values = header_values,
     .def = RATE_LIMIT_HEADERS_ON, .editor = EDITOR_FREE,
     .meaning = "Whether answers carry ratelimit-limit, ratelimit-remaining and ratelimit-reset, and "
                "refusals retry-after."},
};
static SCHEMA(rule_schema, "RateLimitRule", rate_limit_rule, rule_fields);

static const struct field rate_limit_fields[] = {
    POLICY_TARGET_ROWS(rate_limit, EDITOR_FREE),
    {"limits", FIELD_MESSAGES, SCHEMA_LIST(rate_limit, limits), .message = &rule_schema, .most = 64,
     .flags = FIELD_REQUIRED, .editor = EDITOR_FREE,
     .meaning = "Limits; a request needs room in every one that fits."},
};
SCHEMA(rate_limit_schema, "RateLimit", rate_limit, rate_limit_fields);

/* clang-format on */

/* Nobody waits longer for a bucket, and moments are numbers (proxy/worker/gcra.h). */
/* Limit (Documents): Days in which an empty bucket of a RateLimit refills.
 * If exceeded: WEFT1205. */
#define FILL_MAX_DAYS 366
#define DAY_NS        86400e9

static void check_fill(const struct check *c, const struct rate_limit_rule *l)
{
    if (l->requests && l->interval_ns > 0 &&
        (double)l->interval_ns / l->requests * l->burst > FILL_MAX_DAYS * DAY_NS)
        FAIL(c, l->node, FIND_VALUE,
             "limit \"%.*s\" fills its bucket in more than %d days; make burst or interval smaller", STR_ARG(l->name),
             FILL_MAX_DAYS);
}

static bool has_any_of(struct str text, const char *letters)
{
    while (*letters && !memchr(text.p, *letters, text.n))
        letters++;
    return *letters != '\0';
}

bool rate_limit_is_shared(const struct rate_limit *r)
{
    for (size_t i = 0; i < r->limits_count; i++) {
        if (r->limits[i].scope == RATE_LIMIT_SERVICE)
            return true;
    }
    return false;
}

void rate_limit_validate(const struct check *c, const void *spec)
{
    const struct rate_limit *r = spec;

    check_target(c, &r->target);
    for (size_t i = 0; i < r->limits_count; i++) {
        const struct rate_limit_rule *l = &r->limits[i];

        check_fill(c, l);
        if (l->path_prefix.n > 0 && (l->path_prefix.p[0] != '/' || has_any_of(l->path_prefix, "*?#")))
            FAIL(c, check_member(l->node, "pathPrefix"), FIND_VALUE,
                 "pathPrefix must begin with '/', and has no wildcard or query");
        else if (l->path_prefix.n > 0 && (has_any_of(l->path_prefix, " \t\n") || str_contains(l->path_prefix, ",/")))
            UNSAFE(c, FIND_NEVER_MATCHES, check_member(l->node, "pathPrefix"),
                   "\"%.*s\" never matches (a limit has one path, without a space)", STR_ARG(l->path_prefix));
        if (l->key && !l->key->source_ip && !l->key->principal && !l->key->header.n && !l->key->claim.n)
            FAIL(c, l->key->node, FIND_REQUIRED, "key needs sourceIp, principal, header or claim");
        if (l->key && l->scope == RATE_LIMIT_SERVICE)
            FAIL(c, check_member(l->node, "scope"), FIND_VALUE,
                 "a limit with a key cannot have the scope service: one client's calls do not spread evenly over the "
                 "instances");
        for (size_t j = 0; j < i; j++) {
            if (l->name.n && str_eq(l->name, r->limits[j].name)) {
                FAIL(c, check_member(l->node, "name"), FIND_VALUE, "\"%.*s\" is given twice",
                     STR_ARG(l->name));
                break;
            }
        }
    }
}
