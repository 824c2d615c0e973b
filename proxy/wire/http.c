#include "proxy/wire/http.h"

#include "mesh/base/buf.h"

#include <string.h>
#include <time.h>

#include "mesh/base/addr.h"
#include "mesh/base/text.h"
#include "mesh/expr/url.h"

#define FIELDS_FIRST 8u

void http_head_init(struct http_head *h, struct arena *a, bool is_request)
{
    *h =
        (struct http_head){.is_request = is_request, .version = 11, .keep_alive = true, .arena = a};
}

bool http_get(const struct http_head *h, struct str name, struct str *value)
{
    for (size_t i = 0; i < h->count; i++) {
        if (str_eq(h->fields[i].name, name)) {
            *value = h->fields[i].value;
            return true;
        }
    }
    return false;
}

size_t http_count(const struct http_head *h, struct str name)
{
    size_t n = 0;

    for (size_t i = 0; i < h->count; i++)
        n += str_eq(h->fields[i].name, name);
    return n;
}

static bool is_listed(const struct http_field *f, struct str name, bool with_empty)
{
    return str_eq(f->name, name) && (with_empty || f->value.n > 0);
}

struct str http_list(const struct http_head *h, struct str name, bool with_empty, struct arena *a)
{
    struct str between = str_eq(name, STR("cookie")) ? STR("; ") : STR(","), one = STR_NONE;
    size_t count = 0, bytes = 0;
    char *all, *at;

    for (size_t i = 0; i < h->count; i++) {
        if (!is_listed(&h->fields[i], name, with_empty))
            continue;
        one = h->fields[i].value;
        bytes += one.n + between.n;
        count++;
    }
    if (count < 2)
        return one;
    all = at = arena_alloc(a, bytes);
    for (size_t i = 0; i < h->count; i++) {
        if (!is_listed(&h->fields[i], name, with_empty))
            continue;
        if (at > all)
            at = str_put(at, between);
        at = str_put(at, h->fields[i].value);
    }
    return (struct str){all, (size_t)(at - all)};
}

/* Find the hop fields of a name, and join their values in the order in which they came. */
static bool hop_get(const struct http_head *h, struct str name, struct str *value)
{
    size_t count = 0, bytes = 0;
    char *at;

    for (const struct http_hop_field *f = h->hop_fields; f; f = f->next) {
        if (!str_eq(f->field.name, name))
            continue;
        *value = f->field.value;
        bytes += value->n + (count++ > 0);
    }
    if (count < 2)
        return count > 0;
    at = (char *)arena_alloc(h->arena, bytes) + bytes;
    for (const struct http_hop_field *f = h->hop_fields; f; f = f->next) {
        if (!str_eq(f->field.name, name))
            continue;
        at -= f->field.value.n;
        str_put(at, f->field.value);
        if (--count > 0)
            *--at = ',';
    }
    *value = (struct str){at, bytes};
    return true;
}

bool http_field_get(const struct http_head *h, struct str name, struct str *value)
{
    if (str_eq(name, STR(":method")))
        *value = h->method;
    else if (str_eq(name, STR(":path")))
        *value = h->path;
    else if (str_eq(name, STR(":authority")) || str_eq(name, STR("host")))
        *value = h->authority;
    else if (str_eq(name, STR(":scheme")))
        *value = h->scheme;
    else
        return http_get(h, name, value) || hop_get(h, name, value);
    return true;
}

static void grow(struct http_head *h)
{
    size_t cap = h->cap ? h->cap * 2 : FIELDS_FIRST;
    struct http_field *fields = arena_alloc(h->arena, cap * sizeof(*fields));

    if (h->count > 0)
        memcpy(fields, h->fields, h->count * sizeof(*fields));
    h->fields = fields;
    h->cap = cap;
}

void http_note_login(struct http_head *h, struct str credentials)
{
    static const struct str schemes[] = {STR_INIT("ntlm"), STR_INIT("negotiate"), STR_INIT("kerberos")};

    for (size_t i = 0; i < COUNT(schemes); i++) {
        if (credentials.n > schemes[i].n && (uint8_t)credentials.p[schemes[i].n] <= ' ')
            h->has_connection_login |= str_starts_nocase(credentials, schemes[i]);
    }
}

