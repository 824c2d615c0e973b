#include "cmd/modules/providers/cli/login_flow.h"

#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/screen.h"
#include "cmd/modules/providers/documents/identity_provider.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/os/loop.h"
#include "mesh/os/spawn.h"
#include "pki/jwt.h"
#include "proxy/rpc/key_fetch.h"
#include "proxy/rpc/serve.h"
#include "proxy/rpc/web_client.h"
#include "proxy/wire/tls.h"

#define PERSON_MS    300000 /* to log in */
#define REQUEST_MS   20000
#define FLUSH_MS     100 /* for the last response to reach the browser */
#define INTERVAL_S   5   /* between polls by default, and what slow_down adds */
#define CONNECTIONS  16
#define SHOWN_BYTES  400u /* of a provider's text in a message */
#define RANDOM_BYTES 32
#define REDIRECT     "http://127.0.0.1/callback" /* unless the provider names one */

struct flow {
    struct login_flow *out;
    struct arena *arena;
    struct node *discovery;
    /* of the code flow */
    struct task task;
    struct timer timer;
    struct str path, state;
    struct str callback; /* the query that the browser has brought */
};

/* ---- requests to the provider ---- */

static struct str shown(struct flow *f, struct str text)
{
    struct buf plain;

    buf_init(&plain, LIMIT_API_BODY_BYTES);
    screen_text(&plain, text);
    text = arena_str(f->arena, buf_str(&plain));
    buf_done(&plain);
    return text;
}

static void add_field(struct flow *f, struct str *form, const char *name, struct str value)
{
    *form = arena_printf(f->arena, "%.*s%s%s=%s", STR_ARG(*form), form->n ? "&" : "", name,
                         call_escaped(f->arena, value));
}

static struct str form_of_client(struct flow *f, bool with_secret)
{
    const struct node *p = f->out->provider;
    const bool is_separate = f->out->is_device && node_text(p, "deviceClientId").n > 0;
    const struct str secret = node_text(p, is_separate ? "deviceClientSecret" : "clientSecret");
    struct str form = STR("");

    add_field(f, &form, "client_id", node_text(p, is_separate ? "deviceClientId" : "clientId"));
    if (with_secret && secret.n > 0)
        add_field(f, &form, "client_secret", secret);
    return form;
}

static void add_scope(struct flow *f, struct str *form)
{
    const struct node *scopes = node_get(f->out->provider, STR("scopes"));
    struct str all = STR("openid");

    for (const struct node *n = scopes ? scopes->first : NULL; n; n = n->next) {
        if (!str_has_word(all, n->text))
            all = arena_printf(f->arena, "%.*s %.*s", STR_ARG(all), STR_ARG(n->text));
    }
    add_field(f, form, "scope", all);
}

/* POST a form, or GET without one. */
static int request(struct flow *f, struct str url, struct str form, unsigned *status,
                   struct str *body, struct err *err)
{
    static const struct http_field accept = {STR_INIT("accept"), STR_INIT("application/json")};
    struct fetch_request r = {.fields = &accept,
                              .field_count = 1,
                              .answer_max = LIMIT_API_BODY_BYTES,
                              .timeout_ms = REQUEST_MS};
    struct tls_context *tls =
        str_starts_nocase(url, STR("https:"))
            ? web_client_context(node_text(f->out->provider, "caCertificates"), err)
            : NULL;
    struct buf answer;
    int rc = str_starts_nocase(url, STR("https:")) && !tls ? -1 : 0;

    r.tls = tls;
    if (form.n > 0) {
        r.method = STR("POST");
        r.body = form;
        r.content_type = STR("application/x-www-form-urlencoded");
    }
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    if (rc || fetch_url(&r, url, f->arena, err) || fetch_wait(&r, status, &answer, err)) {
        err->code = ERR_IO;
        rc = err_wrap(err, "the provider does not answer at %.*s", STR_ARG(shown(f, url)));
    }
    *body = arena_str(f->arena, buf_str(&answer));
    buf_done(&answer);
    tls_context_unref(tls);
    return rc;
}

static int refuse_status(struct flow *f, struct str url, unsigned status, struct err *err)
{
    return err_set(err, ERR_IO, "the provider has answered %.*s with the status %u",
                   STR_ARG(shown(f, url)), status);
}

static int discover(struct flow *f, struct err *err)
{
    const struct str issuer = node_text(f->out->provider, "issuer");
    const struct str url = key_fetch_discovery_url(issuer, f->arena);
    unsigned status = 0;
    struct str body;

    if (request(f, url, STR_NONE, &status, &body, err))
        return -1;
    if (status != 200)
        return refuse_status(f, url, status, err);
    if (key_fetch_read_discovery(body, issuer, f->arena, &f->discovery, err))
        return err_wrap(err, "the provider at %.*s", STR_ARG(shown(f, url)));
    return 0;
}

