#include "cmd/modules/acme/server/acme_order.h"

#include "cmd/modules/acme/server/acme_reply.h"
#include "cmd/modules/acme/server/acme_settings.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/loop.h"
#include "pki/key.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/tls.h"

#define TIMEOUT_MS        30000
#define MESSAGE_BYTES_MAX (256u << 10)
#define POLL_FIRST_MS     250
#define POLL_MS           1000
#define OUTAGES_MAX       4u /* consecutive failures of one request that may pass */
#define POLLS_MAX         90u
#define NONCES_MAX        10u  /* consecutive badNonce errors of one request */
#define BODY_SHOWN        200u /* bytes of an error response that is no problem document */
#define POINT_BYTES       32u

typedef void step_fn(struct acme_order *x, const struct fetch_answer *answer,
                     const struct node *body);

struct acme_order {
    struct acme_order_options o;
    struct arena arena;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct fetch *fetch;
    struct key *key; /* of the certificate */
    struct str nonce, account, jwk, thumbprint;
    struct str new_nonce, new_account, new_order, order, finalize;
    struct str *authorizations;
    size_t count, at; /* of authorizations, and the current one */
    struct str challenge;
    struct acme_host *hosts, *host; /* all, and the one that is being validated */
    struct secret binding_key;
    /* the request under way */
    struct str url, payload;
    step_fn *next;
    unsigned polls, nonces, outages;
    int64_t retry_ms; /* Retry-After of the last response */
    bool is_fetching_nonce;
};

/* ---- ending an order ---- */

static void reaped(struct reap *r)
{
    struct acme_order *x = CONTAINER(r, struct acme_order, reap);

    arena_done(&x->arena);
    mem_free(x);
}

void acme_order_cancel(struct acme_order *x)
{
    if (!x)
        return;
    if (x->fetch)
        fetch_cancel(x->fetch);
    timer_stop(&x->timer);
    task_forget(&x->task);
    key_free(x->key);
    secret_done(&x->binding_key);
    tls_context_unref(x->o.tls);
    loop_reap(x->o.loop, &x->reap, reaped);
}

static void finish(struct acme_order *x, struct acme_result r)
{
    r.hosts = x->hosts;
    r.host_count = x->o.host_count;
    x->o.done(x->o.arg, &r);
    acme_order_cancel(x);
}

static void fail(struct acme_order *x, const struct err *err, int64_t retry_ms)
{
    finish(x, (struct acme_result){.err = err, .retry_ms = retry_ms});
}

/* End the order if some hosts have failed, and return whether it has ended. */
static bool fail_by_hosts(struct acme_order *x, int64_t retry_ms)
{
    struct buf text;
    struct err err;
    bool has_failed;

    buf_init(&text, MESSAGE_BYTES_MAX);
    for (const struct acme_host *h = x->hosts; h < x->hosts + x->o.host_count; h++) {
        if (h->failure.n > 0)
            buf_printf(&text, "%s%.*s: %.*s", text.n ? "; " : "", STR_ARG(h->name),
                       STR_ARG(h->failure));
    }
    has_failed = text.n > 0;
    if (has_failed) {
        (void)err_set(&err, ERR_INVALID, "%.*s", STR_ARG(buf_str(&text)));
        finish(x, (struct acme_result){.err = &err, .retry_ms = retry_ms, .is_about_hosts = true});
    }
    buf_done(&text);
    return has_failed;
}

static void fail_text(struct acme_order *x, const char *text)
{
    struct err err;

    (void)err_set(&err, ERR_INVALID, "%s", text);
    fail(x, &err, 0);
}

/* ---- signed requests ---- */

static struct str encode(struct arena *a, const void *bytes, size_t n)
{
    struct str out;
    struct buf b;

    buf_init(&b, 2 * n + 8);
    base64url_encode(&b, bytes, n);
    out = arena_str(a, buf_str(&b));
    buf_done(&b);
    return out;
}

/* Open a JSON object in `b`; end_object closes it and moves the text to the order's arena. */
static struct json_writer begin_object(struct buf *b)
{
    struct json_writer w;

