/* The headers of the call: what a proxy reads from them, and what a gateway does to them. */
#include "cmd/server/explain/explain_parts.h"

#include <inttypes.h>

#include "mesh/base/limits.h"
#include "proxy/http/edge_headers.h"
#include "proxy/http/envoy_headers.h"
#include "proxy/http/grpc.h"
#include "proxy/http/login_headers.h"
#include "proxy/http/route.h"
#include "proxy/wire/http1.h"

/* The proxy's own parser decides which fields are forwarded, and which frame the body. */
int explain_read_headers(struct explanation *e, const struct node *headers, struct err *err)
{
    struct http_head *h = &e->stream.in_head, parsed;
    const char *why = NULL;
    unsigned status;
    struct buf text;

    buf_init(&text, LIMIT_HEAD_BYTES);
    buf_adds(&text, "GET / HTTP/1.1\r\nhost: any\r\n");
    for (const struct node *n = headers->first; n && !why; n = n->next) {
        if (!http_is_token(n->key) || !http_is_value(n->text))
            why = arena_printf(e->a, "\"%.*s\" is no header", STR_ARG(n->key)).p;
        else if (str_eq_nocase(n->key, STR("host")))
            h->authority = arena_lower(e->a, n->text);
        else
            buf_printf(&text, "%.*s: %.*s\r\n", STR_ARG(n->key), STR_ARG(n->text));
    }
    buf_adds(&text, "\r\n");
    if (!why && text.failed)
        why = "the headers are too long";
    if (!why)
        why = http1_parse_head(text.p, text.n, true, e->a, &parsed, &status);
    buf_done(&text);
    if (why)
        return err_set(err, ERR_INVALID, "%s", why);
    parsed.method = h->method;
    parsed.scheme = h->scheme;
    parsed.authority = h->authority;
    parsed.path = h->path;
    *h = parsed;
    return 0;
}

static const char *reason_of_drop(const struct listener *l, struct str name)
{
    if (login_is_header(l, name))
        return "only an authorizer may set it";
    if (edge_writes_header(name))
        return "the gateway writes it";
    if (edge_is_forwarding_header(name))
        return "only a trusted proxy may send it";
    if (str_has(name, '_') && !l->takes_underscores)
        return "its name has an underscore, and underscores_in_headers is not true";
    return "only proxies of the mesh may send it";
}

void explain_edge_headers(struct explanation *e, const struct listener *l, const struct addr *from)
{
    const bool is_trusted = edge_trusts_peer(l, from);
    struct http_head *h = &e->stream.in_head, sent;
    struct addr client = {0};
    char ip[ADDR_TEXT_MAX];
    struct str value;

    http_head_share(&sent, h, e->a);
    envoy_headers_drop(LISTENER_GATEWAY, h);
    edge_drop_headers(l, from, grpc_is(h), h);
    if (!e->is_recorded) /* there they are the authorizer's */
        (void)login_take_headers(l, h, NULL);
    for (const struct http_field *f = sent.fields; f < sent.fields + sent.count; f++) {
        /* A recorded call has the headers that the gateway wrote itself. */
        if (!e->is_recorded && !http_get(h, f->name, &value))
            explain_add_step(e, STEP_HEADERS,
                             arena_printf(e->a, "the client's %.*s is dropped: %s",
                                          STR_ARG(f->name), reason_of_drop(l, f->name)));
    }
    explain_set_scheme(e, h->scheme, is_trusted);
    if (is_trusted)
        client = edge_forwarded_client(l, http_list(h, STR("x-forwarded-for"), false, e->a),
                                       l->trusted_hops);
    if (!client.family)
        client = *from;
    value = client.family ? str_from(addr_format_ip(&client, ip)) : STR("unknown");
    if (!is_trusted)
        http_add(h, STR("x-forwarded-for"), value);
    edge_correct_addresses(h, value);
    edge_add_forwarded(h, value, is_trusted ? str_eq(h->scheme, STR("https")) : l->tls != NULL);
}

bool explain_body(struct explanation *e, const struct route *r, const struct http_head *h)
{
    const struct str document = arena_str(e->a, r->document);
    struct step *s;

    if (r->body_bytes_max == 0)
        return true;
    if (h->content_length > r->body_bytes_max) {
        explain_refuse(
            e, STEP_LIMIT,
            arena_printf(e->a, "the body is longer than %" PRIu64 " bytes: 413", r->body_bytes_max),
            document, r->document_rule);
        return false;
    }
    s = explain_add_step(
        e, STEP_LIMIT,
        arena_printf(e->a, "a body of more than %" PRIu64 " bytes gets 413", r->body_bytes_max));
    s->document = document;
    s->rule = r->document_rule;
    return true;
}

bool explain_is_redirected_early(const struct listener *l, const struct stream_info *info)
{
    const struct http_head *h = info->stream ? &info->stream->in_head : NULL;
    const struct vhost *v = h && l->has_early_redirects ? listener_vhost(l, h->authority) : NULL;
    const struct route *r = NULL;

    return v && route_find(v, h, NULL, &r) == MATCH_YES && r->is_early_redirect;
}
