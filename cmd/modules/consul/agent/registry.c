#include "cmd/modules/consul/agent/registry.h"

#include <assert.h>
#include <stdio.h>
#include <unistd.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/state/state.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/base/clock.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/listing.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"

#define FOLDER           "consul"
#define QUIET_MS         100  /* without a change, before the changes are applied */
#define GATHER_MS        500  /* for which a change waits while others keep coming, */
#define GATHER_FACTOR    4    /* and this many times as long as the last changes took to apply, */
#define GATHER_MORE_MS   4000 /* up to this */
#define PORT_INTERVAL_MS 1000
#define PORT_TIMEOUT_MS  10000

#define NO_REASON(what)                                                                            \
    "Maintenance mode is enabled for this " what ", but no reason was provided. This is a "        \
    "default message."

/* ---- on disk ---- */

static struct state_file file_of(struct str instance, char name[PATH_MAX])
{
    (void)snprintf(name, PATH_MAX, FOLDER "/%.*s.json", STR_ARG(instance));
    return (struct state_file){
        .name = name,
        .group = FOLDER,
        .max_bytes = 2 * LIMIT_API_BODY_BYTES,
        .if_unusable = "a service is missing until it is registered again by Consul's API",
        .if_unsaved = "a restart of the agent loses a registration by Consul's API",
        .makes_folder = true};
}

static const struct state_file node_file = {
    .name = "consul-node.json",
    .max_bytes = 8 * CONSUL_REASON_BYTES,
    .if_unusable = "a maintenance of this node by Consul's API has ended",
    .if_unsaved = "a restart of the agent ends a maintenance by Consul's API"};

static void save(const struct consul_instance *x)
{
    char name[PATH_MAX];
    const struct state_file file = file_of(str_from(x->name), name);
    const struct consul_check *c;
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, file.max_bytes);
    json_object(&w, NULL);
    json_node(&w, "service", x->service.node);
    json_int(&w, "serial", x->serial);
    json_flag(&w, "accepted", x->is_accepted);
    json_flag(&w, "maintenance", x->is_in_maintenance);
    json_str_if(&w, "reason", str_from(x->maintenance_reason));
    json_flag(&w, "drainCopied", x->is_drain_copied);
    json_int(&w, "leavingMs", x->leaving_ms);
    json_int(&w, "closedMs", x->closed_ms);
    if (x->leaving_ms && x->forwarded.family)
        json_cstr(&w, "forwarded", addr_format_ip(&x->forwarded, (char[ADDR_TEXT_MAX]){0}));
    json_array(&w, "checks");
    EACH_CHECK (c, x) {
        json_object(&w, NULL);
        json_str(&w, "id", c->definition.id);
        json_node(&w, "definition", c->definition.node);
        json_cstr(&w, "status", consul_status_name(c->status));
        json_flag(&w, "hasPassed", c->has_passed);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
    (void)state_file_update(x->registry->agent->files, &file, &text, NULL); /* it reports */
    buf_done(&text);
}

/* ---- changes ---- */

void consul_registry_flush(struct consul_registry *r)
{
    const int64_t began_ms = clock_monotonic_ms();

    if (!consul_registry_is_busy(r))
        return;
    timer_stop(&r->quiet);
    r->first_change_ms = 0;
    agent_notify(r->agent, AGENT_SOURCE_CHANGED);
    r->apply_ms = clock_monotonic_ms() - began_ms;
}

/* Tell the agent of the changes, unless more are coming. The quiet time begins only in the turn
 * after a change, because saving it may have taken longer than that. */
static void on_quiet(struct task *t, unsigned notes)
{
    struct consul_registry *r = CONTAINER(t, struct consul_registry, task);
    const int64_t gather_ms = GATHER_MS + MIN(GATHER_FACTOR * r->apply_ms, GATHER_MORE_MS);
    const int64_t left_ms = r->first_change_ms + gather_ms - loop_now_ms(t->loop);
    const bool was_changed = r->has_new_change;

    (void)notes;
    r->has_new_change = false;
    if (was_changed && left_ms > 0)
        timer_in(&r->quiet, MIN(QUIET_MS, left_ms));
    else
        consul_registry_flush(r);
}

