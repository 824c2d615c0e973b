/* Published sites that do not answer, or that a restriction does not cover.
 *
 * The findings about traffic need many calls. A site is judged by its documents, by its gateways'
 * hosts, by what agents say about its backends, and by the last request that a gateway has sent
 * to each.
 */
#pragma once

#include "cmd/server/api/problems/listening.h"

struct destination;
struct gateway;
struct problems;

/* Return the service that a destination of the site names, or NULL. */
const struct service *site_service(const struct server_state *s, const struct object *gateway,
                                   const struct destination *d, struct arena *a);
/* Return its name and port, or the address of a backend outside the mesh. */
struct str site_backend_name(const struct server_state *s, const struct object *gateway,
                             const struct destination *d, struct arena *a);
/* Will a gateway check this backend, which may be NULL, and has none done so yet? */
bool site_awaits_check(const struct server_state *server, const struct service *s);
/* Return the first server that has a Credential, or else the first. */
const struct gateway_server *site_main_server(const struct gateway *g);
/* Does a host, or with `only` this one, listen for the site? `why` is empty if one is about to. */
struct listening site_listening(struct listening_survey *hosts, const struct object *gateway,
                                const struct registry_host *only);
/* Say why the site with this Gateway does not answer, or return nothing. `failed` is from
 * traffic_list_unanswered(). */
struct str site_failure(struct server_state *s, struct listening_survey *hosts,
                        const struct object *gateway, const struct map *failed, struct arena *a);
/* Return the latest revision among the documents that the site has. */
int64_t site_revision(const struct server_state *s, const struct object *gateway, struct arena *a);
void site_problems(const struct api *api, const struct map *elsewhere, struct problems *p);
