#include "cmd/agent/health/drains.h"

#include <stdio.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/health/audit_queue.h"
#include "cmd/agent/health/readiness.h"
#include "cmd/agent/health/withdrawals.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/service_name.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/health/withdrawn.h"
#include "proxy/worker/activity.h"

#define ALL          "*"
#define UNFINISHED   "unfinished" /* in the file: the time that these drains have left */
#define WAS_DOWN     "wasDown"    /* in the file and in the list: see drain.down */
#define OF_FILES     "ofFiles"    /* in the file: see drain.is_of_file */
#define LOOK_MS      100
#define GRACE_MS     2000 /* for an application that was down, and may have been started since */
#define LISTED_MS    3000 /* beyond the wait of a command, which must not take the end for success */
#define ANNOUNCED_MS 2000
#define NAME_BYTES   1024

enum drain_state { TELLING, CLOSING, DRAINED, RETURNING, ANNOUNCED, REMOVED, OVER };
static const char *const state_names[] = {"telling callers", "closing connections", "drained",
                                          "returning"};

#define UNDER_WAY (BIT(TELLING) | BIT(CLOSING))
#define IN_FORCE  (UNDER_WAY | BIT(DRAINED))

struct drain {
    struct drain *next; /* the later one */
    struct str name;    /* as in service_name.h, with the namespace, or "*" */
    struct str down;    /* the services that were down before it, separated by blanks */
    enum drain_state state;
    int64_t since_ms;                   /* wall clock */
    int64_t propagated_ms, deadline_ms; /* loop time */
    int64_t grace_ms;                   /* until when one that returns waits for `down` too */
    uint64_t offers_before;             /* uplink.offers_sent at its beginning */
    bool is_shutdown;
    bool is_of_file;     /* a file has declared its service */
    bool is_unconfirmed; /* no server had answered its registration when it was finished */
    unsigned closed;     /* connections at the deadline */
    char lack[300];      /* why one that returns is not ready */
};

struct drains {
    struct agent_state *agent;
    struct audit_queue *audit;
    struct drain *first;
    struct task task;
    struct timer timer;
    bool is_shutdown; /* for the rest of this process */
};

/* Return the drain after `x`, or the first for NULL, that is in one of the states. */
static struct drain *next_in(const struct drains *d, struct drain *x, unsigned states)
{
    x = x ? x->next : d ? d->first : NULL;
    while (x && !(states & BIT(x->state)))
        x = x->next;
    return x;
}

/* ---- services and ports ---- */

static bool is_named(const struct local_service *s, struct str text)
{
    const struct service_name name = service_name_read(text);

    return str_eq(text, STR(ALL)) || service_name_is(&name, s);
}

/* Is a declared service named, by its own name or by the former one under which it still serves? */
static bool is_meant(const struct agent_state *a, const struct local_service *s, struct str name)
{
    const struct local_service *former;
    bool is = is_named(s, name);

    for (size_t i = 0; !is && s->port && (former = transition_former(a->transition, i)); i++)
        is = former->port == s->port && is_named(former, name);
    return is;
}

static const struct local_service *find_service(const struct agent_state *a, struct str name)
{
    for (size_t i = 0; i < a->local.service_count; i++) {
        if (is_meant(a, &a->local.services[i], name))
            return &a->local.services[i];
    }
    return NULL;
}

static bool is_of_file(const struct agent_state *a, struct str name)
{
    const struct local_service *s = find_service(a, name);

    return s && s < a->local.services + a->local.written_count && !str_eq(name, STR(ALL));
}

/* Do callers still have the service from this host, although it is no longer declared? */
static bool is_leaving(const struct agent_state *a, struct str name)
{
    const struct local_service *former;
    bool is = false;

    for (size_t i = 0; !is && (former = transition_former(a->transition, i)); i++)
        is = is_named(former, name);
    return is;
}

static struct drain *find(const struct drains *d, struct str name, unsigned states)
{
    struct drain *x = next_in(d, NULL, states);

    while (x && !str_eq(x->name, name))
        x = next_in(d, x, states);
    return x;
}

static bool covers(const struct drains *d, const struct local_service *s, unsigned states)
{
    struct drain *x = next_in(d, NULL, states);

    while (x && (x->is_shutdown || !is_named(s, x->name)))
        x = next_in(d, x, states);
    return x != NULL;
}

