#include "cmd/agent/local/host_problems.h"

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/config/services.h"
#include "cmd/agent/containers/runtimes.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/dns/resolved.h"
#include "cmd/agent/firewall/firewall_gate.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/host/conntrack.h"
#include "cmd/agent/host/groups.h"
#include "cmd/agent/host/host_setup.h"
#include "cmd/agent/host/outbound.h"
#include "cmd/agent/host/saved_rules.h"
#include "cmd/agent/local/processes.h"
#include "cmd/agent/local/supplied_certs.h"
#include "cmd/agent/ports/app_address.h"
#include "cmd/agent/ports/container_guard.h"
#include "cmd/agent/ports/inbound_ports.h"
#include "cmd/agent/ports/moves.h"
#include "cmd/agent/ports/ports.h"
#include "cmd/agent/ports/retained_ports.h"
#include "cmd/agent/ports/ssh_ports.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/default_caller.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/format/findings.h"
#include "mesh/os/listening.h"
#include "mesh/os/local_address.h"
#include "mesh/os/port_holder.h"
#include "mesh/os/problems.h"
#include "mesh/schema/instance_state.h"
#include "mesh/snapshot/refusals.h"
#include "mesh/snapshot/snapshot.h"
#include "pki/creds.h"
#include "pki/lifetime.h"
#include "proxy/http/edge_headers.h"
#include "proxy/proxy.h"
#include "proxy/upstream/health/cluster_health.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/owner.h"

struct cluster_check {
    const struct agent_parts *agent;
    struct listening *listening;
    struct problems *problems;
};

static void check_capture(const struct agent_parts *a, struct problems *p)
{
    if (a->state->capture && capture_state(a->state->capture) == CAPTURE_REFUSED)
        problems_add(p, PROBLEM_CAPTURE_REFUSED,
                     "the kernel refuses the capture rules, so calls do not pass the agent; it "
                     "tries again: run weft doctor, and journalctl -u weft-agent "
                     "has the reason");
}

static void check_sshd(const struct agent_parts *a, struct problems *p)
{
    for (size_t i = 0; i < a->state->local.service_count; i++) {
        const struct local_service *s = &a->state->local.services[i];

        if (ssh_ports_conflict(a->ssh_ports, s))
            problems_add(p, PROBLEM_SSH_PORT,
                         "service %.*s/%.*s is not offered, because sshd listens at its port %u, "
                         "which is never captured: register another port",
                         STR_ARG(s->ns), STR_ARG(s->name), s->port);
    }
}

static void check_user(const struct local_service *s, struct problems *p)
{
    const struct caller_key *k = &s->calls;

    if (k->is_user_unknown)
        problems_add(p, PROBLEM_USER_UNKNOWN,
                     "the user directory does not say who %.*s is, the run_as user of service "
                     "%.*s/%.*s, so the mesh refuses calls from users that are not in /etc/passwd: "
                     "repair the directory, or write the user's number in services.d",
                     STR_ARG(k->user_name), STR_ARG(s->ns), STR_ARG(s->name));
    else if (k->has_user && k->user == CALLER_KEY_NOBODY)
        problems_add(p, PROBLEM_USER_UNKNOWN,
                     "this host has no user %.*s, so no program calls as service %.*s/%.*s: create "
                     "the user, or correct run_as in services.d",
                     STR_ARG(k->user_name), STR_ARG(s->ns), STR_ARG(s->name));
}

static void check_callers(const struct agent_parts *a, struct problems *p)
{
    for (size_t i = 0; i < a->state->local.service_count; i++) {
        const struct local_service *s = &a->state->local.services[i];
        const char *why = s->calls.unit.n ? owner_why_no_units() : NULL;

        check_user(s, p);
        if (why)
            problems_add(p, PROBLEM_UNIT_UNIDENTIFIED,
                         "the mesh refuses all calls that may be those of %.*s, the unit of "
                         "service %.*s/%.*s, because %s",
                         STR_ARG(s->calls.unit), STR_ARG(s->ns), STR_ARG(s->name), why);
    }
}

static void check_resolved(const struct agent_parts *a, struct problems *p)
{
    if (a->state->capture && a->state->settings.dns && resolved_is_too_old())
        problems_add(p, PROBLEM_RESOLVED_TOO_OLD, RESOLVED_TOO_OLD ": " RESOLVED_TOO_OLD_REMEDY);
}

