/* `weft agent run`: assemble the parts, and react to events. */
#include "cmd/agent/agent.h"

#include <malloc.h>
#include <signal.h>
#include <stdio.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/agent_private.h"
#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/capture/capture.h"
#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/revoked_hosts.h"
#include "cmd/agent/config/account_cache.h"
#include "cmd/agent/confinement.h"
#include "cmd/agent/dns/dns.h"
#include "cmd/agent/dns/names.h"
#include "cmd/agent/dns/resolved.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/health/withdrawals.h"
#include "cmd/agent/ports/container_guard.h"
#include "cmd/agent/containers/containers.h"
#include "cmd/agent/host/direct.h"
#include "cmd/agent/firewall/firewall_gate.h"
#include "cmd/agent/firewall/untracked.h"
#include "cmd/agent/host/conntrack.h"
#include "cmd/agent/host/groups.h"
#include "cmd/agent/host/host_setup.h"
#include "cmd/agent/host/programs.h"
#include "cmd/agent/host/saved_rules.h"
#include "cmd/agent/host/vrfs.h"
#include "cmd/agent/host/outbound.h"
#include "cmd/agent/ports/moves.h"
#include "cmd/agent/ports/ports.h"
#include "cmd/agent/ports/retained_ports.h"
#include "cmd/agent/host/reversed_flows.h"
#include "cmd/agent/firewall/self_test.h"
#include "cmd/agent/ports/ssh_ports.h"
#include "cmd/agent/link/link.h"
#include "cmd/agent/local/admin.h"
#include "cmd/agent/local/host_problems.h"
#include "cmd/agent/lookup/endpoint_names.h"
#include "cmd/agent/lookup/issuers.h"
#include "cmd/agent/lookup/tls_files.h"
#include "cmd/agent/restart/handover.h"
#include "cmd/agent/restart/master.h"
#include "cmd/agent/restart/report.h"
#include "cmd/agent/state/cache.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/default_caller.h"
#include "cmd/agent/state/former_addresses.h"
#include "cmd/agent/state/reserve.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/subscriptions.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/unreachable_file.h"
#include "cmd/cli/command.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/crash_record.h"
#include "mesh/os/deputy.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "mesh/os/notify.h"
#include "mesh/os/problems.h"
#include "mesh/schema/level.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/proxy.h"
#include "proxy/rpc/web_client.h"
#include "proxy/telemetry/calls/call_kinds.h"
#include "proxy/wire/tls.h"

#define SAVE_AGAIN_MS  5000
#define CLOSE_PORTS_MS 2000 /* that a reload waits for iptables */
#define CRYPTO_THREADS 1

/* ---- events ---- */

static void repair_capture(struct agent *a)
{
    struct err err;

    if (a->state.capture && a->state.snapshot && !a->state.is_stopping &&
        agent_apply_capture(a, &err))
        log_error("capture rules were not changed, will try again: %s", err.text);
}

static void follow_certificates(struct agent *a)
{
    if (transition_has_new_certificate(a->state.transition))
        agent_apply_services(a, false);
    agent_tell_modules(&a->state, MODULE_CERTS);
}

static void on_event(struct agent *a, enum agent_event event)
{
    switch (event) {
    case AGENT_INPUTS_CHANGED:
        agent_compile_again(a);
        break;
    case AGENT_FALLBACK_CHANGED:
        agent_apply_fallback(a);
        break;
    case AGENT_REFUSALS_CHANGED:
        agent_apply_services(a, false);
        link_report_soon(a->parts.link);
        break;
    case AGENT_CAPTURE_CHANGED:
        repair_capture(a);
        break;
    case AGENT_CONTAINERS_CHANGED:
    case AGENT_SOURCE_CHANGED:
        agent_apply_containers(a);
        break;
    case AGENT_CALLERS_KNOW:
        transition_on_callers_know(a->state.transition);
        agent_tell_modules(&a->state, MODULE_CALLERS_KNOW);
        break;
    case AGENT_OFFER_CHANGED:
        withdrawals_follow(a->state.withdrawals);
        host_changes_unsettle(&a->changes);
        agent_tell_modules(&a->state, MODULE_OFFER);
        if (a->parts.link)
            link_register(a->parts.link);
        link_send_problems(a->parts.link);
        break;
    case AGENT_STATUS_CHANGED:
        link_send_problems(a->parts.link);
        report_soon(a->report);
        break;
    case AGENT_NAMESPACE_CHANGED:
        agent_name_callers(a);
        certs_request_missing(a->parts.certs);
        agent_compile_again(a);
        agent_apply_containers(a); /* the services of modules may be in that namespace */
        break;
    case AGENT_CERTS_CHANGED:
        follow_certificates(a);
        link_report_soon(a->parts.link);
        agent_note_ready(a);
        break;
    case AGENT_HOST_CERT_CHANGED:
        follow_certificates(a); /* others may have come with it */
        if (a->parts.link)
            link_restart(a->parts.link);
        agent_note_ready(a);
        break;
    case AGENT_STATE_SAVED:
        handover_state(a->handover);
        break;
    }
}

