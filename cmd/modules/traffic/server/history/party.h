/* The two ends of a call.
 *
 * Ownership: a party borrows its texts.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/map.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

/* The values are stored. */
enum party_kind {
    PARTY_SERVICE,
    PARTY_GATEWAY,
    PARTY_EXTERNAL, /* a service outside the mesh, or a caller of another mesh */
    PARTY_HOST,     /* a host that calls with its own identity */
    PARTY_ADDRESS,  /* a caller outside the mesh */
    PARTY_UNKNOWN,  /* a destination that is no service */
};

#define PARTY_NO_SERVICE "no service" /* the name used for a destination without one */

struct party {
    enum party_kind kind;
    struct str ns, name; /* the last three kinds have no namespace */
};

struct edge_name {
    struct party from, to;
    struct str version; /* the version that served the call */
};

/* Write the members kind, namespace and name. */
void party_write(const struct party *p, struct json_writer *w);
struct party party_read(const struct node *n); /* of such an object; without a name if it is none */
/* Return "NAME.NAMESPACE", or the name alone if it is a host name or is outside the mesh. */
struct str party_label(const struct party *p, struct arena *a);
/* Return "NAMESPACE/NAME", the key of a party in maps. */
struct str party_key(const struct party *p, struct arena *a);
/* Is the party a gateway, or a caller outside the mesh? Anybody can send calls through these. */
bool is_entrance(const struct party *p);
bool is_same_party(const struct party *a, const struct party *b);
