/* The loop that owns the state of the host.
 *
 *     event or period -> stale facts -> read them -> host_plan() -> apply -> settled
 *
 * Each change begins a generation. That is settled when nothing is left to wait for: it is in
 * force, saved, and known to the callers. This is computed when somebody asks, so it costs no
 * wakeup. */
#include "cmd/agent/agent_private.h"

#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/certs/certs.h"
#include "cmd/agent/config/caller_keys.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/dns/dns.h"
#include "cmd/agent/dns/names.h"
#include "cmd/agent/firewall/firewall_gate.h"
#include "cmd/agent/firewall/firewall_reader.h"
#include "cmd/agent/firewall/self_test.h"
#include "cmd/agent/firewall/untracked.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/host/direct.h"
#include "cmd/agent/host/host_plan.h"
#include "cmd/agent/host/host_setup.h"
#include "cmd/agent/host/network_changes.h"
#include "cmd/agent/host/programs.h"
#include "cmd/agent/host/routing_watch.h"
#include "cmd/agent/host/vrfs.h"
#include "cmd/agent/link/link.h"
#include "cmd/agent/ports/retained_ports.h"
#include "cmd/agent/ports/ssh_ports.h"
#include "cmd/agent/restart/handover.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/unreachable_file.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/mem.h"
#include "mesh/os/deputy.h"
#include "mesh/os/log.h"
#include "proxy/proxy.h"

#define PERIOD_MS 5000 /* for what changes without an event */

enum { NOTE_PERIOD = 1, NOTE_STALE = 2, NOTE_ROUTING = 4, NOTE_DEPUTY = 8 };

struct host_loop {
    struct agent *agent;
    struct host_changes *changes;
    struct task task;
    struct timer period;
    struct watch deputy; /* for its end */
    struct network_changes *network;
    struct firewall_reader *firewall; /* NULL: capture is off */
    struct routing_watch routing;     /* only with `firewall` */
    uint64_t settled;                 /* a generation */
};

/* ---- events ---- */

static void on_firewall(void *arg, unsigned news)
{
    struct host_loop *h = arg;

    firewall_gate_follow(h->agent->parts.firewall_gate, news);
    if (news & FIREWALL_READ)
        self_test_note_reading(h->agent->parts.self_test);
    if (news & FIREWALL_FOREIGN)
        host_changes_mark(h->changes, FACT_FIREWALL);
    if (news & FIREWALL_NEW_USERS)
        host_changes_mark(h->changes, FACT_FIREWALL_USERS);
}

static void on_routing(struct host_loop *h)
{
    routing_watch_take_events(&h->routing);
    /* Until this is done, a new routing rule may send captured packets astray. */
    if (h->agent->state.capture)
        capture_keep_routes(h->agent->state.capture);
    host_changes_mark(h->changes, FACT_ROUTING);
}

/* ---- facts ---- */

static void poll_firewall(struct host_loop *h)
{
    if (h->firewall)
        firewall_reader_poll(h->firewall, firewall_gate_check(h->agent->parts.firewall_gate));
}

static bool has_lost_rules(struct agent *a, bool has_network_changed)
{
    return !handover_has_lent(a->handover) &&
           (!capture_is_whole(a->state.capture, has_network_changed) ||
            !backstop_is_whole(a->backstop));
}

/* Reads the facts that no event announces, and returns those that have changed. Lost rules are
 * among them on purpose: a repair at once would fall between the commands of a script such as
 * "iptables -F; iptables -X", and make it fail. */
static unsigned read_polled_facts(struct agent *a, bool has_network_changed)
{
    struct agent_state *s = &a->state;
    unsigned changed = 0;

    if (!a->standalone &&
        caller_keys_find_users(s->local.services, s->local.service_count, &a->services_arena))
        changed |= FACT_USERS;
    if (a->parts.link && agent_find_addresses(a, has_network_changed))
        changed |= FACT_ADDRESSES;
    if (programs_poll(a->programs))
        changed |= FACT_LISTENERS;
    if (!s->capture)
        return changed;
    if (agent_find_applications(a))
        changed |= FACT_APP_ADDRESSES;
    if (ssh_ports_refresh(a->parts.ssh_ports))
        changed |= FACT_SSH_PORTS;
    if (has_lost_rules(a, has_network_changed))
        changed |= FACT_OWN_RULES;
    if (s->snapshot && app_ports_refresh(&a->app_ports, s->snapshot, &a->state.held_ports,
                                         a->parts.container_guard, s->settings.marks.own))
        changed |= FACT_LISTENERS;
    if (retained_ports_lost_program(a->parts.retained_ports))
        changed |= FACT_LISTENERS;
    if (vrfs_refresh(a->parts.vrfs, has_network_changed))
        changed |= FACT_VRFS;
    return changed;
}

/* Reads the facts that events have marked, and returns those that have changed. */
static unsigned read_stale_facts(struct host_loop *h)
{
    unsigned changed = host_changes_take(h->changes);

    if ((changed & FACT_ROUTING) && !routing_watch_read(&h->routing))
        changed &= ~(unsigned)FACT_ROUTING;
    return changed;
}

