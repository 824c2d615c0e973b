/* The agent's pages: on its Unix socket, on loopback (15000: everything; 15020: metrics and health)
 * and for load balancers (15021: health alone). Only the socket accepts changes, and page_input.h
 * checks their input. Secrets are shown as fingerprints. */
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/file_certs.h"
#include "cmd/agent/dns/names.h"
#include "cmd/agent/health/audit_queue.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/health/last_instance.h"
#include "cmd/agent/host/added.h"
#include "cmd/agent/ports/container_guard.h"
#include "cmd/agent/host/outbound.h"
#include "cmd/agent/ports/moves.h"
#include "cmd/agent/ports/ports.h"
#include "cmd/agent/ports/retained_ports.h"
#include "cmd/agent/firewall/firewall_inbound.h"
#include "cmd/agent/firewall/self_test.h"
#include "cmd/agent/link/link.h"
#include "cmd/agent/link/requests.h"
#include "cmd/agent/local/admin.h"
#include "cmd/agent/local/dependents.h"
#include "cmd/agent/local/drain_preview.h"
#include "cmd/agent/local/held_replies.h"
#include "cmd/agent/local/host_problems.h"
#include "cmd/agent/local/metrics_page.h"
#include "cmd/agent/local/page_input.h"
#include "cmd/agent/local/parts.h"
#include "cmd/agent/local/processes.h"
#include "cmd/agent/local/server_tunnel.h"
#include "cmd/agent/local/supplied_certs.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/default_caller.h"
#include "cmd/agent/state/reserve.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/cli/drain_checks.h"
#include "cmd/common/drain_warning.h"
#include "cmd/common/openapi_request.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/version.h"
#include "mesh/catalog/expectations.h"
#include "mesh/document/redact_dump.h"
#include "mesh/format/json.h"
#include "mesh/os/launcher.h"
#include "mesh/os/log.h"
#include "mesh/os/log_recent.h"
#include "mesh/schema/service_name.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/proxy.h"
#include "proxy/telemetry/calls/call_verdict.h"
#include "proxy/rpc/response_warning.h"
#include "proxy/rpc/serve.h"
#include "proxy/telemetry/calls/record_query.h"

#define SERVER_WORD_MS 5000 /* a response waits so long for what only a server knows */

OPENAPI_SOURCE(admin_shapes, "cmd/agent/local/shapes.yaml");

struct face {
    struct agent_parts *agent;
    unsigned bit;
    struct serve *serve;
};

struct admin {
    struct server_tunnels *tunnels;
    struct face faces[FACES];
    struct scrapes *scrapes;
    struct held_replies *held;
};

/* ---- pages ---- */

static void answer_json(struct serve_request *r, struct buf *b)
{
    buf_addc(b, '\n');
    serve_answer(r, 200, "application/json", buf_str(b));
}

static void page_health(struct agent_parts *a, struct serve_request *r)
{
    (void)a; /* answering at all is the proof */
    serve_answer(r, 200, "text/plain", STR("ok\n"));
}

static bool awaits_certificates(const struct agent_parts *a)
{
    return !a->state->is_ready && a->state->snapshot && certs_are_awaited(a->certs);
}

/* Balancers take a host out that is drained as a whole, or that is no member. On the socket the page
 * says only whether the agent has started. */
static void page_ready(struct agent_parts *a, struct serve_request *r)
{
    const struct face *f = r->owner;

    if (a->state->is_shut_out && f->bit != ON(SOCKET))
        serve_answer(r, 503, "text/plain", STR("not a member\n"));
    else if (a->state->is_ready && f->bit == ON(HEALTH) && drains_all(a->drains))
        serve_answer(r, 503, "text/plain", STR("drained\n"));
    else if (a->state->is_ready)
        serve_answer(r, 200, "text/plain", STR("ready\n"));
    else if (awaits_certificates(a))
        serve_answer(r, 503, "text/plain", STR("no certificates yet\n"));
    else
        serve_answer(r, 503, "text/plain", STR("no configuration yet\n"));
}

static int64_t earliest_end_ms(const struct agent_parts *a)
{
    return a->state->settings.standalone_dir ? file_certs_earliest_ms(a->file_certs)
                                             : certs_earliest_ms(a->certs);
}

const char *admin_hides_callers(const struct agent_parts *a)
{
    if (!a->state->capture)
        return "capture is off";
    if (self_test_hides_callers(a->self_test))
        return "a rule of this host keeps them from an application";
    return capture_state(a->state->capture) == CAPTURE_NONE ||
                   capture_state(a->state->capture) == CAPTURE_REFUSED
               ? "the capture rules are not in force"
               : NULL;
}

static void page_metrics(struct agent_parts *a, struct serve_request *r)
{
    metrics_page(a->admin->scrapes, r, false);
}

