/* Small messages that many resources have. */
#include "cmd/modules/envoy/translate/parts.h"

#include "proxy/http/unsent.h"

#define POLL_TIMEOUT_MS 10000

/* Envoy waits up to twice as long. A change takes two polls for each of its steps (rollout.h), but
 * each set of endpoints and each secret has a poll of its own. */
static int64_t poll_ms(enum xds_type type)
{
    if (type == XDS_ENDPOINTS || type == XDS_SECRET)
        return 2000;
    return type == XDS_LISTENER ? 250 : 1000;
}

void envoy_config_source(struct msg m, const struct envoy_source *s, enum xds_type type,
                         struct str name)
{
    msg_word(m, "resource_api_version", "V3");
    switch (s->api) {
    case ENVOY_GRPC:
    case ENVOY_DELTA:
        msg_at(m, "ads");
        break;
    case ENVOY_REST:
        m = msg_at(m, "api_config_source");
        msg_word(m, "api_type", "REST");
        msg_word(m, "transport_api_version", "V3");
        msg_word(m, "cluster_names[]", ENVOY_SERVER_CLUSTER);
        msg_duration(m, "refresh_delay", poll_ms(type));
        msg_duration(m, "request_timeout", POLL_TIMEOUT_MS);
        break;
    case ENVOY_FILES:
        msg_text(m, "path_config_source.path",
                 arena_printf(m.arena, "%.*s/%s", STR_ARG(s->directory),
                              str_cstr(envoy_file_name(m.arena, type, name))));
        break;
    }
}

void envoy_host_address(struct msg m, struct str host, uint16_t port)
{
    msg_text(m, "socket_address.address", host);
    msg_uint(m, "socket_address.port_value", port);
}

void envoy_address(struct msg m, const struct addr *at, struct str socket)
{
    char text[ADDR_TEXT_MAX];

    if (socket.n)
        msg_text(m, "pipe.path", socket);
    else
        envoy_host_address(m, arena_str(m.arena, str_from(addr_format_ip(at, text))), at->port);
}

void envoy_string_match(struct msg m, const struct match_string *s)
{
    if (s->kind == MATCH_EXACT || (s->kind == MATCH_REGEX && s->text.n == 0))
        msg_text(m, "exact", s->text);
    else if (s->kind == MATCH_PREFIX && s->text.n)
        msg_text(m, "prefix", s->text);
    else
        msg_text(m, "safe_regex.regex", s->kind == MATCH_REGEX ? s->text : STR(".*"));
}

void envoy_regex(struct buf *out, struct str text, const char *star)
{
    for (size_t i = 0; i < text.n; i++) {
        if (star && text.p[i] == '*') {
            buf_adds(out, star);
            continue;
        }
        if (str_has(STR("\\.+*?()|[]{}^$"), text.p[i]))
            buf_addc(out, '\\');
        buf_addc(out, text.p[i]);
    }
}

static void template_regex(struct buf *out, struct str form)
{
    while (form.n) {
        size_t n = str_starts(form, STR("{**}")) ? 4 : str_starts(form, STR("{*}")) ? 3 : 1;

        if (n == 1)
            envoy_regex(out, str_sub(form, 0, 1), NULL);
        else
            buf_adds(out, n == 4 ? ".*" : "[^/]+");
        form = str_sub(form, n, form.n);
    }
}

void envoy_pattern(struct msg m, const struct pattern *p, bool ignores_case)
{
    struct buf regex;

    if (p->kind == PATTERN_EXACT ||
        ((p->kind == PATTERN_PREFIX || p->kind == PATTERN_SUFFIX) && p->text.n)) {
        msg_text(m,
                 p->kind == PATTERN_EXACT    ? "exact"
                 : p->kind == PATTERN_PREFIX ? "prefix"
                                             : "suffix",
                 p->text);
        if (ignores_case)
            msg_bool(m, "ignore_case", true);
        return;
    }
    buf_init(&regex, SIZE_MAX / 2);
    if (ignores_case && p->kind == PATTERN_TEMPLATE)
        buf_adds(&regex, "(?i)");
    if (p->kind == PATTERN_TEMPLATE)
        template_regex(&regex, p->text);
    else if (p->kind == PATTERN_GLOB)
        envoy_regex(&regex, p->text, ".*");
    else
        buf_adds(&regex, ".+");
    msg_text(m, "safe_regex.regex", arena_str(m.arena, buf_str(&regex)));
    buf_done(&regex);
}

void envoy_claim(struct msg m, struct str claim, struct msg string_match)
{
    size_t at;

    msg_word(m, "filter", ENVOY_JWT_FILTER);
    msg_word(m, "path[].key", ENVOY_JWT_PAYLOAD);
    for (; str_find(claim, STR("]["), &at); claim = str_sub(claim, at + 2, claim.n))
        msg_text(m, "path[].key", str_sub(claim, 0, at));
    msg_text(m, "path[].key", claim);
    msg_put(m, "value.or_match.value_matchers[].string_match",
            node_copy(m.arena, string_match.node));
    msg_put(m, "value.or_match.value_matchers[].list_match.one_of.string_match", string_match.node);
}

/* Source: envoy.type.v3.StatusCode. */
static bool is_defined(unsigned status)
{
    static const unsigned ranges[][2] = {{100, 100}, {200, 208}, {226, 226}, {300, 305},
                                         {307, 308}, {400, 417}, {421, 424}, {426, 426},
                                         {428, 429}, {431, 431}, {500, 508}, {510, 511}};

    for (size_t i = 0; i < COUNT(ranges); i++) {
        if (status >= ranges[i][0] && status <= ranges[i][1])
            return true;
    }
    return false;
}

void envoy_status(struct translator *t, struct msg m, unsigned status, unsigned otherwise,
                  struct str subject)
{
    if (!is_defined(status))
        envoy_problem(
            t, "%.*s: Envoy does not know the status %u, and responds with %u; use a common one",
            STR_ARG(subject), status, otherwise);
    msg_uint(m, "code", is_defined(status) ? status : otherwise);
}

uint64_t envoy_at_most(struct translator *t, uint64_t value, uint64_t max, struct str subject,
                       const char *field)
{
    if (value > max)
        envoy_problem(t, "%.*s: for Envoy, %s is lowered to its limit of %llu; write no more",
                      STR_ARG(subject), field, (unsigned long long)max);
    return MIN(value, max);
}

void envoy_match_unsent(struct msg m)
{
    msg_word(m, "name", UNSENT_HEADER);
    msg_bool(m, "present_match", true);
}

void envoy_fraction(struct msg m, uint32_t ppm)
{
    msg_uint(m, "numerator", ppm);
    msg_word(m, "denominator", "MILLION");
}

void envoy_grpc_service(struct msg m, struct str cluster, struct str authority, int64_t timeout_ms)
{
    msg_text(m, "envoy_grpc.cluster_name", cluster);
    msg_opt_text(m, "envoy_grpc.authority", authority);
    msg_opt_duration(m, "timeout", timeout_ms);
}

void envoy_http_uri(struct msg m, struct str uri, struct str cluster, int64_t timeout_ms)
{
    msg_text(m, "uri", uri);
    msg_text(m, "cluster", cluster);
    msg_duration(m, "timeout", timeout_ms);
}

struct msg envoy_http_options(struct msg cluster)
{
    struct msg all = msg_at(cluster, "typed_extension_protocol_options");

    return msg_any(msg_entry(all, STR("envoy.extensions.upstreams.http.v3.HttpProtocolOptions")),
                   MSG_HTTP_PROTOCOL_OPTIONS);
}
