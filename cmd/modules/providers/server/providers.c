#include "cmd/modules/providers/server/providers.h"

#include <stdarg.h>
#include <stdio.h>

#include "cmd/modules/providers/documents/shared_issuers.h"
#include "cmd/modules/providers/server/digest.h"
#include "cmd/modules/providers/server/provider_rows.h"
#include "cmd/modules/providers/server/review.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/auth/audit.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/state/reply.h"
#include "mesh/base/backoff.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "pki/jwk.h"
#include "proxy/rpc/destination.h"
#include "proxy/rpc/key_fetch.h"
#include "store/records/revision.h"
#include "store/store.h"

#define REFRESH_MS     (20 * 60000)
#define PAUSE_MS       10000 /* before a token can cause another fetch */
#define FETCH_MS       10000
#define RETRY_MS       1000
#define RETRY_MAX_MS   60000
#define SAVE_MS        3600000 /* after which unchanged keys are saved with their new time */
#define STORE_RETRY_MS 5000
#define USERINFO_BYTES (256u << 10)
#define NAME_SHOWN     100u

enum { NOTE_DUE = 1 };

struct provider {
    struct providers *all;
    struct str name;
    struct str source; /* a digest of where its keys come from */
    struct key_fetch fetch;
    struct str json; /* of `keys` */
    struct jwk_set *keys;
    int64_t fetched_ms, saved_ms; /* wall clock; 0 for keys that are in the document */
    int64_t began_ms, due_ms;     /* of the last attempt, and of the next */
    struct backoff retry;
    struct problem *problem;
    struct task task;
    struct timer timer;
    bool is_wanted, is_unsaved;
};

struct providers {
    struct server_state *server;
    struct resolver *resolver;
    struct store_watch *watch;
    struct store_wait turn;
    struct map items; /* name -> struct provider * */
    struct str rules; /* the digests of all providers when credentials were last reviewed */
    struct problem *problem;
    struct job job;
    struct task task;
    struct timer timer;
    bool is_current, is_waiting;
};

/* ---- documents ---- */

const struct identity_provider *providers_find(const struct server_state *s, struct str name)
{
    const struct object *o = publish_find_global(s->publish, KIND_IDENTITY_PROVIDER, name);

    return o ? o->spec : NULL;
}

static struct str source_digest(const struct identity_provider *p, struct arena *a)
{
    const struct str parts[] = {p->issuer, p->jwks_uri, p->jwks, p->ca_certificates};
    struct buf b;

    buf_init(&b, SIZE_MAX);
    digest_add_texts(&b, parts, COUNT(parts));
    return digest_finish(&b, a);
}

static void add_open_rule(struct problems *p, struct str name, const char *list, size_t index)
{
    problems_add(
        p, PROBLEM_PROVIDER_RULE_OPEN,
        "rule %zu in %s of IdentityProvider %.*s admits nobody, because any customer of "
        "its issuer could meet it; add the condition that weft analyze names, and look for "
        "strangers in weft get audit",
        index + 1, list, STR_ARG(name));
}

void providers_problems(const struct api *api, const struct map *elsewhere, struct problems *p)
{
    size_t count;
    struct object *const *objects = publish_objects(api->server->publish, &count);

    (void)elsewhere;
    for (size_t i = 0; i < count; i++) {
        const struct identity_provider *x = objects[i]->spec;

        if (objects[i]->meta.kind->id != KIND_IDENTITY_PROVIDER)
            continue;
        for (size_t k = 0; k < x->hosts_count; k++) {
            if (shared_issuer_admits_strangers(x->issuer, x->hosts[k].when, x->hosts[k].when_count))
                add_open_rule(p, objects[i]->meta.name, "hosts", k);
        }
        for (size_t k = 0; k < x->operators_count; k++) {
            if (shared_issuer_admits_strangers(x->issuer, x->operators[k].when,
                                               x->operators[k].when_count))
                add_open_rule(p, objects[i]->meta.name, "operators", k);
        }
    }
}

/* ---- keys ---- */

static int set_keys(struct provider *p, struct str json, struct err *err)
{
    struct jwk_set *keys = jwk_set_new(json, err);

    if (!keys)
        return -1;
    jwk_set_free(p->keys);
    str_free(p->json);
    p->keys = keys;
    p->json = str_copy(json);
    return 0;
}

