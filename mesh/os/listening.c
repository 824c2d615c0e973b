#include "mesh/os/listening.h"

#include "mesh/os/log.h"
#include "mesh/os/sockdiag.h"

static struct str key_of(const uint16_t *port)
{
    return (struct str){(const char *)port, sizeof(*port)};
}

static void add_socket(const struct sockdiag_socket *s, void *arg)
{
    struct listening *l = arg;

    multimap_add(&l->by_port, key_of(&s->local.port), arena_copy(&l->arena, s, sizeof(*s)));
}

struct multimap_list listening_at(struct listening *l, uint16_t port)
{
    struct sockdiag table = {0};

    if (!l->is_read && sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), add_socket, l, &l->err))
        log_debug("cannot list the listening sockets: %s", l->err.text);
    sockdiag_close(&table);
    l->is_read = true;
    return multimap_get(&l->by_port, key_of(&port));
}

void listening_done(struct listening *l)
{
    multimap_done(&l->by_port);
    arena_done(&l->arena);
}