/* Visit each port of the drained services, including those that documents open on gateways. */
static unsigned each_port(const struct drains *d, const struct drain *x, enum port_step what)
{
    const struct agent_state *a = d->agent;
    const struct local_service *left;
    unsigned sum = 0;

    for (size_t i = 0; (left = transition_left_port(a->transition, i)); i++) {
        const struct listener *now = a->snapshot ? snapshot_inbound(a->snapshot, left->port) : NULL;

        if (is_named(left, x->name) && (!now || str_eq(now->workload, left->name)))
            sum += agent_step_port(a, what, left->port);
    }
    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];

        if (!s->is_gateway && is_meant(a, s, x->name) &&
            (what == PORT_UNDRAIN || !readiness_is_port_shared(a->readiness, s)))
            sum += agent_step_port(a, what, s->port);
        for (size_t k = 0; s->is_gateway && is_named(s, x->name) && a->snapshot &&
                           k < a->snapshot->listener_count;
             k++) {
            if (a->snapshot->listeners[k]->kind == LISTENER_GATEWAY)
                sum += agent_step_port(a, what, a->snapshot->listeners[k]->at.port);
        }
    }
    return sum;
}

/* ---- services that were down ---- */

static void set_down(struct drain *x, struct str names)
{
    str_free(x->down);
    x->down = str_copy(str_trim(names));
}

static void find_down(const struct drains *d, struct drain *x)
{
    const struct local_set *local = &d->agent->local;
    struct buf names;

    buf_init(&names, LIMIT_API_BODY_BYTES);
    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];

        if (is_named(s, x->name) && readiness_is_down(d->agent->readiness, s)) {
            service_name_print(s, &names);
            buf_addc(&names, ' ');
        }
    }
    set_down(x, buf_str(&names));
    buf_done(&names);
}

static bool was_down(const struct drain *x, const struct local_service *s)
{
    struct buf name;
    bool was;

    buf_init(&name, NAME_BYTES);
    service_name_print(s, &name);
    was = str_has_word(x->down, buf_str(&name));
    buf_done(&name);
    return was;
}

/* ---- on disk ---- */

static const struct state_file file = {
    .name = "drained.json",
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable = "it is not known what was drained, all services are in use",
    .if_unsaved =
        "what is drained is not on the disk, a restart of the agent brings it back into use",
};

static void save(const struct drains *d)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    if (d->agent->settings.standalone_dir)
        return;
    buf_init(&b, file.max_bytes);
    json_object(&w, NULL);
    for (struct drain *x = NULL; (x = next_in(d, x, IN_FORCE));) {
        if (x->is_shutdown)
            continue;
        json_key(&w, x->name);
        json_int(&w, NULL, x->since_ms);
    }
    json_object(&w, UNFINISHED);
    for (struct drain *x = NULL; (x = next_in(d, x, UNDER_WAY));) {
        if (x->is_shutdown)
            continue;
        json_key(&w, x->name);
        json_int(&w, NULL, x->deadline_ms - loop_now_ms(d->agent->loop));
    }
    json_end(&w);
    json_object(&w, WAS_DOWN);
    for (struct drain *x = NULL; (x = next_in(d, x, IN_FORCE));) {
        if (x->down.n == 0)
            continue;
        json_key(&w, x->name);
        json_str(&w, NULL, x->down);
    }
    json_end(&w);
    json_object(&w, OF_FILES);
    for (struct drain *x = NULL; (x = next_in(d, x, IN_FORCE));) {
        if (!x->is_of_file)
            continue;
        json_key(&w, x->name);
        json_bool(&w, NULL, true);
    }
    json_end(&w);
    json_end(&w);
    (void)state_file_save(d->agent->files, &file, &b, NULL);
    buf_done(&b);
}

/* A drain in one of the states is used again. */
static struct drain *add(struct drains *d, struct str name, unsigned states, enum drain_state state)
{
    struct drain *x = find(d, name, states), **at = &d->first;

    while (!x && *at)
        at = &(*at)->next;
    if (!x) {
        x = *at = MEM_NEW(struct drain);
        x->name = str_copy(name);
        x->since_ms = loop_wall_ms(d->agent->loop);
    }
    x->state = state;
    timer_in(&d->timer, 0);
    return x;
}