void http_add(struct http_head *h, struct str name, struct str value)
{
    char *text, *at;

    if (str_eq(name, STR("authorization")) || str_eq(name, STR("proxy-authorization")))
        http_note_login(h, value);
    if (h->count == h->cap)
        grow(h);
    text = arena_alloc(h->arena, name.n + value.n + 2); /* both with a NUL behind, as arena_str has it */
    at = str_put(text, name);
    *at++ = '\0';
    *str_put(at, value) = '\0';
    h->fields[h->count++] = (struct http_field){{text, name.n}, {at, value.n}};
}

void http_add_hop(struct http_head *h, struct str name, struct str value)
{
    struct http_hop_field *f = arena_alloc(h->arena, sizeof(*f));

    *f = (struct http_hop_field){h->hop_fields, {name, value}};
    h->hop_fields = f;
}

void http_set(struct http_head *h, struct str name, struct str value)
{
    http_remove(h, name);
    http_add(h, name, value);
}

void http_remove(struct http_head *h, struct str name)
{
    size_t kept = 0;

    while (kept < h->count && !str_eq(h->fields[kept].name, name)) /* mostly it is not there */
        kept++;
    for (size_t i = kept; i < h->count; i++) {
        if (!str_eq(h->fields[i].name, name))
            h->fields[kept++] = h->fields[i];
    }
    h->count = kept;
}

/* CGI turns '-' into '_', and PHP does the same with '.'. */
static bool is_word_separator(char c)
{
    return c == '-' || c == '_' || c == '.';
}

bool http_names_are_alike(struct str field, struct str name)
{
    if (field.n != name.n)
        return false;
    for (size_t i = 0; i < name.n; i++) {
        if (field.p[i] != name.p[i] && !(is_word_separator(field.p[i]) && is_word_separator(name.p[i])))
            return false;
    }
    return true;
}

void http_remove_alike(struct http_head *h, struct str name)
{
    size_t kept = 0;

    for (size_t i = 0; i < h->count; i++) {
        if (!http_names_are_alike(h->fields[i].name, name))
            h->fields[kept++] = h->fields[i];
    }
    h->count = kept;
}

static struct str copy(struct arena *a, struct str s)
{
    return s.n > 0 ? arena_str(a, s) : STR_NONE;
}

static const struct http_spelling *copy_spelling(struct arena *a, const struct http_spelling *from)
{
    struct http_spelling *to = ARENA_NEW(a, struct http_spelling);

    to->names = ARENA_ARRAY(a, from->count + 1, struct str);
    to->count = from->count;
    for (size_t i = 0; i < from->count; i++)
        to->names[i] = copy(a, from->names[i]);
    return to;
}

size_t http_head_bytes(const struct http_head *h)
{
    size_t n = h->is_request ? h->method.n + h->path.n + h->authority.n + 20
                             : 17; /* start line, host, empty line */

    for (size_t i = 0; i < h->count; i++)
        n += h->fields[i].name.n + h->fields[i].value.n + 4;
    return n;
}

void http_head_copy(struct http_head *to, const struct http_head *from, struct arena *a)
{
    *to = *from;
    to->arena = a;
    to->method = copy(a, from->method);
    to->scheme = copy(a, from->scheme);
    to->authority = copy(a, from->authority);
    to->spelled_authority = copy(a, from->spelled_authority);
    to->opaque_authority = copy(a, from->opaque_authority);
    to->path = copy(a, from->path);
    to->reason = copy(a, from->reason);
    to->upgrade = copy(a, from->upgrade);
    to->http2_settings = copy(a, from->http2_settings);
    if (from->spelling)
        to->spelling = copy_spelling(a, from->spelling);
    to->cap = from->count + 4;
    to->fields = arena_alloc(a, to->cap * sizeof(*to->fields));
    for (size_t i = 0; i < from->count; i++)
        to->fields[i] = (struct http_field){copy(a, from->fields[i].name), copy(a, from->fields[i].value)};
    for (struct http_hop_field **f = &to->hop_fields; *f; f = &(*f)->next) {
        const struct http_hop_field *old = *f;

        *f = arena_alloc(a, sizeof(**f));
        **f = (struct http_hop_field){old->next, {copy(a, old->field.name), copy(a, old->field.value)}};
    }
}

