/* Tells people from the programs that may use the identity of a host's default service.
 *
 * A caller is a person unless it has a system account or the agent's, or the account or the systemd
 * unit of the service's program. The program is whoever listens where the agent dials the
 * application. If that is root, the account that accepts its connections counts too. All this is
 * remembered while nothing listens, and another person's account replaces it only from a unit. A
 * unit with the service's name counts from the start.
 *
 * The program may be a proxy. So an account's systemd services count too, once one of them calls
 * while the account serves a connection of the program. Its other processes do not, because the
 * proxy may have further sites, and any person could ask it for a connection.
 *
 * Flow:      cmd/agent sets the programs, has them looked at now and then, and saves the findings.
 *            proxy/http/client.c asks once for each connection. People have rules of their own,
 *            which are compiled when the first one calls and asks for PEOPLE_KEY.
 * Threads:   any. A system account needs no lock and no system call, and a known program does
 *            not wait for a search.
 * Limits:    PEOPLE_PROGRAMS_MAX, PEOPLE_BEHIND_MAX.
 */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "mesh/os/sockdiag.h"
#include "proxy/worker/owner.h"

#define PEOPLE_KEY "people" /* no service has this key */
/* Limit (Hosts): Instances of a host's default service whose programs are recognized by their port.
 * If exceeded: Further ones call as the host if they have a person's account and another unit. */
#define PEOPLE_PROGRAMS_MAX 64u
/* Limit (Hosts): Persons' accounts of applications behind the program of a default service.
 * If exceeded: The one that was recognized first calls as the host until it is recognized again. */
#define PEOPLE_BEHIND_MAX 8u
#define PEOPLE_GROUPS     32u /* that are remembered */

/* The application of one instance. Root stands for an account that is not known. */
struct program {
    uint16_t port;    /* of the instance */
    struct addr at;   /* where it listens; family 0: at `socket`, or not on this host */
    char socket[108]; /* the path of a Unix socket, or empty */
    uint32_t user;    /* of the listening socket */
    uint32_t worker;  /* that accepts the connections of root's socket */
    /* Those of the applications to which the program passes calls, the newest first. */
    uint32_t behind[PEOPLE_BEHIND_MAX];
    bool has_listened;
    char unit[OWNER_UNIT_BYTES];
    uint64_t group;           /* for which `unit` was found */
    uint32_t inode, accepted; /* the listening socket, and that for which `worker` was found */
};

/* The cgroup of a caller. */
struct people_group {
    uint64_t id;
    char unit[OWNER_UNIT_BYTES]; /* empty: it has none, or a shared one */
    int64_t due_ms;              /* of its next search, if it has a unit */
};

struct people {
    _Atomic uint32_t first_id; /* account_first_person() */
    atomic_bool reads_tos;     /* capture sets it in each SYN: see owner_read_syn() */
    uint32_t own_id;
    pthread_mutex_t change_lock; /* to use `sockets` or change the programs; it is taken first */
    pthread_mutex_t lock;        /* for the rest; it is released while the kernel lists sockets */
    struct program *programs;
    size_t count;
    struct str name;                 /* of the service; owned */
    char units[2][OWNER_UNIT_BYTES]; /* NAME.service and NAME@.service */
    struct sockdiag sockets;
    uint32_t missed_user; /* who was last not found among the workers */
    int64_t missed_ms;
    int64_t behind_due_ms; /* of the next search for a caller without a unit */
    struct people_group groups[PEOPLE_GROUPS];
    size_t next_group;
};

void people_init(struct people *p);
void people_done(struct people *p);
/* Replace the programs by a copy of these. `name` is that of the service. */
void people_set(struct people *p, struct str name, const struct program *programs, size_t count);
/* Look who listens now. */
void people_refresh(struct people *p);
/* Copy the programs, and return their count. */
size_t people_list(struct people *p, struct program out[PEOPLE_PROGRAMS_MAX]);

/* False if the account alone shows that it is no person's. */
bool people_may_have(struct people *p, uint32_t user);
/* A caller that is not known counts as a person, and a container does not. */
bool people_have(struct people *p, struct owners *o, const struct socket_owner *caller,
                 int64_t now_ms);