static void settle_capture(struct agent *a, int wait_ms)
{
    struct err err;

    agent_unwatch_capture(a);
    if (capture_settle(a->state.capture, wait_ms, &err) == CAPTURE_REFUSED)
        log_error("capture rules were not changed, will try again: %s", err.text);
    agent_watch_capture(a);
    agent_note_ready(a);
    agent_acknowledge(a);
    report_soon(a->report);
}

static int reload_services(struct agent *a, struct err *err)
{
    if (agent_read_services(a, err))
        return -1;
    /* A port whose rules are not known is closed before the proxy changes, and before the reply. */
    if (a->state.capture && coverage_is_pending(a->state.coverage)) {
        agent_refresh_capture(a);
        settle_capture(a, CLOSE_PORTS_MS);
    }
    agent_apply_services(a, true);
    log_info("services.d reloaded services=%zu listeners=%zu", a->state.local.service_count,
             a->state.local.listener_count);
    return 0;
}

static int reload_standalone(struct agent *a, struct err *err)
{
    const char *problem;

    standalone_reload(a->standalone);
    problem = a->state.standalone_problem;
    return *problem ? err_set(err, ERR_INVALID, "%s", problem) : 0;
}

/* Of agent.ini the access log alone; what else it says needs a restart. */
static int reload_files(struct agent *a, struct err *err)
{
    struct agent_settings s;
    int fd, rc;

    if (agent_settings_read(a->state.settings.config_dir, a->state.settings.state_dir,
                            a->state.settings.socket_path, a->state.settings.standalone_dir, &s,
                            err))
        return -1;
    err->code = ERR_NONE;
    fd = access_log_open(&a->access_log, s.access_log, err);
    rc = fd < 0 && err->code ? -1 : a->standalone ? reload_standalone(a, err) : reload_services(a, err);
    if (rc == 0) {
        access_log_use(&a->access_log, fd);
        a->state.settings.access_log =
            arena_str(&a->state.settings.arena, str_from(s.access_log)).p;
        agent_settings_compare(&a->state.settings, &s, a->state.unused_settings,
                               sizeof(a->state.unused_settings));
    } else if (fd >= 0) {
        (void)close(fd); /* nothing was written */
    }
    agent_settings_done(&s);
    return rc;
}

static int reload(struct agent *a, struct err *err)
{
    int rc;

    report_reloading(a->report);
    rc = reload_files(a, err);
    /* A standalone agent reads its folder by itself, too, and knows how that went. */
    (void)snprintf(a->state.reload_problem, sizeof(a->state.reload_problem), "%s",
                   rc && !*a->state.standalone_problem ? err->text : "");
    if (rc)
        log_error("nothing was reloaded, keeping what runs: %s", err->text);
    report_soon(a->report);
    return rc;
}

/* Each page of admin.c that changes something for longer than the process lives needs a line here. */
static void catch_up(struct agent *a)
{
    struct err err;

    drains_reload(a->parts.drains);
    health_reload(a->parts.health);
    outbound_reload(a->parts.outbound);
    agent_tell_modules(&a->state, MODULE_TAKE_OVER);
    if (reload_files(a, &err))
        log_warn("the files cannot be read again, keeping what was read at the start: %s", err.text);
}

static void take_signals(struct agent *a)
{
    struct signalfd_siginfo info;
    struct err err;

    while (read(a->signals.fd, &info, sizeof(info)) == (ssize_t)sizeof(info)) {
        if (info.ssi_signo == SIGUSR1)
            access_log_reopen(&a->access_log);
        else if (info.ssi_signo != SIGHUP)
            agent_stop(a);
        else if (!a->state.is_replaced)
            reload(a, &err);
    }
}

