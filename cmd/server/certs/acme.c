#include "cmd/server/certs/acme.h"

#include "cmd/server/certs/acme_challenge.h"
#include "cmd/server/certs/acme_dns.h"
#include "cmd/server/certs/acme_renewal.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/base/backoff.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/credential.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "pki/creds.h"
#include "pki/key.h"
#include "proxy/rpc/web_client.h"
#include "proxy/wire/tls.h"
#include "store/records/acme_rows.h"

#define DIRECTORY "https://acme-v02.api.letsencrypt.org/directory"
/* Limit (Certificates): Hosts in a certificate from ACME.
 * If exceeded: It is not ordered; use a second Credential. */
#define HOSTS_MAX      100u
#define CHECK_MS       3600000 /* between checks for renewals */
#define RETRY_MS       60000
#define RETRY_MIN_MS   1000
#define RETRY_MAX_MS   21600000
#define ASK_MS         21600000 /* between requests for renewal information, by default */
#define ASK_MIN_MS     60000
#define ASK_MAX_MS     86400000
#define SLOW_ORDER_MS  3600000 /* after which an order is reported */
#define SERVED_MS      500     /* between checks whether gateways have the response */
#define SERVED_WAIT_MS 20000
#define STORE_RETRY_MS 5000
#define SPREAD_MS      100 /* between checks whether gateways have a new certificate */
#define ROUTE          "acme.pushed"

/* The longest pause while a host has no issued certificate, which follows QUICK_RETRIES shorter
 * ones. It keeps to five failed validations in an hour, which is what Let's Encrypt allows. */
#define URGENT_MIN_MS 720000
#define URGENT_MAX_MS 900000
#define QUICK_RETRIES 4u

enum { NOTE_CHECK = 1, NOTE_SERVED = 2, NOTE_UNSERVED = 4 };

/* A Credential with `acme`. */
struct item {
    struct acme *all;
    struct str name; /* NAMESPACE/NAME */
    /* the certificate; times are of the wall clock */
    struct str hosts, directory; /* hosts are separated by commas */
    struct str chain, key;       /* PEM; empty: there is none yet */
    int64_t start_ms, renew_ms, end_ms;
    /* renewal information */
    struct acme_renewal *query;
    int64_t ask_ms;       /* of the next query */
    bool was_advised;     /* about this certificate */
    unsigned due_at_once; /* consecutive certificates that were due at the first query */
    /* the order */
    struct str wanted, wanted_directory;
    struct str ordered; /* those of `wanted` that the order has */
    struct str subset;  /* those that passed when others failed, to be ordered at once; or empty */
    uint64_t revision;  /* of the Credential */
    struct acme_order *order;
    int64_t ordered_ms;
    bool is_subset; /* `ordered` was `subset` */
    struct key *account;
    /* the open challenge has a document for gateways, or a record */
    struct str response; /* as its row has it */
    int64_t response_seq, served_by_ms;
    struct peer_call *call; /* asks whether it was pushed */
    struct acme_record *record;
    int64_t wait_ms;     /* for the record to spread */
    struct err unserved; /* with NOTE_UNSERVED */
    /* after a failure */
    struct str problem;
    struct str unfit;  /* why some of `wanted` cannot be ordered; empty: all can */
    struct str failed; /* hosts, once for each validation that failed */
    struct backoff retry;
    int64_t next_ms;    /* of the next attempt */
    int64_t allowed_ms; /* Retry-After: a change of documents does not shorten it */
    struct task task;
    struct timer timer;
    bool is_present;
    bool is_unchecked; /* an order has ended, and the next may be due */
    bool is_repeated;  /* no pause follows this order, which began before an operator asked */
    bool is_spreading; /* a new certificate is being pushed; `response_seq` and `call` serve that */
    bool is_unsaved;   /* the row is older */
};

struct acme {
    struct server_state *server;
    struct publish_listener listener;
    struct store_watch *watch;
    struct peer_route route;
    struct job job;
    struct resolver *resolver;
    struct acme_dns *dns;
    struct task task;
    struct timer timer;
    struct map items; /* name -> struct item * */
};

/* ---- in the store ---- */

static void set_text(struct str *to, struct str value)
{
    str_free(*to);
    *to = value.n ? str_copy(value) : STR_NONE;
}

static void wipe(struct str secret)
{
    if (secret.n)
        key_wipe((void *)(uintptr_t)secret.p, secret.n);
}

/* set_text for a text with a private key in it. */
static void set_secret(struct str *to, struct str value)
{
    wipe(*to);
    set_text(to, value);
}

/* A certificate is renewed when a third of its life is left, unless the authority advises. */
static int set_certificate(struct item *i, struct str hosts, struct str chain, struct str key,
                           struct err *err)
{
    struct creds *c = creds_new(chain, key, STR_NONE, err);

