#include "cmd/server/acme.h"

#include <string.h>

#include "cmd/server/acme_order.h"
#include "cmd/server/publish.h"
#include "cmd/web_client.h"
#include "mesh/base/hash.h"
#include "mesh/base/json.h"
#include "mesh/base/limits.h"
#include "mesh/base/log.h"
#include "mesh/base/mem.h"
#include "mesh/base/resolver.h"
#include "mesh/base/text.h"
#include "mesh/document/decode.h"
#include "mesh/expr/match.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/gateway.h"
#include "pki/creds.h"
#include "pki/key.h"
#include "proxy/wire/tls.h"
#include "store/store.h"

#define DIRECTORY     "https://acme-v02.api.letsencrypt.org/directory"
#define ACCOUNTS      "/acme/account/"
#define CERTIFICATES  "/acme/certificate/"
#define HTTP_PORT     80
#define LOOK_MS       3600000 /* for what is to be renewed */
#define RETRY_MS      60000
#define RETRY_MOST_MS 21600000
#define SERVED_MS     500 /* between looks whether gateways answer */
#define SERVED_LOOKS  40u

enum { NOTE_LOOK = 1, NOTE_SERVED = 2 };

/* A Credential that says `acme`. */
struct item {
    struct acme *all;
    struct str name;          /* NAMESPACE/NAME */
    struct str hosts;         /* of the certificate, each behind a comma */
    struct str chain, key;    /* PEM; empty: there is none yet */
    int64_t renew_ms;         /* wall clock */
    int64_t next_ms, wait_ms; /* after a failure: not before, and how long that was */
    struct acme_order *order;
    struct key *account;
    struct str wanted; /* hosts that the order is for */
    /* what is to be answered for a host; empty: nothing */
    struct str host, token, answer;
    struct task task;
    struct timer timer;
    unsigned looks;
    bool is_there;
};

struct acme {
    struct server *server;
    struct resolver *resolver;
    struct task task;
    struct timer timer;
    struct map items; /* name -> struct item * */
};

/* ---- what is kept ---- */

static void set_text(struct str *to, struct str value)
{
    str_free(*to);
    *to = value.n ? str_copy(value) : STR_NONE;
}

/* A certificate is renewed when a third of its life is left. */
static int take(struct item *i, struct str hosts, struct str chain, struct str key, struct err *err)
{
    struct creds *c = creds_new(chain, key, STR_NONE, err);

    if (!c)
        return -1;
    i->renew_ms = creds_not_after_ms(c) - (creds_not_after_ms(c) - creds_not_before_ms(c)) / 3;
    creds_unref(c);
    set_text(&i->hosts, hosts);
    set_text(&i->chain, chain);
    set_text(&i->key, key);
    return 0;
}

static int put(struct acme *a, struct str key, const struct node *value, struct err *err)
{
    struct store_txn txn;
    struct store_result result;
    struct buf text;
    int rc;

    buf_init(&text, LIMIT_OBJECT_BYTES);
    json_write(value, 0, &text);
    store_txn_init(&txn);
    store_txn_put(&txn, key, buf_str(&text));
    rc = store_commit(a->server->store, &txn, &result, err);
    store_txn_done(&txn);
    key_wipe(text.p, text.n);
    buf_done(&text);
    return rc;
}

static struct node *get(struct acme *a, struct str key, struct arena *to)
{
    struct store_kv kv;
    struct node *value;
    struct err err;

    if (store_get(a->server->store, key, to, &kv, &err) || kv.mod_seq == 0 ||
        json_read(kv.value, to, &value, &err))
        return NULL;
    return value;
}

static void load(struct item *i)
{
    struct arena a;
    struct node *n;
    struct err err;

    arena_init(&a);
    n = get(i->all, arena_printf(&a, CERTIFICATES "%.*s", STR_ARG(i->name)), &a);
    if (n && take(i, node_text(n, "hosts"), node_text(n, "certificate"), node_text(n, "privateKey"),
                  &err))
        log_warn("the certificate of Credential %.*s cannot be used, asking for another: %s",
                 STR_ARG(i->name), err.text);
    arena_done(&a);
}

