/* Consul in the agent: serves its HTTP API at consul_api, and its DNS names (consul_names.h), and
 * makes services of what clients such as Nomad register.
 *
 * Programs and containers of this host may read. Root and the users of consul_users may write.
 *
 * Flow:      agent_api.c has the routes of this host's registrations, which registry.c keeps and
 *            offer.c turns into services. reader.c has those of discovery. Any other route gets 501
 *            and a note; never 404, which clients take for an absent key.
 * Errors:    a port that is held is a problem, and is tried again.
 */
#include "cmd/agent/config/account_cache.h"
#include "cmd/agent/containers/containers.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/health/readiness.h"
#include "cmd/agent/local/parts.h"
#include "cmd/modules/consul/agent/agent_api.h"
#include "cmd/modules/consul/agent/client.h"
#include "cmd/modules/consul/agent/consul_names.h"
#include "cmd/modules/consul/agent/previous.h"
#include "cmd/modules/consul/agent/reader.h"
#include "cmd/modules/consul/agent/settings.h"
#include "cmd/modules/consul/agent/survey.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/listing.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"

#define LISTEN_AGAIN_MS 10 /* clients are refused for so long when Consul frees the port */
/* Limit (Hosts): Connections to Consul's API. If exceeded: Further ones wait. */
#define CONNECTIONS_MAX 4096

struct consul {
    struct consul_agent_api api; /* no registry: consul_api is off, or a successor serves */
    const struct agent_parts *parts;
    struct serve *serve;
    struct consul_survey *survey; /* NULL without consul_previous */
    struct sockdiag sockets;
    struct task task;
    struct timer listen_timer;
    struct problem *not_listening;
};

/* ---- access ---- */

/* A page of another site must not reach the API through a name of its own that points here. */
static bool has_allowed_host(const struct consul *c, const struct serve_request *r)
{
    const struct agent_settings *s = &c->api.agent->settings;
    const struct str host = http_host_name(r->head->authority);
    struct str domain = host, label;
    struct addr ip;

    while (str_cut(&domain, '.', &label))
        ;
    return domain.n == host.n || addr_parse_ip(host, &ip) || agent_has_page_host(s, host) ||
           str_eq_nocase(domain, STR("internal")) || str_eq_nocase(domain, STR("consul"));
}

static bool may_write(const struct agent_settings *s, uint32_t user)
{
    struct str list = consul_settings(s)->users, name;
    struct err ignored; /* an unknown user may not write */
    uint32_t listed;

    while (user != 0 && str_next(&list, ',', &name)) {
        if (account_cache_user(str_trim(name), &listed, &ignored) == 0 && listed == user)
            return true;
    }
    return user == 0;
}

/* Return the client's user if it may write, or else -1. */
static int64_t find_writer(struct consul *c, const struct serve_request *r, struct err *err)
{
    const struct agent_settings *s = &c->api.agent->settings;
    struct sockdiag_socket client;
    uint32_t mark = 0;
    const int found = sockdiag_find_marked(&c->sockets, &r->peer, &r->local, &client, &mark, err);

    if (found < 0)
        return err_wrap(err, "the client's user is not known, which needs the module tcp_diag");
    /* A closed socket has the user 0, and one with the agent's mark relays somebody else. */
    if (!found || client.inode == 0 || (mark & s->marks.own))
        return err_set(err, ERR_DENIED, "only programs in the network of this host may write");
    if (!may_write(s, client.uid))
        return err_set(err, ERR_DENIED,
                       "user %u may not write: add it to consul_users in agent.ini, and restart "
                       "the agent",
                       client.uid);
    return client.uid;
}

static int check_access(struct consul *c, const struct serve_request *r, struct err *err)
{
    if (!consul_client_is_local(r) && !containers_has_address(c->parts->containers, &r->peer))
        return err_set(err, ERR_DENIED, "only programs and containers of this host may ask");
    if (!has_allowed_host(c, r))
        return err_set(err, ERR_DENIED,
                       "ask by IP address, or add this host name to page_hosts in agent.ini");
    return 0;
}

/* ---- requests ---- */

static bool is_about_services(struct str path)
{
    return str_starts(path, STR("/v1/catalog/")) || str_starts(path, STR("/v1/health/")) ||
           str_starts(path, STR("/v1/agent/health/")) || str_starts(path, STR("/v1/query"));
}

