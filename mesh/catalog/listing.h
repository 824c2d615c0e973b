/* Listings: the instances of services, as the clients of Consul's API and DNS names see them.
 *
 * An agent that serves these clients gets a listing of every service that it sees. Listings are not
 * compiled, so they need no subscription, and a change costs the agent one resource.
 *
 * Flow:      a registration has the text `consul`, which the server passes on unread. The server
 *            writes a resource for each service, and the agent reads them after each commit.
 * Ownership: both structs are parts (part_ref). An unchanged listing is shared with the former set.
 * Errors:    `consul` comes from another host, so a member of the wrong type is left out.
 * Threads:   any may read; nothing changes after listings_read().
 */
#pragma once

#include "mesh/catalog/sync.h"
#include "mesh/snapshot/snapshot.h"

#define LISTING_KIND "listing"
#define LISTINGS_KEY "listings" /* this resource says that the server sends listings */

enum listed_status { LISTED_PASSING, LISTED_WARNING, LISTED_CRITICAL };

/* A check, with the texts of Consul's API. */
struct listed_check {
    struct str id, name, type, notes, output;
    enum listed_status status;
};

struct listed_instance {
    struct str host;
    struct addr host_address;
    struct str id, name; /* as registered */
    struct str address;  /* as registered: an IP address, a host name, or empty for the host's */
    struct addr at;      /* with the port; family 0: `address` is a host name */
    struct str *tags;
    size_t tag_count;
    struct str meta, tagged_addresses; /* JSON objects; the latter may be empty */
    uint32_t passing_weight, warning_weight;
    bool has_tag_override;
    bool is_unchecked;           /* it is critical only because no check has passed yet */
    enum listed_status status;   /* the worst of its checks and of its node's */
    struct listed_check *checks; /* by ID */
    size_t check_count;
    bool is_host_lost;
    struct str node_maintenance; /* its reason; empty: there is none */
};

struct listing {
    struct part part;
    uint8_t hash[HASH_BYTES]; /* of its resource */
    struct str ns, name;
    bool yields_name;
    bool has_awaited_host;             /* a lost host is listed as it was before */
    bool is_known;                     /* false: the instances did not fit into a resource */
    struct listed_instance *instances; /* by host and ID */
    size_t count;
};

struct listings {
    struct part part;
    struct str ns;     /* of the callers */
    struct map by_key; /* key of the resource -> struct listing *, a reference each */
    /* NAME -> the listing that NAME.mesh would mean, in the order of the keys */
    struct map by_name;
    struct str shared_name; /* one that has instances in several namespaces, or empty */
};

/* ---- the server ---- */

/* Is it a service of the mesh, and not the host of a ServiceEntry? */
bool listing_exists(const struct service *s);
void listing_write(const struct service *s, struct buf *json);

/* ---- the agent ---- */

bool listing_is_key(struct str key);
/* Return a reference to the listings among `r`, or NULL if the server sends none. If nothing has
 * changed, that is `before`, which may be NULL. With `awaits_hosts`, an instance whose host was not
 * lost in `before` keeps its status if it is lost now. */
struct listings *listings_read(const struct resources *r, struct str ns, struct listings *before,
                               bool awaits_hosts);
/* The name in the mesh of a service that Consul's clients call so: '_' and '.' become '-'. */
struct str listing_mesh_name(struct str name, struct arena *a);
/* Case does not matter in names and tags. The instances may have other names than `name`. */
const struct listing *listings_find(const struct listings *all, struct str name);
const char *listed_status_name(enum listed_status status);
/* The check that stands for the maintenance of a service, or of a node if the ID is empty. */
struct listed_check listed_maintenance(struct str service_id, struct str reason, struct arena *a);
bool listed_has_tag(const struct listed_instance *one, struct str tag);