static int find_endpoint(struct flow *f, const char *name, struct str *url, struct err *err)
{
    *url = node_text(f->discovery, name);
    if (url->n == 0)
        return err_set(err, ERR_UNSUPPORTED,
                       "the provider does not offer this way to log in: it names no %s", name);
    return identity_provider_check_url(*url, err) ? err_wrap(err, "the provider's %s", name) : 0;
}

/* *out is a JSON object of success, or one with the member "error". */
static int post(struct flow *f, const char *endpoint, struct str form, struct node **out,
                struct err *err)
{
    struct str url, body;
    unsigned status = 0;

    if (find_endpoint(f, endpoint, &url, err) || request(f, url, form, &status, &body, err))
        return -1;
    if (status >= 500 || json_read(body, f->arena, out, err) ||
        (status != 200 && node_text(*out, "error").n == 0))
        return refuse_status(f, url, status, err);
    return 0;
}

/* Name a scope that was requested and that the discovery document does not list; else empty. */
static struct str hint_at_scope(struct flow *f)
{
    const struct node *offered = node_get(f->discovery, STR("scopes_supported"));
    const struct node *scopes = node_get(f->out->provider, STR("scopes"));

    for (const struct node *n = scopes && offered ? scopes->first : NULL; n; n = n->next) {
        if (!node_list_has(offered, n->text))
            return arena_printf(
                f->arena,
                "; it does not list the scope %.*s, which an administrator can take "
                "out of login.scopes of the IdentityProvider",
                STR_ARG(shown(f, str_sub(n->text, 0, SHOWN_BYTES))));
    }
    return STR("");
}

static int refuse(struct flow *f, struct str code, struct str description, struct err *err)
{
    return err_set(err, ERR_DENIED, "the provider has refused the login: %.*s%s%.*s%.*s",
                   STR_ARG(shown(f, str_sub(code, 0, SHOWN_BYTES))), description.n ? ": " : "",
                   STR_ARG(shown(f, str_sub(description, 0, SHOWN_BYTES))),
                   STR_ARG(str_starts(code, STR("invalid_")) ? hint_at_scope(f) : STR("")));
}

static int check_response(struct flow *f, const struct node *response, struct err *err)
{
    const struct str code = node_text(response, "error");

    return code.n > 0 ? refuse(f, code, node_text(response, "error_description"), err) : 0;
}

static int take_tokens(struct flow *f, const struct node *response, struct err *err)
{
    if (check_response(f, response, err))
        return -1;
    f->out->id_token = node_text(response, "id_token");
    f->out->access_token = node_text(response, "access_token");
    if (f->out->id_token.n == 0)
        return err_set(err, ERR_DENIED,
                       "the provider has sent no ID token; allow this client the scope openid");
    return 0;
}

/* ---- the code flow ---- */

static struct str encode(struct flow *f, const uint8_t *bytes, size_t count)
{
    struct buf text;
    struct str copy;

    buf_init(&text, 2 * count);
    base64url_encode(&text, bytes, count);
    copy = arena_str(f->arena, buf_str(&text));
    buf_done(&text);
    return copy;
}

static struct str random_text(struct flow *f)
{
    uint8_t bytes[RANDOM_BYTES];

    random_bytes(bytes, sizeof(bytes));
    return encode(f, bytes, sizeof(bytes));
}

static void add_challenge(struct flow *f, struct str *form, struct str verifier)
{
    uint8_t challenge[HASH_BYTES];

    hash_sha256(verifier, challenge);
    add_field(f, form, "code_challenge", encode(f, challenge, sizeof(challenge)));
    add_field(f, form, "code_challenge_method", STR("S256"));
}

static struct str query_value(struct flow *f, struct str query, const char *name)
{
    struct str item, key, value = STR("");
    struct buf spaced, plain;

    while (str_next(&query, '&', &item)) {
        if (str_cut(&item, '=', &key) && str_eq(key, str_from(name)))
            value = item;
    }
    buf_init(&spaced, LIMIT_API_BODY_BYTES);
    buf_init(&plain, LIMIT_API_BODY_BYTES);
    for (size_t i = 0; i < value.n; i++)
        buf_add(&spaced, value.p[i] == '+' ? STR(" ") : str_sub(value, i, 1));
    percent_decode(buf_str(&spaced), &plain);
    value = arena_str(f->arena, buf_str(&plain));
    buf_done(&spaced);
    buf_done(&plain);
    return value;
}

