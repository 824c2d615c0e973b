/* Keys and SVIDs of this host: the host's own (towards servers), one for callers that belong to no
 * service, one per local service. Keys are made here and are 0600; certificates are renewed at a
 * sixth of their life (pki/lifetime.h), and kept on disk, so that a restart needs no server. When
 * the host certificate itself ran out, the bound key gets a new one (recover). */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/recovery.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/backoff.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/catalog/message.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/identity.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "pki/key.h"
#include "pki/lifetime.h"
#include "proxy/proxy.h"
#include "proxy/rpc/fetch.h"

#define FILE_BYTES   (1u << 20)
#define REQUESTS_MAX 100 /* in one call: the server's bound */
#define LOOK_MS      3600000
#define FOLLOW_MS    5000 /* between requests for certificates of another issuer */
#define REPORT_MS    4000 /* a failed renewal is a problem once the pause between tries is this long */
#define STORED_MS    2000 /* between two looks of a retired agent at the files of its successor */
#define NONE_MS      4000 /* the longest pause while a service has no certificate at all: it cannot serve */

enum { N_LOOK = 1, N_REREAD = 2 };

/* It exists while the server says so, for agents that have retired. */
#define DISTRUST_FILE "distrusts-former-roots"

struct svid {
    struct svid *next;
    char *kind, *ns, *service, *account; /* as asked from the server */
    char *identity;                      /* SPIFFE URI */
    char *file;                          /* name without suffix, in the state folder */
    struct key *key;
    struct problem *unsaved;
    struct creds *creds;   /* NULL: none yet */
    uint64_t stored_hash;  /* of the files that a retired agent has last looked at */
    int64_t rest_until_ms; /* of the loop: not renewed before while it is valid */
};

struct certs {
    struct agent_state *agent;
    struct task task;
    struct timer timer;
    struct svid *list; /* the host's first */
    struct fetch *fetch;
    bool recovering, is_retired;
    bool is_shut_out; /* the last answer has refused this host's key */
    int64_t retry_ms;
    struct problem *problem;
    /* What the server wants hosts to use while it exchanges issuer or root: SHA-256 in hex; empty: it has not said. */
    char roots[2 * HASH_BYTES + 1], issuer[2 * HASH_BYTES + 1];
    int64_t follow_ms; /* of the loop: when what differs is renewed */
    int64_t followed_ms; /* of the loop: since when the agent uses what is wanted; 0: not yet */
    struct timer reread;
};

static void file_path(const struct certs *c, const struct svid *v, const char *suffix, char *out,
                      size_t n)
{
    (void)snprintf(out, n, "%s/%s.%s", c->agent->settings.state_dir, v->file, suffix);
}

static void svid_free(struct svid *v)
{
    mem_free(v->kind);
    mem_free(v->ns);
    mem_free(v->service);
    mem_free(v->account);
    mem_free(v->identity);
    mem_free(v->file);
    problem_clear(&v->unsaved);
    key_free(v->key);
    creds_unref(v->creds);
    mem_free(v);
}

/* ---- disk ---- */

static struct unsaved *files_of(const struct certs *c)
{
    return state_dir_unsaved(c->agent->files);
}

static struct key *load_key(const struct certs *c, const char *path, struct err *err)
{
    struct key *key = NULL;
    struct secret pem;

    if (!unsaved_has(files_of(c), path))
        return key_load(path, err);
    secret_init(&pem, FILE_BYTES);
    if (unsaved_read(files_of(c), path, &pem.buf, err) == 0)
        key = key_parse(secret_str(&pem), err);
    secret_done(&pem);
    return key;
}

static int save_key(const struct certs *c, const struct key *key, const char *path, struct err *err)
{
    char pem[KEY_PEM_MAX];
    int rc = unsaved_write(files_of(c), path, (struct str){pem, key_pem(key, pem)}, 0600, err);

    key_wipe(pem, sizeof(pem));
    return rc;
}

static int read_roots(const struct certs *c, struct buf *out, struct err *err)
{
    char path[4096];

    (void)snprintf(path, sizeof(path), "%s/roots.pem", c->agent->settings.state_dir);
    return unsaved_read(files_of(c), path, out, err);
}

static struct creds *build(const struct svid *v, struct str chain, struct str roots,
                           struct err *err)
{
    char pem[KEY_PEM_MAX];
    struct creds *made = NULL;

