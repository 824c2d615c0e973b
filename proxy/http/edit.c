#include "proxy/http/edit.h"

#include <string.h>

#include "mesh/base/limits.h"
#include "proxy/auth/variants.h"
#include "proxy/http/edge_headers.h"
#include "proxy/http/exchange.h"
#include "proxy/http/route_headers.h"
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
    const bool has_written = e->add_count > 0 && s->client->kind == LISTENER_GATEWAY;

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

    buf_init(&b, LIMIT_HEAD_BYTES);
    if (put_path(&b, r->kind, r->path, r->prefix_bytes, r->regex, old)) {
        /* A rule may strip the whole of what matched, the slash too; a target needs one. */
        const char *slash = b.n == 0 || b.p[0] != '/' ? "/" : "";

        h->path = arena_printf(s->arena, "%s%.*s%.*s", slash, STR_ARG(b), STR_ARG(query));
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
    const struct own_headers *own = &s->rules->headers;
    struct str authority;

    if (target) {
        edit_request_headers(s, &target->request, h);
        if (wanted->text.n == 0)
            wanted = &target->authority;
    }
    edit_request_headers(s, &route->request, h);
    if (route_edits_requests(route, target) && s->client->kind == LISTENER_GATEWAY)
        route_align_forwarded(route, target, h);
    authority = header_value(s, wanted);
    if (authority.n) {
        if (!own->no_envoy && !route_edits_request(route, target, STR("x-envoy-original-host")))
            http_set(h, STR("x-envoy-original-host"), h->authority);
        if (own->forwarded_host && !route_edits_request(route, target, STR("x-forwarded-host")))
            add_forwarded_host(h, s->arena);
        h->authority = authority;
        h->spelled_authority = STR_NONE;
    }
    if (r->kind == PATH_KEEP)
        return OUTCOME_NONE;
    if (!own->no_envoy && !route_edits_request(route, target, STR("x-envoy-original-path")))
        http_set(h, STR("x-envoy-original-path"), h->path);
    return rewrite_path(s, r, h);
}

/* ---- redirects ---- */

static unsigned usual_port(struct str scheme)
{
    return str_eq(scheme, STR("https")) ? 443 : 80;
}

static unsigned port_of(struct str authority, unsigned otherwise)
{
    const struct str port = http_host_port(authority);
    uint64_t number;

    return str_uint(str_sub(port, 1, port.n), 1, UINT16_MAX, &number) ? (unsigned)number
                                                                      : otherwise;
}

/* The request's scheme and port are those that the client has used, which behind a balancer are not
 * the listener's. cmd/modules/envoy/translate/edits.c has the same rule. */
static void put_origin(struct buf *b, const struct route_redirect *r, const struct http_head *h)
{
    const struct str from = h->scheme.n ? h->scheme : STR("http"),
                     asked = http_forwarded_authority(h);
    const struct str scheme = r->scheme.n ? r->scheme : from;
    const bool is_same_site = r->authority.n == 0 && str_eq(scheme, from);
    const bool keeps_port = r->implied_port == IMPLIED_PORT_OF_REQUEST ||
                            (r->implied_port == IMPLIED_PORT_KEPT && is_same_site);
    const unsigned old_port = port_of(asked, usual_port(from));
    const unsigned port =
        r->port ? r->port : port_of(r->authority, keeps_port ? old_port : usual_port(scheme));

    buf_printf(b, "%.*s://", STR_ARG(scheme));
    if (is_same_site && port == old_port) {
        buf_add(b, asked);
        return;
    }
    buf_add(b, http_host_only(r->authority.n ? r->authority : asked));
    if (port != usual_port(scheme))
        buf_printf(b, ":%u", port);
}

/* What the rule keeps of the path stays as the client spelled it. */
static struct str path_to_redirect(struct exchange *x)
{
    const struct route_redirect *r = &x->route->redirect;
    const struct str normal = x->down->in_head.path, received = x->received_path;

    if (received.n == 0 || x->filters.extensions)
        return normal;
    if (r->kind == PATH_PREFIX &&
        (!str_starts(received, str_sub(normal, 0, r->prefix_bytes)) ||
         variants_have_parent_segment(http_path_only(received), &x->arena)))
        return normal;
    return received;
}

struct str edit_location(struct exchange *x)
{
    const struct route_redirect *r = &x->route->redirect;
    const struct http_head *h = &x->down->in_head;
    const struct str path = path_to_redirect(x);
    struct str query = str_sub(h->path, http_path_only(h->path).n, h->path.n), out = STR_NONE;
    struct buf b;

    buf_init(&b, LIMIT_HEAD_BYTES);
    put_origin(&b, r, h);
    if (!str_starts(r->kind == PATH_KEEP ? path : r->path,
                    STR("/"))) /* or it would extend the host */
        buf_addc(&b, '/');
    if (put_path(&b, r->kind, r->path, r->prefix_bytes, NULL, path)) {
        if (r->kind != PATH_WHOLE || !str_has(r->path, '?')) /* its own query takes precedence */
            buf_add(&b, query);
        if (!b.failed)
            out = arena_str(&x->arena, buf_str(&b));
    }
    buf_done(&b);
    return out;
}
