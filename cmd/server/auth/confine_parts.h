/* What confine.c, which checks whole documents, shares with confine_fields.c, which knows what is
 * the editor's and checks single fields. */
#pragma once

#include "cmd/server/auth/confine.h"
#include "mesh/analysis/request_sets.h"
#include "mesh/base/multimap.h"
#include "mesh/catalog/root_trust.h"

struct registry_workload;
struct schema;

/* A host with services of several namespaces, or none, calls in this one (model_caller). */
#define SHARED_NAMESPACE "default"
#define OTHERS_OBEY      "in a document that other namespaces obey (see exportTo)"

struct editor {
    const struct confinement *limits;
    struct arena arena;
    struct str domain;
    struct map gateways; /* "NAMESPACE/NAME" -> struct object *, as the change writes them */
    /* Filled by editor_survey_hosts(), when a rule first needs them. */
    bool has_surveyed;
    struct map foreign_addresses;                /* text of an IP address -> non-NULL */
    const struct registry_workload **neighbours; /* own workloads on hosts that others use too */
    size_t neighbour_count;
    struct map shared_grants; /* a set of the "NAMESPACE/NAME" that such hosts are granted */
    /* Filled by survey_names(), likewise. */
    bool has_names;
    struct map names;          /* short name -> struct namesakes * */
    const struct object *mesh; /* the MeshConfig, or NULL */
    struct root_documents root;
    struct map trusted_hosts; /* root_trust_list_hosts() */
    size_t comparisons;       /* of hosts with those of Gateways, so far */
    struct sharing_editor sharing;
    bool exceeds_given; /* a match was refused with REQUESTS_NOT_GIVEN */
    /* Filled by confine_paths.c, when it is first needed. */
    bool has_bound_hosts;
    struct multimap bound_hosts; /* host in lower case -> the VirtualServices that name gateways */
};

struct confine_review {
    struct editor *editor;
    const struct object *object;
    const struct node *spec; /* canonical */
    bool is_private;
    const struct object *floor; /* of its namespace, or NULL */
    struct findings *findings;
    struct map bindings; /* a set of the gateways of a VirtualService that have been checked */
};

/* ---- confine.c ---- */

void editor_init(struct editor *e, const struct confinement *limits);
void editor_done(struct editor *e); /* also of one that is all zero */
/* Check only the hosts of a VirtualService at its Gateways. */
void review_check_gateways(struct confine_review *r);
/* Refuse ports for the gateways with these labels, if one of them is on a shared host. */
void review_check_gateway_hosts(const struct confine_review *r, const struct labels *selector);
const struct object *editor_find_gateway(struct editor *e, struct str name); /* "NAMESPACE/NAME" */
void review_check_trusted_hosts(const struct confine_review *r, const struct str *hosts,
                                size_t count);

/* ---- confine_paths.c ---- */

/* `entry` is the most specific host of the Gateway that covers `host`, which it gives to the
 * editor. */
void review_check_paths(const struct confine_review *r, const struct object *gateway,
                        struct str entry, struct str host);
/* Does nothing for REQUESTS_KEPT. */
void review_refuse_requests(const struct confine_review *r, enum request_verdict verdict,
                            struct str host, struct str path);

/* ---- confine_shares.c ---- */

/* Has the editor had only a part of the host when a route of another namespace left it? */
bool editor_has_only_part(struct editor *e, struct str host);

/* ---- confine_fields.c ---- */

bool editor_owns(const struct editor *e, struct str ns);
bool editor_owns_callers(const struct editor *e, struct str ns);
void editor_survey_hosts(struct editor *e);
struct str review_fqdn(const struct confine_review *r, struct str host);
void review_refuse(const struct confine_review *r, struct str what, const char *why);
/* These two return the reason for a refusal; the first may return NULL. */
const char *review_own_service(const struct confine_review *r, struct str host);
const char *review_below_floor(const struct confine_review *r);
void review_check_message(const struct confine_review *r, const struct schema *s,
                          const struct node *message, struct str path);
void review_check_annotations(const struct confine_review *r);