    if (roots.n == 0)
        (void)err_set(err, ERR_INVALID, "there are no roots with the certificate");
    else
        made = creds_new(chain, (struct str){pem, key_pem(v->key, pem)}, roots, err);
    key_wipe(pem, sizeof(pem));
    if (made && !str_eq(creds_uri(made), str_from(v->identity))) {
        (void)err_set(err, ERR_INVALID, "it is of another identity");
        made = creds_unref(made);
    }
    return made;
}

/* The key, made now if there is none, and the certificate if there is one. */
static int load(struct certs *c, struct svid *v, struct err *err)
{
    char path[4096];
    struct buf chain, roots;
    int rc = -1;

    buf_init(&chain, FILE_BYTES);
    buf_init(&roots, FILE_BYTES);
    file_path(c, v, "key", path, sizeof(path));
    if (!unsaved_is_absent(files_of(c), path)) {
        v->key = load_key(c, path, err);
        if (!v->key)
            goto out;
    } else { /* the host's came with the join; any other may be another one after a restart */
        v->key = key_new();
        if (save_key(c, v->key, path, err))
            log_warn("the key of %s is not on the disk, a reboot makes another: %s", v->identity,
                     err->text);
    }
    file_path(c, v, "crt", path, sizeof(path));
    if (!unsaved_is_absent(files_of(c), path)) {
        if (unsaved_read(files_of(c), path, &chain, err) || read_roots(c, &roots, err))
            goto out;
        v->creds = build(v, buf_str(&chain), buf_str(&roots), err);
        if (!v->creds)
            log_warn("stored certificate of %s is not usable, asking for another: %s", v->identity,
                     err->text);
    }
    rc = 0;
out:
    buf_done(&chain);
    buf_done(&roots);
    return rc;
}

static int64_t pause_ms(const struct svid *v)
{
    return lifetime_pause_ms(creds_not_before_ms(v->creds), creds_not_after_ms(v->creds));
}

/* By this host's clock. The server's may have been wrong when it signed. */
static bool is_valid(const struct certs *c, const struct creds *x)
{
    int64_t now = loop_wall_ms(c->agent->loop);

    return creds_not_before_ms(x) <= now && now < creds_not_after_ms(x);
}

/* Takes effect also when the disk does not take it: a reboot then begins with the former one and
 * asks again, which is better than letting this one run out in memory. */
static int store(struct certs *c, struct svid *v, struct str chain, struct str roots,
                 struct err *err)
{
    struct creds *fresh = build(v, chain, roots, err);
    char path[4096], roots_path[4096];
    struct err unsaved;
    int rc;

    if (!fresh)
        return -1;
    if (v->creds && is_valid(c, v->creds) && !is_valid(c, fresh)) {
        creds_unref(fresh);
        return err_set(err, ERR_DENIED, "by this host's clock it is not valid now; compare the clocks of this host and of the server");
    }
    (void)snprintf(roots_path, sizeof(roots_path), "%s/roots.pem", c->agent->settings.state_dir);
    file_path(c, v, "crt", path, sizeof(path));
    problem_clear(&v->unsaved);
    rc = unsaved_write(files_of(c), roots_path, roots, 0644, &unsaved);
    if (rc)
        unsaved_keep(files_of(c), path, chain, 0644);
    if (rc || unsaved_write(files_of(c), path, chain, 0644, &unsaved)) {
        agent_notify(c->agent, AGENT_STATE_SAVED);
        log_warn("the new certificate of %s is used but not on the disk: %s", v->identity,
                 unsaved.text);
        problem_raise_note(&v->unsaved,
                           "the certificate of %s is used but not on the disk: %s; check the free space",
                           v->identity, unsaved.text);
    }
    creds_unref(v->creds);
    v->creds = fresh;
    v->rest_until_ms = loop_now_ms(c->agent->loop) + (is_valid(c, fresh) ? pause_ms(v) : 0);
    return 0;
}

static void distrust_path(const struct certs *c, char *out, size_t n)
{
    (void)snprintf(out, n, "%s/" DISTRUST_FILE, c->agent->settings.state_dir);
}

static void set_distrust(const struct certs *c, bool distrusts)
{
    char path[4096];
    struct err err;

    proxy_keep_former_roots(c->agent->proxy, !distrusts);
    distrust_path(c, path, sizeof(path));
    if (!distrusts)
        (void)unlink(path); /* usually there is none */
    else if (file_is_absent(path) && file_write(path, STR(""), 0644, &err))
        log_warn("former agents of a restart keep the streams of the old root: %s", err.text);
}