static void on_callback(struct serve_request *r)
{
    struct flow *f = r->owner;

    if (!str_eq(r->path, f->path)) {
        serve_answer(r, 404, "text/plain", STR("Not found.\n"));
    } else if (f->callback.n > 0 || !str_eq(query_value(f, r->query, "state"), f->state)) {
        serve_answer(r, 400, "text/plain",
                     STR("This is not the login that weft waits for. Open the link that it has "
                         "printed.\n"));
    } else {
        f->callback = arena_str(f->arena, r->query);
        serve_answer(r, 200, "text/plain", STR("Close this page and return to the terminal.\n"));
        timer_in(&f->timer, FLUSH_MS);
    }
}

static void on_timer(struct task *t, unsigned notes)
{
    (void)notes;
    loop_stop(t->loop);
}

static void open_browser(struct str url)
{
    const char *chosen = getenv("BROWSER");
    const bool has_screen = getenv("DISPLAY") || getenv("WAYLAND_DISPLAY");
    const char *const argv[] = {chosen && *chosen ? chosen : "xdg-open", url.p, NULL};
    struct spawn s = spawn_command(argv);
    struct err none;
    pid_t pid;

    s.in = s.out = s.errors = SPAWN_NULL;
    s.has_own_group = true;
    if (!(argv[0] == chosen || has_screen) || spawn_start(&s, &pid, &none))
        fprintf(stderr,
                "No browser could be started. If yours is on another machine, use --device.\n");
}

/* Listen where the provider's redirect says. Returns the descriptor, and that URL with its port. */
static int listen_for_browser(struct flow *f, struct str *redirect, struct err *err)
{
    const struct str registered = node_text(f->out->provider, "redirectUri");
    struct sockaddr_in6 bound = {0}; /* the port is at the same place for IPv4 */
    socklen_t size = sizeof(bound);
    struct login_redirect r;
    int fd;

    if (identity_provider_parse_redirect(registered.n ? registered : STR(REDIRECT), &r, err))
        return -1;
    if (f->out->port)
        r.address.port = f->out->port;
    fd = serve_listen_tcp(&r.address, err);
    if (fd < 0)
        return err_wrap(err,
                        "the browser cannot return here, so end the program that has the port, "
                        "or use --device");
    if (getsockname(fd, (struct sockaddr *)&bound, &size) == 0)
        r.address.port = ntohs(bound.sin6_port);
    f->path = r.path.n > 0 ? r.path : STR("/");
    *redirect = arena_printf(f->arena, "http://%.*s:%u%.*s", STR_ARG(r.host), r.address.port,
                             STR_ARG(r.path));
    return fd;
}

/* Takes the descriptor. */
static int await_callback(struct flow *f, int fd, struct str url, struct err *err)
{
    const struct serve_options options = {
        .handle = on_callback, .owner = f, .body_max = 1, .connections_max = CONNECTIONS};
    struct loop *loop = loop_new(err);
    struct serve *server;

    if (!loop) {
        (void)close(fd);
        return -1;
    }
    server = serve_new(loop, fd, &options, err);
    if (server) {
        fprintf(stderr, "Log in at:\n\n  %.*s\n\n", STR_ARG(shown(f, url)));
        open_browser(url);
        task_init(&f->task, loop, on_timer);
        timer_init(&f->timer, &f->task, 1);
        loop_turn(loop, 0); /* sets its clock */
        timer_in(&f->timer, f->callback.n > 0 ? FLUSH_MS : PERSON_MS);
        loop_run(loop);
        task_forget(&f->task);
        serve_free(server);
    }
    loop_free(loop);
    if (!server || f->callback.n > 0)
        return server ? 0 : -1;
    f->out->has_timed_out = true;
    return err_set(err, ERR_IO,
                   "nobody has logged in within 5 minutes; if your browser is on another machine, "
                   "use --device");
}

static int check_callback(struct flow *f, struct err *err)
{
    const struct str issuer = query_value(f, f->callback, "iss");
    const struct str code = query_value(f, f->callback, "error");

    if (issuer.n > 0 && !str_eq(issuer, node_text(f->out->provider, "issuer"))) /* RFC 9207 */
        return err_set(err, ERR_DENIED, "the browser has come back from another issuer");
    return code.n > 0 ? refuse(f, code, query_value(f, f->callback, "error_description"), err) : 0;
}

static int check_nonce(struct flow *f, struct str nonce, struct err *err)
{
    struct jwt jwt;

    if (jwt_read(f->out->id_token, f->arena, &jwt) && str_eq(node_text(jwt.claims, "nonce"), nonce))
        return 0;
    return err_set(err, ERR_DENIED, "the provider's ID token is not for this login: wrong nonce");
}