void http_head_share(struct http_head *to, const struct http_head *from, struct arena *a)
{
    *to = *from;
    to->arena = a;
    to->cap = from->count + 8;
    to->fields = arena_alloc(a, to->cap * sizeof(*to->fields));
    if (from->count > 0)
        memcpy(to->fields, from->fields, from->count * sizeof(*to->fields));
}

struct str http_path_only(struct str path)
{
    const char *q = path.n > 0 ? memchr(path.p, '?', path.n) : NULL;

    return q ? str_sub(path, 0, (size_t)(q - path.p)) : path;
}

static struct str unquoted(struct str s)
{
    bool quoted = s.n >= 2 && s.p[0] == '"' && s.p[s.n - 1] == '"';

    return quoted ? str_sub(s, 1, s.n - 2) : s;
}

static bool cookie_of_field(struct str field, struct str name, struct str *value)
{
    struct str pair, key;

    while (str_next(&field, ';', &pair)) {
        pair = str_trim(pair);
        if (!str_cut(&pair, '=', &key) || !str_eq(key, name))
            continue;
        *value = unquoted(pair);
        return true;
    }
    return false;
}

static void add_escaped(struct buf *b, struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        if (http_is_target_char(s.p[i]) && s.p[i] != '&')
            buf_addc(b, s.p[i]);
        else
            buf_printf(b, "%%%02X", (uint8_t)s.p[i]);
    }
}

void http_escape_query(struct http_head *h)
{
    const size_t from = http_path_only(h->path).n;
    struct buf b;

    buf_init(&b, SIZE_MAX / 2);
    for (size_t i = 0; i < h->path.n; i++) {
        if (i > from && (uint8_t)h->path.p[i] > 0x7f)
            buf_printf(&b, "%%%02X", (uint8_t)h->path.p[i]);
        else
            buf_addc(&b, h->path.p[i]);
    }
    h->path = arena_str(h->arena, buf_str(&b));
    buf_done(&b);
}

struct str http_query_set(struct arena *a, struct str path, struct str name, struct str value)
{
    struct str only = http_path_only(path), query = str_sub(path, only.n + 1, path.n), item, key;
    struct buf b;

    buf_init(&b, SIZE_MAX / 2);
    buf_add(&b, only);
    while (str_next(&query, '&', &item)) {
        struct str rest = item;

        if (str_eq(str_cut(&rest, '=', &key) ? key : item, name))
            continue;
        buf_addc(&b, b.n == only.n ? '?' : '&');
        buf_add(&b, item);
    }
    if (value.p) {
        buf_addc(&b, b.n == only.n ? '?' : '&');
        add_escaped(&b, name);
        buf_addc(&b, '=');
        add_escaped(&b, value);
    }
    path = arena_str(a, buf_str(&b));
    buf_done(&b);
    return path;
}

bool http_cookie_get(const struct http_head *h, struct str name, struct str *value)
{
    for (size_t i = 0; i < h->count; i++) {
        if (str_eq(h->fields[i].name, STR("cookie")) && cookie_of_field(h->fields[i].value, name, value))
            return value->n > 0;
    }
    return false;
}

bool http_query_get(struct str path, struct str name, struct str *value)
{
    struct str only = http_path_only(path), query, item, key;

    if (only.n == path.n)
        return false;
    query = str_sub(path, only.n + 1, path.n);
    while (str_next(&query, '&', &item)) {
        struct str rest = item;

        if (!str_cut(&rest, '=', &key)) {
            key = item;
            rest = STR("");
        }
        if (str_eq(key, name)) {
            *value = rest;
            return true;
        }
    }
    return false;
}

struct str http_host_only(struct str authority)
{
    return url_host_of(authority);
}

struct str http_host_name(struct str authority)
{
    struct str host = http_host_only(authority);

    return host.n > 1 && host.p[0] == '[' && host.p[host.n - 1] == ']' ? str_sub(host, 1, host.n - 2)
                                                                       : host;
}

struct str http_host_port(struct str authority)
{
    return str_sub(authority, http_host_only(authority).n, authority.n);
}

