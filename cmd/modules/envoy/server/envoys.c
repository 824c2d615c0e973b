#include "cmd/modules/envoy/server/envoy_parts.h"

#include <stdio.h>

#include "cmd/server/auth/role.h"
#include "cmd/server/auth/throttle.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/publish/registrar.h"
#include "cmd/server/session/session_parts.h"
#include "cmd/server/state/reply.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "pki/ca.h"
#include "pki/key.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/store.h"

#define FORGET_MS       600000 /* without a connection; until then it gets the same keys again */
#define RETRY_MS        10000
#define RETRY_WRITER_MS 1000
#define SUBSCRIBE_MS    1000 /* for an Envoy that has connected to ask for all its resources */
#define TICKET_KEY_MS   86400000
#define STAMP_MS        1000 /* between new stamps for Envoys that a revision does not affect */
#define REPORT_MS       100  /* for an Envoy that has connected to show its stamps, */
#define POLLS_REPORT_MS 2000 /* and for one that polls */
/* Limit (Servers): Registrations of one Envoy in a minute, each of which costs a compilation.
 * If exceeded: The stream is refused. */
#define STARTS_MINUTE 60

enum {
    NOTE_CHECK = 1,
    NOTE_RENEW = 2,
    NOTE_POLLS = 4,
    NOTE_UPDATE = 8,
    NOTE_SAVE = 16,
    NOTE_REPORT = 32
};
enum { NOTE_NEXT = 1, NOTE_STAMP = 2 }; /* of struct envoys */

struct deferred_poll {
    struct list_node link;
    struct serve_request *request;
    void (*again)(struct serve_request *r);
};

struct envoys {
    struct server_state *server;
    struct publish_listener listener;
    struct peer_route sign_route, record_route;
    struct envoy_revocations revocations;
    struct str people; /* of envoy_people_list, while an Envoy needs it */
    bool has_people;
    struct store_watch *ejection_watch;
    struct map by_host; /* host id -> struct envoy * */
    struct list_node waiting;
    struct task task;
    struct timer timer, stamp_timer;
    int64_t stamped_ms;
};

/* ---- its configuration ---- */

static void drop_config(struct envoy *e)
{
    e->has_config = e->is_reusable = false;
    envoy_config_done(&e->config);
    view_done(&e->view);
    envoy_rollout_done(&e->rollout);
    map_done(&e->refused_logs);
    map_done(&e->refused_routes);
}

void envoy_update_soon(struct envoy *e)
{
    task_wake(&e->task, NOTE_UPDATE);
}

void envoy_follow_hold(struct envoy *e)
{
    xds_server_set_stamp(e->streams, hold_stamp(e->server));
    xds_server_hold(e->streams, envoy_held_types(e));
    task_wake(&e->task, NOTE_POLLS);
}

static void fail(struct envoy *e, int64_t retry_ms)
{
    log_error("%s gets no new configuration, trying again: %s", e->label, e->failure.text);
    e->is_preparing = e->is_reusable = false;
    timer_in(&e->renew_timer, retry_ms);
    task_wake(&e->task, NOTE_POLLS);
}

static void on_registered(void *arg, const struct peer_answer *answer)
{
    struct envoy *e = arg;

    e->registering = NULL;
    if (answer->err) {
        e->failure = *answer->err;
        fail(e, answer->err->code == ERR_IO ? RETRY_WRITER_MS : RETRY_MS);
        return;
    }
    e->is_registered = true;
    envoy_reconfigure_soon(e);
}

static void cancel_registration(struct envoy *e)
{
    peers_cancel(e->registering);
    e->registering = NULL;
    e->is_registered = false;
}

static int register_with_writer(struct envoy *e, struct registration *out, struct err *err)
{
    enum registry_need need;
    struct buf list;

    if (registration_judge(e->server, e->host_id, e->node.registrations, out, &need, err))
        return -1;
    e->is_preparing = need != REGISTRY_NEEDS_NOTHING && !e->is_registered;
    e->is_registered = false;
    if (!e->is_preparing || e->registering)
        return 0;
    buf_init(&list, PEERS_BODY_BYTES);
    if (e->node.registrations)
        json_write(e->node.registrations, 0, &list);
    e->registering = registrar_call(
        e->server, &(struct registrar_request){.host_id = e->host_id, .services = buf_str(&list)},
        on_registered, e);
    buf_done(&list);
    return 0;
}

