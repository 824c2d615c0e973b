/* Splits a URL into the server and the request target. */
#include "mesh/expr/url.h"
#include "proxy/rpc/fetch.h"

/* Characters that are invalid in a request target are percent-encoded, as browsers do. */
static struct str target_of(struct str from, struct arena *a)
{
    struct str to;
    struct buf b;

    buf_init(&b, from.n * 3 + 1);
    if (!str_starts(from, STR("/")))
        buf_addc(&b, '/');
    for (size_t i = 0; i < from.n; i++) {
        if (http_is_target_char(from.p[i]))
            buf_addc(&b, from.p[i]);
        else
            buf_printf(&b, "%%%02X", (unsigned char)from.p[i]);
    }
    to = arena_str(a, buf_str(&b));
    buf_done(&b);
    return to;
}

int fetch_url(struct fetch_request *r, struct str url, struct arena *a, struct err *err)
{
    struct str whole = url, page, name;
    struct addr ip;
    struct url u;
    bool is_tls;

    if (!str_cut(&url, '#', &page))
        page = whole;
    if (url_parse_request(page, &u, err))
        return err_set(err, ERR_INVALID, "\"%.*s\" is not a URL: it has %s", STR_ARG(whole),
                       err->text);
    is_tls = str_eq_nocase(u.scheme, STR("https"));
    if ((!is_tls && !str_eq_nocase(u.scheme, STR("http"))) || u.host.n == 0)
        return err_set(err, ERR_INVALID,
                       "\"%.*s\" is not a URL with http:// or https:// and a host", STR_ARG(whole));
    if (str_has(str_sub(page, 0, page.n - u.target.n), '@'))
        return err_set(err, ERR_INVALID,
                       "a URL with a user in it is not supported: give an Authorization field");
    if (is_tls && !r->tls)
        return err_set(err, ERR_INVALID, "\"%.*s\" wants TLS, for which there are no certificates",
                       STR_ARG(whole));
    name = is_tls ? arena_str(a, http_host_name(u.host)) : STR_NONE;
    r->server = (struct fetch_server){
        .resolver = r->server.resolver, .mark = r->server.mark, .may_ask = r->server.may_ask};
    r->server.name = arena_printf(a, "%.*s:%.*s", STR_ARG(u.host),
                                  STR_ARG(u.port.n ? u.port
                                          : is_tls ? STR("443")
                                                   : STR("80")))
                         .p;
    r->host = u.port.n ? str_from(r->server.name) : arena_str(a, u.host);
    r->path = target_of(u.target, a);
    r->tls = is_tls ? r->tls : NULL;
    r->sni = r->expect_uris = STR_NONE;
    if (addr_parse_ip(name, &ip))
        r->expect_uris = name; /* RFC 6066 3: an address is no server name */
    else
        r->sni = name;
    return forward_proxy_for(str_from(r->server.name), is_tls, a, &r->server.proxy, err);
}