static const char *check_port(struct str port)
{
    uint64_t value;

    if (port.n > 0 && (port.n > 5 || !str_uint(port, 0, 65535, &value)))
        return "malformed port";
    return NULL;
}

static inline char lower(char c)
{
    return c >= 'A' && c <= 'Z' ? (char)(c + 32) : c;
}

static inline bool is_host_char(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '.' || c == '-' || c == '_' || c == '~';
}

const char *http_check_authority(char *p, size_t n, struct str *out)
{
    size_t host = 0;
    struct addr ip;
    const char *why;

    if (n == 0)
        return "empty host";
    if (p[0] == '[') {
        const char *close = memchr(p, ']', n);

        host = close ? (size_t)(close - p) + 1 : 0;
        for (size_t i = 0; i < host; i++)
            p[i] = lower(p[i]);
        if (host < 2 || !addr_parse_ip((struct str){p + 1, host - 2}, &ip) || ip.family != 6)
            return "malformed IPv6 address";
    } else {
        for (char c; host < n && is_host_char(c = lower(p[host])); host++)
            p[host] = c;
    }
    if (host == 0 || (host < n && p[host] != ':'))
        return "malformed host";
    why = host < n ? check_port((struct str){p + host + 1, n - host - 1}) : NULL;
    if (why)
        return why;
    *out = (struct str){p, host + 1 == n ? host : n};
    return NULL;
}

struct str http_version(const struct http_head *h)
{
    return h->version == 20 ? STR("HTTP/2") : h->version == 10 ? STR("HTTP/1.0") : STR("HTTP/1.1");
}

const char *http_reason(unsigned status)
{
    static const struct {
        unsigned status;
        const char *reason;
    } rows[] = {
        {100, "Continue"                       },
        {101, "Switching Protocols"            },
        {102, "Processing"                     },
        {103, "Early Hints"                    },
        {200, "OK"                             },
        {201, "Created"                        },
        {202, "Accepted"                       },
        {203, "Non-Authoritative Information"  },
        {204, "No Content"                     },
        {205, "Reset Content"                  },
        {206, "Partial Content"                },
        {207, "Multi-Status"                   },
        {208, "Already Reported"               },
        {226, "IM Used"                        },
        {300, "Multiple Choices"               },
        {301, "Moved Permanently"              },
        {302, "Found"                          },
        {303, "See Other"                      },
        {304, "Not Modified"                   },
        {305, "Use Proxy"                      },
        {307, "Temporary Redirect"             },
        {308, "Permanent Redirect"             },
        {400, "Bad Request"                    },
        {401, "Unauthorized"                   },
        {402, "Payment Required"               },
        {403, "Forbidden"                      },
        {404, "Not Found"                      },
        {405, "Method Not Allowed"             },
        {406, "Not Acceptable"                 },
        {407, "Proxy Authentication Required"  },
        {408, "Request Timeout"                },
        {409, "Conflict"                       },
        {410, "Gone"                           },
        {411, "Length Required"                },
        {412, "Precondition Failed"            },
        {413, "Content Too Large"              },
        {414, "URI Too Long"                   },
        {415, "Unsupported Media Type"         },
        {416, "Range Not Satisfiable"          },
        {417, "Expectation Failed"             },
        {421, "Misdirected Request"            },
        {422, "Unprocessable Content"          },
        {423, "Locked"                         },
        {424, "Failed Dependency"              },
        {425, "Too Early"                      },
        {426, "Upgrade Required"               },
        {428, "Precondition Required"          },
        {429, "Too Many Requests"              },
        {431, "Request Header Fields Too Large"},
        {451, "Unavailable For Legal Reasons"  },
        {500, "Internal Server Error"          },
        {501, "Not Implemented"                },
        {502, "Bad Gateway"                    },
        {503, "Service Unavailable"            },
        {504, "Gateway Timeout"                },
        {505, "HTTP Version Not Supported"     },
        {506, "Variant Also Negotiates"        },
        {507, "Insufficient Storage"           },
        {508, "Loop Detected"                  },
        {510, "Not Extended"                   },
        {511, "Network Authentication Required"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (rows[i].status == status)
            return rows[i].reason;
    }
    return "Unknown";
}

struct str http_date(int64_t wall_ms, char text[HTTP_DATE_MAX])
{
    static _Thread_local struct {
        time_t seconds;
        size_t n;
        char text[HTTP_DATE_MAX];
    } last; /* most answers are made in the second of the one before */
    time_t seconds = (time_t)(wall_ms / 1000);
    struct tm tm;

    if (last.n == 0 || last.seconds != seconds) {
        gmtime_r(&seconds, &tm);
        last.n = strftime(last.text, sizeof(last.text), "%a, %d %b %Y %H:%M:%S GMT", &tm);
        last.seconds = seconds;
    }
    memcpy(text, last.text, last.n);
    return (struct str){text, last.n};
}

bool http_is_value(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        if (((unsigned char)s.p[i] < ' ' && s.p[i] != '\t') || s.p[i] == 0x7f)
            return false;
    }
    return true;
}

