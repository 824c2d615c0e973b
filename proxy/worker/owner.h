/* Identifies the local program at the other end of a connection: the user who created its socket,
 * and its control group, which gives the systemd unit.
 *
 * Flow:      proxy/http/client.c looks the owner up once per connection, and only if a service
 *            names its callers (mesh/schema/caller_key.h), the caller may be a person (people.h)
 *            or the firewall may refuse it (gate.h).
 * Closed:    a program may close its socket before the look-up. If the owner cannot be determined,
 *            the connection gets no identity rather than that of another caller.
 * Containers: sockets in other network namespaces are not visible, so containers are identified by
 *            address.
 * Ownership: a worker's.
 * Threads:   the worker's. A look-up takes a few microseconds; a new control group costs a walk
 *            through the directories of the unit.
 * Source:    sock_diag(7), rtnetlink(7), cgroups(7); systemd.slice(5) for the directories of units.
 */
#pragma once

#include "mesh/schema/caller_key.h"

#define OWNER_UNIT_BYTES 512u /* of the unit in a key */

enum owner_state {
    OWNER_UNASKED,
    OWNER_KNOWN,
    OWNER_ELSEWHERE, /* a container, or another host */
    OWNER_CLOSED,    /* the socket is closed: the user is known, the control group is not */
    OWNER_GONE,      /* neither is known */
};

/* How a key matches an owner. */
struct owner_match {
    unsigned rank;   /* higher is more specific; 0: no match */
    bool is_certain; /* false: that depends on a unit or a user that is not known */
};

struct socket_owner {
    enum owner_state state;
    uint32_t user;
    uint64_t group; /* cgroup v2 id; 0: unknown */
};

struct owner_syn {
    struct socket_owner owner; /* OWNER_CLOSED or OWNER_GONE */
    bool is_program;           /* the user is not named, but is no person */
};

struct owners;

struct owners *owners_new(void);
void owners_free(struct owners *o); /* NULL is fine */

/* The owner of the connection from `caller` to `called`. */
struct socket_owner owner_find(struct owners *o, const struct addr *caller,
                               const struct addr *called);
/* Read what capture recorded in the SYN of `fd` (nft_add_callers, xt_add_users). That works once,
 * also if the connection is closed. A program can set the type of service itself, so that counts
 * only with `reads_tos`. */
struct owner_syn owner_read_syn(int fd, bool reads_tos);
void owner_keep_syn(int listening); /* set TCP_SAVE_SYN */
/* The owner has connected from `caller`. */
struct owner_match owner_fits(struct owners *o, const struct socket_owner *w,
                              const struct addr *caller, const struct caller_key *k);

bool owner_is_told(void); /* does the kernel report the owner of a socket? */
/* NULL if the unit of a connection can be identified; else the reason, with a remedy. */
const char *owner_why_no_units(void);
bool owner_has_unit(struct str unit); /* is the unit running? */
/* Write the name of the service unit that has this control group, or an empty text. */
void owner_find_service(uint64_t group, char out[OWNER_UNIT_BYTES]);
/* Is `pattern` the name of the unit, or of its template ("worker@.service")? It may also be a list
 * of names, separated by spaces, in each of which one '*' stands for any text. */
bool owner_names_unit(struct str pattern, struct str unit);