/* A file that cannot be used may be one of a renewal under way, so the next look tries again. */
static void take_stored(struct certs *c, struct svid *v, struct str roots)
{
    struct creds *fresh = NULL;
    char path[4096];
    struct buf chain;
    struct err ignored;
    uint64_t hash;

    buf_init(&chain, FILE_BYTES);
    file_path(c, v, "crt", path, sizeof(path));
    hash = unsaved_read(files_of(c), path, &chain, &ignored) ? v->stored_hash : str_hash(buf_str(&chain)) ^ str_hash(roots);
    if (hash != v->stored_hash)
        fresh = build(v, buf_str(&chain), roots, &ignored);
    buf_done(&chain);
    if (!fresh)
        return;
    v->stored_hash = hash;
    if (!v->creds || !str_eq(creds_fingerprint(fresh), creds_fingerprint(v->creds)) ||
        !hash_eq(creds_trust(fresh), creds_trust(v->creds))) {
        log_info("certificate of the successor taken identity=%s serial=%.*s", v->identity,
                 STR_ARG(creds_serial(fresh)));
        proxy_set_creds(c->agent->proxy, str_from(v->identity), fresh);
    }
    creds_unref(v->creds);
    v->creds = fresh;
}

/* The successor writes DISTRUST_FILE before the roots, so it is read after them. */
static void follow_successor(struct certs *c)
{
    char path[4096];
    struct buf roots;
    struct err ignored;

    buf_init(&roots, FILE_BYTES);
    distrust_path(c, path, sizeof(path));
    if (read_roots(c, &roots, &ignored) == 0) {
        proxy_keep_former_roots(c->agent->proxy, !file_exists(path));
        for (struct svid *v = c->list->next; v; v = v->next)
            take_stored(c, v, buf_str(&roots));
    }
    buf_done(&roots);
    timer_in(&c->timer, STORED_MS);
}

/* ---- the list ---- */

static struct svid *add(struct certs *c, const char *kind, struct str ns, struct str service,
                        struct str account, struct str file, struct err *err)
{
    struct svid *v = mem_zalloc(sizeof(*v)), **at = &c->list;
    struct str td = str_from(c->agent->member.trust_domain);
    struct buf uri;

    buf_init(&uri, 4096);
    if (strcmp(kind, "host") == 0)
        identity_host(&uri, td, str_from(c->agent->member.host_id));
    else
        identity_service(&uri, td, ns, account);
    v->kind = str_dup(str_from(kind));
    v->ns = str_dup(ns);
    v->service = str_dup(service);
    v->account = str_dup(account);
    v->identity = str_dup(buf_str(&uri));
    v->file = str_dup(file);
    buf_done(&uri);
    if (load(c, v, err)) {
        svid_free(v);
        return NULL;
    }
    while (*at)
        at = &(*at)->next;
    *at = v;
    return v;
}

static struct svid *find(const struct certs *c, struct str identity)
{
    for (struct svid *v = c->list; v; v = v->next) {
        if (str_eq(str_from(v->identity), identity))
            return v;
    }
    return NULL;
}

/* The services that are served, then those that are about to be, and then NULL. */
static const struct local_service *service_at(const struct certs *c, size_t i)
{
    const struct self *self = &c->agent->self;

    return i < self->service_count ? &self->services[i] : transition_successor(c->agent->transition, i - self->service_count);
}

/* Do local callers or services need it? The host's own always stays. */
static bool is_wanted(const struct certs *c, const struct svid *v)
{
    const struct self *self = &c->agent->self;
    const struct local_service *s;

    if (v == c->list || str_eq(self->identity, str_from(v->identity)))
        return true;
    for (size_t i = 0; (s = service_at(c, i)); i++) {
        if (str_eq(s->identity, str_from(v->identity)) && str_eq(s->name, str_from(v->service)))
            return true;
    }
    return false;
}

/* Nobody renews what no service needs any more: the server might refuse it. */
static void drop_services(struct certs *c)
{
    for (struct svid **at = &c->list; *at;) {
        struct svid *v = *at;

        if (is_wanted(c, v)) {
            at = &v->next;
        } else {
            *at = v->next;
            svid_free(v);
        }
    }
}