bool http_is_token(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        char c = s.p[i];

        if (!((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9')) &&
            (c == '\0' || !strchr("!#$%&'*+-.^_`|~", c)))
            return false;
    }
    return s.n > 0;
}

bool http_may_change_to(struct str protocol)
{
    static const struct str never[] = {STR_INIT("h2c"), STR_INIT("http/"), STR_INIT("tls/")};
    struct str version = protocol, name;

    for (size_t i = 0; i < COUNT(never); i++) {
        if (str_starts_nocase(protocol, never[i]))
            return false;
    }
    return str_cut(&version, '/', &name) ? http_is_token(name) && http_is_token(version) : http_is_token(protocol);
}

bool grpc_is(const struct http_head *h)
{
    const struct str grpc = STR("application/grpc");
    struct str type;

    if (!http_get(h, STR("content-type"), &type) || !str_starts_nocase(type, grpc))
        return false;
    return type.n == grpc.n || type.p[grpc.n] == '+' || type.p[grpc.n] == ';';
}

bool http_is_idempotent(struct str method)
{
    static const struct str names[] = {
        STR_INIT("GET"),   STR_INIT("HEAD"), STR_INIT("OPTIONS"),
        STR_INIT("TRACE"), STR_INIT("PUT"),  STR_INIT("DELETE"),
    };

    for (size_t i = 0; i < COUNT(names); i++) {
        if (str_eq(method, names[i]))
            return true;
    }
    return false;
}

bool http_may_be_trailer(struct str name)
{
    static const struct str names[] = {
        STR_INIT("transfer-encoding"),
        STR_INIT("host"),
        STR_INIT("connection"),
        STR_INIT("te"),
        STR_INIT("trailer"),
        STR_INIT("upgrade"),
        STR_INIT("keep-alive"),
        STR_INIT("authorization"),
        STR_INIT("cookie"),
        STR_INIT("set-cookie"),
        STR_INIT("expect"),
        STR_INIT("cache-control"),
        STR_INIT("max-forwards"),
        STR_INIT("pragma"),
        STR_INIT("range"),
        STR_INIT("location"),
        STR_INIT("retry-after"),
        STR_INIT("vary"),
        STR_INIT("date"),
        STR_INIT("expires"),
        STR_INIT("age"),
        STR_INIT("warning"),
        STR_INIT("forwarded"),
        STR_INIT("via"),
        STR_INIT("www-authenticate"),
        STR_INIT("server"),
    };
    static const struct str prefixes[] = {
        STR_INIT("content-"), STR_INIT("proxy-"), STR_INIT("x-forwarded-"),
        STR_INIT("x-envoy-"), STR_INIT("if-"),    STR_INIT("http2-"),
    };

    for (size_t i = 0; i < COUNT(names); i++) {
        if (str_eq(name, names[i]))
            return false;
    }
    for (size_t i = 0; i < COUNT(prefixes); i++) {
        if (str_starts(name, prefixes[i]))
            return false;
    }
    return true;
}

#define SETTING_BYTES 6u /* RFC 9113 6.5.1 */

size_t http_h2c_settings(struct str value, uint8_t out[HTTP_H2C_SETTINGS_MAX])
{
    size_t n = value.n * 6 / 8;

    return n <= HTTP_H2C_SETTINGS_MAX && n % SETTING_BYTES == 0 && base64url_decode(value, out, n) ? n : 0;
}