static void page_merged(struct agent_parts *a, struct serve_request *r)
{
    metrics_page(a->admin->scrapes, r, true);
}

static void write_dump(struct agent_parts *a, struct buf *b)
{
    if (a->state->snapshot)
        proxy_dump(a->state->proxy, a->state->snapshot, b);
    else
        buf_adds(b, "{}");
}

static void write_clusters(struct agent_parts *a, struct buf *b)
{
    proxy_clusters(a->state->proxy, b);
}

static void write_certs(struct agent_parts *a, struct buf *b)
{
    struct json_writer w = json_writer(b);

    json_object(&w, NULL);
    if (a->state->settings.standalone_dir)
        file_certs_json(a->file_certs, &w);
    else
        certs_json(a->certs, &w);
    supplied_certs_json(a, &w, "supplied");
    json_end(&w);
}

static void write_refusals(const struct agent_state *s, struct json_writer *w)
{
    const struct str accounts = transition_refusals(s->transition);

    if (s->uplink && (accounts.n > 0 || *s->uplink->refusals))
        json_strf(w, "refusals", "%.*s%s", STR_ARG(accounts), s->uplink->refusals);
}

static void write_services(const struct agent_parts *a, bool with_check_output, struct json_writer *w)
{
    const size_t count = a->state->local.service_count;

    json_array(w, "services");
    for (size_t i = 0; i < count + a->state->listed_count; i++) {
        const struct local_service *s =
            i < count ? &a->state->local.services[i] : &a->state->listed[i - count];

        json_object(w, NULL);
        json_str(w, "namespace", s->ns);
        json_str(w, "name", s->name);
        json_uint(w, "port", s->port);
        json_bool(w, "gateway", s->is_gateway && !model_has_callers(s) && !s->consul.n);
        json_bool(w, "refused", agent_is_refused(a->state, s) || transition_is_account_refused(a->state->transition, s));
        if (s->instance.n)
            json_str(w, "instance", s->instance);
        if (drains_has(a->drains, s)) {
            json_bool(w, "drained", true);
            last_instance_write(a->state, a->drains, s, w);
        }
        json_flag(w, "closed", moves_is_closed(a->state->moves, s));
        json_flag(w, "published", container_guard_is_forwarded(a->container_guard, s));
        dependents_write_sites(a->state, s, w);
        health_json(a->health, s, with_check_output, w);
        EACH_MODULE (m, a->state, describe_service)
            m->hooks->describe_service(m->self, s, with_check_output, w);
        json_end(w);
    }
    json_end(w);
}

/* Writes the addresses for which `weft doctor` asks the firewall. */
static void write_member_sample(const struct agent_state *s, struct json_writer *w)
{
    struct addr members[FIREWALL_MEMBERS_MAX];
    size_t count = firewall_sample_members(s, members);
    char text[ADDR_TEXT_MAX];

    json_array(w, "memberSample");
    for (size_t i = 0; i < count; i++)
        json_cstr(w, NULL, addr_format_ip(&members[i], text));
    json_end(w);
}

/* Writes where gateways listen, for `weft doctor`. */
static void write_gateway_addresses(const struct snapshot *s, struct json_writer *w)
{
    char text[ADDR_TEXT_MAX];

    json_array(w, "gatewayAddresses");
    for (size_t i = 0; s && i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        if (l->kind == LISTENER_GATEWAY && l->is_bound && !l->is_chain && l->socket.n == 0)
            json_cstr(w, NULL, addr_format(&l->at, text));
    }
    json_end(w);
}

static void write_verdict(const struct agent_state *s, struct json_writer *w)
{
    struct map expected;
    struct arena arena;

    arena_init(&arena);
    map_init(&expected);
    expectations_index(&s->catalog, &arena, &expected);
    call_verdict_write(proxy_journal(s->proxy), &expected, loop_now_ms(s->loop), w);
    map_done(&expected);
    arena_done(&arena);
}

static void write_confinement(const struct agent_confinement *c, struct json_writer *w)
{
    const char *without = c->has_deputy ? "deputy" : "dropped";

    json_object(w, "confinement");
    json_object(w, "netAdmin");
    json_cstr(w, "state", c->keeps_admin.code ? "kept" : without);
    json_str_if(w, "because", str_from(c->keeps_admin.text));
    json_end(w);
    json_object(w, "filter");
    json_cstr(w, "state", c->no_filter.code ? "off" : "on");
    json_str_if(w, "because", str_from(c->no_filter.text));
    json_end(w);
    json_bool(w, "launcher", launcher_pid() != 0);
    json_bool(w, "root", geteuid() == 0);
    json_end(w);
}

