/* weft publish around its change: find out whether a site works, and wait until it answers or say
 * why it does not.
 *
 * Flow:      the gateways get the revision, the server orders the certificate, and then each
 *            gateway is sent a HEAD request for each path. One that cannot be reached from here
 *            is taken to serve, because the command may run anywhere.
 * Errors:    told (tell.h) and turned into an exit code.
 */
#pragma once

#include "cmd/common/call.h"

/* What a visitor finds. It is unknown while a connected gateway lacks the site's revision. */
struct site_look {
    enum { SITE_UNKNOWN, SITE_WORKS, SITE_FAILS } state;
    unsigned status;         /* of its first page; 0: not known */
    const struct node *site; /* its item of /v1/sites, if it works */
};

/* A change of a site that is stored. */
struct site_change {
    struct str label;
    int64_t revision;
    const struct node *former, *documents; /* lists */
    struct site_look before;
    const char *kept; /* why it stays even if it breaks the site; or NULL */
    bool renews;
    bool is_watched;   /* the server undoes it if it fails, until it is confirmed */
    bool is_of_server; /* this is that watch */
    /* Is the request still met, after a later change of the site? NULL: not known. */
    bool (*holds)(void *arg);
    void *arg;
};

/* Look at the site with the change's revision, or with 0 its latest, and tell nothing. Its
 * certificate has to be for the hosts that it was for before, or else for the first host. A short
 * time is given for the result to be known, or with `awaits_repair` to be good. It lives in
 * `arena`. */
struct site_look publish_look(const struct api_user *user, const struct site_change *c,
                              bool awaits_repair, struct arena *arena);
/* `*site` becomes the last item of /v1/sites, in `arena`, or NULL. */
int publish_wait(const struct api_user *user, const struct site_change *c, int64_t timeout_ms,
                 struct arena *arena, const struct node **site);
/* Tell the server that it need not watch the change any longer. */
void publish_confirm(struct call *call, const struct site_change *c);