static void forget(const struct drains *d, struct str name, unsigned states)
{
    for (struct drain *x; (x = find(d, name, states));)
        x->state = OVER;
}

static void drop(struct drains *d, unsigned states)
{
    for (struct drain **at = &d->first, *x; (x = *at);) {
        if (states & BIT(x->state)) {
            *at = x->next;
            str_free(x->name);
            str_free(x->down);
            mem_free(x);
        } else {
            at = &x->next;
        }
    }
}

/* A restart has interrupted the drain, and the previous process still has its connections. */
static void resume(struct drains *d, struct drain *x, struct str time_left)
{
    int64_t now = loop_now_ms(d->agent->loop), left_ms;

    if (!x || !str_int(time_left, INT64_MIN / 2, INT64_MAX / 2, &left_ms))
        return;
    x->state = TELLING;
    x->propagated_ms = now + DRAIN_PROPAGATION_MS;
    x->deadline_ms = now + MAX(left_ms, DRAIN_PROPAGATION_MS);
}

static void load(struct drains *d)
{
    struct state_json saved;
    const struct node *all, *unfinished;
    int64_t since_ms;

    if (d->agent->settings.standalone_dir)
        return;
    all = state_file_load(d->agent->files, &file, &saved);
    for (const struct node *n = all ? all->first : NULL; n; n = n->next) {
        const struct node *down = node_get(node_get(all, STR(WAS_DOWN)), n->key);
        struct drain *x;

        if (!str_int(n->text, 0, INT64_MAX, &since_ms))
            continue;
        x = add(d, n->key, 0, DRAINED);
        x->since_ms = since_ms;
        x->is_of_file = node_get(node_get(all, STR(OF_FILES)), n->key) != NULL;
        set_down(x, down ? down->text : STR_NONE);
    }
    unfinished = all ? node_get(all, STR(UNFINISHED)) : NULL;
    for (const struct node *n = unfinished ? unfinished->first : NULL; n; n = n->next)
        resume(d, find(d, n->key, IN_FORCE), n->text);
    state_json_done(&saved);
}

/* ---- steps ---- */

static void notify_changed(const struct drains *d)
{
    agent_notify(d->agent, AGENT_OFFER_CHANGED);
    agent_notify(d->agent, AGENT_STATUS_CHANGED);
}

/* A shutdown waits for requests and not for connections, which a pool never closes. */
static void step_shutdown(struct drains *d, struct drain *x, int64_t now)
{
    const bool is_serving = (agent_activity(d->agent) & ACTIVITY_SERVING) != 0;

    if (now < x->propagated_ms)
        return;
    if (x->state == TELLING)
        (void)each_port(d, x, PORT_DRAIN);
    x->state = is_serving && now < x->deadline_ms ? CLOSING : DRAINED;
    if (x->state == DRAINED)
        log_info("this host is drained for its shutdown");
}

static void step_telling(struct drains *d, struct drain *x, int64_t now)
{
    const struct uplink *u = d->agent->uplink;

    if (uplink_is_up(u) && u->is_registering && u->offers_sent == x->offers_before) {
        /* the registration waits for its turn, and some callers learn only from the server */
        x->propagated_ms = now + DRAIN_PROPAGATION_MS;
        x->deadline_ms += LOOK_MS;
    } else if (now >= x->propagated_ms) {
        x->state = CLOSING;
        withdrawals_follow(d->agent->withdrawals);
        (void)each_port(d, x, PORT_DRAIN);
    }
}

static void step_closing(struct drains *d, struct drain *x, int64_t now)
{
    const struct uplink *u = d->agent->uplink;

    x->closed = each_port(d, x, PORT_COUNT);
    if (x->closed && now < x->deadline_ms)
        return;
    if (x->closed)
        (void)each_port(d, x, PORT_END);
    x->state = DRAINED;
    x->is_unconfirmed = u && (!u->is_up || u->offers_answered <= x->offers_before);
    save(d);
    log_info("service is drained name=%.*s connections_closed=%u", STR_ARG(x->name), x->closed);
    agent_notify(d->agent, AGENT_STATUS_CHANGED); /* weft host drain waits for it */
}

