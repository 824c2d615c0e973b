/* Sockets. sockets.c has the calls, network.c moves the data, and kernel.c applies the agent's
 * rules. */
#pragma once

#include <sys/un.h>

#include "test/sim/system/parts.h"

enum socket_state {
    SOCKET_NEW,
    SOCKET_LISTENING,
    SOCKET_CONNECTING,
    SOCKET_CONNECTED,
    SOCKET_RESET
};

struct socket_options {
    int mark, is_transparent, reuses_port, resets_at_close, acks_at_once;
    int keeps_alive, idle_s, interval_s, probes_max, user_timeout_ms;
};

struct socket {
    struct description description;
    struct list_node link; /* in its host */
    struct host *host;
    uint32_t inode;
    int domain, type;
    enum socket_state state;
    struct socket_options options;
    struct addr local, remote;
    struct sockaddr_un name;
    pid_t peer_pid;
    int error;
    struct buf input; /* bytes, or datagrams that each begin with a struct datagram */

    struct list_node backlog, backlog_link;
    struct socket *peer;    /* NULL: it is gone */
    struct host *peer_host; /* NULL: nobody has the address */
    bool is_inbound, is_closed;
    bool is_half_open; /* connected, but the last ACK is delayed until the close */
    bool has_eof, is_shut, owes_fin, owes_reset;
    struct buf output;           /* not acknowledged yet */
    struct list_node timer_link; /* while `due_us` is set */
    int64_t due_us;              /* of the next transmission or keep-alive probe */
    int64_t heard_us, received_us, sent_us, unanswered_us;
    unsigned retransmits, probes, segments_in, segments_out;
    uint64_t acknowledged_bytes;
};

struct datagram {
    struct addr from;
    size_t bytes;
};

/* ---- network.c ---- */

struct socket *socket_new(struct host *h, int domain, int type);
/* Find a socket that takes connections or datagrams at this address. */
struct socket *socket_find(struct host *h, int type, const struct addr *at);
void socket_join(struct socket *a, struct socket *b);
/* Connect `s` to a new socket in the listener's backlog. */
void socket_establish(struct socket *s, struct socket *listener);
/* Send what the socket has to send, or else set its keep-alive timer. */
void socket_transmit(struct socket *s);
void socket_abort(struct socket *s, int error);
void socket_close(struct socket *s);
void socket_send_datagram(const struct socket *s, struct addr to, struct str bytes);
void socket_add_datagram(struct socket *s, const struct addr *from, struct str bytes);
int64_t socket_retry_us(const struct socket *s);

/* ---- kernel.c ---- */

enum packet_verdict { PACKET_PASS, PACKET_DROP, PACKET_RESET };

/* Does a connection stay on its host, for the agent, whatever its destination? */
bool kernel_keeps(const struct socket *s);
/* Find the listener on `peer_host` that gets the connection. */
struct socket *kernel_find_listener(const struct socket *s);
/* The guard's verdict on a packet to `receiver`, which may be NULL. */
enum packet_verdict kernel_guard(const struct socket *s, const struct socket *receiver);
struct addr kernel_redirect_datagram(const struct socket *s, struct addr to);
void kernel_answer_netlink(struct socket *s, struct str requests);

/* ---- sockdiag.c ---- */

uint8_t socket_tcp_state(const struct socket *s);