static int run_code_flow(struct flow *f, struct err *err)
{
    const struct str verifier = random_text(f), nonce = random_text(f);
    struct str endpoint, redirect, query = form_of_client(f, false), form = form_of_client(f, true);
    struct node *response;
    int fd;

    if (find_endpoint(f, "authorization_endpoint", &endpoint, err))
        return -1;
    fd = listen_for_browser(f, &redirect, err);
    if (fd < 0)
        return -1;
    f->state = random_text(f);
    add_field(f, &query, "response_type", STR("code"));
    add_field(f, &query, "redirect_uri", redirect);
    add_scope(f, &query);
    add_field(f, &query, "state", f->state);
    add_field(f, &query, "nonce", nonce);
    add_challenge(f, &query, verifier);
    if (await_callback(f, fd,
                       arena_printf(f->arena, "%.*s%c%.*s", STR_ARG(endpoint),
                                    str_has(endpoint, '?') ? '&' : '?', STR_ARG(query)),
                       err) ||
        check_callback(f, err))
        return -1;
    add_field(f, &form, "grant_type", STR("authorization_code"));
    add_field(f, &form, "code", query_value(f, f->callback, "code"));
    add_field(f, &form, "redirect_uri", redirect);
    add_field(f, &form, "code_verifier", verifier);
    if (post(f, "token_endpoint", form, &response, err) || take_tokens(f, response, err))
        return -1;
    return check_nonce(f, nonce, err);
}

/* ---- the device flow ---- */

/* `verifier` is empty without PKCE. */
static int poll_device(struct flow *f, const struct node *device, struct str verifier,
                       struct err *err)
{
    const int64_t until_ms = screen_now_ms() + PERSON_MS;
    struct str form = form_of_client(f, true);
    bool is_away = false;
    uint64_t interval_s;

    if (!str_uint(node_text(device, "interval"), 1, PERSON_MS / 1000, &interval_s))
        interval_s = INTERVAL_S;
    add_field(f, &form, "grant_type", STR("urn:ietf:params:oauth:grant-type:device_code"));
    add_field(f, &form, "device_code", node_text(device, "device_code"));
    if (verifier.n > 0)
        add_field(f, &form, "code_verifier", verifier);
    while (screen_now_ms() < until_ms) {
        struct node *response;
        struct str code;

        (void)sleep((unsigned)interval_s);
        is_away = post(f, "token_endpoint", form, &response, err) != 0;
        if (is_away && err->code != ERR_IO)
            return -1;
        if (is_away)
            continue;
        code = node_text(response, "error");
        if (str_eq(code, STR("expired_token")))
            break;
        if (str_eq(code, STR("slow_down")))
            interval_s += INTERVAL_S;
        else if (!str_eq(code, STR("authorization_pending")))
            return take_tokens(f, response, err);
    }
    if (is_away)
        return -1;
    f->out->has_timed_out = true;
    return err_set(err, ERR_IO, "nobody has entered the code in time; repeat weft login");
}

/* Ask for a device code. RFC 8628 has no PKCE, so that is used only if the request is refused
 * without it, as Keycloak does for a client that must use it. */
static int request_code(struct flow *f, struct node **device, struct str *verifier, struct err *err)
{
    struct str form = form_of_client(f, true);

    add_scope(f, &form);
    if (post(f, "device_authorization_endpoint", form, device, err))
        return -1;
    if (!str_eq(node_text(*device, "error"), STR("invalid_request")))
        return 0;
    *verifier = random_text(f);
    add_challenge(f, &form, *verifier);
    return post(f, "device_authorization_endpoint", form, device, err);
}

static int run_device_flow(struct flow *f, struct err *err)
{
    struct str verifier = STR_NONE, page;
    struct node *device;

    if (request_code(f, &device, &verifier, err) || check_response(f, device, err))
        return -1;
    page = node_text(device, "verification_uri");
    if (page.n == 0) /* as Google documents it */
        page = node_text(device, "verification_url");
    if (page.n == 0 || node_text(device, "user_code").n == 0)
        return err_set(err, ERR_IO, "the provider has sent no page or no code for the device");
    fprintf(stderr, "In any browser, open %.*s and enter the code %.*s\n", STR_ARG(shown(f, page)),
            STR_ARG(shown(f, node_text(device, "user_code"))));
    page = node_text(device, "verification_uri_complete");
    if (page.n > 0)
        fprintf(stderr, "This link has the code in it: %.*s\n", STR_ARG(shown(f, page)));
    return poll_device(f, device, verifier, err);
}

int login_flow_run(struct login_flow *f, struct arena *a, struct err *err)
{
    struct flow flow = {.out = f, .arena = a};

    if (discover(&flow, err))
        return -1;
    return f->is_device ? run_device_flow(&flow, err) : run_code_flow(&flow, err);
}