    if (!c)
        return -1;
    i->end_ms = creds_not_after_ms(c);
    i->start_ms = creds_not_before_ms(c);
    i->renew_ms = i->end_ms - (i->end_ms - i->start_ms) / 3;
    acme_renewal_cancel(i->query);
    i->query = NULL;
    i->ask_ms = 0;
    i->was_advised = false;
    creds_unref(c);
    set_text(&i->hosts, hosts);
    set_text(&i->chain, chain);
    set_secret(&i->key, key);
    return 0;
}

/* Take the certificate from the row. With `is_whole`, take the authority's Retry-After too. */
static void load(struct item *i, bool is_whole)
{
    struct acme_row row = {0};
    struct arena a;
    struct err err;
    int rc;

    arena_init(&a);
    rc = acme_row_read(i->all->server->store, i->name, &a, &row, &err);
    if (rc == 0)
        set_text(&i->directory, row.directory);
    if (rc == 0 && is_whole) {
        set_text(&i->wanted_directory, row.limited_by);
        set_text(&i->problem, row.problem);
        i->allowed_ms = row.retry_after_ms;
    }
    if (rc || (row.chain.n && set_certificate(i, row.hosts, row.chain, row.key, &err)))
        log_warn("the certificate of Credential %.*s cannot be used, asking for another: %s",
                 STR_ARG(i->name), err.text);
    else if (str_eq(row.directory, STR(ACME_FORMER)))
        i->renew_ms = i->start_ms;
    wipe(row.key);
    arena_done(&a);
}

/* A failure is repaired by a later check. */
static void save(struct item *i)
{
    const struct server_state *s = i->all->server;
    struct acme_row row = {
        .hosts = i->hosts, .directory = i->directory, .chain = i->chain, .key = i->key};
    struct err err;

    if (i->allowed_ms > loop_wall_ms(s->loop)) { /* Retry-After outlasts a restart */
        row.retry_after_ms = i->allowed_ms;
        row.limited_by = i->wanted_directory;
        row.problem = i->problem;
    }
    i->is_unsaved = acme_row_write(s->store, i->name, &row, &err) != 0;
    if (i->is_unsaved)
        log_error("the certificate of Credential %.*s is not stored, trying again: %s",
                  STR_ARG(i->name), err.text);
}

/* The same. */
static void delete_challenge(const struct item *i)
{
    struct err err;

    if (i->response.n && acme_challenge_write(i->all->server->store, i->name, STR_NONE, &err))
        log_warn("the challenge for Credential %.*s stays, trying again: %s", STR_ARG(i->name),
                 err.text);
}

static void delete_row(const struct item *i)
{
    struct err err;

    if (acme_row_delete(i->all->server->store, i->name, &err))
        log_warn("the certificate of Credential %.*s stays in the store: %s", STR_ARG(i->name),
                 err.text);
}

static struct key *create_account(struct acme *a, struct str directory, struct err *err)
{
    struct key *key = key_new();
    char pem[KEY_PEM_MAX];

    if (acme_account_write(a->server->store, directory, (struct str){pem, key_pem(key, pem)}, err))
        key = key_free(key);
    key_wipe(pem, sizeof(pem));
    return key;
}

/* Each authority gets a key of its own, which is made for the first order. */
static struct key *find_account(struct acme *a, struct str directory, struct err *err)
{
    struct key *key = NULL;
    struct arena arena;
    struct str pem = STR_NONE;

    arena_init(&arena);
    if (acme_account_read(a->server->store, directory, &arena, &pem, err) == 0)
        key = pem.n ? key_parse(pem, err) : create_account(a, directory, err);
    wipe(pem);
    arena_done(&arena);
    return key;
}

/* ---- what agents get ---- */

static const struct credential_acme *acme_of(const struct object *o)
{
    return o->meta.kind->id == KIND_CREDENTIAL ? ((const struct credential *)o->spec)->acme : NULL;
}

static struct str directory_of(const struct credential_acme *acme)
{
    return acme->directory.n ? acme->directory : STR(DIRECTORY);
}

static bool is_credential_of(const struct object *o, const struct item *i)
{
    struct str name = i->name, ns;

    return acme_of(o) && str_cut(&name, '/', &ns) && str_eq(o->meta.ns, ns) &&
           str_eq(o->meta.name, name);
}

static void add_response(const struct item *i, struct arena *a, struct object_list *out)
{
    struct findings f;

    findings_init(&f, a);
    if (i->response.n &&
        documents_parse(arena_str(a, i->response), STR("acme"), SYNTAX_JSON, a, out, &f))
        log_error("the challenge for Credential %.*s cannot be answered: %.*s", STR_ARG(i->name),
                  STR_ARG(f.first ? f.first->detail : STR_NONE));
}

static struct object *with_certificate(const struct object *o, const struct item *i,
                                       struct arena *a)
{
    struct object *made = ARENA_NEW(a, struct object);
    struct credential *spec = ARENA_NEW(a, struct credential);

    *spec = *(const struct credential *)o->spec;
    spec->acme = NULL;
    spec->certificate = arena_str(a, i->chain);
    spec->private_key = arena_str(a, i->key);
    *made = *o;
    made->spec = spec;
    made->node = NULL;
    made->meta.revision = 0; /* it changes with the certificate */
    return made;
}

