#include "proxy/http/login_headers.h"

#include "proxy/http/edge_headers.h"

const struct str login_kept_headers[] = {
    STR_INIT("authorization"),
    STR_INIT("proxy-authorization"),
    STR_INIT("cookie"),
    STR_INIT("x-request-id"),
    STR_INIT("x-envoy-external-address"),
    STR_INIT("x-forwarded-client-cert"),
    STR_INIT("x-forwarded-for"),
    STR_INIT("x-forwarded-host"),
    STR_INIT("x-forwarded-port"),
    STR_INIT("x-forwarded-prefix"),
    STR_INIT("x-forwarded-proto"),
    STR_INIT("x-forwarded-scheme"),
    STR_INIT("x-forwarded-ssl"),
    {NULL, 0},
};

static bool is_listed(const struct str *list, struct str name)
{
    while (list->n > 0 && !str_eq(*list, name))
        list++;
    return list->n > 0;
}

bool login_keeps(struct str name)
{
    return is_listed(login_kept_headers, name) || is_listed(edge_forwarding_headers, name);
}

bool login_is_guarded(const struct listener *l)
{
    return l->authorizer_count > 0;
}

bool login_pattern_is_specific(const struct pattern *p)
{
    return p->kind == PATTERN_EXACT || p->text.n > strlen("x-");
}

static bool matches_alike(const struct pattern *p, struct str name)
{
    if (name.n < p->text.n || !login_pattern_is_specific(p))
        return false;
    if (p->kind == PATTERN_SUFFIX)
        name.p += name.n - p->text.n;
    if (p->kind != PATTERN_EXACT)
        name.n = p->text.n;
    return http_names_are_alike(name, p->text);
}

bool login_is_header(const struct listener *l, struct str name)
{
    for (size_t i = 0; i < l->authorizer_count; i++) {
        const struct authorizer *a = &l->authorizers[i];

        for (size_t k = 0; k < a->upstream_headers.count; k++) {
            if (matches_alike(&a->upstream_headers.items[k], name))
                return !login_keeps(name);
        }
    }
    return false;
}

static struct http_head *new_head(const struct http_head *earlier, struct arena *a)
{
    struct http_head *h = ARENA_NEW(a, struct http_head);

    if (earlier)
        http_head_share(h, earlier, a);
    else
        http_head_init(h, a, true);
    return h;
}

const struct http_head *login_take_headers(const struct listener *l, struct http_head *h,
                                           const struct http_head *earlier)
{
    struct http_head *taken = NULL;
    size_t kept = 0;

    if (!login_is_guarded(l))
        return earlier;
    for (size_t i = 0; i < h->count; i++) {
        const struct http_field f = h->fields[i];

        if (!login_is_header(l, f.name)) {
            h->fields[kept++] = f;
            continue;
        }
        if (!taken)
            taken = new_head(earlier, h->arena);
        http_add(taken, f.name, f.value);
    }
    h->count = kept;
    return taken ? taken : earlier;
}
