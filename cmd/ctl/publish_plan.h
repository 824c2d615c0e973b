/* The documents of a site, from what `weft publish` was told and what the server knows.
 *
 * Flow:      publish.c fetches the facts, makes the plan, applies it as a dry run, has that
 *            reviewed, and applies it.
 * Ownership: everything lives in the caller's arena.
 * Errors:    ERR_INVALID or ERR_MISSING for a request that cannot be met, and ERR_CONFLICT if other
 *            documents are in the way. The text ends with the remedy.
 * Threads:   any; the functions are pure.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/format/node.h"

/* The digest of a document as it was written, by which a later edit is noticed. */
#define SITE_DIGEST_ANNOTATION "weft/site-digest"

struct site_request {
    const struct str *hosts; /* from site_read_host; the first names the site */
    size_t host_count;
    struct str to, ns;     /* SERVICE[:PORT], and its namespace or empty */
    struct str gateways;   /* [NAMESPACE/]NAME, with commas; empty: the site's, or the only one */
    struct str credential; /* empty: one with these three is written */
    struct str email, directory, authority; /* `authority` is PEM */
    struct str allow;                       /* blocks of addresses, with commas */
    struct str login, password;             /* a provider, and a Credential with users */
    uint64_t body_max;                      /* 0: no limit */
    bool has_hsts;
    bool is_forced; /* the restrictions of a wildcard may cover other sites */
};

/* Responses of the API. */
struct site_facts {
    const struct node *sites;       /* /v1/sites */
    const struct node *services;    /* /v1/services */
    const struct node *credentials; /* /v1/credentials */
    const struct node *status;      /* /v1/credentials/status */
};

struct site_plan {
    struct str label, ns, name;
    struct node *documents; /* a list, in canonical form */
};

/* Check a host name as it was typed, and return it in lower case without a final dot. */
int site_read_host(struct str text, struct arena *a, struct str *out, struct err *err) MUST_USE;
/* The value of SITE_LABEL for the site with this first host. */
struct str site_label(struct str host, struct arena *a);
/* The owner of the documents of the site with this label. */
struct str site_owner(struct str label, struct arena *a);
/* Return the item of /v1/sites whose `member` has this text, or is a list with it; or NULL. */
const struct node *site_listed(const struct node *sites, const char *member, struct str text);
/* Returns the first host of a listed site, or empty. */
struct str site_first_host(const struct node *site);

int site_plan_make(const struct site_request *r, const struct site_facts *facts, struct arena *a,
                   struct site_plan *out, struct err *err) MUST_USE;

/* Refuse a plan that conflicts with another Gateway. `dry_run` is the response to its dry run. */
int site_check_rivals(const struct node *dry_run, struct err *err) MUST_USE;
/* Refuse to replace a document that weft publish has not written, or that was changed since.
 * `stored` lists the documents with the site's label. */
int site_check_authorship(const struct node *dry_run, const struct node *stored, struct arena *a,
                          struct err *err) MUST_USE;
