#include "cmd/agent/health/readiness.h"

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/health/health.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/mem.h"
#include "mesh/os/dial.h"
#include "mesh/schema/health_check.h"
#include "mesh/schema/role.h"

/* The port forwarder of a container runtime accepts a connection before the application listens,
 * and then closes it. So a connection counts only if it stays open this long, or brings data. */
#define OPEN_MS   100
#define DIAL_MS   1000
#define UNUSED_MS 1000 /* a probe that nobody asks for is dropped */

struct listen_probe {
    struct listen_probe *next;
    struct loop *loop;
    struct addr at;
    struct dial *dial;
    int fd;
    int64_t since_ms; /* of the dial, and then of the connection */
    int64_t asked_ms;
    bool listens;
};

struct readiness {
    struct agent_state *agent;
    struct health *health;
    const struct readiness_checks *checks; /* or NULL */
    void *arg;
    struct listen_probe *first;
    struct task task;
    struct timer timer;
};

static void disconnect(struct listen_probe *p)
{
    if (p->dial)
        dial_cancel(p->dial);
    if (p->fd >= 0)
        (void)close(p->fd); /* nothing was sent */
    p->dial = NULL;
    p->fd = -1;
}

static void drop(struct listen_probe **at)
{
    struct listen_probe *p = *at;

    *at = p->next;
    disconnect(p);
    mem_free(p);
}

/* Return the link to the probe of this address, or the end of the list. */
static struct listen_probe **find(struct readiness *r, const struct addr *app)
{
    struct listen_probe **at = &r->first;

    while (*at && !addr_eq(&(*at)->at, app))
        at = &(*at)->next;
    return at;
}

static void on_dialled(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct listen_probe *p = arg;

    (void)to; /* there is one address */
    assert(p->dial && p->fd < 0);
    p->dial = NULL;
    p->fd = err ? -1 : fd;
    p->since_ms = loop_now_ms(p->loop);
}

static void advance(struct listen_probe *p, uint32_t mark)
{
    const int64_t now_ms = loop_now_ms(p->loop);
    char greeting[512];

    if (p->fd >= 0 && now_ms - p->since_ms >= OPEN_MS) {
        const ssize_t n = recv(p->fd, greeting, sizeof(greeting), 0);

        p->listens = n > 0 || (n < 0 && errno == EAGAIN);
        disconnect(p);
    } else if (p->dial && now_ms - p->since_ms >= DIAL_MS) {
        disconnect(p);
    } else if (!p->listens && !p->dial && p->fd < 0) {
        p->since_ms = now_ms;
        p->dial = dial_start(p->loop, &p->at, 1, mark, on_dialled, p);
    }
}

static bool listens(struct readiness *r, const struct addr *app)
{
    struct listen_probe **at = find(r, app);

    if (!*at) {
        *at = MEM_NEW(struct listen_probe);
        **at = (struct listen_probe){.loop = r->agent->loop, .at = *app, .fd = -1};
        timer_in(&r->timer, UNUSED_MS);
    }
    (*at)->asked_ms = loop_now_ms(r->agent->loop);
    advance(*at, r->agent->settings.marks.own);
    return (*at)->listens;
}

static void sweep(struct task *t, unsigned notes)
{
    struct readiness *r = CONTAINER(t, struct readiness, task);

    (void)notes; /* the timer's */
    for (struct listen_probe **at = &r->first; *at;) {
        if (loop_now_ms(r->agent->loop) - (*at)->asked_ms >= UNUSED_MS)
            drop(at);
        else
            at = &(*at)->next;
    }
    if (r->first)
        timer_in(&r->timer, UNUSED_MS);
}

/* A check that gets a response at the application's own port shows that it listens. */
static bool needs_probe(const struct local_service *s)
{
    const struct health_check *c = s->check;

    if (s->is_gateway || s->app.family <= ADDR_SOCKET)
        return false;
    return !c || c->at.port ||
           (c->kind != CHECK_HTTP && c->kind != CHECK_HTTPS && c->kind != CHECK_GRPC);
}

void readiness_set_checks(struct readiness *r, const struct readiness_checks *c, void *arg)
{
    r->checks = c;
    r->arg = arg;
}

bool readiness_has_check(const struct readiness *r, const struct local_service *s)
{
    return s->check || (r && r->checks && r->checks->exist(r->arg, s));
}

bool readiness_is_port_shared(const struct readiness *r, const struct local_service *s)
{
    for (size_t i = 0; r && i < r->agent->local.service_count; i++) {
        const struct local_service *other = &r->agent->local.services[i];

        if (role_shares_port(s, other) && health_withdrawn(r->health, other).n == 0)
            return true;
    }
    return false;
}

bool readiness_is_down(struct readiness *r, const struct local_service *s)
{
    return r && health_is_down(r->health, s);
}

void readiness_reset(struct readiness *r, const struct local_service *s)
{
    struct listen_probe **at = find(r, &s->app);

    if (*at)
        drop(at);
    health_restart(r->health, s);
    if (r->checks)
        r->checks->restart(r->arg, s);
}

struct str readiness_lack(struct readiness *r, const struct local_service *s)
{
    const struct str unproven = r->checks ? r->checks->hurry(r->arg, s) : STR_NONE;

    if (s->withdrawn.n)
        return s->withdrawn;
    if (coverage_status(r->agent->coverage, s) == COVERAGE_AWAITED &&
        !coverage_is_blocked(r->agent->coverage, s))
        return STR("the server has not sent its rules yet");
    if (needs_probe(s) && !listens(r, &s->app))
        return STR("nothing listens at its port");
    return unproven.n ? unproven : health_hurry(r->health, s);
}

struct readiness *readiness_new(struct agent_state *a, struct health *h)
{
    struct readiness *r = MEM_NEW(struct readiness);

    r->agent = a;
    r->health = h;
    task_init(&r->task, a->loop, sweep);
    timer_init(&r->timer, &r->task, 1);
    return r;
}

void readiness_free(struct readiness *r)
{
    while (r->first)
        drop(&r->first);
    timer_stop(&r->timer);
    task_forget(&r->task);
    mem_free(r);
}