static int register_services(struct envoy *e, struct err *err)
{
    struct server_state *s = e->server;
    struct registration taken;
    bool changed = e->is_registered;
    int rc;

    registration_init(&taken);
    rc = registrar_is_needed(s)
             ? register_with_writer(e, &taken, err)
             : registration_apply(s, e->host_id, e->node.registrations, &taken, &changed, err);
    if (rc || e->is_preparing) {
        registration_done(&taken);
        return rc;
    }
    registration_done(&e->registration);
    e->registration = taken;
    /* policies that name its services must not come later than its listeners */
    return changed ? publish_now(s->publish, err) : 0;
}

static const struct local_service *find_registered(const struct registration *taken,
                                                   const struct local_service *s)
{
    for (size_t i = 0; i < taken->service_count; i++) {
        const struct local_service *o = &taken->services[i];

        if (str_eq(o->ns, s->ns) && str_eq(o->name, s->name) && str_eq(o->account, s->account) &&
            str_eq(o->instance, s->instance) && o->is_gateway == s->is_gateway &&
            labels_match(&o->labels, &s->labels))
            return o;
    }
    return NULL;
}

void envoy_fill_self(const struct server_state *s, const struct registry_host *h,
                     const struct envoy_node *node, const struct registration *taken,
                     struct arena *a, struct self *self)
{
    host_view_self(s, h, node->network, a, self);
    self->locality = node->locality;
    self->listeners = node->listeners;
    self->listener_count = node->listener_count;
    self->services = ARENA_ARRAY(a, node->service_count + 1, struct local_service);
    for (size_t i = 0; i < node->service_count; i++) {
        const struct local_service *registered =
            taken ? find_registered(taken, &node->services[i]) : &node->services[i];

        if (!registered)
            continue;
        self->services[self->service_count] = host_view_service(s, &node->services[i], a);
        self->services[self->service_count].namespace_only = registered->namespace_only;
        self->services[self->service_count++].ungranted = registered->ungranted;
    }
}

static struct str list_people(void *arg)
{
    struct envoys *all = ((struct envoy *)arg)->all;

    if (!all->has_people)
        all->people = envoy_people_list(all->server);
    all->has_people = true;
    return all->people;
}

static int make_config(struct envoy *e, struct envoy_config *out, struct err *err)
{
    const struct server_state *s = e->server;
    struct self self;
    struct envoy_input in = {.catalog = publish_catalog(s->publish),
                             .views = publish_views(s->publish),
                             .self = &self,
                             .subscriptions = &e->subscriptions,
                             .source = e->source,
                             .has_ipv6 = e->node.has_ipv6,
                             .socket_folder = e->node.socket_folder,
                             .roots = ca_roots_pem(s->ca),
                             .ticket_key = {e->ticket_key, sizeof(e->ticket_key)},
                             .refused_logs = &e->refused_logs,
                             .refused_routes = &e->refused_routes,
                             .drains_due = envoy_may_drain(e),
                             .now_ms = loop_wall_ms(s->loop),
                             .certify = envoy_certify,
                             .list_people = list_people,
                             .arg = e};
    struct arena a;
    int rc;

    if (e->ticket_end_ms <= loop_now_ms(s->loop)) {
        random_bytes(e->ticket_key, sizeof(e->ticket_key));
        e->ticket_end_ms = loop_now_ms(s->loop) + TICKET_KEY_MS;
    }
    if ((!e->has_config && envoy_record_load(e, err)) ||
        envoy_revocations_fill(&e->all->revocations, s, &in, err))
        return -1;
    in.record = e->record.text;
    in.view = &e->view;
    in.previous = e->is_reusable ? &e->config : NULL;
    e->is_reusable = true;
    e->lacks_revocations = e->all->revocations.is_cut;
    arena_init(&a);
    envoy_fill_self(s, registry_host(s->registry, e->host_id), &e->node, &e->registration, &a,
                    &self);
    rc = envoy_config_make(&in, out, err);
    arena_done(&a);
    return rc;
}

/* Call it before `config` replaces the present one. */
static void schedule_drains(struct envoy *e, const struct envoy_config *config)
{
    const int64_t now_ms = loop_now_ms(e->server->loop);

    if (!e->has_config)
        e->drain_from_ms = now_ms + SUBSCRIBE_MS;
    if (!e->config.has_due_drain || envoy_may_drain(e))
        e->drain_by_ms = now_ms + ENVOY_STEP_MS;
    envoy_record_set(e, config->record);
}

