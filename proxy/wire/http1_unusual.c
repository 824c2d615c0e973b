#include "proxy/wire/http1_unusual.h"

/* Does the client depend on an upgrade that an exchange would remove or not follow? Some libraries
 * offer HTTP/2 or TLS with every request, and do without. CUPS demands TLS with OPTIONS (RFC 2817
 * section 3.2). Docker's sessions demand HTTP/2 without settings, and its servers may accept "tcp"
 * with 200. */
static bool needs_upgrade(const struct http_head *h)
{
    struct str settings;

    if (h->upgrade.n == 0 || str_eq_nocase(h->upgrade, STR("websocket")))
        return false;
    if (str_starts_nocase(h->upgrade, STR("tls/")))
        return str_eq(h->path, STR("*"));
    if (str_eq_nocase(h->upgrade, STR("h2c")))
        return str_eq(h->method, STR("POST")) && !http_has_body(h) &&
               !http_field_get(h, STR("http2-settings"), &settings);
    return str_eq_nocase(h->upgrade, STR("tcp")) ||
           (http_has_body(h) && http_may_change_to(h->upgrade));
}

static bool announces_stream(const struct http_head *h)
{
    struct str type;

    for (size_t i = 0; i < h->count; i++) {
        if (str_starts(h->fields[i].name, STR("ice-")))
            return true;
    }
    if (!http_get(h, STR("content-type"), &type))
        return h->expect_continue;
    return str_starts_nocase(type, STR("audio/")) || str_starts_nocase(type, STR("video/")) ||
           str_starts_nocase(type, STR("application/ogg"));
}

/* An Icecast source sends its stream behind a head that declares no length. Any other such request
 * has no body (RFC 9112 section 6.3). */
static bool has_unframed_body(const struct http_head *h)
{
    return h->framing == HTTP_BODY_NONE && (str_eq(h->method, STR("SOURCE")) ||
                                            (str_eq(h->method, STR("PUT")) && announces_stream(h)));
}

bool http1_is_unusual(const struct http_head *h)
{
    return http_is_connect(h) || needs_upgrade(h) || has_unframed_body(h);
}

static struct str skip_blanks(struct str text)
{
    while (text.n > 0 && (uint8_t)text.p[0] <= ' ')
        text = str_sub(text, 1, text.n);
    return text;
}

struct str http1_find_header(struct str text, struct str name)
{
    struct str line, found;

    text = skip_blanks(text);
    while (str_cut(&text, '\n', &line) && str_trim(line).n > 0) {
        if (str_cut(&line, ':', &found) && str_eq_nocase(found, name))
            return str_trim(line);
    }
    return STR_NONE;
}

struct str http1_find_host(struct str text)
{
    return http1_find_header(text, STR("host"));
}

bool http1_is_for_proxy(struct str text)
{
    struct str method;

    if (!str_cut(&text, ' ', &method))
        return false;
    text = skip_blanks(text);
    return text.n > 0 && text.p[0] != '/' && text.p[0] != '*';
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

bool http1_names_length(struct str line)
{
    return has_name(line, STR("transfer-encoding")) || has_name(line, STR("content-length"));
}

bool http1_read_length(struct str line, enum http_framing *framing, uint64_t *length)
{
    struct str name;

    if (!str_cut(&line, ':', &name))
        return false;
    *framing = str_eq_nocase(name, STR("content-length")) ? HTTP_BODY_LENGTH : HTTP_BODY_CHUNKED;
    if (*framing == HTTP_BODY_LENGTH)
        return str_uint(str_trim(line), 0, INT64_MAX, length);
    return str_eq_nocase(name, STR("transfer-encoding")) &&
           str_eq_nocase(str_trim(line), STR("chunked"));
}

static bool is_plain_length(struct str line)
{
    enum http_framing framing;
    uint64_t length;

    return http1_read_length(line, &framing, &length);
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
        if (!http1_names_length(line))
            continue;
        if (has_length || !is_plain_length(line))
            return true;
        has_length = true;
    }
    return false;
}