static void note_change(struct consul_registry *r)
{
    if (!r->first_change_ms)
        r->first_change_ms = loop_now_ms(r->agent->loop);
    r->has_new_change = true;
    timer_in(&r->quiet, 1);
}

static void commit(void *instance)
{
    struct consul_instance *x = instance;

    x->changed_ms = loop_wall_ms(x->task.loop);
    save(x);
    note_change(x->registry);
}

bool consul_registry_is_busy(const struct consul_registry *r)
{
    return r->first_change_ms != 0;
}

/* ---- checks ---- */

/* During a move, the reports for a copied TTL check may still go to Consul alone. */
static void on_check_expired(void *instance)
{
    struct consul_instance *x = instance;
    const struct consul_check *worst = consul_worst_check(x);

    if (!consul_settings(&x->registry->agent->settings)->merges || !worst || worst->has_passed)
        consul_deregister(x);
}

static const struct consul_check_hooks check_hooks = {commit, on_check_expired};

static struct consul_check *find_own_check(const struct consul_instance *x, struct str id)
{
    struct consul_check *c;

    EACH_CHECK (c, x) {
        if (str_eq(c->definition.id, id))
            return c;
    }
    return NULL;
}

struct consul_check *consul_registry_find_check(const struct consul_registry *r, struct str id)
{
    const struct consul_instance *x;

    EACH_INSTANCE (x, r) {
        struct consul_check *c = find_own_check(x, id);

        if (c)
            return c;
    }
    return NULL;
}

/* Add or replace a check. One that is defined again keeps its status, so that the instance stays
 * in use. */
static void put_check(struct consul_instance *x, const struct check_definition *d)
{
    struct consul_check *old = consul_registry_find_check(x->registry, d->id), *c;
    const bool is_own = old && old->arg == x;

    if (is_own && node_eq(old->definition.node, d->node))
        return;
    c = consul_check_new(x->registry->agent->loop, d, &check_hooks, x);
    if (is_own) {
        c->status = old->status;
        c->has_passed = old->has_passed;
        consul_check_free(old);
    } else if (old) {
        consul_deregister_check(old);
    }
    list_push(&x->checks, &c->link);
    consul_check_start(c, x->registry->tools);
}

static int check_room(const struct consul_instance *x, const struct check_definition *more,
                      size_t more_count, struct err *err)
{
    const struct consul_check *c;
    size_t count = 0;

    EACH_CHECK (c, x)
        count++;
    for (size_t i = 0; i < more_count; i++)
        count += !find_own_check(x, more[i].id);
    if (count > CONSUL_CHECKS_MAX)
        return err_set(err, ERR_LIMIT, "service %.*s would have more than %u checks",
                       STR_ARG(x->service.name), CONSUL_CHECKS_MAX);
    return 0;
}

/* Remove the checks that are not among `kept`. */
static void drop_checks(struct consul_instance *x, const struct check_definition *kept,
                        size_t count)
{
    struct consul_check *c;

    EACH_CHECK (c, x) {
        size_t i = 0;

        while (i < count && !str_eq(kept[i].id, c->definition.id))
            i++;
        if (i == count)
            consul_check_free(c);
    }
}

int consul_register_check(struct consul_instance *x, const struct check_definition *d,
                          struct err *err)
{
    if (check_room(x, d, 1, err))
        return -1;
    put_check(x, d);
    commit(x);
    return 0;
}

void consul_deregister_check(struct consul_check *c)
{
    consul_check_free(c);
    commit(c->arg);
}

const struct consul_check *consul_worst_check(const struct consul_instance *x)
{
    const struct consul_check *c, *worst = NULL;

    EACH_CHECK (c, x) {
        if (!worst || c->status < worst->status)
            worst = c;
    }
    return worst;
}

static struct str type_of(enum check_kind kind)
{
    if (kind == CHECK_HTTP || kind == CHECK_HTTPS)
        return STR("http");
    if (kind == CHECK_TCP)
        return STR("tcp");
    return kind == CHECK_GRPC ? STR("grpc") : STR("ttl");
}