/* Each namespace has a key of its own, because a revocation names the key. */
static int add_callers(struct certs *c, struct err *err)
{
    struct str identity = c->agent->self.identity;
    char file[128] = "callers";
    struct identity id;
    struct svid *v;

    if (find(c, identity))
        return 0;
    if (identity_parse(identity, &id, err))
        return -1;
    if (!str_eq(id.ns, STR("default")))
        (void)snprintf(file, sizeof(file), "callers-%.*s", STR_ARG(id.ns));
    v = add(c, "default", id.ns, STR_NONE, id.account, str_from(file), err);
    if (v && v->creds)
        proxy_set_creds(c->agent->proxy, identity, v->creds);
    return v ? 0 : -1;
}

void certs_load_missing(struct certs *c)
{
    const struct local_service *s;

    for (size_t i = 0; (s = service_at(c, i)); i++) {
        struct buf file;
        struct svid *v;
        struct err err;

        if (find(c, s->identity))
            continue;
        buf_init(&file, 1024);
        /* No label has a dot: a-b of c and a of b-c must not share a key. */
        buf_printf(&file, "svid-%.*s.%.*s", STR_ARG(s->ns), STR_ARG(s->account));
        v = add(c, "service", s->ns, s->name, s->account, buf_str(&file), &err);
        if (!v)
            log_error("no key for %.*s, it cannot serve: %s", STR_ARG(s->name), err.text);
        else if (v->creds)
            proxy_set_creds(c->agent->proxy, s->identity, v->creds);
        buf_done(&file);
    }
}

/* ---- asking ---- */

static bool is_digest(const uint8_t digest[HASH_BYTES], const char *wanted)
{
    uint8_t other[HASH_BYTES];

    return hex_decode(str_from(wanted), other, sizeof(other)) && hash_eq(digest, other);
}

/* Is it of the issuer, and used with the roots, that the server wants? What has ended is not used at all. */
static bool follows(const struct certs *c, const struct svid *v)
{
    uint8_t digest[HASH_BYTES];

    if (!c->roots[0] || !v->creds || creds_not_after_ms(v->creds) <= loop_wall_ms(c->agent->loop))
        return true;
    cert_digest(creds_roots(v->creds), digest);
    if (!is_digest(digest, c->roots))
        return false;
    hash_sha256(cert_der(creds_chain(v->creds, 0), 1), digest);
    return is_digest(digest, c->issuer);
}

/* Until its renewal; 0 or less: it is due. */
static int64_t wait_ms(const struct certs *c, const struct svid *v)
{
    int64_t renew =
        v->creds && is_valid(c, v->creds) ? lifetime_renew_ms(creds_not_before_ms(v->creds), creds_not_after_ms(v->creds))
                                          : 0;

    if (!follows(c, v))
        return c->follow_ms - loop_now_ms(c->agent->loop);
    if (!renew)
        return 0;
    return MAX(renew - loop_wall_ms(c->agent->loop),
               v->rest_until_ms - loop_now_ms(c->agent->loop));
}

/* Return the longest pause after a failed request. It ends soon after the certificate does, because
 * calls fail from then on. */
static int64_t retry_max_ms(const struct certs *c, const struct svid *v)
{
    int64_t left_ms = 0;

    if (!v->creds)
        return NONE_MS;
    if (c->is_shut_out)
        return pause_ms(v);
    if (is_valid(c, v->creds))
        left_ms = creds_not_after_ms(v->creds) - loop_wall_ms(c->agent->loop);
    return MIN(pause_ms(v), MAX(left_ms / 2, BACKOFF_OUTAGE_MS / 2));
}

/* The next look, jittered by a tenth: at the earliest renewal; after a failure later and later, but
 * often enough for the life of what this host has, and soon where it has none. Many hosts that start together then ask at
 * moments of their own, anywhere within the pause. */
static void schedule(struct certs *c, bool failed)
{
    int64_t wait = failed ? LIFETIME_RETRY_MAX_MS : LOOK_MS, spread;
    bool has_all = true;

    for (const struct svid *v = c->list; v; v = v->next) {
        has_all &= v->creds != NULL;
        if (!failed)
            wait = MIN(wait, MAX(wait_ms(c, v), LIFETIME_RETRY_MIN_MS));
        else
            wait = MIN(wait, retry_max_ms(c, v));
    }
    if (failed)
        wait = lifetime_retry_ms(c->retry_ms, wait);
    c->retry_ms = failed ? wait : 0;
    if (!failed)
        problem_clear(&c->problem);
    spread = has_all ? wait / 10 : wait;
    timer_in(&c->timer, wait + (int64_t)(random_u64() % (uint64_t)(spread + 1)));
    if (failed && !has_all) /* they are no longer awaited */
        agent_notify(c->agent, AGENT_CERTS_CHANGED);
}