/* Worth keeping on the disk. A standalone agent's is there already. */
static bool has_state(const struct agent *a)
{
    return a->state.epoch && !a->standalone && !a->state.is_replaced;
}

/* Old endpoints on the disk admit nobody, but old documents may. */
static void save_cache(struct agent *a)
{
    const uint64_t documents = cache_digest_documents(&a->state);

    a->has_save_failed = cache_save(&a->state) != 0;
    if (a->has_save_failed && documents != a->last_documents)
        state_dir_set_outdated(a->state.files);
    a->last_documents = documents;
}

static void save_state(struct agent *a)
{
    if (!has_state(a))
        return;
    unreachable_file_save(&a->state);
    save_cache(a);
    if (a->has_save_failed)
        timer_in(&a->save_timer, SAVE_AGAIN_MS);
    handover_config_saved(a->handover);
}

static void run(struct task *t, unsigned notes)
{
    struct agent *a = CONTAINER(t, struct agent, task);

    if (notes & NOTE_SAVE) {
        const bool had_failed = a->has_save_failed;

        save_state(a);
        if (a->has_save_failed != had_failed) /* before the acknowledgement, for --wait */
            link_send_problems(a->parts.link);
        a->is_save_awaited = false;
        agent_acknowledge(a);
        malloc_trim(0); /* commits, and the text of the state, pass through many times the memory that they leave behind */
    }
    if (notes & NOTE_LISTINGS)
        agent_follow_listings(a);
    if (notes & NOTE_SIGNAL)
        take_signals(a);
    if (notes & NOTE_CAPTURE)
        settle_capture(a, 0);
    if (notes & NOTE_DRAIN)
        agent_drain(a);
}

/* ---- assembly ---- */

/* Where redirected connections of IPv6 arrive. The kernel may know IPv6 and have it switched off, everywhere or on lo alone. */
static bool has_loopback6(void)
{
    struct buf addresses;
    struct err err;
    size_t at;
    bool has;

    buf_init(&addresses, LIMIT_API_BODY_BYTES);
    has = file_read("/proc/net/if_inet6", &addresses, &err) == 0 &&
          str_find(buf_str(&addresses), STR("00000000000000000000000000000001 "), &at);
    buf_done(&addresses);
    return has;
}

static bool is_own_answer(void *arg, struct str name, const struct addr *at)
{
    const struct agent *a = arg;

    return a->parts.names && names_give(a->parts.names, name, at);
}

static void open_endpoint_names(struct agent *a)
{
    const struct endpoint_names_options o = {.loop = a->state.loop,
                                             .files = a->state.files,
                                             .resolv_conf = a->state.settings.resolv_conf,
                                             .mark = a->state.settings.marks.own,
                                             .changed = agent_take_addresses,
                                             .asked = agent_give_addresses,
                                             .is_own = is_own_answer,
                                             .arg = a};

    a->endpoint_names = endpoint_names_new(&o);
}

static int open_proxy(struct agent *a, struct err *err)
{
    struct proxy_options o = {.control = a->state.loop,
                              .workers = concurrency_open(&a->concurrency, &a->state.settings),
                              .crypto_threads = CRYPTO_THREADS,
                              .mark = a->state.settings.marks.own,
                              .connections_per_source = a->state.settings.connections_per_source,
                              .sheds_load = a->state.settings.shed_load,
                              .mesh_tls13 = a->state.settings.mesh_tls == MESH_TLS_13,
                              .prefers_tls13 = a->state.settings.mesh_tls == MESH_TLS_AUTO,
                              .multiplexes = a->state.settings.multiplex,
                              .inherited = &a->state.inherited,
                              .is_held = handover_is_taking(a->handover),
                              .need = agent_need_service,
                              .need_name = agent_need_name,
                              .need_keys = agent_need_keys,
                              .need_arg = a,
                              .blocked = ports_blocked,
                              .web_tls = web_client_context};
    char modules[4096];

    (void)snprintf(
        modules, sizeof(modules), "%s/modules",
        a->state.settings.state_dir); /* a longer path cannot be used, and that is told */
    o.module_dir = modules;
    o.blocked_arg = a->parts.ports = ports_new(&a->state);
    err->code = ERR_NONE;
    a->access_log.fd = access_log_open(&a->access_log, a->state.settings.access_log, err);
    if (a->access_log.fd < 0 && err->code)
        return -1;
    o.access_log_fd = a->access_log.fd;
    if (a->state.settings.capture) { /* nobody else is to connect there */
        o.outbound4 = a->state.settings.outbound;
        o.inbound4 = a->state.settings.inbound;
    }
    if (a->state.settings.capture && has_loopback6()) { /* redirects of the OUTPUT hook go to the
                                                     loopback address of the family */
        o.outbound6 = (struct addr){.family = 6, .port = a->state.settings.outbound.port};
        o.outbound6.ip[15] = 1;
        o.inbound6 = (struct addr){.family = 6, .port = a->state.settings.inbound.port};
    }
    a->state.proxy = proxy_new(&o, err);
    if (!a->state.proxy)
        return -1;
    handover_tickets(a->handover);
    a->parts.tls_files = tls_files_new(a->state.loop, a->state.proxy);
    a->issuers = issuers_new(&a->state);
    a->programs = programs_new(&a->state);
    open_endpoint_names(a);
    return 0;
}