static struct listed_check list_check(const struct consul_instance *x, const struct consul_check *c,
                                      struct arena *a)
{
    static const enum listed_status statuses[] = {[CONSUL_CRITICAL] = LISTED_CRITICAL,
                                                  [CONSUL_WARNING] = LISTED_WARNING,
                                                  [CONSUL_PASSING] = LISTED_PASSING};
    const struct node *name = consul_member(c->definition.node, "Name");

    return (struct listed_check){
        .id = c->definition.id,
        .name = name && name->text.n
                    ? name->text
                    : arena_printf(a, "Service '%.*s' check", STR_ARG(x->service.name)),
        .type = type_of(c->definition.check.kind),
        .notes = c->definition.notes,
        .output = str_from(c->output),
        .status = statuses[c->status]};
}

size_t consul_list_checks(const struct consul_instance *x, struct arena *a,
                          struct listed_check **out)
{
    const char *reason = x->maintenance_reason[0] ? x->maintenance_reason : NO_REASON("service");
    const struct consul_check *c;
    size_t count = 0;

    EACH_CHECK (c, x)
        count++;
    *out = ARENA_ARRAY(a, count + 1, struct listed_check);
    count = 0;
    EACH_CHECK (c, x)
        (*out)[count++] = list_check(x, c, a);
    if (x->is_in_maintenance)
        (*out)[count++] = listed_maintenance(x->service.id, str_from(reason), a);
    return count;
}

/* ---- the end of an instance ---- */

static void stop_leaving(struct consul_instance *x)
{
    if (x->is_draining)
        (void)agent_step_port(x->registry->agent, PORT_UNDRAIN, x->service.port);
    probe_cancel(x->probe);
    x->probe = NULL;
    timer_stop(&x->timer);
    task_forget(&x->task);
    x->is_draining = false;
    x->leaving_ms = x->closed_ms = 0;
}

static void free_instance(struct reap *r)
{
    struct consul_instance *x = CONTAINER(r, struct consul_instance, reap);

    arena_done(&x->arena);
    mem_free(x);
}

/* Drop an instance from memory. */
static void forget(struct consul_instance *x)
{
    assert(x->registry->count > 0);
    stop_leaving(x);
    drop_checks(x, NULL, 0);
    list_remove(&x->link);
    x->registry->count--;
    loop_reap(x->registry->agent->loop, &x->reap, free_instance);
}

static void remove_instance(struct consul_instance *x)
{
    char name[PATH_MAX];

    /* A file that stays brings back a leaving instance, which then ends again. */
    state_file_remove(x->registry->agent->files, file_of(str_from(x->name), name).name);
    note_change(x->registry);
    forget(x);
}

static void on_port_probed(void *arg, const char *failure, const char *output)
{
    struct consul_instance *x = arg;

    (void)output;
    x->probe = NULL;
    timer_in(&x->timer, PORT_INTERVAL_MS);
    if (!failure)
        return;
    x->closed_ms = loop_wall_ms(x->task.loop);
    save(x);
}

static bool is_port_registered(const struct consul_registry *r, uint16_t port)
{
    const struct consul_instance *x;

    EACH_INSTANCE (x, r) {
        if (!x->leaving_ms && x->service.port == port)
            return true;
    }
    return false;
}

/* Advance a leaving instance. */
static void run_leaving(struct task *t, unsigned notes)
{
    struct consul_instance *x = CONTAINER(t, struct consul_instance, task);
    int64_t end_ms = x->leaving_ms + LEAVING_MAX_MS;
    const int64_t now_ms = loop_wall_ms(t->loop);

    (void)notes;
    if (x->closed_ms)
        end_ms = MIN(end_ms, x->closed_ms + LEAVING_CLOSED_MS);
    if (now_ms >= end_ms) {
        remove_instance(x);
    } else if (x->closed_ms || !x->app.port) {
        timer_in(&x->timer, MIN(end_ms - now_ms, LEAVING_CLOSED_MS));
    } else {
        if (!x->is_draining && !is_port_registered(x->registry, x->service.port)) {
            (void)agent_step_port(x->registry->agent, PORT_DRAIN, x->service.port);
            x->is_draining = true;
        }
        x->port_check =
            (struct health_check){.kind = CHECK_TCP, .at = x->app, .timeout_ms = PORT_TIMEOUT_MS};
        x->probe = probe_start(x->registry->tools, &x->port_check, &x->backlog, on_port_probed, x);
    }
}

