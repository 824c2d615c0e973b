#include "cmd/server/certs/rotation.h"

#include <stdio.h>
#include <string.h>

#include "cmd/server/certs/authority_row.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/module.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/catalog/catalog.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "pki/library.h"
#include "pki/lifetime.h"
#include "pki/portable.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

#define CHECK_MS      500
#define FOLLOW_MS     60000
#define PACE_MS       10 /* between requests of two hosts */
#define WAITING_SHOWN 50u
#define ROUTE         "authority.progress"

#define DIGEST_TEXT (2 * HASH_BYTES + 1)

/* What hosts are to use: SHA-256 of the roots that they trust, and of the certificate that issued
 * theirs. */
struct wanted {
    char roots[DIGEST_TEXT], issuer[DIGEST_TEXT];
};

/* Which roots and issuer the agent of a connected host reports. */
enum report { REPORT_AWAY, REPORT_NONE, REPORT_WANTED, REPORT_OTHER, REPORTS };

/* A server's answer lists its hosts under these names. */
static const char *const report_names[REPORTS] = {
    [REPORT_NONE] = "silent", [REPORT_WANTED] = "wanted", [REPORT_OTHER] = "other"};

struct rotation {
    struct server_state *server;
    struct rotation_options options;
    struct session_handler handler;
    struct task task;
    struct timer timer;
    struct authority_follower *follower;
    struct peer_route route;
    struct wanted wanted;
    uint64_t change;    /* of the authority, to which `wanted` belongs */
    bool is_certified;  /* the server's own certificate is of this stage */
    struct map reports; /* host id -> enum report; absent if it does not report */
    /* On the writer: */
    struct job job;
    struct peer_call *call;
    unsigned ready; /* consecutive checks that found nobody to wait for */
    struct problem *problem;
};

struct rotation_survey {
    const struct server_state *server;
    struct ca_view ca;
    struct arena arena;
    struct map reports;           /* host id -> enum report, of all servers */
    struct str behind[PEERS_MAX]; /* live servers that have not confirmed the stage */
    size_t behind_count;
    struct str root_key_server;
    struct str users[PORTABLE_LIBRARIES]; /* "host web" or "server a"; empty: none has it */
};

static void print_digest(const uint8_t digest[HASH_BYTES], char out[DIGEST_TEXT])
{
    struct buf hex;

    buf_init(&hex, DIGEST_TEXT);
    hex_encode(&hex, digest, HASH_BYTES);
    (void)snprintf(out, DIGEST_TEXT, "%.*s", STR_ARG(buf_str(&hex)));
    buf_done(&hex);
}

static void find_wanted(struct rotation *r)
{
    const struct ca *ca = r->server->ca;
    struct err ignored; /* it was read before */
    struct cert_chain *roots = cert_parse(ca_roots_pem(ca), &ignored);
    uint8_t digest[HASH_BYTES] = {0};
    struct ca_view v;

    if (roots)
        cert_digest(roots, digest);
    cert_free(roots);
    ca_view(ca, &v);
    r->change = v.change;
    print_digest(digest, r->wanted.roots);
    print_digest(ca_signer(ca)->issuer.fingerprint, r->wanted.issuer);
}

/* ---- agents ---- */

/* The writer signs for the hosts of all servers, which have about equal shares. */
static void send_wanted(const struct rotation *r, struct session *x)
{
    struct json_writer w;
    struct buf b;

    buf_init(&b, 512);
    w = message_begin(&b, MESSAGE_AUTHORITY);
    json_cstr(&w, "roots", r->wanted.roots);
    json_cstr(&w, "issuer", r->wanted.issuer);
    json_uint(&w, "withinMs", sessions_count(r->server) * peers_count(r->server->peers) * PACE_MS);
    json_end(&w);
    session_send(x, &b);
}

static void set_report(struct rotation *r, struct str host_id, enum report a)
{
    (void)map_del(&r->reports, host_id);
    if (a != REPORT_NONE)
        (void)map_put(&r->reports, host_id, (void *)(uintptr_t)a);
}

static enum report report_of(const struct rotation *r, struct str host_id)
{
    enum report a = (enum report)(uintptr_t)map_get(&r->reports, host_id);
    const void *agentless = map_get(&r->server->agentless, host_id);
    bool follows = false;