/* Wait until its services are ready. Without a server, callers also have to try them again. */
static void step_returning(struct drains *d, struct drain *x, int64_t now)
{
    const struct local_set *local = &d->agent->local;
    char lack[sizeof(x->lack)] = "";

    for (const struct local_service *s = local->services;
         s < local->services + local->service_count; s++) {
        const bool is_awaited =
            is_named(s, x->name) && !drains_has(d, s) && (now < x->grace_ms || !was_down(x, s));
        const struct str why = is_awaited ? readiness_lack(d->agent->readiness, s) : STR_NONE;

        if (why.n)
            (void)snprintf(lack, sizeof(lack), "%.*s is not healthy (%.*s)", STR_ARG(s->name),
                           STR_ARG(why));
    }
    if (*lack)
        x->propagated_ms = 0;
    else if (x->propagated_ms == 0 && d->agent->uplink && !d->agent->uplink->is_up)
        x->propagated_ms = now + WITHDRAWN_REST_MS + LOOK_MS;
    if ((!*lack && now >= x->propagated_ms) || now >= x->deadline_ms)
        x->state = OVER;
    else if (strcmp(lack, x->lack) == 0)
        return;
    memcpy(x->lack, lack, sizeof(lack));
    agent_notify(d->agent, AGENT_STATUS_CHANGED); /* weft host undrain waits for it */
}

static void step_announced(struct drains *d, struct drain *x, int64_t now)
{
    if (now < x->deadline_ms)
        return;
    x->state = OVER;
    agent_notify(d->agent, AGENT_OFFER_CHANGED);
}

static void end_one(struct drains *d, struct drain *ended)
{
    const struct local_set *local = &d->agent->local;

    (void)each_port(d, ended, PORT_UNDRAIN);
    for (size_t i = 0; i < local->service_count; i++) {
        if (is_named(&local->services[i], ended->name))
            readiness_reset(d->agent->readiness, &local->services[i]);
    }
    ended->state = OVER;
    for (struct drain *x = NULL;
         (x = next_in(d, x,
                      BIT(CLOSING) | BIT(DRAINED)));) /* another drain may cover the same ports */
        (void)each_port(d, x, PORT_DRAIN);
    save(d);
}

static void follow_services(struct drains *d)
{
    const struct agent_state *a = d->agent;

    for (struct drain *x = NULL; !a->is_replaced && (x = next_in(d, x, BIT(DRAINED)));) {
        const bool is_declared = find_service(a, x->name) != NULL;

        if (is_declared && x->is_of_file != is_of_file(a, x->name)) {
            x->is_of_file = !x->is_of_file;
            save(d);
        } else if (!is_declared && x->is_of_file && !is_leaving(a, x->name)) {
            log_info("the drain ends with its service name=%.*s", STR_ARG(x->name));
            end_one(d, x);
            x->state = REMOVED;
            agent_notify(d->agent, AGENT_STATUS_CHANGED);
        }
    }
}

static void run(struct task *t, unsigned notes)
{
    static void (*const steps[OVER])(struct drains *, struct drain *, int64_t) = {
        step_telling, step_closing, NULL, step_returning, step_announced, NULL};
    const unsigned moving = UNDER_WAY | BIT(RETURNING) | BIT(ANNOUNCED);
    struct drains *d = CONTAINER(t, struct drains, task);

    (void)notes; /* the timer's */
    for (struct drain *x = NULL; (x = next_in(d, x, moving));)
        (x->is_shutdown ? step_shutdown : steps[x->state])(d, x, loop_now_ms(d->agent->loop));
    follow_services(d);
    drop(d, BIT(OVER));
    if (next_in(d, NULL, moving))
        timer_in(&d->timer, LOOK_MS);
}

/* Return the name with its namespace, as it is stored. */
static struct str full_name(struct str name, char out[NAME_BYTES])
{
    (void)snprintf(out, NAME_BYTES, "%s%.*s", str_has(name, '/') ? "" : "default/", STR_ARG(name));
    return name.n ? str_from(out) : STR(ALL);
}

void drains_announce(struct drains *d, struct str service)
{
    char text[NAME_BYTES];
    const struct str name = full_name(service, text);
    const bool is_new = !find(d, name, BIT(ANNOUNCED));

    add(d, name, BIT(ANNOUNCED), ANNOUNCED)->deadline_ms =
        loop_now_ms(d->agent->loop) + ANNOUNCED_MS;
    if (is_new)
        agent_notify(d->agent, AGENT_OFFER_CHANGED);
}

