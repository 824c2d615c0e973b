/* weft doctor: checks of the host's firewall. */
#include <stdio.h>
#include <unistd.h>

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/config/services.h"
#include "cmd/agent/containers/translation.h"
#include "cmd/agent/firewall/firewall_inbound.h"
#include "cmd/agent/ruleset/firewall.h"
#include "cmd/host/doctor/doctor.h"
#include "cmd/host/doctor/preview.h"
#include "mesh/base/limits.h"
#include "mesh/format/ini.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/schema/container_port.h"

#define NAMED_PORTS_MAX  8u /* in one finding */
#define SERVER_INI_BYTES (1u << 20)

struct firewall_check {
    struct doctor *doctor;
    struct ruleset *rules;
    struct firewall_callers callers;
    bool uses_iptables;
    size_t port_count, admitted_count;
    struct str admitted; /* the first ports, as text */
    struct str ingress;  /* a chain that may drop and is not judged, or empty */
};

/* Chains that other meshes create with iptables, and leave behind. */
static const struct {
    const char *prefix, *mesh, *remedy;
} foreign_chains[] = {
    {"ISTIO_", "Istio", "pilot-agent istio-clean-iptables, or a restart of the machine"},
    {"KUMA_MESH_", "Kuma", "kumactl uninstall transparent-proxy, or a restart of the machine"},
    {"PROXY_INIT_", "Linkerd", "remove the chains, or restart the machine"},
    {"CONSUL_PROXY_", "Consul", "remove the chains, or restart the machine"},
};

static void check_redirects(struct doctor *d, struct str rules)
{
    for (size_t i = 0; i < COUNT(foreign_chains); i++) {
        if (!firewall_has_chain(rules, str_from(foreign_chains[i].prefix)))
            continue;
        doctor_report(d, DOCTOR_WARNING, "other-redirects",
                      "there are rules of %s that redirect connections", foreign_chains[i].mesh);
        doctor_remedy(d, "%s", foreign_chains[i].remedy);
    }
}

/* Collects the callers of `host`; family 0 stands for the host's address in the mesh. Only a
 * running agent knows members. */
static void find_callers(const struct doctor *d, struct addr host, struct firewall_callers *out)
{
    const struct node *list = d->running ? node_get(d->running, STR("memberSample")) : NULL;
    struct addr members[FIREWALL_MEMBERS_MAX];
    size_t count = 0;

    for (const struct node *n = list ? list->first : NULL; n && count < COUNT(members); n = n->next)
        count += addr_parse_ip(n->text, &members[count]);
    if (!host.family)
        host = d->settings.address;
    if (!host.family)
        (void)!addr_parse_ip(str_from(d->member.address), &host); /* else it stays unknown */
    firewall_callers_init(out, &host, members, count, &d->member);
}

/* Sets the remedy for a refused port. The next container gets another port of its range. */
static void advise_admitting(struct doctor *d, const struct firewall_answer *a, uint16_t port)
{
    const uint16_t first = CONTAINER_PORT_FIRST;
    const uint16_t last = CONTAINER_PORT_FIRST + LIMIT_SERVICES_PER_HOST - 1;
    const bool is_in_range = d->settings.container_services.n > 0 && port >= first && port <= last;
    struct buf advice;

    buf_init(&advice, PROBLEM_TEXT_MAX);
    firewall_advise(a, is_in_range ? first : port, is_in_range ? last : port, &advice);
    doctor_remedy(d, "%.*s", STR_ARG(buf_str(&advice)));
    buf_done(&advice);
}

static void report_undecided(struct doctor *d, const char *id, struct str what, const char *cause)
{
    doctor_report(d, DOCTOR_SKIPPED, id, "it is not known whether %.*s is let in: %s",
                  STR_ARG(what), cause);
    doctor_remedy(d, "call it from another host");
}

/* Reports a port that is refused or undecided, and counts one that is admitted. */
static void judge_port(struct firewall_check *c, const struct firewall_callers *callers,
                       struct str what, const struct firewall_call *call, bool needs_callers)
{
    const struct firewall_answer a = firewall_judge_inbound(c->rules, callers, call);
    struct doctor *d = c->doctor;