static void save(struct item *i)
{
    struct arena a;
    struct node *n;
    struct err err;

    arena_init(&a);
    n = node_new(&a, NODE_MAP);
    node_set(n, STR("hosts"), node_string(&a, i->hosts));
    node_set(n, STR("certificate"), node_string(&a, i->chain));
    node_set(n, STR("privateKey"), node_string(&a, i->key));
    if (put(i->all, arena_printf(&a, CERTIFICATES "%.*s", STR_ARG(i->name)), n, &err))
        log_error(
            "the certificate of Credential %.*s is not kept, a restart will ask for another: %s",
            STR_ARG(i->name), err.text);
    arena_done(&a);
}

static void forget(const struct item *i)
{
    struct store_txn txn;
    struct store_result result;
    struct buf key;
    struct err err;

    buf_init(&key, 4096);
    buf_printf(&key, CERTIFICATES "%.*s", STR_ARG(i->name));
    store_txn_init(&txn);
    store_txn_delete(&txn, buf_str(&key));
    if (store_commit(i->all->server->store, &txn, &result, &err))
        log_warn("the certificate of Credential %.*s stays in the store: %s", STR_ARG(i->name),
                 err.text);
    store_txn_done(&txn);
    buf_done(&key);
}

/* One for each authority, made when it is first asked. */
static struct key *find_account(struct acme *a, struct str directory, struct err *err)
{
    uint8_t hash[HASH_BYTES];
    char pem[KEY_PEM_MAX];
    struct key *key = NULL;
    struct arena arena;
    struct node *n;
    struct buf name;

    arena_init(&arena);
    hash_sha256(directory, hash);
    buf_init(&name, 256);
    buf_adds(&name, ACCOUNTS);
    hex_encode(&name, hash, 16);
    n = get(a, buf_str(&name), &arena);
    if (n) {
        key = key_parse(node_text(n, "key"), err);
    } else {
        key = key_new();
        n = node_new(&arena, NODE_MAP);
        node_set(n, STR("directory"), node_string(&arena, directory));
        node_set(n, STR("key"),
                 node_string(&arena, arena_str(&arena, (struct str){pem, key_pem(key, pem)})));
        if (put(a, buf_str(&name), n, err))
            key = key_free(key);
        key_wipe(pem, sizeof(pem));
    }
    buf_done(&name);
    arena_done(&arena);
    return key;
}

/* ---- which hosts ---- */

static const struct credential_acme *acme_of(const struct object *o)
{
    return o->meta.kind->id == KIND_CREDENTIAL ? ((const struct credential *)o->spec)->acme : NULL;
}

static void add_host(struct buf *b, struct str host)
{
    struct str list = buf_str(b), item, ns;

    (void)str_cut(&host, '/', &ns); /* most have none */
    while (str_next(&list, ',', &item)) {
        if (str_eq_nocase(item, host))
            return;
    }
    if (!str_has(host, '*'))
        buf_printf(b, "%s%.*s", b->n ? "," : "", STR_ARG(host));
}

/* Those that the Credential names, else those of the Gateways that use it. */
static void find_hosts(const struct object *credential, const struct credential_acme *acme,
                       struct object *const *objects, size_t count, struct buf *out)
{
    for (size_t i = 0; i < acme->hosts_count; i++)
        add_host(out, acme->hosts[i]);
    for (size_t i = 0; acme->hosts_count == 0 && i < count; i++) {
        const struct gateway *g = objects[i]->spec;

        if (objects[i]->meta.kind->id != KIND_GATEWAY)
            continue;
        for (size_t k = 0; k < g->servers_count; k++) {
            const struct gateway_server *s = &g->servers[k];

            for (size_t h = 0; s->tls && str_eq(s->tls->credential_name, credential->meta.name) &&
                               h < s->hosts_count;
                 h++)
                add_host(out, s->hosts[h]);
        }
    }
}

