/* The end of an agent: a stop, or retirement after a handover, which lasts as long as its
 * connections. */
#include "cmd/agent/agent_private.h"

#include <malloc.h>

#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/certs/certs.h"
#include "cmd/agent/containers/containers.h"
#include "cmd/agent/dns/names.h"
#include "cmd/agent/firewall/self_test.h"
#include "cmd/agent/firewall/untracked.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/host/direct.h"
#include "cmd/agent/link/link.h"
#include "cmd/agent/local/admin.h"
#include "cmd/agent/lookup/endpoint_names.h"
#include "cmd/agent/restart/handover.h"
#include "cmd/agent/restart/report.h"
#include "cmd/agent/state/unreachable_file.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/os/log.h"
#include "proxy/proxy.h"

#define DRAIN_MS        5000 /* the default of MeshConfig */
#define WITHDRAW_MS     300  /* for the withdrawal to reach other hosts */
#define DRAIN_LOOK_MS   20
#define LATE_MS         50   /* for connections redirected just before the rules were removed */
#define PREDECESSORS_MS 1000 /* extra time for predecessors, which learn of the stop later */
#define RETIRE_LOOK_MS  1000

static int64_t drain_ms(const struct agent *a)
{
    const struct mesh_config *m = catalog_mesh_config(&a->state.catalog);

    return m && m->proxy ? m->proxy->termination_drain_ns / 1000000 : DRAIN_MS;
}

/* ---- a stop ---- */

/* Stop capturing new connections. The rules for open ones stay until the drain ends. Those that
 * close guarded ports stay for good, so that a restart, even a failed one, does not open them. */
static void stop_capture(struct agent *a)
{
    struct err err;

    a->state.is_stopping = true;
    if (a->state.is_host_stopping)
        (void)agent_activity(&a->state); /* the last look may be long ago */
    if (!a->state.capture)
        return;
    agent_loop_stop(a); /* it would restore the rules */
    if (a->state.snapshot && agent_apply_capture(a, &err))
        log_warn("redirects stay until the end of the drain: %s", err.text);
}

void agent_stop(struct agent *a)
{
    if (a->state.is_replaced) {
        agent_end_soon(a);
        return;
    }
    /* Stop at once on a second request, or while a predecessor still serves. */
    if (a->drain_until_ms || handover_is_taking(a->handover)) {
        loop_stop(a->state.loop);
        return;
    }
    log_info("stopping: connections have %lld ms to end", (long long)drain_ms(a));
    report_stopping(a->report);
    handover_stopping(a->handover);
    if (!a->standalone)
        unreachable_file_save(&a->state);
    if (a->save_timer.at_ms)
        timer_in(&a->save_timer, 0);
    a->drain_until_ms = loop_now_ms(a->state.loop) + drain_ms(a);
    /* Other hosts switch to other endpoints before this one stops accepting. At a shutdown they
     * have done so. */
    timer_in(&a->drain_timer,
             uplink_is_up(a->state.uplink) && !a->state.is_host_stopping ? WITHDRAW_MS : 1);
    if (a->parts.link)
        link_withdraw(a->parts.link);
    agent_tell_modules(&a->state, MODULE_STOP);
}

/* Close the DNS sockets, which would block an agent that starts after a crash of the successor. */
static void drop_names(struct agent *a)
{
    if (!a->state.is_replaced || !a->parts.names || !names_are_idle(a->parts.names))
        return;
    names_free(a->parts.names);
    a->parts.names = NULL;
}

static bool is_drained(const struct agent *a)
{
    return proxy_is_drained(a->state.proxy) && (!a->state.is_replaced || !a->parts.names);
}

/* After an exit, any input would make the kernel drop what it has not sent. So the connections to
 * endpoints get time to end by themselves. */
static bool is_finished(struct agent *a)
{
    if (!is_drained(a))
        return false;
    a->drain_until_ms = MIN(a->drain_until_ms, loop_now_ms(a->state.loop) + LIMIT_WRITE_STALL_MS);
    return !proxy_has_upstreams(a->state.proxy);
}

