#include "cmd/modules/console/common/gate.h"

#include <stdio.h>
#include <string.h>

#include "cmd/modules/console/common/files.h"
#include "mesh/base/hash.h"
#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/loop.h"
#include "pki/key.h"

#define PREFIX       "/console/"
#define SECRET_BYTES 32u
#define TEXT_MAX     1024u

/* A link, until its code is used. */
struct session {
    struct list_node link;
    bool is_open;
    uint8_t secret[HASH_BYTES]; /* the hash of the code, and then that of the cookie */
    uint8_t key[HASH_BYTES];
    int64_t ends_ms; /* by the wall clock, which goes on while a laptop sleeps */
    struct str authority, credential;
};

struct gate {
    struct loop *loop;
    bool has_tls;
    struct list_node sessions; /* the oldest first */
    gate_sign_in_fn *on_sign_in;
    void *arg;
};

/* ---- sessions ---- */

static struct session *session_at(struct list_node *n)
{
    return CONTAINER(n, struct session, link);
}

static void session_free(struct session *s)
{
    list_remove(&s->link);
    if (s->credential.n > 0)
        key_wipe((void *)(uintptr_t)s->credential.p, s->credential.n);
    str_free(s->credential);
    str_free(s->authority);
    mem_free(s);
}

static void sweep(struct gate *g, int64_t now_ms)
{
    for (struct list_node *n = g->sessions.next, *next; n != &g->sessions; n = next) {
        next = n->next;
        if (session_at(n)->ends_ms <= now_ms)
            session_free(session_at(n));
    }
}

struct gate *gate_new(struct loop *l, bool has_tls)
{
    struct gate *g = MEM_NEW(struct gate);

    g->loop = l;
    g->has_tls = has_tls;
    list_init(&g->sessions);
    return g;
}

void gate_free(struct gate *g)
{
    if (!g)
        return;
    sweep(g, INT64_MAX);
    mem_free(g);
}

void gate_observe(struct gate *g, gate_sign_in_fn *fn, void *arg)
{
    g->on_sign_in = fn;
    g->arg = arg;
}

/* Append a new secret, and keep its hash. */
static void make_secret(struct buf *out, uint8_t hash[HASH_BYTES])
{
    uint8_t bytes[SECRET_BYTES];
    size_t from = out->n;

    random_bytes(bytes, sizeof(bytes));
    base64url_encode(out, bytes, sizeof(bytes));
    hash_sha256(str_sub(buf_str(out), from, out->n), hash);
}

static bool is_secret(struct str text, const uint8_t hash[HASH_BYTES])
{
    uint8_t shown[HASH_BYTES];

    hash_sha256(text, shown);
    return hash_eq(shown, hash);
}

int gate_link(struct gate *g, struct str authority, struct str credential, struct buf *url,
              struct err *err)
{
    struct session *oldest = NULL, *s;
    size_t count = 0, own = 0;

    sweep(g, loop_wall_ms(g->loop));
    for (struct list_node *n = g->sessions.next; n != &g->sessions; n = n->next, count++) {
        if (str_eq(session_at(n)->credential, credential) && own++ == 0)
            oldest = session_at(n);
    }
    if (oldest && own >= GATE_SESSIONS_EACH)
        session_free(oldest);
    else if (count >= GATE_SESSIONS_MAX)
        return err_set(err, ERR_LIMIT,
                       "this server has %u sessions of the console; run weft console without "
                       "--direct",
                       GATE_SESSIONS_MAX);
    s = MEM_NEW(struct session);
    s->ends_ms = loop_wall_ms(g->loop) + GATE_LINK_MS;
    s->authority = str_copy(authority);
    s->credential = str_copy(credential);
    list_push(&g->sessions, &s->link);
    buf_printf(url, "%s://%.*s" PREFIX "#login=", g->has_tls ? "https" : "http",
               STR_ARG(authority));
    make_secret(url, s->secret);
    return 0;
}

static struct session *find_session(struct gate *g, const struct serve_request *r,
                                    struct str secret, bool is_open)
{
    uint8_t hash[HASH_BYTES];

    sweep(g, loop_wall_ms(g->loop));
    hash_sha256(secret, hash);
    for (struct list_node *n = g->sessions.next; n != &g->sessions; n = n->next) {
        struct session *s = session_at(n);

        if (s->is_open == is_open && hash_eq(s->secret, hash) &&
            (!g->has_tls || str_eq_nocase(s->authority, r->head->authority)))
            return s;
    }
    return NULL;
}

