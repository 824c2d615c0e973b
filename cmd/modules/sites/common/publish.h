/* Write the documents of a site in one revision, read a site, or remove one. The arguments
 * have those flags of weft publish that are no settings, such as --dry-run.
 *
 * The documents have an owner of their own (cmd/server/change/owner.h), so that the same revision
 * deletes those that a repeated command no longer needs. If a change breaks a site that has worked,
 * a further revision restores its former documents.
 *
 * Errors:    told (tell.h), and turned into an exit code.
 */
#pragma once

#include "cmd/cli/call.h"
#include "cmd/modules/sites/plan/settings.h"

/* What differs between the command and the API. Nodes are valid only during a call. */
struct publish_front {
    /* `change` has the response to an apply, or to a deletion, for which `documents` is NULL. */
    void (*show_change)(const struct call *change, const struct node *documents);
    /* The item of /v1/sites. Only publish_show() gives `settings` (site_show). */
    void (*show_site)(const struct args *a, const struct node *site,
                      const struct site_spec *settings);
    /* The others may be NULL. */
    void (*show_refused)(const struct call *dry_run); /* what only --force would change */
    void (*show_undo)(const struct args *a, int64_t revision);
    int (*read_file)(const char *path, struct buf *out, struct err *err);
    bool waits; /* also without --timeout */
};

/* `site` begins with a host. Its texts are replaced by their canonical forms. */
typedef int publish_fn(const struct args *a, struct site_spec *site,
                       const struct publish_front *front);
publish_fn publish_change, publish_remove, publish_show;

/* Say that the settings other than hosts have no effect `where`. Returns whether there is one. */
bool publish_refuse_settings(const struct args *a, const struct site_spec *site, const char *where);
/* Warn of what an item of it lacks, and of the ways past its restrictions. */
void publish_warn_of_gaps(const struct args *a, const struct node *site);
bool publish_wants_yaml(const struct args *a); /* the documents, instead of a change */