/* Note what the client misses, and refuse it unless the previous Consul still has it. */
static void answer_unsupported(struct consul *c, struct serve_request *r)
{
    static const struct {
        const char *prefix, *what, *remedy;
    } rows[] = {
        {"/v1/kv/", "keys", "keep them in Nomad's variables, or in Vault"},
        {"/v1/txn", "keys", "keep them in Nomad's variables, or in Vault"},
        {"/v1/session/", "sessions and locks", "use Nomad's variable locks, or etcd"},
        {"/v1/acl/", "ACLs", "remove Nomad's service_identity and task_identity, or the login"},
        {"/v1/connect/", "Connect", "call services by name"},
        {"/v1/agent/connect/", "Connect", "call services by name"},
        {"/v1/config", "configuration entries", "use weft apply on the server"},
        {"/v1/catalog/register", "external services",
         "register them with any agent, with an Address"},
        {"/v1/agent/reload", "a reload", "load changed files with consul services register"},
        {"/v1/query", "prepared queries", "use a service's name and tag"},
        {"", "a route", "configure the client so that it needs only discovery and registration"},
    };
    struct str rest = r->path, part;
    const struct agent_settings *s = &c->api.agent->settings;
    const bool is_kept = consul_settings(s)->previous.family && !consul_settings(s)->merges;
    size_t i = 0;

    while (!str_starts(r->path, str_from(rows[i].prefix)))
        i++;
    /* Further parts of the path are names, such as that of a key. */
    for (size_t parts = *rows[i].prefix ? 3 : 4; parts > 0; parts--)
        (void)str_next(&rest, '/', &part);
    part = str_sub(r->path, 0, MIN(r->path.n - rest.n, 64));
    if (is_kept && is_about_services(r->path)) {
        consul_answer_text(r, 501,
                           "this is weft, which does not have %.*s of Consul's API; with "
                           "consul_merge = off, Consul does not know the services",
                           STR_ARG(part));
        return;
    }
    consul_note_need(s, rows[i].what,
                     "a client has asked Consul's API for %s that weft does not have (%.*s): %s",
                     rows[i].what, STR_ARG(part),
                     is_kept ? "keep the Consul at consul_previous" : rows[i].remedy);
    if (c->api.registry && consul_reader_relay(c->api.reader, r))
        return;
    if (consul_previous_is_hidden(&consul_settings(&c->api.agent->settings)->previous, r))
        consul_answer_text(r, 403,
                           "this is weft, which passes no request of a container to Consul while "
                           "consul_previous is a loopback address");
    else
        consul_answer_text(r, 501, "this is weft, which does not have %.*s of Consul's API: %s",
                           STR_ARG(part), rows[i].remedy);
}

/* Many clients ask for the leader to see whether Consul works. The agent needs no server to answer
 * them, so it names itself. */
static bool handle_status(const struct consul *c, struct serve_request *r)
{
    const bool is_list = str_eq(r->path, STR("/v1/status/peers"));
    struct addr own = c->api.agent->self.address;
    char text[ADDR_TEXT_MAX];
    struct buf answer;
    struct json_writer w = json_writer(&answer);

    if (!consul_client_reads(r) || !(is_list || str_eq(r->path, STR("/v1/status/leader"))))
        return false;
    own.port = consul_settings(&c->api.agent->settings)->api.port;
    buf_init(&answer, 2 * sizeof(text));
    if (is_list)
        json_array(&w, NULL);
    json_cstr(&w, NULL, addr_format(&own, text));
    if (is_list)
        json_end(&w);
    serve_answer(r, 200, "application/json", buf_str(&answer));
    buf_done(&answer);
    return true;
}

/* Answer the last request of a connection after a hand-over. A client that is redirected makes a
 * new connection, which reaches the successor. */
static void handle_retired(struct consul *c, struct serve_request *r)
{
    if (!str_starts(r->path, STR("/v1/"))) {
        answer_unsupported(c, r);
    } else if (consul_client_is_local(r) && has_allowed_host(c, r) &&
               consul_reader_handle(c->api.reader, r)) {
        consul_reader_retire(c->api.reader);
    } else {
        serve_header(r, "location", r->head->path);
        consul_answer_text(r, 307, "the agent has restarted: send the request again");
    }
}

/* A program of this host may call the previous Consul by itself, so its write may go there. */
static void refuse_writer(struct consul *c, struct serve_request *r, const struct err *err)
{
    const struct agent_settings *s = &c->api.agent->settings;

    consul_note_need(s, "consul access", "Consul's API has refused a client: %s", err->text);
    /* A maintenance at Consul alone would leave the instance in use. */
    if (!consul_settings(s)->merges || str_contains(r->path, "/maintenance") ||
        !consul_reader_relay(c->api.reader, r))
        consul_answer_text(r, 403, "%s", err->text);
}