static void write_status(struct agent_parts *a, bool with_check_output, struct buf *b)
{
    const struct agent_state *s = a->state;
    const char *hidden = admin_hides_callers(a);
    const struct map_entry *e;
    struct json_writer w;

    w = json_writer(b);
    json_object(&w, NULL);
    json_cstr(&w, "version", WEFT_VERSION);
    json_cstr(&w, "commit", version_commit);
    json_cstr(&w, "host", s->member.name);
    json_cstr(&w, "id", s->member.host_id);
    json_cstr(&w, "trustDomain", s->member.trust_domain);
    json_str(&w, "callsAs", s->snapshot ? s->snapshot->default_identity : STR_NONE);
    default_caller_json(s->default_caller, &w);
    json_cstr(&w, "mode", s->settings.standalone_dir ? "standalone" : "member");
    json_bool(&w, "ready", s->is_ready);
    json_bool(&w, "awaitsCertificates", awaits_certificates(a));
    json_uint(&w, "revision", s->revision);
    json_bool(&w, "capture", s->capture != NULL);
    json_cstr(&w, "captureBackend", s->capture ? capture_backend(s->capture) : "off");
    json_strf(&w, "callerAddresses", "%s%s", hidden ? "hidden: " : "shown", hidden ? hidden : "");
    write_confinement(&s->confinement, &w);
    json_bool(&w, "dns", a->names != NULL);
    if (s->settings.standalone_dir)
        a->standalone_json(s->owner, &w, "standalone");
    else
        link_json(a->link, &w, "link");
    json_time(&w, "certificateNotAfter", earliest_end_ms(a));
    outbound_json(a->outbound, &w, "captureOutbound");
    self_test_json(a->self_test, &w, "captureTest");
    for (const struct module_slot *m = s->modules; m->hooks; m++) {
        if (m->hooks->status)
            m->hooks->status(m->self, &w);
    }
    ports_json(a->ports, &w, "blocked");
    write_services(a, with_check_output, &w);
    write_member_sample(s, &w);
    write_gateway_addresses(s->snapshot, &w);
    a->write_settled(s->owner, &w);
    json_flag(&w, "awaitingRules", coverage_is_pending(s->coverage));
    write_refusals(s, &w);
    json_str_if(&w, "needsRestart", str_from(s->unused_settings));
    processes_json(a, &w, "processes");
    problems_write(a, &w);
    write_verdict(a->state, &w);
    reserve_json(s->reserve, &w, "fromReserve");
    json_array(&w, "subscriptions");
    for (size_t i = 0; (e = map_each(&s->subscriptions, &i));)
        json_str(&w, NULL, e->key);
    json_end(&w);
    json_end(&w);
}

static void write_public_status(struct agent_parts *a, struct buf *b)
{
    write_status(a, false, b);
}

/* The output of a check may contain a password, so only the socket shows it. */
static void page_status(struct agent_parts *a, struct serve_request *r)
{
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    write_status(a, r->uid >= 0, &b);
    answer_json(r, &b);
    buf_done(&b);
}

static void write_failures(struct agent_parts *a, struct buf *b)
{
    struct recorder *recorders[LIMIT_WORKERS];

    record_query_failures(recorders, proxy_recorders(a->state->proxy, recorders), false, b);
}

static void write_log(struct agent_parts *a, struct buf *b)
{
    (void)a; /* the log is the process's */
    log_recent_write(b);
}

bool admin_write_page(struct agent_parts *a, struct str name, struct buf *out)
{
    static const struct {
        const char *name;
        void (*write)(struct agent_parts *a, struct buf *b);
    } writers[] = {{"status", write_public_status}, {"config_dump", write_dump},  {"clusters", write_clusters},
                   {"certs", write_certs},   {"failures", write_failures}, {"log", write_log}};
    bool is_written = false;

    for (size_t i = 0; i < COUNT(writers); i++) {
        if (str_eq(name, str_from(writers[i].name))) {
            writers[i].write(a, out);
            return true;
        }
    }
    EACH_MODULE (m, a->state, write_page)
        is_written |= m->hooks->write_page(m->self, name, out);
    return is_written;
}

/* A page that the server can also ask for. */
static void page_report(struct agent_parts *a, struct serve_request *r)
{
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    (void)admin_write_page(a, str_sub(r->path, 1, r->path.n), &b); /* the table has found it */
    if (str_eq(r->path, STR("/log")))
        serve_answer(r, 200, "text/plain", buf_str(&b));
    else
        answer_json(r, &b);
    buf_done(&b);
}

/* Any account of the host can connect by TCP, and rules may contain keys. */
static void page_dump(struct agent_parts *a, struct serve_request *r)
{
    struct node *root;
    struct arena arena;
    struct buf b;
    struct err err;

    if (r->uid >= 0) {
        page_report(a, r);
        return;
    }
    arena_init(&arena);
    buf_init(&b, LIMIT_APPLY_BYTES);
    write_dump(a, &b);
    if (json_read(arena_str(&arena, buf_str(&b)), &arena, &root, &err)) {
        serve_answer(r, 500, "text/plain", STR("the configuration is too large for this page\n"));
    } else {
        redact_config_dump(root);
        buf_clear(&b);
        json_write(root, 0, &b);
        answer_json(r, &b);
    }
    buf_done(&b);
    arena_done(&arena);
}