static struct item *item_for(struct acme *a, struct str name);

/* Return the item of a Credential, or NULL. With `creates`, a new one is read from its row. */
static struct item *item_of(struct acme *a, const struct object *credential, bool creates)
{
    struct arena arena;
    struct str name;
    struct item *i;

    arena_init(&arena);
    name = acme_row_name(&arena, credential->meta.ns, credential->meta.name);
    i = creates ? item_for(a, name) : map_get(&a->items, name);
    arena_done(&arena);
    return i;
}

/* A new Credential may have a row already. Other servers than the writer have followed it. */
static size_t complete(void *arg, struct object *const *objects, size_t count, struct arena *arena,
                       struct object ***out)
{
    struct acme *a = arg;
    struct object_list list = {0};

    for (size_t i = 0; i < count; i++) {
        const struct item *item =
            acme_of(objects[i]) ? item_of(a, objects[i], a->job.is_running) : NULL;

        if (!acme_of(objects[i]))
            object_list_add(&list, arena, objects[i]);
        else if (item && item->chain.n > 0)
            object_list_add(&list, arena, with_certificate(objects[i], item, arena));
        if (item)
            add_response(item, arena, &list);
    }
    *out = list.items;
    return list.count;
}

/* ---- lists of hosts ---- */

static void add_host(struct buf *list, struct str host)
{
    buf_printf(list, "%s%.*s", list->n ? "," : "", STR_ARG(host));
}

static unsigned count_host(struct str list, struct str host)
{
    unsigned count = 0;
    struct str name;

    while (str_next(&list, ',', &name))
        count += str_eq(name, host);
    return count;
}

static bool covers_all(struct str list, struct str hosts)
{
    struct str name;

    while (str_next(&hosts, ',', &name)) {
        if (!acme_hosts_cover(list, name))
            return false;
    }
    return true;
}

/* ---- when to order ---- */

/* From here on, keeping some hosts valid matters more than keeping all. */
static int64_t last_resort_ms(const struct item *i)
{
    return i->end_ms - (i->end_ms - i->start_ms) / 6;
}

static bool has_other_authority(const struct item *i)
{
    return i->directory.n > 0 && !str_eq(i->directory, i->wanted_directory);
}

/* Would a certificate for these hosts be better than the one in use? One that lacks a host that is
 * still wanted is not, while there is time for that host to recover. */
static bool is_worth_ordering(const struct item *i, struct str hosts, int64_t now_ms)
{
    struct str wanted = i->wanted, name;

    if (hosts.n == 0)
        return false;
    while (now_ms < last_resort_ms(i) && str_next(&wanted, ',', &name)) {
        if (acme_hosts_cover(i->hosts, name) && !acme_hosts_cover(hosts, name))
            return false;
    }
    return !covers_all(i->hosts, hosts) || has_other_authority(i) || now_ms >= i->renew_ms;
}

/* Does a wanted host lack a valid certificate of the wanted authority? */
static bool is_urgent(const struct item *i, int64_t now_ms)
{
    return now_ms >= i->end_ms || has_other_authority(i) || !covers_all(i->hosts, i->wanted);
}

/* The back-off starts lower for a short-lived certificate, so that there are several attempts
 * before it expires. It does not pass a moment at which an order for some hosts becomes due. */
static int64_t next_attempt_ms(struct item *i, int64_t now_ms)
{
    int64_t first_ms = i->chain.n ? MIN(RETRY_MS, (i->end_ms - i->start_ms) / 48) : RETRY_MS;
    int64_t due_ms = i->renew_ms > now_ms ? i->renew_ms : last_resort_ms(i), at_ms;

    i->retry.first_ms = MAX(first_ms, RETRY_MIN_MS);
    i->retry.max_ms = RETRY_MAX_MS;
    at_ms = now_ms + backoff_next_ms(&i->retry);
    if (is_urgent(i, now_ms) && i->retry.failures > QUICK_RETRIES)
        at_ms = now_ms + URGENT_MIN_MS + (int64_t)(random_u64() % (URGENT_MAX_MS - URGENT_MIN_MS));
    return MAX(due_ms > now_ms ? MIN(at_ms, due_ms) : at_ms, i->allowed_ms);
}

/* Forget the failures, so that the next check orders. */
static void end_pause(struct item *i)
{
    backoff_reset(&i->retry);
    i->next_ms = i->allowed_ms;
    set_text(&i->subset, STR_NONE);
    set_text(&i->failed, STR_NONE);
}

/* ---- renewal information ---- */

