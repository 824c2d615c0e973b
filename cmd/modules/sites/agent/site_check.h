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
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/health/check_adapter.h"

extern const struct check_adapter site_check_adapter;
