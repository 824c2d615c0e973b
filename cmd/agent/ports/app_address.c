#include "cmd/agent/ports/app_address.h"

#include "cmd/agent/host/added.h"
#include "mesh/os/listening.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"

#define FAILURE "calls of service %.*s/%.*s fail, because its program listens at port %u only on "
#define REMEDY  "set address = %s for the service %s, or let the program listen on all addresses"

struct listener_search {
    struct addr found; /* family 0: none */
    bool is_reached, is_at_all;
};

/* Finds none if the sockets cannot be listed. */
static struct listener_search find_listeners(struct listening *l, const struct addr *called)
{
    const struct multimap_list sockets = listening_at(l, called->port);
    struct listener_search search = {0};

    for (size_t i = 0; !l->err.code && i < sockets.count; i++) {
        const struct sockdiag_socket *s = sockets.items[i];

        search.is_at_all |= addr_is_any(&s->local);
        if (addr_is_any(&s->local) || addr_same_ip(&s->local, called))
            search.is_reached = true;
        else if (search.found.family != 4 || !addr_is_loopback(&search.found))
            search.found = s->local;
    }
    return search;
}

bool app_address_is_loopback(struct listening *l, const struct local_service *s)
{
    const struct listener_search search = find_listeners(l, &s->app);

    return !search.is_reached && addr_is_loopback(&search.found);
}

void app_address_check(struct listening *l, const struct local_service *s, const char *state_dir,
                       bool relays_all, struct problems *p)
{
    struct listener_search search;
    char ip[ADDR_TEXT_MAX];
    const char *where;

    if (s->is_gateway)
        return;
    search = find_listeners(l, &s->app);
    if (relays_all && search.is_reached && !search.is_at_all)
        problems_add(p, PROBLEM_NOTE_SETTINGS,
                     "the program of service %.*s/%.*s listens only at %s, but the agent offers "
                     "its port %u at all addresses of this host, also to non-members unless the "
                     "mode is STRICT or a policy refuses them",
                     STR_ARG(s->ns), STR_ARG(s->name), addr_format_ip(&s->app, ip), s->port);
    if (search.is_reached || !search.found.family)
        return;
    addr_format_ip(&search.found, ip);
    where = added_has(state_dir, s) ? "by repeating weft service add on its host" : "in services.d";
    if (s->consul.n)
        where = "in its registration";
    if (addr_is_loopback(&search.found))
        problems_add(p, PROBLEM_LOOPBACK_ONLY,
                     FAILURE "the loopback address %s: " REMEDY "; either opens it to other hosts",
                     STR_ARG(s->ns), STR_ARG(s->name), s->app.port, ip, ip, where);
    /* Beside an application on loopback, the listener may be the agent itself. */
    else if (!addr_is_loopback(&s->app) && local_address_exists(&s->app))
        problems_add(p, PROBLEM_WRONG_ADDRESS, FAILURE "%s: " REMEDY, STR_ARG(s->ns),
                     STR_ARG(s->name), s->app.port, ip, ip, where);
}
