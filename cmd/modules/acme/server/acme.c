#include "cmd/modules/acme/server/acme.h"

#include "cmd/modules/acme/server/acme_challenge.h"
#include "cmd/modules/acme/server/acme_dns.h"
#include "cmd/modules/acme/server/acme_parts.h"
#include "cmd/modules/acme/server/acme_renewal.h"
#include "cmd/modules/acme/server/acme_rows.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/credential.h"
#include "mesh/os/log.h"
#include "mesh/os/resolver.h"

#define DIRECTORY "https://acme-v02.api.letsencrypt.org/directory"

/* ---- what agents get ---- */

const struct credential_acme *acme_of(const struct object *o)
{
    return o->meta.kind->id == KIND_CREDENTIAL ? ((const struct credential *)o->spec)->acme : NULL;
}

struct str acme_directory_of(const struct credential_acme *acme)
{
    return acme->directory.n ? acme->directory : STR(DIRECTORY);
}

static void add_response(const struct acme_item *i, struct arena *a, struct object_list *out)
{
    struct findings f;

    findings_init(&f, a);
    if (i->response.n &&
        documents_parse(arena_str(a, i->response), STR("acme"), SYNTAX_JSON, a, out, &f))
        log_error("the challenge for Credential %.*s cannot be answered: %.*s", STR_ARG(i->name),
                  STR_ARG(f.first ? f.first->detail : STR_NONE));
}

