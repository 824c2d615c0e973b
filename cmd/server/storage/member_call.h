/* One call to one member of etcd, on a connection of its own, which is never repeated. It is for
 * calls that concern that member, or that change the list of members.
 *
 * Ownership: `done` is called once, from the loop, unless member_call_cancel comes first; the
 *            handle is gone then.
 * Threads:   the loop given.
 */
#pragma once

#include "mesh/base/str.h"

struct etcd_settings;
struct loop;
struct member_call;

struct member_request {
    const struct etcd_settings *settings;
    struct str endpoint;
    const char *method;
    struct str body; /* copied */
    int64_t timeout_ms;
};

/* `text` is the reply, or with another status than ETCD_OK the reason. */
typedef void member_call_fn(void *arg, int status, struct str text);

struct member_call *member_call_start(struct loop *l, const struct member_request *r,
                                      member_call_fn *done, void *arg);
void member_call_cancel(struct member_call *c);       /* NULL is fine */
int member_call_wait(const struct member_request *r); /* blocks, and returns the status */