static void follow_advice(struct item *i, int64_t renew_ms, int64_t now_ms)
{
    if (!i->was_advised)
        i->due_at_once = renew_ms <= now_ms ? i->due_at_once + 1 : 0;
    i->was_advised = true;
    renew_ms = MIN(renew_ms, last_resort_ms(i));
    if (renew_ms == i->renew_ms)
        return;
    /* An authority that calls every new certificate due must not cause one order after another. */
    if (i->due_at_once > 1 && renew_ms <= now_ms && i->renew_ms > now_ms)
        i->next_ms = MAX(i->next_ms, MIN(now_ms + RETRY_MAX_MS, i->renew_ms));
    i->renew_ms = renew_ms;
    log_info("the authority advises to renew the certificate of Credential %.*s in %lld s",
             STR_ARG(i->name), (long long)MAX(renew_ms - now_ms, 0) / 1000);
}

static void on_advice(void *arg, int64_t renew_ms, int64_t retry_ms, const struct err *err)
{
    struct item *i = arg;
    int64_t now_ms = loop_wall_ms(i->all->server->loop);

    i->query = NULL;
    i->ask_ms = now_ms +
                (retry_ms ? MIN(MAX(retry_ms, ASK_MIN_MS), ASK_MAX_MS) : (err ? CHECK_MS : ASK_MS));
    if (err)
        log_warn("no renewal information for Credential %.*s: %s", STR_ARG(i->name), err->text);
    else if (renew_ms > 0)
        follow_advice(i, renew_ms, now_ms);
    task_wake(&i->all->task, NOTE_CHECK);
}

static void ask_for_advice(struct item *i, const struct credential_acme *c, int64_t now_ms)
{
    struct acme_renewal_options o = {.loop = i->all->server->loop,
                                     .resolver = i->all->resolver,
                                     .directory = i->directory,
                                     .done = on_advice,
                                     .arg = i};
    struct arena a;
    struct err err;

    if (i->query || now_ms < MAX(i->ask_ms, i->allowed_ms) || now_ms >= i->end_ms ||
        !str_eq(i->directory, i->wanted_directory))
        return;
    i->ask_ms = now_ms + ASK_MS;
    arena_init(&a);
    o.id = acme_renewal_id(i->chain, &a);
    if (o.id.n > 0) {
        o.tls = web_client_context(c->ca_certificates, &err);
        i->query = o.tls ? acme_renewal_start(&o, &err) : NULL;
        if (!i->query)
            on_advice(i, 0, 0, &err);
        tls_context_unref(o.tls);
    }
    arena_done(&a);
}

/* ---- challenges ---- */

static void stop_serving(struct item *i)
{
    peers_cancel(i->call);
    i->call = NULL;
    i->is_spreading = false;
    acme_dns_remove(i->record);
    i->record = NULL;
    timer_stop(&i->timer);
    task_forget(&i->task);
}

static void on_record_added(void *arg, const struct err *err)
{
    struct item *i = arg;

    if (err)
        acme_order_served(i->order, err);
    else
        timer_in(&i->timer, i->wait_ms + 1);
}

static int publish_response(struct item *i, const struct acme_challenge *c, struct err *err)
{
    struct server_state *s = i->all->server;
    struct acme_scope scope = {0};
    struct buf text;
    int rc;

    scope.objects = publish_objects(s->publish, &scope.count);
    for (size_t k = 0; k < scope.count && !scope.credential; k++)
        scope.credential = is_credential_of(scope.objects[k], i) ? scope.objects[k] : NULL;
    if (!scope.credential)
        return err_set(err, ERR_INVALID, "the Credential changed during the order");
    buf_init(&text, LIMIT_OBJECT_BYTES);
    rc = acme_write_response(&scope, c, loop_wall_ms(s->loop), &text, err);
    if (rc == 0)
        rc = acme_challenge_write(s->store, i->name, buf_str(&text), err);
    if (rc == 0) {
        i->response_seq = store_seq(s->store);
        i->served_by_ms = loop_now_ms(s->loop) + SERVED_WAIT_MS;
        timer_in(&i->timer, SERVED_MS);
    }
    wipe(buf_str(&text));
    buf_done(&text);
    return rc;
}

static void serve(void *arg, const struct acme_challenge *c)
{
    struct item *i = arg;

    stop_serving(i);
    if (c->host->challenge == ACME_DNS) {
        const struct acme_zone *zone =
            acme_zone_find(i->all->server->settings.sections, c->host->name);

        delete_challenge(i);
        i->wait_ms = zone->wait_ns / 1000000;
        i->record = acme_dns_add(i->all->dns, zone, c->host->name, c->key_authorization,
                                 on_record_added, i);
    } else if (publish_response(i, c, &i->unserved)) {
        task_wake(&i->task, NOTE_UNSERVED);
    }
}

static void answer_pushed(struct peer_request *r)
{
    const struct acme *a = r->owner;

    peer_answer(r, sessions_are_synced(a->server) ? STR("true") : STR("false"));
}

/* Go on when all gateways have the response, which the authority validates at once, or the new
 * certificate. The wait for a gateway that does not acknowledge, or a server that does not answer,
 * is bounded. */