static bool has_keys(const struct provider *p)
{
    return p->keys && (p->fetch.uri.n == 0 ||
                       loop_wall_ms(p->all->server->loop) - p->fetched_ms < PROVIDERS_KEYS_KEEP_MS);
}

static void schedule(struct provider *p, int64_t in_ms)
{
    p->due_ms = loop_now_ms(p->all->server->loop) + in_ms;
    timer_set(&p->timer, p->due_ms);
}

static void check_usable(struct provider *p)
{
    problem_clear(&p->problem);
    if (!p->keys || jwk_set_count(p->keys) == 0)
        problem_raise(&p->problem, PROBLEM_PROVIDER_KEYS,
                      "IdentityProvider %.*s has no key that can be used (RSA of 2048 to 8192 "
                      "bits, P-256, P-384, P-521, Ed25519), so nobody joins or logs in by it; "
                      "check its issuer and keys",
                      STR_ARG(p->name));
}

static void on_keys(struct key_fetch *k, struct str json, const char *why)
{
    struct provider *p = CONTAINER(k, struct provider, fetch);
    const bool is_new = !p->keys || !str_eq(json, p->json);
    struct err err;

    if (!why && is_new && set_keys(p, json, &err))
        why = err.text;
    if (why) {
        log_warn("the keys of a provider cannot be fetched provider=%.*s: %s", STR_ARG(p->name),
                 why);
        problem_raise(&p->problem, PROBLEM_PROVIDER_KEYS,
                      "the keys of IdentityProvider %.*s cannot be fetched from %.*s, so %s: %s; "
                      "check the issuer, the document, and any HTTPS_PROXY of the server",
                      STR_ARG(p->name), STR_ARG(k->uri),
                      has_keys(p) ? "the previous ones serve for up to a day"
                                  : "nobody joins or logs in by it",
                      why);
        schedule(p, backoff_next_ms(&p->retry));
        return;
    }
    check_usable(p);
    backoff_reset(&p->retry);
    schedule(p, REFRESH_MS);
    p->fetched_ms = loop_wall_ms(k->loop);
    p->is_unsaved |= is_new || p->fetched_ms - p->saved_ms >= SAVE_MS;
    task_wake(&p->all->task, NOTE_DUE);
}

static int prepare(struct key_fetch *k, struct fetch_request *r, struct arena *a, struct err *err)
{
    const struct provider *p = CONTAINER(k, struct provider, fetch);

    r->server.resolver = p->all->resolver;
    r->server.may_ask = destination_is_allowed_or_loopback;
    r->server.agent_socket = fetch_agent_socket();
    return r->tls ? 0
                  : identity_provider_check_url(arena_printf(a, "http://%s/", r->server.name), err);
}

static void run_provider(struct task *t, unsigned notes)
{
    struct provider *p = CONTAINER(t, struct provider, task);

    (void)notes;
    if (key_fetch_is_running(&p->fetch))
        return;
    p->began_ms = loop_now_ms(t->loop);
    key_fetch_start(&p->fetch);
}

static void load(struct provider *p)
{
    struct provider_keys row;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (provider_keys_get(p->all->server->store, p->name, &a, &row, &err)) {
        log_warn("the saved keys of a provider cannot be read provider=%.*s: %s", STR_ARG(p->name),
                 err.text);
    } else if (str_eq(row.source, p->source) && set_keys(p, row.keys, &err) == 0) {
        p->fetch.discovery = str_copy(row.discovery);
        p->fetched_ms = p->saved_ms = row.fetched_ms;
    }
    arena_done(&a);
}

static struct provider *provider_new(struct providers *all, struct str name, struct str source,
                                     const struct identity_provider *spec)
{
    struct provider *p = MEM_NEW(struct provider);
    struct loop *loop = all->server->loop;
    struct err unusable;

    p->all = all;
    p->name = str_copy(name);
    p->source = str_copy(source);
    p->retry = (struct backoff){.first_ms = RETRY_MS, .max_ms = RETRY_MAX_MS};
    task_init(&p->task, loop, run_provider);
    timer_init(&p->timer, &p->task, NOTE_DUE);
    if (spec->jwks.n > 0) {
        (void)set_keys(p, spec->jwks, &unusable);
        check_usable(p);
        return p;
    }
    p->fetch = (struct key_fetch){.loop = loop,
                                  .uri = str_copy(spec->jwks_uri.n ? spec->jwks_uri : spec->issuer),
                                  .is_issuer = spec->jwks_uri.n == 0,
                                  .authorities = str_copy(spec->ca_certificates),
                                  .timeout_ms = FETCH_MS,
                                  .prepare = prepare,
                                  .done = on_keys};
    p->began_ms = loop_now_ms(loop);
    load(p);
    schedule(p, 0);
    return p;
}

