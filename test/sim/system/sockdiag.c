/* mesh/os/sockdiag.h, from the host's list of sockets. */
#include "mesh/os/sockdiag.h"

#include "test/sim/system/network.h"

uint8_t socket_tcp_state(const struct socket *s)
{
    if (s->state == SOCKET_LISTENING)
        return TCP_LISTEN;
    if (s->state == SOCKET_CONNECTING)
        return TCP_SYN_SENT;
    if (s->state != SOCKET_CONNECTED)
        return TCP_CLOSE;
    if (s->is_shut || s->is_closed)
        return s->has_eof ? TCP_CLOSE : TCP_FIN_WAIT2;
    return s->has_eof ? TCP_CLOSE_WAIT : TCP_ESTABLISHED;
}

static struct sockdiag_socket describe(const struct socket *s)
{
    return (struct sockdiag_socket){
        .local = s->local,
        .remote = s->remote,
        .state = socket_tcp_state(s),
        .inode = s->description.owner ? s->inode : 0,
        .transparent = s->options.is_transparent ? SOCKDIAG_YES : SOCKDIAG_NO,
        .read_shutdown = s->has_eof || s->is_closed ? SOCKDIAG_YES : SOCKDIAG_NO};
}

static struct socket *find(const struct addr *local, const struct addr *remote)
{
    EACH_LINKED (struct socket, s, &current->process->host->sockets) {
        if (s->state == SOCKET_CONNECTED && addr_eq(&s->local, local) &&
            addr_eq(&s->remote, remote))
            return s;
    }
    return NULL;
}

struct sockdiag_features sim_sockdiag_features(void)
{
    return (struct sockdiag_features){true, true, true};
}

static bool is_listed(const struct socket *s, uint32_t states)
{
    return s->domain == AF_INET && s->type == SOCK_STREAM && (states & BIT(socket_tcp_state(s)));
}

int sim_sockdiag_list(struct sockdiag *d, uint32_t states, sockdiag_fn *each, void *arg,
                      struct err *err)
{
    EACH_LINKED (struct socket, s, &current->process->host->sockets) {
        if (is_listed(s, states)) {
            const struct sockdiag_socket found = describe(s);

            each(&found, arg);
        }
    }
    return 0;
}

int sim_sockdiag_list_marked(struct sockdiag *d, uint32_t states, sockdiag_marked_fn *each,
                             void *arg, struct err *err)
{
    EACH_LINKED (struct socket, s, &current->process->host->sockets) {
        if (is_listed(s, states)) {
            const struct sockdiag_socket found = describe(s);

            each(&found, (uint32_t)s->options.mark, arg);
        }
    }
    return 0;
}

int sim_sockdiag_find(struct sockdiag *d, const struct addr *local, const struct addr *remote,
                      uint32_t device, struct sockdiag_socket *out, struct err *err)
{
    const struct socket *s = find(local, remote);

    if (s)
        *out = describe(s);
    return s != NULL;
}

int sim_sockdiag_find_marked(struct sockdiag *d, const struct addr *local,
                             const struct addr *remote, struct sockdiag_socket *out, uint32_t *mark,
                             struct err *err)
{
    const struct socket *s = find(local, remote);

    if (s)
        *mark = (uint32_t)s->options.mark;
    return sim_sockdiag_find(d, local, remote, 0, out, err);
}

int sim_sockdiag_refresh(struct sockdiag *d, const struct sockdiag_socket *s,
                         struct sockdiag_socket *out, struct err *err)
{
    return sim_sockdiag_find(d, &s->local, &s->remote, 0, out, err);
}

int sim_sockdiag_has_listener(struct sockdiag *d, const struct addr *at, struct err *err)
{
    return socket_find(current->process->host, SOCK_STREAM, at) != NULL;
}

int sim_sockdiag_find_listener(struct sockdiag *d, const struct addr *at,
                               struct sockdiag_socket *out, struct err *err)
{
    const struct socket *s = socket_find(current->process->host, SOCK_STREAM, at);

    if (s)
        *out = describe(s);
    return s != NULL;
}

int sim_sockdiag_read_queue(struct sockdiag *d, const struct addr *at, uint16_t from_port,
                            struct sockdiag_queue *out, struct err *err)
{
    const struct socket *s = socket_find(current->process->host, SOCK_STREAM, at);

    if (!s)
        return 0;
    *out = (struct sockdiag_queue){.inode = s->inode, .backlog = SOMAXCONN};
    for (const struct list_node *n = s->backlog.next; n != &s->backlog; n = n->next)
        out->waiting++;
    return 1;
}

int sim_sockdiag_destroy(struct sockdiag *d, const struct sockdiag_socket *listed, struct err *err)
{
    struct socket *s = find(&listed->local, &listed->remote);

    if (!s) {
        (void)err_set(err, ERR_MISSING, "the socket is gone");
        return fail_with(ENOENT);
    }
    socket_abort(s, ECONNABORTED);
    return 0;
}
