/* The agent's name server: answers mesh names, passes everything else on unchanged.
 *
 * Answered:  all questions about the mesh's own names; addresses of names that documents add (what else is asked about them,
 *            MX or TXT, their nameserver knows); reverse lookups of virtual addresses; and short names with a search
 *            domain behind them, as resolvers ask first, where that name is nobody else's (dns_search.h).
 *            Also SRV records of the mesh's own services, and the names of their instances.
 *
 * Flow:      capture redirects port 53 of each nameserver to a port of its own here; a mesh
 *            name is answered from the table; any other message goes, byte for byte and by the same
 *            transport, to the nameserver that the application had asked, and its answer comes back untouched.
 * Ownership: dns_server_apply takes the table over.
 * Errors:    opening reports through struct err. In traffic, when the nameserver is silent for
 *            DNS_FORWARD_MS, refuses, or too many queries are under way: SERVFAIL by UDP, a closed
 *            connection by TCP, so that the asker tries its next nameserver.
 * Threads:   the loop given at opening (dns_thread.h); any for dns_server_stats.
 * Limits:    DNS_INFLIGHT_MAX queries by UDP, DNS_SESSIONS_MAX connections; both per server.
 *            Before the first dns_server_apply every query is passed on.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* Limit (Capture): Response time of a nameserver.
 * If exceeded: SERVFAIL; a TCP connection is closed. */
#define DNS_FORWARD_MS      5000
#define DNS_SESSION_IDLE_MS 15000 /* a connection with nothing under way: closed */
/* Limit (Capture): Concurrent DNS queries forwarded by UDP. If exceeded: SERVFAIL. */
#define DNS_INFLIGHT_MAX    2048u
/* Limit (Capture): TCP connections to the agent's DNS server.
 * If exceeded: Further ones are closed. */
#define DNS_SESSIONS_MAX    256u
#define DNS_PULSE_MS        2000  /* between signs of life, see dns_options.mark */

struct agent_settings;
struct arena;
struct directory;
struct dns_query;
struct dns_resolv_conf;
struct dns_server;
struct dns_table;
struct inherit;
struct listings;
struct loop;

struct search_wait;

enum dns_readiness { DNS_READY, DNS_READY_IPV4 /* the name has no IPv6 address */, DNS_NOT_READY };

enum dns_finding { DNS_FOUND, DNS_MISSING, DNS_AWAITED, DNS_UNAVAILABLE };

struct dns_targets {
    struct arena *arena; /* holds the items and their names */
    struct dns_target *items;
    size_t count;
};

/* A domain whose names a module answers, before those of the table. */
struct dns_zone {
    struct addr port;        /* a further address, which has no other names; family 0: none */
    struct addr nameserver;  /* it gets what is not answered at `port`; family 0: none */
    const char *port_remedy; /* for the note while `port` is in use */
    /* For each query: write the answer and return its size. Return 0 for a name that is not the
     * zone's, and while `w` waits. */
    size_t (*answer)(struct dns_zone *z, const struct listings *all, bool is_at_port, struct str message,
                     const struct dns_query *q, struct search_wait *w, uint8_t *out, size_t max);
    void (*on_forwarded)(const struct dns_query *q); /* `nameserver` has had records for it */
    void (*close)(struct dns_zone *z);               /* when the server closes; no query waits */
};

struct dns_options {
    struct loop *loop;
    /* Port 0 means 53; at most DNS_SERVERS_MAX. Family 0: there is nobody behind this port, other names do not exist. */
    const struct addr *nameservers;
    size_t nameserver_count;
    uint16_t port; /* of the first nameserver (15053); the others follow it */
    /* SO_MARK of sockets towards nameservers, 0: none. With it a datagram of one byte goes to port 53 of 127.0.0.1
     * and ::1 every DNS_PULSE_MS: the rules of capture leave queries to the nameservers while none was seen for a few seconds, so that a
     * hung agent does not take the host's names with it. */
    uint32_t mark;
    /* A mesh name was asked for, on the loop's thread, before the answer is written; may be NULL.
     * It may call dns_server_apply. `name` and `key` (see dns_table_add) are valid during the call.
     */
    void (*on_lookup)(void *arg, struct str name, struct str key);
    /* Called next for a name that may also exist outside the mesh; may be NULL. After DNS_NOT_READY
     * the query waits for w->done. */
    enum dns_readiness (*prepare)(void *arg, struct str key, struct search_wait *w);
    /* Add the instances of a service at the port with this name or number, or at all ports if it is
     * empty. Called after on_lookup; may be NULL. After DNS_AWAITED the query waits for w->done. */
    enum dns_finding (*find_targets)(void *arg, struct str key, struct str port,
                                     struct search_wait *w, struct dns_targets *out);
    void *arg;
    /* Called once, at opening, with `loop`. It may be NULL, and so may its result. */
    struct dns_zone *(*open_zone)(const struct agent_settings *settings, struct loop *loop);
    const struct agent_settings *settings;
    struct inherit *inherited; /* sockets to listen at; others are bound. Read until the server is closed; may be NULL */
};

struct dns_stats {
    uint64_t answered, forwarded, failed; /* queries; failed: SERVFAIL made here */
    size_t inflight, sessions;            /* now */
};

/* Listen by UDP and TCP on 127.0.0.1 and ::1, one port per nameserver. A nameserver's own family
 * must succeed, the other one may be missing (a host without IPv6). */
struct dns_server *dns_server_open(const struct dns_options *o, struct err *err) MUST_USE;
void dns_server_close(
    struct dns_server *d); /* NULL is fine; memory goes with the loop's next turn */

/* Another process listens at the same sockets: take nothing new, and answer what is under way. */
void dns_server_retire(struct dns_server *d);
bool dns_server_is_idle(const struct dns_server *d);

void dns_server_apply(struct dns_server *d, struct dns_table *t); /* replaces the whole table */
/* Services whose names the table leaves out; referenced, may be NULL. Without IPv6 they have no such addresses. */
void dns_server_set_directory(struct dns_server *d, struct directory *services, bool has_ipv6);
/* The instances behind the zone's names; referenced, NULL if they are not known. */
void dns_server_set_listings(struct dns_server *d, struct listings *all);
/* resolv.conf changed: the nth nameserver is again at the nth port, which capture must then be
 * told. Queries under way end as they began. On failure everything stays as it was. */
int dns_server_set_nameservers(struct dns_server *d, const struct addr *servers, size_t count,
                               struct err *err) MUST_USE;
/* Where queries to the nth nameserver are awaited: family 0, on loopback. For that of another host, at its own address and
 * port 53: the host's firewall sees the query as it is. A nameserver with a link-local address is asked
 * on its interface alone, so queries come to this host's own address there. */
struct addr dns_server_at(const struct dns_server *d, size_t n);
/* The search domains of resolv.conf; the others are not looked at. */
void dns_server_set_search(struct dns_server *d, const struct dns_resolv_conf *c);
/* Return true if the server itself gives this address for the name. */
bool dns_server_gives(struct dns_server *d, struct str name, const struct addr *a);
void dns_server_stats(const struct dns_server *d, struct dns_stats *out);
