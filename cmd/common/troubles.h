/* What is wrong with a server and its hosts, each with its remedy: the list of weft status.
 *
 * Ownership: everything is in the arena, or points into the response of /v1/status.
 */
#pragma once

#include "cmd/common/host_verdict.h"

#define TROUBLE_AWAY    "host-away"
#define TROUBLE_AWAITED "hosts-awaited" /* it ends by itself */

struct trouble {
    struct str code;          /* that of a problem, or a like name for the state of a host */
    struct str host;          /* empty for the servers */
    struct str cause, remedy; /* one line each, not yet escaped */
    bool is_sentence;         /* the remedy is a whole sentence, which has the cause too */
    struct trouble *next;
};

struct troubles {
    size_t active, troubled;           /* hosts */
    size_t away, awaited, only_behind; /* of the troubled ones */
    bool is_server_well;
    struct trouble *first;
    size_t hosts_left_out;
};

/* Name the proxy that a host runs in place of the agent, or return NULL. */
typedef const char *troubles_proxy_fn(const struct node *host);

bool status_host_has_reason(const struct node *host, enum host_reason reason);
/* Find the troubles in a response of /v1/status, with those of at most `room` hosts. */
struct troubles troubles_find(struct arena *a, const struct node *status, size_t room,
                              troubles_proxy_fn *proxy_of);
/* Say in a few words what the code of a problem means. */
struct str status_problem_meaning(struct arena *a, struct str code);
