#include "proxy/filter/ext_authz.h"

#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/format/protobuf.h"
#include "proxy/http/grpc.h"
#include "proxy/http/implied_fields.h"
#include "proxy/telemetry/attributes.h"

#define METHOD    "/envoy.service.auth.v3.Authorization/Check"
#define PARTIAL   "x-envoy-auth-partial-body"
#define TO_REMOVE "x-envoy-auth-headers-to-remove"

static struct str text_of(const struct bytes *b, struct arena *a)
{
    char *p = arena_alloc(a, b->n + 1);

    return (struct str){p, bytes_copy_out(b, 0, p, b->n)};
}

static bool is_first(const struct http_head *h, size_t at)
{
    for (size_t i = 0; i < at; i++) {
        if (str_eq(h->fields[i].name, h->fields[at].name))
            return false;
    }
    return true;
}

/* ---- the question, over HTTP ---- */

static bool has_name(const struct name_patterns *list, struct str name)
{
    for (size_t i = 0; i < list->count; i++) {
        if (pattern_has(&list->items[i], name, true))
            return true;
    }
    return false;
}

static void make_http_check(const struct authorizer *a, const struct stream_info *s,
                            const struct bytes *body, bool is_cut, struct http_head *head,
                            struct bytes *out)
{
    const struct http_head *h = &s->stream->in_head;

    head->method = h->method;
    head->scheme = STR("http");
    head->authority = h->authority;
    head->path = a->path_prefix.n
                     ? arena_printf(s->arena, "%.*s%.*s", STR_ARG(a->path_prefix), STR_ARG(h->path))
                     : h->path;
    for (size_t i = 0; i < h->count; i++) {
        const struct str name = h->fields[i].name;

        /* Several of one name are joined, because an authorizer may read only the first. */
        if ((str_eq(name, STR("authorization")) || has_name(&a->request_headers, name)) &&
            is_first(h, i))
            http_add(head, name, http_list(h, name, true, s->arena));
    }
    /* An extension has not seen these, and may be there to keep them from the authorizer. */
    for (size_t i = 0; s->withheld && s->listener->extension_count == 0 && i < s->withheld->count;
         i++) {
        const struct http_field *f = &s->withheld->fields[i];

        if (has_name(&a->request_headers, f->name) && http_count(h, f->name) == 0)
            http_add(head, f->name, f->value);
    }
    http_remove(head, STR(PARTIAL));
    if (body->n > 0)
        http_add(head, STR(PARTIAL), is_cut ? STR("true") : STR("false"));
    for (size_t i = 0; i < a->added_count; i++)
        http_set(head, a->added[i].name, header_value(s, &a->added[i].value));
    head->framing = HTTP_BODY_LENGTH;
    head->content_length = body->n;
    bytes_share(out, body, 0, body->n);
}

/* ---- the question, over gRPC: envoy.service.auth.v3.CheckRequest ---- */

enum { CHECK_ATTRIBUTES = 1 };
enum { CONTEXT_SOURCE = 1, CONTEXT_DESTINATION, CONTEXT_REQUEST = 4 };
enum { CONTEXT_METADATA = 11, CONTEXT_ROUTE_METADATA = 13 };
enum { PEER_ADDRESS = 1, PEER_PRINCIPAL = 4 };
enum { ADDRESS_SOCKET = 1, SOCKET_IP = 2, SOCKET_PORT };
enum { REQUEST_TIME = 1, REQUEST_HTTP };
enum { TIME_SECONDS = 1, TIME_NANOS };
enum {
    HTTP_ID = 1,
    HTTP_METHOD,
    HTTP_HEADERS,
    HTTP_PATH,
    HTTP_HOST,
    HTTP_SCHEME,
    HTTP_SIZE = 9,
    HTTP_PROTOCOL,
    HTTP_BODY,
    HTTP_RAW_BODY
};
enum { ENTRY_KEY = 1, ENTRY_VALUE };

static void put_peer(struct buf *b, uint32_t field, const struct addr *at, struct str principal)
{
    size_t peer = protobuf_begin(b, field), address, socket;
    char ip[ADDR_TEXT_MAX];

    addr_format_ip(at, ip);
    address = protobuf_begin(b, PEER_ADDRESS);
    socket = protobuf_begin(b, ADDRESS_SOCKET);
    protobuf_text(b, SOCKET_IP, str_from(ip));
    protobuf_uint(b, SOCKET_PORT, at->port);
    protobuf_end(b, socket);
    protobuf_end(b, address);
    protobuf_text(b, PEER_PRINCIPAL, principal);
    protobuf_end(b, peer);
}