    switch (a.verdict) {
    case RULESET_ADMITS:
        if (c->admitted_count++ < NAMED_PORTS_MAX)
            c->admitted = arena_printf(&d->arena, "%.*s%s%u", STR_ARG(c->admitted),
                                       c->admitted.n ? ", " : "", call->port);
        break;
    case RULESET_UNDECIDED:
        report_undecided(d, "firewall", what, a.cause);
        break;
    case RULESET_REFUSES:
        if (!needs_callers) {
            doctor_report(d, DOCTOR_FINE, "firewall",
                          "%.*s is closed to other hosts, and none is known in this mesh",
                          STR_ARG(what));
            break;
        }
        if (a.is_closed)
            doctor_report(d, DOCTOR_WARNING, "firewall", "%.*s is not let in from %s by %s",
                          STR_ARG(what), a.caller, a.cause);
        else
            doctor_report(d, DOCTOR_SKIPPED, "firewall",
                          "%.*s is open to some addresses only, and its callers are not known; it "
                          "is not let in from %s by %s",
                          STR_ARG(what), a.caller, a.cause);
        advise_admitting(d, &a, call->port);
        break;
    }
}

/* Checks the port of a service. `is_published`: NAT leads it to a container. */
static void check_port(struct firewall_check *c, struct str name, uint16_t port, bool is_published)
{
    struct doctor *d = c->doctor;
    struct str what = arena_printf(&d->arena, "port %u of service %.*s", port, STR_ARG(name));
    struct firewall_call call = {.port = port, .is_copied = is_published && !c->uses_iptables};
    struct addr called = c->callers.host;

    c->port_count++;
    called.port = port;
    if (is_published && (!c->uses_iptables || d->settings.firewall_checks) &&
        !translation_find(&called, d->settings.marks.own, &call.container)) {
        report_undecided(d, "firewall", what, "the address of its container was not found");
        return;
    }
    judge_port(c, &c->callers, what, &call, !c->callers.is_alone);
}

/* Checks the IP:PORT at which a gateway or the server listens, unless it is on loopback. */
static void check_listener(struct firewall_check *c, const char *owner, struct str address)
{
    struct firewall_callers callers;
    struct addr at;

    if (!addr_parse(address, &at) || addr_is_loopback(&at))
        return;
    c->port_count++;
    find_callers(c->doctor, addr_is_reachable(&at) ? at : (struct addr){0}, &callers);
    judge_port(c, &callers, arena_printf(&c->doctor->arena, "port %u of %s", at.port, owner),
               &(struct firewall_call){.port = at.port}, true);
}

static void check_gateways(struct firewall_check *c)
{
    const struct node *list = node_get(c->doctor->running, STR("gatewayAddresses"));

    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        check_listener(c, "a gateway", n->text);
}

/* Checks the port for agents, if this machine has a server. */
static void check_server(struct firewall_check *c)
{
    struct doctor *d = c->doctor;
    struct str path = arena_printf(&d->arena, "%s/server.ini", d->config_dir);
    struct ini_section *sections = NULL;
    struct findings ignored; /* the server reports them when it starts */
    struct err absent;
    struct buf text;

    findings_init(&ignored, &d->arena);
    buf_init(&text, SERVER_INI_BYTES);
    if (file_read(path.p, &text, &absent) == 0)
        (void)!ini_read(buf_str(&text), path, &d->arena, &sections, &ignored);
    for (const struct ini_section *s = sections; s; s = s->next) {
        for (const struct ini_entry *e = s->first; e; e = e->next) {
            if (str_eq(s->type, STR("server")) && str_eq(e->key, STR("listen")))
                check_listener(c, "the server", str_trim(ini_cut_comment(e->text)));
        }
    }
    buf_done(&text);
}

static void check_running_services(struct firewall_check *c)
{
    const struct node *services = node_get(c->doctor->running, STR("services"));
    uint64_t port;

    for (const struct node *n = services ? services->first : NULL; n; n = n->next) {
        if (str_uint(node_text(n, "port"), 1, UINT16_MAX, &port))
            check_port(c, node_text(n, "name"), (uint16_t)port, node_is_true(n, "published"));
    }
}

/* Does NAT lead the port to a container? The probe is sent only if a rule may do that. */
static bool nat_publishes(const struct firewall_check *c, uint16_t port)
{
    const struct agent_settings *s = &c->doctor->settings;
    struct addr called = c->callers.host, container;

    called.port = port;
    return called.family && s->capture != CAPTURE_OFF &&
           ruleset_may_refuse(c->rules, RULESET_PREROUTING_NAT) &&
           translation_find(&called, s->marks.own, &container) && !local_address_exists(&container);
}