/* Certificates are renewed after a sixth of their lifetime, so at half of it many attempts have
 * failed. */
static void check_certificates(const struct agent_parts *a, struct problems *p)
{
    const struct creds *host = a->certs ? certs_host(a->certs) : NULL;
    int64_t now_ms = loop_wall_ms(a->state->loop),
            end_ms = a->certs ? certs_earliest_ms(a->certs) : 0, life_ms;

    if (!host || !end_ms)
        return;
    life_ms = creds_not_after_ms(host) -
              lifetime_issued_ms(creds_not_before_ms(host), creds_not_after_ms(host));
    if (end_ms - now_ms > life_ms / 2)
        return;
    if (end_ms <= now_ms)
        problems_add(p, PROBLEM_CERTIFICATE_EXPIRED,
                     "a certificate has expired, and others refuse calls: bring back the "
                     "connection to the server; then it is renewed by itself");
    else
        problems_add(p, PROBLEM_CERTIFICATE_NOT_RENEWED,
                     "a certificate ends in %lld minutes and could not be renewed: bring back the "
                     "connection to the server; then it is renewed by itself",
                     (long long)((end_ms - now_ms) / 60000));
}

static void check_reload(const struct agent_parts *a, struct problems *p)
{
    const char *why = agent_reload_problem(a->state);

    if (*why)
        problems_add(p, PROBLEM_RELOAD_REFUSED,
                     "the last reload was refused, and what was before is in force: %s; then "
                     "systemctl reload weft-agent",
                     why);
    if (*a->state->unused_settings)
        problems_add(p, PROBLEM_RESTART_NEEDED,
                     "agent.ini has changes that a reload does not apply (%s): systemctl restart "
                     "weft-agent",
                     a->state->unused_settings);
}

/* Such an address may be right: that of NAT, a floating one, or that of another machine. */
static void note_foreign_addresses(const struct agent_parts *a, struct problems *p)
{
    const struct agent_state *s = a->state;
    char text[ADDR_TEXT_MAX];

    if (s->settings.address.family && !local_address_exists(&s->settings.address))
        problems_add(p, PROBLEM_NOTE_SETTINGS,
                     "this host does not have the address %s of agent.ini, at which others call "
                     "it: correct it, unless NAT leads from there to this host",
                     addr_format_ip(&s->settings.address, text));
    for (size_t i = 0; i < s->self.service_count; i++) {
        const struct local_service *x = &s->self.services[i];

        if (x->is_gateway || !x->app.family || addr_is_loopback(&x->app) ||
            addr_same_ip(&x->app, &s->self.address) || x->calls.container_count > 0 ||
            runtimes_find(a->state->runtimes, x) || local_address_exists(&x->app))
            continue;
        problems_add(p, PROBLEM_NOTE_SETTINGS,
                     "this host does not have the address %s, to which it passes the calls of "
                     "service %.*s/%.*s: correct the service's address, unless its program is "
                     "reached there",
                     addr_format_ip(&x->app, text), STR_ARG(x->ns), STR_ARG(x->name));
    }
}

/* A gateway listens there all the same, so a mistake would not show otherwise. */
static void note_absent_binds(const struct agent_parts *a, struct problems *p)
{
    const struct snapshot *s = a->state->snapshot;
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; s && i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        if (l->kind != LISTENER_GATEWAY || l->socket.n || addr_is_any(&l->at) ||
            addr_is_loopback(&l->at) || local_address_exists(&l->at))
            continue;
        problems_add(p, PROBLEM_NOTE_SETTINGS,
                     "this host does not have the address %s, at which its gateway listens on port "
                     "%u: correct bind in the Gateway, unless it is a floating address",
                     addr_format_ip(&l->at, text), l->at.port);
    }
}

static void note_misnamed(const struct agent_parts *a, struct problems *p)
{
    struct findings f;
    struct arena arena;

    arena_init(&arena);
    findings_init(&f, &arena);
    if (a->state->settings.config_dir)
        services_warn_of_misnamed(
            arena_printf(&arena, "%s/services.d", a->state->settings.config_dir), &f);
    for (const struct finding *x = f.first; x; x = x->next)
        problems_add(p, PROBLEM_NOTE_SETTINGS, "%.*s", STR_ARG(x->detail));
    arena_done(&arena);
}