/* Has the instance rules or callers that must outlast its registration? The port of a refused
 * service is closed, and whoever deregisters one by hand wants it open. */
static bool needs_to_leave(const struct consul_instance *x)
{
    const struct agent_state *a = x->registry->agent;
    const struct local_service s = {.ns = x->service.ns.n ? x->service.ns : str_from(a->member.ns),
                                    .name = x->service.mesh_name};

    if (x->service.allocation.n)
        return true;
    return !x->service.is_nomad_agent && x->app.port && !agent_is_refused(a, &s);
}

void consul_deregister(struct consul_instance *x)
{
    log_info("service is deregistered name=%.*s instance=%s", STR_ARG(x->service.name), x->name);
    if (!needs_to_leave(x)) {
        remove_instance(x);
        return;
    }
    drop_checks(x, NULL, 0);
    x->is_in_maintenance = x->is_drain_copied = false;
    x->leaving_ms = loop_wall_ms(x->task.loop);
    timer_in(&x->timer, DRAIN_PROPAGATION_MS);
    commit(x);
}

/* ---- services ---- */

static struct consul_instance *find_any(const struct consul_registry *r, struct str id)
{
    struct consul_instance *x;

    EACH_INSTANCE (x, r) {
        if (str_eq(x->service.id, id))
            return x;
    }
    return NULL;
}

struct consul_instance *consul_registry_find(const struct consul_registry *r, struct str id)
{
    struct consul_instance *x = find_any(r, id);

    return x && !x->leaving_ms ? x : NULL;
}

static struct consul_instance *new_instance(struct consul_registry *r, struct str id)
{
    struct consul_instance *x = MEM_NEW(struct consul_instance);
    uint8_t digest[HASH_BYTES];

    x->registry = r;
    x->changed_ms = loop_wall_ms(r->agent->loop);
    arena_init(&x->arena);
    hash_sha256(id, digest);
    str_fit(x->name, sizeof(x->name), arena_hex(&x->arena, digest, sizeof(digest)));
    list_init(&x->link);
    list_init(&x->checks);
    task_init(&x->task, r->agent->loop, run_leaving);
    timer_init(&x->timer, &x->task, 1);
    r->count++;
    return x;
}

/* Copy a valid definition, and move the instance to its place in the list. */
static void define(struct consul_instance *x, const struct node *definition, int64_t serial)
{
    struct list_node *const head = &x->registry->instances, *before = head;
    struct arena former = x->arena;
    struct err err;
    int rc;

    arena_init(&x->arena);
    rc = service_definition_read(node_copy(&x->arena, definition), &x->arena, &x->service, &err);
    assert(rc == 0);
    arena_done(&former);
    x->serial = serial;
    list_remove(&x->link);
    while (before->prev != head &&
           CONTAINER(before->prev, struct consul_instance, link)->serial > serial)
        before = before->prev;
    list_push(before, &x->link);
}

static int64_t next_serial(const struct consul_registry *r)
{
    if (list_is_empty(&r->instances))
        return 1;
    return CONTAINER(r->instances.prev, struct consul_instance, link)->serial + 1;
}

/* Does the registration of `s` show that the leaving instance `x` has stopped? */
static bool is_replaced_by(const struct consul_instance *x, const struct service_definition *s)
{
    return x->leaving_ms && s->port && x->service.port == s->port &&
           str_eq(x->service.address, s->address) && !str_eq(x->service.id, s->id);
}

/* Remove a leaving instance, unless it may still have to guard a port. */
static int make_room(struct consul_registry *r, const struct service_definition *s, struct err *err)
{
    struct consul_instance *x, *oldest = NULL;

    EACH_INSTANCE (x, r) {
        if (is_replaced_by(x, s))
            return 0;
        if (x->leaving_ms && (x->closed_ms || !x->app.port) &&
            (!oldest || x->leaving_ms < oldest->leaving_ms))
            oldest = x;
    }
    if (!oldest)
        return err_set(err, ERR_LIMIT, "service %.*s: this host has %u services already",
                       STR_ARG(s->name), (unsigned)LIMIT_SERVICES_PER_HOST);
    remove_instance(oldest);
    return 0;
}