/* The agent uses what is wanted. Do the programs that read its certificates from files? */
static bool have_programs_followed(struct certs *c)
{
    const int64_t now = loop_now_ms(c->agent->loop);
    int64_t due_ms = 0;

    if (c->followed_ms == 0)
        c->followed_ms = now;
    EACH_MODULE (m, c->agent, reread_ms)
        due_ms = MAX(due_ms, c->followed_ms + m->hooks->reread_ms(m->self));
    if (now >= due_ms)
        return true;
    timer_set(&c->reread, due_ms);
    return false;
}

/* The server goes on when every host has told that it uses what is wanted, and nothing else. */
static void tell_authority(struct certs *c)
{
    struct json_writer w;
    bool all = true;
    struct buf b;

    if (!c->roots[0])
        return;
    for (const struct svid *v = c->list; v; v = v->next)
        all &= follows(c, v);
    if (all)
        all = have_programs_followed(c);
    else
        c->followed_ms = 0;
    buf_init(&b, 512);
    w = message_begin(&b, MESSAGE_AUTHORITY);
    json_cstr(&w, "roots", all ? c->roots : "");
    json_cstr(&w, "issuer", all ? c->issuer : "");
    json_end(&w);
    c->agent->uplink->send(c->agent->uplink, &b);
}

/* The first refusals are expected: a request can overtake the registration of its service. */
static void report_refusal(struct certs *c, struct str whose, struct str why)
{
    if (c->retry_ms >= REPORT_MS)
        problem_raise(&c->problem, PROBLEM_CERTIFICATE_REFUSED,
                      "%.*s gets no new certificate: %.*s; see weft ca status and journalctl -u "
                      "weft-server on the server",
                      STR_ARG(whose), STR_ARG(str_sub(why, 0, 300)));
}

/* False if something was not got, and has to be asked for again later. */
static bool take(struct certs *c, const struct node *root)
{
    struct str roots = node_text(root, "roots"), problem;
    const struct node *list = node_get(root, STR("certificates"));
    bool host_changed = false, good = true;
    struct err err;

    set_distrust(c, node_is_true(root, "distrustsFormerRoots"));
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        struct svid *v = find(c, node_text(n, "identity"));

        problem = node_text(n, "problem");
        if (problem.n) {
            log_error("no certificate for service %.*s, trying again: %.*s",
                      STR_ARG(node_text(n, "service")), STR_ARG(problem));
            report_refusal(c, node_text(n, "service"), problem);
            transition_on_certificate_refused(c->agent->transition, node_text(n, "service"), problem);
            good = false;
        }
        if (!v)
            continue;
        if (store(c, v, node_text(n, "certificate"), roots, &err)) {
            log_error("the certificate of %s was not taken, keeping the old one: %s", v->identity,
                      err.text);
            report_refusal(c, str_from(v->identity), str_from(err.text));
            good = false;
            continue;
        }
        log_info("certificate renewed identity=%s serial=%.*s", v->identity,
                 STR_ARG(creds_serial(v->creds)));
        good = good && is_valid(c, v->creds);
        if (v == c->list)
            host_changed = true;
        else
            proxy_set_creds(c->agent->proxy, str_from(v->identity), v->creds);
    }
    if (host_changed)
        agent_notify(c->agent, AGENT_HOST_CERT_CHANGED);
    else
        agent_notify(c->agent, AGENT_CERTS_CHANGED);
    tell_authority(c);
    return good;
}