    if (session_of(r->server, host_id))
        return a == REPORT_AWAY ? REPORT_NONE : a;
    if (!agentless)
        return REPORT_AWAY;
    SERVER_MODULES_ASK(follows, follows_authority, agentless);
    return follows ? REPORT_WANTED : REPORT_OTHER;
}

static void on_welcome(void *arg, struct session *x)
{
    struct rotation *r = arg;

    set_report(r, str_from(session_host_id(x)), REPORT_NONE);
    send_wanted(r, x);
}

static void on_message(void *arg, struct str host_id, const struct node *msg)
{
    struct rotation *r = arg;
    bool follows = str_eq(node_text(msg, "roots"), str_from(r->wanted.roots)) &&
                   str_eq(node_text(msg, "issuer"), str_from(r->wanted.issuer));

    set_report(r, host_id, follows ? REPORT_WANTED : REPORT_OTHER);
}

/* ---- the reports of all servers ---- */

/* Names one user of each TLS library. */
static void write_libraries(const struct server_state *s, struct json_writer *w)
{
    const enum portable_library own = portable_library_of(str_from(pki_library()));
    unsigned seen = BIT(own);

    json_object(w, "libraries");
    json_strf(w, portable_name(own), "server %s", s->name);
    for (const struct session *x = NULL; (x = session_each(s, x));) {
        const enum portable_library library = portable_library_of(session_tls_library(x));

        if (!(seen & BIT(library)))
            json_strf(w, portable_name(library), "host %s", session_host_name(x));
        seen |= BIT(library);
    }
    json_end(w);
}

static void answer_progress(struct peer_request *request)
{
    const struct rotation *r = request->owner;
    const struct registry_host *h;
    struct json_writer w;
    struct ca_view v;
    struct buf b;

    ca_view(r->server->ca, &v);
    buf_init(&b, PEERS_BODY_BYTES);
    w = json_writer(&b);
    json_object(&w, NULL);
    json_uint(&w, "change", r->change);
    json_bool(&w, "certified", r->is_certified);
    json_bool(&w, "rootKey", v.has_root_key);
    json_bool(&w, "keepsSharedKeys", true); /* for servers of release 0.8.0 */
    write_libraries(r->server, &w);
    for (unsigned a = REPORT_NONE; v.stage != CA_STEADY && a < REPORTS; a++) {
        json_array(&w, report_names[a]);
        for (size_t i = 0; (h = registry_host_each(r->server->registry, &i));) {
            if (report_of(r, h->id) == a)
                json_str(&w, NULL, h->id);
        }
        json_end(&w);
    }
    json_end(&w);
    peer_answer(request, buf_str(&b));
    buf_done(&b);
}

struct peer_call *rotation_ask(struct rotation *r, peers_done_fn *done, void *arg)
{
    return peers_ask_all(r->server->peers, &(struct peer_question){.route = ROUTE}, done, arg);
}

static enum report surveyed(const struct rotation_survey *v, struct str host_id)
{
    return (enum report)(uintptr_t)map_get(&v->reports, host_id);
}

/* Returns whether the server has applied the stage. If two servers have a host, the less
 * favorable report counts. */
static bool add_answer(struct rotation_survey *v, const struct peer_answer *answer)
{
    struct node *root;
    struct err ignored; /* it counts as silence */
    uint64_t change;
    bool is_current;

    if (answer->err || json_read(answer->body, &v->arena, &root, &ignored))
        return false;
    is_current =
        str_uint(node_text(root, "change"), 0, UINT64_MAX, &change) && change == v->ca.change;
    if (node_is_true(root, "rootKey") && (answer->is_self || !v->root_key_server.n))
        v->root_key_server = answer->name;
    for (enum portable_library l = 0; l < PORTABLE_LIBRARIES; l++) {
        const struct node *libraries = node_get(root, STR("libraries"));

        if (libraries && !v->users[l].n)
            v->users[l] = node_text(libraries, portable_name(l));
    }
    for (unsigned a = REPORT_NONE; a < REPORTS; a++) {
        const struct node *list = node_get(root, str_from(report_names[a]));
        unsigned counted = a == REPORT_WANTED && !is_current ? REPORT_OTHER : a;

        for (const struct node *id = list ? list->first : NULL; id; id = id->next) {
            if (surveyed(v, id->text) >= counted)
                continue;
            (void)map_del(&v->reports, id->text);
            (void)map_put(&v->reports, id->text, (void *)(uintptr_t)counted);
        }
    }
    return is_current && node_is_true(root, "certified");
}