static void answer_level(struct serve_request *r)
{
    static const char *const names[] = {"error", "warn", "info", "debug"};
    struct buf b;

    buf_init(&b, 64);
    buf_printf(&b, "level: %s\n", names[log_level]);
    serve_answer(r, 200, "text/plain", buf_str(&b));
    buf_done(&b);
}

/* A web page may POST to a loopback port, and any user of this host may. */
static void refuse_level(struct serve_request *r)
{
    serve_answer(r, r->uid < 0 ? 403 : 405, "text/plain", STR("changing the level needs POST on the agent's socket\n"));
}

static void page_logging(struct agent_parts *a, struct serve_request *r)
{
    struct arena arena;
    struct str level;

    (void)a; /* the level is the process's */
    arena_init(&arena);
    if (request_parameter(r->query, STR("level"), &arena, &level))
        refuse_level(r);
    else
        answer_level(r);
    arena_done(&arena);
}

static void post_logging(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    enum log_level level = log_level;

    (void)a; /* the level is the process's */
    if (q->level.n && !log_level_parse(q->level, &level)) {
        serve_answer(r, 400, "text/plain", STR("write ?level=error, warn, info or debug\n"));
    } else if (q->level.n && r->uid < 0) {
        refuse_level(r);
    } else {
        log_level = level;
        answer_level(r);
    }
}

static void post_reload(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    struct err err;

    (void)q; /* it takes nothing */
    if (agent_reload(a->state, &err))
        serve_answer(r, 422, "text/plain", str_from(err.text));
    else
        serve_answer(r, 200, "text/plain", STR("reloaded\n"));
}

/* Members of the socket's group may not: a stop closes the guarded ports. */
static void post_stop(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    char pid[STR_UINT_MAX];

    (void)q; /* it takes nothing */
    serve_warn(r, NULL, WARNING_SENTENCE); /* scripts read the body as a number */
    if (r->uid != 0 && r->uid != (int64_t)geteuid()) {
        serve_answer(r, 403, "text/plain", STR("only root and the agent's user may stop it\n"));
    } else {
        serve_answer(r, 200, "text/plain", str_of_uint((uint64_t)getpid(), pid));
        if (!a->state->is_stopping) /* a second signal would end it at once */
            (void)kill(getpid(), SIGTERM);
    }
}

static void post_confirm(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    struct buf said;
    bool is_done;

    (void)q; /* it takes nothing */
    buf_init(&said, 4096);
    is_done = outbound_confirm(a->outbound, &said);
    serve_answer(r, is_done ? 200 : 409, "text/plain", buf_str(&said));
    buf_done(&said);
}

static void post_test(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    struct buf b;
    struct json_writer w = json_writer(&b);
    uint64_t runs;

    (void)q; /* it takes nothing */
    runs = self_test_request(a->self_test);
    if (runs == 0) {
        serve_answer(r, 409, "text/plain", STR("no capture rules are in force\n"));
        return;
    }
    buf_init(&b, 64);
    json_object(&w, NULL);
    json_uint(&w, "runs", runs);
    json_end(&w);
    serve_answer(r, 202, "application/json", buf_str(&b));
    buf_done(&b);
}

/* One parameter of the query, or empty; texts in `a`. */
static struct str query_text(const struct serve_request *r, struct str name, struct arena *a)
{
    struct str value;

    return request_parameter(r->query, name, a, &value) ? value : STR_NONE;
}

static void post_settle(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, LIMIT_API_BODY_BYTES);
    a->settle(a->state->owner, (uint64_t)q->generation);
    json_object(&w, NULL);
    a->write_settled(a->state->owner, &w);
    json_end(&w);
    answer_json(r, &b);
    buf_done(&b);
}

static void post_heartbeat(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    struct err err;

    if (health_beat(a->health, q->service, q->failure, &err))
        serve_answer(r, 404, "text/plain", str_from(err.text));
    else
        serve_answer(r, 200, "text/plain", STR("ok\n"));
}

