#include "cmd/modules/consul/agent/http_check.h"

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/expr/url.h"
#include "proxy/rpc/fetch.h"

/* Limit (Hosts): Requests of an HTTP check by Consul's API, with its redirects.
 * If exceeded: The check is critical. */
#define REQUESTS_MAX 10

struct http_check {
    const struct probe_tools *tools;
    struct check_definition step; /* as the redirects have changed it */
    struct arena arena;
    struct fetch *fetch;
    unsigned requests;
    bool has_left_host; /* credentials are no longer sent */
    int64_t end_ms;
    http_check_fn *done;
    void *arg;
};

static void send_request(struct http_check *h);

void http_check_cancel(struct http_check *h)
{
    if (!h)
        return;
    if (h->fetch)
        fetch_cancel(h->fetch);
    arena_done(&h->arena);
    mem_free(h);
}

static struct str authority_of(struct http_check *h)
{
    const struct health_check *c = &h->step.check;

    return c->server.n
               ? c->server
               : arena_str(&h->arena, str_from(addr_format(&c->at, (char[ADDR_TEXT_MAX]){0})));
}

/* A relative reference keeps the header Host and the login. */
static int follow(struct http_check *h, unsigned status, struct str to, struct err *err)
{
    struct check_definition *d = &h->step;
    const struct check_definition before = *d;
    const struct str from = authority_of(h);
    const char *scheme = d->check.kind == CHECK_HTTPS ? "https" : "http";
    struct str base = str_starts(to, STR("/")) ? STR("") : http_path_only(d->check.target);
    struct url url;

    if (url_parse(to, &url, err))
        return -1;
    while (base.n && !str_ends(base, STR("/")) && !str_starts(to, STR("?")))
        base.n--;
    if (!url.scheme.n && url.host.n)
        to = arena_printf(&h->arena, "%s:%.*s", scheme, STR_ARG(to));
    else if (!url.scheme.n)
        to = arena_printf(&h->arena, "%s://%.*s%.*s%.*s", scheme, STR_ARG(from), STR_ARG(base),
                          STR_ARG(to));
    if (check_definition_set_url(d, arena_str(&h->arena, to), &h->arena, err))
        return -1;
    if (!url.host.n) {
        d->check.host = before.check.host;
        d->login = before.login;
    }
    h->has_left_host |= !str_eq_nocase(url_host_of(from), url_host_of(authority_of(h)));
    if (status < 307 && !str_eq(d->method, STR("HEAD")))
        d->method = d->body = STR_NONE;
    return 0;
}

static void on_response(void *arg, const struct fetch_answer *a, const struct err *err)
{
    struct http_check *h = arg;
    const struct http_check was = *h;
    const unsigned status = err ? 0 : a->status;
    struct err why = err ? *err : (struct err){0}, unusable;
    struct str to;

    h->fetch = NULL;
    if (!err && status / 100 != 2)
        (void)err_set(&why, ERR_IO, "%.*s answered %u", STR_ARG(authority_of(h)), status);
    if (((status >= 301 && status <= 303) || status == 307 || status == 308) &&
        h->step.follows_redirects && h->requests < REQUESTS_MAX &&
        http_get(a->head, STR("location"), &to) && follow(h, status, to, &unusable) == 0) {
        send_request(h);
        return;
    }
    http_check_cancel(h);
    was.done(was.arg,
             status / 100 == 2 ? CONSUL_PASSING
             : status == 429   ? CONSUL_WARNING
                               : CONSUL_CRITICAL,
             str_from(why.text));
}

static void discard_body(void *arg, struct str part)
{
    (void)arg; /* only the status counts */
    (void)part;
}

static struct str basic_login(struct str login, struct arena *a)
{
    struct buf b;

    buf_init(&b, SIZE_MAX);
    percent_decode(login, &b);
    login = arena_printf(a, "%.*s%s", STR_ARG(buf_str(&b)), str_has(login, ':') ? "" : ":");
    buf_clear(&b);
    base64_encode(&b, login);
    login = arena_printf(a, "Basic %.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
    return login;
}

static void send_request(struct http_check *h)
{
    const struct check_definition *d = &h->step;
    const struct health_check *c = &d->check;
    const struct http_field defaults[] = {
        {STR("user-agent"), STR("Consul Health Check")},
        {STR("accept"), STR("text/plain, text/*, */*")},
        {STR("authorization"), d->login.n ? basic_login(d->login, &h->arena) : STR_NONE}};
    struct fetch_request r = {.server = {.name = str_cstr(authority_of(h)),
                                         .resolver = h->tools->resolver,
                                         .mark = h->tools->mark},
                              .tls = c->kind == CHECK_HTTPS ? h->tools->https : NULL,
                              .sni = d->server_name.n ? d->server_name : url_host_of(c->server),
                              .method = d->method,
                              .path = c->target,
                              .host = c->host,
                              .body = d->body,
                              .takes_redirects = true,
                              .timeout_ms =
                                  MAX(h->end_ms - loop_now_ms(h->tools->loop), (int64_t)1),
                              .on_data = discard_body};
    struct http_head head;
    struct str given;

    http_head_init(&head, &h->arena, true);
    for (size_t i = 0; i < c->field_count; i++) {
        if (!h->has_left_host || !str_has_word(STR("authorization cookie"), c->fields[i].name))
            http_add(&head, c->fields[i].name, c->fields[i].value);
    }
    for (size_t i = 0; i < COUNT(defaults); i++) {
        if (defaults[i].value.n && !http_get(&head, defaults[i].name, &given))
            http_add(&head, defaults[i].name, defaults[i].value);
    }
    r.fields = head.fields;
    r.field_count = head.count;
    h->requests++;
    h->fetch = fetch_start(h->tools->loop, &r, on_response, h);
}

struct http_check *http_check_start(const struct probe_tools *t, const struct check_definition *d,
                                    http_check_fn *done, void *arg)
{
    struct http_check *h = MEM_NEW(struct http_check);

    *h = (struct http_check){.tools = t,
                             .step = *d,
                             .end_ms = loop_now_ms(t->loop) + d->check.timeout_ms,
                             .done = done,
                             .arg = arg};
    arena_init(&h->arena);
    send_request(h);
    return h;
}
