/* Which service each port of this host belongs to, or has belonged to. retained_ports.h has the
 * rules that use the list.
 *
 * No file says that a service was renamed. So if a name leaves services.d in the edit in which
 * another arrives, the new service is the heir of the ports of the old one.
 *
 * Ownership: a list owns its strings.
 * Threads:   pure.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"

struct node;

/* Why a service refuses callers, in ascending order. */
enum owner_guard {
    OWNER_OPEN,
    OWNER_IN_STRICT_NAMESPACE, /* and for no other reason */
    OWNER_GUARDED,             /* also if its rules are not known */
};

struct port_owner {
    struct str ns, name;
};

struct owned_port {
    uint16_t port;
    struct port_owner owner;
    struct port_owner heir; /* empty: none, or has_any_heir */
    enum owner_guard guard; /* the last verdict stays when the owner has gone */
    bool has_any_heir;      /* several services arrived, so each of services.d counts */
    bool is_declared;       /* services.d has named the port itself, and not a document */
    bool has_moved;         /* it is a former port, which is kept only while a program listens */
    bool is_guarded;        /* by the last plan */

    /* These are not stored. */
    bool is_new; /* this process has first seen it and its service, and has not served it yet */
    bool is_retained; /* only this list closes it */
    bool has_ended;   /* its connections have been ended */
    bool is_idle;     /* its program has gone for good */
    int64_t used_ms;  /* of a former port: when a program was last seen; 0: not looked for yet */
};

/* A service of a file of services.d. */
struct written_service {
    struct port_owner name;
    uint16_t port; /* of its application; 0: that is on another machine */
};

struct port_owners {
    struct arena arena;
    struct owned_port *items;
    size_t count, room;
    struct written_service *written;
    size_t written_count;
    bool is_complete; /* it lacks no port that services.d has named */
};

/* `root` is what port_owners_write has written, in this release or an earlier one, or NULL. */
void port_owners_read(struct port_owners *o, const struct node *root);
void port_owners_write(const struct port_owners *o, struct buf *out);
void port_owners_done(struct port_owners *o);

/* Takes the present services of the files, and gives the ports of those that have gone to their
 * heirs. This invalidates pointers into the list, and leaves room for `more` ports. */
void port_owners_follow(struct port_owners *o, const struct written_service *now, size_t count,
                        size_t more);
/* Gives a port to a service. Of a port that is listed already, only `is_guarded` is kept. */
struct owned_port *port_owners_assign(struct port_owners *o, uint16_t port,
                                      struct port_owner owner);
struct owned_port *port_owners_find(const struct port_owners *o, uint16_t port);
/* Inline, because each port is compared with each service. */
static inline bool port_owner_eq(struct port_owner a, struct port_owner b)
{
    return str_eq(a.name, b.name) && str_eq(a.ns, b.ns);
}
