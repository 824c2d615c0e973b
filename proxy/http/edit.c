#include "proxy/http/edit.h"

#include <string.h>

#include "mesh/base/limits.h"
#include "proxy/http/edge_headers.h"
#include "proxy/http/exchange.h"
#include "proxy/telemetry/attributes.h"

/* ---- edits ---- */

static struct str *values_of(const struct stream_info *s, const struct header_edit *e, size_t count)
{
    struct str *values = arena_alloc(s->arena, (count + 1) * sizeof(*values));

    for (size_t i = 0; i < count; i++)
        values[i] = header_value(s, &e[i].value);
    return values;
}

/* All values are computed before any header is changed. `written` is the head in which a gateway
 * has written its headers about the client, or NULL. */
static void edit(const struct stream_info *s, const struct header_edits *e,
                 const struct http_head *written, struct http_head *h)
{
    struct str *set, *add;

    for (size_t i = 0; i < e->remove_count; i++)
        http_remove(h, e->remove[i]);
    if (e->set_count + e->add_count == 0)
        return;
    set = values_of(s, e->set, e->set_count);
    add = values_of(s, e->add, e->add_count);
    for (size_t i = 0; i < e->set_count; i++) {
        if (set[i].n)
            http_set(h, e->set[i].name, set[i]);
    }
    for (size_t i = 0; i < e->add_count; i++) {
        if (add[i].n && written)
            edge_drop_forwarded(h, written, e->add[i].name);
        if (add[i].n)
            http_add(h, e->add[i].name, add[i]);
    }
}

/* Edit a request. A header that is removed or set must not arrive in another spelling. */
static void edit_request_headers(const struct stream_info *s, const struct header_edits *e,
                                 struct http_head *h)
{
    const bool has_written = e->add_count > 0 && s->client->kind == LISTENER_GATEWAY &&
                             !edge_trusts_peer(s->listener, &s->client->remote);

    for (size_t i = 0; i < e->remove_count; i++)
        edge_drop_spellings_of(h, e->remove[i]);
    edit(s, e, has_written ? &s->stream->in_head : NULL, h);
    for (size_t i = 0; i < e->set_count; i++)
        edge_drop_spellings_of(h, e->set[i].name);
}

void edit_response(struct exchange *x, struct http_head *h)
{
    if (x->target)
        edit(&x->info, &x->target->response, NULL, h);
    edit(&x->info, &x->route->response, NULL, h);
}

/* ---- paths ---- */

static bool put_path(struct buf *b, enum path_rewrite kind, struct str path, size_t prefix_bytes,
                     const struct regex *regex, struct str old)
{
    struct str only = http_path_only(old);

    switch (kind) {
    case PATH_KEEP:
        buf_add(b, only);
        break;
    case PATH_WHOLE:
        buf_add(b, path);
        break;
    case PATH_PREFIX:
        buf_add(b, path);
        buf_add(b, str_sub(only, prefix_bytes, only.n));
        break;
    case PATH_REGEX:
        if (!regex || regex_replace(regex, only, path, b) == MATCH_FAILED)
            return false;
        break;
    }
    return !b->failed;
}

static enum outcome rewrite_path(const struct stream_info *s, const struct route_rewrite *r,
                                 struct http_head *h)
{
    struct str old = h->path, query = str_sub(old, http_path_only(old).n, old.n);
    enum outcome why = OUTCOME_NONE;
    struct buf b;

    if (r->kind == PATH_KEEP)
        return OUTCOME_NONE;
    buf_init(&b, LIMIT_HEAD_BYTES);
    if (put_path(&b, r->kind, r->path, r->prefix_bytes, r->regex, old)) {
        /* A rule may strip the whole of what matched, the slash too; a target needs one. */
        const char *slash = b.n == 0 || b.p[0] != '/' ? "/" : "";

        h->path = arena_printf(s->arena, "%s%.*s%.*s", slash, STR_ARG(b), STR_ARG(query));
        if (!s->rules->headers.no_envoy)
            http_set(h, STR("x-envoy-original-path"), old);
    } else {
        why = OUTCOME_ROUTE_FAILED;
    }
    buf_done(&b);
    return why;
}

/* Append to the hosts that earlier proxies have recorded. */
static void add_forwarded_host(struct http_head *h, struct arena *a)
{
    struct str before = http_list(h, STR("x-forwarded-host"), false, a), host = h->authority;

    if (before.n > 0 && !str_eq(before, host))
        host = arena_printf(a, "%.*s,%.*s", STR_ARG(before), STR_ARG(host));
    http_set(h, STR("x-forwarded-host"), host);
}

enum outcome edit_request(const struct stream_info *s, const struct route *route,
                          const struct weighted_cluster *target, struct http_head *h)
{
    const struct route_rewrite *r = &route->rewrite;
    const struct header_format *wanted = &r->authority;
    struct str authority;

    if (target) {
        edit_request_headers(s, &target->request, h);
        if (wanted->text.n == 0)
            wanted = &target->authority;
    }
    edit_request_headers(s, &route->request, h);
    authority = header_value(s, wanted);
    if (authority.n) {
        if (!s->rules->headers.no_envoy)
            http_set(h, STR("x-envoy-original-host"), h->authority);
        if (s->rules->headers.forwarded_host)
            add_forwarded_host(h, s->arena);
        h->authority = authority;
    }
    return rewrite_path(s, r, h);
}

/* ---- redirects ---- */

/* The authority of a redirect. The port is dropped if the rule sets one, or if it was the default
 * of a scheme that changes. */
static struct str redirect_host(const struct http_head *h, struct str scheme, bool has_port)
{
    struct str port = http_host_port(h->authority);
    bool was_default =
        str_eq(h->scheme, STR("https")) ? str_eq(port, STR(":443")) : str_eq(port, STR(":80"));

    if (has_port || (was_default && !str_eq(scheme, h->scheme)))
        return http_host_only(h->authority);
    return h->authority;
}

struct str edit_location(struct exchange *x)
{
    const struct route_redirect *r = &x->route->redirect;
    const struct http_head *h = &x->down->in_head;
    struct str scheme = r->scheme.n ? r->scheme : h->scheme.n ? h->scheme : STR("http");
    struct str query = str_sub(h->path, http_path_only(h->path).n, h->path.n), out = STR_NONE;
    /* Only the scheme changes, so the client should repeat its own spelling of the path. */
    struct str path =
        x->route->is_early_redirect && x->received_path.n ? x->received_path : h->path;
    bool has_port = r->port && r->port != (str_eq(scheme, STR("https")) ? 443 : 80);
    struct str host = r->authority.n ? r->authority : redirect_host(h, scheme, has_port);
    struct buf b;

    buf_init(&b, LIMIT_HEAD_BYTES);
    buf_printf(&b, "%.*s://%.*s", STR_ARG(scheme), STR_ARG(host));
    if (has_port)
        buf_printf(&b, ":%u", r->port);
    if (put_path(&b, r->kind, r->path, r->prefix_bytes, NULL, path)) {
        if (r->kind != PATH_WHOLE || !str_has(r->path, '?')) /* its own query takes precedence */
            buf_add(&b, query);
        if (!b.failed)
            out = arena_str(&x->arena, buf_str(&b));
    }
    buf_done(&b);
    return out;
}
