#include "proxy/wire/http1_unusual.h"

/* Does the client depend on an upgrade other than WebSocket? Some libraries offer HTTP/2 or TLS
 * with every request, and do without. CUPS demands TLS with OPTIONS (RFC 2817 section 3.2). */
static bool needs_upgrade(const struct http_head *h)
{
    if (h->upgrade.n == 0 || h->http2_settings.n > 0)
        return false;
    if (str_starts_nocase(h->upgrade, STR("tls/")))
        return str_eq(h->path, STR("*"));
    return http_has_body(h) || !str_eq_nocase(h->upgrade, STR("websocket"));
}

/* An Icecast source sends its stream behind a head that declares no length. */
static bool has_unframed_body(const struct http_head *h)
{
    return h->framing == HTTP_BODY_NONE &&
           (h->expect_continue || str_eq(h->method, STR("SOURCE")) ||
            (str_eq(h->method, STR("PUT")) && http_count(h, STR("content-type")) > 0));
}

bool http1_is_unusual(const struct http_head *h)
{
    return h->target != HTTP_TARGET_PATH || http_is_connect(h) || h->has_connection_login ||
           needs_upgrade(h) || has_unframed_body(h);
}

/* Does the line begin with `name`, as leniently as any server reads it? */
static bool has_name(struct str line, struct str name)
{
    size_t matched = 0;

    for (size_t i = 0; i < line.n && matched < name.n; i++) {
        const char c = line.p[i] == '_' ? '-' : line.p[i];

        if ((uint8_t)c > ' ' && (c | 0x20) != name.p[matched++])
            return false;
    }
    return matched == name.n;
}

static bool is_plain_length(struct str line)
{
    struct str name;
    uint64_t length;

    if (!str_cut(&line, ':', &name))
        return false;
    if (str_eq_nocase(name, STR("content-length")))
        return str_uint(str_trim(line), 0, INT64_MAX, &length);
    return str_eq_nocase(name, STR("transfer-encoding")) &&
           str_eq_nocase(str_trim(line), STR("chunked"));
}

bool http1_may_have_two_lengths(struct str text)
{
    bool has_length = false, is_old = false;
    struct str line;

    for (bool is_first = true; str_cut(&text, '\n', &line); is_first = false) {
        if (str_ends(line, STR("\r")))
            line.n--;
        if (line.n == 0 && !is_first)
            break;
        /* Some servers end a line at a carriage return, or join a folded line to a length. */
        if (str_has(line, '\r') || (has_length && (uint8_t)line.p[0] <= ' '))
            return true;
        is_old |= is_first && str_ends(line, STR("HTTP/1.0"));
        if (has_name(line, STR("transfer-encoding")) && is_old)
            return true;
        if (!has_name(line, STR("transfer-encoding")) && !has_name(line, STR("content-length")))
            continue;
        if (has_length || !is_plain_length(line))
            return true;
        has_length = true;
    }
    return false;
}
