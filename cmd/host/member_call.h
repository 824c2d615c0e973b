/* A request of a command on a joined host to the first of its servers that answers. */
#pragma once

#include "cmd/agent/config/settings.h"
#include "cmd/agent/state/learned_servers.h"
#include "mesh/format/node.h"

struct member_caller {
    const struct agent_member *member;
    struct learned_servers learned; /* are tried before those of `member` */
    struct str roots;
    struct str chain, key; /* in PEM; empty: the request has no certificate */
    unsigned status;       /* of the last response; 0: there was none */
};

/* POST `body`. Any status but 200 is an error. */
int member_call(struct member_caller *c, const char *path, struct str body, struct arena *a,
                struct node **out, struct err *err) MUST_USE;