/* The service is added whatever the server says, and stays until it is removed. */
static bool reply_to_registration(struct agent_parts *a, struct serve_request *r, bool is_last)
{
    const struct uplink *u = a->state->uplink;
    const bool is_answered = uplink_is_up(u) && !u->is_registering;
    struct service_name name;
    struct str lines, line, prefix;
    struct arena arena;
    struct buf said;

    /* A new service makes the agent connect again. */
    if (!is_answered && u && (u->is_up || !u->problem[0]) && !is_last)
        return false;
    arena_init(&arena);
    buf_init(&said, LIMIT_API_BODY_BYTES);
    name = service_name_read(query_text(r, STR("service"), &arena));
    prefix = arena_printf(&arena, "%.*s/%.*s:", STR_ARG(name.ns), STR_ARG(name.service));
    lines = arena_printf(&arena, "%.*s%s", STR_ARG(transition_refusals(a->state->transition)),
                         is_answered ? u->refusals : "");
    while (str_next(&lines, '\n', &line)) {
        if (str_starts(line, prefix))
            buf_printf(&said, "warning: the server refuses %.*s\n", STR_ARG(line));
    }
    if (!is_answered)
        buf_adds(&said, "warning: no server has accepted the service yet; see refusals in /status\n");
    serve_answer(r, 200, "text/plain", buf_str(&said));
    buf_done(&said);
    arena_done(&arena);
    return true;
}

/* POST with a JSON object adds a service, with an empty body it removes one. */
static void post_services(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    struct buf said;
    unsigned status;

    buf_init(&said, LIMIT_API_BODY_BYTES);
    status = r->body.n ? added_put(a->state, q->service, r->body, &said) : added_remove(a->state, q->service, &said);
    if (status == 200 && r->body.n)
        held_replies_add(a->held, r, SERVER_WORD_MS, reply_to_registration);
    else
        serve_answer(r, status, "text/plain", buf_str(&said));
    buf_done(&said);
}

static void page_dependents(struct agent_parts *a, struct serve_request *r)
{
    struct arena arena;
    struct buf b;
    struct json_writer w = json_writer(&b);

    arena_init(&arena);
    buf_init(&b, LIMIT_APPLY_BYTES);
    dependents_write(a->state, query_text(r, STR("service"), &arena), &w);
    answer_json(r, &b);
    buf_done(&b);
    arena_done(&arena);
}

static bool reply_to_drain(struct agent_parts *a, struct serve_request *r, bool is_last)
{
    struct arena arena;
    struct buf said;
    bool is_known, is_due;

    arena_init(&arena);
    buf_init(&said, LIMIT_API_BODY_BYTES);
    buf_adds(&said, "draining\n");
    is_known = last_instance_warn(a->state, a->drains, query_text(r, STR("service"), &arena), &said);
    is_due = is_known || is_last || !uplink_is_up(a->state->uplink);
    if (!is_known)
        buf_adds(&said, "warning: " DRAIN_UNKNOWN_WARNING "\n");
    if (is_due)
        serve_answer(r, 200, "text/plain", buf_str(&said));
    buf_done(&said);
    arena_done(&arena);
    return is_due;
}

static void page_drains(struct agent_parts *a, struct serve_request *r)
{
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    drains_json(a->drains, &b);
    answer_json(r, &b);
    buf_done(&b);
}

static void audit_drain(struct agent_parts *a, const struct serve_request *r, const char *action, const struct page_query *q)
{
    struct audit_user user = {r->uid, r->pid, STR_NONE};

    (void)http_get(r->head, STR(AUDIT_SUDO_HEADER), &user.sudo); /* it is optional */
    audit_queue_add_drain(drains_audit(a->drains), action, q->service, q->reason, &user);
}

static void post_drain(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    const int64_t deadline_ms = q->deadline_ms < 0 ? DRAIN_DEADLINE_MS : q->deadline_ms;
    struct err err;

    if (r->uid < 0)
        serve_answer(r, 403, "text/plain", STR("draining needs the agent's socket\n"));
    else if (drain_check_reason(q->reason, &err))
        serve_answer(r, 400, "text/plain", str_from(err.text));
    else if (str_eq(r->path, STR("/drain/shutdown"))) {
        if (!drains_all(a->drains))
            audit_drain(a, r, "shutdown", q);
        drains_begin_shutdown(a->drains, deadline_ms);
        serve_answer(r, 200, "text/plain", STR("draining\n"));
    } else if (audit_queue_check_room(drains_audit(a->drains), &err))
        serve_answer(r, 409, "text/plain", str_from(err.text));
    else if (drains_begin(a->drains, q->service, deadline_ms, &err))
        serve_answer(r, 404, "text/plain", str_from(err.text));
    else {
        audit_drain(a, r, "drain", q);
        last_instance_ask(a->state, a->drains);
        held_replies_add(a->held, r, SERVER_WORD_MS, reply_to_drain);
    }
}

static void page_drain_preview(struct agent_parts *a, struct serve_request *r)
{
    struct arena arena;

    arena_init(&arena);
    drain_preview_reply(a, r, query_text(r, STR("service"), &arena), false);
    arena_done(&arena);
}

static void post_drain_preview(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    drain_preview_reply(a, r, q->service, true);
}

static void post_undrain(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    struct err err;

    if (drains_end(a->drains, q->service, MAX(q->deadline_ms, 0), &err)) {
        serve_answer(r, 404, "text/plain", str_from(err.text));
        return;
    }
    audit_drain(a, r, "undrain", q);
    serve_answer(r, 200, "text/plain", STR("in use\n"));
}