static int open_names(struct agent *a, struct err *err)
{
    if (a->state.settings.dns)
        a->parts.names = names_new(&a->state, err);
    return a->state.settings.dns && !a->parts.names ? -1 : 0;
}

static int load_state(struct agent *a, struct err *err)
{
    struct resources r;
    struct findings f;
    struct arena arena;
    struct str epoch;
    uint64_t revision;
    int rc = -1;

    arena_init(&arena);
    findings_init(&f, &arena);
    resources_init(&r);
    if (a->state.is_replaced)
        revoked_hosts_restore(&a->state); /* what the successor refuses */
    if (cache_load(&a->state, &r, &epoch, &revision, &arena, err) == 0) {
        bool has_changed = coverage_begin_load(a->state.coverage);

        coverage_take_selectors(a->state.coverage, &r);
        if (a->state.is_replaced)
            transition_load(a->state.transition); /* what the successor serves */
        if (has_changed)
            agent_rebuild_self(a);
        if (has_changed || agent_commit_endpoints(a, &r, epoch, revision))
            rc = agent_compile_commit(a, &r, epoch, revision, &f);
        else
            rc = 0;
        coverage_end_load(a->state.coverage);
        if (rc)
            (void)findings_err(&f, err);
    }
    if (rc)
        resources_done(&r);
    arena_done(&arena);
    return rc;
}

/* An agent that serves goes on, rather than give way to one that cannot read what it has written. */
static int load_stored(struct agent *a, struct err *err)
{
    if (load_state(a, err) == 0 || err->code == ERR_MISSING)
        return 0;
    if (handover_is_taking(a->handover))
        return err_wrap(err, "the state of the agent that runs here cannot be used");
    log_error("the stored state cannot be used, waiting for a server: %s", err->text);
    return 0;
}

static int open_capture(struct agent *a, struct err *err)
{
    const struct firewall_facts *firewall;

    if (!a->state.settings.capture)
        return 0;
    a->state.capture = capture_inherit(a->state.settings.capture, handover_owner(a->handover), err);
    if (!a->state.capture)
        return -1;
    log_info("capture by %s: %.*s", capture_backend(a->state.capture),
             STR_ARG(capture_why(a->state.capture)));
    proxy_show_callers(a->state.proxy, a->state.settings.marks.caller);
    a->parts.backstop = a->backstop = backstop_new(a->state.settings.state_dir);
    a->parts.saved_rules = saved_rules_new("");
    a->parts.vrfs = vrfs_new();
    if (capture_mode(a->state.capture) == CAPTURE_NFTABLES)
        a->parts.untracked = untracked_new(a->state.loop, CONNTRACK_PROC);
    a->parts.retained_ports = retained_ports_new(&a->state);
    a->parts.outbound = outbound_new(&a->state);
    a->parts.containers = containers_new(&a->state);
    firewall = agent_loop_watch_kernel(a);
    a->parts.container_guard = container_guard_new(&a->state, a->parts.containers, firewall);
    a->parts.firewall_gate = firewall_gate_new(&a->state, firewall);
    a->parts.self_test = self_test_new(&a->state, a->parts.containers, firewall);
    a->direct = direct_new(proxy_plaintext(a->state.proxy));
    a->reversed_flows = reversed_flows_new(a->state.loop);
    return 0;
}

