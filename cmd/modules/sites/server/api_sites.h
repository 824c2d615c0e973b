/* The routes for sites and their certificates. */
#pragma once

#include "cmd/server/api/call/api_call.h"
#include "cmd/server/state/module.h"

/* api_sites.c */
void api_list_sites(struct api_call *c);
void api_list_credential_status(struct api_call *c);
void api_order_certificate(struct api_call *c);
extern const char *const api_sites_query[], *const api_credential_status_query[],
                                                *const api_order_query[];
/* Return the item of /v1/sites with this label, in the arena of the call; or NULL. */
const struct node *api_describe_site(struct api_call *c, struct str label);

/* site_watch.c */
int site_watch_on_apply(const struct server_apply *q);