static void provider_free(struct provider *p)
{
    if (!p)
        return;
    key_fetch_done(&p->fetch);
    timer_stop(&p->timer);
    task_forget(&p->task);
    problem_clear(&p->problem);
    jwk_set_free(p->keys);
    str_free(p->fetch.uri);
    str_free(p->fetch.authorities);
    str_free(p->json);
    str_free(p->source);
    str_free(p->name);
    mem_free(p);
}

/* Make the items those of the documents. */
static void follow(struct providers *all)
{
    const struct server_state *s = all->server;
    struct object *const *objects;
    const struct map_entry *e;
    struct arena a;
    size_t count;

    if (all->is_current)
        return;
    all->is_current = true;
    arena_init(&a);
    objects = publish_objects(s->publish, &count);
    for (size_t i = 0; i < count; i++) {
        const struct object *o = objects[i];
        struct provider *p;
        struct str source;

        if (o->meta.kind->id != KIND_IDENTITY_PROVIDER ||
            !str_eq(o->meta.ns, str_from(s->settings.root_namespace)))
            continue;
        source = source_digest(o->spec, &a);
        p = map_get(&all->items, o->meta.name);
        if (!p || !str_eq(p->source, source)) {
            p = provider_new(all, o->meta.name, source, o->spec);
            provider_free(map_put(&all->items, o->meta.name, p));
        }
        p->is_wanted = true;
    }
    for (size_t i = 0; (e = map_each(&all->items, &i));) {
        struct provider *p = e->value;

        if (p->is_wanted)
            p->is_wanted = false;
        else
            provider_free(map_del(&all->items, e->key));
    }
    arena_done(&a);
}

/* ---- the store ---- */

static bool has_provider(void *arg, struct str name)
{
    const struct providers *all = arg;

    return map_get(&all->items, name) != NULL;
}

/* Revoke the logins that the rules no longer give. The rows are read only when a provider has
 * changed. */
static int review(struct providers *all, struct arena *a, struct err *err)
{
    struct server_state *s = all->server;
    struct str rules = STR(":");
    const struct map_entry *e;
    struct review r;
    int rc = 0;

    review_init(&r, s, a);
    for (size_t i = 0; (e = map_each(&all->items, &i));) {
        const struct str digest = review_add_provider(&r, e->key, providers_find(s, e->key));

        rules = arena_printf(a, "%.*s%.*s=%.*s,", STR_ARG(rules), STR_ARG(e->key), STR_ARG(digest));
    }
    if (!str_eq(rules, all->rules)) {
        if (review_revoke(&r, err) || provider_keys_sweep(s->store, has_provider, all, err))
            rc = -1;
        str_free(all->rules);
        all->rules = rc ? STR_NONE : str_copy(rules);
    }
    review_done(&r);
    return rc;
}

static void save(struct provider *p)
{
    const struct provider_keys row = {p->source, p->json, p->fetch.discovery, p->fetched_ms};
    struct err err;

    p->is_unsaved = provider_keys_put(p->all->server->store, p->name, &row, &err) != 0;
    if (p->is_unsaved)
        log_warn("the keys of a provider are not kept for the next start provider=%.*s: %s",
                 STR_ARG(p->name), err.text);
    else
        p->saved_ms = p->fetched_ms;
}

static void on_turn(struct store_wait *w, bool has_turn)
{
    struct providers *all = CONTAINER(w, struct providers, turn);
    const struct map_entry *e;
    struct arena a;
    struct err err;

    (void)has_turn; /* always */
    all->is_waiting = false;
    follow(all);
    arena_init(&a);
    if (review(all, &a, &err) == 0) {
        problem_clear(&all->problem);
    } else {
        problem_raise(&all->problem, PROBLEM_LOGINS_NOT_REVOKED,
                      "an IdentityProvider has changed, but the credentials of its logins are "
                      "still valid: %s; check the server's storage",
                      err.text);
        timer_in(&all->timer, STORE_RETRY_MS);
    }
    arena_done(&a);
    for (size_t i = 0; (e = map_each(&all->items, &i));) {
        if (((const struct provider *)e->value)->is_unsaved)
            save(e->value);
    }
}