/* Consul may have served other hosts at this address. */
static void refuse_stranger(struct consul *c, struct serve_request *r, const struct err *err)
{
    consul_note_need(&c->api.agent->settings, "consul stranger",
                     "Consul's API has refused a client at %s: %s",
                     addr_format_ip(&r->peer, (char[ADDR_TEXT_MAX]){0}), err->text);
    consul_answer_text(r, 403, "%s", err->text);
}

static void handle_agent_api(struct consul *c, struct serve_request *r)
{
    struct err err;
    const int64_t writer = find_writer(c, r, &err);

    if (writer < 0 && !consul_client_reads(r))
        refuse_writer(c, r, &err);
    else
        consul_agent_api_handle(&c->api, r, writer);
}

static void handle(struct serve_request *r)
{
    struct consul *c = r->owner;
    struct err err;

    if (!c->api.registry)
        handle_retired(c, r);
    else if (check_access(c, r, &err))
        refuse_stranger(c, r, &err);
    else if (consul_agent_api_has(r))
        handle_agent_api(c, r);
    else if (!consul_reader_handle(c->api.reader, r) && !handle_status(c, r))
        answer_unsupported(c, r);
}

/* ---- checks after a restart ---- */

/* Return the instance that has become this service, or NULL. */
static struct consul_instance *find_instance(const struct consul *c, const struct local_service *s)
{
    struct consul_instance *x;

    if (!c->api.registry || !s->consul.n)
        return NULL;
    EACH_INSTANCE (x, c->api.registry) {
        if (str_eq(s->instance, str_from(x->name)))
            return x;
    }
    return NULL;
}

static bool has_checks(void *arg, const struct local_service *s)
{
    const struct consul_instance *x = find_instance(arg, s);

    return x && consul_worst_check(x);
}

static void restart_checks(void *arg, const struct local_service *s)
{
    struct consul_instance *x = find_instance(arg, s);
    struct consul_check *check;

    if (!x)
        return;
    EACH_CHECK (check, x)
        consul_check_restart(check);
}

static struct str hurry_checks(void *arg, const struct local_service *s)
{
    struct consul_instance *x = find_instance(arg, s);
    struct consul_check *check;
    struct str lack = STR_NONE;

    if (!x)
        return lack;
    EACH_CHECK (check, x) {
        const struct str own = consul_check_hurry(check);

        lack = own.n ? own : lack;
    }
    return lack;
}

static const struct readiness_checks checks = {has_checks, restart_checks, hurry_checks};

/* ---- life cycle ---- */

static void listen_now(struct task *t, unsigned notes)
{
    struct consul *c = CONTAINER(t, struct consul, task);
    struct agent_state *a = c->api.agent;
    struct err err;
    const int fd = serve_inherit_tcp(&a->inherited, &consul_settings(&a->settings)->api, &err);

    (void)notes;
    if (fd >= 0) {
        serve_set_listener(c->serve, fd);
        problem_clear(&c->not_listening);
        return;
    }
    problem_raise(&c->not_listening, PROBLEM_CONSUL_API,
                  "Consul's API is not served: %s; if Consul runs there, stop it or change "
                  "consul_api in agent.ini",
                  err.text);
    timer_in(&c->listen_timer, LISTEN_AGAIN_MS);
}

static void *open_module(struct agent_parts *a, struct err *err)
{
    struct consul *c = MEM_NEW(struct consul);

    (void)err; /* it cannot fail */
    c->parts = a;
    c->api.agent = a->state;
    if (consul_settings(&a->state->settings)->api.family) {
        c->api.registry = consul_registry_new(a->state);
        c->api.offer = consul_offer_new(a->state);
    }
    task_init(&c->task, a->state->loop, listen_now);
    timer_init(&c->listen_timer, &c->task, 1);
    return c;
}

static void start(struct consul *c)
{
    const struct serve_options o = {.handle = handle,
                                    .owner = c,
                                    .body_max = LIMIT_API_BODY_BYTES,
                                    .connections_max = CONNECTIONS_MAX,
                                    .server_name = "weft"};
    struct err ignored; /* only options without a handler fail */

    c->api.audit = drains_audit(c->parts->drains);
    c->api.reader = consul_reader_new(c->api.agent);
    c->survey = consul_survey_new(c->api.agent);
    c->serve = serve_new(c->api.agent->loop, -1, &o, &ignored);
    consul_registry_start(c->api.registry, health_tools(c->parts->health));
    readiness_set_checks(c->api.agent->readiness, &checks, c);
    listen_now(&c->task, 0);
}