static void check_standalone(const struct agent_parts *a, struct problems *p)
{
    if (a->state->standalone_problem[0])
        problems_add(
            p, PROBLEM_DOCUMENTS_REFUSED,
            "the last change of the documents is refused, and what was before is in force: "
            "%s; correct it",
            a->state->standalone_problem);
}

static void check_membership(const struct agent_parts *a, struct problems *p)
{
    if (a->link && agent_member_is_outdated(a->state->settings.state_dir, &a->state->member))
        problems_add(p, PROBLEM_JOINED_AGAIN,
                     "this host has joined again, but the agent still runs with the earlier "
                     "membership: systemctl restart weft-agent");
}

static void check_server(const struct agent_parts *a, struct problems *p)
{
    if (a->state->uplink && a->state->uplink->is_diverged)
        problems_add(p, PROBLEM_SERVER_DIVERGED,
                     "the server is or may be behind its hosts, so this one %s: apply the missing "
                     "documents, or give them up with weft agree on the server",
                     a->state->snapshot ? "keeps its rules" : "gets no rules");
}

static bool is_of_this_host(const struct agent_parts *a, const struct addr *at)
{
    bool is_ours = addr_is_loopback(at) || addr_same_ip(at, &a->state->self.address);

    for (size_t i = 0; i < a->state->self.address_count && !is_ours; i++)
        is_ours = addr_same_ip(at, &a->state->self.addresses[i]);
    return is_ours;
}

static bool is_deregistered(const struct agent_parts *a, const struct addr *app)
{
    for (size_t i = 0; i < a->state->local.service_count; i++) {
        const struct local_service *s = &a->state->local.services[i];

        if (s->app.port == app->port)
            return instance_state_of(s->withdrawn) == INSTANCE_DEREGISTERED;
    }
    return false;
}

/* Report an application that does not listen now; past failures do not matter. The sockets of
 * containers are not visible here. */
static void check_application(const struct agent_parts *a, struct listening *listening,
                              const struct cluster *c, struct problems *p)
{
    char at[ADDR_TEXT_MAX];

    if (is_of_this_host(a, &c->local) && !is_deregistered(a, &c->local) &&
        !port_is_open(listening, &c->local))
        problems_note(p,
                      "nothing listens at %s, where service %.*s is called: start the application",
                      addr_format(&c->local, at), STR_ARG(c->service_name));
}

/* The snapshot has the application's address, which a Sidecar may have changed. */
static void check_addresses(const struct agent_parts *a, struct listening *listening,
                            struct problems *p)
{
    const struct snapshot *rules = a->state->snapshot;

    for (size_t i = 0; rules && i < a->state->self.service_count; i++) {
        struct local_service s = a->state->self.services[i];
        const struct listener *l =
            s.listen.family ? snapshot_bound(rules, &s.listen) : snapshot_inbound(rules, s.port);
        const struct cluster *c = l ? snapshot_cluster(rules, l->cluster) : NULL;

        if (!c || c->local_socket.n || !is_of_this_host(a, &c->local))
            continue;
        s.app = c->local;
        app_address_check(listening, &s, a->state->settings.state_dir,
                          !l->is_bound && !c->keeps_destination && !listener_refuses_callers(l), p);
    }
}

static void check_balancers(const struct agent_parts *a, struct problems *p)
{
    const struct snapshot *rules = a->state->snapshot;
    bool lacks = false;

    for (size_t i = 0; rules && i < rules->listener_count; i++)
        lacks |= edge_lacks_balancers(rules->listeners[i]);
    if (lacks)
        problems_add(p, PROBLEM_BALANCER_UNLISTED, EDGE_LACKS_BALANCERS);
}