/* The name has the port, so that the consoles of two meshes do not replace each other's cookie. */
static struct str cookie_name(const struct gate *g, const struct serve_request *r, char text[64])
{
    (void)snprintf(text, 64, "%sweft-console-%.*s", g->has_tls ? "__Host-" : "",
                   STR_ARG(str_sub(http_host_port(r->head->authority), 1, 5)));
    return str_from(text);
}

static struct session *session_of_cookie(struct gate *g, const struct serve_request *r)
{
    struct str value;
    char name[64];

    return http_cookie_get(r->head, cookie_name(g, r, name), &value)
               ? find_session(g, r, value, true)
               : NULL;
}

static struct session *session_of_both(struct gate *g, const struct serve_request *r)
{
    struct session *s = session_of_cookie(g, r);
    struct str key;

    return s && http_get(r->head, STR(GATE_HEADER), &key) && is_secret(key, s->key) ? s : NULL;
}

/* ---- where a request comes from ---- */

static bool is_method(const struct serve_request *r, const char *method)
{
    return str_eq(r->method, str_from(method));
}

/* Any other name may be that of a site which resolves it to loopback. The port may be a tunnel's.
 */
static bool has_own_host(const struct gate *g, const struct serve_request *r)
{
    struct str name = http_host_name(r->head->authority);
    struct addr ip;

    return g->has_tls || str_eq_nocase(name, STR("localhost")) ||
           (addr_parse_ip(name, &ip) && addr_is_loopback(&ip));
}

/* Browsers leave out Origin only in a GET. */
static bool has_own_origin(const struct gate *g, const struct serve_request *r)
{
    struct str scheme = g->has_tls ? STR("https://") : STR("http://"), origin, site;

    if (http_get(r->head, STR("sec-fetch-site"), &site) && !str_eq(site, STR("same-origin")) &&
        !str_eq(site, STR("none")))
        return false;
    if (!http_get(r->head, STR("origin"), &origin))
        return is_method(r, "GET");
    return str_starts(origin, scheme) &&
           str_eq_nocase(str_sub(origin, scheme.n, origin.n), r->head->authority);
}

/* A session must not get what would outlive it: a credential, a link, the key of a host or a new
 * authority. It needs no stream either. */
static bool is_open_to_sessions(const struct serve_request *r)
{
    static const char *const changes[] = {"/v1/apply",      "/v1/requests",   "/v1/explain",
                                          "/v1/tokens",     "/v1/revisions/", "/v1/hosts/",
                                          "/v1/namespaces/"};

    if (str_ends(r->path, STR("/"))) /* the API would take /v1/hosts/ for /v1/hosts */
        return false;
    if (is_method(r, "GET"))
        return str_starts(r->path, STR("/v1/")) && !str_eq(r->path, STR("/v1/watch"));
    for (size_t i = 0; i < COUNT(changes); i++) {
        if (str_starts(r->path, str_from(changes[i])))
            return is_method(r, "POST") || is_method(r, "DELETE");
    }
    return false;
}

bool gate_is_for_console(const struct serve_request *r)
{
    return str_starts(r->path, STR(PREFIX)) || str_eq(r->path, STR("/console")) ||
           http_count(r->head, STR(GATE_HEADER)) > 0;
}

bool gate_admits(struct gate *g, const struct serve_request *r, struct str *credential)
{
    const struct session *s = session_of_both(g, r);

    if (!s || !has_own_host(g, r) || !has_own_origin(g, r) || !is_open_to_sessions(r))
        return false;
    *credential = s->credential;
    return true;
}

/* ---- responses ---- */

static void add_protection(struct serve_request *r)
{
    static const char *const headers[][2] = {
        {"content-security-policy",
         "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
         "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
         "require-trusted-types-for 'script'; trusted-types 'none'"},
        {"x-frame-options", "DENY"},
        {"x-content-type-options", "nosniff"},
        {"referrer-policy", "same-origin"},
        {"cross-origin-opener-policy", "same-origin"},
        {"cross-origin-resource-policy", "same-origin"},
        {"cache-control", "no-store"},
    };

    for (size_t i = 0; i < COUNT(headers); i++)
        serve_header(r, headers[i][0], str_from(headers[i][1]));
}