    buf_init(b, MESSAGE_BYTES_MAX);
    w = json_writer(b);
    json_object(&w, NULL);
    return w;
}

static struct str end_object(struct acme_order *x, struct json_writer *w)
{
    struct str text;

    json_end(w);
    text = arena_str(&x->arena, buf_str(w->out));
    buf_done(w->out);
    return text;
}

/* RFC 7638 hashes the members of the JWK in lexicographic order. */
static void compute_thumbprint(struct acme_order *x)
{
    uint8_t hash[HASH_BYTES];
    struct key_pub pub;
    const uint8_t *point = pub.der + KEY_PUB_BYTES - 2 * POINT_BYTES;
    struct buf b;
    struct json_writer w = begin_object(&b);

    key_public(x->o.account, &pub);
    json_cstr(&w, "crv", "P-256");
    json_cstr(&w, "kty", "EC");
    json_str(&w, "x", encode(&x->arena, point, POINT_BYTES));
    json_str(&w, "y", encode(&x->arena, point + POINT_BYTES, POINT_BYTES));
    x->jwk = end_object(x, &w);
    hash_sha256(x->jwk, hash);
    x->thumbprint = encode(&x->arena, hash, sizeof(hash));
}

static struct str protected_header(struct acme_order *x)
{
    struct buf b;
    struct json_writer w = begin_object(&b);
    struct str text;

    json_cstr(&w, "alg", "ES256");
    json_str(&w, "nonce", x->nonce);
    json_str(&w, "url", x->url);
    if (x->account.n)
        json_str(&w, "kid", x->account);
    else
        json_raw(&w, "jwk", x->jwk);
    text = end_object(x, &w);
    return encode(&x->arena, text.p, text.n);
}

/* Write the request as a flattened JWS. With an empty payload it is a POST-as-GET. */
static int write_signed(struct acme_order *x, struct buf *out, struct err *err)
{
    struct str header = protected_header(x);
    struct str payload = encode(&x->arena, x->payload.p, x->payload.n);
    struct json_writer w = json_writer(out);
    uint8_t signature[KEY_SIGNATURE_BYTES];

    if (key_sign(x->o.account,
                 arena_printf(&x->arena, "%.*s.%.*s", STR_ARG(header), STR_ARG(payload)), signature,
                 err))
        return -1;
    json_object(&w, NULL);
    json_str(&w, "protected", header);
    json_str(&w, "payload", payload);
    json_str(&w, "signature", encode(&x->arena, signature, sizeof(signature)));
    json_end(&w);
    return 0;
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *err);

static void send_request(struct acme_order *x, struct str method, struct str url, struct str body)
{
    struct fetch_request r = {
        .tls = x->o.tls,
        .server = {.resolver = x->o.resolver, .agent_socket = fetch_agent_socket()},
        .method = method,
        .body = body,
        .content_type = body.n ? STR("application/jose+json") : STR_NONE,
        .answer_max = MESSAGE_BYTES_MAX,
        .timeout_ms = TIMEOUT_MS};
    struct err err;

    if (fetch_url(&r, url, &x->arena, &err)) {
        fail(x, &err, 0);
        return;
    }
    x->fetch = fetch_start(x->o.loop, &r, on_response, x);
}

/* Every request needs a nonce; the response brings the next one. */
static void post_now(struct acme_order *x)
{
    struct buf body;
    struct err err;

    x->is_fetching_nonce = x->nonce.n == 0;
    if (x->is_fetching_nonce) {
        send_request(x, STR("HEAD"), x->new_nonce, STR_NONE);
        return;
    }
    buf_init(&body, MESSAGE_BYTES_MAX);
    if (write_signed(x, &body, &err)) {
        buf_done(&body);
        fail(x, &err, 0);
        return;
    }
    x->nonce = STR_NONE;
    send_request(x, STR("POST"), x->url, buf_str(&body));
    buf_done(&body);
}

static void post(struct acme_order *x, struct str url, struct str payload, step_fn *next)
{
    x->url = arena_str(&x->arena, url);
    x->payload = payload;
    x->next = next;
    x->nonces = 0;
    post_now(x);
}