/* When a certificate, the key of tickets or the list of revoked serial numbers ends. */
static int64_t next_renewal_ms(struct envoy *e)
{
    const struct loop *loop = e->server->loop;
    const int64_t wall_ends_ms[] = {e->all->revocations.end_ms, e->config.expiry_ms},
                  renew_ms = envoy_certs_sweep(e, &e->config.resources[XDS_SECRET]);
    int64_t next_ms = renew_ms ? MIN(renew_ms, e->ticket_end_ms) : e->ticket_end_ms;

    for (size_t i = 0; i < COUNT(wall_ends_ms); i++) {
        if (wall_ends_ms[i])
            next_ms = MIN(next_ms, loop_now_ms(loop) + wall_ends_ms[i] - loop_wall_ms(loop));
    }
    return next_ms;
}

/* On failure the Envoy keeps its previous configuration. */
static void reconfigure(struct envoy *e)
{
    struct envoy_config config = {0};

    list_remove(&e->waiting);
    e->is_preparing = false;
    if (register_services(e, &e->failure) ||
        (!e->is_preparing && make_config(e, &config, &e->failure))) {
        fail(e, RETRY_MS);
        return;
    }
    if (e->is_preparing) {
        e->is_reusable = false;
        envoy_config_done(&config);
        return;
    }
    e->failure.code = ERR_NONE;
    if (envoy_is_delivered(e) || !e->has_config)
        e->behind_ms = loop_now_ms(e->server->loop);
    if (envoy_is_delivered(e)) {
        e->delivered_revision = e->revision;
        e->delivered_publication = e->publication;
    }
    schedule_drains(e, &config);
    e->is_changed |= !e->has_config || !envoy_config_same(&e->config, &config);
    e->has_config = true;
    envoy_follow_hold(e);
    if (!e->node.has_private_admin)
        map_put(&config.problems,
                STR("Envoy runs with a former bootstrap file, and shows the keys in its rules to "
                    "every local account: run weft envoy-bootstrap there, and restart Envoy"),
                e);
    envoy_config_done(&e->config);
    e->config = config;
    e->revision = publish_catalog(e->server->publish)->revision;
    e->publication = e->server->sessions->publication;
    timer_set(&e->renew_timer, next_renewal_ms(e));
    e->has_former_issuer = !envoy_certs_are_renewed(e);
    if (e->source.api != ENVOY_FILES)
        envoy_update(e);
}

static void enqueue(struct envoy *e)
{
    struct envoys *all = e->all;

    if (!e->is_connected || !list_is_empty(&e->waiting))
        return;
    list_push(&all->waiting, &e->waiting);
    timer_in(&all->timer, 0);
}

void envoy_reconfigure_soon(struct envoy *e)
{
    e->is_reusable = false;
    enqueue(e);
}

static void run_all(struct task *t, unsigned notes)
{
    struct envoys *all = CONTAINER(t, struct envoys, task);

    if (notes & NOTE_STAMP) {
        const struct map_entry *one;

        all->stamped_ms = loop_now_ms(all->server->loop);
        for (size_t i = 0; (one = map_each(&all->by_host, &i));)
            envoy_follow_hold(one->value);
    }
    if (list_is_empty(&all->waiting))
        return;
    reconfigure(CONTAINER(all->waiting.next, struct envoy, waiting));
    timer_in(&all->timer, 0); /* the next turn */
}

/* ---- polls that wait ---- */

static void on_poll_gone(struct serve_request *r)
{
    struct deferred_poll *poll = r->user;

    list_remove(&poll->link);
    mem_free(poll);
}

/* A server that has just started learns within seconds whether it is behind. */
static bool delays_polls(const struct envoy *e)
{
    return e->is_preparing || e->report.is_open || hold_is_starting(e->server);
}

bool envoy_defer_poll(struct envoy *e, struct serve_request *r,
                      void (*again)(struct serve_request *r))
{
    struct deferred_poll *poll;

    if (!delays_polls(e))
        return false;
    poll = MEM_NEW(struct deferred_poll);
    *poll = (struct deferred_poll){.request = r, .again = again};
    list_push(&e->polls, &poll->link);
    r->user = poll;
    r->on_gone = on_poll_gone;
    return true;
}