/* ---- proofs ---- */

static bool opens_http(const struct object *o, struct str host)
{
    const struct gateway *g = o->spec;

    if (o->meta.kind->id != KIND_GATEWAY)
        return false;
    for (size_t i = 0; i < g->servers_count; i++) {
        const struct gateway_server *s = &g->servers[i];

        for (size_t k = 0; s->port.number == HTTP_PORT && str_eq(s->port.protocol, STR("HTTP")) &&
                           k < s->hosts_count;
             k++) {
            struct str pattern = s->hosts[k], ns;

            (void)str_cut(&pattern, '/', &ns); /* most have none */
            if (match_host(pattern, host) || str_eq_nocase(pattern, host))
                return true;
        }
    }
    return false;
}

/* A VirtualService that is older than all others, so that its one path goes first. False: no
 * Gateway would answer. */
static bool make_rule(const struct item *i, struct object *const *objects, size_t count,
                      struct arena *a, struct object_list *out)
{
    struct str file = STR("acme");
    struct findings f;
    struct buf text;
    size_t gateways = 0, before = out->count;

    buf_init(&text, LIMIT_OBJECT_BYTES);
    buf_adds(&text, "{\"apiVersion\":\"networking.istio.io/"
                    "v1\",\"kind\":\"VirtualService\",\"metadata\":{\"name\":\"acme-challenge\","
                    "\"namespace\":");
    buf_json(&text, str_sub(i->name, 0,
                            (size_t)((const char *)memchr(i->name.p, '/', i->name.n) - i->name.p)));
    buf_adds(&text, "},\"spec\":{\"hosts\":[");
    buf_json(&text, i->host);
    buf_adds(&text, "],\"gateways\":[");
    for (size_t k = 0; k < count; k++) {
        if (opens_http(objects[k], i->host))
            buf_printf(&text, "%s\"%.*s/%.*s\"", gateways++ ? "," : "",
                       STR_ARG(objects[k]->meta.ns), STR_ARG(objects[k]->meta.name));
    }
    buf_adds(&text, "],\"http\":[{\"match\":[{\"uri\":{\"exact\":");
    buf_json(&text, arena_printf(a, "/.well-known/acme-challenge/%.*s", STR_ARG(i->token)));
    buf_adds(&text, "}}],\"directResponse\":{\"status\":200,\"body\":{\"string\":");
    buf_json(&text, i->answer);
    buf_adds(&text, "}}}]}}");
    findings_init(&f, a);
    if (gateways > 0 &&
        documents_parse(arena_str(a, buf_str(&text)), file, SYNTAX_JSON, a, out, &f))
        log_error("the proof for %.*s cannot be served: %.*s", STR_ARG(i->host),
                  STR_ARG(f.first ? f.first->detail : STR_NONE));
    buf_done(&text);
    if (out->count > before)
        out->items[before]->meta.created_ms = 1;
    return out->count > before;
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

size_t acme_complete(const struct acme *a, struct object *const *objects, size_t count,
                     struct arena *arena, struct object ***out)
{
    struct object_list list = {0};
    const struct map_entry *e;