static void put_header(struct buf *b, struct str name, struct str value)
{
    size_t entry = protobuf_begin(b, HTTP_HEADERS);

    protobuf_text(b, ENTRY_KEY, name);
    protobuf_text(b, ENTRY_VALUE, value);
    protobuf_end(b, entry);
}

/* The client's scheme. That of HTTP/2 between two agents is https. */
static struct str scheme_of(const struct http_head *h)
{
    struct str scheme;

    return http_get(h, STR("x-forwarded-proto"), &scheme) ? scheme : h->scheme;
}

/* With the pseudo headers, as Envoy has them; several of one name are one. */
static void put_headers(struct buf *b, const struct http_head *h, struct arena *a)
{
    struct implied_fields implied = {0};

    implied_fields_of(h, &implied);
    put_header(b, STR(":method"), h->method);
    put_header(b, STR(":path"), h->path);
    put_header(b, STR(":authority"), h->authority);
    put_header(b, STR(":scheme"), scheme_of(h));
    for (size_t i = 0; i < implied.count; i++)
        put_header(b, implied.items[i].name, implied.items[i].value);
    for (size_t i = 0; i < h->count; i++) {
        if (is_first(h, i) && !str_eq(h->fields[i].name, STR(PARTIAL)))
            put_header(b, h->fields[i].name, http_list(h, h->fields[i].name, true, a));
    }
}

/* The size of the body, or -1 if that is not known. Envoy sends the bytes that it has read so far,
 * against its own protocol, so that a rule on them passes every request. */
static uint64_t size_of(const struct stream *s, const struct bytes *body, bool is_cut)
{
    if (s->in_head.framing == HTTP_BODY_LENGTH)
        return s->in_head.content_length;
    if (s->in_head.framing == HTTP_BODY_NONE)
        return 0;
    return s->in_ended && !is_cut && body->n > 0 ? body->n : UINT64_MAX;
}

static void put_http(struct buf *b, const struct authorizer *a, const struct stream_info *s,
                     const struct bytes *body, bool is_cut)
{
    const struct http_head *h = &s->stream->in_head;
    size_t http = protobuf_begin(b, REQUEST_HTTP);
    struct str value = STR_NONE;

    (void)http_get(h, STR("x-request-id"), &value);
    protobuf_text(b, HTTP_ID, value);
    protobuf_text(b, HTTP_METHOD, h->method);
    put_headers(b, h, s->arena);
    if (body->n > 0)
        put_header(b, STR(PARTIAL), is_cut ? STR("true") : STR("false"));
    protobuf_text(b, HTTP_PATH, h->path);
    protobuf_text(b, HTTP_HOST, h->authority);
    protobuf_text(b, HTTP_SCHEME, scheme_of(h));
    protobuf_uint(b, HTTP_SIZE, size_of(s->stream, body, is_cut));
    protobuf_text(b, HTTP_PROTOCOL, http_version(h));
    if (a->has_raw_body)
        protobuf_bytes(b, HTTP_RAW_BODY, text_of(body, s->arena));
    else
        protobuf_text(b, HTTP_BODY, text_of(body, s->arena));
    protobuf_end(b, http);
}

static void put_request(struct buf *b, const struct authorizer *a, const struct stream_info *s,
                        const struct bytes *body, bool is_cut)
{
    size_t request = protobuf_begin(b, CONTEXT_REQUEST), time = protobuf_begin(b, REQUEST_TIME);

    protobuf_uint(b, TIME_SECONDS, (uint64_t)s->started_wall_ms / 1000);
    protobuf_uint(b, TIME_NANOS, (uint64_t)s->started_wall_ms % 1000 * 1000000);
    protobuf_end(b, time);
    put_http(b, a, s, body, is_cut);
    protobuf_end(b, request);
}

/* The URI of the client's certificate, or else its first DNS name, or else its subject. */
static struct str source_principal(const struct stream_info *s, char scratch[ATTRIBUTE_TEXT_MAX])
{
    static const struct attribute_ref names = {.id = ATTRIBUTE_DOWNSTREAM_PEER_DNS_SAN},
                                      subject = {.id = ATTRIBUTE_DOWNSTREAM_PEER_SUBJECT};
    struct str found = connection_peer_uri(s->client), list;