static void post_release(struct agent_parts *a, struct serve_request *r, const struct page_query *q)
{
    if (moves_release(a->state->moves, (uint16_t)q->port))
        serve_answer(r, 200, "text/plain", STR("in use\n"));
    else if (!retained_ports_release(a->retained_ports, (uint16_t)q->port))
        serve_answer(r, 404, "text/plain",
                     STR("this port is not retained; the guard of a port that is in use goes with "
                         "its rules, or with its service in services.d\n"));
    else
        serve_answer(r, 200, "text/plain", STR("released\n"));
}

static void page_tunnel(struct agent_parts *a, struct serve_request *r)
{
    struct arena arena;

    arena_init(&arena);
    server_tunnels_open(a->admin->tunnels, r, query_text(r, STR("to"), &arena));
    arena_done(&arena);
}

static void page_requests(struct agent_parts *a, struct serve_request *r)
{
    requests_page(a->state, r);
}

static void page_failures(struct agent_parts *a, struct serve_request *r)
{
    requests_failures_page(a->state, r);
}

static void page_openapi(struct agent_parts *a, struct serve_request *r)
{
    struct buf b;

    (void)a;
    buf_init(&b, LIMIT_APPLY_BYTES);
    admin_write_openapi(&b);
    answer_json(r, &b);
    buf_done(&b);
}

static void page_index(struct agent_parts *a, struct serve_request *r);

static const struct page pages[] = {
    {"/", ON(SOCKET) | ON(ADMIN), page_index,
     .what = "The list of pages."},
    {"/openapi.json", ON(SOCKET) | ON(ADMIN), page_openapi,
     .what = "The description of these pages in OpenAPI."},
    {"/healthz", ON(SOCKET) | ON(ADMIN) | ON(METRICS) | ON(HEALTH), page_health,
     .what = "200 while the process runs."},
    {"/readyz", ON(SOCKET) | ON(ADMIN) | ON(METRICS) | ON(HEALTH), page_ready,
     .what = "200 once the agent has a configuration and, from a server that answers, its certificates; "
     "otherwise 503. At the address health it is also 503 while the whole host is drained, and at "
     "every TCP address once the host is no member."},
    {"/healthz/ready", ON(SOCKET) | ON(ADMIN) | ON(METRICS) | ON(HEALTH), page_ready,
     .what = "The same as /readyz."},
    {"/metrics", ON(SOCKET) | ON(ADMIN) | ON(METRICS), page_metrics,
     .what = "Metrics, for Prometheus."},
    {"/stats/prometheus", ON(SOCKET) | ON(ADMIN) | ON(METRICS), page_merged,
     .what = "The same, with the metrics of applications."},
    {"/status", ON(SOCKET) | ON(ADMIN), page_status,
     .what = "The session with the server, revision, services and subscriptions. The output of health checks "
     "is shown only on the socket."},
    {"/config_dump", ON(SOCKET) | ON(ADMIN), page_dump,
     .what = "The active configuration. Over TCP, paths, header values and other free texts are hidden."},
    {"/clusters", ON(SOCKET) | ON(ADMIN), page_report,
     .what = "Clusters, endpoints and their counters."},
    {"/failures", ON(SOCKET) | ON(ADMIN), page_failures,
     .what = "Recent failures, newest first. Paths are shown only on the socket, and query strings never."},
    {"/requests", ON(SOCKET) | ON(ADMIN), page_requests,
     .what = "Recent requests. POST takes a query as /v1/requests of the server does."},
    {"/certs", ON(SOCKET) | ON(ADMIN), page_report,
     .what = "Certificates by fingerprint; under supplied, those of gateways and DestinationRules."},
    {"/log", ON(SOCKET), page_report,
     .what = "The end of the log, without the level debug."},
    {"/logging", ON(SOCKET) | ON(ADMIN), page_logging, .change = post_logging, .input = &page_takes_level,
     .what = "The log level. On the socket, POST ?level=debug changes it."},
    {"/reload", ON(SOCKET), .change = post_reload, .input = &page_takes_nothing,
     .what = "POST performs weft agent reload."},
    {"/settle", ON(SOCKET), .change = post_settle, .input = &page_takes_generation,
     .what = "POST makes the agent look at the host now, and returns generation, settled and waitingFor, "
     "as in /status. Repeat it with ?generation=N until settled reaches N."},
    {"/services", ON(SOCKET), .change = post_services, .input = &page_takes_service,
     .what = "POST ?service=[NAMESPACE/]NAME[@INSTANCE] registers a service from a JSON object with keys "
     "of services.d, and warns if the server refuses it. An empty body removes it."},
    {"/dependents", ON(SOCKET), page_dependents,
     .what = "?service=NAME lists who has called the service here, and its ports if another host offers it."},
    {"/drain", ON(SOCKET) | ON(ADMIN), page_drains, .change = post_drain, .input = &page_takes_drain,
     .what = "The drained services. On the socket, POST ?service=NAME&deadline=30s drains one, or without "
     "a name the whole host. The response warns of a last instance."},
    {"/drain/shutdown", ON(SOCKET), page_drains, .change = post_drain, .input = &page_takes_shutdown,
     .what = "POST ?deadline=10s performs weft drain --all --shutdown."},
    {"/undrain", ON(SOCKET), .change = post_undrain, .input = &page_takes_undrain,
     .what = "POST ?service=NAME ends a drain. /drain lists it as returning until the service is healthy, "
     "or until a few seconds after &deadline=0s."},
    {"/drain/preview", ON(SOCKET), page_drain_preview, .change = post_drain_preview, .input = &page_takes_preview,
     .what = "?service=NAME lists what this drain would leave without an instance, and who would bypass it. POST "
     "also makes the instances a last resort for 2 s, so that a drain on another host does not count on them."},
    {"/heartbeat", ON(SOCKET), .change = post_heartbeat, .input = &page_takes_heartbeat,
     .what = "POST ?service=NAME reports a service as healthy, or with &failure=TEXT as unhealthy."},
    {"/stop", ON(SOCKET), .change = post_stop, .input = &page_takes_nothing,
     .what = "POST by root stops the agent as SIGTERM does, and returns its process ID."},
    {"/tunnel", ON(SOCKET), page_tunnel,
     .what = "?to=HOST:PORT connects the server of this host past the rules of the mesh."},
    {"/capture/test", ON(SOCKET), .change = post_test, .input = &page_takes_nothing,
     .what = "POST starts the self-test. It has ended when captureTest.runs of /status reaches runs of "
     "the response."},
    {"/capture/release", ON(SOCKET), .change = post_release, .input = &page_takes_port,
     .what = "POST ?port=N performs weft agent release --port N."},
    {"/capture/confirm", ON(SOCKET), .change = post_confirm, .input = &page_takes_nothing,
     .what = "POST performs weft agent confirm."},
};