/* What does not depend on where the configuration comes from. */
static int open_host(struct agent *a, struct err *err)
{
    if (open_capture(a, err))
        return -1;
    if (open_names(a, err))
        return -1;
    a->report = report_new(&a->state);
    return 0;
}

/* A lost address counts for a while, so that the move of a floating one leaves no gap in the status
 * of its Gateway. */
static void write_absent_binds(const struct agent *a, struct json_writer *w)
{
    const struct snapshot *s = a->state.snapshot;
    char text[ADDR_TEXT_MAX];
    struct buf words;

    buf_init(&words, LIMIT_OBJECT_BYTES);
    for (size_t i = 0; s && i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];
        struct addr ip = l->at;

        ip.port = 0;
        if (l->kind == LISTENER_GATEWAY && !l->socket.n && !addr_is_any(&l->at) &&
            !addr_is_loopback(&l->at) && !host_addresses_has(&a->addresses, &ip) &&
            !str_has_word(buf_str(&words), str_from(addr_format_ip(&l->at, text))) &&
            !local_address_exists(&l->at))
            buf_printf(&words, "%s ", text);
    }
    json_str_if(w, "absentBinds", buf_str(&words));
    buf_done(&words);
}

static void write_problems(struct agent *a, struct json_writer *w)
{
    problems_write(&a->parts, w);
    write_absent_binds(a, w);
    EACH_MODULE (m, &a->state, describe_host)
        m->hooks->describe_host(m->self, w);
    ports_write_taken(a->parts.ports, w);
    json_flag(w, "unsaved", a->has_save_failed);
}

static bool has_earlier_calls(const struct agent *a)
{
    for (size_t i = 0; i < HANDOVER_PREDECESSORS; i++) {
        if (handover_predecessor(a->handover, i))
            return true;
    }
    return a->has_restarted && loop_wall_ms(a->state.loop) - a->state.started_ms < CALL_KINDS_WINDOW_MS;
}

static int open_link(struct agent *a, struct err *err)
{
    const struct link_options o = {.certs = a->parts.certs,
                                   .health = a->parts.health,
                                   .drains = a->parts.drains,
                                   .ssh_ports = a->parts.ssh_ports,
                                   .commit = agent_take_commit,
                                   .is_in_force = agent_is_in_force,
                                   .has_earlier_calls = has_earlier_calls,
                                   .write_problems = write_problems};

    a->parts.link = link_new(&a->state, &o, err);
    return a->parts.link ? 0 : -1;
}

static bool is_at_sshd(struct agent *a, const struct local_service *s)
{
    return ssh_ports_conflict(a->parts.ssh_ports, s);
}

static bool has_certificate(struct agent *a, struct str identity)
{
    return a->parts.certs && certs_has(a->parts.certs, identity);
}

static int open_modules(struct agent *a, enum module_stage stage, struct err *err)
{
    for (struct module_slot *m = a->state.modules; m->hooks; m++) {
        if (m->hooks->stage != stage || (m->hooks->needs_server && a->standalone))
            continue;
        m->self = m->hooks->open(&a->parts, err);
        if (!m->self)
            return -1;
    }
    return 0;
}

void agent_close_modules(struct agent *a, enum module_stage stage)
{
    for (size_t i = AGENT_MODULES_MAX; i-- > 0;) {
        struct module_slot *m = &a->state.modules[i];
        void *self = m->self;

        if (!self || m->hooks->stage != stage)
            continue;
        m->self = NULL;
        m->hooks->close(self);
    }
}

static int open_health(struct agent *a, struct err *err)
{
    a->parts.drains = drains_new(&a->state);
    a->parts.health = health_new(&a->state, a->parts.drains);
    return open_modules(a, MODULE_WITH_HEALTH, err);
}