/* ---- applying them ---- */

static void tell_sshd(const struct agent *a)
{
    for (size_t i = 0; i < a->state.local.service_count; i++) {
        const struct local_service *s = &a->state.local.services[i];

        if (ssh_ports_conflict(a->parts.ssh_ports, s))
            log_error("service is not offered name=%.*s/%.*s: this host's sshd listens at port %u, "
                      "which is never captured",
                      STR_ARG(s->ns), STR_ARG(s->name), s->port);
    }
}

static void retry_logs(struct agent *a)
{
    if (a->access_log.wants_retry)
        access_log_reopen(&a->access_log);
    if (proxy_retry_logs(a->state.proxy))
        agent_compile_again(a);
}

static void check_forwarding(struct agent *a)
{
    struct dns_stats stats;

    if (!a->parts.names)
        return;
    names_stats(a->parts.names, &stats);
    self_test_note_failed_queries(a->parts.self_test, stats.failed);
}

static void apply_changes(struct agent *a, unsigned changed)
{
    const struct host_plan plan = host_plan(changed, a->standalone != NULL);
    struct err err;

    if (changed)
        host_changes_unsettle(&a->changes);
    if (changed & FACT_SSH_PORTS)
        tell_sshd(a);
    if (changed & FACT_USERS)
        log_info("the look-up of a run_as user has a new result");
    if (plan.reloads_folder)
        standalone_reload(a->standalone);
    if (plan.compiles)
        agent_apply_services(a, plan.registers);
    if (plan.repairs_capture && agent_apply_capture(a, &err))
        log_error("capture rules are not as wanted, will try again: %s", err.text);
    if (plan.updates_capture)
        agent_refresh_capture(a);
    if (plan.tests_capture)
        self_test_note_change(a->parts.self_test);
}

/* After a failure to save the configuration, its timer does this, in the right order. */
static void flush_files(struct agent *a)
{
    if (!a->has_save_failed && !a->state.is_replaced && !handover_has_lent(a->handover))
        state_dir_flush(a->state.files);
}

/* Does the periodic work of the parts. Its order does not matter. */
static void maintain_parts(struct agent *a, bool has_network_changed)
{
    untracked_check(a->parts.untracked);
    host_setup_check(a->parts.host_setup);
    if (a->parts.retained_ports)
        retained_ports_end_connections(a->parts.retained_ports);
    direct_poll(a->direct, loop_wall_ms(a->state.loop));
    names_check(a->parts.names, has_network_changed);
    check_forwarding(a);
    retry_logs(a);
    agent_tell_modules(&a->state, MODULE_PERIOD);
    agent_drop_idle_subscriptions(a);
    agent_review_former_addresses(a);
    if (!a->standalone)
        unreachable_file_save(&a->state);
    flush_files(a);
}

static void review_host(struct host_loop *h)
{
    struct agent *a = h->agent;
    const bool has_network_changed = network_changes_take(h->network, loop_now_ms(a->state.loop));
    const unsigned changed = read_polled_facts(a, has_network_changed);

    apply_changes(a, changed | read_stale_facts(h));
    agent_apply_containers(a);
    poll_firewall(h);
    maintain_parts(a, has_network_changed);
    agent_acknowledge(a); /* if a plan under way has ended without an answer */
    link_send_problems(a->parts.link);
}

static void run(struct task *t, unsigned notes)
{
    struct host_loop *h = CONTAINER(t, struct host_loop, task);

    if (notes & NOTE_DEPUTY)
        deputy_exit_without();
    if (notes & NOTE_ROUTING)
        on_routing(h);
    if (notes & NOTE_PERIOD) {
        timer_every(&h->period, PERIOD_MS);
        if (h->changes->is_followed)
            review_host(h);
        else
            poll_firewall(h);
    } else if ((notes & NOTE_STALE) && h->changes->is_followed) {
        apply_changes(h->agent, read_stale_facts(h));
    }
}

/* ---- the settled generation ---- */

/* Returns a set of enum host_wait. */
static unsigned find_waits(const struct agent *a)
{
    const struct agent_state *s = &a->state;
    const struct uplink *u = s->uplink;
    const enum host_setup_state setup = host_setup_state(a->parts.host_setup);
    const bool waits[HOST_WAITS] = {
        [WAIT_NO_SERVER] = u && (u->is_diverged || (!u->is_up && u->problem[0])),
        [WAIT_CAPTURE_REFUSED] = s->capture && capture_state(s->capture) == CAPTURE_REFUSED,
        [WAIT_NOT_BUILT] = a->not_built != NULL,
        [WAIT_NOT_SAVED] = a->has_save_failed && !a->is_save_awaited,
        [WAIT_NO_SETUP] = setup == HOST_SETUP_FAILED,
        [WAIT_CONFIGURATION] = !s->snapshot || coverage_is_pending(s->coverage),
        [WAIT_CERTIFICATES] = certs_are_awaited(a->parts.certs),
        [WAIT_CAPTURE] = s->capture && capture_state(s->capture) == CAPTURE_UNDER_WAY,
        [WAIT_PREDECESSORS] = handover_is_syncing(a->handover),
        [WAIT_HEALTH] = health_is_deciding(a->parts.health),
        [WAIT_CALLERS] = !s->is_host_stopping &&
                         (!uplink_callers_know(u) || link_owes_registration(a->parts.link) ||
                          transition_is_under_way(s->transition)),
        [WAIT_SETUP] = setup == HOST_SETUP_PENDING,
        [WAIT_FIREWALL] = firewall_reader_is_busy(a->host_loop->firewall),
        [WAIT_SELF_TEST] = a->changes.stale || self_test_is_busy(a->parts.self_test),
        [WAIT_SAVE] = a->is_save_awaited || (!a->standalone && a->save_timer.at_ms != 0),
    };
    unsigned set = 0;

    for (unsigned i = 0; i < HOST_WAITS; i++) {
        if (waits[i])
            set |= BIT(i);
    }
    return host_waits_reduce(set);
}

