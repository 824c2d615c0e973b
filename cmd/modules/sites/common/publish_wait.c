#include "cmd/modules/sites/common/publish_wait.h"

#include "cmd/common/host_verdict.h"
#include "cmd/common/tell.h"
#include "cmd/modules/sites/common/publish_calls.h"
#include "cmd/modules/sites/plan/plan.h"
#include "cmd/operation/tree.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/map.h"
#include "mesh/format/json_writer.h"
#include "pki/creds.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/tls.h"

#define POLL_FIRST_MS 50
#define POLL_MAX_MS   500
#define PROBE_MS      3000  /* for the response of a gateway */
#define STARTING_MS   3000  /* for a freed port to be bound, or a revision to arrive */
#define REPORT_MS     6000  /* for an agent to notice that a program has started, and report it */
#define REPAIR_MS     30000 /* for the gateways to serve restored documents */
#define DATE_BYTES    10u

/* oauth2-proxy answers it with 200, which is taken for consent unless the provider has a prefix. */
#define OWN_PATH_OF_LOGIN "/ping"

/* The result of a step that has to be repeated. Others are NEXT_STEP and exit codes. */
enum { REPEAT = -2, NEXT_STEP = -1 };

struct site_wait {
    const struct api_user *user;
    const struct site_change *change;
    int64_t revision;   /* that the gateways need */
    int64_t failing_ms; /* since when the site fails; 0: it has not */
    bool has_ordered;
    struct map told; /* the problems of Envoys that were printed */
    bool is_look;    /* there is only one round */
    /* of one round */
    struct call call;
    const struct node *site;
    unsigned status;          /* of the first page */
    struct buf why;           /* of REPEAT or of an exit code; empty if that is printed already */
    const char *unchecked;    /* why the service's response is not known; NULL: it is */
    bool lacks_revision;      /* a connected gateway does */
    bool is_login_incomplete; /* it lets OWN_PATH_OF_LOGIN pass */
    struct buf serving, away; /* names of the gateways' hosts */
};