static int open_member(struct agent *a, struct err *err)
{
    if (agent_init_self(a, err))
        return -1;
    agent_name_callers(a);
    a->state.reserve = reserve_new(&a->state);
    a->state.default_caller = default_caller_new(&a->state);
    a->state.coverage = coverage_new(&a->state, is_at_sshd);
    a->state.transition = transition_new(&a->state, is_at_sshd, has_certificate);
    if (open_modules(a, MODULE_WITH_AGENT, err) || agent_read_services(a, err) ||
        handover_take(a->handover, err) || open_proxy(a, err))
        return -1;
    a->parts.certs = certs_new(&a->state, err);
    if (!a->parts.certs || open_host(a, err))
        return -1;
    /* Only now are the networks of containers known, in which added services may have callers. */
    if (a->state.local.file_service_count > a->state.local.written_count)
        agent_add_services(a);
    (void)agent_find_addresses(a, true); /* the first ones */
    if (open_health(a, err))
        return -1;
    unreachable_file_load(&a->state);
    a->former_addresses = former_addresses_new(&a->state);
    transition_load(a->state.transition);
    revoked_hosts_restore(&a->state); /* before anything is served */
    if (!handover_is_taking(a->handover))
        cache_distrust_outdated(&a->state);
    if (load_stored(a, err))
        return -1;
    a->last_documents = cache_digest_documents(&a->state);
    a->has_restarted = a->state.snapshot != NULL;
    certs_load_missing(a->parts.certs); /* of former services */
    if (!a->state.snapshot) { /* the ports of services wait for the first configuration */
        agent_rebuild_self(a);
        agent_refresh_capture(a);
    }
    if (!handover_is_taking(a->handover)) /* else catch_up() stores the states */
        health_follow(a->parts.health);
    if (open_link(a, err) || open_modules(a, MODULE_WITH_LINK, err))
        return -1;
    agent_tell_modules(&a->state, MODULE_STARTED);
    return 0;
}

static int open_standalone(struct agent *a, struct err *err)
{
    a->standalone = standalone_new(a, err);
    if (!a->standalone || agent_init_self(a, err) || open_modules(a, MODULE_WITH_AGENT, err) ||
        handover_take(a->handover, err) || open_proxy(a, err) || open_host(a, err) || open_health(a, err))
        return -1;
    return standalone_start(a->standalone, err);
}

static int open_parts(struct agent *a, struct err *err)
{
    agent_loop_init(a);
    for (size_t i = 0; agent_modules[i]; i++) {
        assert(i < AGENT_MODULES_MAX);
        a->state.modules[i].hooks = agent_modules[i];
    }
    a->parts.groups = groups_new(&a->state);
    a->state.moves = moves_new(&a->state);
    if (a->state.settings.capture)
        a->parts.ssh_ports = ssh_ports_new();
    if (a->state.settings.standalone_dir ? open_standalone(a, err) : open_member(a, err))
        return -1;
    if (tls_files_begin_serving(a->parts.tls_files, err) && handover_is_taking(a->handover))
        return err_wrap(err, "the agent that runs here may have a certificate that this one cannot read");
    a->parts.admin = admin_new(&a->parts, err);
    if (!a->parts.admin)
        return -1;
    a->parts.handover = a->handover;
    handover_serving(a->handover, a->report);
    a->parts.host_setup = host_setup_new(&a->state, a->parts.saved_rules, master_is_running() &&
                                         strcmp(a->state.settings.socket_path, SOCKET_PATH) == 0);
    host_setup_check(a->parts.host_setup);
    return 0;
}

