/* What the service manager hears of an agent: ready when traffic flows by a configuration, or when
 * it is not worth waiting for one any more, what it waits for until then, and that it is alive as long as every thread that carries traffic turns. */
#include "cmd/agent/restart/report.h"

#include <stdio.h>
#include <sys/stat.h>

#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/notify.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/proxy.h"

#define EXTEND_MS 30000 /* at each ping of a start that takes long */
/* Much of a boot waits for the agent, so the agent waits no longer than this for anything else. */
#define PATIENCE_MS 10000
#define CONNECT_MS  1000 /* at boot, for a server */

enum { NOTE_REPORT = 1 };

struct report {
    struct agent_state *agent;
    struct task task;
    struct timer timer;
    struct notify notify;
    int64_t start_ms; /* of the loop's clock */
    bool has_just_joined;
};

/* Listeners stand from the start; a configuration and its redirects come after it. */
static bool is_serving(const struct agent_state *a)
{
    return a->is_ready && (!a->capture || capture_state(a->capture) != CAPTURE_REFUSED);
}

static void say_status(struct report *r)
{
    const struct agent_state *a = r->agent;
    unsigned long long revision = (unsigned long long)a->revision;

    if (a->is_stopping)
        notify_status(&r->notify, "draining connections");
    else if (!a->is_ready && a->settings.standalone_dir)
        notify_status(&r->notify, "reading %s", a->settings.standalone_dir);
    else if (!a->is_ready)
        notify_status(&r->notify, "waiting for a first configuration: %s", a->uplink->problem);
    else if (!is_serving(a))
        notify_status(&r->notify, "revision %llu is not captured, trying again; see the log", revision);
    else if (*agent_reload_problem(r->agent))
        notify_status(&r->notify, "serving revision %llu; the last reload was refused: %s", revision,
                      agent_reload_problem(r->agent));
    else if (a->settings.standalone_dir || uplink_is_up(a->uplink))
        notify_status(&r->notify, "serving revision %llu, services here: %zu", revision,
                      a->self.service_count);
    else
        notify_status(&r->notify, "serving revision %llu, services here: %zu; no server: %s", revision,
                      a->self.service_count, a->uplink->problem);
}

/* systemd makes that folder at boot. Without systemd nothing waits for the agent. */
static bool has_joined_since_boot(const struct agent_state *a)
{
    struct stat joined, booted;
    char path[4096];

    (void)snprintf(path, sizeof(path), "%s/agent.json", a->settings.state_dir);
    return stat(path, &joined) < 0 || stat("/run/systemd/system", &booted) < 0 ||
           joined.st_mtim.tv_sec > booted.st_mtim.tv_sec ||
           (joined.st_mtim.tv_sec == booted.st_mtim.tv_sec &&
            joined.st_mtim.tv_nsec > booted.st_mtim.tv_nsec);
}

/* Whoever has just joined a host expects the agent to serve when it has started. A later boot does
 * not wait for a server that is away. */
static bool is_worth_waiting(const struct report *r)
{
    const struct agent_state *a = r->agent;
    int64_t waited_ms = loop_now_ms(a->loop) - r->start_ms;

    if (is_serving(a))
        return false;
    if (a->snapshot && a->capture && capture_state(a->capture) == CAPTURE_UNDER_WAY)
        return true; /* iptables has a deadline of its own */
    if (!a->snapshot && a->uplink && !a->uplink->is_up && !r->has_just_joined)
        return !a->uplink->problem[0] && waited_ms < CONNECT_MS;
    return waited_ms < PATIENCE_MS;
}

/* A thread that hangs for the watchdog's time gets no ping sent, and systemd ends us with a
 * core of all threads; the loop that sends it is watched by sending it. */
static void report(struct task *t, unsigned notes)
{
    struct report *r = CONTAINER(t, struct report, task);

    (void)notes; /* there is one */
    if (r->notify.is_ready)
        timer_every(&r->timer, notify_ping_ms(&r->notify));
    else
        timer_in(&r->timer, MIN(notify_ping_ms(&r->notify), CONNECT_MS));
    if (agent_is_alive(r->agent))
        notify_alive(&r->notify);
    say_status(r);
    if (!is_worth_waiting(r))
        notify_ready(&r->notify);
    else if (!r->notify.is_ready)
        notify_extend(&r->notify, EXTEND_MS);
}

struct report *report_new(struct agent_state *a)
{
    struct report *r = mem_zalloc(sizeof(*r));

    r->agent = a;
    r->start_ms = loop_now_ms(a->loop);
    r->has_just_joined = has_joined_since_boot(a);
    notify_open(&r->notify);
    task_init(&r->task, a->loop, report);
    timer_init(&r->timer, &r->task, NOTE_REPORT);
    return r;
}

void report_soon(struct report *r)
{
    if (r && r->notify.fd >= 0)
        timer_in(&r->timer, 1);
}

void report_reloading(struct report *r)
{
    notify_reloading(&r->notify);
    report_soon(r);
}

void report_leave(struct report *r, const char *name, int fd)
{
    if (fd >= 0)
        notify_store(&r->notify, name, fd);
    timer_stop(&r->timer);
    notify_close(&r->notify);
}

void report_stopping(struct report *r)
{
    notify_stopping(&r->notify);
    report_soon(r);
}

void report_free(struct report *r)
{
    if (!r)
        return;
    timer_stop(&r->timer);
    task_forget(&r->task);
    notify_close(&r->notify);
    mem_free(r);
}