/* Return the pages of the core, then those of the modules, and then NULL. */
static const struct page *page_at(size_t i)
{
    return i < COUNT(pages) ? &pages[i] : page_of_modules(i - COUNT(pages));
}

static void page_index(struct agent_parts *a, struct serve_request *r)
{
    const struct page *page;
    struct buf b;

    (void)a;
    buf_init(&b, 8192);
    for (size_t i = 0; (page = page_at(i)); i++)
        buf_printf(&b, "%-20s %s\n", page->path, page->what);
    serve_answer(r, 200, "text/plain", buf_str(&b));
    buf_done(&b);
}

void admin_reference(struct buf *out)
{
    const struct page *page;

    buf_adds(out, "\n## Agent\n\nAll pages are on `/run/weft/agent.sock`, and some also at "
                  "addresses of [agent.ini](settings.md#agentini).\n\n"
                  "| Page | Also at | Description |\n|---|---|---|\n");
    for (size_t i = 0; (page = page_at(i)); i++) {
        unsigned faces = page->faces;

        buf_printf(out, "| `%s` | %s%s%s | %s |\n", page->path, faces & ON(ADMIN) ? "admin" : "",
                   faces & ON(METRICS) ? ", metrics" : "", faces & ON(HEALTH) ? ", health" : "",
                   page->what);
    }
}

/* shapes.yaml has the input that no table describes. */
static void write_input(struct openapi *o, const struct node *entry, const struct page_input *input)
{
    json_array(&o->writer, "parameters");
    for (const struct request_member *m = input->query; m && m->name; m++)
        openapi_write_query_parameter(o, m, false);
    openapi_write_parameters(o, entry);
    json_end(&o->writer);
    if (input->body)
        openapi_write_members(o, input->body, entry, false);
    else
        openapi_write_body(o, entry);
}

void admin_write_openapi(struct buf *out)
{
    static const char *const methods[] = {"GET", "POST"};
    const struct page *page;
    struct openapi o;

    openapi_begin(&o, admin_shapes, out);
    for (size_t i = 0; (page = page_at(i)); i++) {
        json_object(&o.writer, page->path);
        for (size_t k = 0; k < COUNT(methods); k++) {
            const struct node *entry = openapi_find(&o, methods[k], page->path);

            if (!entry)
                continue;
            openapi_begin_operation(&o, methods[k], page->path, node_text(entry, "summary"),
                                    page->what);
            json_flag(&o.writer, "x-weft-socket-only", page->faces == ON(SOCKET));
            write_input(&o, entry, k > 0 && page->input ? page->input : &page_takes_nothing);
            openapi_end_operation(&o, entry);
        }
        json_end(&o.writer);
    }
    openapi_begin_components(&o);
    openapi_end(&o);
}