/* Does at once what would wait for a timer. A `generation` that this process has not given out
 * begins a new one, for which the whole host is read. */
static void settle(struct agent *a, uint64_t generation)
{
    struct host_loop *h = a->host_loop;

    if (!h->changes->is_followed)
        return;
    if (generation == 0 || generation > h->changes->generation) {
        host_changes_unsettle(&a->changes);
        if (a->has_save_failed)
            a->is_save_awaited = true; /* the disk may have room by now */
        agent_tell_modules(&a->state, MODULE_FLUSH);
        review_host(h);
    }
    apply_changes(a, read_stale_facts(h));
    firewall_reader_hurry(h->firewall);
    self_test_hurry(a->parts.self_test);
    if (host_setup_state(a->parts.host_setup) == HOST_SETUP_PENDING)
        host_setup_check(a->parts.host_setup); /* a request may wait for the one before */
    if (find_waits(a) & BIT(WAIT_SAVE))
        timer_in(&a->save_timer, 0);
}

static void write_settled(struct agent *a, struct json_writer *w)
{
    struct host_loop *h = a->host_loop;
    const unsigned waits = find_waits(a);

    if (waits == 0)
        h->settled = h->changes->generation;
    else if (h->settled == h->changes->generation)
        host_changes_unsettle(&a->changes);
    json_uint(w, "generation", h->changes->generation);
    json_uint(w, "settled", h->settled);
    json_array(w, "waitingFor");
    for (unsigned i = 0; i < HOST_WAITS; i++) {
        if (!(waits & BIT(i)))
            continue;
        json_object(w, NULL);
        json_cstr(w, "code", host_wait_kinds[i].code);
        json_cstr(w, "text", host_wait_kinds[i].text);
        json_flag(w, "blocked", host_wait_kinds[i].is_blocked);
        json_end(w);
    }
    json_end(w);
    if (!a->state.uplink)
        return;
    json_str_if(w, "lateCaller", str_from(a->state.uplink->late_caller));
    json_flag(w, "registering", a->state.uplink->is_registering);
}

/* ---- interface ---- */

const struct firewall_facts *agent_loop_watch_kernel(struct agent *a)
{
    struct host_loop *h = a->host_loop;
    const struct firewall_reader_options o = {.loop = a->state.loop,
                                              .judges_calls = a->state.settings.firewall_checks,
                                              .on_news = on_firewall,
                                              .arg = h};

    routing_watch_init(&h->routing, &h->task, NOTE_ROUTING);
    h->firewall = firewall_reader_new(&o);
    return firewall_reader_facts(h->firewall);
}

void agent_loop_init(struct agent *a)
{
    struct host_loop *h = a->host_loop = MEM_NEW(struct host_loop);

    nft_socket_keep(); /* without a free descriptor, the rules would seem to be gone */
    h->agent = a;
    h->changes = &a->changes;
    task_init(&h->task, a->state.loop, run);
    timer_init(&h->period, &h->task, NOTE_PERIOD);
    timer_init(&h->changes->soon, &h->task, NOTE_STALE);
    watch_init(&h->deputy, &h->task, deputy_end_fd(), NOTE_DEPUTY, 0);
    if (deputy_pid())
        watch_want(&h->deputy, true, false);
    h->network = network_changes_new();
    a->parts.settle = settle;
    a->parts.write_settled = write_settled;
}

void agent_loop_start(struct agent *a)
{
    a->changes.is_followed = true;
    timer_in(&a->host_loop->period, PERIOD_MS);
    tell_sshd(a);
}

void agent_loop_stop(struct agent *a)
{
    a->changes.is_followed = false;
}

void agent_loop_done(struct agent *a)
{
    struct host_loop *h = a->host_loop;

    (void)watch_detach(&h->deputy); /* it is borrowed */
    timer_stop(&h->period);
    timer_stop(&h->changes->soon);
    if (h->firewall)
        routing_watch_done(&h->routing);
    firewall_reader_free(h->firewall);
    network_changes_free(h->network);
    task_forget(&h->task);
    mem_free(h);
}
