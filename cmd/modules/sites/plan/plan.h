/* The documents of a site, from what `weft publish` was told and what the server knows.
 *
 * Each flag edits the part of the stored documents that it names. So the documents are the only
 * record of a site, and edits by hand stay.
 *
 * Flow:      publish.c fetches the facts, makes the plan, applies it as a dry run, has that
 *            reviewed, and applies it.
 * Ownership: everything lives in the caller's arena.
 * Errors:    ERR_INVALID or ERR_MISSING for a request that cannot be met, and ERR_CONFLICT if other
 *            documents are in the way. The text ends with the remedy.
 * Threads:   any.
 */
#pragma once

#include "cmd/modules/sites/plan/settings.h"
#include "mesh/base/buf.h"
#include "mesh/format/node.h"

/* The digest of a document as it was written, by which a later edit is noticed. */
#define SITE_DIGEST_ANNOTATION "weft/site-digest"

/* Responses of the API. */
struct site_facts {
    const struct node *sites;  /* /v1/sites, or a part that has those near the site's hosts */
    const struct node *stored; /* /v1/all, or a part that has the site's documents */
    /* Return the first item of another list, or NULL. With a `name`, others may be left out. */
    const struct node *(*list)(void *arg, const char *path, struct str ns, struct str name);
    void *arg;
};

struct site_plan {
    struct str label, ns, name;
    struct node *documents; /* a list, in canonical form unless edited */
    struct node *present;   /* a list of those that the site has now */
    struct node *notes;     /* a list of warnings */
    struct node *kept;      /* a list of sentences on what stays although no flag names it */
    bool restricts;         /* the present documents admit somebody whom the new ones may not */
    bool needs_ownership;   /* a document is to go that the site must own first */
};

/* The value of SITE_LABEL for the site with this first host. */
struct str site_label(struct str host, struct arena *a);
/* The name of its documents, unless another site has that. */
struct str site_plain_name(struct str host, struct arena *a);
/* The owner of the documents of the site with this label. */
struct str site_owner(struct str label, struct arena *a);
/* Return the item of /v1/sites whose `member` has this text, or is a list with it; or NULL. */
const struct node *site_listed(const struct node *sites, const char *member, struct str text);
/* Returns the first host of a listed site, or empty. */
struct str site_first_host(const struct node *site);

/* The caller has checked hosts, sizes and rates, and has put the PEM into SET_ACME_CA. */
int site_plan_make(const struct site_spec *r, const struct site_facts *facts, struct arena *a,
                   struct site_plan *out, struct err *err) MUST_USE;

/* Write the command that would make the site with this first host, and a comment for each document
 * that was edited. Returns its settings. */
struct site_spec site_show(struct str host, const struct site_facts *facts, struct arena *a,
                           struct buf *out);

/* Refuse a plan that conflicts with another Gateway. `dry_run` is the response to its dry run. */
int site_check_rivals(const struct node *dry_run, struct err *err) MUST_USE;
/* Refuse to replace a document that weft publish has not written, or to lose an edit. */
int site_check_authorship(const struct node *dry_run, const struct site_plan *plan, struct arena *a,
                          struct err *err) MUST_USE;