static void answered(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct certs *c = arg;
    struct arena a;
    struct node *root;
    struct err bad;

    c->fetch = NULL;
    c->is_shut_out = !err && c->recovering && answer->status == 403;
    arena_init(&a);
    if (err) {
        log_warn("certificates were not renewed, trying again: %s",
                 uplink_cause(c->agent->uplink, err));
        schedule(c, true);
    } else if (answer->status != 200) {
        log_warn("certificates were not renewed, trying again: the server answered %u: %.*s",
                 answer->status, STR_ARG(str_sub(answer->body, 0, 300)));
        report_refusal(c, STR("this host"),
                       json_read(answer->body, &a, &root, &bad) ? answer->body
                                                                : node_text(root, "detail"));
        schedule(c, true);
        if (c->is_shut_out) /* without a certificate there is no session */
            coverage_on_shut_out(c->agent->coverage);
    } else if (json_read(answer->body, &a, &root, &bad)) {
        log_warn("certificates were not renewed, trying again: %s", bad.text);
        schedule(c, true);
    } else if (c->recovering) {
        bool stored =
            store(c, c->list, node_text(root, "certificate"), node_text(root, "roots"), &bad) == 0;

        if (stored)
            agent_notify(c->agent, AGENT_HOST_CERT_CHANGED);
        else
            log_error("this host's new certificate was not taken, trying again: %s", bad.text);
        schedule(c, !stored || !is_valid(c, c->list->creds));
    } else {
        schedule(c, !take(c, root));
    }
    arena_done(&a);
}

static int add_request(const struct svid *v, struct json_writer *w, struct err *err)
{
    struct buf csr;
    int rc;

    buf_init(&csr, FILE_BYTES);
    rc = key_csr(v->key, &csr, err);
    if (rc == 0) {
        json_object(w, NULL);
        json_cstr(w, "kind", v->kind);
        json_str_if(w, "namespace", str_from(v->ns));
        json_str_if(w, "service", str_from(v->service));
        json_str_if(w, "account", str_from(v->account));
        json_str(w, "csr", buf_str(&csr));
        json_end(w);
    }
    buf_done(&csr);
    return rc;
}

static void recover(struct certs *c)
{
    struct buf body;
    struct err err;

    buf_init(&body, FILE_BYTES);
    if (recovery_write_request(str_from(c->agent->member.host_id), c->list->key, &body, &err) ==
        0) {
        c->recovering = true;
        c->fetch = c->agent->uplink->call(c->agent->uplink, false, "POST", "/v1/agent/recover",
                                          buf_str(&body), answered, c);
    }
    if (!c->fetch)
        schedule(c, true);
    buf_done(&body);
}

static void ask(struct certs *c)
{
    struct json_writer w;
    struct buf body;
    struct err err;
    bool failed = false;
    size_t n = 0;

    if (c->fetch)
        return;
    if (!c->list->creds || !is_valid(c, c->list->creds)) {
        recover(c);
        return;
    }
    buf_init(&body, LIMIT_API_BODY_BYTES);
    w = json_writer(&body);
    json_object(&w, NULL);
    json_array(&w, "requests");
    for (const struct svid *v = c->list; v && n < REQUESTS_MAX && !failed; v = v->next) {
        if (wait_ms(c, v) > 0)
            continue;
        failed = add_request(v, &w, &err) != 0;
        n++;
    }
    json_end(&w);
    json_end(&w);
    c->follow_ms = loop_now_ms(c->agent->loop) + FOLLOW_MS; /* if the answer is of an issuer that was exchanged meanwhile */
    c->recovering = false;
    if (failed)
        log_error("no request for a certificate can be made, trying again: %s", err.text);
    else if (n)
        c->fetch = c->agent->uplink->call(c->agent->uplink, true, "POST", "/v1/agent/certificates",
                                          buf_str(&body), answered, c);
    if (!c->fetch)
        schedule(c, n > 0);
    buf_done(&body);
}

static void run(struct task *t, unsigned notes)
{
    struct certs *c = CONTAINER(t, struct certs, task);

    if ((notes & N_REREAD) && !c->is_retired && uplink_is_up(c->agent->uplink))
        tell_authority(c);
    if (!(notes & N_LOOK))
        return;
    if (c->is_retired)
        follow_successor(c);
    else
        ask(c);
    if (!c->is_retired && transition_has_new_certificate(c->agent->transition)) /* from the disk */
        agent_notify(c->agent, AGENT_CERTS_CHANGED);
}

/* ---- face ---- */

void certs_request_missing(struct certs *c)
{
    struct err err;

    if (c->is_retired)
        return;
    drop_services(c);
    if (add_callers(c, &err))
        log_error("no key for callers that belong to no service: %s", err.text);
    certs_load_missing(c);
    timer_in(&c->timer, 1);
}

