/* Decides whether a TCP connection to a service with roles (mesh/schema/role.h) must be closed, so
 * that a pool connects again. That is so if its instance has lost the role, or if its host is lost
 * and another instance has the role. Calls by address have a cluster without roles.
 *
 * Flow:      when an instance gains the role, the former holder may have lost power, which the
 *            servers notice only later. So the other holders are probed (unreachable.h), and so is
 *            one whose host the servers miss.
 * Evidence:  a host is lost after a failed probe or unanswered retransmissions. One late dial does
 *            not show that, nor does the servers' report, since the host may have lost only its
 *            connection to the servers.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/upstream/cluster.h"

#define ROLE_POLL_MS 100

struct io;

enum role_verdict {
    ROLE_KEPT,
    ROLE_IN_DOUBT, /* a probe is under way: ask again after ROLE_POLL_MS */
    ROLE_LOST,
};

/* Call before the view shows `next`. */
void role_loss_suspect(struct cluster_view *v, struct cluster_table *t,
                       const struct endpoint_set *next, int64_t now_ms);
enum role_verdict role_loss_judge(const struct cluster_view *v, const struct addr *endpoint,
                                  const struct io *io, int64_t now_ms);