/* A page of another site must not read these through a name that points to 127.0.0.1: only IP addresses, localhost and the names
 * that agent.ini allows. */
static bool host_is_allowed(const struct agent_parts *a, const struct serve_request *r)
{
    struct str host = http_host_name(r->head->authority);
    struct addr ip;

    return r->uid >= 0 || host.n == 0 || str_eq_nocase(host, STR("localhost")) ||
           addr_parse_ip(host, &ip) || agent_has_page_host(&a->state->settings, host);
}

static void serve_page(const struct page *page, struct agent_parts *a, struct serve_request *r)
{
    struct page_query query;
    struct arena arena;

    arena_init(&arena);
    if (page->change && str_eq(r->method, STR("POST"))) {
        if (page_input_check(page->input, r, &arena, &query))
            page->change(a, r, &query);
    } else if (page->read) {
        page->read(a, r);
    } else {
        serve_answer(r, 405, "text/plain", arena_printf(&arena, "%s needs POST\n", page->path));
    }
    arena_done(&arena);
}

static void handle(struct serve_request *r)
{
    struct face *f = r->owner;
    const struct page *page;

    r->api = "agent";
    if (f->bit != ON(HEALTH) && !host_is_allowed(f->agent, r)) {
        serve_answer(r, 403, "text/plain",
                     STR("this port accepts IP addresses, localhost and the names in page_hosts of agent.ini as Host, so that no other "
                         "website can read it through a name of its own\n"));
        return;
    }
    for (size_t i = 0; (page = page_at(i)); i++) {
        if (!(page->faces & f->bit) || !str_eq(r->path, str_from(page->path)))
            continue;
        if (!str_eq(r->method, STR("GET")) && !str_eq(r->method, STR("HEAD")) &&
            !str_eq(r->method, STR("POST"))) {
            serve_answer(r, 405, "text/plain", STR("only GET\n"));
            return;
        }
        serve_page(page, f->agent, r);
        return;
    }
    serve_answer(r, 404, "text/plain", STR("no such page; / lists them\n"));
}

/* ---- assembly ---- */

/* A balancer that sends the PROXY header to a gateway may send it with its checks too. */
static bool allows_proxy_header(void *owner)
{
    const struct face *f = owner;
    const struct agent_state *a = f->agent->state;
    bool is_expected = false;

    if (f->bit != ON(HEALTH))
        return false;
    for (size_t i = 0; i < a->local.service_count; i++)
        is_expected |= a->local.services[i].takes_proxy_header;
    for (size_t i = 0; a->snapshot && i < a->snapshot->listener_count; i++)
        is_expected |= a->snapshot->listeners[i]->takes_proxy_header; /* by the MeshConfig */
    return is_expected;
}

static int open_face(struct admin *x, struct agent_parts *a, int which, int fd, struct err *err)
{
    struct serve_options o = {.handle = handle,
                              .owner = &x->faces[which],
                              .body_max = LIMIT_API_BODY_BYTES,
                              .connections_max = 256,
                              .allows_proxy_header = allows_proxy_header,
                              .server_name = "weft"};

    if (fd < 0)
        return -1;
    x->faces[which].agent = a;
    x->faces[which].bit = BIT((unsigned)which);
    x->faces[which].serve = serve_new(a->state->loop, fd, &o, err);
    return x->faces[which].serve ? 0 : -1;
}

/* Unless it is off. */
static int open_port(struct admin *x, struct agent_parts *a, int which, const struct addr *at,
                     struct err *err)
{
    if (!at->family)
        return 0;
    return open_face(x, a, which, serve_inherit_tcp(&a->state->inherited, at, err), err);
}

struct admin *admin_new(struct agent_parts *a, struct err *err)
{
    struct admin *x = mem_zalloc(sizeof(*x));
    int fd = inherit_take_path(&a->state->inherited, a->state->settings.socket_path);

    x->scrapes = scrapes_new(a);
    a->held = x->held = held_replies_new(a);
    x->tunnels = server_tunnels_new(a->state);
    if (fd < 0)
        fd = serve_listen_unix(a->state->settings.socket_path, 0660, err);
    if (open_face(x, a, FACE_SOCKET, fd, err) == 0 &&
        open_port(x, a, FACE_ADMIN, &a->state->settings.admin, err) == 0 &&
        open_port(x, a, FACE_METRICS, &a->state->settings.metrics, err) == 0 &&
        open_port(x, a, FACE_HEALTH, &a->state->settings.health, err) == 0)
        return x;
    admin_free(x);
    return NULL;
}

void admin_free(struct admin *x)
{
    if (!x)
        return;
    scrapes_free(x->scrapes);
    server_tunnels_free(x->tunnels);
    for (size_t i = 0; i < FACES; i++)
        serve_free(x->faces[i].serve);
    held_replies_free(x->held);
    mem_free(x);
}