struct rotation_survey *rotation_survey_new(const struct rotation *r,
                                            const struct peer_answer *answers, size_t count)
{
    struct rotation_survey *v = MEM_NEW(struct rotation_survey);

    v->server = r->server;
    ca_view(r->server->ca, &v->ca);
    arena_init(&v->arena);
    map_init(&v->reports);
    for (size_t i = 0; i < count; i++) {
        const struct peer_server *server = peers_find(r->server->peers, answers[i].server);

        if (!add_answer(v, &answers[i]) && server && server->is_live && v->ca.stage != CA_STEADY &&
            v->behind_count < COUNT(v->behind))
            v->behind[v->behind_count++] = answers[i].name;
    }
    return v;
}

void rotation_survey_free(struct rotation_survey *v)
{
    map_done(&v->reports);
    arena_done(&v->arena);
    mem_free(v);
}

int rotation_survey_check_libraries(const struct rotation_survey *v,
                                    const struct authority_texts *given, struct err *err)
{
    for (enum portable_library l = 0; l < PORTABLE_LIBRARIES; l++) {
        struct err why;

        if (v->users[l].n && portable_check(given, l, &why))
            return err_set(err, why.code,
                           "the %.*s has %s, which cannot use %s; have the authority issued anew",
                           STR_ARG(v->users[l]), portable_name(l), why.text);
    }
    return 0;
}

struct str rotation_survey_root_key(const struct rotation_survey *v)
{
    return v->root_key_server;
}

/* ---- hosts that the stage waits for ---- */

/* The certificates of one identity: of before the stage, and of it. */
struct issued {
    int64_t old_end_ms;  /* when the last of those before ends; 0: there was none */
    int64_t replaced_ms; /* when the first of the stage was issued; 0: not yet */
};

/* An agent that does not report uses a certificate this soon after it was issued. */
static int64_t follow_ms(const struct server_state *s)
{
    return MIN(FOLLOW_MS, s->settings.leaf_ns / 1000000 / LIFETIME_SHARE);
}

static void add_issued(struct map *identities, const struct ledger_certificate *c, int64_t since_ms,
                       struct arena *a)
{
    struct issued *i = map_get(identities, c->identity);

    if (!i) {
        i = ARENA_NEW(a, struct issued);
        (void)map_put(identities, c->identity, i);
    }
    if (c->issued_ms < since_ms)
        i->old_end_ms = MAX(i->old_end_ms, c->not_after_ms);
    else if (!i->replaced_ms || c->issued_ms < i->replaced_ms)
        i->replaced_ms = c->issued_ms;
}

/* Until when the host may use certificates that are older than the stage, as far as the ledger
 * knows; 0: it uses none. */
static int64_t ends_ms(const struct server_state *s, struct str host_id, int64_t since_ms)
{
    int64_t now = loop_wall_ms(s->loop), end = 0;
    struct ledger_certificate *list;
    struct arena a;
    struct map identities;
    struct map_entry *e;
    size_t count;
    struct err err;

    arena_init(&a);
    map_init(&identities);
    if (ledger_certificate_list(s->store, host_id, STR_NONE, 0, &a, &list, &count, &err)) {
        log_error("the rotation of the authority waits, certificates of a host cannot be read: %s",
                  err.text);
        end = now + CHECK_MS;
        count = 0;
    }
    for (size_t i = 0; i < count; i++)
        add_issued(&identities, &list[i], since_ms, &a);
    for (size_t i = 0; (e = map_each(&identities, &i));) {
        const struct issued *c = e->value;
        int64_t until_ms =
            c->replaced_ms ? MIN(c->old_end_ms, c->replaced_ms + follow_ms(s)) : c->old_end_ms;

        if (until_ms > now)
            end = MAX(end, until_ms);
    }
    map_done(&identities);
    arena_done(&a);
    return end;
}

/* Does the host keep the stage from ending? *until_ms is when its old certificates expire, or 0 if
 * its agent is about to replace them. */