/* With `err`, they are refused. */
static void resume_polls(struct envoy *e, const struct err *err)
{
    while (!list_is_empty(&e->polls) && (err || !delays_polls(e))) {
        struct deferred_poll *first = CONTAINER(e->polls.next, struct deferred_poll, link);
        const struct deferred_poll poll = *first;

        list_remove(&first->link);
        mem_free(first);
        poll.request->user = NULL;
        poll.request->on_gone = NULL;
        if (err)
            reply_err(poll.request, err);
        else
            poll.again(poll.request);
    }
}

/* ---- coming and going ---- */

static int read_node(struct envoy *e, struct str metadata, struct envoy_source source,
                     struct err *err)
{
    struct arena a;

    arena_init(&a);
    if (envoy_node_read(metadata, &a, &e->node, err)) {
        arena_done(&a);
        return -1;
    }
    e->metadata = arena_str(&a, metadata);
    e->source =
        (struct envoy_source){source.api, arena_str(&a, source.directory), source.has_drain_zone};
    arena_done(&e->arena);
    e->arena = a;
    e->is_reusable = false;
    cancel_registration(e);
    map_done(&e->subscriptions);
    return 0;
}

static void disconnect(struct envoy *e, const char *why)
{
    struct err gone;

    (void)err_set(&gone, ERR_IO, "%s is not served: %s", e->label, why);
    resume_polls(e, &gone);
    cancel_registration(e);
    if (!e->is_connected)
        return;
    log_info("%s is gone why=\"%s\"", e->label, why);
    e->is_connected = false;
    map_del(&e->server->agentless, e->host_id);
    presence_lost(e->server->presences, e->host_id);
    list_remove(&e->waiting);
    drop_config(e);
    timer_in(&e->check_timer, FORGET_MS);
}

/* Read the node of a stream or a poll. If nodes differ, as in a hot restart, the last one applies.
 */
static int handle_request(struct envoy *e, struct str metadata, struct envoy_source source,
                          struct err *err)
{
    struct server_state *s = e->server;
    bool is_same_source = e->is_connected && source.api == e->source.api &&
                          str_eq(source.directory, e->source.directory);
    char who[64];

    e->seen_ms = loop_wall_ms(s->loop);
    if (is_same_source && str_eq(metadata, e->metadata) &&
        source.has_drain_zone == e->source.has_drain_zone)
        return 0;
    (void)snprintf(who, sizeof(who), "register %.*s", STR_ARG(e->host_id)); /* an id is shorter */
    if (!throttle_take(s->throttle, str_from(who), 1, STARTS_MINUTE, loop_now_ms(s->loop)))
        return err_set(err, ERR_IO, "this host registers too often; try again in a minute");
    if (read_node(e, metadata, source, err))
        return -1;
    if (!is_same_source) {
        e->failure.code = ERR_NONE;
        drop_config(e);
        xds_server_hold(e->streams, XDS_ALL_TYPES);
    }
    reconfigure(e);
    if (e->failure.code && !is_same_source) { /* there is none that it could read */
        disconnect(e, "it has no configuration");
        *err = e->failure;
        return -1;
    }
    if (!e->is_connected) {
        e->is_connected = true;
        e->since_ms = e->seen_ms;
        map_put(&s->agentless, e->host_id, e);
        presence_gained(s->presences, e->host_id);
        hold_note_agentless(s);
        hold_expect_report(s, source.api == ENVOY_REST ? POLLS_REPORT_MS : REPORT_MS);
        log_info("%s is connected services=%zu", e->label, e->registration.service_count);
    }
    return 0;
}

static void reaped(struct reap *r)
{
    struct envoy *e = CONTAINER(r, struct envoy, reap);

    map_done(&e->certificates);
    map_done(&e->subscriptions);
    drop_config(e);
    registration_done(&e->registration);
    arena_done(&e->arena);
    str_free(e->host_id);
    key_wipe(e->ticket_key, sizeof(e->ticket_key));
    mem_free(e);
}

static void forget(struct envoy *e, const char *why)
{
    xds_server_free(e->streams);
    disconnect(e, why);
    (void)envoy_certs_sweep(e, &(struct map){0}); /* all of them */
    timer_stop(&e->check_timer);
    timer_stop(&e->renew_timer);
    timer_stop(&e->update_timer);
    timer_stop(&e->drain_timer);
    envoy_record_done(&e->record);
    envoy_report_done(&e->report);
    task_forget(&e->task);
    map_del(&e->all->by_host, e->host_id);
    loop_reap(e->server->loop, &e->reap, reaped);
}

