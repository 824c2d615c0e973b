/* Which policies apply to a service, and which services every member may call.
 *
 * Flow:      the API describes a service with it, and weft status notes the open ones.
 * Ownership: results live in the arena, and point into the catalog and the registrations.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/catalog/catalog.h"

struct access_mesh {
    const struct catalog *catalog; /* of catalog_build */
    const struct registered *registered;
    size_t registered_count;
};

/* The registered instances of a service: those of its name, and those that its documents select. */
struct access_service {
    struct str ns, name;
    const struct service *service; /* NULL for a gateway, or a program that only makes calls */
    const struct registered **instances;
    size_t instance_count;
    bool *is_instance;             /* for each registration of the mesh */
    struct local_service stand_in; /* what policies are matched with while there is no instance */
};

/* Returns false if neither the catalog nor a registration has this name. */
bool access_find_service(const struct access_mesh *m, struct str ns, struct str name,
                         struct arena *a, struct access_service *out);

enum access_reach {
    ACCESS_REACHES_NONE,   /* also a document that is no policy */
    ACCESS_REACHES_PART,   /* some of the instances */
    ACCESS_REACHES_SHARED, /* all of them, and it is written for other workloads too */
    ACCESS_REACHES_OWN,    /* all of them, and nothing else */
};
enum access_reach access_reach(const struct access_mesh *m, const struct access_service *s,
                               const struct object *policy);

/* Is it an AuthorizationPolicy with the action ALLOW, and no trial? */
bool access_is_allow(const struct object *o);
/* Does such a policy apply to every instance? Otherwise a new one refuses further callers. */
bool access_has_allow(const struct access_mesh *m, const struct access_service *s);

bool access_has_any_allow(const struct catalog *c);
/* List the services, as NAMESPACE/NAME, with an instance whose callers no policy restricts. The
 * list is empty unless another service has an ALLOW policy. Returns the count. */
size_t access_open_services(const struct access_mesh *m, struct arena *a, struct str **names);