static void poll_later(struct acme_order *x)
{
    if (++x->polls > POLLS_MAX)
        fail_text(x, "the authority did not finish the order in time");
    else
        timer_in(&x->timer, MAX(x->retry_ms, x->polls == 1 ? POLL_FIRST_MS : POLL_MS));
}

/* Poll `url` until `next` moves on. */
static void begin_polling(struct acme_order *x, struct str url, step_fn *next)
{
    x->url = url;
    x->payload = STR_NONE;
    x->next = next;
    poll_later(x);
}

static void run(struct task *t, unsigned notes)
{
    struct acme_order *x = CONTAINER(t, struct acme_order, task);

    if (notes && !x->fetch)
        post_now(x); /* repeat the last request */
}

/* ---- steps, the last first ---- */

static void on_certificate(struct acme_order *x, const struct fetch_answer *answer,
                           const struct node *body)
{
    char pem[KEY_PEM_MAX];
    size_t n = key_pem(x->key, pem);

    (void)body; /* the response is PEM */
    finish(x, (struct acme_result){.chain = answer->body, .key = {pem, n}});
    key_wipe(pem, sizeof(pem));
}

static void on_order_status(struct acme_order *x, const struct fetch_answer *answer,
                            const struct node *body)
{
    struct str status = node_text(body, "status");

    (void)answer;
    if (str_eq(status, STR("valid")))
        post(x, node_text(body, "certificate"), STR_NONE, on_certificate);
    else if (str_eq(status, STR("invalid")))
        fail_text(x,
                  str_cstr(acme_problem_text(node_get(body, STR("error")),
                                             STR("the authority rejects the order"), &x->arena)));
    else
        begin_polling(x, x->order, on_order_status);
}

static struct str finalize_request(struct acme_order *x, const struct buf *csr)
{
    struct buf b;
    struct json_writer w = begin_object(&b);

    json_str(&w, "csr", encode(&x->arena, csr->p, csr->n));
    return end_object(x, &w);
}

static void finalize(struct acme_order *x)
{
    struct str *names = ARENA_ARRAY(&x->arena, x->o.host_count, struct str);
    struct buf csr;
    struct err err;

    for (size_t i = 0; i < x->o.host_count; i++)
        names[i] = x->o.hosts[i].name;
    x->key = key_new();
    buf_init(&csr, MESSAGE_BYTES_MAX);
    if (key_csr_for(x->key, names, x->o.host_count, &csr, &err))
        fail(x, &err, 0);
    else
        post(x, x->finalize, finalize_request(x, &csr), on_order_status);
    buf_done(&csr);
}

static void next_authorization(struct acme_order *x);

static const char *const challenge_names[] = {
    [ACME_HTTP] = "http-01", [ACME_TLS_ALPN] = "tls-alpn-01", [ACME_DNS] = "dns-01"};

/* The authorization of a wildcard names its domain. */
static struct acme_host *find_host(struct acme_order *x, const struct node *authorization)
{
    struct str name = node_text(authorization, "identifier.value");

    if (node_is_true(authorization, "wildcard") && !str_starts(name, STR("*.")))
        name = arena_printf(&x->arena, "*.%.*s", STR_ARG(name));
    for (size_t i = 0; i < x->o.host_count; i++) {
        if (str_eq_nocase(x->hosts[i].name, name))
            return &x->hosts[i];
    }
    return NULL;
}

static const struct node *find_challenge(const struct node *authorization,
                                         enum acme_challenge_type type)
{
    const struct node *list = node_get(authorization, STR("challenges"));

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (str_eq(node_text(n, "type"), str_from(challenge_names[type])))
            return n;
    }
    return NULL;
}

/* The other hosts are still validated, so that one order tells which of them can be had. */
static void fail_host(struct acme_order *x, struct str why)
{
    x->host->failure = why;
    x->at++;
    next_authorization(x);
}

static struct acme_challenge read_challenge(struct acme_order *x, const struct node *challenge)
{
    struct acme_challenge c = {.host = x->host, .token = node_text(challenge, "token")};

    c.key_authorization =
        arena_printf(&x->arena, "%.*s.%.*s", STR_ARG(c.token), STR_ARG(x->thumbprint));
    return c;
}

