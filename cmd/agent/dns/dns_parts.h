/* Private to the files of the agent's DNS server.
 *
 * Flow:      dns.c has the table, routes each query and owns the other parts. dns_listener.c has
 *            the listening sockets. dns_udp.c and dns_tcp.c receive queries, and forward those that
 *            the table does not answer.
 */
#pragma once

#include <sys/socket.h>

#include "cmd/agent/dns/dns.h"
#include "cmd/agent/dns/dns_search.h"
#include "mesh/base/list.h"
#include "mesh/format/dns.h"
#include "mesh/os/loop.h"

#define DNS_BATCH      64u    /* datagrams or connections for each turn and socket */
#define DNS_ANSWER_MAX 65000u /* bytes of a local answer; it fits a datagram */
#define DNS_LISTENER_MAX                                                                           \
    (DNS_SERVERS_MAX * 6u +                                                                        \
     2) /* two transports at ::1, 127.0.0.1, a link-local address, the zone's port */
/* The index of the listeners at the zone's port, and of its nameserver. */
#define DNS_ZONE DNS_SERVERS_MAX

enum {
    NOTE_READ = BIT(0), /* a listener, the nameserver of a UDP query, or a TCP client */
    NOTE_WRITE = BIT(1),
    NOTE_DEADLINE = BIT(2),
    NOTE_SERVER_READ = BIT(3),
    NOTE_SERVER_WRITE = BIT(4),
    NOTE_DECIDED = BIT(5), /* the owner of a name is known */
};

/* How a query is handled. */
enum way { WAY_ANSWER, WAY_FORWARD, WAY_WAIT };

struct dns_listener {
    struct task task;
    struct watch watch;
    struct dns_server *owner;
    size_t index;    /* of the nameserver */
    struct addr own; /* a link-local address, which serves only this host; else family 0 */
    bool is_beside;  /* not on loopback: see dns_server_at */
    bool is_udp, is_open;
};

/* As struct dns_stats; other threads read them. */
struct dns_counters {
    _Atomic uint64_t answered, forwarded, failed;
    _Atomic size_t inflight, sessions;
};

struct dns_server {
    struct dns_options options;
    struct addr servers[DNS_SERVERS_MAX + 1];
    size_t server_count;
    struct addr at[DNS_SERVERS_MAX]; /* see dns_server_at */
    struct dns_listener listeners[DNS_LISTENER_MAX];
    size_t port_count;
    struct dns_table *table;
    struct dns_table *stale; /* replaced during on_lookup, which may still use it */
    struct directory *directory, *stale_directory; /* likewise */
    bool directory_has_ipv6;
    struct listings *listings;
    struct dns_entry found; /* from the directory; valid until the next query */
    struct addr found_addrs[2];
    bool looking;
    struct dns_search *search;
    struct dns_resolv_conf resolv_conf;      /* for its search domains */
    struct list_node asks, sessions, parked; /* rings */
    struct dns_counters stats;
    struct task pulse_task;
    struct timer pulse;
    int pulse_fds[2];      /* -1: no pulse is sent */
    struct dns_zone *zone; /* NULL: none */
    struct task zone_task; /* opens its port */
    struct timer zone_timer;
    struct problem *zone_problem;
    struct reap reap;
    uint8_t *answer; /* DNS_ANSWER_MAX bytes, for one local answer at a time */
    uint8_t *room;   /* DNS_MESSAGE_MAX bytes, for one datagram at a time */
};

/* ---- dns.c ---- */

static inline bool dns_has_index(const struct dns_server *d, size_t index)
{
    return index < d->server_count || index == DNS_ZONE;
}

/* Route a query to the nameserver `index`. A local answer goes to `out`, which has DNS_ANSWER_MAX
 * bytes. After WAY_WAIT, call this again when w->done runs. */
enum way dns_decide(struct dns_server *d, size_t index, struct str message, bool is_udp,
                    struct search_wait *w, uint8_t *out, size_t *n);
/* Correct a nameserver's NXDOMAIN for a name that has addresses here. A client that cached it would
 * no longer ask for the addresses. The zone learns of its nameserver's answers. */
void dns_correct(struct dns_server *d, size_t index, uint8_t *answer, size_t n);

/* ---- dns_listener.c ---- */

int dns_socket(uint8_t family, int type, uint32_t mark);
/* Return a marked socket that is connecting to the nameserver, or -1. `client` may be NULL. */
int dns_connect(const struct dns_server *d, const struct addr *server, int type,
                const struct sockaddr_storage *client);
/* A listener at a link-local address accepts only clients on this host. */
bool dns_accepts_client(const struct dns_listener *l, const struct sockaddr_storage *client);
/* Listen for UDP and TCP at both loopback addresses. Only the nameserver's own family is required,
 * because the other one is not redirected. */
int dns_open_port(struct dns_server *d, size_t index, uint8_t must_family, struct err *err);
/* Open the listeners at the second address, if the nameserver needs them. */
int dns_open_beside(struct dns_server *d, size_t index, const struct addr *server, struct err *err);
/* The task that opens the zone's port, and tries again while that is in use. */
void dns_open_zone_port(struct task *t, unsigned notes);
void dns_close_listeners(struct dns_server *d);

/* ---- dns_udp.c, dns_tcp.c ---- */

void dns_receive_datagrams(struct dns_listener *l);
void dns_end_datagrams(struct dns_server *d);
void dns_accept_connections(struct dns_listener *l);
void dns_end_connections(struct dns_server *d);