    for (size_t i = 0; i < count; i++) {
        const struct item *item =
            acme_of(objects[i]) && a
                ? map_get(&a->items, arena_printf(arena, "%.*s/%.*s", STR_ARG(objects[i]->meta.ns),
                                                  STR_ARG(objects[i]->meta.name)))
                : NULL;

        if (!acme_of(objects[i]))
            object_list_add(&list, arena, objects[i]);
        else if (item && item->chain.n > 0)
            object_list_add(&list, arena, with_certificate(objects[i], item, arena));
    }
    for (size_t i = 0; a && (e = map_each(&a->items, &i));) {
        if (((const struct item *)e->value)->token.n > 0)
            (void)make_rule(e->value, objects, count, arena,
                            &list); /* acme_order asked only where there is a Gateway */
    }
    *out = list.items;
    return list.count;
}

/* ---- orders ---- */

static void stop_serving(struct item *i)
{
    set_text(&i->host, STR_NONE);
    set_text(&i->token, STR_NONE);
    set_text(&i->answer, STR_NONE);
    timer_stop(&i->timer);
}

static void serve(void *arg, struct str host, struct str token, struct str answer)
{
    struct item *i = arg;

    set_text(&i->host, host);
    set_text(&i->token, token);
    set_text(&i->answer, answer);
    i->looks = 0;
    publish_documents_soon(i->all->server->publish);
    timer_in(&i->timer, SERVED_MS);
}

/* The authority looks at once: all gateways must have the answer. One that is away does not hold up
 * the others for ever. */
static void item_run(struct task *t, unsigned notes)
{
    struct item *i = CONTAINER(t, struct item, task);

    if (!notes || !i->order)
        return;
    if (sessions_are_synced(i->all->server) || ++i->looks > SERVED_LOOKS)
        acme_order_served(i->order);
    else
        timer_in(&i->timer, SERVED_MS);
}

static void done(void *arg, struct str chain, struct str key, const struct err *err,
                 int64_t retry_ms)
{
    struct item *i = arg;
    int64_t now_ms = loop_wall_ms(i->all->server->loop);
    struct err bad;

    i->order = NULL;
    i->account = key_free(i->account);
    if (!err && take(i, i->wanted, chain, key, &bad))
        err = &bad;
    if (err) {
        i->wait_ms = MAX(retry_ms, i->wait_ms ? MIN(2 * i->wait_ms, RETRY_MOST_MS) : RETRY_MS);
        i->next_ms = now_ms + i->wait_ms;
        log_error("no certificate for Credential %.*s (%.*s), next try in %lld s: %s",
                  STR_ARG(i->name), STR_ARG(i->wanted), (long long)i->wait_ms / 1000, err->text);
    } else {
        i->wait_ms = i->next_ms = 0;
        save(i);
        log_info("certificate issued credential=%.*s hosts=%.*s", STR_ARG(i->name),
                 STR_ARG(i->hosts));
    }
    stop_serving(i);
    publish_documents_soon(i->all->server->publish);
    acme_look(i->all);
}

static int start(struct item *i, const struct credential_acme *c, struct err *err)
{
    struct acme_order_options o = {.loop = i->all->server->loop,
                                   .resolver = i->all->resolver,
                                   .serve = serve,
                                   .done = done,
                                   .arg = i};
    struct str list = i->wanted, hosts[100];

    while (o.host_count < COUNT(hosts) && str_next(&list, ',', &hosts[o.host_count]))
        o.host_count++;
    o.hosts = hosts;
    o.email = c->email;
    o.directory = c->directory.n ? c->directory : STR(DIRECTORY);
    o.account = i->account = find_account(i->all, o.directory, err);
    o.tls = i->account ? web_client_context(c->ca_certificates, err) : NULL;
    if (!o.tls)
        return -1;
    i->order = acme_order_start(&o);
    tls_context_unref(o.tls);
    return 0;
}

static bool is_servable(struct str hosts, struct object *const *objects, size_t count,
                        struct err *err)
{
    struct str host;

    while (str_next(&hosts, ',', &host)) {
        bool is_open = false;

        for (size_t i = 0; i < count && !is_open; i++)
            is_open = opens_http(objects[i], host);
        if (!is_open)
            return err_set(err, ERR_INVALID,
                           "no Gateway has a server with port 80, protocol HTTP, for %.*s: there "
                           "the authority looks",
                           STR_ARG(host)) == 0;
    }
    return true;
}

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
    load(i);
    return i;
}