static void serve_challenge(struct acme_order *x, const struct node *challenge)
{
    const struct acme_challenge c = read_challenge(x, challenge);

    x->challenge = node_text(challenge, "url");
    if (c.token.n == 0 || x->challenge.n == 0)
        fail_host(x, arena_printf(&x->arena, "the authority offers no challenge of type %s",
                                  challenge_names[x->host->challenge]));
    else
        x->o.serve(x->o.arg, &c);
}

/* The error of whichever challenge has one, or NULL. */
static const struct node *find_error(const struct node *authorization)
{
    const struct node *list = node_get(authorization, STR("challenges")), *error = NULL;

    for (const struct node *n = list ? list->first : NULL; n && !error; n = n->next)
        error = node_get(n, STR("error"));
    return error;
}

static void on_authorization(struct acme_order *x, const struct fetch_answer *answer,
                             const struct node *body)
{
    struct str status = node_text(body, "status");
    const struct node *error = find_error(body);

    (void)answer;
    x->host = find_host(x, body);
    if (str_eq(status, STR("valid"))) {
        x->at++;
        next_authorization(x);
    } else if (!x->host) {
        fail_text(x, "the authority wants to validate a host that was not ordered");
    } else if (!str_eq(status, STR("pending")) || x->polls == POLLS_MAX) {
        /* An authority that keeps trying leaves the authorization pending, with an error. */
        fail_host(x, acme_problem_text(error, STR("the validation did not succeed"), &x->arena));
    } else if (x->challenge.n > 0) {
        poll_later(x);
    } else {
        serve_challenge(x, find_challenge(body, x->host->challenge));
    }
}

static void next_authorization(struct acme_order *x)
{
    x->challenge = STR_NONE;
    x->polls = 0;
    if (x->at < x->count)
        post(x, x->authorizations[x->at], STR_NONE, on_authorization);
    else if (!fail_by_hosts(x, 0))
        finalize(x);
}

static void on_challenge_accepted(struct acme_order *x, const struct fetch_answer *answer,
                                  const struct node *body)
{
    (void)answer;
    (void)body;
    begin_polling(x, x->authorizations[x->at], on_authorization);
}

void acme_order_served(struct acme_order *x, const struct err *err)
{
    struct json_writer w;
    struct buf b;

    if (err) {
        fail_host(x, arena_str(&x->arena, str_from(err->text)));
        return;
    }
    w = begin_object(&b);
    post(x, x->challenge, end_object(x, &w), on_challenge_accepted);
}

/* The first of two passes over the authorizations. */
static void on_authorization_to_prepare(struct acme_order *x, const struct fetch_answer *answer,
                                        const struct node *body)
{
    struct acme_challenge c;

    (void)answer;
    x->host = find_host(x, body);
    c = read_challenge(x, find_challenge(body, ACME_DNS));
    if (x->host && x->host->challenge == ACME_DNS && c.token.n &&
        str_eq(node_text(body, "status"), STR("pending")))
        x->o.prepare(x->o.arg, &c);
    if (++x->at < x->count) {
        post(x, x->authorizations[x->at], STR_NONE, on_authorization_to_prepare);
        return;
    }
    x->at = 0;
    next_authorization(x);
}

static void on_order(struct acme_order *x, const struct fetch_answer *answer,
                     const struct node *body)
{
    const struct node *list = node_get(body, STR("authorizations"));

    if (!http_get(answer->head, STR("location"), &x->order) || !list ||
        node_text(body, "finalize").n == 0) {
        fail_text(x, "the authority's order is not complete");
        return;
    }
    x->order = arena_str(&x->arena, x->order);
    x->finalize = arena_str(&x->arena, node_text(body, "finalize"));
    x->authorizations = ARENA_ARRAY(&x->arena, list->count, struct str);
    for (const struct node *n = list->first; n; n = n->next)
        x->authorizations[x->count++] = arena_str(&x->arena, n->text);
    if (x->o.prepare && x->count > 1)
        post(x, x->authorizations[0], STR_NONE, on_authorization_to_prepare);
    else
        next_authorization(x);
}

static struct str order_request(struct acme_order *x)
{
    struct buf b;
    struct json_writer w = begin_object(&b);

