/* Makes the HTTP check of a published service resemble the request of a visitor: it has the name of
 * a site in Host, and https in x-forwarded-proto.
 *
 * Publishing a site must not withdraw an instance that passes its check. So one check tries several
 * forms, until one passes or gets no response:
 *
 *     1. the names of the service's sites, first the one that has passed last
 *     2. only while none of these has passed: the name of a former site, and the check as written
 *
 * The last form may be redirected to HTTPS before the application does any work. That does not
 * pass if a visitor would get a server error.
 *
 * Flow:      health.c asks for the form of each probe, and passes its result here.
 * Ownership: it starts zeroed, and has nothing to free.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/schema/health_check.h"

#define SITE_CHECK_NAME_BYTES 262 /* with a port */

struct agent_state;
struct local_service;
struct problems;

struct site_check {
    char passed[SITE_CHECK_NAME_BYTES]; /* the name that has passed last, or "" */
    bool is_bypassed;                   /* the last check has passed, but with no site's name */
    /* of the check that is under way */
    struct health_check form;
    char name[SITE_CHECK_NAME_BYTES];
    size_t index, form_count, site_count;
    unsigned first_status;
    char first_failure[600];
};

enum site_check_step {
    SITE_CHECK_DONE,
    SITE_CHECK_RENAMED, /* it is done, and `passed` has changed */
    SITE_CHECK_REPEAT   /* the result does not count; probe again at once */
};

/* Return the form for the next probe, which is valid until the next call. `c` has its address. */
const struct health_check *site_check_form(struct site_check *x, const struct agent_state *a,
                                           const struct local_service *s,
                                           const struct health_check *c);
/* Take the status of a probe, and correct its failure, which is NULL if it has passed. */
enum site_check_step site_check_record(struct site_check *x, unsigned status, const char **failure);
/* Add a note if the service with this name passes only without the name of its site. */
void site_check_problems(const struct site_check *x, struct str name, struct problems *p);