static void on_pushed(void *arg, const struct peer_answer *answers, size_t count)
{
    struct item *i = arg;
    const struct server_state *s = i->all->server;
    bool is_pushed = true;

    i->call = NULL;
    for (const struct peer_answer *one = answers; one < answers + count; one++) {
        const struct peer_server *server = peers_find(s->peers, one->server);

        if (server && server->is_live &&
            (one->err || one->seq < i->response_seq || !str_eq(one->body, STR("true"))))
            is_pushed = false;
    }
    if (!is_pushed && loop_now_ms(s->loop) < i->served_by_ms)
        timer_in(&i->timer, i->is_spreading ? SPREAD_MS : SERVED_MS);
    else if (i->is_spreading)
        i->is_spreading = false;
    else
        acme_order_served(i->order, NULL);
}

static void item_run(struct task *t, unsigned notes)
{
    struct item *i = CONTAINER(t, struct item, task);

    if (!notes || !(i->order || i->is_spreading))
        return;
    if (notes & NOTE_UNSERVED)
        acme_order_served(i->order, &i->unserved);
    else if (i->record)
        acme_order_served(i->order, NULL);
    else
        i->call = peers_ask_all(i->all->server->peers, &(struct peer_question){.route = ROUTE},
                                on_pushed, i);
}

/* ---- orders ---- */

/* Count the failure of each host, and plan an order for the others if that helps. */
static void note_failed_hosts(struct item *i, const struct acme_result *r, int64_t now_ms)
{
    struct buf failed, passed;

    buf_init(&failed, LIMIT_OBJECT_BYTES);
    buf_init(&passed, LIMIT_OBJECT_BYTES);
    buf_add(&failed, i->failed);
    for (size_t k = 0; k < r->host_count; k++)
        add_host(r->hosts[k].failure.n ? &failed : &passed, r->hosts[k].name);
    set_text(&i->failed, failed.failed ? STR_NONE : buf_str(&failed));
    if (r->is_about_hosts && is_worth_ordering(i, buf_str(&passed), now_ms)) {
        set_text(&i->subset, buf_str(&passed));
        i->next_ms = i->allowed_ms;
    }
    buf_done(&failed);
    buf_done(&passed);
}

static void on_failure(struct item *i, const struct acme_result *r, const struct err *err,
                       int64_t now_ms)
{
    set_text(&i->problem, str_from(err->text));
    i->allowed_ms = now_ms + r->retry_ms;
    i->next_ms = next_attempt_ms(i, now_ms);
    note_failed_hosts(i, r, now_ms);
    log_error("no certificate for Credential %.*s (%.*s), next try in %lld s: %s", STR_ARG(i->name),
              STR_ARG(i->ordered), (long long)(i->next_ms - now_ms) / 1000, err->text);
    if (r->retry_ms > 0)
        save(i);
}

static void on_issued(struct item *i, int64_t now_ms)
{
    i->allowed_ms = 0;
    if (i->is_subset) { /* the problem of the other hosts stays, and so does the back-off */
        i->next_ms = next_attempt_ms(i, now_ms);
    } else {
        set_text(&i->problem, STR_NONE);
        backoff_reset(&i->retry);
        i->next_ms = 0;
    }
    if (i->renew_ms <= now_ms) /* a wrong clock must not cause one order after the other */
        i->next_ms = now_ms + CHECK_MS;
    set_text(&i->directory, i->wanted_directory);
    save(i);
    publish_soon(i->all->server->publish);
    i->is_spreading = true;
    i->response_seq = store_seq(i->all->server->store);
    i->served_by_ms = loop_now_ms(i->all->server->loop) + SERVED_WAIT_MS;
    timer_in(&i->timer, SPREAD_MS);
    log_info("certificate issued credential=%.*s hosts=%.*s", STR_ARG(i->name), STR_ARG(i->hosts));
}

static void end_order(struct item *i)
{
    i->order = NULL;
    i->account = key_free(i->account);
    stop_serving(i);
}

static void done(void *arg, const struct acme_result *r)
{
    struct item *i = arg;
    int64_t now_ms = loop_wall_ms(i->all->server->loop);
    struct err bad;

    end_order(i);
    if (r->err || set_certificate(i, i->ordered, r->chain, r->key, &bad))
        on_failure(i, r, r->err ? r->err : &bad, now_ms);
    else
        on_issued(i, now_ms);
    if (i->is_repeated && i->problem.n)
        end_pause(i);
    i->is_repeated = false;
    i->is_unchecked = true;
    task_wake(&i->all->task, NOTE_CHECK);
}

static int start(struct item *i, const struct acme_scope *scope, const struct credential_acme *c,
                 struct err *err)
{
    struct acme_host hosts[HOSTS_MAX] = {0};
    struct acme_order_options o = {.loop = i->all->server->loop,
                                   .resolver = i->all->resolver,
                                   .binding =
                                       acme_binding_find(scope->settings, i->wanted_directory),
                                   .directory = i->wanted_directory,
                                   .email = c->email,
                                   .hosts = hosts,
                                   .serve = serve,
                                   .done = done,
                                   .arg = i};
    struct str list = i->ordered, name;
    struct arena a;