    if (found.n > 0)
        return found;
    list = attribute_text(s, &names, scratch);
    if (list.n > 0 && str_next(&list, ',', &found))
        return found;
    return attribute_text(s, &subject, scratch);
}

static void make_grpc_check(const struct authorizer *a, const struct stream_info *s,
                            const struct bytes *body, bool is_cut, struct http_head *head,
                            struct bytes *out)
{
    static const char room[GRPC_PREFIX_BYTES];
    char scratch[ATTRIBUTE_TEXT_MAX];
    size_t check;
    struct buf b;

    head->method = STR("POST");
    head->scheme = STR("http");
    head->authority = a->host;
    head->path = STR(METHOD);
    http_add(head, STR("te"), STR("trailers"));
    http_add(head, STR("content-type"), STR("application/grpc"));
    grpc_set_deadline(head, a->timeout_ms);
    head->framing = HTTP_BODY_CHUNKED;

    buf_init(&b, SIZE_MAX / 2);
    buf_add(&b, (struct str){room, sizeof(room)});
    check = protobuf_begin(&b, CHECK_ATTRIBUTES);
    put_peer(&b, CONTEXT_SOURCE, &s->client->remote, source_principal(s, scratch));
    put_peer(&b, CONTEXT_DESTINATION, &s->client->original,
             s->client->is_tls || s->client->is_mutual ? s->listener->identity : STR_NONE);
    if (s->stream) {
        put_request(&b, a, s, body, is_cut);
        protobuf_end(&b, protobuf_begin(&b, CONTEXT_METADATA));
        protobuf_end(&b, protobuf_begin(&b, CONTEXT_ROUTE_METADATA));
    }
    protobuf_end(&b, check);
    grpc_put_prefix(b.p, b.n - GRPC_PREFIX_BYTES);
    bytes_append(out, buf_str(&b));
    buf_done(&b);
}

void ext_authz_ask(const struct authorizer *a, const struct stream_info *s,
                   const struct bytes *body, bool is_cut, struct http_head *head, struct bytes *out)
{
    http_head_init(head, s->arena, true);
    head->version = 11;
    head->keep_alive = true;
    if (a->protocol == AUTHORIZER_GRPC)
        make_grpc_check(a, s, body, is_cut, head, out);
    else
        make_http_check(a, s, body, is_cut, head, out);
}

/* ---- the answer ---- */

static void add_edit(struct field_edit ***end, struct arena *a, enum field_change change,
                     struct str name, struct str value)
{
    struct field_edit *e = ARENA_NEW(a, struct field_edit);

    *e = (struct field_edit){
        .change = change, .name = arena_str(a, name), .value = arena_str(a, value)};
    **end = e;
    *end = &e->next;
}

/* False, and nothing is added, if the name or the value is invalid. */
static bool add_header(struct field_edit ***end, struct arena *a, enum field_change change,
                       struct str name, struct str value)
{
    if (!http_is_token(str_starts(name, STR(":")) ? str_sub(name, 1, name.n) : name) ||
        !http_is_value(value))
        return false;
    add_edit(end, a, change, arena_lower(a, name), value);
    return true;
}

/* ---- over HTTP ---- */

static bool is_returned_to_client(const struct authorizer *a, struct str name)
{
    static const struct str always[] = {STR_INIT("www-authenticate"),
                                        STR_INIT("proxy-authenticate"), STR_INIT("location")};

    for (size_t i = 0; i < COUNT(always); i++) {
        if (str_eq(name, always[i]))
            return true;
    }
    return a->deny_headers.count == 0 || has_name(&a->deny_headers, name);
}

static void read_allowed(const struct authorizer *a, const struct http_head *h, struct arena *to,
                         struct ext_authz_answer *out)
{
    struct field_edit **request = &out->request, **response = &out->response;
    struct str names = http_list(h, STR(TO_REMOVE), false, to), name;

    out->verdict = EXT_AUTHZ_ALLOWED;
    for (size_t i = 0; i < h->count; i++) {
        const struct http_field *f = &h->fields[i];

        if (str_eq(f->name, STR(TO_REMOVE)))
            continue;
        if (has_name(&a->upstream_headers, f->name))
            add_header(&request, to, FIELD_SET, f->name, f->value);
        if (has_name(&a->allow_headers, f->name))
            add_header(&response, to, FIELD_ADDED, f->name, f->value);
    }
    while (str_next(&names, ',', &name))
        add_header(&request, to, FIELD_REMOVED, str_trim(name), STR_NONE);
}