bool drains_is_announced(const struct drains *d, const struct local_service *s)
{
    return covers(d, s, BIT(ANNOUNCED));
}

int drains_begin(struct drains *d, struct str service, int64_t deadline_ms, struct err *err)
{
    int64_t now = loop_now_ms(d->agent->loop);
    char text[NAME_BYTES];
    const struct str name = full_name(service, text);
    struct drain *x;
    bool is_new;

    if (!find_service(d->agent, name))
        return err_set(err, ERR_MISSING, "this host has no service%s%.*s", service.n ? " " : "s",
                       STR_ARG(service));
    x = find(d, name, IN_FORCE);
    is_new = !x || x->is_shutdown;
    if (!x)
        log_info("draining service name=%.*s", STR_ARG(name));
    forget(d, name, BIT(RETURNING) | BIT(ANNOUNCED) | BIT(REMOVED));
    x = add(d, name, IN_FORCE, TELLING);
    if (is_new)
        find_down(d, x);
    x->is_shutdown = false;
    x->is_of_file = is_of_file(d->agent, name);
    x->offers_before = d->agent->uplink ? d->agent->uplink->offers_sent : 0;
    x->propagated_ms = now + DRAIN_PROPAGATION_MS;
    x->deadline_ms = now + DRAIN_PROPAGATION_MS + deadline_ms;
    save(d);
    notify_changed(d);
    return 0;
}

void drains_begin_shutdown(struct drains *d, int64_t deadline_ms)
{
    const bool waits = d->agent->local.service_count > 0 && d->agent->settings.drain_at_shutdown;
    struct drain *x;

    d->agent->is_host_stopping = true;
    if (drains_all(d) || d->is_shutdown)
        return;
    log_info("draining this host for its shutdown");
    x = add(d, STR(ALL), 0, TELLING);
    x->is_shutdown = d->is_shutdown = true;
    x->propagated_ms = loop_now_ms(d->agent->loop) + (waits ? DRAIN_PROPAGATION_MS : 0);
    x->deadline_ms = x->propagated_ms + (waits ? deadline_ms : 0);
    agent_notify(d->agent, AGENT_OFFER_CHANGED);
}

bool drains_is_shutdown(const struct drains *d)
{
    return d && d->is_shutdown;
}

static void begin_return(struct drains *d, struct str name, struct str down, int64_t wait_ms)
{
    const int64_t now = loop_now_ms(d->agent->loop);
    struct drain *x;

    forget(d, name, BIT(RETURNING));
    x = add(d, name, 0, RETURNING);
    x->deadline_ms = now + wait_ms + LISTED_MS;
    x->grace_ms = now + MIN(GRACE_MS, wait_ms / 2);
    set_down(x, down);
}

int drains_end(struct drains *d, struct str service, int64_t wait_ms, struct err *err)
{
    char text[NAME_BYTES];
    const struct str name = full_name(service, text);
    const struct drain *returning = find(d, name, BIT(RETURNING));
    /* The drain of the whole host also knows of a spare instance that was drained and stopped. */
    const struct drain *all = service.n ? NULL : find(d, name, IN_FORCE);
    bool has_one = returning || find(d, name, BIT(REMOVED));

    if (d->is_shutdown)
        return err_set(
            err, ERR_MISSING,
            "this host is drained for a shutdown, which only a restart of the agent ends");
    forget(d, name, BIT(REMOVED));
    EACH_MODULE (m, d->agent, undrain)
        has_one |= m->hooks->undrain(m->self, service);
    if (has_one)
        begin_return(d, name, returning ? returning->down : STR_NONE, wait_ms);
    for (struct drain *x = NULL; (x = next_in(d, x, IN_FORCE));) {
        if (service.n && !str_eq(name, x->name))
            continue;
        log_info("service is in use again name=%.*s", STR_ARG(x->name));
        end_one(d, x);
        begin_return(d, x->name, all ? all->down : x->down, wait_ms);
        has_one = true;
    }
    if (!has_one)
        return err_set(err, ERR_MISSING, "%.*s is not drained%s",
                       STR_ARG(service.n ? service : STR("this host")),
                       drains_all(d) ? " by itself, but with the whole host: weft undrain --all"
                                     : "");
    notify_changed(d);
    return 0;
}