    while (str_next(&list, ',', &name)) {
        if (o.host_count == HOSTS_MAX)
            return err_set(err, ERR_LIMIT,
                           "a certificate has at most %u hosts: use a second Credential",
                           HOSTS_MAX);
        hosts[o.host_count].name = name;
        if (acme_choose_challenge(scope, &hosts[o.host_count++], count_host(i->failed, name), err))
            return -1;
    }
    key_free(i->account);
    o.account = i->account = find_account(i->all, o.directory, err);
    o.tls = i->account ? web_client_context(c->ca_certificates, err) : NULL;
    if (!o.tls)
        return -1;
    arena_init(&a);
    if (i->chain.n > 0 && !has_other_authority(i))
        o.replaces = acme_renewal_id(i->chain, &a);
    i->order = acme_order_start(&o, err);
    i->ordered_ms = loop_wall_ms(o.loop);
    arena_done(&a);
    tls_context_unref(o.tls);
    return i->order ? 0 : -1;
}

/* `next_ms` is the time of the next attempt, or 0. */
static void add_problem(const struct item *i, struct str reason, int64_t next_ms,
                        struct problems *p)
{
    bool is_issued = i->chain.n > 0 && !str_eq(i->directory, STR(ACME_FORMER));
    struct buf text;

    if (reason.n == 0)
        return;
    buf_init(&text, LIMIT_OBJECT_BYTES);
    buf_printf(&text, "%s Credential %.*s: %.*s",
               is_issued ? "the certificate cannot be renewed or extended for"
                         : "no certificate was issued for",
               STR_ARG(i->name), STR_ARG(reason));
    if (i->chain.n > 0) {
        buf_printf(&text, "; the one in use %s at ",
                   i->end_ms > loop_wall_ms(i->all->server->loop) ? "expires" : "expired");
        time_format(&text, i->end_ms, false);
        if (!covers_all(i->hosts, i->wanted))
            buf_printf(&text, " and is only for %.*s", STR_ARG(i->hosts));
    }
    if (next_ms) {
        buf_adds(&text, "; the next attempt is at ");
        time_format(&text, next_ms, false);
        if (next_ms > i->allowed_ms)
            buf_adds(&text, ", or at once if you repeat weft publish or change the Credential");
    }
    problems_add(p, PROBLEM_ACME_ORDER, "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
}

void acme_problems(const struct acme *a, struct problems *p)
{
    const struct map_entry *e;

    for (size_t k = 0; a->job.is_running && (e = map_each(&a->items, &k));) {
        const struct item *i = e->value;

        if (i->is_unsaved)
            add_problem(i, STR("it cannot be stored; check the server's disk"), 0, p);
        add_problem(i, i->problem, i->order ? 0 : i->next_ms, p);
        add_problem(i, i->unfit, 0, p);
        if (i->order && loop_wall_ms(a->server->loop) - i->ordered_ms > SLOW_ORDER_MS)
            add_problem(i, STR("its order has been open for more than an hour"), 0, p);
    }
}

struct acme_status acme_status(const struct acme *a, const struct object *credential)
{
    const struct item *i = item_of((struct acme *)(uintptr_t)a, credential, false);
    const struct credential_acme *acme = acme_of(credential);
    struct acme_status status = {0};

    if (!i || !acme)
        return status;
    status.chain = i->chain;
    status.is_former = i->chain.n > 0 && !str_eq(i->directory, directory_of(acme));
    if (!a->job.is_running)
        return status;
    status.is_ordering = i->order || i->is_unchecked || i->is_spreading;
    status.problem = i->problem.n ? i->problem : i->unfit;
    if (!i->order && i->problem.n)
        status.next_ms = i->next_ms;
    else if (!i->order && i->chain.n && !status.is_former)
        status.next_ms = MAX(i->renew_ms, i->next_ms);
    return status;
}

/* ---- following the documents ---- */

static struct item *item_for(struct acme *a, struct str name)
{
    struct item *i = map_get(&a->items, name);

    if (i)
        return i;
    i = MEM_NEW(struct item);
    i->all = a;
    i->name = str_copy(name);
    task_init(&i->task, a->server->loop, item_run);
    timer_init(&i->timer, &i->task, NOTE_SERVED);
    map_put(&a->items, name, i);
    load(i, true);
    return i;
}

/* A change may be the correction of what failed, so it is tried without delay. */
static void update_wanted(struct item *i, const struct acme_scope *scope,
                          const struct credential_acme *acme)
{
    struct str directory = directory_of(acme);
    struct buf hosts;

    if (i->order && str_eq(i->wanted_directory, directory))
        return;
    if (i->order) { /* the former authority may keep it waiting for days */
        acme_order_cancel(i->order);
        end_order(i);
    }
    buf_init(&hosts, LIMIT_OBJECT_BYTES);
    acme_list_hosts(scope, &hosts);
    if (i->revision != scope->credential->meta.revision || !str_eq(i->wanted, buf_str(&hosts))) {
        i->revision = scope->credential->meta.revision;
        if (!str_eq(i->wanted_directory, directory))
            i->allowed_ms = 0;
        end_pause(i);
        set_text(&i->wanted, buf_str(&hosts));
        set_text(&i->wanted_directory, directory);
    }
    buf_done(&hosts);
}

/* List the wanted hosts for which a challenge can be answered, and note why the first other one
 * is left out. */
static void list_fit_hosts(struct item *i, const struct acme_scope *scope, int64_t now_ms,
                           struct buf *out)
{
    struct str list = i->wanted;
    struct acme_host host = {0};
    struct err err, first = {0};