static void run(struct task *t, unsigned notes)
{
    struct envoy *e = CONTAINER(t, struct envoy, task);

    if (notes & NOTE_POLLS)
        resume_polls(e, e->failure.code && !e->is_preparing && !e->has_config ? &e->failure : NULL);
    if (notes & NOTE_UPDATE && e->source.api != ENVOY_FILES)
        envoy_update(e);
    if (notes & NOTE_SAVE)
        envoy_record_save(e);
    if (notes & NOTE_REPORT)
        envoy_report_send(e);
    if (notes & NOTE_RENEW)
        envoy_reconfigure_soon(e);
    if (!(notes & NOTE_CHECK) || xds_server_state(e->streams).calls > 0)
        return;
    if (!e->is_connected)
        forget(e, "it did not come back");
    else if (loop_now_ms(e->server->loop) < e->lease_ms)
        timer_set(&e->check_timer, e->lease_ms);
    else
        disconnect(e, e->source.api < ENVOY_REST ? "its stream has ended" : "it polls no longer");
}

/* ---- streams ---- */

static enum xds_found find_resource(void *arg, const struct xds_peer *who, enum xds_type type,
                                    struct str name, struct buf *out)
{
    const struct envoy *e = arg;
    const struct envoy_offer *o = map_get(&e->rollout.offers[type], name);

    (void)who; /* it is this host */
    if (envoy_is_held(e, type, name))
        return XDS_PENDING;
    if (!o)
        return XDS_MISSING;
    buf_add(out, buf_str(o->text));
    return XDS_FOUND;
}

static struct str each_resource(void *arg, enum xds_type type, size_t *i)
{
    const struct map_entry *one = map_each(&((const struct envoy *)arg)->rollout.offers[type], i);

    return one ? one->key : STR_NONE;
}

static int on_call(void *arg, const struct xds_stream *call, struct err *err)
{
    const struct envoy_source source = {
        .api = ENVOY_GRPC, .has_drain_zone = str_eq(xds_stream_zone(call), STR(ENVOY_DRAIN_ZONE))};
    struct envoy *e = arg;

    if (handle_request(e, xds_stream_metadata(call), source, err))
        return -1;
    e->lease_ms = 0;
    envoy_retry_log_files(e);
    return 0;
}

static void on_call_end(void *arg)
{
    task_wake(&((struct envoy *)arg)->task, NOTE_CHECK | NOTE_UPDATE);
}

static void on_progress(void *arg)
{
    envoy_update_soon(arg);
}

static struct envoy *envoy_new(struct envoys *all, const struct registry_host *h)
{
    struct server_state *s = all->server;
    struct envoy *e = MEM_NEW(struct envoy);
    struct xds_server_options o = {.find = find_resource,
                                   .each = each_resource,
                                   .on_stamp = envoy_take_stamp,
                                   .on_call = on_call,
                                   .on_call_end = on_call_end,
                                   .on_progress = on_progress,
                                   .arg = e};

    e->server = s;
    e->all = all;
    e->host_id = str_copy(h->id);
    /* a name is shorter */
    (void)snprintf(e->label, sizeof(e->label), "the Envoy of %.*s", STR_ARG(h->name));
    o.clients = e->label;
    e->streams = xds_server_new(s->loop, -1, &o);
    arena_init(&e->arena);
    registration_init(&e->registration);
    list_init(&e->waiting);
    list_init(&e->polls);
    task_init(&e->task, s->loop, run);
    timer_init(&e->check_timer, &e->task, NOTE_CHECK);
    timer_init(&e->renew_timer, &e->task, NOTE_RENEW);
    timer_init(&e->update_timer, &e->task, NOTE_UPDATE);
    timer_init(&e->drain_timer, &e->task, NOTE_UPDATE);
    timer_init(&e->record.timer, &e->task, NOTE_SAVE);
    timer_init(&e->report.timer, &e->task, NOTE_REPORT);
    timer_in(&e->check_timer, FORGET_MS);
    map_put(&all->by_host, h->id, e);
    return e;
}

static int check_host(const struct envoys *all, struct str host_id, const struct addr *peer,
                      struct err *err)
{
    const struct server_state *s = all->server;
    const struct registry_host *h = registry_host(s->registry, host_id);
    const struct envoy *e = map_get(&s->agentless, host_id);
    char at[ADDR_TEXT_MAX];

