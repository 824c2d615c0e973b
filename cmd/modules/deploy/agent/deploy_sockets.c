/* What the host's sockets show: a program that has stopped, and the things that a deploy cannot
 * protect. These are calls that do not pass the agent, a command that restarts nothing, and one
 * that restarts another service too. If the sockets cannot be listed, nothing is found. */
#include "cmd/agent/health/drains.h"
#include "cmd/modules/deploy/agent/deploy_parts.h"
#include "mesh/base/array.h"
#include "mesh/os/local_address.h"
#include "mesh/schema/health_check.h"

#define TIME_WAIT_MS 60000 /* for which Linux lists a closed connection */
#define CLOSED_MIN   5u    /* fewer may be the calls of a person, or hurried checks */

/* The sockets of a container are not listed. */
static bool runs_here(const struct local_service *s)
{
    return !s->is_gateway && s->app.family > ADDR_SOCKET &&
           (addr_is_loopback(&s->app) || local_address_exists(&s->app));
}

/* ---- calls by loopback ---- */

struct loopback_count {
    uint16_t port;
    uint32_t own_mark;
    uint64_t open, closed;
};

/* Only the caller's end of an open connection shows whose it is. Either end may close first. */
static void count_loopback(const struct sockdiag_socket *s, uint32_t mark, void *arg)
{
    struct loopback_count *c = arg;

    if (!addr_is_loopback(&s->local) || !addr_is_loopback(&s->remote) || (mark & c->own_mark))
        return;
    if (s->state == TCP_ESTABLISHED)
        c->open += s->remote.port == c->port;
    else
        c->closed += s->remote.port == c->port || s->local.port == c->port;
}

/* The closed connections by loopback that the agent or a script of its check may have made. */
static uint64_t count_own(const struct local_service *s, uint64_t passed)
{
    const struct health_check *c = s->check;
    const bool is_on_loopback = addr_is_loopback(&s->app);
    uint64_t own = is_on_loopback ? passed : 0;

    if (c && (is_on_loopback || c->kind == CHECK_EXEC || c->server.n || addr_is_loopback(&c->at)))
        own += (uint64_t)(TIME_WAIT_MS / MAX(c->interval_ms, 1));
    return own;
}

void deploy_warn_of_loopback(struct deploy *d, uint64_t passed)
{
    const uint32_t states = SOCKDIAG_STATE(ESTABLISHED) | SOCKDIAG_STATE(TIME_WAIT);
    const struct local_service *s;
    struct err ignored;

    for (size_t i = 0; (s = deploy_each_service(d, &i));) {
        struct loopback_count c = {s->app.port, d->all->agent->settings.marks.own, 0, 0};

        if (!runs_here(s) ||
            sockdiag_list_marked(&d->sockets, states, count_loopback, &c, &ignored))
            continue;
        if (c.open > 0 || c.closed >= count_own(s, passed) + CLOSED_MIN)
            buf_printf(&d->warnings,
                       "a program of this host calls localhost:%u; such calls do not pass the "
                       "agent, and fail while %.*s restarts; let it call %.*s.%.*s:%u\n",
                       c.port, STR_ARG(d->text), STR_ARG(s->name), STR_ARG(s->ns),
                       s->service_port ? s->service_port : s->port);
    }
}

/* ---- listeners ---- */

static void add_listener(const struct sockdiag_socket *s, void *arg)
{
    struct deploy_listeners *l = arg;

    ARRAY_PUSH(l->all, l->count, l->cap, *s);
}

/* Count the sockets at the port of a service that are in both lists. */
static size_t count_shared(const struct deploy_listeners *a, const struct deploy_listeners *b,
                           const struct local_service *s)
{
    size_t count = 0;

    for (size_t i = 0; i < a->count; i++) {
        for (size_t k = 0; a->all[i].local.port == s->app.port && k < b->count; k++)
            count += a->all[i].inode == b->all[k].inode;
    }
    return count;
}

/* Was the service out of use, or in any deploy, while the command of `d` ran? */
static bool was_protected(const struct deploy *d, const struct local_service *s)
{
    for (const struct deploy *x = d->all->first; x; x = x->next) {
        if (service_name_is(&x->name, s) && x->state.phase != DEPLOY_WAITING &&
            (x->state.phase != DEPLOY_ENDED || x->state.since_ms >= d->command_ms))
            return true;
    }
    return drains_has(d->all->drains, s);
}

static void warn_of_listeners(struct deploy *d, const struct deploy_listeners *now)
{
    const struct local_set *local = &d->all->agent->local;

    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];
        const size_t before = count_shared(&d->former_listeners, &d->former_listeners, s);
        const bool is_same = before == count_shared(&d->former_listeners, now, s);

        if (before == 0 || !runs_here(s))
            continue;
        if (is_same && service_name_is(&d->name, s))
            buf_printf(&d->warnings,
                       "port %u has the same socket as before the command; unless that is a reload "
                       "or socket activation, the command must wait until the restart is done\n",
                       s->app.port);
        else if (!is_same && !was_protected(d, s))
            buf_printf(&d->warnings,
                       "%.*s/%.*s was restarted too, and its calls were not held; if the command "
                       "does that, put weft deploy %.*s/%.*s --watch 0s -- in front of it\n",
                       STR_ARG(s->ns), STR_ARG(s->name), STR_ARG(s->ns), STR_ARG(s->name));
    }
}

/* A restart may fit between two looks, but it leaves no socket of the last one. A graceful reload
 * keeps its socket, or opens the new one before it closes the old. If it does both between two
 * looks, it counts as a restart, unless the command of the deploy has asked for it. */
unsigned deploy_look_at_listeners(struct deploy *d, bool is_new_phase)
{
    struct deploy_listeners now = {0}, *last = &d->listeners;
    struct err ignored;
    const bool is_listed =
        !sockdiag_list(&d->sockets, SOCKDIAG_STATE(LISTEN), add_listener, &now, &ignored);
    const struct local_service *s;
    unsigned facts = 0;

    for (size_t i = 0; is_listed && !is_new_phase && (s = deploy_each_service(d, &i));) {
        if (!count_shared(last, last, s) || count_shared(last, &now, s) || !runs_here(s))
            continue;
        facts |= count_shared(last, &d->former_listeners, s) ? DEPLOY_FORMER_ENDED : DEPLOY_DOWN;
        facts |= count_shared(&now, &now, s) ? 0 : DEPLOY_DOWN;
    }
    if (d->state.phase == DEPLOY_RUNNING)
        last = &d->former_listeners;
    else if (is_listed && is_new_phase)
        warn_of_listeners(d, &now);
    mem_free(last->all);
    *last = now;
    return facts;
}
