#include "proxy/auth/variants.h"

#include <string.h>

#include "mesh/base/bounded.h"
#include "mesh/base/text.h"
#include "proxy/auth/path.h"
#include "proxy/telemetry/attributes.h"

/* No rule is passed by a later host: the application gets the authority that rules see. */
#define LISTED_HOSTS_MAX 16

struct variants {
    struct arena *arena;
    struct str literal;
    struct variant *first;
};

static void add(struct variants *list, struct str text, unsigned traits)
{
    struct variant *r;

    if (str_eq(text, list->literal))
        return;
    r = ARENA_NEW(list->arena, struct variant);
    *r = (struct variant){.next = list->first, .text = text, .traits = traits};
    list->first = r;
}

/* ---- hosts and methods ---- */

static struct str with_port(struct arena *a, struct str host, struct str port)
{
    char *p = arena_alloc(a, host.n + 1 + port.n);

    memcpy(p, host.p, host.n);
    p[host.n] = ':';
    memcpy(p + host.n + 1, port.p, port.n);
    return (struct str){p, host.n + 1 + port.n};
}

/* The bare name, and the name with the port that the client wrote or connected to. */
static void add_hosts(struct variants *list, struct str authority, uint16_t local_port)
{
    struct str name = http_host_only(authority), port = http_host_port(authority);
    char digits[STR_UINT_MAX];
    uint64_t written = 0;

    if (name.n == 0)
        return;
    while (name.n > 1 && name.p[name.n - 1] == '.')
        name.n--;
    add(list, name, 0);
    add(list, with_port(list->arena, name, str_of_uint(local_port, digits)), 0);
    for (size_t i = 1; i < port.n; i++)
        written = written * 10 + (uint64_t)(port.p[i] - '0');
    if (port.n > 1 && written != local_port)
        add(list, with_port(list->arena, name, str_of_uint(written, digits)), 0);
}

/* The hosts in a gRPC authority such as "a:1,b:2" or "zone%2Fa". */
static void add_listed_hosts(struct variants *list, struct str opaque, uint16_t local_port)
{
    struct buf decoded;
    struct str text;
    size_t from = 0;

    buf_init(&decoded, opaque.n + 1);
    percent_decode(opaque, &decoded);
    text = arena_lower(list->arena, buf_str(&decoded));
    buf_done(&decoded);
    for (size_t i = 0, count = 0; i <= text.n && count < LISTED_HOSTS_MAX; i++) {
        if (i < text.n && !str_has(STR(",;/@?#= "), text.p[i]))
            continue;
        add_hosts(list, str_sub(text, from, i - from), local_port);
        from = i + 1;
        count++;
    }
}

static char to_upper(char c)
{
    return c >= 'a' && c <= 'z' ? (char)(c - 'a' + 'A') : c;
}

static void add_methods(struct variants *list)
{
    struct str method = list->literal;
    size_t i = 0;
    char *p;

    while (i < method.n && to_upper(method.p[i]) == method.p[i])
        i++;
    if (i == method.n)
        return;
    p = arena_alloc(list->arena, method.n);
    for (i = 0; i < method.n; i++)
        p[i] = to_upper(method.p[i]);
    add(list, (struct str){p, method.n}, 0);
}

/* ---- paths ---- */

static struct str decoded(struct arena *a, struct str path)
{
    struct buf b;

    if (!str_has(path, '%'))
        return path;
    buf_init(&b, path.n + 1);
    percent_decode(path, &b);
    path = arena_str(a, buf_str(&b));
    buf_done(&b);
    return path;
}

/* Percent-encoding in upper case, the normal form of RFC 3986 section 6.2.2.1. */
static struct str with_upper_escapes(struct arena *a, struct str path)
{
    char *p = arena_alloc(a, path.n + 1);

    for (size_t i = 0; i < path.n; i++) {
        bool is_digit = (i > 0 && path.p[i - 1] == '%') || (i > 1 && path.p[i - 2] == '%');

        p[i] = is_digit ? to_upper(path.p[i]) : path.p[i];
    }
    return (struct str){p, path.n};
}

/* Servlet containers drop everything from a ';' to the end of its segment. */
static struct str without_parameters(struct arena *a, struct str path)
{
    char *p = arena_alloc(a, path.n + 1);
    bool is_parameter = false;
    size_t n = 0;

    for (size_t i = 0; i < path.n; i++) {
        is_parameter = path.p[i] == ';' || (is_parameter && path.p[i] != '/');
        if (!is_parameter)
            NEXT_SLOT(p, n, path.n) = path.p[i];
    }
    return (struct str){p, n};
}