    if (!h || h->state != REGISTRY_ACTIVE)
        return err_set(err, ERR_DENIED,
                       "this host is no member (any more); join it again with a new token");
    if (session_of(s, host_id))
        return err_set(err, ERR_CONFLICT, "host %.*s has an agent; stop that to use an Envoy",
                       STR_ARG(h->name));
    if (e && !addr_same_ip(&e->peer, peer))
        return err_set(
            err, ERR_CONFLICT,
            "host %.*s is connected from %s; each machine has to join with a token of its own",
            STR_ARG(h->name), addr_format_ip(&e->peer, at));
    return 0;
}

static struct envoy *admit(struct envoys *all, struct str host_id, const struct serve_request *r,
                           struct err *err)
{
    struct envoy *e = map_get(&all->by_host, host_id);

    if (check_host(all, host_id, &r->peer, err))
        return NULL;
    if (!e)
        e = envoy_new(all, registry_host(all->server->registry, host_id));
    e->peer = r->peer;
    e->host_certificate_ms = MAX(e->host_certificate_ms, r->peer_not_after_ms);
    return e;
}

void envoys_accept(struct envoys *all, const struct serve_request *who, struct io *io)
{
    struct server_state *s = all->server;
    const struct api_caller caller = caller_of(s, who);
    char at[ADDR_TEXT_MAX];
    struct envoy *e;
    struct err err;

    if (caller.role != ROLE_AGENT)
        return;
    e = admit(all, caller.host_id, who, &err);
    if (e) {
        session_watch_peer(io->watch.fd);
        xds_server_adopt(e->streams, io);
    } else if (throttle_take(s->throttle, who->peer_uri, 1, 1, loop_now_ms(s->loop))) {
        log_warn("an Envoy is refused source=%s: %s", addr_format_ip(&who->peer, at), err.text);
    }
}

struct envoy *envoy_poll(struct envoys *all, struct str host_id, const struct serve_request *r,
                         struct str metadata, struct envoy_source source, int64_t lease_ms,
                         struct err *err)
{
    struct envoy *e = admit(all, host_id, r, err);

    if (e && xds_server_state(e->streams).calls > 0) {

        (void)err_set(err, ERR_CONFLICT, "%s is connected by gRPC; stop it first", e->label);
        return NULL;
    }
    if (!e || handle_request(e, metadata, source, err))
        return NULL;
    if (!list_is_empty(&e->waiting))
        reconfigure(e);
    e->lease_ms = loop_now_ms(all->server->loop) + lease_ms;
    timer_set(&e->check_timer, e->lease_ms);
    if (e->has_config || e->is_preparing)
        return e;
    *err = e->failure;
    return NULL;
}

/* ---- all of them ---- */

/* With `touched` NULL, all are reconfigured. */
static void follow(struct envoys *all, const struct change_set *touched)
{
    const struct map_entry *one;

    for (size_t i = 0; (one = map_each(&all->by_host, &i));) {
        struct envoy *e = one->value;

        if (!touched || e->failure.code || e->is_preparing || e->registration.refusal_count)
            envoy_reconfigure_soon(e);
        else if (change_set_affects(touched, &e->view.lists.names))
            enqueue(e);
    }
}

static void recertify(struct envoys *all)
{
    const struct map_entry *one;

    for (size_t i = 0; (one = map_each(&all->by_host, &i));)
        envoy_certs_expire(one->value);
    envoy_revocations_forget(&all->revocations);
    follow(all, NULL);
}

static void on_ejections(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct envoys *all = arg;

    (void)events;
    (void)count;
    (void)seq;
    envoy_revocations_forget(&all->revocations);
    follow(all, NULL);
}

static void disconnect_all(const struct envoys *all, const char *why)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_host, &i));)
        forget(e->value, why);
}

static void on_hold(const struct envoys *all)
{
    const struct map_entry *one;

    for (size_t i = 0; (one = map_each(&all->by_host, &i));) {
        struct envoy *e = one->value;

        envoy_follow_hold(e);
        xds_server_invalidate(e->streams, XDS_ALL_TYPES);
    }
}

static void on_stamp(struct envoys *all)
{
    if (all->server->agentless.count > 0)
        timer_set(&all->stamp_timer,
                  MAX(all->stamped_ms + STAMP_MS, loop_now_ms(all->server->loop)));
}