int consul_register(struct consul_registry *r, const struct service_definition *s,
                    bool replaces_checks, size_t room, struct err *err)
{
    struct consul_instance *x = find_any(r, s->id), *other;
    const bool is_new = !x || x->leaving_ms;

    if (x && !replaces_checks && check_room(x, s->checks, s->check_count, err))
        return -1;
    if (!x && r->count >= room && make_room(r, s, err))
        return -1;
    EACH_INSTANCE (other, r) {
        if (is_replaced_by(other, s))
            remove_instance(other);
    }
    if (!x)
        x = new_instance(r, s->id);
    stop_leaving(x);
    if (is_new || !node_eq(x->service.node, s->node))
        define(x, s->node, next_serial(r));
    if (is_new)
        log_info("service is registered name=%.*s instance=%s port=%u", STR_ARG(s->name), x->name,
                 s->port);
    if (replaces_checks)
        drop_checks(x, s->checks, s->check_count);
    for (size_t i = 0; i < s->check_count; i++)
        put_check(x, &s->checks[i]);
    commit(x);
    return 0;
}

void consul_set_maintenance(struct consul_instance *x, bool is_on, struct str reason)
{
    if (!is_on || !x->is_in_maintenance)
        str_fit(x->maintenance_reason, CONSUL_REASON_BYTES, is_on ? reason : STR(""));
    x->is_in_maintenance = is_on;
    commit(x);
}

void consul_set_node_maintenance(struct consul_registry *r, bool is_on, struct str reason)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    if (!is_on || !r->is_in_maintenance)
        str_fit(r->maintenance_reason, CONSUL_REASON_BYTES, is_on ? reason : STR(""));
    r->is_in_maintenance = is_on;
    buf_init(&text, node_file.max_bytes);
    json_object(&w, NULL);
    json_flag(&w, "maintenance", is_on);
    json_str_if(&w, "reason", str_from(r->maintenance_reason));
    json_end(&w);
    (void)state_file_update(r->agent->files, &node_file, &text, NULL); /* it reports */
    buf_done(&text);
    note_change(r);
}

struct str consul_node_maintenance(const struct consul_registry *r)
{
    if (!r->is_in_maintenance)
        return STR_NONE;
    return r->maintenance_reason[0] ? str_from(r->maintenance_reason) : STR(NO_REASON("node"));
}

bool consul_is_in_maintenance(const struct consul_instance *x)
{
    return x->is_in_maintenance || x->registry->is_in_maintenance;
}

void consul_set_accepted(struct consul_instance *x)
{
    x->is_accepted = true;
    save(x);
}

void consul_set_drain_copied(struct consul_instance *x, bool is_copied)
{
    x->is_drain_copied = is_copied;
    save(x);
}

/* ---- life cycle ---- */

static int64_t number_of(const struct node *object, const char *name)
{
    int64_t value;

    return str_int(node_text(object, name), 0, INT64_MAX / 2, &value) ? value : 0;
}

static int load_check(struct consul_instance *x, const struct node *saved, struct arena *a,
                      struct err *err)
{
    const struct node *definition = node_get(saved, STR("definition"));
    struct check_definition d;
    struct consul_check *c;

    if (!definition)
        return err_set(err, ERR_INVALID, "a check has no definition");
    if (check_definition_read(definition, node_text(saved, "id"), a, &d, err))
        return -1;
    c = consul_check_new(x->registry->agent->loop, &d, &check_hooks, x);
    if (!consul_status_parse(node_text(saved, "status"), &c->status))
        c->status = CONSUL_CRITICAL;
    c->has_passed = node_is_true(saved, "hasPassed");
    list_push(&x->checks, &c->link);
    return 0;
}

static int load_instance(struct consul_registry *r, const struct node *saved, struct arena *a,
                         struct err *err)
{
    const struct node *definition = node_get(saved, STR("service")),
                      *checks = node_get(saved, STR("checks"));
    struct service_definition s;
    struct consul_instance *x;

