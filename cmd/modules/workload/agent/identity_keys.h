/* The keys jwt.NAME and workload_api in services.d, which give a service's credentials to its
 * run_as user.
 *
 * Flow:      services.c reads the values into the service, and has them checked here.
 * Errors:    findings with file and line.
 */
#pragma once

#include "mesh/document/settings.h"
#include "mesh/schema/model.h"

/* Limit (Hosts): Keys jwt.NAME of one service. If exceeded: An error in the file. */
#define IDENTITY_JWTS_MAX 8u

/* `others` are the services that were read before. */
void identity_keys_check(const struct local_service *s, const struct local_service *others,
                         size_t count, bool is_standalone, struct str file,
                         const struct settings_section *at, struct findings *f);