void gate_refuse(struct serve_request *r, unsigned status, const char *detail)
{
    struct buf out;
    struct json_writer w = json_writer(&out);

    buf_init(&out, 8 * TEXT_MAX);
    json_object(&w, NULL);
    json_cstr(&w, "type", "about:blank");
    json_cstr(&w, "title", http_reason(status));
    json_uint(&w, "status", status);
    json_cstr(&w, "detail", detail);
    json_end(&w);
    serve_answer(r, status, "application/problem+json", buf_str(&out));
    buf_done(&out);
}

static void refuse_session(struct serve_request *r)
{
    gate_refuse(r, 401, "this browser has no session, or it has ended; run weft console");
}

/* Without a session, the cookie is removed. */
static void set_cookie(const struct gate *g, struct serve_request *r, struct session *s)
{
    struct buf text;
    char name[64];

    buf_init(&text, TEXT_MAX);
    buf_printf(&text, "%.*s=", STR_ARG(cookie_name(g, r, name)));
    if (s)
        make_secret(&text, s->secret);
    buf_printf(&text, "; Path=/; Max-Age=%lld; HttpOnly; SameSite=Strict%s",
               s ? GATE_SESSION_MS / 1000 : 0, g->has_tls ? "; Secure" : "");
    serve_header(r, "set-cookie", buf_str(&text));
    buf_done(&text);
}

/* The body of the request is the code, and that of the response the key. */
static void open_session(struct gate *g, struct serve_request *r)
{
    struct session *s = find_session(g, r, r->body, false);
    struct buf key;

    if (g->on_sign_in)
        g->on_sign_in(g->arg, r, s ? &s->credential : NULL);
    if (!s) {
        gate_refuse(r, 401, "this link was used before, or has expired; run weft console");
        return;
    }
    s->is_open = true;
    s->ends_ms = loop_wall_ms(g->loop) + GATE_SESSION_MS;
    set_cookie(g, r, s);
    buf_init(&key, TEXT_MAX);
    make_secret(&key, s->key);
    serve_answer(r, 200, "text/plain", buf_str(&key));
    buf_done(&key);
}

static void close_session(struct gate *g, struct serve_request *r)
{
    struct session *s = session_of_both(g, r);

    if (!s) {
        refuse_session(r);
        return;
    }
    session_free(s);
    set_cookie(g, r, NULL);
    serve_answer(r, 200, "text/plain", STR("signed out\n"));
}

/* Only the files that sign in are open. */
static void send_file(struct gate *g, struct serve_request *r, struct str name)
{
    struct console_file file;

    if (!str_starts(name, STR("entry/")) && !session_of_cookie(g, r))
        refuse_session(r);
    else if (console_file_find(name, &file))
        serve_answer(r, 200, file.media_type, file.text);
    else
        gate_refuse(r, 404, "the console has no such file");
}

/* Another site may link to the page, which is the same for everybody and changes nothing. */
static bool send_page(struct gate *g, struct serve_request *r)
{
    if (!is_method(r, "GET"))
        return false;
    if (str_eq(r->path, STR(PREFIX))) {
        send_file(g, r, STR("entry/index.html"));
        return true;
    }
    if (!str_eq(r->path, STR("/")) && !str_eq(r->path, STR("/console")))
        return false;
    serve_header(r, "location", STR(PREFIX));
    serve_answer(r, 302, NULL, STR_NONE);
    return true;
}

static void route(struct gate *g, struct serve_request *r)
{
    bool is_session = str_eq(r->path, STR(PREFIX "session"));

    if (!has_own_origin(g, r))
        gate_refuse(r, 403, "the console takes requests only from its own page");
    else if (is_session && is_method(r, "POST"))
        open_session(g, r);
    else if (is_session && is_method(r, "DELETE"))
        close_session(g, r);
    else if (str_starts(r->path, STR(PREFIX)) && is_method(r, "GET"))
        send_file(g, r, str_sub(r->path, strlen(PREFIX), r->path.n));
    else if (!session_of_both(g, r))
        refuse_session(r);
    else
        gate_refuse(r, 403, "a session of the console may not do this; use the command line");
}

bool gate_handle(struct gate *g, struct serve_request *r)
{
    struct str credential;

    add_protection(r);
    if (gate_admits(g, r, &credential))
        return true;
    if (!has_own_host(g, r))
        gate_refuse(r, 403, "the console answers only at localhost or a loopback address");
    else if (!send_page(g, r))
        route(g, r);
    return false;
}