    if (!definition || !checks || r->count == LIMIT_SERVICES_PER_HOST)
        return err_set(err, ERR_INVALID, "it is incomplete, or one too many");
    if (service_definition_read(definition, a, &s, err))
        return -1;
    if (find_any(r, s.id))
        return err_set(err, ERR_INVALID, "another file has the same ID");
    x = new_instance(r, s.id);
    define(x, definition, number_of(saved, "serial"));
    x->is_accepted = node_is_true(saved, "accepted");
    x->is_in_maintenance = node_is_true(saved, "maintenance");
    str_fit(x->maintenance_reason, CONSUL_REASON_BYTES, node_text(saved, "reason"));
    x->is_drain_copied = node_is_true(saved, "drainCopied");
    x->leaving_ms = number_of(saved, "leavingMs");
    x->closed_ms = number_of(saved, "closedMs");
    if (!addr_parse_ip(node_text(saved, "forwarded"), &x->forwarded))
        x->forwarded = (struct addr){0};
    for (const struct node *n = checks->first; n; n = n->next) {
        if (load_check(x, n, a, err)) {
            forget(x);
            return -1;
        }
    }
    return 0;
}

/* Load the file of this name in FOLDER. */
static void load_file(struct consul_registry *r, struct str name)
{
    char path[PATH_MAX];
    const struct state_file file = file_of(str_sub(name, 0, name.n - strlen(".json")), path);
    struct state_json saved;
    struct err err;

    if (state_file_load(r->agent->files, &file, &saved) &&
        load_instance(r, saved.root, &saved.arena, &err))
        log_error("%s is not usable, so %s: %s", file.name, file.if_unusable, err.text);
    state_json_done(&saved);
}

/* Load the registrations that have never reached the disk. */
static void load_unsaved(struct consul_registry *r)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&state_dir_unsaved(r->agent->files)->files, &i));) {
        struct str name = e->key, folder;
        char whole[PATH_MAX], path[PATH_MAX];

        str_fit(whole, sizeof(whole), name);
        if (str_cut(&name, '/', &folder) && str_eq(folder, STR(FOLDER)) &&
            file_is_absent(state_file_path(r->agent->files, whole, path)))
            load_file(r, name);
    }
}

static void load(struct consul_registry *r)
{
    static const char *const suffixes[] = {".json", NULL};
    char path[PATH_MAX];
    struct err err;
    char **names;
    size_t count;
    struct state_json node;
    const struct node *saved = state_file_load(r->agent->files, &node_file, &node);

    r->is_in_maintenance = node_is_true(saved, "maintenance");
    str_fit(r->maintenance_reason, CONSUL_REASON_BYTES, node_text(saved, "reason"));
    state_json_done(&node);
    load_unsaved(r);
    if (file_is_absent(state_file_path(r->agent->files, FOLDER, path)))
        return;
    if (file_list(path, suffixes, &names, &count, &err)) {
        log_error("the registrations by Consul's API are missing until they are made again: %s",
                  err.text);
        return;
    }
    for (size_t i = 0; i < count; i++)
        load_file(r, str_from(names[i]));
    file_list_free(names, count);
}

struct consul_registry *consul_registry_new(struct agent_state *a)
{
    struct consul_registry *r = MEM_NEW(struct consul_registry);

    r->agent = a;
    list_init(&r->instances);
    task_init(&r->task, a->loop, on_quiet);
    timer_init(&r->quiet, &r->task, 1);
    load(r);
    return r;
}

void consul_registry_start(struct consul_registry *r, const struct probe_tools *tools)
{
    struct consul_instance *x;
    struct consul_check *c;

    r->tools = tools;
    EACH_INSTANCE (x, r) {
        EACH_CHECK (c, x)
            consul_check_start(c, tools);
        if (x->leaving_ms)
            timer_in(&x->timer, PORT_INTERVAL_MS);
    }
}

static void forget_all(struct consul_registry *r)
{
    struct consul_instance *x;

    EACH_INSTANCE (x, r) {
        x->is_draining = false; /* the proxy may be gone */
        forget(x);
    }
}

void consul_registry_reload(struct consul_registry *r)
{
    forget_all(r);
    load(r);
    consul_registry_start(r, r->tools);
    note_change(r);
}

void consul_registry_free(struct consul_registry *r)
{
    if (!r)
        return;
    forget_all(r);
    timer_stop(&r->quiet);
    task_forget(&r->task);
    mem_free(r);
}