static void check_cluster(void *arg, const struct cluster_health *h)
{
    struct str service = h->cluster->service_fqdn.n ? h->cluster->service_fqdn : h->cluster->name;
    size_t bad = h->ejected + h->unreachable;
    const struct cluster_check *check = arg;
    struct problems *p = check->problems;

    if (h->cluster->kind == CLUSTER_LOCAL)
        check_application(check->agent, check->listening, h->cluster, p);
    else if (bad > 0)
        problems_note(p,
                      "%zu of %zu endpoints of %.*s are used last or not at all, for calls to them "
                      "failed: weft tap --failed --service %.*s shows why",
                      bad, h->endpoints, STR_ARG(service), STR_ARG(service));
    if (h->unhealthy > 0)
        problems_note(p,
                      "%zu of %zu endpoints of %.*s are used although they are unhealthy, because "
                      "fewer than minHealthPercent are healthy",
                      h->unhealthy, h->endpoints, STR_ARG(service));
    if (h->avoided > 0)
        problems_note(p,
                      "%zu of %zu endpoints of %.*s are avoided, because they fail or are slow: "
                      "weft explain %.*s %.*s on the server says which",
                      h->avoided, h->endpoints, STR_ARG(service),
                      STR_ARG(check->agent->state->self.host), STR_ARG(service));
}

static void check_endpoints(const struct agent_parts *a, struct listening *listening,
                            struct problems *p)
{
    proxy_health(a->state->proxy, check_cluster, &(struct cluster_check){a, listening, p});
}

/* The other warnings are about how a document is written, and weft apply has shown them. */
void host_problems_set_warnings(struct agent_parts *a, const struct findings *f)
{
    problems_done(&a->warnings);
    for (const struct finding *x = f->first; x; x = x->next) {
        if (x->code == FIND_NOT_PERMITTED)
            problems_add(&a->warnings, PROBLEM_TLS_UNUSABLE, "%.*s", STR_ARG(x->detail));
        if (x->severity != SEVERITY_WARNING ||
            (x->code != FIND_CONFLICT && x->code != FIND_REFERENCE))
            continue;
        if (x->code == FIND_CONFLICT && str_eq(x->pointer, STR("/spec/servers")))
            problems_add(&a->warnings, PROBLEM_GATEWAY_LEFT_OUT,
                         "%.*s: %.*s; correct the Gateway, or supply what it names",
                         STR_ARG(x->object), STR_ARG(x->detail));
        else
            problems_note(&a->warnings, "%.*s%s%.*s", STR_ARG(x->object), x->object.n ? ": " : "",
                          STR_ARG(x->detail));
    }
}

void host_problems(const struct agent_parts *a, struct problems *p)
{
    struct listening listening = {0};

    ports_problems(a->ports, p);
    check_capture(a, p);
    if (a->state->capture)
        conntrack_problems(CONNTRACK_PROC, p);
    saved_rules_problems(a->saved_rules, p);
    host_setup_problems(a->host_setup, p);
    processes_problems(a, p);
    outbound_problems(a->outbound, a->state, p);
    check_sshd(a, p);
    check_callers(a, p);
    check_resolved(a, p);
    check_certificates(a, p);
    supplied_certs_problems(a, p);
    check_reload(a, p);
    note_foreign_addresses(a, p);
    note_absent_binds(a, p);
    check_balancers(a, p);
    note_misnamed(a, p);
    check_standalone(a, p);
    check_membership(a, p);
    check_server(a, p);
    groups_problems(a->groups, p);
    EACH_MODULE (m, a->state, problems)
        m->hooks->problems(m->self, p);
    container_guard_problems(a->container_guard, p);
    firewall_gate_problems(a->firewall_gate, p);
    if (tls_lowest_version() == 13)
        problems_note(p, "openssl.cnf requires TLS 1.3; callers that lack its groups fail, or call "
                         "by address in plaintext unless the service is STRICT");
    coverage_problems(a->state->coverage, p);
    transition_problems(a->state->transition, p);
    inbound_ports_problems(a->state, a->ssh_ports, p);
    retained_ports_problems(a->retained_ports, p);
    health_problems(a->health, p);
    drains_problems(a->drains, p);
    default_caller_problems(a->state->default_caller, p);
    check_addresses(a, &listening, p);
    moves_problems(a->state->moves, p);
    check_endpoints(a, &listening, p);
    state_dir_problems(a->state->files, p);
    problems_add_all(p, &a->warnings);
    problems_add_raised(p);
    listening_done(&listening);
}

void problems_write(const struct agent_parts *a, struct json_writer *w)
{
    struct problems p = {0};

    host_problems(a, &p);
    json_strs(w, "problems", p.problems.items, p.problems.count);
    json_strs(w, "problemCodes", p.problems.codes, p.problems.count);
    json_strs(w, "notes", p.notes.items, p.notes.count);
    json_strs(w, "noteCodes", p.notes.codes, p.notes.count);
    problems_done(&p);
}
