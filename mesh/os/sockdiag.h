/* The kernel's table of the TCP sockets in this network namespace (sock_diag(7)).
 *
 * Ownership: a struct sockdiag starts zeroed. It opens its netlink socket at the first request, and
 *            again after a failure; sockdiag_close() releases it.
 * Errors:    -1, and struct err names the call and its cause; errno is kept. An absent socket is no
 *            error, and builds no text.
 * Threads:   one for each struct sockdiag. The kernel responds at once, so no call blocks.
 */
#pragma once

#include <netinet/tcp.h>

#include "mesh/base/addr.h"
#include "mesh/base/err.h"

#define SOCKDIAG_STATE(name) (1u << TCP_##name) /* SOCKDIAG_STATE(LISTEN) */

struct sockdiag {
    int fd;
    uint32_t sequence;
    bool is_open;
};

enum sockdiag_flag {
    SOCKDIAG_UNKNOWN, /* the kernel does not report it, or not for a socket in this state */
    SOCKDIAG_NO,
    SOCKDIAG_YES,
};

struct sockdiag_socket {
    struct addr local, remote; /* IPv4-mapped addresses are folded to IPv4 */
    uint8_t state;             /* TCP_ESTABLISHED, TCP_LISTEN, ... */
    uint32_t uid;
    uint32_t device;                  /* index of the interface that it is bound to, or 0 */
    uint32_t inode;                   /* 0: no process has the socket open */
    uint32_t unacknowledged;          /* of a connection: written bytes, and one for a FIN */
    uint64_t cgroup_id;               /* 0: unknown */
    enum sockdiag_flag transparent;   /* IP_TRANSPARENT is set */
    enum sockdiag_flag read_shutdown; /* it receives no more; shutdown(SHUT_WR) does not set this */
    struct {
        uint8_t family;
        uint32_t id[12];
    } key; /* the kernel's name of the socket */
};

/* Called once for each socket. It must not use the struct sockdiag that lists. */
typedef void sockdiag_fn(const struct sockdiag_socket *s, void *arg);

/* The same with its SO_MARK. */
typedef void sockdiag_marked_fn(const struct sockdiag_socket *s, uint32_t mark, void *arg);

/* Open the netlink socket now, to learn early whether that is possible. */
int sockdiag_open(struct sockdiag *d, struct err *err) MUST_USE;
void sockdiag_close(struct sockdiag *d);

/* List the sockets in `states`, a sum of SOCKDIAG_STATE(): those of IPv4, then those of IPv6. */
int sockdiag_list(struct sockdiag *d, uint32_t states, sockdiag_fn *each, void *arg,
                  struct err *err) MUST_USE;

/* Find the socket of a connection; a listener never matches. `device` is the index of the interface
 * that the socket is bound to, or 0. Returns 1 if it is found, 0 if there is none, or -1. */
int sockdiag_find(struct sockdiag *d, const struct addr *local, const struct addr *remote,
                  uint32_t device, struct sockdiag_socket *out, struct err *err) MUST_USE;

/* The same two with marks. The kernel shows these only to CAP_NET_ADMIN, so the deputy reads if
 * there is one (deputy.h). Without both, all marks are 0. */
int sockdiag_list_marked(struct sockdiag *d, uint32_t states, sockdiag_marked_fn *each, void *arg,
                         struct err *err) MUST_USE;
int sockdiag_find_marked(struct sockdiag *d, const struct addr *local, const struct addr *remote,
                         struct sockdiag_socket *out, uint32_t *mark, struct err *err) MUST_USE;

/* Would a connection to `at` find a listening socket? Returns 1, 0 or -1. */
int sockdiag_has_listener(struct sockdiag *d, const struct addr *at, struct err *err) MUST_USE;

/* The same with that socket. One that is bound to an interface is not found. */
int sockdiag_find_listener(struct sockdiag *d, const struct addr *at, struct sockdiag_socket *out,
                           struct err *err) MUST_USE;
/* List the connections at a local port. The kernel walks through all connections for that. */
int sockdiag_list_at_port(struct sockdiag *d, uint16_t port, sockdiag_fn *each, void *arg,
                          struct err *err) MUST_USE;

/* Read the present state of a socket that was listed or found. Returns 1, 0 if it is gone, or -1.
 */
int sockdiag_refresh(struct sockdiag *d, const struct sockdiag_socket *s,
                     struct sockdiag_socket *out, struct err *err) MUST_USE;

struct sockdiag_features {
    bool has_sockets;     /* the module tcp_diag */
    bool has_cgroup_id;   /* Linux 5.8 */
    bool has_transparent; /* Linux 5.10 */
};

/* What this kernel reports about a socket that is made for the purpose. Any thread may ask. */
struct sockdiag_features sockdiag_features(void);

/* Reset a connection at both ends. This needs CAP_NET_ADMIN. errno is ENOENT if the socket is gone,
 * and EOPNOTSUPP if the kernel lacks CONFIG_INET_DIAG_DESTROY. */
int sockdiag_destroy(struct sockdiag *d, const struct sockdiag_socket *s, struct err *err) MUST_USE;