    json_str_if(&w, "replaces", x->o.replaces);
    json_array(&w, "identifiers");
    for (size_t i = 0; i < x->o.host_count; i++) {
        json_object(&w, NULL);
        json_cstr(&w, "type", "dns");
        json_str(&w, "value", x->o.hosts[i].name);
        json_end(&w);
    }
    json_end(&w);
    return end_object(x, &w);
}

static void on_account(struct acme_order *x, const struct fetch_answer *answer,
                       const struct node *body)
{
    (void)body;
    if (!http_get(answer->head, STR("location"), &x->account)) {
        fail_text(x, "the authority gives no account");
        return;
    }
    x->account = arena_str(&x->arena, x->account);
    post(x, x->new_order, order_request(x), on_order);
}

/* The binding is a JWS of the account's key, signed with the key that the authority gave out. */
static void write_binding(struct acme_order *x, struct json_writer *out)
{
    struct str header, payload = encode(&x->arena, x->jwk.p, x->jwk.n);
    uint8_t mac[HASH_BYTES];
    struct buf b;
    struct json_writer w = begin_object(&b);

    json_cstr(&w, "alg", "HS256");
    json_cstr(&w, "kid", x->o.binding->key_id);
    json_str(&w, "url", x->new_account);
    header = end_object(x, &w);
    header = encode(&x->arena, header.p, header.n);
    hash_hmac(secret_str(&x->binding_key),
              arena_printf(&x->arena, "%.*s.%.*s", STR_ARG(header), STR_ARG(payload)), mac);
    json_object(out, "externalAccountBinding");
    json_str(out, "protected", header);
    json_str(out, "payload", payload);
    json_str(out, "signature", encode(&x->arena, mac, sizeof(mac)));
    json_end(out);
}

static struct str account_request(struct acme_order *x)
{
    struct buf b;
    struct json_writer w = begin_object(&b);

    json_bool(&w, "termsOfServiceAgreed", true);
    if (x->o.binding)
        write_binding(x, &w);
    if (x->o.email.n) {
        json_array(&w, "contact");
        json_strf(&w, NULL, "mailto:%.*s", STR_ARG(x->o.email));
        json_end(&w);
    }
    return end_object(x, &w);
}

static void on_directory(struct acme_order *x, const struct fetch_answer *answer,
                         const struct node *body)
{
    (void)answer;
    x->new_nonce = arena_str(&x->arena, node_text(body, "newNonce"));
    x->new_account = arena_str(&x->arena, node_text(body, "newAccount"));
    x->new_order = arena_str(&x->arena, node_text(body, "newOrder"));
    if (node_text(body, "renewalInfo").n == 0)
        x->o.replaces = STR_NONE;
    if (x->new_nonce.n == 0 || x->new_account.n == 0 || x->new_order.n == 0)
        fail_text(x, "the URL is not an ACME directory");
    else
        post(x, x->new_account, account_request(x), on_account);
}

/* ---- responses ---- */

/* Once an order exists, a failure that may pass must not cost it: a request that only reads is
 * repeated. Returns whether it will be. */
static bool repeat_later(struct acme_order *x)
{
    if (x->order.n == 0 || (x->payload.n > 0 && !x->is_fetching_nonce) ||
        ++x->outages > OUTAGES_MAX)
        return false;
    timer_in(&x->timer, MAX(x->retry_ms, (int64_t)POLL_MS << (x->outages - 1)));
    return true;
}

/* Let's Encrypt names a host that it has paused only in the text of the problem. */
static bool is_limit_of(const struct node *problem, struct str host)
{
    const struct str text = node_text(problem, "detail"), marks = STR(" ,:;\"'()[]");

    for (size_t at = 0, end = 0; acme_problem_is(problem, "rateLimited") && at < text.n;
         at = ++end) {
        while (end < text.n && !str_has(marks, text.p[end]))
            end++;
        if (end > at && str_eq_nocase(str_sub(text, at, end - at - (text.p[end - 1] == '.')), host))
            return true;
    }
    return false;
}