static bool has_parent_segment(struct str path)
{
    for (size_t i = 0; i + 2 < path.n; i++) {
        if (str_has(STR("/\\"), path.p[i]) && path.p[i + 1] == '.' && path.p[i + 2] == '.' &&
            (i + 3 == path.n || str_has(STR("/\\"), path.p[i + 3])))
            return true;
    }
    return false;
}

bool variants_have_parent_segment(struct str path, struct arena *a)
{
    return has_parent_segment(decoded(a, path));
}

static void add_resolved(struct variants *list, struct str path, unsigned traits)
{
    struct str resolved = path_resolve(path, list->arena);

    if (variants_have_parent_segment(path, list->arena))
        traits |= VARIANT_MOVES;
    add(list, resolved, traits);
    if (!str_has(resolved, '%'))
        return;
    add(list, with_upper_escapes(list->arena, resolved), 0);
    add(list, decoded(list->arena, resolved), 0);
}

static void add_paths(struct variants *list)
{
    struct str path = list->literal, other;

    if (path_is_plain(path))
        return;
    add_resolved(list, path, VARIANT_DECODES_SLASHES);
    if (str_has(path, ';')) {
        other = without_parameters(list->arena, path);
        add(list, other, VARIANT_DROPS_PARAMETERS | VARIANT_MOVES);
        add_resolved(list, other, VARIANT_DROPS_PARAMETERS);
    }
    /* Some applications decode before they look for parameters. */
    other = decoded(list->arena, path);
    if (other.n < path.n && str_has(other, ';'))
        add_resolved(list, without_parameters(list->arena, other), VARIANT_DROPS_PARAMETERS);
}

/* ---- callers ---- */

/* The value as it would be if the service of the caller's host had called. */
static void add_host_service(struct variants *list, const struct stream_info *s,
                             const struct attribute_ref *a)
{
    struct connection_info client = *s->client;
    const struct stream_info as_service = {.client = &client, .rules = s->rules};
    char scratch[ATTRIBUTE_TEXT_MAX];
    struct identity service;
    struct err ignored; /* then it names nobody */

    if (identity_parse(client.labels->parsed.host_service, &service, &ignored))
        return;
    client.peer_uri = service.uri;
    client.peer = &service;
    add(list, arena_str(list->arena, attribute_get(&as_service, a, scratch).text), 0);
}

static bool is_person(const struct stream_info *s)
{
    return s->client->labels && s->client->labels->parsed.host_service.n > 0;
}

/* ---- header fields ---- */

/* The literal value joins all fields of the name; an application may use any one of them. */
static void add_fields(struct variants *list, const struct stream_info *s, struct str name)
{
    const struct http_head *h = &s->stream->in_head;

    for (size_t i = 0; i < h->count; i++) {
        if (http_names_are_alike(h->fields[i].name, name))
            add(list, h->fields[i].value, 0);
    }
}

static enum attribute attribute_of_field(struct str name)
{
    if (str_eq(name, STR("host")) || str_eq(name, STR(":authority")))
        return ATTRIBUTE_REQUEST_HOST;
    return str_eq(name, STR(":method")) ? ATTRIBUTE_REQUEST_METHOD : ATTRIBUTE_REQUEST_HEADER;
}

const struct variant *variants_of(const struct stream_info *s, const struct attribute_ref *a,
                                  struct str value)
{
    enum attribute id = a->id == ATTRIBUTE_REQUEST_HEADER ? attribute_of_field(a->name) : a->id;
    struct variants list = {.arena = s->arena, .literal = value};

    if ((id == ATTRIBUTE_PEER_PRINCIPAL || id == ATTRIBUTE_PEER_NAMESPACE ||
         id == ATTRIBUTE_PEER_ACCOUNT) &&
        is_person(s))
        add_host_service(&list, s, a);
    if (!s->stream)
        return list.first;
    if (id == ATTRIBUTE_REQUEST_URL_PATH)
        add_paths(&list);
    else if (id == ATTRIBUTE_REQUEST_HOST)
        add_hosts(&list, value, s->client->original.port);
    else if (id == ATTRIBUTE_REQUEST_METHOD)
        add_methods(&list);
    else if (id == ATTRIBUTE_REQUEST_HEADER)
        add_fields(&list, s, a->name);
    if (id == ATTRIBUTE_REQUEST_HOST && s->stream->in_head.opaque_authority.n > 0)
        add_listed_hosts(&list, s->stream->in_head.opaque_authority, s->client->original.port);
    return list.first;
}