static void run(struct task *t, unsigned notes)
{
    struct providers *all = CONTAINER(t, struct providers, task);

    (void)notes;
    if (!all->job.is_running || all->is_waiting)
        return;
    follow(all);
    if (all->items.count == 0 && str_eq(all->rules, STR(":")))
        return;
    all->is_waiting = true;
    if (store_take_turn(all->server->store, false, &all->turn, on_turn))
        on_turn(&all->turn, true);
}

static void start_job(void *arg)
{
    struct providers *all = arg;

    all->is_current = false;
    task_wake(&all->task, NOTE_DUE);
}

static void on_head(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)count;
    (void)seq;
    start_job(arg);
}

static void stop_job(void *arg)
{
    struct providers *all = arg;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->items, &i));)
        provider_free(map_del(&all->items, e->key));
    store_wait_cancel(&all->turn);
    timer_stop(&all->timer);
    problem_clear(&all->problem);
    str_free(all->rules);
    all->rules = STR_NONE;
    all->is_current = all->is_waiting = false;
}

void *providers_new(struct api *api, struct err *err)
{
    struct server_state *s = api->server;
    struct providers *all = MEM_NEW(struct providers);

    all->server = s;
    all->watch = store_watch_open(s->store, STR(REVISION_HEAD_KEY), 0, on_head, all, err);
    if (!all->watch) {
        mem_free(all);
        return NULL;
    }
    all->resolver = resolver_new(s->loop, "/etc/resolv.conf", 0);
    map_init(&all->items);
    task_init(&all->task, s->loop, run);
    timer_init(&all->timer, &all->task, NOTE_DUE);
    all->job = (struct job){.start = start_job, .stop = stop_job, .arg = all};
    jobs_add(&s->jobs, &all->job);
    return all;
}

void providers_free(void *state)
{
    struct providers *all = state;

    jobs_remove(&all->server->jobs, &all->job);
    stop_job(all);
    store_watch_close(all->watch);
    task_forget(&all->task);
    resolver_free(all->resolver);
    map_done(&all->items);
    mem_free(all);
}

/* ---- tokens ---- */

int providers_refuse(struct provider_refusal *refusal, unsigned status, bool is_private,
                     const char *fmt, ...)
{
    va_list ap;

    *refusal = (struct provider_refusal){
        .status = status, .retry_s = 1, .is_private = is_private, .why.code = ERR_DENIED};
    va_start(ap, fmt);
    (void)vsnprintf(refusal->why.text, sizeof(refusal->why.text), fmt, ap);
    va_end(ap);
    return -1;
}

int providers_refuse_open_rule(const struct verified *v, size_t index,
                               struct provider_refusal *refusal)
{
    return providers_refuse(refusal, 403, true,
                            "rule %zu of the provider %.*s admits nobody, because any customer of "
                            "the issuer could meet it; see weft status",
                            index + 1, STR_ARG(v->name));
}

/* Fetch the keys again as soon as that is allowed, and tell the caller when to return. */
static int refuse_for_now(struct provider *p, const char *why, struct provider_refusal *refusal)
{
    const int64_t now_ms = loop_now_ms(p->all->server->loop);
    const int64_t allowed_ms = MAX(p->began_ms + PAUSE_MS, now_ms);

    (void)providers_refuse(refusal, 503, false, "%s; %s", why,
                           p->retry.failures > 0
                               ? "the server cannot reach the issuer, see weft status"
                               : "the server fetches the issuer's keys, so try again");
    if (key_fetch_is_running(&p->fetch))
        return -1;
    if (allowed_ms < p->due_ms)
        schedule(p, allowed_ms - now_ms);
    refusal->retry_s += (unsigned)(MAX(p->due_ms - now_ms, 0) / 1000);
    return -1;
}

/* Are the keys being fetched, or may that begin now? */
static bool may_be_outdated(const struct provider *p)
{
    return p->fetch.uri.n > 0 && (key_fetch_is_running(&p->fetch) ||
                                  loop_now_ms(p->all->server->loop) >= p->began_ms + PAUSE_MS);
}

bool providers_refresh(struct server_state *s, struct str name)
{
    struct provider *p;

    follow(providers_of(s));
    p = map_get(&providers_of(s)->items, name);
    if (!p || !may_be_outdated(p))
        return false;
    if (!key_fetch_is_running(&p->fetch))
        schedule(p, 0);
    return p->retry.failures == 0;
}

