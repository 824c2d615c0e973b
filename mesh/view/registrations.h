/* The registrations of all hosts, indexed so that a small change rebuilds only the affected
 * services.
 *
 * A service is affected if one of its rows changed, or if it has a row on a host with the same
 * address as a changed row, because the rows of one address share its ports. Rows belong to
 * services by name, and by the selectors of Services and ServiceEntries. A changed Service,
 * ServiceEntry or WorkloadEntry affects its services too, and a changed PeerAuthentication or
 * Gateway those of the workloads that it may apply to.
 *
 * Flow:      publish.c sets the rows of each host and registered name that changed. live_catalog.c
 *            builds a partial catalog from registrations_part(), whose services replace those of
 *            the whole, or a full one from registrations_all().
 * Order:     by host id, then as the host lists them, so a catalog does not depend on the order of
 *            changes.
 * Ownership: rows are copied. The results of registrations_part() and registrations_all() are valid
 *            until the next change.
 * Threads:   one.
 */
#pragma once

#include "mesh/base/multimap.h"
#include "mesh/catalog/catalog.h"

struct object_change;
struct registration_set;

struct registrations {
    struct str domain;       /* borrowed */
    struct map hosts, names; /* host id, "NAMESPACE/NAME" -> struct registration_set * */
    struct multimap by_service, by_address; /* service key, bytes of an IP address -> its rows */
    struct registration_set *changes; /* the sets added or removed since registrations_settle() */
    size_t change_count;
};

void registrations_init(struct registrations *r, struct str domain);
void registrations_done(struct registrations *r);

/* Replace all rows of a host; a count of 0 removes it. Identical rows are no change. */
void registrations_set_host(struct registrations *r, struct str id, const struct registered *rows,
                            size_t count);
/* Replace the ports of a registered name (catalog_input.known). */
void registrations_set_name(struct registrations *r, struct str name,
                            const struct local_service *ports, size_t count);
void registrations_settle(struct registrations *r); /* marks all changes as applied */

/* Copy `in` and add all rows. */
void registrations_all(const struct registrations *r, const struct catalog_input *in,
                       struct arena *a, struct catalog_input *out);
/* Copy `in` with only the inputs of the affected services, and collect their keys. The result may
 * include parts of other services. Returns false if the changes go beyond services, or affect most
 * of them. */
bool registrations_part(const struct registrations *r, const struct object_change *documents,
                        const struct catalog_input *in, struct arena *a, struct catalog_input *out,
                        struct map *keys);
