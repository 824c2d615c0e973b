/* Makes the names of the mesh known to systemd-resolved.
 *
 * systemd-resolved sends no query for single-label names or names below .local, unless a link
 * claims them. The link weft0 therefore has the agent as its nameserver, and the mesh's domains.
 * All other names reach the agent through the intercepted nameservers (names.c). The link stays
 * until the next boot or `weft agent resolved --remove`, and is harmless without an agent.
 * NetworkManager is told to leave it alone.
 *
 * Access:    root, either through `weft agent resolved` in the unit or as the agent's user.
 * Threads:   any. The calls run ip and resolvectl, and wait up to RESOLVED_RUN_MS for each.
 */
#pragma once

#include "cmd/cli/command.h"
#include "mesh/base/err.h"
#include "mesh/format/dns.h"

struct agent_settings;

#define RESOLVED_CONF   "/run/systemd/resolve/resolv.conf" /* its upstream nameservers */
#define RESOLVED_DOMAIN "weft" /* the search domain: `web` is looked up as web.weft */
#define RESOLVED_SLOT   (DNS_SERVERS_MAX - 1u) /* the agent's port that receives its queries */
#define RESOLVED_RUN_MS 10000

/* Return true if resolv.conf points to systemd-resolved. */
bool resolved_is_used(const struct dns_resolv_conf *c);

/* Return true if that file points to systemd-resolved, and RESOLVED_CONF exists. A real address
 * then has two sources. Only systemd-resolved knows the nameservers of single domains, such as
 * those of a VPN. For all other names it asks the agent and repeats the mesh's answer, so these
 * must be looked up at the nameservers of RESOLVED_CONF. */
bool resolved_is_in_front(const char *resolv_conf);

/* Return true if programs ask a systemd-resolved before 247 through nsswitch. It cannot be told the
 * agent's port, so they do not find the mesh's names. */
bool resolved_is_too_old(void);
#define RESOLVED_TOO_OLD "programs ask a systemd-resolved that is too old for the names of the mesh"
#define RESOLVED_TOO_OLD_REMEDY                                                                    \
    "in /etc/nsswitch.conf, replace resolve with dns in the line \"hosts:\""

/* Configure the link with the mesh's domain, a module's unless it is empty, and the agent's port.
 * This is idempotent. */
int resolved_configure(const char *domain, struct str zone_domain, uint16_t dns_port,
                       struct err *err) MUST_USE;

/* Do the same in a new process, for an agent that runs as root and needs it. A failure is logged.
 * Call this before the agent confines itself or starts a thread. */
void resolved_configure_async(const struct agent_settings *s);

int resolved_run(const struct args *args); /* weft agent resolved */