static void stop_registry(struct consul *c)
{
    consul_registry_free(c->api.registry);
    c->api.registry = NULL;
    consul_survey_free(c->survey);
    c->survey = NULL;
    timer_stop(&c->listen_timer);
    task_forget(&c->task);
    problem_clear(&c->not_listening);
}

static void close_module(void *self)
{
    struct consul *c = self;

    serve_free(c->serve);
    consul_reader_free(c->api.reader);
    stop_registry(c);
    consul_offer_free(c->api.offer);
    sockdiag_close(&c->sockets);
    mem_free(c);
}

/* ---- for the agent ---- */

static bool add_services(void *self, bool is_new)
{
    const struct consul *c = self;

    if (!c->api.registry)
        return false;
    if (is_new)
        consul_offer_add(c->api.offer, c->api.registry, c->parts);
    return is_new || consul_offer_update(c->api.offer, c->api.registry, c->parts);
}

/* Repeat the drains of registered services at consul_previous, for hosts that have not moved. */
static void follow_drains(struct consul *c, const struct drains *drains)
{
    struct consul_instance *x;

    if (!c->api.reader || drains_is_shutdown(drains))
        return;
    EACH_INSTANCE (x, c->api.registry) {
        const struct local_service *s = consul_offer_service(c->api.offer, x);
        const bool is_drained = s && drains_has(drains, s);

        if (s && !x->leaving_ms && is_drained != x->is_drain_copied &&
            consul_reader_copy_drain(c->api.reader, x->service.id,
                                     is_drained || x->is_in_maintenance))
            consul_set_drain_copied(x, is_drained);
    }
}

static void on_event(void *self, enum module_event event)
{
    struct consul *c = self;

    if (event == MODULE_LISTINGS)
        consul_reader_follow(c->api.reader);
    if (!c->api.registry)
        return;
    if (event == MODULE_STARTED) {
        start(c);
    } else if (event == MODULE_OFFER) {
        follow_drains(c, c->parts->drains);
    } else if (event == MODULE_CALLERS_KNOW) {
        consul_offer_note_accepted(c->api.offer, c->api.registry);
    } else if (event == MODULE_FLUSH) {
        consul_registry_flush(c->api.registry);
    } else if (event == MODULE_TAKE_OVER) {
        consul_registry_reload(c->api.registry);
        consul_reader_reload(c->api.reader);
    } else if (event == MODULE_RETIRE) {
        consul_offer_note_accepted(c->api.offer, c->api.registry);
        stop_registry(c);
        serve_drain(c->serve);
        consul_reader_retire(c->api.reader);
    }
}

static void describe_service(const void *self, const struct local_service *s, bool with_output,
                             struct json_writer *w)
{
    const struct consul *c = self;

    if (c->api.registry && s->consul.n)
        consul_offer_json(c->api.offer, c->api.registry, s, with_output, w);
}

static void add_problems(const void *self, struct problems *p)
{
    const struct consul *c = self;
    const struct listings *all = c->api.agent->listings;

    if (c->api.registry) {
        consul_offer_problems(c->api.offer, c->api.registry, c->parts->drains, p);
        consul_survey_notes(c->survey, c->api.registry, p);
    }
    /* Consul has one catalog, so its clients expect all instances of a name. */
    if (all && all->shared_name.n)
        problems_note(p,
                      "%.*s has instances in several namespaces, and Consul's clients get those of "
                      "one at most: if it is one service, register it everywhere with the same "
                      "meta key weft_namespace",
                      STR_ARG(all->shared_name));
}

static bool write_page(void *self, struct str name, struct buf *out)
{
    const struct consul *c = self;
    const bool with_catalog = str_eq(name, STR("consul_catalog"));

    if (!with_catalog && !str_eq(name, STR("consul")))
        return false;
    if (c->survey)
        consul_survey_write(c->survey, c->api.registry, with_catalog, out);
    else
        buf_adds(out, "{}");
    return true;
}

const struct agent_module consul_agent = {
    .stage = MODULE_WITH_AGENT,
    .needs_server = true,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .settings = &consul_settings_schema,
    .check_settings = consul_settings_check,
    .add_services = add_services,
    .open_zone = consul_zone_open,
    .write_page = write_page,
    .describe_service = describe_service,
    .problems = add_problems,
};