static void check_declared_services(struct firewall_check *c)
{
    struct doctor *d = c->doctor;
    struct local_set local = {0};
    struct findings ignored; /* the agent reports them when it starts */

    if (!d->settings.config_dir)
        return;
    findings_init(&ignored, &d->arena);
    (void)!services_read(d->settings.config_dir, &d->settings, &c->callers.host, &d->arena, &local,
                         &ignored);
    for (size_t i = 0; i < local.service_count; i++) {
        const struct local_service *s = &local.services[i];

        if (s->port)
            check_port(c, s->name, s->port, nat_publishes(c, s->port));
    }
}

/* Reports what the judged chains admit, which is certain only if no other chain may drop. */
static void report_admitted(const struct firewall_check *c, struct str text)
{
    if (c->ingress.n == 0) {
        doctor_report(c->doctor, DOCTOR_FINE, "firewall", "%.*s", STR_ARG(text));
        return;
    }
    doctor_report(c->doctor, DOCTOR_SKIPPED, "firewall",
                  "the ingress %.*s may drop calls and was not checked; apart from that, %.*s",
                  STR_ARG(c->ingress), STR_ARG(text));
    doctor_remedy(c->doctor, "call this host from another one");
}

/* Without a service, says what becomes of a port that no rule names. */
static void check_unnamed_port(const struct firewall_check *c)
{
    struct firewall_answer a =
        firewall_judge_inbound(c->rules, &c->callers, &(struct firewall_call){.port = 0});

    if (a.verdict == RULESET_REFUSES)
        doctor_report(c->doctor, DOCTOR_FINE, "firewall",
                      "%s %.*s %.*s lets in only what it names: it has to name the ports of "
                      "services, too",
                      nft_family_name(a.refusal.family), STR_ARG(a.refusal.table),
                      STR_ARG(a.refusal.base_chain));
    else if (a.verdict == RULESET_UNDECIDED)
        report_undecided(c->doctor, "firewall", STR("a new service"), a.cause);
    else
        report_admitted(
            c,
            STR("the firewall lets in the ports that it does not name; no service has a port yet"));
}

static void check_services(struct firewall_check *c)
{
    char caller[ADDR_TEXT_MAX];

    if (c->doctor->running) {
        check_running_services(c);
        check_gateways(c);
    } else {
        check_declared_services(c);
    }
    check_server(c);
    if (c->port_count == 0)
        check_unnamed_port(c);
    else if (c->admitted_count == c->port_count)
        report_admitted(
            c,
            arena_printf(&c->doctor->arena, "the firewall lets in port%s %.*s%s from %s%s",
                         c->port_count > 1 ? "s" : "", STR_ARG(c->admitted),
                         c->port_count > NAMED_PORTS_MAX ? " and those of the other services" : "",
                         addr_format_ip(&c->callers.packets[0].from, caller),
                         c->callers.count > 1 ? " and the other hosts that were tried" : ""));
}

/* With iptables the firewall sees connections from these bridges at the agent's inbound port. */
static void check_bridges(const struct firewall_check *c)
{
    struct doctor *d = c->doctor;
    const uint16_t port = d->settings.inbound.port;
    struct firewall_callers bridged;
    struct bridges filtered;
    struct err err;

    if (d->settings.capture == CAPTURE_OFF)
        return;
    if (bridges_find_filtered(&filtered, &err)) {
        doctor_report(d, DOCTOR_SKIPPED, "bridges", "%s", err.text);
        doctor_remedy(d, "run weft doctor as root");
        return;
    }
    firewall_callers_on_bridges(&c->callers, &filtered, &bridged);
    /* One bridge that is refused is enough, so each is asked about alone. */
    for (size_t i = 0; c->uses_iptables && i < bridged.count; i++) {
        const struct firewall_callers one = {.packets = {bridged.packets[i]}, .count = 1};
        const char *name = bridged.packets[i].in.name;
        const struct firewall_answer a = firewall_judge_inbound(
            c->rules, &one, &(struct firewall_call){.translated_port = port});

        if (a.verdict == RULESET_ADMITS)
            continue;
        if (a.verdict == RULESET_UNDECIDED) {
            report_undecided(d, "bridges", arena_printf(&d->arena, "port %u from %s", port, name),
                             a.cause);
            return;
        }
        doctor_report(d, DOCTOR_WARNING, "bridges",
                      "with br_netfilter, connections to services by %s arrive at port %u, which "
                      "is not let in by %s",
                      name, port, a.cause);
        doctor_remedy(d, "let in TCP port %u from %s, or set capture = nftables in agent.ini", port,
                      name);
        return;
    }
    if (filtered.count > 0)
        doctor_report(d, DOCTOR_FINE, "bridges",
                      "br_netfilter is on, so connections to services by %s%s are captured by NAT",
                      filtered.names[0], filtered.count > 1 ? " and other bridges" : "");
}

