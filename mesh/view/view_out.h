/* The output of a view: resources to send to an agent, or a catalog to read in this process.
 *
 * Flow:      view.c decides what is visible. Texts that other agents have received come from the
 *            cache.
 * Ownership: a picked catalog points into the whole catalog.
 */
#pragma once

#include "mesh/view/view_update.h"

struct viewer;

struct view_out {
    const struct catalog *all;
    const struct viewer *viewer; /* NULL: it gets no private workloads */
    struct str network;          /* of the host, or empty */
    struct view_cache *cache;
    const struct shared_view *shared; /* NULL while it is being made */
    /* The first of these that is set gets the output. */
    struct catalog *picked;     /* its arrays have room for all */
    struct resource_list *list; /* of a host class, each once; borrows them */
    struct resources *set;
    struct view_update *update;
    struct arena *arena;
    struct buf text;
};

void view_put_object(struct view_out *x, const struct object *o);
/* Put the policy as without_secrets.h describes. */
void view_put_without_secrets(struct view_out *x, const struct object *o);
/* The extension providers whose names are not in `used` lose their sensitive values. */
void view_put_mesh_config(struct view_out *x, const struct object *o, const struct map *used);
void view_put_service(struct view_out *x, const struct service *s);
void view_put_members(struct view_out *x, const struct service *s);
void view_put_endpoints(struct view_out *x, const struct service *s);
void view_put_listing(struct view_out *x, const struct service *s);
/* Put x->text, which is made for this host alone. */
void view_put_own_text(struct view_out *x, struct str key);
void view_put_listings_mark(struct view_out *x);
void view_put_mesh(struct view_out *x, struct str gateways); /* see gateway_identities.h */
void view_put_networks(struct view_out *x, const struct viewer *v);
void view_settle_picked(struct catalog *c); /* sorts the finished catalog like resources */