int providers_verify(struct server_state *s, struct str name, struct str text, struct arena *a,
                     struct verified *out, struct provider_refusal *refusal)
{
    enum claims_verdict verdict;
    struct provider *p;
    struct err why;

    *out = (struct verified){.name = name, .provider = providers_find(s, name)};
    if (!out->provider)
        return providers_refuse(refusal, 404, false, "there is no IdentityProvider \"%.*s\"",
                                STR_ARG(str_sub(name, 0, NAME_SHOWN)));
    if (!jwt_read(text, a, &out->token) || !out->token.claims)
        return providers_refuse(
            refusal, 401, false,
            "this is not a JSON Web Token, which has three parts joined by dots");
    if (s->holds_rules) /* a later version of the document may have refused the token */
        return providers_refuse(
            refusal, 503, false,
            "the server may be behind its hosts, so its IdentityProviders admit "
            "nobody; see weft status");
    follow(providers_of(s));
    p = map_get(&providers_of(s)->items, name);
    if (!p || (!p->keys && p->fetch.uri.n == 0))
        return providers_refuse(refusal, 503, false, "the provider has no keys; see weft status");
    if (!has_keys(p))
        return refuse_for_now(p, "the provider has no keys yet", refusal);
    jwk_set_advance(p->keys, loop_now_ms(s->loop));
    verdict = claims_verify(out->provider, p->keys, &out->token, loop_wall_ms(s->loop), &why);
    if ((verdict == CLAIMS_UNKNOWN_KEY && p->fetch.uri.n > 0) ||
        (verdict == CLAIMS_BAD_SIGNATURE && may_be_outdated(p)))
        return refuse_for_now(p, why.text, refusal);
    if (verdict != CLAIMS_GOOD)
        return providers_refuse(refusal, 401, verdict != CLAIMS_NOT_NOW, "%s", why.text);
    out->job = claims_job(out->token.claims, a);
    return 0;
}

void providers_reply(struct server_state *s, struct serve_request *r, const char *what,
                     const struct verified *v, const struct provider_refusal *refusal)
{
    const struct str subject = str_sub(node_text(v->token.claims, "sub"), 0, NAME_SHOWN);
    char text[STR_UINT_MAX];
    struct arena a;

    arena_init(&a);
    log_warn("%s refused: %s", what, refusal->why.text);
    if (refusal->status == 503)
        serve_header(r, "retry-after", str_of_uint(refusal->retry_s, text));
    else
        audit_job_refusal(s, r, arena_printf(&a, "%s refused", what),
                          arena_printf(&a, "provider %.*s, alleged subject %.*s: %s",
                                       STR_ARG(str_sub(v->name, 0, NAME_SHOWN)),
                                       STR_ARG(subject.n ? subject : STR("unknown")),
                                       refusal->why.text),
                          v->job);
    if (refusal->status == 401)
        serve_header(r, "www-authenticate", STR("Bearer realm=\"weft\""));
    reply_cause(r, refusal->status,
                refusal->is_private ? "the token is not accepted; an administrator finds the "
                                      "reason with weft get audit or weft provider check"
                                    : refusal->why.text,
                refusal->why.cause);
    arena_done(&a);
}

/* ---- UserInfo ---- */

struct str providers_userinfo_url(const struct providers *all, struct str name, struct arena *a)
{
    const struct provider *p = map_get(&all->items, name);
    struct node *root;
    struct err none;

    return p && key_fetch_read_discovery(p->fetch.discovery, p->fetch.uri, a, &root, &none) == 0
               ? node_text(root, "userinfo_endpoint")
               : STR_NONE;
}

struct fetch *providers_fetch_userinfo(struct providers *all, struct str name,
                                       struct str access_token, fetch_fn *done, void *arg,
                                       struct err *err)
{
    struct provider *p = map_get(&all->items, name);
    struct http_field field = {.name = STR("authorization")};
    struct fetch_request r = {.fields = &field, .field_count = 1, .answer_max = USERINFO_BYTES};
    struct fetch *f = NULL;
    struct arena a;

    arena_init(&a);
    field.value = arena_printf(&a, "Bearer %.*s", STR_ARG(access_token));
    if (!http_is_value(access_token))
        (void)err_set(err, ERR_INVALID, "the access token has characters that no token has");
    else
        f = key_fetch_request(&p->fetch, providers_userinfo_url(all, name, &a), &r, done, arg, err);
    arena_done(&a);
    return f;
}