static bool fail_by_problem(struct acme_order *x, const struct node *problem)
{
    for (struct acme_host *h = x->hosts; h < x->hosts + x->o.host_count; h++) {
        const struct node *part =
            is_limit_of(problem, h->name) ? problem : acme_problem_about(problem, h->name);

        if (part)
            h->failure = acme_problem_text(part, STR("the authority rejects it"), &x->arena);
    }
    return fail_by_hosts(x, x->retry_ms);
}

static void on_error_response(struct acme_order *x, const struct fetch_answer *answer,
                              const struct node *body)
{
    bool may_pass = answer->status == 429 || answer->status >= 500;
    bool is_new_order = x->next == on_order && !x->is_fetching_nonce;
    struct str said = str_trim(str_sub(answer->body, 0, BODY_SHOWN)), text;
    struct err err;

    if (acme_problem_is(body, "badNonce") && ++x->nonces < NONCES_MAX) {
        post_now(x);
        return;
    }
    if (is_new_order && !may_pass && x->o.replaces.n > 0) {
        x->o.replaces =
            STR_NONE; /* an earlier order may have replaced it, or no host is the same */
        post(x, x->new_order, order_request(x), on_order);
        return;
    }
    if ((may_pass && repeat_later(x)) || (is_new_order && fail_by_problem(x, body)))
        return;
    text = acme_problem_text(body, said.n ? said : STR("it gives no reason"), &x->arena);
    (void)err_set(&err, ERR_INVALID, "%.*s (status %u of %.*s)%s", STR_ARG(text), answer->status,
                  STR_ARG(x->url),
                  acme_problem_is(body, "externalAccountRequired") && !x->o.binding
                      ? ": add an [acme_account] section for this directory to server.ini"
                      : "");
    fail(x, &err, x->retry_ms);
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct acme_order *x = arg;
    struct node *body = NULL;
    struct str nonce;
    struct err none;

    x->fetch = NULL;
    x->retry_ms = err ? 0 : acme_retry_after_ms(answer->head, loop_wall_ms(x->o.loop));
    if (err) {
        if (!repeat_later(x))
            fail(x, err, 0);
        return;
    }
    if (http_get(answer->head, STR("replay-nonce"), &nonce))
        x->nonce = arena_str(&x->arena, nonce);
    if (json_read(arena_str(&x->arena, answer->body), &x->arena, &body, &none))
        body = NULL; /* a response may be empty, or a certificate */
    if (answer->status >= 300) {
        on_error_response(x, answer, body);
    } else if (!x->is_fetching_nonce) {
        x->nonces = x->outages = 0;
        x->next(x, answer, body);
    } else if (x->nonce.n > 0) {
        post_now(x);
    } else {
        fail_text(x, "the authority sends no nonce");
    }
}

struct acme_order *acme_order_start(const struct acme_order_options *o, struct err *err)
{
    struct acme_order *x = MEM_NEW(struct acme_order);
    struct fetch_request probe = {0};

    arena_init(&x->arena);
    secret_init(&x->binding_key, ACME_SECRET_BYTES);
    x->o = *o;
    x->o.tls = tls_context_ref(o->tls);
    x->o.email = arena_str(&x->arena, o->email);
    x->o.replaces = arena_str(&x->arena, o->replaces);
    x->o.hosts = x->hosts = ARENA_ARRAY(&x->arena, o->host_count, struct acme_host);
    for (size_t i = 0; i < o->host_count; i++)
        x->hosts[i] = (struct acme_host){.name = arena_str(&x->arena, o->hosts[i].name),
                                         .challenge = o->hosts[i].challenge};
    task_init(&x->task, o->loop, run);
    timer_init(&x->timer, &x->task, 1);
    probe.tls = o->tls; /* `done` must not be called from here, so the URL is checked first */
    if (fetch_url(&probe, o->directory, &x->arena, err) ||
        (o->binding && acme_secret_read(o->binding->key_file, &x->binding_key.buf, err))) {
        acme_order_cancel(x);
        return NULL;
    }
    compute_thumbprint(x);
    x->next = on_directory;
    x->url = arena_str(&x->arena, o->directory);
    send_request(x, STR("GET"), x->url, STR_NONE);
    return x;
}
