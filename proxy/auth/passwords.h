/* Checks the password of a request (HTTP Basic, RFC 7617) against the users of an authorizer.
 *
 * A hash takes too long for a worker, so it runs on a thread. Anybody can ask for one, so the
 * process computes one at a time, and each client address may have one waiting. Passwords that were
 * right are remembered by a keyed digest: their requests never wait, even while others guess. So
 * are wrong ones, so that a client that repeats an outdated password holds up nobody.
 *
 * Flow:      filter/authorizer.c calls password_check_step() until it has a verdict.
 * Ownership: the caller has the struct password_check. The tables of passwords and the places
 *            of the addresses belong to the process, because a thread may outlive the proxy.
 * Threads:   a check belongs to its worker.
 * Limits:    LIMIT_PASSWORD_CHECKS, LIMIT_PASSWORD_PAUSE_MS.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/os/loop.h"
#include "mesh/snapshot/authorizer.h"

enum password_verdict {
    PASSWORD_BUSY,    /* the check could not begin; step again later */
    PASSWORD_PENDING, /* step again when the task is woken */
    PASSWORD_WRONG,   /* also for a missing header and an unknown user */
    PASSWORD_RIGHT,
};

struct password_check {
    /* The caller sets these, and the rest to zero. */
    const struct authorizer *authorizer; /* has users */
    struct str header;                   /* the value of Authorization */
    struct addr client;
    struct loop *loop;
    struct task *task; /* woken with `note` when a hash is done */
    unsigned note;

    enum password_verdict verdict;
    struct password_job *job; /* while PASSWORD_PENDING */
    struct offload *offload;
};

enum password_verdict password_check_step(struct password_check *c);
void password_check_cancel(struct password_check *c); /* harmless if nothing is pending */