static void read_http(const struct authorizer *a, const struct http_head *h,
                      const struct bytes *body, struct arena *to, struct ext_authz_answer *out)
{
    struct field_edit **response = &out->response;

    if (h->status >= 500)
        return;
    if (h->status == 200) {
        read_allowed(a, h, to, out);
        return;
    }
    out->verdict = EXT_AUTHZ_DENIED;
    out->status = h->status;
    out->body = text_of(body, to);
    for (size_t i = 0; i < h->count; i++) {
        if (is_returned_to_client(a, h->fields[i].name))
            add_header(&response, to, FIELD_ADDED, h->fields[i].name, h->fields[i].value);
    }
}

/* ---- over gRPC: envoy.service.auth.v3.CheckResponse ---- */

enum { RESPONSE_STATUS = 1, RESPONSE_DENIED, RESPONSE_OK };
enum { DENIED_STATUS = 1, DENIED_HEADERS, DENIED_BODY };
enum { OK_HEADERS = 2, OK_REMOVE = 5, OK_RESPONSE_HEADERS, OK_SET_PARAMS, OK_REMOVE_PARAMS };
enum { STATUS_CODE = 1 };
enum { OPTION_HEADER = 1, OPTION_APPEND, OPTION_ACTION };
enum { HEADER_KEY = 1, HEADER_VALUE, HEADER_RAW_VALUE };
enum { ACTION_APPEND, ACTION_ADD_IF_ABSENT, ACTION_OVERWRITE_IF_EXISTS = 3 };

/* Read the number in field 1 of google.rpc.Status, HttpStatus or BoolValue. False if the message is
 * malformed. */
static bool read_number(struct str message, uint64_t *n)
{
    struct protobuf p = protobuf_read(message);

    *n = 0;
    while (protobuf_next(&p)) {
        if (p.field == STATUS_CODE && p.text.p)
            return false;
        if (p.field == STATUS_CODE)
            *n = p.number;
    }
    return !p.failed;
}

static void read_pair(struct str message, struct str *name, struct str *value)
{
    struct protobuf p = protobuf_read(message);

    *name = *value = STR_NONE;
    while (protobuf_next(&p)) {
        if (p.field == HEADER_KEY)
            *name = p.text;
        else if (p.field == HEADER_VALUE || p.field == HEADER_RAW_VALUE)
            *value = p.text;
    }
}

/* A HeaderValueOption. As in Envoy, one for the application's response appends by default, and only
 * such a one can depend on whether the header exists. */
static bool read_option(struct str message, bool is_for_response, struct field_edit ***end,
                        struct arena *to)
{
    struct protobuf p = protobuf_read(message);
    struct str name = STR_NONE, value = STR_NONE;
    enum field_change change = is_for_response ? FIELD_ADDED : FIELD_SET;
    bool has_append = false;
    uint64_t append;

    while (protobuf_next(&p)) {
        if (p.field == OPTION_HEADER) {
            read_pair(p.text, &name, &value);
        } else if (p.field == OPTION_APPEND) {
            change = read_number(p.text, &append) && append != 0 ? FIELD_ADDED : FIELD_SET;
            has_append = true;
        } else if (p.field == OPTION_ACTION && !has_append) {
            change = p.number == ACTION_APPEND ? FIELD_ADDED : FIELD_SET;
            if (is_for_response && p.number == ACTION_ADD_IF_ABSENT)
                change = FIELD_SET_IF_ABSENT;
            if (is_for_response && p.number == ACTION_OVERWRITE_IF_EXISTS)
                change = FIELD_SET_IF_PRESENT;
        }
    }
    return !p.failed && add_header(end, to, change, name, value);
}

