/* Looks up a list of HOST:PORT, and tries whether each accepts a connection.
 *
 * Ownership: `done` is called once, from the loop, unless port_checks_cancel comes first; the
 *            handle is gone then. The results are valid during `done`.
 * Threads:   the loop given.
 * Limits:    PORT_CHECKS_MAX addresses; further ones are left out.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/err.h"

#define PORT_CHECKS_MAX 48u
#define PORT_CHECKS_MS  3000
#define PORT_ADDRS_MAX  2u /* of one name that are kept */

struct loop;
struct port_checks;

struct port_result {
    const char *name;
    struct addr addrs[PORT_ADDRS_MAX];
    size_t addr_count;
    const char *failure; /* NULL: none */
};

typedef void port_checks_fn(void *arg, const struct port_result *results, size_t count);

/* `list` is HOST:PORT[,...]. Without `connects`, the names are only looked up. */
struct port_checks *port_checks_start(struct loop *l, struct str list, bool connects,
                                      port_checks_fn *done, void *arg);
void port_checks_cancel(struct port_checks *c); /* NULL is fine */

/* Fails with a list of the addresses that have failed, and their reasons. */
int port_checks_judge(const struct port_result *results, size_t count, struct err *err) MUST_USE;
int port_checks_wait(struct str list, struct err *err) MUST_USE; /* connects, blocks and judges */
