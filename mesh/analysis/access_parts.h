/* What access_change.c, access_others.c and access_routes.c share. */
#pragma once

#include "mesh/analysis/rule_cover.h"
#include "mesh/kinds/kinds.h"

struct access_others;

/* Two versions of a document, without the fields that have no bearing on access. */
struct access_versions {
    const struct access_others *others;
    const struct access_rule *rule;
    const struct node *from_metadata, *to_metadata;
    struct node *from, *to; /* the specs; NULL for a document that is absent */
    struct arena *arena;
    struct rule_cover cover;
};

/* ---- access_change.c ---- */

bool access_is_same(const struct node *a, const struct node *b); /* either may be NULL */
/* The JSON of each item of a list, which may be NULL. */
const struct node *access_texts(const struct node *list, struct arena *a);
/* Is each item of `part` in `whole`? An absent list is a default, which no list contains. */
bool access_is_within(struct access_versions *v, const struct node *part, const struct node *whole);

/* ---- access_others.c ---- */

/* Does another ALLOW policy apply to all workloads of the former version afterwards? */
bool access_stays_guarded(const struct access_versions *v);
/* Is it certain that no ALLOW policy applied to a workload of the new version before? */
bool access_was_unguarded(const struct access_versions *v);
/* Is the document deleted with its site, whose hosts no Gateway serves afterwards? */
bool access_site_goes(const struct access_versions *v);

/* ---- access_routes.c ---- */

bool access_virtual_service_opens(struct access_versions *v);
bool access_route_opens(struct access_versions *v); /* of the Kubernetes Gateway API */