/* False if a header of the request cannot be set: the client's own would reach the application. */
static bool read_ok(struct str message, struct arena *to, struct ext_authz_answer *out)
{
    struct field_edit **request = &out->request, **response = &out->response,
                      **params = &out->params, *removed = NULL, **removals = &removed;
    struct protobuf p = protobuf_read(message);
    struct str name, value;

    while (protobuf_next(&p)) {
        switch (p.field) {
        case OK_HEADERS:
            if (!read_option(p.text, false, &request, to))
                return false;
            break;
        case OK_REMOVE:
            add_header(&removals, to, FIELD_REMOVED, p.text, STR_NONE);
            break;
        case OK_RESPONSE_HEADERS:
            read_option(p.text, true, &response, to);
            break;
        case OK_SET_PARAMS:
            read_pair(p.text, &name, &value);
            add_edit(&params, to, FIELD_SET, name, value);
            break;
        case OK_REMOVE_PARAMS:
            add_edit(&params, to, FIELD_REMOVED, p.text, STR_NONE);
            break;
        default:
            break;
        }
    }
    *request = removed; /* as in Envoy, removals come last */
    return !p.failed;
}

static void read_denied(struct str message, struct arena *to, struct ext_authz_answer *out)
{
    struct field_edit **response = &out->response;
    struct protobuf p = protobuf_read(message);
    uint64_t status;

    while (protobuf_next(&p)) {
        if (p.field == DENIED_STATUS && read_number(p.text, &status))
            out->status = (unsigned)status;
        else if (p.field == DENIED_HEADERS)
            read_option(p.text, false, &response, to);
        else if (p.field == DENIED_BODY)
            out->body = p.text;
    }
    if (out->status < 200 || out->status > 599)
        out->status = 403;
}

/* A CheckResponse without a status means OK, as code 0 does. */
static enum ext_authz_verdict read_check(struct str message, struct arena *to,
                                         struct ext_authz_answer *out)
{
    struct protobuf p = protobuf_read(message);
    struct str ok = STR_NONE, denied = STR_NONE;
    uint64_t code = 0;

    while (protobuf_next(&p)) {
        if (p.field == RESPONSE_STATUS && (!p.text.p || !read_number(p.text, &code)))
            return EXT_AUTHZ_INVALID;
        if (p.field == RESPONSE_DENIED)
            denied = p.text;
        else if (p.field == RESPONSE_OK)
            ok = p.text;
    }
    if (p.failed)
        return EXT_AUTHZ_INVALID;
    if (code == GRPC_OK)
        return read_ok(ok, to, out) ? EXT_AUTHZ_ALLOWED : EXT_AUTHZ_INVALID;
    read_denied(denied, to, out);
    return EXT_AUTHZ_DENIED;
}

static enum ext_authz_verdict read_grpc(const struct http_head *h,
                                        const struct http_field *trailers, size_t trailer_count,
                                        const struct bytes *body, struct arena *to,
                                        struct ext_authz_answer *out)
{
    int status = grpc_status(trailers, trailer_count);
    struct str message = text_of(body, to);
    enum ext_authz_verdict verdict;
    size_t n;

    if (status < 0)
        status = grpc_status(h->fields, h->count);
    /* A client can make the check exceed the authorizer's limits. */
    if (status == GRPC_RESOURCE_EXHAUSTED || h->status == 413 || h->status == 431)
        return EXT_AUTHZ_INVALID;
    if (h->status != 200 || message.n == 0)
        return EXT_AUTHZ_FAILED;
    if (message.n < GRPC_PREFIX_BYTES || message.p[0] != 0)
        return EXT_AUTHZ_INVALID;
    n = (size_t)(uint8_t)message.p[1] << 24 | (size_t)(uint8_t)message.p[2] << 16 |
        (size_t)(uint8_t)message.p[3] << 8 | (uint8_t)message.p[4];
    if (n != message.n - GRPC_PREFIX_BYTES)
        return EXT_AUTHZ_INVALID;
    verdict = read_check(str_sub(message, GRPC_PREFIX_BYTES, n), to, out);
    return verdict == EXT_AUTHZ_ALLOWED && status != GRPC_OK ? EXT_AUTHZ_FAILED : verdict;
}

void ext_authz_read(const struct authorizer *a, const struct http_head *head,
                    const struct http_field *trailers, size_t trailer_count,
                    const struct bytes *body, struct arena *to, struct ext_authz_answer *out)
{
    *out = (struct ext_authz_answer){.verdict = EXT_AUTHZ_FAILED};
    if (a->protocol == AUTHORIZER_GRPC)
        out->verdict = read_grpc(head, trailers, trailer_count, body, to, out);
    else
        read_http(a, head, body, to, out);
}