void envoys_on_event(struct server_state *s, const struct server_event *event)
{
    struct envoys *all = envoys_of(s);
    struct envoy *e = event->host_id.n > 0 ? map_get(&all->by_host, event->host_id) : NULL;

    if (event->type == SERVER_DISCONNECTING)
        disconnect_all(all, event->why);
    else if (event->type == SERVER_AUTHORITY_CHANGED)
        recertify(all);
    else if (event->type == SERVER_HOLD_CHANGED)
        on_hold(all);
    else if (event->type == SERVER_STAMP_CHANGED)
        on_stamp(all);
    else if (event->type == SERVER_HOST_CERTIFIED && e)
        e->host_certificate_ms = MAX(e->host_certificate_ms, event->not_after_ms);
    else if (event->type == SERVER_HOST_REGRANTED && e)
        envoy_reconfigure_soon(e);
    else if (event->type == SERVER_HOST_EVICTED && e)
        forget(e, event->why);
}

static bool has_publication(const struct envoy *e, uint64_t publication)
{
    const bool is_current = list_is_empty(&e->waiting) && !e->is_preparing && !e->failure.code;

    return e->delivered_publication >= publication ||
           (envoy_is_delivered(e) && (is_current || e->publication >= publication));
}

static bool is_stuck(const struct envoy *e)
{
    return e->failure.code ||
           (!envoy_is_delivered(e) && loop_now_ms(e->server->loop) - e->behind_ms > ENVOY_STEP_MS);
}

/* The next export of files may be a minute away, so nobody waits for it. */
bool envoys_await(const struct server_state *s, uint64_t publication, struct str *late)
{
    const struct map_entry *one;

    for (size_t i = 0; (one = map_each(&s->agentless, &i));) {
        const struct envoy *e = one->value;
        const struct registry_host *h = registry_host(s->registry, e->host_id);

        if (!h || e->source.api == ENVOY_FILES || hold_is_on(s) || has_publication(e, publication))
            continue;
        *late = h->name;
        if (!is_stuck(e))
            return true;
    }
    return false;
}

/* These hosts need not be in an Envoy's view. */
static void follow_people(struct envoys *all)
{
    const struct str former = all->people;
    const struct map_entry *one;
    bool is_same = false;

    all->people = STR_NONE;
    all->has_people = false;
    for (size_t i = 0; !is_same && (one = map_each(&all->by_host, &i));) {
        struct envoy *e = one->value;

        if (!e->config.lists_people)
            continue;
        is_same = !all->has_people && str_eq(list_people(e), former);
        if (!is_same)
            envoy_reconfigure_soon(e);
    }
    str_free(former);
}

static void on_published(void *arg, const struct change_set *touched, bool is_check)
{
    follow_people(arg);
    follow(arg, is_check ? NULL : touched);
    on_stamp(arg);
}

static bool has_readers(void *arg)
{
    return ((const struct envoys *)arg)->server->agentless.count > 0;
}

struct envoys *envoys_new(struct server_state *s, struct err *err)
{
    struct envoys *all = MEM_NEW(struct envoys);

    all->ejection_watch =
        store_watch_open(s->store, STR(LEDGER_EJECTIONS), 0, on_ejections, all, err);
    if (!all->ejection_watch) {
        mem_free(all);
        return NULL;
    }
    list_init(&all->waiting);
    all->server = s;
    all->listener = (struct publish_listener){
        .on_published = on_published, .has_readers = has_readers, .arg = all};
    publish_listen(s->publish, &all->listener);
    all->sign_route = envoy_certs_route(s);
    peers_add_route(s->peers, &all->sign_route);
    all->record_route = envoy_record_route(s);
    peers_add_route(s->peers, &all->record_route);
    task_init(&all->task, s->loop, run_all);
    timer_init(&all->timer, &all->task, NOTE_NEXT);
    timer_init(&all->stamp_timer, &all->task, NOTE_STAMP);
    return all;
}

void envoys_free(void *state)
{
    struct envoys *all = state;

    disconnect_all(all, "the server stops");
    list_remove(&all->listener.link);
    peers_remove_route(&all->sign_route);
    peers_remove_route(&all->record_route);
    store_watch_close(all->ejection_watch);
    envoy_revocations_forget(&all->revocations);
    str_free(all->people);
    map_done(&all->server->agentless);
    timer_stop(&all->timer);
    timer_stop(&all->stamp_timer);
    task_forget(&all->task);
    map_done(&all->by_host);
    mem_free(all);
}
