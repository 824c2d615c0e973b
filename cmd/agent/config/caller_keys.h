/* The keys run_as, unit and containers in services.d, which determine the callers on this host that
 * have a service's identity.
 *
 * Flow:      services.c reads the values and has them resolved here. proxy/worker/owner.h finds the
 *            service of each connection.
 * Errors:    findings with file and line. FIND_REFERENCE means that the user or the unit was not
 *            found, or that the host does not tell units. A starting agent continues, so that a
 *            removed program does not keep the whole host out of the mesh.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/document/settings.h"
#include "mesh/schema/model.h"

/* The values as written; empty if a key is absent. */
struct caller_values {
    struct str run_as, unit, containers;
};

int caller_check_containers(struct str s, struct err *err); /* validates the key `containers` */
/* These take its value. The agent finds the addresses of the names (container_services.c). */
bool caller_has_container_names(struct str list);
bool caller_names_container(struct str list, struct str name);
/* Sets the addresses and blocks of `out`, with room for `more`. */
void caller_read_containers(struct str list, size_t more, struct arena *a, struct caller_key *out);

void caller_key_read(const struct caller_values *words, struct str file,
                     const struct settings_section *at, struct arena *a, struct findings *f,
                     struct caller_key *out);
/* A caller can have only one identity. Report the first of `others` that shares callers with `s`.
 */
void caller_key_compare(const struct local_service *s, const struct local_service *others,
                        size_t count, struct str file, const struct settings_section *at,
                        struct findings *f);
/* Take the latest results of the look-ups of users, and return true if a key has changed. `a` is
 * the arena of the services. */
bool caller_keys_find_users(struct local_service *services, size_t count, struct arena *a);
/* List each user once. `out` has room for `count`. */
size_t caller_keys_list_users(const struct local_service *services, size_t count, uint32_t *out);