bool certs_are_awaited(const struct certs *c)
{
    if (!c || c->is_retired || !uplink_is_up(c->agent->uplink) || (c->retry_ms && !c->fetch))
        return false;
    for (const struct svid *v = c->list; v; v = v->next) {
        if (!v->creds)
            return true;
    }
    return false;
}

void certs_check_clock(struct certs *c)
{
    if (!c->is_retired && !c->is_shut_out && !c->fetch && !is_valid(c, c->list->creds) &&
        c->timer.at_ms > loop_now_ms(c->agent->loop) + BACKOFF_OUTAGE_MS)
        timer_in(&c->timer, 1);
}

void certs_retire(struct certs *c)
{
    if (!c)
        return;
    if (c->fetch)
        fetch_cancel(c->fetch);
    c->fetch = NULL;
    c->is_retired = true;
    timer_in(&c->timer, STORED_MS);
}

void certs_follow(struct certs *c, const struct node *msg)
{
    int64_t now = loop_now_ms(c->agent->loop), within = 0, wait = INT64_MAX;

    (void)snprintf(c->roots, sizeof(c->roots), "%.*s", STR_ARG(node_text(msg, "roots")));
    (void)snprintf(c->issuer, sizeof(c->issuer), "%.*s", STR_ARG(node_text(msg, "issuer")));
    if (str_int(node_text(msg, "withinMs"), 1, LOOK_MS, &within)) /* not all hosts at once */
        within = (int64_t)(random_u64() % (uint64_t)within);
    c->follow_ms = now + within;
    for (const struct svid *v = c->list; v; v = v->next)
        wait = follows(c, v) ? wait : within;
    if (wait != INT64_MAX)
        timer_in(&c->timer, MAX(wait, 1));
    tell_authority(c);
}

struct creds *certs_host(const struct certs *c)
{
    return c->list->creds;
}

int64_t certs_earliest_ms(const struct certs *c)
{
    int64_t first = INT64_MAX;

    for (const struct svid *v = c->list; v; v = v->next)
        if (v->creds) /* one that was refused, or has not come yet, does not end */
            first = MIN(first, creds_not_after_ms(v->creds));
    return first;
}

void certs_print(struct str identity, const struct creds *c, struct json_writer *w)
{
    json_str(w, "identity", identity);
    if (!c)
        return;
    json_str(w, "fingerprint", creds_fingerprint(c));
    json_str(w, "serial", creds_serial(c));
    json_time(w, "notBefore", creds_not_before_ms(c));
    json_time(w, "notAfter", creds_not_after_ms(c));
}

void certs_json(const struct certs *c, struct json_writer *w)
{
    json_array(w, "certificates");
    for (const struct svid *v = c->list; v; v = v->next) {
        json_object(w, NULL);
        certs_print(str_from(v->identity), v->creds, w);
        json_end(w);
    }
    json_end(w);
}

struct certs *certs_new(struct agent_state *a, struct err *err)
{
    struct certs *c = mem_zalloc(sizeof(*c));
    struct svid *host;

    c->agent = a;
    task_init(&c->task, a->loop, run);
    timer_init(&c->timer, &c->task, N_LOOK);
    timer_init(&c->reread, &c->task, N_REREAD);
    host = add(c, "host", STR_NONE, STR_NONE, STR_NONE, STR("host"), err);
    if (!host || !host->creds) {
        if (host)
            (void)err_set(err, ERR_MISSING, "this host has no certificate: weft join TOKEN");
        certs_free(c);
        return NULL;
    }
    if (add_callers(c, err)) {
        certs_free(c);
        return NULL;
    }
    certs_load_missing(c);
    schedule(c, false);
    return c;
}

void certs_free(struct certs *c)
{
    if (!c)
        return;
    if (c->fetch)
        fetch_cancel(c->fetch);
    problem_clear(&c->problem);
    timer_stop(&c->timer);
    timer_stop(&c->reread);
    task_forget(&c->task);
    while (c->list) {
        struct svid *v = c->list;

        c->list = v->next;
        svid_free(v);
    }
    mem_free(c);
}

struct creds *certs_of(const struct certs *c, struct str identity)
{
    const struct svid *v = find(c, identity);

    return v ? v->creds : NULL;
}

bool certs_has(const struct certs *c, struct str identity)
{
    const struct svid *v = find(c, identity);

    return v && v->creds;
}