static struct object *with_certificate(const struct object *o, const struct acme_item *i,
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

static struct acme_item *item_for(struct acme *a, struct str name);

struct acme_item *acme_item_of(struct acme *a, const struct object *credential, bool creates)
{
    struct arena arena;
    struct str name;
    struct acme_item *i;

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
        const struct acme_item *item =
            acme_of(objects[i]) ? acme_item_of(a, objects[i], a->job.is_running) : NULL;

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

/* ---- following the documents ---- */

static struct acme_item *item_for(struct acme *a, struct str name)
{
    struct acme_item *i = map_get(&a->items, name);

    if (i)
        return i;
    i = MEM_NEW(struct acme_item);
    i->all = a;
    i->name = str_copy(name);
    task_init(&i->task, a->server->loop, acme_item_run);
    timer_init(&i->timer, &i->task, NOTE_SERVED);
    map_put(&a->items, name, i);
    acme_load(i, true);
    return i;
}

/* A change may be the correction of what failed, so it is tried without delay. */
static void update_wanted(struct acme_item *i, const struct acme_scope *scope,
                          const struct credential_acme *acme)
{
    struct str directory = acme_directory_of(acme);
    struct buf hosts;

    if (i->order && str_eq(i->wanted_directory, directory))
        return;
    if (i->order) { /* the former authority may keep it waiting for days */
        acme_order_cancel(i->order);
        acme_end_order(i);
    }
    buf_init(&hosts, LIMIT_OBJECT_BYTES);
    acme_list_hosts(scope, &hosts);
    if (i->revision != scope->credential->meta.revision || !str_eq(i->wanted, buf_str(&hosts))) {
        /* The failures of other hosts, or at another authority, do not count. */
        if (i->revision && (!acme_covers_all(i->wanted, buf_str(&hosts)) ||
                            !str_eq(i->wanted_directory, directory))) {
            backoff_reset(&i->retry);
            i->failing_ms = 0;
        }
        i->revision = scope->credential->meta.revision;
        if (!str_eq(i->wanted_directory, directory))
            i->allowed_ms = 0;
        acme_end_pause(i);
        str_replace(&i->wanted, buf_str(&hosts));
        str_replace(&i->wanted_directory, directory);
    }
    buf_done(&hosts);
}

static void check_credential(struct acme *a, const struct acme_scope *scope,
                             const struct credential_acme *acme)
{
    int64_t now_ms = loop_wall_ms(a->server->loop);
    struct acme_item *i = acme_item_of(a, scope->credential, true);

    i->is_present = true;
    i->is_unchecked = false;
    update_wanted(i, scope, acme);
    if (i->is_unsaved)
        acme_save(i);
    if (!i->order)
        acme_delete_challenge(i);
    if (!i->order)
        acme_order_if_due(i, scope, acme, now_ms);
    if (!i->order)
        acme_ask_for_advice(i, acme, now_ms);
}

static void item_free(struct acme_item *i)
{
    acme_order_cancel(i->order);
    acme_end_order(i);
    acme_renewal_cancel(i->query);
    str_free(i->ordered);
    str_free(i->subset);
    str_free(i->unfit);
    str_free(i->failed);
    str_free(i->name);
    str_free(i->hosts);
    str_free(i->chain);
    acme_set_secret(&i->key, STR_NONE);
    acme_set_secret(&i->response, STR_NONE);
    str_free(i->directory);
    str_free(i->wanted);
    str_free(i->wanted_directory);
    str_free(i->problem);
    mem_free(i);
}

/* Stop all work for an item whose Credential is gone. Returns whether its certificate is still
 * valid; it is then kept, so that a rollback needs no order. */
static bool retire(struct acme_item *i, int64_t now_ms)
{
    acme_order_cancel(i->order);
    acme_end_order(i);
    acme_delete_challenge(i);
    str_replace(&i->wanted, STR_NONE);
    return i->chain.n > 0 && now_ms < i->end_ms;
}

static void run(struct task *t, unsigned notes)
{
    struct acme *a = CONTAINER(t, struct acme, task);
    struct map_entry *e;
    int64_t next_ms = CHECK_MS, now_ms = loop_wall_ms(a->server->loop);
    size_t count;
    struct object *const *objects;
    struct object_list gateways = {0};
    struct arena arena;

    if (!notes || !a->job.is_running)
        return;
    objects = publish_rules(a->server->publish, &count);
    arena_init(&arena);
    for (size_t i = 0; i < count; i++) {
        if (objects[i]->meta.kind->id == KIND_GATEWAY)
            object_list_add(&gateways, &arena, objects[i]);
    }
    for (size_t i = 0; (e = map_each(&a->items, &i));)
        ((struct acme_item *)e->value)->is_present = false;
    for (size_t i = 0; i < count; i++) {
        const struct credential_acme *acme = acme_of(objects[i]);
        const struct acme_scope scope = {objects[i], gateways.items, gateways.count,
                                         a->server->settings.sections};

        if (acme)
            check_credential(a, &scope, acme);
    }
    arena_done(&arena);
    for (size_t i = 0; (e = map_each(&a->items, &i));) {
        struct acme_item *item = e->value;

        if (item->is_present) {
            next_ms = MIN(next_ms, acme_next_check_ms(item, now_ms) - now_ms);
        } else if (!retire(item, now_ms)) {
            acme_delete_row(item);
            map_del(&a->items, e->key);
            item_free(item);
        }
    }
    timer_in(&a->timer, next_ms + 1);
}

void acme_make_due(struct acme *a, const struct object *credential)
{
    struct acme_item *i = a->job.is_running ? acme_item_of(a, credential, true) : NULL;

    if (!i || i->chain.n == 0)
        return;
    str_replace(&i->directory, STR(ACME_FORMER));
    acme_end_pause(i);
    acme_save(i);
}

void acme_order_now(struct acme *a, const struct object *credential)
{
    struct acme_item *i = a->job.is_running ? acme_item_of(a, credential, true) : NULL;

    if (i && i->order)
        i->is_repeated = i->retry.failures > 0;
    else if (i && i->problem.n)
        acme_end_pause(i);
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
    struct acme_item *i;

    if (!is_challenge && !str_starts(key, STR(ACME_CERTIFICATES)))
        return;
    name = str_sub(key, strlen(is_challenge ? ACME_CHALLENGES : ACME_CERTIFICATES), key.n);
    i = map_get(&a->items, name);
    if (!is_challenge && a->job.is_running && (!i || (i->chain.n && i->is_present)))
        return;
    if (i && !is_challenge) {
        str_replace(&i->chain, STR_NONE);
        acme_load(i, !a->job.is_running);
    }
    i = i ? i : item_for(a, name);
    if (is_challenge)
        acme_set_secret(&i->response, value);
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
            struct acme_item *item =
                item_for(a, str_sub(rows[i].key, range.prefix.n, rows[i].key.n));

            acme_set_secret(&item->response, rows[i].value);
            acme_wipe(rows[i].value);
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

void *acme_new(struct api *api, struct err *err)
{
    struct server_state *s = api->server;
    struct acme *a = MEM_NEW(struct acme);

    a->server = s;
    a->watch = store_watch_open(s->store, STR("/acme/"), 0, on_events, a, err);
    if (!a->watch) {
        mem_free(a);
        return NULL;
    }
    a->resolver = resolver_new(s->loop, "/etc/resolv.conf", 0);
    a->dns = acme_dns_new(s->loop);
    list_init(&a->queries.waiting);
    map_init(&a->items);
    task_init(&a->task, s->loop, run);
    timer_init(&a->timer, &a->task, NOTE_CHECK);
    task_init(&a->verify_task, s->loop, acme_verify_some);
    timer_init(&a->verify_timer, &a->verify_task, NOTE_CHECK);
    load_all(a); /* agents must not miss a certificate while the server starts */
    a->listener = (struct publish_listener){.on_published = on_published, .arg = a};
    publish_listen(s->publish, &a->listener);
    publish_set_complete(s->publish, complete, a);
    a->route = (struct peer_route){.name = ROUTE, .run = acme_answer_pushed, .owner = a};
    peers_add_route(s->peers, &a->route);
    a->job = (struct job){.start = start_job, .stop = stop_job, .arg = a};
    jobs_add(&s->jobs, &a->job);
    return a;
}

void acme_free(void *state)
{
    struct acme *a = state;

    jobs_remove(&a->server->jobs, &a->job);
    peers_remove_route(&a->route);
    store_watch_close(a->watch);
    free_items(a);
    acme_dns_free(a->dns);
    list_remove(&a->listener.link);
    publish_set_complete(a->server->publish, NULL, NULL);
    timer_stop(&a->timer);
    task_forget(&a->task);
    timer_stop(&a->verify_timer);
    task_forget(&a->verify_task);
    resolver_free(a->resolver);
    mem_free(a);
}
