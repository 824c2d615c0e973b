/* The table of routes (api.c), and the functions of the routes about documents. Each function is in
 * the file that is named above its declaration. The other routes are in routes/routes.h. */
#pragma once

#include "cmd/server/api/routes/routes.h"

extern const struct api_route api_routes[]; /* of the core */

/* route_table.c: return them with the routes of the modules. The caller frees the table. */
struct api_route *api_routes_new(void);

/* openapi.c */
void api_openapi(struct api_call *c);

/* api_change.c */
void api_apply(struct api_call *c);
void api_put(struct api_call *c);
void api_delete(struct api_call *c);
void api_delete_selected(struct api_call *c);
void api_rollback(struct api_call *c);
void api_revert(struct api_call *c);
void api_confirm(struct api_call *c);
extern const char *const api_apply_query[], *const api_put_query[], *const api_delete_query[],
    *const api_rollback_query[], *const api_revert_query[];

/* api_history.c */
void api_list_revisions(struct api_call *c);
void api_get_revision(struct api_call *c);
extern const char *const api_revisions_query[], *const api_revision_query[];

/* api_model.c */
void api_get(struct api_call *c);
void api_list(struct api_call *c);
/* May the response of one of these two have the status of a Gateway of the Gateway API? */
bool api_shows_gateways(const struct api_call *c);
extern const char *const api_list_query[];

/* api_analysis.c */
void api_analysis(struct api_call *c);
extern const char *const api_analysis_query[];

/* api_registered.c */
/* Does the path name a service that hosts have registered, and no document? */
bool api_names_registered(const struct api_call *c);
void api_delete_registered(struct api_call *c);

/* api_watch.c: server-sent events, and long polls of lists. */
void api_watch(struct api_call *c);
extern const char *const api_watch_query[];
struct watches *api_watches_new(struct api *api);
void api_watches_free(struct watches *w);
/* Park a list request until that kind changes after revision `after`, when its route's function is
 * called again, or until `wait_ms` passed (304).
 * False: it changed already, answer now. True also when it was refused. */
bool api_park(struct api_call *c, int kind, int64_t after, int64_t wait_ms);