static bool is_waited_for(const struct rotation_survey *v, const struct registry_host *h,
                          int64_t *until_ms)
{
    enum report a = surveyed(v, h->id);

    *until_ms = 0;
    if (h->state != REGISTRY_ACTIVE || a == REPORT_WANTED)
        return false;
    if (a == REPORT_OTHER)
        return true;
    if (v->ca.stage == CA_TRUST && !v->ca.new_root &&
        !registry_is_agentless(v->server->store, h->id))
        return false;
    *until_ms = ends_ms(v->server, h->id, v->ca.since_ms);
    return *until_ms != 0;
}

/* Reports are checked first, so that the ledger is read only when they are all in. */
static bool are_hosts_ready(const struct rotation_survey *v)
{
    const struct registry_host *h;
    int64_t until_ms;

    for (size_t i = 0; (h = registry_host_each(v->server->registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && surveyed(v, h->id) == REPORT_OTHER)
            return false;
    }
    for (size_t i = 0; (h = registry_host_each(v->server->registry, &i));) {
        if (is_waited_for(v, h, &until_ms))
            return false;
    }
    return true;
}

int rotation_survey_check(const struct rotation_survey *v, struct err *err)
{
    /* No certificate of an expired issuer is in use, and no host can follow before it is gone. */
    if (loop_wall_ms(v->server->loop) > v->ca.current->not_after_ms)
        return 0;
    if (v->behind_count)
        return err_set(err, ERR_CONFLICT,
                       "the server %.*s has not confirmed this stage: requests of its hosts could "
                       "fail; --force goes on without it",
                       STR_ARG(v->behind[0]));
    if (v->ca.stage != CA_STEADY && !are_hosts_ready(v))
        return err_set(err, ERR_CONFLICT,
                       "hosts still need what this stage leaves behind (weft ca status names "
                       "them): their requests would fail; --force goes on without them");
    return 0;
}

void rotation_survey_write(const struct rotation_survey *v, struct json_writer *w)
{
    const struct registry_host *h;
    int64_t until_ms;
    size_t n = 0;

    json_array(w, "waiting");
    for (size_t i = 0;
         v->ca.stage != CA_STEADY && (h = registry_host_each(v->server->registry, &i));) {
        if (!is_waited_for(v, h, &until_ms) || n++ >= WAITING_SHOWN)
            continue;
        json_object(w, NULL);
        json_str(w, "host", h->name);
        json_bool(w, "connected", surveyed(v, h->id) != REPORT_AWAY);
        if (until_ms)
            json_time(w, "until", until_ms);
        json_end(w);
    }
    json_end(w);
    json_uint(w, "waitingCount", n);
    json_strs(w, "waitingServers", v->behind, v->behind_count);
    json_str_if(w, "rootKeyServer", v->root_key_server);
}

/* ---- stages ---- */

static void certify_server(struct rotation *r)
{
    struct err err;
    bool was_certified = r->is_certified;

    r->is_certified = r->options.certify_server(r->options.arg, &err) == 0;
    if (was_certified && !r->is_certified)
        log_error("the server keeps its certificate, and tries again: %s", err.text);
}

/* The server's own certificate first: it has to accept what hosts are about to get. */
static void on_authority_changed(void *arg)
{
    struct rotation *r = arg;
    struct ca_view v;

    ca_view(r->server->ca, &v);
    if (v.change == r->change)
        return;
    problem_clear(&r->problem);
    find_wanted(r);
    r->ready = 0;
    certify_server(r);
    for (struct session *x = session_each(r->server, NULL); x; x = session_each(r->server, x)) {
        if (report_of(r, str_from(session_host_id(x))) == REPORT_WANTED)
            set_report(r, str_from(session_host_id(x)), REPORT_OTHER);
        send_wanted(r, x);
    }
    server_modules_tell(r->server, &(struct server_event){.type = SERVER_AUTHORITY_CHANGED});
    log_info("certificate authority stage=%s issuer=\"%s\" root=\"%s\"", ca_stage_name(v.stage),
             ca_signer(r->server->ca)->issuer.subject, ca_signer(r->server->ca)->root.subject);
    timer_in(&r->timer, CHECK_MS);
}

static void advance(struct rotation *r)
{
    struct server_state *s = r->server;
    struct secret record;
    struct err err;

    secret_init(&record, CA_RECORD_MAX);
    if (ca_advance(s->ca, loop_wall_ms(s->loop), &record.buf, &err) ||
        authority_row_write(s->store, ca_record(s->ca), secret_str(&record), NULL, &err)) {
        log_error("the rotation of the authority stays in its stage, trying again: %s", err.text);
        problem_raise(&r->problem, PROBLEM_ROTATION_STUCK,
                      "the rotation of the authority stays in its stage: %s; check the disk of the "
                      "server, and weft ca status",
                      err.text);
    }
    secret_done(&record);
}

/* Two checks must succeed, so that an agent's workers have what the agent has reported. */
static void on_surveyed(void *arg, const struct peer_answer *answers, size_t count)
{
    struct rotation *r = arg;
    struct rotation_survey *v = rotation_survey_new(r, answers, count);
    struct err waiting;
    bool is_ready = v->ca.stage != CA_STEADY && !v->ca.by_hand &&
                    loop_wall_ms(r->server->loop) >= v->ca.since_ms &&
                    rotation_survey_check(v, &waiting) == 0;

    rotation_survey_free(v);
    r->call = NULL;
    r->ready = is_ready ? r->ready + 1 : 0;
    timer_in(&r->timer, CHECK_MS);
    if (r->ready >= 2)
        advance(r);
}

static void check_stage(struct task *t, unsigned notes)
{
    struct rotation *r = CONTAINER(t, struct rotation, task);
    struct ca_view v;

    (void)notes;
    if (!r->is_certified) {
        certify_server(r);
        timer_in(&r->timer, CHECK_MS);
    }
    ca_view(r->server->ca, &v);
    if (r->job.is_running && !r->call && v.stage != CA_STEADY && !v.by_hand)
        r->call = rotation_ask(r, on_surveyed, r);
}

static void start_job(void *arg)
{
    struct rotation *r = arg;

    r->ready = 0;
    timer_in(&r->timer, CHECK_MS);
}

static void stop_job(void *arg)
{
    struct rotation *r = arg;

    peers_cancel(r->call);
    r->call = NULL;
    problem_clear(&r->problem);
}

struct rotation *rotation_new(struct server_state *s, const struct rotation_options *o,
                              struct err *err)
{
    struct rotation *r = MEM_NEW(struct rotation);

    r->server = s;
    r->options = *o;
    r->is_certified = true;
    r->handler = (struct session_handler){
        .type = MESSAGE_AUTHORITY, .on_message = on_message, .on_welcome = on_welcome, .arg = r};
    sessions_add_handler(s, &r->handler);
    r->route = (struct peer_route){.name = ROUTE, .run = answer_progress, .owner = r};
    peers_add_route(s->peers, &r->route);
    map_init(&r->reports);
    task_init(&r->task, s->loop, check_stage);
    timer_init(&r->timer, &r->task, 1);
    find_wanted(r);
    r->job = (struct job){.start = start_job, .stop = stop_job, .arg = r};
    jobs_add(&s->jobs, &r->job);
    r->follower = authority_follower_new(s, on_authority_changed, r, err);
    if (r->follower)
        return r;
    rotation_free(r);
    return NULL;
}

void rotation_free(struct rotation *r)
{
    if (!r)
        return;
    authority_follower_free(r->follower);
    jobs_remove(&r->server->jobs, &r->job);
    peers_remove_route(&r->route);
    timer_stop(&r->timer);
    task_forget(&r->task);
    list_remove(&r->handler.link);
    map_done(&r->reports);
    mem_free(r);
}

/* A mesh that this one trusts probably trusts our root too, even with the same trust domain. */
struct str rotation_partner(const struct server_state *s)
{
    const struct mesh_config *m = catalog_mesh_config(publish_catalog(s->publish));

    for (size_t i = 0; m && i < m->authorities_count; i++) {
        for (size_t k = 0; k < m->authorities[i].trust_domains_count; k++) {
            const struct str domain = m->authorities[i].trust_domains[k];

            if (!str_eq(domain, str_from(s->settings.trust_domain)))
                return domain;
        }
    }
    return m && m->authorities_count > 0 ? STR("the workloads of another authority") : STR_NONE;
}
