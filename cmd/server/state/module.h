/* The hooks by which a module takes part in the server. Each may be NULL. */
#pragma once

#include "mesh/base/str.h"

struct api;
struct arena;
struct confine_review;
struct map;
struct node;
struct object_meta;

struct server_module {
    const char *name;
    /* confine.c, for each document that an editor of some namespaces writes or deletes: refuse with
     * review_refuse() what it may not do. Return true if editors may write this kind of the
     * module; without that answer they may not. */
    bool (*may_edit)(struct confine_review *r, bool is_deleted);
    /* confine_shares.c, for a stored route: review it as if it took all requests for the host. */
    void (*review_whole_host)(const struct confine_review *r, struct str host);
    /* api_model.c, for each document that it sends: return its `status`, or NULL. This may bring
     * the catalog up to date. `elsewhere` is as in listening.h. */
    struct node *(*document_status)(const struct api *api, const struct map *elsewhere,
                                    const struct object_meta *m, struct arena *a);
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct server_module *const server_modules[];