static int say(struct site_wait *w, int result, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* Set the reason for a result, and return that. */
static int say(struct site_wait *w, int result, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    buf_vprintf(&w->why, fmt, ap);
    va_end(ap);
    return result;
}

/* Call the API. A server that restarts meanwhile is waited for. */
static int ask(struct site_wait *w, const char *path, const char *filter)
{
    struct err err;

    if (publish_get(&w->call, path, filter, &err))
        return say(w, REPEAT, "%s", err.text);
    if (w->call.status == 503)
        return say(w, REPEAT, "%.*s", STR_ARG(node_text(w->call.root, "detail")));
    if (w->call.status < 300)
        return NEXT_STEP;
    return w->is_look ? REPEAT : call_refused(&w->call);
}

static int fetch_site(struct site_wait *w)
{
    int result = ask(w, "/v1/sites", publish_parameter(&w->call, "named", w->change->label));

    if (result != NEXT_STEP)
        return result;
    w->site = site_listed(w->call.root, "site", w->change->label);
    if (!w->site)
        return say(w, EXIT_CONFLICT, "it was removed meanwhile; see weft history");
    if (w->revision == 0)
        w->revision = (int64_t)node_uint(w->site, "revision");
    return NEXT_STEP;
}

static void add_name(struct buf *list, struct str name)
{
    buf_printf(list, "%s%.*s", list->n ? ", " : "", STR_ARG(name));
}

/* Note a failure, and return whether it may still pass by itself. */
static bool is_within(struct site_wait *w, int64_t patience_ms)
{
    const int64_t now_ms = clock_running_ms();

    w->failing_ms = w->failing_ms ? w->failing_ms : now_ms;
    return !w->is_look && now_ms - w->failing_ms < patience_ms;
}

/* ---- gateways ---- */

/* An Envoy's problems are the rules that it does not enforce as they are written. */
static void warn_of_envoy(struct site_wait *w, const struct node *host)
{
    if (w->is_look || !str_eq(node_text(host, "version"), STR("envoy")))
        return;
    for (const struct node *n = node_first(host, "problems"); n; n = n->next) {
        const struct str line = arena_printf(&w->call.arena, "the gateway %.*s is an Envoy: %.*s",
                                             STR_ARG(node_text(host, "name")), STR_ARG(n->text));

        if (map_put(&w->told, line, w))
            continue;
        tell(w->user, TELL_WARNING, "%s", line.p);
    }
}

static int check_host(struct site_wait *w, const struct node *host)
{
    const struct str name = node_text(host, "name");
    const struct str gateway =
        arena_printf(&w->call.arena, "Gateway %.*s/%.*s", STR_ARG(node_text(w->site, "namespace")),
                     STR_ARG(node_text(w->site, "name")));

    if (!node_is_true(host, "connected")) {
        add_name(&w->away, name);
        return NEXT_STEP;
    }
    if (node_get(host, STR("refused")) && !host_refuses_only_ports(host))
        return say(w, REPEAT, "the host %.*s refuses the change: %.*s", STR_ARG(name),
                   STR_ARG(node_text(host, "refused")));
    w->lacks_revision = (int64_t)node_uint(host, "revision") < w->revision;
    if (w->lacks_revision)
        return say(w, REPEAT, "the host %.*s does not have the change yet", STR_ARG(name));
    warn_of_envoy(w, host);
    for (const struct node *n = node_first(host, "blockedGateways"); n; n = n->next) {
        if (str_eq(node_text(n, "document"), gateway))
            return say(w, is_within(w, STARTING_MS) ? REPEAT : EXIT_REFUSED,
                       "on the host %.*s, %.*s; free the port and repeat this command",
                       STR_ARG(name), STR_ARG(node_text(n, "problem")));
    }
    add_name(&w->serving, name);
    return NEXT_STEP;
}

static int check_gateways(struct site_wait *w)
{
    int result = NEXT_STEP;

    for (const struct node *g = node_first(w->site, "gateways"); g && result == NEXT_STEP;
         g = g->next) {
        result = ask(
            w, arena_printf(&w->call.arena, "/v1/hosts/%.*s", STR_ARG(node_text(g, "host"))).p, "");
        if (result == NEXT_STEP)
            result = check_host(w, w->call.root);
    }
    if (result == NEXT_STEP && w->serving.n == 0)
        return say(w, REPEAT, "no host of its gateway is connected (%s); see weft status",
                   buf_cstr(&w->away));
    return result;
}

/* ---- the certificate ---- */

/* An editor may use a Credential with acme, and has to wait for its next attempt. */
static int order(struct site_wait *w)
{
    const bool renews = w->change->renews;
    struct err err;
    struct str path =
        arena_printf(&w->call.arena, "/v1/namespaces/%.*s/credentials/%.*s/order%s",
                     STR_ARG(node_text(w->site, "namespace")),
                     STR_ARG(node_text(w->site, "credential")), renews ? "?renew" : "");

    if (renews && !node_is_true(w->site, "certificate.acme"))
        return say(w, EXIT_REFUSED,
                   "its certificate is not from ACME; replace it with weft credential create");
    if (w->has_ordered || !node_is_true(w->site, "certificate.acme"))
        return NEXT_STEP;
    if (call_send_json(&w->call, "POST", path, &err))
        return say(w, REPEAT, "%s", err.text);
    w->has_ordered = w->call.status < 500;
    if (renews && w->has_ordered && w->call.status >= 300)
        return call_refused(&w->call);
    return say(w, REPEAT, "its certificate has not been ordered yet");
}

static struct str end_date(const struct node *certificate)
{
    return str_sub(node_text(certificate, "notAfter"), 0, DATE_BYTES);
}

static int explain_failed_order(struct site_wait *w, const struct node *certificate)
{
    const struct str next = node_text(certificate, "nextOrder");
    const struct node *lacking = node_first(certificate, "lacks");

    (void)say(w, 0, "no certificate was issued: %.*s", STR_ARG(node_text(certificate, "problem")));
    if (end_date(certificate).n)
        (void)say(w, 0, "\nThe gateways keep the certificate that ends %.*s%s%.*s.",
                  STR_ARG(end_date(certificate)), lacking ? ", which is not for " : "",
                  STR_ARG(lacking ? lacking->text : STR_NONE));
    if (lacking && !str_eq(lacking->text, site_first_host(w->site)))
        (void)say(w, 0, "\nIf that name is a mistake, remove it with --no-host %.*s.",
                  STR_ARG(lacking->text));
    if (next.n)
        (void)say(w, 0, "\nThe next attempt is at %.*s.", STR_ARG(next));
    return say(w, EXIT_REFUSED,
               "\nUnless DNS validates it, each name must lead to the gateway, at ports 80 and "
               "443. When you have corrected "
               "the cause, repeat this command to try at once.");
}

static int check_certificate(struct site_wait *w)
{
    const struct node *certificate = node_get(w->site, STR("certificate")),
                      *lacking = node_first(certificate, "lacks");
    const struct str state = node_text(certificate, "state");

    if (node_is_true(certificate, "ordering"))
        return say(w, REPEAT, "its certificate is being ordered");
    if (str_eq(state, STR("valid")) && !lacking)
        return NEXT_STEP;
    if (node_text(certificate, "problem").n)
        return explain_failed_order(w, certificate);
    if (node_is_true(certificate, "acme"))
        return say(w, REPEAT, "its certificate has not been ordered yet");
    return say(
        w, EXIT_REFUSED,
        "the certificate of Credential %.*s is %s%.*s; replace it with weft credential create",
        STR_ARG(node_text(w->site, "credential")), lacking ? "not for " : "",
        STR_ARG(lacking ? lacking->text : state));
}

static bool is_certified(const struct node *site, struct str host)
{
    return tree_has(site, "hosts", host) && !tree_has(site, "certificate.lacks", host) &&
           !str_has_word(STR("missing expired"), node_text(site, "certificate.state"));
}

/* A host that is new may wait for its certificate, as when its DNS records are not ready. */
static int check_certified_hosts(struct site_wait *w)
{
    const struct node *former = w->change->before.site;

    for (const struct node *h = node_first(w->site, "hosts"); h; h = h->next) {
        if ((former ? is_certified(former, h->text) : h == h->parent->first) &&
            !is_certified(w->site, h->text))
            return EXIT_REFUSED;
    }
    return NEXT_STEP;
}

/* ---- a request ---- */

/* Return the status with which a gateway answers HEAD for a path of the site, or 0. The certificate
 * is not verified: this host need not trust its authority. */
static unsigned probe(struct site_wait *w, const struct node *gateway, struct str path)
{
    static const char *const alpn[] = {"http/1.1", NULL};
    const struct tls_options options = {
        .peer = TLS_PEER_ANY, .alpn = alpn, .min_version = 12, .max_version = 13};
    const struct http_field agent = {STR("user-agent"), STR("weft-publish")};
    const struct node *host = node_first(w->site, "hosts");
    struct addr at;
    struct fetch_request r = {.server = {.addrs = &at, .addr_count = 1},
                              .method = STR("HEAD"),
                              .path = path,
                              .fields = &agent,
                              .field_count = 1,
                              .answer_max = LIMIT_OBJECT_BYTES,
                              .timeout_ms = PROBE_MS,
                              .takes_redirects = true};
    struct err ignored; /* the gateway may be out of reach, or want the PROXY protocol */
    struct creds *none;
    unsigned status = 0;
    struct buf body;

    while (host && (str_has(host->text, '*') || tree_has(w->site, "redirectedHosts", host->text)))
        host = host->next;
    if (!host || !addr_parse_ip(node_text(gateway, "address"), &at))
        return 0;
    at.port = 443;
    r.sni = r.host = host->text;
    buf_init(&body, LIMIT_OBJECT_BYTES);
    none = creds_new(STR_NONE, STR_NONE, STR_NONE, &ignored);
    r.tls = none ? tls_client_context(none, &options, &ignored) : NULL;
    if (r.tls && fetch_wait(&r, &status, &body, &ignored))
        status = 0;
    tls_context_unref(r.tls);
    creds_unref(none);
    buf_done(&body);
    return status;
}

/* Return the record of the probe at the agent that made its response, or NULL if the application
 * did, or if it is not known. */
static const struct node *find_record(struct site_wait *w, unsigned status)
{
    const struct node *found = NULL;
    struct json_writer *json = call_object(&w->call);

    json_cstr(json, "method", "HEAD");
    json_strf(json, "status", "%u", status);
    json_int(json, "limit", 2);
    if (!call_try_json(&w->call, "POST", STR("/v1/requests")))
        return NULL;
    for (const struct node *n = node_first(w->call.root, "items"); n; n = n->next) {
        bool is_by_agent = !node_is_true(n, "allowed") || !str_eq(node_text(n, "flags"), STR("-"));

        if (is_by_agent && (!found || str_eq(node_text(n, "reporter"), STR("destination"))))
            found = n;
    }
    return found;
}

static bool has_login(const struct node *site)
{
    const struct node *n = node_first(site, "restrictions");

    while (n && !str_eq(n->text, STR("login")))
        n = n->next;
    return n != NULL;
}

/* An application may refuse its first page, and a site with restrictions may refuse this host. */
static int check_response(struct site_wait *w, const struct node *gateway, struct str path)
{
    const unsigned status = probe(w, gateway, path);
    const bool is_down = status >= 502 && status <= 504;
    const struct node *record = is_down || status == 403 ? find_record(w, status) : NULL;
    const struct node *restriction = node_first(w->site, "restrictions");

    if (path.n == 1 && !w->status)
        w->status = status;
    if (status >= 300 && !is_down && has_login(w->site) && !w->is_look) {
        const unsigned other = probe(w, gateway, STR(OWN_PATH_OF_LOGIN));

        w->is_login_incomplete |= other != 0 && other != 429 && other != status;
    }
    if (status == 0 || (restriction && status >= 300 && !is_down))
        w->unchecked = status ? "its restrictions admit no request of this command"
                              : "no request could be made from this host";
    if (!is_down && (!record || (restriction && str_eq(restriction->text, STR("allow")) &&
                                 str_eq(node_text(record, "reporter"), STR("source")))))
        return NEXT_STEP;
    (void)say(w, 0, "%.*s answers%s%.*s with status %u", STR_ARG(node_text(gateway, "host")),
              path.n > 1 ? " " : "", STR_ARG(path.n > 1 ? path : STR("")), status);
    if (record)
        (void)say(w, 0, ": %.*s; see weft explain %.*s", STR_ARG(node_text(record, "reason")),
                  STR_ARG(node_text(record, "requestId")));
    else
        (void)say(w, 0, "; see weft failures");
    if (node_is_true(w->site, "down"))
        (void)say(w, 0, "\n%.*s", STR_ARG(node_text(w->site, "problem")));
    return is_down && is_within(w, REPORT_MS) ? REPEAT : EXIT_FINDINGS;
}

static int check_responses(struct site_wait *w)
{
    int result = NEXT_STEP;

    for (const struct node *g = node_first(w->site, "gateways"); g && result == NEXT_STEP;
         g = g->next) {
        result = check_response(w, g, STR("/"));
        for (const struct node *n = node_first(w->site, "paths");
             n && result == NEXT_STEP && !w->unchecked; n = n->next)
            result = check_response(w, g, n->text);
    }
    return result;
}

/* Where no request gets through, rely on what the agents say about the backends. */
static int check_backends(struct site_wait *w)
{
    const bool is_down = node_is_true(w->site, "down");

    if (!w->unchecked || !(is_down || node_is_true(w->site, "checking")))
        return NEXT_STEP;
    if (is_within(w, REPORT_MS))
        return say(w, REPEAT, "a backend has not accepted a connection yet");
    return is_down ? say(w, EXIT_FINDINGS, "%.*s", STR_ARG(node_text(w->site, "problem")))
                   : NEXT_STEP;
}

/* ---- all steps ---- */

void publish_confirm(struct call *call, const struct site_change *c)
{
    if (c->is_watched) /* a failure does not matter: the watch ends with its server */
        (void)call_try_json(
            call, "POST",
            arena_printf(&call->arena, "/v1/revisions/%lld/confirm", (long long)c->revision));
}

/* What has answered may be the site after an undo. */
static int check_in_force(struct site_wait *w)
{
    const struct site_change *c = w->change;
    int result;

    publish_confirm(&w->call, c);
    result = fetch_site(w);
    if (result != NEXT_STEP || (int64_t)node_uint(w->site, "revision") <= c->revision ||
        !c->holds || c->holds(c->arg))
        return result;
    return say(w, EXIT_FINDINGS, "revision %.*s has replaced them; see weft history",
               STR_ARG(node_text(w->site, "revision")));
}

/* A backend may have opened since the change was checked. */
static int check_restrictions(struct site_wait *w)
{
    const struct node *b = node_first(w->site, "bypasses");

    if (b)
        return say(w, EXIT_FINDINGS,
                   "its backend accepts callers outside the mesh; refuse them with: weft secure "
                   "%.*s -n %.*s",
                   STR_ARG(node_text(b, "service")), STR_ARG(node_text(b, "namespace")));
    if (w->away.n && node_first(w->site, "restrictions"))
        return say(w, EXIT_FINDINGS,
                   "these hosts of the gateway are not connected, and may serve it without its "
                   "restrictions: %s; see weft status",
                   buf_cstr(&w->away));
    if (w->is_login_incomplete)
        return say(w, EXIT_FINDINGS,
                   OWN_PATH_OF_LOGIN " reaches the service without a login; for oauth2-proxy, give "
                                     "the provider \"pathPrefix: /check\" in the MeshConfig");
    return NEXT_STEP;
}

static int report_success(struct site_wait *w)
{
    const unsigned former_status = w->change->before.status;
    const struct node *certificate = node_get(w->site, STR("certificate"));

    if (w->away.n)
        tell(w->user, TELL_WARNING, "these hosts of the gateway are not connected: %s",
             buf_cstr(&w->away));
    if (node_text(certificate, "problem").n)
        tell(w->user, TELL_WARNING, "the certificate cannot be renewed or extended: %.*s",
             STR_ARG(node_text(certificate, "problem")));
    if (w->unchecked)
        tell(w->user, TELL_FACT, "the response of the backend was not checked, because %s",
             w->unchecked);
    else if (former_status && former_status < 400 && w->status >= 400 && w->status != 429)
        tell(w->user, TELL_WARNING,
             "the site answered with status %u before this change, and now with "
             "%u; undo it with: weft revert %lld",
             former_status, w->status, (long long)w->revision);
    tell(w->user, TELL_RESULT, "https://%.*s/ is served by %s; the certificate ends %.*s",
         STR_ARG(site_first_host(w->site)), buf_cstr(&w->serving), STR_ARG(end_date(certificate)));
    return EXIT_DONE;
}

typedef int step_fn(struct site_wait *w);

static step_fn *const wait_steps[] = {fetch_site,      check_gateways,
                                      order,           check_certificate,
                                      check_responses, check_backends,
                                      check_in_force,  check_restrictions,
                                      report_success,  NULL};
static step_fn *const look_steps[] = {fetch_site,      check_gateways, check_certified_hosts,
                                      check_responses, check_backends, NULL};

static void open_wait(struct site_wait *w)
{
    buf_init(&w->why, LIMIT_OBJECT_BYTES);
    buf_init(&w->serving, LIMIT_OBJECT_BYTES);
    buf_init(&w->away, LIMIT_OBJECT_BYTES);
}

static void close_wait(struct site_wait *w)
{
    buf_done(&w->why);
    buf_done(&w->serving);
    buf_done(&w->away);
    map_done(&w->told);
}

/* Take the steps until one does not pass, and return the result of the last. */
static int run_round(struct site_wait *w, step_fn *const *steps)
{
    int result = NEXT_STEP;

    buf_clear(&w->why);
    buf_clear(&w->serving);
    buf_clear(&w->away);
    w->site = NULL;
    w->status = 0;
    w->unchecked = NULL;
    w->lacks_revision = w->is_login_incomplete = false;
    for (size_t i = 0; steps[i] && result == NEXT_STEP; i++)
        result = steps[i](w);
    return result;
}

/* The reason may quote an authority. */
static void report_failure(const struct site_wait *w)
{
    struct str rest = buf_str(&w->why), line;
    struct buf text;

    buf_init(&text, 4 * w->why.n + 2);
    while (str_next(&rest, '\n', &line)) {
        buf_adds(&text, text.n ? "\n" : "");
        tell_escape(&text, line);
    }
    if (text.n)
        tell(w->user, TELL_ERROR, "the documents of %.*s are stored, but %s",
             STR_ARG(w->change->label), buf_cstr(&text));
    buf_done(&text);
}

struct site_look publish_look(const struct api_user *user, const struct site_change *c,
                              bool awaits_repair, struct arena *arena)
{
    const int64_t end_ms = clock_running_ms() + (awaits_repair ? REPAIR_MS : STARTING_MS);
    struct site_wait w = {.user = user, .change = c, .revision = c->revision, .is_look = true};
    struct site_look seen;

    open_wait(&w);
    do {
        call_init_for(&w.call, user);
        if (run_round(&w, look_steps) == NEXT_STEP)
            seen = (struct site_look){SITE_WORKS, w.status, node_copy(arena, w.site)};
        else
            seen = (struct site_look){.state =
                                          w.site && !w.lacks_revision ? SITE_FAILS : SITE_UNKNOWN};
        (void)call_done(&w.call, 0);
    } while ((awaits_repair ? seen.state != SITE_WORKS : w.lacks_revision) &&
             clock_running_ms() < end_ms && call_pause(user, 2 * POLL_FIRST_MS));
    close_wait(&w);
    return seen;
}

int publish_wait(const struct api_user *user, const struct site_change *c, int64_t timeout_ms,
                 struct arena *arena, const struct node **site)
{
    struct site_wait w = {
        .user = user, .change = c, .revision = c->revision, .has_ordered = c->is_of_server};
    const int64_t start_ms = clock_running_ms();
    int result = REPEAT;

    open_wait(&w);
    for (int64_t pause_ms = POLL_FIRST_MS; result == REPEAT;
         pause_ms = MIN(pause_ms * 3 / 2, POLL_MAX_MS)) {
        call_init_for(&w.call, user);
        result = run_round(&w, wait_steps);
        if (result == REPEAT && clock_running_ms() - start_ms >= timeout_ms)
            result = EXIT_TIMEOUT;
        if (result == REPEAT) {
            tell_progress(user, arena_printf(&w.call.arena, "waiting (%lld s): %s",
                                             (long long)(clock_running_ms() - start_ms) / 1000,
                                             buf_cstr(&w.why)));
            result = call_pause(user, pause_ms) ? REPEAT : EXIT_TIMEOUT;
        } else {
            tell_progress(user, STR_NONE);
            report_failure(&w);
            *site = w.site ? node_copy(arena, w.site) : NULL;
        }
        (void)call_done(&w.call, 0);
    }
    close_wait(&w);
    return result;
}