static void close_parts(struct agent *a)
{
    report_free(a->report);
    a->report = NULL;
    self_test_free(a->parts.self_test);
    a->parts.self_test = NULL;
    agent_unwatch_capture(a);
    if (a->state.capture &&
        handover_is_taking(
            a->handover)) /* this one has failed, and the one before goes on with the rules */
        capture_leave(a->state.capture);
    else
        capture_close(a->state.capture, a->state.capture && !capture_has_guarded(a->state.capture));
    a->parts.backstop = NULL;
    a->parts.handover = NULL;
    backstop_free(a->backstop);
    untracked_free(a->parts.untracked);
    vrfs_free(a->parts.vrfs);
    host_setup_free(a->parts.host_setup);
    a->parts.host_setup = NULL;
    saved_rules_free(a->parts.saved_rules);
    a->parts.saved_rules = NULL;
    problem_clear(&a->backstop_problem);
    problem_clear(&a->guard_problem);
    handover_free(a->handover);
    inherit_done(&a->state.inherited);
    admin_free(a->parts.admin);
    agent_close_modules(a, MODULE_WITH_LINK);
    outbound_free(a->parts.outbound);
    a->parts.outbound = NULL;
    agent_close_modules(a, MODULE_WITH_HEALTH);
    agent_close_modules(a, MODULE_WITH_AGENT);
    health_free(a->parts.health);
    a->parts.health = NULL;
    drains_free(a->parts.drains);
    link_free(a->parts.link);
    a->parts.link = NULL;
    certs_free(a->parts.certs);
    names_free(a->parts.names);
    container_guard_free(a->parts.container_guard);
    a->parts.container_guard = NULL;
    containers_free(a->parts.containers);
    app_ports_done(&a->app_ports);
    loopback_apps_done(&a->loopback_apps);
    director_done(&a->director);
    direct_free(a->direct, loop_wall_ms(a->state.loop));
    reversed_flows_free(a->reversed_flows);
    endpoint_names_free(a->endpoint_names);
    issuers_free(a->issuers);
    programs_free(a->programs);
    concurrency_done(&a->concurrency);
    problem_clear(&a->not_built);
    problems_done(&a->parts.warnings);
    tls_files_free(a->parts.tls_files);
    if (a->state.proxy)
        proxy_free(a->state.proxy);
    firewall_gate_free(a->parts.firewall_gate);
    ports_free(a->parts.ports);
    if (has_state(a))
        save_cache(a);
    moves_free(a->state.moves);
    transition_free(a->state.transition);
    coverage_free(a->state.coverage);
    default_caller_free(a->state.default_caller);
    reserve_free(a->state.reserve);
    former_addresses_free(a->former_addresses);
    problem_clear(&a->pairs_problem);
    problem_clear(&a->lost_address);
    access_log_close(&a->access_log);
    ssh_ports_free(a->parts.ssh_ports);
    retained_ports_free(a->parts.retained_ports);
    standalone_free(a->standalone);
    snapshot_unref(a->state.snapshot);
    part_unref(a->state.listings);
    catalog_done(&a->state.catalog);
    resources_done(&a->state.held);
    subscriptions_done(&a->state);
    map_done(&a->state.refused);
    arena_done(&a->services_arena);
    arena_done(&a->self_arena);
    arena_done(&a->former_self_arena);
    mem_free(a->state.epoch);
    groups_free(a->parts.groups);
    agent_loop_done(a);
    mem_free(a->identity);
    mem_free(a->state.self.addresses);
}

static int catch_signals(struct agent *a, struct err *err)
{
    sigset_t set;
    int fd;

    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGHUP);
    sigaddset(&set, SIGUSR1);
    if (pthread_sigmask(SIG_BLOCK, &set, NULL) ||
        (fd = signalfd(-1, &set, SFD_NONBLOCK | SFD_CLOEXEC)) < 0)
        return err_errno(err, ERR_IO, "signals");
    watch_init(&a->signals, &a->task, fd, NOTE_SIGNAL, 0);
    watch_want(&a->signals, true, false);
    return 0;
}

static void stop_serving(struct agent *a)
{
    timer_stop(&a->save_timer);
    timer_stop(&a->drain_timer);
    timer_stop(&a->listings_timer);
    close_parts(a);
    watch_close(&a->signals);
    task_forget(&a->task);
}

static int start_serving(struct agent *a, struct err *err)
{
    char at[ADDR_TEXT_MAX];

    task_init(&a->task, a->state.loop, run);
    timer_init(&a->save_timer, &a->task, NOTE_SAVE);
    timer_init(&a->drain_timer, &a->task, NOTE_DRAIN);
    timer_init(&a->listings_timer, &a->task, NOTE_LISTINGS);
    if (catch_signals(a, err)) /* before threads start: they inherit the mask */
        return -1;
    if (open_parts(a, err)) {
        err->code = err->code ? err->code : ERR_IO;
        stop_serving(a);
        return -1;
    }
    state_file_remove(a->state.files, OTHER_PROXY_RECORD);
    agent_loop_start(a);
    report_soon(a->report);
    if (a->state.confinement.keeps_admin.code)
        log_info("the agent keeps CAP_NET_ADMIN, because %s", a->state.confinement.keeps_admin.text);
    log_info("agent runs version=%s host=%s address=%s services=%zu capture=%s dns=%s",
             WEFT_VERSION, a->state.member.name, addr_format_ip(&a->state.self.address, at),
             a->state.local.service_count,
             a->state.capture ? capture_backend(a->state.capture) : "off",
             a->parts.names ? "on" : "off");
    account_cache_serve(!a->standalone);
    return 0;
}