/* A running agent reports these itself. */
static void check_conflicts(struct doctor *d)
{
    struct problems found = {0};

    if (d->running || !d->settings.config_dir || geteuid() != 0)
        return;
    preview_conflicts(&d->settings, &found);
    for (size_t i = 0; i < found.problems.count + found.notes.count; i++) {
        bool is_problem = i < found.problems.count;
        struct str remedy =
            is_problem ? found.problems.items[i] : found.notes.items[i - found.problems.count];
        struct str text;

        if (!str_next(&remedy, ';', &text))
            continue;
        doctor_report(d, DOCTOR_WARNING, "conflict", "%.*s", STR_ARG(text));
        doctor_remedy(d, "%.*s", STR_ARG(str_trim(remedy)));
    }
    problems_done(&found);
}

/* Reads the rules. Returns false, and reports why, if that fails. */
static bool read_rules(struct doctor *d, struct buf *rules)
{
    struct err err;

    if (geteuid() != 0) {
        doctor_report(d, DOCTOR_SKIPPED, "firewall", "only root sees its rules");
        doctor_remedy(d, "run weft doctor as root");
        return false;
    }
    if (nft_dump_read(rules, &err) == 0)
        return true;
    buf_clear(rules);
    doctor_report(d, DOCTOR_SKIPPED, "firewall", "%s", err.text);
    doctor_remedy(d, "look with the tools of the firewall whether the ports of services are open");
    return false;
}

void doctor_firewall(struct doctor *d)
{
    struct firewall_check c = {.doctor = d,
                               .uses_iptables = d->settings.capture == CAPTURE_IPTABLES};
    struct buf rules, ingress;
    bool is_read;

    if (d->running)
        c.uses_iptables = str_eq(node_text(d->running, "captureBackend"), STR("iptables"));
    buf_init(&rules, RULESET_BYTES);
    is_read = read_rules(d, &rules);
    c.rules = ruleset_new(buf_str(&rules));
    find_callers(d, (struct addr){0}, &c.callers);
    buf_init(&ingress, PROBLEM_TEXT_MAX);
    if (firewall_filters_ingress(buf_str(&rules), &ingress))
        c.ingress = buf_str(&ingress);
    if (is_read)
        check_services(&c);
    if (!d->proxy) { /* these concern capture */
        check_bridges(&c);
        check_redirects(d, buf_str(&rules));
        check_conflicts(d);
    }
    ruleset_free(c.rules);
    buf_done(&ingress);
    buf_done(&rules);
}

void doctor_print_closed_ports(const struct agent_settings *s)
{
    struct doctor d = {.settings = *s};
    struct err ignored; /* only root sees the rules, and a neighbour can stand for the servers */
    struct firewall_check c = {.doctor = &d,
                               .rules = ruleset_read(&ignored),
                               .uses_iptables = s->capture == CAPTURE_IPTABLES};

    if (!c.rules)
        return;
    arena_init(&d.arena);
    (void)!agent_member_read(s->state_dir, &d.member, &ignored);
    find_callers(&d, (struct addr){0}, &c.callers);
    check_declared_services(&c);
    for (const struct doctor_finding *f = d.first; f; f = f->next) {
        if (f->severity == DOCTOR_WARNING)
            printf("  warning    %.*s: %.*s\n", STR_ARG(f->text), STR_ARG(f->remedy));
    }
    agent_member_done(&d.member);
    arena_done(&d.arena);
    ruleset_free(c.rules);
}