void drains_follow_services(struct drains *d)
{
    if (next_in(d, NULL, BIT(DRAINED)))
        timer_in(&d->timer, 0);
}

void drains_reload(struct drains *d)
{
    audit_queue_reload(d->audit);
    drop(d, IN_FORCE);
    load(d);
}

void drains_handle(struct drains *d, const struct node *msg, bool is_end)
{
    struct str service = node_text(msg, "service");
    int64_t deadline_ms;
    struct err err;

    if (!str_int(node_text(msg, "deadlineMs"), 0, INT64_MAX / 2, &deadline_ms))
        deadline_ms = DRAIN_DEADLINE_MS;
    if (node_is_true(msg, "announce"))
        drains_announce(d, service);
    else if (is_end ? drains_end(d, service, deadline_ms, &err)
                    : drains_begin(d, service, deadline_ms, &err))
        log_warn("what the server asked for is not done: %s", err.text);
}

/* ---- interface ---- */

struct audit_queue *drains_audit(const struct drains *d)
{
    return d->audit;
}

bool drains_has(const struct drains *d, const struct local_service *s)
{
    return covers(d, s, IN_FORCE);
}

bool drains_is_told(const struct drains *d, const struct local_service *s)
{
    return covers(d, s, BIT(CLOSING) | BIT(DRAINED));
}

bool drains_all(const struct drains *d)
{
    return find(d, STR(ALL), IN_FORCE) != NULL;
}

size_t drains_count(const struct drains *d)
{
    const struct agent_state *a = d ? d->agent : NULL;
    size_t n = 0;

    for (size_t i = 0; a && i < a->local.service_count; i++)
        n += drains_has(d, &a->local.services[i]);
    return n;
}

static void write_down(const struct drain *x, struct json_writer *w)
{
    struct str rest = x->down, name;

    if (rest.n == 0)
        return;
    json_array(w, WAS_DOWN);
    while (str_next(&rest, ' ', &name))
        json_str(w, NULL, name);
    json_end(w);
}

static void write_list(const struct drains *d, unsigned states, struct json_writer *w)
{
    for (struct drain *x = NULL; (x = next_in(d, x, states));) {
        json_object(w, NULL);
        json_str(w, "name", x->name);
        json_cstr(w, "state", state_names[x->state]);
        json_str_if(w, "reason", str_from(x->lack));
        write_down(x, w);
        json_uint(w, "connections", x->closed);
        json_flag(w, "unconfirmed", x->is_unconfirmed);
        json_time(w, "since", x->since_ms);
        json_end(w);
    }
}

void drains_json(const struct drains *d, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_array(&w, NULL);
    write_list(d, IN_FORCE, &w);
    write_list(d, BIT(RETURNING), &w);
    json_end(&w);
}

void drains_problems(const struct drains *d, struct problems *p)
{
    for (struct drain *x = NULL; (x = next_in(d, x, IN_FORCE));) {
        bool is_all = str_eq(x->name, STR(ALL));
        struct buf since;

        if (x->is_shutdown) {
            problems_note(p,
                          "this host is drained for a shutdown; a restart of the agent ends that");
            continue;
        }
        buf_init(&since, 64);
        time_format(&since, x->since_ms, false);
        problems_add(p, PROBLEM_NOTE_DRAIN,
                     "%s%.*s %s%s drained since %.*s, and callers do not use %s: weft "
                     "undrain%s%.*s brings %s back",
                     is_all ? "all services of this host" : "service ",
                     STR_ARG(is_all ? STR_NONE : x->name), is_all ? "are" : "is",
                     x->state == DRAINED ? "" : " being", STR_ARG(buf_str(&since)),
                     is_all ? "them" : "it", is_all ? " --all" : " ",
                     STR_ARG(is_all ? STR_NONE : x->name), is_all ? "them" : "it");
        buf_done(&since);
    }
}

struct drains *drains_new(struct agent_state *a)
{
    struct drains *d = MEM_NEW(struct drains);

    d->agent = a;
    d->audit = audit_queue_new(a);
    task_init(&d->task, a->loop, run);
    timer_init(&d->timer, &d->task, 1);
    load(d);
    return d;
}

void drains_free(struct drains *d)
{
    if (!d)
        return;
    drop(d, ~0u);
    audit_queue_free(d->audit);
    timer_stop(&d->timer);
    task_forget(&d->task);
    mem_free(d);
}
