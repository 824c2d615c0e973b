/* Tests one path through the kernel of this host with one packet and its answer.
 *
 * A TCP probe sends a SYN, and a socket filter discards the SYN-ACK. The kernel counts that, which
 * is the result. The handshake never ends, so no program accepts a connection or logs one.
 *
 * Ownership: a probe has a socket from path_probe_open to path_probe_close.
 * Threads:   any; nothing blocks. Over lo the answer is usually there when path_probe_send returns.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/str.h"

struct path {
    struct addr from; /* family 0: the kernel chooses. Another host's address is allowed. */
    struct addr to;
    bool is_from_host;     /* `from` is an address of this host, and the kernel chooses the port */
    uint32_t mark;         /* SO_MARK, 0 for none */
    struct str datagram;   /* empty: TCP. Otherwise UDP, and the answer must be the same bytes. */
    bool takes_any_answer; /* to the datagram */
};

enum path_result { PATH_SILENT, PATH_ANSWERED, PATH_REFUSED };

struct path_probe {
    struct path path;
    int fd;          /* -1: closed */
    uint16_t port;   /* its source port */
    bool is_unsent;  /* connect() has failed at once, as it does without a route */
    bool is_dropped; /* a rule of this host has dropped the datagram on its way out */
    enum path_result result;
};

/* Binds a socket. False: this host cannot send such a packet, which says nothing about the path. */
bool path_probe_open(struct path_probe *p, const struct path *path) MUST_USE;
void path_probe_send(struct path_probe *p);
enum path_result path_probe_poll(struct path_probe *p);
void path_probe_close(struct path_probe *p); /* a closed one is fine */