    while (str_next(&list, ',', &host.name)) {
        if (acme_choose_challenge(scope, &host, 0, &err) == 0)
            add_host(out, host.name);
        else if (!first.code && (now_ms >= i->renew_ms || !acme_hosts_cover(i->hosts, host.name)))
            first = err;
    }
    if (first.code && !str_eq(i->unfit, str_from(first.text)))
        log_error("no certificate for Credential %.*s: %s", STR_ARG(i->name), first.text);
    set_text(&i->unfit, str_from(first.text));
}

static void order_if_due(struct item *i, const struct acme_scope *scope,
                         const struct credential_acme *acme, int64_t now_ms)
{
    struct buf fit;
    struct err err;

    buf_init(&fit, LIMIT_OBJECT_BYTES);
    list_fit_hosts(i, scope, now_ms, &fit);
    if (!is_worth_ordering(i, buf_str(&fit), now_ms)) {
        set_text(&i->problem, STR_NONE);
        set_text(&i->subset, STR_NONE);
    } else if (now_ms >= i->next_ms) {
        i->is_subset = i->subset.n > 0;
        set_text(&i->ordered, i->is_subset ? i->subset : buf_str(&fit));
        set_text(&i->subset, STR_NONE);
        if (start(i, scope, acme, &err)) {
            if (!str_eq(i->problem, str_from(err.text)))
                log_error("no certificate for Credential %.*s: %s", STR_ARG(i->name), err.text);
            set_text(&i->problem, str_from(err.text));
            i->next_ms = now_ms + RETRY_MS; /* the authority was not asked: no back-off */
        }
    }
    buf_done(&fit);
}

/* The next moment at which something may be due. */
static int64_t next_check_ms(const struct item *i, int64_t now_ms)
{
    const int64_t moments[] = {i->next_ms, i->renew_ms, last_resort_ms(i), i->ask_ms};
    int64_t next_ms = now_ms + (i->is_unsaved || i->response.n ? STORE_RETRY_MS : CHECK_MS);

    for (size_t k = 0; k < COUNT(moments); k++)
        next_ms = moments[k] > now_ms ? MIN(next_ms, moments[k]) : next_ms;
    return next_ms;
}

static void check_credential(struct acme *a, const struct acme_scope *scope,
                             const struct credential_acme *acme)
{
    int64_t now_ms = loop_wall_ms(a->server->loop);
    struct item *i = item_of(a, scope->credential, true);

    i->is_present = true;
    i->is_unchecked = false;
    update_wanted(i, scope, acme);
    if (i->is_unsaved)
        save(i);
    if (!i->order)
        delete_challenge(i);
    if (!i->order)
        order_if_due(i, scope, acme, now_ms);
    if (!i->order)
        ask_for_advice(i, acme, now_ms);
}

static void item_free(struct item *i)
{
    acme_order_cancel(i->order);
    end_order(i);
    acme_renewal_cancel(i->query);
    str_free(i->ordered);
    str_free(i->subset);
    str_free(i->unfit);
    str_free(i->failed);
    str_free(i->name);
    str_free(i->hosts);
    str_free(i->chain);
    set_secret(&i->key, STR_NONE);
    set_secret(&i->response, STR_NONE);
    str_free(i->directory);
    str_free(i->wanted);
    str_free(i->wanted_directory);
    str_free(i->problem);
    mem_free(i);
}

static void run(struct task *t, unsigned notes)
{
    struct acme *a = CONTAINER(t, struct acme, task);
    struct map_entry *e;
    int64_t next_ms = CHECK_MS, now_ms = loop_wall_ms(a->server->loop);
    size_t count;
    struct object *const *objects;

    if (!notes || !a->job.is_running)
        return;
    objects = publish_objects(a->server->publish, &count);
    for (size_t i = 0; (e = map_each(&a->items, &i));)
        ((struct item *)e->value)->is_present = false;
    for (size_t i = 0; i < count; i++) {
        const struct credential_acme *acme = acme_of(objects[i]);

        if (acme)
            check_credential(
                a, &(struct acme_scope){objects[i], objects, count, a->server->settings.sections},
                acme);
    }
    for (size_t i = 0; (e = map_each(&a->items, &i));) {
        struct item *item = e->value;

        if (!item->is_present) {
            delete_challenge(item);
            delete_row(item);
            map_del(&a->items, e->key);
            item_free(item);
        } else {
            next_ms = MIN(next_ms, next_check_ms(item, now_ms) - now_ms);
        }
    }
    timer_in(&a->timer, next_ms + 1);
}

void acme_order_now(struct acme *a, const struct object *credential)
{
    struct item *i = a->job.is_running ? item_of(a, credential, true) : NULL;

    if (i && i->order)
        i->is_repeated = i->retry.failures > 0;
    else if (i && i->problem.n)
        end_pause(i);
    run(&a->task, NOTE_CHECK);
}

static void on_published(void *arg, const struct change_set *touched, bool is_check)
{
    (void)touched;
    (void)is_check;
    task_wake(&((struct acme *)arg)->task, NOTE_CHECK);
}

/* ---- following the store ---- */

/* The writer has the certificates of its orders before the rows do, and takes only a first one. */
static void follow_row(struct acme *a, struct str key, struct str value)
{
    bool is_challenge = str_starts(key, STR(ACME_CHALLENGES));
    struct str name;
    struct item *i;

    if (!is_challenge && !str_starts(key, STR(ACME_CERTIFICATES)))
        return;
    name = str_sub(key, strlen(is_challenge ? ACME_CHALLENGES : ACME_CERTIFICATES), key.n);
    i = map_get(&a->items, name);
    if (!is_challenge && a->job.is_running && (!i || i->chain.n))
        return;
    if (i && !is_challenge) {
        set_text(&i->chain, STR_NONE);
        load(i, !a->job.is_running);
    }
    i = i ? i : item_for(a, name);
    if (is_challenge)
        set_secret(&i->response, value);
    if (!a->job.is_running && !i->chain.n && !i->response.n && !value.n)
        item_free(map_del(&a->items, name));
    publish_soon(a->server->publish);
}

static void on_events(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)seq;
    for (size_t i = 0; i < count; i++)
        follow_row(arg, events[i].key, events[i].value);
}