static void look_at(struct acme *a, const struct object *o, const struct credential_acme *acme,
                    struct object *const *objects, size_t count)
{
    int64_t now_ms = loop_wall_ms(a->server->loop);
    struct buf name, hosts;
    struct item *i;
    struct err err;

    buf_init(&name, 4096);
    buf_init(&hosts, LIMIT_OBJECT_BYTES);
    buf_printf(&name, "%.*s/%.*s", STR_ARG(o->meta.ns), STR_ARG(o->meta.name));
    i = item_for(a, buf_str(&name));
    i->is_there = true;
    find_hosts(o, acme, objects, count, &hosts);
    if (!i->order && hosts.n > 0 && now_ms >= i->next_ms &&
        (!str_eq(i->hosts, buf_str(&hosts)) || now_ms >= i->renew_ms)) {
        set_text(&i->wanted, buf_str(&hosts));
        if (!is_servable(i->wanted, objects, count, &err) || start(i, acme, &err))
            done(i, STR_NONE, STR_NONE, &err, 0);
    }
    buf_done(&hosts);
    buf_done(&name);
}

static void item_free(struct item *i)
{
    acme_order_cancel(i->order);
    key_free(i->account);
    stop_serving(i);
    task_forget(&i->task);
    str_free(i->name);
    str_free(i->hosts);
    str_free(i->chain);
    str_free(i->key);
    str_free(i->wanted);
    mem_free(i);
}

static void run(struct task *t, unsigned notes)
{
    struct acme *a = CONTAINER(t, struct acme, task);
    struct map_entry *e;
    int64_t next_ms = LOOK_MS, now_ms = loop_wall_ms(a->server->loop);
    size_t count;
    struct object *const *objects = publish_objects(a->server->publish, &count);

    if (!notes)
        return;
    for (size_t i = 0; (e = map_each(&a->items, &i));)
        ((struct item *)e->value)->is_there = false;
    for (size_t i = 0; i < count; i++) {
        const struct credential_acme *acme = acme_of(objects[i]);

        if (acme)
            look_at(a, objects[i], acme, objects, count);
    }
    for (size_t i = 0; (e = map_each(&a->items, &i));) {
        struct item *item = e->value;

        if (!item->is_there) {
            map_del(&a->items, e->key);
            forget(item);
            item_free(item);
        } else if (item->next_ms > now_ms) {
            next_ms = MIN(next_ms, item->next_ms - now_ms);
        }
    }
    timer_in(&a->timer, next_ms + 1);
}

void acme_look(struct acme *a)
{
    if (a)
        task_wake(&a->task, NOTE_LOOK);
}

static void load_all(struct acme *a)
{
    struct store_range range = {.prefix = STR(CERTIFICATES), .keys_only = true};
    struct store_kv *rows;
    struct arena arena;
    struct err err;
    size_t count;

    arena_init(&arena);
    if (store_list(a->server->store, &range, &arena, &rows, &count, NULL, &err))
        count = 0; /* each is looked for again */
    for (size_t i = 0; i < count; i++)
        (void)item_for(a, str_sub(rows[i].key, sizeof(CERTIFICATES) - 1, rows[i].key.n));
    arena_done(&arena);
}

struct acme *acme_new(struct server *s)
{
    struct acme *a = MEM_NEW(struct acme);

    a->server = s;
    a->resolver = resolver_new(s->loop, "/etc/resolv.conf", 0);
    map_init(&a->items);
    task_init(&a->task, s->loop, run);
    timer_init(&a->timer, &a->task, NOTE_LOOK);
    load_all(a); /* agents must not miss a certificate while the server starts */
    acme_look(a);
    return a;
}

void acme_free(struct acme *a)
{
    struct map_entry *e;

    if (!a)
        return;
    for (size_t i = 0; (e = map_each(&a->items, &i));)
        item_free(e->value);
    map_done(&a->items);
    timer_stop(&a->timer);
    task_forget(&a->task);
    resolver_free(a->resolver);
    mem_free(a);
}