void agent_drain(struct agent *a)
{
    int64_t late_ms;
    bool is_last;

    if (!a->state.is_stopping) { /* the withdrawal has had its time */
        stop_capture(a);
        timer_in(&a->drain_timer, LATE_MS);
        return;
    }
    if (!a->state.is_draining && !a->state.is_replaced)
        proxy_drain(a->state.proxy);
    a->state.is_draining = true;
    drop_names(a);
    if (a->state.is_replaced)
        handover_report(a->handover);
    /* Idle connections would end with the host anyway. */
    if (a->state.is_host_stopping && !a->state.is_replaced && agent_activity(&a->state) == 0) {
        handover_kill_predecessors(a->handover);
        loop_stop(a->state.loop);
        return;
    }
    late_ms = loop_now_ms(a->state.loop) - a->drain_until_ms;
    is_last = handover_end_predecessors(a->handover);
    if ((is_last || late_ms >= PREDECESSORS_MS) && (late_ms >= 0 || is_finished(a)))
        loop_stop(a->state.loop);
    else
        timer_in(&a->drain_timer, a->drain_until_ms == INT64_MAX ? RETIRE_LOOK_MS : DRAIN_LOOK_MS);
}

/* ---- handover ---- */

/* Remove the rules if the successor does not use them, as after a change of settings. */
static void leave_capture(struct agent *a, bool is_captured)
{
    bool has_guarded = a->state.capture && capture_has_guarded(a->state.capture);
    struct err err;

    if (is_captured) {
        if (a->state.capture)
            capture_leave(a->state.capture);
    } else if (a->state.capture) {
        if (a->state.snapshot && agent_apply_capture(a, &err)) /* reclaims the rules */
            log_warn("capture rules may be left behind: %s", err.text);
        agent_unwatch_capture(a);
        capture_close(a->state.capture, !has_guarded);
    }
    a->state.capture = NULL;
    backstop_free(a->backstop);
    a->parts.backstop = a->backstop = NULL;
    untracked_free(a->parts.untracked);
    a->parts.untracked = NULL;
}

void agent_retire(struct agent *a, bool is_captured)
{
    log_info("another agent serves: draining connections");
    a->state.is_replaced = a->state.is_stopping = true;
    timer_stop(&a->save_timer);
    agent_loop_stop(a);
    report_leave(a->report, NULL, -1);
    admin_free(a->parts.admin);
    a->parts.admin = NULL;
    agent_close_modules(a, MODULE_WITH_LINK);
    certs_retire(a->parts.certs);
    agent_tell_modules(&a->state, MODULE_RETIRE);
    agent_close_modules(a, MODULE_WITH_HEALTH);
    health_free(a->parts.health);
    a->parts.health = NULL;
    drains_free(a->parts.drains);
    a->parts.drains = NULL;
    link_free(a->parts.link);
    a->parts.link = NULL;
    if (a->parts.names)
        names_retire(a->parts.names);
    endpoint_names_retire(a->endpoint_names);
    drop_names(a);
    self_test_free(a->parts.self_test);
    a->parts.self_test = NULL;
    leave_capture(a, is_captured);
    containers_free(a->parts.containers);
    a->parts.containers = NULL;
    /* the successor tracks these connections */
    direct_free(a->direct, loop_wall_ms(a->state.loop));
    a->direct = NULL;
    proxy_retire(a->state.proxy);
    malloc_trim(0);
    a->drain_until_ms = INT64_MAX; /* databases keep connections for months */
    timer_in(&a->drain_timer, RETIRE_LOOK_MS);
}

void agent_end_soon(struct agent *a)
{
    a->drain_until_ms = MIN(a->drain_until_ms, loop_now_ms(a->state.loop) + drain_ms(a));
    timer_in(&a->drain_timer, DRAIN_LOOK_MS);
    proxy_drain(a->state.proxy);
}

void agent_resume(struct agent *a)
{
    struct err err;

    if (a->state.capture && agent_apply_capture(a, &err))
        log_error("capture rules are not as wanted, will try again: %s", err.text);
}