static void free_items(struct acme *a)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&a->items, &i));)
        item_free(e->value);
    map_done(&a->items);
}

/* Forget orders and their history: only the rows count. */
static void load_all(struct acme *a)
{
    static const char *const prefixes[] = {ACME_CERTIFICATES, ACME_CHALLENGES};
    struct arena arena;

    free_items(a);
    map_init(&a->items);
    arena_init(&arena);
    for (size_t k = 0; k < COUNT(prefixes); k++) {
        const struct store_range range = {.prefix = str_from(prefixes[k]), .keys_only = k == 0};
        struct store_kv *rows;
        struct err err;
        size_t count;

        if (store_list(a->server->store, &range, &arena, &rows, &count, NULL, &err)) {
            log_error("the rows of ACME cannot be read: %s", err.text);
            count = 0; /* the writer loads each when it checks its Credential */
        }
        for (size_t i = 0; i < count; i++) {
            struct item *item = item_for(a, str_sub(rows[i].key, range.prefix.n, rows[i].key.n));

            set_secret(&item->response, rows[i].value);
            wipe(rows[i].value);
        }
    }
    arena_done(&arena);
}

static void start_job(void *arg)
{
    struct acme *a = arg;

    load_all(a);
    task_wake(&a->task, NOTE_CHECK);
}

static void stop_job(void *arg)
{
    struct acme *a = arg;
    bool had_items = a->items.count > 0;

    timer_stop(&a->timer);
    load_all(a);
    if (had_items || a->items.count > 0)
        publish_soon(a->server->publish);
}

struct acme *acme_new(struct server_state *s, struct err *err)
{
    struct acme *a = MEM_NEW(struct acme);

    a->server = s;
    a->watch = store_watch_open(s->store, STR("/acme/"), 0, on_events, a, err);
    if (!a->watch) {
        mem_free(a);
        return NULL;
    }
    a->resolver = resolver_new(s->loop, "/etc/resolv.conf", 0);
    a->dns = acme_dns_new(s->loop);
    map_init(&a->items);
    task_init(&a->task, s->loop, run);
    timer_init(&a->timer, &a->task, NOTE_CHECK);
    load_all(a); /* agents must not miss a certificate while the server starts */
    a->listener = (struct publish_listener){.on_published = on_published, .arg = a};
    publish_listen(s->publish, &a->listener);
    publish_set_complete(s->publish, complete, a);
    a->route = (struct peer_route){.name = ROUTE, .run = answer_pushed, .owner = a};
    peers_add_route(s->peers, &a->route);
    a->job = (struct job){.start = start_job, .stop = stop_job, .arg = a};
    jobs_add(&s->jobs, &a->job);
    return a;
}

void acme_free(struct acme *a)
{
    if (!a)
        return;
    jobs_remove(&a->server->jobs, &a->job);
    peers_remove_route(&a->route);
    store_watch_close(a->watch);
    free_items(a);
    acme_dns_free(a->dns);
    list_remove(&a->listener.link);
    publish_set_complete(a->server->publish, NULL, NULL);
    timer_stop(&a->timer);
    task_forget(&a->task);
    resolver_free(a->resolver);
    mem_free(a);
}
