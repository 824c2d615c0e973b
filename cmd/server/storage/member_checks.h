/* Tries every endpoint of etcd now and then. The engine uses one member at a time, and so does not
 * notice that another is dead or mistyped.
 *
 * Flow:      a round opens a connection to each endpoint, reads one key and closes it. It sends no
 *            pings, which etcd punishes. The first round begins at once.
 * Ownership: the settings are copied. What is returned is valid until the end of the turn.
 * Threads:   the loop given.
 */
#pragma once

#include "mesh/base/str.h"
#include "store/etcd/etcd_settings.h"

struct loop;
struct member_checks;
struct task;

struct member_failure {
    struct str endpoint;
    const char *why;
};

/* `task` is woken with `note` after each round. */
struct member_checks *member_checks_start(struct loop *l, const struct etcd_settings *s,
                                          struct task *task, unsigned note);
void member_checks_stop(struct member_checks *c);           /* NULL is fine */
bool member_checks_have_run(const struct member_checks *c); /* a round has ended */

/* One round, which blocks. It fails unless a member lets these settings read. */
int member_checks_try(const struct etcd_settings *s, struct err *err);

/* The endpoints that have failed in the last `rounds` rounds; none if `c` is NULL. */
size_t member_checks_failures(const struct member_checks *c, unsigned rounds,
                              struct member_failure out[ETCD_ENDPOINTS_MAX]);
