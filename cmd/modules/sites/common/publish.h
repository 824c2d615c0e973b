/* Write the documents of a site in one revision, read a site, or remove one. Of the options,
 * `is_dry_run`, `message` and `wait_ms` count.
 *
 * The documents have an owner of their own (cmd/server/change/owner.h), so that the same revision
 * deletes those that a repeated command no longer needs. If a change breaks a site that has worked,
 * a further revision restores its former documents.
 *
 * Errors:    told (tell.h), and turned into an exit code.
 */
#pragma once

#include "cmd/modules/sites/plan/settings.h"
#include "cmd/operation/change_order.h"

/* What differs between the command and the API. Nodes are valid only during a call. */
struct publish_front {
    /* `change` has the response to an apply, or to a deletion, for which `documents` is NULL. */
    void (*show_change)(const struct call *change, const struct node *documents);
    /* The item of /v1/sites. Only publish_show() gives `settings` (site_show). */
    void (*show_site)(const struct call *c, const struct node *site,
                      const struct site_spec *settings);
    /* The others may be NULL. */
    void (*show_refused)(const struct call *dry_run); /* what only --force would change */
    void (*show_undo)(const struct call *c, int64_t revision);
    int (*read_file)(const char *path, struct buf *out, struct err *err);
    bool waits;   /* also without `wait_ms` */
    bool exports; /* the documents of a dry run are for a repository */
};

/* `site` begins with a host. Its texts are replaced by their canonical forms. */
typedef int publish_fn(const struct api_user *user, const struct order_options *options,
                       struct site_spec *site, const struct publish_front *front);
publish_fn publish_change, publish_remove, publish_show;

/* Say that the settings other than hosts have no effect `where`. Returns whether there is one. */
bool publish_refuse_settings(const struct api_user *user, const struct site_spec *site,
                             const char *where);
/* Warn of what an item of it lacks, and of the ways past its restrictions. */
void publish_warn_of_gaps(const struct api_user *user, const struct node *site);
