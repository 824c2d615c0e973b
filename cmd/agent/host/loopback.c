#include "cmd/agent/host/loopback.h"

#include "mesh/os/sockdiag.h"

struct loopback_search {
    const struct addr *called;
    struct addr found; /* family 0: none */
    bool is_reached;
};

static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    struct loopback_search *search = arg;

    if (s->local.port != search->called->port)
        return;
    if (!addr_is_loopback(&s->local) || addr_same_ip(&s->local, search->called))
        search->is_reached = true;
    else if (search->found.family != 4)
        search->found = s->local;
}

bool loopback_hides(const struct local_service *s, struct buf *out)
{
    struct loopback_search search = {.called = &s->app};
    struct sockdiag table = {0};
    char ip[ADDR_TEXT_MAX];
    struct err ignored;
    int rc;

    if (s->is_gateway)
        return false;
    rc = sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_listener, &search, &ignored);
    sockdiag_close(&table);
    if (rc || search.is_reached || !search.found.family)
        return false;
    addr_format_ip(&search.found, ip);
    buf_printf(out,
               "calls of service %.*s/%.*s fail, because its program listens at port %u only on "
               "the loopback address %s: set address = %s for the service, in services.d or "
               "with weft service add, or let the program listen on all addresses; either opens it "
               "to other hosts, also to non-members unless the mode is STRICT",
               STR_ARG(s->ns), STR_ARG(s->name), s->app.port, ip, ip);
    return true;
}
