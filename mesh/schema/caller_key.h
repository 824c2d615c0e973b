/* Which callers on a host get a service's identity: programs by user and systemd unit, containers
 * by address. If both a user and a unit are set, both must match. The most specific service wins:
 * unit and user, then unit, then user; for containers, the smallest block.
 *
 * Flow:      services.d sets it (cmd/agent/config/caller_keys.h) and snapshots carry it;
 *            proxy/worker/owner.h finds the service of a connection.
 */
#pragma once

#include "mesh/base/addr.h"

#define CALLER_KEY_NOBODY UINT32_MAX /* no user has this number (chown(2)) */

struct caller_key {
    bool is_set; /* one of the following, or only known to be */
    bool has_user;
    uint32_t user;        /* CALLER_KEY_NOBODY: there is no such user yet */
    struct str user_name; /* as it is written */
    /* The look-up has failed, so any caller but `other_users` may be this user, and is refused. */
    bool is_user_unknown;
    uint32_t *other_users;
    size_t other_user_count;
    /* "orders.service"; empty: any. For a Nomad allocation, patterns such as "ID.*.scope" that are
     * separated by spaces. */
    struct str unit;
    bool is_unit_unknown; /* the host does not tell units, so any caller may be in it */
    struct cidr *containers;
    size_t container_count;
};