static unsigned step_predecessors(struct agent *a, enum port_step step, uint16_t port)
{
    return handover_step_port(a->handover, step, port);
}

static void end_named_in_predecessors(struct agent *a, uint64_t key, bool ends_http)
{
    handover_end_named(a->handover, key, ends_http);
}

static unsigned find_activity(struct agent *a)
{
    return proxy_activity(a->state.proxy) | handover_activity(a->handover);
}

static bool is_alive(struct agent *a)
{
    bool serves_names = names_are_alive(a->parts.names);

    return proxy_is_alive(a->state.proxy) && serves_names;
}

static bool write_page(struct agent *a, struct str name, struct buf *out)
{
    return a->parts.admin && admin_write_page(&a->parts, name, out);
}

static const struct agent_hooks hooks = {
    .step_predecessors = step_predecessors,
    .end_named_in_predecessors = end_named_in_predecessors,
    .activity = find_activity,
    .is_alive = is_alive,
    .notify = on_event,
    .subscribe = agent_request_service,
    .refresh_catalog = agent_read_catalog_again,
    .reload = reload,
    .write_page = write_page,
};

static const struct handover_hooks handover_hooks = {
    .save_state = save_state,
    .load_state = load_state,
    .catch_up = catch_up,
    .unwatch_capture = agent_unwatch_capture,
    .resume = agent_resume,
    .retire = agent_retire,
    .end_soon = agent_end_soon,
    .stop = agent_stop,
    .synced = agent_acknowledge,
};

static void free_agent(struct agent *a)
{
    if (a->state.loop) {
        state_dir_free(a->state.files);
        loop_free(a->state.loop);
    }
    agent_member_done(&a->state.member);
    agent_settings_done(&a->state.settings);
    deputy_stop();
    crash_record_close();
    mem_free(a);
}

static int read_settings_and_confine(struct agent_state *s, const struct agent_options *o,
                                     struct err *err)
{
    if (agent_settings_parse(o->config_dir, o->state_dir, o->socket_path, o->standalone_dir,
                             &s->settings, err))
        return -1;
    if (s->settings.ignored)
        LOG_AT(level_differs(s->settings.ignored) ? LOG_WARN : LOG_INFO, "agent.ini: %s",
               str_cstr(level_describe(s->settings.ignored, &s->settings.arena)));
    resolved_configure_async(&s->settings);
    if (confinement_apply(&s->settings, &s->confinement, err))
        return -1;
    return agent_settings_complete(&s->settings, err);
}

struct agent *agent_open(const struct agent_options *o, struct err *err)
{
    struct agent *a = MEM_NEW(struct agent);

    a->state.owner = a;
    a->state.hooks = &hooks;
    a->parts.state = &a->state;
    a->parts.app_ports = &a->app_ports;
    catalog_init(&a->state.catalog);
    resources_init(&a->state.held);
    map_init(&a->state.subscriptions);
    map_init(&a->state.refused);
    arena_init(&a->services_arena);
    a->access_log = (struct access_log_file){.agent = &a->state, .fd = -1};
    a->capture_watch.fd = -1;
    a->state.started_ms = clock_wall_ms();
    if (read_settings_and_confine(&a->state, o, err) == 0 &&
        (o->standalone_dir || agent_member_read(o->state_dir, &a->state.member, err) == 0) &&
        tls_start(a->state.settings.mesh_tls == MESH_TLS_13 ? 13 : 12, err) == 0 &&
        (a->state.loop = loop_new(err))) {
        crash_record_open(a->state.settings.socket_path, "agent",
                          notify_is_service() && !master_is_running());
        a->state.files = state_dir_new(a->state.settings.state_dir);
        a->handover = handover_connect(&a->state, &handover_hooks, o->replaces, err);
        if (a->handover && start_serving(a, err) == 0)
            return a;
    }
    free_agent(a);
    return NULL;
}

struct loop *agent_control_loop(const struct agent *a)
{
    return a->state.loop;
}

void agent_close(struct agent *a)
{
    stop_serving(a);
    free_agent(a);
}
